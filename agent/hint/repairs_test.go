package hint

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// scanCounter is a node whose state the test sets, and that counts the scans of its batchlog.
type scanCounter struct {
	Batches
	meta.Reader
	state *meta.State
	scans int
}

func (c *scanCounter) State() *meta.State { return c.state }

func (c *scanCounter) LowerRepairs(context.Context, []meta.Repair) ([]meta.LowerRepair, error) {
	c.scans++
	return nil, nil
}

// hints returns a Hints that has c as its batchlog and metadata.
func (c *scanCounter) hints(longestRequest time.Duration) *Hints {
	return &Hints{batches: c, opts: Options{
		States:         c,
		Commit:         func(context.Context, meta.Change) (*meta.State, error) { return c.state, nil },
		LongestRequest: func() time.Duration { return longestRequest },
	}}
}

// A leaving node can hand over an old batch at any time during its movement.
func TestBatchlogIsScannedThroughoutMovement(t *testing.T) {
	c := &scanCounter{state: &meta.State{Epoch: 5, Repairs: []meta.Repair{{Began: 5}}}}
	h := c.hints(10 * time.Second)
	for i, step := range []struct {
		movement *meta.Movement
		scans    int
	}{{nil, 1}, {nil, 1}, {&meta.Movement{}, 2}, {&meta.Movement{}, 3}, {nil, 4}, {nil, 4}} {
		c.state.Movement = step.movement
		h.lowerRepairs(t.Context())
		h.lowerers.Wait()
		if c.scans != step.scans {
			t.Fatalf("%d scans after step %d, want %d", c.scans, i, step.scans)
		}
	}
}

// A batch from before a repair can reach the batchlog after the first scan. The repair may end after the longest request
// timeout.
func TestBatchlogIsScannedAgain(t *testing.T) {
	for _, timeout := range []time.Duration{3 * time.Second, 10 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c := &scanCounter{state: &meta.State{Epoch: 5, Repairs: []meta.Repair{{Began: 5}}}}
			h := c.hints(timeout)
			for timeouts := 1; timeouts <= 2; timeouts++ {
				for range timeout / time.Second {
					h.lowerRepairs(t.Context())
					h.lowerers.Wait()
					time.Sleep(time.Second)
				}
				if c.scans != 2 {
					t.Errorf("%d scans after %d times %v, want 2", c.scans, timeouts, timeout)
				}
			}
		})
	}
}

// The repair of table t begins and ends while the batchlog is still being scanned for that of table u. The hint may be
// the only copy of a write at ANY.
func TestSlowBatchlogCostsNoHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t, scanTime: time.Minute}
		s.spares.Store(true)
		s.cluster(2, "")
		defer s.end()
		s.mu.Lock()
		s.settings.Paused = true
		s.mu.Unlock()
		h := s.all[0].hints
		h.Store(hostID(1), s.State(), s.mutation(1, "t"), s.State().WriteStartAt(s.now().UnixMilli()))
		for i, name := range []string{"u", "t"} {
			id := meta.RepairID{byte(i + 1)}
			s.apply(meta.BeginRepair{Repair: meta.Repair{ID: id, Host: hostID(1), AllReplicas: true,
				Tables: []schema.TableID{s.State().Schema.Find("ks", name).ID},
				Ranges: []token.Range{token.Whole()}, Before: s.now().Unix() - 10}})
			time.Sleep(10*time.Second + time.Millisecond)
			s.apply(meta.EndRepair{ID: id, Success: true})
		}
		s.mu.Lock()
		s.settings.Paused = false
		s.mu.Unlock()
		time.Sleep(10 * time.Second)
		if n := h.Stats().Delivered.Load(); n != 1 {
			t.Errorf("%d hints were delivered and %d dropped, want one delivered", n, h.Stats().Dropped.Load())
		}
	})
}
