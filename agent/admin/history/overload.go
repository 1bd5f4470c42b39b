package history

import (
	"fmt"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
)

// Overloaded records that this node is shedding load. role has had the most rejections, and may be empty. table and key
// are the hottest partition; table is nil if there is none. Only administrators get the role and the key.
func (e *Events) Overloaded(self helenus.Endpoint, role string, table *schema.Table, key []byte) {
	event := report.Event{Kind: report.OverloadEvent, Warning: true, User: role,
		Text: e.nameOf(self) + " is overloaded and rejects requests"}
	if table != nil {
		event.Text += " for a hot partition of " + table.QualifiedName()
		event.Detail = fmt.Sprintf("partition key %#x", key)
	}
	e.Record(event)
}
