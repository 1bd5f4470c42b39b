package sstabletool

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
)

// fixtures has SSTables that Cassandra wrote.
const fixtures = "../../store/sstable/testdata"

// disk is a file system on which the commands run.
type disk struct {
	vfs.FS
	t testing.TB
}

func newDisk(t testing.TB) disk { return disk{vfstest.NewMem(), t} }

func (d disk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d disk) runTo(out io.Writer, args ...string) (code int, errs string) {
	var stderr strings.Builder
	code = cli.Run(d.t.Context(), cli.Env{Args: append([]string{"sstable"}, args...), Out: out, Err: &stderr},
		moduleOn(d.FS))
	return code, stderr.String()
}

func (d disk) run(args ...string) (code int, out, errs string) {
	var stdout strings.Builder
	code, errs = d.runTo(&stdout, args...)
	return code, stdout.String(), errs
}

// ok returns the output of a command line that must succeed.
func (d disk) ok(line string) string {
	d.t.Helper()
	code, out, errs := d.run(strings.Fields(line)...)
	if code != 0 {
		d.t.Fatalf("%s: exit code %d: %s", line, code, errs)
	}
	return out
}

// expect checks that a command line succeeds and prints some texts.
func (d disk) expect(line string, texts ...string) {
	d.t.Helper()
	out := d.ok(line)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			d.t.Errorf("%s: no %q in\n%s", line, text, out)
		}
	}
}

// fixture copies an SSTable of Cassandra to the directory /name.
func (d disk) fixture(name string) {
	files, err := filepath.Glob(filepath.Join(fixtures, name, "*-big-*"))
	d.must(err)
	d.must(d.MkdirAll("/" + name))
	for _, file := range files {
		b, err := os.ReadFile(file)
		d.must(err)
		d.must(vfs.WriteFile(d, "/"+name+"/"+filepath.Base(file), b))
	}
}

const columns = "k int | c int | s int static, v text, m map<int,text>"

// write writes an SSTable from the text form of package row.
func (d disk) write(dir string, id uint64, compressed bool, text string) {
	def, err := rowtest.ParseTable(columns)
	d.must(err)
	def.Options.Compression = map[string]string{"class": "LZ4Compressor", "chunk_length_in_kb": "1",
		"enabled": fmt.Sprint(compressed)}
	ps, err := rowtest.Parse(def, token.Murmur3Partitioner{}, text)
	d.must(err)
	d.must(d.MkdirAll(dir))
	_, err = sstable.Write(sstable.WriterOptions{FS: d.FS, Dir: dir, Table: def,
		Partitioner: token.Murmur3Partitioner{},
		Descriptor:  sstable.Descriptor{Version: sstable.NB, ID: sstable.SequenceID(id)}, Keys: int64(len(ps))},
		row.BufferedPartitions(false, ps...))
	d.must(err)
}

func (d disk) change(name string, edit func([]byte) []byte) {
	b, err := vfs.ReadFile(d, name, 1<<30)
	d.must(err)
	d.must(vfs.WriteFile(d, name, edit(b)))
}

// firstDifference returns the first line in which two texts differ, or "".
func firstDifference(got, want string) string {
	if got == want {
		return ""
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	from := max(0, at-120)
	return fmt.Sprintf("at byte %d:\n got %q\nwant %q", at, got[from:min(len(got), at+80)],
		want[from:min(len(want), at+80)])
}

// TestDumpEqualsRecorded compares with what sstabledump printed for the fixtures. The name of a file in testdata is
// that of the fixture, followed by the flags.
func TestDumpEqualsRecorded(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no recorded dumps")
	}
	for _, file := range files {
		d, words := newDisk(t), strings.Split(strings.TrimSuffix(filepath.Base(file), ".txt"), "-")
		d.fixture(words[0])
		want, err := os.ReadFile(file)
		d.must(err)
		got := d.ok("dump /" + strings.Join(words, " -"))
		if diff := firstDifference(strings.TrimSpace(got), strings.TrimSpace(string(want))); diff != "" {
			t.Errorf("%s: %s", file, diff)
		}
	}
}

const sample = `partition 1
static s=7@5
row 1 live=10!60/1000 v=a@10!60/1000 m[1]=x@11!90/1030
row 2 del=12/900
row 3 v=~@13/900 m[]=~@9/900
range >=5 <8 del=14/900
partition 2 del=20/900
partition -3
row 1 live=10!60/4000000 v=b@10!60/4000000
`

