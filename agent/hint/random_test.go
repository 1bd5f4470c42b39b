package hint

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// targetFault is a reason why a node takes no hints.
type targetFault uint8

const (
	noFault targetFault = iota
	isDown
	isUnreachable // it counts as up
	rejectsHints
	isBehind // it applies no metadata, as on a full disk
	targetFaults
)

// faultyTarget is the replica and the metadata of a node that receives hints.
type faultyTarget struct {
	*lateWrites
	node int
}

func (f faultyTarget) State() *meta.State {
	if f.fault(f.node) == isBehind {
		return f.first
	}
	return f.s.State()
}

// ApplyHint decides as a replica does.
func (f faultyTarget) ApplyHint(w *replica.LocalWrite) {
	defer w.Owner.WriteDone(w)
	state := f.s.State()
	switch {
	case f.fault(f.node) == rejectsHints:
		w.Err = errors.New("the disk is full")
		return
	case w.Epoch < state.WritersEpoch:
		w.Err = replica.Failed(replica.ReasonOutdated, "the replicas have changed")
		return
	}
	var wanted []byte
	wanted, _, w.Err = replica.FilterLateWrite(state, w.Mutation, w.Began)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, update := range updates(wanted) {
		_, key, _ := row.PeekUpdate(update)
		if state.Placement("ks").Replicates(hostID(f.node), state.Partitioner.Token(key)) {
			delete(f.unapplied, f.s.describe(row.AppendMutation(nil, update)))
		}
	}
}

// lateWrites is a cluster in which node 0 holds the only copies of some writes.
type lateWrites struct {
	s       *story
	rng     *rand.Rand
	first   *meta.State
	planned *meta.State // by which the next hints are addressed; it lags if a movement has just ended
	keys    int

	mu        sync.Mutex // guards what follows
	faults    [lateNodes]targetFault
	unapplied map[string]bool
}

const lateNodes = 5

func newLateWrites(t *testing.T, seed uint64) *lateWrites {
	s := &story{t: t}
	c := &lateWrites{s: s, rng: rand.New(rand.NewPCG(seed, 1)), unapplied: map[string]bool{}}
	s.adjust = func(opts *Options) {
		target := faultyTarget{c, nodeOf(opts.Self)}
		opts.Replica = target
		opts.States = target
	}
	s.cluster(lateNodes, "")
	s.spares.Store(true)
	c.first = s.State()
	s.apply(ddl.AlterKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "2"}}}})
	if s.State().Movement == nil {
		s.apply(meta.BeginReplication{})
	}
	c.endMovement()
	for node := range s.all {
		c.beginMovement(node)
		c.endMovement()
	}
	c.planned = s.State()
	return c
}

func nodeOf(id helenus.HostID) int { return int(id[15]) - 1 }

func (c *lateWrites) fault(node int) targetFault {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.faults[node]
}

func (c *lateWrites) setFault(node int, f targetFault) {
	c.mu.Lock()
	c.faults[node] = f
	c.mu.Unlock()
	c.s.mu.Lock()
	c.s.dead[hostID(node)] = f == isDown
	c.s.mu.Unlock()
	addr := c.s.all[node].target.Addr.Addr()
	c.s.net.Stall(c.s.all[0].target.Addr.Addr(), addr, f == isUnreachable)
	c.s.net.Break(addr)
}

func (c *lateWrites) beginMovement(node int) {
	tokens := []token.Token{token.FromInt64(int64(c.rng.Uint64()))}
	c.s.apply(meta.BeginMovement{Moving: []meta.Relocation{{Host: hostID(node), Tokens: tokens}}})
}

func (c *lateWrites) endMovement() {
	s := c.s
	for m := s.State().Movement; m != nil && m.Phase == meta.Copying; m = s.State().Movement {
		s.apply(meta.Copied{Movement: m.Began, Host: m.Waits[0]})
	}
	if s.State().Movement != nil {
		s.apply(meta.EndMovement{Movement: s.State().ReadersEpoch})
	}
	for node := range s.all {
		s.apply(meta.Cleaned{Host: hostID(node), Epoch: s.State().Epoch})
	}
}

