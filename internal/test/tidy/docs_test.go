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

// TestDocReferences checks that every page named by its path in code, messages, help, alerts, scripts or configuration
// exists, and has the section that the path names. Links between pages are checked by TestLinksInDocs.
func TestDocReferences(t *testing.T) {
	root := os.DirFS("../../..")
	reference := regexp.MustCompile(`\b(docs/[\w/-]+\.md)\b(?:#([\w-]+))?`)
	extensions := []string{"", ".go", ".md", ".yml", ".yaml", ".tmpl", ".sh", ".js", ".py", ".service",
		".txt", ".html", ".tf", ".tftpl", ".j2"}
	// These name the pages of their release, and TestReleasedFormats allows no change to them.
	frozen := []string{"store/row/testdata/stories/encoding.txt", "store/row/testdata/stories/hashes.txt"}
	checked := 0
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			if slices.Contains([]string{".git", ".lab", "bin", "dist", "node_modules", "target"}, entry.Name()) {
				return fs.SkipDir
			}
			return nil
		case slices.Contains(frozen, name):
			return nil
		case !entry.Type().IsRegular() || !slices.Contains(extensions, path.Ext(name)):
			return nil
		}
		text, err := fs.ReadFile(root, name)
		if err != nil || !strings.Contains(string(text), "docs/") {
			return err
		}
		for _, m := range reference.FindAllStringSubmatch(string(text), -1) {
			checked++
			page, err := fs.ReadFile(root, m[1])
			if err != nil || !hasSection(string(page), m[2]) {
				t.Errorf("%s refers to %s, which does not exist", name, m[0])
			}
		}
		return nil
	})
	if err != nil || checked == 0 {
		t.Fatalf("checked %d references: %v", checked, err)
	}
}

var (
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\w -]`)
)

// hasSection reports whether a page has a heading with this anchor. The empty anchor stands for the whole page.
func hasSection(page, anchor string) bool {
	return anchor == "" || slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(m []string) bool {
		return strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor
	})
}

func readText(t *testing.T, root fs.FS, name string) string {
	t.Helper()
	text, err := fs.ReadFile(root, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestIndexListsEveryPage checks that each page is in the index, or in the README.md of its directory if the index has
// that. The site's sidebar is made from the same links.
func TestIndexListsEveryPage(t *testing.T) {
	root := os.DirFS("../../../docs")
	link := regexp.MustCompile(`\]\(([^)#:]+\.md)\)`)
	listed := map[string]bool{"README.md": true}
	for _, m := range link.FindAllStringSubmatch(readText(t, root, "README.md"), -1) {
		page := m[1]
		listed[page] = true
		if path.Base(page) != "README.md" {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(readText(t, root, page), -1) {
			if sibling := m[1]; !strings.Contains(sibling, "/") {
				listed[path.Join(path.Dir(page), sibling)] = true
			}
		}
	}
	err := fs.WalkDir(root, ".", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" && !listed[name] {
			t.Errorf(
				"docs/%s is missing from the sidebar; list it in docs/README.md, or in its directory's README.md",
				name,
			)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestGuaranteesNameTheirTests checks that testdata/guarantees.txt names a test for each guarantee, and that the test
// is in the package named.
func TestGuaranteesNameTheirTests(t *testing.T) {
	root := os.DirFS("../../..")
	_, text, _ := strings.Cut(readText(t, root, "docs/operations/guarantees.md"), "\n## What Helenus guarantees\n")
	text, _, _ = strings.Cut(text, "\n## ")
	guarantees := strings.Split(text, "\n### ")[1:]
	if len(guarantees) == 0 {
		t.Fatal("docs/operations/guarantees.md lists no guarantees")
	}
	lists := strings.Split(readText(t, root, "internal/test/tidy/testdata/guarantees.txt"), "\n\n")[1:]
	if len(lists) != len(guarantees) {
		t.Fatalf("testdata/guarantees.txt has %d lists for %d guarantees", len(lists), len(guarantees))
	}

	named := regexp.MustCompile(`(?m)^\t([\w/]+)\.(Test\w+)$`)
	for i, guarantee := range lists {
		title, _, _ := strings.Cut(guarantees[i], "\n")
		if !strings.HasPrefix(guarantee, title+"\n") {
			t.Errorf("list %d of testdata/guarantees.txt does not begin with %q", i+1, title)
		}
		tests := named.FindAllStringSubmatch(guarantee, -1)
		if len(tests) == 0 || len(tests) != len(regexp.MustCompile(`\bTest[A-Z]`).FindAllString(guarantee, -1)) {
			t.Errorf("%s: name its tests as package.TestName, one on each line", title)
		}
		for _, m := range tests {
			dir, name := m[1], m[2]
			if dir == "sim" {
				dir = "internal/test/sim/*" // make sim finds the subject by the name of the test
			} else if !strings.Contains(dir, "/") {
				dir = "internal/test/" + dir
			}
			files, _ := fs.Glob(root, dir+"/*_test.go") // the pattern is valid
			declares := func(file string) bool { return strings.Contains(readText(t, root, file), "\nfunc "+name+"(") }
			if !slices.ContainsFunc(files, declares) {
				t.Errorf("%s: %s has no %s", title, dir, name)
			}
		}
	}
}

// TestActionsArePinned checks that the workflows name each action by its commit, because a tag can be moved.
func TestActionsArePinned(t *testing.T) {
	root := os.DirFS("../../../.github/workflows")
	files, err := fs.Glob(root, "*.yml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no workflows: %v", err)
	}
	pinned := regexp.MustCompile(`^(\./\S+|\S+@[0-9a-f]{40} # v\d+\.\d+\.\d+)$`)
	for _, file := range files {
		for _, m := range regexp.MustCompile(`\buses: *(.*)`).FindAllStringSubmatch(readText(t, root, file), -1) {
			if !pinned.MatchString(m[1]) {
				t.Errorf("%s: %s; write OWNER/NAME@COMMIT # vX.Y.Z", file, m[1])
			}
		}
	}
}
