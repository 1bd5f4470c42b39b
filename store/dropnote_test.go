package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/snapshot"
)

// TestCrashAfterDrop crashes the node at every point after a drop has been acknowledged. The next start must leave one
// snapshot with all rows, and no other files.
func TestCrashAfterDrop(t *testing.T) {
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 1))
	var mu sync.Mutex
	var images []*vfstest.Mem
	var dropping, noted bool
	s, def := openTiny(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
		mu.Lock()
		defer mu.Unlock()
		// The first file that is made for the snapshot comes after all that SetSchema does.
		if noted = noted || (dropping && op.Kind == vfstest.OpCreate && strings.HasPrefix(op.Name, "data/ks/")); noted {
			images = append(images, mem.Crash(r), mem.Kill())
		}
	}), func(o *Options) { o.AutoSnapshot, o.MemtableBytes = true, 64<<20 })
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	must(t, put(t, s, def, 2, 2))
	mu.Lock()
	dropping = true
	mu.Unlock()
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.Close())
	if len(images) == 0 {
		t.Fatal("no crash was tried")
	}
	for i, m := range images {
		o := tiny(m, commitlog.Group, r)
		o.AutoSnapshot, o.ManualCompaction = true, true
		s, err := Open(o, schemaOf(), 2)
		must(t, err)
		all, err := s.Snapshots.List()
		must(t, err)
		left := slices.DeleteFunc(everyFile(t, m, "data"), func(name string) bool {
			return strings.Contains(name, snapshot.DirName) ||
				(!strings.Contains(name, "/ks/") && !strings.Contains(name, dropRecordPrefix))
		})
		if len(all) != 1 || len(left) > 0 || len(s.Tables()) > 0 {
			t.Fatalf("crash %d: snapshots %v, %d tables, and left are %v", i, all, len(s.Tables()), left)
		}
		must(t, s.SetSchema(schemaOf(def), 3))
		importSnapshot(t, s, def, all[0])
		if got := values(t, s, def); len(got) != 2 {
			t.Errorf("crash %d: the snapshot has %v", i, got)
		}
		must(t, s.Close())
	}
}

// afterDrop is a cluster whose metadata says that every table has been dropped.
type afterDrop struct{ Standalone }

func (afterDrop) RemovedAt(schema.TableID) int64 { return 1000 }

// TestCrashBeforeDropIsRecorded crashes at every step of a flush, and starts with metadata that has dropped the table.
func TestCrashBeforeDropIsRecorded(t *testing.T) {
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 1))
	var mu sync.Mutex
	var images []*vfstest.Mem
	var flushing atomic.Bool
	s, def, _ := openFilled(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
		mu.Lock()
		defer mu.Unlock()
		if flushing.Load() && op.Mutates() {
			images = append(images, mem.Crash(r))
		}
	}), withAutoSnapshot)
	flushing.Store(true)
	must(t, s.Flush(t.Context(), def.ID))
	must(t, s.Close())
	for i, m := range images {
		o := tiny(m, commitlog.Group, r)
		withAutoSnapshot(&o)
		o.Cluster = afterDrop{}
		s, err := Open(o, schemaOf(), 2)
		must(t, err)
		all, err := s.Snapshots.List()
		must(t, err)
		left := slices.DeleteFunc(everyFile(t, m, "data/ks"), func(name string) bool {
			return strings.Contains(name, snapshot.DirName)
		})
		if len(all) != 1 || len(left) > 0 {
			t.Fatalf("crash %d: snapshots %v, and left are %v", i, all, left)
		}
		must(t, s.SetSchema(schemaOf(def), 3))
		importSnapshot(t, s, def, all[0])
		checkRows(t, s, def, fmt.Sprint("crash ", i), "map[1:1]", "map[1:1 2:2]")
		must(t, s.Close())
	}
}
