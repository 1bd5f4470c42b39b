package schema

import (
	"strings"
	"testing"

	"helenus/internal/cql/types"
)

func TestParseKey(t *testing.T) {
	text, num := &Column{Name: "a", Type: types.Native(types.Text)},
		&Column{Name: "b", Type: types.Native(types.Int)}
	blob := &Column{Name: "c", Type: types.Native(types.Blob)}
	pair := &Column{Name: "d", Type: &types.Type{Kind: types.UDT, Frozen: true, Name: "pair",
		FieldNames: []string{"a", "b"}, Elems: []*types.Type{num.Type, text.Type}}}
	for _, tt := range []struct {
		columns []*Column
		key     string
		want    string
	}{
		{[]*Column{text}, "a:b", "a:b"},
		{[]*Column{blob}, "0xff00", "\xff\x00"},
		{[]*Column{pair}, "1:x", "\x00\x00\x00\x04\x00\x00\x00\x01\x00\x00\x00\x01x"},
		{[]*Column{blob}, "ff00", "\xff\x00"},
		{[]*Column{text, num}, `x\:y\:5:7`, "\x00\x05x:y:5\x00\x00\x04\x00\x00\x00\x07\x00"},
		{[]*Column{text, num}, `x\y:7`, "\x00\x03x\\y\x00\x00\x04\x00\x00\x00\x07\x00"},
	} {
		table := &Table{Keyspace: "ks", Name: "t", PartitionKey: tt.columns}
		got, err := table.ParseKey(tt.key)
		if err != nil || string(got) != tt.want {
			t.Errorf("%s: %q, %v; want %q", tt.key, got, err, tt.want)
		}
		if text := table.FormatKey(got); text != strings.TrimPrefix(tt.key, "0x") {
			t.Errorf("%s is formatted as %s", tt.key, text)
		}
	}
}
