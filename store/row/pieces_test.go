package row_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"helenus/internal/token"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

type diffTaker struct {
	RepairDiff
	mutations [3][][]byte
	rows      [3]int
	largest   int
}

func (d *diffTaker) TakeDiff() error {
	d.largest = max(d.largest, d.SizeBytes())
	for i := range d.mutations {
		d.rows[i] += d.Rows(i)
		d.mutations[i] = append(d.mutations[i], d.TakeAll(i)...)
	}
	d.ReleaseMemory()
	return nil
}

// TestPieces checks that everything that accepts a row in pieces gives the same result as for the whole row.
func TestPieces(t *testing.T) {
	table := rowtest.ModelTable(t)
	for seed := range uint64(400) {
		r := rand.New(rand.NewPCG(seed, 46))
		at := rowtest.RandomClustering(r)
		var versions [3][]*Buffered
		for i := range versions {
			versions[i] = rowtest.Partition(t, table, rowtest.CrowdedWrites(r, table, at, 1+r.IntN(60)))
		}
		c := rowtest.RandomCommand(r, table)
		c.Filter = Filter{Slices: AllRows()}
		gcBefore := 90 + r.Int64N(14)
		results := func(wrap func(Partitions) Partitions) map[string]any {
			sources := func() (all []Partitions) {
				for _, v := range versions {
					all = append(all, wrap(BufferedPartitions(false, v...)))
				}
				return all
			}
			merged := func() Partitions { return MergePartitions(murmur.CompareTie, false, sources()...) }
			text := func(ps Partitions) string { return rowtest.AllText(t, Collect(ps, c, nil), table) }
			purger := &Purger{Table: table, Now: c.Now}
			purger.GCBefore = token.Times{Plus: gcBefore}
			return map[string]any{
				"merge":                text(merged()),
				"purge":                text(PurgePartitions(merged(), purger)),
				"view":                 text(Visible(merged(), c, true, nil)),
				"hash":                 hashOf(t, merged(), c),
				"shadow":               shadowOf(t, sources(), c),
				"diff":                 diffOf(t, sources(), c, 64, 0),
				"diff with whole rows": diffOf(t, sources(), c, 64, int(seed%8)*CellBytes),
				"unsplit diff":         diffOf(t, sources(), c, 1<<30, 0),
			}
		}
		got := results(func(ps Partitions) Partitions { return rowtest.InPieces(ps, r) })
		for _, split := range []string{"diff", "diff with whole rows"} {
			if !reflect.DeepEqual(got[split], got["unsplit diff"]) {
				t.Fatalf("seed %d: splitting has changed the %s:\n%v\nwant:\n%v", seed, split, got[split],
					got["unsplit diff"])
			}
		}
		for name, want := range results(func(ps Partitions) Partitions { return ps }) {
			if !reflect.DeepEqual(got[name], want) {
				t.Fatalf("seed %d, %s:\n%v\nwant:\n%v", seed, name, got[name], want)
			}
		}
	}
}

func firstOf(t *testing.T, ps Partitions) Partition {
	p, err := ps.Next()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func hashOf(t *testing.T, ps Partitions, c *Command) []any {
	h := Hasher{BlockBytes: 8}
	sum, err := h.Partition(c.Table, firstOf(t, ps), c.Now)
	return []any{sum, err, h.Bytes, h.Expires, h.Deleted, h.Blocks}
}

func shadowOf(t *testing.T, sources []Partitions, c *Command) string {
	p, err := (&Shadow{Cells: true}).Reset(firstOf(t, sources[0]), firstOf(t, sources[1]))
	if err == nil {
		p, err = new(Collector).Reset(p, c, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return rowtest.AllText(t, BufferedPartitions(false, rowtest.Buffer(t, p, false)), c.Table)
}

// diffOf returns what each source lacks. The diff must be taken before it has grown far beyond its limits.
func diffOf(t *testing.T, sources []Partitions, c *Command, splitBytes, wholeRowBytes int) (out []string) {
	d := new(diffTaker)
	d.WholeRowBytes = wholeRowBytes
	d.SplitBytes, d.Sink = splitBytes, d
	d.Reset(c.Table, &c.Filter, len(sources))
	err := WatchNewest(Resolve(murmur.CompareTie, false, &d.RepairDiff, sources...), 0).Drain()
	if err = errors.Join(err, d.TakeDiff()); err != nil {
		t.Fatal(err)
	}
	if d.largest > max(splitBytes, wholeRowBytes)+400 {
		t.Fatalf("the diff has grown to %d bytes", d.largest)
	}
	for i, mutations := range d.mutations {
		updates, err := Updates(mutations...)
		parts := []Partitions{NoPartitions()}
		for _, b := range updates {
			u := new(Update)
			err = errors.Join(err, u.Reset(b, c.Table, murmur))
			parts = append(parts, BufferedPartitions(false, rowtest.Buffer(t, u, false)))
		}
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprint(d.rows[i], " rows\n",
			rowtest.AllText(t, MergePartitions(murmur.CompareTie, false, parts...), c.Table)))
	}
	return out
}

// TestHashOfLargeRow: a row that is longer than the Hasher's buffer has the same hash in pieces.
func TestHashOfLargeRow(t *testing.T) {
	table, r := rowtest.ModelTable(t), rand.New(rand.NewPCG(1, 2))
	for range 20 {
		writes := rowtest.CrowdedWrites(r, table, rowtest.RandomClustering(r), 80)
		for _, w := range writes {
			if w.Cell != nil && w.Cell.Value != nil {
				w.Cell.Value = slices.Repeat(w.Cell.Value, r.IntN(20_000))
			}
		}
		all, c := rowtest.Partition(t, table, writes), rowtest.RandomCommand(r, table)
		got := hashOf(t, rowtest.InPieces(BufferedPartitions(false, all...), r), c)
		if want := hashOf(t, BufferedPartitions(false, all...), c); !reflect.DeepEqual(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

// TestHashCoversEveryRow changes each row in turn of a partition that fills the Hasher's buffer several times.
func TestHashCoversEveryRow(t *testing.T) {
	table := rowtest.ModelTable(t)
	p := &Buffered{PartitionKey: Key{Bytes: []byte("k")}, Deleted: Live()}
	for i := range 100 {
		at := Clustering{Order: []byte{byte(i)}, Values: slices.Repeat([]byte{byte(i)}, 2<<10)}
		p.Rows = append(p.Rows, Unfiltered{Row: &Row{Clustering: at, Deletion: Live(),
			Liveness: Liveness{Timestamp: 1, LocalTime: NoDeletionTime}}})
	}
	seen := map[uint64]bool{}
	for i, u := range p.Rows {
		u.Row.Liveness.Timestamp++
		sum, err := new(Hasher).Partition(table, p.Partition(false), 0)
		if err != nil || seen[sum] {
			t.Fatalf("after a change of row %d: hash %x, %v; want a new hash", i, sum, err)
		}
		seen[sum] = true
	}
}
