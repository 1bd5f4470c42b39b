//go:build linux

package e2e

import (
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	ctl "helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
)

var elementBytes = flag.Int("element", 10_000, "size of a map element in TestBoundedRow")

// largeRow is a cluster with a row of rowBytes, which has the key 0 and is surrounded by small rows.
type largeRow struct {
	*lab
	elements int
	name     int // the value of the row's small column
}

const (
	rowBytes  = 300_000_000
	smallRows = 20
)

// TestBoundedRow takes a row that is more than half of the memory limit through everything that handles rows.
func TestBoundedRow(t *testing.T) {
	testenv.NeedSoak(t)
	l := &largeRow{lab: &lab{t: t, more: boundedConfig + streamsFree + "hinted_handoff_enabled: false\n"}}
	l.own = func(p *process) string {
		p.confine()
		return ""
	}
	l.begin(racks("dc1", 4)...)
	first := l.nodes[0]
	step := func(what string, do func()) { t.Helper(); boundedStep(t, what, l.nodes, do) }
	everywhere := func(path string) {
		for _, p := range l.nodes {
			p.awaitJob(p.startJob(path, report.TablesRequest{Keyspace: "k"}))
		}
	}
	l.run(first, helenus.All,
		"CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}")
	l.run(first, helenus.All, "CREATE TABLE k.t (k int PRIMARY KEY, name int, parts map<int, blob>, z int)")
	l.awaitSchema()
	replicas, err := operation.GetEndpoints.Ask(
		t.Context(),
		l.admin(),
		report.KeyRequest{Keyspace: "k", Table: "t", Key: "0"},
	)
	if err != nil {
		t.Fatal(err)
	}
	at := 1 + slices.IndexFunc(
		l.nodes[1:],
		func(p *process) bool { return slices.Contains(replicas.Addresses, p.host) },
	)
	replica := l.nodes[at]
	for k := range smallRows + 1 {
		l.run(first, helenus.All, fmt.Sprintf("UPDATE k.t SET name = 0 WHERE k = %d", k))
	}
	step("grow the row", func() { l.grow(rowBytes * 2 / 3) })
	step("grow it while a replica is down", func() {
		replica.kill()
		l.grow(rowBytes / 3)
		replica.start()
		for _, p := range l.nodes {
			eventually(t, "the node is up", func() bool { return p.sees(replica) })
		}
	})
	step("read and update while the replicas differ", func() { l.use("t") })
	step("flush and compact", func() {
		for _, p := range l.nodes {
			if err := p.call("/flush", report.TablesRequest{Keyspace: "k"}, new(any)); err != nil {
				t.Fatal(err)
			}
		}
		everywhere("/compact")
	})
	repair := func() string { return first.awaitJob(first.startJob("/repair", map[string]any{"keyspace": "k"})) }
	step("repair", func() { t.Log(repair()) })
	step("read and update", func() { l.use("t") })
	step("back up and restore", l.restore)
	step("read and update the restored table", func() {
		name := l.name
		l.use("restored")
		l.name = name
	})
	l.nodes = slices.Delete(l.nodes, at, at+1)
	step("stream to the fourth node", func() {
		replica.awaitJob(replica.startJob("/decommission", report.LeaveRequest{}))
		t.Logf("the replica that left: peak memory %d MiB", peakBytes(t, replica.cmd.Process.Pid)>>20)
		l.use("t")
	})
	step("delete", func() {
		l.run(first, helenus.All, "DELETE FROM k.t WHERE k = 0")
		for _, p := range l.nodes {
			if rows := l.run(p, helenus.Quorum, "SELECT * FROM k.t"); len(rows) != smallRows {
				t.Errorf("%d rows are left", len(rows))
			}
		}
		everywhere("/compact")
	})
}

