// Package stream copies token ranges of tables between nodes as SSTables.
//
// The receiver drives a transfer, one unit of 8 to 32 GiB at a time. For each unit it opens a session, in which the
// source pins the relevant SSTables, reads the files in pieces, and ingests them all at once. Blocks are sent as they
// are on disk, without decoding rows. agent/movement decides what to copy from where.
package stream

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/transfer"
)

// Replica orders streaming with requests. *replica.Replica implements it.
type Replica interface {
	// Confirm blocks until this node has applied an epoch and has finished all requests planned before it.
	Confirm(ctx context.Context, e meta.Epoch) error
}

// Feeds are the changefeeds of this node.
type Feeds interface {
	// AwaitPublished reports whether the feeds of the receiver's datacenter have published all rows that this node has
	// in a table. It waits for a few seconds at most.
	AwaitPublished(ctx context.Context, table schema.TableID, receiver helenus.HostID) bool
}

// Options configure a Stream.
type Options struct {
	Store   *store.Store
	Replica Replica
	Feeds   Feeds // may be nil
	// Throttle, if set, blocks until bytes may be sent to a node.
	Throttle func(ctx context.Context, to helenus.HostID, bytes int64) error
	// Waits, if set, is called when the result of Waiting changes.
	Waits func()
	Log   *slog.Logger
	Wire  wire.Caller // sends requests to other nodes
	// UnitBytes is about how much Fetch transfers before it ingests it. Zero means 8 GiB; only tests set it.
	UnitBytes int64
	// Scheduler runs the receiving of SSTables. It may be nil.
	Scheduler *elastic.Scheduler
	// Panics counts and logs the panics that have failed a request or a Fetch. It may be nil.
	Panics *assert.Panics
}

// Stream serves SSTables to other nodes and fetches SSTables from them. Lock order: mu or session.reads, then
// session.mu.
type Stream struct {
	opts Options
	ctx  context.Context // for serving requests; cancelled by Close
	stop context.CancelFunc
	wg   sync.WaitGroup

	admitting lock.Mutex   // makes checking and reserving disk space atomic
	expected  atomic.Int64 // bytes that running copies will still write

	sentBytes, receivedBytes atomic.Int64 // since the node started
	sending, receiving       meter

	mu       checked.Mutex // guards the fields below
	last     uint64        // the last session or fetch number assigned
	sessions map[uint64]*session
	fetches  map[*fetch]bool
}

// New returns a Stream. The caller must Close it.
func New(opts Options) *Stream {
	opts.UnitBytes = cmp.Or(opts.UnitBytes, unitBytes)
	s := &Stream{opts: opts, sessions: map[uint64]*session{}, fetches: map[*fetch]bool{}}
	s.ctx, s.stop = context.WithCancel(context.Background())
	// Start the session numbers from the clock, so that they do not repeat after a restart. A receiver keeps retrying
	// with its old number. If that number belonged to a new session, it would accept the wrong files.
	s.last = uint64(time.Now().UnixNano())
	return s
}

// UnitBytes returns about how much Fetch transfers before it ingests it.
func (s *Stream) UnitBytes() int64 { return s.opts.UnitBytes }

// Close ends all sessions. Fetch must not be called afterwards.
func (s *Stream) Close() {
	s.mu.Lock() // so that no handler is about to start
	s.stop()
	s.mu.Unlock()
	s.wg.Wait()
	for _, one := range s.take(func(*session) bool { return true }) {
		one.close()
	}
}

// The verbs of this package. Their messages are CBOR, except for the file data. Each file is an sstable.Excerpt.
//
// The source sends blocks without verifying them. A receiver that gets bad bytes or codeUnread sends verbCheck, a
// readRequest without offset and length, and the source then verifies the SSTable against its checksums.
const (
	verbOpen   wire.VerbID = 64
	verbRead   wire.VerbID = 65
	verbClose  wire.VerbID = 66
	verbCheck  wire.VerbID = 67
	verbLosses wire.VerbID = 68
	verbSizes  wire.VerbID = 69
)

const (
	openTimeout       = 10 * time.Minute // opening flushes the memtable
	readTimeout       = time.Minute
	idleMax           = 5 * time.Minute // a session without requests for this long is closed
	idleCheckInterval = time.Minute
	sessionsMax       = 256
	readBytesMax      = 1 << 20 // the largest read served
)