func TestDumpSelectsKeys(t *testing.T) {
	d := newDisk(t)
	d.write("/t", 1, true, sample)
	for flags, want := range map[string]string{
		"":                  "1 -3 2",
		"-k 2":              "2",
		"-k 2 -3 1 2 4":     "1 -3 2",
		"-k 1 -k 2 -x 1 -3": "2",
		"-x 02":             "1 -3",
		"-k 4":              "",
	} {
		var keys [][]string
		d.must(json.Unmarshal([]byte(d.ok("dump /t/nb-1-big-Data.db "+flags+" -e")), &keys))
		if got := strings.Join(slices.Concat(keys...), " "); got != want {
			t.Errorf("%s: keys %s, want %s", flags, got, want)
		}
	}
	d.expect("dump -k 1 /t -l", `"ttl":60,"expires_at":"1970-01-01T00:16:40Z","expired":true`,
		`"tstamp":"1970-01-01T00:00:00.000011Z","ttl":90`)
	if code, _, errs := d.run("dump", "/t", "-k", "x"); code != 1 || !strings.Contains(errs, `partition key "x"`) {
		t.Errorf("exit code %d: %s", code, errs)
	}
}

func TestPartitions(t *testing.T) {
	d := newDisk(t)
	d.write("/t", 1, true, sample)
	d.expect("partitions /t -o 7", "1 partitions match", "Most tombstones: '1'", "Partition: '1' (00000001) live, ",
		"rows: 3, cells: 4, tombstones: 7 (row:1, range:2, complex:1, cell:1, row-TTLd:1, cell-TTLd:1)")
	d.expect("partitions /t -k 1 -u 1010", "row-TTLd:1, cell-TTLd:0")
	d.expect("partitions /t -y -k 2", "'2' (00000002) not live, size: 24 bytes\n")
	d.expect("partitions /t -m -x 1", csvHeader+"\n-3,fffffffd,true,", "\n2,00000002,false,")
	for flags, want := range map[string]int{"": 0, "-o 8": 0, "-w 1": 2, "-c 2": 1, "-t 24": 3, "-t 25": 2,
		"-t 1KiB":      0,
		"-w 3 -t 1MiB": 1} {
		if got := strings.Count(d.ok("partitions /t "+flags), "  Partition: "); got != want {
			t.Errorf("%s: %d partitions, want %d", flags, got, want)
		}
	}
	var reports []partitionsReport
	var described []metadata
	d.must(json.Unmarshal([]byte(d.ok("partitions /t -t 0 -o json")), &reports))
	d.must(json.Unmarshal([]byte(d.ok("metadata /t -o json")), &described))
	sum := int64(0)
	for _, p := range reports[0].Matches {
		if p.Offset != sum {
			t.Errorf("partition %s is at %d, want %d", p.Key, p.Offset, sum)
		}
		sum += p.SizeBytes
	}
	if sum != described[0].DataBytes {
		t.Errorf("the partitions have %d bytes, the file has %d", sum, described[0].DataBytes)
	}
	if got := reports[0].Distribution[6:]; got[0].SizeBytes != 24 || got[0].Rows != 0 || got[1].Rows != 3 {
		t.Errorf("minimum and maximum: %v", got)
	}
}

func TestMetadata(t *testing.T) {
	d := newDisk(t)
	d.write("/t", 1, true, sample)
	d.expect("metadata /t", "Minimum timestamp: 01/01/1970 00:00:00 (5)\n", "TTL max: 90\n", "LZ4Compressor\n",
		"First token: -4069959284402364209 (1)\n", "RegularColumns: v:text, m:map<int, text>\n")
	const none = "Estimated droppable tombstones: 0.0\n"
	if strings.Contains(d.ok("metadata /t"), none) || !strings.Contains(d.ok("metadata /t -g 4000000000"), none) {
		t.Error("gc_grace_seconds does not decide which tombstones are droppable")
	}
}

