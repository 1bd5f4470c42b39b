package repair

import (
	"log/slog"
	"sync"
	"testing"
	"time"

	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/token"
)

func (c *nodes) wantNoRepairTime(s Session) {
	c.Helper()
	refusals := &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
	c.all[0].repairs.opts.Refusals = refusals
	_, err := c.all[0].repairAndRecord(c.Context(), s)
	count, at := refusals.Count(assert.RecordRepair), c.State().RepairedTimes(c.def.ID).Most()
	if err == nil || count != 1 || at != 0 {
		c.Errorf("error %v, %d refusals and repair time %d; want one refusal and no time", err, count, at)
	}
}

func TestRepairTimeIsRefusedIfReplicaWasLeftOut(t *testing.T) {
	run(t, 3, func(c *nodes) {
		s := c.session()
		forgetReplica := sync.OnceFunc(func() {
			for x := range c.all[0].repairs.runs {
				x.to, x.waves = x.to[:2], [][]int{{0, 1}}
			}
		})
		s.Trace = func(string) { forgetReplica() }
		c.wantNoRepairTime(s)
	})
}

func TestRepairTimeIsRefusedIfRangeWasLeftOut(t *testing.T) {
	run(t, 3, func(c *nodes) {
		s := c.session()
		announced := meta.Repair{ID: meta.RepairID{1}, Host: hostID(0), Tables: s.Tables, Ranges: s.Ranges,
			Before: time.Now().Unix(), AllReplicas: true}
		c.all[0].repairs.Note(announced.ID, true)
		s.Announced = Announced{ID: announced.ID, Epoch: c.must(meta.BeginRepair{Repair: announced}).Epoch}
		s.Ranges = []token.Range{{Right: token.FromInt64(0)}}
		c.wantNoRepairTime(s)
	})
}
