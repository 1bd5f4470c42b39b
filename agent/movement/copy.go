package movement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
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
	began := s.Movement.CopyEpoch()
	released := len(s.Movement.Released)
	ctx, cancel := m.contextWhile(ctx, func(now *meta.State) bool {
		runs := now.Movement != nil && now.Movement.Phase != meta.Returning && now.Movement.CopyEpoch() == began
		// After a replacement was admitted or the metadata recovered, the barrier would reject the rows that are
		// written with the epoch of s.
		return runs && len(now.Movement.Released) == released && now.WritersEpoch == s.WritersEpoch
	})
	defer cancel()

	m.progress.begin()
	defer m.progress.end()
	defer m.setWaiting(nil)

	if err := m.renewCounterID(s); err != nil {
		return err
	}

	// Just after startup, all peers appear to be down, and the estimate of the copy would be 0. A replacement would then
	// keep no space for it, and any other copy would be taken for a sliver and fill the headroom.
	m.opts.Members.AwaitPeers(ctx)

	m.opts.Log.Info("streaming for movement started", "movement", began)
	left := m.remaining(&m.cursor, began, m.pieces(s))
	resumed := !m.cursor.empty()
	o := copyParams{
		epoch:     s.Epoch, // not began: a replacement that was admitted later has missed the writes in between
		planned:   s.Epoch,
		operation: m.operation(s),
		cursor:    &m.cursor,
		damaged:   map[origin]damage{},
		unflushed: map[origin]bool{},
		report:    m.setWaiting,
		priority:  m.priorityOfCopy(ctx, s),
	}

	if s.IsReplacing(m.opts.Self) {
		// What the node has stored before a restart needs no space again.
		bytes := max(0, m.space.ReceivedBytes(ctx, s, m.opts.Self)-m.opts.Store.LoadBytes())
		m.opts.Log.Info("keeping disk space for the copy of a replacement", "bytes", bytes)
		o.promise = &promise{store: m.opts.Store}
		o.promise.leftBytes.Store(bytes)
		m.opts.Store.PromiseToReplacement(bytes)
		defer m.opts.Store.PromiseToReplacement(0)
	}

	for ; len(left) > 0 && ctx.Err() == nil; o.attempt++ {
		var err error
		known := len(o.damaged)
		// An operator may declare more nodes lost at any time.
		o.lost = lostIn(m.opts.Metadata.State(), m.opts.Members.Alive)
		left, err = m.round(ctx, o, left)
		if err != nil && ctx.Err() == nil {
			m.opts.Log.Warn("streaming for movement failed, retrying", "movement", began, "copies", len(left),
				"error", err)
			wait := retryAfter
			if isDamage(err) && len(o.damaged) == known { // no other source is left to try
				wait = corruptRetryAfter
			}
			pause.For(ctx, wait)
		}
	}

	done := m.progress.done.Load() - m.progress.compared.Load()
	if len(left) == 0 && !resumed {
		m.received.Store(&Received{s.Movement.Began, done})
	}

	// The loop also ends on cancellation, with pieces left. Committing Copied then could switch reads to a replica that
	// lacks data.
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the movement has changed, or the node is stopping
	}
	assert.That(len(left) == 0, "movement: the copy is reported as finished with %d pieces left", len(left))
	if m.commit(ctx, meta.Copied{Movement: began, Host: m.opts.Self}) {
		m.opts.Log.Info("streaming for movement finished", "movement", began, "bytes", done)
	}
	return nil
}

// priorityOfCopy returns how much of this node's headroom its copy for the current movement may use.
func (m *Mover) priorityOfCopy(ctx context.Context, s *meta.State) store.WritePriority {
	if s.IsReplacing(m.opts.Self) {
		return store.Replaces
	}

	// Only a node that is short of space asks its sources for the size, because a sliver fits on any other.
	if m.opts.Store.IsShortOfSpace() &&
		diskbudget.IsSliver(m.space.ReceivedBytes(ctx, s, m.opts.Self), m.opts.Store.LoadBytes()) {
		return store.Replaces
	}
	return store.AddsData
}

