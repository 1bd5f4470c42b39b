package query

import (
	"cmp"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// checkStoreOptions runs the store's own parsers on the options of the tables that a change creates or alters, so that
// DDL cannot accept what a flush or a compaction would reject. before may be nil. A table that already has such options
// may still be altered, so that it can be fixed.
func checkStoreOptions(before, after *schema.Keyspace) error {
	parse := func(t *schema.Table) error {
		_, err := compact.ParseOptions(t.Options.Compaction)
		return cmp.Or(err, sstable.CheckCompression(t.Options.Compression))
	}
	for _, t := range after.SortedTables() {
		var old *schema.Table
		if before != nil {
			old = before.Tables[t.Name]
		}
		if old == t {
			continue
		}
		if err := parse(t); err != nil && (old == nil || parse(old) == nil) {
			return helenus.Errorf(helenus.CodeConfig, "Invalid options for %s: %v", t.QualifiedName(), err)
		}
	}
	return nil
}
