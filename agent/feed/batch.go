package feed

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/coord"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// batch collects events from reads that are planned with the same metadata.
type batch struct {
	*lane
	state  *meta.State
	now    int64        // the Unix second that decides what has expired
	began  time.Time    // before the first read
	asked  []*ring.Node // the replicas that were read
	events []event
	// deletions has all deletions of each range, under the first. They share one read, and its survivors.
	deletions map[*change][]*change
	// rowBytes is the size of the rows in memory. If limited is set, the reads of changes fail once the batch is full.
	rowBytes   atomic.Int64
	short      atomic.Bool // memory has run short
	limited    bool
	background bool // it belongs to a scan
}

const (
	readsInFlightMax = 16
	keysPerReadMax   = 256
	// suspectExpiry is how long a lane avoids the replicas of a failed read if it has a choice.
	suspectExpiry = time.Minute
)

func (l *lane) newBatch(s *meta.State) *batch {
	maps.DeleteFunc(l.suspects, func(_ helenus.HostID, at time.Time) bool { return time.Since(at) > suspectExpiry })
	return &batch{lane: l, state: s, now: l.opts.Clock.Steady().Unix(), began: time.Now()}
}

// grow counts the memory for rows, or releases it if n is negative.
func (b *batch) grow(n int) {
	b.rowBytes.Add(int64(n))
	if !b.memory.rows.add(rowCopies * n) {
		b.short.Store(true)
	}
}

func (b *batch) releaseRows() { b.grow(-int(b.rowBytes.Load())) }

// lacksMemory reports whether the batch should end to relieve Options.Memory.
func (b *batch) lacksMemory() bool { return b.short.Load() && b.rowBytes.Load() > batchBytesMin }

// pageRows returns how many rows and partitions the next page may visit.
func (b *batch) pageRows() int { return max(1, b.size.events-len(b.events)) }

// addChanges reads the rows of some changes, and adds their events in the same order.
func (b *batch) addChanges(ctx context.Context, changes []*change) error {
	b.limited = len(changes) > 1
	for changes = b.groupDeletions(changes); len(changes) > 0; {
		some := independent(changes)
		if err := b.readChanges(some); err != nil {
			return err
		}
		for _, c := range some {
			if c.span == nil {
				b.addRow(&c.target.image, c)
			} else if err := b.addRangeDeletion(ctx, c); err != nil {
				return err
			}
		}
		changes = changes[len(some):]
	}
	return nil
}

// groupDeletions sets b.deletions, and returns the changes without the further deletions of each range.
func (b *batch) groupDeletions(changes []*change) []*change {
	firsts := map[rangeID]*change{}
	rest := make([]*change, 0, len(changes))
	b.deletions = map[*change][]*change{}
	for _, c := range changes {
		first := c
		if c.span != nil {
			id := c.rangeID()
			first = cmp.Or(firsts[id], c)
			firsts[id], b.deletions[first] = first, append(b.deletions[first], c)
		}
		if first == c {
			rest = append(rest, c)
		}
	}
	return rest
}

// independent returns the first changes whose reads can run at once. If two such reads had the same row, its later event
// could have the earlier state. So a range deletion is read apart from the other changes of its partition.
func independent(todo []*change) []*change {
	hasRange := map[uint64]bool{} // by the prefix of the token
	for i, c := range todo {
		if len(c.table.Clustering) == 0 || c.written.Static {
			continue
		}
		if ranged, seen := hasRange[c.key.Prefix]; ranged || (seen && c.span != nil) {
			return todo[:i]
		}
		hasRange[c.key.Prefix] = c.span != nil
	}
	return todo
}

// readChanges reads each changed row once, and the first page of each deleted range.
func (b *batch) readChanges(changes []*change) error {
	var reads []*read
	var rows []*change
	for _, c := range changes {
		if c.span == nil {
			rows = append(rows, c)
			continue
		}
		replicas, err := b.chooseReplicas(b.deletions[c])
		if err != nil {
			return err
		}
		b.newRead(c.table, replicas).selectRange(b.deletions[c])
		reads = append(reads, c.read)
	}

	slices.SortFunc(rows, func(x, y *change) int { return cmp.Or(b.comparePartitions(x, y), compareRows(x, y)) })
	for len(rows) > 0 {
		n := 1
		for n < len(rows) && b.comparePartitions(rows[0], rows[n]) == 0 {
			n++
		}

		replicas, err := b.chooseReplicas(rows[:n])
		if err != nil {
			return err
		}
		r := sharedRead(reads, rows[0].table, replicas)
		if r == nil {
			r = b.newRead(rows[0].table, replicas)
			reads = append(reads, r)
		}
		r.selectRows(rows[:n])
		rows = rows[n:]
	}

	if !b.limited {
		return b.runAlone(reads[0])
	}
	err := b.runReads(reads...)
	if coord.IsTooLarge(err) {
		return errFull
	}
	return err
}

