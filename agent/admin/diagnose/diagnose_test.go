package diagnose

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"reflect"
	"runtime"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/internal/adminapi/report"
	"helenus/internal/vfs/vfstest"
)

func TestLinux(t *testing.T) {
	root := fstest.MapFS{}
	l := Linux{root, func() *bool { return new(true) }}
	if s, kind := l.Describe(), l.FileSystem("/data"); s != nil || kind != "" {
		t.Errorf("without /proc: %+v, %q", s, kind)
	}
	for name, text := range map[string]string{
		"proc/self/fd/0": "", "proc/self/fd/1": "", "proc/self/maps": "a\nb\nc\n",
		"proc/self/limits":          "Max processes    7    7    processes\nMax open files    1024    4096    files\n",
		"proc/self/status":          "VmRSS:\t   99 kB\nVmSwap:\t    8 kB\n",
		"proc/meminfo":              "SwapCached:   1 kB\nSwapTotal:       2048 kB\n",
		"proc/self/cgroup":          "0::/system.slice/helenus.service\n",
		"proc/sys/vm/max_map_count": "65530\n", "proc/sys/vm/swappiness": "60\n",
		"proc/sys/net/ipv4/ip_local_port_range":                      "32768\t60999\n",
		"proc/sys/net/ipv4/ip_local_reserved_ports":                  "7000,9042-9043\n",
		"sys/fs/cgroup/system.slice/helenus.service/memory.swap.max": "max\n",
		"proc/self/mountinfo": "2 1 8:2 / /no/such rw shared:2 - ext4 /dev/b rw\n1 0 8:1 / / rw - btrfs /dev/a rw\n" +
			"3 2 8:3 / /no/such rw - xfs /dev/c rw\n4 1 0:9 / /no/such\\040disk rw - nfs4 host:/ rw\n" +
			"5 1 0:10 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
	} {
		root[name] = &fstest.MapFile{Data: []byte(text)}
	}
	want := &report.System{OpenFiles: 2, OpenFilesMax: 1024, MemoryMaps: 3, MemoryMapsMax: 65530, SwapBytes: 2 << 20,
		SwappedBytes: 8 << 10, Swappiness: 60, ClockSynchronized: new(true),
		EphemeralPorts: []report.PortRange{{First: 32768, Last: 60999}},
		ReservedPorts:  []report.PortRange{{First: 7000, Last: 7000}, {First: 9042, Last: 9043}}}
	if got := l.Describe(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	root["sys/fs/cgroup/system.slice/memory.swap.max"] = &fstest.MapFile{Data: []byte("0\n")}
	if got := l.Describe().SwapBytes; got != 0 {
		t.Errorf("%d bytes of swap in a cgroup that forbids it", got)
	}
	for dir, want := range map[string]string{"/no/such": "xfs", "/no/such/data": "xfs", "/no/suchlike": "btrfs",
		"/no/such disk/data": "nfs4"} {
		if got := l.FileSystem(dir); got != want {
			t.Errorf("%s is on %q, want %q", dir, got, want)
		}
	}
}

func TestProfiles(t *testing.T) {
	var p profiler
	check := func(t *testing.T, kind, sampleType string) {
		out, err := p.profile(t.Context(), report.PprofRequest{Kind: kind, Seconds: 1})
		if err != nil {
			t.Errorf("%s: %v", kind, err)
			return
		}
		var data []byte
		r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewBufferString(out.Profile)))
		if err == nil {
			data, err = io.ReadAll(r)
		}
		if err != nil || !bytes.Contains(data, []byte(sampleType)) {
			t.Errorf("the %s profile does not count %s: %v", kind, sampleType, err)
		}
	}
	check(t, "cpu", "nanoseconds") // its goroutine waits inside the runtime, which would stop virtual time
	synctest.Test(t, func(t *testing.T) {
		check(t, "heap", "inuse_space")
		check(t, "goroutine", "goroutine")
		check(t, "block", "contentions")
		go func() {
			time.Sleep(time.Second / 2)
			_, err := p.profile(t.Context(), report.PprofRequest{Kind: "mutex", Seconds: 1})
			if report.KindOf(err) != report.Conflict || runtime.SetMutexProfileFraction(-1) != mutexFraction {
				t.Errorf("a second mutex profile: %v", err)
			}
		}()
		check(t, "mutex", "contentions")
	})
	if runtime.SetMutexProfileFraction(-1) != 0 {
		t.Error("mutexes are still sampled after the profile")
	}
	for _, r := range []report.PprofRequest{{Kind: "cmdline"}, {Kind: "cpu"}, {Kind: "block", Seconds: 301}} {
		if _, err := p.profile(t.Context(), r); report.KindOf(err) != report.Invalid {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

// failingFlushes is a node that serves clients, but cannot flush.
type failingFlushes struct{}

func (failingFlushes) ServesThrift() bool                                { return false }
func (failingFlushes) MemberCount() int                                  { return 1 }
func (failingFlushes) ServesCQL() bool                                   { return true }
func (failingFlushes) Mode() report.Mode                                 { return report.Serving }
func (failingFlushes) DiskFaults() map[string]int                        { return nil }
func (failingFlushes) UnflushableTables() []error                        { return []error{errors.New("bad row")} }
func (failingFlushes) FlushErrors() []error                              { return []error{errors.New("denied")} }
func (failingFlushes) Certificates() []report.HostCertificate            { return nil }
func (failingFlushes) FilterBytes() int64                                { return 0 }
func (failingFlushes) AWS() *report.AWS                                  { return nil }
func (failingFlushes) RequestTroubles() []report.RequestTrouble          { return nil }
func (failingFlushes) Outages(time.Duration) []gossip.Outages            { return nil }
func (failingFlushes) Blocked(context.Context) ([]helenus.HostID, error) { return nil, nil }

func (failingFlushes) LargestSSTable() (table string, bytes int64) { return "ks.t", 7 }

func TestReplaceableBytes(t *testing.T) {
	a := New(Options{Subsystems: failingFlushes{}, Now: time.Now, FS: vfstest.NewMem(), Config: &config.Config{
		DataDirectories: []string{"/a", "/b"}, CommitLogDirectory: "/log",
		CommitLogTotalBytes: 1100, DiskReserveBytes: 50}})
	data := []report.Volume{{Directory: "/a", TotalBytes: 7000, FreeBytes: 1, RootReservedBytes: 900},
		{Directory: "/b", TotalBytes: 7000, FreeBytes: 2, HeadroomBytes: 5000, ReplacementHeadroomBytes: 2000,
			NeededBytes: 600, GarbageBytes: 300}}
	want := report.DataSpace{TotalBytes: 14000, FreeBytes: 3, NeededBytes: 600, ReplaceableBytes: 9900,
		LargestSSTableBytes: 7,
		LargestSSTableOf:    "ks.t"}
	if got := a.dataSpace(data); got != want {
		t.Errorf("with the commit log on a data volume: got %+v, want %+v", got, want)
	}
	want.ReplaceableBytes = 11000
	log := report.Volume{Directory: "/log", TotalBytes: 5000, GrowthBytesPerDay: new(int64(9))}
	if got := a.dataSpace(append(data, log)); got != want {
		t.Errorf("with a volume for the commit log: got %+v, want %+v", got, want)
	}
}
