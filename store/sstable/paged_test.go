package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
)

// countingFS counts the bytes that are read from each component.
type countingFS struct {
	vfs.FS
	read map[Component]int
}

type countingFile struct {
	vfs.File
	fs *countingFS
	c  Component
}

func (fs *countingFS) OpenRead(name string) (vfs.File, error) {
	f, err := fs.FS.OpenRead(name)
	return countingFile{f, fs, Component(name[strings.LastIndexByte(name, '-')+1:])}, err
}

func (f countingFile) ReadAt(b []byte, offset int64) (int, error) {
	f.fs.read[f.c] += len(b)
	return f.File.ReadAt(b, offset)
}

// pagedSSTable writes an SSTable whose filter, summary, offsets and checksums are all paged. It returns its keys.
func pagedSSTable(t *testing.T, compressed bool, partitions int) (*world, Descriptor, []row.Key) {
	w := newWorld(t, "k int || v int")
	w.table.Options.MinIndexInterval = 1
	w.table.Options.Compression = map[string]string{"enabled": "false"}
	if compressed {
		w.table.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}
	}
	p := w.parse("partition 1\nrow v=1@1")[0]
	keys := make([]row.Key, partitions)
	for i := range keys {
		keys[i] = keyOf(i)
	}
	slices.SortFunc(keys, func(a, b row.Key) int { return cmp.Compare(a.Prefix, b.Prefix) })
	o := w.options(NB)
	o.Keys = int64(partitions) * 20
	out, err := NewWriter(o)
	for i := 0; i < len(keys) && err == nil; i++ {
		p.PartitionKey = keys[i]
		err = out.Append(p.Partition(false))
	}
	if err == nil {
		_, err = out.Finish()
	}
	if err != nil {
		t.Fatal(err)
	}
	return w, o.Descriptor, keys
}

// keyOf returns a key that is long enough to make Data and Index large with few partitions.
func keyOf(i int) row.Key {
	b := fmt.Appendf(nil, "%01000d", i)
	return row.Key{Prefix: partitioner.Prefix(b), Bytes: b}
}

// countFound returns how many of the keys Get finds, and its errors.
func countFound(tab *Table, keys []row.Key) (n int, err error) {
	for _, k := range keys {
		p, getErr := tab.Get(k, allRows(), ReadOptions{})
		err = cmp.Or(err, getErr)
		if p != nil {
			n++
			err = cmp.Or(err, p.Close())
		}
	}
	return n, err
}

// TestPagedLookups checks what an SSTable reads and keeps when it is opened, and reads it through a cache that is
// smaller than its filter and summary together.
func TestPagedLookups(t *testing.T) {
	w, d, keys := pagedSSTable(t, true, 12_000)
	counting := &countingFS{w.fs, map[Component]int{}}
	w.fs, w.cache = counting, cache.New(budget.New("cache", 1<<20))
	tab := w.open(d)
	defer tab.Unref()
	// The first page of the summary has 2 MB of these keys.
	for c, most := range map[Component]int{Filter: 64 << 10, Summary: 3 << 20, CompressionInfo: 64 << 10,
		Checksums: 2 << 10, Index: 0, Data: 0} {
		if got := counting.read[c]; got > most {
			t.Errorf("Open read %d bytes of %s, want at most %d", got, c, most)
		}
	}
	if m := tab.Memory(); m.Filter+m.Summary+m.Compression+m.Checksums > 2<<10 {
		t.Errorf("on the heap: %+v", m)
	}
	if _, err := tab.Get(keys[len(keys)-1], allRows(), ReadOptions{NonBlocking: true}); !errors.Is(err, ErrWouldBlock) {
		t.Errorf("a non-blocking read of an uncached page: %v", err)
	}
	clear(counting.read)
	if n, err := countFound(tab, keys); n != len(keys) || err != nil || counting.read[Filter] > 0 {
		t.Errorf("found %d of %d keys and read %d bytes of the filter: %v", n, len(keys), counting.read[Filter], err)
	}

	// Absent keys load the filter, after which they read nothing.
	w.cache = cache.New(budget.New("cache", 8<<20))
	tab = w.open(d)
	defer tab.Unref()
	for round := range 2 {
		clear(counting.read)
		for i := range 200 {
			if tab.MayContain(keyOf(len(keys) + 200*round + i)) {
				t.Errorf("absent key %d may be present", i)
			}
		}
		if (round == 0) != (len(counting.read) > 0) {
			t.Errorf("round %d of absent keys read %v", round, counting.read)
		}
	}
	tab.opts.Limits.WriterBytes = 128 << 10 // less than the filter
	if err := tab.Verify(true); err != nil {
		t.Error(err)
	}
}

