package query

import (
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/fold"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// indexFor returns an index that serves a filter without ALLOW FILTERING, or nil. It prefers a storage-attached index.
func indexFor(t *schema.Table, f *filter) (found *schema.Index) {
	part := f.part()
	for i := range t.Indexes {
		x := &t.Indexes[i]
		serves := x.Column == f.column.Name && x.Part == part && f.servedBy(x)
		if serves && (found == nil || x.IsAttached()) {
			found = x
		}
	}
	return found
}

// servedBy reports whether an index on the filter's column supports its operator.
func (f *filter) servedBy(x *schema.Index) bool {
	isText := f.column.Type.Kind == types.Text || f.column.Type.Kind == types.ASCII
	if x.IsSASI() {
		sasi := x.SASI(f.column.Type)
		switch {
		case f.op == parse.Like:
			return isText
		case isSlice(f.op):
			return (!isText || strings.EqualFold(x.Options["is_literal"], "false")) && sasi.Mode != "CONTAINS"
		}
		return !f.choice.in && sasi.Split == fold.Whole && !operators[f.op].Excludes()
	}
	switch {
	case f.op == parse.Like || f.op == parse.Neq || operators[f.op].Excludes():
		return false
	case isSlice(f.op):
		return x.Custom && f.column.Type.Kind != types.Text
	}
	return !f.choice.in
}

// part returns the part of the column that a filter compares, as in schema.Index.Part.
func (f *filter) part() string {
	switch {
	case f.op == parse.Contains:
		return "values"
	case f.op == parse.ContainsKey:
		return "keys"
	case f.element != nil:
		return "entries"
	case f.column.Type.IsCollection():
		return "full"
	}
	return ""
}

// isIndexed reports whether the filtered part of the column has an index.
func (f *filter) isIndexed(t *schema.Table) bool { return hasIndexOf(t, f.column, f.part()) }

// isIndexed reports whether there are filters, and each has an index.
func (w *where) isIndexed() bool {
	lacksIndex := func(f filter) bool { return !f.isIndexed(w.table) }
	return len(w.filters) > 0 && !slices.ContainsFunc(w.filters, lacksIndex)
}

// hasIndexOf reports whether a part of a column has an index.
func hasIndexOf(t *schema.Table, col *schema.Column, part string) bool {
	return slices.ContainsFunc(t.Indexes, func(x schema.Index) bool { return x.Column == col.Name && x.Part == part })
}

// checkVectors rejects filters on vector columns that have an index.
func (w *where) checkVectors() error {
	for i := range w.filters {
		if f := &w.filters[i]; f.column.Type.Kind == types.Vector && f.isIndexed(w.table) {
			return helenus.Invalid("Vector indexes only support ANN queries")
		}
	}
	return nil
}

// useIndexes checks that indexes serve all filters of a SELECT without ALLOW FILTERING.
func (w *where) useIndexes(s *parse.Select) error {
	if slices.ContainsFunc(s.OrderBy, func(o parse.Ordering) bool { return o.ANN != nil }) {
		return w.checkNearest()
	}
	attached, several := true, false
	for i := range w.filters {
		several = several || w.filters[i].column != w.filters[0].column
		x := indexFor(w.table, &w.filters[i])
		if x == nil {
			return helenus.Invalid("%s", needsFiltering)
		}
		attached = attached && x.IsAttached()
	}
	needsIntersection := several || (len(w.filters) > 1 && !isSlice(w.filters[0].op))
	if needsIntersection && !attached {
		return helenus.Invalid("%s", needsFiltering)
	}
	return nil
}

// hasIndex reports whether an index serves any restriction.
func (w *where) hasIndex() bool {
	for i, ch := range w.key {
		if !ch.empty() && indexFor(w.table, &filter{column: w.table.PartitionKey[i], op: parse.In, choice: ch}) != nil {
			return true
		}
	}
	return w.hasClusteringIndex() ||
		slices.ContainsFunc(w.filters, func(f filter) bool { return indexFor(w.table, &f) != nil })
}

// hasClusteringIndex is like hasIndex, but considers only restrictions on clustering columns.
func (w *where) hasClusteringIndex() bool {
	for i, col := range w.table.Clustering {
		if ch := w.clustering[i]; !ch.empty() &&
			indexFor(w.table, &filter{column: col, op: parse.In, choice: ch}) != nil {
			return true
		}
		if w.slices[i] != nil && indexFor(w.table, &filter{column: col, op: parse.Gt}) != nil {
			return true
		}
	}
	return false
}

// clusteringToFilters turns all single-column clustering restrictions into filters, so that an index can find the rows
// in any partition.
func (w *where) clusteringToFilters() {
	for i, col := range w.table.Clustering {
		w.toFilter(col, &w.clustering[i])
		w.sliceToFilters(col, w.slices[i])
		w.slices[i] = nil
	}
	for w.prefix = 0; w.prefix < len(w.clustering) && w.tupleEqualities[w.prefix] != nil; {
		w.prefix += len(w.tupleEqualities[w.prefix].types)
	}
}
