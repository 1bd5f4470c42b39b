package durability

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/thrifttest"
)

// trialFeature is something that a trial's cluster or workload may use. All fields but option may be empty.
type trialFeature struct {
	option
	settings []string       // names and values
	writes   []history.Kind // added to the workload
	start    func(x *trial) // runs before the workload and the faults
	// check is called with the rows of the timeline's tables, in the live cluster and after each restore.
	check func(x *trial, found map[history.Place]history.Value) error
}

// The features that other code asks for.
const (
	backedUp            = "backup"
	changefeed          = "changefeed"
	largeRows           = "large rows"
	transactions        = "lightweight transactions"
	weakWrites          = "writes at ONE and ANY"
	periodicSync        = "periodic sync"
	managedCertificates = "managed certificates"
	twoDatacenters      = "two datacenters"
	smallLimits         = "small limits"
	liveness            = "liveness"
)

var weakKinds = []history.Kind{history.AtOne, history.AtAny, history.BatchAtOne, history.BatchAtAny}

func features() []trialFeature {
	return []trialFeature{
		{option: option{name: twoDatacenters, percent: 15}, start: (*trial).addDatacenter},
		{option: option{name: managedCertificates, percent: 20}},
		{option: option{name: "tiny commit log", percent: 8},
			settings: []string{"commitlog_segment_size", "32KiB", "commitlog_total_space", "96KiB"}},
		{option: option{name: "compressed streams", percent: 15}, settings: []string{"internode_compression", "zstd"}},
		{option: option{name: smallLimits, percent: 30}},
		{option: option{name: periodicSync, percent: 40},
			settings: []string{"commitlog_sync", "periodic", "commitlog_sync_period", syncPeriod.String()}},
		{option: option{name: "hints", percent: 50}, settings: []string{"hinted_handoff_enabled", "true"}},
		{option: option{name: weakWrites, percent: 60}, writes: weakKinds},
		{option: option{name: "TTLs", percent: 50}, writes: []history.Kind{history.LongLived, history.ShortLived}},
		{option: option{name: "counters", percent: 60}, writes: []history.Kind{history.Increment, history.Increment}},
		{option: option{name: "batches", percent: 50}, writes: []history.Kind{history.Batch, history.Batch}},
		{option: option{name: transactions, percent: 50}, writes: []history.Kind{history.Conditional},
			start: (*trial).generateKeys},
		{option: option{name: "views", percent: 30}, start: (*trial).createView, check: (*trial).checkView},
		{option: option{name: "indexes", percent: 30}, start: (*trial).createIndex, check: (*trial).checkIndex},
		{option: option{name: largeRows, percent: 25}, writes: []history.Kind{history.Elements},
			start: (*trial).createLargeRows, check: (*trial).checkLargeRows},
		{option: option{name: "Thrift", percent: 25}, settings: []string{"start_rpc", "true"},
			start: (*trial).startThrift, check: (*trial).checkThrift},
		{option: option{name: "denylist", percent: 15}, settings: []string{"partition_denylist_enabled", "true"},
			start: (*trial).startDenylist},
		{option: option{name: backedUp, percent: 40}, start: (*trial).enableBackup}, // see checkBackup
		{option: option{name: changefeed, percent: 25}, start: (*trial).startFeed},  // see checkFeed
		{option: option{name: schemaChanges}, settings: []string{"sasi_indexes_enabled", "true"},
			start: (*trial).startDDL, check: (*trial).checkDDL},
		{option: option{name: "statement statistics", percent: 15}, start: (*trial).watchStatements},
		{option: option{name: liveness}, start: (*trial).startApplication, // see endure
			settings: []string{"tombstone_warn_threshold", fmt.Sprint(queueTombstonesMax / 2),
				"tombstone_failure_threshold", fmt.Sprint(queueTombstonesMax)}},
	}
}

// addDatacenter adds dc2 if the layout lacks it, and gives it replicas unless that is left to the disaster.
func (x *trial) addDatacenter() {
	if x.layout.Datacenters > 1 {
		return
	}
	for range 3 {
		x.addNode("dc2")
	}
	x.AwaitStable(time.Minute)
	if !x.has(disasters) || x.disasterOperation().name != "datacenter add" {
		x.RunJob(x.Nodes[0], "/datacenter/add", fmt.Sprintf(`{"name": "dc2", "factor": %d}`, 1+x.Rand().IntN(3)), "")
	}
	// With these factors, QUORUM and LOCAL_QUORUM do not overlap.
	x.Registers.SetReplicas(map[helenus.Datacenter]int{"dc1": 3, "dc2": 3})
}

const syncPeriod = 2 * time.Second

// noteCrash tells the checkers which statements a crash ends, and which writes it may lose; see store/doc.go.
func (x *trial) noteCrash(n *sim.Node) {
	x.timeline.Died(n.Address())
	if x.ddl != nil && x.ddl.contended != nil {
		x.ddl.contended.Died(n.Address())
	}
	if x.has(periodicSync) {
		unsynced := x.unsynced(n)
		x.Registers.Lose(time.Now().Add(-unsynced))
		x.consumer.excuse(time.Now().Add(-unsynced))
		x.timeline.LoseUnsynced(x.now().Add(-unsynced))
	}
}

