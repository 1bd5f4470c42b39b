package replay

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/stress"
)

// A Load reads ahead by this much, so that operations need not wait for the disk.
const (
	readyMax      = 16 // chunks
	readyBytesMax = 16 << 20
)

// Load is a stress.Load that sends the requests of a plan once. It needs protocol v5, in which a request has a
// keyspace.
type Load struct {
	plan      *Plan
	selection Selection
	conn      *client.Conn // only to build requests
	keyspace  string

	ready      chan chunk
	readyBytes *semaphore.Weighted
	stop       context.CancelFunc
	reading    sync.WaitGroup
	readErr    error

	mu      sync.Mutex
	current []request // the rest of a chunk
	covered int64

	timestamp  atomic.Int64 // of the latest write
	unset      atomic.Int64
	lacksToken atomic.Bool
}

// NewLoad prepares the selected statements on conn, and starts to read the requests. The caller must close the Load.
func NewLoad(ctx context.Context, plan *Plan, selection Selection, conn *client.Conn) (*Load, error) {
	var keyspace string
	for _, s := range plan.statements.all {
		if s.skip != "" || (s.read == nil && !plan.opts.Writes) || !selection.hasStatement(s) {
			continue
		}
		// A statement that the node rejects is sent as text, so that each of its requests counts as an error.
		prepared, err := conn.Prepare(ctx, s.text, s.keyspace)
		if err != nil && !isFromNode(err) {
			return nil, err
		}
		s.prepared = prepared
		if prepared != nil && keyspace == "" {
			keyspace = s.table.Keyspace
		}
	}

	l := startLoad(ctx, plan, selection, conn)
	l.keyspace = keyspace
	return l, nil
}

func startLoad(ctx context.Context, plan *Plan, selection Selection, conn *client.Conn) *Load {
	l := &Load{plan: plan, selection: selection, conn: conn, ready: make(chan chunk, readyMax),
		readyBytes: semaphore.NewWeighted(readyBytesMax)}
	ctx, l.stop = context.WithCancel(ctx)
	l.reading.Go(func() { l.readErr = l.read(ctx) })
	return l
}

func isFromNode(err error) bool {
	_, ok := errors.AsType[*helenus.Error](err)
	return ok
}