// TestPagedCorruption flips a bit in a block that Open does not read. No read may return a wrong result, and Salvage,
// which the store runs by itself, must recover everything.
func TestPagedCorruption(t *testing.T) {
	testenv.NeedLong(t)
	for _, tt := range []struct {
		c          Component
		at         int64
		compressed bool
		readsFail  bool
	}{
		{Filter, 100_000, true, false},
		{Summary, 5_000_000, true, true},
		{CompressionInfo, 70_000, true, false},
		{Checksums, 1000, false, true},   // a checksum of Data
		{Checksums, 10_000, false, true}, // a checksum of Index
	} {
		t.Run(fmt.Sprint(tt.c, tt.at), func(t *testing.T) {
			w, d, keys := pagedSSTable(t, tt.compressed, 12_000)
			b, err := vfs.ReadFile(w.fs, path(dir, d, tt.c), componentBytesMax)
			b[tt.at] ^= 1
			if err := errors.Join(err, vfs.WriteFile(w.fs, path(dir, d, tt.c), b)); err != nil {
				t.Fatal(err)
			}
			tab := w.open(d)
			defer tab.Unref()
			tab.summary.chunks = samples{} // otherwise reads would not need Index
			for i := range 20 {
				tab.MayContain(keyOf(len(keys) + i))
			}
			// Each failed read of the summary decodes a page again, so read only a sample of the keys.
			var some []row.Key
			for i := 0; i < len(keys); i += 3 {
				if tt.c != Summary || i%900 == 0 {
					some = append(some, keys[i])
				}
			}
			if n, err := countFound(tab, some); (err != nil) != tt.readsFail || (n < len(some)) != tt.readsFail {
				t.Errorf("found %d of %d keys: %v", n, len(some), err)
			}
			if tab.Faults() == 0 || !strings.Contains(tab.Corruption().Error(), string(tt.c)) {
				t.Errorf("recorded %v", tab.Corruption())
			}
			ps, err := tab.Salvage(w.table, func(_ []byte, err error) error { return err })
			if err != nil {
				t.Fatal(err)
			}
			o := w.options(NB)
			if m, err := Write(o, ps); err != nil || m.Partitions() != int64(len(keys)) {
				t.Errorf("salvage: %v", err)
			}
		})
	}
}

// TestPagedComponentsAreRebuilt removes one paged component at a time.
func TestPagedComponentsAreRebuilt(t *testing.T) {
	testenv.NeedLong(t)
	w, d, keys := pagedSSTable(t, true, 6000)
	for _, c := range []Component{Filter, Summary, CompressionInfo, Checksums, Index} {
		if err := w.fs.Remove(path(dir, d, c)); err != nil {
			t.Fatal(err)
		}
		tab := w.open(d)
		n, err := countFound(tab, keys)
		if err := errors.Join(err, tab.Verify(true)); err != nil || n != len(keys) || tab.Memory().Checksums > 1<<10 {
			t.Errorf("without %s: found %d keys, memory %+v: %v", c, n, tab.Memory(), err)
		}
		if err := tab.Unref(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestFingerprintOfLargeData checks that a fingerprint depends on both ends and on the size of Data, and on no more.
func TestFingerprintOfLargeData(t *testing.T) {
	const blocks = 3 * fingerprintBlocks
	fingerprint := func(changed int, bytes int64) uint64 {
		sums := blockSums{bytes: bytes, block: 512, sums: make([]uint32, blocks)}
		sums.sums[changed] = 1
		return (&Table{meta: new(Meta), files: componentSet{sums: checksums{Data: sums}}}).Fingerprint()
	}
	base := fingerprint(blocks/2, blocks*512)
	if fingerprint(blocks/2+1, blocks*512) != base {
		t.Error("the fingerprint reads the middle of the checksums")
	}
	if fingerprint(0, blocks*512) == base || fingerprint(blocks-1, blocks*512) == base ||
		fingerprint(blocks/2, blocks*512-1) == base {
		t.Error("the fingerprint misses a change")
	}
}

// TestPagedContentID checks that the id covers the checksums that are not in memory, as the receiver's does.
func TestPagedContentID(t *testing.T) {
	w, d, _ := pagedSSTable(t, true, 12_000)
	tab := w.open(d)
	defer tab.Unref()
	e, err := tab.Excerpt([]token.Range{token.Whole()})
	if err != nil || tab.files.sums[Data].file == nil {
		t.Fatalf("the checksums are not paged, or there is no excerpt: %v", err)
	}
	defer e.Close()
	out := NewExcerptWriter(w.options("??"))
	pour(t, e, out, rand.New(rand.NewPCG(1, 2)))
	sent, sendErr := e.ContentID()
	if received, err := out.ContentID(); sent != received || sendErr != nil || err != nil {
		t.Errorf("the sender has %s, %v; the receiver has %s, %v", sent, sendErr, received, err)
	}
}

// Every base backup asks for the ids of all SSTables.
func TestContentIDIsComputedOnce(t *testing.T) {
	for _, partitions := range []int{3_000, 12_000} {
		w, d, _ := pagedSSTable(t, true, partitions)
		tab := w.open(d)
		e, _ := tab.Excerpt([]token.Range{token.Whole()})
		first, err := e.ContentID()
		e.Close()
		e, _ = tab.Excerpt([]token.Range{token.Whole()})
		var again string
		if allocations := testing.AllocsPerRun(1, func() { again, _ = e.ContentID() }); allocations > 0 {
			t.Errorf("with %d partitions, another excerpt's id takes %v allocations", partitions, allocations)
		}
		if err != nil || again != first {
			t.Errorf("the id is %s, %v, and then %s", first, err, again)
		}
		e.Close()
		tab.Unref()
	}
}

// TestFilterInPageCacheNeedsNoBlockCache looks up keys while the block cache can keep nothing, as when concurrent reads
// have pinned all its slabs.
func TestFilterInPageCacheNeedsNoBlockCache(t *testing.T) {
	w, d, keys := pagedSSTable(t, true, 12_000)
	w.cache = cache.New(budget.New("cache", 0))
	read := w.countReads()
	w.addPageCache(Filter)
	tab := w.open(d)
	defer tab.Unref()

	if n, err := countFound(tab, keys[:100]); n != 100 || err != nil {
		t.Fatalf("found %d of 100 keys: %v", n, err)
	}

	// This filter is so sparse that its first bit nearly always proves a key absent.
	clear(read)
	for i := range 100 {
		if n, err := countFound(tab, []row.Key{keyOf(len(keys) + i)}); n != 0 || err != nil {
			t.Fatalf("absent key %d was found: %v", i, err)
		}
	}
	if blocks := read[Filter] / int(tab.filter.file.blockSize); blocks > 110 || read[Index]+read[Data] > 0 {
		t.Errorf("100 lookups of absent keys have read %v", read)
	}
}
