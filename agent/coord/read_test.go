package coord

import (
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// runServing is run once all nodes take connections.
func runServing(t *testing.T, s spec, f func(c *nodes)) {
	t.Helper()
	run(t, s, func(c *nodes) {
		synctest.Wait()
		f(c)
	})
}

// shownRows is the owner of one read: what it shows to a client.
type shownRows struct {
	c    *row.Command
	text string
	n    int // how often it was gone through
	done chan struct{}
}

// Partitions implements ReadOwner.
func (o *shownRows) Partitions(ps row.Partitions) error {
	o.n++
	out, err := rowtest.PrintAll(nil, o.c.Table, row.Visible(ps, o.c, true, nil))
	o.text = string(out)
	return err
}

// ReadDone implements ReadOwner.
func (o *shownRows) ReadDone(*Read) { o.done <- struct{}{} }

// command reads partitions by key, or without keys all of them.
func (c *nodes) command(keyspace string, keys ...int) *row.Command {
	c.Helper()
	cmd := &row.Command{Table: c.table(keyspace), Now: 1000, Filter: row.Filter{Slices: row.AllRows()},
		Start: row.Bound{Open: true}, End: row.Bound{Open: true}}
	for _, k := range keys {
		cmd.Keys = append(cmd.Keys, keyOf(k))
	}
	return cmd
}

// read reads by node i: what a client sees, one line for each row.
func (c *nodes) read(i int, cl helenus.Consistency, cmd *row.Command) (string, error) {
	c.Helper()
	text, r := c.readWhole(i, cl, cmd)
	return text, r.Err
}

func (c *nodes) readWhole(i int, cl helenus.Consistency, cmd *row.Command) (string, *Read) {
	c.Helper()
	o := &shownRows{c: cmd, done: make(chan struct{}, 2)}
	r := &Read{State: c.state, Consistency: cl, Command: cmd, Done: o}
	c.all[i].coord.Read(r)
	<-o.done
	return o.text, r
}

// rowsOf are the clusterings and values of a text: "1=a 2=b".
func rowsOf(text string) string {
	var out []string
	for _, line := range strings.Split(text, "\n") {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "row" {
			value := ""
			for _, w := range f[2:] {
				if v, ok := strings.CutPrefix(w, "v="); ok {
					value, _, _ = strings.Cut(v, "@")
				}
			}
			out = append(out, f[1]+"="+value)
		}
	}
	return strings.Join(out, " ")
}

func (c *nodes) wantRows(i int, cl helenus.Consistency, cmd *row.Command, want string) {
	c.Helper()
	text, err := c.read(i, cl, cmd)
	if got := rowsOf(text); err != nil || got != want {
		c.Errorf("read by node %d at %s: %q, %v; want %q", i, cl, got, err, want)
	}
}

// wantError checks all that a client is notified of a read that did not succeed.
func (c *nodes) wantError(
	err error, code helenus.ErrorCode, cl helenus.Consistency, required, alive int, dataPresent bool,
) *helenus.Error {
	c.Helper()
	var e *helenus.Error
	if !errors.As(err, &e) || e.Code != code || e.Consistency != cl || e.Required != required || e.Alive != alive ||
		e.DataPresent != dataPresent {
		c.Errorf("%+v; want code %#x, %s, %d of %d, data %v", err, code, cl, alive, required, dataPresent)
		return &helenus.Error{}
	}
	return e
}

var three = spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}

// Drivers send a read to one of its replicas, which then prefers itself.
func TestReadAvoidsOwnCorruptSSTable(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		c.corruptSSTable(0, 1)
		if err := c.put(0, helenus.All, "ks", 1, 2, "kept"); err != nil {
			c.Fatal(err)
		}
		for _, cl := range []helenus.Consistency{helenus.One, helenus.LocalOne, helenus.Quorum} {
			c.wantRows(0, cl, c.command("ks", 1), "1=kept")
			c.wantRows(0, cl, c.command("ks"), "1=kept")
		}
		c.setDead(1, true)
		c.setDead(2, true)
		if text, err := c.read(0, helenus.One, c.command("ks", 1)); err == nil {
			c.Errorf("without another replica, the read returned %q", text)
		}
	})
}

