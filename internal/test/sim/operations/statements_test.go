package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

func intValue(i int) proto.Value { return client.Bytes(types.AppendInt(nil, int32(i))) }

// statementLoad sends one statement many times, as a driver does. Its first value is the partition key.
type statementLoad struct {
	text   string
	calls  int
	values func(i int) []int
	blob   proto.Value // bound after the values, if the text has one more marker
	batch  int         // statements per batch; 0 sends them alone

	unprepared, unrouted, atOne bool
	clients                     int // 0 means 1
}

// send runs a load to its end.
func send(r *harness.Cluster, l statementLoad) {
	var running atomic.Int64
	clients := max(l.clients, 1)
	for first := range clients {
		running.Add(1)
		r.Go(fmt.Sprint("application ", first, " at ", r.Elapsed()), func(a *sim.Actor) {
			defer running.Add(-1)
			if err := sendCalls(r, a, &l, first, clients); err != nil {
				r.Errorf("%s: %v", l.text, err)
			}
		})
	}
	if !r.RunUntil(time.Minute, func() bool { return running.Load() == 0 }) {
		r.Errorf("%s took more than a minute", l.text)
	}
}

func sendCalls(r *harness.Cluster, a *sim.Actor, l *statementLoad, first, step int) (err error) {
	ctx, conns := context.Background(), map[*sim.Node]*client.Conn{}
	defer a.CloseAll(conns)
	var prepared *client.Prepared
	for _, n := range r.Nodes {
		if conns[n], err = a.Connect(ctx, n); err != nil {
			return err
		}
		if prepared, err = conns[n].Prepare(ctx, l.text, ""); err != nil {
			return err
		}
	}
	bind := func(i int) (values []proto.Value) {
		for _, v := range l.values(i) {
			values = append(values, intValue(v))
		}
		if len(values) < strings.Count(l.text, "?") {
			values = append(values, l.blob)
		}
		return values
	}
	for i := first; i < l.calls; i += step {
		values, c := bind(i*max(l.batch, 1)), conns[r.Nodes[i%len(r.Nodes)]]
		if !l.unrouted {
			c = conns[replicaFor(r, values[0].Bytes)]
		}
		req := c.ExecuteRequest(prepared, values...)
		if l.unprepared {
			req = c.QueryRequest(l.text, values...)
		}
		if l.batch > 0 {
			req = &proto.Request{Header: proto.Header{Op: proto.OpBatch}, BatchType: proto.BatchUnlogged}
			for j := range l.batch {
				req.Batch = append(req.Batch, proto.BatchItem{ID: prepared.ID, Values: bind(i*l.batch + j)})
			}
		}
		req.Params.Consistency = helenus.LocalQuorum
		if l.atOne {
			req.Params.Consistency = helenus.LocalOne
		}
		if _, err := c.Do(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// replicaFor returns the first replica of a key in the keyspace ks.
func replicaFor(r *harness.Cluster, key []byte) *sim.Node {
	s := r.Nodes[0].State()
	id := s.Placement("ks").Replicas(s.Partitioner.Token(key))[0].HostID
	return r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool { return n.HostID() == id })]
}

// adviceCase is a mistake and its correction as in docs/operations/doctor.md. The table has the rule's name.
type adviceCase struct {
	rule               string
	setup              []statementLoad
	planted, corrected []statementLoad
}

func adviceCases() []adviceCase {
	const (
		insert = "INSERT INTO ks.t (k, c, b) VALUES (?, ?, ?)"
		read   = "SELECT c FROM ks.t WHERE k = ?"
	)
	type loads = []statementLoad
	key := func(i int) []int { return []int{i} }
	zero := func(int) []int { return []int{0} }
	spread := func(i int) []int { return []int{i, 0} }
	onePartition := func(i int) []int { return []int{0, i} }
	fill := func(rows int) statementLoad {
		return statementLoad{text: insert, calls: rows / 500, batch: 500, values: onePartition, blob: client.Unset()}
	}
	large := client.Bytes(make([]byte, 12<<10))
	const conditional = "UPDATE ks.t SET v = 1 WHERE k = ? AND c = 0 IF v = null"
	hundredKeys := func(i int) (keys []int) {
		for j := range 100 {
			keys = append(keys, i+j)
		}
		return keys
	}
	return []adviceCase{
		{rule: "unprepared",
			planted:   loads{{text: read, calls: 3100, values: key, unprepared: true}},
			corrected: loads{{text: read, calls: 3100, values: key}}},
		{rule: "token-unaware",
			planted:   loads{{text: read, calls: 3100, values: key, unrouted: true}},
			corrected: loads{{text: read, calls: 3100, values: key}}},
		{rule: "weak-consistency",
			planted: loads{{text: insert, calls: 3100, values: spread, blob: client.Unset(), atOne: true, clients: 4},
				{text: read, calls: 3100, values: key, atOne: true}},
			corrected: loads{{text: insert, calls: 3100, values: spread, blob: client.Unset(), clients: 4},
				{text: read, calls: 3100, values: key}}},
		{rule: "bound-nulls",
			planted:   loads{{text: insert, calls: 21, batch: 500, values: onePartition}},
			corrected: loads{fill(10_500)}},
		{rule: "queue",
			setup: loads{fill(1000),
				{text: "DELETE FROM ks.t WHERE k = ? AND c = ?", calls: 9, batch: 100, values: onePartition}},
			planted:   loads{{text: read + " LIMIT 1", calls: 120, values: zero}},
			corrected: loads{{text: read + " AND c >= 900 LIMIT 1", calls: 120, values: zero}}},
		{rule: "growing-partition",
			planted: loads{{text: insert, calls: 1200, values: onePartition, blob: large}},
			corrected: loads{{text: insert, calls: 1200, blob: large,
				values: func(i int) []int { return []int{1 + i/100, i} }}}},
		{rule: "filtering", setup: loads{fill(5000)},
			planted:   loads{{text: read + " AND v = 7 ALLOW FILTERING", calls: 25, values: zero}},
			corrected: loads{{text: read + " AND c = 7", calls: 25, values: zero}}},
		{rule: "large-aggregate", setup: loads{fill(10_000)},
			planted:   loads{{text: "SELECT count(*) FROM ks.t WHERE k = ?", calls: 20, values: zero}},
			corrected: loads{{text: "SELECT v FROM ks.t WHERE k = ? AND c = 0", calls: 20, values: zero}}},
		{rule: "large-batch",
			planted:   loads{{text: insert, calls: 100, batch: 100, values: spread, blob: client.Unset()}},
			corrected: loads{fill(10_000)}},
		{rule: "large-in",
			planted: loads{{text: "SELECT c FROM ks.t WHERE k IN (?" + strings.Repeat(", ?", 99) + ")", calls: 100,
				values: hundredKeys}},
			corrected: loads{{text: read, calls: 10_000, values: key, clients: 4}}},
		{rule: "lwt-contention",
			planted:   loads{{text: conditional, calls: 600, values: zero, clients: 4}},
			corrected: loads{{text: conditional, calls: 600, values: key, clients: 4}}},
	}
}

// TestAdvice plants each modeling mistake. Only its rule may fire, within a minute, and none on the corrected workload.
func TestAdvice(t *testing.T) {
	testenv.NeedLong(t)
	for _, c := range adviceCases() {
		t.Run(c.rule, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 5, Racks: 1}, func(r *harness.Cluster) {
				r.Define("CREATE TABLE ks.t (k int, c int, v int, b blob, PRIMARY KEY (k, c))")
				wants := func(want string, loads ...statementLoad) {
					for _, l := range loads {
						send(r, l)
					}
					var got []string
					for _, f := range harness.Admin[report.Diagnosis](r, r.Nodes[0], "/doctor", "").Findings {
						if strings.Contains(f.Fix, "doctor.md#") {
							got = append(got, f.Rule)
							t.Log(f.Problem, f.Statement)
						}
					}
					if strings.Join(got, " ") != want {
						r.Errorf("got %v, want %q", got, want)
					}
				}
				wants("", slices.Concat(c.setup, c.corrected)...)
				if len(c.setup) == 0 {
					r.RunFor(5 * time.Minute) // the corrected calls would dilute the planted ones
				}
				began := r.Elapsed()
				wants(c.rule, c.planted...)
				if took := r.Elapsed() - began; took > time.Minute {
					r.Errorf("the rule fired after %v of simulated time", took)
				}
				r.RunFor(5*time.Minute + time.Second)
				wants("")
			})
		})
	}
}

