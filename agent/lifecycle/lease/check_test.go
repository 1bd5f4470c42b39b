package lease

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"helenus/agent/lifecycle/slowness"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

func host(n int) helenus.HostID { return helenus.HostID{byte(n)} }

func hosts(nodes ...int) (out []helenus.HostID) {
	for _, n := range nodes {
		out = append(out, host(n))
	}
	return out
}

// world is a decision about a healthy cluster. Nodes 1 to 7 form the ring of dc1 in that order, so a node shares ranges
// with the two on either side. Nodes 8 and 9 are dc2. Both datacenters have as many replicas as they can, up to three.
// Node 1 is the only voter.
type world struct {
	decision
	t *testing.T
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, decision: decision{state: meta.New(nil), owner: "me", level: helenus.LocalQuorum,
		conditions: map[helenus.HostID]*report.Condition{}}}
	w.apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "shop", Partitioner: "Murmur3Partitioner"})
	for n := 1; n <= 9; n++ {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), 7000)
		w.apply(meta.Register{Node: meta.Node{HostID: host(n), Broadcast: at, Listen: at, Native: at,
			Datacenter: helenus.Datacenter(fmt.Sprint("dc", 1+n/8)), Rack: "rack1", Level: meta.CurrentLevel,
			Tokens: []token.Token{token.FromInt64(int64(n))}}})
		w.conditions[host(n)] = &report.Condition{Mode: report.Serving, Votes: true}
	}
	w.state.Voters = hosts(1)
	w.apply(ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "NetworkTopologyStrategy", "dc1": "3", "dc2": "2"}}}})
	w.apply(ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, PartitionKey: []string{"k"},
		KeyClauses: 1, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	return w
}

func (w *world) apply(c meta.Change) {
	var err error
	if w.state, err = meta.Apply(w.state, c); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) kill(nodes ...int) {
	for _, n := range nodes {
		delete(w.conditions, host(n))
	}
}

func (w *world) lease(n int, owner string) {
	w.leases = append(w.leases, lease{Host: host(n).String(), Owner: owner})
}

func (w *world) of(n int) *report.Condition { return w.conditions[host(n)] }

func named(n int) []string { return []string{host(n).String()} }

