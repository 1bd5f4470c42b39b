package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// TestCrashWhileEntriesAreWritten cuts the power before each operation on the files of an index, during a flush and a
// rebuild. Whatever is left of them, a query must find all rows, and the entries must be built again.
func TestCrashWhileEntriesAreWritten(t *testing.T) {
	const rows, imagesPerOperation = 20, 4
	def := definition(t, 0, 864000)
	def.Indexes = testIndexes[:1]
	def = def.Finish()
	logger, log := testlog.New()
	open := func(disk *vfstest.Mem, before func(vfstest.Op)) *Store {
		o := tiny(vfstest.NewFaulty(disk, func(op vfstest.Op) vfstest.Fault {
			before(op)
			return vfstest.Fault{}
		}), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
		o.ManualCompaction = true
		o.manualIndexing = true
		o.Log = logger
		o.MemtableBytes = 16 << 20
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		return s
	}
	query := func(s *Store) string {
		c := everything(def)
		c.Predicates = []row.Predicate{{Column: def.Column("v"), Values: [][]byte{number(1)}}}
		return rowsOf(t, def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c)
	}

	disk := vfstest.NewMem()
	images := make(chan *vfstest.Mem, 10_000) // components are synced concurrently
	s := open(disk, func(op vfstest.Op) {
		if !strings.Contains(op.Name, "/indexes/") {
			return
		}
		for range imagesPerOperation {
			images <- disk.Crash(rand.New(rand.NewPCG(uint64(len(images)), 0)))
		}
	})
	for len(images) > 0 { // those of the empty store
		<-images
	}

	for key := range rows {
		text := fmt.Sprintf("partition %d\nrow a,1 v=%d@1\n", key, key%2)
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	}
	want := query(s)
	must(t, s.Flush(t.Context(), def.ID))
	must(t, s.table(def.ID).buildIndexes(t.Context(), []string{"by_v"}, nil))
	must(t, s.Close())
	close(images)
	if want == "" || len(images) < 100 {
		t.Fatalf("%d crashes, and the rows %q", len(images), want)
	}

	for image := range images {
		s := open(image, func(vfstest.Op) {})
		before := query(s)
		must(t, s.Flush(t.Context(), def.ID))
		must(t, s.table(def.ID).buildIndexes(t.Context(), nil, nil))
		if after := query(s); before != want || after != want || !hasEntries(t, s, def.ID) {
			t.Fatalf("before the build:\n%s\nafter it:\n%s\nwant:\n%s", before, after, want)
		}
		must(t, s.Close())
	}
	if strings.Contains(log.String(), "index entries") {
		t.Errorf("incomplete entries were opened:\n%s", log)
	}
}
