package diagnose

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"helenus/agent/config"
	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/metrics"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/garbage"
)

const diskBytes = 1 << 40

// machine has one volume for /data and /hints, and one for /log. A test sets their contents.
type machine struct {
	vfs.FS
	now       time.Time
	freeBytes uint64 // of each volume
	data      store.Volume
	snapshots int64
	walks     int // calls of MeasureSnapshots
}

func newMachine(t *testing.T) *machine {
	m := &machine{FS: vfstest.NewMem(), now: time.Unix(1e9, 0), data: store.Volume{Measured: true}}
	m.data.ID = 1
	if err := m.MkdirAll("/data"); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *machine) DiskUsage(dir string) (vfs.Usage, error) {
	u := vfs.Usage{Total: diskBytes, Free: m.freeBytes, Volume: 1}
	if dir == "/log" {
		u.Volume = 2
	}
	return u, nil
}

func (m *machine) Shortage() *report.Shortage              { return nil }
func (m *machine) ReclaimableBytes() int64                 { return 0 }
func (m *machine) DataDirBytes(...string) int64            { return 0 }
func (m *machine) DataVolumes() ([]store.Volume, error)    { return []store.Volume{m.data}, nil }
func (m *machine) StuckShare() float64                     { return 0.25 }
func (m *machine) HintBytes() int64                        { return 30 }
func (m *machine) CommitLogBytes() (total, retained int64) { return 70, 20 }

func (m *machine) MeasureSnapshots() error {
	m.walks++
	m.data.SnapshotBytes = m.snapshots
	return nil
}

// start returns the Admin of a node that starts on the machine.
func (m *machine) start() *Admin {
	return New(Options{
		Config: &config.Config{
			DataDirectories:    []string{"/data"},
			CommitLogDirectory: "/log",
			HintsDirectory:     "/hints",
		},
		FS:         m,
		Resolve:    func(_ context.Context, host string) (netip.Addr, error) { return netip.ParseAddr(host) },
		Subsystems: failingFlushes{},
		Storage:    m,
		Now:        func() time.Time { return m.now },
		Log:        slog.New(slog.DiscardHandler),
	})
}

// tick lets some time pass, with the given usage of the data volume.
func (m *machine) tick(a *Admin, d time.Duration, neededBytes, garbageBytes int64) {
	m.now = m.now.Add(d)
	m.data.Footprint = garbage.Footprint{Bytes: neededBytes + garbageBytes, GarbageBytes: garbageBytes}
	m.freeBytes = uint64(diskBytes - m.data.Bytes)
	a.Tick()
}

func dataVolume(t *testing.T, a *Admin) report.Volume {
	t.Helper()
	h, err := a.host(t.Context(), report.Empty{})
	if err != nil || len(h.Volumes) != 2 || len(h.FlushErrors) != 1 || len(h.UnflushableTables) != 1 {
		t.Fatalf("host report = %v, %v, want 2 volumes and 1 flush error", h, err)
	}
	return h.Volumes[0]
}

func TestPartsAddUp(t *testing.T) {
	m := newMachine(t)
	m.data.Footprint = garbage.Footprint{Bytes: 700, GarbageBytes: 200, TombstoneBytes: 50}
	m.data.ObsoleteBytes = 60
	m.snapshots = 100
	a := m.start()

	for _, tt := range []struct {
		usedBytes     uint64
		measured      bool
		want          string
		unreclaimable int64
	}{
		{1000, true, "needed=500 garbage=200 snapshots=100 pinned=60 hints=30 other=110 | " +
			"pinned=20 commit_log=50 other=930 | ", 850},
		{1000, false, "needed=700 snapshots=100 pinned=60 hints=30 other=110 | pinned=20 commit_log=50 other=930 | ", 300},
		// The snapshots were deleted while they were measured.
		{800, true, "needed=500 garbage=200 snapshots=10 pinned=60 hints=30 | pinned=20 commit_log=50 other=730 | ", 650},
	} {
		m.freeBytes = diskBytes - tt.usedBytes
		m.data.Measured = tt.measured
		usage, err := a.diskUsage(t.Context(), report.Empty{})
		if err != nil {
			t.Fatal(err)
		}

		var got strings.Builder
		for _, v := range usage.Volumes {
			var sum int64
			for _, p := range v.Parts() {
				sum += p.Bytes
				if p.Bytes != 0 && p.Name != "free" {
					fmt.Fprintf(&got, "%s=%d ", p.Name, p.Bytes)
				}
			}
			got.WriteString("| ")
			if sum != diskBytes {
				t.Errorf("the parts of %s add up to %d", v.Directory, sum)
			}
		}
		if n := usage.Volumes[0].UnreclaimableBytes(); got.String() != tt.want || n != tt.unreclaimable {
			t.Errorf("got %s with %d unreclaimable bytes\nwant %s with %d", &got, n, tt.want, tt.unreclaimable)
		}
	}
}

