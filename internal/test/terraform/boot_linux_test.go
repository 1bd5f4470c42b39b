package terraform

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/systemd"
	"helenus/internal/test/testenv"
)

const (
	imdsAddress = "169.254.169.254"
	// askIMDS is the first request of every client of IMDSv2.
	askIMDS = "curl -sSf -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' http://" + imdsAddress +
		"/latest/api/token"
	// awsScript runs the AWS CLI from the archive of packAWSCLI, with an endpoint.
	awsScript = `#!/bin/sh -e
[ -d /opt/awscli ] || { mkdir /opt/awscli; tar -xf /opt/awscli.tar -C /opt/awscli; }
PYTHONPATH=/opt/awscli AWS_ENDPOINT_URL=%s exec python3 -m awscli "$@"
`
)

// TestBoot applies the example for one region, and boots a host for each instance that its groups have launched. The
// hosts get only the rendered user data, and may call AWS only as the module's IAM role allows. The test then follows
// docs/operations/ec2.md to a loaded cluster.
func TestBoot(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Cloud)
	hosts := systemd.New(t, 4)
	aws, hosts := hosts[3], hosts[:3] // the last one only lends its address
	a := newAccount(t, "one-region")
	debs, err := filepath.Glob(filepath.Join(systemd.BuildPackages(t, "FORMATS=deb"), "*.deb"))
	check(t, err)
	a.apply("-var", "package="+debs[0])

	// moto makes up the instances' addresses, so its responses must be changed to name those of the hosts.
	var addresses []string
	instances := strings.Split(a.run("aws", "ec2", "describe-instances", "--region", east, "--output", "text",
		"--query",
		"Reservations[].Instances[].[InstanceId,Placement.AvailabilityZone,PrivateIpAddress]"), "\n")
	if len(instances) != len(hosts) {
		t.Fatalf("instances: %q", instances)
	}
	for i, h := range hosts {
		f := strings.Fields(instances[i])
		addresses = append(addresses, ">"+f[2]+"<", fmt.Sprint(">", h.Net.Address, "<"))
		startIMDS(t, h, f[0], f[1])
	}
	endpoint := serveAWS(a, aws, strings.NewReplacer(addresses...))
	cli := packAWSCLI(t)
	for _, h := range hosts {
		h.WriteFile("/etc/systemd/system.conf.d/aws.conf",
			[]byte("[Manager]\nDefaultEnvironment=AWS_ENDPOINT_URL="+endpoint+"\n"), 0o644)
		h.Copy(cli, "/opt/awscli.tar")
		h.WriteFile("/usr/local/bin/aws", fmt.Appendf(nil, awsScript, endpoint), 0o755)
		h.SetUserData(a.userData(east))
	}
	for _, h := range hosts {
		h.Boot()
	}
	for _, h := range hosts {
		h.AwaitStartup()
		h.Await("systemctl is-enabled helenus-setup | grep -qx disabled") // its last step
	}
	h := hosts[0]
	status := h.Run("ctl status")
	for _, zone := range []string{"a", "b", "c"} {
		if strings.Count(status, "\nUN ") != len(hosts) || !strings.Contains(status, east+zone) {
			t.Fatalf("want a live node in each zone:\n%s", status)
		}
	}

	// The commands of the page: those for the operator's machine, and then those for a node.
	a.env = append(a.env, "AWS_DEFAULT_REGION="+east)
	password := a.run("sh", "-ec", documented(t, "aws secretsmanager get-secret-value"))
	a.run("sh", "-ec", documented(t, `aws s3 cp "$(tofu output -raw ca_url)"`))
	h.Copy(filepath.Join(a.dir, "ca.pem"), "/root/ca.pem")
	h.WriteFile("/root/password", []byte(password), 0o600)
	h.Run("ctl cert ca | cmp - ca.pem")
	h.Run(documented(t, "node=") + "\n" + documented(t, "ctl stress write") + "\n" + documented(t, "ctl stress read"))
	h.Run("BUCKET=" + a.run("tofu", "output", "-raw", "bucket") + "; " + documented(t, "sudo ctl backup enable"))
	h.Run(documented(t, "sudo ctl backup now"))
	for _, h := range hosts {
		if strings.Contains(h.Run("journalctl --no-pager; cat /var/log/cloud-init*.log"), password) {
			t.Errorf("the password is in the logs of %s", h.Name)
		}
	}

	// A package is installed only if it has the expected checksum.
	install := a.run("tofu", "output", "-raw", "install_command")
	h.Run(install)
	a.run("sh", "-ec", "echo tampered | aws s3 cp - "+strings.Fields(install)[1])
	if out, err := h.Try(install); err == nil || !strings.Contains(out, "refusing to install") {
		t.Errorf("a changed package was not refused: %v\n%s", err, out)
	}

	checkIMDS(t, h)
	for _, command := range []string{"start", "reload", "stop"} {
		h.Run("systemctl " + command + " nftables")
		checkIMDS(t, h)
	}
	h.Reboot()
	h.AwaitStartup()
	checkIMDS(t, h)
	h.Run("systemctl is-active helenus")
}

