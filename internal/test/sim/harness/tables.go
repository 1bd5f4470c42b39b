package harness

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/history"
	"helenus/internal/test/sim"
)

// This file has the tables and writes that several subjects use.

// InsertKeys inserts count rows at ALL, with the keys k0, k1 and so on.
func (r *Cluster) InsertKeys(table string, count int) {
	for i := range count {
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('k%d', 1)", table, i))
	}
}

// WantKeys checks the number of rows in a table, through every node.
func (r *Cluster) WantKeys(table string, cl helenus.Consistency, want int) {
	for _, n := range r.Nodes {
		if got := r.Count(n, cl, "SELECT k FROM "+table); got != want {
			r.Errorf("%s finds %d rows in %s, want %d", n.Name(), got, table, want)
		}
	}
}

// FillLarge creates the table large.t and fills it with rows of 8 KiB.
func (r *Cluster) FillLarge(factor, rows int) {
	r.Define(fmt.Sprintf("CREATE KEYSPACE large WITH replication = {'class': 'SimpleStrategy', "+
		"'replication_factor': %d}", factor),
		"CREATE TABLE large.t (k int PRIMARY KEY, v text)")
	for i := range rows {
		var text strings.Builder
		for range 1 << 9 {
			fmt.Fprintf(&text, "%016x", r.Rand().Uint64())
		}
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%s')", i, text.String()))
	}
}

// InsertBlobs inserts rows (k int, v blob) with random values.
func (r *Cluster) InsertBlobs(table string, from, to, size int) {
	value := make([]byte, size)
	for k := from; k < to; k++ {
		for i := range value {
			value[i] = byte(r.Rand().Uint32())
		}
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO %s (k, v) VALUES (%d, 0x%x)", table, k, value))
	}
}

// FillStatements returns statements that insert rows of 8 KiB. args are the table, the first key, and the end of the
// keys.
func FillStatements(args []string) (texts []string) {
	from, _ := strconv.Atoi(args[1])
	to, _ := strconv.Atoi(args[2])
	value := make([]byte, 8<<10)
	for k := from; k < to; k++ {
		_, _ = rand.NewChaCha8([32]byte{byte(k)}).Read(value) // it never fails
		texts = append(texts, fmt.Sprintf("INSERT INTO %s (k, v) VALUES (%d, 0x%x)", args[0], k, value))
	}
	return texts
}

// HintedRows is the number of rows that WriteHints writes.
const HintedRows = 20