// TestReadLevels: a read succeeds if enough replicas live, and says how many do
// if not (scenario 1).
func TestReadLevels(t *testing.T) {
	for _, s := range []struct {
		spec
		levels map[helenus.Consistency]int // how many must live,
		local  map[helenus.Consistency]bool
	}{
		{spec: three, levels: map[helenus.Consistency]int{helenus.One: 1, helenus.LocalOne: 1, helenus.Two: 2,
			helenus.Three:  3,
			helenus.Quorum: 2, helenus.LocalQuorum: 2, helenus.All: 3, helenus.Serial: 2, helenus.LocalSerial: 2}},
		{spec: spec{places: "dc1/r1 dc1/r2 dc1/r3 dc2/r1 dc2/r2 dc2/r3",
			keyspaces: map[string]string{"ks": "dc1:3 dc2:3"}},
			levels: map[helenus.Consistency]int{helenus.One: 1, helenus.Two: 2, helenus.Three: 3, helenus.Quorum: 4,
				helenus.All:      6,
				helenus.LocalOne: 1, helenus.LocalQuorum: 2},
			local: map[helenus.Consistency]bool{helenus.LocalOne: true, helenus.LocalQuorum: true}},
	} {
		runServing(t, s.spec, func(c *nodes) {
			for i := range c.all {
				c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=x@5")
			}
			for dead := 0; dead < len(c.all); dead++ { // from the last node on, so node 0 coordinates
				if dead > 0 {
					c.setDead(len(c.all)-dead, true)
				}
				for cl, needed := range s.levels {
					live := len(c.all) - dead
					if s.local[cl] {
						live = min(live, 3)
					}
					for _, cmd := range []*row.Command{c.command("ks", 1), c.command("ks")} {
						if cl.IsSerial() && cmd.Keys == nil {
							continue
						}
						if live >= needed {
							c.wantRows(0, cl, cmd, "1=x")
							continue
						}
						_, err := c.read(0, cl, cmd)
						c.wantError(err, helenus.CodeUnavailable, cl, needed, live, false)
					}
				}
			}
		})
	}
}

// TestReadRepair: a mismatch brings the replicas asked to one state before the response, and the others are left alone.
func TestReadRepair(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		c.applyAt(0, "ks", "partition 1\nrow 1 live=5 v=old@5\nrow 2 live=5 v=x@5")
		c.applyAt(1, "ks", "partition 1\nrow 1 live=9 v=new@9\nrange >=2 <=4 del=8/999")
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=new")
		if a, b := c.stored(0, "ks", 1), c.stored(1, "ks", 1); a != b || !strings.Contains(a, "8/999") {
			t.Errorf("the replicas asked differ:\n%s\n%s", a, b)
		}
		if got := c.stored(2, "ks", 1); got != "" {
			t.Errorf("a replica that was not asked got\n%s", got)
		}
		stats := c.all[0].coord.Stats()
		if m, r := stats.Mismatches.Load(), stats.Repairs.Load(); m != 1 || r != 1 {
			t.Errorf("%d mismatches, %d repairs", m, r)
		}
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=new")
		if m := stats.Mismatches.Load(); m != 1 {
			t.Errorf("still %d mismatches", m)
		}
		// Ranges repair, too.
		c.wantRows(2, helenus.All, c.command("ks"), "1=new")
		if a, b := c.stored(0, "ks", 1), c.stored(2, "ks", 1); a != b {
			t.Errorf("a range read left\n%s\n%s", a, b)
		}
	})
}

// completionGuard fails a test in which the completion of a write sends a request to the node itself. A mutation can
// then deadlock the store; see store.WriteOwner.
type completionGuard struct {
	wire.Caller
	t    *testing.T
	self helenus.HostID
}

func (g completionGuard) Call(to wire.Target, c *wire.Call) {
	if to.ID == g.self && strings.Contains(string(debug.Stack()), ".WriteDone(") {
		g.t.Errorf("WriteDone has sent verb %d to its own node", c.Verb)
	}
	g.Caller.Call(to, c)
}

func TestSplitReadRepairOfCoordinator(t *testing.T) {
	s := three
	s.columns = []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Text)}}
	s.change = func(_ int, o *Options) { o.Wire = completionGuard{o.Wire, t, o.Self} }
	runServing(t, s, func(c *nodes) {
		value := strings.Repeat("x", c.all[0].coord.repairSplitBytes()*2/3)
		c.applyAt(1, "ks", "partition 1\nrow 1 v="+value+"@5\nrow 2 v="+value+"@5 w=x@5")
		_, err := c.read(0, helenus.All, c.command("ks", 1))
		if err != nil || c.stored(0, "ks", 1) != c.stored(1, "ks", 1) {
			t.Errorf("the coordinator was not repaired: %v", err)
		}
	})
}

func TestReadRepairOfStalledCoordinatorTimesOut(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		c.applyAt(1, "ks", rowText(1, 5, "x"))
		time.AfterFunc(time.Minute, c.all[0].disk.pause())
		_, err := c.read(0, helenus.All, c.command("ks", 1))
		if coded, ok := errors.AsType[*helenus.Error](err); !ok || coded.Code != helenus.CodeReadTimeout {
			t.Errorf("got %v, want a read timeout", err)
		}
		time.Sleep(2 * time.Minute) // the repair completes after all
	})
}

