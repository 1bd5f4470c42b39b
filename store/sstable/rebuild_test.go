package sstable

import (
	"errors"
	"math/rand/v2"
	"testing"

	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// spoiledForeign writes an SSTable without Checksums.db and corrupts one component.
func spoiledForeign(
	t *testing.T, compression string, c Component, spoil func([]byte) []byte,
) (*world, OpenOptions, []*row.Buffered) {
	w := newWorld(t, wideTable)
	w.table.Options.Compression = compressions()[compression]
	ks := w.parse(randomText(rand.New(rand.NewPCG(7, 8)), 200, 5))
	d := w.write(NB, ks)
	tab := w.open(d)
	b, err := vfs.ReadFile(w.fs, path(dir, d, c), componentBytesMax)
	if err := errors.Join(err, tab.Unref(), w.fs.Remove(path(dir, d, Checksums)),
		vfs.WriteFile(w.fs, path(dir, d, c), spoil(b))); err != nil {
		t.Fatal(err)
	}
	return w, tab.opts, ks
}

func TestForeignSSTableIsRebuilt(t *testing.T) {
	for _, compression := range []string{"none", "LZ4"} {
		for _, c := range []Component{Filter, Index, Summary} {
			for how, spoil := range map[string]func([]byte) []byte{
				"emptied":     func([]byte) []byte { return nil },
				"cut":         func(b []byte) []byte { return b[:len(b)/2] },
				"half zeroed": func(b []byte) []byte { clear(b[len(b)/2:]); return b },
				"flipped":     func(b []byte) []byte { b[len(b)/2] ^= 0xff; return b },
			} {
				t.Run(compression+"/"+string(c)+"/"+how, func(t *testing.T) {
					w, o, ks := spoiledForeign(t, compression, c, spoil)
					if err := everything(w, o.Descriptor, ks,
						printAll(t, w.table, row.BufferedPartitions(false, ks...))); err != nil {
						t.Error(err)
					}
				})
			}
		}
	}
}

// TestForeignSSTableIsSalvaged checks that all data with a valid checksum is recovered from an SSTable that Open
// rejects.
func TestForeignSSTableIsSalvaged(t *testing.T) {
	for _, tt := range []struct {
		compression  string
		c            Component
		saves, loses bool
	}{{"none", CRC, true, false}, {"none", Digest, true, false}, {"LZ4", Digest, true, false},
		{"LZ4", Data, true, true}, {"none", Data, false, true}} {
		w, o, _ := spoiledForeign(t, tt.compression, tt.c, func(b []byte) []byte { b[len(b)-2] ^= 1; return b })
		// rebuilding the filter must not mark the rest as verified
		if err := w.fs.Remove(path(dir, o.Descriptor, Filter)); err != nil {
			t.Fatal(err)
		}
		_, err := Open(o)
		if _, again := Open(o); err == nil || again == nil {
			t.Fatalf("%v: opened: %v, then %v", tt, err, again)
		}
		tab, loses := OpenUnreadable(o, token.Whole(), err), false
		if tab.Keys() == 0 {
			t.Errorf("%v: a scrub would make a filter for no keys", tt)
		}
		ps, err := tab.Salvage(w.table, func([]byte, error) error { loses = true; return nil })
		if err != nil {
			t.Fatal(err)
		}
		if saves := printAll(t, w.table, ps) != ""; saves != tt.saves || loses != tt.loses || tab.Corruption() == nil {
			t.Errorf("%v: saves %t, loses %t, corruption %v", tt, saves, loses, tab.Corruption())
		}
	}
}
