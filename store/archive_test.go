package store

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

func archiving(o *Options) { o.ArchiveBytes = 1 << 30 }

// restoreBase builds a new store from a base backup and the log after it. It returns that store's rows and the number
// of mutations that it replayed.
func restoreBase(t *testing.T, s *Store, b *Base) (rows map[string]string, replayed int) {
	t.Helper()
	to, def := openTiny(t, vfstest.NewMem(), nil)
	defer to.Close()
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	for _, f := range b.Export.Files {
		received, err := in.File(nil)
		must(t, err)
		_, err = io.Copy(received, io.NewSectionReader(f, 0, f.Size()))
		must(t, err)
		must(t, received.Finish())
		if got, want := contentID(t, received), contentID(t, f); got != want {
			t.Errorf("received content id %s, sent %s", got, want)
		}
	}
	must(t, to.Ingest(context.Background(), in))
	end, _, err := s.Archive.Seal()
	must(t, err)
	must(t, s.Archive.Read(commitlog.Position{}, end, func(a *commitlog.Archived) error {
		switch {
		case a.Pos.Compare(b.From) <= 0:
		case a.Kind == commitlog.Gap:
			return fmt.Errorf("gap at %s, after the base's position %s", a.Pos, b.From)
		case a.Kind == commitlog.Mutation:
			replayed++
			return <-apply(to, a.Payload).done
		}
		return nil
	}))
	return values(t, to, def), replayed
}

func contentID(t *testing.T, f interface{ ContentID() (string, error) }) string {
	t.Helper()
	id, err := f.ContentID()
	must(t, err)
	return id
}

// TestBase checks that a base backup and the log give all rows, and that no flushed record is replayed: a compaction
// may have purged its tombstone.
func TestBase(t *testing.T) {
	ctx := context.Background()
	for _, mode := range []commitlog.Mode{commitlog.Group, commitlog.Batch, commitlog.Periodic} {
		mem := vfstest.NewMem()
		options := func(o *Options) { archiving(o); o.CommitLog.Mode = mode }
		s, def := openTiny(t, mem, options)
		key := 0
		write := func() { key++; must(t, put(t, s, def, key, key)) }
		check := func(flush bool, unflushed int) {
			t.Helper()
			b, err := s.Archive.Base(ctx, def.ID, flush)
			must(t, err)
			defer b.Export.Close()
			write()
			rows, replayed := restoreBase(t, s, b)
			if !maps.Equal(rows, values(t, s, def)) || replayed != unflushed+1 || b.Second != storeSecond {
				t.Errorf("%s: restored %v with %d mutations from %+v", mode, rows, replayed, b)
			}
		}
		check(false, 0)
		check(true, 0)
		check(false, 1)
		image := mem.CrashNone()
		must(t, s.Close())
		s, _ = openTiny(t, image, options)
		check(false, 2)
		s.Archive.SetLimit(ForBackup, 0)
		write()
		s.Archive.SetLimit(ForBackup, 1<<30)
		check(true, 0)
		must(t, s.Close())
	}
}

func TestBaseOutlivesItsTable(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), archiving)
	defer s.Close()
	base := func() (*Base, string, []byte) {
		b, err := s.Archive.Base(ctx, def.ID, true)
		must(t, err)
		t.Cleanup(b.Export.Close)
		f := b.Export.Files[0]
		defer f.Close()
		stream, err := io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
		must(t, err)
		return b, contentID(t, f), stream
	}
	must(t, put(t, s, def, 1, 1))
	first, id, stream := base()
	must(t, first.Export.Files[0].Table().SetRepairedAt(1234))
	if _, again, relabeled := base(); again != id || slices.Equal(stream, relabeled) {
		t.Errorf("content id %s became %s, or Statistics.db was not rewritten", id, again)
	}
	must(t, s.Truncate(ctx, def.ID))
	// Timestamps are stored relative to the SSTable's minimum, so this one has the same Data.db.
	must(t, <-apply(s, mutate(t, []*schema.Table{def},
		strings.NewReplacer("live=1", "live=2", "@1", "@2").Replace(putText(1, 1)))).done)
	if _, other, _ := base(); other == id {
		t.Error("different rows have the same content id")
	}
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.AwaitDrops(t.Context()))
	f := first.Export.Files[0]
	if late, err := io.ReadAll(io.NewSectionReader(f, 0, f.Size())); err != nil || !slices.Equal(late, stream) {
		t.Errorf("the export has changed: %v", err)
	}
}

// recorder is a Listener that lists its calls, each with the number of SSTables that the table has then.
type recorder struct {
	NopListener
	t     *testing.T
	s     *Store
	calls []string
}

