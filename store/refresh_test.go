package store

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/transfer"
)

// wantRefreshRefused checks that a refresh fails with some words.
func wantRefreshRefused(t *testing.T, s *Store, def *schema.Table, words string) {
	t.Helper()
	err := s.Refresh(t.Context(), def.ID, transfer.ImportOptions{})
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Fatalf("the refresh returned %v and left the rows %v, want an error with %q", err, values(t, s, def), words)
	}
}

// The SSTable whose copy is incomplete may have the tombstones for the rows in the others.
func TestRefreshRefusesIncompleteCopy(t *testing.T) {
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "backup", 7, 8)
	s, def := openTiny(t, mem, nil)
	defer s.Close()
	dir := s.DataDirs(def.ID)[0]
	names, err := mem.List("backup")
	must(t, err)
	for _, name := range names {
		copyFile(t, mem, "backup/"+name, dir+"/"+name)
	}
	must(t, mem.Remove(dir+"/nb-1-big-Data.db"))
	must(t, vfs.WriteFile(mem, dir+"/nb-99-big-TOC.txt", nil)) // what rm *.db leaves is not an SSTable
	wantRefreshRefused(t, s, def, "nb-1-big-Data.db is missing")

	copyFile(t, mem, "backup/nb-1-big-Data.db", dir+"/nb-1-big-Data.db")
	must(t, s.Refresh(t.Context(), def.ID, transfer.ImportOptions{}))
	checkRows(t, s, def, "after the copy was completed", "map[7:8 8:9]")
}

// An SSTable that was copied over one of the table's own would be skipped, and the others loaded without its tombstones.
func TestRefreshRefusesOverwrittenSSTable(t *testing.T) {
	for _, skipped := range []string{"nothing", "Checksums.db"} { // Cassandra writes no Checksums.db
		mem := vfstest.NewMem()
		snapshotOf(t, mem, "backup", 7, 8)
		s, def := openTiny(t, mem, nil)
		must(t, put(t, s, def, 1, 1))
		must(t, s.Flush(t.Context(), def.ID))
		names, err := mem.List("backup")
		must(t, err)
		for _, name := range names {
			if !strings.HasSuffix(name, skipped) {
				copyFile(t, mem, "backup/"+name, s.DataDirs(def.ID)[0]+"/"+name)
			}
		}
		wantRefreshRefused(t, s, def, "ctl import")

		must(t, s.Import(t.Context(), def.ID, []string{"backup"}, transfer.ImportOptions{}))
		checkRows(t, s, def, fmt.Sprint("after the import without ", skipped), "map[1:1 7:8 8:9]")
		must(t, s.Close())
	}
}
