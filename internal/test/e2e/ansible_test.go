//go:build linux

package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/systemd"
	"helenus/internal/test/testlog"
)

const (
	ansibleSource = "../../../cloud/ansible"
	ansibleGuide  = "docs/operations/ansible.md"
	// ansibleSecret is part of a setting and of the package's URL. It must appear in no output and no journal.
	ansibleSecret = "correct-horse"
)

func TestAnsibleLint(t *testing.T) {
	bin := peer.Ansible(t, ansibleSource+"/requirements.txt")
	lint := exec.Command(filepath.Join(bin, "ansible-lint"), "--strict")
	lint.Dir = copyAnsible(t)
	lint.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "LC_ALL=C.UTF-8")
	if out, err := lint.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestAnsible follows the Ansible guide on four hosts, with the files and commands that the guide shows.
func TestAnsible(t *testing.T) {
	all := systemd.New(t, 5)
	c := &fleet{packaged: &packaged{T: t, nodes: all[:4], laptop: all[4]}, spare: all[3]}
	c.old = systemd.BuildPackages(t, "BUILD=old", "FORMATS=deb")
	c.next = systemd.BuildPackages(t, "BUILD=next", "VERSION=99.0.0", "FORMATS=deb")
	c.step("boot", c.boot)
	c.step("prepare the operator's machine", c.prepare)
	c.nodes = all[:3]
	c.step("refuse to found a cluster", c.refuseToFound)
	c.step("install", c.found)
	finish := c.load()
	c.step("add a host", c.addHost)
	c.step("change a setting", c.changeSetting)
	c.step("reboot all hosts", c.rebootAll)
	c.step("reject an invalid setting", c.rejectSetting)
	c.step("upgrade after a refused lease", c.upgradeFromURL)
	c.step("check the rows", finish)
	c.step("look for secrets", c.checkJournals)
}

// fleet is a cluster that Ansible manages.
type fleet struct {
	*packaged
	spare *systemd.Host // the host that is added later

	// ansible runs scripts in dir. It uses this machine's programs, on the network of the laptop.
	ansible machine.Shell
	dir     string
	// inventory is the text of inventory.yml.
	inventory string
}

// copyAnsible returns a copy of cloud/ansible, two levels below a temporary directory.
func copyAnsible(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "cloud", "ansible")
	for _, name := range []string{"site.yml", "ansible.cfg", ".ansible-lint", "roles"} {
		script := `mkdir -p "$1" && cp -R "$0" "$1"`
		if out, err := exec.Command("sh", "-c", script, ansibleSource+"/"+name, dir).CombinedOutput(); err != nil {
			t.Fatalf("copy %s: %v\n%s", name, err, out)
		}
	}
	return dir
}

var fencedBlock = regexp.MustCompile("(?s)```\\w+\n(.*?)```\n")

// file returns the fenced block in a section of a page.
func (c *fleet) file(page, heading string) string {
	c.Helper()
	match := fencedBlock.FindStringSubmatch(machine.Section(c.T, "../../../"+page, heading))
	if match == nil {
		c.Fatalf("%s shows no file under %q", page, heading)
	}
	return match[1]
}

// command returns the only command in a section of the guide.
func (c *fleet) command(heading string) string {
	c.Helper()
	return c.commands(ansibleGuide, heading, 1)[0]
}

// playbook returns the command of an ordinary run.
func (c *fleet) playbook() string { return c.command("Add a host") }

func (c *fleet) write(name, text string) {
	c.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
		c.Fatal(err)
	}
}

func (c *fleet) setInventory(text string) {
	c.inventory = text
	c.write("inventory.yml", text)
}

// edit replaces a text of the inventory.
func (c *fleet) edit(from, to string) {
	c.Helper()
	if !strings.Contains(c.inventory, from) {
		c.Fatalf("the inventory lacks %q:\n%s", from, c.inventory)
	}
	c.setInventory(strings.Replace(c.inventory, from, to, 1))
}

