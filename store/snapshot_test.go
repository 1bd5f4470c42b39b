package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// keptIn reads v of each partition of a snapshot's files.
func keptIn(t testing.TB, fs vfs.FS, dir string, def *schema.Table) map[string]string {
	t.Helper()
	sets, incomplete, err := sstable.List(fs, dir)
	must(t, err)
	if len(incomplete) > 0 {
		t.Fatalf("%s: incomplete %v", dir, incomplete)
	}
	c := cache.New(budget.New("test", 1<<20))
	defer c.Close()
	var from []row.Partitions
	for _, d := range sets {
		f, err := sstable.Open(sstable.OpenOptions{FS: fs, Dir: dir, Descriptor: d, Table: def, Partitioner: murmur,
			Cache: c, ReadOnly: true})
		must(t, err)
		defer f.Unref()
		from = append(from, f.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{}))
	}
	ps := row.MergePartitions(murmur.CompareTie, false, from...)
	out := valuesIn(string(appendShown(t, nil, def, ps)))
	must(t, ps.Close())
	return out
}

// snapshotsOf lists "tag table" of what there is.
func snapshotsOf(t testing.TB, s *Store) string {
	t.Helper()
	all, err := s.Snapshots.List()
	must(t, err)
	var out []string
	for _, x := range all {
		out = append(out, x.Tag+" "+x.Table)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

func TestSnapshots(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	now := time.Unix(storeSecond, 0)
	s, def := openTiny(t, mem, func(o *Options) { o.Now = func() time.Time { return now } })
	defer s.Close()
	ids := []schema.TableID{def.ID}
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	must(t, put(t, s, def, 2, 2))
	must(t, s.Snapshots.Take(ctx, "disk", ids, SnapshotOptions{SkipFlush: true}))
	must(t, s.Snapshots.Take(ctx, "all", ids, SnapshotOptions{TTL: time.Hour}))
	dir := s.table(def.ID).dirs[0] + "/snapshots"
	for tag, want := range map[string]string{"disk": "map[1:1]", "all": "map[1:1 2:2]"} {
		if got := fmt.Sprint(keptIn(t, mem, dir+"/"+tag, def)); got != want {
			t.Errorf("%s holds %s, want %s", tag, got, want)
		}
	}
	for _, tag := range []string{"all", "", "..", "a/b"} {
		if err := s.Snapshots.Take(ctx, tag, ids, SnapshotOptions{}); err == nil ||
			!strings.Contains(err.Error(), "Snapshot") {
			t.Errorf("a snapshot named %q: %v", tag, err)
		}
	}
	// What the table has, too, costs nothing, until a compaction replaces it.
	sizes := func() (disk, free int64) {
		all, err := s.Snapshots.List()
		must(t, err)
		for _, x := range all {
			disk, free = disk+x.DiskBytes, free+x.TrueBytes
		}
		return disk, free
	}
	disk, cost := sizes()
	must(t, s.Compact(ctx, def.ID))
	if after, costAfter := sizes(); after != disk || cost >= disk/2 || costAfter != disk {
		t.Errorf("%d bytes cost %d, after a compaction %d cost %d", disk, cost, after, costAfter)
	}
	must(t, s.Snapshots.catalog.Expire())
	now = now.Add(time.Hour)
	if got := snapshotsOf(t, s); got != "disk t0" {
		t.Errorf("an hour later there are %q", got)
	}
	must(t, s.Snapshots.catalog.Expire())
	if names, err := mem.List(dir); err != nil || len(names) != 1 {
		t.Errorf("an hour later the directories are %q, %v", names, err)
	}
}

// TestAutoSnapshot: what TRUNCATE and DROP take away is kept, in memory or not,
// and goes when it is cleared.
func TestAutoSnapshot(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.AutoSnapshot = true })
	defer s.Close()
	dir := s.table(def.ID).dirs[0]
	must(t, put(t, s, def, 1, 1))
	must(t, s.Truncate(ctx, def.ID))
	must(t, put(t, s, def, 2, 2))
	must(t, s.Flush(ctx, def.ID))
	must(t, put(t, s, def, 3, 3))
	must(t, s.Truncate(ctx, def.ID)) // in the same second
	if got := values(t, s, def); len(got) != 0 {
		t.Errorf("after TRUNCATE: %v", got)
	}
	must(t, put(t, s, def, 4, 4))
	must(t, s.Flush(ctx, def.ID))
	must(t, put(t, s, def, 5, 5))
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.AwaitDrops(t.Context()))
	for tag, want := range map[string]string{"truncated-104000-t0": "map[1:1]", "truncated-104001-t0": "map[2:2 3:3]",
		"dropped-104000-t0": "map[4:4 5:5]"} {
		if got := fmt.Sprint(keptIn(t, mem, dir+"/snapshots/"+tag, def)); got != want {
			t.Errorf("%s holds %s, want %s", tag, got, want)
		}
	}
	if names, err := mem.List(dir); err != nil || len(names) != 1 {
		t.Errorf("beside the snapshots there are %q, %v", names, err)
	}
	must(t, s.Snapshots.Clear(func(x *snapshot.Info) bool { return strings.HasPrefix(x.Tag, "truncated") }))
	if got := snapshotsOf(t, s); got != "dropped-104000-t0 t0" {
		t.Errorf("left are %q", got)
	}
	must(t, s.Snapshots.Clear(func(*snapshot.Info) bool { return true }))
	if names, err := mem.List("data/ks"); err != nil || len(names) != 0 {
		t.Errorf("the dropped table left %q, %v", names, err)
	}
	quiet := *def
	quiet.Options.AllowAutoSnapshot = false
	quiet.ID[0]++
	must(t, s.SetSchema(schemaOf(&quiet), 3))
	must(t, put(t, s, &quiet, 1, 1))
	must(t, s.Truncate(ctx, quiet.ID))
	must(t, s.SetSchema(schemaOf(), 4))
	if got := snapshotsOf(t, s); got != "" {
		t.Errorf("a table that wants none left %q", got)
	}
}

