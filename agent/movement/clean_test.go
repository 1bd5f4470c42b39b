package movement

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/store"
)

// localLog is a meta.Committer whose commits time out. Only apply changes it.
type localLog struct {
	t       *testing.T
	state   atomic.Pointer[meta.State]
	changed atomic.Pointer[chan struct{}]
}

func (l *localLog) State() *meta.State { return l.state.Load() }

func (l *localLog) Changed() <-chan struct{} { return *l.changed.Load() }

func (l *localLog) Commit(context.Context, meta.Change) (*meta.State, error) {
	return nil, errors.New("the change may still commit")
}

func (l *localLog) apply(c meta.Change) {
	l.t.Helper()
	s, err := meta.Apply(l.State(), c)
	if err != nil {
		l.t.Fatal(err)
	}
	l.state.Store(s)
	close(*l.changed.Swap(new(make(chan struct{}))))
}

func simpleReplication(factor string) []ddl.Property {
	return []ddl.Property{{Name: "replication", IsMap: true,
		Map: map[string]string{"class": "SimpleStrategy", "replication_factor": factor}}}
}

// threeNodesWithTable returns the log of a cluster whose table ks.t has one replica.
func threeNodesWithTable(t *testing.T) *localLog {
	l := &localLog{t: t}
	l.state.Store(meta.New(nil))
	l.changed.Store(new(make(chan struct{})))
	apply := l.apply
	apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test", Partitioner: token.Murmur3Partitioner{}.Name()})
	for i := range byte(3) {
		at := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, i + 1}), 7000)
		apply(meta.Register{Node: meta.Node{HostID: helenus.HostID{i + 1}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc1", Rack: "r1", Tokens: []token.Token{token.FromInt64(100 * int64(i))},
			Level: meta.CurrentLevel}})
	}
	apply(ddl.CreateKeyspace{Name: "ks", Properties: simpleReplication("1")})
	apply(ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, PartitionKey: []string{"k"}, KeyClauses: 1,
		Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
	return l
}

// slowStore is a Store whose cleanups end when resume is closed.
type slowStore struct {
	Store
	resume chan struct{}
	keeps  func([]token.Range) // called when a cleanup deletes all other ranges
}

func (s slowStore) Cleanup(
	ctx context.Context, _ schema.TableID, ranges []token.Range, _ func(store.CleanupResult),
) (store.CleanupResult, error) {
	<-s.resume
	if ctx.Err() == nil {
		s.keeps(ranges)
	}
	return store.CleanupResult{}, ctx.Err()
}

// noRounds is a PaxosState that has nothing to clean up.
type noRounds struct{ PaxosState }

func (noRounds) Cleanup(context.Context, *meta.State) (store.CleanupResult, error) {
	return store.CleanupResult{}, nil
}

// The Cleaned of an earlier attempt can take effect while the cleanup is repeated. A movement may then give the node
// new ranges, whose writes the cleanup must not delete.
func TestLateCleanedEndsRepeatedCleanup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, self := threeNodesWithTable(t), helenus.HostID{2}
		l.apply(meta.Cleaning{Host: self})
		data := slowStore{resume: make(chan struct{}), keeps: func(ranges []token.Range) {
			if err := checkKept(l.State().Placement("ks"), self, ranges); err != nil {
				t.Error(err)
			}
		}}
		m := New(Options{Self: self, Metadata: l, Store: data, Replica: replica.New(replica.Options{States: l}),
			Log: slog.New(slog.DiscardHandler)})
		ended := make(chan error)
		go func() { ended <- m.Clean(t.Context(), nil, 1, nil) }()
		synctest.Wait()
		l.apply(meta.Cleaned{Host: self, Epoch: l.State().Epoch})
		l.apply(ddl.AlterKeyspace{Name: "ks", Properties: simpleReplication("2")})
		l.apply(meta.BeginReplication{})
		synctest.Wait()
		close(data.resume)
		if err := <-ended; err != nil {
			t.Errorf("the node is clean, but its cleanup has failed: %v", err)
		}
	})
}

// racingLog is a localLog whose commits succeed. It calls before and after around each one.
type racingLog struct {
	*localLog
	before, after func()
}

func (l racingLog) Commit(_ context.Context, c meta.Change) (*meta.State, error) {
	l.before()
	l.apply(c)
	l.after()
	return l.State(), nil
}

// nextStep returns the change that advances the movement in s.
func nextStep(s *meta.State) meta.Change {
	if m := s.Movement; len(m.Waits) > 0 {
		return meta.Copied{Movement: m.CopyEpoch(), Host: m.Waits[0]}
	}
	return meta.EndMovement{Movement: s.ReadersEpoch}
}

// Wherever a movement ends during a cleanup, the node stays listed unless all its tables have lost the ranges that it
// has given up.
func TestCleanupBesideEndOfMovement(t *testing.T) {
	const points = 6 // before the cleanup, before and after each of its two commits, and after it
	for _, selected := range []bool{true, false} {
		for end := range points {
			synctest.Test(t, func(t *testing.T) {
				l, self := threeNodesWithTable(t), helenus.HostID{2}
				l.apply(meta.BeginMovement{Moving: []meta.Relocation{
					{Host: self, Tokens: []token.Token{token.FromInt64(50)}}}})
				passed := 0
				pass := func() {
					for passed == end && l.State().Movement != nil {
						l.apply(nextStep(l.State()))
					}
					passed++
				}
				stored := Owned(l.State().Placement("ks"), self)
				data := slowStore{resume: make(chan struct{}), keeps: func(kept []token.Range) { stored = kept }}
				close(data.resume)
				m := New(Options{Self: self, Metadata: racingLog{l, pass, pass}, Store: data, Paxos: noRounds{},
					Replica: replica.New(replica.Options{States: l}), Log: slog.New(slog.DiscardHandler)})
				var which func(*schema.Table) bool
				if !selected {
					which = func(*schema.Table) bool { return false }
				}
				pass()
				if err := m.Clean(t.Context(), which, 1, nil); err != nil {
					t.Fatal(err)
				}
				pass()
				stale := token.Subtract(stored, Owned(l.State().Placement("ks"), self))
				if listed := l.State().NeedsCleanup(self); listed != (len(stale) > 0) {
					t.Errorf("table selected: %t, end at point %d: listed: %t, with the stale ranges %v", selected, end,
						listed, stale)
				}
			})
		}
	}
}

func TestCheckKept(t *testing.T) {
	l, self := threeNodesWithTable(t), helenus.HostID{2}
	current := Owned(l.State().Placement("ks"), self)
	if err := checkKept(l.State().Placement("ks"), self, current); err != nil {
		t.Errorf("keeping the node's ranges: %v", err)
	}
	for name, kept := range map[string][]token.Range{
		"nothing":                 nil,
		"all but the first token": {{Left: token.FromInt64(1), Right: token.FromInt64(100)}},
		"all but the last token":  {{Left: token.FromInt64(0), Right: token.FromInt64(99)}},
	} {
		if checkKept(l.State().Placement("ks"), self, kept) == nil {
			t.Errorf("keeping %s is allowed", name)
		}
	}
	l.apply(ddl.AlterKeyspace{Name: "ks", Properties: simpleReplication("2")})
	l.apply(meta.BeginReplication{})
	if err := checkKept(l.State().Placement("ks"), self, Owned(l.State().Placement("ks"), self)); err != nil {
		t.Errorf("keeping the current and the pending ranges: %v", err)
	}
	if checkKept(l.State().Placement("ks"), self, current) == nil {
		t.Error("removing a pending range is allowed")
	}
}
