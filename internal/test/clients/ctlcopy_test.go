package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/cql/cqlshell"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/testagent"
)

// copyNode starts a node with the keyspace f, in an empty working directory.
func copyNode(t *testing.T) (*node, *client.Conn) {
	t.Helper()
	n := inProcess(t)
	t.Chdir(t.TempDir())
	n.mustRun(t, `CREATE KEYSPACE f WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
CREATE TYPE f.address (street text, zip int);`)
	conn, err := client.Connect(t.Context(), n.addr, client.Config{Consistency: helenus.One, Dial: new(anyPort).Dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return n, conn
}

func (n *node) mustRun(t *testing.T, script string) {
	t.Helper()
	if out, ok := n.script(t, script); !ok {
		t.Fatalf("%s\nfailed:\n%s", script, out)
	}
}

func writeExactly(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// utf16LE returns an ASCII text in UTF-16, with a byte order mark.
func utf16LE(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

// sortedRows returns the rows of a table, with each value formatted by show.
func sortedRows(t *testing.T, conn *client.Conn, table string, show func(*types.Type, []byte) string) string {
	t.Helper()
	read, err := conn.Prepare(t.Context(), "SELECT * FROM "+table, "")
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	for row, err := range conn.Rows(t.Context(), conn.ExecuteRequest(read)) {
		if err != nil {
			t.Fatal(err)
		}
		var values []string
		for i, v := range row {
			values = append(values, show(read.Columns()[i].Type, v))
		}
		rows = append(rows, strings.Join(values, " "))
	}
	slices.Sort(rows)
	return strings.Join(rows, "|")
}

// TestShellReadsPeoplesFiles checks that each file gives the rows that it means, or a message that names the cause.
func TestShellReadsPeoplesFiles(t *testing.T) {
	const (
		twoRows = "'p1' 'a' 'b'|'p2' 'c' 'd'"
		load    = "COPY t FROM 'in'"
		header  = load + " WITH HEADER = true"
	)
	n, conn := copyNode(t)
	for _, tt := range []struct {
		name, columns, file, script, rows, says string
		fails                                   bool
	}{
		{name: "inch marks", file: "p1,27\" monitor,x\np2,cable,y\np3,24\" monitor,z\np4,mouse,w\n", script: load,
			rows: `'p1' '27" monitor' 'x'|'p2' 'cable' 'y'|'p3' '24" monitor' 'z'|'p4' 'mouse' 'w'`},
		{name: "inner quotes", file: "p1,Ada \"Addy\" North,x\np2,{\"size\":1},y\n", script: load,
			rows: `'p1' 'Ada "Addy" North' 'x'|'p2' '{"size":1}' 'y'`},
		{name: "the escape is the quote", file: "p1,\"north,east\",c\np2,\"say \"\"hi\"\"\",d\np3,C:\\logs\\new,e\n",
			script: load + ` WITH ESCAPE = '"'`, rows: `'p1' 'north,east' 'c'|'p2' 'say "hi"' 'd'|'p3' 'C:\logs\new' 'e'`},
		{name: "compact date", columns: "k int PRIMARY KEY, a date, b time", file: "1,20240301,\n2,,100000\n",
			script: load, says: `in:1:column a: "20240301" is not a date`, fails: true},
		{name: "export of cqlsh", columns: "k int PRIMARY KEY, a list<date>, b frozen<address>, c tuple<text, int>",
			file:   "1,\"[2024-03-01, 2024-03-02]\",,\n2,,\"{street: 'Main', zip: }\",\n3,,,\"('a', None)\"\n",
			script: load, rows: "1 ['2024-03-01', '2024-03-02'] null null|2 null {street: 'Main', zip: null} null|" +
				"3 null null ('a', null)"},
		{name: "counters", columns: "k int PRIMARY KEY, m counter, n counter", file: "1,5,\n2,7,1\n2,-1,1\n",
			script: "COPY t (k, m, n) FROM 'in, ./in'", rows: "1 5 null|2 6 2"},
		{name: "reserved names", columns: `"from" int PRIMARY KEY, "To" int`, file: "from,To\n1,2\n", script: header,
			rows: "1 2"},
		{name: "byte order mark", file: "\ufeffp1,a,b\r\np2,c,d\r\n", script: load, rows: twoRows},
		{name: "UTF-16", file: "\xff\xfe" + strings.Join(strings.Split("k,a,b\r\np1,a,b\r\np2,c,d\r\n", ""), "\x00") + "\x00",
			script: header, rows: twoRows},
		{name: "CR", file: "k,a,b\rp1,a,b\rp2,c,d\r", script: header, rows: twoRows},
		{name: "empty rows", file: "\n K , A , B\n\np1,a,b\n,,\n  \np2,c,d\n\n", script: header, rows: twoRows},
		{name: "blanks after delimiters", file: "k, a, b\np1, a, b\n", script: header, rows: "'p1' ' a' ' b'",
			says: "Warning: the header of in has blanks"},
		{name: "other names", file: "id,x,y\np1,a,b\np2,c,d\n", script: header, rows: twoRows},
		{name: "Latin-1", file: "p1,a,b\np2,\xe9,d\n", script: load, rows: "'p1' 'a' 'b'",
			says: "in:2:the text is not valid UTF-8", fails: true},
		{name: "half a surrogate pair", file: utf16LE("p1,a,b\np2,") + "\x00\xd8,\x00d\x00", script: load,
			rows: "'p1' 'a' 'b'", says: "in:2:the text is not valid UTF-16", fails: true},
		{name: "truncated UTF-16", file: utf16LE("p1,a,b\np2,c,") + "d", script: load, rows: "'p1' 'a' 'b'",
			says: "in:2:the text is not valid UTF-16", fails: true},
		{name: "replacement character", file: "\ufeffp1,\ufffd,b\n", script: load, rows: "'p1' '\ufffd' 'b'"},
		{name: "concatenated files", file: "\ufeffp1,a,b\n\ufeffp2,c,d\n", script: load, rows: "'p1' 'a' 'b'",
			says: "in:2:the row starts with a byte order mark", fails: true},
		{name: "unclosed quote", file: "p0,\"x,y\np9,\"x\",y\np1,a,b\n", script: load, rows: "'p1' 'a' 'b'",
			says: "in:1:a quoted field runs into a later line", fails: true},
		{name: "escaped closing quote", file: "p0,x,\"C:\\\"\np9,x,\"y\"\np1,a,b\n", script: load, rows: "'p1' 'a' 'b'",
			says: "in:1:a quoted field runs into a later line", fails: true},
		{name: "quoted line end", file: "p1,\"a\n\"\"\",\"b\"c\n", script: load, rows: "'p1' 'a\n\"' 'bc'"},
		{name: "ENCODING", file: "p2,\xe9,d\n", script: load + " WITH ENCODING = 'latin1'", rows: "'p2' 'é' 'd'"},
		{name: "no zone", columns: "k int PRIMARY KEY, a timestamp", file: "1,02.03.2024\n",
			script: load + " WITH DATETIMEFORMAT = '%d.%m.%Y'", rows: "1 '2024-03-02T00:00:00.000Z'",
			says: "Timestamps without a time zone were read as UTC.\n"},

		{name: "another order", file: "k,b,a\np1,b,a\n", script: header, says: "use COPY t (k, b, a) FROM", fails: true},
		{name: "partly another order", file: "id,b,a\np1,b,a\n", script: header, says: "in another place", fails: true},
		{name: "semicolons", file: "k;a;b\np1;1,5;2,5\np2;c;d\n", script: header, says: "DELIMITER = ';'", fails: true},
		{name: "UTF-16 without a byte order mark", file: utf16LE("p1,a,b\r\np2,c,d\r\n")[2:], script: load,
			says: "in:1: the rows start or end with NUL", fails: true},
		{name: "named UTF-16", file: utf16LE("p1,a,b\np2,c,d\n")[2:], script: load + " WITH ENCODING = 'utf-16le'",
			rows: twoRows},
		{name: "UTF-32", file: utf16LE("\x00p\x00,\x00a\x00,\x00b\x00\n\x00"), script: load, says: "UTF-32", fails: true},
		{name: "quoted NUL", file: "p1,a,\"b\x00\"\n", script: load, rows: "'p1' 'a' 'b\x00'"},
		{name: "tabs", file: "p1\ta\tb\n", script: load, says: `DELIMITER = '\t'`, fails: true},
		{name: "title", file: "Stock,,\n\nk,a,b\np1,a,b\n", script: header,
			says: "in:3: the header is on this line, below a title; use WITH HEADER = true AND SKIPROWS = 2", fails: true},
		{name: "title above other names", file: "Stock\nid,x,y\np1,a,b\n", script: header, says: "is a title", fails: true},
		{name: "skipped title", file: "Stock,,\n\nk,a,b\np1,a,b\np2,c,d\n", script: header + " AND SKIPROWS = 2",
			rows: twoRows, says: "(2 skipped)"},
		{name: "skipped title and another order", file: "Stock\nk,b,a\np1,b,a\n", script: header + " AND SKIPROWS = 1",
			says: "another order", fails: true},
		{name: "skipped row", file: "k,a,b\np0,x,y\np1,a,b\np2,c,d\n", script: header + " AND SKIPROWS = 1", rows: twoRows},
		{name: "unannounced header", file: "k,a,b\np1,a,b\n", script: load, says: "use WITH HEADER = true", fails: true},
		{name: "row like a header", file: "k,a,b\n", script: load + " WITH HEADER = false", rows: "'k' 'a' 'b'"},
		{name: "missing file", file: "p1,a,b\n", script: "COPY t FROM 'in, other'", says: "can't open other", fails: true},

		{name: "STDIN", file: "COPY t FROM STDIN;\np1,a,b\np2,c,d\n\\.\nSELECT nothing FROM t;\n", script: "SOURCE 'in'",
			rows: twoRows, says: "in:5:InvalidRequest", fails: true},
		{name: "rows of a failed COPY are no statements", script: "SOURCE 'in'", fails: true,
			file: "COPY missing FROM STDIN;\nINSERT INTO t (k) VALUES ('x');\n\\.\nINSERT INTO t (k) VALUES ('y');",
			rows: "'y' null null"},
		{name: "script with a byte order mark", file: "\ufeffUSE f;\r\nINSERT INTO t (k, a) VALUES ('p1', 'é\r\n');\r\n",
			script: "SOURCE 'in'", rows: "'p1' 'é\r\n' null"},
		{name: "script with CR", file: "-- Z\xfcrich\rINSERT INTO t (k) -- key\rVALUES ('p1');\r", script: "SOURCE 'in'",
			rows: "'p1' null null"},
		{name: "script in Latin-1", file: "\nINSERT INTO t (k)\nVALUES ('\xe9');", script: "SOURCE 'in'",
			says: "in:2:line 3 is not valid UTF-8", fails: true},
		{name: "script with half a surrogate pair", script: "SOURCE 'in'", says: "in:1:line 2 is not valid UTF-16",
			file: utf16LE("INSERT INTO t (k)\nVALUES ('") + "\x00\xd8'\x00)\x00;\x00", fails: true},
		{name: "no-break space", file: "INSERT\u00a0INTO t (k) VALUES (\u00a0'p\u00a01');", script: "SOURCE 'in'",
			rows: "'p\u00a01' null null"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			n.mustRun(
				t,
				"DROP TABLE IF EXISTS f.t;\nCREATE TABLE f.t ("+cmp.Or(
					tt.columns,
					"k text PRIMARY KEY, a text, b text",
				)+");",
			)
			writeExactly(t, "in", tt.file)
			out, ok := n.script(t, "USE f;\n"+tt.script+";")
			rows := sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral)
			if rows != tt.rows || ok == tt.fails || !strings.Contains(out, tt.says) {
				t.Errorf(
					"got the rows %q, want %q and the message %q; success: %v\n%s",
					rows,
					tt.rows,
					tt.says,
					ok,
					out,
				)
			}
		})
	}
}

func TestShellCopiesSeveralFiles(t *testing.T) {
	n, conn := copyNode(t)
	n.mustRun(t, "CREATE TABLE f.t (k int PRIMARY KEY, a int);")
	writeExactly(t, "part1.csv", "k,a\n1,1\n\"x\ny\",2\n")
	writeExactly(t, "part2.csv", "a,k\n3,3\n")
	const load = "COPY f.t FROM 'part*.csv' WITH HEADER = true;"
	out, _ := n.script(t, load)
	if rows := sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral); rows != "" {
		t.Errorf("%s was stored although the second file is refused:\n%s", rows, out)
	}

	writeExactly(t, "part2.csv", "k,a\n3,3\n4,four")
	writeExactly(t, "import_f_t.err", "earlier")
	out, ok := n.script(t, load)
	if ok || !strings.Contains(out, "are in import_f_t.err.1.\n2 rows imported from 2 files") {
		t.Errorf("success: %v\n%s", ok, out)
	}
	for name, want := range map[string]string{"import_f_t.err": "earlier", "import_f_t.err.1": "k,a\n\"x\ny\",2\n4,four\n"} {
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s has %q, %v; want %q", name, got, err, want)
		}
	}
	if info, err := os.Stat("import_f_t.err.1"); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the rejected rows are not private: %v, %v", info, err)
	}
}

