package durability

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/ctl/cli"
	ctlfeed "helenus/ctl/feed"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/bytesize"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

const theFeed = `{"name": "f"}`

// feedCtl runs ctl feed on the first node, and checks its exit code and output.
func feedCtl(r *harness.Cluster, line string, code int, words ...string) {
	r.Do("ctl", func(*sim.Actor) error { return runFeedCtl(r.Nodes[0], line, code, words...) })
}

func runFeedCtl(n *sim.Node, line string, code int, words ...string) error {
	var out strings.Builder
	node := harness.AdminClient(n, "127.0.0.1:7199")
	got := cli.Run(context.Background(), cli.Env{Args: strings.Fields("feed " + line), Out: &out, Err: &out,
		Dial: func(string) operation.Node { return node }}, ctlfeed.Module())
	if got != code || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out.String(), w) }) {
		return fmt.Errorf("ctl feed %s exits with %d, want %d and %q:\n%s", line, got, code, words, &out)
	}
	return nil
}

// TestFeedEvents pins the format of events, and that each change has exactly one on three replicas. The command write
// shows them without their positions and field names, and write-all shows everything.
func TestFeedEvents(t *testing.T) {
	varying := regexp.MustCompile(`,"(ts_ms|version|id|below|lane|slot)":("\w+"|\d+)|"feed":"f","keyspace":"ks",`)
	added := regexp.MustCompile(`,"position":"\w+"|,"positions":{.*?}|,\\"fields\\":{.*?}`)
	clockTime := regexp.MustCompile(`\b94\d{7,}`)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		var c *consumer
		// The list of the formats of release 0.6.0 has the path of this file, so it cannot move.
		datadriven.RunTest(t, "../testdata/feed-events.txt", func(_ *testing.T, d *datadriven.TestData) (out string) {
			if d.Cmd == "define" {
				r.Define(strings.Split(d.Input, "\n")...)
				c = createFeed(r,
					report.FeedSettings{NoInitialScan: true, IntervalMillis: 250},
					"wide",
					"typed",
					"counted",
					"sparse", "keyed",
				)
				r.RunFor(3 * time.Second)
				return ""
			}
			before := len(c.matching(`"table"`))
			r.Must(r.Nodes[0], helenus.All, d.Input)
			r.RunFor(time.Second)
			for _, e := range c.matching(`"table"`)[before:] {
				out += clockTime.ReplaceAllString(varying.ReplaceAllString(e.text, ""), "TIME")
			}
			if d.Cmd == "write" {
				out = added.ReplaceAllString(out, "")
			}
			return out
		})
	})
}

