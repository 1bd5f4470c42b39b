//go:build linux

package e2e

import (
	"regexp"
	"strings"
	"testing"

	"helenus/internal/test/machine"
)

const (
	recoveryGuide = "../../../docs/operations/runbook.md"
	startAsUser   = "setpriv --reuid=helenus --regid=helenus --clear-groups helenus-agent"
)

// guideCommands returns the lines of the first block under a heading of the recovery guide.
func guideCommands(t *testing.T, heading string) []string {
	_, section, _ := strings.Cut(machine.Section(t, recoveryGuide, "A node that does not start"), "### "+heading)
	return strings.Split(strings.TrimSpace(machine.Blocks(section)[0]), "\n")
}

// snapshotVolume stops a server's agent for as long as it takes to copy its directories.
func (s *site) snapshotVolume(m *machine.Machine) {
	m.Run("ctl drain")
	m.Kill()
	m.Run("rm -rf snapshot && cp -a /var/lib/helenus snapshot")
	m.StartAgent()
	s.awaitRing(s.servers...)
}

func restoreVolume(m *machine.Machine) {
	m.Kill()
	m.Run("find /var/lib/helenus -mindepth 1 -delete && cp -a snapshot/. /var/lib/helenus")
}

// TestSecureClusterIsRecovered follows the recovery guide as root, for one node that is rolled back under load, and
// then for a restore of all nodes.
func TestSecureClusterIsRecovered(t *testing.T) {
	s := newSite(t, 3)
	machine.Install(t, installFile, s.servers, "")
	s.logIn()
	s.createOrders("'datacenter1': 3", s.servers)
	victim := s.servers[2]
	victim.Fail("sudo helenus-agent recover", "this node is running", "ctl recover")

	s.snapshotVolume(victim)
	finish := s.load(s.servers, true)
	victim.Run("ctl drain")
	restoreVolume(victim)
	victim.Fail(startAsUser, "out of date", "helenus-agent recover")

	rejoin := guideCommands(t, "Cloned and restored nodes")[0]
	s.unchanged(victim, func() { t.Log(victim.Run("sudo helenus-agent recover", "not all were restored")) })
	s.refused(victim, rejoin+" < /dev/null", "--yes")
	out := victim.Run("echo y | " + rejoin)
	t.Log(out)

	join := regexp.MustCompile(`helenus-agent join .*`).FindString(out)
	victim.Run(strings.Replace(join, "TOKEN", s.token(""), 1))
	victim.StartAgent()
	s.awaitRing(s.servers...)
	finish()

	const count = superuserCQL + `"CONSISTENCY ALL; SELECT count(*), sum(value) FROM k.registers"`
	before := s.desk.Run(count)
	for _, m := range s.servers {
		s.snapshotVolume(m)
	}
	s.desk.Run(superuserCQL + `"TRUNCATE k.registers"`)

	steps := guideCommands(t, "Restore all nodes from volume snapshots")
	for _, m := range s.servers {
		m.Kill()
	}
	for _, m := range s.servers {
		restoreVolume(m)
		m.Run(steps[0])
		if owned := m.Run("find /var/lib/helenus -mindepth 1 -user root"); owned != "" {
			t.Errorf("root owns %s", owned)
		}
		m.Launch() // it is not ready while it is alone
	}
	for _, m := range s.servers {
		m.AwaitReady()
	}
	s.awaitRing(s.servers...)
	s.await(victim, "ctl metadata status", "run ctl metadata recover")

	for _, step := range steps[1:] {
		victim.Run(step)
	}
	if after := s.desk.Run(count); after != before {
		t.Errorf("the table had\n%s\nand now has\n%s", before, after)
	}
	s.desk.Run(superuserCQL + `"CREATE TABLE k.later (key int PRIMARY KEY)"`)
}
