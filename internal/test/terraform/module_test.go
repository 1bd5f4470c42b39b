package terraform

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

// The regions of the examples.
const (
	east = "us-east-2"
	west = "us-west-2"
)

// TestTwoRegions applies the example for two regions, checks what it asks of AWS, and tries to destroy it.
func TestTwoRegions(t *testing.T) {
	t.Parallel()
	a := newAccount(t, "two-regions")
	usePlaceholderPackage(a)
	a.override(`module "west" {
  instance_type  = "i4i.xlarge"
  instance_store = true
  settings       = { certificate_names = "['db.example.com', \"$(echo expanded)\"]" }
}`)
	a.run("tofu", "validate")
	a.apply()

	bucket := a.run("tofu", "output", "-raw", "bucket")
	secret := a.run("tofu", "output", "-raw", "password_secret")
	contact := func(region string) string {
		domain := "shop." + region + ".helenus.internal"
		return "--set|ec2_contact_name=cql." + domain + "|--set|ec2_hosted_zone=" + hostedZone(a, domain) + "|"
	}
	for _, r := range []struct{ region, own, peer, command, options string }{
		{east, "10.10.0.0/16", "10.20.0.0/16", "init",
			`--volume|{"iops":3000,"kms_key_arn":null,"size_gib":200,"tags":{},"throughput_mib":250}|` + contact(east)},
		{west, "10.20.0.0/16", "10.10.0.0/16", "join",
			"--format-instance-store|" + contact(west) +
				`--set|certificate_names=['db.example.com', "$(echo expanded)"]|`},
	} {
		checkLaunchTemplate(a, r.region)
		checkUserData(a, r.region,
			r.command+"|--ec2|--cluster|shop|--bucket|"+bucket+"|--bucket-region|"+east+"|"+r.options)
		checkFirewall(a, r.region, r.own, r.peer)
		checkRole(a, r.region, bucket, secret)
	}
	checkGroups(a)
	checkBucketPolicy(a, bucket)
	checkUndeleteDays(a, 7)

	before := a.run("tofu", "state", "list")
	out, err := a.try("tofu", "destroy", "-auto-approve", "-refresh=false")
	if err == nil || !strings.Contains(out, "Refusing to delete helenus-shop-") {
		t.Fatalf("destroy was not refused: %v\n%s", err, out)
	}
	if after := a.run("tofu", "state", "list"); after != before {
		t.Errorf("the refused destroy deleted resources:\n%s", out)
	}
	if testenv.Soak() > 0 {
		a.destroy()
	}
}

// TestAssumedRole applies the module with a provider that assumes a role.
func TestAssumedRole(t *testing.T) {
	t.Parallel()
	a := newAccount(t, "one-region")
	usePlaceholderPackage(a)
	a.env = append(a.env, "AWS_DEFAULT_REGION="+east)
	role := a.run("aws", "iam", "create-role", "--role-name", "deploy", "--assume-role-policy-document", "{}",
		"--query", "Role.Arn", "--output", "text")
	a.run("aws", "ec2", "create-key-pair", "--region", east, "--key-name", "operator")
	a.override(`provider "aws" {
  assume_role { role_arn = "` + role + `" }
}
module "helenus" {
  key_name        = "operator"
  load_generators = { count = 2 }
  undelete_days   = 30
}`)
	a.apply()
	checkUndeleteDays(a, 30)
	updates := a.sent("autoscaling:UpdateAutoScalingGroup")
	if !slices.ContainsFunc(updates, func(c call) bool { return c.form.Has(hookTrigger) }) {
		t.Error("the AWS CLI has not run")
	}
	for _, c := range updates {
		if c.key == "testing" || !a.retains(c.resource) {
			t.Errorf("%s was updated with key %s; it retains instances: %t", c.resource, c.key, a.retains(c.resource))
		}
	}
	generators := a.sent("ec2:RunInstances")
	if len(generators) != 2 || strings.Contains(fmt.Sprint(generators[0].form), "helenus:cluster") {
		t.Errorf("want two load generators without the cluster's tag, got %d", len(generators))
	}
	if out, err := a.try("aws", "autoscaling", "delete-auto-scaling-group", "--region", east, "--force-delete",
		"--auto-scaling-group-name", "helenus-shop-"+east+"a"); !strings.Contains(out, "ValidationError") {
		t.Errorf("a protected group could be deleted: %v\n%s", err, out)
	}
}

func usePlaceholderPackage(a *account) {
	rpm := filepath.Join(a.t.TempDir(), "helenus.x86_64.rpm")
	check(a.t, os.WriteFile(rpm, []byte("not installed in this test"), 0o644))
	a.env = append(a.env, "TF_VAR_package="+rpm)
}

