package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/snapshot"
)

// TestBackups: with incremental backups what each flush writes stays in the directory backups, whatever becomes of the
// table's own files.
func TestBackups(t *testing.T) {
	ctx := context.Background()
	errNoLink := errors.New("no more names")
	var refuse atomic.Value // the end of names
	refuse.Store("")
	mem := vfstest.NewMem()
	disk := vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if end, _ := refuse.Load().(string); end != "" && op.Kind == vfstest.OpLink && strings.HasSuffix(op.Name, end) {
			return vfstest.Fault{Err: errNoLink}
		}
		return vfstest.Fault{}
	})
	on := func(o *Options) { o.Backups = true }
	s, def := openTiny(t, disk, on)
	dir := s.table(def.ID).dirs[0] + "/" + snapshot.BackupsName
	flushed := func(key int) {
		t.Helper()
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(ctx, def.ID))
	}
	wants := func(want string) {
		t.Helper()
		if got := fmt.Sprint(keptIn(t, mem, dir, def)); got != want {
			t.Errorf("backups hold %s, want %s", got, want)
		}
	}
	flushed(1)
	flushed(2)
	must(t, s.Compact(ctx, def.ID))
	must(t, s.Truncate(ctx, def.ID))
	wants("map[1:1 2:2]")

	// After a restart no new file takes the name of one that is kept.
	must(t, s.Close())
	s, _ = openTiny(t, disk, on)
	flushed(3)
	wants("map[1:1 2:2 3:3]")

	// A file that cannot be kept is not taken into service.
	refuse.Store("Statistics.db")
	must(t, put(t, s, def, 4, 4))
	if err := s.Flush(ctx, def.ID); !errors.Is(err, errNoLink) {
		t.Errorf("a flush without its backup: %v", err)
	}
	wants("map[1:1 2:2 3:3]")
	refuse.Store("")
	must(t, s.Flush(ctx, def.ID))
	wants("map[1:1 2:2 3:3 4:4]")

	s.Snapshots.SetBackups(false)
	flushed(5)
	s.Snapshots.SetBackups(true)
	without := *def
	without.Options.IncrementalBackups = false
	must(t, s.SetSchema(schemaOf(&without), 2))
	flushed(6)
	wants("map[1:1 2:2 3:3 4:4]")
	must(t, s.Close())
}

// TestBackupsOfIncoming: what another node sends is kept, too.
func TestBackupsOfIncoming(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.Backups = true })
	defer s.Close()
	other, _ := openTiny(t, vfstest.NewMem(), nil)
	defer other.Close()
	must(t, put(t, other, def, 7, 7))
	sent, err := other.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	defer sent.Close()
	in, err := s.NewIncoming(def.ID, nil)
	must(t, err)
	receive(t, sent, in)
	must(t, s.Ingest(ctx, in))
	if got := fmt.Sprint(keptIn(t, mem, s.table(def.ID).dirs[0]+"/"+snapshot.BackupsName, def)); got != "map[7:7]" {
		t.Errorf("backups hold %s", got)
	}
}

// TestSnapshotBeforeCompaction: what a compaction replaces is in a snapshot, with the
// name that Cassandra gives it.
func TestSnapshotBeforeCompaction(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) {
		o.SnapshotBeforeCompaction = true
		o.Now = func() time.Time { return time.Unix(storeSecond, 0) }
	})
	defer s.Close()
	for n := range 2 {
		must(t, put(t, s, def, n, n))
		must(t, s.Flush(ctx, def.ID))
	}
	must(t, s.Compact(ctx, def.ID))
	tag := fmt.Sprintf("%d000-compact-%s", storeSecond, def.Name)
	if got := snapshotsOf(t, s); got != tag+" "+def.Name {
		t.Fatalf("snapshots %q, want %s", got, tag)
	}
	if got := fmt.Sprint(keptIn(t, mem, s.table(def.ID).dirs[0]+"/snapshots/"+tag, def)); got != "map[0:0 1:1]" {
		t.Errorf("the snapshot holds %s", got)
	}
}
