package store

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/index"
	"helenus/store/sstable"
)

// TestDropInBackground: a keyspace of many tables is gone at once, and the next
// change does not wait for its files; who makes a table again by its id does.
func TestDropInBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// while the disk does nothing in the directories of these tables
		var stuck atomic.Pointer[chan struct{}]
		disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
			if wait := stuck.Load(); wait != nil && strings.HasPrefix(op.Name, "data/ks/") {
				<-*wait
			}
			return fault
		})
		s, first := openTiny(t, disk, func(o *Options) { o.Now, o.AutoSnapshot = time.Now, true })
		many := []*schema.Table{first}
		for i := 1; i < 100; i++ {
			many = append(many, definition(t, i, 0))
		}
		must(t, s.SetSchema(schemaOf(many...), 2))
		for i, def := range many {
			must(t, put(t, s, def, i, i))
		}
		release := make(chan struct{})
		stuck.Store(&release)
		must(t, s.SetSchema(schemaOf(), 3))
		if n := len(s.Tables()); n != 0 {
			t.Errorf("%d tables are left", n)
		}
		other := schemaOf()
		other.Keyspaces["ks"].DurableWrites = true
		must(t, s.SetSchema(other, 4))
		again := make(chan error)
		go func() { again <- s.SetSchema(schemaOf(first), 5) }()
		synctest.Wait()
		select {
		case err := <-again:
			t.Errorf("a table was created again in the directory of the old one: %v", err)
		default:
		}
		close(release)
		must(t, <-again)
		if got := values(t, s, first); len(got) != 0 {
			t.Errorf("the new table has the old one's rows: %v", got)
		}
		if all, err := s.Snapshots.List(); err != nil || len(all) != len(many) {
			t.Errorf("%d snapshots, %v", len(all), err)
		}
		must(t, s.Close())
	})
}

// TestConcurrentDrops: the snapshots of tables that were dropped at once have the same time in
// their names, however long each of them takes.
func TestConcurrentDrops(t *testing.T) {
	var looks atomic.Int64
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.AutoSnapshot, o.Now = true, func() time.Time { return time.UnixMilli(storeSecond*1000 + looks.Add(1)) }
	})
	defer s.Close()
	must(t, s.SetSchema(schemaOf(def, definition(t, 1, 0), definition(t, 2, 0)), 2))
	must(t, s.SetSchema(schemaOf(), 3))
	all, err := s.Snapshots.List()
	must(t, err)
	times := map[string]bool{}
	for _, x := range all {
		times[strings.TrimSuffix(x.Tag, x.Table)] = true
	}
	if len(all) != 3 || len(times) != 1 {
		t.Errorf("%d snapshots of %v", len(all), times)
	}
}

// TestConcurrentFlushes: flushing many tables does not wait for one at a time.
func TestConcurrentFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
			if slow.Load() && op.Kind == vfstest.OpSync && strings.HasPrefix(op.Name, "data/ks/") {
				time.Sleep(10 * time.Millisecond)
			}
			return fault
		})
		s, def := openTiny(t, disk, func(o *Options) { o.Now = time.Now })
		many := []*schema.Table{def}
		for i := 1; i < 4*flushesMax; i++ {
			many = append(many, definition(t, i, 0))
		}
		must(t, s.SetSchema(schemaOf(many...), 2))
		took := func(tables []*schema.Table) time.Duration {
			var ids []schema.TableID
			for i, def := range tables {
				must(t, put(t, s, def, i, i))
				ids = append(ids, def.ID)
			}
			began := time.Now()
			must(t, s.FlushTables(context.Background(), ids))
			return time.Since(began)
		}
		slow.Store(true)
		one, all := took(many[:1]), took(many)
		if one == 0 || all > 8*one {
			t.Errorf("one table takes %v, %d take %v", one, len(many), all)
		}
		for _, f := range s.Tables() {
			if f.Files == 0 {
				t.Errorf("table %s was not flushed", f.Table.Name)
			}
		}
		slow.Store(false)
		must(t, s.Close())
	})
}

// openFiles counts the open handles of each file, and fails a test that removes an open SSTable.
type openFiles struct {
	t *testing.T
	// removesOpen is the directory from which open SSTables are removed, if any; see finishRemovals.
	removesOpen string

	mu      sync.Mutex
	handles map[string]int
}

