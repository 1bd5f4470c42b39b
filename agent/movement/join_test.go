package movement

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// responsive is a cluster whose live nodes all respond.
type responsive struct{ unimpaired }

func (responsive) Unresponsive(context.Context, []*meta.Node) ([]helenus.HostID, error) {
	return nil, nil
}

// emptyDisks is a SpaceChecker that accepts everything.
type emptyDisks struct{}

func (emptyDisks) ReceivedBytes(context.Context, *meta.State, helenus.HostID) int64 { return 0 }

func (emptyDisks) CheckSpace(context.Context, *meta.State, ...helenus.HostID) error { return nil }

// slowCopier is a Copier whose copies for one epoch last until the replicas change. All others succeed at once.
type slowCopier struct {
	Copier
	log   meta.Source
	epoch meta.Epoch
	began chan struct{}
}

func (c slowCopier) CopyBetween(
	ctx context.Context, s *meta.State, _, _ helenus.HostID, _ schema.TableID, _ []token.Range,
) error {
	if s.Epoch != c.epoch {
		return nil
	}
	close(c.began)
	_, err := meta.Await(ctx, c.log, func(now *meta.State) bool { return now.PlanOutdated(s.Epoch) })
	return cmp.Or(err, errors.New("the replicas have changed"))
}

// lead runs the controllers of the metadata leader until the test ends.
func lead(t *testing.T, l meta.Committer, members Members, copier Copier) {
	quiet := slog.New(slog.DiscardHandler)
	m := New(Options{Self: host(0), Metadata: l, Members: members, Streams: loggedStreams{&copyLog{}}, Log: quiet})
	m.Connect(copier, emptyDisks{})
	r, err := job.Open(job.Options{FS: vfstest.NewMem(), States: l, Leads: func() bool { return true }, Log: quiet})
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = r.Run(t.Context(), m.Controllers()...) }()
}

// deadJoinerBesideReplacement returns a movement in which node 5 replaces node 1, and the joining node 4 is dead.
func deadJoinerBesideReplacement(t *testing.T) (*meta.State, Members) {
	sc := &scene{nodes: 4, factor: 3}
	h := history{t: t, scene: sc}
	begun := h.apply(h.apply(meta.New(nil), sc.founding()...), meta.Join{Node: member(4, 250)},
		meta.BeginMovement{Joining: []helenus.HostID{host(4)}}, meta.Join{Node: member(5), Replaces: host(1)})
	begun = h.apply(begun, meta.AdmitReplacement{Movement: begun.Movement.Began, Host: host(5)})
	return begun, responsive{unimpaired{survivors{nodes: ^set(1<<1 | 1<<4)}}}
}

// A joining node has died beside a replacement, so the leader's abort first streams the replacement's data back. That
// must not keep the joining node's own replacement waiting, and must not abort the movement afterwards.
func TestReplacementCancelsAbortForDeadJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, members := deadJoinerBesideReplacement(t)
		l := newRecordingLog(t, begun)
		copier := slowCopier{log: l, epoch: begun.Epoch, began: make(chan struct{})}
		lead(t, l, members, copier)

		<-copier.began
		l.apply(meta.Join{Node: member(6), Replaces: host(4)})
		time.Sleep(time.Minute)
		if m := l.State().Movement; m == nil || m.Began != begun.Movement.Began || !m.JoinedLate(host(6)) {
			t.Errorf("the movement has not admitted the replacement: %+v", m)
		}
	})
}

// returningJoiner is a cluster whose node 4 comes back when the first copy begins. Each copy takes a minute.
type returningJoiner struct {
	Members
	Copier
	isBack atomic.Bool
}

func (r *returningJoiner) Alive(id helenus.HostID) bool {
	return r.Members.Alive(id) || (id == host(4) && r.isBack.Load())
}

func (r *returningJoiner) CopyBetween(
	ctx context.Context, _ *meta.State, _, _ helenus.HostID, _ schema.TableID, _ []token.Range,
) error {
	r.isBack.Store(true)
	pause.For(ctx, time.Minute)
	return ctx.Err()
}

func TestReturnCancelsAbortForDeadJoiner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, members := deadJoinerBesideReplacement(t)
		l := newRecordingLog(t, begun)
		cluster := &returningJoiner{Members: members}
		lead(t, l, cluster, cluster)

		time.Sleep(2 * deadJoinTime)
		if !cluster.isBack.Load() {
			t.Error("the abort has not begun")
		}
		if l.State().Movement == nil {
			t.Error("the movement was aborted after its joining node had come back")
		}
	})
}