// TestShellImportsLongFileInOrder checks that the last row of a key wins, and that a row which the shell or the node
// rejects affects no other.
func TestShellImportsLongFileInOrder(t *testing.T) {
	const keys, versions = 1250, 4
	n, conn := copyNode(t)
	n.mustRun(t, "CREATE TABLE f.t (k int PRIMARY KEY, a int, l list<int>);")
	bad := map[int]string{701: ",1,[1]", 702: "0,x,[1]", 3001: ",2,[2]"} // by line
	var file strings.Builder
	for i := range keys * versions {
		// The values of a key fall to 0, because the greater one would win between equal timestamps.
		fmt.Fprintln(&file, cmp.Or(bad[i+1], fmt.Sprintf("%d,%d,[%[2]d]", i/versions, versions-1-i%versions)))
	}
	writeExactly(t, "in", file.String())

	out, ok := n.script(t, "COPY f.t FROM 'in' WITH ERRFILE = 'failed';")
	messages := []string{"in:701:InvalidRequest", "in:702:column a", "in:3001:InvalidRequest", "4997 rows imported"}
	for _, want := range messages {
		if ok || !strings.Contains(out, want) {
			t.Errorf("success: %v; no %q in:\n%s", ok, want, out)
		}
	}
	if got := fmt.Sprint(slices.Sorted(slices.Values(lines(t, "failed")))); got != "[,1,[1] ,2,[2] 0,x,[1]]" {
		t.Errorf("the rejected rows are %s", got)
	}
	stored := sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral)
	if got := strings.Count(stored, " 0 [0]"); got != keys {
		t.Errorf("%d of %d keys have the values of their last rows: %.200s", got, keys, stored)
	}
}