func TestFindsSSTables(t *testing.T) {
	d := newDisk(t)
	for _, dir := range []string{"/ks/t", "/ks/t/snapshots/a", "/ks/t/snapshots/b", "/ks/t/backups", "/ks/u"} {
		d.write(dir, 1, true, sample)
	}
	for args, want := range map[string]int{"/ks/t": 1, "/ks -r": 2, "/ks -s": 4, "/ks -b": 3, "/ks/t/snapshots/a": 1,
		"/ks/u/nb-1-big-Data.db /ks/u/nb-1-big-TOC.txt /ks/u/": 1} {
		if got := strings.Count(d.ok("verify "+args), ": OK, 3 partitions"); got != want {
			t.Errorf("%s: %d SSTables, want %d", args, got, want)
		}
	}
	for args, want := range map[string]string{"verify /ks": "found no SSTables", "verify /none": "cannot read /none",
		"dump /ks/t /ks/u": "takes one SSTable", "scrub /ks/t --to /ks/u": "not empty",
		"scrub /ks/t": "requires --to"} {
		if code, _, errs := d.run(strings.Fields(args)...); code != 1 || !strings.Contains(errs, want) {
			t.Errorf("%s: exit code %d: %s", args, code, errs)
		}
	}
}

func TestExpiredBlockers(t *testing.T) {
	d := newDisk(t)
	d.write("/a", 1, true, "partition 1\nrow 1 v=old@5\n")
	d.write("/a", 2, true, "partition 1\nrow 2 v=new@50\n")
	d.write("/b", 1, true, "partition 1\nrow 3 v=expired@10!60/1000\n")
	const blocked = "/a/nb-1-big-Data.db (minTS = 5, maxTS = 5) blocks 1 expired sstables"
	d.expect("expired-blockers /a /b", blocked, "\n  /b/nb-1-big-Data.db (minTS = 10, maxTS = 10)\n")
	d.expect("expired-blockers /a/nb-2-big-Data.db /b", "None of the 2 SSTables")
	d.must(vfs.WriteFile(d, "/a/schema.cql", []byte("WITH ID = 1\n    AND gc_grace_seconds = 4000000000\n")))
	d.expect("expired-blockers /a /b", "None of the 3 SSTables")
	d.expect("expired-blockers /a /b -g 0", blocked)
}

func manyPartitions() string {
	var text strings.Builder
	for k := range 400 {
		fmt.Fprintf(&text, "partition %d\nrow 1 v=%s@1\n", k, strings.Repeat(fmt.Sprint(k*7919), 80))
	}
	return text.String()
}

// TestCorruption checks that dump and verify report where a file is corrupt, and that scrub keeps the rest.
func TestCorruption(t *testing.T) {
	edits := map[string]func([]byte) []byte{
		"flipped":   func(b []byte) []byte { b[len(b)*3/4] ^= 1; return b },
		"truncated": func(b []byte) []byte { return b[:len(b)*3/4] },
	}
	withoutPositions := func(dump string) []string {
		return slices.Collect(strings.Lines(regexp.MustCompile(`\]@\d+`).ReplaceAllString(dump, "]")))
	}
	for name, edit := range edits {
		for _, c := range []struct{ compressed, foreign bool }{{true, true}, {true, false}, {false, true}, {}} {
			t.Run(fmt.Sprintf("%s %+v", name, c), func(t *testing.T) {
				d := newDisk(t)
				d.write("/t", 7, c.compressed, manyPartitions())
				if c.foreign {
					d.must(d.Remove("/t/nb-7-big-Checksums.db"))
				}
				intact := d.ok("dump /t -d")
				d.change("/t/nb-7-big-Data.db", edit)
				code, out, dumpError := d.run("dump", "/t", "-d")
				if code != 1 || !strings.Contains(dumpError, " at offset ") {
					t.Errorf("dump: exit code %d: %s", code, dumpError)
				}
				if !strings.HasPrefix(intact, out) || len(out) < len(intact)/4 {
					t.Errorf("dump printed %d of %d bytes", len(out), len(intact))
				}
				if code, _, errs := d.run("verify", "/t"); code != 1 || !strings.Contains(errs, " at offset ") {
					t.Errorf("verify: exit code %d: %s", code, errs)
				}
				var r []scrubbed
				d.must(json.Unmarshal([]byte(d.ok("scrub /t --to /out -o json")), &r))
				kept, all := withoutPositions(d.ok("dump /out -d")), withoutPositions(intact)
				if n := int64(len(kept)); n < 200 || n != r[0].Partitions || r[0].Lost != 400-n || n == 400 ||
					(name == "flipped" && len(r[0].LostKeys) != 400-len(kept)) {
					t.Errorf("kept %d partitions: %+v", n, r)
				}
				if slices.ContainsFunc(kept, func(line string) bool { return !slices.Contains(all, line) }) {
					t.Error("scrub has changed a row")
				}
				d.ok("verify -e /out")
				if _, _, again := d.run("dump", "/t", "-d"); again != dumpError {
					t.Errorf("scrub has changed its input: %s", again)
				}
			})
		}
	}
}