func TestFeedCommands(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v text)", "CREATE TABLE ks.u (k int PRIMARY KEY)",
			"CREATE TABLE ks.s "+wideTable, "CREATE TABLE ks.s_static (k int PRIMARY KEY)")
		for flags, words := range map[string]string{
			"--tables ks.none": "no table", "--tables system.local": "system table", "--lanes 3": "power of two",
			"--datacenter x": "no datacenter", "--to https://a:b@c": "--credentials", "--no-schema": "only for Kafka",
			"--to https://c --credentials x": "feeds/x.properties", "--on-oversize skip": "stop or key",
			"--to https://c --by-table": "only for s3", "--batch-size 5000": "between 1 and",
			"--to kafka://c --tables ks.s,ks.s_static --consumer full": "collide",
			"--to kafka://c": "needs --consumer", "--consumer some": "upsert or full",
			"--to http://" + n.Host().Addr().String() + ":1": "cannot write to the sink",
		} {
			feedCtl(r, "create f --tables ks.t --to file:///x "+flags, 1, words)
		}
		r.Define("CREATE TABLE ks.wide " + wideTable + " WITH default_time_to_live = 60")
		feedCtl(r, "create f --tables ks.wide --to file:///x", 0,
			"Warning: a stock sink keeps the rows of ks.wide that a partition or range deletion or its default TTL")
		feedCtl(r, "drop f", 0)
		c := createFeed(r, report.FeedSettings{Limits: report.FeedLimits{EventBytesMax: 1024}}, "t", "u")
		feedCtl(r, "pause f", 0)
		r.Must(n, helenus.One, "INSERT INTO ks.t (k, v) VALUES (1, 'a')")
		r.RunFor(3 * time.Second)
		feedCtl(r, "status", 1, "paused")
		c.wantEvents(`"k":1`, 0)
		feedCtl(r, "resume f", 0)
		c.wantEqual("t")

		r.Must(n, helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (4711, '%02000d')", 0))
		r.RunFor(4 * time.Second)
		feedCtl(r, "status f", 2, "--max-event-size", `{"k":4711}`)
		if shown := r.Operate(
			n,
			"/status",
			"",
		); !strings.Contains(shown, "--max-event-size") ||
			strings.Contains(shown+n.Log(), `:4711}`) {
			t.Errorf("the status must have the error, and neither it nor the log the key: %s", shown)
		}
		feedCtl(r, "resume f --on-oversize key", 0)
		r.Must(n, helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (5, '%0500d')", 0)) // fits only once
		r.Define("DROP TABLE ks.u")
		c.awaitResolved()
		c.wantEvents(`"oversize":true`, 1)
		c.wantEvents("table_dropped", feedLanes)
		feedCtl(r, "status", 2, "ks.u was dropped", "ctl feed update --tables")
		feedCtl(r, "update f --tables ks.t --on-oversize stop", 0)
		r.Must(n, helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (6, '%0500d')", 0))
		r.RunFor(4 * time.Second)
		feedCtl(r, "status", 2, "ctl feed update f --no-change")
		feedCtl(r, "update f --no-change", 0)
		c.awaitResolved()
		c.wantEvents(`"key":{"k":6},"change":null`, 1)
		feedCtl(r, "status", 0, "--no-change")
		feedCtl(r, "drop f", 0)

		tailed := make(chan error, 1)
		r.Go("tail", func(*sim.Actor) { tailed <- runFeedCtl(n, "tail ks.t --count 1", 0, `upsert {"k":2,"v":"b"}`) })
		r.Operate(n, "/feeds/tail", `{"table": "ks.t"}`) // nobody fetches its events
		r.RunFor(time.Second)
		r.Must(n, helenus.One, "INSERT INTO ks.t (k, v) VALUES (2, 'b')")
		r.RunFor(35 * time.Second)
		if len(tailed) == 0 {
			t.Error("ctl feed tail has not ended")
		} else if err := <-tailed; err != nil {
			t.Error(err)
		}
		feedCtl(r, "list", 0, "no changefeeds")
	})
}

// TestFeedNeedsNoScan checks that ordinary operations cause no scan, and that the others do.
func TestFeedNeedsNoScan(t *testing.T) {
	testenv.NeedLong(t)
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 5, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define(
			"CREATE TABLE ks.t (k int PRIMARY KEY, v int) WITH read_repair = 'NONE'",
			"CREATE TABLE ks.wide "+wideTable,
		)
		c := createFeed(r, report.FeedSettings{NoInitialScan: true}, "t", "wide")
		writeRows(r, 0, 200)
		c.wantEqual("t")
		c.wantEvents(`"table":"t"`, 200)
		r.AddNode()
		writeRows(r, 200, 230)
		r.AwaitStable(time.Minute)
		r.KillAndWait(r.Nodes[1])
		writeRows(r, 230, 260)
		c.awaitResolved()
		r.RestartAndWait(r.Nodes[1])
		lost := r.Nodes[2]
		r.Lose(lost)
		r.Replace(lost, false)
		r.AwaitStable(5 * time.Minute)
		c.wantEqual("t")
		c.wantEvents("scan_begin", 0)

		importWide(r, r.Nodes[1])
		r.Define("ALTER TABLE ks.t DROP v")
		c.wantEqual("t", "wide")
		if len(c.rows("wide")) == 0 {
			t.Error("no rows were imported")
		}
	})
}

