package meta

import (
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

func arc(left, right int64) token.Range {
	return token.Range{Left: token.FromInt64(left), Right: token.FromInt64(right)}
}

// repairOf is a repair of table t in threeNodes, by node 3.
func repairOf(id byte, before int64, ranges ...token.Range) BeginRepair {
	return BeginRepair{Repair{ID: RepairID{id}, Host: helenus.HostID{3}, Tables: []schema.TableID{{1}}, Ranges: ranges,
		Before: before, AllReplicas: true}}
}

// TestRepairTimes follows the repair times of three tokens through repairs that succeed, that are aborted, and that
// do not include all replicas.
func TestRepairTimes(t *testing.T) {
	s := threeNodes(t, "3")
	table := schema.TableID{1}
	for _, c := range []struct {
		what    string
		repair  BeginRepair
		success bool
		want    [3]int64 // at 50, 150 and 350
	}{
		{"a part", repairOf(1, 1000, arc(100, 200)), true, [3]int64{0, 1000, 0}},
		{"aborted", repairOf(2, 2000, token.Whole()), false, [3]int64{0, 1000, 0}},
		{"over the end of the ring", repairOf(3, 3000, arc(300, 100)), true, [3]int64{3000, 1000, 3000}},
		{"by a clock that is behind", repairOf(4, 2000, token.Whole()), true, [3]int64{3000, 2000, 3000}},
	} {
		s = must(t, s, c.repair)
		if r := s.Repair(c.repair.Repair.ID); r == nil || r.Began != s.Epoch {
			t.Errorf("%s: %+v runs", c.what, r)
		}
		checkState(t, s)
		s = must(t, s, EndRepair{c.repair.Repair.ID, c.success})
		checkState(t, s)
		for i, tok := range []int64{50, 150, 350} {
			if got := s.RepairedAt(table, token.FromInt64(tok)); got != c.want[i] {
				t.Errorf("%s: %d is proven at token %d, want %d", c.what, got, tok, c.want[i])
			}
		}
	}
	if got := s.RepairedSince(table, arc(50, 250)); got != 2000 {
		t.Errorf("least %d", got)
	}
	partial := repairOf(5, 9000, token.Whole())
	partial.Repair.AllReplicas = false
	s = must(t, must(t, s, partial), EndRepair{RepairID{5}, true})
	if got := s.RepairedAt(table, token.FromInt64(150)); got != 2000 {
		t.Errorf("a repair without some replicas proves %d", got)
	}
	s = must(t, s, repairOf(6, 9000, token.Whole()))
	s = must(t, s, ddl.DropTable{Keyspace: "ks", Name: "t"})
	if len(s.RepairRecords)+len(s.Repairs) > 0 {
		t.Errorf("after DROP TABLE: %v, %v", s.RepairRecords, s.Repairs)
	}
	if _, err := Apply(s, EndRepair{RepairID{6}, true}); err == nil || !strings.Contains(err.Error(), "was aborted") {
		t.Errorf("the end of a repair that was aborted: %v", err)
	}
	if same := must(t, s, EndRepair{RepairID{6}, false}); same != s {
		t.Error("to give a repair up twice makes an epoch")
	}
}

// TestRepairsRefused checks that each repair that cannot begin fails with an error that names the cause.
func TestRepairsRefused(t *testing.T) {
	s := threeNodes(t, "3")
	refused := func(s *State, c Change, want string) {
		t.Helper()
		if _, err := Apply(s, c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	refused(s, repairOf(1, 1000), "no tables or no ranges")
	nonMember, lost := repairOf(1, 1000, token.Whole()), repairOf(1, 1000, token.Whole())
	nonMember.Repair.Host, lost.Repair.Tables = helenus.HostID{9}, []schema.TableID{{9}}
	refused(s, nonMember, "not a member")
	refused(s, lost, "does not exist")
	running := must(t, s, repairOf(1, 1000, arc(100, 200)))
	refused(running, repairOf(2, 1000, arc(150, 160)),
		"already being repaired in some of these ranges by node "+
			s.Node(running.Repairs[0].Host).Broadcast.Addr().String())
	refused(running, repairOf(1, 1000, arc(300, 310)), "unique id")
	must(t, running, repairOf(2, 1000, arc(200, 100)))
}

// TestRepairsAndMovements checks that a movement cancels the repairs of its ranges, and that no repair can begin there
// until it has ended. Existing repair times are kept.
func TestRepairsAndMovements(t *testing.T) {
	s := threeNodes(t, "2")
	s = must(t, must(t, s, repairOf(1, 1000, token.Whole())), EndRepair{RepairID{1}, true})
	s = must(t, s, repairOf(2, 2000, arc(10, 50)))   // held by 1 and 2, as before
	s = must(t, s, repairOf(3, 2000, arc(200, 250))) // by 3 and 1; 4 gets it
	s = must(t, s, Join{Node: member(4, 260)})
	if len(s.Repairs) != 2 {
		t.Errorf("who waits to join changes nothing: %v", s.Repairs)
	}
	s = must(t, s, BeginMovement{Joining: []helenus.HostID{{4}}})
	checkState(t, s)
	if s.Repair(RepairID{2}) == nil || s.Repair(RepairID{3}) != nil {
		t.Errorf("while data moves: %v", s.Repairs)
	}
	if _, err := Apply(s, repairOf(4, 3000, arc(240, 250))); err == nil ||
		!strings.Contains(err.Error(), "while their data moves") {
		t.Errorf("a repair of what moves: %v", err)
	}
	s = copiedAll(t, s)
	s = must(t, s, EndMovement{s.ReadersEpoch})
	if s.Repair(RepairID{2}) == nil || s.RepairedSince(schema.TableID{1}, token.Whole()) != 1000 {
		t.Errorf("after it: %v, %v", s.Repairs, s.RepairRecords)
	}
	s = must(t, s, Cleaned{helenus.HostID{1}, s.Epoch})
	s = must(t, s, Cleaned{helenus.HostID{3}, s.Epoch})
	s = must(t, s, repairOf(4, 3000, arc(240, 250)))
	s = must(t, s, BeginMovement{Leaving: []helenus.HostID{{3}}})
	s = copiedAll(t, s)
	if s = must(t, s, EndMovement{s.ReadersEpoch}); len(s.Repairs) > 0 {
		t.Errorf("node 3 is gone and runs %v", s.Repairs)
	}
}

// TestRepairBehindHintsOfUnknownAge: the table counts as never repaired, and the repair keeps its start time.
func TestRepairBehindHintsOfUnknownAge(t *testing.T) {
	begin := repairOf(1, 1000, token.Whole())
	s := must(t, must(t, threeNodes(t, "3"), begin), LowerRepair{ID: RepairID{1}, Before: 1})
	if r := s.Repair(RepairID{1}); r.Before+r.LoweredBy != 1000 {
		t.Errorf("the repair is %+v", r)
	}
	if s = must(t, s, EndRepair{RepairID{1}, true}); len(s.RepairRecords) > 0 {
		t.Errorf("the repair times are %+v", s.RepairRecords)
	}
}

// A refetch rejects earlier writes to its table and aborts the repairs of its ranges, and leaves everything else alone.
func TestRefetchAffectsOnlyItsTable(t *testing.T) {
	s := threeNodes(t, "3")
	table, other := schema.TableID{1}, schema.TableID{2}
	before := must(t, must(t, s, repairOf(1, 1000, arc(10, 50))), repairOf(2, 1000, arc(200, 250)))
	s = must(t, before, Refetch{Host: helenus.HostID{1}, Table: table, Ranges: []token.Range{arc(0, 100)}})
	checkState(t, s)
	if s.Repair(RepairID{1}) != nil || s.Repair(RepairID{2}) == nil {
		t.Errorf("the repairs are %v", s.Repairs)
	}
	if s.RefetchEpoch(table) != s.Epoch || s.RefetchEpoch(other) != 0 || s.WritersEpoch != before.WritersEpoch {
		t.Errorf("in epoch %d, the refetches are %v, and WritersEpoch is %d", s.Epoch, s.Refetches, s.WritersEpoch)
	}
}
