package matview

import (
	"fmt"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// TestLateUpdatesStayReplaced: a replica of the table learns late of a write that replaces a row, and its two updates
// reach the view in the wrong order. Between them, the view purges all that a repair can have released. The replaced
// row must not return, however and whenever its successor has died.
func TestLateUpdatesStayReplaced(t *testing.T) {
	const (
		written = 1_000_000
		late    = 2_000_000 // the replica derives both updates
		horizon = late - 3600
		end     = 3_000_000
	)
	marker := func(ttl int32) row.Liveness {
		return row.Liveness{Timestamp: 2, TTL: ttl, LocalTime: written + int64(ttl)}
	}
	insert := func(l row.Liveness) *row.Row {
		c := row.Cell{Timestamp: l.Timestamp, TTL: l.TTL, LocalTime: l.LocalTime, Value: []byte("v")}
		if l.TTL != 0 {
			c.Flags = row.Expiring
		}
		return &row.Row{Liveness: l, Deletion: row.Live(), Cells: []row.Cell{c}}
	}
	old := insert(row.Liveness{Timestamp: 1, LocalTime: row.NoDeletionTime})
	for name, successor := range map[string]*row.Row{
		"deleted":        {Liveness: row.NoLiveness(), Deletion: row.Deletion{Timestamp: 2, LocalTime: written}},
		"expired before": insert(marker(60)),
		"expired after":  insert(marker(late - written + 60)),
	} {
		for _, added := range []string{"", "v"} {
			t.Run(fmt.Sprintf("%s, added %q", name, added), func(t *testing.T) {
				x := newOneRowView(t, added)
				x.apply(x.derive(nil, old, written))
				x.apply(x.derive(old, successor, written))
				x.apply(x.derive(old, successor, late))
				x.purge(end, horizon)
				x.apply(x.derive(nil, old, late))
				if x.isLive(end) {
					t.Errorf("the view has %+v", *x.stored)
				}
				x.apply(x.derive(old, successor, late))
				x.purge(end, end)
				if x.stored != nil {
					t.Errorf("a later repair has not released %+v", *x.stored)
				}
			})
		}
	}
}

// oneRowView is a view of a table with the columns k and v, whose updates all concern the same row of the view.
type oneRowView struct {
	t          *testing.T
	base, view *schema.Table
	stored     *row.Row
}

func newOneRowView(t *testing.T, added string) *oneRowView {
	column := func(id schema.ColumnID, name string, kind schema.ColumnKind) []*schema.Column {
		return []*schema.Column{{ID: id, Name: name, Kind: kind, Type: types.Native(types.Text)}}
	}
	base := schema.Table{ID: schema.TableID{1}, PartitionKey: column(0, "k", schema.PartitionKey),
		Regulars: column(1, "v", schema.Regular)}
	view := base
	view.ID = schema.TableID{2}
	view.View = &schema.View{Base: base.ID, Added: added}
	if added != "" {
		view.Clustering = column(1, "v", schema.Clustering)
		view.Regulars = nil
	}
	return &oneRowView{t: t, base: base.Finish(), view: view.Finish()}
}

func (x *oneRowView) check(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

// onlyUpdate returns the update of a mutation that has one.
func (x *oneRowView) onlyUpdate(mutation []byte) []byte {
	updates, err := row.Updates(mutation)
	x.check(err)
	return updates[0]
}

// encode returns an update of the table that writes r.
func (x *oneRowView) encode(r *row.Row) []byte {
	var b row.Builder
	b.Reset()
	b.Begin(x.base, []byte("key"))
	b.BeginRow()
	b.Liveness(r.Liveness)
	if !r.Deletion.IsLive() {
		b.DeleteRow(r.Deletion)
	}
	for _, c := range r.Cells {
		b.Cell(x.base.Regulars[0], c)
	}
	b.EndRow()
	return x.onlyUpdate(b.Finish(nil))
}

// derive returns what a replica that has the row existing, or nil, sends to the view when it gets the row written.
func (x *oneRowView) derive(existing, written *row.Row, now int64) *row.Row {
	var by token.Murmur3Partitioner
	var read onePartition
	if existing != nil {
		var u row.Update
		x.check(u.Reset(x.encode(existing), x.base, by))
		read.p = &u
	}
	var f Feed
	x.check(f.Reset(x.encode(written), x.base, []*schema.Table{x.view}, by, now))
	mutation, err := f.Append(nil, &read)
	x.check(err)
	var derived row.Update
	x.check(derived.Reset(x.onlyUpdate(mutation), x.view, by))
	u, err := derived.Next()
	x.check(err)
	return u.Row
}

func (x *oneRowView) apply(r *row.Row) {
	versions := []*row.Row{r}
	if x.stored != nil {
		versions = append(versions, x.stored)
	}
	x.stored = new(row.RowMerger).Merge(versions, row.Live())
}

func (x *oneRowView) purge(now, before int64) {
	purger := row.Purger{Table: x.view, Now: now, GCBefore: token.Times{Plus: before}}
	x.stored = purger.Row(row.Key{}, x.stored)
}

func (x *oneRowView) isLive(now int64) bool {
	r := x.stored
	return r != nil && (r.Liveness.IsLive(now) || (len(r.Cells) > 0 && r.Cells[0].IsLive(now)))
}

// onePartition is the result of a read, which is empty if p is nil.
type onePartition struct{ p row.Partition }

func (o *onePartition) Next() (row.Partition, error) {
	p := o.p
	o.p = nil
	return p, nil
}

func (o *onePartition) Close() error { return nil }
