package doctor

import (
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/refpage"
	"helenus/internal/test/testenv"
)

// TestRulesReference checks that rules.txt describes every rule, and that its page is current. -rewrite updates it.
func TestRulesReference(t *testing.T) {
	const page = "../../" + guide
	source, err := os.ReadFile("rules.txt")
	if err != nil {
		t.Fatal(err)
	}

	const generatedBy = "internal/doctor/rules.txt by: go test ./internal/doctor -run TestRulesReference -rewrite"
	want, err := refpage.Expand(string(source), generatedBy, Rules(),
		refpage.Table{Header: []string{"rule", "warning", "critical"}, Row: ruleRow})
	if err != nil {
		t.Fatalf("rules.txt:\n%v", err)
	}

	if testenv.Rewrite() {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(page); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v); run go test ./internal/doctor -run TestRulesReference -rewrite", page, err)
	}
}

// ruleRow formats an entry whose text is "warning: CONDITION critical: CONDITION", of which either part may be absent.
func ruleRow(e refpage.Entry) []string {
	r := rules()[slices.Index(Rules(), e.Names[0])]
	name := "`" + r.name + "`"
	if r.production {
		name += ` \*`
	}
	if r.cassandra {
		name += " †"
	}

	warning, critical, _ := strings.Cut(e.Text, "critical: ")
	return []string{name, strings.TrimSpace(strings.TrimPrefix(warning, "warning: ")), critical}
}
