package operations

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/token"
)

// runbook runs the commands of one section of a page in docs/operations, in their order.
type runbook struct {
	*harness.Cluster
	at    *sim.Node     // where the operator works
	intro []string      // the output that the section shows before its first command
	steps []runbookStep // those that have not run yet
}

// runbookStep is a CQL statement or a ctl command, with the lines of output that the page shows for it.
type runbookStep struct {
	command string
	shown   []string
}

// inRunbook calls test with a section of sick-tables.md, and checks that it runs all its commands.
func inRunbook(t *testing.T, title string, l sim.Layout, test func(b *runbook)) {
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		b := &runbook{Cluster: r, at: r.Nodes[0]}
		b.read("sick-tables.md", title)
		r.Operate(b.at, "/repair/schedule", `{"paused": true}`) // so that the commands must do the work
		test(b)
		b.checkAllRun()
	})
}

// read loads the commands of a section.
func (b *runbook) read(file, title string) {
	page, err := os.ReadFile("../../../../docs/operations/" + file)
	if err != nil {
		b.T.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	fenced := false
	for line := range strings.SplitSeq(section, "\n") {
		switch {
		case strings.HasPrefix(line, "```"):
			fenced = !fenced
		case fenced && len(b.steps) == 0:
			b.intro = append(b.intro, line)
		case fenced:
			last := &b.steps[len(b.steps)-1]
			last.shown = append(last.shown, line)
		case strings.HasPrefix(line, "    "):
			b.steps = append(b.steps, runbookStep{command: strings.TrimSpace(line)})
		}
	}
}

func (b *runbook) checkAllRun() {
	if len(b.steps) > 0 && !b.T.Failed() {
		b.Errorf("not run: %s", b.steps[0].command)
	}
}

// run runs the next command of the page, which must start with prefix, and returns its output. The command must succeed
// and print what the page shows.
func (b *runbook) run(prefix string) string { return b.try(prefix, false) }

func (b *runbook) try(prefix string, fails bool) (out string) {
	if b.T.Failed() {
		return ""
	}
	if len(b.steps) == 0 || !strings.HasPrefix(b.steps[0].command, prefix) {
		b.Errorf("the page does not continue with %s: %v", prefix, b.steps)
		return ""
	}
	step := b.steps[0]
	b.steps = b.steps[1:]
	b.Do("operator", func(a *sim.Actor) (err error) {
		if args, ok := strings.CutPrefix(step.command, "ctl "); ok {
			out, err = harness.Ctl(b.at, args)
		} else {
			out, err = statement(b.Cluster, a, b.at, helenus.Quorum, step.command)
		}
		if (err != nil) != fails {
			return fmt.Errorf("%s: error %v\n%s", step.command, err, out) //nolint:errorlint // err may be nil
		}
		if err != nil {
			out += err.Error()
		}
		return nil
	})
	b.T.Logf("%s\n%s", step.command, out)
	b.shows(out, step.shown)
	return out
}

// figure matches a number with its unit, or the name of an SSTable.
var figure = regexp.MustCompile(`nb-\w+-big|"?[0-9][0-9.]*( [KMG]iB| bytes| B\b)?"?`)

// shows checks that out contains some lines, apart from their figures and spacing.
func (b *runbook) shows(out string, lines []string) {
	plain := func(s string) string { return figure.ReplaceAllString(strings.Join(strings.Fields(s), " "), "N") }
	for _, line := range lines {
		if !strings.Contains(plain(out), plain(line)) && !b.T.Failed() {
			b.Errorf("no %q in:\n%s", line, out)
		}
	}
}

// statement runs a statement, and returns its rows and warnings.
func statement(r *harness.Cluster, a *sim.Actor, n *sim.Node, cl helenus.Consistency, text string) (string, error) {
	res, err := r.Request(a, n, func(req *proto.Request) { req.Params.Consistency = cl }, text)
	if err != nil {
		return "", err
	}
	rows, err := harness.FormatRows(res)
	return strings.Join(append([]string{rows}, res.Warnings...), "\n"), err
}

// replicaOf returns a node that has SSTables or memtable data of a table.
func replicaOf(r *harness.Cluster, keyspace, table string) *sim.Node {
	for _, n := range r.Nodes {
		if t := r.TableStats(n, keyspace, table); t.Partitions > 0 {
			return n
		}
	}
	r.Errorf("no node has data of %s.%s", keyspace, table)
	return r.Nodes[0]
}

const threeReplicas = " WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}"

// lowThresholds make a queue of 300 deleted messages fail.
var lowThresholds = map[string]string{"tombstone_warn_threshold": "100", "tombstone_failure_threshold": "200"}

// fillQueue creates shop.queue with 300 deleted messages, followed by those with the IDs 300 and 301.
func fillQueue(r *harness.Cluster) {
	r.Define("CREATE KEYSPACE shop"+threeReplicas,
		"CREATE TABLE shop.queue (topic text, id int, body text, PRIMARY KEY (topic, id))")
	for from := 0; from < 300; from += 100 {
		var ids []string
		for id := range 100 {
			ids = append(ids, fmt.Sprint(from+id))
		}
		where := " WHERE topic = 'mail' AND id IN (" + strings.Join(ids, ", ") + ")"
		r.Must(r.Nodes[0], helenus.All, "UPDATE shop.queue SET body = 'x'"+where, "DELETE FROM shop.queue"+where)
	}
	r.Must(r.Nodes[0], helenus.All, "UPDATE shop.queue SET body = 'x' WHERE topic = 'mail' AND id IN (300, 301)")
}

const readQueue = "SELECT id FROM shop.queue WHERE topic = 'mail' LIMIT 10"

func TestRunbookQueue(t *testing.T) {
	inRunbook(t, "A queue table fails on tombstones", sim.Layout{Nodes: 4, Settings: lowThresholds}, func(b *runbook) {
		fillQueue(b.Cluster)
		b.at = replicaOf(b.Cluster, "shop", "queue")
		b.try("SELECT", true)
		b.try("ctl doctor", true)
		b.WantMatch(b.run("ctl tablestats"), `five minutes\): 201\n(?s:.*)Kept: about 300 tombstones`, true)
		b.WantMatch(b.at.Log(),
			`read aborted at tombstone_failure_threshold.* table=shop.queue key=mail .*tombstones=201`,
			true)
		b.Want(b.at, helenus.One, "SELECT max FROM system_views.tombstones_per_read WHERE keyspace_name = 'shop' "+
			"AND table_name = 'queue'", "201.0")

		b.run("ctl config set")
		b.WantMatch(b.run("SELECT"), "^300\n301\nRead 2 live rows and 300 tombstone", true)
		metrics := b.MetricsPage(b.at)
		for _, want := range []string{`tombstone_warnings_total\S*"queue"} 1\n`,
			`tombstone_failures_total\S*"queue"} 1\n`,
			`tombstones_scanned_total\S*"queue"} 501\n`, `tombstones_held\S*"queue"} 300\n`} {
			b.WantMatch(metrics, want, true)
		}
		b.run("ALTER TABLE")
		b.JumpTo(2 * time.Minute)
		b.Want(b.at, helenus.Quorum, readQueue, "300\n301")
		b.WantMatch(b.run("ctl compact"), "about 300 tombstones", true)

		b.run("ctl repair")
		b.RunFor(15 * time.Second) // until the repair is recorded
		holds := b.TableStats(b.at, "shop", "queue").Retention.Holds
		if len(holds) != 1 || !strings.HasPrefix(holds[0].Until, "a repair that starts after") {
			b.Errorf("after one repair: %+v", holds)
			return
		}
		b.JumpTo(time.Until(holds[0].After)) // the time that the node has promised must suffice
		b.run("ctl repair")
		b.RunFor(15 * time.Second)
		for _, cl := range []helenus.Consistency{helenus.One, helenus.All} {
			b.Do("reader", func(a *sim.Actor) error {
				out, err := statement(b.Cluster, a, b.at, cl, readQueue)
				b.WantMatch(out, "^300\n301$", true)
				return err
			})
		}

		b.WantMatch(b.run("ctl compact"), "tombstones", false)
		b.run("ctl config set")
		b.WantMatch(b.run("SELECT"), "^300\n301$", true)
		for _, n := range b.Nodes {
			if r := b.TableStats(n, "shop", "queue").Retention; r.Retained+r.Purgeable > 0 {
				b.Errorf("%s still has tombstones: %+v", n.Name(), r)
			}
		}
	})
}

// TestTombstonePressureAdvancesRepair checks that tombstones past their grace period, which slow reads down, are
// released without an operator, that a replica which is down prevents that, and that other tables keep their schedule.
func TestTombstonePressureAdvancesRepair(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: lowThresholds}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		repaired := func(keyspace, table string) int64 {
			s := n.State()
			return s.RepairedSince(s.Schema.Find(keyspace, table).ID, token.Whole())
		}
		areKept := func() bool {
			r.Want(n, helenus.One, readQueue, "300\n301")
			return r.TableStats(n, "shop", "queue").Retention.Retained > 0
		}
		fillQueue(r)
		r.Define("ALTER TABLE shop.queue WITH gc_grace_seconds = 60")
		r.JumpTo(11 * time.Minute)
		if !r.RunUntil(3*time.Minute, func() bool { return repaired("shop", "queue") > 0 && repaired("ks", "r") > 0 }) {
			r.Errorf("the new tables were not repaired")
		}
		first := repaired("ks", "r")
		r.KillAndWait(r.Nodes[2])
		if !areKept() {
			r.Errorf("the first repair has released the tombstones")
		}
		r.JumpTo(80 * time.Minute)
		areKept()
		r.JumpTo(91 * time.Minute) // the leader polls every ten minutes
		r.RunFor(time.Minute)
		if !areKept() {
			r.Errorf("the tombstones were released while a replica was down")
		}
		r.WantMatch(fmt.Sprint(r.TableStats(n, "shop", "queue").Retention.Holds),
			"start, replace or remove 10.0.0.3, then ctl repair", true)
		r.RestartAndWait(r.Nodes[2])
		if !r.RunUntil(3*time.Minute, func() bool { return repaired("shop", "queue") > first+3600 }) || areKept() {
			r.Errorf("the table was not repaired early")
		}
		if repaired("ks", "r") != first {
			r.Errorf("a table without tombstones was repaired early")
		}
	})
}