func TestVerdictWithoutNamedLevel(t *testing.T) {
	for _, tt := range []struct {
		name              string
		stopping          []helenus.HostID
		setUp             func(w *world)
		obstacle, warning string
	}{
		{name: "one replica", stopping: hosts(3), warning: "replicas: single, twin"},
		{name: "two replicas", stopping: hosts(8), warning: "replicas: ks"},
		{name: "both of two replicas", stopping: hosts(8, 9), obstacle: "ks needs 1 of"},
		{name: "dead fellow of two", stopping: hosts(8), setUp: func(w *world) { w.kill(9) }, obstacle: "9 is down"},
		{name: "two of three replicas", stopping: hosts(3, 5), obstacle: "ks needs 2 of"},
		{name: "instance store", stopping: hosts(3), setUp: func(w *world) { w.permanent = true },
			obstacle: "to keep its data"},
		{name: "volume", stopping: hosts(3), warning: "single", setUp: func(w *world) {
			w.permanent = true
			w.keepsData = true
		}},
		{name: "named level", stopping: hosts(3), setUp: func(w *world) { w.isLenient = false },
			obstacle: "single needs 1 of"},
	} {
		w := newWorld(t)
		for i, name := range []string{"single", "twin"} {
			w.apply(ddl.CreateKeyspace{Name: name, Properties: []ddl.Property{{Name: "replication", IsMap: true,
				Map: map[string]string{"class": "NetworkTopologyStrategy", "dc1": "1"}}}})
			w.apply(ddl.CreateTable{Keyspace: name, Name: "t", ID: schema.TableID{2, byte(i)}, KeyClauses: 1,
				PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		}
		w.isLenient = true
		w.stopping = tt.stopping
		if tt.setUp != nil {
			tt.setUp(w)
		}

		got := w.verdict()
		isRight := strings.Contains(got.Obstacle, tt.obstacle) && strings.Contains(got.Warning, tt.warning)
		if !isRight || (got.Obstacle == "") != (tt.obstacle == "") {
			t.Errorf("%s: got %+v, want %q and %q", tt.name, got, tt.obstacle, tt.warning)
		}
	}
}

func TestVerdict(t *testing.T) {
	for _, tt := range []struct {
		name     string
		stopping []helenus.HostID // default: node 3
		setUp    func(w *world)
		outlook  report.Outlook
		obstacle string
	}{
		{name: "healthy"},
		{name: "disjoint ranges", stopping: hosts(3, 6)},
		{name: "shared range", stopping: hosts(3, 5), outlook: "never", obstacle: "1 of 3 would be left"},
		{name: "two replicas", stopping: hosts(8), outlook: "never", obstacle: "needs 2 of the replicas"},
		{name: "lower level", stopping: hosts(8), setUp: func(w *world) { w.level = helenus.LocalOne }},
		{name: "no level", stopping: hosts(3, 4, 5, 8, 9), setUp: func(w *world) { w.level = helenus.Any }},

		{name: "dead fellow", setUp: func(w *world) { w.kill(5) }, outlook: "outage", obstacle: "10.0.0.5 is down"},
		{name: "outage in other ranges", setUp: func(w *world) { w.kill(6, 7) }},
		{name: "dead datacenter", setUp: func(w *world) { w.kill(8, 9) }},
		{name: "dead datacenter at QUORUM", outlook: "outage", obstacle: "2 of 5 would be left",
			setUp: func(w *world) {
				w.kill(8, 9)
				w.level = helenus.Quorum
			}},
		{name: "fellow with a loss", setUp: func(w *world) { w.of(2).Problem = "has lost data" },
			outlook: "outage", obstacle: "10.0.0.2 has lost data"},
		{name: "own loss", setUp: func(w *world) { w.of(3).Problem = "has lost data" }},
		{name: "starting fellow", outlook: "wait", obstacle: "10.0.0.2 is starting",
			setUp: func(w *world) { *w.of(2) = report.Condition{Mode: report.Starting, Problem: "is starting"} }},
		{name: "fellow not yet seen up", setUp: func(w *world) { w.of(7).SeesDown = named(2) },
			outlook: "wait", obstacle: "considered down by 10.0.0.7"},
		{name: "blocked fellow", setUp: func(w *world) { w.of(7).CannotReach = named(2) },
			outlook: "outage", obstacle: "no connections from 10.0.0.7"},
		{name: "blocked from afar", setUp: func(w *world) { w.of(8).CannotReach = named(2) }},
		{name: "own broken link", setUp: func(w *world) { w.of(3).CannotReach = named(2) }},

		{name: "leased fellow that serves", setUp: func(w *world) { w.lease(4, "me") },
			outlook: "wait", obstacle: "10.0.0.4 is leased to me"},
		{name: "lease in other ranges", setUp: func(w *world) { w.lease(6, "you") }},
		{name: "another owner", setUp: func(w *world) { w.lease(3, "you") },
			outlook: "wait", obstacle: "leased to you"},
		{name: "own lease", setUp: func(w *world) { w.lease(3, "me") }},
		{name: "own lease in an outage", outlook: "outage", obstacle: "10.0.0.4 is down", setUp: func(w *world) {
			w.lease(3, "me")
			w.kill(4)
		}},
		{name: "own stopped node beside a dead fellow", setUp: func(w *world) {
			w.lease(3, "me")
			w.kill(3, 4)
		}},
		{name: "dead fellow in the new ring", outlook: "outage", obstacle: "10.0.0.6 is down", setUp: func(w *world) {
			w.apply(meta.BeginMovement{Leaving: hosts(4)})
			w.kill(6)
		}},

		{name: "hints for a fellow", setUp: func(w *world) { w.of(7).HintsFor = named(4) },
			outlook: "wait", obstacle: "10.0.0.7 has hints for 10.0.0.4"},
		{name: "hints for others", setUp: func(w *world) { w.of(3).HintsFor = named(6) }},
		{name: "hints for a dead fellow", setUp: func(w *world) {
			w.of(3).HintsFor = named(8)
			w.kill(8)
		}},
		{name: "hints that would be lost", outlook: "wait", obstacle: "hints for 10.0.0.6", setUp: func(w *world) {
			w.of(3).HintsFor = named(6)
			w.permanent = true
		}},

		{name: "only voter", stopping: hosts(1)},
		{name: "only voter for good", stopping: hosts(1), setUp: func(w *world) { w.permanent = true },
			outlook: "never", obstacle: "majority of its voters"},
		{name: "one of three voters", setUp: func(w *world) { w.state.Voters = hosts(3, 6, 8) }},
		{name: "second of three voters", outlook: "wait", obstacle: "majority of its voters", setUp: func(w *world) {
			w.state.Voters = hosts(3, 6, 8)
			w.lease(8, "you")
		}},
		{name: "voter with a hung disk", outlook: "outage", obstacle: "10.0.0.8 has a hung", setUp: func(w *world) {
			w.state.Voters = hosts(3, 6, 8)
			w.of(8).Trouble = report.DiskHung + ": /data"
			w.of(8).Problem = "reports a problem"
		}},
		{name: "no majority", outlook: "outage", obstacle: "most metadata voters are down", setUp: func(w *world) {
			w.state.Voters = hosts(1, 8, 9)
			w.kill(8, 9)
		}},
	} {
		w := newWorld(t)
		w.stopping = hosts(3)
		if tt.stopping != nil {
			w.stopping = tt.stopping
		}
		if tt.setUp != nil {
			tt.setUp(w)
		}
		if got := w.verdict(); got.Outlook != tt.outlook || !strings.Contains(got.Obstacle, tt.obstacle) {
			t.Errorf("%s: got %+v, want %s %q", tt.name, got, cmp.Or(tt.outlook, "no obstacle"), tt.obstacle)
		}
	}
}

func TestWarningAboutSlowNode(t *testing.T) {
	for _, tt := range []struct {
		slow  int
		level helenus.Consistency
		want  bool
	}{
		{5, helenus.LocalQuorum, true},
		{5, helenus.LocalOne, false},
		{6, helenus.LocalQuorum, false}, // it shares no range
		{3, helenus.LocalQuorum, false}, // it stops itself
	} {
		w := newWorld(t)
		w.stopping, w.level = hosts(3), tt.level
		w.speeds = map[helenus.HostID]slowness.Verdict{
			host(tt.slow): {Slow: []report.Slowness{{Resource: report.SlowCPU}}},
		}

		v := w.verdict()
		if v.Obstacle != "" || strings.Contains(v.Slow, "10.0.0.5, whose CPU is slow") != tt.want ||
			(v.Slow != "") != tt.want {
			t.Errorf("%+v: got %+v", tt, v)
		}
	}
}
