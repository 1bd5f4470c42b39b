package ops

import (
	"fmt"
	"slices"
	"strings"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/gen"
)

// validateKind reads whole partitions, or the rows between two values of the
// first clustering column, and compares them with what inserts write.
type validateKind struct {
	load         *Load
	table        *Table
	whole, slice statement
}

// Validate adds an operation that reads rows and verifies them.
func (l *Load) Validate(name string, weight float64, t *Table) error {
	s := t.Schema
	var where []string
	for _, c := range s.Keys {
		where = append(where, types.QuoteName(c.Name)+" = ?")
	}
	text := fmt.Sprintf("SELECT * FROM %s WHERE %s", s.FullName(), strings.Join(where, " AND "))
	k := &validateKind{load: l, table: t, whole: statement{text: text}}
	if len(s.Clusterings) > 0 {
		name := types.QuoteName(s.Clusterings[0].Name)
		k.slice.text = fmt.Sprintf("%s AND %s >= ? AND %s <= ?", text, name, name)
	}
	if _, err := t.Generator(); err != nil {
		return err
	}
	l.add(name, "", weight, k)
	return nil
}

func (k *validateKind) statements() []*statement {
	if k.slice.text != "" {
		return []*statement{&k.whole, &k.slice}
	}
	return []*statement{&k.whole}
}

func (k *validateKind) afterPrepare() error { return nil }

type validateAction struct {
	*validateKind
	op           *operation
	rows         *gen.Table
	check        *checker
	all, between *proto.Request
	expected     []int // row numbers in clustering order
	cells        [][]byte
}

func (k *validateKind) newAction(o *operation) action {
	a := &validateAction{
		validateKind: k,
		op:           o,
		rows:         k.table.mustGenerator(),
		all:          k.whole.request(&k.load.opt, nil, nil),
	}
	a.check = newChecker(a.rows, k.whole.known.Load().Columns(), isStatic(k.table.Schema), !k.table.writesEverything())
	if k.slice.text != "" {
		a.between = k.slice.request(&k.load.opt, nil, nil)
	}
	return a
}

func (a *validateAction) begin() *proto.Request {
	_, count, ok := a.op.choose(a.rows, &a.op.draw)
	if !ok {
		return nil
	}

	order := a.inOrder()
	a.cells = a.rows.Clustering(0)
	a.op.setToken(a.rows, a.cells)

	request := a.all
	request.Params.Values = request.Params.Values[:0]
	if len(order) > 0 && len(order[0]) > 1 && a.op.random.IntN(2) == 0 {
		request = a.between
		request.Params.Values = request.Params.Values[:0]
	}

	for _, c := range a.cells[:len(a.rows.Keys)] {
		request.Params.Values = append(request.Params.Values, proto.Value{Bytes: c})
	}
	if request == a.between {
		i, j := a.op.random.IntN(len(order[0])), a.op.random.IntN(len(order[0]))
		order[0] = order[0][min(i, j) : max(i, j)+1]
		low, high := a.rows.Level(0)[order[0][0]], a.rows.Level(0)[order[0][len(order[0])-1]]
		if a.table.Schema.Clusterings[0].Reversed {
			low, high = high, low
		}
		request.Params.Values = append(request.Params.Values, proto.Value{Bytes: low}, proto.Value{Bytes: high})
	}

	a.expected = a.expected[:0]
	a.expect(order, 0, 0, count)
	return request
}

// inOrder returns the indexes of each clustering column's values, in the table's clustering order.
func (a *validateAction) inOrder() [][]int {
	order := make([][]int, len(a.rows.Clusterings))
	for i, c := range a.rows.Clusterings {
		values := a.rows.Level(i)
		for n := range values {
			order[i] = append(order[i], n)
		}
		reversed := a.table.Schema.Clusterings[i].Reversed
		slices.SortFunc(order[i], func(x, y int) int {
			if reversed {
				x, y = y, x
			}
			return c.Type.Compare(values[x], values[y])
		})
	}
	return order
}

// expect appends to a.expected the numbers of the rows that the read should return, in clustering order. It recurses
// over the clustering columns: depth is the current column, and row encodes the values chosen for the earlier ones.
// Rows with a number of written or more have not been inserted yet and are left out.
func (a *validateAction) expect(order [][]int, depth, row, written int) {
	if depth == len(order) {
		if row < written {
			a.expected = append(a.expected, row)
		}
		return
	}
	for _, n := range order[depth] {
		a.expect(order, depth+1, row*len(a.rows.Level(depth))+n, written)
	}
}

func (a *validateAction) handleResponse(r *proto.Response) stress.OpResult {
	next := 0
	for r.Rows.NextRow(a.check.cells) {
		n := a.check.row()
		at := slices.Index(a.expected[next:], n)
		if n < 0 || at < 0 {
			return wrong(stress.Corrupt, "unexpected row: %s", clusteringText(a.check))
		}
		if at > 0 && a.table.writesEverything() {
			return wrong(stress.Lost, "no row %s", whereIs(a.rows, a.rows.Clustering(a.expected[next]), true))
		}
		next += at + 1
		if err := a.check.compare(n); err != nil {
			return stress.OpResult{Err: err}
		}
	}
	if err := r.Rows.Err(); err != nil {
		return stress.OpResult{Err: err}
	}
	if next < len(a.expected) && a.table.writesEverything() {
		return wrong(stress.Lost, "no row %s", whereIs(a.rows, a.rows.Clustering(a.expected[next]), true))
	}
	return stress.OpResult{Partitions: min(1, r.Rows.Count), Rows: r.Rows.Count}
}

func wrong(kind stress.MismatchKind, format string, args ...any) stress.OpResult {
	return stress.OpResult{Err: &stress.Mismatch{Kind: kind, Text: fmt.Sprintf(format, args...)}}
}

func (a *validateAction) where() string { return whereIs(a.rows, a.cells, false) }
