package chain

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/bucket"
	"helenus/store/commitlog"
)

// Pruned counts deleted objects.
type Pruned struct{ Objects, Bytes int64 }

// wholeHistory is the horizon with which a history is deleted.
const wholeHistory = math.MaxInt64

// Prune deletes the objects that are not needed for a restore to horizon or a later time. It first deletes the start of
// the sequence, oldest first, and then the SSTables that no remaining manifest refers to, so an interruption leaves a
// consistent chain. pending lists the base backups that are not in a manifest yet.
func (w *Writer) Prune(ctx context.Context, horizon int64, pending []Base) (sum Pruned, err error) {
	if err := w.appending.LockContext(ctx); err != nil {
		return sum, err
	}
	// The claim comes first, so that a copy of the node does not delete objects that the original still needs.
	err = w.claimLocked(ctx)
	w.appending.Unlock()
	if err != nil && !errors.Is(err, bucket.ErrFull) { // no other copy of the node can upload to a full bucket either
		return sum, err
	}

	// Work on a fresh listing. It also reveals objects that somebody else has deleted, so that they are replaced.
	old := newChain(w.host)
	if err := old.refresh(ctx, w.bucket, math.MaxUint64); err != nil {
		return sum, err
	}

	keep := uint64(0)
	keepClaims := 1
	if r := old.runAt(horizon); r == nil && w.departed {
		// The last claim stays as long as the history, because it stops a copy of the node's disks.
		keep = old.last + 1
		if horizon == wholeHistory {
			keepClaims = 0
		}
	} else if r = cmp.Or(r, old.lastRun()); r != nil { // a member may continue its last run
		keep, err = old.firstNeeded(ctx, w.bucket, r, horizon, pending)
		if err != nil {
			return sum, err
		}
	}

	// A member numbers its next entry after the newest one, so without that entry it would use numbers again.
	assert.Invariant(w.departed || keep <= old.last, "chain: pruning would delete the newest entry of a member")
	if err := w.deleteEntriesBefore(ctx, old, keep, &sum); err != nil {
		return sum, err
	}

	named, err := w.reload(ctx)
	if err != nil {
		return sum, err
	}
	for _, b := range pending {
		for _, f := range b.Files {
			named[f.name()] = true
		}
	}

	for _, name := range slices.Sorted(maps.Keys(w.stored.sizes)) {
		if !named[name] {
			size := w.stored.sizes[name]
			delete(w.stored.sizes, name) // a request that fails may still delete the object
			if err := w.bucket.Delete(ctx, filesPrefix(old.host)+name); err != nil {
				return sum, err
			}
			sum.Objects++
			sum.Bytes += max(size, 0)
		}
	}

	return sum, w.pruneClaims(ctx, keepClaims)
}

// deleteEntriesBefore deletes the entries of a chain whose numbers are below keep, oldest first, and adds them to sum.
func (w *Writer) deleteEntriesBefore(ctx context.Context, c *chain, keep uint64, sum *Pruned) error {
	if keep <= 1 {
		return nil
	}
	return c.list(ctx, w.bucket, 0, keep-1, func(e entry) error {
		if err := w.bucket.Delete(ctx, sequencePrefix(c.host)+e.name()); err != nil {
			return err
		}
		sum.Objects++
		sum.Bytes += max(e.size, 0)
		return nil
	})
}

// PruneStopped prunes the chain of a node that does not upload: a former member, or a member that the backup's settings
// exclude. A former member's chain is deleted once it ends before horizon, except for its last claim.
//
// It deletes nothing more once resumed reports that the node uploads again. Only the node knows which SSTables its
// unfinished base backups will name.
func (c *Catalog) PruneStopped(
	ctx context.Context, host helenus.HostID, horizon int64, member bool, resumed func() bool,
) (Pruned, error) {
	w := &Writer{bucket: untilResumed{c.bucket, resumed}, host: host, departed: !member}
	sum, err := w.Prune(ctx, horizon, nil)
	if errors.Is(err, errResumed) {
		return sum, nil
	}
	return sum, err
}

var errResumed = errors.New("the node uploads again")

// untilResumed is a bucket that refuses to delete once resumed reports true. It asks before each deletion, because
// pruning a chain can take minutes.
type untilResumed struct {
	bucket.Bucket
	resumed func() bool
}

// Delete implements bucket.Bucket.
func (r untilResumed) Delete(ctx context.Context, name string) error {
	if r.resumed() {
		return errResumed
	}
	return r.Bucket.Delete(ctx, name)
}

// Relist reads the chain from the bucket again, so that HasFile and Coverage no longer report objects that were lost.
func (w *Writer) Relist(ctx context.Context) error {
	// The Writer may use the name of a truncated entry again, and would take the object for its own upload.
	err := newChain(w.host).list(ctx, w.bucket, 0, math.MaxUint64, func(e entry) error {
		if !e.truncated() {
			return nil
		}
		return w.bucket.Delete(ctx, sequencePrefix(w.host)+e.name())
	})
	if err != nil {
		return err
	}

	_, err = w.reload(ctx)
	return err
}

