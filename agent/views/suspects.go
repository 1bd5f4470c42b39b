package views

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/pause"
	"helenus/store/row"
)

// This file examines the single rows that a scan has found suspect. It looks each one up in the table and in the view,
// so its memory does not grow with the table, however many rows differ or are being written.

const (
	// batchRows is how many suspects are examined together, and share the pauses between their lookups.
	batchRows = 4096
	// lookupsAtOnce is how many suspects are looked up concurrently.
	lookupsAtOnce = 16
	// confirmations is the number of lookups in which a row must show the same difference. This filters out concurrent
	// writes: a row that differs only because of one is either equal in the next lookup, or has other timestamps.
	confirmations = 3
	// tokensMax is how many partitions with wrong rows an error names.
	tokensMax = 100
)

// suspect is a row of a view that may differ from its table.
type suspect struct {
	key string // as in viewRow
	at  primaryKey
	// isExpected is true for a row from the scan of the table, and false for one from the scan of the view.
	isExpected bool

	lookups int        // how many have shown the difference
	seen    difference // by the last of them
}

// difference summarizes how an actual row differs from the expected one.
type difference struct {
	hashes uint64 // expected minus actual; 0 if the values are equal
	// The timestamps of the newest cells.
	expectedNewest, actualNewest int64
}

func newSuspect(r *viewRow, isExpected bool) suspect {
	s := suspect{key: r.key, at: primaryKey{partition: r.at}, isExpected: isExpected}
	for _, value := range r.clustering {
		s.at.clustering = append(s.at.clustering, bytes.Clone(value))
	}
	return s
}

// add queues a suspect, and examines the queues that are full.
func (x *verification) add(ctx context.Context, s suspect) error {
	x.unread = append(x.unread, s)
	if len(x.unread) < batchRows {
		return nil
	}
	if err := x.sift(ctx); err != nil || len(x.differing) < batchRows {
		return err
	}
	return x.settle(ctx)
}

// sift looks up the unread suspects once. Most are equal, because they only share a group with a row that was written.
func (x *verification) sift(ctx context.Context) error {
	differing, err := x.lookUpAll(ctx, helenus.Quorum, x.unread, false)
	x.differing = append(x.differing, differing...)
	x.unread = nil
	return err
}

// settle confirms the differences that sift has found, fixes them if that is wanted, and counts those that remain.
func (x *verification) settle(ctx context.Context) error {
	wrong, err := x.confirm(ctx, helenus.Quorum, x.differing, false)
	x.differing = nil
	if err == nil && x.fix && len(wrong) > 0 {
		wrong, err = x.fixRows(ctx, wrong)
	}
	if err != nil {
		return err
	}

	x.wrong += len(wrong)
	for _, s := range wrong {
		if err := x.noteToken(s); err != nil {
			return err
		}
	}
	return nil
}

// noteToken adds the token of a suspect's partition in the table to the examples, unless there are enough. They have no
// keys, because the access level view can read the errors of jobs.
func (x *verification) noteToken(s suspect) error {
	if len(x.tokens) == tokensMax {
		return nil
	}
	inBase, err := x.baseKey(s.at)
	if err != nil {
		return err
	}

	partitioner := x.opts.Metadata.State().Partitioner
	if at := partitioner.Format(partitioner.Token(inBase.partition.Bytes)); !slices.Contains(x.tokens, at) {
		x.tokens = append(x.tokens, at)
	}
	return nil
}

// fixRows fixes rows that differ at QUORUM, and returns those that still differ.
func (x *verification) fixRows(ctx context.Context, wrong []suspect) ([]suspect, error) {
	// A quorum read can miss a write at ONE that has reached the view. Removing the view's row would be permanent,
	// because a repair of the base table sends the row again with the same timestamp.
	written, err := x.confirm(ctx, helenus.All, unconfirmed(wrong), true)
	if failure, ok := errors.AsType[*helenus.Error](err); ok && failure.Code == helenus.CodeUnavailable {
		return nil, report.Errorf(report.Conflict, "at least %d of %d rows differ from the table, and cannot be "+
			"fixed without all replicas, because one may have rows that the others lack: start the nodes that are "+
			"down, or replace them (%v)", x.wrong+len(wrong), x.rows, err)
	}
	if err != nil || len(written) == 0 {
		return nil, err
	}

	left, err := x.confirm(ctx, helenus.All, unconfirmed(written), false)
	if err != nil {
		return nil, err
	}
	x.fixed += len(written) - len(left)
	x.opts.Log.Warn("found rows of a materialized view that differ from its table", "view", x.view.QualifiedName(),
		"rows", len(written), "fixed", len(written)-len(left))
	return left, nil
}

