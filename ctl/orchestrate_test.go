package ctl

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// orchestrated is a real Cassandra cluster with the table shop.orders at replication factor 2.
type orchestrated struct {
	t     *testing.T
	nodes []*peer.Cassandra
	conn  *client.Conn
	home  string
}

// trigger collects output, and calls a function for each line that matches.
type trigger struct {
	bytes.Buffer
	pattern *regexp.Regexp
	do      func(line string)
}

func (w *trigger) Write(b []byte) (int, error) {
	if w.pattern.Match(b) {
		w.do(string(b))
	}
	return w.Buffer.Write(b)
}

// ctl runs a command line on the first node. When it prints a line that matches pattern, at is called with that line
// and a function that interrupts the command.
func (o *orchestrated) ctl(line, pattern string, at func(line string, interrupt func())) (string, int) {
	ctx, cancel := context.WithTimeout(o.t.Context(), 20*time.Minute)
	defer cancel()
	out := &trigger{pattern: regexp.MustCompile(pattern), do: func(line string) { at(line, cancel) }}
	code := Run(ctx, Env{Name: "ctl", Args: strings.Fields("-h " + o.nodes[0].Address() + " " + line), Out: out,
		Err:    out,
		Getenv: func(name string) string { return map[string]string{"HOME": o.home}[name] }})
	o.t.Logf("ctl %s: exit code %d\n%s", line, code, out)
	return out.String(), code
}

func (o *orchestrated) run(line string) (string, int) {
	return o.ctl(line, "^$", func(string, func()) {})
}

func (o *orchestrated) query(level helenus.Consistency, format string, args ...any) (rows int, err error) {
	request := o.conn.QueryRequest(fmt.Sprintf(format, args...))
	request.Params.Consistency, request.Params.PageSize = level, 1000
	if strings.HasPrefix(format, "SELECT") {
		for _, err := range o.conn.Rows(o.t.Context(), request) {
			rows++
			if err != nil {
				return 0, err
			}
		}
		return rows, nil
	}
	_, err = o.conn.Do(o.t.Context(), request)
	return 0, err
}

func (o *orchestrated) must(level helenus.Consistency, format string, args ...any) (rows int) {
	o.t.Helper()
	testagent.Eventually(o.t, format, func() string {
		var err error
		if rows, err = o.query(level, format, args...); err != nil {
			return err.Error()
		}
		return ""
	})
	return rows
}

const insertOrder = "INSERT INTO shop.orders (k) VALUES (%d)"

// TestOrchestrateCassandra balances and repairs four real nodes. It takes about five minutes per release.
func TestOrchestrateCassandra(t *testing.T) {
	testenv.Need(t, testenv.Cassandra)
	testenv.NeedSoak(t)
	for _, release := range []string{peer.Release, peer.Release3} {
		t.Run(release, func(t *testing.T) { orchestrateRelease(t, release) })
	}
}

