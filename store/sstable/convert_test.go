package sstable

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) read(d Descriptor, c Component) []byte {
	b, _ := vfs.ReadFile(w.fs, path(dir, d, c), 1<<30)
	return b
}

// copyAs copies an SSTable of version nb as me, or one of version oa as da. Their Data files do not differ. Tests use
// it for content that no Cassandra of today can be made to write.
func (w *world) copyAs(v Version, d Descriptor, legacyShards bool) Descriptor {
	to, files := Descriptor{v, d.ID}, map[Component][]byte{}
	for _, c := range []Component{Data, Statistics, CompressionInfo, CRC, Digest} {
		files[c] = w.read(d, c)
	}
	if v != da {
		files[Index], files[Summary] = w.read(d, Index), w.read(d, Summary)
		files[Filter] = []byte{3: 5, 7: 1, 15: 0} // has no key
		m, err := decodeMeta(files[Statistics], NB, layout{})
		w.must(err)
		m.legacyShards = legacyShards
		parts, _ := metaParts(files[Statistics], layout{})
		stats := m.appendStats(nil, layout{}, nil)
		parts[metaStats] = slices.Delete(stats, m.labels.pending, m.labels.transient+1)
		toc, body := appendU32(nil, metaKinds), []byte(nil)
		for i, p := range parts {
			toc, body = appendU32(appendU32(toc, uint32(i)), uint32(4+8*metaKinds+len(body))), append(body, p...)
		}
		files[Statistics] = append(toc, body...)
		if b := files[CompressionInfo]; b != nil {
			info, err := decodeCompression(&decoder{all: b}, int64(len(b)), layout{})
			w.must(err)
			files[CompressionInfo] = slices.Delete(b, int(info.offsetsAt)-16, int(info.offsetsAt)-12) // MaxStored
		}
	}
	for c, b := range files {
		if b != nil {
			w.must(vfs.WriteFile(w.fs, path(dir, to, c), b))
		}
	}
	return to
}

// convert converts SSTables for a table, in pieces of the given size, and returns the text form of the result.
func (w *world) convert(to *schema.Table, pieceBytes int64, from ...Descriptor) (text string, pieces int, err error) {
	c := NewConverter(to, w.by)
	defer func() { w.must(c.Close()) }()
	for _, d := range from {
		if err := c.Add(w.fs, dir, d); err != nil {
			return "", 0, err
		}
	}
	for w.next += 100; ; pieces++ {
		out, ok, err := c.Write(w.options(""), pieceBytes)
		if !ok || err != nil {
			if c.HiddenRows > 0 {
				text += fmt.Sprintf("%d hidden rows\n", c.HiddenRows)
			}
			return text, pieces, err
		}
		t, err := Open(OpenOptions{FS: w.fs, Dir: dir, Descriptor: out.Descriptor, Table: to, Cache: w.cache})
		w.must(err)
		w.must(cmp.Or(t.Verify(true), t.CheckSchema()))
		if t.meta.legacyShards {
			w.t.Error("the result would be converted again")
		}
		text += printAll(w.t, to, t.Scan(allRows(), ReadOptions{}))
		w.must(t.Unref())
	}
}

func (w *world) openReadOnly(d Descriptor) (*Table, error) {
	return Open(OpenOptions{FS: w.fs, Dir: dir, Descriptor: d, Cache: w.cache, ReadOnly: true})
}

