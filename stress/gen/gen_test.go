package gen

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/types"
)

func TestSpecErrors(t *testing.T) {
	for text, want := range map[string]string{
		"uniform":                          "invalid distribution",
		"uniform(1..5":                     "invalid distribution",
		"unifrom(1..5)":                    `unknown distribution "unifrom"`,
		"uniform(5..1)":                    "ends before it begins",
		"uniform(1-5)":                     "invalid range",
		"uniform(1..5,3)":                  "too many parameters",
		"uniform(1..9b9)":                  "invalid range",
		"fixed()":                          "invalid number",
		"gaussian(1..5,0)":                 "must be positive",
		"gaussian(1..5,3)":                 "",
		"extreme(1..5)":                    "the shape is missing",
		"qextreme(1..5,2,0)":               "must be positive",
		"hotspot(1..5,2,.5)":               "fraction and probability must be at most 1",
		"~Weibull(1..1M,2)":                "",
		"QEXTR( 1..1M, 2, 5 )":             "",
		"EXP(0..2)":                        "",
		"uniform(-5..9223372036854775807)": "is too long",
	} {
		_, err := ParseSpec(text)
		if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
	for text, ok := range map[string]bool{"fixed(1)/2": true, "fixed(2)/10240M": true, "fixed(1)/0.5": true,
		"uniform(1..10)/10": true, "fixed(1)": false, "fixed(1)/0": false, "1/2": false} {
		if _, err := ParseRatio(text); (err == nil) != ok {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// TestBounds checks that every distribution stays within its range, covers much of it and has the expected skew.
func TestBounds(t *testing.T) {
	for text, likely := range map[string][2]int64{"uniform(1..100)": {}, "gaussian(1..100)": {50, 95},
		"exp(1..100)": {1, 60}, "extreme(1..100,2)": {}, "qextreme(1..100,2,5)": {},
		"qextreme(1..100,0.5,10)": {}, "seq(1..100)": {}, "zipf(1..100)": {1, 3}, "zipf(1..100,1)": {1, 3},
		"latest(1..100)": {100, 98}, "hotspot(1..100,0.1,0.9)": {5, 50},
		"~exp(1..100)": {100, 40}, "~gaussian(1..100)": {50, 95}} {
		d := MustSpec(text).New()
		d.Seed(7)
		count := map[int64]int{}
		for range 20_000 {
			v := d.Next()
			if v < 1 || v > 100 {
				t.Fatalf("%s gives %d", text, v)
			}
			count[v]++
		}
		if len(count) < 60 {
			t.Errorf("%s gives %d different numbers", text, len(count))
		}
		if likely[0] > 0 && count[likely[0]] < 2*count[likely[1]] {
			t.Errorf("%s: %d came %d times, %d %d times", text, likely[0], count[likely[0]], likely[1],
				count[likely[1]])
		}
		if low, high := Bounds(d); low != 1 || high != 100 {
			t.Errorf("%s is from %d to %d", text, low, high)
		}
	}
}

func table(t *testing.T, order Order, clusterings ...string) *Table {
	t.Helper()
	var lists [3][]*Column
	add := func(list int, name string, kind types.Kind, s Shape) {
		c, err := NewColumn(name, types.Native(kind), s)
		if err != nil {
			t.Fatal(err)
		}
		lists[list] = append(lists[list], c)
	}
	add(0, "k", types.Text, Shape{})
	for i, c := range clusterings {
		add(1, string(rune('a'+i)), types.Int, Shape{Cluster: MustSpec(c)})
	}
	add(2, "v", types.Blob, Shape{})
	add(2, "w", types.BigInt, Shape{})
	g, err := NewTable(lists[0], lists[1], lists[2], order)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// TestPartitions checks that a partition's rows are deterministic and distinct, and that Find locates them.
func TestPartitions(t *testing.T) {
	for _, order := range []Order{Arbitrary, Sorted, Shuffled} {
		g := table(t, order, "uniform(2..9)", "fixed(4)")
		other := table(t, order, "uniform(2..9)", "fixed(4)")
		for seed := range int64(50) {
			n := g.Partition(seed)
			if n%4 != 0 || n < 8 || n > 36 || other.Partition(seed) != n {
				t.Fatalf("%d rows", n)
			}
			seen := map[string]bool{}
			for i := range n {
				row := slices.Clone(g.Row(i, 1))
				seen[string(row[1])+string(row[2])] = true
				if g.Find(row[1:3]) != i {
					t.Errorf("row %d is not found", i)
				}
				for c, cell := range other.Row(i, 1) {
					if string(cell) != string(row[c]) {
						t.Errorf("cell %d of row %d differs", c, i)
					}
				}
			}
			if len(seen) != n {
				t.Errorf("%d rows of %d differ", len(seen), n)
			}
		}
	}
}

// TestRowsWrittenWithManyClusteringColumns checks that, with three or more clustering columns, only the rows that
// cassandra-stress writes are written. Its own example has six columns and writes one row.
func TestRowsWrittenWithManyClusteringColumns(t *testing.T) {
	for want, clusterings := range map[int][]string{
		1:   {"uniform(20..40)", "fixed(1)", "fixed(1)", "uniform(1..4)", "fixed(1)", "fixed(1)"},
		5:   {"fixed(10)", "fixed(3)", "fixed(5)"},
		100: {"fixed(10)", "fixed(10)"},
	} {
		if got := table(t, Arbitrary, clusterings...).Partition(1); got != want {
			t.Errorf("%v: %d rows, want %d", clusterings, got, want)
		}
	}
}

// A varied table has all declared rows, and they differ even if only the first clustering column does.
func TestVariedTableHasDeclaredRows(t *testing.T) {
	g := table(t, Arbitrary, "fixed(300)", "fixed(1)", "fixed(1)")
	g.Varied = true
	rows := g.Partition(1)
	values := map[string]bool{}
	for row := range rows {
		cells := g.Row(row, 1)
		values[string(cells[len(cells)-1])] = true
	}
	if rows != 300 || g.DeclaredRows() != 300 || len(values) != 300 {
		t.Errorf("%d rows of %v, with %d values; want 300 of each", rows, g.DeclaredRows(), len(values))
	}
}

func TestRescaleKeepsShape(t *testing.T) {
	for text, want := range map[string]float64{"uniform(1..10)": 0.2, "uniform(1..100b)": 0.2,
		"hotspot(1..1m,0.2,0.8)": 0.8, "gaussian(1..1b)": 0.036} {
		d := MustSpec(text).Rescale(1000).New()
		d.Seed(1)
		const draws = 20_000
		low := 0.0
		for range draws {
			switch n := d.Next(); {
			case n < 1 || n > 1000:
				t.Fatalf("%s: %d is out of range", text, n)
			case n <= 200:
				low += 1.0 / draws
			}
		}
		if math.Abs(low-want) > 0.015 {
			t.Errorf("%s: the lowest fifth has %.3f of the draws, want %v", text, low, want)
		}
		if _, differs := MustSpec(text).Uniform(); differs != (want != 0.2) {
			t.Errorf("%s: differs from uniform = %v", text, differs)
		}
	}
}

func TestPick(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	g := table(t, Arbitrary, "fixed(1000)")
	g.Partition(1)
	for _, chance := range []float64{0, .001, .1, .5, .99, 1} {
		sum := 0
		for range 100 {
			last, n := 99, 0
			g.Pick(r, 100, 900, chance, func(row int) {
				if row <= last || row >= 900 {
					t.Fatalf("row %d after %d", row, last)
				}
				last = row
				n++
			})
			if n == 0 {
				t.Errorf("probability %v: no row", chance)
			}
			sum += n
		}
		if want := max(chance*80_000, 100); math.Abs(float64(sum)-want) > 0.1*want+60 {
			t.Errorf("probability %v: %d rows, want %v", chance, sum, want)
		}
	}
}

// TestAllTypes checks that values are valid also for the types that cassandra-stress does not support.
func TestAllTypes(t *testing.T) {
	for _, name := range []string{"map<text, frozen<list<int>>>", "set<uuid>", "tuple<int, text, duration>",
		"vector<float, 3>", "frozen<map<inet, frozen<set<date>>>>",
		"vector<text, 2>", "duration", "list<frozen<tuple<time, timeuuid>>>", "smallint", "decimal"} {
		typ, err := types.ParseName(name, nil)
		if err != nil {
			t.Fatal(err)
		}
		c, err := NewColumn("c", typ, Shape{})
		if err != nil {
			t.Fatal(err)
		}
		for seed := range int64(100) {
			c.Seed(seed)
			v := c.Append(nil)
			if err := typ.Validate(v); err != nil {
				t.Fatalf("%s: %x: %v", name, v, err)
			}
			c.Seed(seed)
			if again := c.Append(nil); string(again) != string(v) {
				t.Errorf("%s: the same seed gives %x and %x", name, v, again)
			}
		}
	}
	if _, err := NewColumn("c", &types.Type{Kind: types.Custom}, Shape{}); err == nil {
		t.Error("values of a class that nobody knows")
	}
}

func TestRowsDoNotAllocate(t *testing.T) {
	g := table(t, Arbitrary)
	g.Partition(1)
	g.Row(0, 1)
	seed := int64(0)
	if n := testing.AllocsPerRun(1000, func() { seed++; g.Partition(seed); g.Row(0, 1) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
