package movement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// fetchesMax limits the concurrent transfers to this node. A few transfers saturate a network, and each one holds a
// file open at both ends.
const fetchesMax = 4

// copyStep streams the data that this node needs for the current movement and then records that in the metadata. It
// retries until it succeeds, or until the movement is aborted or restarted.
func (m *Mover) copyStep(ctx context.Context, s *meta.State) error {
	if s.Movement == nil || s.Movement.Phase != meta.Copying || !slices.Contains(s.Movement.Waits, m.opts.Self) {
		return nil
	}
	if err := m.copying.LockContext(ctx); err != nil {
		return err
	}
	defer m.copying.Unlock()
	// The release of a donor changes the sources. The next call resumes with them.
	began, released := s.Movement.CopyEpoch(), len(s.Movement.Released)
	ctx, cancel := m.contextWhile(ctx, func(s *meta.State) bool {
		runs := s.Movement != nil && s.Movement.Phase != meta.Returning
		return runs && s.Movement.CopyEpoch() == began && len(s.Movement.Released) == released
	})
	defer cancel()
	m.progress.begin()
	defer m.progress.end()
	defer m.setWaiting(nil)
	if err := m.renewCounterID(s); err != nil {
		return err
	}
	m.opts.Log.Info("streaming for movement started", "movement", began)
	left := m.remaining(&m.cursor, began, m.pieces(s))
	resumed := !m.cursor.empty()
	o := copyParams{
		epoch:     began,
		operation: m.operation(s),
		cursor:    &m.cursor,
		corrupt:   map[origin]bool{},
		report:    m.setWaiting,
	}
	for len(left) > 0 && ctx.Err() == nil {
		var err error
		known := len(o.corrupt)
		// an operator may declare more nodes lost at any time
		o.lost = lostIn(m.opts.Metadata.State(), m.opts.Members.Alive)
		if left, err = m.round(ctx, o, left); err != nil && ctx.Err() == nil {
			m.opts.Log.Warn("streaming for movement failed, retrying", "movement", began, "copies", len(left),
				"error", err)
			wait := retryAfter
			if stream.IsCorrupt(err) && len(o.corrupt) == known { // no other source is left to try
				wait = corruptRetryAfter
			}
			pause.For(ctx, wait)
		}
	}
	done, _ := m.Progress()
	if len(left) == 0 && !resumed {
		m.received.Store(&Received{s.Movement.Began, done})
	}
	// The loop also ends on cancellation, with pieces left. Committing Copied then could switch reads to a replica that
	// lacks data.
	if ctx.Err() == nil && m.commit(ctx, meta.Copied{Movement: began, Host: m.opts.Self}) {
		m.opts.Log.Info("streaming for movement finished", "movement", began, "bytes", done)
	}
	return nil
}

// renewCounterID gives this node new counter shards in the ranges that it gains. It may have owned them before, and its
// sources need not have the newest versions of its old shards.
func (m *Mover) renewCounterID(s *meta.State) error {
	var ranges []token.Range
	for _, p := range m.pieces(s) {
		if slices.Contains(p.table.Flags(), "counter") {
			ranges = append(ranges, p.copy.Range)
		}
	}
	if len(ranges) == 0 {
		return nil
	}
	return m.opts.Store.RenewCounterIDIn(token.Normalize(ranges))
}

// operation returns the label under which this node's streams for the current movement are reported.
func (m *Mover) operation(s *meta.State) stream.Operation {
	operation := stream.Rebuild
	for _, r := range s.Movement.Nodes {
		switch state := s.Node(r.Host).State; {
		case state == ring.Joining:
			return stream.Bootstrap // including a replacement
		case state == ring.Moving:
			operation = stream.Move
		case m.opts.Members.Alive(r.Host):
			operation = stream.Decommission
		default:
			operation = stream.RemoveNode
		}
	}
	return operation
}

// remaining opens a cursor and returns the pieces that it has not recorded as copied.
func (m *Mover) remaining(c *cursor, began meta.Epoch, pieces []piece) []piece {
	if err := c.open(began); err != nil {
		m.opts.Log.Warn("cannot read streaming progress, copying all ranges again", "error", err)
	}
	return slices.DeleteFunc(pieces, func(p piece) bool { return c.has(p.table.ID, p.copy.Range) })
}

