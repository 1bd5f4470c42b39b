package paxos

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/sstable"
)

// A new replica needs the Paxos state of the replica that it replaces, because the rows alone do not show updates that
// were accepted but not applied. The new replica fetches the rounds first and the rows afterwards. That way, the copied
// rows include every round that the source has recorded as applied. For the others, see reapply.

// VerbRecords asks for the rounds of some tables in a token range.
const VerbRecords wire.VerbID = 92

const (
	recordsTimeout = 30 * time.Second
	recordsBytes   = 1 << 20 // approximate size limit of one response
	recordsScanned = 1 << 16 // how many partitions one request examines at most
	recordsCalls   = 4       // concurrent requests that this node serves
)

// Range requests the rounds of some tables' partitions in (Left, Right], which must not wrap.
type Range struct {
	Epoch       meta.Epoch // the receiver must have applied this epoch
	Tables      []schema.TableID
	Left, Right token.Token
	After       Position // where the previous response has ended
}

// Position is where a scan of system.paxos continues. The zero value is the start in a Range, and the end in Records.
type Position struct {
	Key []byte // of the last partition that was examined
	// Pending are the tables whose rounds of that partition have not been sent, because the response was full.
	Pending []schema.TableID
}

func (p *Position) appendTo(dst []byte) []byte {
	return appendTables(field.AppendBlock(dst, p.Key), p.Pending)
}

func readPosition(c *field.Reader) Position {
	key := c.Block()
	return Position{key, readTables(c)}
}

func appendTables(dst []byte, tables []schema.TableID) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(tables)))
	for _, id := range tables {
		dst = append(dst, id[:]...)
	}
	return dst
}

func readTables(c *field.Reader) (tables []schema.TableID) {
	for range c.Count(uint64(len(schema.TableID{}))) {
		tables = append(tables, c.ID())
	}
	return tables
}

// wanted returns the tables of r as a set.
func (r *Range) wanted() map[schema.TableID]bool {
	set := make(map[schema.TableID]bool, len(r.Tables))
	for _, id := range r.Tables {
		set[id] = true
	}
	return set
}

// AppendTo implements wire.Message.
func (r *Range) AppendTo(dst []byte) []byte {
	dst = appendTables(types.AppendUnsignedVInt(dst, uint64(r.Epoch)), r.Tables)
	for _, t := range [...]*token.Token{&r.Left, &r.Right} {
		dst = field.AppendBlock(types.AppendUnsignedVInt(dst, t.Prefix), []byte(t.Tail))
	}
	return r.After.appendTo(dst)
}

// Decode implements wire.Message.
func (r *Range) Decode(b []byte) error {
	c := field.Read(b)
	*r = Range{Epoch: meta.Epoch(c.Uvint())}
	r.Tables = readTables(&c)
	for _, t := range [...]*token.Token{&r.Left, &r.Right} {
		t.Prefix = c.Uvint()
		t.Tail = string(c.Block())
	}
	r.After = readPosition(&c)
	return c.Done("paxos: decode range")
}

// Records are rows of system.paxos.
type Records struct {
	Last     Position
	Mutation []byte // a row.Mutation with one update for each row; empty: there are none
}

// AppendTo implements wire.Message.
func (r *Records) AppendTo(dst []byte) []byte {
	return append(r.Last.appendTo(dst), r.Mutation...)
}

// Decode implements wire.Message.
func (r *Records) Decode(b []byte) error {
	c := field.Read(b)
	r.Last = readPosition(&c)
	r.Mutation = c.Rest()
	if c.OK() && len(r.Mutation) > 0 {
		return row.CheckMutation(r.Mutation)
	}
	return c.Done("paxos: decode records")
}

func (a *Acceptor) recordsVerb() wire.Verb {
	return wire.Verb{ID: VerbRecords, Name: "PAXOS_RECORDS", Lane: wire.Large, Timeout: recordsTimeout,
		NewRequest: func() wire.Message { return new(Range) }, NewResponse: func() wire.Message { return new(Records) },
		Handle: func(q *wire.Request) { a.opts.Replica.AtEpoch(q.Message.(*Range).Epoch, q, a.records) }}
}

