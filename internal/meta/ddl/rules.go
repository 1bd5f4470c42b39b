package ddl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// ColumnRule holds a column's data masking function (MASKED WITH) and its CHECK constraints. The node that proposes the
// statement has already verified that they are valid for the column's type.
type ColumnRule struct {
	Column string
	Mask   *schema.Mask // nil for no mask
	Checks []string
}

// AlterColumn is ALTER TABLE ALTER, which replaces a column's mask or its checks.
type AlterColumn struct {
	Keyspace, Table string
	IfExists        bool
	IfColumnExists  bool
	Checks          bool // replace the checks rather than the mask
	Rule            ColumnRule
}

// DropCompactStorage is ALTER TABLE DROP COMPACT STORAGE.
type DropCompactStorage struct {
	Keyspace, Table string
	IfExists        bool
}

// CopyTable is CREATE TABLE LIKE.
type CopyTable struct {
	Keyspace, Name         string
	ID                     schema.TableID
	IfNotExists            bool
	FromKeyspace, From     string
	Indexes, Notes, Labels bool
	Properties             []Property
}

// Annotate is COMMENT ON and SECURITY LABEL ON.
type Annotate struct {
	Keyspace           string
	Object, Name, Part string // see schema.NoteKey
	Label              bool
	Text               string // empty removes the comment or label
}

// Kind implements Statement.
func (AlterColumn) Kind() string { return "alter_column" }

// Kind implements Statement.
func (DropCompactStorage) Kind() string { return "drop_compact_storage" }

// Kind implements Statement.
func (CopyTable) Kind() string { return "copy_table" }

// Kind implements Statement.
func (Annotate) Kind() string { return "annotate" }

// applyRules sets the masks and checks of columns. It modifies t and its columns, which must be unpublished.
func applyRules(t *schema.Table, rules []ColumnRule) {
	byColumn := rulesByColumn(rules)
	for _, col := range slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars) {
		if rule, ok := byColumn[col.Name]; ok {
			col.Mask, col.Checks = rule.Mask, rule.Checks
		}
	}
}

// rulesByColumn returns the first rule of each column.
func rulesByColumn(rules []ColumnRule) map[string]ColumnRule {
	byColumn := make(map[string]ColumnRule, len(rules))
	for _, rule := range slices.Backward(rules) {
		byColumn[rule.Column] = rule
	}
	return byColumn
}

// makeCompact rearranges the columns of a new COMPACT STORAGE table into the layout that Cassandra uses in SSTables. A
// table with clustering columns is dense, and has exactly one regular column. A table without them is sparse: its
// declared columns become static, and it gets a hidden clustering column and a hidden value column.
func makeCompact(t *schema.Table) error {
	columns := t.Regulars
	var names []string
	for _, c := range columns {
		if c.Type.IsMultiCell() {
			return invalid("Non-frozen collections and UDTs are not supported with COMPACT STORAGE")
		}
		names = append(names, c.Name)
	}
	slices.Sort(names)

	switch {
	case len(t.Clustering) == 0 && len(columns) == 0:
		return invalid("No definition found that is not part of the PRIMARY KEY")
	case len(t.Clustering) > 0 && len(columns) > 1:
		return invalid("COMPACT STORAGE with composite PRIMARY KEY allows no more than one column not part of the "+
			"PRIMARY KEY (got: %s)", strings.Join(names, ", "))
	case len(t.Clustering) > 0:
		t.Compact = schema.Dense
		if len(columns) == 0 {
			t.Regulars = []*schema.Column{hidden(t, "value", schema.Regular, types.Empty)}
		}
		return nil
	}

	t.Compact = schema.Sparse
	value := types.Blob
	if columns[0].Type.Kind == types.Counter {
		value = types.Counter
	}
	for _, c := range columns {
		c.Kind = schema.Static
	}

	t.Statics = columns
	t.Clustering = []*schema.Column{hidden(t, "column1", schema.Clustering, types.Text)}
	t.Regulars = []*schema.Column{hidden(t, "value", schema.Regular, value)}
	return nil
}

