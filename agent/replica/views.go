package replica

import (
	"slices"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
	"helenus/store/matview"
	"helenus/store/row"
)

// This file keeps materialized views in step with their base tables. Writes to one partition of a base table are
// serialized. Each write first reads the rows that it changes, and computes the view updates from the old and new
// values. The view updates are written to system.batches in the same mutation as the base update. The coordinator then
// sends them to the views' replicas. If this node dies before that, batchlog replay sends them.
//
// Writes that wait for the same partition are applied as a group, with one read, one mutation and one batch. If this
// node is the only replica of all view updates, they go into that mutation themselves, and need no batch.
//
// View updates that are too large for that mutation are staged first: they are written as batches without a version
// column, which replay ignores. The base write then adds the versions, so the base update and the batches still take
// effect together.

// ViewUpdate holds the changes that the views of a table need after an update.
type ViewUpdate struct {
	Batches []ViewBatch
	// Priority is store.Deletes if the update of the table only deletes. Deleting a cell can rewrite a row of a view.
	Priority store.WritePriority
	// Done is called once, when the views have the changes or the write should no longer wait for them.
	Done func()
}

// ViewBatch is a part of a ViewUpdate that fits into one mutation. It stays in system.batches,
// by its ID, until all views have it. If Mutation is nil, it must be read from there.
type ViewBatch struct {
	ID       [16]byte
	Mutation []byte
	// RelayTo is set if Mutation is the update of the base table, which was planned in Epoch. One of these nodes must
	// store it; see rule 15 in docs/design/movement.md.
	RelayTo []*ring.Node
	Epoch   meta.Epoch
}

// Views sends changes to materialized views.
type Views interface {
	// NewID returns a unique timeuuid for a batch.
	NewID() [16]byte
	UpdateViews(u *ViewUpdate)
}

// viewedWrite is a write to tables that have views.
type viewedWrite struct {
	replica *Replica
	write   *LocalWrite
	state   *meta.State
	id      [16]byte // ID of the first batch
	key     []byte   // the partition key, if the write can be part of a group
	parts   []viewedUpdate
	queues  []int // indexes in partitionLocks.queues, sorted
	at      int   // the index of the next lock in queues while locking, and then of the next update in parts
	update  ViewUpdate
	copies  []rowCopy
	staged  [][16]byte // its entries in Replica.staging
	stored  store.PendingWrite

	deadline time.Time // see LocalWrite.Deadline

	members      []*viewedWrite // the group that this write leads, which begins with itself
	firstMember  [1]*viewedWrite
	localChanges [][]byte // mutations of the views that are stored with the write, instead of in a batch
}

// isBackground reports whether the write is a hint or a replayed batch, or comes from a repair or a stream.
func (w *LocalWrite) isBackground() bool {
	return w.Began.Millis != 0 || w.Repair != (meta.RepairID{}) || w.streamed || w.fetched
}

// viewedUpdate is one update of a table with views.
type viewedUpdate struct {
	views   []*schema.Table // not empty
	feed    *matview.Feed
	changes [][]byte // mutations of the views
	// sourceChanges are more of them, derived from streamed SSTables instead of this node's rows.
	sourceChanges [][]byte
}

// newViewedWrite prepares a write whose tables have views. It returns nil if none of the tables has a view.
func (r *Replica) newViewedWrite(w *LocalWrite, deadline time.Time) (*viewedWrite, error) {
	if r.views == nil || w.noViews {
		return nil, nil
	}
	s := r.opts.States.State()
	if !s.Schema.HasViews() {
		return nil, nil
	}

	var v *viewedWrite
	m := row.ReadMutation(w.Mutation)
	hasOneUpdate := m.Len() == 1
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		table, key, err := row.PeekUpdate(update)
		if err != nil {
			return nil, err
		}
		base := s.Schema.Table(table)
		if base == nil {
			continue
		}
		views := r.viewsToUpdate(s, base, key)
		if len(views) == 0 {
			continue
		}

		if v == nil {
			v = &viewedWrite{replica: r, write: w, state: s, id: r.views.NewID()}
			v.members = append(v.firstMember[:0], v)
		}
		now := types.TimeUUIDMicros(v.id) / 1e6
		feed, _ := r.feedPool.Get().(*matview.Feed)
		if feed == nil {
			feed = new(matview.Feed)
		}
		v.parts = append(v.parts, viewedUpdate{views: views, feed: feed})
		if err := feed.Reset(update, base, views, s.Partitioner, now); err != nil {
			return nil, err
		}
		v.relayIfMoving(base, key, update)
		// An update of another table could fail the whole group. Relays are sent one at a time, so a group's would
		// hold back its view updates.
		if hasOneUpdate && feed.CanJoin() && len(v.update.Batches) == 0 {
			v.key = key
		}
		v.queues = append(v.queues, r.partitionLocks.index(row.Key{Prefix: s.Partitioner.Prefix(key), Bytes: key}))
	}

	if v != nil {
		slices.Sort(v.queues)
		v.queues = slices.Compact(v.queues)
		v.deadline = deadline
		if onlyDeletes(s, w.Mutation) {
			v.update.Priority = store.Deletes
		}
	}
	return v, m.Err()
}

