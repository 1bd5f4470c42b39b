package vfs

import (
	"errors"
	"os"
	"testing"
)

func TestConfine(t *testing.T) {
	root, otherDisk := t.TempDir(), t.TempDir()
	fsys := Confine(NewReal())
	if err := errors.Join(os.Symlink(otherDisk, root+"/table"), fsys.MkdirAll(root+"/a")); err != nil {
		t.Fatal(err)
	}
	if err := WriteFile(fsys, Join(root+"/table", "..data.."), nil); err != nil {
		t.Errorf("a directory that is linked to another disk: %v", err)
	}
	second := func(_ any, err error) error { return err }
	for _, name := range []string{"..", "../b", "x/../../b", "./../b"} {
		name, good := Join(root+"/a", name), root+"/table/..data.."
		for i, err := range []error{
			second(fsys.Create(name)), second(fsys.OpenRead(name)), second(fsys.OpenReadWrite(name)),
			second(fsys.List(name)), second(fsys.Stat(name)), second(fsys.Resolve(name)), second(fsys.Lock(name)),
			second(fsys.DiskUsage(name)), second(fsys.(modTimer).ModTime(name)), fsys.Remove(name), fsys.MkdirAll(name),
			fsys.SyncDir(name), fsys.Rename(name, good), fsys.Rename(good, name), fsys.Link(name, good),
			fsys.Link(good, name), RemoveAll(fsys, name), WriteFile(fsys, name+"/c", nil),
		} {
			if !errors.Is(err, ErrEscapes) {
				t.Errorf("operation %d on %s: %v", i, name, err)
			}
		}
	}
	if escapes("../../data/table") {
		t.Error("a relative data directory is refused")
	}
}