// promise keeps the disk space for what a replacement has yet to receive.
type promise struct {
	store     Store
	leftBytes atomic.Int64
}

// fulfill records that some of the promised bytes have arrived.
func (p *promise) fulfill(bytes int64) { p.store.PromiseToReplacement(p.leftBytes.Add(-bytes)) }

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
	planned   meta.Epoch // the epoch of the metadata from which the pieces were computed
	attempt   int        // how many attempts have failed
	operation stream.Operation
	lost      nodeSet // the dead replicas that an operator has declared lost; may be nil
	cursor    *cursor // records progress
	// ingest, if not nil, adds SSTables instead of Replica.Ingest.
	ingest func(*store.Incoming) error
	// skipViews keeps the rows that a comparison of sources stores from updating views.
	skipViews bool
	// priority, failIfFull and creditBytes are as in stream.Copy.
	priority    store.WritePriority
	failIfFull  bool
	creditBytes int64
	promise     *promise // nil unless this node is a replacement
	// damaged holds the sources that have had a corrupt SSTable or have lost data. Each attempt asks them where.
	damaged map[origin]damage
	// unflushed holds the primary sources that could not flush in the previous attempt.
	unflushed map[origin]bool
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

// piece is one token range of one table. It is complete once this node has the data of all its sources.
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

// batch is one transfer. It has all the parts of one table that have the same primary source.
type batch struct {
	table *schema.Table
	from  *ring.Node
	parts []*part
}

func rangesOf(parts []*part) (out []token.Range) {
	for _, p := range parts {
		out = append(out, p.ranges...)
	}
	return out
}

func targetOf(n *ring.Node) wire.Target { return wire.Target{ID: n.HostID, Addr: n.Endpoint} }

// attempt is the state of one attempt to copy some pieces.
type attempt struct {
	pieces []piece
	parts  []*part      // what is missing of the pieces that have not failed
	failed map[int]bool // by index in pieces
	// partial holds the pieces that have ranges without enough sources. Their other ranges are copied.
	partial map[int]bool
	err     error // why pieces have failed
}

func (a *attempt) tableOf(p *part) *schema.Table { return a.pieces[p.piece].table }

// round makes one attempt to copy all pieces from the sources that are up, and returns the pieces that failed.
func (m *Mover) round(ctx context.Context, o copyParams, pieces []piece) (left []piece, err error) {
	// Just after startup, all peers appear to be down. A plan made then would leave out the optional sources, such as
	// the sources of system keyspaces, and their ranges would count as copied.
	m.opts.Members.AwaitPeers(ctx)

	s := m.opts.Metadata.State()
	pieces = slices.DeleteFunc(pieces, func(p piece) bool { return s.Retired(p.table.ID) }) // they need no source
	// Unless the pieces are outdated, this attempt may follow the refetches so far.
	if s.WritersEpoch <= o.planned {
		o.planned = max(o.planned, s.Epoch)
	}

	m.locateDamage(ctx, s, o.damaged)
	a := m.plan(o, pieces)
	status := &roundStatus{report: o.report}
	status.failed(a.err)

	// The Paxos rounds of all sources are copied before any rows, so that every round that a source reports as applied
	// is in the rows that are compared or streamed.
	m.prepareSources(ctx, o, a)

	type result struct {
		*batch
		err error
	}
	results := make(chan result, fetchesMax)
	running := 0
	report := func() {
		if ctx.Err() == nil {
			status.failed(a.err)
		}
	}
	end := func() {
		r := <-results
		running--
		if r.err != nil {
			a.err = errors.Join(a.err, r.err)
			a.fail(o, r.parts, r.err)
		} else {
			a.err = errors.Join(a.err, o.cursor.add(r.table.ID, rangesOf(r.parts)))
		}
		report()
	}

	report()
	for _, b := range a.batches(o) {
		if running == fetchesMax {
			end()
		}
		running++
		go func() { results <- result{b, m.fetch(ctx, o, b, status.received)} }()
	}
	for running > 0 {
		end()
	}

	for i, p := range pieces {
		if a.failed[i] || a.partial[i] {
			left = append(left, p)
		}
	}
	// copyAll returns this error when it stops retrying, so without one an incomplete rebuild would succeed.
	assert.That(len(left) == 0 || a.err != nil, "movement: %d pieces have failed without an error", len(left))
	return left, a.err
}