// runAlone runs the read of one row or page. If a row is too large to read and the feed allows it, it narrows the read
// until that row is left out, or only its key is read. A failure shortens the next pages (rule 17).
func (b *batch) runAlone(r *read) error {
	for {
		err := b.runReads(r)
		if err == nil {
			return nil
		}
		if !coord.IsTooLarge(err) || b.def.Limits.OnOversize != report.OversizeKey || !r.narrow() {
			b.size.failed(b.size.events)
			return err
		}
	}
}

func (b *batch) comparePartitions(x, y *change) int {
	if x.table != y.table {
		return bytes.Compare(x.table.ID[:], y.table.ID[:])
	}
	return row.CompareKeys(x.key, y.key, b.state.Partitioner.CompareTie)
}

// compareRows orders the changes of one partition. Changes to the static row come first.
func compareRows(x, y *change) int {
	return bytes.Compare(x.written.Clustering.Order, y.written.Clustering.Order)
}

// sharedRead returns a read that can take another partition, or nil. The partitions of a read share its slices, so
// that is possible only without clustering columns.
func sharedRead(reads []*read, t *schema.Table, replicas []*ring.Node) *read {
	if len(t.Clustering) > 0 {
		return nil
	}
	return find(reads, func(r *read) bool {
		return r.command.Table == t && len(r.command.Keys) < keysPerReadMax && slices.Equal(r.replicas, replicas)
	})
}

// chooseReplicas returns the replicas to read for some changes of one partition: their reporters, and a majority of
// both the old and the new replicas (rules 5 and 6).
func (b *batch) chooseReplicas(changes []*change) ([]*ring.Node, error) {
	t := changes[0].table
	p := b.state.Placement(t.Keyspace)
	at := b.state.Partitioner.Token(changes[0].key.Bytes)
	sets := [2][]*ring.Node{b.def.local(p.Replicas(at)), b.def.local(p.SecondWriteSet(at))}
	chosen := make([]*ring.Node, 0, len(sets[0]))
	for _, set := range sets {
		for _, n := range set {
			reported := slices.ContainsFunc(changes, func(c *change) bool { return c.reporters[0] == n.HostID })
			if reported && !has(chosen, n.HostID) {
				chosen = append(chosen, n)
			}
		}
	}
	for i, set := range sets {
		for len(set) > 0 && !isMajority(set, func(h helenus.HostID) bool { return has(chosen, h) }) {
			n := b.bestReplica(set, sets[1-i], chosen)
			if n == nil {
				return nil, fmt.Errorf("a row of %s has no majority of live replicas in datacenter %s; see ctl status",
					t.QualifiedName(), b.def.Datacenter)
			}
			chosen = append(chosen, n)
		}
	}
	if len(chosen) == 0 {
		return nil, b.def.errNoReplicas(t)
	}
	slices.SortFunc(chosen, func(x, y *ring.Node) int { return bytes.Compare(x.HostID[:], y.HostID[:]) })
	return chosen, nil
}

// bestReplica returns a live replica of set that is not chosen, or nil. It prefers replicas that have not failed
// lately, then replicas that are in the other set too, and then this node.
func (b *batch) bestReplica(set, other, chosen []*ring.Node) (best *ring.Node) {
	cost := func(n *ring.Node) (c int) {
		if !has(other, n.HostID) {
			c += 2
		}
		if n.HostID != b.opts.Self {
			c++
		}
		return c
	}
	for _, n := range set {
		if has(chosen, n.HostID) || !b.opts.Members.Alive(n.HostID) {
			continue
		}
		if best == nil || cmp.Or(b.suspects[n.HostID].Compare(b.suspects[best.HostID]), cost(n)-cost(best)) < 0 {
			best = n
		}
	}
	return best
}

func has(nodes []*ring.Node, host helenus.HostID) bool {
	return slices.ContainsFunc(nodes, func(n *ring.Node) bool { return n.HostID == host })
}

