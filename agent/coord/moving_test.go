package coord

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// leaving makes the last of three nodes leave, and returns a key whose replicas
// change from nodes 1 and 2 to others.
func leaving(c *nodes) (key int) {
	c.Helper()
	c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
	c.publish(0, 1, 2)
	for ; ; key++ {
		p, tok := c.state.Placement("ks"), token.Murmur3Partitioner{}.Token(keyBytes(key))
		if p.SecondWriteSet(tok) != nil && contains(p.Replicas(tok), hostID(1)) {
			return key
		}
	}
}

// publish makes nodes learn the newest metadata.
func (c *nodes) publish(of ...int) {
	for _, i := range of {
		c.all[i].states.publish(c.state)
	}
}

// copied ends the copying of the movement: reads go to the new replicas.
func (c *nodes) copied() {
	c.Helper()
	for m := c.state.Movement; c.state.Movement.Phase == meta.Copying; {
		c.state = c.apply(c.state, meta.Copied{Movement: m.Began, Host: c.state.Movement.Waits[0]})
	}
}

// TestWritesReachBothSets: while data moves a level counts in the old and in the
// new replicas.
func TestWritesReachBothSets(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		key := leaving(c)
		if err := c.put(0, helenus.All, "ks", key, 5, "a"); err != nil {
			t.Error(err)
		}
		if got := c.holders("ks", key); got != "0 1 2" {
			t.Errorf("held by %s", got)
		}
		c.setDead(0, true) // it is the new replica
		code, told := codeOf(c.put(1, helenus.Quorum, "ks", key, 6, "b"))
		if code != helenus.CodeUnavailable || told.Required != 2 || told.Alive != 1 {
			t.Errorf("with the new replica dead: %+v", told)
		}
		if err := c.put(1, helenus.One, "ks", key, 7, "c"); err != nil {
			t.Errorf("ONE, for which node 1 counts in both: %v", err)
		}
	})
}

// TestReplan: a coordinator that has not heard of a change of replicas is
// refused, learns of it, and plans its request again; the client sees no error.
func TestReplan(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		key := leaving(c)
		if err := c.put(1, helenus.Quorum, "ks", key, 5, "a"); err != nil {
			t.Fatal(err)
		}
		c.copied()
		readable := c.state
		c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
		c.publish(0, 1)
		c.all[2].states.publish(readable) // node 2 does not know the end
		started := time.Now()
		time.AfterFunc(100*time.Millisecond, func() { c.publish(2) })
		w, owner := c.newWrite(helenus.All, "ks", fmt.Sprintf("partition %d\nrow 1 live=9 v=new@9", key))
		w.State = readable
		c.all[2].coord.Write(w)
		<-owner.done
		if w.Err != nil || time.Since(started) < 100*time.Millisecond {
			t.Errorf("%v after %s", w.Err, time.Since(started))
		}
		if got := c.all[2].coord.stats.Replanned.Load(); got != 1 || len(c.all[2].toldOf()) == 0 {
			t.Errorf("planned again %d times, asked for newer metadata %d times", got, len(c.all[2].toldOf()))
		}
		synctest.Wait()
		for i := range 2 {
			if got := c.stored(i, "ks", key); !strings.Contains(got, "v=new@9") {
				t.Errorf("node %d holds %q", i, got)
			}
		}
	})
}

// TestReplanTimesOutWithoutMetadata: such a request ends with a timeout.
func TestReplanTimesOutWithoutMetadata(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		old := c.state
		key := leaving(c)
		c.copied()
		c.publish(0, 1)
		c.all[2].states.publish(old)
		w, owner := c.newWrite(helenus.Quorum, "ks", fmt.Sprintf("partition %d\nrow 1 live=9 v=new@9", key))
		w.State = old
		c.all[2].coord.Write(w)
		<-owner.done
		if code, _ := codeOf(w.Err); code != helenus.CodeWriteTimeout {
			t.Errorf("a write: %v", w.Err)
		}
		newest := c.state
		c.state = old
		_, err := c.read(2, helenus.Quorum, c.command("ks", key))
		if code, _ := codeOf(err); code != helenus.CodeReadTimeout {
			t.Errorf("a read: %v", err)
		}
		c.state = newest
	})
}

// TestReplanFails: a write was sent, and its replicas have changed. By the new plan
// too few of them live. Unavailable would say that nothing was written.
func TestReplanFails(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		key := leaving(c)
		c.copied()
		readable := c.state
		c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
		c.publish(0, 1)
		c.all[2].states.publish(readable)
		time.AfterFunc(100*time.Millisecond, func() {
			c.setDead(0, true)
			c.publish(2)
		})
		w, owner := c.newWrite(helenus.All, "ks", fmt.Sprintf("partition %d\nrow 1 live=9 v=new@9", key))
		w.State = readable
		c.all[2].coord.Write(w)
		<-owner.done
		code, told := codeOf(w.Err)
		if code != helenus.CodeWriteTimeout || told.Required != 2 || told.Alive != 1 {
			t.Errorf("write error = %v, want a write timeout with Required 2 and Alive 1", w.Err)
		}
	})
}
