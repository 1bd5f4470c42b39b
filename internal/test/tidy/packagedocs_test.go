package tidy

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestReferencesToPackageDocs checks that each doc.go or FORMAT.md that a Go file names exists, and that the index of
// formats lists every FORMAT.md. A name without a directory means the file in the same package.
func TestReferencesToPackageDocs(t *testing.T) {
	const index = "docs/format/README.md"
	root := os.DirFS("../../..")
	listed := readText(t, root, index)
	reference := regexp.MustCompile(`(?m)(?:^|[ (])((?:\w+/)*(?:doc\.go|FORMAT\.md))\b`)
	// These files speak of such files in general.
	general := []string{"ctl/docs_test.go", "internal/test/tidy/packagedocs_test.go"}

	checked := 0
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", ".lab", "bin", "dist", "node_modules"}, entry.Name()):
			return fs.SkipDir
		case entry.Name() == "FORMAT.md" && !strings.Contains(listed, "(../../"+name+")"):
			t.Errorf("%s is missing from the index in %s", name, index)
		}
		if path.Ext(name) != ".go" || slices.Contains(general, name) {
			return nil
		}

		for line := range strings.Lines(readText(t, root, name)) {
			_, comment, _ := strings.Cut(line, "//")
			for _, m := range reference.FindAllStringSubmatch(comment, -1) {
				checked++
				file := m[1]
				if !strings.Contains(file, "/") {
					file = path.Join(path.Dir(name), file)
				}
				if _, err := fs.Stat(root, file); err != nil {
					t.Errorf("%s refers to %s, which does not exist", name, file)
				}
			}
		}
		return nil
	})
	if err != nil || checked == 0 {
		t.Fatalf("checked %d references: %v", checked, err)
	}
}
