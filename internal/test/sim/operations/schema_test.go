package operations

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestConcurrentCreateTable creates the same table on three coordinators concurrently and writes to it immediately.
// There must be one table with all rows, also after a restart of all nodes.
func TestConcurrentCreateTable(t *testing.T) {
	for _, seed := range testenv.SeedList(3) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			var done atomic.Int64
			for i, n := range r.Nodes {
				r.Go(fmt.Sprint("creator", i), func(a *sim.Actor) {
					if err := createAndWrite(r, a, n, i); err != nil {
						r.Errorf("%s: %v", n.Name(), err)
					}
					done.Add(1)
				})
			}
			r.RunUntil(time.Minute, func() bool { return done.Load() == int64(len(r.Nodes)) })
			for range 2 {
				ids := map[string]bool{}
				for _, n := range r.Nodes {
					id, err := r.Query(n, helenus.One,
						"SELECT id FROM system_schema.tables WHERE keyspace_name = 'one' AND table_name = 't'")
					if err != nil {
						r.Errorf("%s: %v", n.Name(), err)
					}
					ids[id] = true
					if got := r.Count(n, helenus.Quorum, "SELECT k FROM one.t"); got != 60 {
						r.Errorf("%s finds %d rows of 60", n.Name(), got)
					}
				}
				if len(ids) != 1 {
					r.Errorf("ids of the table: %v", ids)
				}
				for _, n := range r.Nodes {
					r.Kill(n)
				}
				r.RestartAndWait(r.Nodes...)
			}
		})
	}
}

func createAndWrite(r *harness.Cluster, a *sim.Actor, n *sim.Node, i int) error {
	c, err := a.Connect(context.Background(), n)
	if err != nil {
		return err
	}
	defer c.Close()
	texts := []string{"CREATE KEYSPACE IF NOT EXISTS one WITH replication = {'class': " +
		"'NetworkTopologyStrategy', 'dc1': 3}",
		"CREATE TABLE IF NOT EXISTS one.t (k int PRIMARY KEY, v int)"}
	for k := range 20 {
		texts = append(texts, fmt.Sprintf("INSERT INTO one.t (k, v) VALUES (%d, %d)", 100*i+k, i))
	}
	for _, text := range texts {
		a.Turn()
		req := c.QueryRequest(text)
		req.Params.Consistency = helenus.Quorum
		if _, err := c.Do(context.Background(), req); err != nil {
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}

// TestConcurrentSchemaChanges changes the schema on all nodes concurrently, at first with one node down. All nodes must
// agree soon after the last change.
func TestConcurrentSchemaChanges(t *testing.T) {
	testenv.Slow(t)
	each := 20
	if harness.IsLong() {
		each = 200
	}
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 2}, func(r *harness.Cluster) {
			for _, dead := range []*sim.Node{r.Nodes[1], nil} {
				if dead != nil {
					r.KillAndWait(dead)
				}
				counts := changeCounts{isMemberDown: dead != nil}
				var ended atomic.Int64
				all := 0
				for i := range 2 * len(r.Nodes) {
					n := r.Nodes[i%len(r.Nodes)]
					if n == dead {
						continue
					}
					all++
					r.Go(fmt.Sprintf("changer %d at %v", i, r.Elapsed()), func(a *sim.Actor) {
						if err := changes(r, a, n, each, &counts); err != nil {
							r.Errorf("%s: %v", n.Name(), err)
						}
						ended.Add(1)
					})
				}
				if !r.RunUntil(10*time.Minute, func() bool { return ended.Load() == int64(all) }) && !r.T.Failed() {
					r.Errorf("%d of %d clients did not finish", int64(all)-ended.Load(), all)
				}
				if done := counts.done.Load(); done < int64(all*each/2) && !r.T.Failed() {
					r.Errorf("of %d changes, %d completed and %d have an unknown outcome", all*each, done,
						counts.undecided.Load())
				}
				if dead != nil {
					r.RestartAndWait(dead)
				}
				sameSchema(r, 10*time.Second)
			}
		})
	}
}

