package schema

import (
	"math"
	"slices"
	"strings"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/types"
)

// Finish sorts the columns into storage order, assigns positions and builds the lookup tables. Call it once after
// creating or changing a Table, before the Table is shared. It clones the columns, so that finishing a copy does not
// modify the original.
func (t *Table) Finish() *Table {
	t.HasMasks = false
	t.hasUserTypes = false
	t.byName = make(map[string]*Column)

	ids := 0 // the size of byID; NextColumnID can be much larger after a metadata recovery
	for _, c := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		ids = max(ids, int(c.ID)+1)
	}
	t.byID = make([]*Column, ids)

	storage := func(a, b *Column) int {
		if a.IsComplex() != b.IsComplex() {
			if b.IsComplex() {
				return -1
			}
			return 1
		}
		return CompareNames(a.Name, b.Name)
	}

	for _, group := range []*[]*Column{&t.PartitionKey, &t.Clustering, &t.Statics, &t.Regulars} {
		*group = slices.Clone(*group)
		for i, c := range *group {
			clone := *c
			(*group)[i] = &clone
		}
	}
	slices.SortFunc(t.Statics, storage)
	slices.SortFunc(t.Regulars, storage)

	for _, group := range [][]*Column{t.PartitionKey, t.Clustering, t.Statics, t.Regulars} {
		for i, c := range group {
			c.Position = i
			c.DroppedMicros = math.MinInt64
			t.HasMasks = t.HasMasks || c.Mask != nil
			t.hasUserTypes = t.hasUserTypes || c.Type.HasUserType()
			sparseInternal := t.Compact == Sparse && (c.Kind == Clustering || c.Kind == Regular)
			denseInternal := t.Compact == Dense && c.Type.Kind == types.Empty
			c.internal = sparseInternal || denseInternal
			c.folds, c.analysis = [3]fold.Rules{}, fold.Analysis{}
			t.byName[c.Name] = c
			t.byID[c.ID] = c
		}
	}

	t.clusteringTypes, t.clusteringReversed = nil, nil
	for _, c := range t.Clustering {
		t.clusteringTypes = append(t.clusteringTypes, c.Type)
		t.clusteringReversed = append(t.clusteringReversed, c.Reversed)
	}

	t.finishIndexes()
	t.finishDropped()
	return t
}

// finishDropped sets each column's DroppedMicros and builds withDropped.
func (t *Table) finishDropped() {
	t.withDropped = nil
	all := *t
	all.Statics, all.Regulars = slices.Clip(t.Statics), slices.Clip(t.Regulars) // appending must copy them
	for _, d := range t.Dropped {
		if c := t.byName[d.Name]; c != nil {
			c.DroppedMicros = max(c.DroppedMicros, d.DroppedMicros)
			continue
		}
		group := &all.Regulars
		if d.Kind == Static {
			group = &all.Statics
		}
		*group = append(*group, &Column{ID: d.ID, Name: d.Name, Kind: d.Kind, Type: d.Type})
		t.withDropped = &all
	}
	if t.withDropped != nil {
		all.Finish()
	}
}

// WithDropped returns a version of the table that also has its dropped columns, or t itself if there are none. Flushes
// and compactions use it. A dropped column may have cells with timestamps later than the drop, and those must be
// preserved, because they become visible if the column is added again.
func (t *Table) WithDropped() *Table {
	if t.withDropped == nil {
		return t
	}
	return t.withDropped
}

// HasUserTypes reports whether the type of any column contains a user-defined type. Dropped columns do not count.
func (t *Table) HasUserTypes() bool { return t.hasUserTypes }

// Column finds a column by name; nil when there is none.
func (t *Table) Column(name string) *Column { return t.byName[name] }

// ColumnByID finds a column by its number; nil when it was dropped.
func (t *Table) ColumnByID(id ColumnID) *Column {
	if int(id) >= len(t.byID) {
		return nil
	}
	return t.byID[id]
}

// ClusteringTypes returns the types of the clustering columns.
func (t *Table) ClusteringTypes() []*types.Type { return t.clusteringTypes }

// ClusteringReversed returns, for each clustering column, whether it is in descending order.
func (t *Table) ClusteringReversed() []bool { return t.clusteringReversed }

