package balance

import "slices"

// Extent is some SSTables of one node: the tokens of their first and last partition, and their size.
type Extent struct {
	First, Last Position
	Bytes       uint64
}

// HasSpaceToDefer reports whether a Helenus node has enough free space to put off its cleanup.
func HasSpaceToDefer(freeBytes, storedBytes float64) bool { return freeBytes >= storedBytes/4 }

// Leftovers follows the steps of a plan. It knows which ranges each node has lost and not cleaned up, and estimates
// what a cleanup rewrites: the remaining data of each SSTable that overlaps one of them. Only a sampled ring has that
// estimate.
type Leftovers struct {
	model *Model
	goal  *Goal
	lost  [][]RangeChange // per node
	files [][]file        // per node
}

// file is an Extent of one Placement.
type file struct {
	RangeChange
	bytes float64
}

// NewLeftovers starts at the ring before the plan. If a Load has no Files, all its SSTables span the ring.
func NewLeftovers(r *Replay, g *Goal) *Leftovers {
	nodes := r.model.Ring.Nodes
	l := &Leftovers{model: r.model, goal: g, lost: make([][]RangeChange, len(nodes)), files: make([][]file, len(nodes))}
	for _, p := range r.places {
		if p.Load == nil {
			continue
		}
		stored := make([]Bytes, len(nodes))
		r.fill(stored, p)
		for v := range nodes {
			if p.Load.Files == nil {
				l.files[v] = append(l.files[v], file{RangeChange{Place: p}, stored[v].Float()})
			}
			for _, e := range p.Load.Files[nodes[v].HostID] {
				span := RangeChange{Place: p, Left: e.First.Sub(At(1)), Right: e.Last}
				l.files[v] = append(l.files[v], file{span, float64(e.Bytes)})
			}
		}
	}
	return l
}

// Has reports whether a node needs a cleanup.
func (l *Leftovers) Has(node int32) bool { return len(l.lost[node]) > 0 }

// Step follows an action that r has not applied yet, and returns the bytes that the cleanups before and after it
// rewrite.
func (l *Leftovers) Step(r *Replay, a Action) (rewritten float64) {
	r.Try(a, func(c RangeChange) {
		for _, v := range c.After {
			if l.blocks(v, c) {
				rewritten += l.clean(v)
			}
		}
	})
	r.Try(a, l.record)
	if a.Kind == LeaveNode {
		l.lost[a.Node] = nil
	}
	for v := range int32(len(l.lost)) {
		if l.Has(v) && !l.defers(r, v) {
			rewritten += l.clean(v)
		}
	}
	return rewritten
}

// Pending returns the bytes that the cleanup of all nodes would rewrite now.
func (l *Leftovers) Pending() (sum float64) {
	for v := range int32(len(l.lost)) {
		_, kept := l.affected(v)
		sum += kept
	}
	return sum
}

// Depth returns the most bytes that a node has in SSTables that span the same token. That is about what it rewrites
// after it has lost a narrow range.
func (l *Leftovers) Depth(node int) (most float64) {
	for _, at := range l.files[node] {
		sum := 0.0
		for _, f := range l.files[node] {
			if f.contains(at.Right, l.model.Size) {
				sum += f.bytes
			}
		}
		most = max(most, sum)
	}
	return most
}

// defers reports whether a node puts off its cleanup until the end of the plan, or until that blocks a step.
func (l *Leftovers) defers(r *Replay, node int32) bool {
	free := l.model.Ring.Nodes[node].DiskFree
	if l.model.Ring.CleansBeforeReceiving && l.model.Ring.Sampled() && free != nil {
		if bytes, _ := free.Float64(); !HasSpaceToDefer(bytes, r.Stored[node].Float()) {
			return false
		}
	}
	return l.goal.Cleanup == CleanupDeferred
}

// blocks reports whether a new replica of c must clean up before it receives the range.
func (l *Leftovers) blocks(node int32, c RangeChange) bool {
	receives := l.Has(node) && !slices.Contains(c.Before, node)
	return receives && (l.model.Ring.CleansBeforeReceiving || l.overlaps(node, c))
}

// overlaps reports whether a node has leftovers in a range.
func (l *Leftovers) overlaps(node int32, c RangeChange) bool {
	return slices.ContainsFunc(l.lost[node], func(old RangeChange) bool {
		return old.Place == c.Place && (old.contains(c.Right, l.model.Size) || c.contains(old.Right, l.model.Size))
	})
}

// contains reports whether p is in (Left, Right], which is the whole ring if they are equal.
func (c *RangeChange) contains(p, size Position) bool {
	d := Distance(c.Left, p, size)
	return c.Left == c.Right || (!d.IsZero() && !Distance(c.Left, c.Right, size).Less(d))
}

// record notes that the replicas of a range change.
func (l *Leftovers) record(c RangeChange) {
	span := RangeChange{Place: c.Place, Left: c.Left, Right: c.Right}
	for _, v := range c.Before {
		if !slices.Contains(c.After, v) {
			l.lost[v] = append(l.lost[v], span)
		}
	}
	for _, v := range c.After {
		if c.Place.Load != nil && !slices.Contains(c.Before, v) {
			l.files[v] = append(l.files[v], file{span, c.Place.Between(c.Left, c.Right).Float()})
		}
	}
}

// affected returns the size of a node's SSTables that have leftovers, and how much of that a cleanup keeps.
func (l *Leftovers) affected(node int32) (bytes, kept float64) {
	for _, f := range l.files[node] {
		if l.overlaps(node, f.RangeChange) {
			bytes += f.bytes
		}
	}
	kept = bytes
	for _, c := range l.lost[node] {
		kept -= c.Place.Between(c.Left, c.Right).Float()
	}
	return bytes, max(0, kept)
}

// clean cleans up a node, and returns the bytes that it rewrites.
func (l *Leftovers) clean(node int32) float64 {
	bytes, kept := l.affected(node)
	for i := range l.files[node] {
		if f := &l.files[node][i]; l.overlaps(node, f.RangeChange) {
			f.bytes *= Ratio(kept, bytes)
		}
	}
	l.lost[node] = nil
	return kept
}