// TestCassandraComponents corrupts each file of SSTables that Cassandra wrote. verify must say where the corruption is,
// and scrub must leave its input alone although it starts from hard links.
func TestCassandraComponents(t *testing.T) {
	for _, name := range []string{"deletions", "oa_deletions"} {
		intact := newDisk(t)
		intact.fixture(name)
		intact.expect("verify /"+name, ": OK, ")
		for file := range intact.contents("/" + name) {
			if !regexp.MustCompile(`-(Data|Index|Statistics|CompressionInfo)\.db`).MatchString(file) {
				continue // The others are derived, or have no structure.
			}
			for _, edit := range []func([]byte) []byte{
				func(b []byte) []byte { return b[:len(b)/2] },
				func(b []byte) []byte { b[0] ^= 0x40; return b },
			} {
				d := newDisk(t)
				d.fixture(name)
				d.change(file, edit)
				if code, _, errs := d.run("verify", file); code != 1 || !strings.Contains(errs, " at offset ") {
					t.Errorf("%s: exit code %d: %s", file, code, errs)
				}
				before := d.contents("/" + name)
				d.run("scrub", "--to", "/out", file)
				if !maps.Equal(before, d.contents("/"+name)) {
					t.Errorf("%s: scrub has changed its input", file)
				}
			}
		}
	}
}

// TestScrubWithWrongIndex changes each byte at the start of an index that has no checksums. Data is intact, so nothing
// may be lost.
func TestScrubWithWrongIndex(t *testing.T) {
	for at := range 20 {
		d := newDisk(t)
		d.write("/t", 1, true, sample)
		d.must(d.Remove("/t/nb-1-big-Checksums.db"))
		intact := d.ok("dump /t -d")
		d.change("/t/nb-1-big-Index.db", func(b []byte) []byte { b[at] ^= 4; return b })
		if report := d.ok("scrub /t --to /out"); d.ok("dump /out -d") != intact || strings.Contains(report, "Lost") {
			t.Errorf("offset %d: %s", at, report)
		}
	}
}

func TestMissingCompressionInfo(t *testing.T) {
	d := newDisk(t)
	d.fixture("deletions")
	d.must(d.Remove("/deletions/nb-1-big-CompressionInfo.db"))
	for _, line := range []string{"dump /deletions", "scrub /deletions --to /out"} {
		code, _, errs := d.run(strings.Fields(line)...)
		if code != 1 || !strings.Contains(errs, "CompressionInfo.db is missing") {
			t.Errorf("%s: exit code %d: %s", line, code, errs)
		}
	}
}

// contents returns the files of a directory by path.
func (d disk) contents(dir string) map[string]string {
	names, err := d.List(dir)
	d.must(err)
	files := map[string]string{}
	for _, name := range names {
		b, err := vfs.ReadFile(d, dir+"/"+name, 1<<30)
		d.must(err)
		files[dir+"/"+name] = string(b)
	}
	return files
}

// TestLostComponents checks that a component that can be derived is missed by nothing, and that scrub rebuilds it.
func TestLostComponents(t *testing.T) {
	for _, c := range []string{"Index", "Summary", "Filter"} {
		for _, foreign := range []bool{true, false} {
			d := newDisk(t)
			d.write("/t", 1, true, manyPartitions())
			if foreign {
				d.must(d.Remove("/t/nb-1-big-Checksums.db"))
			}
			intact := d.ok("dump /t -l")
			d.change("/t/nb-1-big-"+c+".db", func(b []byte) []byte { return b[:len(b)-10] })
			if code, out, _ := d.run("dump", "/t", "-l"); code == 0 && out != intact {
				t.Errorf("%s: the dump is incomplete without an error", c)
			}
			if code, _, errs := d.run("verify", "/t"); code != 1 {
				t.Errorf("%s: verify: exit code %d: %s", c, code, errs)
			}
			d.expect("scrub /t --to /out", "no data was lost")
			d.ok("verify /out")
			if d.ok("dump /out -l") != intact {
				t.Errorf("%s: scrub has changed the data", c)
			}
		}
	}
}

