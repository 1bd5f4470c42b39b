package store

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// droppedAt is ALTER TABLE DROP w USING TIMESTAMP, and addedAgain ADD w.
func droppedAt(def *schema.Table, name string, at int64) *schema.Table {
	next := withoutColumn(def, name)
	d := &next.Dropped[len(next.Dropped)-1]
	d.DroppedMicros = at
	return next.Finish()
}

func addedAgain(def *schema.Table, name string) *schema.Table {
	next := *def
	i := slices.IndexFunc(def.Dropped, func(d schema.DroppedColumn) bool { return d.Name == name })
	d := def.Dropped[i]
	next.Regulars = append(slices.Clone(def.Regulars), &schema.Column{ID: d.ID, Name: name, Kind: d.Kind, Type: d.Type})
	return next.Finish()
}

// TestColumnAddedAgain: what was written after the time of the drop is there again,
// what was written before it never, wherever it was meanwhile.
func TestColumnAddedAgain(t *testing.T) {
	ctx := context.Background()
	nothing := func(*Store, *schema.Table) {}
	flush := func(s *Store, def *schema.Table) { must(t, s.Flush(ctx, def.ID)) }
	compact := func(s *Store, def *schema.Table) { must(t, s.Compact(ctx, def.ID)) }
	write := func(s *Store, def *schema.Table) {
		must(t, <-apply(s, mutate(t, []*schema.Table{def},
			"partition 1\nrow a,1 v=9@210\npartition 2\nrow a,1 v=9@210")).done)
	}
	type step = func(*Store, *schema.Table)
	for name, steps := range map[string][4]step{ // before the drop, without the column, at last
		"memory":              {nothing, nothing, nothing, nothing},
		"file":                {flush, nothing, nothing, nothing},
		"flushed without it":  {nothing, write, flush, nothing},
		"compacted":           {flush, write, compact, nothing},
		"compacted with more": {flush, write, flush, compact},
	} {
		mem := vfstest.NewMem()
		s, def := openTiny(t, mem, func(o *Options) { o.RowCacheBytes = 1 << 20 })
		const written = "partition 1\nrow a,1 v=1@200 w=new@200\npartition 2\nrow a,1 v=1@100 w=old@100"
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, written)).done)
		steps[0](s, def)
		def = droppedAt(def, "w", 150)
		must(t, s.SetSchema(schemaOf(def), 2))
		steps[1](s, def)
		steps[2](s, def)
		if got := showStore(t, s, schemaOf(def)); strings.Contains(got, "w=") {
			t.Errorf("%s: the dropped column is there:\n%s", name, got)
		}
		def = addedAgain(def, "w")
		must(t, s.SetSchema(schemaOf(def), 3))
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 3\nrow a,1 live=140 w=late@140")).done)
		steps[3](s, def)
		for _, again := range []string{"", " after a restart"} {
			got := showStore(t, s, schemaOf(def))
			if !strings.Contains(got, "w=new@200") || strings.Contains(got, "w=old") ||
				strings.Contains(got, "w=late") || !strings.Contains(got, "partition 3") {
				t.Errorf("%s%s:\n%s", name, again, got)
			}
			must(t, s.Close())
			o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(2, 2)))
			var err error
			s, err = Open(o, schemaOf(def), 3)
			must(t, err)
		}
		must(t, s.Close())
	}
}
