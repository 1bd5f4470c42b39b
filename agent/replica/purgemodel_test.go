package replica

import (
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
)

// The model of docs/design/tombstones.md tries every order of events on three replicas of one
// key with one row and one delete: once a quorum has the delete, no read of a quorum may
// return the row again. What a replica takes, what it purges and when repairs run is
// asked of the code that nodes run.

// Which metadata a replica has: no repair runs, one runs, or one has ended and it has not
// heard of that.
const (
	atRest = iota
	repairRuns
	endUnheard
)

// decisions are what the code says at each of these moments.
type decisions struct {
	late                [3][5]meta.Lateness // of a late write, by its age
	may                 [3][3]bool          // whether a tombstone may go, by its stamp
	grace               [3]bool             // the same where gc_grace_seconds decide
	takes               [3]bool             // a file with the row may be imported
	whileMoving, goesOn bool                // a repair begins while data moves, or goes on when it begins to
	outlastsRefetch     bool                // a repair goes on when a refetch begins
	claimsUnfinished    bool                // a repair that has stopped before the key records its time there
	servesEnded         bool                // a replica that knows of a later repair takes the writes of an ended one
}

// history says what happens in the metadata besides the repairs.
type history string

const (
	plainRepairs   history = "plain repairs"
	loweredRepairs history = "lowered repairs" // each is lowered for a hint from just before it began
	discardedTime  history = "a discard"       // the second has a clock that is far ahead, and its time is discarded
	freshLoad      history = "a fresh load"    // a load of the row has begun before the second
	otherMovements history = "other movements" // a movement that changes no replica of the key passes during each
)