// TestFeedPages has more rows, tombstones and bytes than fit in a page, a response, a batch or the retention.
func TestFeedPages(t *testing.T) {
	testenv.NeedLong(t)
	for _, partitioner := range []string{"Murmur3Partitioner", "RandomPartitioner", "ByteOrderedPartitioner"} {
		settings := sim.WithSettings(harness.RoomyLog, "partitioner", partitioner, "batch_size_fail_threshold", "1MiB")
		harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
			n := r.Nodes[0]
			r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v text)", "CREATE TABLE ks.wide "+wideTable)
			for from := 0; from < 4500; from += 500 {
				var list []string
				for i := range 500 {
					list = append(list, fmt.Sprint(from+i))
				}
				r.Must(
					n,
					helenus.All,
					fmt.Sprintf(
						"UPDATE ks.wide USING TIMESTAMP %d SET s = 1, v = 1 WHERE k = 1 AND c IN (%s)",
						1+from,
						strings.Join(list, ","),
					),
				)
			}
			c := createFeed(r, report.FeedSettings{Limits: report.FeedLimits{RetentionBytes: 1 << 20}}, "t", "wide")
			c.wantEqual("wide")
			c.wantEvents(`"op":"r"`, 4501)
			r.Must(n, helenus.All, "DELETE FROM ks.wide USING TIMESTAMP 100 WHERE k = 1 AND c > 10")
			c.wantEqual("wide")
			c.wantEvents("delete_range", 1)

			r.Objects.Full = true
			for k := range 150 {
				r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, '%040000d')", k, k))
				r.RunFor(20 * time.Millisecond)
			}
			feedCtl(r, "status", 2, "is full", " "+bytesize.Format(0))
			r.Objects.Full = false
			c.wantEqual("t", "wide")
			if len(c.matching("commit log has a gap")) == 0 {
				t.Error("no scan was announced")
			}

			// Small writes to large rows, and range deletions among writes, in the same reports.
			feedCtl(r, "pause f", 0)
			changes := len(c.matching(`"id"`))
			for k := range 150 {
				r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k) VALUES (%d)", k),
					fmt.Sprintf("BEGIN UNLOGGED BATCH DELETE FROM ks.wide WHERE k = 2 AND c < %d "+
						"INSERT INTO ks.wide (k, c) VALUES (2, %[1]d) APPLY BATCH", k))
			}
			feedCtl(r, "resume f", 0)
			c.wantEqual("t", "wide")
			c.wantEvents(`"id"`, changes+3*150)
		})
	}
}

// TestFeedAfterRestore checks that a restore in place causes a scan, and that other clusters do not publish by
// themselves.
func TestFeedAfterRestore(t *testing.T) {
	testenv.NeedLong(t)
	var objects *sim.ObjectStore
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		c := createFeed(r.Cluster, report.FeedSettings{}, "t")
		at, images := r.point(), diskImages(r.Nodes)
		r.insert(60, 70)
		c.wantEqual("t")
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: at})
		c.wantEqual("t")

		staging := stagingCluster(r.Cluster, images)
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if strings.HasPrefix(q.Name, "f/") && slices.Contains(staging.Nodes, q.Node) {
				t.Errorf("a clone publishes %s", q.Name)
			}
			return nil
		}
		staging.RestartAndWait(staging.Nodes...)
		writeRows(staging, 100, 105)
		r.RunFor(30 * time.Second)
		feedCtl(staging, "status", 1, "rolled back or cloned")
		feedCtl(r.Cluster, "status", 0, "running")
		objects = r.Objects
		r.Objects.Before = nil
		r.Objects.Stored = nil
	})
	harness.Run(t, 2, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		r.Objects = objects
		restoring{r}.restore(report.RestoreRequest{From: harness.RestoreURL})
		feedCtl(r, "status", 1, "restored from the backup of another")
	})
}

