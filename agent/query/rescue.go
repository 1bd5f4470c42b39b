package query

import (
	"strings"

	"helenus"
	"helenus/agent/query/stats"
	"helenus/internal/assert"
	"helenus/internal/cql/parse"
)

// rescue must be deferred by every entry point that works on a request. It turns a panic into the request's error, so
// that the node survives. The second argument is the value of x.generation when the work began. After a panic the
// Request is never reused, because other goroutines may still be working on it.
func (e *Engine) rescue(x *execution, generation uint64) {
	caught := assert.Caught(recover())
	if caught == nil {
		return
	}
	if e.opts.Panics == nil {
		panic(caught.Value)
	}
	e.abandon(x, generation, caught)
}

func (e *Engine) abandon(x *execution, generation uint64, caught *assert.Panic) {
	if !x.open.CompareAndSwap(generation, 0) {
		e.opts.Panics.Report(caught, "statement", "(already completed)")
		return
	}
	x.write.Abandon()
	x.read.Abandon()
	r := x.req
	e.opts.Panics.Report(caught, "statement", e.textOf(r))
	x.endAudit(internalError(caught))
	e.countPanic(r, caught)
	r.Owner.RequestDone(&Request{Session: r.Session, Verb: r.Verb, Owner: r.Owner,
		Result: Result{Kind: ResultError, Err: internalError(caught), Abandoned: true}})
}

// countPanic must not panic itself, because the client is still waiting for its response.
func (e *Engine) countPanic(r *Request, caught *assert.Panic) {
	defer e.opts.Panics.Contain("statement statistics")
	e.CountFailure(r.Session, r.PreparedID(), stats.OutcomeOf(internalError(caught), 0))
}

func internalError(caught *assert.Panic) *helenus.Error {
	return helenus.Errorf(helenus.CodeServer, "%s; see this node's log for details", caught.Error())
}

// runInBackground continues with the request on a new goroutine.
func (ex *execution) runInBackground(f func()) {
	e, generation := ex.engine, ex.generation
	go func() {
		defer e.rescue(ex, generation)
		f()
	}()
}

// textBytesMax is how much of a statement is logged.
const textBytesMax = 4 << 10

// textOf returns the statement of a request for the log, without passwords.
func (e *Engine) textOf(r *Request) (text string) {
	var err error
	defer func() {
		if err != nil { // the parser itself may have caused the panic
			text = "not shown"
		}
	}()
	defer assert.Recover(&err)
	var all []string
	add := func(id []byte, text string) {
		if p := e.prepared.get(id); len(id) > 0 && p != nil {
			text = p.text
		}
		all = append(all, parse.HidePassword(text[:min(len(text), textBytesMax)]))
	}
	add(r.ID, r.Text)
	for i := range r.Batch[:min(len(r.Batch), 10)] {
		add(r.Batch[i].ID, r.Batch[i].Text)
	}
	text = strings.TrimSpace(strings.Join(all, " "))
	return text[:min(len(text), textBytesMax)]
}
