package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// byKey reads a whole partition by its key.
func byKey(def *schema.Table, key int) *row.Command {
	k := binary.BigEndian.AppendUint32(nil, uint32(key))
	return &row.Command{Table: def, Now: readSecond, Keys: []row.Key{{Prefix: murmur.Prefix(k), Bytes: k}},
		Filter: row.Filter{Slices: row.AllRows()}}
}

// valueAt is v of the row that put writes; "" if there is none.
func valueAt(s *Store, def *schema.Table, key int, mode ReadMode) (string, error) {
	c := byKey(def, key)
	ps, err := s.Read(c, mode)
	if err != nil {
		return "", err
	}
	text, err := rowtest.PrintAll(nil, def, row.Visible(ps, c, true, nil))
	closeErr := ps.Close()
	if err == nil {
		err = closeErr
	}
	_, v, _ := strings.Cut(string(text), " v=")
	v, _, _ = strings.Cut(v, "@")
	return v, err
}

// openCached opens a store with a row cache and a table that keeps partitions of up
// to two rows there.
func openCached(t *testing.T) (*Store, *schema.Table) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.RowCacheBytes = 1 << 20 })
	cached := *def
	cached.Options = def.Options.Clone()
	cached.Options.Caching["rows_per_partition"] = "2"
	must(t, s.SetSchema(schemaOf(&cached), 2))
	return s, &cached
}

func TestRowCache(t *testing.T) {
	ctx := context.Background()
	s, def := openCached(t)
	defer s.Close()
	wants := func(key int, want string, hits uint64) {
		t.Helper()
		before := s.Caches.Stats(RowCache)
		got, err := valueAt(s, def, key, Blocking)
		must(t, err)
		after := s.Caches.Stats(RowCache)
		if got != want || after.Hits-before.Hits != hits {
			t.Errorf("key %d: v is %q, want %q; %d hits, want %d", key, got, want, after.Hits-before.Hits, hits)
		}
	}
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	wants(1, "1", 0)
	wants(1, "1", 1)
	must(t, put(t, s, def, 1, 2))
	wants(1, "2", 0)
	must(t, s.Compact(ctx, def.ID))
	wants(1, "2", 1)
	s.Caches.Clear(RowCache)
	wants(1, "2", 0)

	// A column that has come since.
	def = withColumn(def, "later")
	must(t, s.SetSchema(schemaOf(def), 3))
	wants(1, "2", 1)
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 1\nrow a,1 live=3 v=3@3 later=9@3")).done)
	wants(1, "3", 0)
	ps, err := s.Read(byKey(def, 1), Blocking)
	must(t, err)
	if text := string(appendShown(t, nil, def, ps)); !strings.Contains(text, "later=9") {
		t.Errorf("the new column is missing:\n%s", text)
	}
	must(t, ps.Close())

	// One row too many: it is only noted, and later writes do not change that.
	must(t, <-apply(s, mutate(t, []*schema.Table{def},
		"partition 2\nrow a,1 v=1@1\nrow b,1 w=x@1\nrow c,1 w=x@1")).done)
	wants(2, "1", 0)
	wants(2, "1", 1)
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 2\nrow a,1 v=2@2")).done)
	wants(2, "2", 1)

	wants(1, "3", 1)
	must(t, s.Truncate(ctx, def.ID))
	wants(1, "", 0)
	must(t, put(t, s, def, 1, 1)) // older than what the cache had
	wants(1, "1", 0)
}

// Repair compares the rows that it reads with hashes of the SSTables, so it must not get them from the cache.
func TestSequentialReadBypassesRowCache(t *testing.T) {
	s, def := openCached(t)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	for _, mode := range []ReadMode{Sequential, Blocking, Sequential} {
		if got, err := valueAt(s, def, 1, mode); got != "1" || err != nil {
			t.Errorf("v is %q, error %v; want 1", got, err)
		}
	}
	if hits := s.Caches.Stats(RowCache).Hits; hits != 0 {
		t.Errorf("%d hits, want none", hits)
	}
}

