package query

import (
	"errors"

	"helenus"
	"helenus/agent/tracing"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// TruncateTable identifies the table to truncate.
type TruncateTable struct {
	State *meta.State
	Table *schema.Table
}

// truncation is TRUNCATE.
type truncation struct {
	table   *schema.Table
	audited *auditEntry
}

func (c *compiler) planTruncate(s *parse.Truncate) (statement, error) {
	t, err := c.table(s.Table)
	if err != nil {
		return nil, err
	}
	if t.Virtual {
		return nil, helenus.Invalid("Cannot truncate virtual tables")
	}
	if t.View != nil {
		return nil, helenus.Invalid("Cannot TRUNCATE materialized view directly; must truncate base table instead")
	}
	if isDenylist(t) {
		return nil, errDenylistStatement
	}
	// Scripts for Cassandra truncate the traces and the repair history.
	if meta.IsSystemKeyspace(t.Keyspace) && t.Keyspace != tracing.Keyspace && t.Keyspace != "system_distributed" {
		return nil, helenus.Errorf(helenus.CodeUnauthorized, "%s keyspace is not user-modifiable.", t.Keyspace)
	}
	return &truncation{table: t, audited: c.dropEntry()}, nil
}

func (t *truncation) current(state *meta.State) bool {
	return state.Schema.Table(t.table.ID) == t.table
}

// truncateError returns the client's error. An error that names a failed replica is passed on unchanged. So is a
// refusal before the commit: as a truncate error, drivers would retry it, and Thrift would show a timeout without text.
func truncateError(err error) error {
	if codedErr, ok := errors.AsType[*helenus.Error](err); ok {
		// Errors after the commit are wrapped.
		refused := codedErr.Code == helenus.CodeInvalid && errors.Unwrap(err) == nil
		if refused || codedErr.Code == helenus.CodeTruncate {
			return codedErr
		}
	}
	return helenus.Errorf(helenus.CodeTruncate, "Error during truncate: %s", err.Error())
}

// execute implements statement. Truncation blocks, so it runs on a new goroutine.
func (t *truncation) execute(x *execution) {
	if err := x.auditDrop(t.audited); err != nil {
		x.fail(err)
		return
	}
	x.runInBackground(func() {
		if err := x.engine.opts.Truncate(TruncateTable{x.state, t.table}); err != nil {
			x.fail(truncateError(err))
			return
		}
		x.req.Result.Kind = ResultVoid
		x.finish()
	})
}
