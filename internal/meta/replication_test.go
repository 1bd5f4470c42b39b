package meta

import (
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

func alter(t testing.TB, s *State, rf string) *State {
	t.Helper()
	return must(t, s, ddl.AlterKeyspace{Name: "ks", Properties: replication(rf)})
}

// seen returns the replication factor that clients see in the schema.
func seen(s *State) string { return s.Schema.Keyspaces["ks"].Replication.Options["replication_factor"] }

// copiedAll finishes the phase Copying of the movement in progress.
func copiedAll(t testing.TB, s *State) *State {
	t.Helper()
	for began := s.Movement.Began; len(s.Movement.Waits) > 0; {
		s = must(t, s, Copied{began, s.Movement.Waits[0]})
	}
	return s
}

// TestReplicationInPhases follows the replicas of a token while a keyspace grows from
// one replica to three, and shrinks to two.
func TestReplicationInPhases(t *testing.T) {
	s := threeNodes(t, "1")
	want := func(when, replicated string) {
		t.Helper()
		checkState(t, s)
		if got := replicas(s, 150); got != replicated {
			t.Errorf("%s: %s, want %s", when, got, replicated)
		}
	}
	s = must(t, s, ddl.CreateKeyspace{Name: "still", Properties: replication("2")})
	s = alter(t, s, "3")
	want("altered", "2")
	if seen(s) != "3" || len(s.Altered) != 1 || s.SchemaEpoch != s.Epoch {
		t.Errorf("clients see factor %s, waiting %v", seen(s), s.Altered)
	}
	s = must(t, s, BeginReplication{})
	want("copying", "2 123")
	if !s.Placement("ks").DataMoves() || s.Placement("still").DataMoves() {
		t.Error("ks moves, and nothing else")
	}
	if len(s.Movement.Waits) != 3 || s.WritersEpoch != s.Epoch {
		t.Errorf("movement %+v", s.Movement)
	}
	s = copiedAll(t, s)
	want("switched", "123 2")
	s = must(t, s, EndMovement{s.ReadersEpoch})
	want("grown", "123")
	if len(s.Leftovers) > 0 {
		t.Errorf("leftovers %v", s.Leftovers)
	}

	s = must(t, alter(t, s, "2"), BeginReplication{})
	want("shrinking", "123 23")
	s = copiedAll(t, s)
	s = must(t, s, EndMovement{s.ReadersEpoch})
	want("shrunk", "23")
	if len(s.Leftovers) != 3 {
		t.Errorf("leftovers %v, want those of all three", s.Leftovers)
	}
	if _, err := Apply(alter(t, s, "3"), BeginReplication{}); err == nil ||
		!strings.Contains(err.Error(), "ctl cleanup") {
		t.Errorf("grows where old data was not deleted: %v", err)
	}
}

// TestReplicationAbortedAndChangedAgain checks that aborting the movement rolls back the ALTER KEYSPACE, unless the
// keyspace was altered again in the meantime.
func TestReplicationAbortedAndChangedAgain(t *testing.T) {
	start := threeNodes(t, "1")
	moving := must(t, alter(t, start, "3"), BeginReplication{})
	back := must(t, moving, AbortMovement{Movement: moving.Movement.Began})
	if seen(back) != "1" || replicas(back, 150) != "2" || len(back.Altered) > 0 {
		t.Errorf("aborted: clients see %s, replicas %s, waiting %v", seen(back), replicas(back, 150), back.Altered)
	}

	again := alter(t, moving, "2")
	if seen(again) != "2" || replicas(again, 150) != "2 123" {
		t.Errorf("altered amid the movement: clients see %s, replicas %s", seen(again), replicas(again, 150))
	}
	checkState(t, again)
	back = must(t, again, AbortMovement{Movement: moving.Movement.Began})
	if seen(back) != "2" || replicas(back, 150) != "2" || len(back.Altered) != 1 {
		t.Errorf("aborted: clients see %s, replicas %s, waiting %v", seen(back), replicas(back, 150), back.Altered)
	}
	done := copiedAll(t, again)
	done = must(t, done, EndMovement{done.ReadersEpoch})
	if replicas(done, 150) != "123" || len(done.Altered) != 1 {
		t.Errorf("done: replicas %s, waiting %v", replicas(done, 150), done.Altered)
	}
	done = copiedAll(t, must(t, done, BeginReplication{}))
	if done = must(t, done, EndMovement{done.ReadersEpoch}); replicas(done, 150) != "23" {
		t.Errorf("done with the newer one: replicas %s", replicas(done, 150))
	}

	if s := alter(t, alter(t, start, "3"), "1"); len(s.Altered) > 0 {
		t.Errorf("altered to and fro: %v waits", s.Altered)
	}
}

// TestReplicationChangeWithoutMovement checks that ALTER KEYSPACE takes effect immediately if no data has to move.
func TestReplicationChangeWithoutMovement(t *testing.T) {
	s := threeNodes(t, "3")
	if s = alter(t, s, "2"); len(s.Altered) != 1 {
		t.Fatalf("waiting %v", s.Altered)
	}
	if s = must(t, s, ddl.DropKeyspace{Name: "ks"}); len(s.Altered) > 0 {
		t.Errorf("a dropped keyspace waits: %v", s.Altered)
	}
	s = must(t, s, ddl.CreateKeyspace{Name: "ks", Properties: replication("1")})
	if s = alter(t, s, "2"); len(s.Altered) > 0 || replicas(s, 150) != "23" {
		t.Errorf("without tables: replicas %s, waiting %v", replicas(s, 150), s.Altered)
	}
	if _, err := Apply(s, BeginReplication{}); err == nil {
		t.Error("a movement of nothing begins")
	}
}

// TestDatacenterAdded checks that the nodes of a new datacenter own tokens but no data until a keyspace is replicated
// there. The old datacenter serves reads while that data is copied.
func TestDatacenterAdded(t *testing.T) {
	s := threeNodes(t, "1")
	in := func(dcs ...string) ddl.AlterKeyspace {
		options := map[string]string{"class": "NetworkTopologyStrategy"}
		for _, dc := range dcs {
			options[dc] = "2"
		}
		return ddl.AlterKeyspace{Name: "ks",
			Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: options}}}
	}
	s = copiedAll(t, must(t, must(t, s, in("datacenter1")), BeginReplication{}))
	s = must(t, s, EndMovement{s.ReadersEpoch})
	for id := range byte(2) {
		far := member(7+id, int64(110+id))
		far.Datacenter = "far"
		s = must(t, s, Join{Node: far})
	}
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{7}, {8}}})
	if s = must(t, s, EndMovement{s.ReadersEpoch}); replicas(s, 150) != "23" {
		t.Fatalf("joined: %s", replicas(s, 150))
	}
	s = must(t, must(t, s, in("datacenter1", "far")), BeginReplication{})
	if got := replicas(s, 150); got != "23 2378" || len(s.Movement.Waits) != 2 {
		t.Errorf("copying: %s, waits %v", got, s.Movement.Waits)
	}
	s = copiedAll(t, s)
	s = must(t, s, EndMovement{s.ReadersEpoch})
	s = must(t, must(t, s, in("far")), BeginReplication{})
	if got := replicas(s, 150); got != "2378 78" || len(s.Movement.Waits) != 2 {
		t.Errorf("the old datacenter goes: %s, waits %v: those that stay must get what only the others acknowledged",
			got, s.Movement.Waits)
	}
}

