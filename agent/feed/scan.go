package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// checkpoint is the part of a scan that another publisher can continue from.
type checkpoint struct {
	Requests uint64   // laneState.Requests when the scan began
	Tables   tableSet // the tables that remain; the lowest is being scanned
	Begin    string   `json:",omitzero"` // a version from before that table's first read; empty if it has not begun
	Token    string   `json:",omitzero"` // the tokens before this one are done
}

// scan publishes the rows of a lane again, one table after another (rules 12 and 13). Its pages alternate with the
// lane's other batches, so it needs no snapshot.
type scan struct {
	checkpoint
	saved time.Time
	began time.Time // when its first batch was published, also if it has begun again since
	// The next page begins at start, and after that row if it has an Order. A schema change can make them meaningless,
	// so they hold only for one fingerprint.
	start       row.Bound
	after       row.Clustering
	fingerprint uint32
}

const (
	checkpointInterval = time.Minute
	// scanRest is the time between two scans of a lane, in which further requests are merged.
	scanRest = 15 * time.Second
	// checkpointTokenMax bounds a checkpoint, because a token of ByteOrderedPartitioner is a whole key.
	checkpointTokenMax = 64
	readsPerScanBatch  = 16
)

// errMoving means that a scan waits for the end of a movement, which is no failure.
var errMoving = errors.New("the rows are moving between nodes")

// continueScan publishes one batch of a scan if one is due, and reports whether it did.
func (l *lane) continueScan(ctx context.Context) bool {
	if state := l.version.Load().lane(l.id); state == nil || state.Due == 0 || time.Now().Before(l.scanAt) {
		return false
	}
	delay, err := l.attempt(ctx, &l.scanRetry, func() error {
		v, err := l.plan(ctx)
		if err != nil {
			return err
		}
		switch d := v.byID(l.id.Feed); {
		case d.unfenced&(1<<l.id.Lane) != 0:
			return l.fence(ctx, v)
		case d.awaitsFence():
			l.scanAt = time.Now().Add(time.Second)
			return nil
		}

		s, state := v.State, v.lane(l.id)
		if l.scan == nil || l.scan.isOutdatedEarly(state) {
			l.beginScan(s, state)
		}
		err = l.scanBatch(ctx, s, v.byID(l.id.Feed).scanReason)
		if errors.Is(err, errMoving) {
			l.scanAt = time.Now().Add(time.Second)
			err = nil
		}
		if err != nil {
			return fmt.Errorf("scan: %w", err)
		}

		l.scanned.Store(l.scan.percent(s.Partitioner, laneRanges(s.Partitioner, l.def.Lanes)[l.id.Lane], state.Due))
		return l.saveScan(ctx)
	})
	if err != nil {
		l.scanAt = time.Now().Add(delay)
	}
	return err == nil
}

// fence ensures that the sink gets no more rows of a former table from this lane, and records that. A key may have moved
// to another lane, whose scan must come after those rows: Kafka's compaction keeps the last event, whatever its version.
func (l *lane) fence(ctx context.Context, v *version) error {
	// A former publisher that is cut off can open the sink again. From now on, it can no longer confirm a read.
	responses := l.poll(ctx, nil)
	if !l.def.hasMajorities(v.State, func(h helenus.HostID) bool { _, ok := responses[h]; return ok }) {
		return errors.New("scan: some rows have no majority of live replicas; see ctl status")
	}
	l.closeSink()
	if err := l.openSink(ctx); err != nil {
		return &sinkError{error: err}
	}
	return l.update(ctx, func(r *record) error {
		if r.lane(l.id) == nil {
			return errNotPublisher
		}
		r.byID(l.id.Feed).unfenced &^= 1 << l.id.Lane
		return nil
	})
}

// beginScan starts a scan, or continues a former publisher's scan.
func (l *lane) beginScan(s *meta.State, state *laneState) {
	began := cmp.Or(l.scan, &scan{}).began
	l.scan = &scan{began: began, checkpoint: checkpoint{Requests: state.Requests, Tables: state.Due}, saved: time.Now()}
	if c := state.Scan; c != nil && c.Requests == state.Requests {
		l.scan.checkpoint = *c
		if at, err := s.Partitioner.Parse(c.Token); err != nil || c.Token == "" {
			l.scan.Begin = ""
		} else {
			l.scan.start, l.scan.fingerprint = row.TokenBound(
				at,
				true,
			), fingerprint(
				s,
				findTable(s, l.scan.table(&l.def)),
			)
		}
	}
}

// isOutdatedEarly reports whether a request has come so soon that beginning again is cheaper than a second scan. After
// an outage, for example, each node reports its own gap.
func (s *scan) isOutdatedEarly(state *laneState) bool {
	return s.Requests != state.Requests && !hasLasted(s.began, scanRest)
}

func (s *scan) table(d *definition) string { return d.Tables[bits.TrailingZeros64(uint64(s.Tables))] }

// percent returns how far the scan has come in a lane's tokens. Each of the tables that are due counts the same.
func (s *scan) percent(p token.Partitioner, lane token.Range, due tableSet) int64 {
	total := bits.OnesCount64(uint64(due))
	done := float64(total - bits.OnesCount64(uint64(s.Tables)))
	if at, err := p.Parse(s.Token); err == nil && s.Token != "" {
		done += min(1, p.Share(lane.Left, at)/p.Share(lane.Left, lane.Right))
	}
	return int64(100 * done / float64(total))
}