// Verbs returns the requests that this package serves for other nodes.
func (s *Stream) Verbs() []wire.Verb {
	return []wire.Verb{
		{
			ID:          verbOpen,
			Name:        "STREAM_OPEN",
			Lane:        wire.Bulk,
			Timeout:     openTimeout,
			NewRequest:  func() wire.Message { return new(openRequest) },
			NewResponse: func() wire.Message { return new(openResponse) },
			Handle:      s.work(s.open),
		},
		{
			ID:          verbRead,
			Name:        "STREAM_READ",
			Lane:        wire.Bulk,
			Timeout:     readTimeout,
			NewRequest:  func() wire.Message { return new(readRequest) },
			NewResponse: func() wire.Message { return new(wire.Block) },
			Handle:      s.work(s.read),
		},
		{
			ID:         verbCheck,
			Name:       "STREAM_CHECK",
			Lane:       wire.Bulk,
			Timeout:    openTimeout,
			NewRequest: func() wire.Message { return new(readRequest) },
			Handle:     s.work(s.check),
		},
		{
			ID:          verbLosses,
			Name:        "STREAM_LOSSES",
			Lane:        wire.Bulk,
			Timeout:     openTimeout,
			NewRequest:  func() wire.Message { return new(lossesRequest) },
			NewResponse: func() wire.Message { return new(lossesResponse) },
			Handle:      s.work(s.losses),
		},
		{
			ID:          verbSizes,
			Name:        "STREAM_SIZES",
			Lane:        wire.Bulk,
			Timeout:     readTimeout,
			NewRequest:  func() wire.Message { return new(sizesRequest) },
			NewResponse: func() wire.Message { return new(sizesResponse) },
			Handle:      s.work(s.sizes),
		},
		{
			ID:         verbClose,
			Name:       "STREAM_CLOSE",
			Lane:       wire.Bulk,
			Timeout:    readTimeout,
			NewRequest: func() wire.Message { return new(closeRequest) },
			Handle: func(q *wire.Request) {
				if one := s.remove(q.Message.(*closeRequest).Session, q.From); one != nil {
					one.close()
				}
				q.Reply(nil)
			},
		},
	}
}

// work returns a wire handler that may block. Each request gets a goroutine; their number is bounded by the receivers'
// pipelining depth and by the wire's memory budget.
func (s *Stream) work(response func(ctx context.Context, q *wire.Request) (wire.Message, error)) func(*wire.Request) {
	return func(q *wire.Request) {
		s.mu.Lock()
		ended := s.ctx.Err() != nil
		if !ended {
			s.wg.Add(1)
		}
		s.mu.Unlock()
		if ended {
			q.Fail(helenus.Errorf(helenus.CodeOverloaded, "the node is shutting down"))
			return
		}

		go func() {
			defer s.wg.Done()
			ctx, cancel := context.WithDeadline(s.ctx, q.Deadline())
			defer cancel()

			m, err := func() (_ wire.Message, err error) {
				defer assert.Recover(&err)
				return response(ctx, q)
			}()
			s.opts.Panics.Note(err, "stream")
			if corrupt := new(transfer.CorruptionError); errors.As(err, &corrupt) {
				s.opts.Log.Warn("cannot stream corrupt SSTable", "file", corrupt.File, "to", q.From,
					"error", corrupt.Err)
			}

			if err != nil {
				q.Fail(ForReceiver(err))
				return
			}
			q.Reply(m)
		}()
	}
}

// ForReceiver returns the error with which a source fails a request. If the source has a corrupt SSTable or has lost
// data, that error satisfies IsCorrupt on the receiver.
func ForReceiver(err error) error {
	if corrupt, ok := errors.AsType[*transfer.CorruptionError](err); ok {
		return helenus.Errorf(codeCorrupt, "%s", path.Base(corrupt.File))
	}
	if _, lost := errors.AsType[*store.LossError](err); lost {
		return helenus.Errorf(codeLost, "%s", err.Error())
	}
	return err
}

// FlushError returns the error with which a source fails a request because it cannot flush. That error satisfies
// IsUnflushed on the receiver.
func FlushError(cause error) error { return helenus.Errorf(codeUnflushed, "%s", cause.Error()) }

// session pins a set of files until its receiver has fetched them.
type session struct {
	id        uint64
	to        helenus.HostID
	table     string
	operation Operation
	began     time.Time // when the first unit began
	total     int64     // the bytes of all units; estimated for the later ones
	export    *transfer.Export
	reads     []lock.Mutex // per file: a file allows one reader at a time
	// throttle, if set, blocks until bytes may be sent.
	throttle func(ctx context.Context, bytes int64) error

	mu     checked.Mutex // guards the fields below
	used   time.Time
	active int
	sent   int64
	ended  bool
}