// linesFunc is an input whose lines a function produces.
type linesFunc func() (string, error)

// Line implements cqlshell.Lines.
func (f linesFunc) Line(string) (string, error) { return f() }

// TestShellImportsFromPausingPipe checks that rows are written while the input pauses. The table is then altered, so
// that the node refuses the next rows as unprepared. Each must still be added exactly once.
func TestShellImportsFromPausingPipe(t *testing.T) {
	const before, rows = 15, 1000
	n, conn := copyNode(t)
	n.mustRun(t, "CREATE TABLE f.t (k int PRIMARY KEY, n counter);")
	stored := func() string { return sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral) }

	line := 0
	input := linesFunc(func() (string, error) {
		if line == before {
			testagent.Eventually(t, "the rows before the pause", func() string {
				return strings.TrimPrefix(stored()+".", fmt.Sprintf("1 %d.", before))
			})
			n.mustRun(t, "ALTER TABLE f.t ADD other counter;")
		}
		line++
		if line > rows {
			return "", io.EOF
		}
		return "1,1\n", nil
	})

	var out strings.Builder
	sh, err := cqlshell.New(t.Context(), cqlshell.Options{Out: &out, Err: &out, Rows: input,
		In: cqlshell.Text([]byte("COPY f.t FROM STDIN;")),
		Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
			return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: new(anyPort).Dial})
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.Close()
	if ok, _ := sh.Run(t.Context()); !ok || stored() != "1 1000 null" {
		t.Errorf("success: %v; the table has %s\n%s", ok, stored(), &out)
	}
}

