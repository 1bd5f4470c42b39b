package clients

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	assembly "helenus/agent"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/ctl/cql/cqlshell"
	"helenus/internal/cql/client"
	"helenus/internal/metrics"
	"helenus/internal/test/testagent"
	"helenus/internal/vfs/vfstest"
)

// anyPort is an agent.Net that listens on free ports and sends the CQL address to itself.
type anyPort chan string

func (p anyPort) Listen(ctx context.Context, address string) (net.Listener, error) {
	ln, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if _, port, _ := net.SplitHostPort(address); port == "9042" && err == nil {
		p <- ln.Addr().String()
	}
	return ln, err
}

func (anyPort) ListenPacket(ctx context.Context, _ string) (net.PacketConn, error) {
	return new(net.ListenConfig).ListenPacket(ctx, "udp", "127.0.0.1:0")
}

func (anyPort) Dial(ctx context.Context, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func (p anyPort) DialFrom(ctx context.Context, _ netip.Addr, address string) (net.Conn, error) {
	return p.Dial(ctx, address)
}

// inProcess starts an agent in this process, with an in-memory file system.
func inProcess(t *testing.T) *node {
	t.Helper()
	loaded, err := config.Load(config.Sources{FileName: "patience", File: []byte(testagent.LongTimeouts),
		Flags: map[string]string{"cluster_name": "clients", "num_tokens": "4", "listen_address": "127.0.0.1",
			"rpc_address": "127.0.0.1", "data_file_directories": "/data", "commitlog_directory": "/log",
			"memory_limit": "256MiB", "commitlog_segment_size": "1MiB"}})
	if err != nil {
		t.Fatal(err)
	}
	served := make(anyPort, 1)
	a, err := assembly.New(loaded.Config,
		platform.Env{FS: vfstest.NewMem(), Net: served, Now: time.Now, Rand: func(b []byte) { _, _ = rand.Read(b) },
			Log: slog.New(slog.DiscardHandler), Metrics: metrics.New(), Origins: loaded.Origins})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		if err := a.Close(); err != nil {
			t.Error(err)
		}
	})
	<-served // the check that the port is free
	return &node{addr: <-served}
}

// typist feeds lines to a shell and prints prompts as a terminal does.
type typist struct {
	in  *bufio.Scanner
	out io.Writer
}

// Line implements cqlshell.Lines.
func (y *typist) Line(prompt string) (string, error) {
	fmt.Fprint(y.out, prompt)
	if !y.in.Scan() {
		return "", io.EOF
	}
	return y.in.Text(), nil
}

// startCtlShell starts ctl's CQL shell, connected to the node.
func (n *node) startCtlShell(t *testing.T, dir string) (*cqlsh, string) {
	t.Helper()
	t.Chdir(dir)
	in, typed := io.Pipe()
	out, w := io.Pipe()
	connect := func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
		return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: new(anyPort).Dial})
	}
	sh, err := cqlshell.New(t.Context(),
		cqlshell.Options{Connect: connect, In: &typist{bufio.NewScanner(in), w}, Out: w, Err: w, Terminal: true,
			Release: "test"})
	if err != nil {
		t.Fatal(err)
	}
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		if _, err := sh.Run(context.Background()); err != nil {
			t.Error(err)
		}
		sh.Close()
		w.Close()
	}()
	s := &cqlsh{in: typed, out: make(chan []byte)}
	go s.listen(t, out)
	t.Cleanup(func() {
		typed.Close()
		<-gone
	})
	return s, s.readOutput(t)
}

// otherWords lists where ctl's shell words its output differently from cqlsh.
var otherWords = []replacement{
	{regexp.MustCompile(`\[ctl test \|`), "[cqlsh 6.2.2 |"},
	// Python prints a date before year 1 as a number of days.
	{regexp.MustCompile(`-2000-01-01`), "-1450013"},
	{regexp.MustCompile(`(Could not open '(.*?)': )no such file or directory`),
		"$1[Errno 2] No such file or directory: '$2'"},
	// cqlsh counts the color codes of an empty collection toward the column width.
	{regexp.MustCompile(` 2 \|           \[\] \|`), " 2 |             [] |"},
	// cqlsh's line numbers are one too high.
	{regexp.MustCompile(`more\.cql:8:`), "more.cql:9:"},
}

var unavailable = regexp.MustCompile(`(?m)^Unavailable: (.*)$`)

// asCqlsh converts the output of ctl's shell to cqlsh's wording.
func (n *node) asCqlsh(text string) string {
	for _, r := range otherWords {
		text = r.pattern.ReplaceAllString(text, r.by)
	}
	// The Python driver tries all known hosts, while ctl uses only the given one.
	return unavailable.ReplaceAllStringFunc(text, func(line string) string {
		line = strings.ReplaceAll(strings.TrimPrefix(line, "Unavailable: "), "'", `\'`)
		return fmt.Sprintf("NoHostAvailable: ('Unable to complete the operation against any hosts', {<Host: %s "+
			"datacenter1>: Unavailable('%s')})", n.addr, line)
	})
}

// TestShell checks that `ctl cql` reproduces the transcripts recorded with Cassandra's cqlsh.
func TestShell(t *testing.T) {
	n := inProcess(t)
	n.translate = n.asCqlsh
	n.runTranscripts(t, n.startCtlShell, "cqlsh/data.txt", "cqlsh/describe.txt", "cqlsh/session.txt")
}

// heldConn is a connection whose next response can be held back.
type heldConn struct {
	net.Conn
	holds   atomic.Bool
	waits   chan struct{} // signals that the response has arrived
	release chan struct{}
}