func (c *fleet) prepare() {
	bin := peer.Ansible(c.T, ansibleSource+"/requirements.txt")
	c.dir = copyAnsible(c.T)
	key, err := c.laptop.Try("cat .ssh/id_ed25519") // Run would log it
	if err != nil {
		c.Fatal(err)
	}
	c.write("key", key+"\n")
	c.write("ssh_config", c.laptop.Run("cat .ssh/config")+"\nIdentityFile key\nUserKnownHostsFile /dev/null\n")
	env := []string{"HOME=" + c.TempDir(), "PATH=" + bin + ":" + os.Getenv("PATH"), "LC_ALL=C.UTF-8",
		"ANSIBLE_SSH_COMMON_ARGS=-F ssh_config"}
	c.ansible = machine.NewShell(c.T, "ansible", func(script string) (string, error) {
		var out testlog.Buffer
		cmd := exec.CommandContext(c.Context(), "sh", "-ec", script)
		cmd.Dir = c.dir
		cmd.Env = env
		cmd.Stdout = &out
		cmd.Stderr = &out
		err := c.laptop.Net.Start(cmd)
		if err == nil {
			err = cmd.Wait()
		}
		c.checkNoSecret("the output of "+script, out.String())
		return out.String(), err
	})
	c.ansible.Run("mkdir ../../dist; cp " + onlyFile(c.T, c.old, "*.deb") + " ../../dist/helenus.deb")
	c.setInventory(c.file(ansibleGuide, "Install"))
}

var secrets = regexp.MustCompile(`helenus1-[0-9a-f]+|` + ansibleSecret)

func (c *fleet) checkNoSecret(where, text string) {
	if secret := secrets.FindString(text); secret != "" {
		c.Errorf("%s has the secret %s", where, secret)
	}
}

// starts identifies the current run of each node's service.
func (c *fleet) starts() (ids []string) {
	for _, h := range c.nodes {
		ids = append(ids, h.Run("systemctl show --value -p InvocationID helenus"))
	}
	return ids
}

// withoutRestarts checks that do restarts no node.
func (c *fleet) withoutRestarts(do func()) {
	c.Helper()
	before := c.starts()
	do()
	if after := c.starts(); !slices.Equal(before, after) {
		c.Errorf("nodes have restarted: their runs were %q, and are %q", before, after)
	}
}

func (c *fleet) refuseToFound() {
	c.ansible.Fail(c.playbook(), "helenus_found_cluster=true")
	// No host has the added address.
	c.edit("  hosts:\n", "  hosts:\n    10.0.0.99:\n")
	c.ansible.Fail(c.command("Install"), "No cluster was founded")
	c.edit("    10.0.0.99:\n", "")
	for _, h := range c.nodes {
		h.Run("test ! -e /etc/helenus")
	}
}

var changedTasks = regexp.MustCompile(`changed=[1-9]`)

func (c *fleet) found() {
	c.ansible.Run(c.command("Install") + " -v")
	c.awaitAllUp()
	c.withoutRestarts(func() {
		if changedTasks.MatchString(c.ansible.Run(c.command("Install"))) {
			c.Error("the second run has changed something")
		}
	})
}

func (c *fleet) addHost() {
	c.setInventory(c.inventory + c.file(ansibleGuide, "Add a host"))
	c.withoutRestarts(func() { c.ansible.Run(c.playbook()) })
	c.nodes = append(c.nodes, c.spare)
	c.awaitAllUp()
}

func (c *fleet) changeSetting() {
	secret := "      server_encryption_options: {internode_encryption: all, keystore_password: " + ansibleSecret + "}\n"
	c.edit("  hosts:\n", c.file(ansibleGuide, "Change a setting")+secret+"  hosts:\n")
	c.ansible.Run(c.command("Change a setting") + " -v --diff")
	for _, h := range c.nodes {
		h.Run("ctl config get memory_limit", "1GiB")
	}
	c.nodes[0].Run("ctl maintenance status", "No node is leased")
}

