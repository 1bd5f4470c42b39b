package meta

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// member returns a node with one token.
func member(id byte, tokens ...int64) Node {
	at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 9, id}), 7000)
	n := Node{HostID: helenus.HostID{id}, Broadcast: at, Listen: at, Native: at, Datacenter: "datacenter1",
		Rack:    "rack1",
		Release: "5.0.9", Level: CurrentLevel}
	for _, t := range tokens {
		n.Tokens = append(n.Tokens, token.FromInt64(t))
	}
	return n
}

// threeNodes is a cluster of nodes 1, 2 and 3 at tokens 100, 200 and 300, with a
// table in keyspace ks.
func threeNodes(t testing.TB, rf string) *State {
	t.Helper()
	s := New(nil)
	for _, c := range []Change{
		Found{ClusterID: ClusterID{1}, ClusterName: "c", Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner"},
		Register{member(1, 100)}, Register{member(2, 200)}, Register{member(3, 300)},
		ddl.CreateKeyspace{Name: "ks", Properties: replication(rf)},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}},
	} {
		s = must(t, s, c)
	}
	return s
}

// replicas describes a token of keyspace ks: the replicas that serve reads, and the others that receive writes.
func replicas(s *State, tok int64) string {
	names := func(nodes []*ring.Node) string {
		var out []string
		for _, n := range nodes {
			out = append(out, fmt.Sprint(n.HostID[0]))
		}
		slices.Sort(out)
		return strings.Join(out, "")
	}
	p := s.Placement("ks")
	return strings.TrimSpace(names(p.Replicas(token.FromInt64(tok))) + " " +
		names(p.SecondWriteSet(token.FromInt64(tok))))
}

// TestTwoJoinAtOnce checks a movement in which two nodes join. Reads must not switch when the first node has finished
// copying, or they would miss the writes that the second has not copied yet.
func TestTwoJoinAtOnce(t *testing.T) {
	s := threeNodes(t, "1")
	s = must(t, s, Join{Node: member(4, 10)})
	s = must(t, s, Join{Node: member(5, 20)})
	if got := replicas(s, 5); got != "1" {
		t.Errorf("before the movement: %s", got)
	}
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{4}, {5}}})
	began := s.Epoch
	if s.WritersEpoch != began || s.ReadersEpoch == began {
		t.Errorf("epochs %d, %d", s.ReadersEpoch, s.WritersEpoch)
	}
	want := func(when string, epoch5, epoch15 string) {
		t.Helper()
		checkState(t, s)
		if a, b := replicas(s, 5), replicas(s, 15); a != epoch5 || b != epoch15 {
			t.Errorf("%s: token 5 %s, want %s; token 15 %s, want %s", when, a, epoch5, b, epoch15)
		}
	}
	want("copying", "1 4", "1 5")
	s = must(t, s, Copied{began, helenus.HostID{5}})
	want("one has copied", "1 4", "1 5")
	s = must(t, s, Copied{began, helenus.HostID{4}})
	want("both have copied", "4 1", "5 1")
	if s.ReadersEpoch != s.Epoch || s.WritersEpoch != began {
		t.Errorf("epochs %d, %d", s.ReadersEpoch, s.WritersEpoch)
	}
	s = must(t, s, EndMovement{s.ReadersEpoch})
	want("done", "4", "5")
	if s.WritersEpoch != s.Epoch || s.Node(helenus.HostID{4}).State != ring.Normal || s.Movement != nil {
		t.Errorf("the end: %+v", s)
	}
	if len(s.Leftovers) != 1 || s.Leftovers[0] != (Leftover{helenus.HostID{1}, s.Epoch}) {
		t.Errorf("leftovers %+v, want node 1's", s.Leftovers)
	}
	if back := must(t, s, Cleaned{helenus.HostID{1}, s.Epoch - 1}); back != s {
		t.Error("a cleanup of an earlier epoch counts")
	}
	if _, err := Apply(s, BeginMovement{Leaving: []helenus.HostID{{5}}}); err == nil ||
		!strings.Contains(err.Error(), "ctl cleanup") {
		t.Errorf("node 1 gets back what it has not deleted: %v", err)
	}
	s = must(t, s, Cleaned{helenus.HostID{1}, s.Epoch})
	must(t, s, BeginMovement{Leaving: []helenus.HostID{{5}}})
}