// TestTombstonePressureWaitsForGrace checks that no repair starts early while it could release nothing.
func TestTombstonePressureWaitsForGrace(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: lowThresholds}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		repaired := func() int64 {
			s := n.State()
			return s.RepairedSince(s.Schema.Find("shop", "queue").ID, token.Whole())
		}
		// pressAt returns whether reads still fail, after they have failed at the given time.
		pressAt := func(at time.Duration) (fails bool) {
			r.JumpTo(at)
			_, _ = r.Query(n, helenus.One, readQueue)
			r.JumpTo(at + 11*time.Minute) // the leader polls every ten minutes
			r.RunFor(2 * time.Minute)
			_, err := r.Query(n, helenus.One, readQueue)
			return err != nil
		}
		fillQueue(r)
		r.Define("ALTER TABLE shop.queue WITH gc_grace_seconds = 18000")
		pressAt(0)
		first := repaired()
		if fails := pressAt(2 * time.Hour); first == 0 || repaired() != first || !fails {
			r.Errorf("within gc_grace_seconds: repaired at %d and %d, reads fail: %t", first, repaired(), fails)
		}
		if fails := pressAt(5*time.Hour + 5*time.Minute); repaired() == first || fails {
			r.Errorf("after gc_grace_seconds: repaired at %d and %d, reads fail: %t", first, repaired(), fails)
		}
	})
}

