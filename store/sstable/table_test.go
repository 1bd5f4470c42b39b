package sstable

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// The load of a node and the checks for disk space add up these sizes.
func TestBytesCountsEveryFile(t *testing.T) {
	w := newWorld(t, wideTable)
	tab := w.open(w.write(NB, w.parse(randomText(rand.New(rand.NewPCG(1, 2)), 20, 5))))

	names, err := w.fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}

	var want int64
	for _, name := range names {
		info, err := w.fs.Stat(dir + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		want += info.Size
	}

	if got := tab.Bytes(); got != want {
		t.Errorf("Bytes() = %d, but %v take %d", got, names, want)
	}
}

func TestRoundTrip(t *testing.T) {
	testenv.Slow(t)
	for name, compression := range compressions() {
		for _, v := range []Version{NB, OA} {
			t.Run(fmt.Sprintf("%s/%s", name, v), func(t *testing.T) {
				r := rand.New(rand.NewPCG(1, 2))
				for _, size := range []int{0, 300} {
					w := newWorld(t, wideTable)
					w.index = size
					w.table.Options.Compression = compression
					ks := w.parse(randomText(r, 300, 40))
					tab := w.open(w.write(v, ks))
					want := printAll(t, w.table, row.BufferedPartitions(false, ks...))
					for _, o := range []ReadOptions{{}, {Sequential: true}} {
						if got := w.scan(tab, o); got != want {
							t.Fatalf("options %+v: %s", o, difference(got, want))
						}
					}
					checkPoints(w, tab, ks, r)
					if err := tab.Verify(true); err != nil {
						t.Fatal(err)
					}
					if err := tab.Unref(); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
	}
}

// difference shows the first line in which two texts differ.
func difference(got, want string) string {
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(g), len(w)) {
		if g[i] != w[i] {
			return fmt.Sprintf("line %d\n%s\nwant\n%s", i+1, g[i], w[i])
		}
	}
	return fmt.Sprintf("%d lines, want %d", len(g), len(w))
}

// checkPoints reads each partition alone, with random slices in both directions.
func checkPoints(w *world, tab *Table, ks []*row.Buffered, r *rand.Rand) {
	w.t.Helper()
	for i, k := range ks {
		for range 3 {
			f := randomFilter(w, r)
			p, err := tab.Get(k.PartitionKey, f, ReadOptions{})
			if err != nil || p == nil {
				w.t.Fatalf("partition %d: %v, %v", i, p, err)
			}
			got, err := rowtest.Print(nil, w.table, p)
			if err != nil {
				w.t.Fatal(err)
			}
			p.Close()
			want, err := rowtest.Print(nil, w.table, &sliced{Partition: k.Partition(false), f: f})
			if err != nil {
				w.t.Fatal(err)
			}
			if string(got) != string(want) {
				all, _ := rowtest.Print(nil, w.table, k.Partition(false))
				w.t.Fatalf("filter %+v:\n%s\nwant\n%s\nof\n%s", f, got, want, all)
			}
		}
	}
	if p, err := tab.Get(row.Key{Prefix: partitioner.Prefix([]byte("absent!")), Bytes: []byte("absent!")}, allRows(),
		ReadOptions{}); p != nil || err != nil {
		w.t.Fatalf("an absent key: %v, %v", p, err)
	}
}

func randomFilter(w *world, r *rand.Rand) *row.Filter {
	f := &row.Filter{Reversed: r.IntN(2) == 0}
	bound := func(c int) []byte {
		_, b := row.AppendBound(nil, w.table, [][]byte{{0, 0, 0, byte(c)}}, r.IntN(2) == 0)
		return b.Order
	}
	at := r.IntN(10)
	for range r.IntN(4) {
		s := row.Slice{Start: bound(at)}
		at += 1 + r.IntN(10)
		s.End = bound(at)
		at += 1 + r.IntN(10)
		f.Slices = append(f.Slices, s)
	}
	if n := len(f.Slices); n > 0 && r.IntN(3) == 0 {
		f.Slices[0].Start = nil
	} else if n > 0 && r.IntN(3) == 0 {
		f.Slices[n-1].End = nil
	}
	return f
}

// sliced is a reference implementation of slicing that buffers the whole partition.
type sliced struct {
	row.Partition
	f    *row.Filter
	out  []row.Unfiltered
	done bool
}

func (s *sliced) Next() (*row.Unfiltered, error) {
	if !s.done {
		s.done = true
		k, err := row.Buffer(s.Partition)
		if err != nil {
			return nil, err
		}
		for _, sl := range s.f.Slices {
			s.slice(k.Rows, sl)
		}
		if s.f.Reversed {
			for i, j := 0, len(s.out)-1; i < j; i, j = i+1, j-1 {
				s.out[i], s.out[j] = s.out[j], s.out[i]
			}
		}
	}
	if len(s.out) == 0 {
		return nil, nil
	}
	u := s.out[0]
	s.out = s.out[1:]
	return &u, nil
}

func (s *sliced) slice(rows []row.Unfiltered, sl row.Slice) {
	open, entered := row.Live(), len(sl.Start) == 0
	cut := func(at []byte, before, after row.Deletion) {
		if before != after {
			s.out = append(s.out, row.Unfiltered{Marker: &row.Marker{Bound: row.Clustering{Order: at},
				Before: before, After: after, AfterPrefix: at[len(at)-1] == 0x60}})
		}
	}
	for i := range rows {
		order := orderOf(&rows[i])
		if !entered && string(order) > string(sl.Start) {
			entered = true
			cut(sl.Start, row.Live(), open)
		}
		if len(sl.End) > 0 && string(order) >= string(sl.End) {
			break
		}
		if entered {
			s.out = append(s.out, rows[i])
		}
		if m := rows[i].Marker; m != nil {
			open = m.After
		}
	}
	if entered && len(sl.End) > 0 {
		cut(sl.End, open, row.Live())
	}
}

// TestOverlaps checks ranges that end within one token prefix of the first or last key.
func TestOverlaps(t *testing.T) {
	for _, p := range []token.Partitioner{partitioner, token.RandomPartitioner{}, token.ByteOrderedPartitioner{}} {
		w := newWorld(t, wideTable)
		w.by = p
		tab := w.open(w.write(OA, w.parse(randomText(rand.New(rand.NewPCG(1, 2)), 20, 2))))
		first, last := p.Token(tab.FirstKey().Bytes), p.Token(tab.LastKey().Bytes)
		before := func(t token.Token) token.Token {
			if t.Tail == "" {
				t.Prefix--
			}
			return token.Token{Prefix: t.Prefix}
		}
		for name, c := range map[string]struct {
			r    token.Range
			want bool
		}{
			"whole ring":      {token.Range{}, true},
			"up to the first": {token.Range{Right: first}, true},
			"only the last":   {token.Range{Left: before(last), Right: last}, true},
			"after the last":  {token.Range{Left: last}, false},
		} {
			if got := tab.Overlaps(c.r); got != c.want {
				t.Errorf("%s, %s: Overlaps = %v", p.Name(), name, got)
			}
		}
		if r := (token.Range{Right: before(first)}); !r.Right.IsMin() && tab.Overlaps(r) {
			t.Errorf("%s: overlaps the range before the first key", p.Name())
		}
		tab.Unref()
	}
}

// TestClosedPartitionIsNotCharged reads a large row many times with one meter, as a read of several keys does.
func TestClosedPartitionIsNotCharged(t *testing.T) {
	w := newWorld(t, "k int || v text")
	ks := w.parse("partition 1\nrow v=" + strings.Repeat("x", 256<<10) + "@1")
	tab := w.open(w.write(NB, ks))
	defer tab.Unref()
	memory := budget.New("responses", 64<<20)
	c, filter := &row.Command{Memory: new(budget.Claim)}, &row.Filter{Slices: row.AllRows(), Meter: new(row.Meter)}
	c.Memory.SetPool(budget.NewPool(memory))
	filter.Meter.Start(c, false)
	for range 20 {
		p, err := tab.Get(ks[0].PartitionKey, filter, ReadOptions{})
		if err != nil {
			t.Fatal(err)
		}
		_, err = p.Next()
		if err = errors.Join(err, p.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if used := memory.Used(); used == 0 || used > 2<<20 {
		t.Errorf("reading 256 KiB at a time has claimed %d bytes", used)
	}
}

func TestEmptyStaticValueIsNotNull(t *testing.T) {
	w := newWorld(t, "k int | c int | s text static")
	ps := w.open(w.write(NB, w.parse("partition 1\nstatic s=\"\"@5\n"))).Scan(allRows(), ReadOptions{})
	defer ps.Close()
	p, err := ps.Next()
	if err != nil {
		t.Fatal(err)
	}
	if p.StaticRow().Cells[0].Value == nil {
		t.Error("the value is null")
	}
}
