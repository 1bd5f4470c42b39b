package coord

import (
	"errors"
	"log/slog"
	"testing"

	"helenus"
	"helenus/internal/assert"
	"helenus/store/row"
)

// A replica returns a deletion outside the slices. The read must neither spread it nor succeed without its repair.
func TestReadFailsIfRepairIsRefused(t *testing.T) {
	refusals := &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
	s := three
	s.change = func(_ int, o *Options) { o.Refusals = refusals }
	run(t, s, func(c *nodes) {
		c.applyAt(1, "ks", "partition 1\nrow 1 del=5/1000")
		cmd := c.command("ks", 1)
		owner := &narrowingOwner{shownRows: &shownRows{c: cmd, done: make(chan struct{}, 2)}}
		r := &Read{State: c.state, Consistency: helenus.All, Command: cmd, Done: owner}
		c.all[0].coord.Read(r)
		<-owner.done
		failure, ok := errors.AsType[*helenus.Error](r.Err)
		refused := ok && failure.Code == helenus.CodeReadFailure
		if count := refusals.Count(assert.RepairDeletion); !refused || count != 1 || c.holders("ks", 1) != "1" {
			c.Errorf("error %v, %d refusals, and the deletion is on nodes %s; want one refusal and only node 1", r.Err,
				count, c.holders("ks", 1))
		}
	})
}

// narrowingOwner takes the first rows out of the command's slices once the replicas have responded.
type narrowingOwner struct{ *shownRows }

// Partitions implements ReadOwner.
func (o *narrowingOwner) Partitions(ps row.Partitions) error {
	_, bound := row.AppendBound(nil, o.c.Table, [][]byte{{0, 0, 0, 2}}, false)
	o.c.Filter.Slices[0].Start = bound.Order
	return o.shownRows.Partitions(ps)
}