// lateUnpreparedConn delays the response that a statement is not prepared.
type lateUnpreparedConn struct {
	net.Conn
	hold func()
}

// Read implements net.Conn.
func (c lateUnpreparedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if strings.Contains(string(p[:n]), "Prepared query with ID") {
		c.hold()
	}
	return n, err
}

// TestShellImportKeepsOrderOfResentRows checks that the last row of a key wins if the node refuses an earlier row as
// unprepared, but accepts the last one because another import has prepared the statement again.
func TestShellImportKeepsOrderOfResentRows(t *testing.T) {
	const before = 15 // more than the rows that COPY examines before it sends any
	for _, c := range []struct{ kind, atPause, overtaken, want string }{
		{"int", "1 15", "1 2 null", "1 2 null"},
		{"counter", "1 120", "1 122 null", "1 222 null"},
	} {
		t.Run(c.kind, func(t *testing.T) {
			n, conn := copyNode(t)
			n.mustRun(t, fmt.Sprintf("CREATE TABLE f.t (k int PRIMARY KEY, a %s);", c.kind))
			writeExactly(t, "other", "1,0\n")
			stored := func() string { return sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral) }
			await := func(want string) {
				testagent.Eventually(t, want, func() string { return strings.TrimPrefix(stored()+".", want+".") })
			}

			refused, released := make(chan struct{}), make(chan struct{})
			hold := sync.OnceFunc(func() {
				close(refused)
				select {
				case <-released:
				case <-t.Context().Done():
				}
			})
			dial := func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := new(anyPort).Dial(ctx, address)
				return lateUnpreparedConn{Conn: conn, hold: hold}, err
			}

			line := 0
			input := linesFunc(func() (string, error) {
				line++
				switch line {
				case before + 1:
					await(c.atPause)
					n.mustRun(t, fmt.Sprintf("ALTER TABLE f.t ADD other %s;", c.kind))
					return "1,100\n", nil
				case before + 2:
					<-refused
					n.mustRun(t, "COPY f.t (k, a) FROM 'other';")
					return "1,2\n", nil
				case before + 3:
					await(c.overtaken)
					close(released)
					return "", io.EOF
				}
				return fmt.Sprintf("1,%d\n", line), nil
			})

			var out strings.Builder
			sh, err := cqlshell.New(t.Context(), cqlshell.Options{Out: &out, Err: &out, Rows: input,
				In: cqlshell.Text([]byte("COPY f.t (k, a) FROM STDIN;")),
				Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
					return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: dial})
				}})
			if err != nil {
				t.Fatal(err)
			}
			defer sh.Close()
			if ok, _ := sh.Run(t.Context()); !ok || stored() != c.want {
				t.Errorf("success: %v; the table has %s, want %s\n%s", ok, stored(), c.want, &out)
			}
		})
	}
}

