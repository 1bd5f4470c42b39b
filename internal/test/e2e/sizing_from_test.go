//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/stress/sizing/survey"
)

// knownTable is a table with a known shape and load.
type knownTable struct {
	name, definition   string
	partitions, visits int // visits is the number of writes that fill a partition
	// The remaining fields repeat what the definition says.
	rowsPerRead, rowsPerWrite float64
}

// knownTables returns the tables, sorted by name.
func knownTables() []knownTable {
	return []knownTable{
		{name: "orders", partitions: 500, visits: 10, rowsPerRead: 10, rowsPerWrite: 5, definition: `
table_definition: |
  CREATE TABLE orders (customer bigint, at timestamp, total double, note text, place frozen<place>,
    PRIMARY KEY (customer, at))
extra_definitions: ['CREATE TYPE place (town text, zip int)', 'CREATE INDEX IF NOT EXISTS ON orders (total)']
columnspec: [{name: at, cluster: uniform(1..99)}, {name: note, size: uniform(50..350), text: words}]
insert: {batchtype: UNLOGGED, select: fixed(5)/50}
queries: {get: {cql: 'SELECT * FROM orders WHERE customer = ? LIMIT 10'}}
`},
		{name: "readings", partitions: 100, visits: 300, rowsPerRead: 1, rowsPerWrite: 1, definition: `
table_definition: |
  CREATE TABLE readings (device text, at timestamp, value double, state text, PRIMARY KEY (device, at))
    WITH compression = {'class': 'ZstdCompressor'}
columnspec: [{name: at, cluster: fixed(300)}, {name: state, size: fixed(60), population: uniform(1..20)}]
insert: {batchtype: UNLOGGED, select: fixed(1)/3000}
queries: {get: {cql: 'SELECT * FROM readings WHERE device = ? LIMIT 1'}}
`},
		{name: "sessions", partitions: 20_000, visits: 1, rowsPerRead: 1, rowsPerWrite: 1, definition: `
table_definition: CREATE TABLE sessions (id uuid PRIMARY KEY, data blob)
columnspec: [{name: data, size: uniform(200..600)}]
queries: {get: {cql: 'SELECT * FROM sessions WHERE id = ?'}}
`},
	}
}

// surveyed is a cluster for ctl size --from. dir has ctl, and is its working directory.
type surveyed struct {
	t          *testing.T
	dir        string
	admin, cql string
	flush      func()
}

func (s *surveyed) command(ctx context.Context, format string, args ...any) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.dir+"/ctl", strings.Fields(fmt.Sprintf(format, args...))...)
	cmd.Dir = s.dir
	return cmd
}

func (s *surveyed) ctl(format string, args ...any) string {
	s.t.Helper()
	var errs strings.Builder
	cmd := s.command(s.t.Context(), format, args...)
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s%s", cmd, err, out, &errs)
	}
	return string(out)
}

func (s *surveyed) decode(into any, text string) {
	s.t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		s.t.Fatalf("%v\n%s", err, text)
	}
}

func (s *surveyed) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

// revisit affects the keys, so all loads need the same.
const revisit = "revisit=uniform(1..100)"

// fill writes each row once, and returns the rows that the client counted and their size on one node, which must have
// all of them. Like ctl size, it writes as few rows at a time as the profile does, because rows that share a timestamp
// compress better.
func (s *surveyed) fill(file, keyspace string, table knownTable) (rows, bytes float64) {
	s.ctl("stress user profile=%s ops(insert=1) n=1m no-warmup cl=ALL -pop seq=1..%d no-wrap -insert %s "+
		"visits=fixed(%d) select-ratio=fixed(1)/1 -rate threads=32 -node %s --json fill.json", file, table.partitions,
		revisit, table.visits, s.cql)
	s.flush()
	text, err := os.ReadFile(s.dir + "/fill.json")
	if err != nil {
		s.t.Fatal(err)
	}
	var result struct {
		Runs []struct{ Result struct{ Rows float64 } }
	}
	s.decode(&result, string(text))
	var list report.TableList
	s.decode(&list, s.ctl("-h %s -o json tablestats %s.%s", s.admin, keyspace, table.name))
	return result.Runs[0].Result.Rows, float64(list.Tables[0].LiveBytes)
}

