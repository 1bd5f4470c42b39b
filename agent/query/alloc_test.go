package query

import (
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/url"
	"testing"
	"time"

	"helenus"
	"helenus/agent/query/stats"
	"helenus/agent/security/audit"
	"helenus/agent/security/auth"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// idle completes at once: writes without doing anything, reads with one
// partition.
type idle struct {
	partition *onePartition
}

func (c *idle) Write(w *Write) { w.Done.WriteDone(w) }

func (c *idle) Read(r *Read) {
	c.partition.begin()
	r.Err = r.Done.Partitions(c.partition)
	r.Done.ReadDone(r)
}

func (c *idle) CAS(*CAS) { panic("not expected") }

// onePartition shows a partition of one row again and again.
type onePartition struct {
	kept  *row.Buffered
	given bool
	next  int
}

func (p *onePartition) begin() { p.given, p.next = false, 0 }

func (p *onePartition) Next() (row.Partition, error) {
	if p.given {
		return nil, nil
	}
	p.given = true
	return (*oneIterator)(p), nil
}

func (p *onePartition) Close() error { return nil }

type oneIterator onePartition

func (p *oneIterator) Key() row.Key           { return p.kept.PartitionKey }
func (p *oneIterator) Deletion() row.Deletion { return row.Live() }
func (p *oneIterator) StaticRow() *row.Row    { return nil }
func (p *oneIterator) Close() error           { return nil }

func (p *oneIterator) Next() (*row.Unfiltered, error) {
	if p.next >= len(p.kept.Rows) {
		return nil, nil
	}
	p.next++
	return &p.kept.Rows[p.next-1], nil
}

// noRows takes rows and keeps nothing.
type noRows struct{ cells int }

func (w *noRows) Begin(*ResultMetadata, bool, bool) {}
func (w *noRows) Cell([]byte)                       { w.cells++ }
func (w *noRows) EndRow()                           {}
func (w *noRows) SizeBytes() int                    { return 0 }
func (w *noRows) End([]byte)                        {}

// counter is notified of the ends of requests.
type counter struct {
	done int
	err  *helenus.Error
}

func (c *counter) RequestDone(r *Request) {
	c.done++
	if r.Result.Err != nil {
		c.err = r.Result.Err
	}
}

// hotPath prepares a statement on a node and gives what executes it, with one
// Request, on a coordinator that does nothing; maybe for a role with permissions.
func hotPath(t testing.TB, authorize bool, log *audit.Log, text string, values ...Value) func() {
	setup := []string{
		"CREATE TABLE t (k text, c int, v text, b blob, PRIMARY KEY (k, c))",
		"INSERT INTO t (k, c, v, b) VALUES ('key', 1, 'value', 0x0102)",
	}
	return hotPathAfter(t, setup, authorize, log, text, values...)
}

// hotPathAfter is like hotPath. The statements of setup must create the table t, and write one partition.
func hotPathAfter(t testing.TB, setup []string, authorize bool, log *audit.Log, text string, values ...Value) func() {
	n := newNode(t, false)
	to := newNodeTarget(n)
	for _, text := range append([]string{
		"CREATE KEYSPACE q WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
		"USE q",
	}, setup...) {
		if got := to.do(ask{text: text, cl: helenus.One}); got.err != nil {
			t.Fatalf("%s: %v", text, got.err)
		}
	}
	prepared := to.do(ask{verb: VerbPrepare, text: text, cl: helenus.One})
	if prepared.err != nil {
		t.Fatal(prepared.err)
	}
	table := n.meta.State().Schema.Find("q", "t")
	kept, err := n.replica.keep(table, n.replica.tables[table.ID][0].bytes)
	if err != nil {
		t.Fatal(err)
	}
	n.engine.opts.Coordinator = &idle{&onePartition{kept: kept}}
	n.engine.opts.Audit = log
	n.engine.opts.Statements = stats.New(stats.Options{Now: time.Now, SlowLimit: func() time.Duration { return 0 }})
	if authorize {
		logIn(t, n, &to.session)
	}
	end, out := &counter{}, &noRows{}
	r := &Request{Session: &to.session, Verb: VerbExecute, ID: prepared.id, Out: out, Owner: end,
		Params: Params{Consistency: helenus.One, SerialConsistency: helenus.Serial, Values: values, PageSize: 5000}}
	return func() {
		before := end.done
		n.engine.Execute(r)
		if end.done != before+1 || end.err != nil {
			t.Fatalf("done %d times, error %v", end.done-before, end.err)
		}
	}
}

// logIn makes permissions count, and gives the session a role that has them on its
// table.
func logIn(t testing.TB, n *node, s *Session) {
	for _, c := range []meta.Change{
		meta.CreateRole{Name: "writers"}, meta.CreateRole{Name: "ann", Login: true},
		meta.AddIdentity{Identity: "spiffe://test/ann", Role: "ann"},
		meta.GrantRole{Role: "writers", To: "ann"},
		meta.GrantPermissions{Role: "writers", Resource: meta.TableResource("q", "t"),
			Permissions: meta.MaySelect | meta.MayModify},
	} {
		if _, err := n.meta.Commit(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	n.engine.opts.Auth = auth.New(auth.Options{States: n.meta, Authorize: true, Rand: n.engine.opts.Rand})
	var err error
	s.Principal, err = n.engine.opts.Auth.LoginCertificate(
		&x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "test", Path: "/ann"}}})
	if err != nil {
		t.Fatal(err)
	}
}

