package sstable

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

var chunksOf1KiB = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1"}

// countReads makes the world count the bytes read from SSTables that are opened later.
func (w *world) countReads() map[Component]int {
	counting := &countingFS{w.fs, map[Component]int{}}
	w.fs = counting
	return counting.read
}

// get returns a partition as text, which is empty if it is absent.
func (w *world) get(tab *Table, key row.Key, filter *row.Filter, o ReadOptions) string {
	w.t.Helper()
	p, err := tab.Get(key, filter, o)
	w.must(err)
	if p == nil {
		return ""
	}

	text, err := rowtest.Print(nil, w.table, p)
	w.must(err)
	w.must(p.Close())
	return string(text)
}

// smallRows returns partitions of the table `k int || v text` with keys from 0.
func (w *world) smallRows(count int) []*row.Buffered {
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, "partition %d\nrow v=%040d@1\n", i, i)
	}
	return w.parse(text.String())
}

// TestChunkIndexFindsWhatIndexFinds compares lookups with and without the chunk index. Half of the keys are absent,
// and there is no Bloom filter. With the byte-ordered partitioner, many keys share a token prefix.
func TestChunkIndexFindsWhatIndexFinds(t *testing.T) {
	for seed := range uint64(8) {
		w := newWorld(t, wideTable)
		w.index = 300
		w.table.Options.BloomFilterFPChance = 1
		w.table.Options.Compression = chunksOf1KiB
		if seed%4 == 3 {
			w.table.Options.Compression = map[string]string{"enabled": "false"}
		}

		r := rand.New(rand.NewPCG(seed, 1))
		all := w.parse(randomText(r, 400, []int{2, 30}[seed/4]))
		if seed%2 == 1 {
			w.by = token.ByteOrderedPartitioner{}
			for i, p := range all {
				key := fmt.Appendf(nil, "%08d%02d", i/5, i%5)
				p.PartitionKey = row.Key{Prefix: w.by.Prefix(key), Bytes: key}
			}
		}
		var written []*row.Buffered
		for _, p := range all {
			if r.IntN(2) == 0 {
				written = append(written, p)
			}
		}
		d := w.write([]Version{NB, OA}[seed/2%2], written)

		plain := w.open(d)
		plain.summary.chunks = samples{}
		w.cache = cache.New(budget.New("cache", 0))
		read := w.countReads()
		tab := w.open(d)

		withoutIndex := 0
		for _, p := range all {
			filter := allRows()
			filter.Reversed = r.IntN(2) == 0
			clear(read)
			got, want := w.get(
				tab,
				p.PartitionKey,
				filter,
				ReadOptions{},
			), w.get(
				plain,
				p.PartitionKey,
				filter,
				ReadOptions{},
			)
			if got != want {
				t.Fatalf("seed %d, key %x: got\n%s\nwant\n%s", seed, p.PartitionKey.Bytes, got, want)
			}
			if read[Index] == 0 {
				withoutIndex++
			}
		}
		if withoutIndex < len(all)/10 {
			t.Errorf("seed %d: only %d of %d lookups have used the chunk index", seed, withoutIndex, len(all))
		}
		w.must(tab.Verify(true))
	}
}

func TestColdRowIsReadWithoutIndex(t *testing.T) {
	w := newWorld(t, "k int || v text")
	w.table.Options.Compression = chunksOf1KiB
	rows := w.smallRows(40_000)
	d := w.write(NB, rows)
	read := w.countReads()
	tab := w.open(d)
	if pages := len(tab.summary.chunks.pages); pages < 2 {
		t.Fatalf("the chunk index has %d pages", pages)
	}

	clear(read)
	for i := 0; i < len(rows); i += 97 {
		if w.get(tab, rows[i].PartitionKey, allRows(), ReadOptions{}) == "" {
			t.Fatalf("row %d is missing", i)
		}
	}
	if read[Index] > 0 || read[Data] > len(rows)/97*1024 {
		t.Errorf("%d lookups have read %v", len(rows)/97, read)
	}

	// However often a cached row is read, no non-blocking read needs the device.
	for range 1000 {
		if w.get(tab, rows[0].PartitionKey, allRows(), ReadOptions{NonBlocking: true}) == "" {
			t.Fatal("the cached row is missing")
		}
	}

	// A key that blocking reads look up often gets its index segment, which finds it faster.
	for range missesPerSegment {
		w.get(tab, rows[0].PartitionKey, allRows(), ReadOptions{})
	}
	if !w.cache.Contains(tab.segmentKey(0)) {
		t.Error("the segment of a frequently read key is not cached")
	}
}

