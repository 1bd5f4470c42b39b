package clients

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// threeNodes is the state shared by the subtests of TestThreeNodes, which run in order.
type threeNodes struct {
	*ring
	events  eventWatchers
	python  *shell
	gocql   *shell
	drivers []*shell
	program string // the Python interpreter
}

// TestThreeNodes checks what drivers see on a cluster of three nodes while nodes stop, restart and join.
func TestThreeNodes(t *testing.T) {
	testenv.Need(t, testenv.Clients)
	if testenv.Server() != "" {
		t.Skip("starts its own agents; with HELENUS_CQL, run TestThreeNodesTranscripts instead")
	}
	c := &threeNodes{program: pythonOf(t)}
	c.ring = newRing(t, 3, "dc1")
	c.start(c.members...)
	c.python, c.gocql = shells(t, c.program)
	c.drivers = []*shell{c.python, c.gocql}
	c.events.r = c.ring
	for _, m := range c.members {
		c.events.open(m)
	}
	c.events.forgetStart()
	for _, part := range []struct {
		name string
		test func(*testing.T)
	}{
		{"schema events", c.schemaEvents},
		{"basic program", c.basicProgram},
		{"routing", c.routing},
		{"peers", func(t *testing.T) { c.peers(t) }},
		{"cqlsh", c.cqlsh},
		{"tour", c.tour},
		{"one contact point", c.contact},
		{"kill", c.kill},
		{"quick restart", c.quickRestart},
		{"stop", c.stop},
		{"fourth node", c.fourth},
		{"contact point dies", c.contactDies},
		{"no duplicate events", c.once},
	} {
		if !t.Run(part.name, part.test) {
			return // later subtests depend on this one
		}
	}
}

// TestThreeNodesTranscripts runs the three-node transcripts against the cluster that HELENUS_CQL names. Use it to
// record them.
func TestThreeNodesTranscripts(t *testing.T) {
	if !testenv.With(testenv.Clients) || testenv.Server() == "" {
		t.Skip("runs with HELENUS_WITH=clients and HELENUS_CQL set to a node of a three-node cluster")
	}
	n := theNode(t, "")
	out := peer.Clients(t).Cqlsh(t, strings.Split(n.addr, ":")[0], strings.Split(n.addr, ":")[1], "-e",
		"SELECT peer FROM system.peers")
	if n.others = anAddress.FindAllString(out, -1); len(n.others) != 2 {
		t.Skipf("%s is not in a three-node cluster; its peers are %q", n.addr, n.others)
	}
	for _, file := range transcriptsIn(t, "cqlsh/ring") {
		n.runTranscripts(t, n.cqlsh(pythonOf(t)), file)
		peer.Clients(t).Cqlsh(t, strings.Split(n.addr, ":")[0], strings.Split(n.addr, ":")[1], "-e",
			"DROP KEYSPACE "+keyspaceOf(file))
	}
}

// change runs a schema change and waits for its event from every node.
func (c *threeNodes) change(t *testing.T, event, statement string) {
	t.Helper()
	c.members[0].query(statement)
	c.events.want(t, event)
}

// schemaEvents creates the tables for later subtests, and checks that every node sends one event per change.
func (c *threeNodes) schemaEvents(t *testing.T) {
	for name, replication := range map[string]string{
		"one":   "'class': 'SimpleStrategy', 'replication_factor': 1",
		"two":   "'class': 'NetworkTopologyStrategy', 'dc1': 2",
		"three": "'class': 'NetworkTopologyStrategy', 'dc1': 3",
	} {
		c.change(t, "CREATED KEYSPACE "+name, "CREATE KEYSPACE "+name+" WITH replication = {"+replication+"}")
		c.change(t, "CREATED TABLE "+name+".t", "CREATE TABLE "+name+".t (k text PRIMARY KEY, v int)")
	}
	c.change(t, "CREATED TYPE three.pair", "CREATE TYPE three.pair (a int, b int)")
	c.change(t, "UPDATED TABLE three.t", "ALTER TABLE three.t ADD p frozen<pair>")
	c.change(t, "UPDATED TABLE three.t", "ALTER TABLE three.t DROP p")
	c.change(t, "DROPPED TYPE three.pair", "DROP TYPE three.pair")
	c.change(t, "UPDATED KEYSPACE three",
		"ALTER KEYSPACE three WITH durable_writes = true AND replication = {'class': 'SimpleStrategy', "+
			"'replication_factor': 3}")
	// changes nothing, so there is no event
	c.members[0].query("ALTER TABLE three.t WITH gc_grace_seconds = 864000")
	c.change(t, "CREATED TABLE three.gone", "CREATE TABLE three.gone (k int PRIMARY KEY)")
	c.change(t, "DROPPED TABLE three.gone", "DROP TABLE three.gone")
}