// unsynced returns how long ago the oldest write that a node may not have synced was acknowledged.
func (x *trial) unsynced(n *sim.Node) time.Duration {
	if !x.has(periodicSync) {
		return 0
	}
	// A node blocks writes when its sync is late.
	const lateMax = syncPeriod * 3 / 2
	since := x.Elapsed()
	stalls := slices.SortedFunc(slices.Values(x.diskStalls[n]),
		func(a, b sim.Fault) int { return int(b.At + b.For - a.At - a.For) })
	for _, f := range stalls {
		if f.At < since && since < f.At+f.For+lateMax {
			since = f.At
		}
	}
	return x.Elapsed() - since + lateMax
}

// generateKeys runs lightweight transactions with generated partition keys. Their outcome is not recorded: the run
// fails if one of them reaches a node that is not its replica.
func (x *trial) generateKeys() {
	x.Define("CREATE TABLE ks.generated (k uuid PRIMARY KEY)")
	x.client("generator", 4*time.Second, func(_ *sim.Actor, c *client.Conn, _ *sim.Node) {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		req := c.QueryRequest("INSERT INTO ks.generated (k) VALUES (uuid()) IF NOT EXISTS")
		req.Params.Consistency = helenus.LocalQuorum
		_, _ = c.Do(ctx, req) // it may fail
	})
}

// watchStatements reads the statistics of the whole cluster during the faults. They may lack the calls of nodes that
// are down or have restarted, but must never have more than were sent.
func (x *trial) watchStatements() {
	const text = "SELECT calls FROM system_views.statements WHERE role = %s AND statement = %s"
	normalized := fmt.Sprintf(text, "?", "?")
	sent := int64(0)
	x.client("statistics reader", 5*time.Second, func(_ *sim.Actor, c *client.Conn, _ *sim.Node) {
		ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
		defer cancel()
		rows, _ := c.QueryRecords(ctx, fmt.Sprintf(text, "'anonymous'", "'"+normalized+"'")) // it may fail
		for _, row := range rows {
			if calls, _ := row["calls"].(int64); calls < 1 || calls > sent {
				x.Errorf("the statistics have %v calls of a statement that was sent %d times", row["calls"], sent)
			}
		}
		sent++
	})
}

func (x *trial) startThrift() {
	x.Define(x.timeline.AddThriftTable())
	w := x.timeline.Writer()
	x.client("Thrift", 700*time.Millisecond, func(a *sim.Actor, _ *client.Conn, n *sim.Node) {
		// It may fail.
		_ = withThrift(a, n, time.Second, func(c thrifttest.Client) error { return w.WriteThrift(c, a.Rand) })
	})
}

// withThrift calls do with a new Thrift connection.
func withThrift(a *sim.Actor, n *sim.Node, timeout time.Duration, do func(thrifttest.Client) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := a.Sim().Network().Host(a.Name).Dial(ctx, fmt.Sprintf("%s:%d", n.Config().RPCAddress,
		n.Config().RPCPort))
	if err != nil {
		return err
	}
	defer conn.Close()
	c := thrifttest.Client{Conn: conn}
	if err := errors.Join(c.SetDeadline(time.Now().Add(timeout)), c.Call(nil, "set_keyspace", "ks")); err != nil {
		return err
	}
	return do(c)
}

// checkThrift checks that Thrift reads the same columns as CQL.
func (x *trial) checkThrift(found map[history.Place]history.Value) error {
	want := maps.Clone(found)
	maps.DeleteFunc(want, func(p history.Place, _ history.Value) bool { return p.Table != history.ThriftTable })
	x.Operate(x.Nodes[0], "/thrift/switch", `{"on": true}`) // a restored cluster has the default settings
	result := make(chan error, 1)
	x.Go(fmt.Sprint("Thrift reader at ", x.Elapsed()), func(a *sim.Actor) {
		result <- withThrift(a, x.Nodes[0], time.Minute, func(c thrifttest.Client) error {
			got, err := history.ReadThrift(c)
			if err == nil && !maps.Equal(got, want) {
				err = fmt.Errorf("get_range_slices returns %v, but CQL %v", got, want)
			}
			return err
		})
	})
	x.RunUntil(3*time.Minute, func() bool { return len(result) > 0 })
	return <-result
}

func (x *trial) createView() {
	x.Define("CREATE MATERIALIZED VIEW ks.by_value AS SELECT * FROM ks.plain WHERE v IS NOT NULL AND k IS NOT NULL " +
		"PRIMARY KEY (v, k)")
}

// checkView compares the view with its table. They may differ in a partition whose write can have reached the view and
// then been lost with its only base replica (agent/views/doc.go), and wherever replicas of the view were given up.
func (x *trial) checkView(found map[history.Place]history.Value) error {
	if x.mayHaveLostAll() || x.has(wrongClocks) {
		return nil
	}
	return x.compareRows("SELECT k, v FROM ks.by_value", found, func(k int, _ int64) bool {
		return !x.lostDisks || x.timeline.IsSafe(history.Place{Table: "plain", Key: k})
	})
}

