package profile

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/yaml"
	"helenus/stress/gen"
)

// Profile is a parsed profile. Several steps of a command share it, so it never changes after Parse has returned it.
type Profile struct {
	File       string
	Name       string // the specname, which prefixes operation names if there are several profiles
	Keyspace   string
	Table      string
	KeyspaceAt Place
	// Replicas, without KeyspaceCQL, creates the keyspace with this many replicas, or one per node if there are fewer.
	Replicas int
	Varied   bool // see gen.Table.Varied
	// The statements that create the keyspace and table. If one is empty, the object must already exist.
	KeyspaceCQL, TableCQL Statement
	ExtraCQL              []Statement
	Columns               map[string]gen.Shape
	Insert                Insert
	Queries               []Query
	Scans                 []Scan
}

// Statement is a CQL statement and its location in the profile.
type Statement struct {
	Text string
	At   Place
}

// Batch is the batch type for the rows of one insert.
type Batch uint8

// The batch types.
const (
	Logged Batch = iota
	Unlogged
	Counter
)

func (b Batch) String() string { return [...]string{"LOGGED", "UNLOGGED", "COUNTER"}[b] }

// ParseBatch parses a batch type, ignoring case.
func ParseBatch(text string) (Batch, error) {
	for b := Logged; b <= Counter; b++ {
		if strings.EqualFold(text, b.String()) {
			return b, nil
		}
	}
	return 0, fmt.Errorf("invalid batch type %q; use LOGGED, UNLOGGED or COUNTER", text)
}

// Insert is the insert section of a profile. A zero Spec or Ratio means that the key was not given.
type Insert struct {
	Partitions gen.Spec  // partitions per operation
	Visits     gen.Spec  // operations over which a partition's rows are spread
	Revisit    gen.Spec  // chooses the next incomplete partition
	Select     gen.Ratio // probability of writing each row
	Filled     gen.Ratio // fraction of columns that are not null
	Batch      *Batch
	Condition  string // IF ...
	Where      string // file, line and column of the condition
	Level      *helenus.Consistency
	Serial     *helenus.Consistency
}

// Query is a statement whose bind markers get generated column values.
type Query struct {
	Name, CQL string
	// SameRow takes all values from one row. Otherwise each can come from a different row of the partition.
	SameRow       bool
	Level, Serial *helenus.Consistency
	Where         string // file, line and column
}

// Scan reads the whole table, page by page.
type Scan struct {
	Name, Columns string
	PageSize      int32
}

const pageSizeDefault = 5000

// Place is a 1-based position in a file. The zero Place means the whole file.
type Place struct{ Line, Column int }

// In formats the position as file:line:column.
func (p Place) In(file string) string {
	if p.Line == 0 {
		return file
	}
	return fmt.Sprintf("%s:%d:%d", file, p.Line, max(p.Column, 1))
}

func keyOf(e yaml.Entry) Place  { return Place{e.Line, e.Column} }
func valueOf(n yaml.Node) Place { return Place{n.Line(), n.Column()} }

// Error is an error in a profile, with its location.
type Error struct {
	File string
	At   Place
	Text string
}

func (e *Error) Error() string { return e.At.In(e.File) + ": " + e.Text }

// reader walks a profile's YAML and keeps the first error.
type reader struct {
	file  string
	err   error
	names map[string]bool // query names seen so far, in lower case
}

func (r *reader) fail(at Place, format string, args ...any) {
	if r.err == nil {
		r.err = &Error{r.file, at, fmt.Sprintf(format, args...)}
	}
}

