package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// This file keeps materialized views consistent while their base rows move; see store/matview/doc.go.

// viewsToUpdate returns the views to which this node sends the changes of a partition.
//
// If a movement may take the partition from this node, that excludes the views created during the movement. The node's
// version of a row may have been merged away or left behind before they existed, so nobody would remove a view row that
// was derived from it. Their builds begin after the movement, and include this write.
func (r *Replica) viewsToUpdate(s *meta.State, base *schema.Table, key []byte) []*schema.Table {
	views := s.Schema.ViewsOf(base)
	isNew := func(view *schema.Table) bool { return s.CreatedInMovement(view.ID) }
	if !slices.ContainsFunc(views, isNew) ||
		s.Placement(base.Keyspace).ReplicasWithout(r.opts.Self, s.Partitioner.Token(key)) == nil {
		return views
	}
	return slices.DeleteFunc(slices.Clone(views), isNew)
}

// relayIfMoving adds a batch that relays an update of a base table, if a movement may take its partition from this
// node. Otherwise a write that failed on all other replicas would remain in the views only.
func (v *viewedWrite) relayIfMoving(base *schema.Table, key, update []byte) {
	// A hint for such a node was readdressed to all replicas, and a replayed batch goes to all of them.
	// Repairs and streams come from a replica.
	if v.write.isBackground() || v.isOldCommit(base, key, update) {
		return
	}
	to := v.state.Placement(base.Keyspace).ReplicasWithout(v.replica.opts.Self, v.state.Partitioner.Token(key))
	if to != nil {
		v.update.Batches = append(v.update.Batches, ViewBatch{
			ID:       v.replica.views.NewID(),
			Mutation: row.AppendMutation(nil, update),
			RelayTo:  to,
			Epoch:    v.write.Epoch,
		})
	}
}

// isOldCommit reports whether an update comes from a Paxos round with old data. Like a hint, a relay could deliver it
// after its tombstones have been purged.
func (v *viewedWrite) isOldCommit(base *schema.Table, key, update []byte) bool {
	if !v.write.Stamp.PaxosCommit {
		return false
	}
	obsolete := ObsoleteCells(v.state, base.ID, key)
	return !obsolete.IsRecent(OldestIn(v.state, base.ID, update), v.replica.opts.Now().Unix())
}

// ingestion is a set of streamed SSTables that is about to be added to a table with views.
type ingestion struct {
	table schema.TableID
	files *store.Received
}

// conflictWritesMax is how many mutations Ingest has in flight.
const conflictWritesMax = 16

// copyWaitMax is the deadline of a write that is part of a copy. It is long, because a timeout makes the source send
// its data again.
const copyWaitMax = time.Minute

// Ingest adds streamed SSTables to table t, as Store.Ingest does, and updates its materialized views.
//
// A stale view row is removed by a replica that applies two versions of its base row as ordinary writes. Ingesting
// would merge them without that, and the source may be giving up the only other copy of its version. So the partitions
// in which the SSTables differ from this node's data are written first. Writes that arrive after that comparison has
// begun compare themselves with the SSTables.
//
// p is the priority of the stream. Those partitions need it too, or a replacement that may use its headroom for the
// SSTables would wait for ever to write them.
func (r *Replica) Ingest(ctx context.Context, t *schema.Table, in *store.Incoming, p store.WritePriority) error {
	if added, err := r.ingestIfCompared(ctx, t, in, nil); added || err != nil {
		return err
	}
	// Each source's rows must be compared with the rows of the earlier sources.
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
	for { // A view that is created during the comparison has missed a part of it.
		views := r.opts.States.State().Schema.ViewsOf(t)
		if err := r.barrier.drain(ctx); err != nil {
			return err
		}
		if err := r.writeConflicts(ctx, files, p); err != nil {
			return fmt.Errorf("update materialized views: %w", err)
		}
		if added, err := r.ingestIfCompared(ctx, t, in, views); added || err != nil {
			return err
		}
	}
}

// ingestIfCompared adds SSTables to t, unless t has other views than those for which they were compared.
func (r *Replica) ingestIfCompared(
	ctx context.Context, t *schema.Table, in *store.Incoming, compared []*schema.Table,
) (added bool, _ error) {
	// Look for views inside the barrier, as a write does. The build of a view that is created meanwhile then waits for
	// the SSTables, instead of scanning the table without them.
	counter := r.barrier.enter()
	defer r.barrier.leave(counter)
	a := r.additions.begin(t, r.opts.States)
	defer r.additions.end(a)
	if hasOtherView(a.views, compared) {
		return false, nil
	}
	return true, r.opts.Store.Ingest(ctx, in)
}

