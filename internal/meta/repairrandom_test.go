package meta

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// A replica serves a repair for as long as the metadata lists it, whatever has moved since the repair began. The model
// in agent/replica shows that this is safe if every change of a key's replicas aborts the key's repair. This test
// checks that premise on random histories of the ring, and also that no other movement aborts a repair.

// The tokens of nodes and the bounds of repairs are the multiples of probeStep up to probeCount steps. Those tokens and
// one more therefore stand for all tokens.
const probeStep, probeCount = 10, 40

// probe is a token of a table.
type probe struct {
	table schema.TableID
	at    token.Token
}

// expectedRepair is a repair that must be running.
type expectedRepair struct {
	id       RepairID
	host     helenus.HostID
	began    Epoch
	before   int64
	replicas map[probe]string // when it began
	claimed  []probe
}

// repairHistory is a State, and what is expected of its repairs.
type repairHistory struct {
	t        *testing.T
	rnd      *rand.Rand
	state    *State
	running  []*expectedRepair
	times    map[probe]int64
	begun    int64
	lastNode byte
	// outlasted counts the repairs that have succeeded after other ranges had moved, and aborted those that could not.
	outlasted, aborted int
}

func TestRandomRepairsAndMovements(t *testing.T) {
	outlasted, aborted := 0, 0
	for _, seed := range testenv.ShortSeedList(10, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newRepairHistory(t, seed)
			for range 200 {
				h.step()
				h.check()
			}
			outlasted += h.outlasted
			aborted += h.aborted
		})
	}
	t.Logf("%d repairs have outlasted a movement, and %d were aborted", outlasted, aborted)
	if outlasted == 0 || aborted == 0 {
		t.Error("there should be both")
	}
}

