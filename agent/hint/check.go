package hint

import (
	"bytes"
	"fmt"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// checkDropped verifies that there is a reason to drop each update of a hint that is missing from kept, the part that
// will be delivered. kept may be nil. See internal/assert/doc.go.
func (d *delivery) checkDropped(s *meta.State, rec record, kept []byte, now time.Time) error {
	if bytes.Equal(kept, rec.mutation) {
		return nil
	}
	if row.CheckMutation(rec.mutation) != nil {
		return nil //nolint:nilerr // no node could apply a malformed hint, so it may be dropped
	}
	all, _ := row.Updates(rec.mutation) // CheckMutation has accepted it
	delivered, _ := row.Updates(kept)   // empty if kept is
	for _, update := range all {
		if len(delivered) > 0 && bytes.Equal(update, delivered[0]) {
			delivered = delivered[1:]
			continue
		}
		id, key, _ := row.PeekUpdate(update)
		if t := s.Schema.Table(id); t != nil && !mayDrop(s, t, key, rec, now) {
			violationErr := fmt.Errorf("a write from %s is still needed", time.UnixMilli(rec.created).UTC())
			return d.hints.opts.Refusals.Check(assert.DiscardHint, violationErr, "node", d.queue.host.String(),
				"table", t.QualifiedName())
		}
	}
	return nil
}

// mayDrop reports whether a hint's update of one partition is obsolete, or could bring back deleted data.
func mayDrop(s *meta.State, t *schema.Table, key []byte, rec record, now time.Time) bool {
	if isPaxosTable(t) { // the record of a round is of no use without the round's update
		return true
	}
	return s.PurgePolicy(t).IsDispensable(s.Partitioner.Token(key), rec.began(), int64(rec.grace), now.UnixMilli())
}
