//go:build linux

package e2e

import (
	"strings"
	"testing"

	"helenus/internal/test/machine"
)

// TestLoginSurvivesItsNode checks ctl status and ctl doctor while the node of a login is stopped, unreachable, replaced
// and decommissioned, and after the CA has been rotated.
func TestLoginSurvivesItsNode(t *testing.T) {
	s := newSite(t, 4)
	machine.Install(t, installFile, s.servers[:3], "")
	first := s.servers[0]
	second := s.servers[1]
	fourth := s.servers[3]
	desk := s.desk
	fourth.Run("helenus-agent join 10.0.0.2 " + s.token(""))
	s.logIn()
	const login = "ctl login prod -u cassandra -pwf first.password --certfile ca.pem -h "
	desk.Run(login + "10.0.0.1")
	fourth.StartAgent() // after the login, which must learn of it
	s.awaitRing(s.servers...)

	const states = "ctl status | grep '^[UD?][NLJM] ' | tr -s ' ' | cut -d' ' -f1,2 | sort -k2 | tr '\\n' ' '"
	const others = "UN 10.0.0.2 UN 10.0.0.3 UN 10.0.0.4 $"
	const critical = "(ctl doctor || true) | grep -A1 '^CRITICAL\\|^Checked'"
	s.await(desk, states, "^UN 10.0.0.1 "+others)
	desk.Fail("ctl drain", "name the node with -h")
	desk.Run("ctl -h 10.0.0.4 flush")

	t.Log("unreachable")
	if err := first.Network.Drop(first.Host, desk.Host); err != nil {
		t.Fatal(err)
	}
	s.await(desk, states, "^UN 10.0.0.1 "+others)
	s.await(desk, critical, `^Checked 4 nodes: (no problems|0 critical)`)
	desk.Run("ctl -h 10.0.0.1 cleanup", "node 10.0.0.1")
	if err := first.Network.Pass(first.Host, desk.Host); err != nil {
		t.Fatal(err)
	}

	t.Log("stopped")
	first.Kill()
	s.await(desk, states, "^DN 10.0.0.1 "+others)
	s.await(desk, critical, `^CRITICAL \S+\n  10\.0\.0\.1: `)
	desk.Fail("ctl -h 10.0.0.1 info", "10.0.0.1")
	desk.Run("ctl info", "node 10.0.0.")
	desk.Run(`ctl cql -e "SELECT cluster_name FROM system.local"`, "shop")

	t.Log("replaced")
	first.Wipe()
	first.Run("helenus-agent join 10.0.0.2 --replace 10.0.0.1 " + s.token(""))
	first.StartAgent()
	s.await(desk, states, "^UN 10.0.0.1 "+others)
	desk.Run("ctl cert rotate-ca") // as the doctor demands after a replacement
	s.await(desk, "ctl cert ca | cmp - .config/helenus/logins/prod/ca.pem && ! cmp ca.pem "+
		".config/helenus/logins/prod/ca.pem", "")
	s.await(desk, "ctl cert rotate-ca --finish", "")
	s.await(desk, critical, `^Checked 4 nodes: (no problems|0 critical)`)

	// On a member, the login must not choose the target.
	s.trustCA()
	fourth.Write("ca.pem", desk.Read("ca.pem"))
	fourth.Write("first.password", desk.Read("first.password"))
	fourth.Run(login + "10.0.0.1")
	fourth.Run("ctl decommission --dry-run", "node 10.0.0.4")
	second.Write("first.password", desk.Read("first.password"))
	if out := second.Run("ctl login prod -u cassandra -pwf first.password"); strings.Contains(out, "no CA") {
		t.Errorf("a login on a node has not stored the CA:\n%s", out)
	}

	t.Log("decommissioned")
	desk.Run("ctl -h 10.0.0.1 decommission", "node 10.0.0.1")
	first.Run("ctl netstats", "DECOMMISSIONED")
	first.Fail("ctl status", "has left the cluster")
	for _, m := range []*machine.Machine{desk, second, fourth} {
		s.await(m, states, "^"+others)
		s.await(m, critical, `^Checked 3 nodes: (no problems|0 critical)`)
	}
}
