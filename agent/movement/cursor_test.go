package movement

import (
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func arc(left, right int64) token.Range {
	return token.Range{Left: token.FromInt64(left), Right: token.FromInt64(right)}
}

// TestCursor checks that progress survives a restart, applies only to the same movement, and is not read from a corrupt
// file.
func TestCursor(t *testing.T) {
	disk := vfstest.NewMem()
	if err := disk.MkdirAll("/d"); err != nil {
		t.Fatal(err)
	}
	opened := func(began meta.Epoch) *cursor {
		c := &cursor{fs: disk, name: "/d/copied"}
		if err := c.open(began); err != nil {
			t.Fatal(err)
		}
		return c
	}
	one, other := schema.TableID{1}, schema.TableID{2}
	c := opened(7)
	if c.has(one, arc(1, 2)) {
		t.Error("a new cursor is not empty")
	}
	for _, r := range []token.Range{arc(10, 20), arc(90, -90), arc(20, 30)} {
		if err := c.add(one, []token.Range{r}); err != nil {
			t.Fatal(err)
		}
	}
	for _, again := range []*cursor{c, opened(7)} {
		for _, r := range []token.Range{arc(10, 20), arc(12, 30), arc(90, -90), arc(95, 99)} {
			if !again.has(one, r) || again.has(other, r) {
				t.Errorf("%v should be recorded for table 1 only", r)
			}
		}
		for _, r := range []token.Range{arc(9, 20), arc(25, 31), arc(30, 10), token.Whole()} {
			if again.has(one, r) {
				t.Errorf("%v should not be recorded", r)
			}
		}
	}
	if opened(8).has(one, arc(10, 20)) {
		t.Error("the progress of another movement was used")
	}
	text, err := vfs.ReadFile(disk, "/d/copied", 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	for i := range text {
		corrupt := slices.Clone(text)
		corrupt[i] ^= 1
		if err := vfs.WriteFile(disk, "/d/copied", corrupt); err != nil {
			t.Fatal(err)
		}
		c := &cursor{fs: disk, name: "/d/copied"}
		if err := c.open(7); err == nil && i < len(text)-1 {
			t.Fatalf("corruption of byte %d was not detected", i)
		}
	}
}