// enterQueues acquires the locks of all partitions, in ascending order to avoid deadlock. locked is false if the wait
// for the last one has timed out.
func (v *viewedWrite) enterQueues(locked bool) {
	if !locked {
		v.queues = v.queues[:v.at-1] // the locks that it holds
		v.finish(Failed(ReasonTimeout, "timed out waiting for other writes to a partition with materialized views"))
		return
	}
	if v.at == len(v.queues) {
		v.at = 0
		v.formGroup()
		v.readStreamed()
		return
	}
	v.at++
	v.replica.partitionLocks.queues[v.queues[v.at-1]].enter(v.deadline, v.replica.opts.Panics, v.enterQueues, v)
}

// readNext reads the rows that the next update changes.
func (v *viewedWrite) readNext() {
	for ; v.at < len(v.parts); v.at++ {
		p := &v.parts[v.at]
		if command := p.feed.Command(); command != nil {
			v.replica.readAdmitted(v.replica.barrier.enter(), command, v)
			return
		}
		if err := v.Partitions(nil); err != nil {
			v.finish(err)
			return
		}
	}
	v.applyAll()
}

// Partitions implements ReadOwner.
func (v *viewedWrite) Partitions(ps row.Partitions) (err error) {
	defer assert.Recover(&err)
	p := &v.parts[v.at]
	p.changes, err = p.feed.Pieces(ps, v.replica.ViewLimits())
	if err == nil {
		v.addCopies(p.feed, nil)
	}
	return err
}

// ReadDone implements ReadOwner.
func (v *viewedWrite) ReadDone(err error) {
	// A dropped table has no views to update. The store will skip its update, and apply the updates of the other
	// tables.
	skipped := err != nil && v.write.SkipDropped &&
		!v.replica.opts.Store.HasTable(v.parts[v.at].feed.Command().Table.ID)
	if err != nil && !skipped {
		v.finish(err)
		return
	}
	v.at++
	v.readNext()
}

// ViewLimits returns the sizes at which view updates are split into another mutation.
func (r *Replica) ViewLimits() matview.Limits {
	s := r.opts.Store
	return matview.Limits{PieceBytes: min(1<<20, s.MutationBytesMax()/16), WholeRowBytes: s.WholeRowBytes()}
}

// applyAll applies the write together with the changes of the views.
func (v *viewedWrite) applyAll() {
	var changes [][]byte
	for i := range v.parts {
		changes = append(changes, v.parts[i].changes...)
		changes = append(changes, v.parts[i].sourceChanges...)
	}
	v.releaseFeeds()

	if v.canStoreLocally(changes) {
		v.localChanges = changes
		v.commit(false)
		return
	}
	v.applyWithBatches(changes)
}

// releaseFeeds is called when the view updates have been derived. It releases the rows, which may be many.
func (v *viewedWrite) releaseFeeds() {
	for _, o := range v.members {
		for i := range o.parts {
			if feed := o.parts[i].feed; feed.IsSmall() {
				v.replica.feedPool.Put(feed)
			}
		}
		o.parts = nil
	}
}

