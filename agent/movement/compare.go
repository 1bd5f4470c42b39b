package movement

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/bytesize"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// A range that needs several sources (rule 8) is streamed from one of them, the primary source. This node first
// compares the sources as a repair does, and stores the rows that the primary source lacks. It ends up with the same
// data as if it had merged the SSTables of all sources. See "Several sources" in docs/design/movement.md.
//
// A node that keeps a range is normally its own primary source. It then only compares, and streams nothing.

const (
	// stepUnits is about how many streaming units are compared at a time. A failure repeats the comparison of up to two
	// steps. Smaller steps would make the primary source flush more often.
	stepUnits = 4
	// rangeStepsMax limits the steps into which one range is divided, to within a factor of two.
	rangeStepsMax = 64
)

// part is what an attempt copies of one piece.
type part struct {
	piece   int           // its index among the pieces of the attempt
	ranges  []token.Range // normalized, and not empty
	sources []*ring.Node  // not empty; after choosePrimary, the primary source is the first
	donors  []*ring.Node  // the nodes that give up the range
	// sizes has for each source about how many bytes it has in each range. It is empty if there is only one source.
	sizes map[helenus.HostID][]int64
}

// keepsRange reports whether the receiver of a fetch is an old replica too, and so has most of the data already.
func keepsRange(c *ring.RangeFetch) bool {
	isReceiver := func(n *ring.Node) bool { return n.HostID == c.To.HostID }
	return c.Handover != nil && slices.ContainsFunc(c.Handover.From, isReceiver)
}

func (p *part) bytesOn(n *ring.Node) (bytes int64) {
	for _, size := range p.sizes[n.HostID] {
		bytes += size
	}
	return bytes
}

// comparesDonor reports whether a source other than the primary one gives up the range.
func (p *part) comparesDonor() bool {
	return slices.ContainsFunc(p.donors, func(n *ring.Node) bool { return n.HostID != p.sources[0].HostID })
}

// choosePrimary moves the primary source to the front, and adds the part to that source's load. Among equally good
// sources it chooses the one with the least load. Later attempts break ties in another order, so that they do not all
// depend on the same source.
func (p *part) choosePrimary(whole piece, load map[origin]int64, o copyParams) {
	of := func(n *ring.Node) origin { return origin{whole.table.ID, n.HostID} }
	candidates := slices.DeleteFunc(slices.Clone(p.sources), func(n *ring.Node) bool { return o.unflushed[of(n)] })
	if len(candidates) == 0 {
		candidates = slices.Clone(p.sources)
	}
	var most int64
	for _, n := range candidates {
		most = max(most, p.bytesOn(n))
	}
	// What the primary source lacks arrives as rows, through the commit log, which costs far more than SSTables.
	candidates = slices.DeleteFunc(candidates, func(n *ring.Node) bool { return p.bytesOn(n) < most/2 })
	if self := whole.copy.To; slices.Contains(candidates, self) {
		candidates = []*ring.Node{self}
	} else {
		// What this node has already would only cause more rows to be read.
		p.sources = slices.DeleteFunc(p.sources, func(n *ring.Node) bool { return n == self })
		candidates = nearest(candidates, self)
	}
	first := o.attempt % len(candidates)
	primary := slices.MinFunc(slices.Concat(candidates[first:], candidates[:first]),
		func(a, b *ring.Node) int { return cmp.Compare(load[of(a)], load[of(b)]) })
	load[of(primary)] += 1 + p.bytesOn(primary)
	others := slices.DeleteFunc(p.sources, func(n *ring.Node) bool { return n == primary })
	p.sources = slices.Insert(others, 0, primary)
}

// nearest returns the sources in the datacenter of a receiver, or all if none is.
func nearest(sources []*ring.Node, to *ring.Node) []*ring.Node {
	local := slices.DeleteFunc(slices.Clone(sources), func(n *ring.Node) bool { return n.Datacenter != to.Datacenter })
	if len(local) == 0 {
		return sources
	}
	return local
}

// step is some ranges of a batch that are compared, and then streamed together.
type step struct {
	ranges      []token.Range
	comparisons []comparison // for the ranges that have several sources
	bytes       int64
}

// comparison is some ranges that have the same sources. The primary source is the first.
type comparison struct {
	sources  []wire.Target
	ranges   []token.Range
	hasDonor bool // see part.comparesDonor
}

// add adds one range of a part.
func (s *step) add(p *part, r token.Range, bytes int64) {
	s.ranges = append(s.ranges, r)
	s.bytes += bytes
	if len(p.sources) == 1 {
		return
	}
	var targets []wire.Target
	for _, n := range p.sources {
		targets = append(targets, targetOf(n))
	}
	slices.SortFunc(targets[1:], func(a, b wire.Target) int { return a.Addr.Compare(b.Addr) })
	i := slices.IndexFunc(s.comparisons, func(c comparison) bool { return slices.Equal(c.sources, targets) })
	if i < 0 {
		i = len(s.comparisons)
		s.comparisons = append(s.comparisons, comparison{sources: targets})
	}
	c := &s.comparisons[i]
	c.ranges = append(c.ranges, r)
	c.hasDonor = c.hasDonor || p.comparesDonor()
}

