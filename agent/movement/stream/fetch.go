package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/transfer"
)

// Copy describes the data to fetch from one node.
type Copy struct {
	From      wire.Target
	Epoch     meta.Epoch // the source must have applied this epoch first
	Table     *schema.Table
	Ranges    []token.Range
	Operation Operation
	// Session, if not zero, is a session that the source has created with Offer. The copy then fetches the session's
	// files instead of the files of the source's table, as one unit, and cannot start again.
	Session uint64
	// Ingest, if set, replaces Store.Ingest, so that it can check the SSTables first.
	Ingest func(in *store.Incoming) error
	// FailIfFull makes the copy fail if the disk is too full, instead of waiting for free space.
	FailIfFull bool
	// CreditBytes is how much of the headroom the copy may use; see store.Store.RefetchCredit.
	CreditBytes int64
	// Priority says how much of the headroom the copy may use.
	Priority store.WritePriority
	// Stored, if not nil, is called with the disk space of each received file, and with its negative if the file is
	// discarded. That can be much less than the bytes of the stream; see sstable.Excerpt.StoredBytes.
	Stored func(bytes int64)
	// NextReady, if not nil, waits until more of Ranges may be streamed, and returns those. It is called at the start,
	// and whenever its last result has been ingested. The source flushes after each call.
	NextReady func() ([]token.Range, error)
	// Checkpoint, if not nil, is called with the ranges of each unit but the last, once they are durable. An error ends
	// the copy.
	Checkpoint func([]token.Range) error
}

const (
	// unitBytes is the usual size of a unit, and so about what a failure loses; see store.ExportUnit. A unit spans all
	// sorted runs of a table, so it must be much larger than a shard for most SSTables to be sent whole.
	unitBytes = 8 << 30
	// readBytes is the size of one read request. It is large because the source may read without read-ahead.
	readBytes  = 512 << 10
	depth      = 8 // requests in flight per file
	triesMax   = 8 // attempts per request
	retryAfter = 250 * time.Millisecond
	retryMax   = 10 * time.Second
)

// fetch is a Copy in progress.
type fetch struct {
	stream              *Stream
	number              uint64
	began               time.Time
	from                wire.Target
	table               schema.TableID
	name                string // the table's qualified name
	unitBytes           int64  // about how large the next unit should be
	mayReclaimMeanwhile bool   // the copy may start although it fits only once garbage has been reclaimed
	operation           Operation
	creditBytes         int64 // see Copy
	priority            store.WritePriority
	total, bytes, files atomic.Int64
	begin, progress     func(bytes int64)
	stored              func(bytes int64)     // see Copy
	stagedBytes         int64                 // what the current unit has passed to stored
	left                []token.Range         // the ranges that have not been ingested
	ready               []token.Range         // the ranges in left that may be streamed
	kept                int64                 // the bytes of the units that have been ingested
	flushed             bool                  // the source has flushed the table for the ready ranges
	expected            int64                 // the bytes that this copy has reserved in Stream.expected
	waits               atomic.Pointer[error] // set while it waits for disk space
}