// cutConn loses the response to the first request that has a marker in it.
type cutConn struct {
	net.Conn
	marker string
	isCut  atomic.Bool
}

// Write implements net.Conn.
func (c *cutConn) Write(b []byte) (int, error) {
	if strings.Contains(string(b), c.marker) {
		c.isCut.Store(true)
	}
	return c.Conn.Write(b)
}

// Read implements net.Conn.
func (c *cutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.isCut.Load() {
		return 0, errors.New("connection lost")
	}
	return n, err
}

func TestShellReportsUnknownCounterRowsApart(t *testing.T) {
	n, conn := copyNode(t)
	n.mustRun(t, "CREATE TABLE f.t (k text PRIMARY KEY, n counter);")
	writeExactly(t, "in", "bad,x\nlost-response,5\n")

	var out strings.Builder
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		c, err := new(anyPort).Dial(ctx, address)
		return &cutConn{Conn: c, marker: "lost-response"}, err
	}
	sh, err := cqlshell.New(t.Context(), cqlshell.Options{Out: &out, Err: &out,
		In: cqlshell.Text([]byte("COPY f.t FROM 'in' WITH ERRFILE = 'failed';")),
		Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
			return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: dial})
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.Close()
	if ok, _ := sh.Run(t.Context()); ok || !strings.Contains(out.String(), "1 counter rows may or may not have been") {
		t.Errorf("success: %v\n%s", ok, &out)
	}

	got := fmt.Sprint(
		lines(t, "failed"),
		lines(t, "failed.unknown"),
		sortedRows(t, conn, "f.t", (*types.Type).FormatLiteral),
	)
	if want := "[bad,x] [lost-response,5]'lost-response' 5"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// mutedConn drops all responses after a request that has a marker in it.
type mutedConn struct{ cutConn }

