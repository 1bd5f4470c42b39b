// Package yaml parses and prints YAML, with line numbers in errors.
//
// A document is a tree of Nodes, and a mapping is a list of Entries. Duplicate keys are errors. This is the only
// package that imports the YAML library.
package yaml

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
)

// documentBytesMax limits the input size. It is far above any real configuration file.
const documentBytesMax = 4 << 20

// Node is one value of a document. The zero Node is null.
type Node struct {
	node         ast.Node
	line, column int
}

// Entry is one key of a mapping.
type Entry struct {
	Key          string
	Line, Column int
	Value        Node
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

// Parse reads a document; an empty one is null.
func Parse(data []byte) (Node, error) {
	if len(data) > documentBytesMax {
		return Node{}, &Error{Text: fmt.Sprintf("document is %d bytes, exceeding the limit of %d", len(data),
			documentBytesMax)}
	}
	file, err := parser.ParseBytes(utf8Of(data), 0)
	if err != nil {
		return Node{}, plain(err)
	}
	var root Node
	for _, doc := range file.Docs {
		if doc.Body == nil || doc.Body.Type() == ast.CommentType {
			continue
		}
		if root.node != nil {
			return Node{}, errorAt(doc.Body, "file contains more than one YAML document")
		}
		root = node(doc.Body)
	}
	return root, nil
}

// utf8Of converts data to UTF-8 without a byte order mark. This is needed for files from Windows, where editors add a
// byte order mark and PowerShell writes UTF-16.
func utf8Of(data []byte) []byte {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(data, []byte{0xef, 0xbb, 0xbf}):
		return data[3:]
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	default:
		return data
	}
	var units []uint16
	for data = data[2:]; len(data) > 1; data = data[2:] {
		units = append(units, order.Uint16(data))
	}
	return []byte(string(utf16.Decode(units)))
}

// Marshal renders a value.
func Marshal(v any) ([]byte, error) { return yaml.MarshalWithOptions(v, yaml.UseJSONMarshaler()) }

// Line returns the line on which the value starts. For a value in a mapping, it is the line of the key.
func (n Node) Line() int { return n.line }

// Column returns the column at which the value starts, or that of its key if the value is on a later line.
func (n Node) Column() int { return n.column }

// IsNull reports whether the value is null or absent.
func (n Node) IsNull() bool { return n.node == nil || n.node.Type() == ast.NullType }

// IsMapping reports whether the value is a mapping.
func (n Node) IsMapping() bool {
	return n.node != nil && (n.node.Type() == ast.MappingType || n.node.Type() == ast.MappingValueType)
}

// IsSequence reports whether the value is a list.
func (n Node) IsSequence() bool { return n.node != nil && n.node.Type() == ast.SequenceType }

// Scalar returns the text of a single value as it was written, without quotes.
func (n Node) Scalar() (string, bool) {
	if n.IsNull() {
		return "", true
	}
	switch s := n.node.(type) {
	case *ast.StringNode:
		return s.Value, true
	case *ast.LiteralNode:
		return s.Value.Value, true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		return n.node.GetToken().Value, true
	}
	return "", false
}

// Items returns the values of a list; a single value counts as a list of one.
func (n Node) Items() []Node {
	if n.IsNull() {
		return nil
	}
	seq, ok := n.node.(*ast.SequenceNode)
	if !ok {
		return []Node{n}
	}
	items := make([]Node, len(seq.Values))
	for i, v := range seq.Values {
		items[i] = node(v)
	}
	return items
}

// Entries returns the keys of a mapping in the order of the file.
func (n Node) Entries() ([]Entry, error) {
	if n.IsNull() {
		return nil, nil
	}
	if !n.IsMapping() {
		return nil, &Error{n.line, "expected a mapping of keys to values", n.column}
	}
	values := []*ast.MappingValueNode{}
	switch m := n.node.(type) {
	case *ast.MappingNode:
		values = m.Values
	case *ast.MappingValueNode:
		values = append(values, m)
	}
	entries := make([]Entry, 0, len(values))
	lines := map[string]int{}
	for _, v := range values {
		e := Entry{Key: v.Key.GetToken().Value}
		e.Line, e.Column = place(v.Key)
		e.Value = Node{v.Value, e.Line, e.Column}
		if l, c := place(v.Value); l == e.Line {
			e.Value.column = c
		}
		if first, double := lines[e.Key]; double {
			return nil, &Error{e.Line, fmt.Sprintf("duplicate key %s, first set on line %d", e.Key, first), e.Column}
		}
		lines[e.Key] = e.Line
		entries = append(entries, e)
	}
	return entries, nil
}

func node(n ast.Node) Node {
	line, column := place(n)
	return Node{n, line, column}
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
		e := &Error{Text: y.GetMessage()}
		if t := y.GetToken(); t != nil && t.Position != nil {
			e.Line, e.Column = t.Position.Line, t.Position.Column
		}
		return e
	}
	text, _, _ := strings.Cut(err.Error(), "\n")
	return &Error{Text: text}
}
