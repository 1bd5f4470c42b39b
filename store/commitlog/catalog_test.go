package commitlog

import (
	"bytes"
	"slices"
	"testing"
)

func TestTornCatalogIsNotCorrupt(t *testing.T) {
	entry := appendCoveredEntry(nil, TableID{1}, Position{})
	zeros, garbage := make([]byte, catalogEntry), bytes.Repeat([]byte{7}, catalogEntry)
	for name, tt := range map[string]struct {
		content   []byte
		isCorrupt bool
	}{
		"partial entry":       {slices.Concat(entry, entry[:9]), false},
		"unwritten entries":   {slices.Concat(entry, zeros, zeros), false},
		"zeros in the middle": {slices.Concat(entry, zeros, entry), true},
		"garbage":             {slices.Concat(entry, garbage), true},
		"only zeros":          {slices.Concat(zeros, zeros), true},
	} {
		if c := decodeCatalog(tt.content); (c.bad > c.torn) != tt.isCorrupt {
			t.Errorf("%s: %d bad entries, %d torn", name, c.bad, c.torn)
		}
	}
}