func newRepairHistory(t *testing.T, seed uint64) *repairHistory {
	s := must(t, threeNodes(t, "2"), ddl.DropKeyspace{Name: "ks"}) // nodes can register only while there is no table
	for _, n := range []Node{member(4, 50, 250), member(5, 150), member(6, 350)} {
		s = must(t, s, Register{n})
	}
	for i, name := range []string{"ks", "other"} {
		s = must(t, s, ddl.CreateKeyspace{Name: name, Properties: replication(fmt.Sprint(2 + i))})
		s = must(t, s, ddl.CreateTable{Keyspace: name, Name: "t", ID: schema.TableID{byte(3 + i)}, KeyClauses: 1,
			PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	}
	return &repairHistory{t: t, rnd: rand.New(rand.NewPCG(seed, 5)), state: s, times: map[probe]int64{}, lastNode: 6}
}

func probesOf(tables []schema.TableID, in token.Range) (out []probe) {
	for _, table := range tables {
		for i := range int64(probeCount + 1) {
			if at := token.FromInt64((i + 1) * probeStep); in.Contains(at) {
				out = append(out, probe{table, at})
			}
		}
	}
	return out
}

// replicasOf describes the replicas of some probes, or has "" for those whose replicas are changing. It builds the
// rings again, because the placements that a State shares with its predecessor are under test too.
func (h *repairHistory) replicasOf(probes []probe) map[probe]string {
	describe := func(p *ring.Placement, at token.Token) string {
		var hosts []byte
		for _, n := range p.Replicas(at) {
			hosts = append(hosts, n.HostID[0])
		}
		slices.Sort(hosts)
		return fmt.Sprint(hosts, p.Strategy.Factor())
	}
	s := h.state
	before, after := s.rings()
	placements := map[schema.TableID][2]*ring.Placement{}
	out := map[probe]string{}
	for _, p := range probes {
		if _, known := placements[p.table]; !known {
			ks := s.Schema.Keyspaces[s.Schema.Table(p.table).Keyspace]
			placements[p.table] = [2]*ring.Placement{
				placementOf(s.replicationBefore(ks), before), placementOf(s.replicationOf(ks), after),
			}
		}
		out[p] = describe(placements[p.table][0], p.at)
		if describe(placements[p.table][1], p.at) != out[p] {
			out[p] = ""
		}
	}
	return out
}

func (h *repairHistory) randomToken() int64 { return probeStep * (1 + h.rnd.Int64N(probeCount)) }

// randomRange returns a short range, which may wrap around the ring.
func (h *repairHistory) randomRange() token.Range {
	left := h.randomToken()
	return arc(left, (left+probeStep*h.rnd.Int64N(8))%(probeStep*probeCount)+probeStep)
}

func (h *repairHistory) randomHost() helenus.HostID {
	return h.state.Nodes[h.rnd.IntN(len(h.state.Nodes))].HostID
}

// try applies a change, and reports whether it was accepted.
func (h *repairHistory) try(c Change) bool {
	next, err := Apply(h.state, c)
	if err == nil {
		h.state = next
	}
	return err == nil
}

func (h *repairHistory) step() {
	switch n := h.rnd.IntN(10); {
	case n < 2:
		h.beginRepair()
	case n < 3 && len(h.running) > 0:
		h.endRepair(h.rnd.IntN(len(h.running)))
	case n < 4:
		h.changeMembers()
	case h.state.Movement != nil:
		h.advanceMovement()
	default:
		h.beginMovement()
	}
}

func (h *repairHistory) beginRepair() {
	h.begun++
	tables := [][]schema.TableID{{{3}}, {{4}}, {{3}, {4}}}[h.rnd.IntN(3)]
	in := h.randomRange()
	r := &expectedRepair{id: RepairID{byte(h.begun)}, host: h.randomHost(), began: h.state.Epoch + 1,
		before: 1000 + h.begun, claimed: probesOf(tables, in)}
	r.replicas = h.replicasOf(r.claimed)
	isBlocked := slices.ContainsFunc(r.claimed, func(p probe) bool {
		return r.replicas[p] == "" ||
			slices.ContainsFunc(h.running, func(other *expectedRepair) bool { return other.replicas[p] != "" })
	})
	hasBegun := h.try(BeginRepair{Repair{ID: r.id, Host: r.host, Tables: tables, Ranges: []token.Range{in},
		Before: r.before, AllReplicas: true}})
	if hasBegun == isBlocked {
		h.t.Fatalf("epoch %d: a repair of %v begins: %t", h.state.Epoch, r.replicas, hasBegun)
	}
	if hasBegun {
		h.running = append(h.running, r)
	}
}

// endRepair has a repair succeed, sometimes after it has stopped early.
func (h *repairHistory) endRepair(i int) {
	r := h.running[i]
	h.running = slices.Delete(h.running, i, i+1)
	if h.rnd.IntN(2) == 0 {
		unfinished := h.randomRange()
		h.state = must(h.t, h.state, ShortenRepair{r.id, []token.Range{unfinished}})
		r.claimed = slices.DeleteFunc(r.claimed, func(p probe) bool { return unfinished.Contains(p.at) })
	}
	h.state = must(h.t, h.state, EndRepair{r.id, true})
	for _, p := range r.claimed {
		h.times[p] = max(h.times[p], r.before)
	}
	if h.state.WritersEpoch > r.began {
		h.outlasted++
	}
}

// changeMembers prepares a later movement.
func (h *repairHistory) changeMembers() {
	h.lastNode++
	switch h.rnd.IntN(4) {
	case 0:
		h.try(Join{Node: member(h.lastNode, h.randomToken())})
	case 1:
		h.try(Join{Node: member(h.lastNode), Replaces: h.randomHost()})
	case 2:
		h.try(Withdraw{h.randomHost()})
	case 3:
		h.try(ddl.AlterKeyspace{Name: []string{"ks", "other"}[h.rnd.IntN(2)],
			Properties: replication(fmt.Sprint(1 + h.rnd.IntN(3)))})
	}
}

// waitingHost returns a node that waits to join, or the zero value.
func (h *repairHistory) waitingHost() helenus.HostID {
	for _, i := range h.rnd.Perm(len(h.state.Nodes)) {
		if id := h.state.Nodes[i].HostID; h.state.WaitsToJoin(id) {
			h.try(ResumeJoins{[]helenus.HostID{id}})
			return id
		}
	}
	return helenus.HostID{}
}

func (h *repairHistory) beginMovement() {
	for _, l := range h.state.Leftovers {
		h.try(Cleaned{l.Host, h.state.Epoch})
	}
	switch h.rnd.IntN(5) {
	case 0, 1:
		if id := h.waitingHost(); id != (helenus.HostID{}) {
			h.try(BeginMovement{Joining: []helenus.HostID{id}})
		}
	case 2:
		h.try(BeginMovement{Moving: []Relocation{{h.randomHost(), []token.Token{token.FromInt64(h.randomToken())}}}})
	case 3:
		if len(h.state.Nodes) > 5 {
			h.try(Decommission(h.randomHost(), false))
		}
	case 4:
		h.try(BeginReplication{})
	}
}

func (h *repairHistory) advanceMovement() {
	m := h.state.Movement
	switch n := h.rnd.IntN(12); {
	case n == 0:
		h.try(AbortMovement{Movement: m.Began})
	case n == 1 && len(h.state.Nodes) > 5:
		dead := []helenus.HostID{h.randomHost()}
		h.try(AcceptLoss{Movement: m.Began, Hosts: dead, Leaving: dead})
	case n < 5:
		if id := h.waitingHost(); id != (helenus.HostID{}) {
			h.try(AdmitReplacement{m.CopyEpoch(), id})
		}
	case len(m.Waits) > 0:
		for _, id := range m.Waits {
			h.try(Copied{m.CopyEpoch(), id})
		}
	default:
		h.try(EndMovement{h.state.ReadersEpoch})
	}
}

// check compares the running repairs and the repair times with those that are expected.
func (h *repairHistory) check() {
	s := h.state
	all := probesOf([]schema.TableID{{3}, {4}}, token.Whole())
	replicas := h.replicasOf(all)
	h.running = slices.DeleteFunc(h.running, func(r *expectedRepair) bool {
		isAborted := s.Node(r.host) == nil
		for p, was := range r.replicas {
			isAborted = isAborted || replicas[p] != was
		}
		if s.ServesRepair(r.id, r.began) == isAborted {
			h.t.Fatalf("epoch %d: the repair of epoch %d should be aborted: %t", s.Epoch, r.began, isAborted)
		}
		if isAborted {
			h.aborted++
			h.try(RepairSteps{Ended: []EndRepair{{r.id, true}}}) // its session has not heard of that
		}
		return isAborted
	})
	for _, p := range all {
		if got := h.state.RepairedAt(p.table, p.at); got != h.times[p] {
			h.t.Fatalf("epoch %d: the repair time of %v is %d, want %d", s.Epoch, p, got, h.times[p])
		}
	}
}