// FuzzCommands overwrites or truncates a component. The SSTables have no checksums, so the bytes reach the decoders.
func FuzzCommands(f *testing.F) {
	names := []string{"collections", "scalars", "deletions", "statics", "counters", "clusterings"}
	components := []sstable.Component{sstable.Data, sstable.Index, sstable.Summary, sstable.Statistics, sstable.Filter}
	originals := map[string][]byte{}
	source := newDisk(f)
	for _, name := range names {
		source.fixture(name)
		source.uncompress("/"+name, "/plain/"+name)
		for _, c := range components {
			b, err := vfs.ReadFile(source, "/plain/"+name+"/nb-1-big-"+string(c), 1<<20)
			source.must(err)
			originals[name+string(c)] = b
		}
	}
	for i := range 60 {
		f.Add(uint8(i), uint8(max(0, i%9-4)), uint16(i*37), bytes.Repeat([]byte{byte(i * 29)}, i%4))
	}
	f.Fuzz(func(t *testing.T, table, component uint8, offset uint16, patch []byte) {
		d := newDisk(t)
		d.must(d.MkdirAll("/t"))
		for i, c := range components {
			b := bytes.Clone(originals[names[int(table)%len(names)]+string(c)])
			if at := int(offset) % len(b); i == int(component)%len(components) && copy(b[at:], patch) == 0 {
				b = b[:at]
			}
			d.must(vfs.WriteFile(d, "/t/nb-1-big-"+string(c), b))
		}
		if code, out, _ := d.run("dump", "/t"); code == 0 && !json.Valid([]byte(out)) {
			t.Errorf("invalid JSON: %s", out)
		}
		for _, line := range []string{"dump /t -d", "partitions /t -t 0", "metadata /t", "verify /t",
			"scrub /t --to /o"} {
			d.run(strings.Fields(line)...)
		}
	})
}

// uncompress rewrites the SSTable in one directory to another, without compression.
func (d disk) uncompress(from, to string) {
	x := &tool{fs: d.FS}
	found, err := x.find([]string{from})
	d.must(err)
	d.must(d.MkdirAll(to))
	d.must(x.with(found[0], func(t *sstable.Table) error {
		def := *t.Schema()
		def.Options.Compression = nil
		_, err := sstable.Write(sstable.WriterOptions{FS: d.FS, Dir: to, Table: &def, Partitioner: t.Partitioner(),
			Descriptor: t.Descriptor(), Keys: t.Keys()}, t.Scan(everything(), sstable.ReadOptions{}))
		return err
	}))
}

// wide is a partition that repeats one row with ascending clusterings.
type wide struct {
	row.Partition
	def        *schema.Table
	row        *row.Unfiltered
	next, rows int32
	buffer     []byte
}

func (w *wide) Next() (*row.Unfiltered, error) {
	if w.next++; w.next > w.rows {
		return nil, nil
	}
	w.buffer, w.row.Row.Clustering = row.AppendClustering(w.buffer[:0], w.def, [][]byte{types.AppendInt(nil, w.next)})
	return w.row, nil
}

// TestLargePartition checks that memory does not grow with a partition, which has 1 GiB in a soak test.
func TestLargePartition(t *testing.T) {
	rows := int32(16 << 10)
	if testenv.Soak() > 0 {
		rows = 1 << 20
	}
	d := newDisk(t)
	def, err := rowtest.ParseTable(columns)
	d.must(err)
	ps, err := rowtest.Parse(def, token.Murmur3Partitioner{}, "partition 1\nrow 1 v="+strings.Repeat("x", 1024)+"@1\n")
	d.must(err)
	p, err := row.BufferedPartitions(false, ps...).Next()
	d.must(err)
	first, err := p.Next()
	d.must(err)
	d.must(d.MkdirAll("/t"))
	w, err := sstable.NewWriter(sstable.WriterOptions{FS: d.FS, Dir: "/t", Table: def, Keys: 1,
		Partitioner: token.Murmur3Partitioner{}, Descriptor: sstable.Descriptor{Version: sstable.NB, ID: "1"}})
	d.must(err)
	d.must(w.Append(&wide{Partition: p, def: def, row: first, rows: rows}))
	_, err = w.Finish()
	d.must(err)
	d.expect("partitions /t", fmt.Sprintf("rows: %d,", rows))
	for _, line := range []string{"dump /t", "dump /t -l -k 1", "partitions /t", "verify -e /t"} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		code, errs := d.runTo(io.Discard, strings.Fields(line)...)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; code != 0 || allocated > 8<<20 {
			t.Errorf("%s allocated %d bytes; exit code %d: %s", line, allocated, code, errs)
		}
	}
}

