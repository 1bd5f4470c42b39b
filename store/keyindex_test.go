package store

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/store/response"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestKeyIndexes: an index of a column of the key finds what a look at all rows finds. Beside other replicas the
// response is the same byte by byte, with what is deleted, which another one may still have.
func TestKeyIndexes(t *testing.T) {
	for _, seed := range testenv.SeedList(3) {
		r := rand.New(rand.NewPCG(seed, 41))
		def, err := rowtest.ParseTable("a int, b int | c int, d text desc | v int, w text")
		must(t, err)
		def.Options.GCGraceSeconds = 864000
		for _, column := range []string{"a", "b", "c", "d", "v"} {
			def.Indexes = append(def.Indexes, schema.Index{Name: "by_" + column, Column: column})
		}
		def.Finish()
		o := tiny(vfstest.NewMem(), commitlog.Group, r)
		o.ManualCompaction, o.IndexFanout = true, int64(seed%2)
		s, err := Open(o, schemaOf(def), 1)
		must(t, err)
		used := 0
		for i := range 150 {
			keyStep(t, r, s, def)
			c := everything(def)
			c.MultiReplica = r.IntN(2) == 0
			c.Predicates = keyPredicates(r, def)
			all := *c
			all.Predicates = nil // no index serves that
			if s.table(def.ID).indexes.For(c) != nil {
				used++
			}
			got, want := answerOf(t, s, c, c), answerOf(t, s, &all, c)
			if !c.MultiReplica { // then only what lives counts
				got = []byte(rowsOf(t, def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c))
				want = []byte(rowsOf(t, def, func() (row.Partitions, error) { return s.Read(&all, Blocking) }, c))
			}
			if !bytes.Equal(got, want) {
				t.Fatalf("seed %d, step %d, %+v, several %v: by index\n%q\nof all\n%q", seed, i, c.Predicates,
					c.MultiReplica, got, want)
			}
		}
		must(t, s.Close())
		if used == 0 {
			t.Error("no index was used")
		}
	}
}

// answerOf reads the partitions for the command read, and returns the response that they give for the command c.
func answerOf(t *testing.T, s *Store, read, c *row.Command) []byte {
	t.Helper()
	ps, err := s.Read(read, Blocking)
	must(t, err)
	var a response.Response
	must(t, a.Write(ps, c, response.Options{Data: true}))
	must(t, ps.Close())
	return bytes.Clone(a.Data)
}

func keyStep(t *testing.T, r *rand.Rand, s *Store, def *schema.Table) {
	ctx := context.Background()
	switch r.IntN(20) {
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
	deleted := row.Deletion{Timestamp: ts, LocalTime: readSecond}
	key := append(append([]byte{0, 4}, number(r.IntN(4))...),
		append([]byte{0, 0, 4}, append(number(r.IntN(4)), 0)...)...)
	c, d := number(r.IntN(3)), []byte{byte('x' + r.IntN(3))}
	b.Begin(def, key)
	switch r.IntN(8) {
	case 0:
		b.DeletePartition(deleted)
	case 1:
		b.DeleteRange([][]byte{c}, true, [][]byte{c}, true, deleted)
	case 2:
		b.BeginRow(c, d)
		b.DeleteRow(deleted)
		b.EndRow()
	default:
		b.BeginRow(c, d)
		b.Liveness(row.Liveness{Timestamp: ts, LocalTime: row.NoDeletionTime})
		b.Cell(def.Column("v"), row.Cell{Timestamp: ts, LocalTime: row.NoDeletionTime, Value: number(r.IntN(5))})
		b.EndRow()
	}
	must(t, <-apply(s, b.Finish(nil)).done)
}

func keyPredicates(r *rand.Rand, def *schema.Table) (out []row.Predicate) {
	one := func(column string, op row.Operator, v []byte) row.Predicate {
		return row.Predicate{Column: def.Column(column), Op: op, Values: [][]byte{v}}
	}
	switch r.IntN(8) {
	case 0:
		return append(out, one("a", row.Equal, number(r.IntN(4))))
	case 1:
		return append(out, one("b", row.GreaterOrEqual, number(r.IntN(4))))
	case 2:
		return append(out, one("c", row.Equal, number(r.IntN(3))))
	case 3:
		return append(out, one("c", row.Less, number(r.IntN(3))))
	case 4:
		return append(out, one("d", row.Equal, []byte("y")))
	case 5:
		return append(out, one("c", row.Equal, number(r.IntN(3))), one("d", row.Equal, []byte("y")))
	case 6:
		return append(out, one("a", row.Equal, number(r.IntN(4))), one("c", row.Equal, number(r.IntN(3))))
	}
	return append(out, one("v", row.Equal, number(r.IntN(5))), one("c", row.Equal, number(r.IntN(3))))
}

// TestCrossedIndexes: of two conditions that many rows fulfil each, only the rows are
// read that fulfil both.
func TestCrossedIndexes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 42))
	def, err := rowtest.ParseTable("k int | | v int, w int")
	must(t, err)
	def.Indexes = []schema.Index{{Name: "by_v", Column: "v"}, {Name: "by_w", Column: "w"}}
	def.Finish()
	o := tiny(vfstest.NewMem(), commitlog.Group, r)
	o.ManualCompaction = true
	o.MemtableBytes = 64 << 20
	o.LogBytesMax = 1 << 30
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	const rows = 4000
	for k := range rows {
		text := fmt.Sprintf("partition %d\nrow v=%d@1 w=%d@1\n", k, k%10, k%9)
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	}
	c := everything(def)
	c.Predicates = []row.Predicate{{Column: def.Column("v"), Values: [][]byte{number(3)}},
		{Column: def.Column("w"), Values: [][]byte{number(4)}}}
	ps, err := s.Read(c, Blocking)
	must(t, err)
	read := 0
	for {
		p, err := ps.Next()
		must(t, err)
		if p == nil {
			break
		}
		read++
	}
	must(t, ps.Close())
	want := 0
	for k := range rows {
		if k%10 == 3 && k%9 == 4 {
			want++
		}
	}
	if read != want {
		t.Errorf("%d partitions were read for %d that match", read, want)
	}
	must(t, s.Close())
}