// TestCorruptChunkFailsOnlyItsOwnKeys looks up keys that an SSTable without a Bloom filter does not have.
func TestCorruptChunkFailsOnlyItsOwnKeys(t *testing.T) {
	w := newWorld(t, "k int || v text")
	w.table.Options.BloomFilterFPChance = 1
	w.table.Options.Compression = chunksOf1KiB
	rows := w.smallRows(200)
	d := w.write(NB, append(rows[:1:1], rows[2:]...))
	data := w.read(d, Data)
	data[10] ^= 1
	w.must(vfs.WriteFile(w.fs, path(dir, d, Data), data))

	tab := w.open(d)
	if got := w.get(tab, rows[1].PartitionKey, allRows(), ReadOptions{}); got != "" {
		t.Errorf("got %s for an absent key", got)
	}
	if _, err := tab.Get(rows[2].PartitionKey, allRows(), ReadOptions{}); err == nil || tab.Corruption() == nil {
		t.Errorf("the read of a key in the corrupt chunk returned %v", err)
	}
}

// asForeign removes from an SSTable what Cassandra does not write.
func (w *world) asForeign(d Descriptor) {
	tab := w.open(d)
	summary := w.read(d, Summary)
	if chunks := tab.summary.chunks.count; chunks > 0 {
		summary = summary[:len(summary)-len(chunkIndexMagic)-chunks*chunkEntryBytes]
	}
	tab.meta.coverage = coverageUnknown
	statistics, err := tab.currentStatistics()
	w.must(err)
	w.must(tab.Unref())

	w.must(vfs.WriteFile(w.fs, path(dir, d, Summary), summary))
	w.must(vfs.WriteFile(w.fs, path(dir, d, Statistics), statistics))
	w.must(w.fs.Remove(path(dir, d, Checksums)))
}

func TestForeignSSTableGetsChunkIndex(t *testing.T) {
	w := newWorld(t, "k int || v text")
	d := w.write(NB, w.smallRows(2000))
	want := w.read(d, Summary)
	w.asForeign(d)

	if tab := w.open(d); tab.summary.chunks.count == 0 || len(tab.rebuilt) > 0 {
		t.Errorf("%d chunks are indexed, and %v are reported as rebuilt", tab.summary.chunks.count, tab.rebuilt)
	}
	if string(w.read(d, Summary)) != string(want) {
		t.Error("the summary differs from the writer's")
	}

	// Without Checksums.db, nothing vouches for a chunk index but Index.db.
	want[len(want)-1] ^= 1
	w.must(vfs.WriteFile(w.fs, path(dir, d, Summary), want))
	w.must(w.fs.Remove(path(dir, d, Checksums)))
	w.open(d)
	if string(w.read(d, Summary)) == string(want) {
		t.Error("a wrong chunk index was adopted")
	}
}

func TestCoverageOfForeignSSTableComesFromItsRows(t *testing.T) {
	const rows = "partition 1\nrow 5 v=1@1\nrow 7 v=1@1\n"
	for text, want := range map[string]coverage{
		rows:                                     coversAll,
		rows + "partition 2\nrange * <3 del=1/1": coversAll,
		rows + "partition 2\nstatic s=1@1":       coversAllButStatics,
		rows + "partition 2 del=1/1":             coverageUnknown,
	} {
		w := newWorld(t, "k int | c int | s int static, v int")
		d := w.write(NB, w.parse(text))
		fingerprint := w.open(d).Fingerprint()
		w.asForeign(d)

		// ctl load cannot change its source, so the receiver learns the coverage from the stream.
		source, err := w.openReadOnly(d)
		w.must(err)
		statistics, err := source.currentStatistics()
		w.must(err)
		if sent, err := decodeMeta(statistics, NB, source.layout); err != nil || sent.coverage != want {
			t.Errorf("%s: the stream has %+v, %v", text, sent, err)
		}

		for _, step := range []string{"adopted", "reopened"} {
			tab := w.open(d)
			if tab.meta.coverage != want || tab.Fingerprint() != fingerprint {
				t.Errorf("%s, %s: coverage %d, want %d, or another fingerprint", text, step, tab.meta.coverage, want)
			}
			w.must(tab.Verify(true))
		}
	}
}