// hasOtherView reports whether one of views is not among known.
func hasOtherView(views, known []*schema.Table) bool {
	for _, view := range views {
		if !slices.ContainsFunc(known, func(k *schema.Table) bool { return k.ID == view.ID }) {
			return true
		}
	}
	return false
}

func (r *Replica) writeConflicts(ctx context.Context, files *store.Received, p store.WritePriority) error {
	epoch := r.opts.States.State().Epoch
	writes, writing := errgroup.WithContext(ctx)
	writes.SetLimit(conflictWritesMax)
	err := files.EachConflict(writing, r.ViewLimits().PieceBytes, func(mutation []byte) error {
		writes.Go(func() error {
			done := make(WriteResult, 1)
			r.Write(&LocalWrite{Epoch: epoch, Mutation: mutation, Owner: done, Priority: p, streamed: true,
				Deadline: time.Now().Add(copyWaitMax)})
			return <-done
		})
		return writing.Err()
	})
	return errors.Join(writes.Wait(), err)
}

// readStreamed derives the view updates that the source of an ingestion would derive if it got this write, and then
// continues with this node's own rows. In that order, SSTables that are ingested meanwhile cannot be missed.
func (v *viewedWrite) readStreamed() {
	in := v.replica.ingestion.Load()
	if in == nil || v.write.streamed || !slices.ContainsFunc(v.parts, in.affects) {
		v.readNext()
		return
	}
	go func() { // the read waits for the disk
		defer v.replica.opts.Panics.Contain("replica")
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
			err = in.files.Read(v.replica.ctx, p.feed.Command(), func(ps row.Partitions) (err error) {
				p.sourceChanges, err = p.feed.Pieces(ps, v.replica.ViewLimits())
				v.addCopies(p.feed, in.files)
				return err
			})
		}
	}
	return err
}

// addition is a call that adds SSTables to a table. It replaces rows without updating the views that are created
// meanwhile.
type addition struct {
	table *schema.Table
	views []*schema.Table // when it began
	done  chan struct{}
}

// additions lists the additions that are in progress.
type additions struct {
	mu      checked.Mutex
	running []*addition
}

// begin lists an addition to t until it is passed to end.
func (adds *additions) begin(t *schema.Table, states meta.Source) *addition {
	adds.mu.Lock()
	defer adds.mu.Unlock()
	// The State is read under the mutex, so a write that knows of a later view finds the addition.
	a := &addition{table: t, views: states.State().Schema.ViewsOf(t), done: make(chan struct{})}
	adds.running = append(adds.running, a)
	return a
}

func (adds *additions) end(a *addition) {
	adds.mu.Lock()
	defer adds.mu.Unlock()
	adds.running = slices.DeleteFunc(adds.running, func(other *addition) bool { return other == a })
	close(a.done)
}

// before returns an addition that began before one of the views of some updates was created, or nil.
func (adds *additions) before(parts []viewedUpdate) *addition {
	adds.mu.Lock()
	defer adds.mu.Unlock()
	for _, a := range adds.running {
		for i := range parts {
			if p := &parts[i]; p.views[0].View.Base == a.table.ID && hasOtherView(p.views, a.views) {
				return a
			}
		}
	}
	return nil
}

// start begins the write once the additions and writes that may not know its views have ended. A view row that it
// derived earlier could stay for good, because they would replace its base row without a dead marker. The write waits
// before it takes any locks, which it shares with other tables.
func (v *viewedWrite) start() {
	if v.replica.additions.before(v.parts) == nil && meta.Epoch(v.replica.storedEpoch.Load()) >= v.state.Epoch {
		v.enterQueues(true)
		return
	}
	go func() {
		defer v.replica.opts.Panics.Contain("replica")
		if err := v.awaitEarlierChanges(); err != nil {
			v.queues = nil // it holds no locks
			v.finish(err)
			return
		}
		v.enterQueues(true)
	}()
}

// awaitEarlierChanges waits for what start requires, until the write's deadline.
func (v *viewedWrite) awaitEarlierChanges() error {
	r := v.replica
	ctx, cancel := context.WithDeadline(r.ctx, v.deadline)
	defer cancel()
	for a := r.additions.before(v.parts); a != nil; a = r.additions.before(v.parts) {
		select {
		case <-a.done:
		case <-ctx.Done():
			return Failed(ReasonTimeout, "timed out waiting for SSTables that are being added to a table with a "+
				"new materialized view")
		}
	}
	epoch := r.opts.States.State().Epoch
	if err := r.storing.drain(ctx); err != nil {
		return Failed(ReasonTimeout, "timed out waiting for earlier writes before updating materialized views")
	}
	r.storedEpoch.Store(uint64(epoch)) // overwriting a later epoch only costs another drain
	return nil
}
