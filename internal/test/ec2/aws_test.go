//go:build linux

package ec2

import (
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/test/peer"
)

const (
	region  = "us-east-1"
	bucket  = "shop-bucket"
	cluster = "shop"
)

// account is an AWS account in moto, with a VPC whose addresses are on the loopback interface.
type account struct {
	t        *testing.T
	moto, id string
	prefix   string // of the VPC's addresses
	vpc      string
	subnets  int
}

func newAccount(t *testing.T, moto peer.Moto, id string) *account {
	a := &account{t: t, moto: moto.URL, id: id, prefix: fmt.Sprint("127.", 1+rand.IntN(250))}
	a.vpc = element(a.call("ec2", "CreateVpc", "CidrBlock", a.prefix+".0.0/16"), "vpcId")
	a.call("autoscaling", "CreateLaunchConfiguration", "LaunchConfigurationName", "node", "ImageId", "ami-12c6146b",
		"InstanceType", "m5.large")
	return a
}

// call sends a request of the Query protocol. parameters are names and values in turn.
func (a *account) call(service, action string, parameters ...string) string {
	a.t.Helper()
	form := url.Values{"Action": {action}}
	for i := 0; i < len(parameters); i += 2 {
		form.Set(parameters[i], parameters[i+1])
	}
	return a.send(service, http.MethodPost, "/", form.Encode())
}

func (a *account) send(service, method, path, body string) string {
	a.t.Helper()
	r, _ := http.NewRequest(method, a.moto+path, strings.NewReader(body)) // the URL is valid
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("X-Moto-Account-Id", a.id)
	// moto takes the service and the region from this header, and checks no signature.
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=test/20200101/"+region+"/"+service+
		"/aws4_request, SignedHeaders=host, Signature=0")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		a.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		a.t.Fatalf("%s: %s, %v: %s", body, response.Status, err, text)
	}
	return string(text)
}

// element returns the text of the first XML element with a name.
func element(text, name string) string {
	return regexp.MustCompile("<" + name + ">([^<]*)").FindStringSubmatch(text)[1]
}

// createGroup creates an Auto Scaling group of one instance, which belongs to the cluster of the given name.
func (a *account) createGroup(name, zone, cluster string) {
	a.subnets++
	subnet := element(a.call("ec2", "CreateSubnet", "VpcId", a.vpc, "AvailabilityZone", region+zone,
		"CidrBlock", fmt.Sprintf("%s.%d.0/24", a.prefix, a.subnets)), "subnetId")
	a.call("autoscaling", "CreateAutoScalingGroup", "AutoScalingGroupName", name, "LaunchConfigurationName", "node",
		"MinSize", "0", "MaxSize", "9", "DesiredCapacity", "1", "VPCZoneIdentifier", subnet,
		"Tags.member.1.Key", "helenus:cluster", "Tags.member.1.Value", cluster,
		"Tags.member.1.PropagateAtLaunch", "true")
}

// machine is an instance in moto.
type machine struct {
	ID      string `xml:"instanceId"`
	Address string `xml:"privateIpAddress"`
	Zone    string `xml:"placement>availabilityZone"`
}

// running returns the running instances of a group.
func (a *account) running(group string) []machine {
	var listed struct {
		Machines []machine `xml:"reservationSet>item>instancesSet>item"`
	}
	if err := xml.Unmarshal([]byte(a.call("ec2", "DescribeInstances",
		"Filter.1.Name", "tag:aws:autoscaling:groupName", "Filter.1.Value.1", group,
		"Filter.2.Name", "instance-state-name", "Filter.2.Value.1", "running")), &listed); err != nil {
		a.t.Fatal(err)
	}
	return listed.Machines
}

// proxy forwards requests to a server, unless intercept responds to them.
func proxy(t *testing.T, to string, intercept func(http.ResponseWriter, *http.Request) bool) string {
	target, _ := url.Parse(to) // package peer has made it
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) {
		w.WriteHeader(http.StatusBadGateway)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

// startMetadata runs the metadata mock for a machine and returns its URL. The mock always has a spot notice, so that
// is hidden until spot is set.
func startMetadata(t *testing.T, m machine, spot *atomic.Bool) string {
	file := filepath.Join(t.TempDir(), "mock.json")
	text, _ := json.Marshal(map[string]any{"metadata": map[string]any{"values": map[string]string{
		"instance-id": m.ID, "local-ipv4": m.Address, "placement-availability-zone": m.Zone}}})
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	mock := peer.StartMetadataMock(t, "127.0.0.1", "--config-file", file, "--asg-termination-delay-sec", "86400")
	return proxy(t, mock, func(w http.ResponseWriter, r *http.Request) bool {
		hidden := strings.Contains(r.URL.Path, "/spot/") && !spot.Load()
		if hidden {
			http.NotFound(w, r)
		}
		return hidden
	})
}