var hotValues = []Value{{Bytes: []byte("key")}, {Bytes: types.AppendInt(nil, 1)}, {Bytes: []byte("value")},
	{Bytes: make([]byte, 100)}}

// hotStatements allocate nothing once they are warm.
var hotStatements = []struct {
	name, text string
	values     []Value
	allocsMax  float64
}{
	{"insert", "INSERT INTO t (k, c, v, b) VALUES (?, ?, ?, ?)", hotValues, 0},
	{"update", "UPDATE t SET v = ? WHERE k = ? AND c = ?", []Value{hotValues[2], hotValues[0], hotValues[1]}, 0},
	{"delete", "DELETE FROM t WHERE k = ? AND c = ?", hotValues[:2], 0},
	{"row", "SELECT * FROM t WHERE k = ? AND c = ?", hotValues[:2], 0},
	{"partition", "SELECT v, b FROM t WHERE k = ?", hotValues[:1], 0},
	{"slice", "SELECT v, b FROM t WHERE k = ? AND c > ? LIMIT 10",
		[]Value{hotValues[0], {Bytes: types.AppendInt(nil, 0)}}, 0},
}

func TestAllocations(t *testing.T) {
	for _, s := range hotStatements {
		for _, authorize := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/authorize=%v", s.name, authorize), func(t *testing.T) {
				run := hotPath(t, authorize, nil, s.text, s.values...)
				if got := testing.AllocsPerRun(200, run); got > s.allocsMax {
					t.Errorf("%v allocations, at most %v", got, s.allocsMax)
				}
			})
		}
	}
}

// TestAllocationsWithAuditLog checks that recording a prepared statement allocates nothing either.
func TestAllocationsWithAuditLog(t *testing.T) {
	settings, disk := audit.DefaultSettings(), vfstest.NewMem()
	settings.Enabled = true
	log, err := audit.Open(audit.Options{FS: disk, Settings: settings, DefaultDir: "/audit", Now: time.Now,
		Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s := hotStatements[0]
	if got := testing.AllocsPerRun(1000, hotPath(t, true, log, s.text, s.values...)); got > 0 {
		t.Errorf("%v allocations", got)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if files, err := disk.List("/audit"); len(files) == 0 {
		t.Errorf("nothing was recorded: %v", err)
	}
}

func BenchmarkExecute(b *testing.B) {
	for _, s := range hotStatements {
		for _, authorize := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/authorize=%v", s.name, authorize), func(b *testing.B) {
				run := hotPath(b, authorize, nil, s.text, s.values...)
				b.ReportAllocs()
				for b.Loop() {
					run()
				}
			})
		}
	}
}

// BenchmarkJSON inserts a nested document, and selects a page of 100 such documents or of 100 flat rows.
func BenchmarkJSON(b *testing.B) {
	const (
		rows     = 100
		document = `{"k": 1, "c": %d, "id": "5f0c7d2e-3b1a-4c8e-9f6d-2a7b8c9d0e1f", "at": "2026-03-01 10:15:30.250Z",
			"name": "Standing desk with an oak top", "price": 419.5, "tags": ["new", "sale", "office", "wood"],
			"sizes": {"width": 160, "height": 120, "depth": 80},
			"addresses": [{"street": "12 North Road", "city": "Leeds", "zip": 10115},
				{"street": "7 Mill Lane", "city": "York", "zip": 20095}]}`
	)
	setup := []string{
		"CREATE TYPE address (street text, city text, zip int)",
		"CREATE TABLE t (k int, c int, id uuid, at timestamp, name text, price double, tags frozen<set<text>>, " +
			"sizes frozen<map<text, int>>, addresses frozen<list<address>>, PRIMARY KEY (k, c))",
	}
	for c := range rows {
		setup = append(setup, fmt.Sprintf("INSERT INTO t JSON '"+document+"'", c))
	}

	key := types.AppendInt(nil, 1)
	for _, s := range []struct {
		name, text string
		value      []byte
	}{
		{"insert", "INSERT INTO t JSON ?", fmt.Appendf(nil, document, 0)},
		{"select nested", "SELECT JSON * FROM t WHERE k = ?", key},
		{"select flat", "SELECT JSON c, id, at, name, price FROM t WHERE k = ?", key},
	} {
		b.Run(s.name, func(b *testing.B) {
			run := hotPathAfter(b, setup, false, nil, s.text, Value{Bytes: s.value})
			b.ReportAllocs()
			for b.Loop() {
				run()
			}
		})
	}
}