// A row that several writes have made larger than a mutation is repaired in pieces.
func TestReadRepairOfOversizedRow(t *testing.T) {
	s := three
	s.columns = []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Text)}}
	runServing(t, s, func(c *nodes) {
		value := strings.Repeat("x", c.all[0].store.MutationBytesMax()*2/3)
		c.applyAt(1, "ks", "partition 1\nrow 1 live=5 v="+value+"@5")
		c.applyAt(1, "ks", "partition 1\nrow 1 w="+value+"@6")
		if _, err := c.read(0, helenus.All, c.command("ks", 1)); err != nil {
			t.Fatal(err)
		}
		if want := c.stored(1, "ks", 1); c.stored(0, "ks", 1) != want || c.stored(2, "ks", 1) != want {
			t.Error("the replicas differ after the read")
		}
	})
}

// TestMonotonicReads is scenario 26: a QUORUM read never returns older data than an earlier one did, whichever replicas
// respond.
func TestMonotonicReads(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=old@5")
		}
		c.applyAt(1, "ks", "partition 1\nrow 1 v=new@9")
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=new")
		c.setDead(1, true)
		c.wantRows(2, helenus.Quorum, c.command("ks", 1), "1=new")
	})
	runServing(t, three, func(c *nodes) {
		c.table("ks").Options.ReadRepair = "NONE"
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=old@5")
		}
		c.applyAt(1, "ks", "partition 1\nrow 1 v=new@9")
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=new")
		c.setDead(1, true)
		c.wantRows(2, helenus.Quorum, c.command("ks", 1), "1=old")
	})
}

// TestRepairRefused is scenario 25: when what a replica missed cannot be given to
// it, there is an error and no value that could go back.
func TestRepairRefused(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		c.applyAt(2, "ks", "partition 1\nrow 1 live=9 v=new@9")
		resume := []func(){c.all[0].disk.pause(), c.all[1].disk.pause()}
		_, err := c.read(2, helenus.Quorum, c.command("ks", 1))
		c.wantError(err, helenus.CodeReadTimeout, helenus.Quorum, 2, 1, true)
		for _, f := range resume {
			f()
		}
		c.wantRows(2, helenus.Quorum, c.command("ks", 1), "1=new")
	})
}

// TestReadRepairOnAdditionalReplica is the other half of scenario 14: where a replica does not
// take what it missed, one that was not read from does, after the time of
// additional_write_policy; and that is as good.
func TestReadRepairOnAdditionalReplica(t *testing.T) {
	for policy, want := range map[string]struct {
		atMost time.Duration
		failed bool
	}{"10ms": {20 * time.Millisecond, false}, "ALWAYS": {5 * time.Millisecond, false},
		"99p": {1100 * time.Millisecond, false}, "NEVER": {0, true}} {
		runServing(t, three, func(c *nodes) {
			c.table("ks").Options.AdditionalWritePolicy = policy
			c.applyAt(2, "ks", "partition 1\nrow 1 live=9 v=new@9")
			resume := c.all[0].disk.pause()
			began := time.Now()
			text, err := c.read(2, helenus.Quorum, c.command("ks", 1)) // of nodes 2 and 0
			took := time.Since(began)
			if want.failed {
				c.wantError(err, helenus.CodeReadTimeout, helenus.Quorum, 2, 1, true)
			} else if rowsOf(text) != "1=new" || err != nil || took > want.atMost {
				t.Errorf("%s: %q, %v after %v", policy, text, err, took)
			}
			if got := c.stored(1, "ks", 1); (got == "") != want.failed {
				t.Errorf("%s: the third replica has %q", policy, got)
			}
			resume()
		})
	}
}

// TestShortReads are scenarios 6, 7 and 8: rows deleted on one replica do not
// use up the limit of another.
func TestShortReads(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		var all strings.Builder
		all.WriteString("partition 1\n")
		for i := 1; i <= 9; i++ {
			fmt.Fprintf(&all, "row %d live=5 v=x@5\n", i)
		}
		for i := range c.all {
			c.applyAt(i, "ks", all.String())
		}
		// Rows 1, 2, 6 to 9 are deleted, each on one of the nodes 0 and 1.
		for n, i := range []int{1, 2, 6, 7, 8, 9} {
			c.applyAt(n%2, "ks", fmt.Sprintf("partition 1\nrow %d del=9/999", i))
		}
		limit := c.command("ks", 1)
		limit.Limits.Rows = 3
		c.wantRows(0, helenus.Quorum, limit, "3=x 4=x 5=x")
	})
	runServing(t, three, func(c *nodes) {
		for k := range 3 {
			var all strings.Builder
			fmt.Fprintf(&all, "partition %d\n", k)
			for i := 1; i <= 9; i++ {
				fmt.Fprintf(&all, "row %d live=5 v=x@5\n", i)
			}
			for i := range c.all {
				c.applyAt(i, "ks", all.String())
			}
			for n, i := range []int{1, 2, 6, 7, 8, 9} {
				c.applyAt(n%2, "ks", fmt.Sprintf("partition %d\nrow %d del=9/999", k, i))
			}
		}
		reversed := c.command("ks", 1)
		reversed.Filter.Reversed, reversed.Limits.Rows = true, 3
		c.wantRows(0, helenus.Quorum, reversed, "5=x 4=x 3=x")
		each := c.command("ks", 2, 0)
		each.Limits.PerPartition = 2
		c.wantRows(0, helenus.Quorum, each, "3=x 4=x 3=x 4=x")
		ranged := c.command("ks")
		ranged.Limits.PerPartition, ranged.Limits.Rows = 1, 2
		c.wantRows(0, helenus.Quorum, ranged, "3=x 3=x")
	})
	runServing(t, three, func(c *nodes) { // scenario 7
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=x@5")
		}
		c.applyAt(1, "ks", "partition 1\nrow 1 del=9/999")
		limit := c.command("ks", 1)
		limit.Limits.Rows = 1
		c.wantRows(0, helenus.Quorum, limit, "")
	})
}

