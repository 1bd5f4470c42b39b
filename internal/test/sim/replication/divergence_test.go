package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/randcql"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestQueriesOnDivergentReplicas runs random queries on random tables whose replicas have missed different writes, in a
// random cluster with random thresholds. Each query reads enough replicas to meet every write, so it must return what
// the oracles return; see divergence.compare.
//
// The queries and their read repairs must also leave the data as it is, and a repair must bring it to every replica
// while clients read and write the same rows.
func TestQueriesOnDivergentReplicas(t *testing.T) {
	sim.EachSeed(t, testenv.ShortSeedList(3, 30), func(t *testing.T, seed uint64) {
		rnd := rand.New(rand.NewPCG(seed, 71))
		layout := divergentLayout(rnd)
		t.Logf("%+v", layout)
		harness.Run(t, seed, layout, func(r *harness.Cluster) { newDivergence(r, layout, rnd).run() })
	})
}

func divergentLayout(rnd *rand.Rand) sim.Layout {
	l := harness.Pick(rnd,
		sim.Layout{Nodes: 4, Datacenters: 1, Replicas: 3},
		sim.Layout{Nodes: 4, Datacenters: 1, Replicas: 3},
		sim.Layout{Nodes: 3, Datacenters: 1, Replicas: 3},
		sim.Layout{Nodes: 3, Datacenters: 1, Replicas: 2},
		sim.Layout{Nodes: 6, Datacenters: 1, Replicas: 5},
		sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 2},
		sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 3},
	)
	l.Thresholds = sim.RandomThresholds(rnd)
	l.Settings = sim.WithSettings(harness.RoomyLog,
		"hinted_handoff_enabled", "false",
		"num_tokens", harness.Pick(rnd, "1", "1", "4"),
		"column_index_size", harness.Pick(rnd, "0KiB", "1KiB", "64KiB"),
		"row_cache_size", harness.Pick(rnd, "0MiB", "1MiB"))
	return l
}

const (
	divergentTables = 3
	divergentRounds = 2 // of outages, queries and a repair
	outagesPerRound = 2 // and one more before the repair
	// These are per table.
	writesPerOutage    = 16
	queriesPerRound    = 130
	queriesAfterRepair = 40
	requestsPerRepair  = 16
)

// divergence is the state of TestQueriesOnDivergentReplicas.
type divergence struct {
	*harness.Cluster
	layout sim.Layout
	rand   *rand.Rand
	oracle *sim.Node
	tables []*randomTable
	// downMax is how many replicas may miss a write.
	downMax int
	// now is the time of all statements in Unix seconds. If the nodes used their clocks, cells would expire at other
	// times on the oracle.
	now int32
	// purging is set once a write could be older than a purged tombstone, and so win against the oracle.
	purging bool

	compared, withRows, modeled int // counts of the valid queries
}

// randomTable is a table of a divergence.
type randomTable struct {
	*randcql.Generator
	name    string
	indexes []string // the statements for the indexes that it does not have yet
	history []string // its definition and writes, and which nodes missed them
}

