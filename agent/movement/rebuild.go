package movement

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/movement/stream"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Rebuild selects the data that a node copies again, and its sources.
type Rebuild struct {
	Keyspace string        // empty means all
	Ranges   []token.Range // nil means all that the node replicates
	From     func(*ring.Node) bool
	// Job identifies the rebuild, so that it can resume after a restart. If empty, no progress is saved.
	Job string
	// Notify, if not nil, receives notices for the operator.
	Notify func(string)
}

func (r Rebuild) includes(keyspace string) bool { return r.Keyspace == "" || r.Keyspace == keyspace }

const (
	// blockedTime is how long a rebuild waits for altered keyspaces whose movement is blocked.
	blockedTime = 30 * time.Second
	// stalledRoundsMax is the number of consecutive rounds without progress after which a rebuild fails.
	stalledRoundsMax = 5
)

// Rebuild copies this node's data again from other replicas. It first waits for pending replication changes, and skips
// the keyspaces that these changes have just streamed to this node. If the replicas change during the rebuild, it
// starts over, because data in flight could come from a node that is no longer a replica and resurrect deleted rows.
func (m *Mover) Rebuild(ctx context.Context, r Rebuild) error {
	streamed, err := m.settle(ctx, r.Keyspace)
	if err != nil {
		return err
	}
	if err := m.missed(r, streamed); err != nil {
		return err
	}

	for {
		changed, err := m.rebuild(ctx, r, streamed)
		if err != nil || !changed {
			return err
		}
		m.opts.Log.Info("replicas changed, restarting rebuild")
	}
}

// rebuild makes one attempt. changed reports that the replicas changed before it finished.
func (m *Mover) rebuild(ctx context.Context, r Rebuild, streamed map[string]bool) (changed bool, err error) {
	for m.opts.Metadata.State().Movement != nil {
		if !pause.For(ctx, retryAfter) {
			return false, ctx.Err()
		}
	}

	if err := m.copying.LockContext(ctx); err != nil {
		return false, err
	}
	defer m.copying.Unlock()

	s := m.opts.Metadata.State()
	pieces, err := m.rebuildPieces(s, r, streamed)
	if err != nil {
		return false, err
	}

	asked := ctx
	ctx, cancel := m.contextWhile(ctx, func(now *meta.State) bool { return now.WritersEpoch == s.WritersEpoch })
	defer cancel()
	m.progress.begin()
	defer m.progress.end()

	// No report function is needed, because the rebuild's job reports its errors.
	o := copyParams{epoch: s.Epoch, planned: s.Epoch, operation: stream.Rebuild, damaged: map[origin]damage{},
		unflushed: map[origin]bool{}, report: func(error) {}}
	o.cursor = (&cursor{fs: m.opts.FS, job: r.Job})
	if r.Job != "" {
		o.cursor.name = m.opts.Cursor + "-again"
	}

	err = m.copyAll(ctx, o, m.remaining(o.cursor, s.WritersEpoch, pieces))
	if err != nil && ctx.Err() != nil {
		// Unless the caller has canceled the rebuild, the replicas have changed.
		return asked.Err() == nil, asked.Err()
	}
	return false, err
}

// copyAll makes attempts to copy some pieces until they are complete, or until stalledRoundsMax have made no progress.
func (m *Mover) copyAll(ctx context.Context, o copyParams, pieces []piece) error {
	for fruitless := 0; len(pieces) > 0; o.attempt++ {
		before := m.progress.done.Load()
		left, err := m.round(ctx, o, pieces)
		fruitless++
		if len(left) < len(pieces) || m.progress.done.Load() > before {
			fruitless = 0
		}
		pieces = left
		if len(pieces) == 0 {
			break
		}
		if ctx.Err() == nil && fruitless == stalledRoundsMax {
			return err
		}
		if !pause.For(ctx, retryAfter) {
			return ctx.Err()
		}
	}
	return nil
}

// missed returns an error if the rebuild would skip a keyspace whose data this node does not have. The rebuild skips
// the keyspaces in streamed, because a replication change was going to bring them to this node. If that change was
// aborted, their data never arrived.
func (m *Mover) missed(r Rebuild, streamed map[string]bool) error {
	s := m.opts.Metadata.State()
	for _, ks := range s.Schema.Sorted() {
		if streamed[ks.Name] && r.includes(ks.Name) && !m.holds(s, ks.Replication) {
			return helenus.Invalid("keyspace %s was not copied to this node because its replication change "+
				"was aborted; alter the keyspace again", ks.Name)
		}
	}
	return nil
}

// holds reports whether this node replicates any range under the given replication.
func (m *Mover) holds(s *meta.State, r schema.Replication) bool {
	strategy, err := ring.NewStrategy(r.Class, r.Options)
	if err != nil {
		return false
	}
	return len(Owned(ring.NewPlacement(strategy, s.Topology), m.opts.Self)) > 0
}

