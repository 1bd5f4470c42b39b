package cqlshell

import (
	"fmt"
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
		`t FROM 'a' WITH SKIPROWS = 5`:     `t [] true "a" false , ""`,
		`t FROM 'a' WITH SKIPROWS = -1`:    `SKIPROWS must be a number of rows, got "-1"`,
		`t FROM 'a' WITH HEADER = yes`:     `HEADER must be true or false, got "yes"`,
		`t FROM stdin`:                     `t [] true "" false , ""`,
		`t TO STDIN`:                       "Improper COPY command.",
		`t FROM ''`:                        "Improper COPY command.",
		`t TO 'a' WITH DELIMITER = '"'`:    "DELIMITER must differ from QUOTE and ESCAPE",
		`t TO 'a' WITH DELIMITER = '\t'`:   "t [] false \"a\" false \t \"\"",
		`t TO 'a' WITH HEADER = true WITH`: "Improper COPY command.",
		`t TO 'a' WITH BEGINTOKEN = '5'`:   "COPY option BEGINTOKEN is not supported yet",
	} {
		o, err := parseCopy(text)
		got := fmt.Sprintf("%s %v %v %q %v %c %q", o.table, o.columns, o.from, o.file, o.header, o.Delimiter, o.null)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s:\n%s, want\n%s", text, got, want)
		}
	}
}
