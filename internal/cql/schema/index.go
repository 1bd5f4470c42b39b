package schema

import (
	"strings"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/types"
)

// Index is a secondary index as it was declared.
type Index struct {
	Name   string
	Column string
	// Part is the part of a collection that is indexed: "values", "keys", "entries" or "full". It is empty for other
	// columns.
	Part  string
	Using string // the USING class as written; may be ""
	// Custom is true for a storage-attached index (SAI), which supports ranges and can be combined with other indexes,
	// and for a SASI index, which supports LIKE.
	Custom bool
	// Options are the options of a Custom index, as given.
	Options map[string]string
}

// OptionsText formats the options as a CQL map.
func (index *Index) OptionsText() string { return MapLiteral(index.Options) }

// Similarity returns the name of the index's vector similarity function, or "" for the default.
func (index *Index) Similarity() string { return strings.ToLower(index.Options["similarity_function"]) }

// Folds returns the text normalization rules that the index's options select.
func (index *Index) Folds() (r fold.Rules) {
	if index.IsSASI() {
		return 0
	}
	for _, o := range [...]struct {
		name, on string
		rule     fold.Rules
	}{{"case_sensitive", "false", fold.Case}, {"normalize", "true", fold.Form}, {"ascii", "true", fold.Accent}} {
		if strings.EqualFold(index.Options[o.name], o.on) {
			r |= o.rule
		}
	}
	return r
}

// Target returns the index target in the format of system_schema.indexes.
func (index *Index) Target() string {
	if index.Part == "" {
		return types.QuoteName(index.Column)
	}
	return index.Part + "(" + types.QuoteName(index.Column) + ")"
}

// FoldsOf returns the text normalization rules of the index on the column, or on the given part of a collection (see
// Index.Part).
func (c *Column) FoldsOf(part string) fold.Rules { return c.folds[foldedPart(part)] }

func foldedPart(part string) int {
	switch part {
	case "values":
		return 1
	case "keys":
		return 2
	}
	return 0
}

// finishIndexes caches in each column the normalization rules of its indexes. If those disagree, the rules come from
// the index that Cassandra would read: a SASI index, otherwise a legacy index, otherwise a storage-attached one. Adding
// a storage-attached index therefore changes no result until the older index is dropped.
func (t *Table) finishIndexes() {
	// The kinds of indexes, in ascending order of precedence.
	for _, isOfKind := range [...]func(*Index) bool{(*Index).IsAttached, (*Index).isLegacy, (*Index).IsSASI} {
		for i := range t.Indexes {
			x := &t.Indexes[i]
			c := t.byName[x.Column]
			switch {
			case c == nil || !isOfKind(x):
			case x.IsSASI():
				c.analysis = x.SASI(c.Type).Analysis
				if c.analysis.Split == fold.Whole { // otherwise the index does not serve =
					c.folds[0] = c.analysis.Rules
				}
			default:
				c.folds[foldedPart(x.Part)] = x.Folds()
			}
		}
	}
}

func (index *Index) isLegacy() bool { return !index.Custom }

// CreateIndexStatement renders an index as DESCRIBE shows it.
func (t *Table) CreateIndexStatement(x *Index) string {
	var b strings.Builder
	b.WriteString("CREATE ")
	if x.Custom {
		b.WriteString("CUSTOM ")
	}
	b.WriteString("INDEX " + types.QuoteName(x.Name) + " ON " + types.QuoteName(t.Keyspace) + "." +
		types.QuoteName(t.Name) + " (" + x.Target() + ")")
	if x.Custom {
		b.WriteString(" USING '" + x.Using + "'")
	}
	if len(x.Options) > 0 {
		b.WriteString(" WITH OPTIONS = " + x.OptionsText())
	}
	return b.String() + ";"
}

// FindIndex finds an index of a keyspace and its table; nil when there is none.
func (ks *Keyspace) FindIndex(name string) (*Table, *Index) {
	for _, t := range ks.Tables {
		for i := range t.Indexes {
			if t.Indexes[i].Name == name {
				return t, &t.Indexes[i]
			}
		}
	}
	return nil, nil
}