// TestRowCacheForgetsTombstoneFromFuture undoes a delete as docs/applications/modeling.md says. If the cache kept the
// tombstone, read repair would write it back to the other replicas.
func TestRowCacheForgetsTombstoneFromFuture(t *testing.T) {
	s, def := openCached(t)
	defer s.Close()
	hasTombstone := func() bool {
		ps, err := s.Read(byKey(def, 1), Blocking)
		must(t, err)
		text, err := rowtest.PrintAll(nil, def, ps)
		must(t, err)
		must(t, ps.Close())
		return strings.Contains(string(text), "del=")
	}
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 1 del=9000000000000000/1")).done)
	purging := *def
	purging.Options.GCGraceSeconds = 0
	must(t, s.SetSchema(schemaOf(&purging), 3))
	if !hasTombstone() {
		t.Fatal("the tombstone is missing")
	}
	must(t, s.Compact(t.Context(), def.ID))
	must(t, s.SetSchema(schemaOf(def), 4))
	if hasTombstone() {
		t.Error("the purged tombstone is still read")
	}
}

// TestRowCacheWithConcurrentWrites: a reader finds what was acknowledged before it began,
// whatever is put into the cache and taken out at the same time.
func TestRowCacheWithConcurrentWrites(t *testing.T) {
	ctx := context.Background()
	s, def := openCached(t)
	const keys, writes = 3, 400
	var acked [keys]atomic.Int64
	var ended atomic.Bool
	var readers sync.WaitGroup
	for i := range 2 * keys {
		readers.Go(func() {
			key := i % keys
			for !ended.Load() && !t.Failed() {
				least := acked[key].Load()
				text, err := valueAt(s, def, key, Blocking)
				v, _ := strconv.ParseInt(text, 10, 64)
				if err != nil || v < least {
					t.Errorf("key %d has %q (%v), %d was acknowledged", key, text, err, least)
				}
			}
		})
	}
	for n := 1; n <= writes && !t.Failed(); n++ {
		key := n % keys
		must(t, put(t, s, def, key, n))
		acked[key].Store(int64(n))
		if n%50 == 0 {
			must(t, s.Flush(ctx, def.ID))
		}
		if n%170 == 0 {
			must(t, s.Compact(ctx, def.ID))
		}
	}
	ended.Store(true)
	readers.Wait()
	for n := range 2 * keys {
		if v, err := valueAt(s, def, n%keys, Blocking); err != nil || v != fmt.Sprint(acked[n%keys].Load()) {
			t.Errorf("at the end key %d has %q (%v)", n%keys, v, err)
		}
	}
	if st := s.Caches.Stats(RowCache); st.Hits < keys || st.Entries != keys {
		t.Errorf("the cache was not in use: %+v", st)
	}
	must(t, s.Close())
}

// TestKeyCache: with a cache of their own the places of keys are not in that of
// blocks, but for tables that want none.
func TestKeyCache(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.KeyCacheBytes = 1 << 20 })
	defer s.Close()
	other := definition(t, 1, 0)
	other.Options.Caching["keys"] = "NONE"
	must(t, s.SetSchema(schemaOf(def, other), 2))
	read := func(of *schema.Table) string {
		must(t, put(t, s, of, 1, 1))
		must(t, s.Flush(ctx, of.ID))
		keys, blocks := s.Caches.Stats(KeyCache).Misses, s.Caches.Stats(BlockCache).Misses
		_, err := valueAt(s, of, 1, Blocking)
		must(t, err)
		return fmt.Sprint(s.Caches.Stats(KeyCache).Misses-keys, s.Caches.Stats(BlockCache).Misses-blocks)
	}
	if got := read(def); got != "1 1" {
		t.Errorf("misses of keys and blocks: %s", got)
	}
	if got := read(other); got != "0 2" {
		t.Errorf("misses of keys and blocks without keys: %s", got)
	}
}