func checkIMDS(t *testing.T, h *systemd.Host) {
	t.Helper()
	for user, allowed := range map[string]bool{"root": true, "helenus": true, "nobody": false} {
		if out, err := h.Try("runuser -u " + user + " -- " + askIMDS); (err == nil) != allowed {
			t.Errorf("%s asks the metadata service: %v\n%s", user, err, out)
		}
	}
}

// startIMDS runs the metadata mock at the real service's address, in a host's network namespace.
func startIMDS(t *testing.T, h *systemd.Host, id, zone string) {
	config, err := json.Marshal(map[string]any{"metadata": map[string]any{"values": map[string]any{
		"instance-id": id, "local-ipv4": h.Net.Address, "placement-availability-zone": zone, "placement-region": east,
		"iam-security-credentials": map[string]string{"Code": "Success", "AccessKeyId": "node",
			"SecretAccessKey": "node", "Token": "node", "Expiration": "2100-01-01T00:00:00Z"},
	}}})
	check(t, err)
	file := filepath.Join(t.TempDir(), "config.json")
	check(t, os.WriteFile(file, config, 0o644))
	ip := exec.Command("ip", "address", "add", imdsAddress+"/32", "dev", "lo")
	check(t, h.Net.Start(ip))
	check(t, ip.Wait())
	// An IP count of zero turns off the mock's spot notices and scheduled events.
	mock := exec.Command(peer.MetadataMock(t), "--imdsv2", "--hostname", imdsAddress, "--port", "80",
		"--config-file", file, "--mock-ip-count", "0")
	check(t, h.Net.Start(mock))
	t.Cleanup(func() {
		_ = mock.Process.Kill() // it may have exited already
		_ = mock.Wait()
	})
}

// serveAWS makes the account reachable at a host's address, and returns the URL. A request that the nodes' role does
// not allow fails the test.
func serveAWS(a *account, at *systemd.Host, addresses *strings.Replacer) string {
	role := a.role(east)
	listener, err := at.Net.Listen("tcp", net.JoinHostPort(fmt.Sprint(at.Net.Address), "0"))
	check(a.t, err)
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := parseCall(r)
		if !role.allows(c.action, c.resource) {
			a.t.Errorf("the role does not allow %s on %s", c.action, c.resource)
		}
		if c.action != "ec2:DescribeInstances" {
			a.moto.ServeHTTP(w, r)
			return
		}
		response := httptest.NewRecorder()
		a.moto.ServeHTTP(response, r)
		w.WriteHeader(response.Code)
		_, _ = addresses.WriteString(w, response.Body.String()) // the client sees the failure
	})
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	a.t.Cleanup(server.Close)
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

// documented returns the command in the operator's page that starts with prefix.
func documented(t *testing.T, prefix string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operations/ec2.md")
	check(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "    "+prefix) {
			return strings.TrimSpace(line)
		}
	}
	t.Fatalf("the page has no command that starts with %q", prefix)
	return ""
}
