package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/store/response"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
	"helenus/store/row"
)

// The verbs of this package. Their requests begin with an about. store/repairhash/FORMAT.md defines the hashes.
const (
	verbSize   wire.VerbID = 70
	verbHash   wire.VerbID = 71
	verbRows   wire.VerbID = 72
	verbWrite  wire.VerbID = 73
	verbRounds wire.VerbID = 74
	verbBlocks wire.VerbID = 75
	verbCopy   wire.VerbID = 76
)

const (
	sizeTimeout  = 30 * time.Second
	hashTimeout  = 10 * time.Minute // hashing shares the compaction throttle
	rowsTimeout  = time.Minute
	writeTimeout = 10 * time.Second

	roundsMax    = 1024    // keys per response
	servedMax    = 64      // requests waiting or being served
	leavesMax    = 1 << 17 // per request
	rowsBytesMax = 1 << 20 // approximate response size; a single row may exceed it

	yieldTime = 5 * time.Second // how long hashing pauses at a time while the node is overloaded; see yield
	yieldsMax = 4               // the most pauses before one segment is hashed anyway
)

// Verbs returns the requests that this package serves for other nodes.
func (r *Repairs) Verbs() []wire.Verb {
	return []wire.Verb{
		{
			ID:          verbSize,
			Name:        "REPAIR_SIZE",
			Lane:        wire.Bulk,
			Timeout:     sizeTimeout,
			NewRequest:  func() wire.Message { return new(sizeRequest) },
			NewResponse: func() wire.Message { return new(sizeResponse) },
			Handle:      r.work(r.sizes),
		},
		{
			ID:          verbHash,
			Name:        "REPAIR_HASH",
			Lane:        wire.Bulk,
			Timeout:     hashTimeout,
			NewRequest:  func() wire.Message { return new(hashRequest) },
			NewResponse: func() wire.Message { return new(hashResponse) },
			Handle:      r.work(r.hashes),
		},
		{
			ID:          verbRows,
			Name:        "REPAIR_ROWS",
			Lane:        wire.Bulk,
			Timeout:     rowsTimeout,
			NewRequest:  func() wire.Message { return new(rowsRequest) },
			NewResponse: func() wire.Message { return new(rowsResponse) },
			Handle:      r.work(r.rows),
		},
		{
			ID:         verbWrite,
			Name:       "REPAIR_WRITE",
			Lane:       wire.Bulk,
			Timeout:    writeTimeout,
			NewRequest: func() wire.Message { return new(writeRequest) },
			Handle:     r.work(r.write),
		},
		{
			ID:          verbRounds,
			Name:        "REPAIR_ROUNDS",
			Lane:        wire.Bulk,
			Timeout:     hashTimeout,
			NewRequest:  func() wire.Message { return new(roundsRequest) },
			NewResponse: func() wire.Message { return new(roundsResponse) },
			Handle:      r.work(r.rounds),
		},
		{
			ID:          verbBlocks,
			Name:        "REPAIR_BLOCKS",
			Lane:        wire.Bulk,
			Timeout:     hashTimeout,
			NewRequest:  func() wire.Message { return new(blocksRequest) },
			NewResponse: func() wire.Message { return new(blocksResponse) },
			Handle:      r.work(r.blocks),
		},
		{
			ID:          verbCopy,
			Name:        "REPAIR_COPY",
			Lane:        wire.Bulk,
			Timeout:     rowsTimeout,
			NewRequest:  func() wire.Message { return new(copyRequest) },
			NewResponse: func() wire.Message { return new(copyState) },
			Handle:      r.work(r.copy),
		},
	}
}

// anyRequest is a request with the common header.
type anyRequest interface{ of() *about }

func (a *about) of() *about { return a }

// responder computes the response to a request.
type responder func(ctx context.Context, q *wire.Request) (wire.Message, error)

// work returns a wire handler that may block. Each request gets a goroutine, up to servedMax, once this node has
// applied the sender's epoch.
func (r *Repairs) work(respond responder) func(*wire.Request) {
	run := func(q *wire.Request) {
		if !r.enter() {
			q.Fail(helenus.Errorf(helenus.CodeOverloaded, "too many repair requests, or the node is shutting down"))
			return
		}
		go func() {
			defer r.leave()
			defer r.opts.Panics.Contain("repair")
			ctx, cancel := context.WithDeadline(r.ctx, q.Deadline())
			defer cancel()
			m, err := r.serve(ctx, q, respond)
			if err != nil {
				var coded *helenus.Error
				if !errors.As(err, &coded) {
					err = replica.Failed(replica.ReasonOf(err), "%s", err.Error())
				}
				q.Fail(err)
				return
			}
			q.Reply(m)
		}()
	}
	return func(q *wire.Request) { r.opts.Replica.AtEpoch(q.Message.(anyRequest).of().Epoch, q, run) }
}

