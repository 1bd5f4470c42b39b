package fql

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
)

const epochMillis = 1_800_000_000_000

func name(s string) []byte { return append([]byte{codeName + byte(len(s))}, s...) }

func text(s string) []byte {
	if len(s) < 32 {
		return append([]byte{codeText + byte(len(s))}, s...)
	}
	return append(binary.AppendUvarint([]byte{codeLongText}, uint64(len(s))), s...)
}

func blob(b []byte) []byte {
	return slices.Concat(binary.LittleEndian.AppendUint16([]byte{codeLength16}, uint16(len(b)+1)), []byte{codeBytes}, b)
}

func framed(flags uint32, payload []byte) []byte {
	b := binary.LittleEndian.AppendUint32(nil, flags|uint32(len(payload)))
	return slices.Concat(b, payload, make([]byte, -len(payload)&3))
}

// head returns the fields that all records of Cassandra start with.
func head(kind string, millis int64, v proto.Version, params proto.Params) []byte {
	request := proto.Request{Header: proto.Header{Op: proto.OpQuery}, Params: params}
	return slices.Concat(name("version"), []byte{0}, name("type"), text(kind),
		name("query-start-time"), binary.LittleEndian.AppendUint64([]byte{codeInt64}, uint64(epochMillis+millis)),
		name("protocol-version"), []byte{codeUint8, byte(v)},
		name("query-options"), blob(request.AppendBody(nil, v)[4:]),
		name("generated-timestamp"), []byte{codeFloat32, 0, 0, 0, 0xdf},
		name("generated-now-in-seconds"), []byte{codeInt32, 1, 2, 3, 4}, name("keyspace"), text("shop"))
}

func query(millis int64, cql string) []byte {
	params := proto.Params{Consistency: helenus.One}
	return framed(0, slices.Concat(head("single-query", millis, proto.V4, params), name("query"), text(cql)))
}

// cassandraSample returns the entries of a file, of which all but the first are records.
func cassandraSample() [][]byte {
	paged := proto.Params{Consistency: helenus.Quorum, PageSize: 3, PagingState: []byte{1}, Keyspace: []byte("other"),
		Values: []proto.Value{{Bytes: []byte{7}}, {}, {Bytes: []byte{}}}}
	return [][]byte{
		framed(wordMetadata, []byte("SCQStore.")),
		query(2, "a long statement with cheese: \xed\xa0\xbe\xed\xb7\x80"),
		framed(0, slices.Concat(head("single-query", 1, proto.V5, paged), name("query"), text("paged"))),
		framed(0, slices.Concat(head("batch", 3, proto.V3, proto.Params{Consistency: helenus.All}),
			name("batch-type"), text("COUNTER"), name("queries"), []byte{2}, text("b1"), text("b2"),
			name("values"), []byte{2, 2}, blob([]byte{9}), []byte{codeNull, 0})),
	}
}

func line(millis int64, fields string) string {
	start := time.UnixMilli(epochMillis + millis).UTC().Format(time.RFC3339Nano)
	return `{"timestamp":"` + start + `","type":"QUERY","consistency":"ONE",` + fields + "}\n"
}

func helenusSample() string {
	return line(5, `"batch":"aa","batch_kind":"UNLOGGED","query":"b1","values":["1","2","3","4"],`+
		`"bound":["AQ==",null,"unset",""]`) +
		line(5, `"keyspace":"shop","query":"between","page":true,"page_size":7`) +
		line(5, `"batch":"aa","batch_kind":"UNLOGGED","query":"b2"`) +
		line(6, `"batch":"bb","batch_kind":"LOGGED","query":"whole"`) +
		line(6, `"batch":"bb","batch_kind":"LOGGED","query":"cut","truncated":true`) +
		line(7, `"query":"without bound","values":["1"]`) +
		line(8, `"query":"secret","redacted":true`) +
		line(9, `"query":"timed out","error":"timeout"`) +
		line(9, `"query":"bad","values":["1"],"bound":["!"]`) +
		`{"type":"RECORDS_DROPPED","count":12}` + "\n" + `{"type":"FUTURE"}` + "\n" +
		strings.Repeat("x", 2*bufferBytes) + "\n" +
		line(0, `"query":"slow"`) + `{"timestamp":`
}