// fail leaves some parts to the next attempt. That attempt avoids the damage of a corrupt source, and avoids streaming
// from a source that cannot flush.
func (a *attempt) fail(o copyParams, parts []*part, cause error) {
	call, isRemote := errors.AsType[*wire.Error](cause)
	isCorrupt := isRemote && (stream.IsCorrupt(cause) || paxos.IsCorrupt(cause))
	for _, p := range parts {
		a.failed[p.piece] = true
		if isCorrupt {
			o.damaged[origin{a.tableOf(p).ID, call.To.ID}] = damage{}
		}
		if stream.IsUnflushed(cause) {
			o.unflushed[origin{a.tableOf(p).ID, call.To.ID}] = true
		}
	}
}

// batches chooses the primary source of each part that has not failed, and groups the parts by it.
func (a *attempt) batches(o copyParams) (out []*batch) {
	by := map[origin]*batch{}
	load := map[origin]int64{}
	for _, p := range a.parts {
		if a.failed[p.piece] {
			continue
		}
		table := a.tableOf(p)
		p.choosePrimary(a.pieces[p.piece], load, o)
		k := origin{table.ID, p.sources[0].HostID}
		if by[k] == nil {
			by[k] = &batch{table: table, from: p.sources[0]}
			out = append(out, by[k])
		}
		by[k].parts = append(by[k].parts, p)
	}
	clear(o.unflushed) // the other sources may be much slower, so the next attempt tries these again
	return out
}

// tableRanges holds token ranges for each of some tables.
type tableRanges = map[schema.TableID][]token.Range

// supplier is a source and the parts that need it.
type supplier struct {
	node  *ring.Node
	parts []*part

	sizes map[*part][]int64 // for the parts that have several sources
	err   error
}

// prepareSources copies the Paxos state for an attempt, once from each source, and gets the sizes by which the primary
// sources are chosen. If a source fails, so do all parts that need it.
func (m *Mover) prepareSources(ctx context.Context, o copyParams, a *attempt) {
	var suppliers []*supplier
	byHost := map[helenus.HostID]*supplier{}
	for _, p := range a.parts {
		for _, n := range p.sources {
			if byHost[n.HostID] == nil {
				byHost[n.HostID] = &supplier{node: n, sizes: map[*part][]int64{}}
				suppliers = append(suppliers, byHost[n.HostID])
			}
			byHost[n.HostID].parts = append(byHost[n.HostID].parts, p)
		}
	}

	var g errgroup.Group
	g.SetLimit(fetchesMax)
	for _, s := range suppliers {
		g.Go(func() error {
			s.err = m.prepareSource(ctx, o, a, s)
			return nil
		})
	}
	_ = g.Wait() // the failures are in suppliers

	for _, s := range suppliers {
		if s.err != nil {
			a.err = errors.Join(a.err, s.err)
			a.fail(o, s.parts, s.err)
		}
		for p, sizes := range s.sizes {
			p.sizes[s.node.HostID] = sizes
		}
	}
}

