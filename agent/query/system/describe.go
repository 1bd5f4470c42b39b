package system

import (
	"cmp"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// Column describes one column of a DESCRIBE result.
type Column struct {
	Keyspace, Table, Name string
	Type                  *types.Type
}

// Description is the result of DESCRIBE. Each row has one serialized value per column.
type Description struct {
	Columns []Column
	Rows    [][][]byte
}

// element is one schema object in a DESCRIBE result. statement is empty in listings.
type element struct {
	keyspace, kind, name, statement string
	plain                           bool // name is already quoted
}

// Describe executes a DESCRIBE statement. use is the session's current keyspace, or "".
func (t *Tables) Describe(s *meta.State, use string, d *parse.Describe) (*Description, error) {
	switch d.What {
	case parse.DescribeCluster:
		return t.describeCluster(s, use), nil
	case parse.DescribeKeyspaces, parse.DescribeTables, parse.DescribeTypes, parse.DescribeFunctions,
		parse.DescribeAggregates:
		elements, err := listing(s, use, d.What)
		return describe(elements, false), err
	}
	elements, err := described(s.Schema, use, d)
	if err != nil {
		return nil, err
	}
	return describe(elements, true), nil
}

// SchemaStatements returns a CQL script that recreates all user keyspaces, with the same table IDs and dropped columns.
// It is the result of DESCRIBE SCHEMA WITH INTERNALS.
func SchemaStatements(s *schema.Schema) string {
	var b strings.Builder
	for _, e := range schemaElements(s, &parse.Describe{Internals: true}) {
		b.WriteString(e.statement + "\n\n")
	}
	return b.String()
}

func schemaElements(s *schema.Schema, d *parse.Describe) (out []element) {
	for _, ks := range s.Sorted() {
		if d.Full || !meta.IsSystemKeyspace(ks.Name) {
			out = append(out, keyspaceElements(s, ks, d)...)
		}
	}
	return out
}

func describe(elements []element, statements bool) *Description {
	out := &Description{}
	names := []string{"keyspace_name", "type", "name", "create_statement"}
	if !statements {
		names = names[:3]
	}
	for _, n := range names {
		out.Columns = append(out.Columns, Column{"system", "describe", n, types.Native(types.Text)})
	}
	for _, e := range elements {
		name := e.name
		if !e.plain {
			name = types.QuoteName(name)
		}
		values := [][]byte{[]byte(types.QuoteName(e.keyspace)), []byte(e.kind), []byte(name), []byte(e.statement)}
		out.Rows = append(out.Rows, values[:len(names)])
	}
	return out
}

func (t *Tables) describeCluster(s *meta.State, use string) *Description {
	text := types.Native(types.Text)
	out := &Description{Columns: []Column{{"system", "describe", "cluster", text},
		{"system", "describe", "partitioner", text},
		{"system", "describe", "snitch", text}}}
	partitioner := s.Partitioner.Name()
	row := [][]byte{[]byte(s.ClusterName), []byte(partitioner[strings.LastIndexByte(partitioner, '.')+1:]),
		[]byte(t.env.Snitch)}
	if p := s.Placement(use); p != nil {
		list := types.ListOf(text, false)
		out.Columns = append(out.Columns,
			Column{"system", "describe", "range_ownership", types.MapOf(text, list, false)})
		ranges := p.Ranges()
		owned := types.AppendCount(nil, len(ranges))
		for _, r := range ranges {
			nodes := types.AppendCount(nil, len(r.Replicas))
			for _, n := range r.Replicas {
				nodes = types.AppendElement(nodes, []byte("/"+n.Endpoint.String()))
			}
			owned = types.AppendElement(types.AppendElement(owned, []byte(s.Partitioner.Format(r.Range.Right))), nodes)
		}
		row = append(row, owned)
	}
	out.Rows = [][][]byte{row}
	return out
}

// listing lists the objects of one kind, limited to the session's keyspace if it has one.
func listing(s *meta.State, use string, what parse.DescribeKind) (out []element, err error) {
	if use != "" && what != parse.DescribeKeyspaces {
		if _, err := findKeyspace(s.Schema, use); err != nil {
			return nil, err
		}
	}

	for _, ks := range s.Schema.Sorted() {
		switch {
		case what == parse.DescribeKeyspaces:
			out = append(out, element{keyspace: ks.Name, kind: "keyspace", name: ks.Name})
		case use != "" && use != ks.Name:
		case what == parse.DescribeTables:
			for _, t := range ks.SortedTables() {
				if t.View == nil {
					out = append(out, element{keyspace: ks.Name, kind: "table", name: t.Name})
				}
			}
		case what == parse.DescribeTypes:
			for _, u := range ks.SortedTypes() {
				out = append(out, element{keyspace: ks.Name, kind: "type", name: u.Name})
			}
		case what == parse.DescribeFunctions:
			for _, f := range ks.SortedFunctions() {
				out = append(out, functionElement(f, false))
			}
		case what == parse.DescribeAggregates:
			for _, a := range ks.SortedAggregates() {
				out = append(out, aggregateElement(a, false))
			}
		}
	}
	return out, nil
}

func described(s *schema.Schema, use string, d *parse.Describe) ([]element, error) {
	name := cmp.Or(d.Name.Name, d.Name.Keyspace)
	switch d.What {
	case parse.DescribeSchema:
		return schemaElements(s, d), nil
	case parse.DescribeKeyspace:
		ks, err := findKeyspace(s, cmp.Or(name, use))
		if err != nil {
			return nil, err
		}
		return keyspaceElements(s, ks, d), nil
	case parse.DescribeGeneric:
		if d.Name.Keyspace == "" {
			if ks := s.Keyspaces[name]; ks != nil {
				return keyspaceElements(s, ks, d), nil
			}
			if use == "" {
				return nil, helenus.Invalid("'%s' not found in keyspaces", name)
			}
		}
	}
	ks, err := findKeyspace(s, cmp.Or(d.Name.Keyspace, use))
	if err != nil {
		return nil, err
	}
	return namedElement(s, ks, d)
}

// namedElement looks up a named object in a keyspace.
func namedElement(s *schema.Schema, ks *schema.Keyspace, d *parse.Describe) ([]element, error) {
	name := d.Name.Name
	switch d.What {
	case parse.DescribeTable:
		if t := ks.Tables[name]; t != nil && t.View == nil {
			return tableElements(s, t, d), nil
		}
		return nil, helenus.Invalid("Table '%s' not found in keyspace '%s'", name, ks.Name)
	case parse.DescribeType:
		if u := ks.Types[name]; u != nil {
			return []element{{keyspace: ks.Name, kind: "type", name: u.Name, statement: schema.CreateTypeStatement(u)}},
				nil
		}
		return nil, helenus.Invalid("User defined type '%s' not found in '%s'", name, ks.Name)
	case parse.DescribeFunction:
		if out := functionElements(ks.FunctionsNamed(name)); out != nil {
			return out, nil
		}
		return nil, helenus.Invalid("User defined function '%s' not found in '%s'", name, ks.Name)
	case parse.DescribeAggregate:
		if out := aggregateElements(ks.AggregatesNamed(name)); out != nil {
			return out, nil
		}
		return nil, helenus.Invalid("User defined aggregate '%s' not found in '%s'", name, ks.Name)
	case parse.DescribeIndex:
		if t, x := ks.FindIndex(name); x != nil {
			return []element{indexElement(t, x)}, nil
		}
		return nil, helenus.Invalid("Table for existing index '%s' not found in '%s'", name, ks.Name)
	case parse.DescribeView:
		return describedView(s, ks, d)
	}

	if t := ks.Tables[name]; t != nil && t.View != nil {
		return describedView(s, ks, d)
	} else if t != nil {
		return tableElements(s, t, d), nil
	}
	if t, x := ks.FindIndex(name); x != nil {
		return []element{indexElement(t, x)}, nil
	}
	return nil, helenus.Invalid("'%s' not found in keyspace '%s'", name, ks.Name)
}

func findKeyspace(s *schema.Schema, name string) (*schema.Keyspace, error) {
	if name == "" {
		return nil, helenus.Invalid("No keyspace specified and no current keyspace")
	}
	if ks := s.Keyspaces[name]; ks != nil {
		return ks, nil
	}
	return nil, helenus.Invalid("'%s' not found in keyspaces", name)
}

func tableElements(s *schema.Schema, t *schema.Table, d *parse.Describe) []element {
	out := []element{{keyspace: t.Keyspace, kind: "table", name: t.Name, statement: t.CreateStatement(d.Internals)}}
	for i := range t.Indexes {
		out = append(out, indexElement(t, &t.Indexes[i]))
	}
	for _, v := range s.ViewsOf(t) {
		out = append(out, viewElement(s, v, d))
	}
	return out
}

func indexElement(t *schema.Table, x *schema.Index) element {
	return element{keyspace: t.Keyspace, kind: "index", name: x.Name, statement: t.CreateIndexStatement(x)}
}

// keyspaceElements describes a keyspace in dependency order, so that the statements can be replayed.
func keyspaceElements(s *schema.Schema, ks *schema.Keyspace, d *parse.Describe) []element {
	out := []element{{keyspace: ks.Name, kind: "keyspace", name: ks.Name, statement: ks.CreateStatement()}}
	if d.Only {
		return out
	}
	for _, u := range ks.TypesInOrder() {
		out = append(out, element{
			keyspace:  ks.Name,
			kind:      "type",
			name:      u.Name,
			statement: schema.CreateTypeStatement(u),
		})
	}
	out = append(out, functionElements(ks.SortedFunctions())...)
	out = append(out, aggregateElements(ks.SortedAggregates())...)
	for _, t := range ks.SortedTables() {
		if t.View == nil {
			out = append(out, tableElements(s, t, d)...)
			out = append(out, noteElements(ks, "TABLE", "COLUMN", t.Name)...)
		}
	}
	return out
}

func functionElements(list []*schema.Function) (out []element) {
	for _, f := range list {
		out = append(out, functionElement(f, true))
	}
	return out
}

func aggregateElements(list []*schema.Aggregate) (out []element) {
	for _, a := range list {
		out = append(out, aggregateElement(a, true))
	}
	return out
}

func functionElement(f *schema.Function, statement bool) element {
	e := element{keyspace: f.Keyspace, kind: "function", name: f.Signature(), plain: true}
	if statement {
		e.statement = f.CreateStatement()
	}
	return e
}

func aggregateElement(a *schema.Aggregate, statement bool) element {
	e := element{keyspace: a.Keyspace, kind: "aggregate", name: a.Signature(), plain: true}
	if statement {
		e.statement = a.CreateStatement()
	}
	return e
}

// noteElements returns the COMMENT and SECURITY LABEL statements of an object and its columns or fields.
func noteElements(ks *schema.Keyspace, kind, partKind, name string) (out []element) {
	for _, s := range ks.NoteStatements(kind, partKind, name) {
		out = append(out, element{keyspace: ks.Name, kind: "comment", name: name, statement: s})
	}
	return out
}
