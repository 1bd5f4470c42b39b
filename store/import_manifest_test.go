package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/snapshot"
	"helenus/store/transfer"
)

// moveFiles moves the files whose names start with prefix to another directory.
func moveFiles(t *testing.T, mem *vfstest.Mem, from, to, prefix string) {
	t.Helper()
	must(t, mem.MkdirAll(to))
	names, err := mem.List(from)
	must(t, err)
	for _, name := range names {
		if strings.HasPrefix(name, prefix) {
			copyFile(t, mem, from+"/"+name, to+"/"+name)
			must(t, mem.Remove(from+"/"+name))
		}
	}
	must(t, mem.SyncDir(from))
}

// TestImportChecksManifest imports a snapshot whose second SSTable is in the directory "rest".
func TestImportChecksManifest(t *testing.T) {
	const lacks = `lacks 1 of the 2 SSTables in its manifest.json, such as "nb-2-big-Data.db"`
	for name, tt := range map[string]struct {
		manifest, dirs, wantErr string
	}{
		"half":                   {"", "first", lacks},
		"all directories":        {"", "rest first", ""},
		"no manifest":            {"", "rest", ""},
		"another node":           {"", "first node2", lacks},
		"another node's rest":    {"", "first node3 rest3", lacks},
		"two nodes":              {"", "first rest node3 rest3", ""},
		"Cassandra 4.0":          {`{"files":["nb-1-big-Data.db","nb-2-big-Data.db"]}`, "first", lacks},
		"Cassandra 3.11's index": {`{"files":[".by_v\/nb-7-big-Data.db"]}`, "first", ""},
		"Cassandra 5.0, expired": {`{"files":["nb-1-big-Data.db",".by_v/nb-7-big-Data.db"],"ephemeral":false,` +
			`"created_at":"2020-01-02T03:04:05.678Z","expires_at":"2020-01-03T03:04:05.678Z"}`, "first", ""},
		"unfinished": {`{"files":[],"expires_at":"1970-01-01T00:00:00Z"}`, "first", "still being created"},
		"torn":       {`{"files":["nb-1`, "first rest", "cannot use first/manifest.json"},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfstest.NewMem()
			for _, dir := range []string{"first", "node2", "node3"} {
				snapshotOf(t, mem, dir, 1, 2)
			}
			moveFiles(t, mem, "first", "rest", "nb-2-")
			moveFiles(t, mem, "node3", "rest3", "nb-2-")
			if tt.manifest != "" {
				must(t, vfs.WriteFile(mem, "first/manifest.json", []byte(tt.manifest)))
			}
			s, def := openTiny(t, mem, nil)
			defer s.Close()
			for range 2 { // The second import finds what the first has left.
				err := s.Import(t.Context(), def.ID, strings.Fields(tt.dirs), transfer.ImportOptions{})
				if (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
					t.Fatalf("got %v, want %q", err, tt.wantErr)
				}
				if got := values(t, s, def); (len(got) > 0) != (err == nil) {
					t.Fatalf("got the rows %v after the error %v", got, err)
				}
			}
		})
	}
}

// TestImportOfSnapshotResumes checks that an import leaves a snapshot complete, after a
// failure in either directory of a snapshot, and after a crash at any point.
func TestImportOfSnapshotResumes(t *testing.T) {
	dirs := []string{"first", "rest"}
	for _, corrupt := range dirs {
		mem := vfstest.NewMem()
		images := rand.New(rand.NewPCG(1, 2))
		watching := false
		snapshotOf(t, mem, "first", 1, 2, 3)
		moveFiles(t, mem, "first", "rest", "nb-2-")
		s, def := openTiny(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
			if !watching {
				return
			}
			if err := snapshot.CheckComplete(mem.Crash(images), dirs); err != nil {
				t.Errorf("after a crash at %s: %v", op, err)
			}
		}), nil)
		flip(t, mem, corrupt, "-Data.db")
		watching = true
		if err := s.Import(t.Context(), def.ID, dirs, transfer.ImportOptions{}); err == nil {
			t.Error("a corrupt SSTable was imported")
		}
		if got := values(t, s, def); len(got) > 0 {
			t.Errorf("the rows %v were imported without the rest of their snapshot", got)
		}
		flip(t, mem, corrupt, "-Data.db")
		must(t, s.Import(t.Context(), def.ID, dirs, transfer.ImportOptions{}))
		watching = false
		if got := fmt.Sprint(values(t, s, def)); got != "map[1:2 2:3 3:4]" {
			t.Errorf("rows after the resumed import = %s, want map[1:2 2:3 3:4]", got)
		}
		must(t, s.Close())
	}
}

// TestImportKeepsSnapshots checks that an import without Copy moves only files that belong to no snapshot or backup.
func TestImportKeepsSnapshots(t *testing.T) {
	for dir, wantKept := range map[string]bool{"/a/snapshots/one": true, "/a/backups": true, "/a/plain": false} {
		mem := vfstest.NewMem()
		snapshotOf(t, mem, "copy", 1)
		moveFiles(t, mem, "copy", dir, "nb-") // without the manifest
		snapshotOf(t, mem, "whole", 2)
		s, def := openTiny(t, mem, nil)
		for from, want := range map[string]bool{dir: wantKept, "whole": true} {
			must(t, s.Import(t.Context(), def.ID, []string{from}, transfer.ImportOptions{}))
			left, err := transfer.List(mem, from)
			if err != nil || (len(left) > 0) != want {
				t.Errorf("%s has %v after the import, error %v", from, left, err)
			}
		}
		must(t, s.Close())
	}
}

// No snapshot of a table that lacks an SSTable may pass for complete, whether or not the store has noticed the loss.
func TestSnapshotAfterLossIsNotImported(t *testing.T) {
	for _, noticed := range []bool{false, true} {
		t.Run(fmt.Sprint(noticed), func(t *testing.T) {
			mem := vfstest.NewMem()
			s, old, next := openFilled(t, mem, withAutoSnapshot)
			must(t, s.Flush(t.Context(), old.ID))
			dir := tableDir("data/ks", old)
			removeNewestSSTable(t, mem, dir)
			if noticed {
				must(t, s.Close())
				s = reopen(t, mem, old, 1)
			}
			defer s.Close()
			if s.Snapshots.Take(t.Context(), "manual", []schema.TableID{old.ID}, SnapshotOptions{}) == nil {
				t.Error("a snapshot was taken")
			}
			must(t, s.SetSchema(schemaOf(next), 2))
			all, err := s.Snapshots.List()
			must(t, err)
			automatic := []string{"copy"}
			moveFiles(t, mem, all[len(all)-1].Dirs[0], automatic[0], "")
			err = s.Import(t.Context(), next.ID, automatic, transfer.ImportOptions{})
			if !strings.Contains(fmt.Sprint(err), "had lost data") {
				t.Errorf("the import returned %v", err)
			}
			must(t, mem.Remove(automatic[0]+"/manifest.json")) // as the error says
			must(t, s.Import(t.Context(), next.ID, automatic, transfer.ImportOptions{}))
			checkRows(t, s, next, "after the import", "map[1:1]")
		})
	}
}
