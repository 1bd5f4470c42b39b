package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/types"
)

// whereRow has the values of the clustering columns a, b and c, each 0, 1 or 2.
type whereRow [3]int

var whereColumns = []string{"a", "b", "c"}

// whereClause generates relations on clustering columns, and knows which rows satisfy them.
type whereClause struct {
	r       *rand.Rand
	isTuple [3]bool // the column stores n as (n, 0)
	text    string
	values  []Value
	tests   []func(whereRow) bool
}

func (w *whereClause) literal(column, n int) string {
	if w.isTuple[column] {
		return fmt.Sprintf("(%d, 0)", n)
	}
	return fmt.Sprint(n)
}

func (w *whereClause) encode(column, n int) []byte {
	if w.isTuple[column] {
		return types.EncodeFields([][]byte{intValue(int32(n)).Bytes, intValue(0).Bytes})
	}
	return intValue(int32(n)).Bytes
}

// operand spells the values of the columns from first on, with literals, a marker for each, or one for all.
func (w *whereClause) operand(first int, values []int, multiColumn, whole bool) string {
	var terms []string
	var fields [][]byte
	for i, n := range values {
		switch {
		case whole:
			fields = append(fields, w.encode(first+i, n))
		case w.r.IntN(2) == 0:
			terms = append(terms, w.literal(first+i, n))
		default:
			terms = append(terms, "?")
			w.values = append(w.values, Value{Bytes: w.encode(first+i, n)})
		}
	}
	switch {
	case whole:
		w.values = append(w.values, Value{Bytes: types.EncodeFields(fields)})
		return "?"
	case multiColumn:
		return "(" + strings.Join(terms, ", ") + ")"
	}
	return terms[0]
}

func (w *whereClause) addRelation() {
	first, width := w.r.IntN(1+w.r.IntN(3)), 1
	left, multiColumn := whereColumns[first], w.r.IntN(2) == 0
	if multiColumn {
		width += w.r.IntN(3 - first)
		left = "(" + strings.Join(whereColumns[first:first+width], ", ") + ")"
	}
	op := []string{"=", "=", "IN", "IN", "NOT IN", "NOT IN", "!=", "<", "<=", ">", ">="}[w.r.IntN(11)]
	isList := strings.HasSuffix(op, "IN")
	operands := make([][]int, 1)
	if isList {
		operands = make([][]int, 1+w.r.IntN(3))
	}
	var texts []string
	whole := multiColumn && w.r.IntN(4) == 0
	for i := range operands {
		for range width {
			operands[i] = append(operands[i], w.r.IntN(3))
		}
		texts = append(texts, w.operand(first, operands[i], multiColumn, whole))
	}
	right := strings.Join(texts, ", ")
	if isList {
		right = "(" + right + ")"
	}
	w.text += " AND " + left + " " + op + " " + right
	w.tests = append(w.tests, func(r whereRow) bool {
		got := r[first : first+width]
		found := slices.ContainsFunc(operands, func(o []int) bool { return slices.Equal(got, o) })
		order := slices.Compare(got, operands[0])
		return map[string]bool{"=": found, "IN": found, "!=": !found, "NOT IN": !found, "<": order < 0,
			"<=": order <= 0, ">": order > 0, ">=": order >= 0}[op]
	})
}

func (w *whereClause) holds(r whereRow) bool {
	return !slices.ContainsFunc(w.tests, func(test func(whereRow) bool) bool { return !test(r) })
}

// FuzzWhere checks that a statement with any relations on clustering columns, in any order, is either rejected or
// affects exactly the rows that satisfy them all.
func FuzzWhere(f *testing.F) {
	for seed := range uint64(8) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		to, table := session(t), whereClause{r: rand.New(rand.NewPCG(seed, 0))}
		fill := ask{verb: VerbExecute, id: mustPrepare(t, to, createWhereTable(t, to, &table)).id, cl: helenus.One}
		to.do(fill)
		all := readWhereRows(t, to, ask{text: "SELECT v FROM w"})
		if len(all) != 27 {
			t.Fatalf("the table has %d rows", len(all))
		}
		for range 1500 {
			w := table
			for range 1 + w.r.IntN(3) {
				w.addRelation()
			}
			verb := []string{"SELECT v FROM w", "SELECT v FROM w", "DELETE FROM w", "DELETE v FROM w",
				"UPDATE w SET v = null"}[w.r.IntN(5)]
			a := ask{text: verb + " WHERE k = 0" + w.text, values: w.values, cl: helenus.One}
			reads := isSelect(verb)
			if reads {
				a.text += " ALLOW FILTERING"
				a.page = w.r.IntN(6)
			}
			if err := to.do(a).err; err != nil && err.Code == helenus.CodeInvalid {
				continue
			}
			read := a
			if !reads {
				read = ask{text: "SELECT v FROM w WHERE k = 0 AND v >= 0 ALLOW FILTERING"}
			}
			want := slices.DeleteFunc(slices.Clone(all), func(r whereRow) bool { return w.holds(r) != reads })
			if got := readWhereRows(t, to, read); !slices.Equal(got, want) {
				t.Fatalf("%s with %v:\n got %v\nwant %v", a.text, a.values, got, want)
			}
			if !reads {
				clear(to.replica.tables)
				to.do(fill)
			}
		}
	})
}

// createWhereTable creates table w with random types and orders. It returns a statement that writes all 27 rows.
func createWhereTable(t *testing.T, to target, w *whereClause) (fill string) {
	var columns, orders []string
	for i, name := range whereColumns {
		typ := "int"
		w.isTuple[i] = w.r.IntN(3) == 0
		if w.isTuple[i] {
			typ = "frozen<tuple<int, int>>"
		}
		columns = append(columns, name+" "+typ)
		orders = append(orders, name+[]string{" ASC", " DESC"}[w.r.IntN(2)])
	}
	mustRun(t, to, "CREATE TABLE w (k int, v int, "+strings.Join(columns, ", ")+", PRIMARY KEY (k, a, b, c)) "+
		"WITH CLUSTERING ORDER BY ("+strings.Join(orders, ", ")+")")
	for v := range 27 {
		fill += fmt.Sprintf("INSERT INTO w (k, a, b, c, v) VALUES (0, %s, %s, %s, %d) ", w.literal(0, v/9),
			w.literal(1, v/3%3), w.literal(2, v%3), v)
	}
	return "BEGIN BATCH " + fill + "APPLY BATCH"
}

func readWhereRows(t *testing.T, to target, a ask) (rows []whereRow) {
	a.cl = helenus.One
	got := allPages(to, a, to.do(a))
	if got.err != nil {
		t.Fatalf("%s: %v", a.text, got.err)
	}
	for _, r := range got.rows {
		v := int(r[0][3])
		rows = append(rows, whereRow{v / 9, v / 3 % 3, v % 3})
	}
	return rows
}
