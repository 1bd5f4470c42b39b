package yaml

import (
	"bytes"
	"fmt"

	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/token"

	"helenus/internal/textfile"
)

// Limits on a document, all far above any real file. The library stores the whole path of every value, and copies a
// mapping once for each of its keys. Without the limits, 60 KB of nested brackets would take more than 1 GiB.
const (
	documentBytesMax = textfile.SettingsBytesMax
	// indicatorsMax limits the characters that can start or end a token, and thus the number of tokens.
	indicatorsMax = 50_000
	depthMax      = 64
	keysMax       = 5_000 // of one mapping
	pathBytesMax  = 1024  // of all keys that lead to a value
)

const indicators = "-?:,[]{}#&*!|>'\"%"

// CheckLimits returns an error if a document is too large or too deeply nested to be parsed cheaply.
func CheckLimits(data []byte) error {
	_, err := tokenize(data)
	return err
}

// tokenize returns the tokens of a document that is within the limits.
func tokenize(data []byte) (token.Tokens, error) {
	if len(data) > documentBytesMax {
		text := fmt.Sprintf("document is %d bytes, exceeding the limit of %d", len(data), documentBytesMax)
		return nil, &Error{Text: text}
	}
	count := 0
	for _, c := range []byte(indicators) {
		count += bytes.Count(data, []byte{c})
	}
	if count > indicatorsMax {
		text := fmt.Sprintf("document has %d punctuation marks, exceeding the limit of %d", count, indicatorsMax)
		return nil, &Error{Text: text}
	}

	tokens := lexer.Tokenize(string(data))
	var n nesting
	for _, t := range tokens {
		n.add(t)
		if err := n.check(); err != nil {
			return nil, &Error{Line: t.Position.Line, Column: t.Position.Column, Text: err.Error()}
		}
	}
	return tokens, nil
}

// nesting follows the lists and mappings that are open at a token.
type nesting struct {
	levels []level
	// first is the first token of what a colon would make a key, and keyBytes is the size of that key.
	first    *token.Token
	keyBytes int
}

type level struct {
	column    int // at which the entries start; 0 for a bracket, which no indentation ends
	keys      int
	pathBytes int // of the keys that lead to the current value of this level
}

func (n *nesting) add(t *token.Token) {
	switch t.Type {
	case token.SequenceStartType, token.MappingStartType:
		n.levels = append(n.levels, level{pathBytes: n.pathBytes(len(n.levels))})
	case token.SequenceEndType, token.MappingEndType:
		n.unindent(0)
		n.levels = n.levels[:max(len(n.levels)-1, 0)]
	case token.SequenceEntryType, token.MappingKeyType:
		n.indent(t.Position.Column)
	case token.MappingValueType:
		n.addKey(t)
	case token.CollectEntryType:
		n.unindent(0)
	case token.CommentType:
		return
	default:
		if n.first == nil || n.first.Position.Line != t.Position.Line {
			n.first, n.keyBytes = t, 0
		}
		n.keyBytes += len(t.Value)
		return
	}
	n.first, n.keyBytes = nil, 0
}

func (n *nesting) addKey(colon *token.Token) {
	column := colon.Position.Column
	if n.first != nil {
		column = min(column, n.first.Position.Column)
	}
	n.indent(column)

	last := len(n.levels) - 1
	n.levels[last].keys++
	n.levels[last].pathBytes = n.pathBytes(last) + n.keyBytes
}

// indent makes the innermost level the one of an entry that starts at a column.
func (n *nesting) indent(column int) {
	column = max(column, 1)
	n.unindent(column)
	if len(n.levels) == 0 || n.levels[len(n.levels)-1].column < column {
		n.levels = append(n.levels, level{column: column, pathBytes: n.pathBytes(len(n.levels))})
	}
}

// unindent closes the levels that start to the right of a column, up to the innermost bracket.
func (n *nesting) unindent(column int) {
	for len(n.levels) > 0 && n.levels[len(n.levels)-1].column > column {
		n.levels = n.levels[:len(n.levels)-1]
	}
}

// pathBytes returns the size of the current keys of the outermost depth levels.
func (n *nesting) pathBytes(depth int) int {
	if depth == 0 {
		return 0
	}
	return n.levels[depth-1].pathBytes
}

func (n *nesting) check() error {
	switch depth := len(n.levels); {
	case depth > depthMax:
		return fmt.Errorf("values are nested more than %d deep", depthMax)
	case depth > 0 && n.levels[depth-1].keys > keysMax:
		return fmt.Errorf("a mapping has more than %d keys", keysMax)
	case n.pathBytes(depth) > pathBytesMax:
		return fmt.Errorf("a key and the keys above it have more than %d bytes", pathBytesMax)
	}
	return nil
}