// changeCounts counts schema changes by outcome.
type changeCounts struct {
	done      atomic.Int64 // applied, or rejected because of a concurrent change
	undecided atomic.Int64
	// isMemberDown is set if the names of dropped tables are rejected too.
	isMemberDown bool
}

// changes makes random schema changes to objects that other clients also change.
func changes(r *harness.Cluster, a *sim.Actor, n *sim.Node, count int, counts *changeCounts) error {
	c, err := a.Connect(context.Background(), n)
	if err != nil {
		return err
	}
	defer c.Close()
	for i := range count {
		a.Turn()
		table := fmt.Sprintf("ks.s%d", a.Rand.IntN(6))
		column := fmt.Sprintf("x%d", a.Rand.IntN(4))
		text := []string{
			"CREATE TABLE " + table + " (k int PRIMARY KEY, v int)",
			"CREATE TABLE IF NOT EXISTS " + table + " (k int PRIMARY KEY, v int)",
			"DROP TABLE IF EXISTS " + table,
			"ALTER TABLE " + table + " ADD " + column + " int",
			"ALTER TABLE " + table + " DROP " + column,
			"ALTER TABLE " + table + " WITH comment = '" + a.Name + "'",
			fmt.Sprintf("CREATE TYPE IF NOT EXISTS ks.u%d (a int)", i%5),
			fmt.Sprintf("DROP TYPE IF EXISTS ks.u%d", i%5),
			fmt.Sprintf("CREATE KEYSPACE IF NOT EXISTS z%d WITH replication = {'class': 'SimpleStrategy', "+
				"'replication_factor': 1}", i%3),
			fmt.Sprintf("DROP KEYSPACE IF EXISTS z%d", i%3),
		}[a.Rand.IntN(10)]
		_, err := c.Query(context.Background(), text)
		var e *helenus.Error
		switch {
		case err == nil:
			counts.done.Add(1)
		case errors.As(err, &e) && (e.Code == helenus.CodeInvalid || e.Code == helenus.CodeAlreadyExists):
			counts.done.Add(1)
		case errors.As(err, &e) && e.Code == helenus.CodeServer:
			counts.undecided.Add(1)
		case counts.isMemberDown && strings.Contains(err.Error(), "the name "+table+" cannot be used again yet"):
			counts.done.Add(1)
		default:
			return fmt.Errorf("%s: %w", text, err)
		}
	}
	return nil
}

// sameSchema checks that all nodes have the same epoch, metadata and DESCRIBE output.
func sameSchema(r *harness.Cluster, within time.Duration) {
	if r.T.Failed() {
		return
	}
	if !r.RunUntil(within, r.Agreed) {
		r.Errorf("%v after the last change nodes are at different epochs", within)
		return
	}
	r.RunFor(time.Second) // let the stores create the tables
	digests, described := map[[32]byte]bool{}, map[string]bool{}
	for _, n := range r.Nodes {
		digests[sha256.Sum256(meta.EncodeState(nil, n.State()))] = true
		text, err := r.Query(n, helenus.One, "DESCRIBE SCHEMA")
		if err != nil {
			r.Errorf("%s: %v", n.Name(), err)
		}
		described[text] = true
	}
	if len(digests) != 1 || len(described) != 1 {
		r.Errorf("%d schemas, %d descriptions", len(digests), len(described))
	}
}