// TestLeftoversDoNotBlockSystemData moves a node with leftovers, which then receives only data of a system keyspace.
func TestLeftoversDoNotBlockSystemData(t *testing.T) {
	traces := &schema.Keyspace{Name: "system_traces",
		Replication: schema.Replication{Class: "SimpleStrategy", Options: map[string]string{"replication_factor": "1"}}}
	s := must(t, threeNodes(t, "3"), Install{Keyspaces: []*schema.Keyspace{traces}})
	s = must(t, s, Cleaning{helenus.HostID{1}})
	move := BeginMovement{Moving: []Relocation{{helenus.HostID{1}, []token.Token{token.FromInt64(150)}}}}
	if begun := must(t, s, move); !slices.Contains(begun.Movement.Waits, helenus.HostID{1}) {
		t.Errorf("the receivers are %v", begun.Movement.Waits)
	}
}

func TestLeaveMoveAndAbort(t *testing.T) {
	start := threeNodes(t, "2")
	start = joined(t, start, member(4, 400))
	s := must(t, start, BeginMovement{Leaving: []helenus.HostID{{2}},
		Moving: []Relocation{{helenus.HostID{3}, []token.Token{token.FromInt64(250)}}}})
	began := s.Epoch
	if got := replicas(s, 150); got != "23 34" {
		t.Errorf("copying: %s", got)
	}
	for _, id := range s.Movement.Waits {
		s = must(t, s, Copied{began, id})
	}
	if s.Movement.Phase != Switched || replicas(s, 150) != "34 23" {
		t.Errorf("%s: %s", s.Movement.Phase, replicas(s, 150))
	}
	back := must(t, s, AbortMovement{Movement: began})
	if back.Movement.Phase != Returning || replicas(back, 150) != "23 34" || back.ReadersEpoch != back.Epoch {
		t.Errorf("%s: %s", back.Movement.Phase, replicas(back, 150))
	}
	if _, err := Apply(back, EndMovement{s.ReadersEpoch}); err == nil {
		t.Error("what was confirmed before the abort ends it")
	}
	back = must(t, back, EndMovement{back.ReadersEpoch})
	for _, n := range start.Nodes {
		if have := back.Node(n.HostID); have == nil || have.State != ring.Normal ||
			!slices.Equal(have.Tokens, n.Tokens) {
			t.Errorf("after the abort node %d is %+v", n.HostID[0], have)
		}
	}
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if s.Node(helenus.HostID{2}) != nil || replicas(s, 150) != "34" ||
		!slices.Equal(s.Node(helenus.HostID{3}).Tokens, []token.Token{token.FromInt64(250)}) {
		t.Errorf("done: %s", replicas(s, 150))
	}
}

// viewOfT returns the change that creates a view of the table of threeNodes.
func viewOfT(id schema.TableID) ddl.CreateView {
	return ddl.CreateView{Keyspace: "ks", Name: "w", ID: id, Base: "t", Columns: []string{"k"},
		PartitionKey: []string{"k"},
		Where:        []schema.Condition{{Column: "k", Operator: schema.IsNotNull, Text: schema.IsNotNull}}}
}

// TestViewBuildMoves checks a node that leaves before a new view is built. The other nodes may have streamed its
// data, and must build the view again, even if they had already finished.
func TestViewBuildMoves(t *testing.T) {
	s := threeNodes(t, "1")
	view := schema.TableID{9}
	s = must(t, s, viewOfT(view))
	for _, id := range []byte{1, 3} {
		s = must(t, s, ViewBuilt{View: view, Host: helenus.HostID{id}})
	}
	s = must(t, s, BeginMovement{Leaving: []helenus.HostID{{2}}})
	for s.Movement.Phase == Copying {
		s = must(t, s, Copied{s.Movement.Began, s.Movement.Waits[0]})
	}
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if got := replicas(s, 150); got != "3" || !s.Builds(view, helenus.HostID{3}) || !s.Builds(view, helenus.HostID{1}) {
		t.Errorf("node %s has the data; builds: %v", got, s.ViewBuilds)
	}
	s = must(t, s, ViewBuilt{View: view, Host: helenus.HostID{1}})
	if s = must(t, s, ViewBuilt{View: view, Host: helenus.HostID{3}}); len(s.ViewBuilds) > 0 {
		t.Errorf("the view is complete: %v", s.ViewBuilds)
	}
}