// TestReverseOverRangeTombstones is scenario 9.
func TestReverseOverRangeTombstones(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=a@5\nrow 2 live=5 v=b@5\nrow 3 live=5 v=c@5\nrow 4 "+
				"live=9 v=d@9")
		}
		c.applyAt(0, "ks", "partition 1\nrange >=2 <3 del=7/999")
		c.applyAt(1, "ks", "partition 1\nrange >3 <=4 del=6/999")
		reversed := c.command("ks", 1)
		reversed.Filter.Reversed = true
		c.wantRows(2, helenus.All, reversed, "4=d 3=c 1=a")
		c.wantRows(2, helenus.All, c.command("ks", 1), "1=a 3=c 4=d")
		if a, b := c.stored(0, "ks", 1), c.stored(2, "ks", 1); a != b {
			t.Errorf("replicas differ\n%s\n%s", a, b)
		}
	})
}

// TestSpeculativeRetry is scenario 14: a replica that stalls holds nobody up.
func TestSpeculativeRetry(t *testing.T) {
	for policy, want := range map[string]struct {
		atMost time.Duration
		failed bool
	}{"10ms": {20 * time.Millisecond, false}, "ALWAYS": {5 * time.Millisecond, false}, "99p": {3 * time.Second, false},
		"NEVER": {0, true}} {
		runServing(t, spec{places: three.places, keyspaces: three.keyspaces, latency: time.Millisecond},
			func(c *nodes) {
				c.table("ks").Options.SpeculativeRetry = policy
				for i := range c.all {
					c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=x@5")
				}
				c.cut(0, 2, false)
				c.wantRows(0, helenus.All, c.command("ks", 1), "1=x") // connections stand
				c.cut(0, 1, true)
				began := time.Now()
				text, err := c.read(0, helenus.Quorum, c.command("ks", 1))
				took := time.Since(began)
				if want.failed {
					c.wantError(err, helenus.CodeReadTimeout, helenus.Quorum, 2, 1, true)
					return
				}
				if rowsOf(text) != "1=x" || err != nil || took > want.atMost {
					t.Errorf("%s: %q, %v after %v", policy, text, err, took)
				}
			})
	}
}

func TestSpeculateAlwaysAtOne(t *testing.T) {
	runServing(t, spec{places: three.places, keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		c.table("ks").Options.SpeculativeRetry = "ALWAYS"
		c.applyAt(2, "ks", rowText(c.key(1), 5, "x"))
		c.cut(0, 1, true)
		c.wantRows(0, helenus.One, c.command("ks", c.key(1)), "1=x")
	})
}

// TestUnresponsiveReplicaKeepsSpeculationThreshold: however long a replica is silent, reads go on
// to the next one as soon as at first.
func TestUnresponsiveReplicaKeepsSpeculationThreshold(t *testing.T) {
	runServing(t, spec{places: three.places, keyspaces: three.keyspaces, latency: time.Millisecond}, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=x@5")
		}
		slowest := func(reads int) (most time.Duration) {
			for range reads {
				began := time.Now()
				c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=x")
				most = max(most, time.Since(began))
				time.Sleep(100 * time.Millisecond)
			}
			return most
		}
		slowest(50)
		c.cut(0, 1, true)
		if first, later := slowest(5), slowest(200); later > 2*first {
			t.Errorf("a read takes %v when a replica has just fallen silent, and %v later", first, later)
		}
	})
}

