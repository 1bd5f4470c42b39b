package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row/rowtest"
	"helenus/store/transfer"
)

// snapshotOf makes a snapshot of a table with some rows and copies it to a directory.
func snapshotOf(t *testing.T, mem *vfstest.Mem, to string, keys ...int) {
	t.Helper()
	s, def := openTiny(t, mem, func(o *Options) { o.DataDir, o.LogDir = "other", "otherlog" })
	for _, k := range keys {
		must(t, put(t, s, def, k, k+1))
		must(t, s.Flush(context.Background(), def.ID))
	}
	must(t, s.Snapshots.Take(context.Background(), "one", []schema.TableID{def.ID}, SnapshotOptions{}))
	must(t, mem.MkdirAll(to))
	from := s.DataDirs(def.ID)[0] + "/snapshots/one"
	names, err := mem.List(from)
	must(t, err)
	for _, name := range names {
		copyFile(t, mem, from+"/"+name, to+"/"+name)
	}
	must(t, mem.SyncDir(to))
	must(t, s.Close())
	must(t, vfs.RemoveAll(mem, "other"))
	must(t, vfs.RemoveAll(mem, "otherlog"))
}

func flip(t *testing.T, mem *vfstest.Mem, dir, component string) {
	t.Helper()
	names, err := mem.List(dir)
	must(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, component) {
			b, err := vfs.ReadFile(mem, dir+"/"+name, 1<<20)
			must(t, err)
			b[len(b)/2] ^= 1
			must(t, vfs.WriteFile(mem, dir+"/"+name, b))
			return
		}
	}
	t.Fatalf("no %s in %s", component, dir)
}

// TestImport: all directories or none; what is wrong is named.
func TestImport(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "good", 1, 2)
	must(t, mem.Remove("good/manifest.json")) // the files of a snapshot would stay
	snapshotOf(t, mem, "copied", 3)
	must(t, mem.Remove("copied/manifest.json"))
	snapshotOf(t, mem, "damaged", 4, 5)
	flip(t, mem, "damaged", "-Data.db")
	snapshotOf(t, mem, "halved", 6)
	must(t, mem.Remove("halved/nb-1-big-Data.db"))
	must(t, mem.Remove("damaged/manifest.json"))
	must(t, mem.Remove("halved/manifest.json"))
	must(t, mem.MkdirAll("newer"))
	must(t, vfs.WriteFile(mem, "newer/ea-1-bti-Data.db", []byte("x")))
	s, def := openTiny(t, mem, func(o *Options) { o.RowCacheBytes = 1 << 20 })
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	_ = values(t, s, def)
	before := fmt.Sprint(values(t, s, def))
	for dir, want := range map[string]string{
		"damaged": "damaged: nb-1-big-Data.db: ",
		"halved":  "halved: nb-1-big-*: Data.db is missing",
		"newer":   "newer: ea-1-bti-Data.db has an unsupported SSTable format",
	} {
		err := s.Import(ctx, def.ID, []string{"good", dir}, transfer.ImportOptions{})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		if got := fmt.Sprint(values(t, s, def)); got != before {
			t.Fatalf("the rows %s were imported without %s, which may have their tombstones", got, dir)
		}
	}
	// The age check and the choice of the replicas must see all directories at once.
	refuse := func(staged *transfer.Staging, _ func() error) error {
		if got := len(staged.Staged()); got != 3 {
			t.Errorf("%d of 3 SSTables are admitted together", got)
		}
		return errors.New("refused")
	}
	if s.Import(ctx, def.ID, []string{"good", "copied"}, transfer.ImportOptions{Admit: refuse}) == nil {
		t.Error("a refused import has succeeded")
	}
	must(t, s.Import(ctx, def.ID, []string{"good", "good"}, transfer.ImportOptions{}))
	must(t, s.Import(ctx, def.ID, []string{"copied"}, transfer.ImportOptions{Copy: true, Rows: true}))
	if got := fmt.Sprint(values(t, s, def)); got != "map[1:2 2:3 3:4]" {
		t.Fatalf("rows after the import = %s, want map[1:2 2:3 3:4]", got)
	}
	for dir, want := range map[string]bool{"good": false, "copied": true, "damaged": true} {
		if sets, err := transfer.List(s.opts.FS, dir); err != nil || len(sets) > 0 != want {
			t.Errorf("%s has %v, %v", dir, sets, err)
		}
	}
	if err := s.Import(ctx, def.ID, []string{"nowhere"}, transfer.ImportOptions{}); err == nil ||
		!strings.Contains(err.Error(), "nowhere") {
		t.Error(err)
	}
	none := []token.Range{{Left: token.Token{Prefix: 1}, Right: token.Token{Prefix: 2}}}
	for want, ranges := range map[bool][]token.Range{false: none, true: token.Complement(none)} {
		// This Admit ingests nothing, like one that has sent the SSTables to other nodes.
		admit := func(staged *transfer.Staging, _ func() error) error {
			got, err := staged.Within(ranges)
			if got != want {
				t.Errorf("Within(%v) = %t", ranges, got)
			}
			return err
		}
		must(t, s.Import(ctx, def.ID, []string{"copied"}, transfer.ImportOptions{Copy: true, Admit: admit}))
	}
	if s.Retention(def.ID).Receiving {
		t.Error("SSTables that were not ingested are still staged")
	}
}