// TestViewBuildOfRemovedNode: no node receives the ranges of a removed node that has not built a view. The others may
// have streamed its rows after their own builds.
func TestViewBuildOfRemovedNode(t *testing.T) {
	view := schema.TableID{9}
	s := must(t, threeNodes(t, "4"), Join{Node: member(4, 400)})
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{4}}})
	for s.Movement.Phase == Copying {
		s = must(t, s, Copied{s.Movement.Began, s.Movement.Waits[0]})
	}
	s = must(t, s, EndMovement{s.ReadersEpoch})
	s = must(t, s, viewOfT(view))
	for _, id := range []byte{1, 3, 4} {
		s = must(t, s, ViewBuilt{View: view, Host: helenus.HostID{id}})
	}
	s = must(t, s, BeginMovement{Leaving: []helenus.HostID{{2}}, Force: true})
	for s.Movement.Phase == Copying {
		s = must(t, s, Copied{s.Movement.Began, s.Movement.Waits[0]})
	}
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if !s.Builds(view, helenus.HostID{1}) || !s.Builds(view, helenus.HostID{3}) {
		t.Errorf("builds: %v", s.ViewBuilds)
	}
}

// A build that has read its rows before a dropped column returned must not count.
func TestReturnedColumnRestartsViewBuild(t *testing.T) {
	view := viewOfT(schema.TableID{9})
	view.AllColumns = true
	view.Columns = nil
	add := func(name string) Change {
		return ddl.AddColumns{
			Keyspace: "ks",
			Table:    "t",
			Columns:  []ddl.ColumnDef{{Name: name, Type: types.Native(types.Int)}},
		}
	}
	s := threeNodes(t, "2")
	for _, c := range []Change{
		add("x"), ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"x"}, Micros: 1}, view,
		ViewBuilt{View: view.ID, Host: helenus.HostID{1}}, add("y"),
	} {
		s = must(t, s, c)
	}
	if s.Builds(view.ID, helenus.HostID{1}) {
		t.Error("a new column has restarted the build")
	}
	s = must(t, s, add("x"))
	s = must(t, s, ViewBuilt{View: view.ID, Host: helenus.HostID{2}})
	s = must(t, s, ViewBuilt{View: view.ID, Host: helenus.HostID{3}, Restarted: s.ViewBuild(view.ID).Restarted})
	if got := s.ViewBuild(view.ID).Hosts; !slices.Equal(got, []helenus.HostID{{1}, {2}}) {
		t.Errorf("the build waits for %v", got)
	}
	checkState(t, s)
}

func TestDropEndsViewBuild(t *testing.T) {
	s := must(t, threeNodes(t, "2"), viewOfT(schema.TableID{9}))
	if s = must(t, s, ddl.DropKeyspace{Name: "ks"}); len(s.ViewBuilds) > 0 {
		t.Errorf("builds: %v", s.ViewBuilds)
	}
}

func TestViewBuildOfAbortedJoin(t *testing.T) {
	view := schema.TableID{9}
	s := must(t, threeNodes(t, "2"), Join{Node: member(4, 400)})
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{4}}})
	s = must(t, s, viewOfT(view))
	for _, id := range []byte{1, 2, 3} {
		s = must(t, s, ViewBuilt{View: view, Host: helenus.HostID{id}})
	}
	if s = must(t, s, AbortMovement{Movement: s.Movement.Began}); len(s.ViewBuilds) > 0 {
		t.Errorf("builds: %v", s.ViewBuilds)
	}
}

