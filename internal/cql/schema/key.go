package schema

import (
	"bytes"
	"fmt"

	"helenus/internal/cql/types"
)

// FormatKey formats a partition key as Cassandra's tools do. ParseKey is its inverse, except for some keys that
// nest a tuple or user type in another type, or combine it with other columns.
func (t *Table) FormatKey(key []byte) string {
	var texts [][]byte
	for i, part := range types.SplitKey(nil, key, len(t.PartitionKey)) {
		text := t.PartitionKey[i].Type.AppendPlain(nil, part)
		if len(t.PartitionKey) > 1 {
			text = bytes.ReplaceAll(text, []byte(":"), []byte(`\:`))
		}
		texts = append(texts, text)
	}
	return string(bytes.Join(texts, []byte(":")))
}

// ParseKey parses a partition key in nodetool's format: components are separated by colons, and a backslash escapes a
// colon.
func (t *Table) ParseKey(text string) ([]byte, error) {
	parts := []string{text}
	if len(t.PartitionKey) > 1 {
		parts = splitKey(text)
	}
	if len(parts) != len(t.PartitionKey) {
		return nil, fmt.Errorf("the partition key of %s needs %d colon-separated components, got %q", t.QualifiedName(),
			len(t.PartitionKey), text)
	}
	var out [][]byte
	for i, p := range parts {
		of := t.PartitionKey[i].Type
		if of.IsCollection() || of.Kind == types.Vector {
			of = types.Native(types.Blob)
		}
		if of.Kind == types.UDT {
			of = types.TupleOf(of.Elems...) // it has the same encoding
		}
		v, err := of.ParseBare(p)
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", t.PartitionKey[i].Name, err)
		}
		out = append(out, v)
	}
	return types.AppendKey(nil, out), nil
}

func splitKey(text string) []string {
	parts := []string{""}
	for i := 0; i < len(text); i++ {
		last := &parts[len(parts)-1]
		switch {
		case text[i] == '\\' && i+1 < len(text) && text[i+1] == ':':
			i++
			*last += ":"
		case text[i] == ':':
			parts = append(parts, "")
		default:
			*last += text[i : i+1]
		}
	}
	return parts
}