// hostedZone returns the ID of a domain's zone.
func hostedZone(a *account, domain string) string {
	var listed struct {
		IDs []string `xml:"HostedZones>HostedZone>Id"`
	}
	a.ask("route53", "/2013-04-01/hostedzonesbyname?dnsname="+domain, &listed)
	if len(listed.IDs) == 0 {
		a.t.Fatalf("no hosted zone for %s", domain)
	}
	return filepath.Base(listed.IDs[0])
}

// expect checks the parameters of a request.
func expect(t *testing.T, c call, prefix string, want map[string]string) {
	t.Helper()
	for name, value := range want {
		if got := c.form.Get(prefix + name); got != value {
			t.Errorf("%s in %s: %s is %q, want %q", c.action, c.region, name, got, value)
		}
	}
}

func checkLaunchTemplate(a *account, region string) {
	c := a.only("ec2:CreateLaunchTemplate", region)
	rootDevice := a.run("aws", "ec2", "describe-images", "--region", region, "--output", "text",
		"--image-ids", c.form.Get("LaunchTemplateData.ImageId"), "--query", "Images[0].RootDeviceName")
	expect(a.t, c, "LaunchTemplateData.", map[string]string{
		"MetadataOptions.HttpTokens":                  "required",
		"MetadataOptions.HttpPutResponseHopLimit":     "1",
		"MetadataOptions.HttpProtocolIpv6":            "disabled",
		"NetworkInterface.1.AssociatePublicIpAddress": "false",
		"BlockDeviceMapping.1.DeviceName":             rootDevice,
		"BlockDeviceMapping.1.Ebs.Encrypted":          "true",
		"BlockDeviceMapping.2.DeviceName":             "",
	})
}

func checkUserData(a *account, region, arguments string) {
	const userDataBytesMax = 16 << 10 // a limit of EC2 that moto does not have
	t, text := a.t, a.userData(region)
	if len(text) > userDataBytesMax {
		t.Errorf("the user data in %s has %d bytes", region, len(text))
	}
	assignment := regexp.MustCompile(`agent_arguments=.*`).FindString(text)
	if got := a.run("bash", "-c", assignment+`; printf '%s|' "${agent_arguments[@]}"`); got != arguments {
		t.Errorf("the agent's arguments in %s:\n got %s\nwant %s", region, got, arguments)
	}
	file := filepath.Join(t.TempDir(), "user-data")
	check(t, os.WriteFile(file, []byte(text), 0o644))
	if out, err := peer.CloudInit(t, "schema", "--config-file", file).CombinedOutput(); err != nil {
		t.Errorf("cloud-init schema: %v\n%s", err, out)
	}
}

func checkFirewall(a *account, region, own, peer string) {
	between := []string{"tcp 7000 nodes", "udp 7000 nodes", "tcp 9042 nodes", "tcp 7000 " + peer, "udp 7000 " + peer}
	for action, extra := range map[string]string{
		"ec2:AuthorizeSecurityGroupIngress": "tcp 9042 " + own,
		"ec2:AuthorizeSecurityGroupEgress":  "tcp 443 0.0.0.0/0",
	} {
		var got []string
		for _, c := range a.sent(action) {
			if c.region != region {
				continue
			}
			rule := func(name string) string { return c.form.Get("IpPermissions.1." + name) }
			ports, other := slices.Compact([]string{rule("FromPort"), rule("ToPort")}), rule("IpRanges.1.CidrIp")
			if rule("Groups.1.GroupId") == c.form.Get("GroupId") {
				other = "nodes"
			}
			got = append(got, rule("IpProtocol")+" "+strings.Join(ports, "-")+" "+other)
		}
		slices.Sort(got)
		if want := slices.Sorted(slices.Values(append(between, extra))); !slices.Equal(got, want) {
			a.t.Errorf("%s in %s:\n got %q\nwant %q", action, region, got, want)
		}
	}
}