// decide asks the code about three repairs in a row, of which the last one runs, of a table
// that has lost tombstones already.
func decide(t *testing.T, h history) *decisions {
	const hour = meta.PurgeMargin
	begins := [3]int64{1_000_000, 2_000_000, 3_000_000}
	s := meta.New(nil)
	apply := func(changes ...meta.Change) *meta.State {
		t.Helper()
		for _, c := range changes {
			next, err := meta.Apply(s, c)
			if err != nil {
				t.Fatal(err)
			}
			s = next
		}
		return s
	}
	node := func(i byte) meta.Node {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, i}), 7000)
		return meta.Node{HostID: helenus.HostID{i}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc", Rack: "r",
			Tokens: []token.Token{token.FromInt64(int64(i))}, Level: meta.CurrentLevel}
	}
	gc := func(mode string) meta.Change {
		return ddl.AlterTableOptions{Keyspace: "ks", Table: "t",
			Properties: []ddl.Property{{Name: schema.TombstoneGC, IsMap: true, Map: map[string]string{"mode": mode}}}}
	}
	repairAt := func(i int, before int64) meta.Change {
		return meta.BeginRepair{Repair: meta.Repair{ID: meta.RepairID{byte(i + 1)}, Host: helenus.HostID{1},
			Tables: []schema.TableID{{1}},
			Ranges: []token.Range{token.Whole()}, Before: before, AllReplicas: true}}
	}
	success := func(i int) meta.Change { return meta.EndRepair{ID: meta.RepairID{byte(i + 1)}, Success: true} }
	apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: token.Murmur3Partitioner{}.Name()},
		meta.Register{Node: node(1)}, meta.Register{Node: node(2)}, meta.Register{Node: node(3)},
		ddl.CreateKeyspace{Name: "ks",
			Properties: []ddl.Property{{Name: "replication", IsMap: true,
				Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "3"}}}},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Blob)}}},
		ddl.CreateTable{Keyspace: "ks", Name: "unrepaired", ID: schema.TableID{2}, KeyClauses: 1,
			PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Blob)}}},
		gc(schema.GCRepair), repairAt(9, begins[0]/2), success(9))
	grace := ddl.Property{Name: "gc_grace_seconds", Text: "3600"}
	first := apply(ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{grace}}).Epoch
	begin := func(i int) *meta.State {
		held, before := s.WriteStartAt((begins[i]-1)*1000), begins[i]
		if h == discardedTime && i == 1 {
			before *= 1000
		}
		apply(repairAt(i, before))
		if h == loweredRepairs {
			r := &s.Repairs[0]
			apply(r.Unlowered().Admitting(r, held))
		}
		if h == otherMovements {
			moved := meta.Relocation{Host: helenus.HostID{2}, Tokens: []token.Token{token.FromInt64(int64(10 + i))}}
			apply(meta.BeginMovement{Moving: []meta.Relocation{moved}})
			apply(meta.EndMovement{Movement: s.ReadersEpoch})
		}
		if r := s.Repair(meta.RepairID{byte(i + 1)}); r == nil || !s.ServesRepair(r.ID, r.Began) {
			t.Fatalf("with %s, the replicas do not serve repair %d", h, i)
		}
		return s
	}
	made := [3]int64{begins[2], begins[2] - hour - 1, begins[1] - hour - 1} // by the stamp of a tombstone
	rowTime := begins[0] - hour - 1
	begin(0)
	apply(success(0))
	if h == freshLoad {
		rowTime = made[2]
		apply(meta.BeginLoad{Table: schema.TableID{1}, Name: "load", Now: begins[1], Oldest: rowTime})
	}
	second := s.Epoch
	var states [3]*meta.State
	states[endUnheard] = begin(1)
	states[atRest] = apply(success(1), meta.DiscardRepairTimes{Now: begins[1]})
	states[repairRuns] = begin(2)

	table, other := s.Schema.Find("ks", "t"), s.Schema.Find("ks", "unrepaired")
	began := [5]meta.WriteStart{
		young:   s.WriteStartAt(begins[2] * 1000),
		settled: s.WriteStartAt(begins[2] * 1000),
		before:  states[atRest].WriteStartAt((begins[2] - 1) * 1000),
		old:     {Millis: (begins[1] - 1) * 1000, Epoch: second},
		ancient: {Millis: (begins[0] - 1) * 1000, Epoch: first},
	}
	d := &decisions{}
	tok := s.Partitioner.Token([]byte("key"))
	for knows, state := range states {
		for age, at := range began {
			// The row may come alone or in a batch, and clocks may have been wrong when it was written. The model
			// assumes the most permissive of these decisions.
			d.late[knows][age] = meta.LateRefused
			for _, jump := range []int64{0, -500_000_000, 5_000_000_000} {
				at := meta.WriteStart{Millis: at.Millis + jump, Epoch: at.Epoch}
				d.late[knows][age] = min(d.late[knows][age],
					latenessOf(state, table, liveRows(table), at),
					latenessOf(state, table, liveRows(table, other), at),
					latenessOf(state, table, liveRows(other, table), at))
			}
		}
		for stamp, at := range made {
			d.may[knows][stamp] = at < state.PurgePolicy(table).Horizon(begins[2]*2).At(tok)
		}
		from, _ := state.PurgePolicy(table).Importable(begins[2] * 2)
		d.takes[knows] = from <= rowTime
	}
	ended := states[endUnheard].Repairs[0]
	d.servesEnded = states[repairRuns].ServesRepair(ended.ID, ended.Began)
	running := s
	apply(
		meta.ShortenRepair{ID: s.Repairs[0].ID, Unfinished: []token.Range{{Left: token.Token{Prefix: 1}}}},
		success(2),
	)
	d.claimsUnfinished = s.RepairedAt(table.ID, tok) > running.RepairedAt(table.ID, tok)
	s = running
	refetching, err := meta.Apply(s, meta.Refetch{Host: helenus.HostID{1}, Table: table.ID,
		Ranges: []token.Range{token.Whole()}})
	if err != nil {
		t.Fatal(err)
	}
	d.outlastsRefetch = len(refetching.Repairs) > 0
	apply(meta.Join{Node: node(4), Replaces: helenus.HostID{3}}, meta.BeginMovement{Joining: []helenus.HostID{{4}}})
	d.goesOn = len(s.Repairs) > 0
	_, err = meta.Apply(s, repairAt(2, begins[2]))
	d.whileMoving = err == nil
	apply(gc(schema.GCTimeout))
	table = s.Schema.Find("ks", "t")
	for stamp, at := range made {
		d.grace[stamp] = at < s.PurgePolicy(table).Horizon(made[2]+1+int64(table.Options.GCGraceSeconds)).At(tok)
	}
	return d
}

