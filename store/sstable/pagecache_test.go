package sstable

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/internal/vfs"
	"helenus/store/row"
)

// pageCacheFS has some components in its page cache. It counts the reads and checks of each.
type pageCacheFS struct {
	vfs.FS
	cached             []Component
	calls, deviceReads map[Component]int
}

type pageCacheFile struct {
	vfs.File
	fs        *pageCacheFS
	component Component
}

// addPageCache affects the SSTables that are opened later.
func (w *world) addPageCache(cached ...Component) *pageCacheFS {
	fs := &pageCacheFS{FS: w.fs, cached: cached, calls: map[Component]int{}, deviceReads: map[Component]int{}}
	w.fs = fs
	return fs
}

func (fs *pageCacheFS) OpenRead(name string) (vfs.File, error) {
	f, err := fs.FS.OpenRead(name)
	return pageCacheFile{f, fs, Component(name[strings.LastIndexByte(name, '-')+1:])}, err
}

func (f pageCacheFile) IsCached(int64, int) bool {
	f.fs.calls[f.component]++
	return slices.Contains(f.fs.cached, f.component)
}

func (f pageCacheFile) ReadCachedAt(b []byte, offset int64) error {
	if !f.IsCached(offset, len(b)) {
		return vfs.ErrNotCached
	}
	_, err := f.File.ReadAt(b, offset)
	return err
}

func (f pageCacheFile) ReadAt(b []byte, offset int64) (int, error) {
	if !f.IsCached(offset, len(b)) {
		f.fs.deviceReads[f.component]++
	}
	return f.File.ReadAt(b, offset)
}

// inline returns the options of a read on a connection's goroutine.
func inline() ReadOptions { return ReadOptions{NonBlocking: true, Pages: new(8)} }

// lookUp returns the error of Get.
func lookUp(tab *Table, key row.Key, o ReadOptions) error {
	p, err := tab.Get(key, allRows(), o)
	if p != nil {
		return p.Close()
	}
	return err
}

func TestSmallPartitionsAreReadInlineFromPageCache(t *testing.T) {
	w := newWorld(t, "k int || v text")
	rows := w.smallRows(10_000)
	d := w.write(NB, rows)
	fs := w.addPageCache(Data, Index)
	tab := w.open(d)
	w.must(lookUp(tab, rows[0].PartitionKey, ReadOptions{})) // loads the chunk index

	clear(fs.calls)
	for i := range 2 * missesPerSegment {
		p := rows[i*150]
		if got := w.get(tab, p.PartitionKey, allRows(), inline()); got == "" {
			t.Fatalf("row %d is missing", i*150)
		}
	}
	if want := 2 * 2; fs.calls[Index] != want {
		t.Errorf("Index had %d calls, want %d: a check and a read for each of two segments", fs.calls[Index], want)
	}

	for range missesPerSegment {
		w.get(tab, rows[0].PartitionKey, allRows(), inline())
	}
	if !w.cache.Contains(tab.segmentKey(0)) {
		t.Error("the segment of a frequently read key is not cached")
	}
}

func TestLargePartitionsAreReadInlineByTheirIndex(t *testing.T) {
	w := newWorld(t, "k int || v text")
	var text strings.Builder
	for k := range 20 {
		fmt.Fprintf(&text, "partition %d\nrow v=%0*d@1\n", k, smallPartitionBytes, k)
	}
	rows := w.parse(text.String())
	d := w.write(NB, rows)
	w.addPageCache(Data, Index)
	tab := w.open(d)

	if w.get(tab, rows[7].PartitionKey, allRows(), inline()) == "" || !w.cache.Contains(tab.segmentKey(0)) {
		t.Error("the row is missing, or was found without its segment")
	}
}