// settle waits until the data of a keyspace with altered replication has moved. If keyspace is empty, it waits for all
// such keyspaces. It returns the keyspaces that those changes bring to this node for the first time, which a rebuild
// need not copy again.
func (m *Mover) settle(ctx context.Context, keyspace string) (streamed map[string]bool, err error) {
	streamed = map[string]bool{}
	began := time.Now()
	for seen := (*meta.State)(nil); ; {
		changed := m.opts.Metadata.Changed()
		s := m.opts.Metadata.State()
		waiting := s.PendingReplications(keyspace)
		if s.Movement != nil {
			began = time.Now()
		}
		if len(waiting) == 0 {
			return streamed, nil
		}

		if s != seen {
			seen = s
			m.noteNewKeyspaces(s, streamed)
		}
		if time.Since(began) > blockedTime {
			if err := m.FirstBlocked(ctx, s, waiting); err != nil {
				return streamed, err
			}
		}

		wait := time.NewTimer(pollInterval)
		select {
		case <-changed:
		case <-wait.C:
		case <-ctx.Done():
		}
		wait.Stop()
		if ctx.Err() != nil {
			return streamed, ctx.Err()
		}
	}
}

// noteNewKeyspaces finds the keyspaces that a replication change will bring to this node for the first time, and adds
// them to the given set.
func (m *Mover) noteNewKeyspaces(s *meta.State, streamed map[string]bool) {
	before := map[string]schema.Replication{}
	for _, k := range s.Altered {
		before[k.Keyspace] = k.Replication
	}
	// A keyspace may have been altered again while its data is moving. Until the movement ends, Movement.Before says
	// where the data is, so it takes precedence.
	if s.Movement != nil {
		for _, k := range s.Movement.Before {
			before[k.Keyspace] = k.Replication
		}
	}
	for name, was := range before {
		if ks := s.Schema.Keyspaces[name]; ks != nil && !m.holds(s, was) && m.holds(s, ks.Replication) {
			streamed[name] = true
		}
	}
}

// rebuildPieces lists what a rebuild copies.
func (m *Mover) rebuildPieces(s *meta.State, r Rebuild, streamed map[string]bool) (out []piece, err error) {
	var without []string // keyspaces without a source
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if _, local := p.Strategy.(ring.Local); local || streamed[ks.Name] || !r.includes(ks.Name) {
			continue
		}

		copies := ring.FetchesToRebuild(p, m.opts.Self, r.From)
		if r.Ranges != nil {
			copies = within(copies, r.Ranges)
			if len(copies) == 0 && r.Keyspace != "" {
				return nil, helenus.Invalid("this node replicates no part of the given token ranges in keyspace %s; "+
					"ctl describering shows their replicas", ks.Name)
			}
		}

		for i := range copies {
			c := &copies[i]
			if len(c.From) > 0 {
				for _, t := range ks.SortedTables() {
					out = append(out, piece{t, c})
				}
				continue
			}
			if r.Keyspace != "" {
				return nil, helenus.Invalid("Unable to find sufficient sources for streaming range (%s,%s] in "+
					"keyspace %s: no other replica is an allowed source. "+
					"Ensure this keyspace contains replicas in the source datacenter.",
					s.Partitioner.Format(c.Range.Left), s.Partitioner.Format(c.Range.Right), ks.Name)
			}
		}

		if len(copies) > 0 && !slices.ContainsFunc(copies, func(c ring.RangeFetch) bool { return len(c.From) > 0 }) &&
			hasTables(ks) {
			m.opts.Log.Warn("skipping keyspace in rebuild, no source replica", "keyspace", ks.Name)
			without = append(without, ks.Name)
		}
	}

	if len(without) > 0 && r.Notify != nil {
		r.Notify(fmt.Sprintf("Not rebuilt, because no other replica is an allowed source: %s.",
			strings.Join(without, ", ")))
	}
	if len(without) > 0 && len(streamed) == 0 && !slices.ContainsFunc(out, func(p piece) bool {
		return !meta.IsSystemKeyspace(p.table.Keyspace)
	}) {
		return nil, helenus.Invalid("nothing can be rebuilt: no other replica of %s is an allowed source. "+
			"Choose other sources, or load a backup (ctl import)", strings.Join(without, ", "))
	}
	return out, nil
}

func hasTables(ks *schema.Keyspace) bool {
	return len(ks.Tables) > 0 && !meta.IsSystemKeyspace(ks.Name)
}

// within restricts copies to the given ranges.
func within(copies []ring.RangeFetch, ranges []token.Range) (out []ring.RangeFetch) {
	for _, c := range copies {
		for _, r := range ranges {
			for _, part := range c.Range.Intersect(r) {
				some := c
				some.Range = part
				out = append(out, some)
			}
		}
	}
	return out
}