// TestKeyspaceDroppedDuringMovement checks that a recreated keyspace is not affected by the movement of the dropped
// keyspace of the same name.
func TestKeyspaceDroppedDuringMovement(t *testing.T) {
	s := must(t, alter(t, threeNodes(t, "1"), "3"), BeginReplication{})
	s = must(t, s, ddl.DropKeyspace{Name: "ks"})
	s = must(t, s, ddl.CreateKeyspace{Name: "ks", Properties: replication("2")})
	s = must(t, s, ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{2}, KeyClauses: 1,
		PartitionKey: []string{"k"},
		Columns:      []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	if got := replicas(s, 150); got != "23" {
		t.Errorf("recreated keyspace: %s", got)
	}
	if s = must(t, s, AbortMovement{Movement: s.Movement.Began}); seen(s) != "2" {
		t.Errorf("the abort gives it factor %s", seen(s))
	}
}

// TestEverywhereStrategy: each node that joins becomes a replica of such a keyspace.
func TestEverywhereStrategy(t *testing.T) {
	s := threeNodes(t, "1")
	s = must(t, s, ddl.AlterKeyspace{Name: "ks",
		Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "EverywhereStrategy"}}}})
	s = copiedAll(t, must(t, s, BeginReplication{}))
	s = must(t, s, EndMovement{s.ReadersEpoch})
	joins := member(4, 50)
	s = must(t, must(t, s, Join{Node: joins}), BeginMovement{Joining: []helenus.HostID{{4}}})
	if got := replicas(s, 150); got != "123 1234" || len(s.Movement.Waits) != 1 {
		t.Errorf("joining: %s, waits %v", got, s.Movement.Waits)
	}
	checkState(t, s)
	s = copiedAll(t, s)
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if got := s.Placement("ks").Strategy.FactorIn("datacenter1"); got != 4 || replicas(s, 150) != "1234" {
		t.Errorf("joined: factor %d, replicas %s", got, replicas(s, 150))
	}
}

