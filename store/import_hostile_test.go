package store

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/transfer"
)

// TestAttackerSuppliesSSTables imports directories whose files are not what their names say. Each must be refused or
// made harmless, without hanging and with little memory. ctl load lists and opens them with the same code.
func TestAttackerSuppliesSSTables(t *testing.T) {
	ctx := t.Context()
	root := t.TempDir()
	fsys := vfs.NewReal()
	def := definition(t, 0, 864000)
	o := tiny(fsys, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.DataDir = root + "/data"
	o.LogDir = root + "/log"
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	defer s.Close()
	must(t, put(t, s, def, 1, 2))
	must(t, s.Flush(ctx, def.ID))
	must(t, s.Snapshots.Take(ctx, "one", []schema.TableID{def.ID}, SnapshotOptions{}))
	live, secret := s.DataDirs(def.ID)[0], root+"/node.key"
	must(t, os.WriteFile(secret, []byte("secret"), 0o600))

	pipe := func(name string) error { _ = os.Remove(name); return syscall.Mkfifo(name, 0o600) }
	linkTo := func(target string) func(string) error {
		return func(name string) error { _ = os.Remove(name); return os.Symlink(target, name) }
	}
	// The offsets count from the end of CompressionInfo.db, which has one chunk.
	const (
		chunkBytes    = 28
		dataBytesHigh = 20
		chunks        = 12
		firstChunk    = 8
	)
	set := func(fromEnd int, value uint32) func(string) error {
		return func(name string) error {
			b, err := os.ReadFile(name)
			must(t, err)
			binary.BigEndian.PutUint32(b[len(b)-fromEnd:], value)
			return os.WriteFile(name, b, 0o600)
		}
	}
	for _, c := range []struct {
		component string
		forge     func(name string) error
		want      string // in the error; empty if the import succeeds
	}{
		{"Data.db", pipe, "not a regular file"},
		{"Statistics.db", pipe, "not a regular file"},
		{"TOC.txt", pipe, "not a regular file"},
		{"Index.db", linkTo("/dev/zero"), "is a link to"},
		{"TOC.txt", linkTo(secret), "is a link to"},
		{"Other.db", linkTo(secret), ""},
		{"\x1b[2J.db", pipe, ""},
		{"Statistics.db", func(name string) error { return os.Truncate(name, 1<<30) }, "too large"},
		{"Digest.crc32", func(name string) error { return os.Truncate(name, 1<<30) }, "too large"},
		{"CompressionInfo.db", set(chunkBytes, 1<<30), "chunk length"},
		{"CompressionInfo.db", set(dataBytesHigh, 1<<20), "cannot hold"},
		{"CompressionInfo.db", set(chunks, math.MaxUint32), "cannot hold"},
		{"CompressionInfo.db", set(firstChunk, 1<<31), "invalid compressed chunk size"},
	} {
		dir := t.TempDir()
		must(t, os.CopyFS(dir, os.DirFS(live+"/snapshots/one")))
		must(t, os.Remove(dir+"/nb-1-big-Checksums.db")) // as if from Cassandra
		must(t, c.forge(dir+"/nb-1-big-"+c.component))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := s.Import(ctx, def.ID, []string{dir}, transfer.ImportOptions{})
		runtime.ReadMemStats(&after)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%q: got %v, want %q", c.component, err, c.want)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 32<<20 {
			t.Errorf("%q: %d bytes were allocated", c.component, used)
		}
	}
	files, err := filepath.Glob(live + "/nb-*")
	must(t, err)
	for _, file := range files {
		if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
			t.Fatalf("%q is not a regular file: %v", file, err)
		}
		if content, _ := os.ReadFile(file); strings.Contains(string(content), "secret") {
			t.Errorf("%q has the content of another file", file)
		}
	}
}
