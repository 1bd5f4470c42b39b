package coord

import (
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store/row"
)

// twoKeyspaces has a coordinator, node 0, and a replica of both keyspaces, node 1.
func twoKeyspaces() spec {
	return spec{places: "dc2/r1 dc1/r1", keyspaces: map[string]string{"ks": "dc1:1", "other": "dc1:1"}, hinted: true}
}

// writeBoth writes partition 1 of ks.t and of other.t in one mutation, through node 0.
func (c *nodes) writeBoth(cl helenus.Consistency) error {
	w, owner := c.newWrite(cl, "ks", rowText(1, 5, "x"))
	second, _ := c.newWrite(cl, "other", rowText(1, 5, "x"))
	updates, err := row.Updates(w.Mutation, second.Mutation)
	if err != nil {
		c.Fatal(err)
	}
	w.Mutation = row.AppendMutation(nil, updates...)
	w.Targets = append(w.Targets, second.Targets...)
	w.Type = helenus.WriteUnloggedBatch
	c.all[0].coord.Write(w)
	<-owner.done
	return w.Err
}

// dropFromStore drops keyspace ks from the store of node i. It returns the metadata, which it does not publish.
func (c *nodes) dropFromStore(i int) *meta.State {
	next := c.apply(c.state, ddl.DropKeyspace{Name: "ks"})
	if err := c.all[i].store.SetSchema(next.Schema, uint64(next.Epoch)); err != nil {
		c.Fatal(err)
	}
	return next
}

func (c *nodes) wantOtherAt(i int) {
	c.Helper()
	if c.stored(i, "other", 1) == "" {
		c.Errorf("node %d has lost the row of the table that was not dropped", i)
	}
}

// The holder of the hint has not learned of the DROP when it delivers the hint.
func TestDropKeepsRestOfHint(t *testing.T) {
	run(t, twoKeyspaces(), func(c *nodes) {
		c.setDead(1, true)
		if err := c.writeBoth(helenus.Any); err != nil {
			c.Fatal(err)
		}
		c.all[1].states.publish(c.dropFromStore(1))
		c.setDead(1, false)
		time.Sleep(time.Minute)
		c.wantOtherAt(1)
	})
}

// The write must still fail: its client may have meant a new table of the same name.
func TestDropKeepsRestOfWrite(t *testing.T) {
	withViews := twoKeyspaces()
	withViews.columns = viewSpec().columns
	withViews.more = viewSpec().more
	ownCopy := spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2", "other": "2"}}
	for name, tt := range map[string]struct {
		spec    spec
		replica int
	}{
		"remote replica":               {twoKeyspaces(), 1},
		"dropped table with views":     {withViews, 1},
		"replica that coordinates too": {ownCopy, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, tt.spec, func(c *nodes) {
				next := c.dropFromStore(tt.replica)
				time.AfterFunc(time.Second, func() { c.all[0].states.publish(next) })
				code, told := codeOf(c.writeBoth(helenus.All))
				if code != helenus.CodeWriteFailure || told.Failures[0].Reason != replica.ReasonSchema {
					c.Errorf("got %+v, want a write failure because of the schema", told)
				}
				synctest.Wait()
				c.wantOtherAt(tt.replica)
			})
		})
	}
}

// A batch is removed once one replica has all of it, so the other replicas must not reject all of it.
func TestDropKeepsRestOfReplayedBatch(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2", "other": "2"}, hinted: true}
	run(t, s, func(c *nodes) {
		c.keepBatch(1, "ks", "other")
		c.all[1].states.publish(c.dropFromStore(1))
		time.Sleep(time.Minute)
		if n := c.kept(0); n != 0 {
			c.Errorf("%d batches remain", n)
		}
		c.wantOtherAt(0)
		c.wantOtherAt(1)
	})
}
