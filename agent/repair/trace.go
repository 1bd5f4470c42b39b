package repair

import (
	"fmt"

	"helenus/internal/cql/schema"
)

// trace adds an event to the session's trace, if it has one.
func (se *session) trace(format string, args ...any) {
	if se.spec.Trace != nil {
		se.spec.Trace(fmt.Sprintf(format, args...))
	}
}

func (se *session) traceTable(id schema.TableID, held []int64, segments int) {
	if t := se.repairs.opts.Metadata.State().Schema.Table(id); t != nil && se.spec.Trace != nil {
		text := fmt.Sprintf("Comparing %s in %d ranges, split into %d segments; about", t.QualifiedName(),
			len(se.spec.Ranges), segments)
		for i, bytes := range held {
			text += fmt.Sprintf(" %d bytes at %s", bytes, se.to[i].Addr.Addr())
		}
		se.spec.Trace(text)
	}
}

// traceSent traces the rows sent since before, if any.
func (se *session) traceSent(before Result) {
	se.mu.Lock()
	rows, bytes := se.result.SentRows-before.SentRows, se.result.SentBytes-before.SentBytes
	se.mu.Unlock()
	if rows > 0 {
		se.trace("%d rows (%d bytes) %s", rows, bytes,
			map[bool]string{true: "differ", false: "sent to replicas that lacked them"}[se.spec.Preview])
	}
}

func ending(err error) string {
	if err != nil {
		return err.Error()
	}
	return "done"
}
