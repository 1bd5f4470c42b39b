package replica

import (
	"slices"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// StoredBatches knows when the batches in this node's system.batches began, and which ranges they write to. The node
// lowers repairs by it, because a backlog can take longer to read than a repair lasts. It is safe for concurrent use.
//
// A batch is added when its write completes, and removed when its deletion does. That can leave too much, but never too
// little: a deletion may overtake its batch, and the batches of a backlog are merged. Each complete scan of the table
// therefore drops what was there when the scan began, except for the batches that it has found.
type StoredBatches struct {
	scopesMax int // limits batchSet.scopeCount

	mu        checked.Mutex // guards the fields below
	isScanned bool          // a scan has completed since the node started
	current   *batchSet
	previous  *batchSet // what a scan has yet to find; nil if the last one has completed
}

// batchSet has some batches, by their IDs for as long as they fit.
type batchSet struct {
	byID       map[[16]byte]batchSummary
	scopeCount int   // in byID
	sizeBytes  int64 // of the batches in byID
	// merged has the earliest start of the other batches. Its size depends on the tables and the ring, and not on the
	// number of batches.
	merged      map[batchScope]meta.WriteStart
	mergedCount int // the batches that were added to merged
	mergedBytes int64
}

type batchSummary struct {
	began     meta.WriteStart
	scopes    []batchScope
	sizeBytes int64 // of its mutations
}

// batchScope is one range of the ring in a table. A batch that waits for replicas that are down can stay for days, and
// must not keep the other ranges from purging.
type batchScope struct {
	table  schema.TableID
	tokens token.Range
}

// batchScopesMax limits a batchSet to a few MiB. It is far above what the batches in progress need.
const batchScopesMax = 1 << 15

func newStoredBatches(scopesMax int) *StoredBatches {
	return &StoredBatches{scopesMax: scopesMax, current: newBatchSet()}
}

func newBatchSet() *batchSet {
	return &batchSet{byID: map[[16]byte]batchSummary{}, merged: map[batchScope]meta.WriteStart{}}
}

// StoredBatches returns what is known of the batches in system.batches.
func (r *Replica) StoredBatches() *StoredBatches { return r.batches }

// LowerRepairs returns a change for each repair, after which that repair admits the replay of all stored batches. Until
// a scan has completed, the batches may be of any age.
func (b *StoredBatches) LowerRepairs(repairs []meta.Repair) []meta.LowerRepair {
	starts, isKnown := b.earliest()
	changes := make([]meta.LowerRepair, len(repairs))
	for i := range repairs {
		r := &repairs[i]
		c := r.Unlowered()
		if !isKnown {
			c = c.Admitting(r, meta.WriteStart{Millis: 1})
		}
		for scope, began := range starts {
			if lower := c.Admitting(r, began); lower != c && scope.isIn(r) {
				c = lower
			}
		}
		changes[i] = c
	}
	return changes
}

// BatchBacklog describes the stored batches.
type BatchBacklog struct {
	Count     int
	SizeBytes int64     // of their mutations
	Oldest    time.Time // when the oldest began; zero if there is none
}

// Backlog describes the stored batches. Beyond batchScopesMax, a batch that has been removed still counts until a scan
// has completed.
func (b *StoredBatches) Backlog() (out BatchBacklog) {
	starts, _ := b.earliest()
	for _, began := range starts {
		if t := time.UnixMilli(began.Millis); out.Oldest.IsZero() || t.Before(out.Oldest) {
			out.Oldest = t
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	previous := b.previous
	if previous == nil {
		previous = new(batchSet)
	}

	// A scan adds merged batches to the current set, but cannot remove them from the previous one.
	out.Count = len(previous.byID) + len(b.current.byID) + max(b.current.mergedCount, previous.mergedCount)
	out.SizeBytes = previous.sizeBytes + b.current.sizeBytes + max(b.current.mergedBytes, previous.mergedBytes)
	return out
}

func (s batchScope) isIn(r *meta.Repair) bool {
	return slices.Contains(r.Tables, s.table) && slices.ContainsFunc(r.Ranges, s.tokens.Intersects)
}

func (b *StoredBatches) earliest() (starts map[batchScope]meta.WriteStart, isKnown bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	starts = map[batchScope]meta.WriteStart{}
	for _, set := range []*batchSet{b.current, b.previous} {
		if set == nil {
			continue
		}
		for _, batch := range set.byID {
			batch.mergeInto(starts)
		}
		for scope, began := range set.merged {
			starts[scope] = starts[scope].Earliest(began)
		}
	}
	return starts, b.isScanned
}

// BeginScan is called before system.batches is read from its start. The caller passes each batch to Found, and calls
// complete if it has read the whole table. Scans may overlap.
func (b *StoredBatches) BeginScan() (complete func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.previous == nil {
		b.previous, b.current = b.current, newBatchSet()
	}
	checks := b.previous
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		// A later set may have batches that were stored after this scan had passed their keys.
		if b.previous == checks {
			b.previous = nil
			b.isScanned = true
		}
	}
}

// Found records that a scan has read a batch, which consists of some mutations.
func (b *StoredBatches) Found(s *meta.State, id [16]byte, began meta.WriteStart, mutations [][]byte) {
	batch := batchSummary{began: began}
	for _, mutation := range mutations {
		batch.addMutation(s, mutation)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.previous == nil {
		return // another scan has found it
	}
	// If the previous set lists all its batches, any other batch is in the current set, or has been removed since it was
	// read. Under load, adding the removed ones again would lower most repairs.
	_, isListed := b.previous.byID[id]
	if isListed || !b.isScanned || len(b.previous.merged) > 0 {
		b.previous.remove(id)
		b.current.add(id, batch, b.scopesMax)
	}
}

// noteBatches updates StoredBatches for a write that the store has completed. It must be called before the write leaves
// the barrier, so that a repair that has waited for the write also learns of its batches. It must not be called before
// the batches can be read, because a scan could then miss and drop them.
func (r *Replica) noteBatches(w *store.PendingWrite) {
	isApplied := w.Err == nil || (w.SkipDropped && store.IsDropped(w.Err))
	if isApplied && !w.Plain { // no batch is stored by a plain write
		r.batches.noteWrite(r.opts.States.State(), w.Mutation)
	}
}

func (b *StoredBatches) noteWrite(s *meta.State, mutation []byte) {
	eachBatchUpdate(s, mutation, func(u *row.Update) {
		var id [16]byte
		copy(id[:], u.Key().Bytes)
		if !u.Deletion().IsLive() {
			b.remove(id)
			return
		}
		var batch batchSummary
		eachBatchElement(u, func(batched []byte, began meta.Epoch) {
			batch.began = meta.WriteStart{Millis: types.TimeUUIDMicros(id) / 1000, Epoch: began}
			batch.addMutation(s, batched)
		})
		if len(batch.scopes) > 0 { // the write that completes a staged batch adds only its version
			b.add(id, batch)
		}
	})
}

func (b *StoredBatches) add(id [16]byte, batch batchSummary) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.current.add(id, batch, b.scopesMax)
}

func (b *StoredBatches) remove(id [16]byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.current.remove(id)
	if b.previous != nil {
		b.previous.remove(id)
	}
}

func (s *batchSet) add(id [16]byte, batch batchSummary, scopesMax int) {
	s.remove(id)
	if s.scopeCount+len(batch.scopes) > scopesMax {
		batch.mergeInto(s.merged)
		s.mergedCount++
		s.mergedBytes += batch.sizeBytes
		return
	}
	s.byID[id] = batch
	s.scopeCount += len(batch.scopes)
	s.sizeBytes += batch.sizeBytes
}

func (s *batchSet) remove(id [16]byte) {
	batch := s.byID[id]
	s.scopeCount -= len(batch.scopes)
	s.sizeBytes -= batch.sizeBytes
	delete(s.byID, id)
}

func (b *batchSummary) addMutation(s *meta.State, mutation []byte) {
	b.sizeBytes += int64(len(mutation))
	eachPartition(mutation, func(table schema.TableID, key []byte) {
		b.scopes = append(b.scopes, batchScope{table, s.Topology.RangeOf(s.Partitioner.Token(key))})
	})
}

func (b *batchSummary) mergeInto(starts map[batchScope]meta.WriteStart) {
	for _, scope := range b.scopes {
		starts[scope] = starts[scope].Earliest(b.began)
	}
}

// eachBatchUpdate visits the updates of system.batches in a mutation. It skips malformed updates, which the store
// reports.
func eachBatchUpdate(s *meta.State, mutation []byte, visit func(*row.Update)) {
	t := s.Schema.Find("system", "batches")
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok && t != nil; update, ok = m.Next() {
		if id, _, err := row.PeekUpdate(update); err != nil || id != t.ID {
			continue
		}
		if u := new(row.Update); u.Reset(update, t, s.Partitioner) == nil {
			visit(u)
		}
	}
}

// eachBatchElement visits the mutations that an update of system.batches stores; see SplitBatchElement.
func eachBatchElement(u *row.Update, visit func(mutation []byte, began meta.Epoch)) {
	column := u.Table().Column("mutations").Position
	for un, err := u.Next(); un != nil && err == nil; un, err = u.Next() {
		if un.Row == nil {
			continue
		}
		for _, cell := range un.Row.Cells {
			if int(cell.Column) == column {
				visit(SplitBatchElement(cell.Value))
			}
		}
	}
}

// eachBatchedPartition visits the partitions of the batches that a mutation adds to system.batches.
func eachBatchedPartition(s *meta.State, mutation []byte, visit func(id schema.TableID, key []byte)) {
	eachBatchUpdate(s, mutation, func(u *row.Update) {
		eachBatchElement(u, func(batched []byte, _ meta.Epoch) { eachPartition(batched, visit) })
	})
}