// CompareNames orders column names as Cassandra's SSTables do: bytewise, except that names starting with a non-ASCII
// byte come first.
func CompareNames(a, b string) int {
	if a != "" && b != "" && (a[0] < 0x80) != (b[0] < 0x80) {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// AllColumns returns the columns in the order of SELECT *: partition key,
// clustering, then statics and regulars, each by name.
func (t *Table) AllColumns() []*Column {
	all := t.StoredColumns()
	if t.Compact != NotCompact {
		all = slices.DeleteFunc(all, (*Column).Hidden)
	}
	return all
}

// StoredColumns is like AllColumns, but includes the hidden columns of a compact table.
func (t *Table) StoredColumns() []*Column {
	all := slices.Concat(t.PartitionKey, t.Clustering)
	all = appendByName(all, t.Statics)
	all = appendByName(all, t.Regulars)
	if t.View != nil {
		all = slices.DeleteFunc(all, (*Column).Hidden)
	}
	return all
}

// appendByName appends columns, which must be in storage order, to dst in the order of Cassandra's SELECT *.
//
// That order is almost by name. Storage order consists of the sorted simple columns followed by the sorted complex
// columns, and Cassandra merges these two runs. But it starts the second run only at the first complex column whose
// name begins with an ASCII character. Any complex columns before that one are treated as the end of the first run.
func appendByName(dst, columns []*Column) []*Column {
	second := slices.IndexFunc(columns, func(c *Column) bool { return c.IsComplex() && c.Name < "\x80" })
	if second < 0 {
		return append(dst, columns...)
	}
	a, b := columns[:second], columns[second:]
	for len(a) > 0 && len(b) > 0 {
		if compareSigned(a[0].Name, b[0].Name) < 0 {
			dst = append(dst, a[0])
			a = a[1:]
		} else {
			dst = append(dst, b[0])
			b = b[1:]
		}
	}
	dst = append(dst, a...)
	return append(dst, b...)
}

// compareSigned compares strings by their bytes taken as signed numbers.
func compareSigned(a, b string) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return int(int8(a[i])) - int(int8(b[i]))
		}
	}
	return len(a) - len(b)
}

// QualifiedName is keyspace.table, unquoted, as messages print it.
func (t *Table) QualifiedName() string { return t.Keyspace + "." + t.Name }

// New returns a Schema of the given keyspaces and indexes their tables.
func New(keyspaces map[string]*Keyspace) *Schema {
	count := 0
	for _, ks := range keyspaces {
		count += len(ks.Tables)
	}
	s := &Schema{Keyspaces: keyspaces, tables: make(map[TableID]*Table, count)}
	for _, ks := range keyspaces {
		for _, t := range ks.Tables {
			s.index(t)
			if t.View != nil {
				if s.views == nil {
					s.views = make(map[TableID][]*Table)
				}
				s.views[t.View.Base] = append(s.views[t.View.Base], t)
			}
		}
	}
	for _, views := range s.views {
		slices.SortFunc(views, func(a, b *Table) int { return strings.Compare(a.Name, b.Name) })
	}
	return s
}

// Table finds a live or staged table by id; nil when there is none.
func (s *Schema) Table(id TableID) *Table { return s.tables[id] }

// Find finds a table by name; nil when keyspace or table do not exist.
func (s *Schema) Find(keyspace, table string) *Table {
	if ks := s.Keyspaces[keyspace]; ks != nil {
		return ks.Tables[table]
	}
	return nil
}

// With returns a Schema in which a keyspace is replaced or added.
func (s *Schema) With(ks *Keyspace) *Schema {
	all := make(map[string]*Keyspace, len(s.Keyspaces)+1)
	for n, k := range s.Keyspaces {
		all[n] = k
	}
	all[ks.Name] = ks
	return New(all).stage(s.Staged)
}

// WithStaged returns a Schema in which all staged keyspaces are replaced.
func (s *Schema) WithStaged(staged map[string]*Keyspace) *Schema {
	return New(s.Keyspaces).stage(staged)
}

// stage adds staged keyspaces to s, which must not be shared yet.
func (s *Schema) stage(staged map[string]*Keyspace) *Schema {
	s.Staged = staged
	for _, ks := range staged {
		for _, t := range ks.Tables {
			s.index(t)
		}
	}
	return s
}

// Without returns a copy of s without the named keyspace.
func (s *Schema) Without(name string) *Schema {
	all := make(map[string]*Keyspace, len(s.Keyspaces))
	for n, k := range s.Keyspaces {
		if n != name {
			all[n] = k
		}
	}
	return New(all).stage(s.Staged)
}