// records serves a VerbRecords request. It first waits for the rounds that were planned before the request's epoch, so
// that the response includes them. At most recordsCalls requests are served at once, and the others wait until their
// deadline.
func (a *Acceptor) records(q *wire.Request) {
	go func() {
		defer a.opts.Panics.Contain("paxos")
		ctx, cancel := context.WithDeadline(context.Background(), q.Deadline())
		defer cancel()
		if a.handovers.Acquire(ctx, 1) != nil {
			q.Fail(errBusy)
			return
		}
		defer a.handovers.Release(1)

		out, err := a.confirmAndScan(ctx, q.Message.(*Range))
		_, lost := errors.AsType[*store.LossError](err)
		switch {
		case lost || errors.Is(err, sstable.ErrCorrupt):
			q.Fail(helenus.Errorf(codeCorrupt, "its system.paxos is corrupt or incomplete: see ctl recover there"))
		case err != nil:
			fail(q, err)
		default:
			q.Reply(out)
		}
	}()
}

// confirmAndScan scans only after the requests of earlier epochs have finished. Otherwise a round could be accepted
// here after the scan, without having been sent to the new replica.
func (a *Acceptor) confirmAndScan(ctx context.Context, m *Range) (*Records, error) {
	if err := a.opts.Replica.Confirm(ctx, m.Epoch); err != nil {
		return nil, err
	}
	return a.scan(m)
}

// codeCorrupt is an internode error code: the source cannot read its rounds.
const codeCorrupt helenus.ErrorCode = 0x20004

// IsCorrupt reports whether a Fetch failed because system.paxos on its source is corrupt, or has lost data.
func IsCorrupt(err error) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == codeCorrupt
}

var errBusy = errors.New("paxos: too many concurrent requests for Paxos state")

// scan reads the rows of a range.
func (a *Acceptor) scan(m *Range) (*Records, error) {
	l := a.opts.Ledger
	c := &row.Command{Table: l.Table, Filter: row.Filter{Slices: row.AllRows()}}
	c.Start = row.Bound{Open: true}
	c.End = row.Bound{Open: true}
	if m.Left != (token.Token{}) {
		c.Start = row.TokenBound(m.Left, false)
	}
	if m.Right != (token.Token{}) {
		c.End = row.TokenBound(m.Right, true)
	}
	if key := m.After.Key; len(key) > 0 {
		c.Start = row.KeyBound(row.Key{Prefix: a.opts.Partitioner.Prefix(key), Bytes: key}, len(m.After.Pending) > 0)
	}
	ps, err := a.opts.Store.Read(c, store.Blocking)
	if err != nil {
		return nil, err
	}
	out, err := l.collect(ps, m)
	closeErr := a.opts.Store.Finish(ps, err)
	return out, cmp.Or(err, closeErr)
}

// collect returns the response to m, whose partitions are in ps.
func (l *Ledger) collect(ps row.Partitions, m *Range) (*Records, error) {
	page := &recordsPage{ledger: l, request: m, wanted: m.wanted()}
	for scanned := 0; page.size < recordsBytes && scanned < recordsScanned; scanned++ {
		p, err := ps.Next()
		if err != nil {
			return nil, err
		}
		if p == nil {
			page.last = Position{}
			break
		}
		if err := page.add(p); err != nil {
			return nil, err
		}
	}
	out := &Records{Last: page.last}
	if len(page.updates) > 0 {
		out.Mutation = row.AppendMutation(nil, page.updates...)
	}
	return out, nil
}

// recordsPage is a response that is being built.
type recordsPage struct {
	ledger  *Ledger
	request *Range
	wanted  map[schema.TableID]bool
	updates [][]byte
	size    int // of updates
	last    Position
}

// add adds the wanted rows of a partition. It may have a large round for each of many tables, so the page can end
// within it.
func (r *recordsPage) add(p row.Partition) error {
	r.last.Key = append(r.last.Key[:0], p.Key().Bytes...)
	after := &r.request.After
	resumes := bytes.Equal(after.Key, r.last.Key)
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return err
		}
		if u.Row == nil {
			continue
		}
		id, ok := tableOf(r.ledger.Table, u.Row.Clustering)
		switch {
		case !ok, !r.wanted[id], resumes && !slices.Contains(after.Pending, id):
		case r.size >= recordsBytes:
			r.last.Pending = append(r.last.Pending, id)
		default:
			update, err := row.AppendUpdate(nil, r.ledger.Table, &singleRow{p, u})
			if err != nil {
				return err
			}
			r.updates = append(r.updates, update)
			r.size += len(update)
		}
	}
}