// TestSchemaCatchesUp checks that a node that was down or partitioned during a schema change gets it soon after it
// returns.
func TestSchemaCatchesUp(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 4, Racks: 2}, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.a (k int PRIMARY KEY)")
			for i := range 2 * len(r.Nodes) {
				down, by := r.Nodes[i%len(r.Nodes)], r.Nodes[(i+1)%len(r.Nodes)]
				cut := sim.Fault{Kind: sim.Isolate, A: i % len(r.Nodes)}
				if i < len(r.Nodes) {
					r.KillAndWait(down)
				} else {
					r.StartFault(r.Nodes, cut)
					r.RunFor(harness.ConvictionTime)
				}
				r.Must(by, helenus.One, fmt.Sprintf("ALTER TABLE ks.a ADD x%d int", i),
					fmt.Sprintf("CREATE TABLE ks.a%d (k int PRIMARY KEY, v int)", i))
				if i < len(r.Nodes) {
					r.RestartAndWait(down)
				} else {
					r.EndFault(r.Nodes, cut)
				}
				sameSchema(r, 10*time.Second)
				r.Must(down, helenus.One, fmt.Sprintf("INSERT INTO ks.a (k, x%d) VALUES (1, %d)", i, i),
					fmt.Sprintf("INSERT INTO ks.a%d (k, v) VALUES (1, 2)", i))
			}
		})
	}
}

// TestReaddedColumnIsEmpty checks that the values of a dropped column do not reappear under a new column of the same
// name: not from memtables, SSTables, the commit log or hints, nor on a replica that missed both changes.
func TestReaddedColumnIsEmpty(t *testing.T) {
	testenv.Slow(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.c (k int PRIMARY KEY, v int, w int) WITH compaction = {'class': " +
				"'SizeTieredCompactionStrategy', 'min_threshold': '2'}")
			write := func(from, to int) {
				for k := from; k < to; k++ {
					r.Must(r.Nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.c (k, v, w) VALUES (%d, 1, 1)", k))
				}
			}
			flush := func(nodes ...*sim.Node) {
				for _, n := range nodes {
					r.Do("operator", func(*sim.Actor) error { return n.Flush(context.Background(), "ks", "c") })
				}
			}
			check := func(when string) {
				if t.Failed() {
					return
				}
				for _, n := range r.Nodes {
					for _, cl := range []helenus.Consistency{helenus.One, helenus.All} {
						got, err := r.Query(n, cl, "SELECT v, w FROM ks.c")
						if err != nil || strings.Contains(got, "null") == strings.Contains(got, "1 1") ||
							strings.Count(got, "null 1") != 20 {
							r.Errorf("%s, at %s through %s: %q, %v", when, cl, n.Name(), got, err)
						}
					}
				}
			}
			write(0, 10)
			flush(r.Nodes[0]) // only one node has SSTables
			r.KillAndWait(r.Nodes[2])
			write(10, 20) // the third node gets these as hints
			r.Must(r.Nodes[1], helenus.One, "ALTER TABLE ks.c DROP v", "ALTER TABLE ks.c ADD v int")
			r.RestartAndWait(r.Nodes[2])
			sameSchema(r, 10*time.Second)
			r.RunFor(harness.HintDeliveryTime)
			check("after the changes")
			for _, n := range r.Nodes {
				r.Kill(n)
			}
			r.RestartAndWait(r.Nodes...)
			check("after a restart")
			flush(r.Nodes...)
			for _, n := range r.Nodes[1:] {
				r.Must(n, helenus.All, "INSERT INTO ks.c (k, w) VALUES (0, 1)")
				flush(r.Nodes...)
			}
			r.RunFor(time.Minute)
			check("after compaction")
			for _, n := range r.Nodes {
				r.Kill(n)
			}
			r.RestartAndWait(r.Nodes...)
			check("after compaction and a restart")
			r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.c (k, v, w) VALUES (0, 7, 1)")
			r.Want(r.Nodes[2], helenus.One, "SELECT v, w FROM ks.c WHERE k = 0", "7 1")
		})
	}
}

