package terraform

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"helenus/internal/test/peer"
)

// account is an emulated AWS account, and a copy of one of the module's examples to apply to it.
//
// moto ignores many parameters that matter here, so the tests inspect the requests instead of moto's state.
type account struct {
	t    *testing.T
	moto *httputil.ReverseProxy
	dir  string
	env  []string

	mu    sync.Mutex
	calls []call
	// emulate, if set, sees the operator's requests before moto does, and reports whether it has responded.
	emulate func(http.ResponseWriter, *http.Request, call) bool
}

// call is a request to an AWS API.
type call struct {
	key    string // the access key ID
	region string
	action string // as IAM names it, such as ec2:DescribeInstances
	// resource is the ARN that IAM would check, or "*" for an action on no particular resource.
	resource string
	form     url.Values
	body     []byte
}

func newAccount(t *testing.T, example string) *account {
	tofu, plugins := peer.Tofu(t)
	cli, _ := peer.AWSCLI(t)
	target, err := url.Parse(peer.StartMoto(t, "127.0.0.1").URL)
	check(t, err)
	module := t.TempDir()
	check(t, os.CopyFS(module, os.DirFS("../../../cloud/terraform")))
	a := &account{t: t, moto: httputil.NewSingleHostReverseProxy(target),
		dir: filepath.Join(module, "examples", example)}
	server := httptest.NewServer(http.HandlerFunc(a.record))
	t.Cleanup(server.Close)
	a.env = append(peer.Moto{URL: server.URL}.Environ(), "TF_CLI_CONFIG_FILE="+os.DevNull, "TF_CLI_ARGS=-no-color",
		"PATH="+filepath.Dir(tofu)+":"+filepath.Dir(cli)+":"+os.Getenv("PATH"))
	// The client for S3 Control puts the account ID in front of the host name, so only a proxy can redirect it.
	a.env = append(a.env, "AWS_ENDPOINT_URL_S3_CONTROL=http://s3-control.test", "HTTP_PROXY="+server.URL,
		"NO_PROXY=127.0.0.1")
	a.run("tofu", "fmt", "-check", "-recursive", module)
	a.run("tofu", "init", "-plugin-dir="+plugins)
	return a
}

// record notes a request and passes it on to moto.
func (a *account) record(w http.ResponseWriter, r *http.Request) {
	c := parseCall(r)
	a.mu.Lock()
	a.calls = append(a.calls, c)
	emulate := a.emulate
	a.mu.Unlock()
	if emulate != nil && emulate(w, r, c) {
		return
	}
	forced := c.action == "autoscaling:DeleteAutoScalingGroup" && c.form.Get("ForceDelete") == "true"
	if forced && a.retains(c.resource) {
		http.Error(w, "<ErrorResponse><Error><Code>ValidationError</Code><Message>cannot force the deletion of a "+
			"group that retains instances</Message></Error></ErrorResponse>", http.StatusBadRequest)
		return
	}
	// moto knows only the images of Amazon Linux.
	if c.action == "ssm:GetParameter" {
		setBody(r, bytes.Replace(c.body, []byte("debian/release/12/latest/amd64"),
			[]byte("ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"), 1))
	}
	// moto fails to launch from a later version of a template if that has user data.
	if c.action == "ec2:CreateLaunchTemplateVersion" {
		form := maps.Clone(c.form)
		form.Del("LaunchTemplateData.UserData")
		setBody(r, []byte(form.Encode()))
	}
	// moto fails to remove delete markers once destroy has suspended the bucket's versioning.
	if r.URL.Query().Has("versioning") && bytes.Contains(c.body, []byte("Suspended")) {
		return
	}
	// moto does not evaluate conditions, so it would apply the policy's denials to everyone.
	if c.action == "s3:PutBucketPolicy" {
		setBody(r, bytes.ReplaceAll(c.body, []byte(`"Deny"`), []byte(`"Allow"`)))
	}
	a.moto.ServeHTTP(w, r)
}

const hookTrigger = "InstanceLifecyclePolicy.RetentionTriggers.TerminateHookAbandon"

// retains reports whether a group keeps the instances whose hooks time out. moto does not know this policy.
func (a *account) retains(group string) (retains bool) {
	for _, c := range a.sent("autoscaling:UpdateAutoScalingGroup") {
		if c.resource == group && c.form.Has(hookTrigger) {
			retains = c.form.Get(hookTrigger) == "retain"
		}
	}
	return retains
}

// ask sends a request straight to moto, which costs much less than the AWS CLI, and decodes the response into out.
// request is a path to get, or the parameters of the Query protocol.
func (a *account) ask(service, request string, out any) {
	r := httptest.NewRequest(http.MethodPost, "http://localhost/", strings.NewReader(request))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if strings.HasPrefix(request, "/") {
		r = httptest.NewRequest(http.MethodGet, "http://localhost"+request, nil)
	}
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=test/20200101/"+east+"/"+service+
		"/aws4_request, SignedHeaders=host, Signature=0")
	response := httptest.NewRecorder()
	a.moto.ServeHTTP(response, r)
	if err := xml.Unmarshal(response.Body.Bytes(), out); err != nil || response.Code != http.StatusOK {
		a.t.Errorf("%s: %v: %s", request, err, response.Body)
	}
}

// override replaces arguments of the example.
func (a *account) override(text string) {
	check(a.t, os.WriteFile(filepath.Join(a.dir, "override.tf"), []byte(text), 0o644))
}

// destroy deletes the cluster as the operator's page says.
func (a *account) destroy() {
	a.apply("-var", "deletion_protection=false")
	a.apply("-var", "deletion_protection=false", "-destroy")
}

// sent returns the requests for an action.
func (a *account) sent(action string) []call {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(a.calls), func(c call) bool { return c.action != action })
}