// WriteHints stops one node and writes rows that it replicates through keeper, which stores hints.
func (r *Cluster) WriteHints(down, keeper *sim.Node, table string, cl helenus.Consistency) (keys []string) {
	s := r.Nodes[0].State()
	place := s.Placement(table[:len(table)-len(".r")])
	r.StopAndWait(down)
	r.RunFor(20 * time.Second)
	for i := 0; len(keys) < HintedRows && !r.T.Failed(); i++ {
		key := fmt.Sprint("hinted", i)
		if slices.ContainsFunc(place.Replicas(s.Partitioner.Token([]byte(key))),
			func(n *placement.Node) bool { return n.Endpoint.Addr() == down.Host().Addr() }) {
			r.Must(keeper, cl, fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('%s', 7) USING TIMESTAMP 7", table, key))
			keys = append(keys, key)
		}
	}
	return keys
}

// HintDeliveryTime is long enough for a node that is up again to get its hints.
const HintDeliveryTime = 15 * time.Second

// Increment adds to a counter, with n as its leader.
func (r *Cluster) Increment(n *sim.Node, key string, by int) {
	r.Must(n, helenus.Quorum, fmt.Sprintf("UPDATE ks.n SET n = n + %d WHERE k = '%s'", by, key))
}

// WantCounter checks the value of a counter of RunWithCounter, through every node.
func (r *Cluster) WantCounter(key string, want int) {
	for _, n := range r.Nodes {
		r.Want(n, helenus.All, fmt.Sprintf("SELECT n FROM ks.n WHERE k = '%s'", key), fmt.Sprint(want))
	}
}

// WantSameRows compares a table with its view, which omits rows where v is null.
func (r *Cluster) WantSameRows(table, view string) {
	want, got := r.SortedRows(table), r.SortedRows(view)
	want = slices.DeleteFunc(want, func(line string) bool { return line == "" || strings.HasPrefix(line, "null ") })
	got = slices.DeleteFunc(got, func(line string) bool { return line == "" })
	if !slices.Equal(want, got) && !r.T.Failed() {
		r.Errorf("%s:\n%s\n%s:\n%s", table, strings.Join(want, "\n"), view, strings.Join(got, "\n"))
	}
}

// The statements that create the table ks.b and its view ks.byv.
const (
	CreateBase = "CREATE TABLE ks.b (k int, c int, v int, PRIMARY KEY (k, c))"
	CreateView = "CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.b WHERE v IS NOT NULL AND k IS NOT NULL AND " +
		"c IS NOT NULL PRIMARY KEY (v, k, c)"
)

// SetValues returns a batch that sets v in nine partitions of ks.b.
func SetValues(v int, timestamp int64) string {
	text := fmt.Sprint("BEGIN UNLOGGED BATCH USING TIMESTAMP ", timestamp)
	for k := range 9 {
		text += fmt.Sprintf(" UPDATE ks.b SET v = %d WHERE k = %d AND c = 0;", v, k)
	}
	return text + " APPLY BATCH"
}

// TouchRows returns a batch that writes the rows of SetValues without v, so that each replica derives the view key from
// its own version of a row.
func TouchRows() string {
	text := "BEGIN UNLOGGED BATCH"
	for k := range 9 {
		text += fmt.Sprintf(" INSERT INTO ks.b (k, c) VALUES (%d, 0);", k)
	}
	return text + " APPLY BATCH"
}

// WriteOnlyTo sends a statement that reaches no other node than its coordinator. It may fail.
func (r *Cluster) WriteOnlyTo(n *sim.Node, text string) {
	r.CutOff(n, true)
	_, _ = r.Query(n, helenus.One, text)
	r.RunFor(3 * time.Second)
	for _, other := range r.Nodes {
		r.Network().DropConnections(n.Host(), other.Host()) // or the write would merely be late
	}
	r.CutOff(n, false)
	r.RunFor(5 * time.Second)
}

// AwaitSameView waits for a minute, and then compares ks.b with its view.
func (r *Cluster) AwaitSameView() {
	r.RunFor(time.Minute)
	r.WantSameRows("SELECT v, k, c FROM ks.b", "SELECT v, k, c FROM ks.byv")
}

// NewLWTRecorder creates the tables for a linearizability check and returns its recorder.
func (r *Cluster) NewLWTRecorder() *history.Recorder {
	for _, text := range history.Tables("ks.p") {
		r.Do("operator", func(a *sim.Actor) error { return a.Exec(context.Background(), r.Nodes[0], text) })
	}
	r.RunUntil(10*time.Second, r.Agreed)
	b := history.New("ks.p", 0, 4)
	b.QuietPartitions = true
	r.Crashed = func(n *sim.Node) { b.Died(n.Address()) }
	return b
}

// StartLWTClient starts a client that sends lightweight transactions and serial reads to random nodes until the given
// time.
func (r *Cluster) StartLWTClient(b *history.Recorder, name string, nodes []*sim.Node, until, pause time.Duration) {
	r.Go(name, func(a *sim.Actor) {
		a.Pause = pause
		w, me := &sim.Workload{}, b.Client()
		conns := map[*sim.Node]*client.Conn{}
		defer func() {
			for _, n := range nodes {
				if c := conns[n]; c != nil {
					_ = c.Close() // no request is in flight
				}
			}
		}()
		for a.Turn(); a.Sim().Elapsed() < until; a.Turn() {
			n := nodes[a.Rand.IntN(len(nodes))]
			c := w.Connection(a, conns, n)
			if c == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(context.Background(), sim.ClientTimeout)
			result, err := me.Do(ctx, c, a.Rand)
			cancel()
			a.Sim().Note("%s at %s: %s", a.Name, n.Name(), result)
			if err != nil {
				a.Sim().Errorf("%s at %s: %v", a.Name, n.Name(), err)
				return
			}
		}
	})
}

// CheckLinearizable checks that a history of lightweight transactions is linearizable, and that enough of them applied.
func (r *Cluster) CheckLinearizable(b *history.Recorder) {
	r.T.Log(b)
	if b.Count("applied") < 10 {
		r.Errorf("too few writes applied: %v", b)
	}
	if err := b.Check(); err != nil {
		r.Errorf("%v", err)
	}
}

// PurgeByRepairAlone lowers the gc_grace_seconds of all tables and views of keyspace ks, so that a test which covers
// only hours still purges the tombstones that repairs release.
func (r *Cluster) PurgeByRepairAlone() {
	for _, t := range r.Nodes[0].State().Schema.Keyspaces["ks"].SortedTables() {
		kind := "TABLE"
		if t.View != nil {
			kind = "MATERIALIZED VIEW"
		}
		if t.Options.GCGraceSeconds > meta.PurgeMargin {
			r.Define(fmt.Sprintf("ALTER %s %s WITH gc_grace_seconds = %d", kind, t.QualifiedName(), meta.PurgeMargin))
		}
	}
}

// UseQuorums makes clients use only levels that survive the loss of a disk.
func (r *Cluster) UseQuorums() {
	r.Workload.Writes = []helenus.Consistency{helenus.Quorum, helenus.LocalQuorum}
	r.Workload.Reads = r.Workload.Writes
}

// DenyKey is the format of a statement that puts a partition of ks.denied on the denylist.
const DenyKey = "INSERT INTO system_distributed.partition_denylist (ks_name, table_name, key) " +
	"VALUES ('ks', 'denied', intAsBlob(%d))"

// WantOwnRows checks the rows of a table that a node has, with the other nodes cut off.
func (r *Cluster) WantOwnRows(n *sim.Node, table string, want int) {
	r.CutOff(n, true)
	r.RunFor(ConvictionTime)
	if got := r.Count(n, helenus.One, "SELECT k FROM "+table); got != want {
		r.Errorf("%s has %d rows in %s, want %d", n.Name(), got, table, want)
	}
	r.CutOff(n, false)
	r.RunFor(ConvictionTime)
}
