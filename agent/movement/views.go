package movement

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"helenus/agent/replica"
	"helenus/store"
)

// conflictWritesMax is how many mutations ingestWithViews has in flight.
const conflictWritesMax = 16

// ingestWithViews ingests streamed SSTables of a table that has materialized views.
//
// A stale view row is removed by a replica that applies two versions of its base row as ordinary writes. Ingesting
// would merge them without that, and the source may be giving up the only other copy of its version. So the partitions
// in which the SSTables differ from this node's data are written first; see docs/design/views.md.
func (m *Mover) ingestWithViews(ctx context.Context, in *store.Incoming) error {
	// Each source's rows must be compared with those of the sources before it.
	if err := m.viewIngestion.LockContext(ctx); err != nil {
		return err
	}
	defer m.viewIngestion.Unlock()
	// Take the epoch first, so that either EachConflict or the replica notices a truncation.
	epoch := m.opts.Metadata.State().Epoch
	writes, writing := errgroup.WithContext(ctx)
	writes.SetLimit(conflictWritesMax)
	err := in.EachConflict(writing, m.opts.Replica.ViewPieceBytes(), func(mutation []byte) error {
		writes.Go(func() error {
			done := make(writeResult, 1)
			m.opts.Replica.Write(&replica.LocalWrite{Epoch: epoch, Mutation: mutation, Owner: done})
			return <-done
		})
		return writing.Err()
	})
	if err = errors.Join(writes.Wait(), err); err != nil {
		return fmt.Errorf("update materialized views: %w", err)
	}
	return m.opts.Store.Ingest(ctx, in)
}

type writeResult chan error

// WriteDone implements replica.WriteOwner.
func (c writeResult) WriteDone(w *replica.LocalWrite) { c <- w.Err }