func newDivergence(r *harness.Cluster, l sim.Layout, rnd *rand.Rand) *divergence {
	d := &divergence{Cluster: r, layout: l, rand: rnd}
	d.now = int32(time.Now().Add(time.Hour).Unix()) // writes are refused once it is in the past
	d.downMax = 1 + rnd.IntN(min(3, l.Datacenters*l.Replicas-1))
	r.SetInstantReads(rnd.IntN(4) > 0)
	var err error
	d.oracle, err = r.NewNode(sim.Options{Name: "oracle", Address: sim.NodeAddress(100),
		Settings: sim.WithSettings(harness.RoomyLog, "cluster_name", "oracle")})
	if err != nil {
		r.T.Fatal(err)
	}
	r.RestartAndWait(d.oracle)
	r.Must(d.oracle, helenus.One,
		"CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	return d
}

func (d *divergence) run() {
	d.createTables()
	for range divergentRounds {
		for range outagesPerRound {
			d.writeDuringOutage()
			d.flushAndCompact()
			d.createSomeIndexes()
		}
		if d.rand.IntN(8) == 0 && !d.T.Failed() {
			d.AddNode()
			d.AwaitStable(2 * time.Minute)
			d.RestartAndWait(d.Nodes[len(d.Nodes)-1]) // waits for its client port
		}
		d.queryAll(queriesPerRound, d.downMax+1)
		d.writeDuringOutage()
		d.repairUnderLoad()
		d.flushAndCompact()
		d.queryAll(queriesAfterRepair, 1)
		d.now += 12_000 // the shorter of the generator's TTLs expires
	}
	d.purgeAtOnce()
	d.queryAll(queriesAfterRepair, 1)
	d.T.Logf("compared %d queries, of which %d returned rows and %d were also evaluated by the model", d.compared,
		d.withRows, d.modeled)
	if least := divergentTables * queriesPerRound / 10; !d.T.Failed() && min(d.withRows, d.modeled) < least {
		d.Errorf("too few queries prove something")
	}
	d.StopAndWait(d.oracle)
}

// eachTable calls script for all tables, in one actor.
func (d *divergence) eachTable(script func(a *sim.Actor, t *randomTable) error) {
	if d.T.Failed() {
		return
	}
	d.Do("client", func(a *sim.Actor) error {
		for _, t := range d.tables {
			if err := script(a, t); err != nil {
				return t.explain(err)
			}
		}
		return nil
	})
}

func (t *randomTable) explain(err error) error {
	return fmt.Errorf("%w\n\nafter:\n%s", err, strings.Join(t.history, "\n"))
}

func (d *divergence) createTables() {
	texts := randcql.CreateTypes()
	for i := range divergentTables {
		t := &randomTable{Generator: randcql.NewDense(d.rand.Uint64()), name: fmt.Sprint("t", i)}
		// Blocking read repair soon makes the replicas equal, so half of the tables do without it.
		create := t.Table() + " AND read_repair = " + t.Pick("'NONE'", "'BLOCKING'") +
			" AND speculative_retry = " + t.Pick("'99p'", "'99p'", "'ALWAYS'", "'1ms'") +
			" AND caching = {'rows_per_partition': " + t.Pick("'NONE'", "'ALL'", "'2'") + "}"
		clear(t.Spelling)
		t.Spelling["t"] = t.name
		t.history = append(t.history, randcql.Spell(t.Spelling, create))
		texts = append(texts, t.history[0])
		for _, text := range t.Indexes() {
			text = strings.Replace(randcql.Spell(t.Spelling, text), "INDEX i", "INDEX "+t.name+"_i", 1)
			t.indexes = append(t.indexes, text)
		}
		d.tables = append(d.tables, t)
	}
	d.defineOn(d.oracle, texts)
	d.defineOn(d.Nodes[0], texts)
	d.createSomeIndexes()
}

// createSomeIndexes creates most of the missing indexes. The others will have to be built from existing data.
func (d *divergence) createSomeIndexes() {
	var texts []string
	for _, t := range d.tables {
		for len(t.indexes) > 0 && d.rand.IntN(5) > 0 {
			texts = append(texts, t.indexes[0])
			t.history = append(t.history, t.indexes[0])
			t.indexes = t.indexes[1:]
		}
	}
	d.defineOn(d.Nodes[0], texts)
	// The oracle gets only the indexes that change what a query means.
	d.defineOn(
		d.oracle,
		slices.DeleteFunc(texts, func(s string) bool { return !strings.Contains(s, "case_sensitive") }),
	)
}

func (d *divergence) defineOn(n *sim.Node, texts []string) {
	if len(texts) == 0 || d.T.Failed() {
		return
	}
	d.Do("operator", func(a *sim.Actor) error {
		for _, text := range texts {
			if _, err := d.execute(a, n, helenus.One, text, 0); err != nil {
				return fmt.Errorf("%s: %w", text, err)
			}
		}
		return nil
	})
	d.RunUntil(10*time.Second, d.Agreed)
	d.RunFor(time.Second)
}

// alterTables sets an option of all tables in the cluster.
func (d *divergence) alterTables(option func() string) {
	var texts []string
	for _, t := range d.tables {
		text := "ALTER TABLE " + t.name + " WITH " + option()
		texts, t.history = append(texts, text), append(t.history, text)
	}
	d.defineOn(d.Nodes[0], texts)
}

// writeDuringOutage stops some nodes, and writes to all tables through the others.
func (d *divergence) writeDuringOutage() {
	if d.T.Failed() {
		return
	}
	nodes := slices.Clone(d.Nodes)
	d.rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	down, up := nodes[:d.downMax], nodes[d.downMax:]
	d.StopAndWait(down...)
	d.eachTable(func(a *sim.Actor, t *randomTable) error {
		for _, n := range down {
			t.history = append(t.history, "-- "+n.Name()+" is down")
		}
		for range writesPerOutage {
			if err := d.write(a, t, harness.Pick(d.rand, up...), helenus.One); err != nil {
				return err
			}
		}
		return nil
	})
	d.RestartAndWait(down...) // meanwhile the writes reach the other replicas that are up
}

// write sends a random write to the oracle and to the cluster.
func (d *divergence) write(a *sim.Actor, t *randomTable, n *sim.Node, level helenus.Consistency) error {
	// A logged batch would bring its writes to the stopped nodes later.
	text := strings.Replace(randcql.Spell(t.Spelling, t.Write()), "BEGIN BATCH", "BEGIN UNLOGGED BATCH", 1)
	if _, err := d.execute(a, d.oracle, helenus.One, text, 0); isClientError(err) {
		return nil
	} else if err != nil {
		return fmt.Errorf("%s on the oracle: %w", text, err)
	}
	t.history = append(t.history, text)
	if _, err := d.execute(a, n, level, text, 0); err != nil {
		return fmt.Errorf("%s: %w", text, err)
	}
	return nil
}

// flushAndCompact gives the same data another layout on each node.
func (d *divergence) flushAndCompact() {
	for _, n := range d.Nodes {
		if d.T.Failed() {
			return
		}
		switch d.rand.IntN(5) {
		case 0, 1:
			d.Flush(n)
		case 2:
			d.Flush(n)
			d.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
		}
	}
}

// levels returns the consistency levels that read at least, and at most, so many replicas.
func (d *divergence) levels(least, most int) (out []helenus.Consistency) {
	all, local := d.layout.Datacenters*d.layout.Replicas, d.layout.Replicas/2+1
	for _, l := range []struct {
		level    helenus.Consistency
		replicas int
	}{
		{helenus.One, 1}, {helenus.LocalOne, 1}, {helenus.Two, 2}, {helenus.Three, 3}, {helenus.Quorum, all/2 + 1},
		{helenus.LocalQuorum, local}, {helenus.EachQuorum, d.layout.Datacenters * local}, {helenus.All, all},
	} {
		if least <= l.replicas && l.replicas <= min(most, all) {
			out = append(out, l.level)
		}
	}
	return out
}

// queryAll compares random queries, which read at least so many replicas, and then whole tables. Now and then a client
// writes, which must also update the indexes and caches, or a node flushes. Sometimes one node is slow, so that reads
// go around it.
func (d *divergence) queryAll(count, replicas int) {
	if d.rand.IntN(4) == 0 {
		defer d.setLatency([]*sim.Node{harness.Pick(d.rand, d.Nodes...)}, 3*time.Millisecond)()
	}
	if d.rand.IntN(4) == 0 { // reads then meet a memtable that is being flushed
		for _, n := range d.Nodes {
			n.Hold("Data.db")
			defer n.Hold()
		}
	}
	levels := d.levels(replicas, replicas+2)
	d.eachTable(func(a *sim.Actor, t *randomTable) (err error) {
		for i := 0; i < count && err == nil; i++ {
			n, level := harness.Pick(d.rand, d.Nodes...), harness.Pick(d.rand, levels...)
			switch {
			case t.Some(5) && !d.purging:
				d.readMeanwhile(t)
				err = d.write(a, t, n, helenus.All)
			case t.Some(4):
				d.Go(fmt.Sprint("flusher at ", d.Elapsed()), func(*sim.Actor) {
					_ = n.Flush(context.Background(), "ks", t.name) // the node may stop first
				})
			case replicas == 1 && t.Some(30): // a vector search reads only one replica
				err = d.compareNearest(a, t, n)
			default:
				err = d.compare(a, t, n, level, t.Read())
			}
		}
		if err != nil {
			return err
		}
		return d.compare(a, t, harness.Pick(d.rand, d.Nodes...), harness.Pick(d.rand, levels...), "SELECT * FROM t")
	})
}

// readMeanwhile starts a client that reads some partitions. Their results are not checked, but a read that meets a
// write must not leave an old row in the row cache.
func (d *divergence) readMeanwhile(t *randomTable) {
	n := harness.Pick(d.rand, d.Nodes...)
	var texts []string
	for range 6 {
		text := randcql.Spell(t.Spelling, t.ReadPartition())
		texts = append(texts, strings.Replace(text, "FROM ", "FROM ks.", 1))
	}
	d.Go(fmt.Sprint("reader at ", d.Elapsed()), func(a *sim.Actor) {
		_ = a.Exec(context.Background(), n, texts...) // the node may stop first
	})
}

// setLatency delays the messages that some nodes send to the others, until the returned function is called.
func (d *divergence) setLatency(from []*sim.Node, latency time.Duration) (undo func()) {
	set := func(link *sim.Link) {
		for _, a := range from {
			for _, b := range d.Nodes {
				if a != b {
					d.Network().SetLink(a.Host(), b.Host(), link)
				}
			}
		}
	}
	set(&sim.Link{Delay: latency / 10, Jitter: latency})
	return func() { set(nil) }
}

// repairUnderLoad repairs one table after another, while a client reads it with read repair and writes to it. The
// client stops with the repair, because further reads could hide what the repair has missed.
func (d *divergence) repairUnderLoad() {
	d.alterTables(func() string { return "read_repair = 'BLOCKING'" })
	undo := d.setLatency(d.Nodes, 5*time.Millisecond)
	began := d.Ledger.Now()
	for _, t := range d.tables {
		if d.T.Failed() {
			return
		}
		t.history = append(t.history, "-- repair")
		request := fmt.Sprintf(`{"keyspace": "ks", "tables": [%q], "primary": true, "full": %t, "sequential": %t}`,
			t.name, t.Some(20), t.Some(20))
		var jobs []report.Job
		for _, n := range d.Nodes {
			jobs = append(jobs, harness.Admin[report.Job](d.Cluster, n, "/repair", request))
		}
		d.Do("client", func(a *sim.Actor) error { return d.disturbRepair(a, t) })
		for i, n := range d.Nodes {
			d.AwaitJob(n, jobs[i], "")
		}
	}
	undo()
	d.CheckRepaired(began)
	d.alterTables(func() string { return "read_repair = " + harness.Pick(d.rand, "'NONE'", "'BLOCKING'") })
}

// disturbRepair sends reads that repair only some of the replicas, and a few writes.
func (d *divergence) disturbRepair(a *sim.Actor, t *randomTable) error {
	levels := d.levels(2, max(2, d.layout.Datacenters*d.layout.Replicas-d.downMax+1))
	for range requestsPerRepair {
		n := harness.Pick(d.rand, d.Nodes...)
		if t.Some(15) {
			if err := d.write(a, t, n, helenus.All); err != nil {
				return t.explain(err)
			}
			continue
		}
		text := randcql.Spell(t.Spelling, t.Pick(t.Read(), t.ReadPartition(), t.ReadPartition()))
		if _, err := d.execute(a, n, harness.Pick(d.rand, levels...), text, 0); err != nil && !isClientError(err) {
			return t.explain(fmt.Errorf("%s: %w", text, err))
		}
	}
	return nil
}

// purgeAtOnce lets the cluster drop all tombstones and expired cells. The replicas are equal by now, so no query may
// notice.
func (d *divergence) purgeAtOnce() {
	if d.T.Failed() {
		return
	}
	d.JumpTo(time.Until(time.Unix(int64(d.now), 0)))
	d.alterTables(func() string { return "tombstone_gc = {'mode': 'immediate'}" })
	d.purging = true
	d.flushAndCompact()
}
