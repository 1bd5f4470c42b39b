package refpage

import (
	"fmt"
	"strings"
	"testing"
)

func TestExpand(t *testing.T) {
	names := []string{"a_warn", "a_fail", "b"}
	table := Table{Header: []string{"name", "text"}, Row: func(e Entry) []string {
		return []string{strings.Join(e.Names, ", "), e.Text}
	}}

	got, err := Expand("# Title\n\n= a_*\nTwo\nlines.\n= b\nOne.\n\nProse.\n", "x", names, table)
	const want = "# Title\n\n<!-- Generated from x -->\n\n| name | text |\n|---|---|\n" +
		"| a_warn, a_fail | Two lines. |\n| b | One. |\n\nProse.\n"
	if got != want || err != nil {
		t.Errorf("Expand = %q, %v; want %q", got, err, want)
	}

	for entries, want := range map[string]string{
		"= a_*\nText.":                 "b has 0 entries",
		"= a_* b\nText.\n= b\nAgain.":  "b has 2 entries",
		"= a_* b\nText.\n= c\nIs gone": "c has an entry, but does not exist",
		"= a_* b":                      "has no text",
	} {
		if _, err := Expand("# Title\n\n"+entries, "x", names, table); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: error %v, want %q", entries, err, want)
		}
	}
}