// TestImportOfOldData: rows whose tombstones may be gone are taken only from who asks for
// that, and the refusal says how old they are.
func TestImportOfOldData(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "old", 1)
	s, def := openTiny(t, mem, nil)
	defer s.Close()
	from := func(second int64) transfer.ImportOptions {
		return transfer.ImportOptions{Admit: func(staged *transfer.Staging, ingest func() error) error {
			age, err := staged.Age()
			must(t, err)
			if err := age.Check(second, 2_000_000); err != nil {
				return err
			}
			return ingest()
		}}
	}
	err := s.Import(ctx, def.ID, []string{"old"}, from(1_000_000))
	if err == nil || !strings.Contains(err.Error(), "data from 1970-01-01 00:00:00") ||
		!strings.Contains(err.Error(), "before 1970-01-12 13:46:40 may have been purged") ||
		len(values(t, s, def)) > 0 {
		t.Error(err)
	}
	must(t, s.Import(ctx, def.ID, []string{"old"}, from(0)))
	if got := fmt.Sprint(values(t, s, def)); got != "map[1:2]" {
		t.Errorf("rows after the import of old data = %s, want map[1:2]", got)
	}
}

// TestImportOfFutureTimestamps: a timestamp in the future looks newer than any purged tombstone, whatever its age.
func TestImportOfFutureTimestamps(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "future", 2000e6) // the row's timestamp is in second 2000
	s, def := openTiny(t, mem, nil)
	defer s.Close()
	err := s.Import(ctx, def.ID, []string{"future"}, transfer.ImportOptions{
		Admit: func(staged *transfer.Staging, _ func() error) error {
			age, err := staged.Age()
			must(t, err)
			must(t, age.Check(0, 1999)) // the table has purged nothing
			must(t, age.Check(1000, 2000))
			return age.Check(1000, 1999)
		}})
	if err == nil || !strings.Contains(err.Error(), "is in the future") {
		t.Errorf("got %v, want a refusal of the timestamp", err)
	}
}

