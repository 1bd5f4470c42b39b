package movement

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// salvage is a range that must be copied before an abort or a forced command ends a movement. The field from lists live
// nodes that are giving up the range, but may have the last copy of a write because other replicas are dead. The field
// to lists live replicas that keep the range. The command copies the range from every node of the first list to every
// node of the second.
type salvage struct {
	keyspace string
	arc      token.Range
	from, to []*ring.Node
	down     []*ring.Node // the other replicas that keep the range
	// quorum reports that writes at QUORUM are at stake, so that all live replicas need them. Otherwise one is enough.
	quorum bool
}

// salvages lists the ranges to copy before the movement in progress ends. abort selects whether it is aborted or
// finished.
func salvages(s *meta.State, abort bool, alive nodeSet) (out []salvage) {
	dead := nodeSet(func(id helenus.HostID) bool { return !alive(id) })
	for _, ks := range s.Schema.Sorted() {
		// Placement returns the replicas that serve reads. Those are the new replicas in the phase Switched, and the
		// old ones otherwise.
		from := s.Placement(ks.Name)
		to := from.OtherRing()
		if to == nil || !hasTables(ks) {
			continue
		}
		if abort != (s.Movement.Phase == meta.Switched) {
			from, to = to, from
		}

		for _, h := range ring.Handovers(from, to) {
			x := salvage{
				keyspace: ks.Name,
				arc:      h.Range,
				from:     dead.missing(h.Leaving()),
				to:       dead.missing(h.To),
				down:     alive.missing(h.To),
				quorum:   dropsLastCopy(&h, alive),
			}
			if x.quorum {
				out = append(out, x)
			} else if len(x.from) > 0 && len(x.to) > 0 && len(x.to) < len(h.To) {
				// Writes at QUORUM are safe here, but a write at ONE may be only on a dead replica and on the nodes
				// that give up the range. Without a copy to one live replica, it would be lost with the dead one.
				near := slices.IndexFunc(x.to, func(n *ring.Node) bool { return n.Datacenter == x.from[0].Datacenter })
				x.to = x.to[max(0, near):][:1]
				out = append(out, x)
			}
		}
	}
	return out
}

// quorumSalvages is like salvages, but lists only the ranges in which writes at QUORUM are at stake.
func quorumSalvages(s *meta.State, abort bool, alive nodeSet) []salvage {
	return slices.DeleteFunc(salvages(s, abort, alive), func(x salvage) bool { return !x.quorum })
}

// abortIsWorse compares aborting a movement with finishing it. The result is positive if aborting is worse, negative if
// it is better, and zero if there is no difference. The outcome in which fewer ranges lose their last live replica is
// better. If those numbers are equal, the one that needs fewer salvage copies is better. The movement must not have
// been aborted yet.
func abortIsWorse(s *meta.State, alive nodeSet) int {
	abort, finish := quorumSalvages(s, true, alive), quorumSalvages(s, false, alive)
	return cmp.Or(withoutReplica(abort)-withoutReplica(finish), len(abort)-len(finish))
}

func withoutReplica(list []salvage) (n int) {
	for _, x := range list {
		if len(x.to) == 0 {
			n++
		}
	}
	return n
}

// salvageAll copies what aborting or finishing the movement in s could otherwise lose, given the nodes that respond
// right now. It stops with the error of check, which gets those nodes first.
func (m *Mover) salvageAll(ctx context.Context, s *meta.State, abort bool, check func(present nodeSet) error) error {
	// A node may die while others stream, so repeat until no further node is found missing.
	missing := map[helenus.HostID]bool{}
	present := func(id helenus.HostID) bool { return !missing[id] }
	for covered := -1; ; covered = len(missing) {
		if err := m.findMissing(ctx, s, missing); err != nil || len(missing) == covered {
			return err
		}
		if err := check(present); err != nil {
			return err
		}
		// A node that gossip reports as up is still a source, so that the command fails if it has the last copy.
		list := append(salvages(s, abort, m.opts.Members.Alive), salvages(s, abort, present)...)
		if err := m.salvage(ctx, s, list); err != nil || len(list) == 0 {
			return err
		}
	}
}

// findMissing adds to missing the nodes that are down, or that do not respond although gossip reports them as up.
// Gossip needs about ten seconds to notice a death, and an operator's reaction to it is often faster.
func (m *Mover) findMissing(ctx context.Context, s *meta.State, missing map[helenus.HostID]bool) error {
	var up []*meta.Node
	for _, n := range s.Nodes {
		if !m.opts.Members.Alive(n.HostID) {
			missing[n.HostID] = true
		} else if n.HostID != m.opts.Self {
			up = append(up, n)
		}
	}
	silent, err := m.opts.Members.Unresponsive(ctx, up)
	for _, id := range silent {
		missing[id] = true
	}
	return err
}

