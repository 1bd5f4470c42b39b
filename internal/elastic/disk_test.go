package elastic

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// diskModel is a disk that writes 1 GiB per second. Its syncs take 30 ms for a second after bulk work has exceeded a
// rate, and otherwise 1 ms, apart from outliers that bulk work does not cause.
type diskModel struct {
	harmless int64 // MiB per second
	syncs    bool
	backlog  int
	// One sync takes outlier, on average once in every.
	outlier, every time.Duration
	stall          time.Duration // of one sync before the work begins
}

// run returns the MiB per second that a compaction writes in virtual time, and the share of the time in slow syncs.
func (d diskModel) run(t *testing.T) (mibPerSec int64, slowShare float64) {
	const seconds, pieceMiB = 300, 4
	synctest.Test(t, func(t *testing.T) {
		s := New(nil, 2, 2)
		s.SetBacklog(Compaction, d.backlog)
		if d.stall > 0 {
			s.NoteSync(time.Millisecond)
			s.NoteSync(d.stall)
		}
		ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
		defer cancel()
		var written atomic.Int64
		go func() {
			for s.PaceDisk(ctx, Compaction, pieceMiB<<20) == nil {
				time.Sleep(pieceMiB * time.Millisecond)
				written.Add(pieceMiB)
			}
		}()
		const step = 100 * time.Millisecond
		random := rand.New(rand.NewPCG(1, 2))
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
			if d.every > 0 && random.Int64N(int64(d.every)) < int64(step) {
				s.NoteSync(d.outlier)
			}
			time.Sleep(step)
		}
		time.Sleep(time.Second)
		mibPerSec = written.Load() / seconds
	})
	return mibPerSec, slowShare
}

func TestDiskWorkGivesWayToSyncs(t *testing.T) {
	outliers := func(harmless int64, outlier, every time.Duration) diskModel {
		return diskModel{harmless: harmless, syncs: true, outlier: outlier, every: every}
	}
	for name, c := range map[string]struct {
		disk        diskModel
		least, most int64
		slowMax     float64
	}{
		"a fast disk":    {diskModel{harmless: 2000, syncs: true}, 950, 1000, 0},
		"no writes wait": {diskModel{harmless: 100}, 950, 1000, 1},
		"a slow disk":    {diskModel{harmless: 100, syncs: true}, 50, 100, 0.01},
		// The pacer needs two minutes to find that slowing down does not help, and to return to full speed.
		"always slow":                 {diskModel{harmless: -1, syncs: true}, 400, 1000, 1},
		"always slow, with a backlog": {diskModel{harmless: -1, syncs: true, backlog: 1}, 600, 1000, 1},
		"a slow disk after a stall":   {diskModel{harmless: 100, syncs: true, stall: time.Minute}, 50, 150, 0.15},
		"a backlog":                   {diskModel{harmless: 30, syncs: true, backlog: 6}, 900, 1000, 1},
		"one in 5,000":                {outliers(2000, 11*time.Millisecond, 5*time.Second), 950, 1000, 0},
		"one in 300":                  {outliers(2000, 11*time.Millisecond, 300*time.Millisecond), 600, 1000, 0},
		"rare stalls":                 {outliers(2000, 200*time.Millisecond, time.Minute), 700, 1000, 0},
		"a slow disk with outliers":   {outliers(100, 11*time.Millisecond, time.Second), 40, 100, 0.03},
	} {
		rate, slow := c.disk.run(t)
		t.Logf("%s: %d MiB/s, and slow syncs for %.3f of the time", name, rate, slow)
		if rate < c.least || rate > c.most || slow > c.slowMax {
			t.Errorf("%s: want %d to %d MiB/s, and at most %.3f", name, c.least, c.most, c.slowMax)
		}
	}
}