// scanBatch publishes the next pages. It advances l.scan only if the sink has them.
func (l *lane) scanBatch(ctx context.Context, s *meta.State, reason string) (err error) {
	b := l.newBatch(s)
	x := *l.scan
	b.background = true
	defer b.releaseRows()
	isFull := func() bool {
		return len(b.events) >= b.size.events || b.rowBytes.Load() >= batchBytes/2 || b.lacksMemory()
	}
	for i := 0; i < readsPerScanBatch && x.Tables != 0 && !isFull(); i++ {
		if err = b.scanPage(&x, reason); err != nil && i == 0 {
			return err
		} else if err != nil {
			break // keep the pages so far; the next batch meets the error again
		}
	}
	if err := b.flush(ctx); err != nil {
		return err
	}
	if l.scan.Begin == "" {
		l.published = window{} // rule 9
	}
	x.began = cmp.Or(x.began, time.Now())
	*l.scan = x
	return nil
}

// scanPage adds the events of one read, and moves x past it.
func (b *batch) scanPage(x *scan, reason string) error {
	name := x.table(&b.def)
	p := b.state.Partitioner
	t := findTable(b.state, name)
	whole := laneRanges(p, b.def.Lanes)[b.id.Lane]
	if t == nil || x.Begin == "" || x.fingerprint != fingerprint(b.state, t) {
		x.start, _ = row.RangeBounds(whole)
		x.Begin = b.encoder.nextVersion()
		x.Token = ""
		x.after = row.Clustering{}
		x.fingerprint = fingerprint(
			b.state,
			t,
		)
		if t == nil {
			b.endTable(x, "table_dropped")
			return nil
		}
		begin := &control{Op: "scan_begin", Source: sourceOf(name), Reason: reason, covers: topicsOf(name)}
		b.events = append(b.events, event{control: begin})
	}

	end := segmentEnd(b.state, t, x.start, whole.Right)
	replicas, err := b.allReplicas(t, end)
	if err != nil {
		return err
	}

	r := b.newRead(t, replicas)
	c := &r.command
	c.Start = x.start
	c.After = x.after.Order
	c.AfterValues = x.after.Values
	c.Filter.Slices, c.Limits.Rows = row.AllRows(), b.pageRows()
	_, c.End = row.RangeBounds(token.Range{Right: end})
	if err := b.runAlone(r); err != nil {
		return err
	}

	b.addPage(r)
	switch {
	case r.page.more:
		r.nextPage()
		x.start = c.Start
		x.after = r.page.after
		x.Token = p.Format(p.Token(r.page.key.Bytes))
	case end != whole.Right:
		x.start = row.TokenBound(end, false)
		x.after = row.Clustering{}
		x.Token = p.Format(end)
	default:
		b.endTable(x, "scan_end")
	}
	return nil
}

func (b *batch) endTable(x *scan, op string) {
	name := x.table(&b.def)
	end := &control{
		Op:     op,
		Source: sourceOf(name),
		Below:  new(x.Begin),
		Slots:  b.def.slotsOf(b.id.Lane),
		covers: topicsOf(name),
	}
	b.events = append(b.events, event{control: end})
	x.Tables = x.Tables & (x.Tables - 1)
	x.Begin = ""
	x.Token = ""
}

// segmentEnd returns the last token, up to end, that has the same replicas as start. The minimum token stands for the
// end of the ring.
func segmentEnd(s *meta.State, t *schema.Table, start row.Bound, end token.Token) token.Token {
	for p := s.Placement(t.Keyspace); p != nil; p = p.OtherRing() {
		tokens := p.Topology.Tokens()
		i, _ := replica.Span(s.Partitioner, tokens, start, row.Bound{Open: true})
		if i < len(tokens) && tokens[i].IsMin() { // it ends the last range, and no key has it
			i++
		}
		if i < len(tokens) && (end.IsMin() || tokens[i].Less(end)) {
			end = tokens[i]
		}
	}
	return end
}

// allReplicas returns a token's replicas in the feed's datacenter, if all are up and none is changing.
func (b *batch) allReplicas(t *schema.Table, at token.Token) ([]*ring.Node, error) {
	p := b.state.Placement(t.Keyspace)
	replicas := b.def.local(p.Replicas(at))
	if second := p.SecondWriteSet(at); second != nil {
		second = b.def.local(second)
		isNew := func(n *ring.Node) bool { return !has(replicas, n.HostID) }
		if len(second) != len(replicas) || slices.ContainsFunc(second, isNew) {
			return nil, errMoving
		}
	}
	if len(replicas) == 0 {
		return nil, b.def.errNoReplicas(t)
	}
	if n := find(replicas, func(n *ring.Node) bool { return !b.opts.Members.Alive(n.HostID) }); n != nil {
		return nil, fmt.Errorf(
			"all replicas must be read, and node %s is down; start, replace or remove it",
			b.opts.Members.Name(n.HostID),
		)
	}
	return replicas, nil
}

// saveScan stores the end of the scan in the record, or a checkpoint if one is due.
func (l *lane) saveScan(ctx context.Context) error {
	x := l.scan
	ended := x.Tables == 0
	if due := time.Since(x.saved) >= checkpointInterval && len(x.Token) <= checkpointTokenMax; !due && !ended {
		return nil
	}
	x.saved = time.Now()
	err := l.update(ctx, func(r *record) error {
		switch state := r.lane(l.id); {
		case state == nil || state.Requests != x.Requests: // another scan must follow
			return job.ErrUnchanged
		case ended:
			state.Due, state.Scan = 0, nil
		default:
			state.Scan = &x.checkpoint
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("save the progress of a scan: %w", err)
	}
	if ended {
		l.scan, l.scanAt = nil, time.Now().Add(scanRest)
		l.scanned.Store(0)
	}
	return nil
}