func isMajority(replicas []*ring.Node, counts func(helenus.HostID) bool) bool {
	n := 0
	for _, r := range replicas {
		if counts(r.HostID) {
			n++
		}
	}
	return 2*n > len(replicas)
}

// runReads runs reads concurrently, until one fails.
func (b *batch) runReads(reads ...*read) (err error) {
	done := make(chan *read, readsInFlightMax)
	for running := 0; running > 0 || len(reads) > 0; {
		if len(reads) > 0 && running < readsInFlightMax {
			reads[0].start(done)
			reads, running = reads[1:], running+1
			continue
		}
		r := <-done
		running--
		for _, n := range r.replicas {
			switch failed := r.err != nil && !errors.Is(r.err, errFull); {
			case failed && b.background:
				// A scan reads all replicas. If all were suspects, the reads of changes could not avoid the faulty one.
			case failed:
				b.suspects[n.HostID] = time.Now()
			case !has(b.asked, n.HostID):
				b.asked = append(b.asked, n)
			}
		}
		if r.err != nil && err == nil {
			reads, err = nil, fmt.Errorf("read %s: %w", r.command.Table.QualifiedName(), r.err)
		}
	}
	return err
}

// addRangeDeletion adds the rows that survive in a deleted range, and then the event that deletes all others. In the
// opposite order, a failure between two pages could leave the consumer without the survivors.
func (b *batch) addRangeDeletion(ctx context.Context, c *change) error {
	r := c.read
	if r.progress.below == nil {
		r.progress.below = new(string)
		b.events = append(b.events, event{mark: r.progress.below})
	}
	b.addPage(r)
	for r.page.more {
		if err := b.flush(ctx); err != nil {
			return err
		}
		r.saveProgress()
		r.nextPage()
		if err := b.runAlone(r); err != nil {
			return err
		}
		b.addPage(r)
	}
	for _, one := range b.deletions[c] {
		one.applied = r.includesDeletion(one.written.Deletion)
		one.since = one.second
		b.events = append(b.events, event{control: rangeDeletion(one, r.progress.below)})
	}
	return nil
}

func (b *batch) addPage(r *read) {
	for i := range r.page.images {
		b.addRow(&r.page.images[i], nil)
	}
}

// addRow adds the event of a row. c may be nil.
func (b *batch) addRow(m *image, c *change) {
	b.published.restartRanges(m)
	b.events = append(b.events, event{image: m, change: c})
}

// flush sends the events so far.
func (b *batch) flush(ctx context.Context) error {
	if err := b.recordStaleness(ctx); err != nil {
		return err
	}
	if err := b.confirm(ctx); err != nil {
		return err
	}
	scheduler := b.opts.Scheduler
	if !b.background {
		scheduler = nil
	}
	var p *payload
	err := scheduler.Do(elastic.Feed, func() (err error) {
		defer assert.Recover(&err)
		p, err = b.encode(b.events)
		return err
	})
	b.events = nil
	// asked stays, because rows that were read before a later page of a range may be sent through a new producer.
	defer b.releaseRows()
	if err != nil {
		return err
	}
	return b.send(ctx, p)
}

// confirm asks the replicas that were read whether the writers or the lane's term have changed, which fences both the
// reads and their repairs (rule 7). The replicas also make durable what they have returned. That is of no use if one
// has restarted since.
func (b *batch) confirm(ctx context.Context) error {
	var calls []*call[confirmRequest, confirmResponse]
	for _, n := range b.state.Nodes {
		if has(b.asked, n.HostID) {
			calls = append(
				calls,
				&call[confirmRequest, confirmResponse]{to: n, request: confirmRequest{b.state.Epoch, b.id}},
			)
		}
	}
	callAll(ctx, b.opts.Wire, verbConfirm, calls)
	for _, c := range calls {
		switch {
		case c.err != nil:
			b.suspects[c.to.HostID] = time.Now()
			return fmt.Errorf("confirm a read: %w", c.err)
		case c.response.Stale:
			b.opts.Members.Behind(c.to.HostID, c.response.Epoch)
			return errors.New("the replicas or the publisher have changed during a read")
		case c.response.Uptime < time.Since(b.began):
			return fmt.Errorf("node %s has restarted during a read", b.opts.Members.Name(c.to.HostID))
		}
	}
	return nil
}