// TestStatementsOfCluster checks the sums of all coordinators, and what replicas scan for them. The small limits make
// reads take several responses.
func TestStatementsOfCluster(t *testing.T) {
	var small platform.Thresholds
	small.ScannedRows = 7
	for _, limits := range []platform.Thresholds{{}, small} {
		harness.Run(t, 1, sim.Layout{Nodes: 5, Racks: 1, Thresholds: limits}, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c))")
			send(r, statementLoad{text: "INSERT INTO ks.t (k, c, v) VALUES (?, ?, ?)", calls: 100, unrouted: true,
				values: func(i int) []int { return []int{i % 4, i, i % 10} }})
			r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.t WHERE k = 0 AND c IN (0, 4, 8)")
			r.RunFor(time.Second)
			const scan = "SELECT c FROM ks.t WHERE v = ? ALLOW FILTERING"
			for _, n := range r.Nodes {
				r.Must(n, helenus.One, strings.Replace(scan, "?", "3", 1))
				r.Must(n, helenus.All, strings.Replace(scan, "?", "3", 1))
			}
			all := harness.Admin[report.Statements](r, r.Nodes[1], "/statements", "")
			var got []string
			for _, s := range all.Statements {
				if s.Table == "t" {
					got = append(got, fmt.Sprint(s.Kind, " ", s.Calls, s.Rows, s.Scanned, s.Tombstones))
				}
			}
			slices.Sort(got)
			if want := []string{"delete 1 0 0 0", "insert 100 0 0 0", "scan 10 100 970 30"}; !slices.Equal(got, want) {
				r.Errorf("with %+v: calls, rows, scanned and tombstones are %q, want %q", limits, got, want)
			}
			r.Nodes[4].Pause(true)
			rows, err := r.Query(r.Nodes[2], helenus.One, "SELECT calls, nodes_missing FROM system_views.statements "+
				"WHERE role = 'anonymous' AND statement = '"+scan+"'")
			if rows != "8 1" || err != nil {
				r.Errorf("beside a hung node, the virtual table has %q, %v; want 8 calls and 1 missing node", rows, err)
			}
			r.Nodes[4].Pause(false)
			r.RunFor(30 * time.Second)
		})
	}
}

