package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store"
	"helenus/store/row"
)

// This file keeps materialized views consistent while their base rows move; see docs/design/views.md.

// relayIfMoving adds a batch that relays an update of a base table, if a movement may take its partition from this
// node. Otherwise a write that failed on all other replicas would remain in the views only.
func (v *viewedWrite) relayIfMoving(base *schema.Table, key, update []byte) {
	// A hint for such a node was readdressed to all replicas, and a replayed batch goes to all of them.
	// Repairs and streams come from a replica.
	if v.w.isBackground() {
		return
	}
	to := v.state.Placement(base.Keyspace).ReplicasWithout(v.r.opts.Self, v.state.Partitioner.Token(key))
	if to != nil {
		v.update.Batches = append(v.update.Batches, ViewBatch{
			ID:       v.r.views.NewID(),
			Mutation: row.AppendMutation(nil, update),
			RelayTo:  to,
			Epoch:    v.w.Epoch,
		})
	}
}

// ingestion is a set of streamed SSTables that is about to be added to a table with views.
type ingestion struct {
	table schema.TableID
	files *store.Received
}

// conflictWritesMax is how many mutations Ingest has in flight.
const conflictWritesMax = 16

// conflictWaitMax is the deadline of each. It is long, because a timeout makes the source send its SSTables again.
const conflictWaitMax = time.Minute

// Ingest adds streamed SSTables to table t, as Store.Ingest does, and updates its materialized views.
//
// A stale view row is removed by a replica that applies two versions of its base row as ordinary writes. Ingesting
// would merge them without that, and the source may be giving up the only other copy of its version. So the partitions
// in which the SSTables differ from this node's data are written first. Writes that arrive after that comparison has
// begun compare themselves with the SSTables.
func (r *Replica) Ingest(ctx context.Context, t *schema.Table, in *store.Incoming) error {
	// Look for views inside the fence, as a write does. The build of a view that is created meanwhile then waits for
	// the SSTables, instead of scanning the table without them.
	counter := r.fence.enter()
	if len(r.opts.States.State().Schema.ViewsOf(t)) == 0 {
		defer r.fence.leave(counter)
		return r.opts.Store.Ingest(ctx, in)
	}
	r.fence.leave(counter) // the drain below would wait for it
	// Each source's rows must be compared with those of the sources before it.
	if err := r.ingestionMutex.LockContext(ctx); err != nil {
		return err
	}
	defer r.ingestionMutex.Unlock()
	files, err := in.Open()
	if err != nil {
		return err
	}
	r.ingestion.Store(&ingestion{t.ID, files})
	defer r.ingestion.Store(nil)
	if err := r.fence.drain(ctx); err != nil {
		return err
	}
	if err := r.writeConflicts(ctx, files); err != nil {
		return fmt.Errorf("update materialized views: %w", err)
	}
	return r.opts.Store.Ingest(ctx, in)
}

func (r *Replica) writeConflicts(ctx context.Context, files *store.Received) error {
	epoch := r.opts.States.State().Epoch
	writes, writing := errgroup.WithContext(ctx)
	writes.SetLimit(conflictWritesMax)
	err := files.EachConflict(writing, r.ViewPieceBytes(), func(mutation []byte) error {
		writes.Go(func() error {
			done := make(WriteResult, 1)
			r.Write(&LocalWrite{Epoch: epoch, Mutation: mutation, Owner: done, streamed: true,
				Deadline: time.Now().Add(conflictWaitMax)})
			return <-done
		})
		return writing.Err()
	})
	return errors.Join(writes.Wait(), err)
}

// readStreamed derives the view updates that the source of an ingestion would derive if it got this write, and then
// continues with this node's own rows. In that order, SSTables that are ingested meanwhile cannot be missed.
func (v *viewedWrite) readStreamed() {
	in := v.r.ingestion.Load()
	if in == nil || v.w.streamed || !slices.ContainsFunc(v.parts, in.affects) {
		v.readNext()
		return
	}
	go func() { // the read waits for the disk
		defer v.r.opts.Panics.Contain("replica")
		if err := v.deriveFrom(in); err != nil {
			v.finish(err)
			return
		}
		v.readNext()
	}()
}

func (in *ingestion) affects(p viewedUpdate) bool {
	command := p.feed.Command()
	return command != nil && command.Table.ID == in.table
}

func (v *viewedWrite) deriveFrom(in *ingestion) (err error) {
	defer assert.Recover(&err)
	for i := 0; i < len(v.parts) && err == nil; i++ {
		if p := &v.parts[i]; in.affects(*p) {
			err = in.files.Read(v.r.ctx, p.feed.Command(), func(ps row.Partitions) (err error) {
				p.sourceChanges, err = p.feed.Pieces(ps, v.r.ViewPieceBytes())
				v.addCopies(&p.feed, in.files)
				return err
			})
		}
	}
	return err
}