// write stores each of some writes as a hint for one of its replicas.
func (c *lateWrites) write() {
	for range 8 {
		c.keys++
		mutation := c.s.mutation(c.keys, "t")
		at := c.planned.Partitioner.Token([]byte{0, 0, byte(c.keys >> 8), byte(c.keys)})
		to := c.planned.Placement("ks").Replicas(at)[c.rng.IntN(2)]
		c.mu.Lock()
		c.unapplied[c.s.describe(mutation)] = c.s.all[0].hints.Store(to.HostID, c.planned, mutation,
			c.planned.WriteStartAt(c.s.now().UnixMilli()))
		c.mu.Unlock()
	}
}

// repair repairs the ranges that are not moving and whose replicas have no fault. It reports whether that was lowered.
func (c *lateWrites) repair() (isLowered bool) {
	return c.repairWithout(func(n *ring.Node) bool { return c.fault(nodeOf(n.HostID)) != noFault }, func() {})
}

// repairWithout is repair for the ranges that have no excluded replica. It calls meanwhile in the middle of the repair.
func (c *lateWrites) repairWithout(isExcluded func(*ring.Node) bool, meanwhile func()) (isLowered bool) {
	state := c.s.State()
	table := state.Schema.Find("ks", "t")
	r := meta.Repair{ID: meta.RepairID{1}, Host: hostID(0), Tables: []schema.TableID{table.ID},
		Before: c.s.now().Unix() - 10, AllReplicas: true}
	for _, arc := range state.Placement("ks").Ranges() {
		if !slices.ContainsFunc(arc.Replicas, isExcluded) &&
			state.CheckNotMoving(table, []token.Range{arc.Range}) == nil {
			r.Ranges = append(r.Ranges, arc.Range)
		}
	}
	if len(r.Ranges) == 0 {
		return false
	}
	c.s.apply(meta.BeginRepair{Repair: r})
	time.Sleep(2 * time.Second)
	meanwhile()
	time.Sleep(10 * time.Second)
	synctest.Wait()
	if c.s.State().Repair(r.ID) == nil {
		return false // a movement has canceled it
	}
	isLowered = c.s.State().Repair(r.ID).LoweredBy > 0
	c.s.apply(meta.EndRepair{ID: r.ID, Success: true})
	c.planned = c.s.State()
	return isLowered
}

// move begins a movement unless one is running, and mostly ends it.
func (c *lateWrites) move() {
	if c.s.State().Movement == nil {
		c.beginMovement(c.rng.IntN(lateNodes))
	}
	if c.rng.IntN(3) > 0 {
		c.endMovement()
	}
}

// repairWhileMoving repairs few ranges, so that a movement often does not cancel the repair.
func (c *lateWrites) repairWhileMoving() {
	c.repairWithout(func(*ring.Node) bool { return c.rng.IntN(2) == 0 }, c.move)
}

func (c *lateWrites) step() {
	switch c.rng.IntN(12) {
	case 0, 1:
		c.write()
	case 2, 3:
		c.setFault(1+c.rng.IntN(lateNodes-1), targetFault(c.rng.IntN(int(targetFaults))))
	case 4, 5, 6:
		c.move()
	case 7, 8:
		c.repair()
	case 9, 10:
		c.repairWhileMoving()
	default:
		c.s.all[0].end()
		c.s.all[0].start()
	}
	time.Sleep(time.Duration(c.rng.IntN(4)) * 3 * time.Second)
	synctest.Wait()
}

// TestRandomMovementsAndRepairs checks both sides of the rule for lowering repairs, while targets take no hints for any
// reason. Every hint must reach a replica in the end, and must not hold back ranges whose replicas have no fault.
func TestRandomMovementsAndRepairs(t *testing.T) {
	seeds := uint64(100)
	if testing.Short() {
		seeds = 14
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newLateWrites(t, seed)
				defer c.s.end()
				for range 30 {
					c.step()
				}
				c.endMovement()
				time.Sleep(3 * time.Minute)
				if c.repair() {
					t.Errorf("a repair of other ranges is lowered; the faults are %v", c.faults)
				}
				for node := range lateNodes {
					c.setFault(node, noFault)
				}
				time.Sleep(time.Minute)
				c.mu.Lock()
				defer c.mu.Unlock()
				if len(c.unapplied) > 0 {
					t.Errorf("no replica has applied %v", c.unapplied)
				}
			})
		})
	}
}
