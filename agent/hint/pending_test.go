package hint

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// TestPendingSpans compares a segment with a list of its hints, each of one byte.
func TestPendingSpans(t *testing.T) {
	const delivered = meta.Epoch(99)
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		s := new(segment)
		var want []meta.Epoch // by offset
		for range 30 {
			var copies []span
			count := 1 + rng.Int64N(4)
			for i := range count {
				e := meta.Epoch(rng.IntN(3))
				want = append(want, e)
				if e != 0 {
					copies = appendSpan(copies, span{i, i + 1, e})
				}
			}
			s.grow(count, copies)

			from := rng.Int64N(s.size)
			to := from + rng.Int64N(s.size-from+1)
			var kept []span
			removed := int64(0)
			for i := from; i < to; i++ {
				switch {
				case want[i] == delivered:
				case rng.IntN(3) > 0:
					kept = append(kept, span{i, i + 1, want[i]})
				default:
					want[i] = delivered
					removed++
				}
			}
			var spans []span
			for i, e := range want {
				if e != delivered {
					spans = appendSpan(spans, span{int64(i), int64(i + 1), e})
				}
			}
			if got := s.replace(from, to, kept); got != removed || !slices.Equal(s.pending, spans) {
				t.Fatalf("seed %d: removed %d and left %v, want %d and %v", seed, got, s.pending, removed, spans)
			}
		}
	}
}

// TestDrainWaitsForKeptHints: later hints that pass a kept one must not be taken for it.
func TestDrainWaitsForKeptHints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		defer s.all[0].end()
		defer s.all[1].end()
		s.all[1].refuses, s.all[1].refused = true, "u"
		h := s.all[0].hints
		h.Store(hostID(1), s.State(), s.mutation(1, "u"), startAt(s.now()))
		time.AfterFunc(time.Millisecond, func() { h.Store(hostID(1), s.State(), s.mutation(2, "t"), startAt(s.now())) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if h.Drain(ctx) == nil {
			t.Error("Drain has succeeded although a hint is left")
		}
	})
}

// A hint that stays rejected must not keep other tables from purging their tombstones.
func TestKeptHintLowersOnlyRepairsOfItsTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		s.cluster(2, "")
		defer s.all[0].end()
		defer s.all[1].end()
		s.all[1].refuses = true
		h := s.all[0].hints
		h.Store(hostID(1), s.State(), s.mutation(1, "t"), startAt(s.now()))
		h.Store(hostID(1), s.State(), s.mutation(1, "u"), startAt(s.now()))
		time.Sleep(time.Minute)
		s.all[1].mu.Lock()
		s.all[1].refused = "u"
		s.all[1].mu.Unlock()
		time.Sleep(time.Hour)
		for table, want := range map[string]int{"t": 0, "u": 1} {
			state := *s.State()
			state.Repairs = []meta.Repair{{Tables: []schema.TableID{state.Schema.Find("ks", table).ID},
				Ranges: []token.Range{token.Whole()}, Before: s.now().Unix(), AllReplicas: true}}
			if got := len(h.lowered(&state)); got != want {
				t.Errorf("table %s: %d repairs are lowered, want %d", table, got, want)
			}
			state.Repairs[0].Ranges = nil
			if got := h.lowered(&state); len(got) > 0 {
				t.Errorf("table %s: a repair of other ranges than the node's is lowered: %+v", table, got)
			}
		}
	})
}

// overloadedTarget is node 1 if it misses another write during each delivery.
type overloadedTarget struct {
	s     *story
	delay time.Duration // of each hint
}

func (o overloadedTarget) missWrite() {
	o.s.all[0].hints.Store(hostID(1), o.s.State(), o.s.mutation(1, "t"), startAt(o.s.now()))
}

// ApplyHint implements Replica.
func (o overloadedTarget) ApplyHint(w *replica.LocalWrite) {
	o.missWrite()
	time.AfterFunc(o.delay, func() { w.Owner.WriteDone(w) })
}

// The queue never becomes empty, but each hint is delivered within seconds. With a delay, neither does its segment.
func TestDeliveredHintsLowerNoRepair(t *testing.T) {
	for _, delay := range []time.Duration{0, 2500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			s := &story{t: t}
			target := overloadedTarget{s, delay}
			s.adjust = func(opts *Options) {
				opts.Replica = target
				opts.SegmentBytes = 1 << 20
			}
			s.cluster(2, "")
			defer s.end()
			target.missWrite()
			time.Sleep(10 * time.Minute)
			state := *s.State()
			state.Repairs = []meta.Repair{{Tables: []schema.TableID{state.Schema.Find("ks", "t").ID},
				Ranges: []token.Range{token.Whole()}, Before: s.now().Unix(), AllReplicas: true}}
			got := s.all[0].hints.lowered(&state)
			if want := s.now().Unix() - 2*oldestMargin; len(got) != 1 || got[0].Before < want {
				t.Errorf("delay %v: the repair is lowered by %+v, want a time of at least %d", delay, got, want)
			}
		})
	}
}

// Hints are added with random starts, and tried in order. None of the untried ones may precede the queue's earliest.
func TestEarliestCoversUntriedHints(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	s := &segment{size: segmentHeader, tried: segmentHeader}
	q := &queue{segments: []*segment{s}}
	var untried []meta.WriteStart // of one byte each
	for i := range 10000 {
		if n := min(random.IntN(3), len(untried)); n > 0 {
			s.replace(s.tried, s.tried+int64(n), nil)
			s.tried += int64(n)
			untried = untried[n:]
		}
		start := meta.WriteStart{Millis: 1 + random.Int64N(1000), Epoch: meta.Epoch(random.IntN(1000))}
		s.noteUntried(start)
		s.grow(1, nil)
		untried = append(untried, start)
		earliest := q.earliestLocked(nil)
		for _, x := range untried {
			if earliest.Millis == 0 || earliest.Earliest(x) != earliest {
				t.Fatalf("step %d: a hint from %+v precedes %+v", i, x, earliest)
			}
		}
	}
}

// onceRejectingTarget is an overloadedTarget that rejects its first hint.
type onceRejectingTarget struct {
	overloadedTarget
	hasRejected *atomic.Bool
}

// ApplyHint implements Replica.
func (o onceRejectingTarget) ApplyHint(w *replica.LocalWrite) {
	if !o.hasRejected.Swap(true) {
		w.Err = errors.New("the disk is full")
	}
	o.overloadedTarget.ApplyHint(w)
}

// The queue always has hints that have not been tried. A kept hint would lower all repairs if it waited for those.
func TestKeptHintIsRetriedInBusyQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &story{t: t}
		target := onceRejectingTarget{overloadedTarget{s, 2500 * time.Millisecond}, new(atomic.Bool)}
		s.adjust = func(opts *Options) { opts.Replica = target }
		s.cluster(2, "")
		defer s.end()
		target.missWrite()
		time.Sleep(10 * time.Minute)
		h := s.all[0].hints
		if n := h.Stats().Rejected.Load(); n != 1 {
			t.Fatalf("%d hints were rejected, want 1", n)
		}
		for _, host := range h.Hosts() {
			if len(host.Rejected) > 0 {
				t.Errorf("the rejected hint is still kept: %+v", host.Rejected)
			}
		}
	})
}
