package store

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// TestLevels: after many writes each level above 0 holds what it may, its files do not
// overlap, and all of this is still so after a restart.
func TestLevels(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	change := func(o *Options) { o.TableBytes = 8 << 10 }
	s, def := openTiny(t, mem, change)
	def.Options.Compaction["class"], def.Options.Compaction["fanout_size"] = "LeveledCompactionStrategy", "3"
	def.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
	r := rand.New(rand.NewPCG(1, 2))
	w := words{r: r, filler: 400}
	moved := 0
	for range 25 {
		for range 30 {
			must(t, <-apply(s, mutate(t, []*schema.Table{def},
				fmt.Sprintf("partition %d\nrow a,1 live=%d w=%s@%d\n", r.IntN(2000), w.ts(), w.text(), w.ts()))).done)
		}
		must(t, s.Flush(ctx, def.ID))
		moved += compactAll(t, s, def)
	}
	want := showStore(t, s, schemaOf(def))
	facts := s.TableStats()[0]
	if len(facts.Levels) < 4 || moved == 0 || s.Stats().Compactions.Load() == 0 {
		t.Errorf("levels %v, %d files only moved", facts.Levels, moved)
	}
	check := func(s *Store) {
		t.Helper()
		bytes := map[int32]int64{}
		files, err := s.table(def.ID).acquireFiles(anyFile)
		must(t, err)
		defer s.table(def.ID).releaseFiles(files)
		for _, f := range files {
			bytes[f.Level()] += f.Bytes()
			must(t, f.Verify(true))
			for _, o := range files {
				if f != o && f.Level() > 0 && f.Level() == o.Level() &&
					(o.Covers(f.FirstKey()) || f.Covers(o.FirstKey())) {
					t.Errorf("%v and %v overlap in level %d", f.Descriptor(), o.Descriptor(), f.Level())
				}
			}
			if f.Level() > 0 && f.StoredBytes() > 10<<10 { // the limit and a last partition
				t.Errorf("%v has %d bytes of rows", f.Descriptor(), f.StoredBytes())
			}
		}
		if bytes[1] > 3*8<<10+1<<10 {
			t.Errorf("%d bytes in level 1", bytes[1])
		}
		if runs := sstable.NewRuns(files).Depth(); runs > len(facts.Levels)+facts.Levels[0] {
			t.Errorf("a key may be in %d files of %d", runs, len(files))
		}
	}
	check(s)
	must(t, s.Close())
	o := s.opts
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	check(s)
	if got := showStore(t, s, schemaOf(def)); got != want ||
		fmt.Sprint(s.TableStats()[0].Levels) != fmt.Sprint(facts.Levels) {
		t.Errorf("levels %v, were %v\n%s", s.TableStats()[0].Levels, facts.Levels, difference(got, want))
	}
	must(t, s.Compact(ctx, def.ID))
	if levels := s.TableStats()[0].Levels; levels[0] != 0 || len(levels) < 3 {
		t.Errorf("levels %v after a major compaction", levels)
	}
	compactAll(t, s, def)
	check(s)
	if got := showStore(t, s, schemaOf(def)); got != want {
		t.Errorf("after a major compaction:\n%s", difference(got, want))
	}
	must(t, s.Close())
}

// compactAll runs background compactions until none is needed, and returns how many SSTables were moved to another
// level without being rewritten.
func compactAll(t *testing.T, s *Store, def *schema.Table) (moved int) {
	t.Helper()
	for {
		c, err := s.table(def.ID).chooseCompaction(kindMerge, compact.Pick)
		must(t, err)
		if c == nil {
			return moved
		}
		if c.task.Move {
			moved++
		}
		must(t, c.run(context.Background()))
	}
}

// TestShards: unified compaction cuts what it merges at equal shares of the node's tokens,
// and the rows stay the same, also after a restart.
func TestShards(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.MemtableBytes, o.LogBytesMax = 64<<20, 64<<20 })
	def.Options.Compaction = map[string]string{"class": "UnifiedCompactionStrategy", "min_sstable_size": "0B",
		"scaling_parameters": "T3"}
	next := *def
	must(t, s.SetSchema(schemaOf(&next), 2))
	w := words{r: rand.New(rand.NewPCG(3, 4)), filler: 40}
	write := func(flushes int) {
		for range flushes {
			for n := range 60 {
				must(t, <-apply(s, mutate(t, []*schema.Table{&next},
					fmt.Sprintf("partition %d\nrow a,1 live=%d w=%s@%d\n", n, w.ts(), w.text(), w.ts()))).done)
			}
			must(t, s.Flush(ctx, next.ID))
		}
	}
	files := func() (out []string) {
		all, err := s.table(next.ID).acquireFiles(anyFile)
		must(t, err)
		defer s.table(next.ID).releaseFiles(all)
		for _, f := range all {
			must(t, f.Verify(true))
			out = append(out, fmt.Sprintf("%d-%d", f.FirstKey().Prefix>>62, f.LastKey().Prefix>>62))
		}
		slices.Sort(out)
		return out
	}
	write(2)
	compactAll(t, s, &next)
	if got := fmt.Sprint(files()); got != "[0-3 0-3]" {
		t.Errorf("two flushed files: %s", got)
	}
	write(1)
	want := showStore(t, s, schemaOf(&next))
	compactAll(t, s, &next)
	if got := fmt.Sprint(files()); got != "[0-0 1-1 2-2 3-3]" {
		t.Errorf("after the third: %s", got)
	}
	must(t, s.Close())
	s, err := Open(s.opts, schemaOf(&next), 1)
	must(t, err)
	defer s.Close()
	if got := showStore(t, s, schemaOf(&next)); got != want {
		t.Errorf("the rows have changed:\n%s\nwant\n%s", got, want)
	}
	write(1)
	must(t, s.Compact(ctx, next.ID))
	if got := fmt.Sprint(files()); got != "[0-0 1-1 2-2 3-3]" {
		t.Errorf("after a major compaction: %s", got)
	}
}