// Fetch streams a table's ranges from a node. It ingests them in token order, in units that are each atomic, so after
// an error the first units remain. begin is called with each change of the total bytes, and progress with the bytes
// received; both may be nil. After a broken connection it resumes where it stopped. If the source has lost the session,
// it starts the unit again and reports negative progress. A panic fails the copy.
func (s *Stream) Fetch(ctx context.Context, c Copy, begin, progress func(bytes int64)) (err error) {
	defer func() {
		if caught := new(assert.Panic); errors.As(err, &caught) {
			s.opts.Panics.Note(caught, "stream")
			// The Panic is not wrapped, so that the caller does not count it again.
			err = fmt.Errorf("stream: copy %s from %s: %s", c.Table.QualifiedName(), c.From, caught.Error())
		}
	}()
	defer assert.Recover(&err)
	assert.That(len(c.Ranges) > 0, "stream: copy of %s has no ranges", c.Table.QualifiedName())
	f := &fetch{
		stream:      s,
		began:       time.Now(),
		from:        c.From,
		table:       c.Table.ID,
		name:        c.Table.QualifiedName(),
		unitBytes:   s.opts.UnitBytes,
		operation:   c.Operation,
		creditBytes: c.CreditBytes,
		priority:    c.Priority,
		begin:       begin,
		progress:    progress,
		stored:      c.Stored,
		left:        token.Normalize(c.Ranges),
	}
	// The other copies cannot be divided, cannot wait for reclaiming, or have no garbage to count on.
	f.mayReclaimMeanwhile = c.Session == 0 && !c.FailIfFull && c.Priority == store.AddsData

	// The source flushes only for the first unit, so a later unit may have a row whose tombstone is still in the
	// source's memtable. This Incoming stays empty; it keeps this node from purging such tombstones between units.
	hold, err := s.opts.Store.NewIncoming(c.Table.ID, c.Ranges)
	if err != nil {
		return fmt.Errorf("stream: copy %s from %s: %w", f.name, c.From, err)
	}
	defer func() { err = errors.Join(err, hold.Discard()) }()
	s.mu.Lock()
	s.last++
	f.number = s.last
	s.fetches[f] = true
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.fetches, f)
		s.mu.Unlock()
	}()
	defer f.setWaiting(nil)

	for len(f.left) > 0 {
		err := f.awaitReady(ctx, c)
		if err == nil {
			err = f.unit(ctx, c)
		}
		if err == nil {
			continue
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		var e *wire.Error
		switch {
		case IsCorrupt(err) && errors.As(err, &e):
			return &corruptError{c.Table, e}
		case errors.Is(err, errSmallerUnit):
		case isFull(err) && !c.FailIfFull:
			f.setWaiting(err)
			pause.For(ctx, spaceCheckInterval)
		case isGone(err) && c.Session == 0:
			// The whole unit starts again, because a new session may have other SSTables. Mixing the two could keep a
			// row and miss its tombstone, which the source has purged in between.
			s.opts.Log.Info("stream restarts because its session has ended", "table", f.name,
				"from", c.From)
		default:
			return fmt.Errorf("stream: copy %s from %s: %w", f.name, c.From, err)
		}
		if progress != nil {
			progress(f.kept - f.bytes.Load())
		}
		f.bytes.Store(f.kept)
	}
	return nil
}

// corruptError reports a corrupt SSTable or a loss on the source. Its text is published through gossip, and is kept
// short so that it is not truncated there.
type corruptError struct {
	table *schema.Table
	cause *wire.Error
}

func (e *corruptError) Error() string {
	name := e.table.QualifiedName()
	source := e.cause.To.Addr.Addr()
	if e.cause.Code == codeLost {
		return fmt.Sprintf("%s has lost data of %s: see ctl recover there", source, name)
	}
	return fmt.Sprintf("file %s of %s is corrupt on %s: see ctl recover there", e.cause.Reason, name, source)
}

func (e *corruptError) Unwrap() error { return e.cause }

// IsCorrupt reports whether a Fetch failed because an SSTable on its source is corrupt or missing.
func IsCorrupt(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && (e.Code == codeCorrupt || e.Code == codeLost)
}

// IsUnflushed reports whether a Fetch failed because its source could not flush the table.
func IsUnflushed(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == codeUnflushed
}

func isGone(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == codeGone
}

// awaitReady waits until some ranges may be streamed.
func (f *fetch) awaitReady(ctx context.Context, c Copy) error {
	if c.NextReady == nil {
		f.ready = f.left
	}
	if len(f.ready) > 0 {
		return nil
	}

	// NextReady may write to this node's disk. If that is full, the copy waits as it would during a unit.
	if f.waits.Load() != nil {
		if err := f.admit(ctx, 0, 0); err != nil {
			return err
		}
	}
	ready, err := c.NextReady()
	if IsCorrupt(err) {
		return err
	}
	if err != nil {
		return cmp.Or(f.checkSpace(0), err)
	}

	assert.That(len(ready) > 0, "stream: no more ranges of %s become ready", f.name)
	f.ready = token.Normalize(ready)
	// The caller may rely on rows that the source has received since its last flush.
	f.flushed = false
	return nil
}