// TestConvertGoldenTables gives the golden tables another version. They must read and convert to the same rows.
func TestConvertGoldenTables(t *testing.T) {
	for _, name := range goldenNames(t) {
		if name == "compress_ratio" { // Cassandra 3 has no uncompressed chunks
			continue
		}
		t.Run(name, func(t *testing.T) {
			w, d := goldenWorld(t, name)
			other := w.copyAs(map[Version]Version{NB: "me", OA: da}[d.Version], d, false)
			native := w.open(d)
			want := w.scan(native, ReadOptions{})
			got, pieces, err := w.convert(w.table, 1, other)
			if err != nil || got != want || int64(pieces) != native.Keys() {
				t.Fatalf("%v, %d pieces: %s", err, pieces, difference(got, want))
			}
			if _, err := w.tryOpen(other); err == nil || !strings.Contains(err.Error(), "ctl import") {
				t.Errorf("opening it for a table: %v", err)
			}
			tab, err := w.openReadOnly(other)
			w.must(err)
			w.must(tab.Verify(true))
			if got := w.scan(tab, ReadOptions{}); got != want {
				t.Fatalf("scan of the converted SSTable differs: %s", difference(got, want))
			}
			for _, key := range []row.Key{native.FirstKey(), native.LastKey(), {Prefix: 1 << 63, Bytes: []byte("?")}} {
				var texts [2][]byte
				for i, from := range []*Table{native, tab} {
					p, err := from.Get(key, allRows(), ReadOptions{})
					w.must(err)
					if p != nil {
						texts[i], err = rowtest.Print(nil, w.table, p)
						w.must(errors.Join(err, p.Close()))
					}
				}
				if string(texts[0]) != string(texts[1]) {
					t.Errorf("Get %#x: %s", key.Bytes, difference(string(texts[1]), string(texts[0])))
				}
			}
		})
	}
}

// TestConvertRejectsCorruption changes one byte of Data, or removes its last partition.
func TestConvertRejectsCorruption(t *testing.T) {
	for v, native := range map[Version]Version{"me": NB, da: OA} {
		for _, keep := range []Component{CompressionInfo, CRC, Digest, ""} {
			w := newWorld(t, "k int || v text")
			if keep != CompressionInfo {
				w.table.Options.Compression = nil
			}
			ks := w.parse("partition 1\nrow v=something@1\npartition 2\nrow v=something@1")
			d := w.copyAs(v, w.write(native, ks), false)
			for _, c := range []Component{CRC, Digest} {
				if c != keep {
					_ = w.fs.Remove(path(dir, d, c))
				}
			}
			b := w.read(d, Data)
			b[len(b)-3] ^= 1
			if keep == "" {
				b = b[:len(b)/2]
			}
			w.must(vfs.WriteFile(w.fs, path(dir, d, Data), b))
			if _, _, err := w.convert(w.table, math.MaxInt64, d); !errors.Is(err, ErrCorrupt) {
				t.Errorf("%s with %q: got %v", v, keep, err)
			}
		}
	}
}

// concat parses each text as a partition, and returns one partition with all their items, even if they do not ascend.
func (w *world) concat(texts ...string) []*row.Buffered {
	all := w.parse("partition 1\n" + texts[0])
	for _, text := range texts[1:] {
		all[0].Rows = append(all[0].Rows, w.parse("partition 1\n" + text)[0].Rows...)
	}
	return all
}

func (w *world) wantConverted(to *schema.Table, want string, from ...Descriptor) {
	w.t.Helper()
	if got, _, err := w.convert(to, math.MaxInt64, from...); err != nil || got != want {
		w.t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}
}

func TestConvertJoinsRepeatedPositions(t *testing.T) {
	w := newWorld(t, "k int | c int | v int, m map<int,text>")
	d := w.write(NB, w.concat("row 1 live=5 v=1@5", "row 1 m[]=~@6/100", "row 1 v=2@4 m[1]=x@7",
		"range >=2 <3 del=5/100", "range >=3 <4 del=6/100", "range >=4 <=5 del=6/100", "row 6 v=3@1"))
	w.wantConverted(w.table, `partition 1
row 1 live=5 v=1@5 m[]=~@6/100 m[1]=x@7
mark <2 - 5/100
mark <3 5/100 6/100
mark >5 6/100 -
row 6 v=3@1
`, w.copyAs("me", d, false))
	if err := w.open(d).Verify(true); !errors.Is(err, ErrCorrupt) {
		t.Errorf("version nb may not repeat a position, got %v", err)
	}
}

