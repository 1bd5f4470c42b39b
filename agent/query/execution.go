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
	// uniqueMicros is the request's reservedTimes.uniqueMicros, in case it starts again.
	uniqueMicros int64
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

func (ex *execution) start(e *Engine, req *Request) {
	ex.generation++
	ex.open.Store(ex.generation)
	ex.req, ex.engine = req, e
	ex.beginAudit() // it may wait, so the metadata and the time are read afterwards
	ex.state = e.opts.Metadata.State()
	ex.Reset(e.node)
	ex.Meter = e.meter(&ex.deadline)
	ex.Memory = req.Memory
	ex.stmt = nil
	ex.metadataChanged = false
	ex.passedGate = false
	ex.took = 0
	ex.timestamp, ex.uniqueMicros = req.reserved.writeMicros, req.reserved.uniqueMicros
	ex.ReserveUnique(ex.uniqueMicros)
	req.reserved = reservedTimes{}
	ex.viewer = ""
	ex.usage.reset()
	ex.trim()
	ex.parts = ex.parts[:0]
	ex.bytes = ex.bytes[:0]
	ex.keys = ex.keys[:0]
	req.Result = Result{}
	ex.started = e.opts.Now()
	ex.nowSeconds = ex.started.Unix()
	if req.Params.HasNow {
		ex.nowSeconds = req.Params.NowSeconds
	}
}

// keptMax is the maximum size, in elements or bytes, of a buffer that is kept for the next request. Without a limit,
// one large batch would make a pooled Request large forever.
const keptMax = 64 << 10

// trim drops buffers that have become too large.
func (ex *execution) trim() {
	if cap(ex.bytes) > keptMax || cap(ex.parts) > keptMax || cap(ex.keys) > keptMax || cap(ex.spans) > keptMax {
		ex.bytes = nil
		ex.parts = nil
		ex.keys = nil
		ex.spans = nil
	}
	m := &ex.modifyRun
	if max(cap(m.buf), m.builder.InputBytes()) > keptMax || cap(m.items) > keptMax/16 {
		*m = modifyRun{}
	}
	m.lists = nil
	c := &ex.casRun
	c.plan = nil
	c.found = row.Buffered{}
	c.view = expr.Row{}
	if r := &ex.selectRun; cap(r.view.Scratch) > keptMax || cap(r.slices) > keptMax || r.live.Capacity() > keptMax/16 {
		*r = selectRun{}
	}
}

// micros returns the timestamp of this request's writes. If the client supplied none, the first call takes one from the
// node's clock.
func (ex *execution) micros() int64 {
	if ex.timestamp == 0 {
		if ex.req.Params.HasTimestamp {
			ex.timestamp = ex.req.Params.Timestamp
		} else {
			ex.timestamp = ex.engine.opts.Clock.Micros()
		}
	}
	return ex.timestamp
}

func (ex *execution) warn(text string) {
	ex.req.Result.Warnings = append(ex.req.Result.Warnings, text)
}

// fail ends the request with an error, or starts it again if it only lacked memory or a table's latest definition.
func (ex *execution) fail(err error) {
	if errors.Is(err, budget.ErrNoMemory) {
		ex.awaitMemory()
		return
	}
	if row.NeedsLaterDefinition(err) {
		ex.awaitDefinition(err)
		return
	}
	r := &ex.req.Result
	r.Kind = ResultError
	var caught *assert.Panic
	if errors.As(err, &caught) {
		ex.engine.abandon(ex, ex.generation, caught)
		return
	}
	if !errors.As(err, &r.Err) {
		r.Err = helenus.Errorf(helenus.CodeServer, "%s", err.Error())
		ex.engine.opts.Log.Error("request failed", "error", err)
	}
	ex.finish()
}

// catchUpWaitMax is how long a request waits for newer metadata. A node that takes longer is stuck, and the client
// should try another.
const catchUpWaitMax = 2 * time.Second

// awaitDefinition starts a request again with newer metadata, which the coordinator has asked for. It is for a request
// that has read rows which need a later definition, and has therefore not changed anything yet. The coordinator cannot
// repeat the read by itself, because the statement's plan belongs to the old definition.
func (ex *execution) awaitDefinition(cause error) {
	e, req := ex.engine, ex.req
	failure := helenus.Errorf(helenus.CodeServer, "%s", cause.Error())
	if req.Verb == VerbCells { // its caller has chosen the definition
		ex.fail(failure)
		return
	}
	ex.runInBackground(func() {
		ctx, cancel := context.WithTimeout(context.Background(), min(catchUpWaitMax, time.Until(ex.deadline.End())))
		defer cancel()
		if _, err := meta.Await(ctx, e.opts.Metadata, meta.AtLeast(ex.state.Epoch+1)); err != nil || ctx.Err() != nil {
			ex.fail(failure)
			return
		}
		// Later writes of the session must not overtake this one.
		req.reserved = reservedTimes{ex.timestamp, ex.uniqueMicros}
		e.execute(req)
	})
}

// finish notifies the owner, unless a panic has already failed the request. The execution must not be used afterwards.
func (ex *execution) finish() {
	if ex.open.CompareAndSwap(ex.generation, 0) {
		ex.recordUsage()
		if err := ex.req.Result.Err; ex.audit.on || err != nil {
			ex.endAudit(err)
		}
		if ex.audit.logsQueries {
			ex.logQueries(ex.req.Result.Err)
		}
		ex.modifyRun.releaseMutation()
		ex.req.Owner.RequestDone(ex.req)
	}
}

// finishWithRows completes the request with rows that do not come from a table.
func (ex *execution) finishWithRows(columns []ColumnSpec, rows [][][]byte) {
	out := ex.req.Out
	out.Begin(newResultMetadata(columns), false, false)
	for _, r := range rows {
		for _, cell := range r {
			out.Cell(cell)
		}
		out.EndRow()
	}
	out.End(nil)
	ex.req.Result.Kind = ResultRows
	ex.finish()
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
