package job

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// Tables is the loop of every job that works on tables.
//
// A job resolves its tables once, and may then run for hours. A DROP or a TRUNCATE retires a table's ID, which fails
// the work on it in any number of ways. The job's data is gone, so such a table counts as done.
type Tables struct {
	Metadata meta.Committer
	// AtOnce is how many tables Each works on concurrently. Zero means one.
	AtOnce int
	// KeepGoing makes Each start the remaining tables after a failure.
	KeepGoing bool
}

// Each calls work for each table that is not retired. It returns the failures, except for tables that have been retired
// in the meantime.
func (ta Tables) Each(ctx context.Context, tables []*schema.Table, work func(*schema.Table) error) error {
	var g errgroup.Group
	g.SetLimit(max(1, ta.AtOnce))
	var stopped atomic.Bool
	errs := make([]error, len(tables))
	for i, t := range tables {
		g.Go(func() error {
			if stopped.Load() {
				return nil
			}
			errs[i] = ta.One(ctx, t.ID, func() error { return work(t) })
			if errs[i] != nil && (!ta.KeepGoing || ctx.Err() != nil) {
				stopped.Store(true)
			}
			return nil
		})
	}
	_ = g.Wait() // the failures are in errs
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if errs = slices.CompactFunc(errs, errors.Is); len(errs) == 1 { // a cancellation fails all running tables alike
		return errs[0]
	}
	return errors.Join(errs...)
}

// One is Each for a single table.
func (ta Tables) One(ctx context.Context, id schema.TableID, work func() error) error {
	if ta.Metadata.State().Retired(id) {
		return nil
	}
	err := work()
	if err != nil && ta.AreRetired(ctx, id) {
		return nil
	}
	return err
}

// catchUpTimeout bounds how long a failure waits for the metadata, which needs a majority of the voters.
const catchUpTimeout = 2 * time.Second

// AreRetired reports whether all of some tables are retired, after work on them has failed. It catches up with the
// metadata, because the store and other nodes can act on a TRUNCATE before this node has published it.
func (ta Tables) AreRetired(ctx context.Context, ids ...schema.TableID) bool {
	areRetired := func() bool {
		s := ta.Metadata.State()
		return !slices.ContainsFunc(ids, func(id schema.TableID) bool { return !s.Retired(id) })
	}
	if !areRetired() && ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		_, _ = meta.CatchUp(ctx, ta.Metadata) // if it fails, the caller reports the failure of the work
	}
	return areRetired()
}
