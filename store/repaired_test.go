package store

import (
	"context"
	"math/rand/v2"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/sstable"
)

// TestPendingRepairs: files that a Cassandra wrote in the middle of an incremental repair wait
// for it until a repair here has proven what they hold, or an operator says that it is over.
func TestPendingRepairs(t *testing.T) {
	ctx, mem := context.Background(), vfstest.NewMem()
	s, def := openTiny(t, mem, nil)
	for _, text := range []string{"partition 1\nrow a,1 live=1 v=1@1", "partition 2\nrow a,1 live=1 v=1@1"} {
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
		must(t, s.Flush(ctx, def.ID))
	}
	files, err := s.table(def.ID).acquireFiles(anyFile)
	must(t, err)
	sets := map[string]sstable.Descriptor{}
	for _, f := range files {
		sets[f.Dir()+f.Descriptor().String()] = f.Descriptor()
	}
	dir := files[0].Dir()
	s.table(def.ID).releaseFiles(files)
	must(t, s.Close())
	for _, d := range sets {
		must(t, sstable.Relabel(mem, dir, d, sstable.Label{PendingRepair: [16]byte{7}}))
	}
	o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 2)))
	o.ManualCompaction = true
	s, err = Open(o, schemaOf(def), 1)
	must(t, err)
	defer s.Close()
	want := func(files, repaired int) {
		t.Helper()
		got, facts := s.PendingRepairs(def.ID, nil), s.TableStats()[0]
		if got.Files != files || len(got.Sessions) != min(1, files) || (facts.PendingBytes > 0) != (files > 0) ||
			(facts.RepairedBytes > 0) != (repaired > 0) {
			t.Errorf("%+v, %d bytes pending, %d repaired; want %d files pending and %d repaired", got,
				facts.PendingBytes, facts.RepairedBytes, files, repaired)
		}
	}
	want(2, 0)
	first := s.opts.Partitioner.Token([]byte{0, 0, 0, 1})
	must(t, s.EndPendingRepairs(def.ID, []token.Range{{Left: token.Token{Prefix: first.Prefix - 1}, Right: first}}))
	want(1, 0)
	must(t, s.MarkRepaired(ctx, def.ID, token.Times{}.With([]token.Range{token.Whole()}, s.opts.Now().Unix()+10)))
	want(0, 2)
}