// TestSnapshotsAndPowerCuts: after a power cut at any moment each snapshot that is
// there is whole, the rest goes by itself, and what TRUNCATE was to remove is in the
// table or in a snapshot.
func TestSnapshotsAndPowerCuts(t *testing.T) {
	ctx := context.Background()
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(5, 6))
	const all = "map[1:1 2:2]"
	var cutting atomic.Bool
	var one sync.Mutex
	images := 0
	s, def := openTiny(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
		one.Lock()
		defer one.Unlock()
		if !cutting.Load() || t.Failed() {
			return
		}
		for i, image := range []*vfstest.Mem{mem.CrashNone(), mem.Crash(r), mem.Crash(r), mem.Kill()} {
			images++
			if err := wholeSnapshots(t, image, all); err != nil {
				t.Errorf("%s, image %d: %v", op, i, err)
			}
		}
	}), func(o *Options) { o.AutoSnapshot = true })
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	must(t, put(t, s, def, 2, 2))
	cutting.Store(true)
	must(t, s.Snapshots.Take(ctx, "mine", []schema.TableID{def.ID}, SnapshotOptions{}))
	must(t, s.Truncate(ctx, def.ID))
	must(t, s.Snapshots.Clear(func(x *snapshot.Info) bool { return x.Tag == "mine" }))
	cutting.Store(false)
	must(t, s.Close())
	if images < 100 {
		t.Errorf("only %d images", images)
	}
}

// wholeSnapshots opens what a power cut left and looks for all rows. The machine's clock may be
// behind after it.
func wholeSnapshots(t *testing.T, image *vfstest.Mem, all string) error {
	s, def := openTiny(t, image, func(o *Options) {
		o.Now = func() time.Time { return time.Unix(storeSecond, 0).Add(-time.Minute) }
	})
	defer s.Close()
	found := fmt.Sprint(values(t, s, def)) == all
	kept, err := s.Snapshots.List()
	if err != nil {
		return err
	}
	dir := s.table(def.ID).dirs[0] + "/snapshots"
	for _, x := range kept {
		if got := fmt.Sprint(keptIn(t, image, dir+"/"+x.Tag, def)); got != all || x.Created.IsZero() {
			return fmt.Errorf("snapshot %s holds %s", x.Tag, got)
		}
		found = found || x.Tag != "mine"
	}
	if !found {
		return errors.New("the rows are gone")
	}
	if err := s.Snapshots.catalog.Expire(); err != nil {
		return err
	}
	if left, _ := image.List(dir); len(left) != len(kept) {
		return fmt.Errorf("%d snapshots, but directories %q", len(kept), left)
	}
	return nil
}
