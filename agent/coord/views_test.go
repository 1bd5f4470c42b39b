package coord

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
	"helenus/store"
	"helenus/store/row"
)

var (
	viewSeeds = flag.Int("viewseeds", 4, "TestViewsUnderFaults: how many histories, of 480 updates each")
	viewSeed  = flag.Int("viewseed", 0, "TestViewsUnderFaults: the seed of the first history")
)

// viewSpec is a cluster whose table has a view by v and one by c.
func viewSpec() spec {
	view := func(name string, columns []string, key ...string) meta.Change {
		v := ddl.CreateView{Keyspace: "ks", Name: name, Base: "t", ID: schema.TableID{9, name[0]},
			AllColumns: columns == nil, Columns: columns,
			PartitionKey: key[:1], Clustering: key[1:]}
		for _, k := range key {
			v.Where = append(v.Where, schema.Condition{Column: k, Operator: schema.IsNotNull, Text: schema.IsNotNull})
		}
		return v
	}
	return spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond, hinted: true,
		columns: []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Text)},
			{Name: "m", Type: types.MapOf(types.Native(types.Int), types.Native(types.Text), false)}},
		more: []meta.Change{view("byv", nil, "v", "k", "c"), view("same", []string{"k", "c", "w"}, "c", "k")}}
}

// tableRows reads a whole table.
type tableRows struct {
	c    *row.Command
	rows []map[string]string // by the names of columns
	done chan struct{}
}

// Partitions implements ReadOwner.
func (o *tableRows) Partitions(ps row.Partitions) error {
	o.rows = nil
	t, live := o.c.Table, row.Visible(ps, o.c, false, nil)
	for {
		p, err := live.Next()
		if err != nil || p == nil {
			return err
		}
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
			r := map[string]string{}
			for i, v := range types.SplitKey(nil, p.Key().Bytes, len(t.PartitionKey)) {
				r[t.PartitionKey[i].Name] = string(v)
			}
			values, err := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), u.Row.Clustering.Values).All(nil)
			if err != nil {
				return err
			}
			for i, v := range values {
				r[t.Clustering[i].Name] = string(v)
			}
			for _, cell := range u.Row.Cells {
				r[t.Regulars[cell.Column].Name] += string(cell.Path) + string(cell.Value) + ";"
			}
			o.rows = append(o.rows, r)
		}
	}
}

// ReadDone implements ReadOwner.
func (o *tableRows) ReadDone(*Read) { close(o.done) }

// show gives the columns of all rows of a table, sorted.
func (c *nodes) show(cl helenus.Consistency, table string, need string, columns ...string) []string {
	c.Helper()
	t := c.state.Schema.Find("ks", table)
	o := &tableRows{c: &row.Command{Table: t, Now: time.Now().Unix(), Start: row.Bound{Open: true},
		End: row.Bound{Open: true}, Filter: row.Filter{Slices: row.AllRows()}}, done: make(chan struct{})}
	r := &Read{State: c.state, Consistency: cl, Command: o.c, Done: o}
	c.all[0].coord.Read(r)
	<-o.done
	if r.Err != nil {
		c.Fatal(r.Err)
	}
	var out []string
	for _, r := range o.rows {
		if _, ok := r[need]; !ok {
			continue
		}
		var line []string
		for _, name := range columns {
			line = append(line, fmt.Sprintf("%s=%q", name, strings.TrimSuffix(r[name], ";")))
		}
		out = append(out, strings.Join(line, " "))
	}
	slices.Sort(out)
	return out
}

// compareViews holds both views against their table.
func (c *nodes) compareViews(cl helenus.Consistency) (rows int, ok bool) {
	c.Helper()
	ok = true
	compare := func(view, need string, columns ...string) {
		want, got := c.show(cl, "t", need, columns...), c.show(cl, view, need, columns...)
		rows += len(want)
		if !slices.Equal(want, got) {
			ok = false
			c.Errorf("view %s has\n  %s\nits table\n  %s", view, strings.Join(got, "\n  "), strings.Join(want, "\n  "))
		}
	}
	compare("byv", "v", "v", "k", "c", "w", "m")
	compare("same", "k", "k", "c", "w")
	return rows, ok
}