// salvage copies the listed ranges. It makes one transfer for each combination of table, source and receiver.
func (m *Mover) salvage(ctx context.Context, s *meta.State, list []salvage) error {
	type route struct {
		keyspace string
		from, to helenus.HostID
	}
	var routes []route
	ranges := map[route][]token.Range{}
	for _, x := range list {
		for _, from := range x.from {
			for _, to := range x.to {
				r := route{x.keyspace, from.HostID, to.HostID}
				if ranges[r] == nil {
					routes = append(routes, r)
				}
				ranges[r] = append(ranges[r], x.arc)
			}
		}
	}

	for _, r := range routes {
		from := s.Node(r.from).Broadcast.Addr()
		to := s.Node(r.to).Broadcast.Addr()
		arcs := token.Normalize(ranges[r])
		m.opts.Log.Info("copying data that may have no other live replica", "keyspace", r.keyspace, "from", from,
			"to", to)

		tables := s.Schema.Keyspaces[r.keyspace].SortedTables()
		err := job.Tables{Metadata: m.opts.Metadata}.Each(ctx, tables, func(t *schema.Table) error {
			intact := m.withoutMissing(ctx, s, origin{t.ID, r.from}, arcs)
			if len(intact) == 0 {
				return nil
			}
			if err := m.copier.CopyBetween(ctx, s, r.from, r.to, t.ID, intact); err != nil {
				return fmt.Errorf("node %s may have the last copy of writes to %s, which could not be "+
					"copied to %s: %w. Repeat the command. It discards those writes once %[1]s is stopped and "+
					"ctl status shows it as down", from,
					t.QualifiedName(), to, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutMissing returns the normalized ranges without the parts in which a source misses data. The source refuses to
// send these parts, and cannot heal before the movement has ended.
func (m *Mover) withoutMissing(ctx context.Context, s *meta.State, from origin, ranges []token.Range) []token.Range {
	damaged := map[origin]damage{from: {}}
	m.locateDamage(ctx, s, damaged)
	if skipped := token.Intersection(ranges, damaged[from].missing); len(skipped) > 0 {
		m.opts.Log.Warn("not copying ranges in which the source has lost data",
			"table", s.Schema.Table(from.table).QualifiedName(), "from", s.Node(from.from).Broadcast.Addr(),
			"ranges", len(skipped))
	}
	return token.Subtract(ranges, damaged[from].missing)
}

// secondCopyShare is the fraction of its free space that a node spends on streaming data that it mostly has already.
const secondCopyShare = 4

// compareIfShortOfSpace stores only what this node lacks of a source's data, if streaming all of it would take too much
// space. It returns the ranges that remain to be streamed.
//
// Streaming is preferred because a comparison reads all of this node's data in the ranges, however little the source
// has received.
func (m *Mover) compareIfShortOfSpace(
	ctx context.Context, s *meta.State, source wire.Target, t *schema.Table, ranges []token.Range,
) (left []token.Range, err error) {
	self := wire.Target{ID: m.opts.Self, Addr: s.Node(m.opts.Self).Broadcast}
	if wasteful, err := m.isStreamWasteful(ctx, s, self, source, t.ID, ranges); !wasteful {
		return ranges, err
	}
	// This node refuses the comparison where it has lost data.
	own := origin{t.ID, self.ID}
	damaged := map[origin]damage{own: {}}
	m.locateDamage(ctx, s, damaged)
	intact := token.Subtract(token.Subtract(ranges, damaged[own].missing), damaged[own].stale)
	if len(intact) == 0 {
		return ranges, nil
	}
	// A row may be deleted after it was read, and its tombstone must still exist when the row is stored.
	if hold := m.opts.Store.HoldPurging(t.ID); hold != nil {
		defer hold.Release()
	}
	o := copyParams{epoch: s.Epoch, planned: s.Epoch}
	all := &step{comparisons: []comparison{{sources: []wire.Target{self, source}, ranges: intact, hasDonor: true}}}
	err = job.Tables{Metadata: m.opts.Metadata}.One(ctx, t.ID, func() error {
		return m.compare(ctx, o, &batch{table: t, from: &ring.Node{HostID: self.ID}}, all)
	})
	return token.Subtract(ranges, intact), err
}

// isStreamWasteful reports whether a source's data in some ranges would take much of this node's free space, although
// this node has at least half as much there already.
func (m *Mover) isStreamWasteful(
	ctx context.Context, s *meta.State, self, source wire.Target, table schema.TableID, ranges []token.Range,
) (bool, error) {
	free, reserve, err := m.opts.Store.Space()
	if err != nil {
		return false, err
	}
	theirs, err := m.bytesIn(ctx, s, source, table, ranges)
	if err != nil || theirs <= max(0, free-reserve)/secondCopyShare {
		return false, err
	}
	ours, err := m.bytesIn(ctx, s, self, table, ranges)
	if err != nil {
		return false, err
	}
	return ours >= theirs/2, nil
}

// bytesIn returns about how many bytes of a table a node has in some ranges.
func (m *Mover) bytesIn(
	ctx context.Context, s *meta.State, node wire.Target, table schema.TableID, ranges []token.Range,
) (bytes int64, err error) {
	sizes, err := m.copier.SourceSizes(ctx, node, s.Epoch, table, ranges)
	for _, size := range sizes {
		bytes += size
	}
	return bytes, err
}