// copyParams holds the parameters shared by all transfers of one movement or rebuild.
type copyParams struct {
	epoch     meta.Epoch // sources must have applied this epoch before they send (rule 9)
	operation stream.Operation
	lost      nodeSet // the dead replicas that an operator has declared lost; may be nil
	cursor    *cursor // records progress
	// ingest, if not nil, adds SSTables instead of Replica.Ingest.
	ingest func(*store.Incoming) error
	// corrupt holds the sources that have a corrupt SSTable or have lost data. They are used only if no others suffice.
	corrupt map[origin]bool
	// report publishes why the copy is stuck. One attempt to copy all ranges may take hours, so report is called as
	// soon as the attempt has its first failure. It is called with nil when data arrives and the current attempt has
	// had no failure.
	report func(error)
}

// origin identifies a table on a source node.
type origin struct {
	table schema.TableID
	from  helenus.HostID
}

// piece is one token range of one table. It is complete once it has been fetched from all its sources.
type piece struct {
	table *schema.Table
	copy  *ring.RangeFetch
}

// pieces lists what this node must copy for the current movement.
func (m *Mover) pieces(s *meta.State) (out []piece) {
	for _, ks := range s.Copies() {
		for i := range ks.Copies {
			if ks.Copies[i].To.HostID != m.opts.Self {
				continue
			}
			for _, t := range ks.Keyspace.SortedTables() {
				out = append(out, piece{t, &ks.Copies[i]})
			}
		}
	}
	return out
}

// batch is one transfer. It has all the ranges of one table that come from one source.
type batch struct {
	table  *schema.Table
	from   *ring.Node
	ranges []token.Range
	pieces []int
}

func (b *batch) source() wire.Target { return wire.Target{ID: b.from.HostID, Addr: b.from.Endpoint} }

func (b *batch) origin() origin { return origin{b.table.ID, b.from.HostID} }

// rangesBySource returns the ranges of batches, by table and source.
func rangesBySource(batches []*batch) map[schema.TableID]bySource {
	plan := map[schema.TableID]bySource{}
	for _, b := range batches {
		if plan[b.table.ID] == nil {
			plan[b.table.ID] = bySource{}
		}
		plan[b.table.ID][b.from.HostID] = b.ranges
	}
	return plan
}

// round makes one attempt to copy all pieces from the sources that are up, and returns the pieces that failed.
func (m *Mover) round(ctx context.Context, o copyParams, pieces []piece) (left []piece, err error) {
	// Just after a start, all peers look down. A plan made then would leave out the sources that it may do without,
	// such as those of system keyspaces, and their ranges would count as copied.
	m.opts.Members.AwaitPeers(ctx)
	s := m.opts.Metadata.State()
	pieces = slices.DeleteFunc(pieces, func(p piece) bool { return s.Retired(p.table.ID) }) // they need no source
	batches, failed, err := m.plan(o, pieces)
	status := &roundStatus{report: o.report}
	status.failed(err)
	o.cursor.restartAbandoned(rangesBySource(batches))
	sources := map[int]int{} // number of unfinished transfers per piece
	for _, b := range batches {
		b.ranges = o.cursor.missing(b.origin(), b.ranges)
		for _, i := range b.pieces {
			sources[i]++
		}
	}
	// A source's rounds come before its rows, so that every round that it reports as applied is in those rows.
	withoutRounds := m.fetchRounds(ctx, o, batches)
	type result struct {
		*batch
		err error
	}
	results, running := make(chan result, fetchesMax), 0
	end := func() {
		r := <-results
		running--
		if stream.IsCorrupt(r.err) || paxos.IsCorrupt(r.err) {
			o.corrupt[r.origin()] = true
		}
		var done []token.Range // ranges that are now complete
		for _, i := range r.pieces {
			failed[i] = failed[i] || r.err != nil
			// A range is complete only when all its sources have delivered it, because each may have writes that the
			// others lack. If it were recorded earlier, a restart would skip the remaining sources.
			if sources[i]--; sources[i] == 0 && !failed[i] {
				done = append(done, pieces[i].copy.Range)
			}
		}
		err = errors.Join(err, r.err)
		if r.err == nil {
			err = errors.Join(err, o.cursor.add(r.origin(), r.ranges, done))
		}
		if ctx.Err() == nil {
			status.failed(err)
		}
	}
	for _, b := range batches {
		if running == fetchesMax {
			end()
		}
		running++
		if err := withoutRounds[b.from.HostID]; err != nil {
			results <- result{b, err}
			continue
		}
		go func() { results <- result{b, m.fetch(ctx, o, b, status.received)} }()
	}
	for running > 0 {
		end()
	}
	for i, p := range pieces {
		if failed[i] {
			left = append(left, p)
		}
	}
	return left, err
}

// tableRanges holds token ranges for each of some tables.
type tableRanges = map[schema.TableID][]token.Range

