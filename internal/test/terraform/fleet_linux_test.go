package terraform

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/test/peer"
	"helenus/internal/test/systemd"
)

// awsScript runs the AWS CLI from the archive of packAWSCLI, with an endpoint.
const awsScript = `#!/bin/sh -e
[ -d /opt/awscli ] || { mkdir /opt/awscli; tar -xf /opt/awscli.tar -C /opt/awscli; }
PYTHONPATH=/opt/awscli AWS_ENDPOINT_URL=%s exec python3 -m awscli "$@"
`

// fleet supplies what moto lacks: a host for each instance, a loop device for each volume, the lifecycle hook, and the
// version of the launch template that an instance was launched from.
type fleet struct {
	*account
	outside       *systemd.Host // lends its address to the AWS APIs and to the application
	spare         []*systemd.Host
	endpoint, cli string
	released      chan *instance // those that have completed their hooks
	instances     sync.Map       // of *instance, by ID
	devices       sync.Map       // paths, by volume ID
}

// machine is an instance as moto describes it.
type machine struct {
	ID      string `xml:"instanceId"`
	Address string `xml:"privateIpAddress"`
	Zone    string `xml:"placement>availabilityZone"`
	Image   string `xml:"imageId"`
	Type    string `xml:"instanceType"`
}

type instance struct {
	machine
	host        *systemd.Host
	version     int
	terminating atomic.Bool
}

