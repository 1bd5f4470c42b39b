package sstable

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// TestExcerpts streams random ranges of all kinds of SSTable. The received SSTable must pass Verify and contain exactly
// the partitions in those ranges.
func TestExcerpts(t *testing.T) {
	for name, compression := range compressions() {
		for _, v := range []Version{NB, OA} {
			t.Run(fmt.Sprintf("%s/%s", name, v), func(t *testing.T) {
				r := rand.New(rand.NewPCG(3, 4))
				for _, size := range []int{0, 300} {
					if testing.Short() && (size == 0) == (v == NB) {
						continue
					}
					w := newWorld(t, wideTable)
					w.index = size
					w.table.Options.Compression = compression
					ks := w.parse(randomText(r, 80, 30))
					tab := w.open(w.write(v, ks))
					for i := range 12 {
						if i == 8 { // the receiver's settings differ from the source's
							w.table.Options.Compression = map[string]string{"class": "LZ4Compressor",
								"chunk_length_in_kb": "8"}
						}
						checkExcerpt(w, tab, ks, randomRanges(r, i), r)
					}
				}
			})
		}
	}
}

// A refetch asks for many small partitions that are not neighbors. Their blocks must be sent only once.
func TestExcerptSendsBlocksOnce(t *testing.T) {
	for name, compression := range compressions() {
		t.Run(name, func(t *testing.T) {
			w, r := newWorld(t, wideTable), rand.New(rand.NewPCG(7, 8))
			w.table.Options.Compression = compression
			ks := w.parse(randomText(r, 200, 3))
			tab := w.open(w.write(NB, ks))
			var ranges []token.Range
			for _, k := range ks {
				if r.IntN(2) == 0 {
					at := k.PartitionKey.Prefix
					ranges = append(
						ranges,
						token.Range{Left: token.Token{Prefix: at - 1}, Right: token.Token{Prefix: at}},
					)
				}
			}
			checkExcerpt(w, tab, ks, ranges, r)
			e, err := tab.Excerpt(ranges)
			if err != nil {
				t.Fatal(err)
			}
			const perRange = 32
			if most := int64(len(e.head)+perRange*len(ranges)) + tab.StoredBytes(); e.Size() > most {
				t.Errorf("%d ranges take %d bytes, want at most %d", len(ranges), e.Size(), most)
			}
		})
	}
}

func randomRanges(r *rand.Rand, n int) []token.Range {
	if n == 0 {
		return []token.Range{token.Whole()}
	}
	var out []token.Range
	for range 1 + r.IntN(4) {
		left := r.Uint64()
		out = append(out, token.Range{Left: token.Token{Prefix: left},
			Right: token.Token{Prefix: left + r.Uint64()>>(r.IntN(6))}})
	}
	if n == 1 { // the excerpt starts at the same offset as in the source
		out = []token.Range{{Right: token.Token{Prefix: 1 << 63}}}
	}
	return out
}

func inRanges(ranges []token.Range, k row.Key) bool {
	return slices.ContainsFunc(ranges, func(r token.Range) bool { return r.Contains(partitioner.Token(k.Bytes)) })
}

func checkExcerpt(w *world, tab *Table, ks []*row.Buffered, ranges []token.Range, r *rand.Rand) {
	w.t.Helper()
	var wanted []*row.Buffered
	for _, k := range ks {
		if inRanges(ranges, k.PartitionKey) {
			wanted = append(wanted, k)
		}
	}
	e, err := tab.Excerpt(ranges)
	if err != nil {
		w.t.Fatal(err)
	}
	if e == nil {
		if len(wanted) > 0 {
			w.t.Fatalf("no excerpt, want %d partitions", len(wanted))
		}
		return
	}
	defer e.Close()
	out := NewExcerptWriter(w.options("??"))
	d := pour(w.t, e, out, r)
	copied := w.open(d)
	defer copied.Unref()
	if got, want := w.scan(copied, ReadOptions{}),
		printAll(w.t, w.table, row.BufferedPartitions(false, wanted...)); got != want {
		w.t.Fatalf("%v: %s", ranges, difference(got, want))
	}
	checkPoints(w, copied, wanted[:min(len(wanted), 10)], r)
	if err := copied.Verify(true); err != nil {
		w.t.Fatal(err)
	}
	if copied.Keys() != int64(len(wanted)) || copied.Meta().PartitionCells.Total() != int64(len(wanted)) {
		w.t.Fatalf("%d partitions in sizes, %d in cells, want %d", copied.Keys(), copied.Meta().PartitionCells.Total(),
			len(wanted))
	}
}