// singleRow is a partition with only one of its rows.
type singleRow struct {
	row.Partition
	next *row.Unfiltered
}

// Next implements row.Partition.
func (s *singleRow) Next() (*row.Unfiltered, error) {
	u := s.next
	s.next = nil
	return u, nil
}

// requestsFor returns one request for each token range in which the same tables are wanted. No two overlap.
func requestsFor(wanted map[schema.TableID][]token.Range) (requests []*Range) {
	borders := []token.Token{{}}
	normalized := map[schema.TableID][]token.Range{}
	for id, ranges := range wanted {
		normalized[id] = token.Normalize(ranges)
		for _, r := range normalized[id] {
			borders = append(borders, r.Left, r.Right)
		}
	}
	slices.SortFunc(borders, token.Token.Compare)
	borders = slices.Compact(borders)
	for i, left := range borders {
		requests = append(requests, &Range{Left: left, Right: borders[(i+1)%len(borders)]})
	}
	byID := func(a, b schema.TableID) int { return bytes.Compare(a[:], b[:]) }
	for _, id := range slices.SortedFunc(maps.Keys(wanted), byID) {
		for _, r := range normalized[id] {
			first, _ := slices.BinarySearchFunc(borders, r.Left, token.Token.Compare)
			for _, m := range requests[first:] {
				m.Tables = append(m.Tables, id)
				if m.Right == r.Right {
					break
				}
			}
		}
	}
	return slices.DeleteFunc(requests, func(m *Range) bool { return len(m.Tables) == 0 })
}

// Fetch copies another node's Paxos state to this node: its rounds in the wanted ranges of each table, and then its
// promises. The other node scans each token once, and only after it has applied the metadata of the given epoch.
//
// The caller must go on to copy or compare that node's rows of all these ranges, because the rounds count as applied
// here if they are applied there. If it cannot, it must start these ranges again: rounds first, and then rows.
//
// p is the priority with which those rows are stored on a full disk.
func (a *Acceptor) Fetch(
	ctx context.Context, from wire.Target, epoch meta.Epoch, wanted map[schema.TableID][]token.Range,
	p store.WritePriority,
) error {
	for _, m := range requestsFor(wanted) {
		assert.Invariant(m.Right.IsMin() || m.Left.Less(m.Right), "paxos: a request for rounds wraps around the ring")
		// A movement can last longer than its starting epoch stays usable: after a recovery of the metadata, replicas
		// reject older epochs. Use an epoch that is still accepted.
		m.Epoch = max(epoch, a.opts.States.State().Epoch.IncarnationStart())
		if err := a.fetchRange(ctx, from, m, p); err != nil {
			return fmt.Errorf("paxos: fetch rounds from %s: %w", from, err)
		}
	}
	// Without the promises, this node could help to decide a ballot below one that the old replicas have promised. An
	// update that a minority has accepted under that higher ballot could later replace the acknowledged write.
	if err := a.takePromises(ctx, from); err != nil {
		return fmt.Errorf("paxos: fetch promises from %s: %w", from, err)
	}
	return nil
}

func (a *Acceptor) fetchRange(ctx context.Context, from wire.Target, m *Range, p store.WritePriority) error {
	for more := true; more; more = len(m.After.Key) > 0 {
		page, err := ask[Records](ctx, a, from, VerbRecords, m)
		if err != nil {
			return err
		}
		fetched, err := a.decodeRecords(page)
		if err != nil {
			return err
		}
		if err := a.storeFetched(ctx, m.Epoch, fetched, p); err != nil {
			return err
		}
		if err := a.reapply(ctx, m, page.Last.Key, fetched, p); err != nil {
			return err
		}
		m.After = page.Last
	}
	return nil
}

// fetchedRecord is a row of a source's system.paxos.
type fetchedRecord struct {
	table   schema.TableID
	key     []byte
	applied Ballot
	update  []byte // writes the row
}