// TestFeedKeepsBackupGap checks that the log that a feed retains does not hide that the backup was disabled.
func TestFeedKeepsBackupGap(t *testing.T) {
	testenv.NeedLong(t)
	withBackup(t, "", func(r *harness.Cluster) {
		c := createFeed(r, report.FeedSettings{NoInitialScan: true}, "t")
		r.RunFor(5 * time.Second)
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		writeRows(r, 20, 30)
		r.RunFor(5 * time.Second)
		r.Objects.Before = func(q sim.ObjectRequest) error { // so that the first upload comes after a restart
			if strings.HasPrefix(q.Name, "nodes/") && q.Op == "put" {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.Operate(r.Nodes[0], "/backup/enable", "{}")
		r.RunFor(time.Second)
		r.KillAndWait(r.Nodes...)
		r.Objects.Before = nil
		r.RestartAndWait(r.Nodes...)
		c.awaitResolved()
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		restoreWindows(r, 2)
		c.wantEvents("scan_begin", 0)
	})
}

// TestFeedUnreadableRow checks that a row that is too large to read stops a feed with its key, or is sent as a key.
func TestFeedUnreadableRow(t *testing.T) {
	testenv.NeedLong(t)
	settings := sim.WithSettings(harness.RoomyLog, "native_transport_max_request_data_in_flight", "1MiB")
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int, m map<int, text>)")
		for i := range 60 {
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("UPDATE ks.t SET m[%d] = '%040000d' WHERE k = 7", i, i))
		}
		c := createFeed(r, report.FeedSettings{NoInitialScan: true}, "t")
		writeRows(r, 0, 30)
		r.RunFor(15 * time.Second)
		feedCtl(r, "status", 2, "row too large", `{"k":7}`)
		feedCtl(r, "resume f --on-oversize key", 0)
		c.awaitResolved()
		feedCtl(r, "scan f", 0)
		c.awaitResolved()
		c.wantEvents(`"op":"r"`, 30)
		c.wantEvents("oversize", len(c.matching(`"key":{"k":7}`)))
	})
}

// TestAttackerExpandsEvents writes small values whose JSON text doubles with each level of nesting.
func TestAttackerExpandsEvents(t *testing.T) {
	const levels = 23
	typ := strings.Repeat("frozen<map<", levels) + "text" + strings.Repeat(", int>>", levels)
	value := strings.Repeat("{", levels) + "'a'" + strings.Repeat(": 1}", levels)
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int, c " + typ + ", v " + typ + ", PRIMARY KEY (k, c))")
		limits := report.FeedLimits{EventBytesMax: 1 << 20, OnOversize: report.OversizeKey}
		c := createFeed(r, report.FeedSettings{NoInitialScan: true, Limits: limits}, "t")
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for _, values := range []string{
			"(1, {}, " + value + ")",
			"(2, {}, {})", "(2, {}, " + value + ") USING TIMESTAMP 1", // only the change is large
			"(3, " + value + ", {})",
		} {
			r.Must(r.Nodes[0], helenus.One, "INSERT INTO ks.t (k, c, v) VALUES "+values)
		}
		c.awaitResolved()
		runtime.ReadMemStats(&after)
		if after.TotalAlloc-before.TotalAlloc > 100<<20 {
			t.Errorf("four events took %d MiB", (after.TotalAlloc-before.TotalAlloc)>>20)
		}
		c.wantEvents(`"oversize":true`, 1)
		c.wantEvents(`"change":null`, 2)
		c.wantEvents(`"c":"0x`, 1)
	})
}

// TestFeedWithOtherLanes checks that a scan removes the rows that an earlier feed has published in other lanes.
func TestFeedWithOtherLanes(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		c := createFeed(r, report.FeedSettings{}, "t")
		for _, lanes := range []int{1, 8} {
			writeRows(r, 0, 20)
			c.wantEqual("t")
			feedCtl(r, "drop f", 0)
			r.Must(r.Nodes[0], helenus.One, "TRUNCATE ks.t")
			writeRows(r, 0, 5)
			feedCtl(r, fmt.Sprintf("create f --tables ks.t --to %s --interval 1s --lanes %d", feedURL, lanes), 0)
			c.wantEqual("t")
		}
	})
}

