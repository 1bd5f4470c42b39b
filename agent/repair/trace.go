package repair

import (
	"fmt"

	"helenus/internal/cql/schema"
)

// trace adds an event to the session's trace, if it has one.
func (x *session) trace(format string, args ...any) {
	if x.s.Trace != nil {
		x.s.Trace(fmt.Sprintf(format, args...))
	}
}

func (x *session) traceTable(id schema.TableID, held []int64, segments int) {
	if t := x.r.opts.Metadata.State().Schema.Table(id); t != nil && x.s.Trace != nil {
		text := fmt.Sprintf("Comparing %s in %d ranges, split into %d segments; about", t.QualifiedName(),
			len(x.s.Ranges), segments)
		for i, bytes := range held {
			text += fmt.Sprintf(" %d bytes at %s", bytes, x.to[i].Addr.Addr())
		}
		x.s.Trace(text)
	}
}

// traceSent traces the rows sent since before, if any.
func (x *session) traceSent(before Result) {
	x.mu.Lock()
	rows, bytes := x.result.SentRows-before.SentRows, x.result.SentBytes-before.SentBytes
	x.mu.Unlock()
	if rows > 0 {
		x.trace("%d rows (%d bytes) %s", rows, bytes,
			map[bool]string{true: "differ", false: "sent to replicas that lacked them"}[x.s.Preview])
	}
}

func ending(err error) string {
	if err != nil {
		return err.Error()
	}
	return "done"
}