// Read implements net.Conn.
func (c *mutedConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.isCut.Load() {
			return n, err
		}
	}
}

func TestShellCopyStopsAtSilentNode(t *testing.T) {
	n, _ := copyNode(t)
	n.mustRun(t, "CREATE TABLE f.t (k text PRIMARY KEY, n counter);")
	writeExactly(t, "in", strings.Repeat("lost-response,1\n", 10_000))
	read := "SELECT * FROM f.t"

	for _, tt := range []struct{ script, marker, says string }{
		{"COPY f.t FROM 'in';", "lost-response", "The import stopped before this row."},
		{"COPY f.t TO 'out';", read, "OperationTimedOut"},
	} {
		dial := func(ctx context.Context, address string) (net.Conn, error) {
			c, err := new(anyPort).Dial(ctx, address)
			return &mutedConn{cutConn{Conn: c, marker: tt.marker}}, err
		}
		var out strings.Builder
		sh, err := cqlshell.New(t.Context(), cqlshell.Options{Out: &out, Err: &out, RequestTimeout: 2 * time.Second,
			In: cqlshell.Text([]byte(tt.script)),
			Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
				return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: dial})
			}})
		if err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		watchdog := time.AfterFunc(30*time.Second, cancel)
		ok, _ := sh.Run(ctx)
		if ok || ctx.Err() != nil || !strings.Contains(out.String(), tt.says) {
			t.Errorf("%s success: %v, %v\n%s", tt.script, ok, ctx.Err(), &out)
		}
		watchdog.Stop()
		cancel()
		sh.Close()
	}
}

// randomSchema generates types, and the statements that create the UDTs among them.
type randomSchema struct {
	*rand.Rand
	statements []string
	udts       int
}

func (s *randomSchema) pick(choices ...string) string { return choices[s.IntN(len(choices))] }

// typeName returns a type that is nested at most depth deep. A duration has no order, so it cannot be part of a key.
func (s *randomSchema) typeName(depth int, isKey bool) string {
	inner := func(isKey bool) string { return s.typeName(s.IntN(depth), isKey) }
	if depth == 0 {
		names := strings.Fields("duration ascii bigint blob boolean date decimal double float inet int smallint text " +
			"time timestamp timeuuid tinyint uuid varint")
		if isKey {
			names = names[1:]
		}
		return s.pick(names...)
	}

	switch s.IntN(6) {
	case 0:
		return "frozen<list<" + inner(isKey) + ">>"
	case 1:
		return "frozen<set<" + inner(true) + ">>"
	case 2:
		return "frozen<map<" + inner(true) + ", " + inner(isKey) + ">>"
	case 3:
		return "tuple<" + inner(isKey) + ", " + inner(isKey) + ">"
	case 4:
		return "vector<" + s.pick("float", "text", "date") + ", 2>"
	}
	fields := fmt.Sprintf(`(a %s, "B: ""c""" %s, "order" int)`, inner(isKey), inner(isKey))
	s.udts++
	s.statements = append(s.statements, fmt.Sprintf("CREATE TYPE f.u%d %s;", s.udts, fields))
	return fmt.Sprintf("frozen<u%d>", s.udts)
}

// value returns a valid value, which is sometimes null if that is allowed, or empty.
func (s *randomSchema) value(t *types.Type, isNullable bool) []byte {
	if isNullable && s.IntN(6) == 0 {
		return nil
	}
	if isNullable && s.IntN(12) == 0 && len(t.Elems) == 0 && t.Validate([]byte{}) == nil {
		return []byte{}
	}

	var parts [][]byte
	switch t.Kind {
	case types.Tuple, types.UDT:
		for _, of := range t.Elems {
			parts = append(parts, s.value(of, true))
		}
		return types.EncodeFields(parts)
	case types.Vector:
		return types.EncodeVector(t, [][]byte{s.value(t.Elems[0], false), s.value(t.Elems[0], false)})
	case types.List, types.Set, types.Map:
		for i := range s.IntN(3) * len(t.Elems) {
			parts = append(parts, s.value(t.Elems[i%len(t.Elems)], false))
		}
		return t.Sorted(types.EncodeCollection(t, parts))
	}
	return t.Canonical(s.scalar(t))
}

