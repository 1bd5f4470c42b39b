package row

// Most tests use rowtest, which imports this package, so they are in package row_test. This is what else they need.

const ScanMax = scanMax

// Normalize merges one source, which may contain rows that its own deletions cover.
func Normalize(reversed bool, source Partition) Partition {
	m := &Merger{normalize: true}
	m.begin(reversed, []Partition{source})
	return m
}

func (u *Update) CellCapacity() int { return cap(u.scratch.row.Cells) }
