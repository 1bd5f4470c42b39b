package views

import (
	"context"
	"fmt"
	"hash/fnv"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/store/matview"
	"helenus/store/row"
)

// viewRow is an actual or an expected row of a view.
type viewRow struct {
	key    string // partition key and clustering
	values string // a hash of its live cells
	newest int64  // the timestamp of its newest cell

	view       *schema.Table // the schema at the time of the read
	at         row.Key
	clustering [][]byte // canonical values; valid only during the callback
	row        *row.Row // valid only during the callback
}

func (v *viewRow) hash() uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(v.key + "\x00" + v.values)) // never fails
	return h.Sum64()
}

func (v *viewRow) group() int {
	h := fnv.New64a()
	_, _ = h.Write([]byte(v.key)) // never fails
	return int(h.Sum64() % groups)
}

// insertion returns the mutation that writes the row to the view.
func (v *viewRow) insertion() ([]byte, error) {
	update, err := row.AppendUpdate(nil, v.view, &oneRow{key: v.at, row: v.row})
	return row.AppendMutation(nil, update), err
}

// deletion returns the mutation that removes the row from the view.
func (v *viewRow) deletion(now int64) ([]byte, error) {
	r := row.Row{
		Clustering: v.row.Clustering,
		Liveness:   row.NoLiveness(),
		Deletion:   row.Deletion{Timestamp: v.newest, LocalTime: now},
	}
	if v.view.NeedsMarkers() {
		r.Liveness, r.Deletion = row.Liveness{Timestamp: v.row.Liveness.Timestamp, TTL: row.DeadTTL, LocalTime: now},
			row.Live()
	}
	update, err := row.AppendUpdate(nil, v.view, &oneRow{key: v.at, row: &r})
	return row.AppendMutation(nil, update), err
}

// oneRow is a partition with one row.
type oneRow struct {
	key row.Key
	row *row.Row
}

// Key implements row.Partition.
func (r *oneRow) Key() row.Key { return r.key }

// Deletion implements row.Partition.
func (r *oneRow) Deletion() row.Deletion { return row.Live() }

// StaticRow implements row.Partition.
func (r *oneRow) StaticRow() *row.Row { return nil }

// Next implements row.Partition.
func (r *oneRow) Next() (*row.Unfiltered, error) {
	if r.row == nil {
		return nil, nil
	}
	u := &row.Unfiltered{Row: r.row}
	r.row = nil
	return u, nil
}

// Close implements row.Partition.
func (r *oneRow) Close() error { return nil }

// expectedRows reads the base table, or only one of its rows, and calls f for each row that the view should have.
func (b *Builder) expectedRows(
	ctx context.Context, level helenus.Consistency, v *schema.Table, only *primaryKey, f func(*viewRow) error,
) error {
	var feed matview.Feed
	return b.scan(ctx, level, v.View.Base, only, func(update []byte, p *page) error {
		view, err := b.derive(&feed, v.ID, update, p)
		if err != nil {
			return err
		}

		mutation, err := feed.Append(nil, nil)
		if err != nil {
			return err
		}
		if feed.LeftOut {
			return b.unfitRowError(view, update)
		}
		if mutation == nil {
			return nil
		}

		m := row.ReadMutation(mutation)
		for u, ok := m.Next(); ok; u, ok = m.Next() {
			if err := b.eachLiveRow(view, u, p.command.Now, f); err != nil {
				return err
			}
		}
		return m.Err()
	})
}

// actualRows reads the view, or only one of its rows, and calls f for each row that the view really has.
func (b *Builder) actualRows(
	ctx context.Context, level helenus.Consistency, v *schema.Table, only *primaryKey, f func(*viewRow) error,
) error {
	return b.scan(ctx, level, v.ID, only, func(update []byte, p *page) error {
		return b.eachLiveRow(p.command.Table, update, p.command.Now, f)
	})
}

// eachLiveRow calls f for each live row in an update of a view.
func (b *Builder) eachLiveRow(v *schema.Table, update []byte, now int64, f func(*viewRow) error) error {
	var u row.Update
	if err := u.Reset(update, v, b.opts.Metadata.State().Partitioner); err != nil {
		return err
	}

	for {
		un, err := u.Next()
		if err != nil || un == nil {
			return err
		}
		r := un.Row
		if r == nil || (v.NeedsMarkers() && !r.Liveness.IsLive(now)) {
			continue
		}

		values, err := row.ReadValues(v.ClusteringTypes(), len(v.Clustering), r.Clustering.Values).All(nil)
		if err != nil {
			return err
		}
		// The base table may encode the same value differently. The row would then be mistaken for another one, and
		// removed as stale.
		for i := range values {
			values[i] = v.Clustering[i].Type.Canonical(values[i])
		}

		s := viewRow{key: fmt.Sprintf("%#x %#x", u.Key().Bytes, values), newest: r.Liveness.Timestamp, view: v, row: r,
			at: row.Key{Prefix: u.Key().Prefix, Bytes: append([]byte(nil), u.Key().Bytes...)}, clustering: values}
		h := fnv.New128a()
		for i := range r.Cells {
			c := &r.Cells[i]
			s.newest = max(s.newest, c.Timestamp)
			if c.IsLive(now) {
				fmt.Fprintf(h, "%d %x %d;", c.Column, c.Path, len(c.Value))
				_, _ = h.Write(c.Value) // never fails
			}
		}
		s.values = string(h.Sum(nil))

		if err := f(&s); err != nil {
			return err
		}
	}
}