func newFleet(a *account, hosts []*systemd.Host) *fleet {
	f := &fleet{account: a, outside: hosts[0], spare: hosts[1:], cli: packAWSCLI(a.t),
		released: make(chan *instance, len(hosts))}
	role := a.role(east)
	address := net.JoinHostPort(f.outside.Net.Address.String(), "0")
	f.endpoint = serve(a.t, f.outside, address, func(w http.ResponseWriter, r *http.Request) {
		c := parseCall(r)
		if !role.allows(c.action, c.resource) {
			a.t.Errorf("the role does not allow %s on %s", c.action, c.resource)
		}
		if !f.respond(w, r, c) {
			a.moto.ServeHTTP(w, r)
		}
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.emulate = f.respond
	return f
}

func (f *fleet) running() []machine {
	var listed struct {
		Machines []machine `xml:"reservationSet>item>instancesSet>item"`
	}
	f.ask("ec2", "Action=DescribeInstances&Filter.1.Name=instance-state-name&Filter.1.Value.1=running", &listed)
	return listed.Machines
}

// instance returns nil for an instance that has no host yet.
func (f *fleet) instance(id string) *instance {
	stored, _ := f.instances.Load(id)
	i, _ := stored.(*instance)
	return i
}

func (f *fleet) hosts() (out []*systemd.Host) {
	for _, m := range f.running() {
		out = append(out, f.instance(m.ID).host)
	}
	return out
}

// launch boots a host for each instance that has none.
func (f *fleet) launch() {
	for _, m := range f.running() {
		if f.instance(m.ID) != nil {
			continue
		}
		h := f.spare[0]
		f.spare = f.spare[1:]
		i := &instance{machine: m, host: h, version: 1 + len(f.sent("ec2:CreateLaunchTemplateVersion"))}
		f.instances.Store(m.ID, i)
		startIMDS(f.t, i)
		h.WriteFile("/etc/systemd/system.conf.d/aws.conf",
			[]byte("[Manager]\nDefaultEnvironment=AWS_ENDPOINT_URL="+f.endpoint+"\n"), 0o644)
		h.Copy(f.cli, "/opt/awscli.tar")
		h.WriteFile("/usr/local/bin/aws", fmt.Appendf(nil, awsScript, f.endpoint), 0o755)
		// In a container, systemd ignores the devices in /etc/fstab.
		h.WriteFile("/etc/systemd/system/helenus-restrict-imds.service.d/fstab.conf",
			[]byte("[Service]\nExecStartPre=/bin/mount --all\n"), 0o644)
		h.SetUserData(f.userData(east))
		if i.version > 1 { // in another image, the package's user gets another ID
			h.WriteFile("/etc/sysusers.d/helenus.conf", fmt.Appendf(nil, "u helenus %d\n", 700+i.version), 0o644)
		}
		h.Boot()
	}
}

// operate runs an operator's command and returns its output. Meanwhile it replaces the instances that are released.
func (f *fleet) operate(command string) (out string) {
	done := make(chan error, 1)
	go func() {
		var err error
		out, err = f.try("sh", "-ec", command)
		done <- err
	}()
	for {
		select {
		case i := <-f.released:
			f.t.Logf("%s has completed its lifecycle hook", i.host.Name)
			i.host.PowerOff()
			f.ask("autoscaling", "Action=TerminateInstanceInAutoScalingGroup&ShouldDecrementDesiredCapacity=false&"+
				"InstanceId="+i.ID, &struct{}{})
			f.launch()
		case err := <-done:
			if err != nil {
				f.t.Fatalf("%s: %v\n%s", command, err, out)
			}
			return out
		case <-time.After(10 * time.Minute):
			f.t.Fatalf("%s makes no progress", command)
		}
	}
}

var instanceVersion = regexp.MustCompile(`(?s)(<InstanceId>([^<]+)<.*?<Version>)\d+`)

// instanceEntry matches an element of a group's list of instances.
var instanceEntry = regexp.MustCompile(`(?s)<member>\s*(?:<\w+>[^<]*</\w+>\s*)*<InstanceId>([^<]+)<.*?</member>`)

// withHook returns an instance's entry as AWS would list it. A terminating instance waits in its hook, and its
// successor is in service already, although moto launches that only later.
func (f *fleet) withHook(entry string) string {
	id := instanceEntry.FindStringSubmatch(entry)[1]
	if i := f.instance(id); i == nil || !i.terminating.Load() {
		return entry
	}
	return strings.Replace(entry, ">InService<", ">Terminating:Wait<", 1) + strings.Replace(entry, id, "i-successor", 1)
}

// respond handles the requests that moto does not emulate well enough, and reports whether it has responded.
func (f *fleet) respond(w http.ResponseWriter, r *http.Request, c call) bool {
	i := f.instance(c.form.Get("InstanceId"))
	forward := func() string {
		response := httptest.NewRecorder()
		f.moto.ServeHTTP(response, r)
		w.WriteHeader(response.Code)
		return response.Body.String()
	}
	body := fmt.Sprintf("<%sResponse><%[1]sResult/></%[1]sResponse>", c.form.Get("Action"))
	switch c.action {
	case "autoscaling:TerminateInstanceInAutoScalingGroup":
		i.terminating.Store(true)
	case "autoscaling:RecordLifecycleActionHeartbeat":
	case "autoscaling:CompleteLifecycleAction":
		f.released <- i
	case "autoscaling:DescribeAutoScalingGroups":
		body = instanceVersion.ReplaceAllStringFunc(forward(), func(text string) string {
			parts := instanceVersion.FindStringSubmatch(text)
			if i := f.instance(parts[2]); i != nil {
				return fmt.Sprint(parts[1], i.version)
			}
			return text
		})
		body = instanceEntry.ReplaceAllStringFunc(body, f.withHook)
	case "ec2:DescribeInstances": // moto makes up the addresses
		body = forward()
		for _, stored := range f.instances.Range {
			i := stored.(*instance)
			body = strings.ReplaceAll(body, ">"+i.Address+"<", ">"+i.host.Net.Address.String()+"<")
		}
	case "ec2:AttachVolume":
		if err := f.attach(c.form.Get("VolumeId"), i.host); err != nil {
			f.t.Error(err)
		}
		return false
	default:
		return false
	}
	_, _ = io.WriteString(w, body) // the client sees the failure
	return true
}

// attach gives a host the device of a volume, under the name that udev would give it, now and at each boot.
func (f *fleet) attach(volume string, h *systemd.Host) error {
	device, exists := f.devices.Load(volume)
	if !exists {
		out, err := exec.Command("sh", "-ec", `truncate -s 20G "$0"; losetup --find --show "$0"; rm "$0"`,
			filepath.Join(f.dir, volume)).CombinedOutput()
		if err != nil {
			return fmt.Errorf("create a loop device: %w: %s", err, out)
		}
		path := strings.TrimSpace(string(out))
		// The kernel frees the device once the host has unmounted it.
		f.t.Cleanup(func() { check(f.t, exec.Command("losetup", "--detach", path).Run()) })
		device = path
		f.devices.Store(volume, path)
	}
	number, err := os.ReadFile("/sys/block/" + filepath.Base(device.(string)) + "/dev")
	if err != nil {
		return err
	}
	if out, err := h.Try(fmt.Sprintf("echo 'b /dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_%s 0600 - - - %s' "+
		">/etc/tmpfiles.d/ebs.conf; systemd-tmpfiles --create ebs.conf",
		strings.ReplaceAll(volume, "-", ""), number)); err != nil {
		return fmt.Errorf("create the device of %s: %w: %s", volume, err, out)
	}
	return nil
}

// startIMDS serves the metadata mock at the real service's address, in the network namespace of an instance's host.
func startIMDS(t *testing.T, i *instance) {
	config, err := json.Marshal(map[string]any{"metadata": map[string]any{"values": map[string]any{
		"instance-id": i.ID, "local-ipv4": i.host.Net.Address, "placement-availability-zone": i.Zone,
		"placement-region": east,
		"iam-security-credentials": map[string]string{"Code": "Success", "AccessKeyId": "node",
			"SecretAccessKey": "node", "Token": "node", "Expiration": "2100-01-01T00:00:00Z"},
	}}})
	check(t, err)
	file := filepath.Join(t.TempDir(), "config.json")
	check(t, os.WriteFile(file, config, 0o644))
	ip := exec.Command("ip", "address", "add", imdsAddress+"/32", "dev", "lo")
	check(t, i.host.Net.Start(ip))
	check(t, ip.Wait())
	// An IP count of zero turns off the mock's spot notices and scheduled events.
	target, err := url.Parse(peer.StartMetadataMock(t, "127.0.0.1", "--config-file", file, "--mock-ip-count", "0"))
	check(t, err)
	mock := httputil.NewSingleHostReverseProxy(target)
	serve(t, i.host, net.JoinHostPort(imdsAddress, "80"), func(w http.ResponseWriter, r *http.Request) {
		if i.terminating.Load() && strings.HasSuffix(r.URL.Path, "/target-lifecycle-state") {
			_, _ = io.WriteString(w, "Terminated") // the client sees the failure
			return
		}
		mock.ServeHTTP(w, r)
	})
}

// serve runs an HTTP server in a host's network namespace, and returns its URL.
func serve(t *testing.T, at *systemd.Host, address string, handler http.HandlerFunc) string {
	listener, err := at.Net.Listen("tcp", address)
	check(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

// packAWSCLI returns an archive of the AWS CLI, which Amazon's images have and the hosts' image lacks.
func packAWSCLI(t *testing.T) string {
	_, dir := peer.AWSCLI(t)
	archive := filepath.Join(t.TempDir(), "awscli.tar")
	check(t, exec.Command("tar", "-cf", archive, "-C", dir, "--exclude=./pip", "--exclude=./setuptools",
		"--exclude=./awscli/examples", ".").Run())
	return archive
}
