package index

import (
	"fmt"
	"hash/fnv"
	"strings"
	"testing"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// TestNameIsOneFileName covers the names that release 0.3.0 accepted, and those in a forged backup.
func TestNameIsOneFileName(t *testing.T) {
	of := &schema.Table{PartitionKey: []*schema.Column{{Name: "k", Type: types.Native(types.Int)}},
		Regulars: []*schema.Column{{ID: 1, Name: "v", Kind: schema.Regular, Type: types.Native(types.Int)}}}
	of = of.Finish()
	seen := map[string]bool{}
	for _, name := range []string{"v_idx", "../../x", "a/b", ".hidden", "x\x00", "x\n", strings.Repeat("n", 300)} {
		got := New(of, &schema.Index{Name: name, Column: "v"}).Name
		if strings.ContainsAny(got, "./\x00\n") || len(got) > 255 || seen[got] {
			t.Errorf("index %q has the directory %q", name, got)
		}
		seen[got] = true
		if name == "v_idx" && !strings.HasPrefix(got, "v_idx-") {
			t.Errorf("the directory of an ordinary index has changed to %q", got)
		}
	}
}

// TestNameChangesWithUserTypes: only an index whose terms hold a user-defined type has another directory than in
// release 0.4.0, and gets a new one with each added field.
func TestNameChangesWithUserTypes(t *testing.T) {
	number := types.Native(types.Int)
	userType := func(name string, fields ...*types.Type) *types.Type {
		return &types.Type{Kind: types.UDT, Name: name, Frozen: true, Elems: fields}
	}
	nameOf := func(typ *types.Type, part string) string {
		of := &schema.Table{PartitionKey: []*schema.Column{{Name: "k", Type: number}},
			Regulars: []*schema.Column{{ID: 1, Name: "v", Kind: schema.Regular, Type: typ}}}
		return New(of.Finish(), &schema.Index{Name: "i", Column: "v", Part: part}).Name
	}
	asValue := func(u *types.Type) *types.Type { return types.MapOf(number, u, false) }
	for _, test := range []struct {
		column  func(u *types.Type) *types.Type
		part    string
		changes bool
	}{
		{func(*types.Type) *types.Type { return number }, "", false},
		{func(*types.Type) *types.Type { return types.TupleOf(number, number) }, "", false},
		{asValue, "keys", false},
		{asValue, "values", true},
		{asValue, "entries", true},
		{func(u *types.Type) *types.Type { return u }, "", true},
		{func(u *types.Type) *types.Type { return types.ListOf(u, true) }, "full", true},
		{func(u *types.Type) *types.Type { return userType("outer", types.TupleOf(u)) }, "", true},
	} {
		typ := test.column(userType("u", number))
		h := fnv.New64a()
		fmt.Fprintf(h, "2 %x 1 %s %s", schema.TableID{}, typ, test.part)
		released := fmt.Sprintf("i-%016x", h.Sum64())
		name := nameOf(typ, test.part)
		altered := nameOf(test.column(userType("u", number, number)), test.part)
		if (name != released) != test.changes || (altered != name) != test.changes {
			t.Errorf("%s %s: %s in 0.4.0, %s now, %s with another field", typ, test.part, released, name, altered)
		}
	}
}

// TestNameChangesWithUnicode: an index gets another directory, and so is rebuilt, only if its terms depend on a Unicode
// table that has changed. With Unicode 15 it has the directory of release 0.4.1.
func TestNameChangesWithUnicode(t *testing.T) {
	of := &schema.Table{PartitionKey: []*schema.Column{{Name: "k", Type: types.Native(types.Int)}},
		Regulars: []*schema.Column{{ID: 1, Name: "v", Kind: schema.Regular, Type: types.Native(types.Text)}}}
	of = of.Finish()
	const old, next = "15.0.0", "17.0.0"
	later := map[string]fold.Unicode{
		"case":  {Case: next, Form: old, Words: old},
		"form":  {Case: old, Form: next, Words: old},
		"words": {Case: old, Form: old, Words: next},
	}
	for _, test := range []struct {
		using, option, value string
		released             string // what release 0.4.1 hashes after the column
		dependsOn            string
	}{
		{"sai", "case_sensitive", "true", "", ""},
		{"sai", "ascii", "true", " folded by 100", ""},
		{"sai", "case_sensitive", "false", " folded by 1", "case"},
		{"sai", "normalize", "true", " folded by 10", "form"},
		{schema.SASIClass, "mode", "PREFIX", " like PREFIX {Rules:0 Split:0 Delimiter:0}", ""},
		{schema.SASIClass, "analyzed", "true", " like PREFIX {Rules:2 Split:2 Delimiter:0}", "form words"},
	} {
		x := &schema.Index{Name: "i", Column: "v", Custom: true, Using: test.using,
			Options: map[string]string{test.option: test.value}}
		h := fnv.New64a()
		fmt.Fprintf(h, "2 %x 1 text %s", schema.TableID{}, test.released)
		released := fmt.Sprintf("i-%016x", h.Sum64())
		if got := newIndex(of, x, fold.Unicode{Case: old, Form: old, Words: old}).Name; got != released {
			t.Errorf("%v: the directory is %s, but %s in release 0.4.1", x.Options, got, released)
		}
		for table, unicode := range later {
			changes := newIndex(of, x, unicode).Name != released
			if changes != strings.Contains(test.dependsOn, table) {
				t.Errorf("%v: rebuilt after a change of the %s table: %t", x.Options, table, changes)
			}
		}
	}
}
