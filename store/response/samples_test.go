package response_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/response"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// TestSamples reads from replicas that disagree about the elements of unselected collections. The result must be that
// of all their data, or be reported as undecided. Equal digests must mean that one response has that result.
func TestSamples(t *testing.T) {
	table := rowtest.ModelTable(t)
	var sampled, undecided int
	for seed := range uint64(4000) {
		r := rand.New(rand.NewPCG(seed, 47))
		at := rowtest.RandomClustering(r)
		// Markers and simple cells would keep nearly every row alive.
		elements := func(n int) []rowtest.Write {
			return slices.DeleteFunc(rowtest.CrowdedWrites(r, table, at, n), func(w rowtest.Write) bool {
				return (w.Column == nil || !w.Column.IsComplex()) && r.IntN(12) > 0
			})
		}
		shared := elements(30)
		c := rowtest.RandomCommand(r, table)
		c.Filter, c.SampleSize = Filter{Slices: AllRows()}, 1+r.IntN(2)
		c.Filter.Statics, c.Filter.Regulars = NoColumns(table)
		var all, responses []Partitions
		var answers []*response.Response
		for replica := range 2 {
			own := elements(r.IntN(12))
			for _, w := range shared {
				if w.Cell != nil && replica == 1 && seed%2 == 0 && r.IntN(4) > 0 {
					dead := Cell{Path: w.Cell.Path, Timestamp: w.Cell.Timestamp + 1, Flags: Tombstone, LocalTime: 100}
					if r.IntN(2) == 0 {
						dead.Flags = Expiring
						dead.TTL = 5
						dead.LocalTime = 90
						dead.Value = []byte("x")
					}
					w.Cell = &dead
				}
				own = append(own, w)
			}
			data := rowtest.Partition(t, table, own)
			pieces := rowtest.InPieces(BufferedPartitions(false, data...), r)
			a := answer(t, Collect(pieces, c, nil), c, response.Options{})
			whole := answer(t, Collect(BufferedPartitions(false, data...), c, nil), c, response.Options{})
			if len(a.Data) < len(answer(t, BufferedPartitions(false, data...), c, response.Options{}).Data) {
				sampled++
			}
			got, want := rowtest.VisibleText(t, answersOf(a, c), c), rowtest.VisibleText(t, answersOf(whole, c), c)
			if got != want {
				t.Fatalf("seed %d: in pieces:\n%s\nwant:\n%s", seed, got, want)
			}
			all, responses = append(all, BufferedPartitions(false, data...)), append(responses, answersOf(a, c))
			answers = append(answers, a)
		}
		want := rowtest.VisibleText(t, MergePartitions(murmur.CompareTie, false, all...), c)
		got := rowtest.VisibleText(t, answersOf(answers[0], c), c)
		if answers[0].Digest == answers[1].Digest && got != want {
			t.Fatalf("seed %d: equal digests:\n%s\nwant:\n%s", seed, got, want)
		}
		p, err := CheckSamples(MergePartitions(murmur.CompareTie, false, responses...), c).Next()
		var merged []*Buffered
		if p != nil {
			merged = make([]*Buffered, 1)
			merged[0], err = Buffer(p)
		}
		if errors.Is(err, ErrUndecided) {
			undecided++
		} else if got := rowtest.VisibleText(t, BufferedPartitions(false, merged...), c); err != nil || got != want {
			t.Fatalf("seed %d: %v\n%s\nwant:\n%s", seed, err, got, want)
		}
	}
	if sampled < 1000 || undecided < 100 || undecided > 3000 {
		t.Errorf("%d responses were sampled, and %d reads were undecided", sampled, undecided)
	}
}

// TestDeadSamples: one replica has a live element, and the other has more dead ones than it sends. Some are purgeable.
func TestDeadSamples(t *testing.T) {
	table := rowtest.ModelTable(t)
	column := table.Regulars[slices.IndexFunc(table.Regulars, (*schema.Column).IsComplex)]
	decided := 0
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 48))
		c := &Command{Table: table, Now: 200, SampleSize: 1, Filter: Filter{Slices: AllRows()}}
		c.Start.Open, c.End.Open = true, true
		c.Filter.Statics, c.Filter.Regulars = NoColumns(table)
		var template rowtest.Write
		for template.Column != column || template.Cell == nil {
			template = rowtest.RandomWrites(r, table, 1)[0]
		}
		var writes [2][]rowtest.Write
		add := func(replica int, cell Cell) {
			template.Cell = &cell
			writes[replica] = append(writes[replica], template)
		}
		add(0, Cell{Path: rowtest.Int32Bytes(r.IntN(40)), Timestamp: r.Int64N(10), Value: []byte("x")})
		for i := range 30 {
			key := rowtest.Int32Bytes(i)
			add(1, Cell{Path: key, Timestamp: r.Int64N(10), Flags: Tombstone, LocalTime: 100 + r.Int64N(2)})
		}
		var all, responses []Partitions
		for _, own := range writes {
			data := rowtest.Partition(t, table, own)
			a := answer(t, Collect(rowtest.InPieces(BufferedPartitions(false, data...), r), c, nil), c,
				response.Options{Selection: SelectionOptions{GCBefore: token.Times{Plus: 101}}})
			if a.Tombstones > 8 {
				t.Fatalf("seed %d: %d tombstones", seed, a.Tombstones)
			}
			all, responses = append(all, BufferedPartitions(false, data...)), append(responses, answersOf(a, c))
		}
		merged := CheckSamples(MergePartitions(murmur.CompareTie, false, responses...), c)
		p, err := Visible(merged, c, true, nil).Next()
		if errors.Is(err, ErrUndecided) {
			continue
		}
		decided++
		want := rowtest.VisibleText(t, MergePartitions(murmur.CompareTie, false, all...), c)
		if err != nil || (p != nil) != (want != "") {
			t.Fatalf("seed %d: exists: %t, %v; want:\n%s", seed, p != nil, err, want)
		}
	}
	if decided < 50 {
		t.Errorf("%d reads were decided", decided)
	}
}