// basicProgram runs the program of test_rf3_on_one_node in python/driver_suite.py, but on three nodes.
func (c *threeNodes) basicProgram(t *testing.T) {
	for i, s := range c.drivers {
		keyspace := "seed_" + s.name
		s.want(t, c.natives(3), "connect %s %d token", c.members[i].native, c.cql)
		s.want(t, "ok", "at ONE CREATE KEYSPACE %s WITH replication = {'class': 'SimpleStrategy', "+
			"'replication_factor': 3}", keyspace)
		s.want(t, "ok", "at ONE CREATE TABLE %s.users (id int PRIMARY KEY, name text)", keyspace)
		c.events.want(t, "CREATED KEYSPACE "+keyspace, "CREATED TABLE "+keyspace+".users")
		for id, level := range []string{"ONE", "QUORUM", "LOCAL_QUORUM", "ALL"} {
			s.want(t, "ok", "at %s INSERT INTO %s.users (id, name) VALUES (%d, 'name')", level, keyspace, id)
			s.want(t, "['name']", "at ALL SELECT name FROM %s.users WHERE id = %d", keyspace, id)
			s.want(t, "['name']", "at %s SELECT name FROM %s.users WHERE id = 0", level, keyspace)
		}
		got := s.do("at QUORUM INSERT INTO %s.users (id, name) VALUES (5, 'five') IF NOT EXISTS", keyspace)
		if !strings.EqualFold(strings.Trim(got, "[']"), "true") {
			t.Errorf("%s: IF NOT EXISTS: %s", s.name, got)
		}
		s.want(t, "['five']", "at QUORUM SELECT name FROM %s.users WHERE id = 5", keyspace)
		s.want(t, "ok", "at ONE DROP KEYSPACE %s", keyspace)
		c.events.want(t, "DROPPED TABLE "+keyspace+".users", "DROPPED KEYSPACE "+keyspace)
	}
}

// natives returns the CQL addresses of the first nodes, formatted as a shell's "hosts" response.
func (c *threeNodes) natives(nodes int) string {
	var all []string
	for _, m := range c.members[:nodes] {
		all = append(all, m.native)
	}
	return strings.Join(all, " ")
}

// routing uses the nodes' metrics to check how many requests went to a node that is not a replica.
func (c *threeNodes) routing(t *testing.T) {
	const n = 150
	for _, s := range c.drivers {
		for _, run := range []struct {
			policy, keyspace string
			least, most      float64 // the share of remote requests
		}{
			{"token", "one", 0, 0.02},
			{"token", "two", 0, 0.02},
			{"robin", "one", 0.5, 0.85}, // two in three
			{"robin", "two", 0.15, 0.5}, // one in three
		} {
			s.want(t, c.natives(3), "connect %s %d %s", c.members[0].native, c.cql, run.policy)
			before := c.sums()
			s.want(t, "ok", "requests %d %s QUORUM", n, run.keyspace)
			after := c.sums()
			for _, what := range []string{"reads", "writes"} {
				all, remote := after[what]-before[what], after["remote_"+what]-before["remote_"+what]
				t.Logf("%s, %s, replicas: %s: %v %s, %v through a non-replica", s.name, run.policy, run.keyspace, all,
					what, remote)
				if share := remote / n; all < n || share < run.least || share > run.most {
					t.Errorf("of %d %s %v are remote, want a share of %v to %v", n, what, remote, run.least, run.most)
				}
			}
		}
	}
}

