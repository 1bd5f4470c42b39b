package backup

import (
	"context"
	"math"
	"sync"
	"time"

	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// pinnableBytes returns how many bytes of SSTables base backups may keep pinned. Nothing frees the garbage in a pinned
// SSTable, so pins are limited from half a headroom before the store would refuse writes. That leaves it time to
// reclaim the garbage.
func (u *uploader) pinnableBytes() int64 {
	free, headroom, err := u.opts.Store.Space()
	if err != nil || free-headroom >= headroom/2 { // writes report the error
		return math.MaxInt64
	}
	return max(0, free-headroom)
}

// pinCheckInterval is how often the free space is checked during the upload of an SSTable.
const pinCheckInterval = time.Second / 4

// watchPins limits the pins of the waiting SSTables of p until stop is called. stop returns the SSTables that are still
// pinned. watchPins has its own goroutine, because the disk goes on filling while an upload is throttled or stalls.
func (u *uploader) watchPins(ctx context.Context, p *pendingBase, waiting []int) (stop func() []int) {
	waiting = p.limitPins(waiting, u.pinnableBytes())

	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for len(waiting) > 0 && pause.For(ctx, pinCheckInterval) {
			waiting = p.limitPins(waiting, u.pinnableBytes())
		}
	})

	return func() []int {
		cancel()
		watcher.Wait()
		return waiting
	}
}

// limitPins returns as many of the waiting SSTables as fit into bytesMax, and releases the later ones.
func (p *pendingBase) limitPins(waiting []int, bytesMax int64) []int {
	fitting := 0
	for fitting < len(waiting) && p.Files[waiting[fitting]].Size <= bytesMax {
		bytesMax -= p.Files[waiting[fitting]].Size
		fitting++
	}

	for _, i := range waiting[fitting:] {
		p.unpin(i)
		p.partial = true
	}
	return waiting[:fitting]
}

// estimateRestore sets the space that a restore of this node's chain needs, and what an equal, empty machine has. It
// sets neither if the chain or the volumes cannot be read.
func (u *uploader) estimateRestore(out *report.BackupNode) {
	w := u.connected()
	volumes, err := u.opts.Store.Volumes()
	if w == nil || err != nil {
		return
	}

	// A quarter of the headroom allows for the metadata, the disk reserve and the rows that are being loaded.
	for _, v := range volumes {
		out.RestoreBytesMax += max(0, v.TotalBytes-v.CommitLogBytes-v.Headroom.Bytes()*5/4)
	}

	s := u.state()
	for _, t := range chain.Tables(s) {
		if base := w.Base(t.ID); base != nil {
			out.RestoreBytes += u.restoreBytes(s, t, base)
		}
	}
}

// restoreBytes estimates the most space that a table takes during a restore to the latest time.
func (u *uploader) restoreBytes(s *meta.State, t *schema.Table, base *chain.Base) int64 {
	// A restore merges overwrites, but purges nothing. If the table may have purged what was written since its base
	// backup, as a queue does, its size says nothing about the size of the merged log.
	now, _ := u.opts.Clock.Second()
	mayHavePurged := s.PurgePolicy(t).Horizon(now).Most() > base.Second
	if !mayHavePurged && u.opts.Store.Compactor.Enabled(t.ID) {
		return max(base.Bytes(), u.opts.Store.Garbage(t.ID).NeededBytes())
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	return base.Bytes() + u.logged[t.ID]
}