// TestConvertLegacyCounters has a node's increments in two SSTables. They must be added up, and the sum must not grow
// when it is merged with itself, as on a read from two replicas.
func TestConvertLegacyCounters(t *testing.T) {
	w := newWorld(t, "k int | c int | s counter static, v counter")
	shard := func(id, clock, part int) string { return fmt.Sprintf("%032x%016x%016x", id, clock, part) }
	text := func(context string) string {
		return fmt.Sprintf("partition 1\nstatic s=#0x%s@1\nrow 1 v=#0x%[1]s@1\n", context)
	}
	write := func(context string) Descriptor { return w.copyAs("me", w.write(NB, w.parse(text(context))), true) }
	// Shard 1 is local, shard 2 is a copy of another node's, and shard 3 is global.
	a := write("000200008002" + shard(1, 1, 10) + shard(2, 5, 100) + shard(3, 1, 1000))
	b := write("00010000" + shard(1, 2, 20) + shard(2, 4, 90))
	if got := ConversionOf(w.fs, dir, a); got != ConvertTogether {
		t.Errorf("got conversion %d", got)
	}
	w.wantConverted(w.table, text("00018002"+shard(1, 3, 30)+shard(2, 5, 100)+shard(3, 1, 1000)), a, b)

	// A scrub keeps the local shards, so its output must still be converted.
	source, err := w.openReadOnly(b)
	w.must(err)
	defer source.Unref()
	o := w.options("")
	o.Inherit([]*Table{source})
	_, err = Write(o, source.Scan(allRows(), ReadOptions{}))
	w.must(err)
	if got := ConversionOf(w.fs, dir, o.Descriptor); got != ConvertTogether {
		t.Errorf("a rewritten SSTable needs conversion %d", got)
	}
}

// TestConvertSuperColumnTombstones has deleted super columns inside and at the edges of range tombstones.
func TestConvertSuperColumnTombstones(t *testing.T) {
	w := newWorld(t, "k int | c int | m map<int,text>")
	ks := w.parse(`partition 1
range >=1 <=4 del=5/100
row 1 del=6/100 m[1]=a@7 m[2]=b@8!60/160
row 2 m[1]=~@9/100
row 4 m[]=~@7/100
row 5 del=3/100 m[]=~@4/100 m[1]=c@5`)
	w.table.Regulars[0].Name = ""
	d := w.write(NB, ks)
	if got := ConversionOf(w.fs, dir, d); got != ConvertAlone {
		t.Errorf("got conversion %d", got)
	}
	w.wantConverted(newWorld(t, "k int | c int, d int desc | v text").table, `partition 1
mark <1 - 6/100
row 1,2 v=b@8!60/160
row 1,1 v=a@7
mark >1 6/100 5/100
row 2,1 v=~@9/100
mark <4 5/100 7/100
mark >4 7/100 -
mark <5 - 4/100
row 5,1 v=c@5
mark >5 4/100 -
`, d)
}

// oldWorld copies a table of testdata/cassandra3 into memory.
func oldWorld(t testing.TB, name string) (*world, Descriptor) {
	w := newWorld(t, "k int || v int")
	files, _ := filepath.Glob(filepath.Join("testdata/cassandra3", name, "*-big-*"))
	var d Descriptor
	for _, f := range files {
		b, err := os.ReadFile(f)
		w.must(cmp.Or(err, vfs.WriteFile(w.fs, filepath.Join(dir, filepath.Base(f)), b)))
		d, _, _ = ParseFile(filepath.Base(f))
	}
	return w, d
}

