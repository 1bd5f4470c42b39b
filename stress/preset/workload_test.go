package preset

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/sim"
	"helenus/stress"
	"helenus/stress/ops"
)

// TestSequence checks that a sequence visits every row once before it repeats.
func TestSequence(t *testing.T) {
	for _, table := range []Table{{Partitions: 17, Rows: 1}, {Partitions: 17, Rows: 5, Window: 4},
		{Partitions: 3, Rows: 7, Window: 1000},
		{Partitions: 8, Rows: 2, Window: 4}, {Partitions: 8, Rows: 2, Window: math.MaxInt64}} {
		table.Keyspace = "k"
		table.Name = "t"
		table.Columns = 1
		table.ColumnBytes = 1
		if err := table.check(); err != nil {
			t.Fatal(err)
		}
		seen := map[[2]uint64]int{}
		for n := range 2 * table.rowCount() {
			p, r := table.sequence(n)
			if p >= table.Partitions || r >= table.Rows {
				t.Fatalf("%+v: row %d of partition %d", table, r, p)
			}
			seen[[2]uint64{p, r}]++
		}
		for at, n := range seen {
			if n != 2 {
				t.Errorf("%+v: %v came %d times of 2", table, at, n)
			}
		}
		if len(seen) != int(table.rowCount()) {
			t.Errorf("%+v: %d rows", table, len(seen))
		}
	}
}

// TestAbsentKeys checks that absent keys never collide with written ones.
func TestAbsentKeys(t *testing.T) {
	table := Table{Seed: 7}
	seen := map[int64]bool{}
	for p := range uint64(10000) {
		seen[table.Key(p)] = true
		seen[table.Key(absent(p))] = true
	}
	if len(seen) != 20000 {
		t.Errorf("%d keys", len(seen))
	}
}

// TestWorkloadGolden pins the operations, statements and rows, so that one release can verify data written by another.
func TestWorkloadGolden(t *testing.T) {
	datadriven.RunTest(t, "../testdata/workload.txt", func(t *testing.T, d *datadriven.TestData) string {
		w := Workload{Table: Table{Keyspace: "ks", Name: "t", Partitions: 1000, Rows: 1, Columns: 2, ColumnBytes: 11}}
		var first, count uint64
		for _, a := range d.CmdArgs {
			var n uint64
			if len(a.Vals) > 0 {
				a.Scan(t, 0, &n)
			}
			switch a.Key {
			case "uniform":
				w.Order = Uniform
			case "rows":
				w.Table.Rows = n
			case "of":
				w.SliceRows = n
			case "window":
				w.Table.Window = n
			case "seed":
				w.Table.Seed = n
			case "revision":
				w.Revision = n
			case "partitions":
				w.Table.Partitions = n
			case "columns":
				w.Table.Columns = int(n)
			case "from":
				first = n
			case "count":
				count = n
			}
			for k, name := range kindNames {
				if a.Key == name {
					w.Mix[k] = int(n)
				}
			}
		}
		if err := w.check(); err != nil {
			return "error: " + err.Error() + "\n"
		}
		var b strings.Builder
		switch d.Cmd {
		case "statements":
			fmt.Fprintln(&b, w.Table.Definition())
			for k, weight := range w.Mix {
				if weight > 0 {
					fmt.Fprintln(&b, w.statement(Kind(k)))
				}
			}
		case "operations":
			row := make([]byte, w.Table.rowBytes())
			for n := first; n < first+count; n++ {
				op := w.Step(n)
				partition, kind := uint64(op.Seed), (&Config{Workload: w}).Profile().Queries[op.Kind].Name
				w.Table.Fill(row, partition, uint64(op.Row), w.Revision)
				fmt.Fprintf(&b, "%d: %s partition %d row %d rows %d: key %d %s\n", n, kind, partition, op.Row,
					max(op.Rows, 1), w.Table.Key(partition), row)
			}
		case "literals":
			o := bareOperation(t, &w)
			for n := first; n < first+count; n++ {
				_, request := o.Begin(n)
				fmt.Fprintf(&b, "%s\n", request.Text)
			}
		}
		return b.String()
	})
}

