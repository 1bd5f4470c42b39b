package index

import (
	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Stats describes an index for operators.
type Stats struct {
	Table *schema.Table
	Index schema.Index
	Files []FileStats // the SSTables that have entries
	// Missing is the number of SSTables without entries. Queries scan their rows.
	Missing int
}

// FileStats describes one SSTable of rows and its entries.
type FileStats struct {
	Name        string // the path of its Data.db
	Version     string
	Rows        int64
	FileBytes   int64
	EntryBytes  int64
	First, Last row.Key
}

// EntryBytes returns the size on disk of the entries that all indexes have for an SSTable of rows.
func (se *Set) EntryBytes(f *sstable.Table) (n int64) {
	se.mu.Lock()
	defer se.mu.Unlock()
	for _, set := range se.entries[f] {
		if set != nil {
			n += set.Bytes()
		}
	}
	return n
}

// Stats describes each index of the table, given its current SSTables.
func (se *Set) Stats(files []*sstable.Table) (out []Stats) {
	for _, x := range se.All() {
		stats := Stats{Table: se.def.Load(), Index: x.Declared}
		for _, f := range files {
			set := se.Entries(f, x)
			if set == nil {
				stats.Missing++
				continue
			}
			stats.Files = append(stats.Files,
				FileStats{Name: f.Path(), Version: string(f.Descriptor().Version), Rows: f.Meta().Rows,
					FileBytes: f.Bytes(), EntryBytes: set.Bytes(), First: f.FirstKey(), Last: f.LastKey()})
			_ = set.Unref() // This cannot close the entries, because the Set holds another reference.
		}
		out = append(out, stats)
	}
	return out
}