// TestReadFailures: exact errors.
func TestReadFailures(t *testing.T) {
	far := three
	far.latency = time.Millisecond // so that what fails here fails first
	// node 0 reads over few tombstones; the others are not tried then: they would meet as many
	few := far
	few.replica = func(i int, o *replica.Options) {
		if i == 0 {
			o.TombstonesMax = func() int { return 99 }
		}
	}
	manyTombstones := func(c *nodes) {
		var all strings.Builder
		all.WriteString("partition 1\n")
		for i := range 100 {
			fmt.Fprintf(&all, "row %d v=~@5/999\n", i)
		}
		for i := range c.all {
			c.applyAt(i, "ks", all.String())
		}
	}
	runServing(t, far, func(c *nodes) {
		manyTombstones(c)
		text, r := c.readWhole(0, helenus.Quorum, c.command("ks", 1))
		if text != "" || r.Err != nil || r.Tombstones != 100 {
			t.Errorf("%q, %v, %d tombstones", text, r.Err, r.Tombstones)
		}
	})
	runServing(t, few, func(c *nodes) { // scenario 12
		manyTombstones(c)
		c.wantRows(0, helenus.One, c.command("ks", 2), "") // connections stand
		began := time.Now()
		_, err := c.read(0, helenus.Quorum, c.command("ks", 1))
		e := c.wantError(err, helenus.CodeReadFailure, helenus.Quorum, 2, 0, false)
		if len(e.Failures) != 1 || e.Failures[0].Reason != 1 || time.Since(began) > time.Second {
			t.Errorf("%+v after %v", e.Failures, time.Since(began))
		}
	})
	runServing(t, three, func(c *nodes) { // no replica responds
		c.wantRows(0, helenus.All, c.command("ks", 1), "") // connections stand
		c.isolate(0, true)
		_, err := c.read(0, helenus.Quorum, c.command("ks", 1))
		c.wantError(err, helenus.CodeReadTimeout, helenus.Quorum, 2, 1, true)
	})
	runServing(t, spec{places: three.places, keyspaces: three.keyspaces,
		change: func(_ int, o *Options) { o.Memory = budget.New("answers", 10) }}, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=xxxxxxxxxx@5")
		}
		_, err := c.read(0, helenus.Quorum, c.command("ks", 1))
		var e *helenus.Error
		if !errors.As(err, &e) || e.Code != helenus.CodeOverloaded {
			t.Errorf("without memory: %v", err)
		}
	})
}

// countedRows is the owner of a read that is only counted.
type countedRows struct {
	c    *row.Command
	rows int
	done chan struct{}
}

// Partitions implements ReadOwner.
func (o *countedRows) Partitions(ps row.Partitions) error {
	o.rows = 0
	for v := row.Visible(ps, o.c, true, nil); ; {
		p, err := v.Next()
		if p == nil || err != nil {
			return err
		}
		for u, err := p.Next(); u != nil || err != nil; u, err = p.Next() {
			if err != nil {
				return err
			}
			o.rows++
		}
	}
}

// ReadDone implements ReadOwner.
func (o *countedRows) ReadDone(*Read) { o.done <- struct{}{} }

func (c *nodes) count(i int, cl helenus.Consistency, cmd *row.Command) (int, error) {
	c.Helper()
	o := &countedRows{c: cmd, done: make(chan struct{}, 2)}
	r := &Read{State: c.state, Consistency: cl, Command: cmd, Done: o}
	c.all[i].coord.Read(r)
	<-o.done
	return o.rows, r.Err
}

// TestLargeReads: what does not fit into one response is asked for as it is gone through, at every level; nothing is
// held forever.
func TestLargeReads(t *testing.T) {
	memory := budget.New("answers", 64<<20)
	runServing(t, spec{places: "dc1/r1 dc1/r1 dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"},
		change: func(_ int, o *Options) { o.Memory = memory }}, func(c *nodes) {
		value := strings.Repeat("x", 20<<10)
		for k := range 2 {
			for part := range 16 { // 5 MiB of each
				var b strings.Builder
				fmt.Fprintf(&b, "partition %d\n", k)
				for i := range 16 {
					fmt.Fprintf(&b, "row %d live=5 v=%s@5\n", part*16+i, value)
				}
				c.writeSome(k+part, "ks", b.String(), k)
			}
		}
		one, all := c.command("ks", 1), c.command("ks")
		one.Filter.Reversed = true
		for i, cl := range []helenus.Consistency{helenus.Quorum, helenus.All, helenus.Quorum, helenus.One} {
			for cmd, want := range map[*row.Command]int{one: 256, all: 512} {
				if got, err := c.count(i, cl, cmd); err != nil || got != want {
					t.Errorf("node %d at %s: %d rows, %v; want %d", i, cl, got, err, want)
				}
			}
		}
		synctest.Wait()
		if n := memory.Used(); n != 0 {
			t.Errorf("%d bytes are still charged", n)
		}
	})
}

// TestConcurrentPartsShareMemory: a read of more data than fits into memory succeeds, although its parts
// are requested together.
func TestConcurrentPartsShareMemory(t *testing.T) {
	const partitions, rows = 16, 8
	runServing(t, spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"},
		change: func(_ int, o *Options) { o.Memory = budget.New("answers", 24<<20) }}, func(c *nodes) {
		value := strings.Repeat("x", 256<<10)
		var keys []int
		for k := range partitions {
			keys = append(keys, k)
			for i := range rows {
				c.applyAt(1, "ks", fmt.Sprintf("partition %d\nrow %d live=5 v=%s@5", k, i, value))
				c.applyAt(0, "ks", fmt.Sprintf("partition %d\nrow %d live=5 v=%s@5", k, i, value))
			}
		}
		if got, err := c.count(0, helenus.All, c.command("ks", keys...)); err != nil || got != partitions*rows {
			t.Errorf("%d rows, %v; want %d", got, err, partitions*rows)
		}
	})
}

