package movement

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// leasingLog is a metadata log in which the lease of one node changes during every check of the free space, and just
// before the first commits.
type leasingLog struct {
	*recordingLog
	leased helenus.HostID
	races  int // the commits that have yet to lose a race against the lease
}

func (l *leasingLog) renewLease() {
	cursor := fmt.Sprintf(`[{"host": "%s", "owner": "tool"}]`, l.leased)
	c := meta.SetJob{Job: meta.Job{Kind: meta.LeasesJob, Cursor: cursor}}
	if j := l.State().Job(meta.LeasesJob); j != nil {
		c.Was = j.Changed
	}
	l.apply(c)
}

func (l *leasingLog) ReceivedBytes(context.Context, *meta.State, helenus.HostID) int64 { return 0 }

func (l *leasingLog) CheckSpace(context.Context, *meta.State, ...helenus.HostID) error {
	l.renewLease()
	return nil
}

func (l *leasingLog) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	if l.races > 0 {
		l.races--
		l.renewLease()
	}
	if _, err := meta.Apply(l.State(), c); err != nil {
		return nil, helenus.Invalid("%s", err.Error()) // as it arrives from the leader
	}
	return l.recordingLog.Commit(ctx, c)
}

// unimpaired is a cluster in which the survivors have no problem, and all other nodes are dead.
type unimpaired struct{ survivors }

func (unimpaired) Impaired(helenus.HostID) bool { return false }

func (u unimpaired) Dead(_ context.Context, nodes ...*meta.Node) (dead []helenus.HostID, _ error) {
	for _, n := range nodes {
		if !u.Alive(n.HostID) {
			dead = append(dead, n.HostID)
		}
	}
	return dead, nil
}

// newLeasingMover returns the Mover of a cluster of four nodes. Node 2 is about to be leased.
func newLeasingMover(t *testing.T, dead set, changes ...meta.Change) (*Mover, *leasingLog) {
	sc := &scene{nodes: 4, factor: 3}
	h := history{t: t, scene: sc}
	s := h.apply(h.apply(meta.New(nil), sc.founding()...), changes...)
	l := &leasingLog{recordingLog: newRecordingLog(t, s), leased: host(2), races: 3}
	m := New(Options{Self: host(0), Metadata: l, Members: unimpaired{survivors{nodes: ^dead}},
		Log: slog.New(slog.DiscardHandler)})
	m.Connect(nil, l)
	return m, l
}

func TestRemovalBeginsWhileLeasesChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newLeasingMover(t, 1<<1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // nobody finishes the movement
		defer cancel()
		err := m.Leave(ctx, host(1), false)
		if l.State().Movement == nil {
			t.Errorf("the removal of a dead node has not begun: %v", err)
		}
	})
}

func TestReplacementBeginsWhileLeasesChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newLeasingMover(t, 1<<1, meta.Join{Node: member(4), Replaces: host(1)})
		m.admit(t.Context(), l.State())
		time.Sleep(settleTime)
		m.admit(t.Context(), l.State())
		if l.State().Movement == nil {
			t.Errorf("the replacement has not begun: %s", m.leader.held)
		}
	})
}

// TestForcedReplicationSeesLateLease leases a node after the plan. Two replicas have no quorum without that node.
func TestForcedReplicationSeesLateLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, l := newLeasingMover(t, 0)
		s := l.State()
		two := schema.Replication{Class: s.Schema.Keyspaces["ks"].Replication.Class,
			Options: map[string]string{"replication_factor": "2"}}
		r := ForcedReplication{Keyspace: "ks", To: two}.Removal()
		p, err := m.planRemoval(s, r, allNodes)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.takeStep(t.Context(), s, r, p); err == nil || !strings.Contains(err.Error(), "is leased") {
			t.Errorf("got %v, want a refusal that names the lease", err)
		}
	})
}