// TestViews checks that a write that was acknowledged at QUORUM is visible in the views at once, and that view updates
// do not count as separate writes in the statistics.
func TestViews(t *testing.T) {
	run(t, viewSpec(), func(c *nodes) {
		texts := []string{
			"partition 1\nrow 1 live=1 v=a@1 w=x@1\nrow 2 live=1 v=a@1 w=y@1",
			"partition 1\nrow 1 v=b@2",
			"partition 2\nrow 1 v=b@3",
			"partition 1\nrow 1 v=a@4",
			"partition 1\nrow 2 v=~@5/1",
			"partition 1 del=6/1",
			"partition 1\nrow 1 live=7 v=a@7",
		}
		for i, text := range texts {
			if err := c.write(i%4, helenus.Quorum, "ks", text); err != nil {
				t.Fatal(err)
			}
			if _, ok := c.compareViews(helenus.Quorum); !ok {
				t.Fatalf("after %s", text)
			}
		}
		counted := uint64(0)
		for _, n := range c.all {
			counted += uint64(n.coord.Stats().Latencies.Writes.Snapshot().Count)
		}
		if counted != uint64(len(texts)) {
			t.Errorf("%d latencies of %d writes", counted, len(texts))
		}
	})
}

// TestViewsUnderFaults: updates of the same few rows from all nodes at once, with
// nodes cut off meanwhile. When all is delivered, the views are equal to their table. Then the
// table's tombstones go, those of the views stay, and it begins again. Timestamps are those of
// clocks, or very old ones, or both.
func TestViewsUnderFaults(t *testing.T) {
	testenv.Slow(t)
	rows := 0
	for seed := *viewSeed; seed < *viewSeed+*viewSeeds; seed++ {
		run(t, purgedSpec(schema.GCTimeout), func(c *nodes) {
			for round := range 3 {
				if round > 0 {
					c.purge()
				}
				c.changeRows(seed, round)
				n, ok := c.compareViews(helenus.All)
				rows += n
				if !ok {
					t.Fatalf("seed %d, round %d", seed, round)
				}
			}
		})
	}
	if rows == 0 {
		t.Error("no row was left to compare")
	}
}

// purge lets the tombstones of the table go, and not those of its views.
func (c *nodes) purge() {
	time.Sleep(11 * time.Minute) // see purgedSpec
	for _, n := range c.all {
		if err := errors.Join(n.store.FlushAll(context.Background()),
			n.store.Compact(context.Background(), c.table("ks").ID)); err != nil {
			c.Error(err)
		}
	}
}

// purgedSpec is viewSpec with a table whose tombstones go after ten minutes, or at once.
func purgedSpec(mode string) spec {
	s := viewSpec()
	s.more = append(s.more, ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{
		{Name: "gc_grace_seconds", Text: "600"},
		{Name: schema.TombstoneGC, IsMap: true, Map: map[string]string{"mode": mode}}}})
	return s
}