// TestReadsWaitForMemory starts reads while the pools of the coordinator and of the replicas are taken. They must wait
// and succeed, or fail as overloaded if the memory does not come in time.
func TestReadsWaitForMemory(t *testing.T) {
	for _, level := range []helenus.Consistency{helenus.All, helenus.Serial} {
		t.Run(level.String(), func(t *testing.T) { readsWaitForMemory(t, level) })
	}
}

func readsWaitForMemory(t *testing.T, level helenus.Consistency) {
	const readers, rows = 8, 6
	var budgets [3]*budget.Budget // of the two replicas and of the coordinator
	var pools [3]*budget.Pool
	for i := range pools {
		budgets[i] = budget.New("responses", 1<<20)
		pools[i] = budget.NewPool(budgets[i])
	}
	runServing(t, spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"},
		replica: func(i int, o *replica.Options) { o.Responses = pools[i] }}, func(c *nodes) {
		for i := range 2 * rows {
			c.applyAt(i%2, "ks", fmt.Sprintf("partition 1\nrow %d live=5 v=%s@5", i/2, strings.Repeat("x", 100<<10)))
		}
		results := make(chan error, readers)
		read := func() {
			var claim budget.Claim
			claim.SetPool(pools[2])
			o := &countedRows{c: c.command("ks", 1), done: make(chan struct{}, 2)}
			r := &Read{State: c.state, Consistency: level, Command: o.c, Done: o, Memory: &claim}
			c.all[0].coord.Read(r)
			<-o.done
			claim.Close()
			if r.Err == nil && o.rows != rows {
				r.Err = fmt.Errorf("%d rows", o.rows)
			}
			results <- r.Err
		}
		take := func(p *budget.Pool) *budget.Claim {
			var all budget.Claim
			all.SetPool(p)
			all.Cover(1 << 30)
			return &all
		}
		for i, pool := range pools {
			all := take(pool)
			for range readers {
				go read()
			}
			time.Sleep(100 * time.Millisecond)
			if len(results) > 0 {
				t.Errorf("a read ended although pool %d was taken: %v", i, <-results)
				go read()
			}
			all.Close()
			for range readers {
				if err := <-results; err != nil {
					t.Errorf("after waiting for pool %d: %v", i, err)
				}
			}
			synctest.Wait()
		}
		all := take(pools[2])
		read()
		var e *helenus.Error
		if err := <-results; !errors.As(err, &e) || e.Code != helenus.CodeOverloaded {
			t.Errorf("without memory: %v", err)
		}
		all.Close()
		synctest.Wait()
		for i, b := range budgets {
			if b.Used() != 0 {
				t.Errorf("%d bytes of pool %d are still held", b.Used(), i)
			}
		}
	})
}

// TestAllMissing is scenario 24: many rows on one of two replicas.
func TestAllMissing(t *testing.T) {
	runServing(t, spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		for k := range 20 {
			var b strings.Builder
			fmt.Fprintf(&b, "partition %d\n", k)
			for i := range 500 {
				fmt.Fprintf(&b, "row %d live=5 v=x@5\n", i)
			}
			c.applyAt(0, "ks", b.String())
		}
		if n, err := c.count(1, helenus.Quorum, c.command("ks")); n != 10000 || err != nil {
			t.Fatalf("%d rows, %v", n, err)
		}
		c.setDead(0, true)
		if n, err := c.count(1, helenus.One, c.command("ks")); n != 10000 || err != nil {
			t.Errorf("%d rows on the other replica, %v", n, err)
		}
	})
}

// TestNothingToRepair is scenario 27: tombstones that may go cause no traffic.
func TestNothingToRepair(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		o := &c.table("ks").Options
		o.GCGraceSeconds, o.Extensions = 100, map[string][]byte{schema.TombstoneGC: []byte(schema.GCTimeout)}
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=9 v=x@9")
		}
		c.applyAt(1, "ks", "partition 1 del=3/500\nrow 2 del=5/500\nrange >=4 <=8 del=5/899\nrow 3 v=~@5/100")
		for _, cmd := range []*row.Command{c.command("ks", 1), c.command("ks")} {
			c.wantRows(0, helenus.All, cmd, "1=x")
		}
		stats := c.all[0].coord.Stats()
		if m, r := stats.Mismatches.Load(), stats.Repairs.Load(); m+r != 0 {
			t.Errorf("%d mismatches, %d repairs", m, r)
		}
		c.applyAt(1, "ks", "partition 1\nrow 2 del=6/900")
		c.wantRows(0, helenus.All, c.command("ks", 1), "1=x")
		if m, r := stats.Mismatches.Load(), stats.Repairs.Load(); m != 1 || r != 2 {
			t.Errorf("%d mismatches, %d repairs of a tombstone that may not go", m, r)
		}
	})
}