func (r *recorder) Ingesting(def *schema.Table, ranges []token.Range) {
	_, err := r.s.Archive.AppendNote([]byte("break"))
	must(r.t, err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := r.s.Archive.Base(ctx, def.ID, false); err == nil {
		r.t.Error("Base is possible between a break and its SSTables")
	}
	r.calls = append(r.calls, fmt.Sprint("ingesting ", len(ranges), len(r.s.table(def.ID).version.Load().files)))
}

func (r *recorder) Ingested(def *schema.Table) {
	b, err := r.s.Archive.Base(context.Background(), def.ID, false)
	must(r.t, err)
	defer b.Export.Close()
	r.calls = append(r.calls, fmt.Sprint("ingested ", len(b.Export.Files)))
}

func TestListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, r := context.Background(), &recorder{t: t}
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { archiving(o); o.Listener = r })
		defer s.Close()
		r.s = s
		in, err := s.NewIncoming(def.ID, []token.Range{token.Whole()})
		must(t, err)
		must(t, s.Ingest(ctx, in))
		must(t, put(t, s, def, 1, 1))
		e, err := s.Export(ctx, def.ID, []token.Range{token.Whole()})
		must(t, err)
		defer e.Close()
		in, err = s.NewIncoming(def.ID, nil)
		must(t, err)
		receive(t, e, in)
		must(t, s.Ingest(ctx, in))
		if want := []string{"ingesting 1 0", "ingested 0", "ingesting 0 1", "ingested 2"}; !slices.Equal(r.calls,
			want) {
			t.Errorf("got %q, want %q", r.calls, want)
		}
	})
}

type panickingListener struct{ NopListener }

func (panickingListener) Ingesting(*schema.Table, []token.Range) { panic("planted") }

// A stream recovers from a panic in Ingest, so the table must remain usable.
func TestFlushAfterPanicInIngest(t *testing.T) {
	for _, empty := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.Listener = panickingListener{} })
			defer s.Close()
			in, err := s.NewIncoming(def.ID, nil)
			must(t, err)
			if !empty {
				must(t, put(t, s, def, 1, 1))
				e, err := s.Export(t.Context(), def.ID, []token.Range{token.Whole()})
				must(t, err)
				defer e.Close()
				receive(t, e, in)
			}
			ingest := func() (err error) {
				defer assert.Recover(&err)
				return s.Ingest(t.Context(), in)
			}
			if err := ingest(); !strings.Contains(fmt.Sprint(err), "planted") {
				t.Fatalf("got %v, want the listener's panic", err)
			}
			must(t, in.Discard())
			if !in.table.filesMutex.TryLock() {
				t.Errorf("empty=%v: the table's SSTables are still locked", empty)
			}
			in.table.filesMutex.Unlock()
			must(t, put(t, s, def, 2, 2))
			must(t, s.Flush(t.Context(), def.ID))
		})
	}
}

// TestRetainedLogYieldsToFlushes writes more than the disk holds while nothing is archived.
func TestRetainedLogYieldsToFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 2))
		mem.SetCapacity(1 << 20)
		s, def := openTiny(t, mem, func(o *Options) { archiving(o); o.MemtableBytes = 128 << 10 })
		defer s.Close()
		retained, free := int64(0), uint64(1<<20)
		for i := range 1500 {
			must(t, put(t, s, def, r.IntN(1000), i))
			time.Sleep(2 * flushPause)
			retained = max(retained, s.Archive.RetainedBytes())
			u, err := mem.DiskUsage("data")
			must(t, err)
			free = min(free, u.Free)
		}
		if retained < 256<<10 || free < 128<<10 {
			t.Errorf("at most %d bytes were retained, and at times only %d were free", retained, free)
		}
	})
}

// A base backup can outlive its table, and a new table can have the same id and directory.
func TestBaseOfRecreatedTable(t *testing.T) {
	ctx, mem := context.Background(), vfstest.NewMem()
	s, def := openTiny(t, mem, archiving)
	must(t, put(t, s, def, 1, 1))
	b, err := s.Archive.Base(ctx, def.ID, true)
	must(t, err)
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.SetSchema(schemaOf(def), 3))
	for key := 2; key < 5; key++ {
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(ctx, def.ID))
	}
	b.Export.Close()
	must(t, s.Close())
	s, def = openTiny(t, mem, archiving)
	defer s.Close()
	if got := fmt.Sprint(values(t, s, def)); got != "map[2:2 3:3 4:4]" {
		t.Errorf("the new table has the rows %s", got)
	}
}