// canStoreLocally reports whether the changes of the views fit into the write's mutation, and have no other replica
// than this node. The write entered the barrier before it read v.state, so a movement that adds a replica waits for it
// as for any write to the views.
func (v *viewedWrite) canStoreLocally(changes [][]byte) bool {
	size := v.groupBytes()
	for _, mutation := range changes {
		size += len(mutation)
	}
	if len(v.copies) > 0 || len(v.update.Batches) > 0 || size > v.replica.opts.Store.MutationBytesMax() {
		return false
	}

	isLocal := true
	for _, mutation := range changes {
		eachPartition(mutation, func(id schema.TableID, key []byte) {
			isLocal = isLocal && v.replica.isOnlyReplica(v.state, id, key)
		})
	}
	return isLocal
}

// applyWithBatches applies the write together with batches that hold the changes of the views.
func (v *viewedWrite) applyWithBatches(changes [][]byte) {
	if err := v.makeBatches(changes); err != nil {
		v.finish(err)
		return
	}
	size := v.groupBytes()
	for _, b := range v.update.Batches {
		size += 2*len(b.Mutation) + 128 // an upper bound: each update gets a cell of its own
	}
	if len(v.copies) == 0 && (len(v.update.Batches) == 0 || size <= v.replica.opts.Store.MutationBytesMax()) {
		v.commit(false)
		return
	}
	go func() { // Staging waits for the disk, so it needs a goroutine of its own.
		defer v.replica.opts.Panics.Contain("replica")
		if err := v.stage(); err != nil {
			v.finish(err)
			return
		}
		v.deadline = time.Now().Add(writeWaitMax) // staging has its own limit, stagingTimeMax
		v.commit(true)
	}()
}

// makeBatches packs changes into few batches.
func (v *viewedWrite) makeBatches(changes [][]byte) error {
	mutations, err := row.PackMutations(changes, v.replica.ViewLimits().PieceBytes)
	if err != nil {
		return err
	}
	for _, mutation := range mutations {
		b := ViewBatch{ID: v.id, Mutation: mutation}
		if len(v.update.Batches) > 0 {
			b.ID = v.replica.views.NewID()
		}
		v.update.Batches = append(v.update.Batches, b)
	}
	return nil
}

// stage writes the batches without their versions, one at a time.
func (v *viewedWrite) stage() (err error) {
	defer assert.Recover(&err)
	for _, b := range v.update.Batches {
		if err := v.stageBatch(b.ID, b.Mutation); err != nil {
			return err
		}
	}
	return v.stageCopies()
}

func (v *viewedWrite) stageBatch(id [16]byte, mutation []byte) error {
	v.staged = append(v.staged, id)
	v.replica.staging.Store(id, nil)
	t := v.state.Schema.Find("system", "batches")
	done := make(stagedWrite, 1)
	staged := appendBatchRow(nil, t, id, BatchStart(v.state, id).Epoch, mutation, false)
	w := &store.PendingWrite{Mutation: staged, Owner: done, Deadline: time.Now().Add(writeWaitMax),
		Priority: v.replica.priorityOf(v.write)}
	v.replica.opts.Store.Apply(w)
	err := <-done
	v.replica.noteBatches(w)
	return err
}

// IsStaging reports whether a write that has staged a batch is still running. If it is not, the batch either has its
// version or will never get one.
func (r *Replica) IsStaging(batch [16]byte) bool {
	_, ok := r.staging.Load(batch)
	return ok
}

type stagedWrite chan error

// WriteDone implements store.WriteOwner.
func (s stagedWrite) WriteDone(w *store.PendingWrite) { s <- w.Err }

// commit applies the base writes and the batches or local changes in one mutation. If the batches have been staged, the
// mutation adds only their versions.
func (v *viewedWrite) commit(staged bool) {
	var err error
	if v.stored.Mutation, err = v.joinMutations(staged); err != nil {
		v.finish(err)
		return
	}

	// Local changes need the sync as well. Otherwise a flush could save the table's part of a record that a crash loses.
	changesViews := len(v.update.Batches) > 0 || len(v.localChanges) > 0
	needsSync := func(o *viewedWrite) bool { return !o.write.isPlain() }
	v.stored.Plain = !changesViews && !slices.ContainsFunc(v.members, needsSync)
	v.stored.Priority = v.replica.priorityOf(v.write)
	v.stored.Deadline = v.deadline
	v.stored.Owner = v
	// If the store skips an update, the write fails, and batchlog replay sends the view updates of the others. With
	// local changes it must apply nothing, so that the write can be repeated; see WriteDone.
	v.stored.SkipDropped = v.write.SkipDropped && len(v.localChanges) == 0

	// The write is counted before the check, so the writes to a view that it misses will wait for it.
	v.write.storingCounter = v.replica.storing.enter()
	if s := v.replica.opts.States.State(); v.viewsDifferIn(s) {
		v.replica.storing.leave(v.write.storingCounter)
		v.startOver(s)
		return
	}
	v.replica.opts.Store.Apply(&v.stored)
}