// TestFeedUpdate changes the tables and the sink of a feed that has a backlog.
func TestFeedUpdate(t *testing.T) {
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "CREATE TABLE ks.a (k int PRIMARY KEY)",
			"CREATE TABLE ks.wide "+wideTable)
		write := func(k int) {
			r.Must(
				r.Nodes[0],
				helenus.Quorum,
				fmt.Sprintf("INSERT INTO ks.a (k) VALUES (%d)", k),
				fmt.Sprintf(
					"INSERT INTO ks.t (k) VALUES (%d)",
					k,
				),
				fmt.Sprintf("INSERT INTO ks.wide (k, c) VALUES (%d, 1)", k),
			)
		}
		c := createFeed(r, report.FeedSettings{}, "t", "wide")
		write(1)
		c.wantEqual("t", "wide")
		scans := func(table string) int {
			isOther := func(e *feedEvent) bool { return e.Source.Table != table }
			return len(slices.DeleteFunc(c.matching("scan_end"), isOther)) / feedLanes
		}

		// The scan that is due for ks.t must follow it to its new index.
		feedCtl(r, "pause f", 0)
		write(2)
		feedCtl(r, "scan f --tables ks.a", 1, "does not follow")
		feedCtl(r, "scan f --tables ks.t", 0)
		feedCtl(r, "update f --tables ks.none", 1, "no table")
		feedCtl(r, "update f --tables ks.wide,ks.t,ks.a", 0)
		feedCtl(r, "status", 1, "0% done", "Scanning:    ks.a, ks.t\n")
		feedCtl(r, "resume f", 0)
		c.wantEqual("a", "t", "wide")
		write(3)
		c.wantEqual("a", "t", "wide")
		if got := []int{scans("a"), scans("t"), scans("wide")}; !slices.Equal(got, []int{1, 2, 1}) {
			t.Errorf("the tables had %v scans, want 1, 2 and 1", got)
		}

		feedCtl(r, "pause f", 0)
		write(4)
		feedCtl(r, "update f --to http://"+r.Nodes[0].Host().Addr().String()+":1", 1, "cannot write to the sink")
		feedCtl(r, "update f --tables ks.t,ks.wide --to "+feedURL+"/lake --by-table", 0, "ctl feed scan f")
		var names []string
		r.Objects.Stored = func(name string, data []byte) {
			names = append(names, name)
			c.stored(name, data)
		}
		feedCtl(r, "resume f", 0)
		r.Must(r.Nodes[0], helenus.Quorum, "DELETE FROM ks.wide USING TIMESTAMP 1 WHERE k = 1")
		c.wantEqual("t", "wide")
		c.wantEvents(`"after":{"k":4}`, 0)
		c.wantEvents(`"id":"","ts_ms":0,"oversize":false,"expires":""`, 1)
		pattern := regexp.MustCompile(
			`/lake/f/(ks\.t|ks\.wide(\.static)?|control)/date=\d{4}-\d\d-\d\d/0\d-\w{24}\.jsonl\.gz$`,
		)
		if scans("t") != 2 || slices.ContainsFunc(names, func(name string) bool { return !pattern.MatchString(name) }) {
			t.Errorf("after %d scans of ks.t, the objects are %q", scans("t"), names)
		}
	})
}

// TestFeedOfRecreatedTable moves the keys of a table to other lanes, whose counters are lower.
func TestFeedOfRecreatedTable(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c))")
		c := createFeed(r, report.FeedSettings{IntervalMillis: 50}, "t")
		write := func(count, v int) {
			for k := range count {
				r.Must(r.Nodes[0], helenus.One, fmt.Sprintf("INSERT INTO ks.t (k, c, v) VALUES (%d, 1, %d)", k, v))
			}
		}
		for v, definition := range []string{"k bigint, c int, v int, PRIMARY KEY (k, c)",
			"k bigint, c int, v int, PRIMARY KEY ((k, c))"} {
			for range 200 { // in one lane
				write(1, -1)
			}
			write(20, -1)
			c.wantEqual("t")
			r.Define("DROP TABLE ks.t", "CREATE TABLE ks.t ("+definition+")")
			write(20, v)
			c.wantEqual("t")
		}
		r.Must(r.Nodes[0], helenus.One, "TRUNCATE ks.t")
		write(10, 2)
		c.wantEqual("t")
	})
}

