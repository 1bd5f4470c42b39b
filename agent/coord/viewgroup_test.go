package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/meta/ddl"
)

// viewSpecOn is viewSpec with some nodes, each of which has all rows.
func viewSpecOn(places string, factor int) spec {
	s := viewSpec()
	s.places = places
	s.keyspaces = map[string]string{"ks": fmt.Sprint(factor)}
	return s
}

// applyTogether writes to the replica of node i alone, whose disk stands still until all writes have started.
func (c *nodes) applyTogether(i int, texts ...string) {
	c.Helper()
	resume := c.all[i].disk.pause()
	done := make(written, len(texts))
	for _, text := range texts {
		w, _ := c.newWrite(helenus.One, "ks", text)
		c.all[i].replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Mutation: w.Mutation, Owner: done})
	}
	synctest.Wait()
	resume()
	for range texts {
		if err := <-done; err != nil {
			c.Fatal(err)
		}
	}
}

// The writes that wait for a partition share a sync. Without other replicas, the view updates are part of it too.
func TestViewWritesShareSyncs(t *testing.T) {
	var texts []string
	for i := range 100 {
		texts = append(texts, fmt.Sprintf("partition 1\nrow %d v=v%d@%[2]d", i%40, i+1))
	}
	for _, tt := range []struct {
		places           string
		factor           int
		syncsMax         int64
		batchesRemaining int
	}{{"dc1/r1", 1, 2, 0}, {"dc1/r1 dc1/r2", 2, 4, 2}} {
		run(t, viewSpecOn(tt.places, tt.factor), func(c *nodes) {
			c.applyAt(0, "ks", "partition 2\nrow 1 v=a@1") // the first write creates a segment
			time.Sleep(time.Second)
			before := c.all[0].disk.syncs.Load()
			c.applyTogether(0, texts...)
			if syncs := c.all[0].disk.syncs.Load() - before; syncs > tt.syncsMax {
				c.Errorf("%s: %d syncs, want at most %d", tt.places, syncs, tt.syncsMax)
			}
			if n := c.kept(0); n != tt.batchesRemaining {
				c.Errorf("%s: %d batches, want %d", tt.places, n, tt.batchesRemaining)
			}
			if rows, _ := c.compareViews(helenus.One); rows != 2*41 {
				c.Errorf("%s: the views have %d rows, want 41 each", tt.places, rows)
			}
		})
	}
}

// Bursts of random changes form groups, in which rows are written several times and in any order of timestamps.
func TestViewsOfRandomGroups(t *testing.T) {
	for seed := range 30 {
		run(t, viewSpecOn("dc1/r1", 1), func(c *nodes) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			for burst := range 10 {
				texts := make([]string, 2+random.IntN(20))
				for i := range texts {
					texts[i] = viewChange(random, 1 /* old timestamps */, 5*burst)
				}
				c.applyTogether(0, texts...)
				if _, ok := c.compareViews(helenus.One); !ok {
					c.Fatalf("seed %d, after %q", seed, texts)
				}
			}
		})
	}
}

// Node 1 has only the older value. Node 0 never stores it, because it loses within a group, but must remove its row.
func TestGroupMarksOverwrittenValues(t *testing.T) {
	const older = "partition 1\nrow 1 v=a@2"
	for newer, want := range map[string][]string{"v=b@3": {`v="b"`}, "del=3/1": nil, "v=~@3/1": nil} {
		run(t, viewSpecOn("dc1/r1 dc1/r2", 2), func(c *nodes) {
			c.applyAt(1, "ks", older)
			// The first writes of an epoch wait for earlier ones, and then reach the lock in any order.
			c.applyAt(0, "ks", "partition 2\nrow 1 w=x@1")
			c.applyTogether(0, "partition 1\nrow 2 w=first@1", older, "partition 1\nrow 1 "+newer)
			if got := c.show(helenus.All, "byv", "v", "v"); !slices.Equal(got, want) {
				c.Errorf("after %s the view has %q, want %q", newer, got, want)
			}
		})
	}
}

// The store learns of a DROP before the replica does, and so rejects a mutation that has the view's updates.
func TestDroppedLocalViewFailsNoWrite(t *testing.T) {
	run(t, viewSpecOn("dc1/r1", 1), func(c *nodes) {
		next := c.apply(c.state, ddl.DropView{Keyspace: "ks", Name: "same"})
		if err := c.all[0].store.SetSchema(next.Schema, uint64(next.Epoch)); err != nil {
			c.Fatal(err)
		}
		c.applyAt(0, "ks", "partition 1\nrow 1 v=a@1")
		c.learn(next, 0)
		c.state = next
		time.Sleep(time.Minute)
		if got := c.show(helenus.One, "byv", "v", "v"); len(got) != 1 || c.stored(0, "ks", 1) == "" {
			c.Errorf("the other view has %q, and the table %q", got, c.stored(0, "ks", 1))
		}
	})
}