func (x *trial) createLargeRows() {
	x.Define(x.timeline.AddLargeTable())
	if x.has("views") {
		x.Define("CREATE MATERIALIZED VIEW ks.large_by_value AS SELECT * FROM ks.large " +
			"WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (k, v)")
	}
}

// checkLargeView is checkView for the large rows. Each of them has had failed writes, so no disk may have been lost.
func (x *trial) checkLargeView() error {
	if !x.has("views") || x.lostDisks || x.has(wrongClocks) {
		return nil
	}
	want, errTable := x.Query(x.Nodes[0], helenus.All, "SELECT k, v, m FROM ks.large WHERE v > 0 ALLOW FILTERING")
	got, errView := x.Query(x.Nodes[0], helenus.All, "SELECT k, v, m FROM ks.large_by_value")
	if err := errors.Join(errTable, errView); err != nil || got == want {
		return err
	}
	return fmt.Errorf("the view of the large rows has %d bytes, %.40q, but the table %d, %.40q", len(got), got,
		len(want), want)
}

// checkLargeRows reads the first and the last element of each large row without the others.
func (x *trial) checkLargeRows(found map[history.Place]history.Value) error {
	elements := map[int][]int{}
	for p := range found {
		if p.Table == history.LargeTable {
			elements[p.Key] = append(elements[p.Key], p.Element)
		}
	}
	for _, k := range slices.Sorted(maps.Keys(elements)) {
		for _, e := range []int{slices.Min(elements[k]), slices.Max(elements[k])} {
			text := fmt.Sprintf("SELECT m[%d] FROM ks.large WHERE k = %d", e, k)
			got, err := x.Query(x.Nodes[0], helenus.All, text)
			if err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
			want := found[history.Place{Table: history.LargeTable, Key: k, Element: e}].Number
			if strings.TrimLeft(strings.Trim(got, "'\n"), "0") != fmt.Sprint(want) {
				return fmt.Errorf("%s returns %q, but the whole row has %d", text, got, want)
			}
		}
	}
	return x.checkLargeView()
}

func (x *trial) hasStorageAttachedIndex() bool { return x.draw("kind of index", 2) == 0 }

func (x *trial) createIndex() {
	text := "CREATE INDEX ON ks.plain (v)"
	if x.hasStorageAttachedIndex() {
		text += " USING 'sai'"
	}
	x.Define(text)
}

// checkIndex finds all rows through a storage-attached index, and those with some values through the other kind.
func (x *trial) checkIndex(found map[history.Place]history.Value) error {
	if x.hasStorageAttachedIndex() {
		return x.compareRows("SELECT k, v FROM ks.plain WHERE v > 0", found, func(int, int64) bool { return true })
	}
	for range 10 {
		value := 2 + 2*x.Rand().Int64N(100)
		if err := x.compareRows(fmt.Sprint("SELECT k, v FROM ks.plain WHERE v = ", value), found,
			func(_ int, v int64) bool { return v == value }); err != nil {
			return err
		}
	}
	return nil
}

// compareRows checks that a query returns the rows of ks.plain. Only the rows that match are compared.
func (x *trial) compareRows(
	text string, found map[history.Place]history.Value, match func(k int, v int64) bool,
) error {
	lines, err := x.Query(x.Nodes[0], helenus.All, text)
	if err != nil {
		return fmt.Errorf("%s: %w", text, err)
	}
	surplus := map[string]int{}
	for line := range strings.Lines(lines) {
		var k int
		var v int64
		if _, err := fmt.Sscan(line, &k, &v); err != nil || match(k, v) {
			surplus[strings.TrimSpace(line)]++
		}
	}
	for p, v := range found {
		if p.Table == "plain" && match(p.Key, v.Number) {
			surplus[fmt.Sprint(p.Key, v.Number)]--
		}
	}
	maps.DeleteFunc(surplus, func(_ string, n int) bool { return n == 0 })
	if len(surplus) > 0 {
		return fmt.Errorf("%s returns these rows more often (1) or less often (-1) than the table: %v", text, surplus)
	}
	return nil
}

// startDenylist keeps writing to a denied partition, which no node may accept whatever has happened to it. The client
// also changes another entry, so that faults meet changes of the denylist.
func (x *trial) startDenylist() {
	x.Define("CREATE TABLE ks.denied (k int PRIMARY KEY)", fmt.Sprintf(harness.DenyKey, 1))
	const write = "INSERT INTO ks.denied (k) VALUES (1)"
	statements := []string{write, write, write, fmt.Sprintf(harness.DenyKey, 2), "DELETE FROM " +
		"system_distributed.partition_denylist WHERE ks_name = 'ks' AND table_name = 'denied' AND key = intAsBlob(2)"}
	x.client("denylist", 3*time.Second, func(a *sim.Actor, c *client.Conn, n *sim.Node) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		text := statements[a.Rand.IntN(len(statements))]
		if _, err := c.Query(ctx, text); err == nil && text == write {
			x.Errorf("%s has accepted a write to a denied partition", n.Name())
		}
	})
}
