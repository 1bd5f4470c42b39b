package textfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

var (
	cqlsh   = Dialect{Delimiter: ',', Quote: '"', Escape: '\\'}
	rfc4180 = Dialect{Delimiter: ',', Quote: '"', Escape: '"'}
)

func csvReader(d Dialect, text string) *CSVReader {
	return NewCSVReader(d, NewLineReader(iotest.OneByteReader(strings.NewReader(text)), Encoding{}).Next)
}

// readRows returns the fields of the records that are not empty lines.
func readRows(r *CSVReader) (rows [][]string, _ error) {
	for {
		record, err := r.Next()
		if errors.Is(err, io.EOF) {
			return rows, nil
		}
		if err != nil {
			return rows, err
		}
		if record.Fields != nil {
			rows = append(rows, record.Fields)
		}
	}
}

func TestCSV(t *testing.T) {
	for _, tt := range []struct {
		dialect    Dialect
		text, want string
	}{
		{cqlsh, "", `[]`},
		{cqlsh, "a,\"b \"\"c\"\"\"\r\n", `[["a" "b \"c\""]]`},
		{cqlsh, `"",x`, `[["" "x"]]`},
		{cqlsh, `a\,b,`, `[["a,b" ""]]`},
		{cqlsh, "p1,27\" monitor\np2,24\" monitor\n", `[["p1" "27\" monitor"] ["p2" "24\" monitor"]]`},
		{cqlsh, `{"size":1},Ada "Addy" North`, `[["{\"size\":1}" "Ada \"Addy\" North"]]`},
		{cqlsh, "a\rb\r\n\r\nc\n", `[["a"] ["b"] ["c"]]`},
		{cqlsh, "\"a\r\n\nb\rc\",d\\\r\ne", `[["a\r\n\nb\rc" "d\r\ne"]]`},
		{rfc4180, `"north,east","say ""hi""",C:\logs`, `[["north,east" "say \"hi\"" "C:\\logs"]]`},
		{cqlsh, "a\n\"open\nb\n", "line 2: unterminated quoted field"},
		{cqlsh, `a\`, "line 1: file ends with an escape character"},
	} {
		rows, err := readRows(csvReader(tt.dialect, tt.text))
		got := fmt.Sprintf("%q", rows)
		if err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%q: %s, want %s", tt.text, got, tt.want)
		}
	}
}

// TestCSVAgreesWithCqlsh reads random files. Their rows were recorded from Python 3.11's csv.reader, with the options
// that cqlsh 6.2.2 gives it. With a backslash as the escape, the files have no doubled quote, which cqlsh gets wrong,
// and no escaped CR LF, which cqlsh turns into LF before it parses.
func TestCSVAgreesWithCqlsh(t *testing.T) {
	recorded, err := os.ReadFile("testdata/cqlsh.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range Lines(string(recorded)) {
		var c struct {
			Delimiter, Escape, Text string
			Rows                    [][]string
		}
		if err := json.Unmarshal([]byte(line), &c); err != nil {
			t.Fatal(err)
		}
		rows, err := readRows(csvReader(Dialect{c.Delimiter[0], '"', c.Escape[0]}, c.Text))
		if err != nil || !slices.EqualFunc(rows, c.Rows, slices.Equal) {
			t.Errorf("%s: got %q, %v", line, rows, err)
		}
	}
}

func TestCSVRoundTrip(t *testing.T) {
	rows := [][]string{{"\ufeffa", "", "c d"}, {`say "hi"`, `back\slash`, "two\nlines, and more"}, {"", "", "\r\n"},
		{"日本", "'", ";"}, {""}, {`"`}}
	for _, d := range []Dialect{cqlsh, rfc4180} {
		var text []byte
		for _, row := range rows {
			text = d.AppendRecord(text, row)
		}
		r := csvReader(d, string(text))
		if got, err := readRows(r); err != nil || !slices.EqualFunc(got, rows, slices.Equal) {
			t.Errorf("%q came back as %q, %v", text, got, err)
		}
		if want := strings.Count(string(text), "\n"); r.Line != want {
			t.Errorf("%d lines, want %d", r.Line, want)
		}
	}
}

func TestRecordLimit(t *testing.T) {
	r := csvReader(cqlsh, "a\n\""+strings.Repeat("b\n", 100))
	r.bytesMax = 100
	if _, err := readRows(r); err == nil || !strings.Contains(err.Error(), "line 2: the row is longer than the limit") {
		t.Errorf("an unclosed quote: %v", err)
	}

	lines := NewLineReader(strings.NewReader(strings.Repeat("a", 101)), Encoding{})
	lines.bytesMax = 100
	if _, err := lines.Next(); err == nil || !strings.Contains(err.Error(), "longer than the limit") {
		t.Errorf("a long line: %v", err)
	}
}

// FuzzCSV checks that every record consumes input, and that what was read survives being written.
func FuzzCSV(f *testing.F) {
	f.Add("a,\"b\"\"\r\n\",c\\,d\r\r\n\xff", false)
	f.Add("\xff\xfea\x00,\x00", true)
	f.Fuzz(func(t *testing.T, text string, isRFC bool) {
		d := cqlsh
		if isRFC {
			d = rfc4180
		}
		r := csvReader(d, text)
		for range len(text) + 1 {
			record, err := r.Next()
			if err != nil {
				return
			}
			written := string(d.AppendRecord(nil, record.Fields))
			if again := d.Split(written); record.Fields != nil && !slices.Equal(again, record.Fields) {
				t.Fatalf("%q came back as %q", record.Fields, again)
			}
		}
		t.Fatal("more records than bytes")
	})
}
