package meta

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

// TestSchemaStaysDecodable: statements that are harmless alone must not build a State that no node can load.
func TestSchemaStaysDecodable(t *testing.T) {
	text := types.Native(types.Text)
	named := func(prefix string, i int) *types.Type {
		if i < 0 {
			return text
		}
		return &types.Type{Kind: types.UDT, Name: fmt.Sprint(prefix, i), Frozen: true}
	}
	// chain creates types that each have the previous one in all their fields.
	chain := func(prefix string, length int, fields ...string) (out []Change) {
		for i := range length {
			c := ddl.CreateType{Keyspace: "ks", Name: fmt.Sprint(prefix, i)}
			for _, name := range fields {
				c.Fields = append(c.Fields, ddl.ColumnDef{Name: name, Type: named(prefix, i-1)})
			}
			out = append(out, c)
		}
		return out
	}
	for _, test := range []struct {
		name, want string
		changes    []Change // the last one is refused
	}{
		{"deep", "nest deeper", chain("a", typeDepthMax, "f")},
		{"exponential", "nested fields", chain("a", 14, "f", "g")},
		{"deepened by ALTER", "nest deeper", append(append(chain("a", 40, "f"), chain("b", 40, "f")...),
			ddl.AddField{Keyspace: "ks", Type: "a0", Field: ddl.ColumnDef{Name: "g", Type: named("b", 39)}})},
		{"value of a dense table", "COMPACT STORAGE", []Change{
			ddl.CreateTable{Keyspace: "ks", Name: "dense", ID: [16]byte{78}, Compact: true, KeyClauses: 1,
				PartitionKey: []string{"k"}, Clustering: []string{"c"},
				Columns: []ddl.ColumnDef{{Name: "k", Type: text}, {Name: "c", Type: text}, {Name: "v", Type: text}}},
			ddl.DropColumns{Keyspace: "ks", Table: "dense", Names: []string{"v"}, Micros: 5}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, last := goldenState(t), len(test.changes)-1
			for _, c := range test.changes[:last] {
				s = must(t, s, c)
			}
			if _, err := DecodeState(EncodeState(nil, s), s.LocalKeyspaces()); err != nil {
				t.Error(err)
			}
			if _, err := Apply(s, test.changes[last]); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q", err, test.want)
			}
		})
	}
}

// TestExpandedSizes: an oversized definition is refused as a proposal, but is applied if it is in the log.
func TestExpandedSizes(t *testing.T) {
	text := types.Native(types.Text)
	columns := func(typ string, n int) (out []ddl.ColumnDef) {
		for i := range n {
			out = append(out, ddl.ColumnDef{Name: fmt.Sprint("c", i),
				Type: &types.Type{Kind: types.UDT, Name: typ, Frozen: true}})
		}
		return out
	}
	table := func(id byte, n int) Change {
		return ddl.CreateTable{Keyspace: "ks", Name: fmt.Sprint("wide", n), ID: [16]byte{id}, KeyClauses: 1,
			PartitionKey: []string{"c0"}, Columns: append(columns("a", n)[1:], ddl.ColumnDef{Name: "c0", Type: text})}
	}
	long := func(s string) ddl.ColumnDef { return ddl.ColumnDef{Name: strings.Repeat(s, 30000), Type: text} }
	s := must(t, goldenState(t), ddl.CreateType{Keyspace: "ks", Name: "a", Fields: []ddl.ColumnDef{long("a")}})
	s = must(t, s, table(78, 30))
	for _, c := range []Change{
		ddl.CreateType{Keyspace: "ks", Name: "b", Fields: columns("a", 40)},
		table(79, 40),
		ddl.AddField{Keyspace: "ks", Type: "a", Field: long("b")},
	} {
		if err := CheckProposal(s, c); err == nil || !strings.Contains(err.Error(), "would exceed 2 MiB") {
			t.Errorf("%T: %v", c, err)
		}
		must(t, s, c)
	}
}

func TestSignedReplicationFactor(t *testing.T) {
	alter := func(factor string) Change { return ddl.AlterKeyspace{Name: "ks", Properties: replication(factor)} }
	s := tenants(t)
	if CheckProposal(s, alter("+1")) == nil {
		t.Error("a signed factor was accepted")
	}
}

func TestCompressRatioIsFinite(t *testing.T) {
	for _, text := range []string{"Infinity", "+inf", "NaN", "-Infinity", "1e999"} {
		alter := ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{{Name: "compression",
			IsMap: true, Map: map[string]string{"class": "LZ4Compressor", "min_compress_ratio": text}}}}
		if _, err := Apply(goldenState(t), alter); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}
