package query

import (
	"net/netip"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
)

// SlowStatements records slow statements.
type SlowStatements interface {
	// Limit returns the duration above which Note is called. Zero disables it.
	Limit() time.Duration
	Note(SlowStatement)
}

// SlowStatement is a statement that exceeded the limit.
type SlowStatement struct {
	Text   string // with ? for each value
	Table  *schema.Table
	Took   time.Duration
	Client netip.AddrPort
}

// noteSlow records the request if it was slow. It must run before the owner is notified.
func (x *execution) noteSlow() {
	slow := x.engine.opts.Slow
	if slow == nil {
		return
	}
	limit := slow.Limit()
	if limit == 0 {
		return
	}
	took := x.took
	if took == 0 {
		took = x.engine.opts.Now().Sub(x.started)
	}
	if took <= limit {
		return
	}
	if t := x.table(); t != nil {
		slow.Note(SlowStatement{withoutValues(x.engine.textOf(x.req)), t, took, x.req.Session.Client})
	}
}

// withoutValues replaces the literals in a statement by ?. It must not panic, because the client is still waiting for
// its response.
func withoutValues(text string) (out string) {
	var err error
	defer func() {
		if err != nil {
			out = "not shown"
		}
	}()
	defer assert.Recover(&err)
	return parse.HideValues(text)
}

// table returns the table that the request reads or writes, or nil if there is none. For a batch, it returns the table
// of the first statement.
func (x *execution) table() *schema.Table {
	switch s := x.stmt.(type) {
	case *selectPlan:
		return s.Table
	case *modifyPlan:
		return s.table
	case *batchPlan:
		if len(s.items) > 0 {
			return s.items[0].plan.table
		}
	case *cellsRun:
		return s.firstTable()
	case nil:
		if x.req.Verb == VerbBatch && len(x.modifyRun.items) > 0 {
			return x.modifyRun.items[0].plan.table
		}
	}
	return nil
}
