package durability

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// TestFeedsUnderFaults is TestFeaturesUnderFaults with a changefeed in every seed, and without the final restores.
func TestFeedsUnderFaults(t *testing.T) {
	testenv.NeedLong(t)
	runTrials(t, max(2, 100*testenv.Soak()), changefeed)
}

func (x *trial) feedTables() []string {
	tables := []string{"wide", "plain", "counted", "truncated", "purged", "rekeyed"}
	if x.has(largeRows) {
		tables = append(tables, history.LargeTable)
	}
	if x.has("Thrift") {
		tables = append(tables, history.ThriftTable)
	}
	return tables
}

// startFeed follows the timeline's tables, and one more that gets the kinds of writes that those lack.
func (x *trial) startFeed() {
	x.Define("CREATE TABLE ks.wide " + wideTable)
	x.fillRekeyed("int")
	x.RunFor(time.Second) // until all nodes have the table
	x.consumer = createFeed(x.Cluster, report.FeedSettings{IntervalMillis: 1000}, x.feedTables()...)
	x.Objects.Unreachable = func(n *sim.Node) bool { return x.Elapsed() < x.unreachable[n] }
	c := x.consumer
	c.now = x.now
	if x.has(skewedClocks) {
		c.clockError = skewMax
	} else if x.has(wrongClocks) {
		c.clockError = 1000 * 24 * time.Hour // checkFeed checks the writes when the clocks are right again
	}
	count := int64(0)
	x.client("wide writer", time.Second, func(a *sim.Actor, conn *client.Conn, n *sim.Node) {
		count++
		if n.Options.Datacenter == "dc1" {
			x.writeWide(a, conn, (count+a.Rand.Int64N(60))*1e6+2*count) // unique, and out of order
		}
	})
}

func (x *trial) writeWide(a *sim.Actor, conn *client.Conn, timestamp int64) {
	ttl := []int{0, 0, 365 * 24 * 3600, int(history.ShortTTL.Seconds())}[a.Rand.IntN(4)]
	if x.has(wrongClocks) && ttl > 0 { // see newTrial
		ttl = 365 * 24 * 3600
	}
	statements := []string{
		"INSERT INTO ks.wide (k, c, v, tags) VALUES ($k, $c, $v, {$v}) $using AND TTL $ttl",
		"INSERT INTO ks.wide (k, c, v) VALUES ($k, $c, $v) $using",
		"UPDATE ks.wide $using AND TTL $ttl SET v = $v WHERE k = $k AND c = $c",
		"UPDATE ks.wide $using AND TTL $ttl SET tags = tags + {$v} WHERE k = $k AND c IN ($c, 2)",
		"UPDATE ks.wide $using SET tags = tags - {$v}, v = null WHERE k = $k AND c = $c",
		"UPDATE ks.wide $using AND TTL $ttl SET s = $v WHERE k = $k",
		"DELETE FROM ks.wide $using WHERE k = $k" +
			[]string{"", " AND c = $c", " AND c > $c", " AND c <= $c", " AND c >= $c AND c < 5"}[a.Rand.IntN(5)],
	}
	c, k := x.consumer, a.Rand.Uint32N(12)
	w := &feedWrite{
		began: time.Now(),
		lane:  int(token.Murmur3Partitioner{}.Prefix(binary.BigEndian.AppendUint32(nil, k)) / (1 << 64 / feedLanes)),
		text: strings.NewReplacer("$k", fmt.Sprint(k), "$c", fmt.Sprint(a.Rand.IntN(5)), "$v", fmt.Sprint(a.Rand.IntN(9)),
			"$ttl", fmt.Sprint(ttl), "$using", fmt.Sprint("USING TIMESTAMP ", timestamp),
		).
			Replace(statements[a.Rand.IntN(len(statements))]),
	}
	c.mu.Lock()
	c.writes[timestamp] = w
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	req := conn.QueryRequest(w.text)
	req.Params.Consistency = helenus.LocalQuorum
	_, err := conn.Do(ctx, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	w.ended = time.Now()
	if err == nil {
		w.acked = x.now()
	}
}

func (x *trial) importRows() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	importWide(x.Cluster, x.anyOf(x.nodesIn("dc1")))
}

// importWide gives one replica rows of ks.wide that are in no commit log.
func importWide(r *harness.Cluster, n *sim.Node) {
	r.Define("CREATE TABLE ks.exported " + wideTable)
	for k := range 20 {
		r.Must(
			n,
			helenus.All,
			fmt.Sprintf("INSERT INTO ks.exported (k, c, v) VALUES (%d, 9, 9) USING TIMESTAMP 900000000", k),
		)
	}
	r.Operate(n, "/snapshots", `{"name": "exported", "keyspaces": ["ks"]}`)
	id := n.State().Schema.Find("ks", "exported").ID
	var dirs []string
	for _, data := range n.Config().DataDirectories {
		if dir := fmt.Sprintf("%s/ks/exported-%x/snapshots/exported", data, id[:]); vfs.IsDir(n.Disk(), dir) {
			dirs = append(dirs, dir)
		}
	}
	r.RunJob(
		n,
		"/import",
		harness.JSON(report.ImportRequest{Keyspace: "ks", Table: "wide", Copy: true, BringBackDeleted: true,
			Directories: dirs}),
		"",
	)
}