func newOrchestrated(t *testing.T, release string, tokens ...string) *orchestrated {
	o := &orchestrated{t: t, home: t.TempDir()}
	for i, at := range tokens {
		opt := peer.Options{Release: release, Tokens: []string{at}, RingDelay: 15 * time.Second,
			YAML: "auto_bootstrap: false\nhinted_handoff_enabled: false\n"}
		if i > 0 {
			opt.Seed = o.nodes[0]
		}
		o.nodes = append(o.nodes, peer.Start(t, opt))
	}
	var err error
	o.conn, err = client.Connect(t.Context(), net.JoinHostPort(o.nodes[0].Address(), "9042"), client.Config{
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { o.conn.Close() })
	return o
}

// TestBalanceCassandraByBytes balances two real nodes that have equal token shares but unequal data.
func TestBalanceCassandraByBytes(t *testing.T) {
	testenv.Need(t, testenv.Cassandra)
	o := newOrchestrated(t, peer.Release, "0", "9223372036854775000")
	o.must(helenus.One,
		"CREATE KEYSPACE IF NOT EXISTS shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	o.must(helenus.One,
		"CREATE TABLE IF NOT EXISTS shop.orders (k text PRIMARY KEY, v text) WITH compression = {'enabled': false}")
	awaitTable(t, "-h "+o.nodes[0].Address()+" ", "shop.orders", len(o.nodes))
	for k := range 400 {
		size := 4 << 10
		if at := (token.Murmur3Partitioner{}).Token(fmt.Append(nil, k)).Int64(); at > 2e18 && at < 7e18 {
			size *= 10
		}
		o.must(helenus.One, "INSERT INTO shop.orders (k, v) VALUES ('%d', '%s')", k, strings.Repeat("x", size))
	}
	o.run("flush --all shop")
	if out, code := o.run("balance run"); code != 0 || !strings.Contains(out, "(estimated)") ||
		!strings.Contains(out, "measured again") {
		t.Error("the run has failed, or has not measured")
	}
	if _, code := o.run("balance plan --check"); code != 0 || o.must(helenus.One, "SELECT k FROM shop.orders") != 400 {
		t.Error("the ring is not balanced, or rows are missing")
	}
}

func orchestrateRelease(t *testing.T, release string) {
	o := newOrchestrated(t, release, "-9000000000000000000", "-8000000000000000000", "-6000000000000000000",
		"-5500000000000000000")
	o.must(helenus.One,
		"CREATE KEYSPACE IF NOT EXISTS shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
	o.must(helenus.One, "CREATE TABLE IF NOT EXISTS shop.orders (k int PRIMARY KEY)")
	awaitTable(t, "-h "+o.nodes[0].Address()+" ", "shop.orders", len(o.nodes))
	for k := range 200 {
		o.must(helenus.All, insertOrder, k)
	}
	o.checkCopies(200)
	if out, code := o.run("doctor"); code != 1 || !strings.Contains(out, "WARNING token-imbalance") {
		t.Error("doctor does not report the imbalance")
	}
	rows := o.balance(200)
	if _, code := o.run("doctor"); code != 0 {
		t.Error("doctor still has findings")
	}
	o.repair(rows)
}

// balance interrupts ctl in each move and each cleanup, while rows are written. It returns the number of rows.
func (o *orchestrated) balance(rows int) int {
	var load sync.WaitGroup
	var done atomic.Bool
	load.Go(func() {
		for !done.Load() && pause.For(o.t.Context(), 100*time.Millisecond) {
			if _, err := o.query(helenus.All, insertOrder, rows); err == nil {
				rows++
			}
		}
	})
	runs, seen := 0, 0
	for code := 1; code != 0 && runs < 40; runs++ {
		var out string
		steps := 0
		out, code = o.ctl("balance run --tolerance 1%", "is moving from|cleaning up",
			func(line string, interrupt func()) {
				// The first cleanup of a run is left alone, so that there is progress.
				switch steps++; {
				case strings.Contains(line, "moving"):
					time.AfterFunc(time.Second, interrupt) // when Cassandra has begun
				case steps > 1:
					interrupt()
				}
			})
		seen += strings.Count(out, "resuming")
	}
	done.Store(true)
	load.Wait()
	o.must(helenus.All, insertOrder, rows) // it may have been written without an acknowledgement
	rows++
	if _, code := o.run("balance plan --check --tolerance 1%"); code != 0 || seen < 3 {
		o.t.Fatalf("the ring is not balanced after %d runs, of which %d resumed", runs, seen)
	}
	o.checkCopies(rows)
	return rows
}

// checkCopies checks that the nodes together store exactly two copies of each row. It counts them in the SSTables,
// because a read at ALL would repair them.
func (o *orchestrated) checkCopies(rows int) {
	o.t.Helper()
	o.run("flush --all shop")
	o.run("compact --all shop")
	copies := 0
	for _, n := range o.nodes {
		files, _ := filepath.Glob(filepath.Join(n.DataDir(), "shop/orders-*/*-Data.db"))
		code, out := runWith(o.t.Context(), nil, "sstable dump -e "+strings.Join(files, " "))
		if code != 0 || len(files) != 1 {
			o.t.Fatalf("list the keys in %v: %s", files, out)
		}
		copies += len(regexp.MustCompile(`"\d+"`).FindAllString(out, -1))
	}
	if found := o.must(helenus.All, "SELECT k FROM shop.orders"); copies != 2*rows || found != rows {
		o.t.Errorf("%d rows in %d copies, want %d rows", found, copies, rows)
	}
}

// repair writes rows while a node is down. It then interrupts a repair, and restarts another node in the resumed one.
func (o *orchestrated) repair(rows int) {
	o.nodes[3].Kill()
	for range 100 {
		o.must(helenus.One, insertOrder, rows)
		rows++
	}
	o.nodes[3].Restart(o.t)
	if _, code := o.ctl("repair --all shop", "%, .* left",
		func(_ string, interrupt func()) { interrupt() }); code == 0 {
		o.t.Fatal("the repair was not interrupted")
	}
	restarted := false
	_, code := o.ctl("repair --all shop", "resuming|waiting: node|will be retried", func(line string, _ func()) {
		if strings.Contains(line, "resuming") {
			o.nodes[2].Kill()
		} else if !restarted {
			restarted = true
			o.nodes[2].Restart(o.t)
		}
	})
	if code != 0 || !restarted {
		o.t.Fatal("the repair did not resume, or did not outlast the restart")
	}
	o.checkCopies(rows)
}