// latenessOf returns what a replica does with the update of t in a late write.
func latenessOf(s *meta.State, t *schema.Table, mutation []byte, began meta.WriteStart) meta.Lateness {
	wanted, _, err := FilterLateWrite(s, mutation, began)
	if ReasonOf(err) == ReasonRepair {
		return meta.LateDeferred
	}
	updates, _ := row.Updates(wanted) // empty if wanted is
	for _, update := range updates {
		if id, _, _ := row.PeekUpdate(update); id == t.ID {
			return meta.LateAccepted
		}
	}
	return meta.LateRefused
}

// liveRows returns a mutation that inserts a row into each table.
func liveRows(tables ...*schema.Table) []byte {
	var b row.Builder
	b.Reset()
	for _, t := range tables {
		b.Begin(t, []byte("key"))
		b.BeginRow()
		b.Liveness(row.Liveness{Timestamp: 5, LocalTime: row.NoDeletionTime})
		b.EndRow()
	}
	return b.Finish(nil)
}

// purgeSearch explores breadth first, so the first wrong moment ends a shortest run.
type purgeSearch struct {
	r       *rule
	told    bool // D counts when its client was told so, not as soon as a quorum has it
	moments []moment
	parent  []int32
	index   map[momentKey]int32
}

func (x *purgeSearch) next(s moment, emit emitter) {
	x.r.steps(s, func(t moment, what string, a, b int) {
		answered := !s.del // by a replica to the coordinator
		for k := 2; k < 4; k++ {
			answered = answered || (s.late[k].where == inFlight && t.late[k].where == nowhere && s.has != t.has)
		}
		if !t.acked && t.del && (answered || !x.told) {
			t.acked = t.quorum()
		}
		emit(t, what, a, b)
	})
}

func (x *purgeSearch) run() (story []string) {
	x.moments = []moment{{}}
	x.parent = []int32{-1}
	x.index = map[momentKey]int32{new(moment).key(): 0}
	for i := 0; i < len(x.moments); i++ {
		if _, _, wrong := x.moments[i].wrong(); wrong {
			return x.story(int32(i))
		}
		x.next(x.moments[i], func(t moment, _ string, _, _ int) {
			k := t.key()
			if _, ok := x.index[k]; !ok {
				x.index[k] = int32(len(x.moments))
				x.moments, x.parent = append(x.moments, t), append(x.parent, int32(i))
			}
		})
	}
	return nil
}

// story lists the steps that led to a state. Replicas keep their names from step to step.
func (x *purgeSearch) story(i int32) (lines []string) {
	var path []momentKey
	for ; i > 0; i = x.parent[i] {
		path = append(path, x.moments[i].key())
	}
	x.r.telling = true
	defer func() { x.r.telling = false }()
	s := moment{}
	for n := len(path) - 1; n >= 0; n-- {
		from := s
		x.next(from, func(t moment, what string, a, b int) {
			if len(lines) == len(path)-1-n && t.key() == path[n] {
				s = t
				lines = append(lines, strings.NewReplacer("$a", "ABC"[a:a+1], "$b", "ABC"[b:b+1]).Replace(what))
			}
		})
	}
	a, b, _ := s.wrong()
	return append(lines, fmt.Sprintf("a QUORUM read of %c and %c returns the row", "ABC"[a], "ABC"[b]))
}

