package paxos

import (
	"crypto/rand"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// fixedState implements States, and never changes.
type fixedState struct{ s *meta.State }

func (f fixedState) State() *meta.State       { return f.s }
func (f fixedState) Applying() *meta.State    { return f.s }
func (f fixedState) Changed() <-chan struct{} { return nil }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// systemKeyspace returns a keyspace that has only system.paxos.
func systemKeyspace() *schema.Keyspace {
	t := &schema.Table{ID: schema.TableID{1}, Keyspace: "system", Name: "paxos", Options: schema.DefaultOptions(),
		NextColumnID: 6}
	t.PartitionKey = []*schema.Column{{Name: "row_key", Kind: schema.PartitionKey, Type: types.Native(types.Blob)}}
	t.Clustering = []*schema.Column{{Name: "cf_id", Kind: schema.Clustering, Type: types.Native(types.UUID)}}
	for i, name := range []string{"in_progress_ballot", "most_recent_commit", "most_recent_commit_at", "proposal",
		"proposal_ballot"} {
		t.Regulars = append(
			t.Regulars,
			&schema.Column{
				ID:   schema.ColumnID(i + 1),
				Name: name,
				Kind: schema.Regular,
				Type: types.Native(types.Blob),
			},
		)
	}
	return &schema.Keyspace{Name: "system", Replication: schema.Replication{Class: ring.LocalName},
		Tables: map[string]*schema.Table{"paxos": t.Finish()}}
}

// newAcceptor returns an Acceptor on an empty store with the user table ks.t, and those that more creates.
func newAcceptor(t *testing.T, more ...meta.Change) (*Acceptor, *schema.Table) {
	partitioner, id := token.Murmur3Partitioner{}, schema.TableID{7}
	s := meta.New([]*schema.Keyspace{systemKeyspace()})
	var err error
	for _, change := range append([]meta.Change{
		meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "test", Partitioner: partitioner.Name()},
		ddl.CreateKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true,
			Map: map[string]string{"class": "SimpleStrategy", "replication_factor": "3"}}}},
		ddl.CreateTable{ID: id, Keyspace: "ks", Name: "t", PartitionKey: []string{"k"}, KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Text)},
				{Name: "v", Type: types.Native(types.Int)}}},
	}, more...) {
		s, err = meta.Apply(s, change)
		must(t, err)
	}
	disk, quiet := vfstest.NewMem(), slog.New(slog.DiscardHandler)
	o := Options{Partitioner: partitioner, States: fixedState{s}}
	o.Store, err = store.Open(store.Options{FS: disk, DataDir: "/data", LogDir: "/log", Partitioner: partitioner,
		Log: quiet, Now: time.Now, Rand: func(b []byte) { _, _ = rand.Read(b) }, Budget: budget.New("store", 1<<30),
		MemtableBytes: 64 << 20, CacheBytes: 1 << 20}, s.Schema, uint64(s.Epoch))
	must(t, err)
	t.Cleanup(func() { must(t, o.Store.Close()) })
	o.Replica = replica.New(replica.Options{Store: o.Store, States: o.States})
	t.Cleanup(o.Replica.Close)
	o.Clock, err = clock.Open(disk, "/clock", time.Now, quiet)
	must(t, err)
	o.Ledger, err = NewLedger(s)
	must(t, err)
	return New(o), s.Schema.Table(id)
}

// applyRound makes an Acceptor accept and commit a round.
func applyRound(t *testing.T, a *Acceptor, def *schema.Table) {
	var b row.Builder
	b.Reset()
	must(t, rowtest.ParseInto(&b, def, "partition a\nrow v=1@1"))
	o, now := a.opts, time.Now().UnixMicro()
	round := &Proposal{Epoch: o.States.State().Epoch, Ballot: NewBallot(now, helenus.HostID{}), Table: def.ID,
		Key: []byte("a"), Newest: now, Update: only(b.Finish(nil))}
	mustApply(t, a, o.Ledger.accept(round))
	mustApply(t, a, o.Ledger.Commit(def.ID, round.Key, NewDecision(round.Ballot, now, round.Update)))
}

func TestReapplyMayUseSpaceOfReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, def := newAcceptor(t)
		applyRound(t, a, def)
		reapply := func(p store.WritePriority) error {
			return a.reapply(t.Context(), &Range{Tables: []schema.TableID{def.ID}}, nil, nil, p)
		}

		a.opts.Store.PromiseToReplacement(1 << 60)
		synctest.Wait() // until the store has measured its disk
		if err := reapply(store.AddsData); !vfs.DiskFull(err) {
			t.Fatalf("an ordinary write has returned %v", err)
		}
		must(t, reapply(store.Replaces))
	})
}

// A meta.Truncation keeps the ID of its table, and with it the rounds from before.
func TestReapplyDoesNotUndoTruncation(t *testing.T) {
	a, def := newAcceptor(t)
	ctx, o := t.Context(), a.opts
	whole := []token.Range{token.Whole()}
	s := o.States.State()
	applyRound(t, a, def)
	reapplies := func() bool {
		must(t, a.reapply(ctx, &Range{Tables: []schema.TableID{def.ID}}, nil, nil, store.AddsData))
		ps, err := o.Store.ReadRanges(def, whole, nil, 0)
		must(t, err)
		p, err := ps.Next()
		must(t, err)
		must(t, ps.Close())
		return p != nil
	}

	must(t, o.Store.Truncate(ctx, def.ID)) // as a refetch discards the row
	if !reapplies() {
		t.Error("the round was not applied again")
	}
	truncated, err := meta.Apply(s, meta.Truncate{Table: def.ID})
	must(t, err)
	must(t, o.Store.Truncate(ctx, def.ID))
	a.opts.States = fixedState{truncated}
	if reapplies() {
		t.Error("a truncated row is back")
	}
}