// sums returns the metrics summed over all nodes.
func (c *threeNodes) sums() map[string]float64 {
	all := map[string]float64{}
	for _, m := range c.members {
		for name, n := range m.metrics() {
			all[name] += n
		}
	}
	return all
}

// peers compares each node's peers tables with the other nodes' system.local. Current drivers read peers_v2, older ones
// peers.
func (c *threeNodes) peers(t *testing.T) {
	const same = "host_id, data_center, rack, release_version, schema_version, tokens, "
	for _, m := range c.members {
		for _, of := range c.members {
			own := of.query("SELECT " + same + "broadcast_address, rpc_address FROM system.local")[0]
			v2 := of.query("SELECT " + same + "broadcast_address, rpc_address, broadcast_port, rpc_port FROM " +
				"system.local")[0]
			if m == of {
				continue
			}
			for _, table := range []struct {
				text string
				want [][]byte
			}{
				{"SELECT " + same + "peer, rpc_address FROM system.peers WHERE peer = '" + of.host + "'", own},
				{"SELECT " + same + "peer, native_address, peer_port, native_port FROM system.peers_v2 " +
					"WHERE peer = '" + of.host +
					fmt.Sprintf("' AND peer_port = %d", c.storage), v2},
			} {
				// A node learns its peers' schema versions a moment later.
				testagent.Eventually(t, fmt.Sprintf("node %d's row for node %d", m.number, of.number), func() string {
					rows := m.query(table.text)
					if len(rows) != 1 || fmt.Sprintf("%x", rows[0]) != fmt.Sprintf("%x", table.want) {
						return fmt.Sprintf("%s: %x, want %x", table.text, rows, table.want)
					}
					return ""
				})
			}
		}
		for _, table := range []string{"peers", "peers_v2"} {
			if rows := m.query("SELECT peer FROM system." + table); len(rows) != len(c.members)-1 {
				t.Errorf("node %d has %d rows in system.%s", m.number, len(rows), table)
			}
		}
	}
}

func (c *threeNodes) cqlsh(t *testing.T) {
	n := &node{addr: fmt.Sprintf("%s:%d", c.members[1].native, c.cql), others: strings.Fields(c.natives(3))}
	for _, file := range transcriptsIn(t, "cqlsh/ring") {
		n.runTranscripts(t, n.cqlsh(c.program), file)
		keyspace := keyspaceOf(file)
		c.events.want(t, "CREATED KEYSPACE "+keyspace, "CREATED TABLE "+keyspace+".t")
		c.members[0].query("DROP KEYSPACE " + keyspace)
		c.events.want(t, "DROPPED TABLE "+keyspace+".t", "DROPPED KEYSPACE "+keyspace)
	}
}

// keyspaceOf returns the keyspace that a three-node transcript leaves behind. The transcript does not drop it, because
// a node that learns of both changes at once would send no events.
func keyspaceOf(file string) string {
	return "clients_" + strings.TrimSuffix(filepath.Base(file), ".txt")
}

// contact connects each driver through one contact point. The following subtests use these sessions.
func (c *threeNodes) contact(t *testing.T) {
	for _, s := range c.drivers {
		s.want(t, c.natives(3), "connect %s %d token", c.members[0].native, c.cql)
		s.want(t, "ok", "requests 50 three QUORUM")
	}
}

// knows waits until the drivers see exactly the running nodes as up.
func (c *threeNodes) knows(t *testing.T, drivers ...*shell) {
	t.Helper()
	var up []string
	for _, m := range c.members {
		if m.cmd != nil {
			up = append(up, m.native)
		}
	}
	slices.Sort(up)
	for _, s := range drivers {
		testagent.Eventually(t, s.name+" to see the running nodes", func() string {
			if got := s.do("hosts"); got != strings.Join(up, " ") {
				return c.named(got)
			}
			return ""
		})
	}
}

