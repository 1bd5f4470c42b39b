package movement

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
)

// An operator has accepted a loss in one keyspace. The replacement of a node that was declared lost for that purpose
// must not extend the loss to another keyspace.
func TestReplacementNeedsOwnConsent(t *testing.T) {
	sc := &scene{nodes: 1, factor: 1, remote: 3, other: byDatacenter(1, 3)}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	w := world{state: h.apply(meta.New(nil), sc.founding()...), lost: 1<<1 | 1<<2}
	to := w.state.Schema.Keyspaces["ks"].Replication
	to.Options = map[string]string{"datacenter1": "1"}
	w, ok, err := l.force(w, ForcedReplication{Keyspace: "ks", To: to}.Removal())
	if !ok {
		t.Fatalf("the change of replication has not begun: %v", err)
	}
	spare := member(4)
	spare.Datacenter = "datacenter2"
	w = l.commit(w, meta.Join{Node: spare, Replaces: host(1)})

	step, err := w.mover().replacementStep(w.state, spare.HostID)
	if err == nil || !strings.Contains(err.Error(), "keyspace other") ||
		!strings.Contains(err.Error(), replaceWithLoss) {
		t.Fatalf("the leader's step is %+v, with the error %v", step, err)
	}
	p, err := w.mover().planRemoval(w.state, forcedReplacement(w.state, []helenus.HostID{spare.HostID}), allNodes)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(p.AtRisk, func(g Gap) bool { return g.Keyspace == "other" }) {
		t.Errorf("the advised command reports only %+v", p.AtRisk)
	}
	if w = l.commit(w, p.step); !w.state.Movement.JoinedLate(spare.HostID) {
		t.Errorf("the advised command has not admitted the replacement: %+v", p.step)
	}
}

// The ranges of a second replacement were all reported when the first was forced, so it needs no command.
func TestReplacementWithinAcceptedLoss(t *testing.T) {
	sc := &scene{nodes: 3, factor: 3}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	w := world{state: h.apply(meta.New(nil), sc.founding()...), lost: 1<<1 | 1<<2}
	w = l.commit(w, meta.Join{Node: member(3), Replaces: host(1)})
	w, ok := l.forceReplacements(w)
	if !ok {
		t.Fatal("the first replacement has not begun")
	}
	w = l.commit(w, meta.Join{Node: member(4), Replaces: host(2)})
	if step, err := w.mover().replacementStep(w.state, host(4)); step == nil {
		t.Errorf("the second replacement is blocked: %v", err)
	}
}

// A node that has come back must not be replaced when it next reboots, however the movement is aborted.
func TestAbortPausesReplacementOfReturnedNode(t *testing.T) {
	sc := &scene{nodes: 4, factor: 3}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	founded := h.apply(meta.New(nil), sc.founding()...)
	join := meta.Join{Node: member(4), Replaces: host(1)}

	waiting := world{state: h.apply(founded, meta.Decommission(host(1), false), join)}
	pause := replacementsToPause(waiting.state, allNodes, false)
	aborted := l.commit(waiting, meta.AbortMovement{Movement: waiting.state.Movement.Began, Pause: pause})
	if !aborted.state.Node(host(4)).Paused {
		t.Error("a replacement that was waiting for the movement is not paused")
	}

	admitted := world{state: h.apply(founded, meta.Decommission(host(3), false), join), lost: 1 << 2}
	admitted = l.commit(admitted, meta.AdmitReplacement{Movement: admitted.state.Movement.Began, Host: host(4)})
	if aborted, _ = l.assassinate(admitted); aborted.state.Movement != nil || !aborted.state.Node(host(4)).Paused {
		t.Errorf("a forced command leaves the movement %+v, and the replacement %+v", aborted.state.Movement,
			aborted.state.Node(host(4)))
	}
}

