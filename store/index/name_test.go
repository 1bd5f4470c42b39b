package index

import (
	"strings"
	"testing"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// TestNameIsOneFileName covers the names in a forged backup.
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

// TestNameChangesWithUnicode: an index gets another directory, and so is rebuilt, only if its terms depend on a Unicode
// table that has changed.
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
		dependsOn            string
	}{
		{"sai", "case_sensitive", "true", ""},
		{"sai", "ascii", "true", ""},
		{"sai", "case_sensitive", "false", "case"},
		{"sai", "normalize", "true", "form"},
		{schema.SASIClass, "mode", "PREFIX", ""},
		{schema.SASIClass, "analyzed", "true", "form words"},
	} {
		x := &schema.Index{Name: "i", Column: "v", Custom: true, Using: test.using,
			Options: map[string]string{test.option: test.value}}
		before := newIndex(of, x, fold.Unicode{Case: old, Form: old, Words: old}).Name
		for table, unicode := range later {
			changes := newIndex(of, x, unicode).Name != before
			if changes != strings.Contains(test.dependsOn, table) {
				t.Errorf("%v: rebuilt after a change of the %s table: %t", x.Options, table, changes)
			}
		}
	}
}