// TestStatementsDuringDisagreement checks that statements on other columns work on all nodes while one has not learned
// of a schema change, and that a prepared statement never returns values under the wrong columns.
func TestStatementsDuringDisagreement(t *testing.T) {
	for _, seed := range testenv.SeedList(2) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.d (k int PRIMARY KEY, b int, m int)")
			prepared := make([]*client.Prepared, len(r.Nodes))
			r.Do("preparer", func(a *sim.Actor) error {
				for i, n := range r.Nodes {
					c, err := r.Conn(context.Background(), a, n)
					if err == nil {
						prepared[i], err = c.Prepare(context.Background(), "SELECT * FROM ks.d WHERE k = 1", "")
					}
					if err != nil {
						return err
					}
				}
				return nil
			})
			behind := r.Nodes[2]
			for round, change := range []string{"ADD a int", "DROP m", "ADD z text", "DROP b"} {
				behind.Pause(true)
				r.Must(r.Nodes[0], helenus.One, "ALTER TABLE ks.d "+change)
				behind.Pause(false)
				if r.Agreed() {
					r.Errorf("%s: the paused node already has the change", change)
				}
				for i, n := range []*sim.Node{behind, r.Nodes[0], r.Nodes[1]} {
					r.Must(n, helenus.Quorum,
						fmt.Sprintf("UPDATE ks.d SET %s = %d WHERE k = 1", []string{"b", "b", "a", "a"}[round],
							10*round+i))
				}
				r.Do("reader", func(a *sim.Actor) error {
					for i, n := range r.Nodes {
						if err := readByName(r, a, n, prepared[i], round); err != nil {
							return fmt.Errorf("%s through %s: %w", change, n.Name(), err)
						}
					}
					return nil
				})
				sameSchema(r, 10*time.Second)
			}
		})
	}
}

// readByName executes a prepared SELECT * and checks each column's value.
func readByName(r *harness.Cluster, a *sim.Actor, n *sim.Node, p *client.Prepared, round int) error {
	ctx := context.Background()
	c, err := r.Conn(ctx, a, n)
	if err != nil {
		return err
	}
	req := c.ExecuteRequest(p)
	req.Params.Consistency = helenus.All
	res, err := c.DoPrepared(ctx, p, req)
	if err != nil {
		return err
	}
	line, err := harness.FormatRows(res)
	var names []string
	for _, col := range res.Rows.Columns {
		names = append(names, col.Name)
	}
	values := strings.Fields(line)
	if err != nil || len(values) != len(names) {
		return fmt.Errorf("columns %q, values %q: %w", names, values, err)
	}
	want := map[string]string{"k": "1", "b": []string{"2", "12", "12", ""}[round],
		"a": []string{"null", "null", "22", "32"}[round], "m": "null", "z": "null"}
	for i, name := range names {
		if values[i] != want[name] {
			return fmt.Errorf("columns %q, values %q", names, values)
		}
	}
	if !slices.Contains(names, "k") || (round >= 1 && slices.Contains(names, "m")) ||
		(round == 3 && slices.Contains(names, "b")) {
		return fmt.Errorf("columns %q", names)
	}
	return nil
}

// TestSchemaSizeIsLimited fills a keyspace's share of the metadata. Dropping a table must make space again.
func TestSchemaSizeIsLimited(t *testing.T) {
	testenv.NeedLong(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		var columns strings.Builder // of almost 1 MiB
		for i := range 16 {
			fmt.Fprintf(&columns, ", c%d%s int", i, strings.Repeat("x", 64_000))
		}
		create := func(i int) string { return fmt.Sprintf("CREATE TABLE ks.c%d (k int PRIMARY KEY%s)", i, &columns) }
		for i := range 14 {
			r.Define(create(i))
		}
		_, err := r.Query(r.Nodes[1], helenus.One, create(14))
		if !strings.Contains(fmt.Sprint(err), "keyspace ks would exceed its share") {
			t.Fatalf("the last table: %.200v", err)
		}
		r.Define("DROP TABLE ks.c0")
		r.Define(create(14))
	})
}
