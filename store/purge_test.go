package store

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
	"helenus/store/row/rowtest"
)

// TestPurge: what was deleted or has expired goes with a compaction after
// gc_grace_seconds, but not while an older file outside may have what it covers.
func TestPurge(t *testing.T) {
	ctx := context.Background()
	now := int64(1000)
	s, first := openTiny(
		t,
		vfstest.NewMem(),
		func(o *Options) { o.Now = func() time.Time { return time.Unix(now, 0) } },
	)
	defer s.Close()
	def := *first
	def.Options.GCGraceSeconds = 100
	must(t, s.SetSchema(schemaOf(&def), 2))
	for _, text := range []string{"partition 1\nrow a,1 live=1 v=1@1", "partition 1 del=5/1000",
		"partition 2\nrow a,1 live=1!50/1050 v=2@1!50/1050"} {
		must(t, <-apply(s, mutate(t, []*schema.Table{&def}, text)).done)
		must(t, s.Flush(ctx, def.ID))
	}
	butFirst := func(infos []compact.Info, _ compact.State, _ compact.Options) *compact.Task {
		task := &compact.Task{Reason: "test"}
		for _, x := range infos {
			if n, _ := x.ID.ID.Sequence(); n > 1 {
				task.Inputs = append(task.Inputs, x.ID)
			}
		}
		return task
	}
	for _, tt := range []struct {
		now  int64
		pick picker
		want string // the partitions of which something is there
	}{
		{1099, butFirst, "1 2"},
		{1151, butFirst, "1"}, // the first file has a row that would live again
		{1151, compact.PickAll, ""},
	} {
		now = tt.now
		_, err := s.table(def.ID).compact(ctx, kindMajor, tt.pick)
		must(t, err)
		ps, err := s.Read(everything(&def), Blocking)
		must(t, err)
		text, err := rowtest.PrintAll(nil, &def, ps)
		must(t, err)
		must(t, ps.Close())
		var there []string
		for _, key := range []string{"1", "2"} {
			if strings.Contains(string(text), "partition "+key) {
				there = append(there, key)
			}
		}
		if got := strings.Join(there, " "); got != tt.want {
			t.Errorf("at %d there is\n%swant %q", tt.now, text, tt.want)
		}
	}
}

// TestPurgeByToken: what may go depends on the token. A file is dropped unread when the
// least time of its keys allows it.
func TestPurgeByToken(t *testing.T) {
	ctx := context.Background()
	times := token.Times{}
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Now = func() time.Time { return time.Unix(1_000_000, 0) }
		o.Cluster = purgesBefore{times: &times}
	})
	defer s.Close()
	keys := []string{"1", "2"}
	tokens := map[string]token.Token{}
	for _, key := range keys {
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition "+key+" del=5/1000")).done)
	}
	ps, err := s.Read(everything(def), Blocking)
	must(t, err)
	for p, err := ps.Next(); p != nil; p, err = ps.Next() {
		must(t, err)
		tokens[string(p.Key().Bytes)] = token.Token{Prefix: p.Key().Prefix}
	}
	must(t, ps.Close())
	must(t, s.Flush(ctx, def.ID))
	first, last := slices.MinFunc(slices.Collect(maps.Values(tokens)), token.Token.Compare),
		slices.MaxFunc(slices.Collect(maps.Values(tokens)), token.Token.Compare)
	for _, tt := range []struct {
		repaired token.Range
		want     int // partitions that are left
	}{
		{token.Range{Left: first, Right: token.Token{Prefix: last.Prefix + 1}}, 1}, // not first itself
		{token.Whole(), 0},
	} {
		times = times.With([]token.Range{tt.repaired}, 2000)
		_, err := s.table(def.ID).compact(ctx, kindMajor, compact.PickAll)
		must(t, err)
		ps, err := s.Read(everything(def), Blocking)
		must(t, err)
		text, err := rowtest.PrintAll(nil, def, ps)
		must(t, err)
		must(t, ps.Close())
		if got := strings.Count(string(text), "partition "); got != tt.want {
			t.Errorf("with %v repaired there is\n%swant %d partitions", tt.repaired, text, tt.want)
		}
	}
}

// A transfer keeps the purge horizon from advancing, but not from going back.
func TestGraceIsRaisedDuringTransfer(t *testing.T) {
	ctx := t.Context()
	s, first := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.Now = func() time.Time { return time.Unix(2000, 0) }
		o.ManualCompaction = true
	})
	defer s.Close()
	short, long := *first, *first
	short.Options.GCGraceSeconds, long.Options.GCGraceSeconds = 100, 5000
	must(t, s.SetSchema(schemaOf(&short), 2))
	must(t, <-apply(s, mutate(t, []*schema.Table{&short}, "partition 1 del=5/1000")).done)
	must(t, s.Flush(ctx, first.ID))
	in, err := s.NewIncoming(first.ID, nil)
	must(t, err)
	must(t, s.SetSchema(schemaOf(&long), 3))
	_, err = s.table(first.ID).compact(ctx, kindMajor, compact.PickAll)
	must(t, err)
	must(t, in.Discard())
	if r := s.Retention(first.ID); r.Retained != 1 {
		t.Errorf("%d tombstones are kept, want 1", r.Retained)
	}
}

// purgesBefore is a Cluster with given times of repair.
type purgesBefore struct {
	Standalone
	times *token.Times
}

func (c purgesBefore) GCBefore(*schema.Table, int64) token.Times { return *c.times }