// TestViewsAfterPurge: a value was deleted while its row had another place in the view.
// When the table no longer knows of that, and the row comes back, so does no old value.
// Writes reach the view whatever their timestamps are. "@ " is the present.
func TestViewsAfterPurge(t *testing.T) {
	for name, steps := range map[string][]string{
		"now":       {"v=a@ w=old@ ", "v=b@ ", "w=~@ /", "purge", "v=a@ ", "w=new@ "},
		"counted":   {"v=a@1 w=old@1", "v=b@2", "w=~@3/", "purge", "v=a@4", "w=new@5"},
		"deleted":   {"v=a@1 w=old@1", "del=2/", "purge", "v=a@3"},
		"history":   {"w=z@1", "v=a@ ", "w=y@2", "w=~@3/"},
		"back-fill": {"v=a@ ", "w=x@1"},
		"tied":      {"v=b@1", "v=a@2", "v=b@2"},
	} {
		for _, mode := range []string{schema.GCTimeout, schema.GCImmediate} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				run(t, purgedSpec(mode), func(c *nodes) {
					for _, step := range steps {
						if step == "purge" {
							c.purge()
							continue
						}
						now := time.Now()
						text := strings.NewReplacer("@ /", fmt.Sprint("@", now.UnixMicro(), "/", now.Unix()), "@ ",
							fmt.Sprint("@", now.UnixMicro(), " "),
							"/", fmt.Sprint("/", now.Unix())).Replace(step)
						if err := c.write(0, helenus.Quorum, "ks", "partition 1\nrow 1 "+text); err != nil {
							t.Fatal(err)
						}
						time.Sleep(time.Second)
						if _, ok := c.compareViews(helenus.Quorum); !ok {
							t.Fatalf("after %s", step)
						}
					}
				})
			})
		}
	}
}

// TestViewRowsAreWhole: replicas of a view have other versions of a row, in files and in memory.
// The newest marker wins with all its cells and no others, also after a read has repaired them.
func TestViewRowsAreWhole(t *testing.T) {
	s := viewSpec()
	s.places = "dc1/r1 dc1/r2 dc1/r3"
	run(t, s, func(c *nodes) {
		view := c.state.Schema.Find("ks", "byv")
		put := func(i int, marker int64, column string, path []byte) {
			var b row.Builder
			b.Reset()
			b.Begin(view, []byte("a"))
			b.BeginRow(types.AppendInt(nil, 1), types.AppendInt(nil, 1))
			b.Liveness(row.Liveness{Timestamp: marker, LocalTime: row.NoDeletionTime})
			b.Cell(view.Column(column),
				row.Cell{Timestamp: 1, LocalTime: row.NoDeletionTime, Path: path, Value: []byte("x")})
			b.EndRow()
			done := make(chan error, 1)
			c.all[i].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: b.Finish(nil),
				Owner: written(done)})
			if err := errors.Join(<-done, c.all[i].store.FlushAll(context.Background())); err != nil {
				t.Fatal(err)
			}
		}
		put(0, 1, "m", []byte("gone"))
		put(0, 1, "w", nil) // it has the cell that counts, but with an old marker
		put(1, 2, "w", nil)
		put(1, 1, "m", []byte("gone"))
		put(2, 2, "m", []byte("kept"))
		want := []string{`w="x" m="keptx"`}
		if got := c.show(helenus.All, "byv", "v", "w", "m"); !slices.Equal(got, want) {
			t.Errorf("all replicas: %q", got)
		}
		synctest.Wait()
		for i, n := range c.all {
			command := &row.Command{Table: view, Start: row.Bound{Open: true}, End: row.Bound{Open: true},
				Filter: row.Filter{Slices: row.AllRows()}}
			ps, err := n.store.Read(command, store.Blocking)
			if err != nil {
				t.Fatal(err)
			}
			o := &tableRows{c: command}
			if err := errors.Join(o.Partitions(ps), ps.Close()); err != nil || len(o.rows) != 1 ||
				o.rows[0]["w"]+o.rows[0]["m"] != "x;keptx;" {
				t.Errorf("replica %d: %q, %v", i, o.rows, err)
			}
		}
	})
}

// changeRows changes a few rows by all nodes, cuts each off for a while, and waits until
// everything has been delivered.
func (c *nodes) changeRows(seed, round int) {
	var all sync.WaitGroup
	for i := range c.all {
		chance := rand.New(rand.NewPCG(uint64(seed*10+round), uint64(i)))
		all.Go(func() {
			for step := range 40 {
				_ = c.write(i, []helenus.Consistency{helenus.One, helenus.Quorum, helenus.Any}[chance.IntN(3)], "ks",
					viewChange(chance, seed, round*50+step))
				time.Sleep(time.Duration(chance.IntN(200)) * time.Millisecond)
			}
		})
	}
	for i := range c.all {
		time.Sleep(500 * time.Millisecond)
		c.isolate(i, true)
		time.Sleep(3 * time.Second) // longer than a write may take
		c.isolate(i, false)
	}
	all.Wait()
	time.Sleep(2 * time.Minute) // hints, and what system.batches has
	c.show(helenus.All, "t", "k")
	time.Sleep(time.Minute) // what this repaired is notified to the views
	synctest.Wait()
}