// TestImportOfAnotherTable: files whose types are not the table's are refused by name.
func TestImportOfAnotherTable(t *testing.T) {
	for line, want := range map[string]string{
		"k text | c1 text, c2 int desc | s int static, sm map<int,text> static, v int, w text, m map<int,text>":       "key column k",
		"k int, l int | c1 text, c2 int desc | s int static, sm map<int,text> static, v int, w text, m map<int,text>": "key has",
		"k int | c1 blob, c2 int desc | s int static, sm map<int,text> static, v int, w text, m map<int,text>":        "clustering column c1",
		"k int | c1 text, c2 int desc | s int static, sm map<int,text> static, v float, w text, m map<int,text>":      "column v",
		"k int | c1 text, c2 int desc | s int static, sm map<int,text> static, v int, w text, m map<int,text>, x int": `column "x"`,
		"k int | c1 text, c2 int desc | s int static, sm map<int,text> static, v int, w text, m map<text,text>":       "column m",
	} {
		mem := vfstest.NewMem()
		snapshotOf(t, mem, "from", 1)
		def, err := rowtest.ParseTable(line)
		must(t, err)
		def.ID[15] = 9
		s, err := Open(tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 1))), schemaOf(def), 1)
		must(t, err)
		err = s.Import(context.Background(), def.ID, []string{"from"}, transfer.ImportOptions{})
		if strings.Contains(line, ", x int") { // a table may have got columns since
			must(t, err)
		} else if err == nil || !strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), "nb-1-big-Data.db") {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
		must(t, s.Close())
	}
}

// TestRefresh takes what somebody has put into the table's directory, once, and over power cuts all of it or nothing.
func TestRefresh(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "from", 7, 8)
	images := rand.New(rand.NewPCG(1, 2))
	var def *schema.Table
	watching, ops := false, 0
	s, def := openTiny(t, vfstest.NewTraced(mem, nil, func(op vfstest.Op) {
		ops++
		if !watching {
			return
		}
		s, err := Open(tiny(mem.Crash(images), commitlog.Group, images), schemaOf(def), 1)
		if err != nil {
			t.Fatalf("%s: %v", op, err)
		}
		if got := fmt.Sprint(values(t, s, def)); got != "map[1:1 7:8 8:9]" && got != "map[1:1]" {
			t.Errorf("%s: %s", op, got)
		}
		must(t, s.Close())
	}), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	dir := s.DataDirs(def.ID)[0]
	names, err := mem.List("from")
	must(t, err)
	for _, name := range names {
		copyFile(t, mem, "from/"+name, dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
	}
	must(t, mem.SyncDir(dir))
	watching = true
	must(t, s.Refresh(ctx, def.ID, transfer.ImportOptions{}))
	must(t, s.Refresh(ctx, def.ID, transfer.ImportOptions{}))
	watching = false
	if got := fmt.Sprint(values(t, s, def)); got != "map[1:1 7:8 8:9]" || s.TableStats()[0].Files != 3 {
		t.Fatalf("%s in %d files", got, s.TableStats()[0].Files)
	}
}

// TestRefreshWithConflictingSequenceNumbers: the files that somebody puts into the directory of a new table, as from a
// backup, may have the numbers that come next. No flush writes over them.
func TestRefreshWithConflictingSequenceNumbers(t *testing.T) {
	ctx := context.Background()
	for _, flushes := range []int{0, 1, 3} {
		mem := vfstest.NewMem()
		snapshotOf(t, mem, "from", 6, 7, 8)
		s, def := openTiny(t, mem, nil)
		names, err := mem.List("from")
		must(t, err)
		for _, name := range names {
			copyFile(t, mem, "from/"+name, s.DataDirs(def.ID)[0]+"/"+name)
		}
		for range flushes {
			must(t, put(t, s, def, 1, 1))
			must(t, s.Flush(ctx, def.ID))
		}
		must(t, put(t, s, def, 1, 1))
		if err := s.Refresh(ctx, def.ID, transfer.ImportOptions{}); err != nil {
			t.Errorf("after %d flushes: %v", flushes, err)
		}
		if got := fmt.Sprint(values(t, s, def)); got != "map[1:1 6:7 7:8 8:9]" {
			t.Errorf("after %d flushes: %s", flushes, got)
		}
		must(t, s.Close())
	}
}

// TestImportFromTableDirectory: the files that a table uses are not moved away under it.
func TestImportFromTableDirectory(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(ctx, def.ID))
	err := s.Import(ctx, def.ID, []string{s.DataDirs(def.ID)[0] + "/"}, transfer.ImportOptions{})
	if err == nil || !strings.Contains(err.Error(), "refresh") {
		t.Errorf("import: %v", err)
	}
	e, err := s.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	e.Close()
}