func (r *Repairs) serve(ctx context.Context, q *wire.Request, respond responder) (wire.Message, error) {
	m := q.Message.(anyRequest).of()
	if m.comparesSources() {
		return r.serveAsSource(ctx, q, respond)
	}
	if err := r.admit(ctx, m); err != nil {
		return nil, err
	}
	return respond(ctx, q)
}

func (r *Repairs) enter() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil || r.serving >= servedMax {
		return false
	}
	r.serving++
	r.wg.Add(1)
	return true
}

func (r *Repairs) leave() {
	r.mu.Lock()
	r.serving--
	r.mu.Unlock()
	r.wg.Done()
}

// admit rejects a request that was planned before its replicas changed. It also rejects a request of a repair that has
// ended, because the request's rows might be older than a tombstone that has been purged since.
//
// The first request of each repair also waits for the writes that started before the repair was recorded in the
// metadata. From that epoch on, replicas reject old hints. Together, this ensures that no old write arrives after the
// hashes have been computed.
func (r *Repairs) admit(ctx context.Context, m *about) error {
	s := r.opts.Metadata.State()
	// A repair that is still in the metadata has had the same replicas since it began, so its epoch does not matter.
	// Each movement would otherwise fail all sessions in the cluster, and none might finish while the ring is balanced.
	if running := s.Repair(m.ID); running != nil {
		return r.confirm(ctx, running.Began)
	}
	if m.isOutdated(s) {
		return errOutdated
	}
	if m.ID != (meta.RepairID{}) && !s.ServesRepair(m.ID, m.Epoch) {
		return errEnded(m.ID)
	}
	return nil // it records no time, so old writes may still arrive
}

// isOutdated reports whether the replicas of any token have changed since a request was planned.
func (a *about) isOutdated(s *meta.State) bool { return a.Epoch < max(s.ReadersEpoch, s.WritersEpoch) }

// confirm waits for the writes that started before an epoch.
func (r *Repairs) confirm(ctx context.Context, e meta.Epoch) error {
	if meta.Epoch(r.confirmed.Load()) >= e {
		return nil
	}
	if err := r.opts.Replica.Confirm(ctx, e); err != nil {
		return err
	}
	// The epoch is recorded only after the wait. Otherwise a concurrent request would skip the wait, and could hash a
	// partition before an old write has reached it.
	r.confirmed.Store(uint64(e))
	return nil
}

func errEnded(id meta.RepairID) error {
	return replica.Failed(replica.ReasonOutdated, "repair %s has finished or was cancelled", id)
}

func (r *Repairs) sizes(_ context.Context, q *wire.Request) (wire.Message, error) {
	return r.localSizes(q.Message.(*sizeRequest)), nil
}

// LocalBytes estimates the Progress.TotalBytes of a session before it runs, from the data of this node alone.
func (r *Repairs) LocalBytes(s Session) (total int64) {
	for _, table := range s.Tables {
		for _, one := range r.localSizes(&sizeRequest{about: about{Table: table}, Ranges: s.Ranges}).Sizes {
			total += one.Bytes
		}
	}
	return total
}

func (r *Repairs) localSizes(m *sizeRequest) *sizeResponse {
	out := &sizeResponse{}
	for _, e := range r.opts.Store.Estimates(m.Table, m.Ranges) {
		out.Sizes = append(out.Sizes, size{e.Partitions, e.Partitions * e.MeanBytes})
	}
	partitions, bytes := r.opts.Store.MemtableSize(m.Table)
	for i, in := range m.Ranges {
		share := r.memtableShare(m, in)
		out.Sizes[i].Partitions += int64(share * float64(partitions))
		out.Sizes[i].Bytes += int64(share * float64(bytes))
	}
	return out
}

// memtableShare estimates how much of a memtable is in one range of a request. The distribution of its data is unknown,
// so it assumes that it is even.
func (r *Repairs) memtableShare(m *sizeRequest, in token.Range) float64 {
	even := 1 / float64(len(m.Ranges))
	if m.comparesSources() {
		return even // the receiver plans its free space by the sizes, so they must not be too low
	}
	// What a stopped session has left of a range would otherwise get as many segments as the whole range had. Each
	// further session would then finish less.
	nodes := len(r.opts.Metadata.State().Nodes)
	return min(even, float64(nodes)*r.opts.Partitioner.Share(in.Left, in.Right))
}