func TestWrongClusteringRangeIsNotTrusted(t *testing.T) {
	w := newWorld(t, "k int | c int | v int")
	narrow := w.write(NB, w.parse("partition 1\nrow 5 v=1@1\nrow 6 v=1@1"))
	d := w.write(NB, w.parse("partition 1\nrow 5 v=1@1\nrow 7 v=1@1"))
	w.must(vfs.WriteFile(w.fs, path(dir, d, Statistics), w.read(narrow, Statistics)))
	w.must(w.fs.Remove(path(dir, d, Checksums)))

	for range 2 {
		if extent := w.open(d).Extent(); extent.Known() {
			t.Fatalf("the extent is %x", extent)
		}
	}
}

func TestSliceOfLargePartitionSkipsItsFirstChunk(t *testing.T) {
	w := newWorld(t, "k int | c int | s int static, v text")
	w.index = 256
	w.table.Options.Compression = chunksOf1KiB
	var text strings.Builder
	text.WriteString("partition 1 del=1/1\nstatic s=1@2")
	for i := range 1000 {
		fmt.Fprintf(&text, "\nrow %d v=%040d@2", i, i)
	}
	rows := w.parse(text.String())
	d := w.write(NB, rows)

	key, slice := rows[0].PartitionKey, row.RowSlice(w.table, rows[0].Rows[500].Row.Clustering)
	for _, reversed := range []bool{false, true} {
		for _, skipStatic := range []bool{false, true} {
			tab := w.open(d)
			filter := &row.Filter{Slices: []row.Slice{slice}, Reversed: reversed, SkipStatic: skipStatic}
			got := w.get(tab, key, filter, ReadOptions{})
			if hasRead := w.cache.Contains(tab.data.blockKey(0)); hasRead == skipStatic {
				t.Errorf("%+v: has read the first chunk: %v", filter, hasRead)
			}
			if want := w.get(tab, key, filter, ReadOptions{Sequential: true}); got != want {
				t.Errorf("%+v: got\n%s\nwant\n%s", filter, got, want)
			}

			// Only Index.db shows that this key is absent.
			other := row.Key{Prefix: key.Prefix, Bytes: []byte("other")}
			tab.filter = nil
			if got := w.get(tab, other, filter, ReadOptions{}); got != "" {
				t.Errorf("%+v: another key with the same token has %s", filter, got)
			}
		}
	}
}

// TestForeignPromotedIndexIsCheckedAgainstRows flips each bit of an Index.db that has no checksum.
func TestForeignPromotedIndexIsCheckedAgainstRows(t *testing.T) {
	w := newWorld(t, "k int | c int | v text")
	w.index = 100
	var text strings.Builder
	text.WriteString("partition 1 del=1/1")
	for i := range 8 {
		if i == 3 {
			text.WriteString("\nrange >2 <6 del=2/2")
		}
		fmt.Fprintf(&text, "\nrow %d v=%040d@3", i, i)
	}
	rows := w.parse(text.String())
	d := w.write(NB, rows)

	slices := func() (all string) {
		tab := w.open(d)
		defer tab.Unref()
		for _, u := range rows[0].Rows {
			if u.Row == nil {
				continue
			}
			for _, reversed := range []bool{false, true} {
				filter := &row.Filter{Slices: []row.Slice{row.RowSlice(w.table, u.Row.Clustering)}, Reversed: reversed}
				all += w.get(tab, rows[0].PartitionKey, filter, ReadOptions{})
			}
		}
		return all
	}
	want, intact := slices(), w.read(d, Index)

	for bit := range 8 * len(intact) {
		damaged := bytes.Clone(intact)
		damaged[bit/8] ^= 1 << (bit % 8)
		w.must(vfs.WriteFile(w.fs, path(dir, d, Index), damaged))
		w.must(w.fs.Remove(path(dir, d, Checksums)))

		if got := slices(); got != want {
			t.Fatalf("with bit %d of byte %d flipped: got\n%s\nwant\n%s", bit%8, bit/8, got, want)
		}
	}
}