// open creates a session. It first waits for the writes that were planned before the request's epoch. Those writes did
// not go to the receiver, so they must be in the SSTables that it gets (docs/design/movement.md, rule 9).
func (s *Stream) open(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*openRequest)
	if m.Session != 0 {
		one, err := s.begin(m.Session, q.From)
		if err != nil {
			return nil, err
		}
		defer one.end()
		return one.describe(), nil
	}

	if err := s.opts.Replica.Confirm(ctx, m.Epoch); err != nil {
		return nil, err
	}

	// Only SSTables are sent, so the flush must follow Confirm. Otherwise acknowledged writes that are still in a
	// memtable would never reach the receiver.
	if !m.Flushed {
		if err := s.opts.Store.Flush(ctx, m.Table); err != nil {
			return nil, cmp.Or(ctx.Err(), FlushError(err))
		}
	}

	x, err := s.opts.Store.ExportUnit(ctx, m.Table, m.Ranges, m.Later, m.UnitBytes)
	if err != nil {
		return nil, err
	}

	one := newSession(q.From, x, m.Operation)
	one.began = one.began.Add(-m.Elapsed)
	one.sent = m.DoneBytes
	one.total += m.DoneBytes
	if s.opts.Throttle != nil {
		one.throttle = func(ctx context.Context, bytes int64) error { return s.opts.Throttle(ctx, one.to, bytes) }
	}

	s.mu.Lock()
	full := len(s.sessions) >= sessionsMax
	if !full {
		s.addLocked(one)
	}
	s.mu.Unlock()
	if full {
		x.Close()
		return nil, helenus.Errorf(helenus.CodeOverloaded, "%d streams are open; try again later", sessionsMax)
	}

	response := one.describe()
	response.Published = s.opts.Feeds != nil && len(x.Files) > 0 && s.opts.Feeds.AwaitPublished(ctx, m.Table, q.From)
	return response, nil
}

// Offer creates a session in which one node may fetch SSTables that are not in this node's table; see Copy.Session. It
// takes ownership of x. throttle replaces Options.Throttle, and may be nil. The caller must call withdraw, which ends
// the session, and must limit the number of its offers.
func (s *Stream) Offer(
	to helenus.HostID, x *transfer.Export, op Operation, throttle func(ctx context.Context, bytes int64) error,
) (session uint64, withdraw func()) {
	one := newSession(to, x, op)
	one.throttle = throttle
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addLocked(one)
	return one.id, func() {
		s.remove(one.id, to)
		one.close()
	}
}

func newSession(to helenus.HostID, x *transfer.Export, op Operation) *session {
	return &session{to: to, table: x.Table(), operation: op, export: x, reads: make([]lock.Mutex, len(x.Files)),
		began: time.Now(), used: time.Now(), total: x.Size() + x.RestBytes}
}

func (s *Stream) addLocked(one *session) {
	s.last++
	one.id = s.last
	s.sessions[one.id] = one
}

func (s *session) describe() *openResponse {
	response := &openResponse{Session: s.id, Through: s.export.Through, RestBytes: s.export.RestBytes}
	for _, f := range s.export.Files {
		response.Files = append(response.Files, file{ID: f.ID(), Size: f.Size(), StoredBytes: f.StoredBytes()})
	}
	return response
}

// begin returns a node's session and registers a request with it. The caller must call the session's end method.
func (s *Stream) begin(id uint64, of helenus.HostID) (*session, error) {
	s.mu.Lock()
	one := s.sessions[id]
	s.mu.Unlock()
	if one == nil || one.to != of || !one.begin() {
		return nil, helenus.Errorf(codeGone, "stream %d no longer exists", id)
	}
	return one, nil
}

// use returns the file that a request names, and registers the request with the file's session, so that the file stays
// open. The caller must call the session's end method afterwards.
func (s *Stream) use(q *wire.Request) (*session, *transfer.ExportFile, error) {
	m := q.Message.(*readRequest)
	one, err := s.begin(m.Session, q.From)
	if err != nil {
		return nil, nil, err
	}
	if int(m.File) >= len(one.export.Files) {
		one.end()
		return nil, nil, helenus.Errorf(helenus.CodeProtocol, "stream %d has no file %d", m.Session, m.File)
	}
	return one, one.export.Files[m.File], nil
}

