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