// TestFeedHasNoExtraEvents has reads that overtake the increments of a counter, and repeated deletions of a range.
func TestFeedHasNoExtraEvents(t *testing.T) {
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, a counter, b counter)", "CREATE TABLE ks.wide "+wideTable)
		c := createFeed(r, report.FeedSettings{NoInitialScan: true, IntervalMillis: 50}, "t", "wide")
		r.Must(r.Nodes[0], helenus.All, "UPDATE ks.wide SET v = 1 WHERE k = 1 AND c IN (1, 2, 3)")
		r.RunFor(3 * time.Second)
		for i := range 200 {
			r.Must(r.Nodes[i%3], helenus.One, "UPDATE ks.t SET a = a + 1, b = b + 2 WHERE k = 1")
		}
		r.RunFor(time.Second)
		c.wantEvents(`"table":"t"`, 200)

		feedCtl(r, "pause f", 0)
		for i := range 10 {
			r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("DELETE FROM ks.wide USING TIMESTAMP %d WHERE k = 1", i))
		}
		feedCtl(r, "resume f", 0)
		c.wantEqual("t", "wide")
		c.wantEvents("delete_range", 10)
		c.wantEvents(`"op":"r"`, 3)
	})
}

// TestFeedBesideReplicaWithLoss checks that the other replicas' changes do not wait for ctl recover.
func TestFeedBesideReplicaWithLoss(t *testing.T) {
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k text PRIMARY KEY, v int)")
		r.InsertKeys("ks.t", 40)
		c := createFeed(r, report.FeedSettings{}, "t")
		c.wantEqual("t")
		r.LoseSSTables(r.Nodes[2], "t")
		for v := 2; v < 6; v++ {
			for k := range 20 {
				r.Must(r.Nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES ('k%d', %d)", k, v))
			}
			r.RunFor(15 * time.Second)
			if got := len(c.matching(fmt.Sprintf(`"v":%d}`, v))); got < 20 {
				t.Errorf("%d of 20 writes of the value %d have an event", got, v)
			}
		}
		feedCtl(r, "status", 2, "scan: read ks.t")
		r.MustCtl(r.Nodes[2], "recover --lose-writes")
		c.wantEqual("t")
	})
}

// TestFeedAfterPurge writes below tombstones that only two replicas have purged. Some writes repeat earlier ones.
func TestFeedAfterPurge(t *testing.T) {
	harness.Run(t, testenv.Seed(1), sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 0")
		c := createFeed(r, report.FeedSettings{NoInitialScan: true, IntervalMillis: 2000}, "t")
		write := func(statement string) {
			r.Must(r.Nodes[0], helenus.All, statement)
			r.RunFor(5 * time.Second)
		}
		write("UPDATE ks.t USING TIMESTAMP 5 SET v = 1 WHERE k IN (1, 2, 3, 4) AND c = 1")
		write("DELETE FROM ks.t USING TIMESTAMP 6 WHERE k IN (1, 2)")
		write("DELETE FROM ks.t USING TIMESTAMP 6 WHERE k IN (3, 4) AND c IN (1, 2)")
		c.wantEvents("delete_range", 2)
		purge(r, r.Nodes[:2]...)
		write("UPDATE ks.t USING TIMESTAMP 5 SET v = 1 WHERE k IN (1, 2, 3, 4) AND c IN (1, 2)")
		c.wantEvents(`"op":"d"`, 4)
		purge(r, r.Nodes[2]) // so that the comparison can repair it
		c.wantEqual("t")
	})
}