func (o *openFiles) note(op vfstest.Op) vfstest.Fault {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch op.Kind {
	case vfstest.OpCreate, vfstest.OpOpenRead:
		o.handles[op.Name]++
	case vfstest.OpClose:
		o.handles[op.Name]--
	case vfstest.OpRemove:
		if o.handles[op.Name] > 0 && strings.HasSuffix(op.Name, "Data.db") && path.Dir(op.Name) != o.removesOpen {
			o.t.Errorf("%s was removed while it was open", op.Name)
		}
	}
	return vfstest.Fault{}
}

// vfs.Paced can free a file slowly only if it is closed before it is removed.
func TestSSTablesAreClosedBeforeRemoval(t *testing.T) {
	for name, remove := range map[string]func(*Store, *schema.Table) error{
		"compact":    func(s *Store, def *schema.Table) error { return s.Compact(t.Context(), def.ID) },
		"truncate":   func(s *Store, def *schema.Table) error { return s.Truncate(t.Context(), def.ID) },
		"drop index": func(s *Store, _ *schema.Table) error { return s.SetSchema(schemaOf(definition(t, 0, 864000)), 3) },
		"drop table": func(s *Store, _ *schema.Table) error {
			return errors.Join(s.SetSchema(schemaOf(), 3), s.drops.awaitAll(t.Context()))
		},
	} {
		for _, inUse := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/inUse=%v", name, inUse), func(t *testing.T) {
				mem, open := vfstest.NewMem(), &openFiles{t: t, handles: map[string]int{}}
				if name == "drop table" && inUse {
					open.removesOpen = tableDir("data/ks", definition(t, 0, 864000))
				}
				s, plain := openTiny(t, vfstest.NewFaulty(mem, open.note), func(o *Options) { o.AutoSnapshot = true })
				defer s.Close()
				next := *plain
				next.Indexes = testIndexes[:1]
				def := next.Finish()
				must(t, s.SetSchema(schemaOf(def), 2))
				must(t, put(t, s, def, 1, 1))
				must(t, s.Flush(t.Context(), def.ID))
				table := s.table(def.ID)
				must(t, table.buildIndexes(t.Context(), nil, nil))
				must(t, put(t, s, def, 2, 2))
				var held []*sstable.Table
				if inUse {
					held = table.version.Load().acquireFiles(anyFile)
				}
				must(t, remove(s, def))
				table.releaseFiles(held)
				if name == "drop table" && vfs.IsDir(mem, table.dirs[0]+"/"+index.DirName) {
					t.Error("the index entries are left")
				}
			})
		}
	}
}

// TestRetiredTableDoesNotPinLog drops or truncates a table with an unflushed row while the commit log is stalled.
func TestRetiredTableDoesNotPinLog(t *testing.T) {
	for _, statement := range []string{"DROP", "TRUNCATE"} {
		synctest.Test(t, func(t *testing.T) {
			var full atomic.Bool
			disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
				if full.Load() && op.Kind == vfstest.OpPreallocate && strings.HasPrefix(op.Name, "log/") {
					fault.Err = syscall.ENOSPC
				}
				return fault
			})
			s, retired := openTiny(t, disk, func(o *Options) { o.Now = time.Now })
			defer s.Close()
			busy := definition(t, 1, 0)
			must(t, s.SetSchema(schemaOf(retired, busy), 2))
			must(t, put(t, s, retired, 1, 1))
			full.Store(true)
			for put(t, s, busy, 1, 1) == nil {
			}
			next := schemaOf(busy)
			if statement == "TRUNCATE" {
				next = schemaOf(busy, retired.Emptied(schema.TableID{0xEE}, schema.TableID{}))
			}
			must(t, s.SetSchema(next, 3))
			must(t, s.AwaitDrops(t.Context()))
			full.Store(false)
			time.Sleep(5 * time.Second)
			for key := range 500 {
				must(t, put(t, s, busy, key, 1))
			}
			time.Sleep(5 * time.Second)
			if size := s.log.TotalSize(); size > s.opts.LogBytesMax {
				t.Errorf("after %s, the commit log has %d bytes", statement, size)
			}
		})
	}
}

// TestReusedIDDoesNotReplayDroppedRows: a recovery of the metadata brings back the ID of a table whose records are
// still in the commit log.
func TestReusedIDDoesNotReplayDroppedRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		s, def := openTiny(t, mem, nil)
		must(t, put(t, s, def, 1, 1))
		must(t, s.Close())
		s = reopen(t, mem, definition(t, 1, 0), 2)
		defer s.Close()
		must(t, s.SetSchema(schemaOf(def), 3))
		must(t, put(t, s, def, 2, 2))
		after := reopen(t, mem.Kill(), def, 3)
		defer after.Close()
		checkRows(t, after, def, "after a restart", "map[2:2]")
	})
}