// TestRepairOfSomeColumns is scenario 28: columns that a read does not ask for
// are neither lost nor written.
func TestRepairOfSomeColumns(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		c.applyAt(0, "ks", "partition 1\nrow 1 live=5 v=x@5")
		cmd := c.command("ks", 1)
		cmd.Filter.Regulars = []bool{false}
		c.wantRows(1, helenus.All, cmd, "1=")
		if got := c.stored(2, "ks", 1); got != "partition 1\nrow 1 live=5\n" {
			t.Errorf("repaired to\n%s", got)
		}
		c.wantRows(1, helenus.All, c.command("ks", 1), "1=x")
		if a, b := c.stored(0, "ks", 1), c.stored(2, "ks", 1); a != b {
			t.Errorf("replicas differ\n%s\n%s", a, b)
		}
	})
}

// TestReadsOfDatacenters: local levels stay in their datacenter, EACH_QUORUM
// wants a majority in each, and is QUORUM for SimpleStrategy (scenario 4).
func TestReadsOfDatacenters(t *testing.T) {
	runServing(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc2/r1 dc2/r2 dc2/r3",
		keyspaces: map[string]string{"ks": "dc1:3 dc2:3", "simple": "3"}}, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=old@5")
			if c.state.Placement("simple").Replicates(hostID(i),
				c.state.Partitioner.Token(c.command("simple", 1).Keys[0].Bytes)) {
				c.applyAt(i, "simple", "partition 1\nrow 1 live=5 v=any@5")
			}
		}
		c.wantRows(0, helenus.EachQuorum, c.command("simple", 1), "1=any")
		for i := 3; i < 6; i++ {
			c.applyAt(i, "ks", "partition 1\nrow 1 v=new@9")
		}
		for _, cmd := range []*row.Command{c.command("ks", 1), c.command("ks")} {
			c.wantRows(0, helenus.LocalQuorum, cmd, "1=old")
			c.wantRows(4, helenus.LocalQuorum, cmd, "1=new")
		}
		c.wantRows(0, helenus.EachQuorum, c.command("ks", 1), "1=new")
		c.wantRows(0, helenus.LocalQuorum, c.command("ks", 1), "1=new") // repaired by it
		for i := 4; i < 6; i++ {
			c.setDead(i, true)
		}
		_, err := c.read(0, helenus.EachQuorum, c.command("ks", 1))
		c.wantError(err, helenus.CodeUnavailable, helenus.EachQuorum, 2, 1, false)
		c.wantRows(0, helenus.LocalQuorum, c.command("ks", 1), "1=new")
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=new")
	})
}

// TestReadsAfterAFailure: a replica that cannot be reached is replaced by one
// that can, though nobody knows yet that it is dead (scenario 3).
func TestReadsAfterAFailure(t *testing.T) {
	far := three
	far.latency = time.Millisecond
	runServing(t, far, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=x@5")
		}
		c.wantRows(0, helenus.All, c.command("ks", 1), "1=x")
		n := c.all[1]
		n.stop()
		synctest.Wait()
		began := time.Now()
		c.wantRows(0, helenus.Quorum, c.command("ks", 1), "1=x")
		c.wantRows(0, helenus.Quorum, c.command("ks"), "1=x")
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		_, err := c.read(0, helenus.All, c.command("ks", 1))
		e := c.wantError(err, helenus.CodeReadTimeout, helenus.All, 3, 2, true) // once the others have responded
		if len(e.Failures) != 1 || e.Failures[0].From != n.target.Addr || e.Failures[0].Reason != 5 {
			t.Errorf("failures %+v", e.Failures)
		}
	})
}

// Drivers act on the code of an error, so all kinds of requests must time out if they need a replica that has died.
func TestUndetectedDeadReplicaIsTimeout(t *testing.T) {
	runServing(t, spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		c.all[1].stop()
		synctest.Wait()
		read := func(cl helenus.Consistency, keys ...int) error {
			_, err := c.read(0, cl, c.command("ks", keys...))
			return err
		}
		for name, tt := range map[string]struct {
			err  error
			want helenus.ErrorCode
		}{
			"read":        {read(helenus.Quorum, 1), helenus.CodeReadTimeout},
			"range read":  {read(helenus.Quorum), helenus.CodeReadTimeout},
			"serial read": {read(helenus.Serial, 1), helenus.CodeReadTimeout},
			"write":       {c.put(0, helenus.Quorum, "ks", 1, 5, "x"), helenus.CodeWriteTimeout},
		} {
			if code, _ := codeOf(tt.err); code != tt.want {
				t.Errorf("%s: got %v, want code %#x", name, tt.err, tt.want)
			}
		}
	})
}

