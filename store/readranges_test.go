package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestReadRanges: a read of some ranges returns just the partitions in them, from files and
// memtables, and knows which ranges it has passed.
func TestReadRanges(t *testing.T) {
	testenv.Slow(t)
	for _, p := range []token.Partitioner{murmur, token.RandomPartitioner{}, token.ByteOrderedPartitioner{}} {
		t.Run(fmt.Sprintf("%T", p), func(t *testing.T) {
			r, def := rand.New(rand.NewPCG(1, 2)), definition(t, 0, 0)
			o := tiny(vfstest.NewMem(), commitlog.Periodic, rand.New(rand.NewPCG(3, 4)))
			o.Partitioner = p
			o.ManualCompaction = true
			o.MemtableBytes = 16 << 20
			o.LogBytesMax = 4 << 20
			s, err := Open(o, schemaOf(def), 1)
			must(t, err)
			defer func() { must(t, s.Close()) }()
			for k := range 1200 { // the first file has several parts in its index
				must(t, <-apply(s, mutate(t, []*schema.Table{def},
					fmt.Sprintf("partition %d\nrow a,1 live=%d", k%1100, k+1))).done)
				if k == 900 || k == 1050 {
					must(t, s.Flush(t.Context(), def.ID))
				}
			}
			all := keysOfRanges(t, s, def, []token.Range{token.Whole()}, nil)
			if len(all) != 1100 {
				t.Fatalf("the table has %d partitions", len(all))
			}
			tokens := map[string]token.Token{}
			for _, key := range all {
				tokens[key] = p.Token([]byte(key))
			}
			for range 200 {
				ranges := someRanges(r, p, all)
				want := slices.DeleteFunc(slices.Clone(all), func(key string) bool {
					return !slices.ContainsFunc(ranges, func(in token.Range) bool { return in.Contains(tokens[key]) })
				})
				var behind []byte
				if len(want) > 0 && ranges[0].Contains(p.Token([]byte(want[0]))) && r.IntN(2) == 0 {
					behind, want = []byte(want[0]), want[1:]
				}
				if got := keysOfRanges(t, s, def, ranges, behind); !slices.Equal(got, want) {
					t.Fatalf("%v behind %x:\ngot  %x\nwant %x", ranges, behind, got, want)
				}
			}
		})
	}
}

// someRanges returns ascending ranges that end at the tokens of keys, or just before them.
func someRanges(r *rand.Rand, p token.Partitioner, keys []string) []token.Range {
	ends, step := []token.Token{{}}, 2<<r.IntN(9)
	for at := r.IntN(step); at < len(keys); at += 1 + r.IntN(step) {
		end := p.Token([]byte(keys[at]))
		if r.IntN(3) == 0 && end.Prefix != 0 {
			end.Tail = ""
		}
		ends = append(ends, end)
	}
	ends = append(ends, token.Token{})
	var out []token.Range
	for i := 1; i < len(ends); i++ {
		if r.IntN(3) == 0 || (out == nil && i == len(ends)-1) {
			out = append(out, token.Range{Left: ends[i-1], Right: ends[i]})
		}
	}
	return out
}

func keysOfRanges(t *testing.T, s *Store, def *schema.Table, ranges []token.Range, behind []byte) (keys []string) {
	t.Helper()
	ps, err := s.ReadRanges(def, ranges, behind, storeSecond)
	must(t, err)
	defer func() { must(t, ps.Close()) }()
	for {
		p, err := ps.Next()
		must(t, err)
		if p == nil {
			if ps.Done() != len(ranges) {
				t.Fatalf("at the end %d of %d ranges are done", ps.Done(), len(ranges))
			}
			return keys
		}
		keys = append(keys,
			string(p.Key().Bytes))
		if !ranges[ps.Done()].Contains(s.opts.Partitioner.Token(p.Key().Bytes)) {
			t.Fatalf("%d of %v are done at key %x", ps.Done(), ranges, p.Key().Bytes)
		}
	}
}

// overwritten is a store whose table has one row in each partition.
func overwritten(t *testing.T) (*Store, *schema.Table) {
	def, err := rowtest.ParseTable("k int | | v int, w text")
	must(t, err)
	o := tiny(vfstest.NewMem(), commitlog.Periodic, rand.New(rand.NewPCG(3, 4)))
	o.ManualCompaction = true
	o.MemtableBytes = 16 << 20
	o.LogBytesMax = 4 << 20
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s, def
}

func printed(t *testing.T, def *schema.Table, ps row.Partitions, err error) string {
	t.Helper()
	must(t, err)
	text, err := rowtest.PrintAll(nil, def, ps)
	must(t, errors.Join(err, ps.Close()))
	return string(text)
}

// TestRangesOfOverwrittenRows: a read of ranges returns all that a scan
// does, also deletions that hide nothing.
func TestRangesOfOverwrittenRows(t *testing.T) {
	forms := []string{"\nrow live=T v=N@T w=a@T", "\nrow live=T v=N@T w=b@T", "\nrow v=N@T w=c@T", "\nrow live=T v=N@T",
		"\nrow live=T v=N@1 w=d@T",
		"\nrow live=T v=~@T/100 w=e@T", "\nrow live=T!9/109 v=N@T!9/109 w=f@T!9/109", "\nrow del=T/100", " del=T/100"}
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 1))
		s, def := overwritten(t)
		for file := range 4 {
			some := forms[:[]int{2, 5, len(forms)}[r.IntN(3)]]
			for range 30 {
				text := strings.NewReplacer("T", fmt.Sprint(2+2*file+r.IntN(3)), "N",
					fmt.Sprint(r.IntN(9))).Replace(some[r.IntN(len(some))])
				must(t, <-apply(s, mutate(t, []*schema.Table{def}, fmt.Sprint("partition ", r.IntN(30), text))).done)
			}
			if file < 3 || seed%2 == 0 {
				must(t, s.Flush(t.Context(), def.ID))
			}
		}
		whole := []token.Range{token.Whole()}
		scan, err := s.Read(RangesCommand(def, whole, 105), Blocking)
		want := printed(t, def, scan, err)
		ps, err := s.ReadRanges(def, whole, nil, 105)
		if got := printed(t, def, ps.Whole(), err); got != want {
			t.Fatalf("seed %d: the ranges have\n%s\nand a scan has\n%s", seed, got, want)
		}
	}
}
