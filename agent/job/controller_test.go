package job

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// metadata is an in-memory metadata log.
type metadata struct {
	mu      sync.Mutex
	state   *meta.State
	changed chan struct{}
}

func newMetadata(t *testing.T) *metadata {
	m := &metadata{state: meta.New(nil), changed: make(chan struct{})}
	found := meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: token.Murmur3Partitioner{}.Name()}
	at := netip.MustParseAddrPort("10.0.0.1:7000")
	node := meta.Node{HostID: helenus.HostID{1}, Broadcast: at, Listen: at, Native: at, Datacenter: "dc1", Rack: "r1",
		Level: meta.CurrentLevel, Tokens: []token.Token{{Prefix: 1}}}
	for _, c := range []meta.Change{found, meta.Register{Node: node}} {
		if _, err := m.Commit(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func (m *metadata) State() *meta.State {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state
}

func (m *metadata) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

func (m *metadata) Commit(_ context.Context, c meta.Change) (*meta.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	next, err := meta.Apply(m.state, c)
	if err == nil {
		close(m.changed)
		m.state, m.changed = next, make(chan struct{})
	}
	return next, err
}

func TestNewLeaderResumesFromCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMetadata(t)
		record := Record[int, int]{Kind: "count", Metadata: m}
		var leader atomic.Int32
		var failed atomic.Bool
		var steps []int32 // the node that took each step
		for node := range int32(2) {
			r, err := Open(Options{FS: vfstest.NewMem(), States: m, Leads: func() bool { return leader.Load() == node },
				Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			count := func(ctx context.Context, _ *meta.State) error {
				time.Sleep(time.Millisecond)
				return record.Update(ctx, func(goal, done *int) error {
					if *done == *goal {
						return ErrUnchanged
					}
					if *done == 3 && !failed.Swap(true) {
						return errors.New("transient")
					}
					steps = append(steps, node)
					if *done++; *done == 2 {
						leader.Store(1)
					}
					return nil
				})
			}
			go func() { _ = r.Run(t.Context(), Controller{Kind: "count", OnLeader: count, Interval: time.Second}) }()
		}
		if err := record.Update(t.Context(), func(goal, _ *int) error { *goal = 4; return nil }); err != nil {
			t.Fatal(err)
		}
		_, _ = meta.Await(t.Context(), m, func(s *meta.State) bool { return s.Job("count").Cursor == "4" })
		if !slices.Equal(steps, []int32{0, 0, 1, 1}) {
			t.Errorf("steps were taken by nodes %v", steps)
		}
		time.Sleep(time.Second / 2) // let the last step return
	})
}

func TestUpdateRetriesAfterConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMetadata(t)
		record, calls := Record[string, int]{Kind: "count", Metadata: m}, 0
		err := record.Update(t.Context(), func(_ *string, n *int) error {
			*n++
			if calls++; calls > 1 {
				return nil
			}
			return record.Update(t.Context(), func(_ *string, n *int) error { *n += 10; return nil })
		})
		if _, n, _ := record.Load(m.State()); err != nil || n != 11 {
			t.Errorf("cursor %d, error %v", n, err)
		}
	})
}

func TestLocalJobResumesFromCursor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem()
		var seen []int
		work := func(ctx context.Context, _ report.CleanupRequest, p *Progress) error {
			var n int
			err := p.Cursor(&n)
			seen = append(seen, n)
			return errors.Join(err, p.Checkpoint(n+1), untilCancelled(ctx, p))
		}
		for start := range 3 {
			r := open(t, fs)
			handler := HandleResumable(r, operation.Cleanup, work)
			r.Resume()
			if start == 0 {
				if _, err := handler.Run(t.Context(), report.CleanupRequest{}); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			r.Close()
		}
		if !slices.Equal(seen, []int{0, 1, 2}) {
			t.Errorf("cursors %v", seen)
		}
	})
}

// heldConfirmer confirms an epoch only when it is received from the channel.
type heldConfirmer chan meta.Epoch

func (f heldConfirmer) Confirm(ctx context.Context, e meta.Epoch) error {
	select {
	case f <- e:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestJobsWaitForEarlierWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, confirmer := newMetadata(t), make(heldConfirmer)
		r, err := Open(Options{FS: vfstest.NewMem(), States: m, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		r.Connect(confirmer)
		ran := 0
		start := func() {
			if _, err := r.Start("scan", "t", func(context.Context, *Progress) error {
				ran++
				return nil
			}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		start()
		if ran != 0 {
			t.Fatal("the job did not wait for the confirmer")
		}
		if got := <-confirmer; got != m.State().Epoch {
			t.Errorf("confirmed epoch %d, want %d", got, m.State().Epoch)
		}
		synctest.Wait()
		start()
		if ran != 2 {
			t.Errorf("%d of 2 jobs have run after their epoch was confirmed", ran)
		}
	})
}

func TestContinueKeepsCursorUntilDone(t *testing.T) {
	fs, failure := vfstest.NewMem(), errors.New("failure")
	for attempt, want := range []struct {
		cursor int
		err    error
	}{{0, failure}, {1, failure}, {2, nil}, {0, nil}} {
		r, err := Open(Options{FS: fs, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		cursor := 0
		err = r.Continue(t.Context(), "id", "scan", "t", func(_ context.Context, p *Progress) error {
			return errors.Join(p.Cursor(&cursor), p.Checkpoint(cursor+1), want.err)
		})
		if cursor != want.cursor || !errors.Is(err, want.err) || len(r.List()) != 1 {
			t.Errorf("attempt %d: cursor %d, error %v, jobs %v", attempt, cursor, err, r.List())
		}
		r.Close()
	}
}
