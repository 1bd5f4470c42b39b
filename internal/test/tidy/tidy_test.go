package tidy

import (
	"os"
	"path/filepath"
	"testing"

	"helenus/internal/test/testenv"
)

// With -rewrite the test updates docs/layers.txt. Review the diff before you commit it.
func TestSourceFollowsRules(t *testing.T) {
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	src, broken, err := Load(root)
	if err != nil {
		t.Fatal(err)
	}
	layers, err := os.ReadFile(filepath.Join(root, "docs", "layers.txt"))
	if err != nil {
		t.Fatal(err)
	}
	if testenv.Rewrite() {
		layers = []byte(Rewrite(src, string(layers)))
		if err := os.WriteFile(filepath.Join(root, "docs", "layers.txt"), layers, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	rules := []struct {
		name     string
		findings []Finding
	}{
		{"parse", broken},
		{"top", TopLevel(root)},
		{"layers", Layers(src, string(layers))},
		{"vars", Variables(src)},
		{"checked", Checked(src)},
		{"comments", Comments(src)},
		{"names", Names(src)},
		{"implements", Implements(src)},
		{"exported", Exported(src)},
		{"statements", Statements(src)},
		{"tests", Tests(src)},
	}
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			for _, f := range r.findings {
				t.Error(f)
			}
		})
	}
}