// viewChange is an update of one of six rows. Old timestamps are often equal. They grow from
// round to round, so that no write is older than a tombstone that the table has purged; for
// the same reason a history with both kinds uses the clock only to move rows.
func viewChange(chance *rand.Rand, seed, step int) string {
	now := time.Now().UnixMicro() - int64(chance.IntN(2))*int64(chance.IntN(1e6))
	kind, old := chance.IntN(10), int64(step+1+chance.IntN(10))
	if seed%3 == 1 || (seed%3 == 2 && kind != 5) {
		now = old
	}
	text := fmt.Sprintf("partition %d", chance.IntN(2))
	r := fmt.Sprintf("\nrow %d", chance.IntN(3))
	switch kind {
	case 0:
		return text + fmt.Sprintf(" del=%d/%d", now, time.Now().Unix())
	case 1:
		return text + r + fmt.Sprintf(" del=%d/%d", now, time.Now().Unix())
	case 2:
		return text + r + fmt.Sprintf(" v=~@%d/%d", now, time.Now().Unix())
	case 3, 4:
		return text + r + fmt.Sprintf(" w=%c@%d", 'p'+rune(chance.IntN(5)), now)
	case 5, 6:
		return text + r + fmt.Sprintf(" v=%c@%d", 'a'+rune(chance.IntN(3)), now)
	case 7:
		return text + r + fmt.Sprintf(" w=~@%d/%d", now, time.Now().Unix())
	}
	return text + r + fmt.Sprintf(" live=%d v=%c@%[1]d w=%c@%[1]d", now, 'a'+rune(chance.IntN(3)),
		'p'+rune(chance.IntN(5)))
}

// TestLargeViewChanges: the changes of a view may exceed the largest mutation, which is 512 KiB here.
func TestLargeViewChanges(t *testing.T) {
	large := strings.Repeat("x", 500<<10)
	for name, texts := range map[string][]string{
		"largest write": {"row 1 live=1 v=a@1 w=" + large + "@1"},
		"large row moves": {"row 1 live=1 v=a@1 w=" + large + "@1", "row 1 m[1]=" + large + "@2",
			"row 1 m[2]=" + large + "@3",
			"row 1 v=b@4"},
		"large partition": append(wideRows(), "delete"),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, viewSpec(), func(c *nodes) {
				for i, text := range texts {
					if text = "partition 1\n" + text; strings.HasSuffix(text, "delete") {
						text = "partition 1 del=9/1"
					}
					if err := c.write(i%4, helenus.All, "ks", text); err != nil {
						t.Fatalf("write %d: %v", i, err)
					}
				}
				time.Sleep(time.Second)
				if _, ok := c.compareViews(helenus.All); !ok {
					t.FailNow()
				}
				for i := range c.all {
					if n := c.kept(i); n > 0 {
						t.Errorf("node %d keeps %d batches", i, n)
					}
				}
			})
		})
	}
}

// wideRows returns writes of one partition whose keys in the view byv take 1.2 MB.
func wideRows() (texts []string) {
	for i := range 40 {
		texts = append(texts, fmt.Sprintf("row %d live=1 v=%s%d@1", i, strings.Repeat("v", 30000), i))
	}
	return texts
}