// hashes serves a hashRequest. It keeps the full result for a while, because the coordinator asks for details if
// another replica's sum differs.
func (r *Repairs) hashes(ctx context.Context, q *wire.Request) (_ wire.Message, err error) {
	m := q.Message.(*hashRequest)
	if len(m.Grids) == 0 {
		if err := r.report(ctx, &m.about); err != nil {
			return nil, err
		}
		return &hashResponse{}, r.flushReleased(ctx, m.ID)
	}
	name := m.nameFrom(q.From)
	h := r.recent.take(name)
	if h == nil || m.Mode != withLeaves { // only a follow-up may get the earlier result
		if h, err = r.hash(ctx, m); err != nil {
			return nil, err
		}
	}
	r.recent.put(name, h)
	response := &hashResponse{Sum: h.Sum, Partitions: h.Partitions, Bytes: h.Bytes}
	if !m.Mode.hasLeaves() {
		return response, nil
	}
	response.List = h.Leaves
	return wire.BlockOf(response), nil
}

// flushReleased writes to SSTables the tombstones that a repair is about to release. The other replicas may then purge
// their copies. If a corrupt commit log could still lose this node's copies, the rows that they delete would come back.
//
// Only tombstones that are older than meta.PurgeMargin are released. So the many sessions that repair a table's ranges
// cause one flush, and not one each.
func (r *Repairs) flushReleased(ctx context.Context, id meta.RepairID) error {
	s := r.opts.Metadata.State()
	running := s.Repair(id)
	if running == nil {
		return errEnded(id)
	}
	// A repair asks all members. One with a full disk must not fail the repairs of other nodes' ranges.
	if !s.IsReplicaIn(running, r.opts.Self) {
		return nil
	}
	if err := r.checkNothingLostDuring(running); err != nil {
		return err
	}
	if err := r.lowerForLostVotes(ctx, running); err != nil {
		return err
	}
	// Sessions that end together wait here, and then find that the first one's flush has left nothing to do.
	if err := r.flushing.LockContext(ctx); err != nil {
		return err
	}
	defer r.flushing.Unlock()
	return r.opts.Store.FlushTombstones(ctx, running.Tables, running.ReleasesBefore())
}

// checkNothingLostDuring fails a repair that may have compared this node before it restarted without its recent writes.
// The repair would release tombstones that this node no longer has, and the next one would spread the deleted rows.
func (r *Repairs) checkNothingLostDuring(running *meta.Repair) error {
	if running.Began > r.startEpoch {
		return nil
	}
	for _, l := range r.opts.Store.Losses() {
		if len(l.Stale) > 0 && slices.Contains(running.Tables, l.Table.ID) {
			return fmt.Errorf("this replica has lost recent writes to %s during the repair; repair again",
				l.Table.QualifiedName())
		}
	}
	return nil
}

// hash hashes a segment in one of the hashing slots. It then makes the hashed rows durable: once the replicas agree,
// the others may purge their tombstones, so this node must not forget its own in a crash.
func (r *Repairs) hash(ctx context.Context, m *hashRequest) (*repairhash.Hashes, error) {
	t := r.opts.Metadata.State().Schema.Table(m.Table)
	if t == nil {
		return nil, errNoTable
	}
	request := &repairhash.Request{Table: t, Grids: m.Grids, Now: m.Now, GCBefore: r.gcBefore(t, m.Now),
		BlockBytes: r.opts.BlockBytes, Full: m.Mode == rereadLeaves, ForStream: m.comparesSources()}
	if m.Mode == smallBlocks {
		request.BlockBytes = max(1, r.opts.BlockBytes/smallBlocksPerBlock)
		request.BlocksBytesMax = smallBlocksBytesMax
	}

	if err := r.hashing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer r.hashing.Release(1)
	// A copy does not yield, because it restores a lost replica or adds the capacity that an overloaded node needs.
	if !m.comparesSources() {
		if err := r.yield(ctx); err != nil {
			return nil, err
		}
	}
	h, err := r.opts.Store.Hash(ctx, request)
	if err != nil {
		return nil, err
	}
	r.stats.HashedBytes.Add(h.ReadBytes)
	r.stats.HashedPartitions.Add(h.ReadPartitions)
	r.stats.KnownBytes.Add(h.Bytes - h.ReadBytes)
	// The sync must follow the hashing, because the hashes may include writes that arrived while it ran.
	return h, r.opts.Store.SyncWrites(ctx)
}