// TestColdLookupsReadDeviceAtMostOnce restarts each read that would block, as the store's callers do. The SSTable has
// no filter.
func TestColdLookupsReadDeviceAtMostOnce(t *testing.T) {
	for _, cached := range [][]Component{nil, {Index}, {Data}} {
		w := newWorld(t, "k int || v text")
		w.table.Options.BloomFilterFPChance = 1
		rows := w.smallRows(2000)
		d := w.write(NB, append(rows[:1:1], rows[2:]...))
		fs := w.addPageCache(cached...)
		tab := w.open(d)

		for i := range 4 * missesPerSegment {
			w.cache.Clear()
			clear(fs.deviceReads)
			isAbsent := i%3 == 1
			key := rows[i%3].PartitionKey
			err := lookUp(tab, key, inline())
			if len(fs.deviceReads) > 0 {
				t.Fatalf("with %v cached, an inline read has waited for %v", cached, fs.deviceReads)
			}
			if errors.Is(err, ErrWouldBlock) {
				err = lookUp(tab, key, ReadOptions{})
			}
			w.must(err)

			want := 1
			if slices.Contains(cached, Data) || (isAbsent && slices.Contains(cached, Index)) {
				want = 0
			}
			if got := fs.deviceReads[Data] + fs.deviceReads[Index]; got != want {
				t.Fatalf("with %v cached, lookup %d has read %v, want %d reads", cached, i, fs.deviceReads, want)
			}
		}
	}
}

func TestAbsentKeyLoadsFilterInsteadOfChunks(t *testing.T) {
	w := newWorld(t, "k int || v text")
	rows := w.smallRows(2000)
	absent := rows[1000].PartitionKey
	o := w.options(NB)
	o.Keys = 2_000_000 // a filter of 39 blocks
	_, err := Write(o, row.BufferedPartitions(false, slices.Delete(rows, 1000, 1001)...))
	w.must(err)
	w.addPageCache(Data, Index)
	tab := w.open(o.Descriptor)
	w.must(lookUp(tab, rows[0].PartitionKey, ReadOptions{})) // loads the chunk index

	if err := lookUp(tab, absent, inline()); !errors.Is(err, ErrWouldBlock) {
		t.Fatalf("a lookup that has loaded a chunk in vain returned %v", err)
	}
	if err := lookUp(tab, absent, inline()); err != nil {
		t.Errorf("a lookup in a cached chunk returned %v", err)
	}
	w.must(lookUp(tab, absent, ReadOptions{}))
	if isAbsent, _ := tab.filter.probe(HashKey(absent.Bytes)); !isAbsent {
		t.Error("the restarted lookup has not loaded the filter")
	}
}

func TestInlineReadDoesNotWaitForIndex(t *testing.T) {
	w := newWorld(t, "k int || v text")
	rows := w.smallRows(20) // too few for a chunk index
	d := w.write(NB, rows)
	fs := w.addPageCache(Data)
	tab := w.open(d)

	clear(fs.deviceReads)
	if err := lookUp(tab, rows[0].PartitionKey, inline()); !errors.Is(err, ErrWouldBlock) || len(fs.deviceReads) > 0 {
		t.Errorf("got %v after the device reads %v", err, fs.deviceReads)
	}
}

func TestInlineReadDetectsCorruptIndex(t *testing.T) {
	w := newWorld(t, "k int || v text")
	rows := w.smallRows(20)
	d := w.write(NB, rows)
	index := w.read(d, Index)
	index[3] ^= 1
	w.must(vfs.WriteFile(w.fs, path(dir, d, Index), index))
	w.addPageCache(Data, Index)
	tab := w.open(d)

	if err := lookUp(tab, rows[0].PartitionKey, inline()); !errors.Is(err, ErrCorrupt) || tab.Corruption() == nil {
		t.Errorf("got %v, and the SSTable has recorded %v", err, tab.Corruption())
	}
}

func TestSegmentFind(t *testing.T) {
	for _, count := range []int{0, 1, 7, 8, 9, 128, 256, 700} {
		b := segmentBuilder{locations: make([]uint64, count)}
		for i := range count {
			b.prefixes = append(b.prefixes, uint64(1+i/3*2))
		}
		segment := make(indexSegment, count*segmentEntrySize)
		b.encode(segment)

		for prefix := range uint64(count + 3) {
			if want, _ := slices.BinarySearch(b.prefixes, prefix); segment.find(prefix) != want {
				t.Fatalf("prefix %d among %d: got %d, want %d", prefix, count, segment.find(prefix), want)
			}
		}
	}
}
