package query

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/store/row"
)

// execution is the state of one request between its steps. It is embedded in the Request and reused with it, so a
// waiting request needs no goroutine and most requests allocate nothing.
type execution struct {
	expr.Env

	req    *Request
	engine *Engine
	state  *meta.State
	stmt   statement

	deadline expr.Deadline // for expressions, except during a read, which has its own

	viewer          string // if set, a read returns only the rows of this role; see limitToOwnRows
	metadataChanged bool
	passedGate      bool
	started         time.Time
	took            time.Duration // time spent in the coordinator, which is nearly all of it; 0 if unknown
	nowSeconds      int64
	timestamp       int64 // the request's write timestamp; 0 until micros is called, unless Detach has reserved it

	// sessionKeyspace is from when the request arrived. A later USE may run while the request waits for memory.
	sessionKeyspace string
	// caughtUp is set once this node has every change of the metadata that was committed before the request arrived.
	caughtUp bool

	// Buffers for the results of evaluating WHERE clauses. Their contents stay valid until the request ends.
	parts [][]byte
	bytes []byte
	keys  []row.Key
	spans []span
	rows  [1][][]byte
	one   [1][][]byte

	write Write
	read  Read
	cas   CAS

	selectRun selectRun
	modifyRun modifyRun
	casRun    casRun
	audit     auditTrail
	usage     usage

	// generation is incremented each time the Request is reused. open equals generation while the request is running,
	// and is zero once it has completed. A goroutine that panics compares open with the generation that it started
	// with, so that it cannot fail a later request that has reused the same Request.
	generation uint64
	open       atomic.Uint64
}

func (x *execution) start(e *Engine, req *Request) {
	x.generation++
	x.open.Store(x.generation)
	x.req, x.engine = req, e
	x.beginAudit() // it may wait, so the metadata and the time are read afterwards
	x.state = e.opts.Metadata.State()
	x.Reset(e.node)
	x.Meter = e.meter(&x.deadline)
	x.Memory = req.Memory
	x.stmt = nil
	x.metadataChanged = false
	x.passedGate = false
	x.took = 0
	x.timestamp, req.reservedMicros = req.reservedMicros, 0
	x.viewer = ""
	x.usage.reset()
	x.trim()
	x.parts = x.parts[:0]
	x.bytes = x.bytes[:0]
	x.keys = x.keys[:0]
	req.Result = Result{}
	x.started = e.opts.Now()
	x.nowSeconds = x.started.Unix()
	if req.Params.HasNow {
		x.nowSeconds = req.Params.NowSeconds
	}
}

// keptMax is the maximum size, in elements or bytes, of a buffer that is kept for the next request. Without a limit,
// one large batch would make a pooled Request large forever.
const keptMax = 64 << 10

// trim drops buffers that have become too large.
func (x *execution) trim() {
	if cap(x.bytes) > keptMax || cap(x.parts) > keptMax || cap(x.keys) > keptMax || cap(x.spans) > keptMax {
		x.bytes = nil
		x.parts = nil
		x.keys = nil
		x.spans = nil
	}
	m := &x.modifyRun
	if max(cap(m.buf), m.builder.InputBytes()) > keptMax || cap(m.items) > keptMax/16 {
		*m = modifyRun{}
	}
	m.lists = m.lists[:0]
	c := &x.casRun
	c.plan = nil
	c.found = row.Buffered{}
	c.view = expr.Row{}
	if r := &x.selectRun; cap(r.view.Scratch) > keptMax || cap(r.slices) > keptMax || r.live.Capacity() > keptMax/16 {
		*r = selectRun{}
	}
}

// micros returns the timestamp of this request's writes. If the client supplied none, the first call takes one from the
// node's clock.
func (x *execution) micros() int64 {
	if x.timestamp == 0 {
		if x.req.Params.HasTimestamp {
			x.timestamp = x.req.Params.Timestamp
		} else {
			x.timestamp = x.engine.opts.Clock.Micros()
		}
	}
	return x.timestamp
}

func (x *execution) warn(text string) {
	x.req.Result.Warnings = append(x.req.Result.Warnings, text)
}

// fail ends the request with an error, or starts it again if it only lacked memory or a table's latest definition.
func (x *execution) fail(err error) {
	if errors.Is(err, budget.ErrNoMemory) {
		x.awaitMemory()
		return
	}
	if row.NeedsLaterDefinition(err) {
		x.awaitDefinition(err)
		return
	}
	r := &x.req.Result
	r.Kind = ResultError
	var caught *assert.Panic
	if errors.As(err, &caught) {
		x.engine.abandon(x, x.generation, caught)
		return
	}
	if !errors.As(err, &r.Err) {
		r.Err = helenus.Errorf(helenus.CodeServer, "%s", err.Error())
		x.engine.opts.Log.Error("request failed", "error", err)
	}
	x.finish()
}

// catchUpWaitMax is how long a request waits for newer metadata. A node that takes longer is stuck, and the client
// should try another.
const catchUpWaitMax = 2 * time.Second

// awaitDefinition starts a request again with newer metadata, which the coordinator has asked for. It is for a request
// that has read rows which need a later definition, and has therefore not changed anything yet. The coordinator cannot
// repeat the read by itself, because the statement's plan belongs to the old definition.
func (x *execution) awaitDefinition(cause error) {
	e, req := x.engine, x.req
	failure := helenus.Errorf(helenus.CodeServer, "%s", cause.Error())
	if req.Verb == VerbCells { // its caller has chosen the definition
		x.fail(failure)
		return
	}
	x.runInBackground(func() {
		ctx, cancel := context.WithTimeout(context.Background(), min(catchUpWaitMax, time.Until(x.deadline.End())))
		defer cancel()
		if _, err := meta.Await(ctx, e.opts.Metadata, meta.AtLeast(x.state.Epoch+1)); err != nil || ctx.Err() != nil {
			x.fail(failure)
			return
		}
		req.reservedMicros = x.timestamp // later writes of the session must not overtake this one
		e.execute(req)
	})
}

// finish notifies the owner, unless a panic has already failed the request. The execution must not be used afterwards.
func (x *execution) finish() {
	if x.open.CompareAndSwap(x.generation, 0) {
		x.recordUsage()
		if err := x.req.Result.Err; x.audit.on || err != nil {
			x.endAudit(err)
		}
		if x.audit.logsQueries {
			x.logQueries(x.req.Result.Err)
		}
		checked.Poison(x.modifyRun.buf)
		x.req.Owner.RequestDone(x.req)
	}
}

// finishWithRows completes the request with rows that do not come from a table.
func (x *execution) finishWithRows(columns []ColumnSpec, rows [][][]byte) {
	out := x.req.Out
	out.Begin(newResultMetadata(columns), false, false)
	for _, r := range rows {
		for _, cell := range r {
			out.Cell(cell)
		}
		out.EndRow()
	}
	out.End(nil)
	x.req.Result.Kind = ResultRows
	x.finish()
}

// noOperation is a statement that does nothing.
type noOperation struct{}

// current implements statement.
func (noOperation) current(*meta.State) bool { return true }

// execute implements statement.
func (noOperation) execute(x *execution) {
	x.req.Result.Kind = ResultVoid
	x.finish()
}