func (m *Mover) prepareSource(ctx context.Context, o copyParams, a *attempt, s *supplier) error {
	wanted := tableRanges{}
	var tables []schema.TableID
	compared := map[schema.TableID][]*part{}
	for _, p := range s.parts {
		id := a.tableOf(p).ID
		if wanted[id] == nil {
			tables = append(tables, id)
		}
		wanted[id] = append(wanted[id], p.ranges...)
		if len(p.sources) > 1 {
			compared[id] = append(compared[id], p)
		}
	}

	if s.node.HostID != m.opts.Self {
		if err := m.opts.Paxos.Fetch(ctx, targetOf(s.node), o.epoch, wanted, o.priority); err != nil {
			return err
		}
	}

	for _, id := range tables {
		if len(compared[id]) == 0 {
			continue
		}
		sizes, err := m.copier.SourceSizes(ctx, targetOf(s.node), o.epoch, id, rangesOf(compared[id]))
		if err != nil {
			return err
		}
		for _, p := range compared[id] {
			s.sizes[p] = sizes[:len(p.ranges)]
			sizes = sizes[len(p.ranges):]
		}
	}
	return nil
}

// roundStatus reports the first failure during one attempt to copy all ranges. It keeps that failure on display even
// while other transfers make progress.
type roundStatus struct {
	report func(error)

	mu       checked.Mutex // guards firstErr; held while report runs
	firstErr error
}

func (s *roundStatus) failed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.firstErr == nil {
		s.firstErr = err
		s.report(err)
	}
}

func (s *roundStatus) received() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.firstErr == nil {
		s.report(nil)
	}
}

// fetch copies a batch.
func (m *Mover) fetch(ctx context.Context, o copyParams, b *batch, onProgress func()) error {
	// A source that refetches discards the writes that only it has. If one of them arrived here after the next repair,
	// that repair would vouch for a tombstone that the other replicas lack.
	ctx, stop := m.contextWhile(ctx, func(s *meta.State) bool { return s.RefetchEpoch(b.table.ID) <= o.planned })
	defer stop()

	// A comparison may store a tombstone for a row that is streamed later, or read a row that is deleted before it is
	// stored. Neither tombstone may be purged in between.
	if hold := m.opts.Store.HoldPurging(b.table.ID); hold != nil {
		defer hold.Release()
	}

	steps := stepsOf(b.parts, stepUnits*m.opts.Streams.UnitBytes())
	if assert.Invariants {
		assertCovered(b, steps)
	}
	if b.from.HostID == m.opts.Self {
		return job.Tables{Metadata: m.opts.Metadata}.One(ctx, b.table.ID, func() error {
			return m.complete(ctx, o, b, steps, onProgress)
		})
	}

	comparing, cancel := context.WithCancel(ctx)
	ahead := &lookahead{
		steps:   steps,
		compare: func(s *step) error { return m.compare(comparing, o, b, s) },
	}
	defer func() {
		cancel()
		_ = ahead.wait() // a comparison is left running only if the transfer has ended early
	}()

	var total, done, kept int64
	c := stream.Copy{
		From:        targetOf(b.from),
		Epoch:       o.epoch,
		Table:       b.table,
		Ranges:      rangesOf(b.parts),
		Operation:   o.operation,
		Ingest:      o.ingest,
		Priority:    o.priority,
		FailIfFull:  o.failIfFull,
		CreditBytes: o.creditBytes,
		// No range is streamed before it has been compared in this attempt, with this primary source. So each unit
		// completes its ranges.
		NextReady: ahead.next,
		Checkpoint: func(ranges []token.Range) error {
			kept = done
			return o.cursor.add(b.table.ID, ranges)
		},
	}

	if o.promise != nil {
		c.Stored = o.promise.fulfill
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
		c.Ingest = func(in *store.Incoming) error { return m.opts.Replica.Ingest(ctx, c.Table, in, c.Priority) }
	}
	return job.Tables{Metadata: m.opts.Metadata}.One(ctx, c.Table.ID, func() error {
		return m.opts.Streams.Fetch(ctx, c, total, done)
	})
}

