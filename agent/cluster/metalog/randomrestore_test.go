package metalog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// restoreKind is what complicates a restore of all nodes, besides crashes, partitions and full disks.
type restoreKind int

const (
	_ restoreKind = iota // nothing does
	// One member never starts, so the operator has to name it as lost.
	memberIsLost
	// Nodes start before the operator has confirmed the restore on them, so the history may fork.
	confirmedLate
	restoreKinds
)

// restoreTrial is a cluster whose nodes are restored from snapshots of different times.
type restoreTrial struct {
	*bubble
	r         *rand.Rand
	kind      restoreKind
	survivors []int
	lost      []helenus.HostID
	confirmed map[int]bool
	committed []int // the numbers of the keyspaces that the cluster must keep
	accepted  bool  // the operator has given up the changes of a diverged node
}

// TestRandomRestores restores all nodes, and disturbs their recovery. The cluster must end with one history, all its
// voters and no markers, and must lose no change without the operator's consent.
func TestRandomRestores(t *testing.T) {
	for _, seed := range testenv.SeedList(uint64(testenv.Scale(int(restoreKinds)))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			count := 3 + int(seed%4)
			inBubble(t, count, seed, func(b *bubble) {
				x := &restoreTrial{
					bubble:    b,
					r:         rand.New(rand.NewPCG(seed, 1)),
					kind:      restoreKind(seed) % restoreKinds,
					survivors: all(count),
					confirmed: map[int]bool{},
				}
				x.restore()
				for keyspace := count; keyspace < count+40; keyspace++ {
					x.disturb(keyspace)
				}
				x.endFaults()
				for range 7 {
					pass(10 * time.Second)
					x.acceptDivergences()
					x.recoverByCommand()
				}
				x.check()
			})
		})
	}
}

// restore runs the cluster, and leaves each node stopped with its snapshot.
func (x *restoreTrial) restore() {
	count := len(x.nodes)
	x.start(all(count)...)
	pass(25 * time.Second)
	snapshots := make([]*vfstest.Mem, count)
	for keyspace, i := range x.r.Perm(count) {
		// Nodes with equal snapshots can commit changes together before they are confirmed.
		if x.kind != confirmedLate || x.r.IntN(3) > 0 {
			x.commit(i, createKeyspace(keyspace))
		}
		snapshots[i] = x.nodes[i].fs.Kill()
	}
	x.rollBack(snapshots)
	if x.kind == memberIsLost {
		lost := x.r.IntN(count)
		x.lost = append(x.lost, x.nodes[lost].self())
		x.survivors = slices.Delete(x.survivors, lost, lost+1)
	}
	for _, i := range x.survivors {
		l := mustOpen(x.t, x.nodes[i].fs, x.nodes[i].cfg)
		for keyspace := range count {
			if l.State().Schema.Keyspaces[fmt.Sprint("ks", keyspace)] != nil {
				x.committed = append(x.committed, keyspace)
			}
		}
		if err := l.Close(); err != nil {
			x.t.Fatal(err)
		}
	}
}

// confirm does to a stopped node what helenus-agent recover --restored does.
func (x *restoreTrial) confirm(i int) {
	if x.confirmed[i] {
		return
	}
	x.confirmed[i] = true
	l := mustOpen(x.t, x.nodes[i].fs, x.nodes[i].cfg)
	if err := errors.Join(l.Abstain(), l.NoteRollback(), l.Close()); err != nil {
		x.t.Fatal(err)
	}
}

func (x *restoreTrial) randomSurvivor() int { return x.survivors[x.r.IntN(len(x.survivors))] }

// disturb starts a random node, causes or ends a fault, or tries to create a keyspace.
func (x *restoreTrial) disturb(keyspace int) {
	x.acceptDivergences()
	i := x.randomSurvivor()
	switch n, choice := x.nodes[i], x.r.IntN(11); {
	case n.log == nil:
		if x.kind != confirmedLate || x.r.IntN(3) == 0 {
			x.confirm(i)
		}
		x.start(i)
	case choice < 2:
		n.crash(x.r)
		n.fs.SetCapacity(1 << 30)
	case choice == 2:
		x.net.set(func(from, to helenus.Endpoint) bool { return from == n.at || to == n.at })
	case choice == 3:
		n.fs.SetCapacity(1)
	case choice == 4: // the operator does not wait until all nodes are up
		x.recoverIfAdvised([]int{i}, x.lost...)
	case choice < 7:
		x.net.set(nil)
		n.fs.SetCapacity(1 << 30)
	default:
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if _, err := n.log.Commit(ctx, createKeyspace(keyspace)); err == nil {
			x.committed = append(x.committed, keyspace)
		}
	}
	pass(time.Duration(x.r.IntN(4000)) * time.Millisecond)
}

// acceptDivergences restarts the nodes that have diverged, as their errors advise.
func (x *restoreTrial) acceptDivergences() {
	for i, n := range x.nodes {
		if len(n.ended) == 0 {
			continue
		}
		n.fs.SetCapacity(1 << 30)
		x.accepted = x.acceptDivergence(i) || x.accepted
	}
}

// endFaults leaves all survivors confirmed, running and connected, with free space.
func (x *restoreTrial) endFaults() {
	x.net.set(nil)
	x.acceptDivergences()
	for _, i := range x.survivors {
		n := x.nodes[i]
		n.fs.SetCapacity(1 << 30)
		if n.log != nil && !x.confirmed[i] {
			// A node that has just diverged does so again after the restart.
			if err := n.stop(); err != nil && !errors.Is(err, ErrDiverged) {
				x.t.Fatal(err)
			}
		}
		if n.log == nil {
			x.confirm(i)
			x.start(i)
		}
	}
}

// recoverByCommand runs ctl metadata recover on a random node, if that advises it. The node may crash soon after.
func (x *restoreTrial) recoverByCommand() {
	i := x.randomSurvivor()
	x.recoverIfAdvised([]int{i}, x.lost...)

	pass(time.Duration(x.r.IntN(3000)) * time.Millisecond)
	if x.r.IntN(4) == 0 && len(x.nodes[i].ended) == 0 {
		x.nodes[i].crash(x.r)
		x.start(i)
	}
}

func (x *restoreTrial) check() {
	x.commit(x.survivors[0], createKeyspace(99))
	pass(15 * time.Second)
	s := x.equal()
	for _, keyspace := range x.committed {
		if s.Schema.Keyspaces[fmt.Sprint("ks", keyspace)] == nil && !x.accepted {
			x.t.Errorf("ks%d is lost", keyspace)
		}
	}
	if x.kind != confirmedLate && (x.accepted || len(s.Recoveries) != 1) {
		x.t.Errorf("%d recoveries; a node has diverged: %v", len(s.Recoveries), x.accepted)
	}
	if len(s.Voters) != votersOf(len(x.survivors)) {
		x.t.Errorf("%d nodes have %d voters", len(x.survivors), len(s.Voters))
	}
	for _, i := range x.survivors {
		l := x.nodes[i].log
		for _, marker := range []string{abstainName, rollbackName} {
			if _, err := l.fs.Stat(l.path(marker)); err == nil {
				x.t.Errorf("node %d still has the marker %s", i, marker)
			}
		}
		if s.RollbackEpoch == 0 || s.PrecedesRollback(l.Restored()) {
			x.t.Errorf("node %d has not seen the restore recorded, so it purges no tombstones", i)
		}
		if problem := l.Status().Problem; problem != "" {
			x.t.Errorf("node %d: %s", i, problem)
		}
	}
}