// stuck counts the moments from which D can never be purged everywhere as long as nodes
// that are away stay away.
func (x *purgeSearch) stuck() int {
	good, left := make([]bool, len(x.moments)), len(x.moments)
	for was := left + 1; left < was; {
		was = left
		for i := len(x.moments) - 1; i >= 0; i-- {
			s := x.moments[i]
			ok := s.del && max(view(s.has[0]), view(s.has[1]), view(s.has[2]), s.cargo) < oldD
			if !good[i] && !ok {
				x.next(s, func(t moment, _ string, _, _ int) {
					for k, l := range s.late {
						if l.where == heldAway && t.late[k].where == nowhere {
							return
						}
					}
					ok = ok || good[x.index[t.key()]]
				})
			}
			if ok && !good[i] {
				good[i] = true
				left--
			}
		}
	}
	return left
}

// TestPurgeProtocol tries every order of events. With HELENUS_SOAK it also looks whether
// the tombstone can always go.
func TestPurgeProtocol(t *testing.T) {
	x := &purgeSearch{r: &rule{width: 1, code: decide(t, plainRepairs)}}
	if story := x.run(); story != nil {
		t.Errorf("a deleted row returns:\n%s", strings.Join(story, "\n"))
	} else if testenv.Soak() > 0 {
		if n := x.stuck(); n > 0 {
			t.Errorf("at %d of %d moments the tombstone can never go", n, len(x.moments))
		}
	}
	t.Logf("%d moments", len(x.moments))
}

// TestPurgeProtocolWithRefetches tries every order of events with refetches in the place of movements.
func TestPurgeProtocolWithRefetches(t *testing.T) {
	testenv.Slow(t)
	x := &purgeSearch{r: &rule{width: 1, code: decide(t, plainRepairs), refetches: true}}
	if story := x.run(); story != nil {
		t.Errorf("a deleted row returns:\n%s", strings.Join(story, "\n"))
	}
	t.Logf("%d moments", len(x.moments))
}

// TestPurgeProtocolWithAbsentSSTables tries every order of events while SSTables go away, and return or are refetched.
func TestPurgeProtocolWithAbsentSSTables(t *testing.T) {
	testenv.NeedLong(t)
	x := &purgeSearch{r: &rule{width: 1, code: decide(t, plainRepairs), refetches: true, absences: true}}
	if story := x.run(); story != nil {
		t.Errorf("a deleted row returns:\n%s", strings.Join(story, "\n"))
	}
	t.Logf("%d moments", len(x.moments))
}

// TestPurgeProtocolWithOtherHistories tries every order of events with lowered repairs, a discard or a load.
// TestPurgeModel in internal/meta also tries every order of those.
func TestPurgeProtocolWithOtherHistories(t *testing.T) {
	testenv.NeedLong(t)
	for _, h := range []history{loweredRepairs, discardedTime, freshLoad} {
		x := &purgeSearch{r: &rule{width: 1, code: decide(t, h)}}
		if story := x.run(); story != nil {
			t.Errorf("with %s, a deleted row returns:\n%s", h, strings.Join(story, "\n"))
		}
		t.Logf("%s: %d moments", h, len(x.moments))
	}
}

// A repair outlasts the movements that change no replica of the key. The code then decides the same as without them, so
// TestPurgeProtocol covers these histories too.
//
// The model has no epoch check for the requests of a repair, and lets the writes of an aborted one arrive after any
// movement. It relies only on the abort, which TestRandomRepairsAndMovements in internal/meta checks for all kinds of
// movements.
func TestPurgeProtocolWithOtherMovements(t *testing.T) {
	if got, want := *decide(t, otherMovements), *decide(t, plainRepairs); got != want {
		t.Errorf("the decisions are %+v, want %+v", got, want)
	}
}