// TestViewCreatedInMovement: a view counts as new until its movement ends, whatever else rejects writes meanwhile.
func TestViewCreatedInMovement(t *testing.T) {
	view := schema.TableID{9}
	s := must(t, threeNodes(t, "1"), Decommission(helenus.HostID{2}, false))
	s = must(t, s, viewOfT(view))
	for name, c := range map[string]Change{
		"restart":  AcceptLoss{Movement: s.Movement.Began, Leaving: []helenus.HostID{{3}}},
		"recovery": Recover{Voter: helenus.HostID{1}, Group: GroupID{7}},
	} {
		if !must(t, s, c).CreatedInMovement(view) {
			t.Errorf("the view is not new after a %s", name)
		}
	}
	if s = must(t, s, AbortMovement{Movement: s.Movement.Began}); s.CreatedInMovement(view) {
		t.Error("the view is new after the movement")
	}
	if s = must(t, s, Decommission(helenus.HostID{3}, false)); s.CreatedInMovement(view) {
		t.Error("the view is new in the next movement")
	}
}

func TestReplace(t *testing.T) {
	s := threeNodes(t, "2")
	s = must(t, s, Join{member(9), helenus.HostID{2}})
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{9}}})
	if got := replicas(s, 150); got != "23 39" {
		t.Errorf("copying: %s", got)
	}
	checkState(t, s)
	s = must(t, s, Copied{s.Movement.Began, helenus.HostID{9}})
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if got := replicas(s, 150); got != "39" || s.Node(helenus.HostID{2}) != nil ||
		s.Node(helenus.HostID{9}).Replaces != (helenus.HostID{}) {
		t.Errorf("done: %s", got)
	}
}

// TestMovementsRefused checks that each invalid movement fails with an error that names the cause.
func TestMovementsRefused(t *testing.T) {
	rest := threeNodes(t, "3")
	waiting := must(t, rest, Join{Node: member(4, 10)})
	moving := must(t, waiting, BeginMovement{Joining: []helenus.HostID{{4}}})
	at := func(tok int64) []token.Token { return []token.Token{token.FromInt64(tok)} }
	for _, c := range []struct {
		s    *State
		c    Change
		want string
	}{
		{rest, BeginMovement{}, "the movement is empty"},
		{rest, BeginMovement{Leaving: []helenus.HostID{{9}}}, "is not a member"},
		{rest, BeginMovement{Leaving: []helenus.HostID{{1}}},
			"Not enough live nodes to maintain replication factor in keyspace ks (RF = 3, N = 3)"},
		{rest, BeginMovement{Leaving: []helenus.HostID{{1}, {2}, {3}}, Force: true}, "the last node"},
		{rest, BeginMovement{Joining: []helenus.HostID{{1}}}, "is not waiting to join"},
		{rest, BeginMovement{Moving: []Relocation{{helenus.HostID{1}, at(200)}}},
			"token 200 belongs to node " + rest.Node(helenus.HostID{2}).Broadcast.Addr().String()},
		{rest, BeginMovement{Moving: []Relocation{{Host: helenus.HostID{1}}}}, "at least one token"},
		{rest, Join{member(4, 100), helenus.HostID{}}, "token 100 belongs to"},
		{rest, Join{member(4), helenus.HostID{8}}, "which is not a member"},
		{rest, Join{member(1, 5), helenus.HostID{}}, "is already a member"},
		{waiting, BeginMovement{Moving: []Relocation{{helenus.HostID{4}, at(7)}}}, "is joining"},
		{moving, BeginMovement{Leaving: []helenus.HostID{{1}}},
			"is joining): wait for it to finish (ctl movement), or abort it (ctl movement abort)"},
		{moving, Register{member(6, 60)}, "data is being moved since epoch"},
		{moving, EndMovement{moving.Epoch}, "still copying"},
		{moving, Copied{1, helenus.HostID{4}}, "has ended"},
		{rest, AbortMovement{Movement: 1}, "has ended"},
	} {
		if _, err := Apply(c.s, c.c); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%#v: %v, want %q", c.c, err, c.want)
		}
	}
	if s := must(t, waiting, BeginMovement{Leaving: []helenus.HostID{{4}}}); s.Movement != nil || len(s.Nodes) != 3 {
		t.Errorf("removing a node that waits to join leaves %d nodes and movement %+v", len(s.Nodes), s.Movement)
	}
	forced := must(t, rest, BeginMovement{Leaving: []helenus.HostID{{1}}, Force: true})
	if len(forced.Movement.Waits) != 2 {
		t.Errorf("with fewer nodes than replicas %v copy, want both that stay", forced.Movement.Waits)
	}
}