func (c *fleet) rebootAll() {
	const heading = "Patch and reboot the hosts"
	const bootID = "cat /proc/sys/kernel/random/boot_id"
	var before []string
	for _, h := range c.nodes {
		before = append(before, h.Run(bootID))
		h.WriteFile("/etc/apt/sources.list", nil, 0o644) // the hosts cannot reach a mirror
	}
	c.laptop.WriteFile("/root/.config/helenus/ctl.yaml", []byte(c.file(ansibleGuide, heading)), 0o600)
	c.laptop.WriteFile("/root/patch-and-reboot",
		[]byte(c.file("docs/operations/maintenance.md", "Patch and reboot all hosts")), 0o755)
	script := strings.Join(c.commands(ansibleGuide, heading, 2), "\n")
	var out string
	var err error
	systemd.WhileRebooting(c.nodes, func() { out, err = c.laptop.Try(script) })
	c.Logf("%s\n%s", script, out)
	if err != nil {
		c.Fatal(err)
	}
	for i, h := range c.nodes {
		if h.Run(bootID) == before[i] {
			c.Errorf("%s has not rebooted", h.Name)
		}
	}
	c.awaitAllUp()
	c.nodes[0].Run("ctl maintenance status", "No node is leased")
}

// rejectSetting checks that an invalid setting of one host keeps the others from restarting for a valid one.
func (c *fleet) rejectSetting() {
	const invalid = ", helenus_settings: {memory_limitt: 1GiB}"
	c.edit("memory_limit: 1GiB", "memory_limit: 900MiB")
	c.edit("rack3", "rack3"+invalid)
	c.withoutRestarts(func() { c.ansible.Fail(c.playbook(), "unknown setting memory_limitt") })
	c.edit(invalid, "")
	for _, h := range c.nodes {
		h.Run("helenus-agent --check >/dev/null")
	}
}

// upgradeFromURL installs a package while another tool has a lease, so that no node may restart. The next run changes
// no file and must still restart all nodes, beginning with the one that has the lease of an interrupted run.
func (c *fleet) upgradeFromURL() {
	deb, err := os.ReadFile(onlyFile(c.T, c.next, "*.deb"))
	if err != nil {
		c.Fatal(err)
	}
	c.laptop.WriteFile("/srv/helenus.deb", deb, 0o644)
	c.laptop.Run("systemd-run python3 -m http.server --directory /srv 80")
	c.laptop.Await("curl --head --fail http://localhost/helenus.deb")
	c.edit("    helenus_package: ../../dist/helenus.deb\n", strings.NewReplacer(
		"https://packages.example.com/helenus.deb", "http://10.0.0.5/helenus.deb?key="+ansibleSecret,
		"CHECKSUM", fmt.Sprintf("%x", sha256.Sum256(deb)),
	).Replace(c.file(ansibleGuide, "Upgrade")))
	c.ansible.Fail(c.playbook()+" -v -e helenus_package_checksum=sha256:"+strings.Repeat("0", 64), "Cannot download")

	third := c.nodes[2]
	third.Run("ctl maintenance begin --owner other-tool")
	c.withoutRestarts(func() {
		c.ansible.Fail(c.playbook()+" -v -e helenus_lease_timeout=1s", "waited 1s for the lease")
	})
	third.Run("ctl maintenance end --owner other-tool; ctl maintenance begin --owner ansible-10.0.0.3")
	c.ansible.Run(c.playbook())
	for _, h := range c.nodes {
		h.Run("ctl version -v", "next")
	}
	third.Run("ctl maintenance status", "No node is leased")
}

func (c *fleet) checkJournals() {
	for _, h := range c.nodes {
		journal, err := h.Try("journalctl --no-pager --merge --output verbose")
		if err != nil {
			c.Fatal(err)
		}
		c.checkNoSecret("the journal of "+h.Name, journal)
	}
}
