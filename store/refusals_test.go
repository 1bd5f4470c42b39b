package store

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// openRefusing opens a store that counts its refusals, and for which tombstones from the time 1000 are purgeable.
func openRefusing(t *testing.T, fs *vfstest.Mem, cluster Cluster) (*Store, *schema.Table) {
	t.Helper()
	s, def := openTiny(t, fs, func(o *Options) {
		o.Refusals = &assert.Refusals{Log: slog.New(slog.DiscardHandler)}
		o.Now = func() time.Time { return time.Unix(1_000_000, 0) }
		o.Cluster = cluster
	})
	t.Cleanup(func() { must(t, s.Close()) })
	return s, def
}

func wantRefused(t *testing.T, s *Store, step assert.Step, err error) {
	t.Helper()
	if count := s.opts.Refusals.Count(step); !isRefused(err) || count != 1 {
		t.Errorf("got error %v and %d refusals of %s, want it refused once", err, count, step)
	}
}

// wantNoPurge checks that a table can still be compacted, and that this keeps its tombstones.
func wantNoPurge(t *testing.T, s *Store, def *schema.Table) {
	t.Helper()
	_, err := s.table(def.ID).compact(t.Context(), kindMajor, compact.PickAll)
	must(t, err)
	if s.LoadBytes() == 0 || len(values(t, s, def)) > 0 {
		t.Errorf("want only a tombstone, got %q", showStore(t, s, schemaOf(def)))
	}
}

func flushDeletedRow(t *testing.T, s *Store, def *schema.Table) {
	t.Helper()
	for _, text := range []string{putText(1, 1), "partition 1 del=5/1000"} {
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
		must(t, s.Flush(t.Context(), def.ID))
	}
}

func TestDropOfShadowingSSTableIsRefused(t *testing.T) {
	s, def := openRefusing(t, vfstest.NewMem(), nil)
	flushDeletedRow(t, s, def)
	dropNewest := func(infos []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		return &compact.Task{Reason: "test", Expired: []sstable.Descriptor{infos[0].ID}}
	}
	_, err := s.table(def.ID).compact(t.Context(), kindMajor, dropNewest)
	wantRefused(t, s, assert.DropSSTable, err)
	wantNoPurge(t, s, def)
}

// wrongHorizon is a Cluster whose purge horizon fails its check.
type wrongHorizon struct{ Standalone }

func (wrongHorizon) CheckGCBefore(*schema.Table, int64) error { return errors.New("never repaired") }

func TestWrongHorizonIsRefused(t *testing.T) {
	s, def := openRefusing(t, vfstest.NewMem(), wrongHorizon{})
	flushDeletedRow(t, s, def)
	_, err := s.table(def.ID).compact(t.Context(), kindMajor, compact.PickAll)
	wantRefused(t, s, assert.PurgeTombstones, err)
	wantNoPurge(t, s, def)
}

func TestCleanupOfOwnedRowsIsRefused(t *testing.T) {
	s, def := openRefusing(t, vfstest.NewMem(), nil)
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	// The step is chosen as if the node owned nothing.
	step, err := s.table(def.ID).nextCleanupStep(t.Context(), []token.Range{}, map[sstable.Descriptor]bool{})
	must(t, err)
	step.compaction.keepRanges = []token.Range{token.Whole()}
	wantRefused(t, s, assert.Cleanup, step.compaction.run(t.Context()))
	if got := values(t, s, def); len(got) != 1 {
		t.Errorf("the rows are %v, want one", got)
	}
}

// A flush takes the end of the commit log for that of its memtable, although the next memtable has got a write.
func TestDiscardOfUnflushedRecordsIsRefused(t *testing.T) {
	fs := vfstest.NewMem()
	s, def := openRefusing(t, fs, nil)
	table := s.table(def.ID)
	must(t, put(t, s, def, 1, 1))
	table.switchMemtable()
	must(t, put(t, s, def, 2, 2))
	table.version.Load().flushing[0].upper = s.log.Appended()
	must(t, table.flushInactive(t.Context()))
	if count := s.opts.Refusals.Count(assert.DiscardCommitLog); count != 1 {
		t.Errorf("counted %d refusals, want 1", count)
	}
	state := table.memtableState()
	state.pinsLog = true
	if whyFlush(state, flushPressure{}) != 0 {
		t.Error("the flusher would keep flushing the table to shrink the commit log")
	}
	must(t, put(t, s, def, 3, 3))
	restarted, _ := openRefusing(t, fs.CrashNone(), nil)
	if got := values(t, restarted, def); len(got) != 3 {
		t.Errorf("the rows after a crash are %v, want three", got)
	}
}