func TestScrapeDoesNotWalkSnapshots(t *testing.T) {
	m := newMachine(t)
	m.snapshots = 100
	a := m.start()
	for range snapshotTicks {
		a.Tick()
	}

	got := map[string]float64{}
	for _, metric := range a.Metrics() {
		metric.Read(func(v metrics.Value) { got[strings.Join(v.Labels, " ")] = v.Number })
	}
	if got["/data snapshots"] != 100 || got["/data"] != 1 || m.walks != 1 {
		t.Errorf("after %d walks: %v", m.walks, got)
	}
}

// TestGrowth fills a disk by 1 MiB per minute, while compactions take another 50 GiB in every second hour.
func TestGrowth(t *testing.T) {
	m := newMachine(t)
	a := m.start()
	for minute := range int64(4 * 24 * 60) {
		m.tick(a, time.Minute, 1<<39+minute<<20+minute/60%2*50<<30, 0)
		g := dataVolume(t, a).GrowthBytesPerDay
		if (g == nil) != (minute < 6*60-1) || (g != nil && (*g+1<<19)>>20 != 24*60) {
			t.Fatalf("minute %d: growth %v", minute, reflect.Indirect(reflect.ValueOf(g)))
		}
	}
	if n := len(a.trends["/data"]); n != samplesMax {
		t.Errorf("%d samples are kept", n)
	}

	m.tick(a, -time.Hour, 1<<39, 0)
	if dataVolume(t, a).GrowthBytesPerDay != nil {
		t.Error("the trend survived a clock that was set back")
	}
}

// TestGarbageIsNotGrowth adds 4 GiB of garbage per sample, of which the estimate misses a tenth.
func TestGarbageIsNotGrowth(t *testing.T) {
	m := newMachine(t)
	a := m.start()
	for i := range int64(samplesMin) {
		garbage := i * 4 << 30
		m.tick(a, samplePeriod, 1<<39+garbage/10, garbage-garbage/10)
	}

	v := dataVolume(t, a)
	if *v.GrowthBytesPerDay != 0 || (*v.UsedGrowthBytesPerDay+1<<29)>>30 != 4*6*24 {
		t.Errorf("growth of %d bytes per day, and %d with garbage", *v.GrowthBytesPerDay, *v.UsedGrowthBytesPerDay)
	}
}

func TestForecastSurvivesRestart(t *testing.T) {
	m := newMachine(t)
	a := m.start()
	for i := range int64(samplesMin) {
		m.tick(a, samplePeriod, i<<30, 0)
	}
	want := *dataVolume(t, a).GrowthBytesPerDay

	// Until the garbage has been measured again, a sample would count it as growth.
	m.data.Measured = false
	a = m.start()
	for range samplesMin {
		m.tick(a, samplePeriod, 1<<39, 0)
	}
	if got := dataVolume(t, a).GrowthBytesPerDay; got == nil || *got != want || want == 0 {
		t.Errorf("growth after a restart = %v, want %d", reflect.Indirect(reflect.ValueOf(got)), want)
	}

	if err := vfs.WriteFile(m, "/data/"+trendsFile, []byte("corrupt")); err != nil {
		t.Fatal(err)
	}
	if dataVolume(t, m.start()).GrowthBytesPerDay != nil {
		t.Error("a corrupt file has given a forecast")
	}
}

func TestTrendsFormat(t *testing.T) {
	m := newMachine(t)
	a := m.start()
	m.tick(a, samplePeriod, 1000, 200)
	m.tick(a, samplePeriod, 1100, 300)
	file, err := vfs.ReadFile(m, "/data/"+trendsFile, 1<<20)
	if err != nil {
		t.Fatal(err)
	}

	const golden = "testdata/volumes1.txt"
	got := fmt.Sprintf("%q\n", file)
	if testenv.Rewrite() {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(golden); err != nil || got != string(want) {
		t.Errorf("the format has changed (%v):\n%s", err, got)
	}
}

func FuzzDecodeTrends(f *testing.F) {
	f.Add(codec.Append(nil, map[string]trend{"/data": {{Second: 1, UsedBytes: 5}, {Second: 2, GarbageBytes: 3}}}))
	f.Add(codec.Append(nil, map[string]trend{"/data": make(trend, samplesMin)}))
	f.Fuzz(func(t *testing.T, body []byte) {
		trends, _ := decodeTrends(body)
		for _, samples := range trends {
			if len(samples) > 1 && samples[0].Second >= samples[len(samples)-1].Second {
				t.Errorf("the samples span no time: %v", samples)
			}
			samples.add(sample{Second: 1e9}).growthBytesPerDay()
		}
	})
}