// unconfirmed returns a copy of suspects without the results of their lookups.
func unconfirmed(suspects []suspect) []suspect {
	out := slices.Clone(suspects)
	for i := range out {
		out[i].lookups = 0
	}
	return out
}

// confirm returns the suspects whose difference stays the same. If fix is set, it also writes their fixes.
func (x *verification) confirm(
	ctx context.Context, level helenus.Consistency, suspects []suspect, fix bool,
) (_ []suspect, err error) {
	for err == nil && len(suspects) > 0 && suspects[0].lookups < confirmations {
		if suspects[0].lookups > 0 && !pause.For(ctx, x.opts.Pause) {
			return nil, ctx.Err()
		}
		isLast := suspects[0].lookups == confirmations-1
		suspects, err = x.lookUpAll(ctx, level, suspects, fix && isLast)
	}
	return suspects, err
}

// lookUpAll looks up each suspect once, and returns those that differ as before. If fix is set, it writes their fixes.
func (x *verification) lookUpAll(
	ctx context.Context, level helenus.Consistency, suspects []suspect, fix bool,
) ([]suspect, error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(lookupsAtOnce)
	for i := range suspects {
		g.Go(func() error {
			s := &suspects[i]
			d, mutation, err := x.lookUp(ctx, level, s, fix)
			hasChanged := s.lookups > 0 && d != s.seen
			if err != nil || d.hashes == 0 || hasChanged {
				s.lookups = 0
				return err
			}

			s.lookups++
			s.seen = d
			if !fix {
				return nil
			}
			if x.isAutomatic && awaitsRepair(x.opts.Metadata.State(), x.view) {
				return errNewLoss
			}
			return x.retry(ctx, func() error { return x.opts.Fill(ctx, mutation) })
		})
	}
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(suspects, func(s suspect) bool { return s.lookups == 0 }), nil
}

// lookUp reads a suspect from the table and from the view. If fix is set, it also returns the mutation that fixes the
// view: the expected row, or a deletion of an extra one.
func (x *verification) lookUp(
	ctx context.Context, level helenus.Consistency, s *suspect, fix bool,
) (d difference, mutation []byte, _ error) {
	inBase, err := x.baseKey(s.at)
	if err != nil {
		return d, nil, err
	}

	isExpected := false
	err = x.expectedRows(ctx, level, x.view, inBase, func(r *viewRow) (err error) {
		if r.key != s.key { // the row has another value in the view's new key column
			return nil
		}
		isExpected = true
		d.hashes += r.hash()
		d.expectedNewest = r.newest
		if fix {
			mutation, err = r.insertion()
		}
		return err
	})
	// Both scans yield a row whose values differ. It counts only for the scan of the table.
	if err != nil || isExpected != s.isExpected {
		return difference{}, nil, err
	}

	err = x.actualRows(ctx, level, x.view, &s.at, func(r *viewRow) (err error) {
		d.hashes -= r.hash()
		d.actualNewest = r.newest
		if fix && !isExpected {
			mutation, err = r.deletion(x.opts.Now().Unix())
		}
		return err
	})
	return d, mutation, err
}

// baseKey returns the key of the table's row for a row of the view, whose primary key has all columns of the table's.
func (x *verification) baseKey(inView primaryKey) (*primaryKey, error) {
	s := x.opts.Metadata.State()
	view, base := s.Schema.Table(x.view.ID), s.Schema.Table(x.view.View.Base)
	if view == nil || base == nil {
		return nil, errDropped
	}

	partition := types.SplitKey(nil, inView.partition.Bytes, len(view.PartitionKey))
	if len(partition) != len(view.PartitionKey) {
		return nil, report.Errorf(report.Invalid, "materialized view %s has a malformed partition key at token %s",
			view.QualifiedName(), s.Partitioner.Format(s.Partitioner.Token(inView.partition.Bytes)))
	}
	valuesOf := func(columns []*schema.Column) (values [][]byte) {
		for _, c := range columns {
			if same := view.Column(c.Name); same.Kind == schema.PartitionKey {
				values = append(values, partition[same.Position])
			} else {
				values = append(values, inView.clustering[same.Position])
			}
		}
		return values
	}

	key := types.AppendKey(nil, valuesOf(base.PartitionKey))
	return &primaryKey{row.Key{Prefix: s.Partitioner.Prefix(key), Bytes: key}, valuesOf(base.Clustering)}, nil
}
