package yaml

import (
	"fmt"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
)

// Edit sets the value at a path of mapping keys, which are compared without regard to case. A nil Value deletes the
// key.
type Edit struct {
	Path  []string
	Value any
}

// Apply edits a document whose root is a mapping. It keeps comments and the order of keys, but not the layout. It
// returns nil, an empty document, if no key remains.
func Apply(data []byte, edits []Edit) ([]byte, error) {
	if err := CheckLimits(data); err != nil {
		return nil, err
	}

	var root yaml.MapSlice
	comments := yaml.CommentMap{}
	if err := yaml.UnmarshalWithOptions(data, &root, yaml.UseOrderedMap(), yaml.CommentToMap(comments)); err != nil {
		return nil, plain(err)
	}
	for _, e := range edits {
		root = set(root, e.Path, e.Value)
	}
	if len(root) == 0 {
		return nil, nil
	}
	return yaml.MarshalWithOptions(root, yaml.WithComment(comments))
}

// set also deletes the mappings that a deletion leaves empty.
func set(m yaml.MapSlice, path []string, value any) yaml.MapSlice {
	i := slices.IndexFunc(m, func(e yaml.MapItem) bool { return strings.EqualFold(fmt.Sprint(e.Key), path[0]) })
	if i < 0 {
		m, i = append(m, yaml.MapItem{Key: path[0]}), len(m)
	}
	if len(path) > 1 {
		inner, _ := m[i].Value.(yaml.MapSlice)
		inner = set(inner, path[1:], value)
		value = nil
		if len(inner) > 0 {
			value = inner
		}
	}
	m[i].Value = value
	if value == nil {
		return slices.Delete(m, i, i+1)
	}
	return m
}