// reload reads the chain from the bucket again, and returns the names of the files in its manifests. It forgets the
// base backups that have lost a file, and metadata that is corrupt, so that they are uploaded again.
func (w *Writer) reload(ctx context.Context) (named map[string]bool, err error) {
	stored, err := listFiles(ctx, w.bucket, w.host)
	if err != nil {
		return nil, err
	}

	fresh := newChain(w.host)
	named = map[string]bool{}
	var firstErr error
	fresh.accept = func(b *Base) bool {
		complete := true
		for _, f := range b.Files {
			problem := stored.check(ctx, f)
			named[f.name()] = true
			complete = complete && problem == nil
			if !IsLost(problem) {
				firstErr = cmp.Or(firstErr, problem)
			}
		}
		return complete
	}

	if err := fresh.refresh(ctx, w.bucket, math.MaxUint64); err != nil {
		return nil, err
	}
	if err := fresh.forgetLostMetadata(ctx, w.bucket); err != nil {
		return nil, err
	}

	if err := w.appending.LockContext(ctx); err != nil {
		return nil, err
	}
	defer w.appending.Unlock()

	for _, u := range w.outbox { // uploads fail while the bucket is full, which is when pruning matters most
		for _, b := range u.manifest.bases() {
			fresh.accept(&b)
		}
	}
	err = fresh.refresh(ctx, w.bucket, math.MaxUint64) // only what was appended meanwhile
	if err = cmp.Or(err, firstErr); err != nil {
		return nil, err
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.chain = fresh
	w.stored = stored
	fresh.accept = nil
	return named, nil
}

// forgetLostMetadata forgets all of the chain's metadata if the newest is missing or corrupt.
func (c *chain) forgetLostMetadata(ctx context.Context, b bucket.Bucket) error {
	if len(c.states) == 0 {
		return nil
	}

	newest := c.states[len(c.states)-1]
	if _, err := readLayout(ctx, b, sequencePrefix(c.host)+newest.name()); !IsLost(err) {
		return err
	}
	c.states = nil
	return nil
}

// runAt returns the oldest run that a restore to horizon or a later time can need, or nil if all end before it.
func (c *chain) runAt(horizon int64) (first *run) {
	for i := range c.runs {
		r := &c.runs[i]
		if r.seal < horizon {
			continue
		}
		// A run that is dated in the future is needed no longer once a later one spans the horizon.
		first = cmp.Or(first, r)
		if !c.misdated(i) {
			if r.start < horizon {
				return r
			}
			break
		}
	}
	return first
}

// firstNeeded returns the number of the first entry that a restore to horizon or a later time can need from run r.
func (c *chain) firstNeeded(
	ctx context.Context, b bucket.Bucket, r *run, horizon int64, pending []Base,
) (uint64, error) {
	bases, from, err := c.neededBases(ctx, b, r, horizon)
	if err != nil {
		return 0, err
	}

	first := r.last
	for _, base := range append(bases, pending...) {
		if base.manifest != nil {
			first = min(first, base.manifest.number)
		}
		if base.From.Compare(from) < 0 {
			from = base.From
		}
	}

	// The first chunk after a deleted entry does not count (see addChunk), so keep the last one that ends before from.
	var before uint64
	err = c.list(ctx, b, 0, r.last, func(e entry) error {
		if e.kind != chunkEntry {
			return nil
		}
		// A shorter chunk that has arrived late may follow with the same number, but the run would begin with this one.
		if e.number >= r.first && e.end.Compare(from) >= 0 {
			return errStopListing
		}
		before = e.number
		return nil
	})
	return min(first, before), err
}

// neededBases returns the newest base backups before horizon of each table that existed then, and all later ones. It
// also returns the position of the oldest metadata that is needed.
func (c *chain) neededBases(
	ctx context.Context, b bucket.Bucket, r *run, horizon int64,
) (needed []Base, metadata commitlog.Position, _ error) {
	if m, ok := c.in(r, horizon, noEpochMax); ok {
		l, err := readLayout(ctx, b, sequencePrefix(c.host)+m.state.name())
		if err != nil && !IsLost(err) {
			return nil, metadata, err
		}
		metadata = m.state.end
		for table := range c.bases {
			exists := err != nil || table == l.Paxos || table == l.Batches || l.table(table) != nil
			if !exists {
				continue
			}
			// The newest base backup of a table may cover only one range, so it cannot stand for the older ones.
			for _, s := range m.coverage(table).Slices {
				needed = append(needed, *s.Base)
			}
		}
	} else { // the run has no metadata from before the horizon, so all of it may be needed
		horizon, metadata = r.start, r.after
	}
	for _, bases := range c.bases {
		for _, base := range bases {
			if base.Second >= horizon && base.From.Compare(r.after) >= 0 {
				needed = append(needed, base)
			}
		}
	}
	return needed, metadata, nil
}
