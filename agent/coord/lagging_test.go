package coord

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/store/row"
)

// learn makes some nodes apply newer metadata.
func (c *nodes) learn(s *meta.State, nodes ...int) {
	for _, i := range nodes {
		if err := c.all[i].store.SetSchema(s.Schema, uint64(s.Epoch)); err != nil {
			c.Error(err)
		}
		c.all[i].states.publish(s)
	}
}

// columnW is a second text column for table t.
func columnW() []ddl.ColumnDef { return []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Text)}} }

// preferring is a Proximity that puts the node with a given number first.
type preferring struct{ atomic.Int64 }

func (p *preferring) Sort(nodes []*ring.Node) {
	if i := slices.IndexFunc(nodes, func(n *ring.Node) bool { return n.HostID == hostID(int(p.Load())) }); i > 0 {
		nodes[0], nodes[i] = nodes[i], nodes[0]
	}
}

func (*preferring) Record(helenus.HostID, time.Duration) {}

// Node 0 counts in the old generation and then learns of a TRUNCATE. The coordinator first gets an epoch before the
// TRUNCATE, in which node 1 would count the delta a second time.
func TestCounterIsResentOnlyToNextGeneration(t *testing.T) {
	leader := new(preferring)
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		change: func(_ int, o *Options) { o.Proximity = leader }}
	run(t, s, func(c *nodes) {
		k := c.key(0)
		unrelated := c.apply(c.state, ddl.AddColumns{Keyspace: "ks", Table: "t", Columns: columnW()})
		truncated := c.apply(unrelated, meta.Truncate{Table: c.counters("ks").ID})
		c.learn(truncated, 2)
		result := make(chan error, 1)
		go func() { result <- c.add(3, helenus.All, "ks", k, 1) }()
		time.Sleep(soon)
		c.learn(truncated, 0)
		leader.Store(1)
		c.learn(unrelated, 1, 3)
		time.Sleep(soon)
		synctest.Wait()
		if got := c.counted(1, "ks", k); got != 1 {
			c.Errorf("the old generation has %d after one increment", got)
		}
		c.learn(truncated, 1, 3)
		err := <-result
		c.state = truncated
		if got := c.counted(1, "ks", k); got != 1 || err != nil {
			c.Errorf("the new generation has %d after one increment; error: %v", got, err)
		}
	})
}

// A leader's own copy belongs to the plan that the other replicas have rejected. Its refetch discards that copy.
func TestReplannedCounterIsStoredByLeader(t *testing.T) {
	run(t, three, func(c *nodes) {
		k, table := c.key(0), c.counters("ks").ID
		refetching := c.apply(c.state, meta.Refetch{Host: hostID(0), Table: table})
		c.learn(refetching, 1, 2)
		result := make(chan error, 1)
		go func() { result <- c.add(0, helenus.All, "ks", k, 1) }()
		time.Sleep(soon)
		if _, err := c.all[0].store.Cleanup(c.Context(), table, nil, nil); err != nil {
			c.Fatal(err)
		}
		c.learn(refetching, 0)
		if err := <-result; err != nil {
			c.Fatal(err)
		}
		for i := range c.all {
			if got := c.counted(i, "ks", k); got != 1 {
				c.Errorf("after an increment at ALL, node %d has %d", i, got)
			}
		}
	})
}

// writing is a conditional write of some cells of row 2. It records the rows on which it has decided.
type writing struct {
	*adding
	table  *schema.Table
	column string
	hinder func() // called between promise and proposal; may be nil
	rows   int
}

func (w *writing) Decide(ps row.Partitions) (bool, error) {
	w.rows = 0
	p, err := ps.Next()
	if p == nil || err != nil {
		return true, err
	}
	found, err := row.Buffer(p)
	if err == nil {
		w.rows = len(found.Rows)
	}
	return true, err
}

func (w *writing) Mutation(micros int64) ([]byte, error) {
	if w.hinder != nil {
		w.hinder()
	}
	var b row.Builder
	b.Reset()
	b.Begin(w.table, keyBytes(w.k))
	b.BeginRow(keyBytes(2))
	b.Cell(w.table.Column(w.column), row.Cell{Timestamp: micros, LocalTime: row.NoDeletionTime, Value: []byte("x")})
	b.EndRow()
	return b.Finish(nil), nil
}