// fetchRounds copies the Paxos state for batches, once from each source. It returns the errors by source.
func (m *Mover) fetchRounds(ctx context.Context, o copyParams, batches []*batch) map[helenus.HostID]error {
	var sources []wire.Target
	wanted := map[helenus.HostID]tableRanges{}
	for _, b := range batches {
		if wanted[b.from.HostID] == nil {
			wanted[b.from.HostID] = tableRanges{}
			sources = append(sources, b.source())
		}
		if len(b.ranges) > 0 {
			wanted[b.from.HostID][b.table.ID] = b.ranges
		}
	}
	errs := make([]error, len(sources))
	var g errgroup.Group
	g.SetLimit(fetchesMax)
	for i, from := range sources {
		if len(wanted[from.ID]) > 0 {
			g.Go(func() error {
				errs[i] = m.opts.Paxos.Fetch(ctx, from, o.epoch, wanted[from.ID], func(id schema.TableID) error {
					return o.cursor.addRounds(origin{id, from.ID}, wanted[from.ID][id])
				})
				return nil
			})
		}
	}
	_ = g.Wait() // the failures are in errs
	failures := map[helenus.HostID]error{}
	for i, from := range sources {
		failures[from.ID] = errs[i]
	}
	return failures
}

// roundStatus reports the first failure during one attempt to copy all ranges. It keeps that failure on display even
// while other transfers make progress.
type roundStatus struct {
	report func(error)

	mu      checked.Mutex // guards failure; held while report runs
	failure error
}

func (n *roundStatus) failed(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil && n.failure == nil {
		n.failure = err
		n.report(err)
	}
}

func (n *roundStatus) received() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.failure == nil {
		n.report(nil)
	}
}

func (m *Mover) fetch(ctx context.Context, o copyParams, b *batch, onProgress func()) error {
	if len(b.ranges) == 0 { // an earlier attempt has fetched them
		return nil
	}
	var total, done, kept int64
	c := stream.Copy{
		From:      b.source(),
		Epoch:     o.epoch,
		Table:     b.table,
		Ranges:    b.ranges,
		Operation: o.operation,
		Ingest:    o.ingest,
		Checkpoint: func(ranges []token.Range) error {
			kept = done
			// A unit is recorded for this source only, and not as complete, because its ranges may need other sources
			// too.
			return o.cursor.add(b.origin(), ranges, nil)
		},
	}
	err := m.transfer(ctx, c, func(n int64) {
		total += n
		m.progress.total.Add(n)
	}, func(n int64) {
		done += n
		m.progress.done.Add(n)
		onProgress()
	})
	if err != nil { // a failed transfer keeps only the data up to its last checkpoint
		m.progress.done.Add(kept - done)
		m.progress.total.Add(kept - total)
	}
	return err
}

// transfer copies the SSTables for c. The caller has fetched their Paxos state.
func (m *Mover) transfer(ctx context.Context, c stream.Copy, total, done func(int64)) error {
	if c.Ingest == nil {
		c.Ingest = func(in *store.Incoming) error { return m.opts.Replica.Ingest(ctx, c.Table, in) }
	}
	return job.Tables{Metadata: m.opts.Metadata}.One(ctx, c.Table.ID, func() error {
		return m.opts.Streams.Fetch(ctx, c, total, done)
	})
}

// Fetch copies ranges of a table from another replica, for repair. It is canceled when keep returns false for the
// newest metadata. total and done are called with increments of the bytes expected and received.
func (m *Mover) Fetch(
	ctx context.Context, from helenus.HostID, table schema.TableID, ranges []token.Range, keep func(*meta.State) bool,
	total, done func(int64),
) error {
	s := m.opts.Metadata.State()
	t, n := s.Schema.Table(table), s.Node(from)
	if t == nil || n == nil {
		return helenus.Invalid("cannot stream: the table or the source node no longer exists")
	}
	ctx, cancel := m.contextWhile(ctx, keep)
	defer cancel()
	source := wire.Target{ID: from, Addr: n.Broadcast}
	if err := m.opts.Paxos.Fetch(ctx, source, s.Epoch, tableRanges{table: ranges}, nil); err != nil {
		return err
	}
	return m.transfer(ctx, stream.Copy{
		From:      source,
		Epoch:     s.Epoch,
		Table:     t,
		Ranges:    ranges,
		Operation: stream.Repair,
		// A repair that waited for space would keep its other replicas from repairing their other ranges.
		FailIfFull: true,
	}, total, done)
}

