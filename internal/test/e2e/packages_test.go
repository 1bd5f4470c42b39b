//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/systemd"
	"helenus/internal/test/testenv"
)

// TestPackages follows the guides to installation and upgrades on three hosts and an operator's machine.
func TestPackages(t *testing.T) {
	all := systemd.New(t, 4)
	c := &packaged{T: t, nodes: all[:3], laptop: all[3]}
	c.old = systemd.BuildPackages(t, "BUILD=old")
	c.next = systemd.BuildPackages(t, "BUILD=next", "VERSION=99.0.0", "FORMATS=deb")
	t.Run("rpm and apk", func(t *testing.T) { checkContents(t, c.old) })
	c.step("boot", c.boot)
	c.step("install", c.install)
	c.step("administer", c.administer)
	finish := c.load()
	c.step("upgrade and downgrade", c.upgrade)
	c.step("break the configuration", c.misconfigure)
	c.step("reboot", c.reboot)
	c.step("check the rows", finish)
	c.step("lose a disk", c.loseDisk)
	c.step("purge", c.purge)
}

// packaged is a cluster that is installed from the OS packages.
type packaged struct {
	*testing.T
	nodes     []*systemd.Host
	laptop    *systemd.Host
	old, next string // directories with the packages of two builds
}

// step runs a part of the test, and ends the test if that fails.
func (c *packaged) step(name string, do func()) {
	c.Log(name)
	do()
	if c.Failed() {
		c.FailNow()
	}
}

// onlyFile returns the only file that matches a pattern.
func onlyFile(t *testing.T, dir, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, pattern))
	if len(files) != 1 {
		t.Fatalf("%s matches %v: %v", pattern, files, err)
	}
	return files[0]
}

// commands returns the lines of the code blocks in a section of a page, of which there must be n.
func (c *packaged) commands(page, heading string, n int) []string {
	c.Helper()
	text := strings.Join(machine.Blocks(machine.Section(c.T, "../../../"+page, heading)), "")
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if len(lines) != n {
		c.Fatalf("%s has these commands under %q, want %d: %q", page, heading, n, lines)
	}
	return lines
}

// load starts a checked load from the operator's machine, as the first superuser.
func (c *packaged) load() (finish func()) {
	const passwordFile = "/var/lib/helenus/data/first-superuser-password"
	first := c.nodes[0]
	s := &site{t: c.T, desk: &machine.Machine{Host: c.laptop.Net}}
	s.trust(first.Run("ctl cert ca > ca.pem; cat ca.pem"))
	first.Run("ctl cql 10.0.0.1 --certfile ca.pem -u cassandra -pwf " + passwordFile + ` -e "` +
		registersSchema("'datacenter1': 3") + `"`)
	password := first.Run("cat " + passwordFile)
	var nodes []*process
	for _, h := range c.nodes {
		nodes = append(nodes, &process{t: c.T, host: h.Net.Address.String(), cql: cqlPort, dial: s.dial,
			username: "cassandra", password: password})
	}
	return s.loadNodes(nodes, true)
}

// staysDown starts a node that cannot run, and checks that systemd gives up at once.
func (c *packaged) staysDown(h *systemd.Host, reason string) {
	c.Helper()
	h.Fail("systemctl restart helenus")
	h.Run("echo $(systemctl show --value -p ExecMainStatus -p ActiveState helenus)", "6 failed")
	h.Await("journalctl --no-pager -u helenus -n 10 | grep -F '" + reason + "'")
}

// awaitAllUp waits until every node sees all nodes as up.
func (c *packaged) awaitAllUp() {
	c.Helper()
	for _, h := range c.nodes {
		h.Await(`test "$(ctl status | grep -c ^UN)" = ` + strconv.Itoa(len(c.nodes)))
	}
}

