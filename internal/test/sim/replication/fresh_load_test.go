package replication

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// inRegularLoads runs a test with the table ks.t, which has an hour of grace and has begun to purge. Automatic repair
// is paused. The clocks are a day ahead.
func inRegularLoads(t *testing.T, test func(l *loading)) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Define(fmt.Sprintf(createRestored, "ks.t")+" AND gc_grace_seconds = 3600",
			fmt.Sprintf(createRestored, "ks.source"))
		r.MustCtl(r.Nodes[0], "repair pause")
		r.RepairAt(0)
		r.RepairAt(harness.Day)
		r.Ledger.Import()
		test(&loading{Cluster: r, files: vfstest.NewMem()})
	})
}

// prepare has an application write SSTables for the next load into ks.t: one for each key, each older than the one
// before. The oldest has the given age.
func (l *loading) prepare(age time.Duration, keys ...string) {
	first, dir := l.Nodes[0], "/"+keys[0]+"/ks/t"
	l.Must(first, helenus.All, "TRUNCATE ks.source")
	for i, key := range keys {
		written := first.Now().Add(-age * time.Duration(i+1) / time.Duration(len(keys)))
		l.Must(first, helenus.All,
			fmt.Sprintf("INSERT INTO ks.source (k, v) VALUES ('%s', 1) USING TIMESTAMP %d", key, written.UnixMicro()))
		l.MustCtl(first, "flush ks source")
	}
	for name, data := range l.LiveFiles(first, "source") {
		if err := cmp.Or(l.files.MkdirAll(dir), vfs.WriteFile(l.files, dir+"/"+path.Base(name), data)); err != nil {
			l.T.Fatal(err)
		}
	}
	l.dirs = []string{dir}
}

// A job loads two rows every hour, and the application deletes one of them. A repair runs between the writing of the
// SSTables and their load.
func TestHourlyLoadsLetTombstonesBePurged(t *testing.T) {
	testenv.Slow(t)
	inRegularLoads(t, func(l *loading) {
		const hours = 6
		var firstDirs []string
		for hour := range hours {
			skew := harness.Day + time.Duration(hour+1)*time.Hour
			l.JumpTo(skew)
			l.prepare(6*time.Minute, fmt.Sprint("kept", hour), fmt.Sprint("deleted", hour))
			l.RepairAt(skew)
			l.start()("")
			l.Must(l.Nodes[0], helenus.All, fmt.Sprintf("DELETE FROM ks.t WHERE k = 'deleted%d'", hour))
			if got, most := compactRestored(l.Cluster), int64(3*len(l.Nodes)); got == 0 || got > most {
				l.Errorf("hour %d: the nodes keep %d tombstones, want those of up to three hours", hour, got)
			}
			l.WantKeys("ks.t", helenus.One, hour+1)
			if hour == 0 {
				firstDirs = l.dirs
			}
		}
		// Repeating the last load does no harm, because its tombstone is kept. That of the first is gone.
		l.start()("")
		l.dirs = firstDirs
		l.start()("deleted rows could come back")
		compactRestored(l.Cluster)
		l.WantKeys("ks.t", helenus.One, hours)
	})
}

// The first upload has recent data. A repair then releases the tombstones that are as old as the data of the second.
func TestRepairDuringFreshLoad(t *testing.T) {
	testenv.Slow(t)
	inRegularLoads(t, func(l *loading) {
		const skew = harness.Day + 10*time.Hour
		l.JumpTo(skew)
		l.prepare(8*time.Hour, "newer", "older")
		l.beforeUpload = func(count int) { l.Nodes[1].SetDiskFull(count > 0) }
		l.start()("space")
		l.beforeUpload = nil
		l.Nodes[1].SetDiskFull(false)
		l.RunFor(time.Minute)
		l.RepairAt(skew)
		l.start()("")
		l.WantKeys("ks.t", helenus.One, 2)
	})
}

// Daily loads of old SSTables keep purging suspended, if each comes before the repair. The doctor's advice ends that.
func TestDoctorReportsLongSuspension(t *testing.T) {
	testenv.Slow(t)
	inRegularLoads(t, func(l *loading) {
		advice := func() string {
			for _, f := range harness.Admin[report.Diagnosis](l.Cluster, l.Nodes[0], "/doctor", "").Findings {
				if strings.Contains(f.Problem, "has purged no tombstones") {
					return f.Problem + f.Why + f.Fix
				}
			}
			return ""
		}
		l.Must(l.Nodes[0], helenus.All, "DELETE FROM ks.t WHERE k = 'deleted'")
		skew := 3 * harness.Day
		for i := range 3 {
			if got := advice(); got != "" {
				l.Errorf("the doctor warns before load %d: %s", i, got)
			}
			skew += 50 * time.Hour
			l.JumpTo(skew)
			l.prepare(2*harness.Day, fmt.Sprint("k", i))
			l.start()("")
			l.RepairAt(skew)
		}
		l.WantAdvice(advice(), "ks.t", "a repair of all ranges that starts after", "ctl repair --all ks t")
		if compactRestored(l.Cluster) == 0 {
			l.Errorf("the tombstone was purged during the suspension")
		}
		l.RepairAt(skew + 2*time.Hour)
		if got, tombstones := advice(), compactRestored(l.Cluster); got != "" || tombstones > 0 {
			l.Errorf("after the repair, %d tombstones are left, and the doctor says %q", tombstones, got)
		}
	})
}

// If only the uploads so far were recorded, a repair in between could get a later, older one refused.
func TestFirstUploadCapsForWholeLoad(t *testing.T) {
	testenv.Slow(t)
	inRegularLoads(t, func(l *loading) {
		const age = 6 * time.Minute
		l.JumpTo(harness.Day + time.Hour)
		l.prepare(age, "newer", "older")
		oldest := l.Nodes[0].Now().Add(-age).Unix()
		l.beforeUpload = func(count int) {
			s := l.Nodes[0].State()
			running := s.PurgePolicy(s.Schema.Find("ks", "t")).RunningLoads()
			if count == 1 && (len(running) != 1 || !running[0].Covers(oldest)) {
				l.Errorf("after one upload, the loads are %+v; want a cap for data from %d", running, oldest)
			}
		}
		l.start()("")
		if l.uploads < 2 {
			l.Errorf("got %d uploads, want one for each SSTable", l.uploads)
		}
	})
}