// hidden returns a new column that is invisible to CQL, with an unused name.
func hidden(t *schema.Table, name string, kind schema.ColumnKind, of types.Kind) *schema.Column {
	taken := func(name string) bool {
		return slices.ContainsFunc(slices.Concat(t.PartitionKey, t.Clustering, t.Statics, t.Regulars),
			func(c *schema.Column) bool { return c.Name == name })
	}
	base := strings.TrimSuffix(name, "1")
	for i := 1; taken(name); i++ {
		name = fmt.Sprintf("%s%d", base, i)
	}
	t.NextColumnID++
	return &schema.Column{ID: t.NextColumnID - 1, Name: name, Kind: kind, Type: types.Native(of)}
}

func (c AlterColumn) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(c.Keyspace, c.Table, c.IfExists)
	if t == nil {
		return s, err
	}
	old := t.Column(c.Rule.Column)
	switch {
	case (old == nil || old.Hidden()) && c.IfColumnExists:
		return s, nil
	case old == nil || old.Hidden():
		return nil, invalid("Column with name '%s' doesn't exist on table '%s'", c.Rule.Column, c.Table)
	}
	rule := ColumnRule{Column: old.Name, Mask: c.Rule.Mask, Checks: old.Checks}
	if c.Checks {
		rule.Mask, rule.Checks = old.Mask, c.Rule.Checks
	}
	t.Finish()
	applyRules(t, []ColumnRule{rule})
	return s.withBase(t)
}

func (c DropCompactStorage) apply(s *Catalog) (*Catalog, error) {
	t, err := s.tableToAlter(c.Keyspace, c.Table, c.IfExists)
	if t == nil {
		return s, err
	}
	if t.Compact == schema.NotCompact {
		return nil, invalid("Cannot DROP COMPACT STORAGE on table without COMPACT STORAGE")
	}
	t.Compact = schema.NotCompact
	if t.Options.ThriftLayout() != schema.ThriftSuper {
		t.Options = t.Options.Clone()
		delete(t.Options.Extensions, schema.Thrift)
	}
	return s.withTable(t)
}

func (c CopyTable) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "CREATE", c.Keyspace, AllTables); err != nil {
		return nil, err
	}

	ks, from := s.Schema.Keyspaces[c.Keyspace], s.Schema.Keyspaces[c.FromKeyspace]
	switch {
	case from == nil:
		return nil, invalid("Source Keyspace '%s' doesn't exist", c.FromKeyspace)
	case from.Tables[c.From] == nil:
		return nil, invalid("Source Table '%s.%s' doesn't exist", c.FromKeyspace, c.From)
	case ks == nil:
		return nil, noKeyspace(c.Keyspace)
	case ks.Tables[c.Name] != nil && c.IfNotExists:
		return s, nil
	case ks.Tables[c.Name] != nil:
		return nil, &helenus.Error{Code: helenus.CodeAlreadyExists, Keyspace: c.Keyspace, Table: c.Name,
			Message: fmt.Sprintf(`Cannot add already existing table "%s" to keyspace "%s"`, c.Name, c.Keyspace)}
	case from.Tables[c.From].Compact != schema.NotCompact:
		return nil, invalid("Cannot create a table like '%s.%s', which has COMPACT STORAGE", c.FromKeyspace, c.From)
	}

	source := from.Tables[c.From]
	t := *source
	t.Keyspace = c.Keyspace
	t.Name = c.Name
	t.Dropped = nil
	t.Indexes = nil
	t.Published = false

	options, id, err := tableOptions(source.Options.Clone(), c.Properties)
	if err != nil {
		return nil, err
	}
	t.Options = options
	if err := s.identify(&t, c.ID, id); err != nil {
		return nil, err
	}

	if from != ks {
		for _, col := range source.AllColumns() {
			var missing string
			schema.Uses(col.Type, func(name string) {
				if u := ks.Types[name]; missing == "" && (u == nil || !u.Equal(from.Types[name])) {
					missing = name
				}
			})
			if missing != "" {
				return nil, invalid("UDTs %s do not exist in target keyspace '%s'.", missing, c.Keyspace)
			}
		}
	}

	if c.Indexes {
		for _, x := range source.Indexes {
			x.Name = freeIndexNameLike(ks, x.Name)
			t.Indexes = append(t.Indexes, x)
		}
		slices.SortFunc(t.Indexes, func(a, b schema.Index) int { return cmp.Compare(a.Name, b.Name) })
	}

	next, err := s.withNotesOf(c, from, ks)
	if err != nil {
		return nil, err
	}
	return next.withTable(&t)
}