// Parse parses a profile. file is used only in messages. Errors have the type *Error.
func Parse(file string, data []byte) (*Profile, error) {
	r := &reader{file: file, names: map[string]bool{}}
	node, err := yaml.Parse(data)
	if err != nil {
		parseErr := &Error{File: file, Text: err.Error()}
		if e := (*yaml.Error)(nil); errors.As(err, &e) {
			parseErr.At, parseErr.Text = Place{e.Line, e.Column}, e.Text
		}
		return nil, parseErr
	}

	p := &Profile{File: file, Columns: map[string]gen.Shape{}}
	r.each(node, "the profile", false /* ignoreCase */, map[string]func(yaml.Entry){
		"specname": r.text(&p.Name),
		"keyspace": func(e yaml.Entry) {
			r.text(&p.Keyspace)(e)
			p.KeyspaceAt = keyOf(e)
		},
		"keyspace_definition": r.statement(&p.KeyspaceCQL),
		"replicas": parsed(r, &p.Replicas, func(text string) (int, error) {
			n, err := strconv.Atoi(text)
			if err != nil || n < 1 {
				return 0, fmt.Errorf("%q is not a positive number", text)
			}
			return n, nil
		}),
		"varied":           parsed(r, &p.Varied, strconv.ParseBool),
		"table":            r.text(&p.Table),
		"table_definition": r.statement(&p.TableCQL),
		"extra_definitions": func(e yaml.Entry) {
			for _, n := range e.Value.Items() {
				s, _ := n.Scalar()
				p.ExtraCQL = append(p.ExtraCQL, Statement{s, valueOf(n)})
			}
		},
		"columnspec": func(e yaml.Entry) {
			for _, n := range e.Value.Items() {
				r.column(n, p)
			}
		},
		"insert":              func(e yaml.Entry) { r.insert(e.Value, &p.Insert) },
		"queries":             func(e yaml.Entry) { r.queries(e.Value, p) },
		"token_range_queries": func(e yaml.Entry) { r.scans(e.Value, p) },
	})

	r.complete(p)
	return p, r.err
}

// complete checks for required keys and sets the default name.
func (r *reader) complete(p *Profile) {
	switch {
	case p.Keyspace == "":
		r.fail(Place{}, "keyspace is missing")
	case p.Replicas > 0 && p.KeyspaceCQL.Text != "":
		r.fail(p.KeyspaceCQL.At, "keyspace_definition and replicas cannot be combined")
	case p.Table == "":
		r.fail(Place{}, "table is missing")
	}
	if p.Name == "" {
		p.Name = p.Keyspace + "." + p.Table
	}
}

// name returns a query's name and checks that it is unique.
func (r *reader) name(e yaml.Entry) string {
	if r.names[strings.ToLower(e.Key)] {
		r.fail(keyOf(e), "duplicate query name %s", e.Key)
	}
	r.names[strings.ToLower(e.Key)] = true
	return e.Key
}

// each calls the handler in keys for each entry of the mapping n, and records an error for an unknown key. what names
// the mapping in errors. If ignoreCase is true, keys are case-insensitive.
func (r *reader) each(n yaml.Node, what string, ignoreCase bool, keys map[string]func(yaml.Entry)) {
	entries, err := n.Entries()
	if err != nil {
		r.fail(valueOf(n), "%s must be a mapping", what)
		return
	}
	for _, e := range entries {
		key := e.Key
		if ignoreCase {
			key = strings.ToLower(key)
		}
		f := keys[key]
		if f == nil {
			r.fail(keyOf(e), "%s has no key %q; valid keys: %s", what, e.Key, strings.Join(sortedKeys(keys), ", "))
			return
		}
		f(e)
	}
}

func (r *reader) text(into *string) func(yaml.Entry) {
	return func(e yaml.Entry) {
		s, ok := e.Value.Scalar()
		if !ok && !e.Value.IsNull() {
			r.fail(valueOf(e.Value), "%s must be a string", e.Key)
		}
		*into = strings.TrimSpace(s)
	}
}

func (r *reader) statement(into *Statement) func(yaml.Entry) {
	return func(e yaml.Entry) {
		r.text(&into.Text)(e)
		into.At = keyOf(e)
	}
}

// parsed returns a handler for reader.each that converts the entry's value with parse and stores it in *into. An empty
// value is skipped.
func parsed[T any](r *reader, into *T, parse func(string) (T, error)) func(yaml.Entry) {
	return func(e yaml.Entry) {
		s, ok := e.Value.Scalar()
		isBlank := ok && strings.TrimSpace(s) == ""
		if e.Value.IsNull() || isBlank {
			return
		}
		v, err := parse(strings.TrimSpace(s))
		if !ok || err != nil {
			r.fail(valueOf(e.Value), "%s: %v", e.Key, err)
			return
		}
		*into = v
	}
}

func pointer[T any](parse func(string) (T, error)) func(string) (*T, error) {
	return func(s string) (*T, error) {
		v, err := parse(s)
		return &v, err
	}
}

