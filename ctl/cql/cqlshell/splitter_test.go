package cqlshell

import (
	"fmt"
	"strings"
	"testing"
)

// TestSplitter checks the statements found in input, and the lines on which they start.
func TestSplitter(t *testing.T) {
	for _, tt := range []struct {
		text, want, rest string
	}{
		{"SELECT 1;", "1:SELECT 1;", ""},
		{"SELECT 1; SELECT 2;\nSELECT\n 3;", "1:SELECT 1;|1:SELECT 2;|2:SELECT  3;", ""},
		{"SELECT ';' , \"a;b\", 'it''s;' ;", `1:SELECT ';' , "a;b", 'it''s;' ;`, ""},
		{"SELECT 1 -- ; not yet\n;", "1:SELECT 1 -- ; not yet ;", ""},
		{"-- a comment\n/* one; more\n*/ // and ;\nSELECT 4;", "4:SELECT 4;", ""},
		{"SELECT $$ ; ' $$;", "1:SELECT $$ ; ' $$;", ""},
		{"BEGIN BATCH\nINSERT 1;\nAPPLY x; APPLY BATCH;\nSELECT 1;",
			"1:BEGIN BATCH INSERT 1; APPLY x; APPLY BATCH;|4:SELECT 1;", ""},
		{"begin unlogged batch DELETE 1; apply batch ;", "1:begin unlogged batch DELETE 1; apply batch ;", ""},
		{"CONSISTENCY ONE\nEXPAND ON;  TRACING\nexit", "1:CONSISTENCY ONE|2:EXPAND ON;|2:TRACING|3:exit", ""},
		{"SOURCE 'a;b'\n?", "1:SOURCE 'a;b'|2:?", ""},
		{";;\n ; SELECT 1;", "2:SELECT 1;", ""},
		{"SELECT 1", "", "SELECT 1"},
		{"SELECT 'a\nb;", "", "SELECT 'a b;"},
		{"/* for ever ;", "", "/* for ever ;"},
		{"SELECT k =\u00a0'\u00a0';\u00a0\ufeffEXIT", "1:SELECT k = '\u00a0';|1:EXIT", ""},
		{"LOGIN o'brien\nSELECT 1;", "1:LOGIN o'brien|2:SELECT 1;", ""},
		{"describe tables\n", "1:describe tables", ""},
		{"COPY t TO 'a'\n WITH HEADER = TRUE; EXIT", "1:COPY t TO 'a'  WITH HEADER = TRUE;|2:EXIT", ""},
	} {
		var s splitter
		var got []string
		for line := range strings.SplitSeq(tt.text, "\n") {
			s.add(line)
			for {
				statement, at, ok := s.next()
				if !ok {
					break
				}
				got = append(got, fmt.Sprintf("%d:%s", at, strings.ReplaceAll(statement, "\n", " ")))
			}
		}
		if all, rest := strings.Join(got, "|"), strings.ReplaceAll(s.rest(), "\n", " "); all != tt.want ||
			rest != tt.rest {
			t.Errorf("%q:\n got %s, left %q\nwant %s, left %q", tt.text, all, rest, tt.want, tt.rest)
		}
	}
}

// FuzzSplitter checks that the splitter ends, and that it reports lines that exist.
func FuzzSplitter(f *testing.F) {
	f.Add("SELECT 1; -- x\nBEGIN BATCH a; APPLY BATCH;")
	f.Add("SELECT k =\u00a0'a';\u0085?\xc2")
	f.Fuzz(func(t *testing.T, text string) {
		var s splitter
		for line := range strings.SplitSeq(text, "\n") {
			s.add(line)
			for {
				statement, at, ok := s.next()
				if !ok {
					break
				}
				if strings.TrimSpace(statement) == "" || at < 1 || at > s.line {
					t.Fatalf("%q on line %d of %d", statement, at, s.line)
				}
			}
		}
		s.rest()
	})
}