// TestConvertCassandra3 converts SSTables that Cassandra 3.0 and 3.11 wrote. testdata/cassandra3/make.py has their
// content.
func TestConvertCassandra3(t *testing.T) {
	point := &types.Type{Kind: types.UDT, Keyspace: "old", Name: "point", FieldNames: []string{"x", "y"},
		Elems: []*types.Type{types.Native(types.Int), types.Native(types.Int)}}
	udt := func(a *types.Type) func(*schema.Table) {
		return func(s *schema.Table) {
			s.Clustering[0].Type = point.Freeze()
			s.Column("a").Type = a
			s.Column("f").Type = point.Freeze()
			s.Column("l").Type = types.SetOf(point.Freeze(), false)
			s.Dropped = []schema.DroppedColumn{{Name: "gone", Kind: schema.Regular, DroppedMicros: 20, ID: 9,
				Type: types.TupleOf(point.Elems...)}}
		}
	}
	const udts, declared = "k int | c int | a int, f int, l int, z int", "k text | column1 text | v int static, value blob"
	sparse := func(s *schema.Table) { s.Compact = schema.Sparse }
	var got strings.Builder
	for _, c := range []struct {
		name, table string
		change      func(*schema.Table)
	}{
		{"super", "k text | c text, d int | v text", nil},
		{"super", "k text | c text, d text | v text", nil},
		{"super_declared", "k text | c text, d text | v blob", nil},
		{"super_declared", "k text | c text, d text | v text", nil},
		{"super_counter", "k text | c text, d text | v counter", nil},
		{"super_counter", "k text | c text, d text | v blob", nil},
		{"hidden", declared, sparse},
		{"declared_ascii", declared, sparse},
		{"hidden_ascii", declared, sparse},
		{"hidden_ascii", strings.Replace(declared, "column1 text", "column1 ascii", 1), nil},
		{"short_names", "k text | c text, d text | value text", nil},
		{"dense", "k int | c int desc, d text | v text", nil},
		{"dense", "k int | c int desc, d text | w text", nil},
		{"keys_only", "k int | c int | value int", func(s *schema.Table) {
			s.Regulars[0].Type = types.Native(types.Empty)
		}},
		{"udt_30", udts, udt(point.Freeze())},
		{"udt_311", udts, udt(point)},
	} {
		w, d := oldWorld(t, c.name)
		to := newWorld(t, c.table).table
		if c.change != nil {
			c.change(to)
		}
		text, _, err := w.convert(to.Finish(), math.MaxInt64, d)
		if err != nil {
			text = fmt.Sprintln("error:", err)
		}
		fmt.Fprintf(&got, "== %s into %s\n%s", c.name, c.table, text)
		// A tool has no schema.
		if _, err := w.openReadOnly(d); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	checkGolden(t, "testdata/cassandra3/converted.txt", got.String())
}

func TestOverflowedExpiryNamesRemedy(t *testing.T) {
	r := rowDecoder{bases: Bases{MinLocalTime: -5}}
	if _, err := r.localTime(4); !strings.Contains(fmt.Sprint(err), "--reinsert-overflowed-ttl") {
		t.Errorf("got %v", err)
	}
}

func TestCheckName(t *testing.T) {
	for name, want := range map[string]string{
		"ma-1-big-Data.db": "<nil>", "da-3g9z_0m4q_1abcd0000000000000-bti-Data.db": "<nil>",
		"lb-1-big-Data.db": "upgradesstables", "ks-t-ka-1-Data.db": "upgradesstables",
		"ks-t.idx-jb-1-Data.db": "upgradesstables", "pa-1-big-Data.db": "supported: ma",
		"ea-1-bti-Data.db": "unsupported SSTable format", "da-1-big-Data.db": "unsupported SSTable format",
	} {
		if got := fmt.Sprint(CheckName(name)); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// TestLegacySSTables reads the files with which Cassandra tests its own compatibility. In each table, 5 partitions have
// either one row or 50, and a value is either text or a counter at 1.
func TestLegacySSTables(t *testing.T) {
	root := testenv.LegacySSTables()
	if root == "" {
		t.Skip("runs with HELENUS_LEGACY_SSTABLES set to test/data/legacy-sstables in Cassandra's source tree")
	}
	for _, v := range []Version{"ma", "mb", "mc", "md", "me", "na", NB, OA, da} {
		for _, kind := range []string{"simple", "simple_counter", "clust", "clust_counter"} {
			dirs, _ := filepath.Glob(fmt.Sprintf("%s/%s/legacy_tables/legacy_%[2]s_%s", root, v, kind))
			if len(dirs) == 0 {
				t.Errorf("no table %s of version %s", kind, v)
				continue
			}
			compact, _ := filepath.Glob(dirs[0] + "_compact")
			if v == "na" {
				compact = nil // These are from a development build of 2017, before the version got its last field.
			}
			for _, from := range append(dirs, compact...) {
				t.Run(filepath.Base(from), func(t *testing.T) { checkLegacySSTable(t, from, kind) })
			}
		}
	}
}

func checkLegacySSTable(t *testing.T, from, kind string) {
	w := newWorld(t, "k int || v int")
	sets, _, err := List(vfs.NewReal(), from)
	w.must(err)
	source, err := Open(OpenOptions{FS: vfs.NewReal(), Dir: from, Descriptor: sets[0], Cache: w.cache, ReadOnly: true})
	w.must(err)
	defer source.Unref()
	w.table, w.by = source.Schema(), source.Partitioner()
	c := NewConverter(w.table, w.by)
	defer c.Close()
	w.must(c.Add(vfs.NewReal(), from, sets[0]))
	out, _, err := c.Write(w.options(""), math.MaxInt64)
	w.must(err)
	converted := w.open(out.Descriptor)
	w.must(converted.Verify(true))
	counter, cells := strings.Contains(kind, "counter"), 0
	if got, want := w.scan(converted, ReadOptions{}), w.scan(source, ReadOptions{}); !counter && got != want {
		t.Errorf("converted SSTable differs from its source: %s", difference(got, want))
	}
	perKey := map[bool]int{false: 1, true: 50}[strings.Contains(kind, "clust")]
	for k := range 5 {
		key := []byte(fmt.Sprint(k))
		p, err := converted.Get(row.Key{Prefix: w.by.Prefix(key), Bytes: key}, allRows(), ReadOptions{})
		w.must(err)
		b, err := row.Buffer(p)
		w.must(errors.Join(err, p.Close()))
		for _, u := range append(b.Rows, row.Unfiltered{Row: cmp.Or(b.Static, &row.Row{})}) {
			for _, cell := range u.Row.Cells {
				if v := cell.Value; (counter && row.CounterSum(v) == 1) ||
					(perKey == 1 && string(v) == "foo bar baz") ||
					(!counter && perKey > 1 && len(v) == 128) {
					cells++
				}
			}
		}
	}
	if cells != 5*perKey {
		t.Errorf("found %d of %d values", cells, 5*perKey)
	}
}

// FuzzConvert converts arbitrary files. Data is uncompressed and has no checksums, so that it reaches the decoders.
func FuzzConvert(f *testing.F) {
	add := func(w *world, d Descriptor) {
		t, err := w.openReadOnly(d)
		w.must(err)
		var data window
		data.open(t.data, ReadOptions{})
		defer data.close()
		b, err := data.peek(int(t.data.size))
		w.must(err)
		f.Add(d.Version == da, w.read(d, Statistics), w.read(d, Index), slices.Clone(b))
	}
	for _, name := range []string{"super", "super_declared", "super_counter", "hidden", "dense", "udt_30", "udt_311"} {
		add(oldWorld(f, name))
	}
	for _, name := range []string{"oa_deletions", "oa_statics"} {
		w, d := goldenWorld(f, name)
		add(w, w.copyAs(da, d, false))
	}
	blocks := newWorld(f, wideTable).cache
	f.Fuzz(func(t *testing.T, trie bool, statistics, index, data []byte) {
		w, d := &world{t: t, fs: vfstest.NewMem(), cache: blocks, by: token.Murmur3Partitioner{}}, Descriptor{"me", "1"}
		if trie {
			d.Version = da
		}
		w.must(w.fs.MkdirAll(dir))
		for c, b := range map[Component][]byte{Statistics: statistics, Index: index, Data: data} {
			w.must(vfs.WriteFile(w.fs, path(dir, d, c), b))
		}
		tab, err := w.openReadOnly(d)
		if err != nil {
			return
		}
		to := *tab.Schema()
		w.must(tab.Unref())
		if m := to.Column(""); tab.meta.header.isSuper() && m.IsComplex() {
			to.Clustering = append(slices.Clone(to.Clustering), &schema.Column{Name: "d", Type: m.Type.Elems[0]})
			to.Regulars = []*schema.Column{{Name: "v", Kind: schema.Regular, Type: m.Type.Elems[1]}}
		}
		_, _, _ = w.convert(to.Finish(), math.MaxInt64, d) // fails the test if the result cannot be read
	})
}
