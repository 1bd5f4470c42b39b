package store

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/snapshot"
)

// TestMultipleDataDirectories: files are spread, compacted across directories, kept by snapshots and found again.
func TestMultipleDataDirectories(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	several := func(o *Options) { o.MoreDataDirs, o.AutoSnapshot = []string{"b", "c"}, true }
	s, def := openTiny(t, mem, several)
	used := func() string {
		var out []string
		for _, dir := range s.table(def.ID).dirs {
			names, err := mem.List(dir)
			must(t, err)
			n := 0
			for _, name := range names {
				if strings.HasSuffix(name, "-Data.db") {
					n++
				}
			}
			out = append(out, fmt.Sprint(n))
		}
		return strings.Join(out, " ")
	}
	for key := range 6 {
		must(t, put(t, s, def, key, key+1))
		must(t, s.Flush(ctx, def.ID))
	}
	if got := used(); got != "2 2 2" {
		t.Errorf("files by directory: %s", got)
	}
	must(t, s.Close())
	s, def = openTiny(t, mem, several)
	must(t, s.Compact(ctx, def.ID))
	left := strings.Split(used(), " ")
	slices.Sort(left)
	if got := strings.Join(left, " "); got != "0 0 1" {
		t.Errorf("files by directory after a compaction: %s", got)
	}
	if got := values(t, s, def); len(got) != 6 {
		t.Errorf("rows after compaction = %v, want 6 rows", got)
	}
	must(t, s.Truncate(ctx, def.ID))
	all, err := s.Snapshots.List()
	must(t, err)
	if len(all) != 1 || all[0].DiskBytes != all[0].TrueBytes || all[0].DiskBytes < 1000 {
		t.Errorf("snapshots after truncation = %+v, want one with DiskBytes == TrueBytes >= 1000", all)
	}
	must(t, s.Snapshots.Clear(func(*snapshot.Info) bool { return true }))
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.AwaitDrops(t.Context()))
	must(t, s.Snapshots.Clear(func(*snapshot.Info) bool { return true }))
	for _, data := range []string{"data", "b", "c"} {
		if names, err := mem.List(data + "/ks"); err != nil || len(names) != 0 {
			t.Errorf("%s: left are %q, %v", data, names, err)
		}
	}
	must(t, s.Close())
}

// TestMissingDirectory: a disk that is not mounted, or is another node's, is no empty directory.
func TestMissingDirectory(t *testing.T) {
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.MoreDataDirs = []string{"b", "c"} })
	must(t, put(t, s, def, 1, 1))
	must(t, s.Close())
	open := func(node byte, data, log string, more ...string) string {
		o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
		o.HostID = helenus.HostID{node}
		o.DataDir = data
		o.LogDir = log
		o.MoreDataDirs = more
		s, err := Open(o, schemaOf(def), 1)
		if err != nil {
			return err.Error()
		}
		must(t, s.Close())
		return ""
	}
	for _, tt := range []struct {
		got, want string
	}{
		{open(1, "data", "log", "c", "b"), ""}, // the order does not matter
		{open(1, "data", "log", "b"), "c had data of this node, but is missing"},
		{open(1, "data", "log"), "is missing"},
		{open(1, "data", "elsewhere", "b", "c"), "log had data of this node, but is missing"},
		{open(2, "other", "log2", "b"), "b belongs to the node with host id 01"},
		{open(2, "other", "log"), "log belongs to the node"}, // which would replay its writes and then forget them
		{open(1, "data", "log", "b", "c", "d"), ""},
	} {
		if !strings.Contains(tt.got, tt.want) || (tt.want == "") != (tt.got == "") {
			t.Errorf("%q, want %q", tt.got, tt.want)
		}
	}
	must(t, vfs.RemoveAll(mem, "c"))
	if got := open(1, "data", "log", "b", "c", "d"); !strings.Contains(got,
		"c had data of this node, but is missing, empty or no longer configured: is its disk mounted?") {
		t.Errorf("an empty directory: %q", got)
	}
}
