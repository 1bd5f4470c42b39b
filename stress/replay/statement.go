package replay

import (
	"cmp"
	"strings"

	"helenus/internal/cql/client"
	"helenus/internal/cql/parse"
	"helenus/stress/fql"
)

// The reasons for which a readable request is not sent.
const (
	skipUnparsed       fql.Reason = "Helenus cannot parse the statement"
	skipType           fql.Reason = "not a SELECT, INSERT, UPDATE or DELETE"
	skipSystem         fql.Reason = "on a system keyspace"
	skipNoKeyspace     fql.Reason = "logged without a keyspace (see --keyspace)"
	skipMixedKeyspaces fql.Reason = "batch with several default keyspaces"
	skipWrite          fql.Reason = "write"
	skipLaterPage      fql.Reason = "later page without its first page"
)

// statement is what the text of a statement and its default keyspace determine.
type statement struct {
	text   string
	number int // in the statementCache, from 1; 0 if it is not there
	// keyspace is the default keyspace, or empty if the text names the keyspace of every table.
	keyspace   string
	skip       fql.Reason // if set, the statement is never sent, and the fields below may be unset
	verb       string
	table      parse.QualifiedName // the first table, with its keyspace
	normalized string
	markers    int
	read       *parse.Select // nil for a write
	optional   []int         // the markers that may be left unset
	// prepared is nil if the statement is sent as text. It does not change while requests are sent.
	prepared *client.Prepared
}

func analyze(text, keyspace string) *statement {
	s := &statement{text: text}
	tree, err := parse.ParsePrivately(text)
	if err != nil {
		s.skip = skipUnparsed
		return s
	}
	s.markers = len(tree.Markers())
	s.visit(tree, keyspace)
	if s.skip == "" {
		s.normalized = string(parse.AppendNormalized(nil, text))
	}
	return s
}

// visit lists the types that may be sent, so that a type that the parser learns later is skipped.
func (s *statement) visit(tree parse.Statement, keyspace string) {
	switch t := tree.(type) {
	case *parse.Select:
		s.read = t
		s.use("select", t.From, keyspace)
		s.allowUnset(t.Limit, t.PerPartitionLimit)
	case *parse.Insert:
		s.use("insert", t.Into, keyspace)
		s.allowUnset(t.Values...)
		s.allowUnset(t.Using.TTL, t.Using.Timestamp)
	case *parse.Update:
		s.use("update", t.Table, keyspace)
		for _, a := range t.Assignments {
			s.allowUnset(a.Value)
		}
		s.allowUnset(t.Using.TTL, t.Using.Timestamp)
	case *parse.Delete:
		s.use("delete", t.From, keyspace)
		s.allowUnset(t.Using.Timestamp)
	case *parse.Batch:
		s.verb = "batch"
		s.allowUnset(t.Using.Timestamp)
		for _, inner := range t.Statements {
			s.visit(inner, keyspace)
		}
	default:
		s.skip = skipType
	}
}

func (s *statement) use(verb string, table parse.QualifiedName, keyspace string) {
	if table.Keyspace == "" {
		table.Keyspace = keyspace
		s.keyspace = keyspace
	}
	s.verb = cmp.Or(s.verb, verb)
	s.table = cmp.Or(s.table, table)

	switch {
	case table.Keyspace == "":
		s.skip = skipNoKeyspace
	case table.Keyspace == "system" || strings.HasPrefix(table.Keyspace, "system_"):
		s.skip = skipSystem // a write to system_auth would change roles, and a read could show a password hash
	}
}

func (s *statement) allowUnset(terms ...parse.Expr) {
	for _, term := range terms {
		if marker, ok := term.(*parse.BindMarker); ok {
			s.optional = append(s.optional, marker.Index)
		}
	}
}

// The limits of a statementCache.
const (
	cachedMax      = 5000
	cachedBytesMax = 4 << 20
)

// statementCache has the first statements with bind markers, which a load prepares.
type statementCache struct {
	byText map[[2]string]*statement
	all    []*statement
	bytes  int
}

func newStatementCache() *statementCache {
	return &statementCache{byText: map[[2]string]*statement{}}
}

func (c *statementCache) get(text, keyspace string) *statement {
	key := [2]string{text, keyspace}
	if s := c.byText[key]; s != nil {
		return s
	}
	s := analyze(text, keyspace)
	hasSpace := len(c.all) < cachedMax && c.bytes+len(text) <= cachedBytesMax
	if hasSpace && s.markers > 0 {
		c.byText[key] = s
		c.all = append(c.all, s)
		s.number = len(c.all)
		c.bytes += len(text)
	}
	return s
}