// works waits until every driver can run QUORUM requests without an error.
func (c *threeNodes) works(t *testing.T) {
	t.Helper()
	for _, s := range c.drivers {
		testagent.Eventually(t, s.name+" to recover", func() string {
			if got := s.do("requests 50 three QUORUM"); got != "ok" {
				return got
			}
			return ""
		})
	}
}

// kill kills a node and restarts it once all others have noticed.
func (c *threeNodes) kill(t *testing.T) {
	c.dies(t, c.members[2])
	c.returns(t, c.members[2], c.python)
}

// dies kills a node and checks that the drivers keep working and detect it.
func (c *threeNodes) dies(t *testing.T, m *member) {
	t.Helper()
	m.kill()
	c.events.shut(m)
	c.works(t)
	c.events.want(t, fmt.Sprint("DOWN ", m.number))
	c.knows(t, c.drivers...)
}

// returns restarts a node that is known to be down, and waits until the given drivers see it as up.
func (c *threeNodes) returns(t *testing.T, m *member, drivers ...*shell) {
	t.Helper()
	c.start(m)
	c.events.want(t, fmt.Sprint("UP ", m.number))
	c.events.open(m)
	c.knows(t, drivers...)
}

// quickRestart kills a node and restarts it before the others have noticed.
func (c *threeNodes) quickRestart(t *testing.T) {
	m := c.members[2]
	m.kill()
	c.events.shut(m)
	c.start(m)
	c.events.want(t, "DOWN 3", "UP 3")
	c.events.open(m)
	c.knows(t, c.python)
	c.works(t)
}

// stop shuts a node down gracefully, which it announces.
func (c *threeNodes) stop(t *testing.T) {
	m := c.members[1]
	m.stop()
	c.events.shut(m)
	c.events.want(t, "DOWN 2")
	c.knows(t, c.python)
	c.works(t)
	c.returns(t, m, c.drivers...)
}

// fourth adds a node whose CQL address differs from its internode address. The drivers must discover and use it.
func (c *threeNodes) fourth(t *testing.T) {
	m := c.add()
	c.start(m)
	c.events.want(t, "NEW_NODE 4", "UP 4")
	c.events.open(m)
	c.knows(t, c.drivers...)
	c.peers(t)
	for _, s := range c.drivers {
		testagent.Eventually(t, s.name+" to use node 4", func() string {
			before := m.metrics()
			s.want(t, "ok", "requests 50 one ONE")
			after := m.metrics()
			if after["reads"]-before["reads"] < 3 || after["writes"]-before["writes"] < 3 {
				return "it has coordinated nothing"
			}
			if remote := after["remote_writes"] - before["remote_writes"]; remote > 0 {
				return fmt.Sprintf("%v writes are of rows that it does not have", remote)
			}
			return ""
		})
	}
}

// contactDies kills the drivers' contact point, which also delivers their events.
func (c *threeNodes) contactDies(t *testing.T) {
	c.dies(t, c.members[0])
	c.returns(t, c.members[0], c.drivers...)
	c.works(t)
}

// once checks for late or duplicate events, after a final schema change.
func (c *threeNodes) once(t *testing.T) {
	c.members[0].query("DROP KEYSPACE one")
	c.events.want(t, "DROPPED TABLE one.t", "DROPPED KEYSPACE one")
	for _, s := range c.drivers {
		t.Logf("%s received: %s", s.name, c.named(s.do("heard")))
	}
	if heard := c.named(c.python.do(
		"heard")); heard != "down 1 1, down 2 1, down 3 2, new 4 1, up 1 1, up 2 1, up 3 2" {
		t.Errorf("the Python driver received %s", heard)
	}
	// The Go driver also reports "down" when its last connection to a node closes, and it coalesces events that arrive
	// close together.
	for _, what := range []string{"down 1", "down 2", "down 3", "new 4 1", "up 1", "up 2", "up 3", "up 4 1"} {
		if heard := c.named(c.gocql.do("heard")); !strings.Contains(heard, what) {
			t.Errorf("the Go driver received %s, want %s in it", heard, what)
		}
	}
}