func copyFile(t *testing.T, fsys vfs.FS, from, to string) {
	t.Helper()
	b, err := vfs.ReadFile(fsys, from, 1<<30)
	must(t, err)
	must(t, vfs.WriteFile(fsys, to, b))
}

// TestImportRefusesLiveData tries to reach the SSTables of another table in every way. It needs a real file system for
// the symbolic links.
func TestImportRefusesLiveData(t *testing.T) {
	ctx := t.Context()
	root := t.TempDir()
	fsys := vfs.NewReal()
	mine, theirs := definition(t, 0, 864000), definition(t, 1, 864000)
	o := tiny(fsys, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.DataDir = root + "/data"
	o.LogDir = root + "/log"
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(mine, theirs), 1)
	must(t, err)
	defer s.Close()
	must(t, put(t, s, theirs, 1, 2))
	must(t, s.Flush(ctx, theirs.ID))
	must(t, s.Snapshots.Take(ctx, "one", []schema.TableID{theirs.ID}, SnapshotOptions{}))
	live := s.DataDirs(theirs.ID)[0]
	linkFiles := func(from, to string) string {
		must(t, fsys.MkdirAll(to))
		files, err := filepath.Glob(from + "/nb-*")
		must(t, err)
		for _, file := range files {
			must(t, os.Symlink(file, to+"/"+filepath.Base(file)))
		}
		return to
	}
	must(t, os.Symlink(live, root+"/link"))
	must(t, os.Symlink(live+"/snapshots", root+"/snapshots"))
	must(t, fsys.MkdirAll(live+"/incoming/1"))
	for _, dir := range []string{live, live + "/", live + "/snapshots/..", root + "/link", root + "/snapshots/..",
		live + "/incoming/1", linkFiles(live, root+"/files")} {
		for _, copied := range []bool{false, true} {
			if err := s.Import(ctx, mine.ID, []string{dir}, transfer.ImportOptions{Copy: copied}); err == nil ||
				!strings.Contains(err.Error(), "live data of table") {
				t.Errorf("%s: %v", dir, err)
			}
		}
	}
	// Links to a snapshot are fine, and the table does not depend on them afterwards.
	must(t, s.Import(ctx, mine.ID, []string{linkFiles(live+"/snapshots/one", root+"/ok")}, transfer.ImportOptions{}))
	must(t, vfs.RemoveAll(fsys, live+"/snapshots"))
	files, err := filepath.Glob(s.DataDirs(mine.ID)[0] + "/nb-*")
	must(t, err)
	for _, file := range files {
		_, err := fsys.Stat(file)
		must(t, err)
	}
	if got := fmt.Sprint(values(t, s, mine)); got != "map[1:2]" {
		t.Errorf("rows of the live table = %s, want map[1:2]", got)
	}
}

// TestImportOfDBFilesOnly imports a copy of *.db, beside the leftovers of another SSTable. The result must be fit for
// incremental backups and for streaming.
func TestImportOfDBFilesOnly(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "copy", 1)
	for _, c := range []string{"TOC.txt", "Digest.crc32"} {
		must(t, mem.Rename("copy/nb-1-big-"+c, "copy/nb-7-big-"+c))
	}
	s, def := openTiny(t, mem, func(o *Options) { o.Backups = true })
	defer s.Close()
	must(t, s.Import(ctx, def.ID, []string{"copy"}, transfer.ImportOptions{}))
	to, _ := openTiny(t, vfstest.NewMem(), nil)
	defer to.Close()
	e, err := s.Export(ctx, def.ID, []token.Range{token.Whole()})
	must(t, err)
	defer e.Close()
	in, err := to.NewIncoming(def.ID, nil)
	must(t, err)
	receive(t, e, in)
	must(t, to.Ingest(ctx, in))
	if got := fmt.Sprint(values(t, to, def)); got != "map[1:2]" {
		t.Fatalf("rows after export and ingest = %s, want map[1:2]", got)
	}
}