// plan chooses the sources of each piece and groups the work into batches. failed holds the pieces with too few live
// sources, and err describes one of them.
func (m *Mover) plan(o copyParams, pieces []piece) (batches []*batch, failed map[int]bool, err error) {
	by := map[origin]*batch{}
	failed = map[int]bool{}
	for i, p := range pieces {
		sources, lack := m.soundSources(p, o.corrupt)
		if lack != nil {
			lost := o.lost
			if meta.IsSystemKeyspace(p.table.Keyspace) {
				lost = allNodes
			}
			sources, lack = m.sources(p.copy, lost)
		}
		if lack != nil {
			failed[i] = true
			err = fmt.Errorf("%s: %w", p.table.QualifiedName(), lack)
			continue
		}
		for _, from := range sources {
			k := origin{p.table.ID, from.HostID}
			b := by[k]
			if b == nil {
				b = &batch{table: p.table, from: from}
				by[k] = b
				batches = append(batches, b)
			}
			b.ranges = append(b.ranges, p.copy.Range)
			b.pieces = append(b.pieces, i)
		}
	}
	return batches, failed, err
}

// soundSources is like sources, but does not rely on the nodes that have a corrupt SSTable, because a scrub may drop
// some of their rows. A donor among them is an additional source.
func (m *Mover) soundSources(p piece, corrupt map[origin]bool) ([]*ring.Node, error) {
	c := *p.copy
	c.Donors = nil
	var additional []*ring.Node
	for _, n := range p.copy.Donors {
		if m.opts.Members.Alive(n.HostID) && corrupt[origin{p.table.ID, n.HostID}] {
			additional = append(additional, n)
		} else {
			c.Donors = append(c.Donors, n)
		}
	}
	sources, err := sourcesAmong(&c, nil,
		func(id helenus.HostID) bool { return m.opts.Members.Alive(id) && !corrupt[origin{p.table.ID, id}] })
	return append(sources, additional...), err
}

// sources chooses the nodes to copy a range from (rule 8). It prefers the replica that hands the range over to this
// node. If that replica is down, it chooses so many other replicas that every quorum includes one of them, and so every
// acknowledged write is copied. If too few replicas are up for that, it fails. The exception is when an operator has
// declared all the dead replicas lost: it then returns all live replicas. The argument lost holds the nodes that were
// declared lost, and may be nil.
//
// The donors of the range are sources in any case, unless they were declared lost (rule 13).
func (m *Mover) sources(c *ring.RangeFetch, lost nodeSet) (out []*ring.Node, err error) {
	return sourcesAmong(c, lost, m.opts.Members.Alive)
}

func sourcesAmong(c *ring.RangeFetch, lost, gives nodeSet) (out []*ring.Node, err error) {
	for _, n := range c.Donors {
		if gives(n.HostID) {
			out = append(out, n)
		} else if lost == nil || !lost(n.HostID) {
			return nil, fmt.Errorf("node %s is down, and may have the only copy of writes to a range that it gives up",
				n.Endpoint.Addr())
		}
	}
	chosen := func(n *ring.Node) bool { // this node's own copy counts
		return n.HostID == c.To.HostID ||
			slices.ContainsFunc(out, func(o *ring.Node) bool { return o.HostID == n.HostID })
	}
	// The predecessor is enough, because this node takes its place in every quorum. Any other single replica may lack a
	// write that the predecessor has acknowledged.
	if c.Predecessor != nil && gives(c.Predecessor.HostID) {
		if !chosen(c.Predecessor) {
			out = append(out, c.Predecessor)
		}
		return out, nil
	}
	var missing []*ring.Node
	for _, g := range c.From {
		need := g.Count
		others := slices.DeleteFunc(slices.Clone(g.Nodes), chosen)
		need -= len(g.Nodes) - len(others)
		for _, n := range others {
			switch {
			case !gives(n.HostID):
				missing = append(missing, n)
			case need > 0:
				out = append(out, n)
				need--
			}
		}
		if need > 0 && err == nil {
			err = fmt.Errorf("too few replicas are up to copy every acknowledged write: need %d, have %d "+
				"(replicas: %s)", g.Count, g.Count-need, strings.Join(addresses(g.Nodes), ", "))
		}
	}
	if err == nil {
		return out, nil
	}
	if c.Handover == nil {
		return nil, err
	}
	// The preferred groups have too few live replicas. If nothing moves in a datacenter, replicas in other datacenters
	// may replace its dead ones as sources. Add such replicas until every acknowledged write is on one of the sources.
	for _, n := range c.Handover.From {
		if gives(n.HostID) && !chosen(n) && !c.Handover.CoveredBy(chosen) {
			out = append(out, n)
		}
	}
	if !c.Handover.CoveredBy(chosen) && (lost == nil || len(lost.missing(missing)) > 0) {
		return nil, err
	}
	return out, nil
}

func addresses(nodes []*ring.Node) (out []string) {
	for _, n := range nodes {
		out = append(out, n.Endpoint.Addr().String())
	}
	return out
}