// TestStagedViewChanges: if the update fails after its changes were staged, they never reach the view. If the views
// cannot be reached after it succeeded, they get all changes later.
func TestStagedViewChanges(t *testing.T) {
	run(t, viewSpec(), func(c *nodes) {
		for _, text := range wideRows() {
			if err := c.write(0, helenus.All, "ks", "partition 1\n"+text); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		i := slices.IndexFunc(c.all, func(n *testNode) bool { return c.stored(slices.Index(c.all, n), "ks", 1) != "" })
		apply := func(text string) error {
			w, _ := c.newWrite(helenus.One, "ks", text)
			done := make(written, 1)
			c.all[i].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: w.Mutation, Owner: done})
			return <-done
		}
		// The commit log refuses the update itself, for its size.
		half := strings.Repeat("x", 350<<10)
		if err := apply("partition 1 del=9/1\nrow 99 w=" + half + "@10 m[1]=" + half + "@10"); err == nil ||
			c.kept(i) == 0 {
			t.Fatalf("%v, %d batches staged", err, c.kept(i))
		}
		time.Sleep(time.Minute)
		if rows, _ := c.compareViews(helenus.All); rows != 80 || c.kept(i) > 0 {
			t.Fatalf("%d rows, %d batches", rows, c.kept(i))
		}
		c.isolate(i, true)
		if err := apply("partition 1 del=9/1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		c.isolate(i, false)
		time.Sleep(5 * time.Minute)
		if left := c.show(helenus.All, "byv", "v", "c"); len(left) > 0 {
			t.Errorf("the view has %v", left)
		}
	})
}

// stagingHook is a replica that calls a function, if one is set, before it next reports on a staged batch.
type stagingHook struct {
	Replica
	before *atomic.Pointer[func()]
}

func (h stagingHook) IsStaging(id [16]byte) bool {
	if f := h.before.Swap(nil); f != nil {
		(*f)()
	}
	return h.Replica.IsStaging(id)
}

// TestReplayKeepsStagedViewChanges replays the batchlog after a clock jump, while a write stages its view updates. The
// write ends either after the replay, or just after the replay has read its first batches.
func TestReplayKeepsStagedViewChanges(t *testing.T) {
	for _, endsDuringReplay := range []bool{false, true} {
		var ahead atomic.Int64
		var before atomic.Pointer[func()]
		s := viewSpec()
		s.change = func(_ int, o *Options) {
			o.Clock = clock.New(func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) })
			o.Replica = stagingHook{o.Replica, &before}
		}
		run(t, s, func(c *nodes) {
			for _, text := range wideRows() {
				if err := c.write(0, helenus.All, "ks", "partition 1\n"+text); err != nil {
					c.Fatal(err)
				}
			}
			time.Sleep(time.Second)
			i := 0
			for c.stored(i, "ks", 1) == "" {
				i++
			}
			c.isolate(i, true) // so that the views depend on the batchlog
			n := c.all[i]
			done, syncs := make(written, 1), make(chan struct{})
			n.disk.mu.Lock()
			n.disk.paused = syncs
			n.disk.mu.Unlock()
			w, _ := c.newWrite(helenus.One, "ks", "partition 1 del=9/1")
			n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: w.Mutation, Owner: done})
			for synctest.Wait(); c.kept(i) < 3; synctest.Wait() {
				syncs <- struct{}{}
			}
			ahead.Store(int64(time.Hour))
			finish := sync.OnceFunc(func() {
				close(syncs)
				if err := <-done; err != nil {
					c.Error(err)
				}
			})
			if endsDuringReplay {
				before.Store(&finish)
			}
			var replay sync.WaitGroup
			replay.Go(func() { _ = n.coord.Batchlog().Replay(context.Background(), 0) }) // it may time out
			synctest.Wait()
			if !endsDuringReplay {
				finish()
			}
			replay.Wait()
			time.Sleep(5 * time.Second) // until the write has given up sending them
			c.isolate(i, false)
			time.Sleep(5 * time.Minute)
			if left := c.show(helenus.All, "byv", "v", "c"); len(left) > 0 {
				c.Errorf("ends during the replay: %t: the view keeps %d rows", endsDuringReplay, len(left))
			}
		})
	}
}
