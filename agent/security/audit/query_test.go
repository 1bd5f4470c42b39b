package audit

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
)

// Whatever a client sends, a line of the full query log is valid JSON and fits into the smallest queue and file.
func FuzzQueryLine(f *testing.F) {
	f.Add("a", 1, 1)
	f.Add("\x00\xff\"", 100_000, 3)
	f.Add("é", 1, 65535)
	f.Fuzz(func(t *testing.T, text string, times, values int) {
		text = "x" + strings.Repeat(text, min(max(times, 1), 1+100_000/(len(text)+1)))
		q := Query{User: text, Keyspace: text, Text: text, Error: text, BatchKind: text,
			Values: slices.Repeat([]string{text}, min(max(values, 0), 65535))}
		q.Bound = slices.Repeat([]BoundValue{{Bytes: []byte(text)}}, len(q.Values))
		line := q.appendJSON(nil, "host")
		var got report.LoggedQuery
		if err := json.Unmarshal(line, &got); err != nil || len(line) > min(queueBytesMin, logBytesMin/filesPerLog) {
			t.Fatalf("a line of %d bytes: %v", len(line), err)
		}
		if len(got.Values) < len(q.Values) && !got.Truncated {
			t.Errorf("%d of %d values are left, without a mark", len(got.Values), len(q.Values))
		}
	})
}

func TestBoundValuesOfQueryLine(t *testing.T) {
	small := []BoundValue{{Bytes: []byte("tea")}, {Bytes: []byte{}}, {}, {Unset: true}}
	large := strings.Repeat("x", 8000)
	for name, c := range map[string]struct {
		query Query
		want  string // the end of the line
	}{
		"all forms": {Query{Values: []string{"1"}, Bound: small, Page: true},
			`"values":["1"],"bound":["dGVh","",null,"unset"],"page":true}`},
		"redacted":  {Query{Text: "q", Values: []string{"1"}, Bound: small, Redacted: true}, `"q","redacted":true}`},
		"truncated": {Query{Values: []string{"1"}, Bound: small, Truncated: true}, `["1"],"truncated":true}`},
		"only the literals fit": {Query{Values: []string{large, large},
			Bound: slices.Repeat([]BoundValue{{Bytes: []byte(large)}}, 2)}, `xxx"]}`},
	} {
		if line := string(c.query.appendJSON(nil, "host")); !strings.HasSuffix(line, c.want+"\n") {
			t.Errorf("%s: the line ends with %s, want %s", name, line[max(0, len(line)-100):], c.want)
		}
	}
}