// blocks serves a blocksRequest. Except in the mode smallBlocks, the block hashes were computed by the preceding hash
// request, and are taken from Repairs.recent.
func (r *Repairs) blocks(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*blocksRequest)
	if m.Mode == smallBlocks {
		hashes, err := r.hash(ctx, &m.hashRequest)
		if err != nil {
			return nil, err
		}
		return &blocksResponse{Large: hashes.LargePartitions}, nil
	}

	out := &blocksResponse{}
	if hashes := r.recent.take(m.nameFrom(q.From)); hashes != nil {
		out.Large = hashes.LargePartitions
	}
	return out, nil
}

// yield delays hashing a segment while this node is overloaded. The delay is bounded, so repair slows down but never
// stops.
func (r *Repairs) yield(ctx context.Context) error {
	for range yieldsMax {
		if r.opts.CheckLoad == nil || r.opts.CheckLoad() == nil {
			return nil
		}
		if !pause.For(ctx, yieldTime) {
			return ctx.Err()
		}
	}
	return nil
}

// gcBefore returns, for each token range, the time before which tombstones are purgeable. Such tombstones are left out
// of the comparison. All replicas get the same result, because they use the same time, and a range's repair time does
// not change while it is being repaired. If they differ all the same, the repair only sends
// tombstones that it need not send.
func (r *Repairs) gcBefore(t *schema.Table, now int64) token.Times {
	return r.opts.Metadata.State().PurgePolicy(t).Horizon(now)
}

var errNoTable = replica.Failed(replica.ReasonSchema, "the table no longer exists")

// pieceBytes returns the size above which a response is sent in pieces. A small node has memory for only a few
// megabytes of messages.
func (r *Repairs) pieceBytes() int { return 2 * r.opts.PageBytes }

// rows serves a rowsRequest, up to Options.PageBytes.
func (r *Repairs) rows(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*rowsRequest)
	if len(m.ResponseID) > 0 {
		return r.nextPiece(ctx, q)
	}
	t := r.opts.Metadata.State().Schema.Table(m.Table)
	if t == nil {
		return nil, errNoTable
	}

	block := wire.NewBlock(r.pieceBytes())
	defer block.Release()
	a := response.Response{Data: block.Bytes[:0]}
	write := func(ps row.Partitions, c *row.Command) error {
		// Purge first, so that a page is not left without cells.
		gcBefore := r.gcBefore(t, m.Now)
		pages := &pager{table: t, pageBytes: piecesPerPage * r.opts.Store.PieceBytes(), filter: &c.Filter,
			wholeBytes: r.opts.Store.WholeRowBytes(),
			Partitions: row.PurgePartitions(ps, &row.Purger{Table: t, Now: m.Now, GCBefore: gcBefore})}
		err := r.opts.Scheduler.Do(elastic.Repair, func() error {
			return a.Write(pages, c, response.Options{
				Data:      true,
				Selection: row.SelectionOptions{GCBefore: gcBefore},
				BytesMax:  r.opts.PageBytes,
			})
		})
		a.Data = pages.partial.appendTo(a.Data)
		return cmp.Or(err, ps.Close())
	}

	if len(m.Ranges) > 0 {
		ranges := ascending(m.Ranges)
		ps, err := r.opts.Store.ReadRanges(t, ranges, m.Behind, m.Now)
		if err != nil {
			return nil, err
		}
		err = write(withoutKeys{ps, m.Skip}, store.RangesCommand(t, ranges, m.Now))
		return r.firstPiece(ctx, q, uint64(ps.Done()), a.Data, err)
	}

	c := &row.Command{Table: t, Now: m.Now,
		Filter: row.Filter{Slices: row.AllRows(), PieceBytes: r.opts.Store.PieceBytes()}}
	c.Keys = []row.Key{{Prefix: r.opts.Partitioner.Prefix(m.Key), Bytes: m.Key}}
	if len(m.After) > 0 {
		c.After, c.AfterValues = m.After, m.AfterValues
	}
	if len(m.Until) > 0 {
		until := row.RowSlice(t, row.Clustering{Order: m.Until, Values: m.UntilValues})
		if m.AfterCell == nil {
			until.Start = nil
			until.StartValues = nil
			until.StartSize = 0
		}
		c.Filter.Slices = []row.Slice{until}
	}
	if m.AfterCell != nil {
		if err := m.AfterCell.resume(&c.Filter, t); err != nil {
			return nil, err
		}
	}

	// The row cache can hold data that a compaction has since dropped. The replica would then appear to have that data,
	// although its hash differs.
	ps, err := r.opts.Store.Read(c, store.Sequential)
	if err != nil {
		return nil, err
	}
	err = write(ps, c)
	return r.firstPiece(ctx, q, 0, a.Data, err)
}