// withNotesOf copies the comments and security labels of a table and its columns, if the statement asks for them.
func (ca *Catalog) withNotesOf(c CopyTable, from, to *schema.Keyspace) (*Catalog, error) {
	for key, n := range from.Notes {
		parts := strings.Split(key, "\x00")
		if parts[1] != c.From || (parts[0] != "TABLE" && parts[0] != "COLUMN") {
			continue
		}
		if !c.Notes {
			n.Comment = ""
		}
		if !c.Labels {
			n.Label = ""
		}
		to = to.WithNote(schema.NoteKey(parts[0], c.Name, parts[2]), n)
	}
	return ca.withKeyspace(to), nil
}

// freeIndexNameLike returns an unused name for a copy of an index.
func freeIndexNameLike(ks *schema.Keyspace, name string) string {
	out := name
	for i := 1; ; i++ {
		if _, have := ks.FindIndex(out); have == nil {
			return out
		}
		out = fmt.Sprintf("%s_%d", name, i)
	}
}

func (a Annotate) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "ALTER", a.Keyspace, ""); err != nil {
		return nil, err
	}

	ks := s.Schema.Keyspaces[a.Keyspace]
	if ks == nil {
		return nil, invalid("Keyspace '%s' doesn't exist", a.Keyspace)
	}

	t, u := ks.Tables[a.Name], ks.Types[a.Name]
	switch {
	case (a.Object == "TABLE" || a.Object == "COLUMN") && t == nil:
		return nil, noTable(a.Keyspace, a.Name)
	case a.Object == "COLUMN" && (t.Column(a.Part) == nil || t.Column(a.Part).Hidden()):
		return nil, invalid("Column '%s' doesn't exist in table '%s.%s'", a.Part, a.Keyspace, a.Name)
	case (a.Object == "TYPE" || a.Object == "FIELD") && u == nil:
		return nil, invalid("Type '%s.%s' doesn't exist", a.Keyspace, a.Name)
	case a.Object == "FIELD" && !slices.Contains(u.FieldNames, a.Part):
		return nil, invalid("Field '%s' doesn't exist in type '%s.%s'", a.Part, a.Keyspace, a.Name)
	}

	key := schema.NoteKey(a.Object, a.Name, a.Part)
	n := ks.Notes[key]
	to := &n.Comment
	if a.Label {
		to = &n.Label
	}
	if *to == a.Text {
		return s, nil
	}
	*to = a.Text
	return s.withKeyspace(ks.WithNote(key, n)), nil
}

// withNotesMoved moves the comments and security labels of renamed columns or fields to their new names.
func (ca *Catalog) withNotesMoved(keyspace, kind, name string, renames []Rename) *Catalog {
	ks := *ca.Schema.Keyspaces[keyspace]
	ks.Notes = maps.Clone(ks.Notes)
	for _, r := range renames {
		from := schema.NoteKey(kind, name, r.From)
		if n, ok := ks.Notes[from]; ok {
			delete(ks.Notes, from)
			ks.Notes[schema.NoteKey(kind, name, r.To)] = n
		}
	}
	return ca.withKeyspace(&ks)
}

// withoutNotes removes the comments and security labels of some columns or fields of a table or type. If parts is nil,
// it removes those of the table or type and of all its parts. So does the empty name, because nodes of all releases
// must get the same schema from a statement.
func withoutNotes(ks *schema.Keyspace, kind, partKind, name string, parts map[string]bool) *schema.Keyspace {
	all := parts == nil || parts[""]
	next := *ks
	next.Notes = maps.Clone(ks.Notes)
	maps.DeleteFunc(next.Notes, func(key string, _ schema.Note) bool {
		p := strings.Split(key, "\x00")
		ofWhole := p[0] == kind && all
		ofPart := p[0] == partKind && (all || parts[p[2]])
		return p[1] == name && (ofWhole || ofPart)
	})
	return &next
}
