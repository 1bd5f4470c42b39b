package repair

import (
	"context"
	"time"

	"helenus/internal/meta"
	"helenus/internal/pause"
)

// discardPeriod is the time between two checks for repair times in the future.
const discardPeriod = 1039 * time.Millisecond

// DiscardFutureTimes runs until ctx is done, and removes repair times that lie in the future from the metadata. Such
// a time comes from a wrong clock, and would allow tombstones to be purged that no repair has covered. trusted reports
// whether this node's clock is reliable enough to decide what is in the future.
func (r *Repairs) DiscardFutureTimes(ctx context.Context, trusted func() bool) error {
	// found and foundAt remember a repair time that was seen to be in the future, and when it was seen. If the metadata
	// cannot be changed for a while, the clock may pass that repair time, but the repair time is still wrong and must
	// be discarded.
	var found, foundAt int64
	for pause.For(ctx, discardPeriod) {
		s := r.opts.Metadata.State()
		if found == 0 || s.FutureRepairTime(foundAt) != found {
			// A node whose own clock is behind would take valid repair times for future ones.
			if found = s.FutureRepairTime(r.opts.Now().Unix()); found == 0 || !trusted() {
				found = 0
				continue
			}
			// Read the clock again, because trusted may have taken a while to compare clocks with other nodes.
			foundAt = r.opts.Now().Unix()
			found = s.FutureRepairTime(foundAt)
		}
		if found != 0 && r.discard(ctx, found, foundAt) {
			found = 0
		}
	}
	return nil
}

func (r *Repairs) discard(ctx context.Context, latest, now int64) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	at := time.Unix(latest, 0).UTC()
	if _, err := r.opts.Metadata.Commit(ctx, meta.DiscardRepairTimes{Now: now}); err != nil {
		r.opts.Log.Warn("failed to discard future repair times, will retry; tombstones are kept meanwhile",
			"latest", at, "error", err)
		return false
	}
	r.opts.Log.Warn("discarded repair times in the future; check the clocks", "latest", at)
	return true
}
