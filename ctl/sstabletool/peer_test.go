package sstabletool

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/cputime"
	"helenus/internal/test/peer"
	"helenus/internal/test/randcql"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// TestPeerDump compares dump with sstabledump, byte for byte, on random tables that Cassandra has written.
func TestPeerDump(t *testing.T) {
	c := peer.Start(t, peer.Options{UnsyncedSchema: true, Heap: "1g", YAML: "column_index_size: 1KiB\n"})
	tables := randcql.Fill(t, net.JoinHostPort(c.Address(), "9042"),
		randcql.FillOptions{Keyspace: "ks", Tables: 200, Seed: testenv.Seed(1)})
	c.Nodetool(t, "flush", "ks")
	c.Kill()
	var files []string
	for _, table := range tables {
		found, _ := filepath.Glob(filepath.Join(c.DataDir(), "ks", table.Name+"-*", "*-Data.db"))
		if len(found) == 0 {
			t.Fatalf("no SSTable of %s", table.Create)
		}
		files = append(files, found...)
	}
	compareDumps(t, c, files)
}

func compareDumps(t *testing.T, c *peer.Cassandra, files []string) {
	d := disk{vfs.NewReal(), t}
	var runs [][]string
	for _, file := range files {
		runs = append(runs, []string{file}, []string{file, "-l", "-t"}, []string{file, "-e"})
		// sstabledump -d takes each field of a non-frozen user type for the whole value, and often runs out of memory.
		if !userTypeColumn.MatchString(d.ok("metadata " + file)) {
			runs = append(runs, []string{file, "-d"})
		}
		var keys [][]string
		d.must(json.Unmarshal([]byte(d.ok("dump -e "+file)), &keys))
		// Both tools take only some keys on the command line.
		if key := strings.Join(keys[len(keys)/2], ":"); plainKey.MatchString(key) {
			runs = append(runs, []string{file, "-l", "-x", key})
			if code, _, _ := d.run("dump", file, "-k", key); code == 0 {
				runs = append(runs, []string{file, "-l", "-k", key})
			}
		}
	}
	crashes := 0
	for i, want := range c.ToolBatch(t, "SSTableExport", runs) {
		code, got, errs := d.run(append([]string{"dump"}, runs[i]...)...)
		got, want = zeroDuration.ReplaceAllString(got, "$1$2"), controlCharacters.Replace(want)
		switch diff := firstDifference(strings.TrimSpace(got), strings.TrimSpace(want)); {
		case code != 0:
			t.Errorf("%q: %s", runs[i], errs)
		case strings.HasPrefix(want, "exception: "):
			crashes++
			t.Logf("%q: sstabledump fails: %.300s", runs[i], want)
		case diff != "":
			t.Errorf("%q: %s", runs[i], diff)
		}
	}
	t.Logf("compared %d dumps of %d SSTables; sstabledump failed on %d more", len(runs)-crashes, len(files), crashes)
}

// controlCharacters escapes those of the random values as dump does. sstabledump prints them raw.
var controlCharacters = strings.NewReplacer("\t\n\x01", "\t"+`\u000a\u0001`, "\x7f", `\u007f`)

var (
	zeroDuration   = regexp.MustCompile(`(\W)0ns(\W)`) // which sstabledump prints as nothing
	plainKey       = regexp.MustCompile(`^\w[\w:.-]*$`)
	userTypeColumn = regexp.MustCompile(`:(u\b|"Tüp)`)
)

// TestPeerDumpCPU measures the CPU time of dump and of sstabledump for one SSTable. Each writes its JSON to a file.
// A second, tiny SSTable shows how much of sstabledump's time is the start of its JVM, which does not count.
func TestPeerDumpCPU(t *testing.T) {
	if testenv.Soak() == 0 {
		t.Skip("runs with HELENUS_SOAK")
	}
	c, d := peer.Offline(t), disk{vfs.NewReal(), t}
	output := func() *os.File {
		f, err := os.Create(filepath.Join(t.TempDir(), "dump.json"))
		d.must(err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	tiny, _ := d.writeUsers(1)
	large, dataBytes := d.writeUsers(5000 * int(testenv.Soak()))
	ours, theirs := output(), output()
	start := c.ToolCPU(t, output(), "SSTableExport", tiny)
	java := c.ToolCPU(t, theirs, "SSTableExport", large) - start

	before := cputime.Process(t)
	if code, errs := d.runTo(ours, "dump", large); code != 0 {
		t.Fatalf("dump exited with %d, want 0: %s", code, errs)
	}
	used := cputime.Process(t) - before

	got, _ := ours.Seek(0, io.SeekEnd)
	if want, _ := theirs.Seek(0, io.SeekEnd); got != want && got != want+1 { // dump ends its last line
		t.Fatalf("dump wrote %d bytes, sstabledump %d", got, want)
	}
	t.Logf("%d MB of rows, %d MB of JSON; CPU per byte of rows: dump %.1f ns, sstabledump %.1f ns (%.1f "+
		"times as much) after %.1f s to start", dataBytes/1e6, got/1e6, float64(used)/float64(dataBytes),
		float64(java)/float64(dataBytes), float64(java)/float64(used), start.Seconds())
}

// writeUsers writes an SSTable whose partitions have 200 rows of about 120 bytes. It returns the path of its Data.db,
// and the uncompressed size.
func (d disk) writeUsers(partitions int) (path string, dataBytes int64) {
	def, err := rowtest.ParseTable("k text | c int | a bigint, v text, w text, m map<int,text>")
	d.must(err)
	by := token.Murmur3Partitioner{}
	random := rand.New(rand.NewPCG(1, 1))
	text := []byte("partition x\n")
	for c := range 200 {
		text = fmt.Appendf(text,
			"row %d live=%d a=%d@%[2]d v=n%[4]x@%[2]d w=t%[5]x%[6]x%[7]x%[8]x@%[2]d m[1]=x@%[2]d\n",
			c, 1.7e15+random.Int64N(1e12), random.Int64(), random.Int64(), random.Int64(), random.Int64(),
			random.Int64(), random.Int64())
	}
	rows, err := rowtest.Parse(def, by, string(text))
	d.must(err)
	all := make([]*row.Buffered, partitions)
	for i := range all {
		p, key := *rows[0], fmt.Append(nil, "user", i)
		p.PartitionKey, all[i] = row.Key{Prefix: by.Prefix(key), Bytes: key}, &p
	}
	slices.SortFunc(all, func(a, b *row.Buffered) int {
		return row.CompareKeys(a.PartitionKey, b.PartitionKey, by.CompareTie)
	})
	o := sstable.WriterOptions{FS: d.FS, Dir: filepath.Join(d.t.TempDir(), "ks", "t"), Table: def, Partitioner: by,
		Descriptor: sstable.Descriptor{Version: sstable.NB, ID: "1"}, Keys: int64(partitions),
		Appended: func(p sstable.WrittenPartition) { dataBytes += p.SizeBytes }}
	d.must(d.MkdirAll(o.Dir))
	_, err = sstable.Write(o, row.BufferedPartitions(false, all...))
	d.must(err)
	return filepath.Join(o.Dir, o.Descriptor.File(sstable.Data)), dataBytes
}