// only returns the one request for an action in a region.
func (a *account) only(action, region string) call {
	a.t.Helper()
	calls := slices.DeleteFunc(a.sent(action), func(c call) bool { return c.region != region })
	if len(calls) != 1 {
		a.t.Fatalf("%d requests for %s in %s, want 1", len(calls), action, region)
	}
	return calls[0]
}

// try runs a program in the example's directory, with the account's credentials.
func (a *account) try(program string, args ...string) (string, error) {
	cmd := exec.CommandContext(a.t.Context(), "env", append([]string{program}, args...)...) // env searches a.env's PATH
	cmd.Dir, cmd.Env = a.dir, a.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (a *account) run(program string, args ...string) string {
	a.t.Helper()
	out, err := a.try(program, args...)
	if err != nil {
		a.t.Fatalf("%s %s: %v\n%s", program, args[0], err, out[max(0, len(out)-4000):])
	}
	return out
}

// apply applies the example. Most of the time goes to waiting for resources, so it creates many at once.
func (a *account) apply(args ...string) {
	a.t.Helper()
	a.run("tofu", append([]string{"apply", "-auto-approve", "-parallelism=40"}, args...)...)
}

// userData returns the user data of a region's instances.
func (a *account) userData(region string) string {
	a.t.Helper()
	var latest call
	for _, c := range slices.Concat(a.sent("ec2:CreateLaunchTemplate"), a.sent("ec2:CreateLaunchTemplateVersion")) {
		if c.region == region {
			latest = c
		}
	}
	text, err := base64.StdEncoding.DecodeString(latest.form.Get("LaunchTemplateData.UserData"))
	check(a.t, err)
	return string(text)
}

// role returns the IAM policy of a region's instances.
func (a *account) role(region string) (p policy) {
	a.t.Helper()
	for _, c := range a.sent("iam:PutRolePolicy") {
		if strings.HasSuffix(c.form.Get("RoleName"), region) {
			check(a.t, json.Unmarshal([]byte(c.form.Get("PolicyDocument")), &p))
		}
	}
	return p
}

var credentialScope = regexp.MustCompile(`Credential=([^/]*)/\d+/([^/]+)/([^/]+)/`)

// parseCall identifies a request, and leaves its body readable.
func parseCall(r *http.Request) call {
	c := call{resource: "*"}
	c.body, _ = io.ReadAll(r.Body) // the client sees the failure
	setBody(r, c.body)
	scope := credentialScope.FindStringSubmatch(r.Header.Get("Authorization"))
	if scope == nil {
		return c
	}
	c.key, c.region = scope[1], scope[2]
	switch service, target := scope[3], r.Header.Get("X-Amz-Target"); {
	case service == "s3":
		c.action, c.resource = "s3:GetObject", "arn:aws:s3:::"+r.URL.Path[1:]
		switch {
		case r.Method == http.MethodPut && r.URL.Query().Has("policy"):
			c.action = "s3:PutBucketPolicy"
		case r.Method == http.MethodPut, r.Method == http.MethodPost:
			c.action = "s3:PutObject"
		case r.Method == http.MethodDelete:
			c.action = "s3:DeleteObject"
		case r.URL.Query().Has("list-type"):
			c.action = "s3:ListBucket"
		}
	case service == "route53" && r.Method == http.MethodPost && strings.Contains(r.URL.Path, "/rrset"):
		c.action = "route53:ChangeResourceRecordSets"
		c.resource = "arn:aws:route53:::hostedzone/" + strings.Split(r.URL.Path, "/")[3]
	case target != "":
		c.action = service + ":" + target[strings.LastIndexByte(target, '.')+1:]
		var request struct{ SecretID string }
		if json.Unmarshal(c.body, &request) == nil && request.SecretID != "" {
			c.resource = request.SecretID
		}
	default:
		c.form, _ = url.ParseQuery(string(c.body)) // a malformed request has no action
		c.action = service + ":" + c.form.Get("Action")
		if name := c.form.Get("AutoScalingGroupName"); name != "" {
			c.resource = groupARN(c.region, name)
		} else if strings.HasSuffix(c.action, "Volume") {
			c.resource = volumeARN(c.region)
		}
	}
	return c
}

func groupARN(region, name string) string {
	return "arn:aws:autoscaling:" + region + ":123456789012:autoScalingGroup:id:autoScalingGroupName/" + name
}

func volumeARN(region string) string { return "arn:aws:ec2:" + region + ":123456789012:volume/vol-1" }

func setBody(r *http.Request, body []byte) {
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.ContentLength = int64(len(body))
	r.TransferEncoding = nil
}

// policy is an IAM policy document.
type policy struct{ Statement []statement }

type statement struct {
	Effect           string
	Action, Resource patterns
	Condition        map[string]map[string]patterns
}

// allows reports whether a policy without denials allows an action, provided that its conditions are met.
func (p policy) allows(action, resource string) bool {
	return slices.ContainsFunc(p.Statement, func(s statement) bool {
		return s.Effect == "Allow" && s.Action.match(action) && s.Resource.match(resource)
	})
}

// patterns are strings in which * matches any text, and ? one character.
type patterns []string

// UnmarshalJSON accepts a list or a single string.
func (p *patterns) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		text = slices.Concat([]byte("["), text, []byte("]"))
	}
	return json.Unmarshal(text, (*[]string)(p))
}

func (p patterns) match(s string) bool {
	return slices.ContainsFunc(p, func(pattern string) bool {
		wildcards := strings.NewReplacer(`\*`, ".*", `\?`, ".")
		return regexp.MustCompile("^" + wildcards.Replace(regexp.QuoteMeta(pattern)) + "$").MatchString(s)
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
