package query

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
	"helenus/store/vector"
)

// nearestMax is the greatest LIMIT of ORDER BY ... ANN OF.
const nearestMax = 1000

// nearestPlan is ORDER BY column ANN OF to.
type nearestPlan struct {
	column     *schema.Column
	slot       int // index of the column in expr.Row.Values
	to         expr.Expr
	similarity vector.Similarity
}

// vectorIndex returns the vector index of a column, or nil if there is none.
func vectorIndex(t *schema.Table, column string) *schema.Index {
	for i := range t.Indexes {
		if x := &t.Indexes[i]; x.Column == column && x.IsAttached() {
			return x
		}
	}
	return nil
}

// nearest plans ORDER BY ... ANN OF. It returns false if the statement has none.
func (c *compiler) nearest(p *selectPlan, s *parse.Select) (bool, error) {
	i := slices.IndexFunc(s.OrderBy, func(o parse.Ordering) bool { return o.ANN != nil })
	if i < 0 {
		return false, nil
	}

	col, err := c.Column(p.Table, s.OrderBy[i].Column)
	if err != nil {
		return true, err
	}
	switch {
	case len(s.OrderBy) > 1 && slices.ContainsFunc(s.OrderBy, func(o parse.Ordering) bool { return o.ANN == nil }):
		return true, helenus.Invalid("ANN ordering does not support any other ordering")
	case len(s.OrderBy) > 1:
		return true, helenus.Invalid("Cannot specify more than one ANN ordering")
	case s.OrderBy[0].Descending:
		return true, helenus.Invalid("Descending ANN ordering is not supported")
	case s.Distinct:
		return true, helenus.Invalid("SELECT DISTINCT with WHERE clause only supports restriction by partition key " +
			"and/or static columns.")
	}

	to, err := c.Term(s.OrderBy[0].ANN, expr.SpecOf(p.Table, col))
	if err != nil {
		return true, err
	}

	x := vectorIndex(p.Table, col.Name)
	switch {
	case col.Type.Kind != types.Vector || col.Type.Elems[0].Kind != types.Float:
		return true, helenus.Invalid("ANN ordering is only supported on float vector indexes")
	case x == nil && !s.AllowFiltering:
		return true, helenus.Invalid("%s", needsFiltering)
	case x == nil:
		return true, helenus.Invalid("ANN ordering by vector requires the column to be indexed")
	case slices.ContainsFunc(p.where.key, func(ch choice) bool { return ch.in }):
		return true, helenus.Invalid("Select on indexed columns and with IN clause for the PRIMARY KEY are " +
			"not supported")
	}
	if err := p.where.checkNearest(); err != nil {
		return true, err
	}

	n := &nearestPlan{column: col, slot: p.Slot(col), to: to}
	n.similarity, err = vector.ParseSimilarity(x.Similarity())
	if err != nil {
		return true, err
	}
	p.nearest = n
	return true, nil
}

// begin adds the vector search to the read command.
func (n *nearestPlan) begin(x *execution, r *selectRun) error {
	p := r.plan
	switch {
	case p.group != nil:
		return helenus.Invalid("Top-K queries can not be run with aggregation")
	case p.perPartition != nil:
		return helenus.Invalid("Top-K queries do not support per-partition limits")
	case r.rowsMax == math.MaxInt:
		return helenus.Invalid("Top-K queries must have a limit specified and the limit must be less than the " +
			"query page size")
	case r.rowsMax > nearestMax:
		return helenus.Invalid("Use of ANN OF in an ORDER BY clause requires a LIMIT that is not greater than %d. "+
			"LIMIT was %d", nearestMax, r.rowsMax)
	}

	if cl := x.req.Params.Consistency; cl != helenus.One && cl != helenus.LocalOne {
		to := helenus.One
		if cl.IsLocal() {
			to = helenus.LocalOne
		}
		x.warn(fmt.Sprintf("Top-K queries can only be run with consistency level ONE / LOCAL_ONE / NODE_LOCAL. "+
			"Consistency level %s was requested. "+
			"Downgrading the consistency level to %s.", cl, to))
		r.level = to
	}

	if r.pageRows > 0 && r.pageRows < r.rowsMax {
		x.warn(fmt.Sprintf("Top-K queries do not support paging and the page size is set to %d, which is less "+
			"than LIMIT %d. The page size has been set to %d to match the LIMIT.", r.pageRows, r.rowsMax, r.rowsMax))
	}
	r.pageRows = 0

	v, err := n.to.Eval(&x.Env, nil)
	if err != nil {
		return err
	}
	if len(v.Bytes) == 0 {
		return helenus.Invalid("Unsupported null value for column %s", n.column.Name)
	}
	if err := checkVector(n.similarity, v.Bytes); err != nil {
		return err
	}

	r.command.Nearest = &row.Nearest{Column: n.column, To: v.Bytes, Rows: r.rowsMax}
	return nil
}

