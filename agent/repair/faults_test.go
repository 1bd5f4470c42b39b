package repair

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestManyRepairs runs repairs from any node while nodes are killed or partitioned, disks fill up and replicas change.
// No repair may hang, failed ones must leave the metadata soon, and a final repair must make all replicas equal.
// HELENUS_SEEDS=20 runs 1,000 repairs.
func TestManyRepairs(t *testing.T) {
	seeds := testenv.Seeds(1)
	var ends [2]int
	for seed := range seeds {
		run(t, 3, func(c *nodes) { c.repairUnderFaults(rand.New(rand.NewPCG(seed, 7)), &ends) })
	}
	t.Logf("%d repairs failed, %d succeeded", ends[0], ends[1])
	if ends[0] == 0 || ends[1] == 0 {
		t.Error("there should be both")
	}
}

func (c *nodes) repairUnderFaults(r *rand.Rand, ends *[2]int) {
	for n := range 50 {
		for range 10 {
			text := change(r, n)
			for i := range c.all {
				if r.IntN(3) > 0 {
					c.put(i, text)
				}
			}
		}
		at, s := r.IntN(len(c.all)), c.session()
		if r.IntN(2) == 0 {
			s.Ranges = []token.Range{{Left: token.Token{Prefix: r.Uint64()}}}
		}
		runner, ended := c.all[at], make(chan error, 1)
		go func() {
			_, err := runner.repairAndRecord(runner.ctx, s)
			ended <- err
		}()
		pause.For(c.Context(), time.Duration(r.IntN(12_000))*time.Millisecond)
		mend := c.spoil(r, r.IntN(len(c.all)))
		pause.For(c.Context(), time.Duration(r.IntN(100))*time.Second)
		mend()
		select {
		case err := <-ended:
			if err != nil {
				ends[0]++
			} else {
				ends[1]++
			}
		case <-time.After(10 * time.Minute):
			c.Fatalf("repair %d is stuck: %+v", n, c.State().Repairs)
		}
	}
	pause.For(c.Context(), 3*time.Minute)
	if left := c.State().Repairs; len(left) > 0 {
		c.Errorf("repairs stay behind: %+v", left)
	}
	if got := c.repair(0, c.session()); !got.Complete {
		c.Errorf("repair after the faults = %+v, want it complete", got)
	}
	for i, n := range c.all {
		if c.content(i) != c.content(0) {
			c.Errorf("replica %d differs", i)
		}
		n.repairs.mu.Lock()
		if n.repairs.serving+len(n.repairs.running)+len(n.repairs.runs) > 0 {
			c.Errorf("node %d still works on repairs", i)
		}
		n.repairs.mu.Unlock()
	}
}

// spoil injects a fault into a node.
func (c *nodes) spoil(r *rand.Rand, i int) (mend func()) {
	n := c.all[i]
	switch r.IntN(6) {
	case 0: // its process is killed
		n.dead.Store(true)
		disk := n.fs.Kill()
		c.net.Break(n.target.Addr.Addr())
		n.end(c)
		return func() { c.restart(i, disk) }
	case 1: // it is cut off
		cut := func(on bool) {
			n.dead.Store(on)
			for _, other := range c.all {
				if other != n {
					c.net.Stall(n.target.Addr.Addr(), other.target.Addr.Addr(), on)
					c.net.Stall(other.target.Addr.Addr(), n.target.Addr.Addr(), on)
				}
			}
		}
		cut(true)
		return func() { cut(false) }
	case 2: // its disk is full
		n.fs.SetCapacity(1)
		return func() {
			n.fs.SetCapacity(1 << 40)
			disk := n.fs.Kill() // a store that could not write does not go on
			n.dead.Store(true)
			n.end(c)
			c.restart(i, disk)
		}
	case 3: // replicas change, and change back
		return c.join()
	}
	return func() {}
}

// join starts adding a node, and then aborts the movement.
func (c *nodes) join() (abort func()) {
	newcomer := *c.State().Nodes[0]
	newcomer.HostID = helenus.HostID{0xB0}
	if c.State().Node(newcomer.HostID) == nil {
		newcomer.Broadcast = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 99}), 7000)
		newcomer.Listen = newcomer.Broadcast
		newcomer.Native = newcomer.Broadcast
		newcomer.Tokens = []token.Token{{Prefix: 1 << 62}}
		c.must(meta.Join{Node: newcomer})
	}
	began := c.must(meta.BeginMovement{Joining: []helenus.HostID{newcomer.HostID}}).Movement.Began
	return func() {
		for _, l := range c.must(meta.AbortMovement{Movement: began}).Leftovers {
			c.must(meta.Cleaned{Host: l.Host, Epoch: c.State().Epoch})
		}
		c.must(meta.Withdraw{Host: newcomer.HostID})
	}
}

func (c *nodes) must(change meta.Change) *meta.State {
	c.Helper()
	s, err := c.commit(c.Context(), change)
	if err != nil {
		c.Fatalf("%T: %v", change, err)
	}
	return s
}
