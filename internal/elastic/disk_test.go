package elastic

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// diskModel is a disk that writes 1 GiB per second. Its syncs take 30 ms for a second after bulk work has exceeded a
// rate, and otherwise 1 ms.
type diskModel struct {
	harmless int64 // MiB per second
	syncs    bool
	backlog  int
}

// run returns the MiB per second that a compaction writes in virtual time, and the share of the time in slow syncs.
func (d diskModel) run(t *testing.T) (mibPerSec int64, slowShare float64) {
	const seconds = 120
	synctest.Test(t, func(t *testing.T) {
		s := New(nil, 2, 2)
		s.SetBacklog(Compaction, d.backlog)
		ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
		defer cancel()
		var written atomic.Int64
		go func() {
			for s.PaceDisk(ctx, Compaction, 1<<20) == nil {
				time.Sleep(time.Millisecond)
				written.Add(1)
			}
		}()
		const step = 100 * time.Millisecond
		for last := int64(0); ctx.Err() == nil; {
			took := time.Millisecond
			if now := written.Load(); (now-last)*int64(time.Second/step) > d.harmless {
				took = 30 * time.Millisecond
				slowShare += took.Seconds() / seconds
			}
			last = written.Load()
			if d.syncs {
				s.NoteSync(time.Millisecond)
				s.NoteSync(took)
			}
			time.Sleep(step)
		}
		time.Sleep(time.Second)
		mibPerSec = written.Load() / seconds
	})
	return mibPerSec, slowShare
}

func TestDiskWorkGivesWayToSyncs(t *testing.T) {
	for name, c := range map[string]struct {
		disk        diskModel
		least, most int64
		slowMax     float64
	}{
		"a fast disk":    {diskModel{harmless: 2000, syncs: true}, 950, 1000, 0},
		"no writes wait": {diskModel{harmless: 100}, 950, 1000, 1},
		"a slow disk":    {diskModel{harmless: 100, syncs: true}, 50, 100, 0.01},
		"always slow":    {diskModel{harmless: -1, syncs: true}, 15, 20, 1},
		"a backlog":      {diskModel{harmless: -1, syncs: true, backlog: 6}, 900, 1000, 1},
	} {
		if rate, slow := c.disk.run(t); rate < c.least || rate > c.most || slow > c.slowMax {
			t.Errorf("%s: %d MiB/s, and slow syncs for %.3f of the time", name, rate, slow)
		}
	}
}
