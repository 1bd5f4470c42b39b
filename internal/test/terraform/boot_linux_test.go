package terraform

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/systemd"
	"helenus/internal/test/testenv"
)

const (
	imdsAddress = "169.254.169.254"
	// askIMDS is the first request of every client of IMDSv2.
	askIMDS = "curl -sSf -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' http://" + imdsAddress +
		"/latest/api/token"
)

// TestBoot applies the example for one region, and boots a host for each instance that its groups have launched. The
// hosts get only the rendered user data, and may call AWS only as the module's IAM role allows. The test then follows
// docs/operations/ec2.md to a loaded cluster, changes its image and its instance type, and deletes it.
func TestBoot(t *testing.T) {
	t.Parallel()
	testenv.Need(t, testenv.Cloud)
	spare := systemd.New(t, 10)
	a := newAccount(t, "one-region")
	debs, err := filepath.Glob(filepath.Join(systemd.BuildPackages(t, "FORMATS=deb"), "*.deb"))
	check(t, err)
	a.env = append(a.env, "TF_VAR_package="+debs[0])
	a.apply()

	f := newFleet(a, spare)
	f.launch()
	hosts := f.hosts()
	if len(hosts) != 3 {
		t.Fatalf("%d instances", len(hosts))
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
	h.Run(documented(t, "node=") + "\n" + documented(t, "ctl stress builtin write") + "\n" +
		documented(t, "ctl stress builtin read"))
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
	a.run("aws", "s3", "cp", debs[0], strings.Fields(install)[1])

	checkIMDS(t, h)
	for _, command := range []string{"start", "reload", "stop"} {
		h.Run("systemctl " + command + " nftables")
		checkIMDS(t, h)
	}
	h.Reboot()
	h.AwaitStartup()
	checkIMDS(t, h)
	h.Run("systemctl is-active helenus")

	checkRoll(f, password)
	checkDestroy(f)
}

// checkRoll replaces all instances twice under load.
func checkRoll(f *fleet, password string) {
	t, a := f.t, f.account
	hostIDs := func() string { return f.hosts()[0].Run("ctl status | grep ^UN | grep -oE '[-0-9a-f]{36}' | sort") }
	before := hostIDs()
	app := newApplication(f, password)
	stop := app.start()
	defer stop()
	const image = "ami-12c6146b" // one of moto's
	for _, instanceType := range []string{"m7i.xlarge", "m7i.2xlarge"} {
		old := f.hosts()
		a.override(fmt.Sprintf("module \"helenus\" {\n image_id = %q\n instance_type = %q\n}", image, instanceType))
		a.apply()
		t.Log(f.operate(documented(t, `eval "$(tofu output -raw roll_command)"`)))
		for _, m := range f.running() {
			if m.Image != image || m.Type != instanceType {
				t.Errorf("%+v is outdated", m)
			}
		}
		for _, h := range f.hosts() {
			log := h.Run("journalctl --no-pager -u helenus -u helenus-setup")
			streamed := strings.Contains(log, "streaming for movement")
			if slices.Contains(old, h) || streamed || !strings.Contains(log, "takes over node") {
				t.Errorf("%s has not taken over a volume:\n%s", h.Name, log)
			}
		}
	}
	written := stop()
	if after := hostIDs(); after != before {
		t.Errorf("the nodes were\n%s\nand are\n%s", before, after)
	}
	app = newApplication(f, password)
	var want []string
	for _, h := range f.hosts() {
		want = append(want, h.Net.Address.String())
	}
	if got := app.resolve(); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("the contact name has %q, want %q", got, want)
	}
	if rows := app.query("SELECT k FROM app.t"); rows != written || written == 0 {
		t.Errorf("%d of %d rows are left", rows, written)
	}
	t.Logf("wrote and read %d rows at QUORUM", written)
}

// checkDestroy checks that destroy deletes the cluster's volumes, and no others.
func checkDestroy(f *fleet) {
	volumes := func() int {
		var listed struct {
			IDs []string `xml:"volumeSet>item>volumeId"`
		}
		f.ask("ec2", "Action=DescribeVolumes&Filter.1.Name=tag-key&Filter.1.Value.1=helenus:host", &listed)
		return len(listed.IDs)
	}
	f.run("aws", "ec2", "create-volume", "--size", "1", "--availability-zone", east+"a", "--tag-specifications",
		"ResourceType=volume,Tags=[{Key=helenus:cluster,Value=shop-test},{Key=helenus:host,Value=other}]")
	for _, h := range f.hosts() {
		h.PowerOff()
	}
	before := volumes()
	f.destroy()
	if after := volumes(); before != 4 || after != 1 || len(f.running()) > 0 {
		f.t.Errorf("%d of %d volumes are left, and the instances %v", after, before, f.running())
	}
}

func checkIMDS(t *testing.T, h *systemd.Host) {
	t.Helper()
	for user, allowed := range map[string]bool{"root": true, "helenus": true, "nobody": false} {
		if out, err := h.Try("runuser -u " + user + " -- " + askIMDS); (err == nil) != allowed {
			t.Errorf("%s asks the metadata service: %v\n%s", user, err, out)
		}
	}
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