// checkVector refuses a vector that an index cannot rank.
func checkVector(by vector.Similarity, v []byte) error {
	for i := 0; i+4 <= len(v); i += 4 {
		x := math.Float32frombits(binary.BigEndian.Uint32(v[i:]))
		if !(x >= -vector.ComponentMax && x <= vector.ComponentMax) {
			return helenus.Invalid("Vectors with an index take only finite numbers up to %g, but vector[%d] is %g",
				vector.ComponentMax, i/4, x)
		}
	}
	if _, ok := by.Score(v, v); !ok {
		return helenus.Invalid("Zero vectors cannot be indexed or queried with cosine similarity")
	}
	return nil
}

// rankedVector is a value that is written to a column with a vector index.
type rankedVector struct {
	value expr.Expr
	by    vector.Similarity
}

// Eval implements expr.Expr.
func (rv *rankedVector) Eval(x *expr.Env, r *expr.Row) (Value, error) {
	v, err := rv.value.Eval(x, r)
	if err == nil && len(v.Bytes) > 0 {
		err = checkVector(rv.by, v.Bytes)
	}
	return v, err
}

// ranked wraps a value for a column with a vector index, so that vectors which the index cannot rank are rejected.
func ranked(t *schema.Table, col *schema.Column, value expr.Expr) expr.Expr {
	if x := vectorIndex(t, col.Name); x != nil && col.Type.Kind == types.Vector &&
		col.Type.Elems[0].Kind == types.Float {
		if by, err := vector.ParseSimilarity(x.Similarity()); err == nil {
			return &rankedVector{value, by}
		}
	}
	return value
}

// keepIfNear keeps the current row if it may be among the nearest.
func (r *selectRun) keepIfNear(x *execution) error {
	n := r.plan.nearest
	likeness, ok := n.similarity.Score(r.view.Values[n.slot], r.command.Nearest.To)
	if !ok {
		return nil // the row has no vector
	}
	if len(r.sorted) >= 2*r.rowsMax+fewRows {
		r.sortKept()
		for _, s := range r.sorted[r.rowsMax:] {
			r.sortedBytes -= s.size()
		}
		r.sorted = slices.Delete(r.sorted, r.rowsMax, len(r.sorted))
	}
	return r.keepForSorting(x, sortableBytes(-likeness))
}

// fewRows is how many rows beyond twice the limit are buffered before they are sorted and trimmed.
const fewRows = 100

// sortableBytes returns bytes that sort like the number.
func sortableBytes(f float32) []byte {
	bits := math.Float32bits(f)
	if f < 0 || math.Signbit(float64(f)) {
		bits = ^bits
	} else {
		bits |= 1 << 31
	}
	return binary.BigEndian.AppendUint32(nil, bits)
}

func (s *sortedRow) size() (n int) {
	for _, c := range s.cells {
		n += cellOverheadBytes + len(c)
	}
	return n
}

// checkNearest refuses restrictions without an index.
func (w *where) checkNearest() error {
	if !w.wholeKey() && w.restrictsRows() {
		return helenus.Invalid("ANN ordering by vector requires all restricted column(s) to be indexed")
	}
	for i := range w.filters {
		if x := indexFor(w.table, &w.filters[i]); x == nil || !x.IsAttached() {
			return helenus.Invalid("ANN ordering by vector requires all restricted column(s) to be indexed")
		}
	}
	return nil
}