// restoreInPlace takes ks.wide back by some seconds. Without a backup, it truncates it.
func (x *trial) restoreInPlace() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	if !x.has(backedUp) {
		x.insist(func(ctx context.Context, c *client.Conn) error {
			_, err := c.Query(ctx, "TRUNCATE ks.wide")
			return err
		})
		return
	}
	x.stalled = nil
	x.RunJob(x.Nodes[0], "/backup/now", "{}", "")
	r := restoring{x.Cluster}
	at := r.point()
	x.RunFor(5 * time.Second)
	r.restore(report.RestoreRequest{Keyspace: "ks", Table: "wide", Time: at, Key: x.key})
}

// updateFeed stops following ks.wide, which goes on getting writes, and then follows it again in smaller batches.
func (x *trial) updateFeed() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	var all []string
	for _, name := range x.feedTables() {
		all = append(all, "ks."+name)
	}
	c := x.consumer
	c.mu.Lock()
	clockError := c.clockError
	c.clockError = 1000 * 24 * time.Hour // the resolved times say nothing about ks.wide meanwhile
	c.mu.Unlock()
	x.Operate(x.Nodes[0], "/feeds/update", harness.JSON(report.FeedUpdate{Name: "f", Tables: all[1:]}))
	x.RunFor(3 * time.Second)
	x.Operate(x.Nodes[0], "/feeds/update", harness.JSON(report.FeedUpdate{Name: "f", Tables: all, BatchSize: 7}))
	x.RunFor(5 * time.Second) // a resolved time may still be on its way
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clockError = clockError
}

// recreateRekeyed gives the keys of ks.rekeyed other tokens, and thus other lanes.
func (x *trial) recreateRekeyed() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	x.fillRekeyed("bigint")
}

// fillRekeyed creates ks.rekeyed, or creates it again, with rows whose keys have the same text for every integer type.
func (x *trial) fillRekeyed(keyType string) {
	statements := []string{"DROP TABLE IF EXISTS ks.rekeyed",
		"CREATE TABLE IF NOT EXISTS ks.rekeyed (k " + keyType + " PRIMARY KEY, v text)",
		"UPDATE ks.rekeyed SET v = '" + keyType + "' WHERE k IN (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)"}
	for _, text := range statements {
		x.insist(func(ctx context.Context, c *client.Conn) error {
			req := c.QueryRequest(text)
			req.Params.Consistency = helenus.Quorum
			_, err := c.Do(ctx, req)
			return err
		})
	}
}

// continueFeed does what docs/operations/changefeeds.md asks for after a rollback of all nodes.
func (x *trial) continueFeed() {
	c := x.consumer
	if c == nil || x.T.Failed() {
		return
	}
	if x.has(backedUp) {
		x.AdminContains(x.Nodes[0], "/feeds", "", "paused", "rolled back or cloned")
		x.Operate(x.Nodes[0], "/feeds/resume", theFeed)
		return
	}
	if x.has(wrongClocks) {
		c.mu.Lock()
		c.latest, c.deletions = map[string]*feedEvent{}, nil
		c.laggard = newLaggard(c)
		c.mu.Unlock()
	}
	x.Operate(x.Nodes[0], "/feeds/scan", theFeed)
}

// checkFeed compares the consumer's copy with the tables, before anything has repaired them.
func (x *trial) checkFeed() {
	c := x.consumer
	if c == nil || x.T.Failed() {
		return
	}
	clear(x.Conns) // their nodes may have restarted
	err := c.compare(x.feedTables()...)
	if err != nil && x.has(twoDatacenters) { // the comparison has brought the writes that only dc2 had to dc1
		err = c.compare(x.feedTables()...)
	}

	// When the clocks jump by more than gc_grace_seconds, the next writes to ks.wide are backdated by as much.
	if err != nil && x.has(twoDatacenters) && time.Until(x.now()) > 10*harness.Day {
		x.T.Logf("before purging: %v", err)
		err = errors.Join(c.compare(x.feedTables()[1:]...), c.compareAfterPurging("wide"))
	}
	if err != nil {
		x.Errorf("%v\nthe last events of ks.wide:\n%s", err, c.lastEventsOf("wide"))
	}
	x.T.Logf("the feed had %d events, %d scans and %d resolved times", len(c.matching("")), len(c.matching("scan_end")),
		len(c.matching("resolved")))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkWritesLocked(x.now())
}