// The replacement of a dead replacement inherits its task in an abort, and must be paused for the same reasons.
func TestAbortPausesSuccessorOfReplacement(t *testing.T) {
	sc := &scene{nodes: 4, factor: 3}
	h := history{t: t, scene: sc}
	s := h.apply(h.apply(meta.New(nil), sc.founding()...), meta.Join{Node: member(4), Replaces: host(1)},
		meta.BeginMovement{Joining: []helenus.HostID{host(4)}}, meta.Join{Node: member(5), Replaces: host(4)})
	for _, c := range []struct {
		name      string
		lost      set
		all, want bool
	}{
		{"the member is dead", 1<<1 | 1<<4, false, false},
		{"the member has returned", 1 << 4, false, true},
		{"an operator aborts", 1<<1 | 1<<4, true, true},
	} {
		pause := replacementsToPause(s, survivors{nodes: ^c.lost}.Alive, c.all)
		n := h.apply(s, meta.AbortMovement{Movement: s.Movement.Began, Pause: pause}).Node(host(5))
		if n.Replaces != host(1) || n.Paused != c.want {
			t.Errorf("%s: the successor replaces %s, and Paused is %v", c.name, n.Replaces, n.Paused)
		}
	}
}

// recordingLog is a localLog whose commits succeed.
type recordingLog struct {
	*localLog
	last meta.Change
}

func (l *recordingLog) Commit(_ context.Context, c meta.Change) (*meta.State, error) {
	l.last = c
	l.apply(c)
	return l.State(), nil
}

func newRecordingLog(t *testing.T, s *meta.State) *recordingLog {
	l := &recordingLog{localLog: &localLog{t: t}}
	l.state.Store(s)
	l.changed.Store(new(make(chan struct{})))
	return l
}

func TestDelayedResumeDoesNotUndoAbort(t *testing.T) {
	sc := &scene{nodes: 3, factor: 3}
	h := history{t: t, scene: sc}
	l := newRecordingLog(t, h.apply(h.apply(meta.New(nil), sc.founding()...), meta.Join{Node: member(3, 60)}))
	hosts := []helenus.HostID{host(3)}
	beginAndAbort := func() {
		l.apply(meta.BeginMovement{Joining: hosts})
		l.apply(meta.AbortMovement{Movement: l.State().Movement.Began})
		l.apply(meta.Cleaned{Host: host(3), Epoch: l.State().Epoch})
	}
	beginAndAbort()
	m := &Mover{opts: Options{Metadata: l, Members: survivors{nodes: ^set(0)}}}
	if err := m.Resume(t.Context(), hosts); err != nil {
		t.Fatal(err)
	}
	beginAndAbort()
	if s, err := meta.Apply(l.State(), l.last); err == nil && !s.Node(host(3)).Paused {
		t.Error("a proposal from before the abort has resumed the join")
	}
}

var errDiskFull = errors.New("the data would not fit")

// fullDisks is a SpaceChecker that refuses everything.
type fullDisks struct{}

func (fullDisks) ReceivedBytes(context.Context, *meta.State, helenus.HostID) int64 { return 0 }

func (fullDisks) CheckSpace(context.Context, *meta.State, ...helenus.HostID) error {
	return errDiskFull
}

func TestForcedAdmissionChecksSpace(t *testing.T) {
	sc := &scene{nodes: 4, factor: 3}
	h := history{t: t, scene: sc}
	s := h.apply(h.apply(meta.New(nil), sc.founding()...), meta.Decommission(host(3), false),
		meta.Join{Node: member(4), Replaces: host(1)})
	m := world{state: s, lost: 1 << 1}.mover()
	m.opts.Metadata = newRecordingLog(t, s)
	m.space = fullDisks{}
	r := forcedReplacement(s, []helenus.HostID{host(4)})
	p, err := m.planRemoval(s, r, allNodes)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.takeStep(t.Context(), s, r, p); !errors.Is(err, errDiskFull) {
		t.Errorf("the step %+v returned %v", p.step, err)
	}
}
