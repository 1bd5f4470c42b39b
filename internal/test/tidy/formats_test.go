package tidy

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/testenv"
)

const thisRelease = "testdata/releases/" + helenus.Version + ".txt"

func currentFormats(t *testing.T) (root string, now Formats) {
	src, _, err := Load("../../..")
	if err != nil {
		t.Fatal(err)
	}
	list, err := os.ReadFile("testdata/formats.txt")
	if err == nil {
		now, err = CurrentFormats(src, string(list))
	}
	if err != nil {
		t.Fatal(err)
	}
	return src.Root, now
}

// TestFreeze saves the formats of this version.
func TestFreeze(t *testing.T) {
	testenv.NeedFreeze(t, thisRelease)
	_, now := currentFormats(t)
	if err := os.MkdirAll(filepath.Dir(thisRelease), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(thisRelease, []byte(now.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestReleasedFormats fails if a format of a release has changed. Do not edit the release's file to fix that: follow
// docs/format/README.md instead.
func TestReleasedFormats(t *testing.T) {
	releases, _ := filepath.Glob("testdata/releases/*.txt")
	if !slices.Contains(releases, thisRelease) && !strings.Contains(helenus.Version, "-") {
		t.Errorf("release %s has no frozen formats; run make freeze", helenus.Version)
	}
	root, now := currentFormats(t)
	for _, release := range releases {
		text, err := os.ReadFile(release)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range Frozen(root, ParseFormats(string(text)), now) {
			t.Errorf("%s: %s", release, f)
		}
	}
}

func TestFrozen(t *testing.T) {
	root := t.TempDir()
	released := Formats{"cbor m": "struct", "cbor m.A": "int", "const p.One": "1",
		"golden v1": goldenSum([]byte("old"))}
	for _, c := range []struct {
		key, value, golden string
		allowed            bool
	}{
		{"cbor m.B", "int optional", "old", true},
		{"cbor m.B", "int", "old", false},
		{"cbor m.A", "", "old", false},
		{"cbor m.A", "int optional", "old", false},
		{"cbor other.A", "int", "old", true},
		{"const p.One", "", "old", true},
		{"const p.One", "2", "old", false},
		{"const p.Two", "2", "old and new", true},
		{"const p.Two", "2", "new and old", false},
		{"const p.Two", "2", "", false},
	} {
		if err := os.WriteFile(filepath.Join(root, "v1"), []byte(c.golden), 0o644); err != nil {
			t.Fatal(err)
		}
		now := maps.Clone(released)
		now[c.key] = c.value
		if findings := Frozen(root, released, now); (len(findings) == 0) != c.allowed {
			t.Errorf("%+v: %v", c, findings)
		}
	}
}
