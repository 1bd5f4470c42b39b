package cqlshell

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestParseCopy(t *testing.T) {
	for text, want := range map[string]string{
		`t TO 'a b.csv'`: `t [] false "a b.csv" false , ""`,
		`ks."T" ("A", b) from 'it''s' with header = true AND DELIMITER='|' and null = 'nil' AND CHUNKSIZE = 50`: `ks."T" ["A" b] true "it's" true | "nil"`,
		`t (a) TO STDOUT`:                  `t [a] false "" false , ""`,
		`t FROM STDOUT`:                    "Improper COPY command.",
		`t`:                                "Improper COPY command.",
		`t TO 'a' WITH HEADER`:             "Improper COPY command.",
		`t TO 'a' WITH DELIMITER = 'ab'`:   `DELIMITER must be a single character, got "ab"`,
		`t FROM 'a' WITH SKIPROWS = 5`:     "COPY option SKIPROWS is not supported yet",
		`t TO 'a' WITH DELIMITER = '\t'`:   "t [] false \"a\" false \t \"\"",
		`t TO 'a' WITH HEADER = true WITH`: "Improper COPY command.",
		`t TO 'a' WITH BEGINTOKEN = '5'`:   "COPY option BEGINTOKEN is not supported yet",
	} {
		o, err := parseCopy(text)
		got := fmt.Sprintf("%s %v %v %q %v %c %q", o.table, o.columns, o.from, o.file, o.header, o.delimiter, o.null)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s:\n%s, want\n%s", text, got, want)
		}
	}
}

// TestCSV checks that any value survives a round trip, and that other CSV dialects can be read.
func TestCSV(t *testing.T) {
	f := csvFormat{delimiter: ',', quote: '"', escape: '\\'}
	rows := [][]string{{"a", "", "c d"}, {`say "hi"`, `back\slash`, "two\nlines, and more"}, {"", "", "\r\n"},
		{"日本", "'", ";"}}
	var text []byte
	for _, r := range rows {
		text = f.write(text, r)
	}
	lines := 1
	for in, i := bufio.NewReader(strings.NewReader(string(text))), 0; ; i++ {
		got, n, err := f.read(in)
		if errors.Is(err, io.EOF) && i == len(rows) {
			break
		}
		if err != nil || !slices.Equal(got, rows[i]) {
			t.Fatalf("row %d: %q, %v, want %q\n%s", i, got, err, rows[i], text)
		}
		lines += n
	}
	if want := strings.Count(string(text), "\n") + 1; lines != want {
		t.Errorf("%d lines, want %d", lines, want)
	}
	for text, want := range map[string]string{
		"a,\"b \"\"c\"\"\"\r\n": `["a" "b \"c\""]`, `"",x`: `["" "x"]`, `a\,b,`: `["a,b" ""]`,
		`"open`: "unterminated quoted field", `a\`: "file ends with an escape character", "": "EOF",
	} {
		got, _, err := f.read(bufio.NewReader(strings.NewReader(text)))
		shown := fmt.Sprintf("%q", got)
		if err != nil {
			shown = err.Error()
		}
		if shown != want {
			t.Errorf("%q: %s, want %s", text, shown, want)
		}
	}
}

func TestIsTerm(t *testing.T) {
	for text, want := range map[string]bool{"[1, 2]": true, "{'a)': (1, 'it''s')} ": true, "[]": true, "[1], 2": false,
		"[1]) USING TTL 1": false, "1": false, "[1": false,
		"]": false, "": false, "['": false} {
		if isTerm(text) != want {
			t.Errorf("%q: %v", text, !want)
		}
	}
}