// TestOtherVersions runs the commands on an SSTable of Cassandra 3.0, and on one of version da, whose Data.db is that
// of version oa.
func TestOtherVersions(t *testing.T) {
	d := newDisk(t)
	d.fixture("cassandra3/udt_30")
	d.expect("dump -d /cassandra3/udt_30", "z=5 ts=10")
	d.expect("metadata /cassandra3/udt_30", "me-1-big")
	d.expect("scrub --to /sound /cassandra3/udt_30", "OK", "Wrote /sound/me-1-big-Data.db")

	d.fixture("oa_large")
	d.must(d.MkdirAll("/trie"))
	sets, _, err := sstable.List(d, "/oa_large")
	d.must(err)
	for _, c := range []sstable.Component{sstable.Data, sstable.Statistics, sstable.CompressionInfo} {
		d.must(d.Link("/oa_large/"+sets[0].File(c), "/trie/da-1-bti-"+string(c)))
	}
	for _, command := range []string{"dump -d", "dump -e", "dump -d -k 1"} {
		if diff := firstDifference(d.ok(command+" /trie"), d.ok(command+" /oa_large")); diff != "" {
			t.Errorf("%s: %s", command, diff)
		}
	}
	for _, command := range []string{"metadata", "partitions", "verify -e"} {
		d.expect(command+" /trie", "da-1-bti")
	}
	d.change("/trie/da-1-bti-Data.db", func(b []byte) []byte { b[len(b)-9] ^= 1; return b })
	d.expect("scrub --to /salvaged /trie", "checksum mismatch", "Wrote /salvaged/oa-")
	d.ok("verify -e /salvaged")

	d.must(vfs.WriteFile(d, "/ks-t-ka-1-Data.db", nil))
	if code, _, errs := d.run("dump", "/ks-t-ka-1-Data.db"); code != 1 || !strings.Contains(errs, "upgradesstables") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}

// TestForgedLines: the keys and values of a row, which is large enough to come in pieces, cannot start a line.
func TestForgedLines(t *testing.T) {
	const forged, elements = "\nforged", 20_000
	d, by := newDisk(t), token.Murmur3Partitioner{}
	def, err := rowtest.ParseTable("k text | c text | m map<text,text>")
	d.must(err)
	var b row.Builder
	b.Reset()
	b.Begin(def, []byte(forged))
	b.BeginRow([]byte(forged))
	for i := range elements {
		b.Cell(def.Regulars[0],
			row.Cell{LocalTime: row.NoDeletionTime, Path: fmt.Append(nil, "element", i), Value: []byte(forged)})
	}
	b.EndRow()
	updates, err := row.Updates(b.Finish(nil))
	d.must(err)
	var u row.Update
	d.must(u.Reset(updates[0], def, by))
	d.must(d.MkdirAll("/t"))
	w, err := sstable.NewWriter(sstable.WriterOptions{FS: d.FS, Dir: "/t", Table: def, Partitioner: by, Keys: 1,
		Descriptor: sstable.Descriptor{Version: sstable.NB, ID: sstable.SequenceID(1)}})
	d.must(err)
	d.must(w.Append(&u))
	_, err = w.Finish()
	d.must(err)
	for command, want := range map[string]int{"dump": elements, "dump -d": elements, "metadata": 0, "partitions": 0} {
		out := d.ok(command + " /t")
		if strings.Contains(out, forged) || !strings.Contains(out, "forged") || strings.Count(out, "element") != want {
			t.Errorf("%s: %.500q", command, out)
		}
	}
}

func TestBlockersWithNanosecondTimestamps(t *testing.T) {
	d := newDisk(t)
	d.write("/a", 1, true, "partition 1\nrow 1 v=old@1700000000000000005\n")
	d.write("/b", 1, true, "partition 1\nrow 3 v=expired@1700000000000000010!60/1000\n")
	d.expect("expired-blockers /a /b", "blocks 1 expired sstables")
}