// joinMutations returns the mutation that commit applies. The updates of the members stay apart in it, because a
// changefeed publishes each of them.
func (v *viewedWrite) joinMutations(staged bool) ([]byte, error) {
	all := make([][]byte, 0, len(v.members)+len(v.localChanges)+len(v.update.Batches))
	for _, o := range v.members {
		all = append(all, o.write.Mutation)
	}
	all = append(all, v.localChanges...)
	for _, b := range v.update.Batches {
		if staged {
			b.Mutation = nil
		}
		t := v.state.Schema.Find("system", "batches")
		all = append(all, appendBatchRow(nil, t, b.ID, BatchStart(v.state, b.ID).Epoch, b.Mutation, true))
	}
	return row.JoinMutations(all)
}

// viewsDifferIn reports whether the write would update other views, or other definitions of them, in a later State.
func (v *viewedWrite) viewsDifferIn(s *meta.State) (differ bool) {
	if s.Epoch == v.state.Epoch {
		return false
	}
	eachPartition(v.write.Mutation, func(id schema.TableID, key []byte) {
		was := v.state.Schema.Table(id)
		now := s.Schema.Table(id)
		if was != nil && now != nil {
			differ = differ ||
				!slices.Equal(v.replica.viewsToUpdate(v.state, was, key), v.replica.viewsToUpdate(s, now, key))
		}
	})
	return differ
}

// startOver derives the view updates again. A later write may have overtaken this one, and sent a row to a new view or
// a cell to a new column. These updates would leave that row without a dead marker, or replace it without that cell.
func (v *viewedWrite) startOver(s *meta.State) {
	v.release()
	for _, o := range v.members {
		if o.write.Epoch < s.WritersEpoch {
			// This node may have given up the partition, and would no longer relay the write.
			o.write.Err = v.replica.outdated(o.write.Epoch, s.WritersEpoch)
			v.replica.endWrite(o.write)
			continue
		}
		v.replica.storeWithViews(o.write, o.deadline)
	}
}

// WriteDone implements store.WriteOwner.
func (v *viewedWrite) WriteDone(stored *store.PendingWrite) {
	v.replica.noteBatches(stored)
	v.replica.storing.leave(v.write.storingCounter)

	// A view that has been dropped, or that refuses writes, must not fail the writes to its table.
	if len(v.localChanges) > 0 && store.IsRefusedByTable(stored.Err) {
		changes := v.localChanges
		v.localChanges = nil
		go func() { // WriteDone must not start a write: see store.WriteOwner
			defer v.replica.opts.Panics.Contain("replica")
			v.applyWithBatches(changes)
		}()
		return
	}
	if stored.Err != nil || len(v.update.Batches) == 0 {
		v.finish(stored.Err)
		return
	}

	v.release()
	for _, o := range v.members {
		v.replica.barrier.leave(o.write.counter)
	}
	v.update.Done = func() {
		for _, o := range v.members {
			o.write.Owner.WriteDone(o.write)
		}
	}
	go func() { // WriteDone must not start a write: see store.WriteOwner
		defer v.replica.opts.Panics.Contain("replica")
		v.replica.views.UpdateViews(&v.update)
	}()
}

func (v *viewedWrite) finish(err error) {
	v.release()
	for _, o := range v.members {
		o.write.Err = err
		v.replica.endWrite(o.write)
	}
}

// release gives up the write's staged batches and partition locks, once it has been applied or never will be.
func (v *viewedWrite) release() {
	for _, id := range v.staged {
		v.replica.staging.Delete(id)
	}
	for _, q := range v.queues {
		v.replica.partitionLocks.queues[q].Leave(v.replica.opts.Panics)
	}
}
