package durability

import (
	"slices"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/vfs/vfstest"
)

// staleDisks is the part of a disaster in which a node is cloned or rolled back instead of lost.
type staleDisks struct {
	snapshots map[*sim.Node]*vfstest.Mem // from before the operation
	processes []*sim.Node                // the nodes started from the affected member's directories
	survivors int                        // how many of them may still run at the end
	// staleProcessRan is set if a process has started on a copy, instead of being refused at once.
	staleProcessRan bool
}

func (d *disaster) takeSnapshots() {
	d.snapshots = map[*sim.Node]*vfstest.Mem{}
	for _, n := range d.veterans {
		d.snapshots[n] = n.Disk().Kill()
	}
}

// copyInstead replaces the loss of one node by a rollback or a clone, with probability 2/3, and returns the remaining
// faults. The cluster must cope with that at least as well as with the loss.
func (d *disaster) copyInstead(nodes []*sim.Node, faults []sim.Fault) []sim.Fault {
	rnd := d.Rand()
	i := slices.IndexFunc(faults, func(f sim.Fault) bool {
		return f.Kind == sim.LoseNode && d.snapshots[nodes[f.A]] != nil && !nodes[f.A].Lost()
	})
	if i < 0 || rnd.IntN(3) == 0 {
		return faults
	}
	n := nodes[faults[i].A]
	n.MayBeStale, d.processes = true, []*sim.Node{n}
	if rnd.IntN(2) == 0 {
		d.Note("%s is rolled back", n.Name())
		d.RestoreDisk(n, d.snapshots[n])
	} else {
		d.Note("%s is cloned", n.Name())
		if rnd.IntN(3) > 0 {
			d.Kill(n)
		}
		clone := d.Clone(n)
		clone.MayBeStale = true
		d.processes = append(d.processes, clone)
		d.survivors = 1
		d.Nodes = append(slices.Clone(d.Nodes), clone)
		d.Restart(clone)
	}
	d.At(time.Duration(rnd.Int64N(int64(10*time.Second))), "start of a stale disk", func() { d.Restart(n) })
	return slices.Delete(faults, i, i+1)
}

// discardStale checks, some time after the last fault, that no stale process runs. It then wipes the
// disks of those that have exited or did not start.
func (d *disaster) discardStale() {
	running := 0
	for _, n := range d.processes {
		d.staleProcessRan = d.staleProcessRan || n.Agent() != nil
		if n.Up() && !n.Exited() {
			running++
			continue
		}
		n.Lose()
		d.Nodes = slices.DeleteFunc(slices.Clone(d.Nodes), func(x *sim.Node) bool { return x == n })
	}
	if running > d.survivors {
		d.Errorf("%d processes run on copies of the directories of %s, want at most %d", running, d.processes[0].Name(),
			d.survivors)
	}
}