// boot starts the hosts. The operator can log in to each node as ops, who may use sudo.
func (c *packaged) boot() {
	for _, h := range c.nodes {
		// A busy test machine must not cause timeouts.
		h.WriteFile("/etc/systemd/system.conf.d/test.conf", []byte("[Manager]\nDefaultEnvironment="+
			"HELENUS_WRITE_REQUEST_TIMEOUT=1m HELENUS_READ_REQUEST_TIMEOUT=1m HELENUS_RANGE_REQUEST_TIMEOUT=1m\n"),
			0o644)
		h.WriteFile("/etc/sudoers.d/ops", []byte("ops ALL=(ALL) NOPASSWD: ALL\n"), 0o440)
		h.Boot()
	}
	c.laptop.Copy(c.old+"/package/ctl", "/usr/bin/ctl")
	c.laptop.WriteFile("/root/.ssh/config", []byte("User ops\nStrictHostKeyChecking no\nLogLevel error\n"+
		"KexAlgorithms curve25519-sha256\n"), 0o600)
	c.laptop.WriteFile("/root/.config/helenus/ctl.yaml",
		[]byte("cluster: shop\nclusters:\n  shop: {ssh: ops@10.0.0.1}\n"), 0o600)
	c.laptop.Boot()
	key := c.laptop.Run("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")
	for _, h := range c.nodes {
		h.AwaitStartup()
		h.Run("useradd --create-home --password '*' ops")
		h.WriteFile("/home/ops/.ssh/authorized_keys", []byte(key+"\n"), 0o644)
	}
}

// install runs the guide's commands. The third node keeps its data on two disks.
func (c *packaged) install() {
	deb := onlyFile(c.T, c.old, "*.deb")
	for _, h := range c.nodes {
		h.Copy(deb, "/root/dist/"+filepath.Base(deb))
	}
	guide := c.commands(installGuide, "Create the cluster", 5)
	first := c.nodes[0]
	second := c.nodes[1]
	third := c.nodes[2]
	first.Run(guide[0])
	c.staysDown(first, "helenus-agent init")
	first.Fail(guide[1]+" --data /home/helenus", "helenus.service has no access to /home")
	first.Run(guide[1], "Created cluster")
	first.Run(guide[1], "already belongs")
	join := strings.Replace(guide[4], "TOKEN", regexp.MustCompile(`helenus1-\S+`).FindString(first.Run(guide[2])), 1)
	second.Run(guide[3])
	second.Run(strings.Replace(join, "ZONE", "zone-b", 1))
	third.Run(guide[3])
	third.Run(`for n in 1 2; do mkdir -p /srv/disk$n/lost+found /mnt/disk$n
		echo "/srv/disk$n /mnt/disk$n none bind,noauto" >>/etc/fstab; mount /mnt/disk$n; done`)
	third.Run("umask 077; " + strings.Replace(join, "ZONE", "zone-c", 1) +
		" --address port --data /mnt/disk1 --data /mnt/disk2")
	c.awaitAllUp()
	for _, h := range c.nodes {
		h.Run("stat -c %U /proc/$(systemctl show --value -p MainPID helenus)", "helenus")
		if out := h.Run("find /var/lib/helenus /mnt ! -user helenus ! -name mnt ! -name lost+found"); out != "" {
			c.Errorf("%s: the service does not own\n%s", h.Name, out)
		}
		h.Run("journalctl -u helenus", "Starting listening for CQL clients")
		h.Run("journalctl -u helenus", "Startup complete")
	}
}

// administer checks who may use the admin socket, and that --all reports every node's error over ssh.
func (c *packaged) administer() {
	first := c.nodes[0]
	first.Fail("sudo -u ops ctl status", "helenus")
	first.Run("usermod -aG helenus ops; ctl -h 10.0.0.1 status")
	c.laptop.Run("ctl whoami", "ops")
	out := c.laptop.Fail("ctl flush --all missing -o json")
	var results []struct{ Error string }
	if err := json.Unmarshal([]byte(out), &results); err != nil || len(results) != 3 ||
		slices.ContainsFunc(results, func(r struct{ Error string }) bool {
			return !strings.Contains(r.Error, "missing")
		}) {
		c.Errorf("not every node reports its error: %v\n%s", err, out)
	}
}

func (c *packaged) upgrade() {
	commands := c.commands("docs/operations/maintenance.md", "Upgrade", 3)
	upgrade, rollBack := commands[0], strings.Replace(commands[2], "BUILD", "old", 1)
	c.laptop.Fail("ctl rolling upgrade --all", "already runs the installed build old")
	for _, to := range [][3]string{{c.next, "next", upgrade}, {c.old, "old", rollBack}} {
		for _, h := range c.nodes {
			h.Copy(onlyFile(c.T, to[0], "*.deb"), "/home/ops/helenus.deb")
		}
		c.laptop.Run(to[2])
		for _, h := range c.nodes {
			h.Run("ctl version -v", to[1])
		}
	}
}