// TestPurgeRules leaves out one rule at a time. testdata/purge.txt has the shortest run that resurrects the row without
// that rule. To regenerate it, run:
//
//	HELENUS_SOAK=1 go test ./agent/replica -run TestPurgeRules -rewrite
func TestPurgeRules(t *testing.T) {
	testenv.Slow(t)
	const file = "testdata/purge.txt"
	rewrite := testenv.Rewrite()
	all := testenv.Soak() > 0
	code := decide(t, plainRepairs)
	want, err := os.ReadFile(file)
	if err != nil && !rewrite {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, without := range []struct {
		what  string
		quick bool
		rule  rule
	}{
		{"tombstones go after gc_grace_seconds", true, rule{grace: true}},
		{"hashes and hand-overs leave out the memtable", true, rule{files: true}},
		{"a lost replica is made from one other", true, rule{oneSource: true}},
		{"a replica that is down takes no part", true, rule{force: true}},
		{"a tombstone goes without a look at the other files", false, rule{noOverlap: true}},
		{"hints and batches are taken while a repair runs", false, rule{noWait: true}},
		{"they are taken before the outcome is known", false, rule{forget: true}},
		{"they are taken after it", false, rule{noRefusal: true}},
		{"success comes without a pause", false, rule{hasty: true}},
		{"requests are under way when a repair begins", false, rule{unquiet: true}},
		{"a node's clock is behind by more than the margin", false, rule{behind: true}},
		{"a client's clock is behind by more than the margin", false, rule{noMargin: true}},
		{"repairs run while a replica moves", false, rule{moves: true}},
		{"a repair goes on when its own replica begins to move", false, rule{outlastsMove: true, noRebuilds: true}},
		{"a replica takes the writes of a repair that has ended", true, rule{anyRepair: true, noRebuilds: true}},
		{"a new replica takes writes before it knows what was repaired", false, rule{green: true}},
		{"a broken stream to a new replica goes on with newer files", false, rule{resumed: true}},
		{"a node purges while a rebuild brings it files", true, rule{unheld: true}},
		{"a rebuild goes on when a replica is replaced", false, rule{carriedOn: true}},
		{"files from a backup are taken, however old", true, rule{imports: true}},
		{"a replica's new leaves stand for those that had its old sum", false, rule{oldSum: true, noRebuilds: true}},
		{"differing leaves are read from only one of the replicas with equal hashes", true,
			rule{oneReader: true, noRebuilds: true}},
		{"a repair that stops at its time limit records all its ranges", true, rule{unshortened: true}},
		{"a refetch aborts no repair (step 2)", true, rule{refetches: true, noAbort: true, noRebuilds: true}},
		{"a refetch does not wait for the node's rebuild", true, rule{refetches: true, besideRebuild: true}},
		{"a refetch lets other nodes' transfers go on", true, rule{refetches: true, carriedOn: true}},
		{"a refetch keeps the old data (step 5)", true, rule{refetches: true, keepsOld: true, noRebuilds: true}},
		{"a replica purges while an SSTable is absent", false,
			rule{refetches: true, absences: true, purgesAbsent: true, noRebuilds: true}},
		{"an SSTable returns to a range that was refetched", false,
			rule{refetches: true, absences: true, returnsLate: true, noRebuilds: true}},
	} {
		if !all && !without.quick {
			continue
		}
		without.rule.width, without.rule.code = 1, code
		x := &purgeSearch{r: &without.rule}
		story := x.run()
		t.Logf("%s: %d moments", without.what, len(x.moments))
		if story == nil {
			t.Errorf("when %s, no row returns", without.what)
		}
		run := fmt.Sprintf("When %s:\n\n    %s\n\n", without.what, strings.Join(story, "\n    "))
		text.WriteString(run)
		if !strings.Contains(string(want), run) && !rewrite {
			t.Errorf("%s has another run than this:\n%s", file, run)
		}
	}
	if rewrite {
		if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