func writeLog(t testing.TB, files map[string][]byte) *Log {
	root := t.TempDir()
	var dirs []string
	for path, data := range files {
		path = filepath.Join(root, path)
		dirs = append(dirs, filepath.Dir(path))
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	l, err := Open(dirs)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func readAll(t testing.TB, l *Log) (records []*Record, skipped Skipped) {
	r := l.NewReader()
	defer r.Close()
	for {
		record, err := r.Next()
		if errors.Is(err, io.EOF) {
			return records, r.Skipped
		}
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, record)
	}
}

func describe(r *Record) string {
	out := fmt.Sprintf("%d %s page=%d,%t batch=%t,%d", r.Start.UnixMilli()-epochMillis, r.Consistency, r.PageSize,
		r.IsLaterPage, r.IsBatch, r.BatchType)
	for _, s := range r.Statements {
		out += fmt.Sprintf(" | %s: %s", s.Keyspace, s.Text)
		for _, v := range s.Values {
			switch {
			case v.Unset:
				out += " unset"
			case v.Bytes == nil:
				out += " null"
			default:
				out += fmt.Sprintf(" 0x%x", v.Bytes)
			}
		}
	}
	return out + "\n"
}

func TestLogsOfBothProductsAreMerged(t *testing.T) {
	records, skipped := readAll(t, writeLog(t, map[string][]byte{
		"a/20270105-19.cq4":        append(slices.Concat(cassandraSample()...), 0, 0, 0, 0xc0),
		"a/20270105-20.cq4":        append(query(60_000, "next file"), make([]byte, 100)...),
		"a/metadata.cq4t":          []byte("ignored"),
		"b/queries-00000001.jsonl": []byte(helenusSample()),
	}))
	var got strings.Builder
	for _, r := range records {
		got.WriteString(describe(r))
	}
	const want = `0 ONE page=0,false batch=false,0 | : slow
1 QUORUM page=3,true batch=false,0 | other: paged 0x07 null 0x
2 ONE page=0,false batch=false,0 | shop: a long statement with cheese: 🧀
3 ALL page=0,false batch=true,2 | shop: b1 0x09 null | shop: b2
5 ONE page=7,true batch=false,0 | shop: between
5 ONE page=0,false batch=true,1 | : b1 0x01 null unset 0x | : b2
60000 ONE page=0,false batch=false,0 | shop: next file
`
	if got.String() != want {
		t.Fatalf("read\n%swant\n%s", &got, want)
	}
	if offset := records[2].Position.Offset; offset != 16 {
		t.Errorf("the first record of Cassandra is at %d, want 16", offset)
	}
	counts := map[Reason]int64{}
	for why, skip := range skipped {
		counts[why] = skip.Count
	}
	wantCounts := map[Reason]int64{Incomplete: 2, Redacted: 1, Failed: 1, Corrupt: 2, Dropped: 12, Unfinished: 1}
	if fmt.Sprint(counts) != fmt.Sprint(wantCounts) {
		t.Errorf("skipped %v, want %v", counts, wantCounts)
	}
}

func decodeAll(t testing.TB, path string, data []byte) (entries int, skipped Skipped) {
	skipped = Skipped{}
	d := newDecoder(path, bytes.NewReader(data), skipped)
	for ; ; entries++ {
		e, err := d.next()
		if errors.Is(err, io.EOF) {
			return entries, skipped
		}
		if err != nil || e.Position.Offset >= int64(len(data)) {
			t.Fatalf("entry %+v of %d bytes: %v", e, len(data), err)
		}
	}
}

func TestFileThatIsCutOffAnywhere(t *testing.T) {
	var data []byte
	for i, entry := range cassandraSample() {
		for n := range entry {
			entries, skipped := decodeAll(t, "a.cq4", slices.Concat(data, entry[:n]))
			if entries != max(i-1, 0) || len(skipped) != min(n, 1) {
				t.Fatalf("%d bytes of entry %d: read %d, skipped %v", n, i, entries, skipped)
			}
		}
		data = append(data, entry...)
	}
}

func TestCorruptionIsCounted(t *testing.T) {
	good := query(1, "good")
	for why, bad := range map[Reason][]byte{
		Corrupt:    framed(0, good[4:len(good)-8]),
		Unfinished: framed(wordUnfinished, nil),
		Unreadable: make([]byte, 4096),
		TooLarge:   framed(0, make([]byte, recordBytesMax+1)),
	} {
		want := 1
		if why == Corrupt || why == TooLarge {
			want = 2
		}
		entries, skipped := decodeAll(t, "a.cq4", slices.Concat(good, bad, good))
		if entries != want || skipped[why] != (Skip{1, Position{"a.cq4", int64(len(good))}}) {
			t.Errorf("%s: read %d, skipped %v", why, entries, skipped)
		}
	}
}

func TestReadAheadIsBounded(t *testing.T) {
	const count = 400
	record := query(1, strings.Repeat("x", 100_000))
	r := writeLog(t, map[string][]byte{"a/a.cq4": bytes.Repeat(record, count)}).NewReader()
	defer r.Close()
	for i := range count {
		if _, err := r.Next(); err != nil || len(r.ahead)*100_000 > sortBytesMax {
			t.Fatalf("record %d: %d records ahead: %v", i, len(r.ahead), err)
		}
	}
}

func TestOpenRejectsOtherFiles(t *testing.T) {
	for _, path := range []string{t.TempDir(), "doc.go", "missing"} {
		if _, err := Open([]string{path}); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestFileWithSeveralNamesIsReadOnce(t *testing.T) {
	path := writeLog(t, map[string][]byte{"a/a.cq4": query(1, "SELECT")}).nodes[0][0].path
	t.Chdir(filepath.Dir(path))
	if err := os.Symlink(".", "link"); err != nil {
		t.Fatal(err)
	}
	l, err := Open([]string{path, path, ".", "link"})
	if err != nil {
		t.Fatal(err)
	}
	if records, _ := readAll(t, l); len(records) != 1 {
		t.Errorf("read %d records, want 1", len(records))
	}
}

func FuzzDecoders(f *testing.F) {
	f.Add(slices.Concat(cassandraSample()...))
	f.Add([]byte(helenusSample()[:1200]))
	f.Fuzz(func(t *testing.T, data []byte) {
		decodeAll(t, "a.cq4", data)
		decodeAll(t, "a.jsonl", data)
	})
}