// TestReadOfUnknownTable: a replica without the table says which.
func TestReadOfUnknownTable(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		other := *c.table("ks")
		other.ID[0] ^= 1
		cmd := c.command("ks", 1)
		cmd.Table = &other
		_, err := c.read(0, helenus.Quorum, cmd)
		e := c.wantError(err, helenus.CodeReadFailure, helenus.Quorum, 2, 0, false)
		if len(e.Failures) == 0 || e.Failures[0].Reason != 3 {
			t.Errorf("failures %+v", e.Failures)
		}
	})
}

// writeSome writes to two of the three replicas of a partition.
func (c *nodes) writeSome(n int, keyspace, text string, k int) {
	replicas := c.state.Placement(keyspace).Replicas(c.all[0].coord.opts.Partitioner.Token(keyBytes(k)))
	for i := range 2 {
		for j := range c.all {
			if c.all[j].id == replicas[(n+i)%len(replicas)].HostID {
				c.applyAt(j, keyspace, text)
			}
		}
	}
}

// TestPages is scenario 15: pages by any node, each live row once and in order.
func TestPages(t *testing.T) {
	runServing(t, spec{places: "dc1/r1 dc1/r1 dc1/r1 dc1/r1 dc1/r1", keyspaces: map[string]string{"ks": "3"}},
		func(c *nodes) {
			for k := range 20 {
				var b strings.Builder
				fmt.Fprintf(&b, "partition %d\n", k)
				for i := range k%5 + 1 {
					fmt.Fprintf(&b, "row %d live=5 v=%d@5\n", i, k)
				}
				c.writeSome(k, "ks", b.String(), k)
				c.writeSome(k+1, "ks", fmt.Sprintf("partition %d\nrow 3 del=9/999", k), k)
			}
			whole, err := c.read(0, helenus.Quorum, c.command("ks"))
			if err != nil {
				t.Fatal(err)
			}
			for size := 1; size < 12; size++ {
				var paged string
				cmd := c.command("ks")
				for page := 0; ; page++ {
					cmd.Limits.Rows = size
					text, err := c.read(page%5, helenus.Quorum, cmd)
					if err != nil {
						t.Fatal(err)
					}
					paged += text
					if strings.Count(text, "row ") < size {
						break
					}
					cmd = c.behind(cmd, text)
				}
				if got, want := rowsOf(paged), rowsOf(whole); got != want {
					t.Fatalf("pages of %d\n%s\nwant\n%s", size, got, want)
				}
			}
		})
}

// behind goes on behind the last row of a page.
func (c *nodes) behind(cmd *row.Command, text string) *row.Command {
	c.Helper()
	at := strings.LastIndex(text, "partition ")
	ks, err := rowtest.Parse(cmd.Table, c.all[0].coord.opts.Partitioner, text[at:])
	if err != nil {
		c.Fatal(err)
	}
	k := ks[len(ks)-1]
	next := *cmd
	next.Start = row.KeyBound(k.PartitionKey, true)
	next.After = k.Rows[len(k.Rows)-1].Row.Clustering.Order
	return &next
}

func TestReplicasReportFilteredRows(t *testing.T) {
	runServing(t, three, func(c *nodes) {
		for i := range c.all {
			c.applyAt(i, "ks", "partition 1\nrow 1 live=5 v=a@5\nrow 2 live=5 v=b@5\nrow 3 live=5 v=b@5")
		}
		command := c.command("ks", 1)
		command.Predicates = []row.Predicate{{Column: command.Table.Column("v"), Values: [][]byte{{'a'}}}}
		if _, r := c.readWhole(0, helenus.Quorum, command); r.Err != nil || r.Scanned.Filtered != 2 {
			c.Errorf("the read has scanned %+v, %v; want 2 rows that were filtered out", r.Scanned, r.Err)
		}
	})
}

// The replicas have the same range tombstones, but their responses end at different ones, because node 1 has a row too.
func TestPagesOfEqualRangeTombstonesNeedNoRepair(t *testing.T) {
	s := three
	s.change = func(_ int, o *Options) { o.ResponseBytes = 60 }
	runServing(t, s, func(c *nodes) {
		var text strings.Builder
		text.WriteString("partition 1\n")
		for i := range 40 {
			fmt.Fprintf(&text, "range >=%d <%d del=%d/999\n", i, i+1, 10+i)
		}
		for i := range c.all {
			c.applyAt(i, "ks", text.String())
		}
		c.applyAt(1, "ks", "partition 1\nrow 0 live=500 v=a@500")
		_, r := c.readWhole(0, helenus.All, c.command("ks", 1))
		if got := c.all[0].coord.Stats().Repairs.Load(); r.Err != nil || got != 2 {
			c.Errorf("the read has repaired %d replicas, %v; want 2", got, r.Err)
		}
	})
}