func TestRunbookTimeWindows(t *testing.T) {
	inRunbook(t, "A TWCS table does not shrink", sim.Layout{Nodes: 3}, func(b *runbook) {
		b.Define("CREATE KEYSPACE metrics"+threeReplicas,
			"CREATE TABLE metrics.samples (sensor int, at int, v int, PRIMARY KEY (sensor, at)) WITH "+
				"default_time_to_live = 7200 AND gc_grace_seconds = 60 AND compaction = {'class': "+
				"'TimeWindowCompactionStrategy', 'compaction_window_unit': 'MINUTES', 'compaction_window_size': 10}")
		// The second of three windows has a row that never expires. It blocks the third, but not the first.
		for window := range 3 {
			b.JumpTo(time.Duration(window) * 10 * time.Minute)
			if window == 1 {
				b.Must(b.at, helenus.All, "INSERT INTO metrics.samples (sensor, at, v) VALUES (-1, 0, 7) USING TTL 0")
			}
			b.Must(b.at, helenus.All,
				fmt.Sprintf("UPDATE metrics.samples SET v = 1 WHERE sensor IN (0, 1, 2, 3, 4, 5, "+
					"6, 7, 8, 9) AND at IN (%d0, %[1]d1, %[1]d2, %[1]d3, %[1]d4)", window+1))
			for _, n := range b.Nodes {
				b.Operate(n, "/flush", `{"keyspace": "metrics"}`)
			}
		}
		b.JumpTo(3 * time.Hour)
		b.RunFor(time.Minute)
		before := b.TableStats(b.at, "metrics", "samples")
		b.WantMatch(b.run("ctl tablestats"), "SSTable count: 3\n(?s:.*)about 150 tombstones and 2 expired SSTables",
			true)
		b.run("ALTER TABLE")
		b.RunFor(time.Minute)
		b.WantMatch(b.run("ctl tablestats"), `SSTable count: 2\n(?s:.*)no newer \(nb-\w+-big\)`, true)
		b.run("ctl garbagecollect")
		b.WantMatch(b.run("ctl tablestats"), "Kept", false)
		for _, n := range b.Nodes {
			if t := b.TableStats(n, "metrics", "samples"); t.SSTables != 1 || t.Partitions != 1 ||
				t.LiveBytes*2 > before.LiveBytes {
				b.Errorf("%s has %d SSTables of %d bytes, with %d partitions", n.Name(), t.SSTables, t.LiveBytes,
					t.Partitions)
			}
		}
		b.Want(b.at, helenus.All, "SELECT v FROM metrics.samples", "7")
	})
}

