package sstable

// Memory is the memory that an open SSTable uses outside the block cache, in bytes.
type Memory struct {
	Filter, Summary, Compression, Checksums int64
}

// Memory returns the SSTable's memory use by component.
func (t *Table) Memory() Memory {
	var m Memory
	if s := t.summary; s.file != nil {
		m.Summary = int64(len(s.file.resident)) + s.heapBytes() + s.chunks.heapBytes()
	}
	if f := t.filter; f != nil {
		m.Filter = int64(len(f.file.resident) + 8*len(f.blocks))
	}
	if t.info != nil {
		m.Compression = int64(len(t.info.file.resident))
	}
	for _, s := range t.files.sums {
		m.Checksums += int64(len(s.sums)) * 4
	}
	return m
}

// FalsePositives returns the number of bloom filter false positives since the SSTable was opened.
func (t *Table) FalsePositives() uint64 { return t.falsePositives.Load() }

// FilterFileBytes returns the size of Filter.db, or 0 if there is none.
func (t *Table) FilterFileBytes() int64 { return t.files.sums[Filter].bytes }
