package query

import (
	"cmp"
	"strconv"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/agent/security/audit"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
)

// loggedStatement is a statement of a request that goes to the full query log.
type loggedStatement struct {
	text, keyspace string
	markers        []ColumnSpec
}

// noteForQueryLog notes the next statement of the request.
func (ex *execution) noteForQueryLog(text, keyspace string, markers []ColumnSpec) {
	if a := &ex.audit; a.logsQueries {
		a.statements = append(a.statements, loggedStatement{text, keyspace, markers})
	}
}

// logQueries adds a request that has ended with err, which may be nil, to the full query log. Requests that were not
// allowed to run are left out, because a mistyped statement may contain a secret anywhere.
func (ex *execution) logQueries(err *helenus.Error) {
	a, req := &ex.audit, ex.req
	defer func() { a.statements = nil }()
	if !a.running || req.Verb == VerbPrepare {
		return
	}

	q := audit.Query{Started: ex.started, Took: ex.engine.opts.Now().Sub(ex.started), User: ex.auditUser(),
		Source: req.Session.Client, Protocol: req.Session.Version, Consistency: req.Params.Consistency,
		Serial: req.Params.SerialConsistency, Timestamp: ex.timestamp, PageSize: req.Params.PageSize,
		Page: len(req.Params.PagingState) > 0}
	if err != nil {
		q.Error = errorKind(err.Code)
	}
	if req.Verb == VerbBatch {
		ex.engine.opts.Rand(q.Batch[:])
		q.BatchKind = [...]string{"LOGGED", "UNLOGGED", "COUNTER"}[req.BatchKind]
	}

	_, aboutRoles := ex.stmt.(roleStatement)
	for i, s := range a.statements {
		values := ex.Values
		if req.Verb == VerbBatch {
			values = req.Batch[i].Values
		}
		q.Text, q.Keyspace = s.text, s.keyspace
		q.Redacted = aboutRoles || mentionsPassword(s.text)
		if q.Redacted {
			q.Text = parse.HideValues(s.text)
			values = nil
		}
		q.Values, q.Truncated = appendLiterals(q.Values[:0], values, s.markers)
		q.Bound = q.Bound[:0]
		for _, v := range values[:len(q.Values)] {
			q.Bound = append(q.Bound, audit.BoundValue{Bytes: v.Bytes, Unset: v.Unset})
		}
		ex.engine.opts.Audit.LogQuery(&q)
	}
}

// literalBytesMax is the size of the largest value that is logged. Of a larger one, only the size is.
const literalBytesMax = 8 << 10

// appendLiterals formats as many bound values as the full query log has space for.
func appendLiterals(dst []string, values []Value, markers []ColumnSpec) (_ []string, truncated bool) {
	total := 0
	for i, v := range values[:min(len(values), len(markers))] {
		if total > audit.ValuesBytesMax {
			return dst, true
		}
		text, whole := loggedLiteral(markers[i].Type, v)
		dst = append(dst, text)
		total += len(text)
		truncated = truncated || !whole
	}
	return dst, truncated
}

// loggedLiteral returns a bound value as a literal or, if either of them is too large, the value's size.
func loggedLiteral(t *types.Type, v Value) (text string, whole bool) {
	if v.Unset {
		return "unset", true
	}
	if len(v.Bytes) <= literalBytesMax {
		meter := expr.Meter{BytesMax: 32 * literalBytesMax}
		if text, err := meter.FormatLiteral(t, v.Bytes); err == nil {
			return cmp.Or(text, "0x"), true
		}
	}
	return "(" + strconv.Itoa(len(v.Bytes)) + " bytes)", false
}