// stepsOf divides the parts of a batch into steps of about stepBytes.
func stepsOf(parts []*part, stepBytes int64) []*step {
	steps := []*step{{}}
	add := func(p *part, r token.Range, bytes int64) {
		if steps[len(steps)-1].bytes >= stepBytes {
			steps = append(steps, &step{})
		}
		steps[len(steps)-1].add(p, r, bytes)
	}
	for _, p := range parts {
		for i, r := range p.ranges {
			if len(p.sources) == 1 {
				add(p, r, 0)
				continue
			}
			bytes := p.sizes[p.sources[0].HostID][i]
			shards := splitAtShardBorders(r, uint64(min(1+bytes/stepBytes, rangeStepsMax)))
			for _, shard := range shards {
				add(p, shard, bytes/int64(len(shards)))
			}
		}
	}
	return steps
}

// assertCovered asserts that the steps have exactly the ranges of their batch, all of which will be recorded as copied.
func assertCovered(b *batch, steps []*step) {
	var covered []token.Range
	for _, s := range steps {
		covered = append(covered, s.ranges...)
	}
	assert.That(slices.Equal(token.Normalize(covered), token.Normalize(rangesOf(b.parts))),
		"movement: the steps of a transfer do not add up to its ranges")
}

// splitAtShardBorders divides a range that does not wrap into between count and about twice as many parts. It cuts
// where halving the ring does, as compact.Borders does, so that the end of a step divides few SSTables.
func splitAtShardBorders(r token.Range, count uint64) (out []token.Range) {
	last := r.Right.Prefix
	if r.Right.IsMin() {
		last = math.MaxUint64
	}
	width := (last - r.Left.Prefix) / count
	if count == 1 || width == 0 {
		return []token.Range{r}
	}
	lowBits := uint64(1)<<(bits.Len64(width)-1) - 1
	for {
		border := token.Token{Prefix: (r.Left.Prefix + 1) | lowBits}
		if border.Prefix >= last {
			return append(out, r)
		}
		out = append(out, token.Range{Left: r.Left, Right: border})
		r.Left = border
	}
}

// compare stores what the primary source lacks in the ranges of a step.
func (m *Mover) compare(ctx context.Context, o copyParams, b *batch, s *step) (err error) {
	defer assert.Recover(&err)

	var stored atomic.Bool
	keep := func(mutation []byte) error {
		// The store's limit follows from the size of a segment, as does the default of max_mutation_size.
		if len(mutation) > m.opts.Store.MutationBytesMax() {
			return fmt.Errorf("raise commitlog_segment_size and max_mutation_size here and restart: "+
				"the sources differ in a cell of %s", bytesize.Format(int64(len(mutation))))
		}
		stored.Store(true)
		return m.opts.Replica.WriteFetched(o.planned, mutation, o.priority, !o.skipViews)
	}

	hasViews := len(m.opts.Metadata.State().Schema.ViewsOf(b.table)) > 0
	for _, c := range s.comparisons {
		assert.That(c.sources[0].ID == b.from.HostID, "movement: a range is compared with %s, but streamed from %s",
			c.sources[0].ID, b.from.HostID)

		// A stale view row is removed by a replica that has both versions of its base row. If only a donor has the
		// older version, leaving that out would keep the view row for good.
		unmerged := hasViews && c.hasDonor
		err := m.copier.CompareSources(ctx, c.sources, o.epoch, b.table.ID, token.Normalize(c.ranges), unmerged, keep)
		if err != nil {
			return err
		}
	}

	if !stored.Load() && b.from.HostID != m.opts.Self {
		return nil
	}

	// The ranges will be recorded as copied, so the rows must be as durable as streamed SSTables. That includes the
	// rows that this node has supplied as the primary source. The commit log is not enough, because a keyspace can be
	// configured not to use it.
	return m.opts.Store.Flush(ctx, b.table.ID)
}

// complete compares the steps of a batch whose primary source is this node. The compared bytes count as progress.
func (m *Mover) complete(ctx context.Context, o copyParams, b *batch, steps []*step, onProgress func()) error {
	var left int64
	for _, s := range steps {
		left += s.bytes
	}
	m.progress.total.Add(left)
	defer func() { m.progress.total.Add(-left) }()
	for _, s := range steps {
		if err := m.compare(ctx, o, b, s); err != nil {
			return fmt.Errorf("complete this node's copy of %s: %w", b.table.QualifiedName(), err)
		}
		if err := o.cursor.add(b.table.ID, s.ranges); err != nil {
			return err
		}
		left -= s.bytes
		m.progress.done.Add(s.bytes)
		m.progress.compared.Add(s.bytes)
		onProgress()
	}
	return nil
}

// lookahead compares the steps of a batch in order, each while the previous one is streamed.
type lookahead struct {
	compare func(*step) error
	steps   []*step    // the steps that next has not returned
	running chan error // gets the result for steps[0]; nil if that is not being compared
}

// next waits until the next step has been compared, and returns its ranges. After an error it tries the same step
// again.
func (l *lookahead) next() ([]token.Range, error) {
	if l.running == nil {
		l.start()
	}
	if err := l.wait(); err != nil {
		return nil, err
	}
	compared := l.steps[0]
	l.steps = l.steps[1:]
	if len(l.steps) > 0 {
		l.start()
	}
	return compared.ranges, nil
}

func (l *lookahead) start() {
	s := l.steps[0]
	result := make(chan error, 1)
	l.running = result
	go func() { result <- l.compare(s) }()
}

// wait returns the result of the running comparison, or nil if there is none.
func (l *lookahead) wait() error {
	if l.running == nil {
		return nil
	}
	err := <-l.running
	l.running = nil
	return err
}
