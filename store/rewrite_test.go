package store

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
)

// TestRewrite: after ALTER TABLE files get the new compression one by one, and keep their
// rows; the next time there is nothing to do, unless all are asked for.
func TestRewrite(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	for key := range 3 {
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(ctx, def.ID))
	}
	want := showStore(t, s, schemaOf(def))
	rewrite := func(all bool, newFiles int) {
		t.Helper()
		names := func() map[string]bool {
			out := map[string]bool{}
			files, err := s.table(def.ID).acquireFiles(anyFile)
			must(t, err)
			defer s.table(def.ID).releaseFiles(files)
			for _, f := range files {
				out[fmt.Sprint(f.Descriptor())] = f.IsCompressedBy(s.table(def.ID).def.Load().Options.Compression)
			}
			return out
		}
		before, count := names(), 0
		must(t, s.Rewrite(ctx, def.ID, RewriteOptions{All: all}, func(int64) {}))
		after := names()
		for name, right := range after {
			if _, old := before[name]; !old {
				count++
			}
			if !right {
				t.Errorf("%s has another compression", name)
			}
		}
		if len(after) != 3 || count != newFiles {
			t.Errorf("%d of %d files are new, want %d", count, len(after), newFiles)
		}
	}
	rewrite(false, 0)
	next := *def
	next.Options.Compression = map[string]string{"class": "ZstdCompressor", "chunk_length_in_kb": "4",
		"compression_level": "1"}
	must(t, s.SetSchema(schemaOf(&next), 2))
	rewrite(false, 3)
	rewrite(false, 0)
	rewrite(true, 3)
	if got := showStore(t, s, schemaOf(&next)); got != want {
		t.Errorf("the rows have changed:\n%s", difference(got, want))
	}
}

// TestNoEntries: a file without a value for an index has no entries, and no start says that
// they cannot be read.
func TestNoEntries(t *testing.T) {
	log := new(testlog.Buffer)
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.Log = slog.New(slog.NewTextHandler(log, nil)) })
	next := *def
	next.Indexes = []schema.Index{{Name: "by_v", Column: "v"}}
	must(t, s.SetSchema(schemaOf(&next), 2))
	must(t, <-apply(s, mutate(t, []*schema.Table{&next}, "partition 1\nrow a,1 live=1 w=x@1")).done)
	must(t, s.FlushAll(context.Background()))
	must(t, s.Close())
	s, err := Open(s.opts, schemaOf(&next), 2)
	must(t, err)
	must(t, s.Close())
	if text := log.String(); !strings.Contains(text, "flushed") || strings.Contains(text, "index entries") {
		t.Errorf("log should have \"flushed\" but not \"index entries\":\n%s", text)
	}
}
