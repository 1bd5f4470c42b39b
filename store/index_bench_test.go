package store

import (
	"fmt"
	"testing"

	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// BenchmarkIndexQuery finds one row by an indexed value, in a cached table whose rows are spread over more and more
// SSTables. A query searches the entries of each SSTable separately, so this shows what a table's shards cost it.
func BenchmarkIndexQuery(b *testing.B) {
	const rows = 16384

	for _, sstables := range []int{1, 32, 256} {
		s, plain := openTiny(b, vfstest.NewMem(), func(o *Options) {
			o.Thresholds = Thresholds{}
			o.MemtableBytes = 256 << 20
			o.CacheBytes = 256 << 20
			o.LogBytesMax = 256 << 20
		})
		createIndex(b, s, plain)
		def := s.table(plain.ID).def.Load()

		for key := range rows {
			must(b, put(b, s, def, key, key))
			if (key+1)%(rows/sstables) == 0 {
				must(b, s.Flush(b.Context(), def.ID))
			}
		}
		must(b, s.RebuildIndexes(b.Context(), def.ID, nil, nil))

		b.Run(fmt.Sprint("sstables=", sstables), func(b *testing.B) {
			c := everything(def)
			for value := 0; b.Loop(); value = (value + 7919) % rows {
				c.Predicates = []row.Predicate{{Column: def.Column("v"), Values: [][]byte{number(value)}}}
				if rowsOf(b, def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c) == "" {
					b.Fatalf("the index does not find the value %d", value)
				}
			}
		})
		must(b, s.Close())
	}
}