// TestBoundedRowInView builds a view that includes the large column, and moves the row to another key of the view.
func TestBoundedRowInView(t *testing.T) {
	testenv.NeedSoak(t)
	l := &largeRow{lab: &lab{t: t, more: boundedConfig}}
	l.own = func(p *process) string {
		p.confine()
		return ""
	}
	l.begin(racks("dc1", 1)...)
	run := func(text string) [][][]byte { return l.run(l.nodes[0], helenus.One, text) }
	step := func(what string, name int, do func()) {
		boundedStep(t, what, l.nodes, func() {
			do()
			for range 120 {
				rows := run(fmt.Sprintf("SELECT name, parts[1], parts[%d] FROM k.v", l.elements))
				if len(rows) == 1 && int(rows[0][0][3]) == name && rows[0][1] != nil && rows[0][2] != nil {
					return
				}
				wait(time.Second)
			}
			t.Fatal("the view lacks the row")
		})
	}
	run("CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	run("CREATE TABLE k.t (k int PRIMARY KEY, name int, parts map<int, blob>)")
	run("UPDATE k.t SET name = 1 WHERE k = 0")
	l.grow(rowBytes)
	step("build the view", 1, func() {
		run("CREATE MATERIALIZED VIEW k.v AS SELECT * FROM k.t WHERE name IS NOT NULL AND k IS NOT NULL " +
			"PRIMARY KEY (name, k)")
	})
	step("add elements", 1, func() { l.grow(1_000_000) })
	step("change the key", 2, func() { run("UPDATE k.t SET name = 2 WHERE k = 0") })
	boundedStep(t, "delete", l.nodes, func() {
		run("DELETE FROM k.t WHERE k = 0")
		eventually(t, "the view is empty", func() bool { return len(run("SELECT * FROM k.v")) == 0 })
	})
}

func (l *largeRow) run(p *process, cl helenus.Consistency, text string) [][][]byte {
	l.t.Helper()
	c := p.session()
	defer c.Close()
	req := c.QueryRequest(text)
	req.Params.Consistency = cl
	res, err := c.Do(l.t.Context(), req)
	if err != nil {
		l.t.Fatalf("%s at %s through %s: %v", text, cl, p.host, err)
	}
	if !strings.HasPrefix(text, "SELECT") && !strings.Contains(text, " IF ") {
		return nil
	}
	rows, err := res.All()
	if err != nil {
		l.t.Fatal(err)
	}
	return rows
}

// grow adds incompressible elements, 250 KB at a time.
func (l *largeRow) grow(bytes int) {
	c := l.nodes[0].session()
	defer c.Close()
	add, err := c.Prepare(l.t.Context(), "UPDATE k.t SET parts = parts + ? WHERE k = 0", "")
	if err != nil {
		l.t.Fatal(err)
	}
	random := rand.NewChaCha8([32]byte{})
	value := make([]byte, *elementBytes)
	count := max(1, 250_000 / *elementBytes)
	for ; bytes > 0; bytes -= count * len(value) {
		m := binary.BigEndian.AppendUint32(nil, uint32(count))
		for range count {
			_, _ = random.Read(value)
			l.elements++
			m = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(m, 4), uint32(l.elements))
			m = append(binary.BigEndian.AppendUint32(m, uint32(len(value))), value...)
		}
		req := c.ExecuteRequest(add, client.Bytes(m))
		req.Params.Consistency = helenus.Quorum
		if _, err := c.Do(l.t.Context(), req); err != nil {
			l.t.Fatal(err)
		}
	}
}

// use reads, scans and conditionally updates the small columns through every node.
func (l *largeRow) use(table string) {
	for _, p := range l.nodes {
		update := fmt.Sprintf("UPDATE k.%s SET name = %d WHERE k = 0 IF name = %d", table, l.name+1, l.name)
		if rows := l.run(p, helenus.Quorum, update); rows[0][0][0] != 1 {
			l.t.Fatalf("%s: %x", update, rows)
		}
		l.name++
		rows := l.run(p, helenus.Quorum, "SELECT name, parts[3] FROM k."+table+" WHERE k = 0")
		if len(rows) != 1 || int(binary.BigEndian.Uint32(rows[0][0])) != l.name || len(rows[0][1]) != *elementBytes {
			l.t.Errorf("read %x, want %d", rows, l.name)
		}
		if rows := l.run(p, helenus.One, "SELECT k, z FROM k."+table); len(rows) != smallRows+1 {
			l.t.Errorf("scanned %d rows", len(rows))
		}
	}
}

// restore backs up the cluster, and restores the table as k.restored.
func (l *largeRow) restore() {
	ctx, node := l.t.Context(), l.admin()
	check := func(err error) {
		l.t.Helper()
		if err != nil {
			l.t.Fatal(err)
		}
	}
	private, public, err := bucket.GenerateKey()
	check(err)
	_, err = operation.BackupEnable.Ask(ctx, node, report.BackupChange{URL: new("file://" + l.t.TempDir()),
		Recipients: &[]string{public}, BytesPerSecond: new(int64(0))})
	check(err)
	job, err := operation.BackupNow.Ask(ctx, node, report.BackupJobRequest{})
	check(err)
	l.nodes[0].awaitJob(job)
	r, err := operation.Restore.Ask(ctx, node,
		report.RestoreRequest{Keyspace: "k", Table: "t", As: "restored", Key: private})
	for ; err == nil && r.State == report.Running; r, err = operation.RestoreStatus.Ask(ctx, node, report.RestoreJob{}) {
		wait(250 * time.Millisecond)
	}
	check(err)
	if r.State != report.Done || r.Bytes < rowBytes {
		l.t.Fatalf("restore = %+v, want state done and at least %d bytes", r, rowBytes)
	}
	l.awaitSchema()
}

func (l *largeRow) admin() operation.Node {
	return ctl.New(fmt.Sprintf("%s:%d", l.nodes[0].operator, l.nodes[0].admin))
}