// misconfigure checks that ctl rolling leaves a node running that could not start again, and that such a node does not
// restart in a loop.
func (c *packaged) misconfigure() {
	h := c.nodes[1]
	const mainPID, restore = "systemctl show --value -p MainPID helenus", "cp -a saved/. /etc/helenus; cd /etc/helenus; "
	pid := h.Run("cp -a /etc/helenus saved; " + mainPID)
	mistakes := [][2]string{
		{"echo comitlog_sync: batch >>helenus.yaml", "unknown setting comitlog_sync"},
		{"echo hints_directory: /srv/hints >>helenus.yaml", "permission denied"},
		{"sed -i s/zone-/moved-/ cassandra-rackdc.properties", "cannot change"},
		{"head -c 16 /dev/urandom | base64 >key; chmod 640 key; echo gossip_key_file: key >>helenus.yaml",
			"key: permission denied"},
	}
	for _, m := range mistakes {
		h.Run(restore + m[0])
		c.laptop.Fail("ctl rolling restart --all", m[1])
	}
	h.Fail("sudo helenus-agent --check", "key: permission denied")
	if now := h.Run(mainPID); now != pid {
		c.Fatalf("the node was restarted: its process is %s, and was %s", now, pid)
	}
	for _, m := range mistakes {
		h.Run(restore + m[0])
		c.staysDown(h, m[1])
	}
	h.Run(restore + "rm key; sed -i 's/^listen_address.*/listen_interface: port/' helenus.yaml; " +
		"helenus-agent --check; systemctl start helenus")
	c.awaitAllUp()
}

// reboot restarts the host with the data disks. They are noauto, so only the service's dependency mounts them.
func (c *packaged) reboot() {
	h := c.nodes[2]
	h.Reboot()
	h.AwaitStartup()
	c.awaitAllUp()
	for _, disk := range []string{"/srv/disk1", "/srv/disk2"} {
		h.Run("test -d " + disk + "/data")
	}
}

// loseDisk checks that the first node does not found a second cluster when it has lost its data.
func (c *packaged) loseDisk() {
	h := c.nodes[0]
	h.Run("systemctl stop helenus; rm -r /var/lib/helenus/*")
	c.staysDown(h, "this node has no key")
	h.Fail(c.commands(installGuide, "Create the cluster", 5)[1], "already belongs to a cluster")
}

func (c *packaged) purge() {
	h := c.nodes[2]
	h.Run(c.commands(installGuide, "Uninstall", 1)[0] + " --yes")
	h.Fail("systemctl is-active helenus", "inactive")
	if left := h.Run("find /etc /usr /run -name '*helenus*' ! -path '/run/systemd/*'"); left != "" {
		c.Errorf("the purge has left\n%s", left)
	}
	h.Run("test -e /mnt/disk1/data/node-identity/node.key")
}

// checkContents unpacks the rpm and the apk, and compares them with the deb, which the hosts install.
func checkContents(t *testing.T, dist string) {
	testenv.Need(t, testenv.Systemd, "bsdtar", "dpkg-deb")
	run := func(name string, args ...string) string {
		out, err := exec.Command(name, args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}
	deb := t.TempDir()
	rpm := t.TempDir()
	apk := t.TempDir()
	run("dpkg-deb", "--extract", onlyFile(t, dist, "*.deb"), deb)
	run("bsdtar", "-xf", onlyFile(t, dist, "*.rpm"), "-C", rpm)
	run("bsdtar", "-xf", onlyFile(t, dist, "*.apk"), "-C", apk)
	for _, dir := range []string{rpm, apk} {
		run("diff", "--recursive", "--exclude=.*", deb, dir)
		if out := run(dir+"/usr/bin/helenus-agent", "--version"); !strings.Contains(out, "(old)") {
			t.Errorf("version: %s", out)
		}
	}
	onlyFile(t, deb, "usr/share/doc/helenus/docs/operations/install.md")
	for _, name := range []string{"ctl", "helenus-agent"} {
		for _, file := range []string{"man/man1/%s.1.gz", "bash-completion/completions/%s", "zsh/vendor-completions/_%s",
			"fish/vendor_completions.d/%s.fish"} {
			onlyFile(t, deb, "usr/share/"+fmt.Sprintf(file, name))
		}
	}
	header, err := os.ReadFile(onlyFile(t, dist, "*.rpm"))
	for script, inAPK := range map[string]string{"installed.sh": ".post-install", "removing.sh": ".pre-deinstall",
		"removed.sh": ".post-deinstall"} {
		script = "../../../cmd/packages/" + script
		run("cmp", script, filepath.Join(apk, inAPK))
		if !strings.Contains(string(header), run("cat", script)) {
			t.Errorf("the rpm lacks %s: %v", script, err)
		}
	}
}