// checkRole checks what a node must not be able to do, and the permissions that TestBoot does not exercise.
func checkRole(a *account, region, bucket, secret string) {
	role, objects := a.role(region), "arn:aws:s3:::"+bucket+"/"
	group := groupARN(region, "helenus-shop-"+region+"a")
	for _, c := range []struct {
		action, resource string
		allowed          bool
	}{
		{"autoscaling:CompleteLifecycleAction", group, true},
		{"autoscaling:CompleteLifecycleAction", groupARN("eu-west-1", "helenus-shop-eu-west-1a"), true},
		{"autoscaling:RecordLifecycleActionHeartbeat", group, true},
		{"s3:ListBucket", "arn:aws:s3:::" + bucket, true},
		{"s3:GetObject", objects + "helenus/shop/cluster.json", true},
		{"secretsmanager:PutSecretValue", secret, region == east},
		{"autoscaling:CompleteLifecycleAction", groupARN(region, "helenus-shop-test-"+region+"a"), false},
		{"autoscaling:SetDesiredCapacity", group, false},
		{"ec2:TerminateInstances", "*", false},
		{"ec2:DeleteVolume", volumeARN(region), false},
		{"ec2:DetachVolume", volumeARN(region), false},
		{"ec2:CreateTags", "*", false},
		{"s3:PutObject", objects + "packages/evil.rpm", false},
		{"s3:DeleteObject", objects + "backups/weekly", true},
		{"s3:DeleteObjectVersion", objects + "backups/weekly", false},
		{"s3:DeleteObject", objects + "helenus/shop/cluster.json", false},
		{"s3:GetObject", "arn:aws:s3:::other/backups/weekly", false},
		{"secretsmanager:GetSecretValue", secret, false},
		{"ssm:GetParameter", "*", false},
	} {
		if got := role.allows(c.action, c.resource); got != c.allowed {
			a.t.Errorf("the role in %s allows %s on %s: %t", region, c.action, c.resource, got)
		}
	}
}

// checkGroups checks everything that keeps Auto Scaling from terminating a node that has not left the ring.
func checkGroups(a *account) {
	groups := a.sent("autoscaling:CreateAutoScalingGroup")
	if len(groups) != 6 {
		a.t.Fatalf("%d groups, want one in each of six zones", len(groups))
	}
	for _, group := range groups {
		first := func(action string) call {
			for _, c := range a.sent(action) {
				if c.resource == group.resource {
					return c
				}
			}
			return call{action: action, region: group.region}
		}
		expect(a.t, group, "", map[string]string{"HealthCheckType": "EC2", "MaxInstanceLifetime": ""})
		expect(a.t, first("autoscaling:UpdateAutoScalingGroup"), "InstanceLifecyclePolicy.",
			map[string]string{"RetentionTriggers.TerminateHookAbandon": "retain"})
		expect(a.t, first("autoscaling:PutLifecycleHook"), "", map[string]string{
			"LifecycleHookName":   "helenus-terminate",
			"LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
			"DefaultResult":       "ABANDON",
		})
		var suspended []string
		for name, values := range first("autoscaling:SuspendProcesses").form {
			if strings.HasPrefix(name, "ScalingProcesses.") {
				suspended = append(suspended, values...)
			}
		}
		slices.Sort(suspended)
		if got := strings.Join(suspended,
			" "); got != "AZRebalance AlarmNotification InstanceRefresh ScheduledActions" {
			a.t.Errorf("%s suspends %q", group.resource, got)
		}
	}
}

func checkUndeleteDays(a *account, want int) {
	var lifecycle struct {
		Days int `xml:"Rule>NoncurrentVersionExpiration>NoncurrentDays"`
	}
	a.ask("s3", "/"+a.run("tofu", "output", "-raw", "bucket")+"?lifecycle", &lifecycle)
	if lifecycle.Days != want {
		a.t.Errorf("the bucket keeps old versions for %d days, want %d", lifecycle.Days, want)
	}
}

// checkBucketPolicy checks that the join secret, the backups and writing the CA are denied to all but the nodes' roles.
func checkBucketPolicy(a *account, bucket string) {
	var p policy
	check(a.t, json.Unmarshal(a.only("s3:PutBucketPolicy", east).body, &p))
	exempt := func(action, key string) (all patterns) {
		for _, s := range p.Statement {
			if s.Effect == "Deny" && s.Action.match(action) && s.Resource.match("arn:aws:s3:::"+bucket+"/"+key) {
				all = append(all, s.Condition["ArnNotLike"]["aws:PrincipalArn"]...)
			}
		}
		return all
	}
	checkOnlyNodes(a, "read the join secret", exempt("s3:GetObject", "helenus/shop/cluster.json"))
	checkOnlyNodes(a, "write the CA", exempt("s3:PutObject", "ca.pem"))
	for _, action := range []string{"s3:GetObject", "s3:PutObject", "s3:DeleteObject"} {
		checkOnlyNodes(a, action+" backups", exempt(action, "backups/x"))
	}
	if only := exempt("s3:GetObject", "ca.pem"); only != nil {
		a.t.Errorf("only %q can read the CA", only)
	}
}

func checkOnlyNodes(a *account, what string, exempt patterns) {
	const roles = "arn:aws:iam::123456789012:role"
	for _, c := range a.sent("iam:CreateRole") {
		if arn := roles + c.form.Get("Path") + c.form.Get("RoleName"); !exempt.match(arn) {
			a.t.Errorf("%s cannot %s; only %q can", arn, what, exempt)
		}
	}
	if exempt.match(roles+"/admin") || exempt.match(roles+"/helenus/shop-test/node") {
		a.t.Errorf("other roles can %s: %q", what, exempt)
	}
}