// TestRunbookLargePartition has a partition of 1 GiB, as the page does, except in make test.
func TestRunbookLargePartition(t *testing.T) {
	const rowBytes, rowsPerDay = 128 << 10, 4
	settings := map[string]string{"commitlog_segment_size": "4MiB", "commitlog_total_space": "128MiB",
		"max_mutation_size": "2MiB", "memtable_heap_space": "64MiB", "memory_limit": "1GiB"}
	partitionMiB := 1024
	if testing.Short() {
		partitionMiB = 2
		settings["compaction_large_partition_warning_threshold"] = "1MiB"
	}
	inRunbook(t, "A partition is too large", sim.Layout{Nodes: 3, Settings: settings}, func(b *runbook) {
		b.Define("CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}",
			"CREATE TABLE shop.events (tenant text, id int, body text, PRIMARY KEY (tenant, id))")
		rows, body := partitionMiB<<20/rowBytes, strings.Repeat("x", rowBytes)
		insert := "INSERT INTO shop.events (tenant, id, body) VALUES ('%s', %d, '%s')"
		for id := 0; id < rows && !t.Failed(); id++ {
			b.Must(b.at, helenus.One, fmt.Sprintf(insert, "acme", id, body))
			if id == 0 {
				b.at = replicaOf(b.Cluster, "shop", "events")
			}
		}
		b.Must(b.at, helenus.One, fmt.Sprintf(insert, "small", 0, "y"))
		b.RunJob(b.at, "/compact", `{"keyspace": "shop"}`, "")
		b.shows(strings.ReplaceAll(b.at.Log(), `"`, ""), b.intro)

		b.try("ctl doctor", true)
		out := b.run("ctl tablestats")
		b.WantMatch(out, fmt.Sprintf(`acme +(%d(\.\d+)? MiB|%d GiB)`, partitionMiB, partitionMiB>>10), true)
		b.WantMatch(out, "small", false)
		b.WantMatch(b.run("ctl getendpoints"), "^"+b.at.Config().ListenAddress+"\n$", true)
		b.run("CREATE TABLE")
		b.RunFor(time.Second)
		for _, id := range []int{0, rows - 1} { // the application's part, for the first and the last row
			got, _ := b.Query(b.at, helenus.One,
				fmt.Sprint("SELECT body FROM shop.events WHERE tenant = 'acme' AND id = ", id))
			b.Must(b.at, helenus.One, fmt.Sprintf("INSERT INTO shop.events_by_day (tenant, day, id, body) VALUES "+
				"('acme', %d, %d, %s)", id/rowsPerDay, id, got))
		}
		b.run("DELETE")
		b.run("ctl compact")
		b.WantMatch(b.run("ctl tablestats"), "Top partitions", false)
		if t := b.TableStats(b.at, "shop", "events"); t.PartitionBytes.Max > 1000 {
			b.Errorf("the largest partition has %v bytes", t.PartitionBytes.Max)
		}
		b.WantMatch(fmt.Sprint(harness.Admin[report.Diagnosis](b.Cluster, b.at, "/doctor", "")), "large-partition",
			false)
		b.Want(b.at, helenus.One, "SELECT tenant FROM shop.events", "'small'")
	})
}
