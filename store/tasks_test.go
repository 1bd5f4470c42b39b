package store

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/vfs/vfstest"
	"helenus/store/transfer"
)

// TestOperatorsCompactions: what files ask for waits while an operator wants no compactions; one that he stops leaves
// all as it was; one that ends well is notified.
func TestOperatorsCompactions(t *testing.T) {
	ctx := context.Background()
	held, release := make(chan struct{}), make(chan struct{})
	var holding atomic.Bool
	var reported []Compacted
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpCreate && strings.Contains(op.Name, "_txn_compaction") &&
			holding.CompareAndSwap(true, false) {
			close(held)
			<-release
		}
		return vfstest.Fault{}
	}), func(o *Options) {
		o.ManualCompaction, o.MemtableBytes = false, 64<<20
		o.Listener = compactionLog{list: &reported}
	})
	s.Compactor.SetEnabled(def.ID, false)
	for key := range 2 { // two files make a task
		must(t, put(t, s, def, key, key+1))
		must(t, s.Flush(ctx, def.ID))
	}
	if n := s.Compactor.Pending()[def]; n != 1 || s.Compactor.Enabled(def.ID) || len(s.Compactor.Running()) != 0 {
		t.Errorf("%d are due, automatic: %v, %d run", n, s.Compactor.Enabled(def.ID), len(s.Compactor.Running()))
	}
	holding.Store(true)
	ended := make(chan error)
	go func() { ended <- s.Compact(ctx, def.ID) }()
	<-held
	if n := s.Compactor.Stop(func(c *CompactionInfo) bool { return c.Kind != Major }); n != 0 {
		t.Errorf("%d others were stopped", n)
	}
	if n := s.Compactor.Stop(func(c *CompactionInfo) bool { return c.Table == def && c.Bytes > 0 }); n != 1 {
		t.Errorf("%d were stopped", n)
	}
	close(release)
	if err := <-ended; !errors.Is(err, ErrStopped) || s.TableStats()[0].Files != 2 || len(reported) != 0 {
		t.Errorf("%v, %d files, reported %v", err, s.TableStats()[0].Files, reported)
	}
	must(t, s.Compact(ctx, def.ID))
	f := s.TableStats()[0]
	if len(reported) != 1 || reported[0].BytesOut != f.FileBytes || reported[0].BytesIn <= reported[0].BytesOut ||
		reported[0].Table != def.Name {
		t.Errorf("reported %+v, the table has %+v", reported, f)
	}
	if f.Files != 1 || f.Partitions != 2 || f.Flushes != 2 || f.Counters.Writes.Snapshot().Count != 2 ||
		len(s.Compactor.Pending()) != 0 {
		t.Errorf("table stats = %+v, want 1 SSTable, 2 partitions, 2 flushes, 2 writes and no pending compaction", f)
	}
	verified := int64(0)
	must(t, s.Verify(ctx, def.ID, VerifyOptions{Rows: true}, func(bytes int64) { verified += bytes }))
	if verified != f.FileBytes {
		t.Errorf("%d bytes were verified, %d are there", verified, f.FileBytes)
	}
	must(t, s.Close())
}

// TestVerifyDepth checks that each more thorough option of Verify, Scrub and Import reads Data.db once more.
func TestVerifyDepth(t *testing.T) {
	ctx, mem := t.Context(), vfstest.NewMem()
	var reads atomic.Int64
	s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpRead && strings.HasSuffix(op.Name, "Data.db") {
			reads.Add(1)
		}
		return vfstest.Fault{}
	}), func(*Options) {})
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	must(t, mem.MkdirAll("in"))
	dir := s.DataDirs(def.ID)[0]
	names, err := mem.List(dir)
	must(t, err)
	for _, name := range names {
		if strings.HasPrefix(name, "nb-") {
			must(t, mem.Link(dir+"/"+name, "in/"+name))
		}
	}
	count := func(err error) int64 { must(t, err); return reads.Swap(0) }
	verify := func(o VerifyOptions) int64 { return count(s.Verify(ctx, def.ID, o, func(int64) {})) }
	scrub := func(o ScrubOptions) int64 {
		_, err := s.Scrub(ctx, def.ID, o, func(int64) {})
		return count(err)
	}
	load := func(rows bool) int64 {
		return count(s.Import(ctx, def.ID, []string{"in"}, transfer.ImportOptions{Copy: true, Rows: rows}))
	}
	count(nil)
	for name, depths := range map[string][2]int64{
		"verify -q": {verify(VerifyOptions{Quick: true}), verify(VerifyOptions{})},
		"verify -e": {verify(VerifyOptions{}), verify(VerifyOptions{Rows: true})},
		"scrub -n":  {scrub(ScrubOptions{NoValidate: true}), scrub(ScrubOptions{})},
		"import -e": {load(false), load(true)},
	} {
		if depths[0] >= depths[1] {
			t.Errorf("%s: the less thorough mode read %d times, the other %d times", name, depths[0], depths[1])
		}
	}
}

// An SSTable that a compaction has replaced counts as obsolete until its last user releases it.
func TestObsoleteBytes(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(*Options) {})
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	held, err := s.table(def.ID).acquireFiles(anyFile)
	must(t, err)
	must(t, s.Compact(t.Context(), def.ID))
	during := s.TableStats()[0].ObsoleteBytes
	s.table(def.ID).releaseFiles(held)
	if after := s.TableStats()[0].ObsoleteBytes; during != held[0].Bytes() || after != 0 {
		t.Errorf("%d bytes are obsolete while %d are in use, and %d afterwards", during, held[0].Bytes(), after)
	}
}

func TestPendingCountIsReusedIfCostly(t *testing.T) {
	var p pendingCount
	for i, tt := range []struct{ second, files, pending, want int }{
		{0, 100, 3, 3}, {0, 100, 2, 2}, // cheap
		{0, 10_000, 300, 300}, {500, 9_500, 280, 300},
		{601, 9_500, 280, 280}, // too old
		{602, 8_000, 250, 250}, // too many SSTables are gone
	} {
		if got := p.get(time.Unix(int64(tt.second), 0), tt.files, func() int { return tt.pending }); got != tt.want {
			t.Errorf("step %d: %d, want %d", i, got, tt.want)
		}
	}
}

type compactionLog struct {
	NopListener
	list *[]Compacted
}

func (l compactionLog) Compacted(c Compacted) { *l.list = append(*l.list, c) }
