package snapshot

import (
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func TestExclusiveBytesCountsHardLinksOnce(t *testing.T) {
	const dir = "/data/ks/t"
	disk := vfstest.NewMem()

	// create writes a file into the first directory, and links it into the others.
	create := func(name string, size int, dirs ...string) {
		for i, sub := range dirs {
			err := disk.MkdirAll(dir + sub)
			if err == nil && i == 0 {
				err = vfs.WriteFile(disk, dir+sub+"/"+name, make([]byte, size))
			} else if err == nil {
				err = disk.Link(dir+dirs[0]+"/"+name, dir+sub+"/"+name)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	create("nb-1-big-Data.db", 100000, "", "/snapshots/a", "/backups")
	create("nb-2-big-Data.db", 2000, "/snapshots/a", "/snapshots/b", "/backups")
	create("nb-3-big-Data.db", 300, "/backups")
	create(manifestName, 40, "/snapshots/a")
	create(manifestName, 5, "/snapshots/b")

	c := NewCatalog(Options{FS: disk, ListTables: func() []TableDirs {
		return []TableDirs{{Dirs: []string{dir, "/absent/ks/t"}}}
	}})
	got, err := c.ExclusiveBytes()
	if err != nil || got[dir] != 2345 {
		t.Errorf("ExclusiveBytes = %v, %v, want 2345 bytes in %s", got, err, dir)
	}
}