// unit fetches and ingests the first unit of f.ready.
func (f *fetch) unit(ctx context.Context, c Copy) (err error) {
	// Register the incoming data with the store before the source selects its SSTables. From then on, compaction keeps
	// the tombstones that may be needed to shadow the data that is still to come.
	in, err := f.stream.opts.Store.NewIncoming(c.Table.ID, f.ready)
	if err != nil {
		return err
	}

	ingested := false
	defer func() {
		if !ingested {
			err = errors.Join(err, in.Discard())
			f.noteStaged(-f.stagedBytes)
		}
		f.stagedBytes = 0
	}()

	rest, err := f.fill(ctx, in, c)
	if err != nil {
		return err
	}

	got := token.Subtract(f.ready, rest)
	in.Narrow(got)
	if err := f.ingest(ctx, in, c); err != nil {
		return err
	}
	ingested = true

	// The unit counts as copied only now that it is durable. After an earlier checkpoint, a restart would skip ranges
	// that were never stored.
	f.left = token.Subtract(f.left, got)
	f.ready = rest
	f.kept = f.bytes.Load()
	if len(f.left) == 0 || c.Checkpoint == nil {
		return nil
	}
	return c.Checkpoint(got)
}

// ingest adds the SSTables of a unit to their table.
func (f *fetch) ingest(ctx context.Context, in *store.Incoming, c Copy) error {
	// The SSTables of a load come from a client, and must not be read before Copy.Ingest has checked them.
	if c.Operation != Load {
		if err := in.BuildIndexes(ctx); err != nil {
			return err
		}
	}

	if c.Ingest != nil {
		return c.Ingest(in)
	}
	return f.stream.opts.Store.Ingest(ctx, in)
}

// fill fetches the files of one unit into in, and returns the ready ranges that the source has left for later units.
func (f *fetch) fill(ctx context.Context, in *store.Incoming, c Copy) (rest []token.Range, err error) {
	response, err := f.ask(ctx, verbOpen, &openRequest{Epoch: c.Epoch, Table: c.Table.ID, Ranges: f.ready,
		Later: token.Subtract(f.left, f.ready), Operation: c.Operation, UnitBytes: f.unitBytes,
		Flushed: f.flushed, DoneBytes: f.kept, Elapsed: time.Since(f.began), Session: c.Session})
	if err != nil {
		return nil, err
	}
	// Only a successful response shows that the source has flushed. If this were set earlier, a retry could skip the
	// flush and miss the writes in the source's memtables.
	f.flushed = true
	opened := response.(*openResponse)
	in.Published = opened.Published
	defer func() { // Closing the session is best effort, because the source also closes idle sessions.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = wire.Do(ctx, f.stream.opts.Wire, f.from,
			wire.Call{Verb: verbClose, Request: &closeRequest{opened.Session}})
	}()
	if rest = token.Subtract(f.ready, []token.Range{{Right: opened.Through}}); slices.Equal(rest, f.ready) {
		return nil, errors.New("the source offered a unit outside the requested ranges")
	}
	return rest, f.receive(ctx, in, opened)
}

// receive fetches all files of a session into in.
func (f *fetch) receive(ctx context.Context, in *store.Incoming, opened *openResponse) error {
	var total, storedBytes int64
	for _, one := range opened.Files {
		total += one.Size
		storedBytes += one.diskBytes()
	}
	all := f.kept + total + opened.RestBytes
	before := f.total.Swap(all)
	f.files.Store(int64(len(opened.Files)))
	if f.begin != nil {
		f.begin(all - before)
	}
	if len(opened.Files) == 0 {
		return nil
	}
	if err := f.admit(ctx, storedBytes, opened.RestBytes); err != nil {
		return err
	}
	defer f.expect(0)
	for i, one := range opened.Files {
		receive := func() error { return f.file(ctx, in, opened.Session, uint64(i), one) }
		if err := f.stream.opts.Scheduler.Do(elastic.Streaming, receive); err != nil {
			return f.cause(ctx, opened.Session, uint64(i), err)
		}
		f.noteStaged(one.diskBytes())
	}
	if received := f.bytes.Load() - f.kept; received != total {
		assert.That(false, "stream: received %d bytes of %s, expected %d", received, f.name, total)
	}
	return nil
}