// read passes on the selected requests in chunks, because a wakeup for each would cost more than decoding it.
func (l *Load) read(ctx context.Context) error {
	defer close(l.ready)
	var covered int64
	for c, err := range l.plan.spool.chunks(ctx) {
		if err != nil {
			return err
		}

		selected := c.requests[:0]
		for i := range c.requests {
			r := &c.requests[i]
			if !l.selection.hasStatement(r.statements[0]) {
				continue
			}
			covered++
			if l.isInShare(r) {
				r.covers = covered
				covered = 0
				selected = append(selected, *r)
			}
		}
		c.requests = selected

		if err := l.readyBytes.Acquire(ctx, weight(c)); err != nil {
			return err
		}
		select {
		case l.ready <- c:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// next returns the next request, or nil at the end.
func (l *Load) next() *request {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.current) == 0 {
		c, ok := <-l.ready
		if !ok {
			return nil
		}
		l.readyBytes.Release(weight(c))
		l.current = c.requests
	}

	r := &l.current[0]
	l.current = l.current[1:]
	l.covered += r.covers
	return r
}

func (l *Load) isInShare(r *request) bool {
	if l.selection.isAll() {
		return true
	}
	token, ok := r.token()
	if !ok {
		l.lacksToken.Store(true)
	}
	return !ok || l.selection.hasToken(token)
}

func weight(c chunk) int64 { return int64(min(c.bytes, readyBytesMax)) }

// Close stops reading, and returns the error that ended the load before the end of the log, if any.
func (l *Load) Close() error {
	l.stop()
	l.reading.Wait()
	if errors.Is(l.readErr, context.Canceled) {
		return nil
	}
	return l.readErr
}

// Keyspace returns the keyspace whose requests can be routed to their replicas. It may be empty.
func (l *Load) Keyspace() string { return l.keyspace }

// UnsetValues returns how many empty values of a Cassandra log were sent as unset.
func (l *Load) UnsetValues() int64 { return l.unset.Load() }

// Covered returns how many reads of the selected table have begun, or have been left out by the selected share.
func (l *Load) Covered() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.covered
}

// HasTokens reports whether all reads of the selected table so far have had a known token.
func (l *Load) HasTokens() bool { return !l.lacksToken.Load() }

// Kinds implements stress.Load.
func (l *Load) Kinds() (names []string) {
	for _, k := range l.plan.Kinds {
		names = append(names, k.Name)
	}
	return names
}

// Prepare implements stress.Load. It prepares all statements, because the kinds of batches share theirs.
func (l *Load) Prepare(ctx context.Context, conn *client.Conn, _ int) error {
	for _, s := range l.plan.statements.all {
		if s.prepared == nil {
			continue
		}
		// If the node rejects a statement by now, only the requests of that statement should fail.
		if _, err := conn.Prepare(ctx, s.text, s.keyspace); err != nil && !isFromNode(err) {
			return err
		}
	}
	return nil
}

// NewOperation implements stress.Load.
func (l *Load) NewOperation() stress.Operation { return &operation{load: l} }

// nextTimestamp returns the current time, or later than every earlier result. With its recorded timestamp, a write
// would lose against the data that is there, and against every replayed lightweight transaction.
func (l *Load) nextTimestamp() helenus.Timestamp {
	for {
		last := l.timestamp.Load()
		next := max(last+1, time.Now().UnixMicro())
		if l.timestamp.CompareAndSwap(last, next) {
			return helenus.Timestamp(next)
		}
	}
}

func (l *Load) encode(r *request, out *proto.Request) {
	switch first := r.statements[0]; {
	case r.IsBatch:
		*out = proto.Request{Header: proto.Header{Op: proto.OpBatch}, BatchType: r.BatchType}
		for i, s := range r.statements {
			item := proto.BatchItem{Values: r.Statements[i].Values}
			if s.prepared != nil {
				item.ID = s.prepared.ID
			} else {
				item.Text = []byte(s.text)
			}
			out.Batch = append(out.Batch, item)
		}
	case first.prepared != nil:
		*out = *l.conn.ExecuteRequest(first.prepared, r.Statements[0].Values...)
	default:
		*out = *l.conn.QueryRequest(first.text, r.Statements[0].Values...)
	}

	params := &out.Params
	if r.keyspace != "" && out.Op != proto.OpExecute {
		params.Keyspace = []byte(r.keyspace)
	}
	params.Consistency = r.Consistency
	if !l.plan.opts.Writes {
		params.Consistency = withoutPaxos(r.Consistency)
	}
	if r.isRead() {
		params.PageSize = r.PageSize
		return
	}

	params.Flags |= proto.ParamTimestamp
	params.Timestamp = l.nextTimestamp()
	if r.Serial.IsSerial() {
		params.Flags |= proto.ParamSerial
		params.Serial = r.Serial
	}
}

// operation is a request with its pages.
type operation struct {
	load        *Load
	request     *request
	sent        proto.Request
	pages, rows int
}

// Begin implements stress.Operation.
func (o *operation) Begin(uint64) (kind int, _ *proto.Request) {
	l := o.load
	r := l.next()
	if r == nil {
		return 0, nil
	}
	if n := r.restoreUnset(); n > 0 {
		l.unset.Add(n)
	}
	o.request = r
	o.pages, o.rows = 0, 0
	l.encode(r, &o.sent)
	return r.kind, &o.sent
}

// HandleResponse implements stress.Operation.
func (o *operation) HandleResponse(response *proto.Response) stress.OpResult {
	if !o.request.isRead() {
		return stress.OpResult{Partitions: 1, Rows: len(o.request.statements)}
	}
	o.pages++
	o.rows += response.Rows.Count
	if state := response.Rows.PagingState; state != nil && o.pages < o.request.pages {
		o.sent.Params.PagingState = append(o.sent.Params.PagingState[:0], state...)
		return stress.OpResult{Next: &o.sent}
	}
	return stress.OpResult{Partitions: 1, Rows: o.rows}
}

// Where implements stress.Operation.
func (o *operation) Where() string { return o.load.plan.where(o.request) }

// Failed implements stress.ErrorMapper.
func (o *operation) Failed(err error) error { return o.load.plan.redact(err) }

// Ended implements stress.Ender. An idle operation would otherwise keep its record in memory.
func (o *operation) Ended(error) { *o = operation{load: o.load} }

// Token implements stress.Router.
func (o *operation) Token() (int64, bool) {
	if o.request.statements[0].table.Keyspace != o.load.keyspace {
		return 0, false
	}
	return o.request.token()
}