// Fetch copies ranges of a table from another replica, for a repair or a salvage. It is canceled when keep returns
// false for the newest metadata. total and done are called with increments of the bytes that it streams.
func (m *Mover) Fetch(
	ctx context.Context, from helenus.HostID, table schema.TableID, ranges []token.Range, keep func(*meta.State) bool,
	total, done func(int64),
) error {
	s := m.opts.Metadata.State()
	t := s.Schema.Table(table)
	n := s.Node(from)
	if t == nil || n == nil || s.Node(m.opts.Self) == nil {
		return helenus.Invalid("cannot stream: the table or one of the nodes no longer exists")
	}
	ctx, cancel := m.contextWhile(ctx, keep)
	defer cancel()
	source := wire.Target{ID: from, Addr: n.Broadcast}
	if err := m.opts.Paxos.Fetch(ctx, source, s.Epoch, tableRanges{table: ranges}, store.AddsData); err != nil {
		return err
	}
	ranges, err := m.compareIfShortOfSpace(ctx, s, source, t, ranges)
	if err != nil || len(ranges) == 0 {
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

// plan chooses the sources for what is missing of each piece. The pieces that have a range with too few intact live
// sources are partial, and the attempt's error describes one of them.
func (m *Mover) plan(o copyParams, pieces []piece) *attempt {
	a := &attempt{pieces: pieces, failed: map[int]bool{}, partial: map[int]bool{}}
	for i, p := range pieces {
		lost := o.lost
		if meta.IsSystemKeyspace(p.table.Keyspace) {
			lost = allNodes
		}
		for _, x := range splitByDamage(p, o.cursor.missing(p.table.ID, p.copy.Range), o.damaged) {
			sources, donors, lack := m.intactSources(p, x, lost)
			if lack != nil {
				a.partial[i] = true
				a.err = fmt.Errorf("%s: %w", p.table.QualifiedName(), lack)
			} else if len(sources) > 0 {
				a.parts = append(a.parts, &part{piece: i, ranges: x.ranges, sources: sources, donors: donors,
					sizes: map[helenus.HostID][]int64{}})
			}
		}
	}
	return a
}

// sourcesAmong chooses the nodes to copy a range from (rule 8). It prefers the replica that hands the range over to
// this node. If that replica is down, it chooses so many other replicas that every quorum includes one of them, and so
// every acknowledged write is copied. If too few replicas are up for that, it fails. The exception is when an operator
// has declared all the dead replicas lost: it then returns all live replicas. The argument lost holds the nodes that
// were declared lost, and may be nil.
//
// The donors of the range are sources in any case, unless they were declared lost (rule 13).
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
	var shortageErr error // of the first group that has too few live replicas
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
		if need > 0 && shortageErr == nil {
			shortageErr = fmt.Errorf("too few replicas are up to copy every acknowledged write: need %d, have %d "+
				"(replicas: %s)", g.Count, g.Count-need, strings.Join(addresses(g.Nodes), ", "))
		}
	}

	if shortageErr == nil {
		return out, nil
	}
	if c.Handover == nil {
		return nil, shortageErr
	}

	// The preferred groups have too few live replicas. If nothing moves in a datacenter, replicas in other datacenters
	// may replace its dead ones as sources. Add such replicas until every acknowledged write is on one of the sources.
	for _, n := range c.Handover.From {
		if gives(n.HostID) && !chosen(n) && !c.Handover.CoveredBy(chosen) {
			out = append(out, n)
		}
	}
	lossIsAccepted := lost != nil && len(lost.missing(missing)) == 0
	if !c.Handover.CoveredBy(chosen) && !lossIsAccepted {
		return nil, shortageErr
	}
	return out, nil
}

func addresses(nodes []*ring.Node) (out []string) {
	for _, n := range nodes {
		out = append(out, n.Endpoint.Addr().String())
	}
	return out
}