// writeIf runs a writing through node i, with the metadata s.
func (c *nodes) writeIf(i int, s *meta.State, k int, column string, hinder func()) (rowsFound int, err error) {
	command := c.command("ks", k)
	command.Table = s.Schema.Find("ks", "t")
	w := &writing{adding: c.newAdding(k), table: command.Table, column: column,
		hinder: hinder}
	c.all[i].coord.CAS(&CAS{Command: command, State: s, Serial: helenus.Serial, Consistency: helenus.Any, Done: w})
	err = <-w.done
	return w.rows, err
}

// A compaction purges the Paxos state of retired tables. It must not take a new generation for one, or a round that was
// superseded takes effect after all.
func TestPurgingKeepsRoundsOfNewGeneration(t *testing.T) {
	s := three
	s.byPolicy = true
	s.latency = time.Millisecond
	run(t, s, func(c *nodes) {
		k := c.key(0)
		rejoin := func(i int) {
			c.net.Break(c.all[i].target.Addr.Addr()) // its messages are lost
			c.isolate(i, false)
			time.Sleep(5 * time.Second)
		}
		acceptAlone := func(i int) {
			if _, err := c.writeIf(i, c.state, k, "v", func() { c.isolate(i, true) }); err == nil {
				c.Error("an isolated node has decided a round")
			}
		}
		wantRow1 := func() {
			if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=1" || err != nil {
				c.Errorf("the read returned %q, %v; want only row 1", rowsOf(text), err)
			}
		}
		acceptAlone(0) // a round of the old generation
		rejoin(0)
		c.purgeRounds(0)

		c.truncateAt(0)()
		acceptAlone(2)
		(&counters{nodes: c, k: k, failures: map[string]int{}}).add(0)
		wantRow1()
		time.Sleep(time.Minute)
		c.purgeRounds(0)

		rejoin(2)
		c.isolate(1, true)
		wantRow1()
	})
}

// withoutCommits loses a coordinator's mutations while it is set.
type withoutCommits struct {
	wire.Caller
	atomic.Bool
}

func (w *withoutCommits) Call(to wire.Target, call *wire.Call) {
	if call.Verb != replica.VerbMutation || !w.Load() {
		w.Caller.Call(to, call)
		return
	}
	call.Err = errNoResponse
	call.Owner.CallDone(call)
}

// A column that is added again has its old ID, so a proposer that knows only of the DROP could take its cells for those
// of the dropped column. It must neither overlook them nor remove them from an open round. Cells that a lagging
// proposer has written after the DROP look the same, and must not block the partition.
func TestProposerBetweenDropAndAdd(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"}, columns: columnW()}
	for _, tt := range []struct{ added, open bool }{{true, false}, {true, true}, {false, false}, {false, true}} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			run(t, s, func(c *nodes) {
				k := c.key(0)
				commits := &withoutCommits{Caller: c.all[3].wire}
				c.all[3].coord.opts.Wire = commits
				dropped := c.apply(
					c.state,
					ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"w"}, Micros: 1},
				)
				dropped.SchemaEpoch = c.state.SchemaEpoch // so that replicas accept a lagging proposer
				c.learn(dropped, 0, 1, 2, 3)
				if tt.added {
					c.state = c.apply(dropped, ddl.AddColumns{Keyspace: "ks", Table: "t", Columns: columnW()})
					c.state.SchemaEpoch = dropped.SchemaEpoch
					c.learn(c.state, 0, 1, 2)
				}
				commits.Store(tt.open)
				if _, err := c.writeIf(3, c.state, k, "w", nil); err != nil {
					c.Fatal(err)
				}
				time.Sleep(soon)
				commits.Store(false)
				rows, err := c.writeIf(3, dropped, k, "v", nil)
				if !tt.added {
					if rows != 0 || err != nil {
						c.Errorf("the second transaction found %d rows; error: %v", rows, err)
					}
					return
				}
				if !strings.Contains(fmt.Sprint(err), "does not know yet") {
					c.Errorf("the second transaction found %d rows; error: %v", rows, err)
				}
				time.Sleep(soon)
				if text, err := c.read(0, helenus.Serial, c.command("ks", k)); !strings.Contains(text, "w=x") {
					c.Errorf("the first transaction is lost: %q, %v", text, err)
				}
			})
		})
	}
}