// A statement that is repeated must not lower the factor, and one that does lower it says so.
func TestAlterKeyspaceWithoutFactor(t *testing.T) {
	s := threeNodes(t, "3")
	dc := string(s.Nodes[0].Datacenter)
	for i, step := range []struct {
		options       map[string]string
		factor, warns string
	}{
		{map[string]string{"class": "NetworkTopologyStrategy"}, "3", ""},
		{map[string]string{"class": "NetworkTopologyStrategy"}, "3", ""},
		{map[string]string{"class": "NetworkTopologyStrategy", dc: "2"}, "2", "from 3 to 2 in datacenter " + dc},
		{map[string]string{"class": "SimpleStrategy"}, "1", "with 2 in " + dc + " to SimpleStrategy with 1."},
	} {
		option := ddl.Property{Name: "replication", IsMap: true, Map: step.options}
		c := ddl.AlterKeyspace{Name: "ks", Properties: []ddl.Property{option}}
		next := must(t, s, c)
		options := next.Schema.Keyspaces["ks"].Replication.Options
		if got := options[dc] + options["replication_factor"]; got != step.factor {
			t.Errorf("step %d: the factor is %s, want %s", i, got, step.factor)
		}
		got := strings.Join(Warnings(s, next, c), "\n")
		if !strings.Contains(got, step.warns) || strings.Contains(got, "will be deleted") != (step.warns != "") {
			t.Errorf("step %d: the warnings are %q", i, got)
		}
		s = next
	}
}

// A change of strategy can take a datacenter's replicas away without lowering their total.
func TestAlterKeyspaceWarnsOfEachDatacenter(t *testing.T) {
	s := New(nil)
	s = must(t, s, Found{ClusterID: ClusterID{1}, ClusterName: "c",
		Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner"})
	for i, dc := range []helenus.Datacenter{"east", "east", "west", "west"} {
		n := member(byte(i+1), int64(i+1)*100)
		n.Datacenter = dc
		s = must(t, s, Register{n})
	}
	const network = "NetworkTopologyStrategy"
	simple := map[string]string{"class": "SimpleStrategy", "replication_factor": "2"}
	east := map[string]string{"class": network, "east": "2"}
	both := map[string]string{"class": network, "east": "2", "west": "2"}
	for _, tt := range []struct {
		from, to map[string]string
		want     string
	}{
		{both, east, "from 2 to 0 in datacenter west."},
		{simple, east, "from SimpleStrategy with 2 to NetworkTopologyStrategy with 2 in east."},
		{east, simple, "from NetworkTopologyStrategy with 2 in east to SimpleStrategy with 2."},
		{simple, both, ""},
		{map[string]string{"class": network, "east": "3"}, east, ""}, // east has only two nodes
	} {
		from := must(t, s, ddl.CreateKeyspace{Name: "ks",
			Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: tt.from}}})
		from = must(t, from, ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1,
			PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		c := ddl.AlterKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: tt.to}}}
		got := strings.Join(Warnings(from, must(t, from, c), c), "\n")
		if !strings.Contains(got, tt.want) || strings.Contains(got, "will be deleted") != (tt.want != "") {
			t.Errorf("from %v to %v: the warnings are %q", tt.from, tt.to, got)
		}
	}
}