func withNode(t *testing.T, f func(*testing.T, Config)) {
	synctest.Test(t, func(t *testing.T) {
		node, err := sim.New(t, 1).NewNode(sim.Options{Unscheduled: true})
		if err == nil {
			err = node.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		defer node.Stop()
		synctest.Wait() // wait until the agent listens
		f(t, Config{Consistency: helenus.One, Config: stress.Config{Addresses: []string{node.Address()},
			Dial: node.Dial, Connections: 2, Depth: 4, Sleep: time.Sleep, Operations: 300}})
	})
}

// bareOperation returns an operation with unprepared statements, whose node has stopped.
func bareOperation(t *testing.T, w *Workload) (o stress.Operation) {
	withNode(t, func(t *testing.T, cfg Config) {
		cfg.Workload, cfg.Unprepared = *w, true
		l, err := cfg.NewLoad(ops.Options{Routed: true})
		if err = errors.Join(err, Setup(t.Context(), cfg, ""), cfg.withConn(t.Context(), func(c *client.Conn) error {
			return l.Prepare(t.Context(), c, stress.AllKinds)
		})); err != nil {
			t.Fatal(err)
		}
		o = l.NewOperation()
	})
	return o
}

func TestStatementsDoNotAllocate(t *testing.T) {
	w := Workload{Table: Table{Keyspace: "ks", Name: "t", Partitions: 1000, Rows: 100, Columns: 5, ColumnBytes: 36},
		Order: Uniform}
	w.Mix[Insert], w.Mix[Select] = 1, 1
	if err := w.check(); err != nil {
		t.Fatal(err)
	}
	o := bareOperation(t, &w)
	n := uint64(0)
	if allocs := testing.AllocsPerRun(1000, func() { n++; o.Begin(n) }); allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}

// TestVerifyDoesNotAllocate covers decoding and comparing responses.
func TestVerifyDoesNotAllocate(t *testing.T) {
	w := Workload{Table: Table{Keyspace: "ks", Name: "t", Partitions: 1000, Rows: 100, Columns: 5, ColumnBytes: 36},
		Order: Uniform, SliceRows: 20}
	w.Mix[Slice] = 1
	if err := w.check(); err != nil {
		t.Fatal(err)
	}
	o := bareOperation(t, &w)
	o.Begin(5)
	step := w.Step(5)
	cols := make([]proto.Column, w.Table.Columns)
	for i := range cols {
		cols[i] = proto.Column{Keyspace: "ks", Table: "t", Name: "c", Type: types.Native(types.Text)}
	}
	var rows proto.RowsWriter
	rows.Begin(nil, proto.RowsHead{Columns: proto.EncodeColumns(proto.V5, cols)})
	for i := range step.Rows {
		row := make([]byte, w.Table.rowBytes())
		w.Table.Fill(row, uint64(step.Seed), uint64(step.Row+i), 0)
		for c := range cols {
			rows.Cell(row[c*36 : (c+1)*36])
		}
		rows.EndRow()
	}
	var answer proto.Response
	if err := answer.Decode(proto.Envelope{Header: proto.Header{Version: proto.V5, Response: true, Op: proto.OpResult},
		Body: rows.End(nil)}); err != nil {
		t.Fatal(err)
	}
	response, verified := new(proto.Response), 0
	n := testing.AllocsPerRun(100, func() {
		*response = answer
		verified += o.HandleResponse(response).Rows
	})
	if n != 0 || verified != 101*20 {
		t.Errorf("%v allocations, %d rows", n, verified)
	}
}

func TestCheck(t *testing.T) {
	good := Config{Config: stress.Config{Addresses: []string{"a"}, Connections: 1, Depth: 1, Operations: 1},
		Workload: Workload{Table: Table{Keyspace: "k", Name: "t", Partitions: 1, Rows: 1, Columns: 1, ColumnBytes: 1}}}
	good.Workload.Mix[Insert] = 1
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("testdata/check.txt")
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")
	for i, change := range []func(c *Config){
		func(c *Config) { c.Addresses = nil },
		func(c *Config) { c.Connections = 0 },
		func(c *Config) { c.Connections, c.Depth = 1<<30, 1<<10 },
		func(c *Config) { c.Depth = 1 << 16 },
		func(c *Config) { c.Operations = 0 },
		func(c *Config) { c.Duration = -1 },
		func(c *Config) { c.Rate = 1 << 40 },
		func(c *Config) { c.Workload.Mix = [kindCount]int{Select: 1} },
		func(c *Config) { c.Consistency = 8 },
		func(c *Config) { c.Workload.Mix = [kindCount]int{} },
		func(c *Config) { c.Workload.Mix[Update] = -1 },
		func(c *Config) { c.Workload.Mix[Slice] = 1; c.Workload.SliceRows = 2; c.Consistency = 1 },
		func(c *Config) { c.Workload.Table.Name = "a b" },
		func(c *Config) { c.Workload.Table.Partitions = 0 },
		func(c *Config) { c.Workload.Table.Rows = 1 << 40 },
		func(c *Config) { c.Workload.Table.Columns = 0 },
		func(c *Config) { c.Workload.Table.ColumnBytes = 1 << 30 },
		func(c *Config) { c.Workload.Table.Columns, c.Workload.Table.ColumnBytes = 1000, 1<<20 },
		func(c *Config) {
			c.Depth, c.InFlight = 1<<14, 0
			c.Workload.Table.Columns, c.Workload.Table.ColumnBytes = 8, 1<<20
		},
	} {
		c := good
		change(&c)
		got := "no error"
		if err := c.Check(); err != nil {
			got = err.Error()
		}
		if i >= len(want) || got != want[i] {
			t.Errorf("line %d of testdata/check.txt: %s", i+1, got)
		}
	}
}

// TestAgainstAnAgent runs every operation kind against a real agent, and checks that reads detect wrong data.
func TestAgainstAnAgent(t *testing.T) {
	withNode(t, func(t *testing.T, base Config) {
		base.Workload.Table = Table{Keyspace: "ks", Name: "t", Partitions: 30, Rows: 10, Columns: 3, ColumnBytes: 13,
			Window: 7}
		load := func(kind Kind, change func(*Config)) *stress.Result {
			cfg := base
			cfg.Workload.Mix[kind] = 1
			cfg.Workload.SliceRows = 4
			if change != nil {
				change(&cfg)
			}
			if err := Setup(t.Context(), cfg, ""); err != nil {
				t.Fatal(err)
			}
			res, err := Run(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			return res
		}
		expect := func(what string, res *stress.Result, rows int64, errors string) {
			t.Helper()
			total := res.Operations + res.ErrorCount()
			if total != 300 || res.Rows != rows || (errors == "" && len(res.Errors) > 0) ||
				(errors != "" && res.Errors[errors] == 0) {
				t.Errorf("%s: %+v", what, res)
			}
		}
		revision := func(n uint64) func(*Config) { return func(c *Config) { c.Workload.Revision = n } }
		expect("read too early", load(Select, nil), 0, "lost")
		expect("insert", load(Insert, nil), 300, "")
		expect("select", load(Select, nil), 300, "")
		expect("select, uniform, text", load(Select, func(c *Config) {
			c.Workload.Order, c.Unprepared = Uniform, true
		}), 300, "")
		expect("slice", load(Slice, func(c *Config) { c.Workload.Order = Uniform }), 1200, "")
		expect("missing", load(Missing, nil), 300, "")
		expect("LZ4", load(Select, func(c *Config) { c.LZ4 = true }), 300, "")
		stale := load(Select, revision(1))
		expect("select of what is not there yet", stale, 0, "stale")
		if len(stale.Samples) == 0 || !strings.Contains(stale.Samples[0], "AND row = ") ||
			!strings.Contains(stale.Samples[0], ": column c0: expected '") {
			t.Errorf("samples of stale reads = %q, want the first to name the row and the expected value of c0",
				stale.Samples)
		}
		expect("update", load(Update, func(c *Config) { c.Workload.Revision, c.Unprepared = 1, true }), 300, "")
		expect("select of the update", load(Select, revision(1)), 300, "")
		expect("select of other data", load(Select, revision(0)), 0, "corrupt")
		expect("mixed", load(Select, func(c *Config) {
			c.Workload.Mix[Insert], c.Workload.Order = 1, Uniform
			c.Workload.Revision = 1
		}), 300, "")
		for _, order := range []Order{Sequential, Uniform} {
			some := func(c *Config) { c.Workload.Table.Name, c.Workload.Order = fmt.Sprint("part", order), order }
			var half Config
			for _, first := range []uint64{0, 40} {
				res := load(Insert, func(c *Config) { some(c); c.Operations, c.Workload.First = 40, first; half = *c })
				if err := SaveWritten(t.Context(), half, res); err != nil {
					t.Fatal(err)
				}
			}
			written, err := LoadWritten(t.Context(), half)
			if err != nil || written == nil || written.All() || written.Span != (Span{order, 0, 80}) {
				t.Fatalf("LoadWritten = %+v, %v, want a partial record of the span 0 to 80", written, err)
			}
			for _, reads := range []Order{Sequential, Uniform} {
				expect("select of what was written", load(Select, func(c *Config) {
					some(c)
					c.Workload.Order, c.Workload.Written = reads, written.Span
				}), 300, "")
			}
		}
	})
}