func (s *randomSchema) scalar(t *types.Type) []byte {
	random := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(s.Uint32())
		}
		return b
	}

	switch t.Kind {
	case types.ASCII, types.Text:
		pieces := []string{
			"a",
			" ",
			",",
			";",
			`"`,
			"'",
			`\`,
			"\n",
			"\r",
			"\t",
			"\x00",
			"[",
			"}",
			": ",
			"null",
			"None",
			"0x",
		}
		if t.Kind == types.Text {
			pieces = append(pieces, "日", "\ufeff", "\u00a0", "\ufffd")
		}
		text := []byte{}
		for range s.IntN(5) {
			text = append(text, s.pick(pieces...)...)
		}
		return text
	case types.Blob, types.VarInt:
		return random(1 + s.IntN(20))
	case types.Decimal:
		return append(types.AppendInt(nil, s.Int32N(60)-30), random(1+s.IntN(12))...)
	case types.Duration:
		sign := 1 - 2*s.Int32N(2)
		return types.AppendDuration(nil, types.DurationValue{Months: sign * s.Int32N(30), Days: sign * s.Int32N(2),
			Nanos: int64(sign) * s.Int64N(math.MaxInt64>>s.IntN(63))})
	case types.Inet:
		return random(4 + 12*s.IntN(2))
	case types.Time:
		return types.AppendBigInt(nil, s.Int64N(int64(24*time.Hour)))
	case types.Timestamp:
		return types.AppendBigInt(nil, int64(s.Uint64())>>s.IntN(30))
	case types.TimeUUID:
		id := types.TimeUUIDFromMicros(s.Int64N(1<<52), [8]byte(random(8)))
		return id[:]
	}
	sizes := map[types.Kind]int{types.TinyInt: 1, types.SmallInt: 2, types.Date: 4}
	return random(cmp.Or(sizes[t.Kind], t.FixedLength()))
}

// TestShellCopiesRandomTables checks that an export comes back byte for byte, for every type, nesting and dialect.
func TestShellCopiesRandomTables(t *testing.T) {
	const (
		tables  = 25
		columns = 8
		rows    = 20
	)
	n, conn := copyNode(t)
	s := &randomSchema{Rand: rand.New(rand.NewPCG(1, 2))}
	exact := func(of *types.Type, v []byte) string { return fmt.Sprintf("%s=%x", of.FormatLiteral(v), v) }

	for range tables {
		definitions := []string{"k int PRIMARY KEY"}
		names := []string{"k"}
		for i := range columns {
			of := s.typeName(s.IntN(4), false)
			if inner, isFrozen := strings.CutPrefix(of, "frozen<"); isFrozen && s.IntN(2) == 0 {
				of = strings.TrimSuffix(inner, ">")
			}
			names = append(names, fmt.Sprint("c", i))
			definitions = append(definitions, names[i+1]+" "+of)
		}
		schema := strings.Join(s.statements, "\n") + "\nCREATE TABLE f.t (" + strings.Join(definitions, ", ") + ");"
		s.statements = nil
		n.mustRun(t, "DROP TABLE IF EXISTS f.t;\n"+schema)

		insert, err := conn.Prepare(t.Context(),
			"INSERT INTO f.t ("+strings.Join(names, ", ")+") VALUES (?"+strings.Repeat(", ?", columns)+")", "")
		if err != nil {
			t.Fatal(err)
		}
		for range rows {
			var values []proto.Value
			for i, p := range insert.Params {
				values = append(values, client.Bytes(s.value(p.Type, i > 0)))
			}
			if _, err := conn.Execute(t.Context(), insert, values...); err != nil {
				t.Fatalf("%s\n%v", schema, err)
			}
		}

		want := sortedRows(t, conn, "f.t", exact)
		options := " WITH NULL = '<none>'" + s.pick("", " AND HEADER = true") + s.pick("", ` AND ESCAPE = '"'`) +
			s.pick("", " AND DELIMITER = ';'", ` AND DELIMITER = '\t'`) + s.pick("", " AND QUOTE = ''''") + ";\n"
		n.mustRun(t, "COPY f.t TO 'out'"+options+"TRUNCATE f.t;\nCOPY f.t FROM 'out'"+options)
		if got := sortedRows(t, conn, "f.t", exact); got != want {
			t.Fatalf("%s\n%sgot  %q\nwant %q", schema, options, got, want)
		}
	}
}
