// Package yaml parses and prints YAML, with line numbers in errors.
//
// A document is a tree of Nodes, and a mapping is a list of Entries. Aliases and merge keys are resolved. This is the
// only package that imports the YAML library.
package yaml

import (
	"errors"
	"fmt"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// Node is one value of a document. The zero Node is null. Nodes are immutable, and an alias shares its anchor's slices.
type Node struct {
	kind         kind
	text         string  // of a scalar
	items        []Node  // of a sequence
	entries      []Entry // of a mapping
	line, column int
}

type kind uint8

const (
	null kind = iota
	scalar
	sequence
	mapping
	tagged // no reader accepts a value with a tag
)

// Entry is one key of a mapping.
type Entry struct {
	Key          string
	Line, Column int
	Value        Node

	isPath bool // the dots in Key separate the keys of nested mappings
}

// Error is a problem in a document, with its position. Line is 0 if it concerns the whole document.
type Error struct {
	Line int
	Text string
	// Column is 1-based, or 0 if unknown.
	Column int
}

func (e *Error) Error() string {
	if e.Line == 0 {
		return e.Text
	}
	return fmt.Sprintf("line %d: %s", e.Line, e.Text)
}

// Parse reads a document in UTF-8, as package textfile returns it; an empty one is null. A repeated key is an
// error.
func Parse(data []byte) (Node, error) { return new(builder).parse(data) }

// ParseConfig is like Parse, but reads a document as Cassandra reads cassandra.yaml. The last value of a repeated key
// wins, and gets a warning. A top-level key such as a.b sets the key b in the mapping a.
func ParseConfig(data []byte) (root Node, warnings []*Error, err error) {
	b := &builder{isConfig: true}
	root, err = b.parse(data)
	return root, b.warnings, err
}

func (b *builder) parse(data []byte) (Node, error) {
	tokens, err := tokenize(data)
	if err != nil {
		return Node{}, err
	}
	file, err := parser.Parse(tokens, 0, parser.AllowDuplicateMapKey())
	if err != nil {
		return Node{}, plain(err)
	}
	for _, doc := range file.Docs {
		if doc.Body == nil || doc.Body.Type() == ast.CommentType || doc.Body.Type() == ast.DirectiveType {
			continue
		}
		if b.root != nil {
			return Node{}, errorAt(doc.Body, "file contains more than one YAML document")
		}
		b.root = doc.Body
	}
	b.anchors = map[string]anchor{}
	return b.build(b.root)
}

// Marshal renders a value.
func Marshal(v any) ([]byte, error) { return yaml.MarshalWithOptions(v, yaml.UseJSONMarshaler()) }

// Line returns the line on which the value starts. For a value in a mapping, it is the line of the key.
func (n Node) Line() int { return n.line }

// Column returns the column at which the value starts, or the column of its key if the value is on a later line.
func (n Node) Column() int { return n.column }

// IsNull reports whether the value is null or absent.
func (n Node) IsNull() bool { return n.kind == null }

// IsMapping reports whether the value is a mapping.
func (n Node) IsMapping() bool { return n.kind == mapping }

// IsSequence reports whether the value is a list.
func (n Node) IsSequence() bool { return n.kind == sequence }

// Scalar returns the text of a single value as it was written, without quotes.
func (n Node) Scalar() (string, bool) { return n.text, n.kind == null || n.kind == scalar }

// Items returns the values of a list; a single value counts as a list of one. The caller must not modify them.
func (n Node) Items() []Node {
	if n.kind == null || n.kind == sequence {
		return n.items
	}
	return []Node{n}
}

// Entries returns the keys of a mapping in the order of the file, followed by the keys that it merges. The caller must
// not modify them.
func (n Node) Entries() ([]Entry, error) {
	if n.kind != null && n.kind != mapping {
		return nil, &Error{n.line, "expected a mapping of keys to values", n.column}
	}
	return n.entries, nil
}

func errorAt(n ast.Node, text string) *Error {
	line, column := place(n)
	return &Error{line, text, column}
}

// place returns the line and column at which a node starts. A mapping starts at its first key, although the library
// gives the position of the colon after that key.
func place(n ast.Node) (line, column int) {
	switch m := n.(type) {
	case nil:
		return 0, 0
	case *ast.MappingValueNode:
		return place(m.Key)
	case *ast.MappingNode:
		if !m.IsFlowStyle && len(m.Values) > 0 {
			return place(m.Values[0])
		}
	}
	if t := n.GetToken(); t != nil && t.Position != nil {
		return t.Position.Line, t.Position.Column
	}
	return 0, 0
}

// plain reduces the library's multi-line error, which quotes the source, to a position and a one-line message.
func plain(err error) error {
	if err == nil {
		return nil
	}
	var y yaml.Error
	if errors.As(err, &y) {
		message, _, _ := strings.Cut(y.GetMessage(), `: "`) // it then quotes the input, which may be a password
		e := &Error{Text: message}
		if t := y.GetToken(); t != nil && t.Position != nil {
			e.Line, e.Column = t.Position.Line, t.Position.Column
		}
		return e
	}
	text, _, _ := strings.Cut(err.Error(), "\n")
	return &Error{Text: text}
}
