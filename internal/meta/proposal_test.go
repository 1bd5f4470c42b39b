package meta

import (
	"errors"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

func joining(t testing.TB, s *State) *State {
	s = must(t, s, Join{Node: member(4, 150)})
	return must(t, s, BeginMovement{Joining: []helenus.HostID{{4}}})
}

func TestOutdatedPlanIsRefused(t *testing.T) {
	s := joining(t, threeNodes(t, "2"))
	began := s.Movement.Began
	abort := throughCodec(t, s.Planned(AbortMovement{Movement: began}))
	for what, next := range map[string]*State{
		"reads have switched":     copiedAll(t, s),
		"a node is declared lost": must(t, s, AcceptLoss{Movement: began, Hosts: []helenus.HostID{{2}}}),
		"a restart":               must(t, s, AcceptLoss{Movement: began, Leaving: []helenus.HostID{{2}}}),
	} {
		checkState(t, next)
		if _, err := Apply(next, abort); !errors.Is(err, errPlanOutdated) {
			t.Errorf("after %s: %v", what, err)
		}
		must(t, next, next.Planned(AbortMovement{Movement: began}))
	}
	must(t, must(t, s, gcMode("timeout")), abort)
}

func TestAbortAfterRestart(t *testing.T) {
	copying := joining(t, threeNodes(t, "2"))
	began := copying.Movement.Began
	for _, c := range []struct {
		what    string
		s       *State
		returns bool
	}{
		{"while copying", copying, false},
		{"after the switch", copiedAll(t, copying), true},
		{"while returning", must(t, copiedAll(t, copying), AbortMovement{Movement: began}), true},
	} {
		s := must(t, c.s, AcceptLoss{Movement: began, Leaving: []helenus.HostID{{3}}})
		s = must(t, s, AbortMovement{Movement: began})
		if returns := s.Movement != nil && s.Movement.Phase == Returning; returns != c.returns {
			t.Errorf("restarted %s: the abort leaves the movement %+v", c.what, s.Movement)
		}
	}
}

func TestPurgeHorizonIsRecorded(t *testing.T) {
	const now, grace = 9_000_000, 864_000
	commit := func(s *State, c Change) *State {
		s = must(t, s, throughCodec(t, KeepingPurgeHorizon(c, now)))
		checkState(t, s)
		return s
	}
	setGrace := func(seconds string) Change {
		return ddl.AlterTableOptions{Keyspace: "ks", Table: "t",
			Properties: []ddl.Property{{Name: "gc_grace_seconds", Text: seconds}}}
	}
	setFactor := func(n string) Change { return ddl.AlterKeyspace{Name: "ks", Properties: replication(n)} }
	one, three := threeNodes(t, "1"), threeNodes(t, "3")
	raised := one.Schema.Keyspaces["ks"].Replication
	raised.Options = map[string]string{"replication_factor": "3"}
	byCommand := ChangeReplicas{Keyspaces: []ReplicationChange{{"ks", one.Schema.Keyspaces["ks"].Replication, raised}}}
	alone := must(t, New(nil), Found{ClusterID: ClusterID{1}, ClusterName: "c", Partitioner: one.Partitioner.Name()})
	for _, c := range []Change{
		Register{member(1, 100)},
		ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "EverywhereStrategy"}}}},
		ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{1}, KeyClauses: 1, PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}},
		Join{Node: member(2, 200)},
	} {
		alone = must(t, alone, c)
	}
	// Its proposer has not seen the ALTER that lets the table purge by age.
	uninformed := KeepingPurgeHorizon(setGrace("60"), now)

	for _, c := range []struct {
		what string
		s    *State
		want int64
	}{
		{"ALTER KEYSPACE waits for its movement", commit(one, setFactor("3")), 0},
		{"its movement begins", commit(commit(one, setFactor("3")), BeginReplication{}), now - grace},
		{"ctl replication", commit(one, byCommand), now - grace},
		{"a second node with EverywhereStrategy", commit(alone, BeginMovement{Joining: []helenus.HostID{{2}}}),
			now - grace},
		{"fewer replicas", commit(commit(three, setFactor("2")), BeginReplication{}), 0},
		{"a grace period in the mode repair", commit(three, setGrace("60")), 0},
		{"the end of gc_grace_seconds = 0", commit(commit(three, setGrace("0")), setGrace("60")), now},
		{"concurrent statements", must(t, commit(three, setGrace("0")), uninformed), now},
	} {
		table := c.s.Schema.Table(schema.TableID{1})
		var got int64
		for _, a := range c.s.PurgePolicy(table).record().Earlier {
			got = max(got, a.Limit)
		}
		if got != c.want {
			t.Errorf("%s: the horizon is %d, want %d", c.what, got, c.want)
		}
		if c.want > 0 && !c.s.PurgePolicy(table).Expired(WriteStart{Millis: c.want*1000 - 1}, now*1000) {
			t.Errorf("%s: an older hint is accepted", c.what)
		}
	}
}