// TestClusterMetrics checks that the metrics show what ctl status and the console do.
func TestClusterMetrics(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		value := func(n *sim.Node, name, labels string) (sum float64) {
			for _, v := range harness.Admin[report.Metrics](r, n, "/metrics", "").Values(name) {
				if strings.Contains(fmt.Sprint(v.Labels), labels) {
					sum += v.Number
				}
			}
			return sum
		}
		wants := func(name, labels string, want float64) {
			if got := value(r.Nodes[0], name, labels); got != want {
				r.Errorf("%s{%s} = %v, want %v", name, labels, got, want)
			}
		}
		wants("members", "normal", 3)
		wants("peers_down", "", 0)
		wants("topology_change", "", 0)
		wants("ownership", "", 1)
		disableGossip(r, r.Nodes[2])
		r.RunFor(30 * time.Second)
		wants("peers_down", "", 1)
		wants("peer_down", "10.0.0.3:7000", 1)
		r.Operate(r.Nodes[2], "/gossip/enable", "{}")
		r.RunFor(30 * time.Second)

		r.FillLarge(3, 200)
		joining := addSlowly(r)
		wants("members", "joining", 1)
		wants("topology_change", "", float64(r.Nodes[0].State().Movement.Began))
		r.Throttle("0MiB/s")
		r.AwaitStable(5 * time.Minute)
		var sent float64
		for _, n := range r.Nodes {
			sent += value(n, "streamed", "sent")
		}
		if received := value(joining, "streamed", "received"); received == 0 || received != sent {
			r.Errorf("%v bytes were sent, and %v received", sent, received)
		}
	})
}