func (r *reader) column(n yaml.Node, p *Profile) {
	var name string
	var s gen.Shape
	r.each(n, "a columnspec entry", true /* ignoreCase */, map[string]func(yaml.Entry){
		"name":       r.text(&name),
		"size":       parsed(r, &s.Size, gen.ParseSpec),
		"population": parsed(r, &s.Population, gen.ParseSpec),
		"cluster":    parsed(r, &s.Cluster, gen.ParseSpec),
		"text": parsed(r, &s.Words, func(v string) (bool, error) {
			if v != "words" && v != "characters" {
				return false, fmt.Errorf("%q: must be words or characters", v)
			}
			return v == "words", nil
		}),
	})
	if name == "" {
		r.fail(valueOf(n), "a columnspec entry has no name")
	}
	s.Where = valueOf(n).In(r.file)
	p.Columns[strings.ToLower(bare(name))] = s
}

func (r *reader) insert(n yaml.Node, i *Insert) {
	if n.IsNull() {
		return
	}
	r.each(n, "insert", true /* ignoreCase */, map[string]func(yaml.Entry){
		"partitions": parsed(r, &i.Partitions, gen.ParseSpec),
		"visits":     parsed(r, &i.Visits, gen.ParseSpec),
		"revisit":    parsed(r, &i.Revisit, gen.ParseSpec),
		"select":     parsed(r, &i.Select, gen.ParseRatio),
		"pervisit":   parsed(r, &i.Select, gen.ParseRatio), // the key's name in cassandra-stress 2.1.0
		// cassandra-stress 2.1.1 removed this key. It is accepted, so that older profiles load, and ignored.
		"perbatch":       func(yaml.Entry) {},
		"row-population": parsed(r, &i.Filled, gen.ParseRatio),
		"batchtype":      parsed(r, &i.Batch, pointer(ParseBatch)),
		"condition": func(e yaml.Entry) {
			r.text(&i.Condition)(e)
			i.Where = valueOf(e.Value).In(r.file)
		},
		"consistencylevel":       parsed(r, &i.Level, pointer(helenus.ParseConsistency)),
		"serialconsistencylevel": parsed(r, &i.Serial, pointer(helenus.ParseConsistency)),
	})
}

func (r *reader) queries(n yaml.Node, p *Profile) {
	if n.IsNull() {
		return
	}
	entries, err := n.Entries()
	if err != nil {
		r.fail(valueOf(n), "queries must map names to statements")
	}

	for _, e := range entries {
		q := Query{Name: r.name(e), Where: keyOf(e).In(r.file)}
		if text, ok := e.Value.Scalar(); ok { // In cassandra-stress 2.1.0, a query was just a CQL string.
			q.CQL = text
			p.Queries = append(p.Queries, q)
			continue
		}

		fields := ""
		r.each(e.Value, "query "+e.Key, true /* ignoreCase */, map[string]func(yaml.Entry){
			"cql":                    r.text(&q.CQL),
			"fields":                 r.text(&fields),
			"consistencylevel":       parsed(r, &q.Level, pointer(helenus.ParseConsistency)),
			"serialconsistencylevel": parsed(r, &q.Serial, pointer(helenus.ParseConsistency)),
		})

		switch strings.ToLower(fields) {
		case "", "multirow":
		case "samerow":
			q.SameRow = true
		default:
			r.fail(keyOf(e), "query %s: fields %q: must be samerow or multirow", e.Key, fields)
		}
		if q.CQL == "" {
			r.fail(keyOf(e), "query %s has no cql", e.Key)
		}

		p.Queries = append(p.Queries, q)
	}
}

func (r *reader) scans(n yaml.Node, p *Profile) {
	if n.IsNull() {
		return
	}
	entries, err := n.Entries()
	if err != nil {
		r.fail(valueOf(n), "token_range_queries must map names to columns")
	}
	for _, e := range entries {
		s := Scan{Name: r.name(e), Columns: "*", PageSize: pageSizeDefault}
		r.each(e.Value, "token range query "+e.Key, false /* ignoreCase */, map[string]func(yaml.Entry){
			"columns": r.text(&s.Columns),
			"page_size": parsed(r, &s.PageSize, func(text string) (int32, error) {
				n, err := strconv.ParseInt(text, 10, 32)
				if err != nil || n < 1 {
					return 0, fmt.Errorf("%q is not a positive number of rows", text)
				}
				return int32(n), nil
			}),
		})
		p.Scans = append(p.Scans, s)
	}
}