// pour writes a stream in pieces of varying size.
func pour(t testing.TB, e *Excerpt, out *ExcerptWriter, r *rand.Rand) Descriptor {
	t.Helper()
	buf := make([]byte, 100_000)
	for out.Received() < e.Size() {
		n, err := e.ReadAt(buf[:1+r.IntN(len(buf))>>r.IntN(17)], out.Received())
		if err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		if _, err := out.Write(buf[:n]); err != nil {
			t.Fatal(err)
		}
	}
	d, err := out.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestCorruptExcerpts changes one byte of a stream at a time. Every change must be detected without a panic.
func TestCorruptExcerpts(t *testing.T) {
	for _, class := range []string{"", "LZ4Compressor"} {
		for _, ranges := range [][]token.Range{{token.Whole()}, {{Left: token.Token{Prefix: 1 << 62}}}} {
			w := newWorld(t, wideTable)
			w.table.Options.Compression = map[string]string{"class": class, "chunk_length_in_kb": "4"}
			r := rand.New(rand.NewPCG(5, 6))
			tab := w.open(w.write(NB, w.parse(randomText(r, 60, 10))))
			e, err := tab.Excerpt(ranges)
			if err != nil {
				t.Fatal(err)
			}
			all := make([]byte, e.Size())
			if _, err := e.ReadAt(all, 0); err != nil {
				t.Fatal(err)
			}
			for range 300 {
				bad := slices.Clone(all)
				at := r.IntN(len(bad))
				if r.IntN(2) == 0 {
					at = r.IntN(min(400, len(bad)))
				}
				bad[at] ^= 1 << r.IntN(8)
				if r.IntN(4) == 0 {
					bad = bad[:at]
				}
				out := NewExcerptWriter(w.options(NB))
				_, err := out.Write(bad)
				if err != nil {
					out.Abort()
					continue
				}
				d, err := out.Finish()
				var got *Table
				if err == nil {
					got, err = w.tryOpen(d)
				}
				if err == nil && len(got.Rebuilt()) == 0 { // Statistics has a copy
					t.Fatalf("%s %v: byte %d of %d was changed, and nobody saw it", class, ranges, at, len(all))
				}
			}
			e.Close()
		}
	}
}

// TestExcerptIsDeterministic checks that the same SSTable and ranges give the same bytes and ID, and others do not.
// Resuming a stream depends on this.
func TestExcerptIsDeterministic(t *testing.T) {
	w := newWorld(t, wideTable)
	r := rand.New(rand.NewPCG(7, 8))
	tab := w.open(w.write(NB, w.parse(randomText(r, 100, 10))))
	ids := map[string]string{}
	for i := range 20 {
		ranges := []token.Range{{Left: token.Token{Prefix: uint64(i/2) << 59}}}
		e, err := tab.Excerpt(ranges)
		if err != nil {
			t.Fatal(err)
		}
		all := make([]byte, e.Size())
		if _, err := e.ReadAt(all, 0); err != nil {
			t.Fatal(err)
		}
		if before, ok := ids[e.ID()]; ok != (i%2 == 1) || (ok && before != string(all)) {
			t.Fatalf("excerpt %d: known %t", i, ok)
		}
		ids[e.ID()] = string(all)
		if !strings.HasPrefix(e.ID(), tab.Descriptor().String()) {
			t.Fatalf("excerpt ID = %q, want the prefix %q", e.ID(), tab.Descriptor().String())
		}
	}
}

// TestLargeExcerpts copies mostly incompressible rows on a real disk. This exercises the reuse of LZ4 matches and
// direct I/O.
func TestLargeExcerpts(t *testing.T) {
	w, r := newWorld(t, "k int | | w blob"), rand.New(rand.NewPCG(9, 10))
	w.table.Options.Compression = map[string]string{"class": "LZ4Compressor"}
	var text []byte
	for k := range uncachedBytesMin / 3000 {
		text = fmt.Appendf(text, "partition %d\nrow w=0x01@1\n", k)
	}
	ks := w.parse(string(text))
	folder := t.TempDir()
	noise := rand.NewChaCha8([32]byte{})
	for i, k := range ks {
		value := make([]byte, 4000+20+i%50/49*9000)
		_, _ = noise.Read(value[:4000])
		k.Rows[0].Row.Cells[0].Value = value
	}
	options := func() WriterOptions {
		o := w.options(NB)
		o.FS = vfs.NewReal()
		o.Dir = folder
		o.Keys = int64(len(ks))
		return o
	}
	open := func(d Descriptor) *Table {
		tab, err := Open(OpenOptions{FS: vfs.NewReal(), Dir: folder, Descriptor: d, Table: w.table, Partitioner: w.by,
			Cache: w.cache})
		if err == nil {
			t.Cleanup(func() { tab.Unref() })
			err = tab.Verify(true)
		}
		if err != nil {
			t.Fatal(err)
		}
		return tab
	}
	first := options()
	if _, err := Write(first, row.BufferedPartitions(false, ks...)); err != nil {
		t.Fatal(err)
	}
	tab := open(first.Descriptor)
	for _, in := range []token.Range{token.Whole(), {Left: token.Token{Prefix: 1 << 60}}} {
		e, err := tab.Excerpt([]token.Range{in})
		if err != nil {
			t.Fatal(err)
		}
		out := NewExcerptWriter(options())
		out.Uncached = true
		tab = open(pour(t, e, out, r))
		e.Close()
		if grown := float64(tab.data.stored) / float64(e.Size()); e.Size() < uncachedBytesMin || grown > 1.01 {
			t.Errorf("%d bytes of Data are made of a stream of %d", tab.data.stored, e.Size())
		}
	}
	ps := tab.Scan(&row.Filter{Slices: row.AllRows()}, ReadOptions{Sequential: true})
	defer ps.Close()
	for _, k := range slices.DeleteFunc(ks, func(k *row.Buffered) bool { return k.PartitionKey.Prefix <= 1<<60 }) {
		p, err := ps.Next()
		if p == nil {
			t.Fatal("a partition is missing: ", err)
		}
		if u, err := p.Next(); u == nil || !slices.Equal(u.Row.Cells[0].Value, k.Rows[0].Row.Cells[0].Value) {
			t.Fatal("the copy has another value: ", err)
		}
	}
}

// TestExcerptGolden reads an excerpt of Data blocks as another build sends it. It does not compare what this build
// sends, because the output of a compressor may change.
func TestExcerptGolden(t *testing.T) {
	const name = "testdata/excerpt-v1.bin"
	w, d := goldenWorld(t, "compress_chunk4")
	tab := w.open(d)
	e, err := tab.Excerpt([]token.Range{{Left: token.Token{Prefix: 3 << 62}}})
	if err != nil || e == nil {
		t.Fatalf("no excerpt: %v", err)
	}
	defer e.Close()
	golden, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) && testenv.Rewrite() {
		golden, _ = io.ReadAll(io.NewSectionReader(e, 0, e.Size()))
		err = os.WriteFile(name, golden, 0o644)
	}
	w.next = 100
	out := NewExcerptWriter(w.options("??"))
	_, writeErr := out.Write(golden)
	received, finishErr := out.Finish()
	if err = errors.Join(err, writeErr, finishErr); err != nil || golden[9] != 1 {
		t.Fatalf("no excerpt of kind 1: %v", err)
	}
	sent := pour(t, e, NewExcerptWriter(w.options("??")), rand.New(rand.NewPCG(1, 2)))
	if got, want := w.scan(w.open(received), ReadOptions{}), w.scan(w.open(sent), ReadOptions{}); got != want {
		t.Errorf("golden excerpt differs from a fresh one: %s", difference(got, want))
	}
}
