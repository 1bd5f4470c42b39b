package config

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/refpage"
)

// TestSettingsReference checks that settings.txt and guardrails.txt describe every setting that works, and that their
// pages are current. -rewrite updates the pages.
func TestSettingsReference(t *testing.T) {
	var c Config
	guardrailNames := settingNames(slices.Concat(guardrails(&c.Guardrails), features(&c.Features)))
	guardrailNames = slices.DeleteFunc(guardrailNames, func(name string) bool { return name == "default_compaction" })
	guardrailNames = append(guardrailNames, "read_thresholds_enabled", "coordinator_read_size_warn_threshold",
		"coordinator_read_size_fail_threshold")

	// The page of Cassandra's settings lists those that accept only the value that turns their feature off.
	elsewhere := slices.Concat(guardrailNames, settingNames(refusals()), settingNames(unimplemented()))
	others := slices.DeleteFunc(settingNames(settings(&c)), func(name string) bool {
		return slices.Contains(elsewhere, name)
	})

	checkReference(t, "settings.txt", "../../docs/operations/configuration.md", others)
	checkReference(t, "guardrails.txt", "../../docs/operations/guardrails.md", guardrailNames)
}

func settingNames(all []*setting) (names []string) {
	for _, s := range all {
		names = append(names, s.name)
	}
	return names
}

func checkReference(t *testing.T, source, page string, names []string) {
	t.Helper()
	text, err := os.ReadFile(source)
	if err != nil {
		t.Fatal(err)
	}

	supported := newNames(&Config{}).supported
	row := func(e refpage.Entry) []string {
		var defaults []string
		for _, name := range e.Names {
			defaults = append(defaults, cmp.Or(supported[name].fallback, "none"))
		}
		if len(slices.Compact(slices.Clone(defaults))) == 1 {
			defaults = defaults[:1]
		}
		return []string{"`" + strings.Join(e.Names, "`, `") + "`", strings.Join(defaults, ", "), e.Text}
	}
	want, err := refpage.Expand(string(text), "agent/config/"+source+" by: go test ./agent/config -rewrite", names,
		refpage.Table{Header: []string{"key", "default", "description"}, Row: row})
	if err != nil {
		t.Fatalf("%s:\n%v", source, err)
	}

	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(page); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v); run go test ./agent/config -rewrite", page, err)
	}
}