// cause finds out whether a failed transfer is due to a corrupt SSTable on the source. If the source could not read the
// file, or the file arrived corrupt, cause asks the source to verify it. It returns the corruption error if the source
// finds one, and err otherwise.
func (f *fetch) cause(ctx context.Context, session, number uint64, err error) error {
	var e *wire.Error
	if transfer.IsCorrupt(err) || (errors.As(err, &e) && e.Code == codeUnread) {
		check := wire.Call{Verb: verbCheck, Request: &readRequest{Session: session, File: number}}
		if _, found := wire.Do(ctx, f.stream.opts.Wire, f.from, check); IsCorrupt(found) {
			return found
		}
	}
	return err
}

// file fetches one file, with up to depth requests in flight.
func (f *fetch) file(ctx context.Context, in *store.Incoming, session, number uint64, one file) error {
	to, err := in.File(nil)
	if err != nil {
		return err
	}
	defer to.Abort() // does nothing after Finish

	ctx, cancel := context.WithCancel(ctx)
	type part struct {
		block *wire.Block
		err   error
	}
	var parts []chan part
	defer func() {
		cancel()
		for _, rest := range parts {
			<-rest
		}
	}()

	for next := int64(0); next < one.Size || len(parts) > 0; {
		for next < one.Size && len(parts) < depth {
			r := readRequest{session, number, uint64(next), uint64(min(readBytes, one.Size-next))}
			next += int64(r.Length)
			got := make(chan part, 1)
			parts = append(parts, got)
			go func() {
				block, err := f.readBlock(ctx, &r)
				got <- part{block, err}
			}()
		}

		began := time.Now()
		p := <-parts[0]
		parts = slices.Delete(parts, 0, 1)
		if p.err == nil {
			p.err = f.store(ctx, to, p.block.Bytes, time.Since(began))
		}
		p.block.Release()
		if p.err != nil {
			return p.err
		}
	}

	return to.Finish()
}

// store writes a block for which the receiver has waited that long, and then gives way to the commit log.
func (f *fetch) store(ctx context.Context, to io.Writer, block []byte, waited time.Duration) error {
	done := work{bytes: int64(len(block)), waiting: waited}
	began := time.Now()
	if _, err := to.Write(block); err != nil {
		return err
	}
	if err := f.received(done.bytes); err != nil {
		return err
	}
	done.storing = time.Since(began)
	err := f.stream.opts.Scheduler.PaceDisk(ctx, elastic.Streaming, done.bytes)
	done.paced = time.Since(began) - done.storing
	f.stream.receiving.add(done)
	return err
}

// readBlock fetches one piece of a file.
func (f *fetch) readBlock(ctx context.Context, r *readRequest) (block *wire.Block, err error) {
	defer assert.Recover(&err)
	response, err := f.ask(ctx, verbRead, r)
	block, _ = response.(*wire.Block)
	// The following blocks have already been requested at fixed offsets, so a short one would leave bytes out of the
	// file.
	if err == nil && uint64(len(block.Bytes)) != r.Length {
		err = fmt.Errorf("received %d bytes, requested %d", len(block.Bytes), r.Length)
	}
	return block, err
}

// ask sends a request and retries with backoff, unless the source itself returns an error.
func (f *fetch) ask(ctx context.Context, v wire.VerbID, request wire.Message) (wire.Message, error) {
	backoff := pause.Backoff{Min: retryAfter, Max: retryMax}
	for try := 1; ; try++ {
		response, err := wire.Do(ctx, f.stream.opts.Wire, f.from, wire.Call{Verb: v, Request: request})
		if err == nil || wire.KindOf(err) == wire.Failed || try == triesMax || !pause.For(ctx, backoff.Delay(try-1)) {
			return response, err
		}
	}
}