// load starts 60 inserts and 90 reads per second on a table.
func (s *surveyed) load(ctx context.Context, table knownTable, level string) *exec.Cmd {
	cmd := s.command(ctx, "stress user profile=%s.yaml ops(insert=2,get=3) clustering=fixed(1) duration=10m no-warmup "+
		"cl=%s -pop dist=uniform(1..%d) -insert %s -rate threads=8 fixed=150/s -node %s",
		table.name, level, table.partitions, revisit, s.cql)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	testagent.Eventually(s.t, "the load", func() string {
		var list report.TableList
		s.decode(&list, s.ctl("-h %s -o json tablestats shop.%s", s.admin, table.name))
		if list.Tables[0].Reads < 100 {
			return "reads of " + table.name
		}
		return ""
	})
	return cmd
}

func deviation(table, what string, got, want float64) string {
	return fmt.Sprintf("%s: %s: %.1f, actually %.1f (%+.1f%%)", table, what, got, want, 100*(got/want-1))
}

func (s *surveyed) near(table, what string, got, want, tolerance float64) {
	s.t.Helper()
	line := deviation(table, what, got, want)
	s.t.Log(line)
	if !(math.Abs(got/want-1) <= tolerance) {
		s.t.Errorf("%s, want within %.0f%%", line, 100*tolerance)
	}
}

// follow runs the first ctl size that ctl size --from has printed. It adds flags that select this cluster, shorten the
// measurement, and tolerate a busy machine.
func (s *surveyed) follow(printed string) {
	command := regexp.MustCompile(`(?m)^    ctl size .*`).FindString(printed)
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", command+" -h "+s.admin+
		" -y --sample 5k --trial 1s --allow-busy --slo 'p99<10m'")
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "PATH="+s.dir+":"+os.Getenv("PATH"))
	out, err := cmd.CombinedOutput()
	s.t.Logf("%s\n%s", cmd, out)
	if err != nil || !strings.Contains(string(out), "USD/month") {
		s.t.Errorf("the printed command gave no prices: %v", err)
	}
}

// check compares the result of ctl size --from with a known load. It then runs the written profiles on target, compares
// the size of their rows, and sizes the need there.
func (s *surveyed) check(replication, level string, target *surveyed) *survey.Survey {
	actual := map[string][2]float64{}
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	for _, table := range knownTables() {
		s.write(table.name+".yaml", "keyspace: shop\nvaried: true\ntable: "+table.name+table.definition+
			"keyspace_definition: |\n  CREATE KEYSPACE shop WITH replication = "+replication+"\n")
		rows, bytes := s.fill(table.name+".yaml", "shop", table)
		actual[table.name] = [2]float64{rows, bytes}
	}
	s.write("idle.yaml", "keyspace: shop\ntable: idle\ntable_definition: CREATE TABLE idle (k int PRIMARY KEY)\n")
	s.ctl("stress user profile=idle.yaml ops(insert=1) n=1 no-warmup -rate threads=1 -node %s", s.cql)
	var loads []*exec.Cmd
	for _, table := range knownTables() {
		loads = append(loads, s.load(ctx, table, level))
	}
	var found survey.Survey
	s.decode(&found, s.ctl("size --from %s --interval 40s -o json", s.admin))
	text := s.ctl("size --from %s --interval 1s --dir text", s.admin)
	stop()
	for _, cmd := range loads {
		_ = cmd.Wait() // it was killed
	}
	need, err := os.ReadFile(s.dir + "/sizing/need.yaml")
	s.t.Logf("%s\n%s", text, need)
	if err != nil || !strings.Contains(string(need), "# - shop.idle has 0.") ||
		len(found.Tables) != len(knownTables()) {
		s.t.Fatalf("want three tables, and shop.idle left out; got %+v, %v", found, err)
	}

	for i, table := range knownTables() {
		got := found.Tables[i]
		rows, bytes := actual[table.name][0], actual[table.name][1]
		partitions := float64(table.partitions)
		// A busy machine cannot keep up the rates, so they are only reported. Their ratio does not depend on that.
		s.t.Log(deviation(table.name, "reads per second", got.Reads, 90))
		s.t.Log(deviation(table.name, "writes per second", got.Writes, 60))
		s.near(table.name, "reads per 100 operations", 100*got.Reads/(got.Reads+got.Writes), 60, 0.1)
		s.near(table.name, "rows", got.Rows, rows, 0.25)
		s.near(table.name, "bytes per row", got.RowBytes, bytes/rows, 0.25)
		s.near(table.name, "rows per partition", got.RowsPerPartition, rows/partitions, 0.25)
		s.near(table.name, "bytes per partition", got.RowBytes*got.RowsPerPartition, bytes/partitions, 0.25)
		s.near(table.name, "rows per read", got.RowsPerRead, table.rowsPerRead, 0.25)
		s.near(table.name, "rows per write", got.RowsPerWrite, table.rowsPerWrite, 0.25)

		profile, err := os.ReadFile(filepath.Join(s.dir, "sizing", got.File))
		if err != nil || strings.Contains(string(profile), "CREATE INDEX") != (table.name == "orders") {
			s.t.Errorf("%v; only orders has an index:\n%s", err, profile)
		}
		target.write("copy.yaml", strings.ReplaceAll(string(profile), "shop", "copy"))
		copiedRows, copiedBytes := target.fill("copy.yaml", "copy", table)
		s.near(table.name, "the profile's bytes per row", copiedBytes/copiedRows, bytes/rows, 0.25)
		s.near(table.name, "the profile's bytes per partition", copiedBytes/partitions, bytes/partitions, 0.25)
		target.ctl("stress user profile=copy.yaml ops(insert=1,partition=1) n=20 no-warmup -rate threads=1 -node %s",
			target.cql)
	}
	target.follow(text)
	return &found
}

