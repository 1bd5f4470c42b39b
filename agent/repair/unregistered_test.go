package repair

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

// An unregistered session sends rows to an empty replica instead of SSTables, and leaves the metadata alone.
func TestUnregisteredSendsOnlyRows(t *testing.T) {
	runWith(t, 2, thresholds{repair: Thresholds{CopyBytes: 1}}, func(c *nodes) {
		const rows = 20
		for k := range rows {
			c.put(0, fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		}
		c.flush(0)
		s, epoch := c.session(), c.State().Epoch
		s.Unregistered = true
		got := c.repair(0, s)
		if got.SentRows != rows || got.CopiedBytes != 0 || got.Complete || c.State().Epoch != epoch {
			t.Errorf("repair = %+v, and the epoch went from %d to %d", got, epoch, c.State().Epoch)
		}
		c.mustBeEqual("after the repair")
	})
}

func TestUnregisteredEndsWithItsEpoch(t *testing.T) {
	run(t, 2, func(c *nodes) {
		c.put(0, "partition 1\nrow 1 live=5 v=x@5")
		// The throttle is called between the read of the row and its write.
		c.all[0].repairs.opts.Throttle = func(ctx context.Context, _ helenus.HostID, _ int64) error {
			_, err := c.commit(ctx, setGrace("1"))
			return err
		}
		s, epoch := c.session(), c.State().Epoch
		s.Unregistered = true
		if _, err := c.all[0].repairs.Run(c.Context(), s); !errors.Is(err, ErrEpochChanged) || c.content(1) != "" {
			t.Errorf("Run = %v, and the replica has %q", err, c.content(1))
		}
		late := about{Epoch: epoch, ID: meta.UnregisteredRepair, Table: c.def.ID}
		if err := ask(c.Context(), c.all[0].repairs, c.all[1].target, verbSize, &sizeRequest{about: late},
			new(sizeResponse)); err == nil {
			t.Error("a replica serves a read of an earlier epoch")
		}
	})
}
