package sstable

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/internal/vfs"
	"helenus/store/row"
)

// TestOptionalComponents opens and verifies an SSTable with every subset of the components that Cassandra does not
// need, with and without the Digest.crc32 and TOC.txt of another SSTable.
func TestOptionalComponents(t *testing.T) {
	optional := []Component{Filter, Summary, CRC, Digest, TOC, Checksums}
	for _, compression := range []string{"none", "LZ4"} {
		for variant := range 2 << len(optional) {
			w := newWorld(t, wideTable)
			w.table.Options.Compression = compressions()[compression]
			ks := w.parse(randomText(rand.New(rand.NewPCG(1, 2)), 3, 2))
			d := w.write(NB, ks)
			want := printAll(t, w.table, row.BufferedPartitions(false, ks...))
			missing := map[Component]bool{}
			for i, c := range optional {
				if variant&(2<<i) != 0 {
					missing[c] = w.fs.Remove(path(dir, d, c)) == nil
				}
			}
			stale := variant&1 != 0
			if stale {
				if err := errors.Join(vfs.WriteFile(w.fs, path(dir, d, Digest), []byte("12345")),
					vfs.WriteFile(w.fs, path(dir, d, TOC), []byte("Data.db\nRows.db\n"))); err != nil {
					t.Fatal(err)
				}
			}
			name := fmt.Sprintf("compression %s, missing %v, stale %t", compression, missing, stale)
			err := everything(w, d, ks, want)
			if stale && missing[Checksums] {
				// Nothing shows that the digest belongs to another SSTable.
				if !errors.Is(err, ErrCorrupt) {
					t.Errorf("%s: got %v, want corruption", name, err)
				}
				continue
			}
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			tab := w.open(d)
			if err := errors.Join(tab.Verify(true), tab.Unref()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}