// firstPiece returns the response with the rows that were read, and holds them if they exceed pieceBytes. Such rows
// have outgrown the pooled block, so they need no copy.
func (r *Repairs) firstPiece(
	ctx context.Context, q *wire.Request, done uint64, rows []byte, err error,
) (wire.Message, error) {
	if err != nil {
		return nil, err
	}
	m := q.Message.(*rowsRequest)
	// A load may have begun since admit. A replica that has not heard of it would purge its old tombstones on arrival.
	if m.ID == meta.UnregisteredRepair && !r.opts.Metadata.State().ServesRepair(m.ID, m.Epoch) {
		return nil, errEnded(m.ID)
	}
	if m.DigestOnly {
		digest := digestOf(done, rows)
		return r.sendRows(ctx, q, &rowsResponse{Data: digest[:]})
	}
	out := &rowsResponse{Done: done, Data: rows}
	if len(rows) > r.pieceBytes() {
		out.ResponseID, out.Data = make([]byte, 16), rows[:r.pieceBytes()]
		r.opts.Rand(out.ResponseID)
		r.oversized.put(string(out.ResponseID), rows)
	}
	return r.sendRows(ctx, q, out)
}

// nextPiece serves a request for more of a held response.
func (r *Repairs) nextPiece(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*rowsRequest)
	name := string(m.ResponseID)
	rows := r.oversized.take(name)
	if m.Offset >= uint64(len(rows)) {
		return nil, errors.New("the transfer of a large row was interrupted: repair again")
	}
	out := &rowsResponse{Data: rows[m.Offset:]}
	if len(out.Data) > r.pieceBytes() {
		out.ResponseID, out.Data = m.ResponseID, out.Data[:r.pieceBytes()]
		r.oversized.put(name, rows) // restarts the timer
	} else {
		r.oversized.drop(name)
	}
	return r.sendRows(ctx, q, out)
}

// ascending returns the longest prefix of ranges that is in token order.
func ascending(ranges []token.Range) []token.Range {
	for i := 1; i < len(ranges); i++ {
		if end := ranges[i-1].Right; end.IsMin() || ranges[i].Left.Less(end) {
			return ranges[:i]
		}
	}
	return ranges
}

// write serves a writeRequest. The response is empty.
func (r *Repairs) write(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*writeRequest)
	w := &written{done: make(chan struct{})}
	w.Epoch = m.Epoch
	if s := r.opts.Metadata.State(); s.Repair(m.ID) != nil {
		w.Epoch = s.Epoch // its replicas have not changed since; see admit
	}
	w.Mutation = m.Mutation
	// The repair may have ended since admit, so the replica checks it again inside the barrier. Otherwise a delayed
	// write could arrive after a later repair has released the tombstones that delete its rows.
	w.Repair = m.ID
	w.Deadline = q.Deadline()
	w.Owner = w
	r.opts.Replica.Write(&w.LocalWrite)
	<-w.done // Wait even if ctx is done, because the write uses the request's buffer.
	if w.Err != nil {
		return nil, fmt.Errorf("repair: write missing rows: %w", w.Err)
	}
	r.stats.ReceivedBytes.Add(int64(len(m.Mutation)))
	return nil, nil
}

// rounds serves a roundsRequest.
func (r *Repairs) rounds(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m, out := q.Message.(*roundsRequest), &roundsResponse{}
	if r.opts.Acceptor == nil {
		return out, nil
	}
	// If the previous attempt has found a bad block, this one skips its partitions.
	if ledger := paxosTable(r.opts.Metadata.State()); ledger != nil {
		if err := r.opts.Store.Examine(ctx, ledger.ID, store.OnDemand); err != nil {
			return nil, err
		}
	}

	scan := paxos.Scan{Ranges: m.Ranges, Before: m.Before, PartitionsMax: r.opts.SegmentPartitions}
	page, err := r.opts.Acceptor.Unfinished(scan, func(table schema.TableID, key []byte) bool {
		if slices.Contains(m.Tables, table) {
			out.Keys = append(out.Keys, tableKey{table, string(key)})
		}
		return len(out.Keys) < roundsMax
	})
	r.stats.ScannedRounds.Add(int64(page.Partitions))
	out.Rest = page.Rest
	return out, err
}

// written lets a goroutine wait for a local write.
type written struct {
	replica.LocalWrite
	done chan struct{}
}

// WriteDone implements replica.WriteOwner.
func (w *written) WriteDone(*replica.LocalWrite) { close(w.done) }
