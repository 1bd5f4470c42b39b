package hint

import (
	"context"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

func (s *story) setPaused(paused bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settings.Paused = paused
}

// storeNow has node 0 store a hint for node 1.
func (s *story) storeNow(key int, table string) {
	s.all[0].hints.Store(hostID(1), s.State(), s.mutation(key, table), s.State().WriteStartAt(s.now().UnixMilli()))
}

// repairBriefly repairs table t in several parts at once, which take only the longest request timeout.
func (s *story) repairBriefly(parts int) {
	var begin, end meta.RepairSteps
	edge := func(i int) token.Token { return token.Token{Prefix: math.MaxUint64 / uint64(parts) * uint64(i%parts)} }
	for i := range parts {
		id := meta.RepairID{byte(i + 1)}
		begin.Begun = append(begin.Begun, meta.Repair{ID: id, Host: hostID(1), AllReplicas: true,
			Tables: []schema.TableID{s.State().Schema.Find("ks", "t").ID},
			Ranges: []token.Range{{Left: edge(i), Right: edge(i + 1)}}, Before: s.now().Unix() - 10})
		end.Ended = append(end.Ended, meta.EndRepair{ID: id, Success: true})
	}
	s.apply(begin)
	time.Sleep(10*time.Second + time.Millisecond)
	s.apply(end)
}

// wantAllDelivered resumes the deliveries. Each hint may be the only copy of a write at ANY.
func (s *story) wantAllDelivered() {
	s.t.Helper()
	s.setPaused(false)
	time.Sleep(time.Minute)
	stats := s.all[0].hints.Stats()
	if delivered, stored := stats.Delivered.Load(), stats.Stored.Load(); delivered != stored || stored == 0 {
		s.t.Errorf("%d of %d hints were delivered, and %d dropped", delivered, stored, stats.Dropped.Load())
	}
}

// A repair begins and ends while the node waits for the sync of another hint.
func TestSlowSyncCostsNoHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isSlow atomic.Bool
		s := &story{t: t}
		s.adjust = func(opts *Options) {
			opts.FS = vfstest.NewFaulty(opts.FS, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpSync && isSlow.Swap(false) {
					time.Sleep(20 * time.Second)
				}
				return vfstest.Fault{}
			})
		}
		s.spares.Store(true)
		s.cluster(2, "")
		defer s.end()
		s.setPaused(true)
		s.storeNow(1, "t")
		time.Sleep(5 * time.Second)
		isSlow.Store(true)
		s.storeNow(2, "u")
		time.Sleep(2 * time.Second)
		s.repairBriefly(1)
		s.wantAllDelivered()
	})
}

// The scheduler of a large cluster begins many repairs at once, and the voters may be in another region.
func TestManyRepairsCostNoHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.adjust = func(opts *Options) {
			opts.Commit = func(ctx context.Context, c meta.Change) (*meta.State, error) {
				time.Sleep(200 * time.Millisecond)
				return s.commit(ctx, c)
			}
		}
		s.spares.Store(true)
		s.cluster(2, "")
		defer s.end()
		s.setPaused(true)
		for key := range 20 {
			s.storeNow(key, "t")
		}
		s.repairBriefly(100)
		s.wantAllDelivered()
	})
}