// check serves a verbCheck request. It verifies the source's copy of a file whose transfer failed.
func (s *Stream) check(_ context.Context, q *wire.Request) (wire.Message, error) {
	one, f, err := s.use(q)
	if err != nil {
		return nil, err
	}
	defer one.end()
	return nil, one.export.Check(f)
}

func (s *Stream) read(ctx context.Context, q *wire.Request) (wire.Message, error) {
	one, f, err := s.use(q)
	if err != nil {
		return nil, err
	}
	defer one.end()

	m := q.Message.(*readRequest)
	n := min(int64(m.Length), readBytesMax, f.Size()-int64(m.Offset))
	if n <= 0 {
		return nil, helenus.Errorf(helenus.CodeProtocol,
			"stream %d: cannot read %d bytes at offset %d of a file of size %d", m.Session, m.Length, m.Offset,
			f.Size())
	}
	if one.throttle != nil {
		if err := one.throttle(ctx, n); err != nil {
			return nil, err
		}
	}

	response := wire.NewBlock(int(n))
	one.reads[m.File].Lock()
	defer one.reads[m.File].Unlock()
	if _, err := f.ReadAt(response.Bytes, int64(m.Offset)); err != nil {
		return nil, helenus.Errorf(codeUnread, "stream: read %s: %v", f.Name(), err)
	}

	one.mu.Lock()
	one.sent += n
	one.mu.Unlock()
	s.sentBytes.Add(n)
	s.sending.add(work{bytes: n})
	return response, nil
}

// begin registers a read request with the session. The session's files are not closed until the request has called end.
// begin returns false if the session has already ended.
func (s *session) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return false
	}
	s.active++
	s.used = time.Now()
	return true
}

func (s *session) end() {
	s.mu.Lock()
	s.active--
	last := s.ended && s.active == 0
	s.mu.Unlock()
	if last {
		s.export.Close()
	}
}

// close releases the files as soon as no read is active.
func (s *session) close() {
	s.mu.Lock()
	first := !s.ended
	s.ended = true
	idle := s.active == 0
	s.mu.Unlock()
	if first && idle {
		s.export.Close()
	}
}

func (s *Stream) remove(id uint64, of helenus.HostID) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.sessions[id]
	if one == nil || one.to != of {
		return nil
	}
	delete(s.sessions, id)
	return one
}

// take removes and returns the sessions that match.
func (s *Stream) take(match func(*session) bool) (out []*session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, one := range s.sessions {
		if match(one) {
			delete(s.sessions, id)
			out = append(out, one)
		}
	}
	return out
}

// Run closes idle sessions until ctx is done.
func (s *Stream) Run(ctx context.Context) error {
	ticker := time.NewTicker(idleCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			for _, one := range s.take(func(o *session) bool { return o.idle(now) }) {
				s.opts.Log.Info("closing idle stream", "table", one.table, "to", one.to)
				one.close()
			}
		}
	}
}

func (s *session) idle(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.active == 0 && now.Sub(s.used) > idleMax
}

// Status is the progress of one incoming or outgoing stream.
type Status struct {
	Number    uint64 // unique on this node
	Began     time.Time
	Peer      helenus.HostID
	Table     string
	Operation Operation
	Sending   bool
	Bytes     int64 // transferred so far
	Total     int64
	Files     int
}

// Transferred returns the bytes that this node has streamed since it started.
func (s *Stream) Transferred() (sent, received int64) {
	return s.sentBytes.Load(), s.receivedBytes.Load()
}

// Active returns all streams in progress.
func (s *Stream) Active() (out []Status) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, o := range s.sessions {
		o.mu.Lock()
		if !o.ended {
			out = append(out, Status{
				Number:    o.id,
				Began:     o.began,
				Peer:      o.to,
				Table:     o.table,
				Operation: o.operation,
				Sending:   true,
				Bytes:     o.sent,
				Total:     o.total,
				Files:     len(o.export.Files),
			})
		}
		o.mu.Unlock()
	}

	for f := range s.fetches {
		out = append(out, Status{
			Number:    f.number,
			Began:     f.began,
			Peer:      f.from.ID,
			Table:     f.name,
			Operation: f.operation,
			Bytes:     f.bytes.Load(),
			Total:     f.total.Load(),
			Files:     int(f.files.Load()),
		})
	}
	return out
}