func (a *Acceptor) decodeRecords(page *Records) (out []fetchedRecord, err error) {
	if len(page.Mutation) == 0 {
		return nil, nil
	}
	updates, err := row.Updates(page.Mutation)
	if err != nil {
		return nil, err
	}

	l := a.opts.Ledger
	var u row.Update
	for _, update := range updates {
		if err := u.Reset(update, l.Table, a.opts.Partitioner); err != nil {
			return nil, err
		}
		first, err := u.Next()
		if err != nil {
			return nil, err
		}
		if first == nil || first.Row == nil {
			return nil, errors.New("the response has an update without a row")
		}

		var r record
		if err := l.decodeRow(first.Row, &r); err != nil {
			return nil, err
		}
		if table, ok := tableOf(l.Table, first.Row.Clustering); ok {
			out = append(out, fetchedRecord{table, u.Key().Bytes, r.applied, update})
		}
	}
	return out, nil
}

// storeFetched stores a source's records.
//
// A current replica needs other nodes' rounds only during a movement, which may leave it with fewer peers. At any other
// time, a copy would pass for its vote; see mayBeCopy. That holds after a loss too: a refetch keeps the node's own
// rounds, and a repair ends the rounds that it has forgotten.
//
// It also counts towards majorities while it waits for the source's rows, which may never arrive. If it reported a
// round as applied, the next round would omit that update too early.
func (a *Acceptor) storeFetched(
	ctx context.Context, epoch meta.Epoch, fetched []fetchedRecord, p store.WritePriority,
) (err error) {
	l := a.opts.Ledger
	s := a.opts.States.State()
	dropApplied := func(r *row.Row) {
		r.Cells = slices.DeleteFunc(r.Cells, func(c row.Cell) bool { return int(c.Column) == l.commit.Position })
	}
	var kept [][]byte
	for _, f := range fetched {
		if s.Retired(f.table) {
			continue
		}
		update := f.update
		switch isReplica := a.isReplica(s, f.table, f.key); {
		case isReplica && s.Movement == nil:
			continue
		case isReplica:
			update, err = replica.EditRows(update, l.Table, a.opts.Partitioner, dropApplied)
		}
		if err != nil {
			return err
		}
		kept = append(kept, update)
	}
	return a.storeInParts(ctx, epoch, kept, p)
}

// storeInParts stores updates in as many mutations as they need. Each round has fitted into one, but a page need not.
func (a *Acceptor) storeInParts(ctx context.Context, epoch meta.Epoch, updates [][]byte, p store.WritePriority) error {
	const lengthBytes = binary.MaxVarintLen64 // for each update, and for their number
	for len(updates) > 0 {
		n := 1
		size := len(updates[0]) + 2*lengthBytes
		for ; n < len(updates) && size+len(updates[n])+lengthBytes <= a.opts.Store.MutationBytesMax(); n++ {
			size += len(updates[n]) + lengthBytes
		}
		if err := a.store(ctx, epoch, row.AppendMutation(nil, updates[:n]...), p); err != nil {
			return err
		}
		updates = updates[n:]
	}
	return nil
}

// isVoter reports whether this node is a current replica of a partition, and has not lost data there.
func (a *Acceptor) isVoter(s *meta.State, table schema.TableID, key []byte) bool {
	return a.isReplica(s, table, key) && a.opts.Store.CheckKeyComplete(table, key) == nil
}

// isReplica reports whether this node is a current replica of a partition.
func (a *Acceptor) isReplica(s *meta.State, table schema.TableID, key []byte) bool {
	t := s.Schema.Table(table)
	if t == nil {
		return false
	}
	replicas := s.Placement(t.Keyspace).Replicas(a.opts.Partitioner.Token(key))
	return slices.ContainsFunc(replicas, func(n *ring.Node) bool { return n.HostID == a.opts.Self })
}

// ask sends a request and waits for the response.
func ask[T any](ctx context.Context, a *Acceptor, from wire.Target, v wire.VerbID, request wire.Message) (*T, error) {
	m, err := wire.Do(ctx, a.opts.Wire, from, wire.Call{Verb: v, Request: request, Timeout: recordsTimeout})
	response, _ := any(m).(*T)
	return response, err
}

func (a *Acceptor) store(ctx context.Context, epoch meta.Epoch, mutation []byte, p store.WritePriority) error {
	done := make(chan error, 1)
	a.persist(replica.LocalWrite{Epoch: epoch, Mutation: mutation, Priority: p}, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