// A proposer that has missed a DROP gets null for the column from some replicas and its old value from others. It must
// not evaluate a statement on either. Other schema changes only delay it.
func TestProposerBehindDrop(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"}, columns: columnW()}
	for _, tt := range []struct{ read, added bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			run(t, s, func(c *nodes) {
				k := c.key(0)
				lagging := func(next *meta.State) (err error) {
					c.learn(next, 0, 1)
					learned := make(chan struct{})
					time.AfterFunc(soon, func() {
						c.learn(next, 3)
						close(learned)
					})
					if tt.read {
						_, err = c.read(3, helenus.Serial, c.command("ks", k))
					} else {
						_, err = c.writeIf(3, c.state, k, "v", nil)
					}
					<-learned
					c.learn(next, 2)
					c.state = next
					return err
				}
				if _, err := c.writeIf(3, c.state, k, "w", nil); err != nil {
					c.Fatal(err)
				}
				time.Sleep(soon)
				drop := ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"w"}}
				drop.Micros = time.Now().UnixMicro()
				next := c.apply(c.state, drop)
				if tt.added {
					next = c.apply(next, ddl.AddColumns{Keyspace: "ks", Table: "t", Columns: columnW()})
				}
				if err := lagging(next); !row.NeedsLaterDefinition(err) {
					c.Errorf("the statement ran with the old definition; error: %v", err)
				}
				if err := lagging(c.apply(c.state, createTable("ks", "other", types.Text))); err != nil {
					c.Errorf("after an unrelated change: %v", err)
				}
			})
		})
	}
}

// A proposal holds its partition's lock for as long as the disk stalls. The requests behind it must not pile up.
func TestPaxosWaitersLeaveAtTheirDeadline(t *testing.T) {
	run(t, three, func(c *nodes) {
		k := c.key(0)
		var resume func()
		stall := sync.OnceFunc(func() { resume = c.all[2].disk.pause() })
		const statements = 5
		for range statements {
			if _, err := c.writeIf(0, c.state, k, "v", stall); err != nil {
				c.Error(err)
			}
			time.Sleep(soon)
		}
		defer resume()
		time.Sleep(time.Minute)
		synctest.Wait()
		expired := uint64(0)
		for _, v := range c.all[2].wire.Stats().Verbs {
			if strings.HasPrefix(v.Name, "PAXOS_") {
				expired += v.Expired
			}
		}
		if want := uint64(2 * (statements - 1)); expired != want {
			c.Errorf("%d prepare requests and proposals have expired, want %d", expired, want)
		}
	})
}

// The clock of a DROP was ahead, and the column has been added again. An LWT that is applied must be visible.
func TestWriteAfterDropFromLaterClock(t *testing.T) {
	s := three
	s.columns = columnW()
	run(t, s, func(c *nodes) {
		k := c.key(0)
		drop := ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"w"}}
		drop.Micros = time.Now().Add(2 * time.Second).UnixMicro()
		c.state = c.apply(c.apply(c.state, drop), ddl.AddColumns{Keyspace: "ks", Table: "t", Columns: columnW()})
		c.learn(c.state, 0, 1, 2)
		if _, err := c.writeIf(0, c.state, k, "w", nil); err != nil {
			c.Fatal(err)
		}
		if text, err := c.read(0, helenus.Serial, c.command("ks", k)); !strings.Contains(text, "w=x") || err != nil {
			c.Errorf("the read returned %q, %v; want the cell of w", text, err)
		}
	})
}

// A store applies a DROP before its node publishes the metadata. In between, the column must not appear to be null.
func TestProposerDuringDrop(t *testing.T) {
	s := three
	s.columns = columnW()
	run(t, s, func(c *nodes) {
		k := c.key(0)
		if _, err := c.writeIf(0, c.state, k, "w", nil); err != nil {
			c.Fatal(err)
		}
		time.Sleep(soon)
		if text, err := c.read(0, helenus.Serial, c.command("ks", k)); !strings.Contains(text, "w=x") {
			c.Fatalf("before the DROP, the read returned %q, %v", text, err)
		}
		drop := ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"w"}, Micros: time.Now().UnixMicro()}
		next := c.apply(c.state, drop)
		for _, n := range c.all {
			n.states.beginApplying(next)
			if err := n.store.SetSchema(next.Schema, uint64(next.Epoch)); err != nil {
				c.Fatal(err)
			}
			if err := n.store.FlushTables(c.Context(), []schema.TableID{c.table("ks").ID}); err != nil {
				c.Fatal(err)
			}
		}
		time.AfterFunc(soon, func() { c.learn(next, 0, 1, 2) })
		text, err := c.read(0, helenus.Serial, c.command("ks", k))
		if !strings.Contains(text, "w=x") && !row.NeedsLaterDefinition(err) {
			c.Errorf("the read returned %q, %v; want the cell of w, or to be compiled again", text, err)
		}
		time.Sleep(2 * soon)
	})
}
