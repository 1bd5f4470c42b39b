package store

import (
	"context"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/index"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/vector"
)

func vectorTable(t testing.TB, dimension int) *schema.Table {
	return vectorTableOf(t, "k int | c int | v int, e blob", dimension)
}

func vectorTableOf(t testing.TB, columns string, dimension int) *schema.Table {
	t.Helper()
	def, err := rowtest.ParseTable(columns)
	must(t, err)
	def.Column("e").Type = types.VectorOf(types.Native(types.Float), dimension)
	def.Options.GCGraceSeconds = 864000
	def.Indexes = []schema.Index{{Name: "by_v", Column: "v", Custom: true},
		{Name: "near", Column: "e", Custom: true, Options: map[string]string{"similarity_function": "euclidean"}}}
	return def.Finish()
}

func randomVector(r *rand.Rand, dimension int) (b []byte) {
	for range dimension {
		b = binary.BigEndian.AppendUint32(b, math.Float32bits(float32(r.NormFloat64())))
	}
	return b
}

// vectorStep writes, deletes or overwrites a row, or works on files.
func vectorStep(t *testing.T, r *rand.Rand, s *Store, def *schema.Table, dimension int) {
	ctx := context.Background()
	switch r.IntN(30) {
	case 0:
		must(t, s.Flush(ctx, def.ID))
		return
	case 1:
		must(t, s.Compact(ctx, def.ID))
		return
	case 2:
		must(t, s.table(def.ID).buildIndexes(ctx, nil, nil))
		return
	}
	var b row.Builder
	b.Reset()
	ts := int64(r.IntN(1000))
	b.Begin(def, number(r.IntN(40)))
	b.BeginRow(number(r.IntN(5)))
	if r.IntN(6) == 0 {
		b.DeleteRow(row.Deletion{Timestamp: ts, LocalTime: readSecond})
	} else {
		b.Liveness(row.Liveness{Timestamp: ts, LocalTime: row.NoDeletionTime})
		b.Cell(def.Column("v"), row.Cell{Timestamp: ts, LocalTime: row.NoDeletionTime, Value: number(r.IntN(3))})
		b.Cell(def.Column("e"),
			row.Cell{Timestamp: ts, LocalTime: row.NoDeletionTime, Value: randomVector(r, dimension)})
	}
	b.EndRow()
	must(t, <-apply(s, b.Finish(nil)).done)
}

// likenesses are those of the rows that a command finds, the most alike first.
func likenesses(t testing.TB, s *Store, c *row.Command, to []byte) (out []float32) {
	t.Helper()
	ps, err := s.Read(c, Blocking)
	must(t, err)
	e := c.Table.Column("e")
	for v := row.Visible(ps, c, false, nil); ; {
		p, err := v.Next()
		must(t, err)
		if p == nil {
			must(t, ps.Close())
			slices.Sort(out)
			slices.Reverse(out)
			return out
		}
		for {
			u, err := p.Next()
			must(t, err)
			if u == nil {
				break
			}
			if l, ok := vector.Euclidean.Score(index.VectorOf(c.Table, e, p, u.Row, c.Now), to); ok {
				out = append(out, l)
			}
		}
	}
}

// TestNearest: the rows that are found by a vector are those that a look at all of them
// finds, wherever they lie, and with conditions.
func TestNearest(t *testing.T) {
	const dimension = 3
	for _, seed := range testenv.SeedList(4) {
		r := rand.New(rand.NewPCG(seed, 51))
		def := vectorTable(t, dimension)
		o := tiny(vfstest.NewMem(), commitlog.Group, r)
		o.ManualCompaction, o.IndexSortBytes = true, int64(seed%2)<<11 // several segments per SSTable
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		for i := range 400 {
			vectorStep(t, r, s, def, dimension)
			if i%4 != 0 {
				continue
			}
			all := everything(def)
			if r.IntN(2) == 0 {
				all.Predicates = []row.Predicate{{Column: def.Column("v"), Values: [][]byte{number(r.IntN(3))}}}
			}
			if r.IntN(3) == 0 {
				all.Start = row.KeyBound(row.Key{Prefix: murmur.Prefix(number(7)), Bytes: number(7)}, true)
			}
			k := number(r.IntN(40))
			if all.Start.Open && r.IntN(3) == 0 {
				all.End = row.KeyBound(row.Key{Prefix: murmur.Prefix(k), Bytes: k}, r.IntN(2) == 0)
			}
			near := *all
			near.Nearest = &row.Nearest{Column: def.Column("e"), To: randomVector(r, dimension), Rows: 1 + r.IntN(20)}
			want := likenesses(t, s, all, near.Nearest.To)
			want = want[:min(len(want), near.Nearest.Rows)]
			if got := likenesses(t, s, &near, near.Nearest.To); !slices.Equal(got, want) {
				t.Fatalf("seed %d, step %d: of %d rows\n%v, want\n%v", seed, i, near.Nearest.Rows, got, want)
			}
			if _, err := s.Read(&near, NonBlocking); err != ErrWouldBlock { //nolint:errorlint // the very one
				t.Fatal(err)
			}
		}
		must(t, s.Close())
	}
}

// TestSegmentsAfterFlush checks that a flushed SSTable gets its vector index in the background.
func TestSegmentsAfterFlush(t *testing.T) {
	r := rand.New(rand.NewPCG(8, 51))
	def := vectorTable(t, 4)
	o := tiny(vfstest.NewMem(), commitlog.Group, r)
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	for range 50 {
		vectorStep(t, r, s, def, 4)
	}
	must(t, s.Flush(t.Context(), def.ID))
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for s.Indexes()[1].Missing > 0 {
		select {
		case <-tick.C:
		case <-t.Context().Done():
			t.Fatal("the index is still missing")
		}
	}
	must(t, s.Close())
}