func surveyedLab(t *testing.T, dir string, places ...place) *surveyed {
	l := &sizedLab{lab: &lab{t: t, binary: dir + "/helenus-agent", more: faultTimeouts}, dir: dir}
	l.begin(places...)
	l.awaitUp()
	p := l.nodes[0]
	s := &surveyed{
		t:     t,
		dir:   dir,
		admin: fmt.Sprintf("%s:%d", p.host, p.admin),
		cql:   fmt.Sprintf("%s:%d", p.host, p.cql),
	}
	s.flush = func() { s.ctl("-h %s flush --all", s.admin) }
	return s
}

// TestSizeFrom surveys two datacenters, of which only the first has clients.
func TestSizeFrom(t *testing.T) {
	testenv.NeedLong(t)
	s := surveyedLab(t, buildPrograms(t), append(racks("dc1", 3), racks("dc2", 1)...)...)
	found := s.check("{'class': 'NetworkTopologyStrategy', 'dc1': 3, 'dc2': 1}", "LOCAL_QUORUM", s)
	for _, table := range found.Tables {
		s.near(table.Name, "operations per second in dc1", table.Rates["dc1"], table.Reads+table.Writes, 0.1)
		if table.Consistency != "LOCAL_QUORUM" || fmt.Sprint(table.Replicas) != "map[dc1:3 dc2:1]" {
			t.Errorf("%s has %s and the replicas %v", table.Name, table.Consistency, table.Replicas)
		}
	}
}

// TestSizeFromLogin follows the remedy for a cluster whose CQL port needs another login than its admin port.
func TestSizeFromLogin(t *testing.T) {
	testenv.NeedLong(t)
	p := newProcess(t, "authenticator: PasswordAuthenticator\n")
	p.launch() // start would need a login
	s := &surveyed{t: t, dir: t.TempDir()}
	testagent.BuildAs(t, s.dir+"/ctl")
	password := p.dir + "/data/first-superuser-password"
	testagent.Eventually(t, "the superuser", func() string {
		out, err := s.command(t.Context(), "-u cassandra --password-file %s stress builtin write -n 100 --node %s:%d",
			password,
			p.host, p.cql).CombinedOutput()
		if err != nil {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return ""
	})
	from := fmt.Sprintf("size --from %s:%d --interval 1s", p.host, p.admin)
	out, err := s.command(t.Context(), "%s", from).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "--cql-username") {
		t.Errorf("without a login: %v\n%s", err, out)
	}
	s.ctl("-h %s:%d flush", p.host, p.admin)
	text := s.ctl("%s --cql %s:%d --cql-username cassandra --cql-password-file %s", from, p.host, p.cql, password)
	if !strings.Contains(text, "stress.standard") {
		t.Errorf("the table is missing:\n%s", text)
	}
}

// TestSizeFromCassandra surveys a real Cassandra, and runs the profiles on Helenus.
func TestSizeFromCassandra(t *testing.T) {
	node := peer.Start(t, peer.Options{YAML: testagent.LongTimeouts})
	dir := buildPrograms(t)
	s := &surveyed{t: t, dir: dir, admin: node.JMXAddress(), cql: net.JoinHostPort(node.Address(), "9042")}
	s.flush = func() { s.ctl("-h %s flush", s.admin) }
	target := surveyedLab(t, dir, racks("dc1", 1)...)
	found := s.check("{'class': 'SimpleStrategy', 'replication_factor': 1}", "LOCAL_ONE", target)
	if all := strings.Join(found.Assumptions, "\n"); strings.Contains(all, "for all tables together") {
		t.Errorf("the requests of each table were not counted:\n%s", all)
	}
}