// Read implements net.Conn.
func (p *heldConn) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	if p.holds.CompareAndSwap(true, false) {
		p.waits <- struct{}{}
		<-p.release
	}
	return n, err
}

// steps is shell input whose lines are computed on demand.
type steps []func() string

// Line implements cqlshell.Lines.
func (s *steps) Line(string) (string, error) {
	if len(*s) == 0 {
		return "", io.EOF
	}
	next := (*s)[0]
	*s = (*s)[1:]
	return next(), nil
}

// TestShellInterrupt checks that Ctrl-C cancels the running statement and the rest of its file, but not the session.
func TestShellInterrupt(t *testing.T) {
	n := inProcess(t)
	t.Chdir(t.TempDir())
	write(t, "two.cql", "CREATE TABLE k.t (k int PRIMARY KEY);\nINSERT INTO k.t (k) VALUES (1);\n")
	conn := &heldConn{waits: make(chan struct{}), release: make(chan struct{})}
	interrupts := make(chan os.Signal, 1)
	go func() {
		<-conn.waits
		interrupts <- os.Interrupt
	}()
	var out strings.Builder
	sh, err := cqlshell.New(t.Context(), cqlshell.Options{Out: &out, Err: &out, Interrupts: interrupts,
		Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
			return client.Connect(ctx, n.addr,
				client.Config{Consistency: helenus.One,
					Dial: func(ctx context.Context, address string) (_ net.Conn, err error) {
						conn.Conn, err = new(anyPort).Dial(ctx, address)
						return conn, err
					}})
		}, In: &steps{
			func() string {
				return "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};"
			},
			func() string { conn.holds.Store(true); return "SOURCE 'two.cql'" },
			func() string { close(conn.release); return "SELECT k FROM k.t;" },
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.Close()
	ok, err := sh.Run(t.Context())
	if want := "Interrupted; the statement may still complete on the node.\n\n k\n---\n\n(0 rows)\n"; err != nil ||
		ok || out.String() != want {
		t.Errorf("%v, %v\n%s\nwant\n%s", ok, err, out.String(), want)
	}
}

// TestShellCopiesWhatItCan checks that COPY reports each bad row with its line number, and imports the others.
func TestShellCopiesWhatItCan(t *testing.T) {
	n := inProcess(t)
	t.Chdir(t.TempDir())
	write(t, "some.csv", "1|a\nx|b\n3|'c'\n4\n|e\n")
	out, ok := n.script(t, `CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
CREATE TABLE k.t (k int PRIMARY KEY, v text);
COPY k.t (k, v) FROM 'some.csv' WITH DELIMITER = '|';
SELECT k, v FROM k.t;`)
	for _, want := range []string{"some.csv:2:column k: ", "some.csv:4:row has 1 values, expected 2\n",
		"some.csv:5:InvalidRequest: ", "2 rows imported from 1 files",
		"3 rows were not imported\n", " 1 |   a\n 3 | 'c'\n"} {
		if !strings.Contains(out, want) || ok {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
}

// script runs statements in ctl's shell, and returns the output and whether all succeeded.
func (n *node) script(t *testing.T, text string) (string, bool) {
	t.Helper()
	var out strings.Builder
	sh, err := cqlshell.New(t.Context(),
		cqlshell.Options{In: cqlshell.Text([]byte(text)), Out: &out, Err: &out,
			Connect: func(ctx context.Context, _ cqlshell.Login) (*client.Conn, error) {
				return client.Connect(ctx, n.addr, client.Config{Consistency: helenus.One, Dial: new(anyPort).Dial})
			}})
	if err != nil {
		t.Fatal(err)
	}
	defer sh.Close()
	ok, err := sh.Run(t.Context())
	if err != nil {
		t.Error(err)
	}
	return out.String(), ok
}

// TestShellCopies checks that COPY TO and COPY FROM round-trip.
func TestShellCopies(t *testing.T) {
	n := inProcess(t)
	t.Chdir(t.TempDir())
	const all = " WITH HEADER = TRUE;\n"
	out, ok := n.script(t, `CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
USE k;
CREATE TYPE point (x int, label text);
CREATE TABLE t (a text, b int, "C" double, d timestamp, e blob, f boolean, g inet, h uuid, i decimal, j duration, l list<text>, m map<text, int>,
  p frozen<point>, v frozen<tuple<int, text>>, PRIMARY KEY (a, b));
INSERT INTO t (a, b, "C", d, e, f, g, h, i, j, l, m, p, v) VALUES ('two
lines, "quoted"', 1, 0.1234567890123456789, '2013-01-01 05:17:00.123+0000', 0xcafe, true, '::1', 123e4567-e89b-42d3-a456-426614174000, -12.3400, 1y2mo,
  ['it''s', 'a, b'], {'k]': 1}, {x: 1, label: 'one'}, (1, null));
INSERT INTO t (a, b) VALUES ('nulls', 2);
COPY t TO 'first.csv'`+all+"TRUNCATE t;\nCOPY t FROM 'first.csv'"+all+"COPY t TO 'second.csv'"+all)
	if !ok {
		t.Errorf("COPY script failed:\n%s", out)
	}
	first, second := lines(t, "first.csv"), lines(t, "second.csv")
	if !slices.Equal(first, second) || len(first) != 4 || !strings.HasPrefix(first[0], "a,b,C,d,") {
		t.Errorf("want two equal exports of 4 lines with the header a,b,C,d,...; first:\n%s\nsecond:\n%s\n"+
			"shell output:\n%s", strings.Join(first, "\n"), strings.Join(second, "\n"), out)
	}
}
