package store

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// Loss describes where a table lacks data that this node once had. The node has acknowledged those writes, so it must
// not count towards a quorum there. It still accepts writes. A manifest stores the part that no listed SSTable
// accounts for; see manifestFile.totalLoss. See docs/design/recovery.md.
type Loss struct {
	// Missing are the ranges in which SSTables are gone, or partitions of them are unreadable. What remains may include
	// rows whose tombstones were lost here and purged elsewhere. Nothing may read it, and a Refetch replaces it.
	Missing []token.Range `cbor:",omitzero"`
	// Corrupt is the part of Missing that is due to corrupt SSTables. Unlike a file that is gone, that cannot be the
	// intention of an operator, so the node may refetch it without a command.
	Corrupt []token.Range `cbor:",omitzero"`
	// Stale are the ranges in which recent writes are gone with commit log records, or with a Rollback. What remains is
	// merely out of date. Repair may read it, and ends the loss.
	Stale []token.Range `cbor:",omitzero"`
	// StaleAt is the time that a repair time must exceed to end the loss in Stale, in Unix seconds.
	StaleAt int64 `cbor:",omitzero"`
	// Accepted are the ranges that are served after a loss because an operator has said so. The node lacks writes there
	// until a repair, so nothing may discard another replica's copy. They are recorded from meta.Level5 on.
	Accepted []token.Range `cbor:",omitzero"`
	// AcceptedAt is to Accepted what StaleAt is to Stale.
	AcceptedAt int64 `cbor:",omitzero"`

	// Absent is the part of Missing whose SSTables are not in their directory, and may return.
	Absent []token.Range `cbor:"-"`
	// Unreadable is the part of Missing that is due to I/O errors which may still pass. It is not part of Corrupt, and
	// neither is Absent.
	Unreadable []token.Range `cbor:"-"`
}

// NeedsCommand returns the part of Missing that the node does not fetch again by itself, however long it lasts.
func (l Loss) NeedsCommand() []token.Range {
	byItself := token.Subtract(slices.Concat(l.Corrupt, l.Unreadable), l.Absent)
	return token.Subtract(l.Missing, byItself)
}

// MayPass reports whether only I/O errors that have not lasted long keep ranges from being served.
func (l Loss) MayPass() bool {
	isUnreadable := len(l.Unreadable) > 0 && len(token.Subtract(l.Missing, l.Unreadable)) == 0
	return isUnreadable && len(l.Absent) == 0 && len(l.Stale) == 0
}

// add adds to the fields that a manifest stores.
func (l *Loss) add(lost Loss) {
	l.Missing = token.Normalize(slices.Concat(l.Missing, lost.Missing))
	l.Corrupt = token.Normalize(slices.Concat(l.Corrupt, lost.Corrupt))
	l.Stale = token.Normalize(slices.Concat(l.Stale, lost.Stale))
	l.StaleAt = max(l.StaleAt, lost.StaleAt)
	if len(l.Accepted)+len(lost.Accepted) > 0 { // release 0.6.0 refuses these fields, even an empty list
		l.Accepted = token.Normalize(slices.Concat(l.Accepted, lost.Accepted))
		l.AcceptedAt = max(l.AcceptedAt, lost.AcceptedAt)
	}
}

// IsZero reports whether nothing is lost. A manifest does not store such a Loss.
func (l Loss) IsZero() bool { return l.ServesAll() && len(l.Accepted) == 0 }

// ServesAll reports whether no range is refused. Some may be Accepted.
func (l Loss) ServesAll() bool { return len(l.Missing) == 0 && len(l.Stale) == 0 }

func (l Loss) awaitsRepair() bool { return len(l.Stale) > 0 || len(l.Accepted) > 0 }

// TableLoss is the Loss of one table.
type TableLoss struct {
	Table *schema.Table
	Loss
}

// LossError refuses a read of a range in which the table has a Loss.
type LossError struct{ Table *schema.Table }

// Error implements error.
func (e *LossError) Error() string {
	return fmt.Sprintf(
		"this replica has lost data of %s, and does not serve the affected ranges; run ctl recover on it",
		e.Table.QualifiedName(),
	)
}

// Losses lists the tables that refuse some ranges because they have lost data, sorted by id.
func (s *Store) Losses() []TableLoss {
	return s.lossesWith(func(l Loss) bool { return !l.ServesAll() })
}

// AcceptedLosses lists the tables that have ranges in Loss.Accepted, sorted by id.
func (s *Store) AcceptedLosses() []TableLoss {
	return s.lossesWith(func(l Loss) bool { return len(l.Accepted) > 0 })
}

// UnrepairedLosses lists the tables that have ranges in Loss.Stale or Loss.Accepted, sorted by id.
func (s *Store) UnrepairedLosses() []TableLoss { return s.lossesWith(Loss.awaitsRepair) }

func (s *Store) lossesWith(matches func(Loss) bool) (out []TableLoss) {
	for _, t := range s.sortedTables() {
		if v := t.version.Load(); v != nil && matches(v.loss) {
			out = append(out, TableLoss{t.def.Load(), v.loss})
		}
	}
	return out
}

// CheckComplete returns a *LossError if the result of a command must not count towards a consistency level. Read itself
// refuses only the ranges in Loss.Missing.
func (s *Store) CheckComplete(c *row.Command) error {
	l, def := s.lossOf(c.Table.ID)
	if readsAny(c, l.Missing) || readsAny(c, l.Stale) {
		return &LossError{def}
	}
	return nil
}

// FirstLost returns the token prefix from which CheckComplete refuses a scan. It may lie before the scan's start. ok is
// false if the scan is not refused.
func (s *Store) FirstLost(scan *row.Command) (prefix uint64, ok bool) {
	l, _ := s.lossOf(scan.Table.ID)
	first, last := prefixesOf(scan)
	r, ok := firstTouched(token.Normalize(slices.Concat(l.Missing, l.Stale)), first, last)
	return r.Left.Prefix, ok
}

// CheckKeyComplete is like CheckComplete, for one partition.
func (s *Store) CheckKeyComplete(id schema.TableID, key []byte) error {
	l, def := s.lossOf(id)
	if l.ServesAll() {
		return nil
	}
	at := s.opts.Partitioner.Prefix(key)
	if touches(l.Missing, at, at) || touches(l.Stale, at, at) {
		return &LossError{def}
	}
	return nil
}

// CheckRangesComplete is like CheckComplete, for some token ranges.
func (s *Store) CheckRangesComplete(id schema.TableID, ranges []token.Range) error {
	if l, def := s.lossOf(id); l.intersects(ranges) {
		return &LossError{def}
	}
	return nil
}

func (l Loss) intersects(ranges []token.Range) bool {
	return intersects(l.Missing, ranges) || intersects(l.Stale, ranges)
}

// Loss returns what a table has lost. The caller must not modify it.
func (s *Store) Loss(id schema.TableID) Loss {
	l, _ := s.lossOf(id)
	return l
}

// Refused returns a Loss outside which a table can be read and exported, as far as is known. Its ranges are a little
// wider than the table's, because reads compare only the prefixes of tokens. The caller should call Examine first.
//
// A movement does without this node's data in Missing, and waits for it in Stale. So I/O errors that may pass count as
// Stale. So does the span of an SSTable that cannot be opened, because its rows may be readable once it is rewritten.
func (s *Store) Refused(id schema.TableID) Loss {
	l, def := s.lossOf(id)
	if def == nil {
		return Loss{}
	}
	refused := Loss{
		Missing: widened(token.Subtract(l.Missing, l.Unreadable)),
		Stale:   widened(slices.Concat(l.Stale, l.Unreadable)),
	}
	t := s.table(id)
	if t == nil {
		return refused
	}
	corrupt, _ := t.acquireFiles(isCorrupt) // a dropped table has none
	defer t.releaseFiles(corrupt)
	for _, f := range corrupt {
		if f.Unreadable() {
			refused.Stale = token.Normalize(append(refused.Stale, widened([]token.Range{t.manifest.spanOf(f)})...))
		}
	}
	// An expendable table does not record where it is corrupt.
	if IsExpendable(def) && len(corrupt) > 0 {
		refused.Missing = []token.Range{token.Whole()}
	}
	return refused
}

func widened(ranges []token.Range) (out []token.Range) {
	for _, r := range ranges {
		last := r.Right.Prefix
		if r.Right.IsMin() {
			last = math.MaxUint64
		}
		out = append(out, rangeOfPrefixes(r.Left.Prefix, last))
	}
	return token.Normalize(out)
}

func (s *Store) lossOf(id schema.TableID) (Loss, *schema.Table) {
	t := s.table(id)
	if t == nil {
		return Loss{}, nil
	}
	v := t.version.Load()
	if v == nil {
		return Loss{}, nil
	}
	return v.loss, t.def.Load()
}

// readsAny reports whether a command may read a key in some ranges, which must be normalized.
func readsAny(c *row.Command, ranges []token.Range) bool {
	if len(ranges) == 0 {
		return false
	}
	if c.Keys != nil {
		return slices.ContainsFunc(c.Keys, func(k row.Key) bool { return touches(ranges, k.Prefix, k.Prefix) })
	}
	first, last := prefixesOf(c)
	return touches(ranges, first, last)
}

// prefixesOf returns the least and the greatest token prefix that a scan may read.
func prefixesOf(scan *row.Command) (first, last uint64) {
	last = math.MaxUint64
	if !scan.Start.Open {
		first = scan.Start.Key.Prefix
	}
	if !scan.End.Open {
		last = scan.End.Key.Prefix
	}
	return first, last
}

// touches reports whether some normalized ranges may contain a token with a prefix from first to last.
func touches(ranges []token.Range, first, last uint64) bool {
	_, ok := firstTouched(ranges, first, last)
	return ok
}

// firstTouched is like touches, and returns the first of those ranges.
func firstTouched(ranges []token.Range, first, last uint64) (_ token.Range, ok bool) {
	i := sort.Search(
		len(ranges),
		func(i int) bool { return ranges[i].Right.IsMin() || first <= ranges[i].Right.Prefix },
	)
	if i == len(ranges) || ranges[i].Left.Prefix > last {
		return token.Range{}, false
	}
	return ranges[i], true
}

func intersects(a, b []token.Range) bool {
	return len(a) > 0 && len(b) > 0 && len(token.Intersection(a, b)) > 0
}

// checkReadable returns a *LossError if the version may have rows in some ranges whose tombstones were lost.
func (v *version) checkReadable(ranges []token.Range) error {
	if intersects(v.loss.Missing, ranges) {
		return &LossError{v.table.def.Load()}
	}
	return nil
}

// IsPaxos reports whether a table holds the state of lightweight transactions.
func IsPaxos(def *schema.Table) bool { return def.Keyspace == systemKeyspace && def.Name == "paxos" }

// IsExpendable reports whether a table is served whatever it has lost. No read relies on a quorum of traces or of the
// repair history, and a logged batch has another copy or is repaired.
func IsExpendable(def *schema.Table) bool {
	return meta.IsSystemKeyspace(def.Keyspace) && !IsPaxos(def)
}

// recordLoss durably records a loss that belongs to no SSTable. It must be called before a read can succeed without the
// data. The caller holds filesMutex, or the table is being opened.
func (t *table) recordLoss(lost Loss) error {
	if lost.IsZero() {
		return nil
	}

	isKept, err := t.announceLoss(token.Normalize(slices.Concat(lost.Missing, lost.Stale)))
	if err != nil || !isKept {
		return err
	}
	return t.changeLoss(func(file *manifestFile) { file.Loss.add(lost) })
}

// announceLoss triggers every reaction to a new loss in some ranges, and must precede its record. It reports whether
// the table keeps such records. An expendable table does not, and neither does a node that has no metadata yet.
func (t *table) announceLoss(ranges []token.Range) (isKept bool, err error) {
	s, def := t.store, t.def.Load()

	// A manifest that is about to be stored must have the loss from the start, or no later start would find it.
	_, stored := t.manifest.current()
	isKept = (stored || s.opts.Cluster.Level() > 0) && !IsExpendable(def)
	if len(ranges) == 0 {
		return isKept, nil
	}

	// The node's counter shards may have gone back to older versions; see counterIDName.
	if slices.Contains(def.Flags(), "counter") {
		if err := s.RenewCounterID(); err != nil {
			return false, err
		}
	}
	s.opts.Listener.Unlogged(def, ranges)
	return isKept, nil
}

// changeLoss durably changes the loss of the table or of its SSTables, and applies it to reads. The caller holds
// filesMutex, and the table is not closed.
func (t *table) changeLoss(change func(*manifestFile)) error {
	err := t.manifest.update(func(file *manifestFile) {
		change(file)
		file.Loss.Corrupt = token.Intersection(file.Loss.Corrupt, file.Loss.Missing)
		if len(file.Loss.Stale) == 0 {
			file.Loss.StaleAt = 0
		}
		if len(file.Loss.Accepted) == 0 {
			file.Loss.Accepted = nil
			file.Loss.AcceptedAt = 0
		}
	})
	if err != nil {
		return err
	}
	t.publishLoss()
	return nil
}

// publishLoss puts the manifest's Loss into a new version. The caller holds filesMutex, and the table is not closed.
func (t *table) publishLoss() {
	file, _ := t.manifest.current()
	loss := file.totalLoss()
	t.health.loss.Store(&loss)
	t.replaceVersion(
		func(v *version) *version { return &version{active: v.active, flushing: v.flushing, files: v.files} },
	)

	if len(loss.Absent) == 0 {
		t.stopAwaiting(t.dirs...)
	}
	t.store.opts.Listener.HealthChanged()
}

// recordLostLog records the loss of commit log records, which may have belonged to any table and token.
func (s *Store) recordLostLog() error {
	for _, t := range s.userTables() {
		if err := t.recordLoss(t.staleEverywhere()); err != nil {
			return fmt.Errorf("store: record the loss of writes to %s: %w", t.def.Load().QualifiedName(), err)
		}
	}
	return nil
}

// userTables returns the tables that become stale if commit log records are lost. The Paxos state of a partition
// is not used while its table is stale, and a repair finishes its rounds.
func (s *Store) userTables() []*table {
	return slices.DeleteFunc(s.liveTables(), func(t *table) bool { return !t.isUserTable() })
}

func (t *table) isUserTable() bool { return !meta.IsSystemKeyspace(t.def.Load().Keyspace) }

// acceptLostLog takes the place of recordLostLog after a restore of all nodes. If each node's commit log is a little
// older than its data, all replicas are stale, and refusing reads would protect nothing.
func (s *Store) acceptLostLog() {
	for _, t := range s.userTables() {
		s.opts.Listener.Unlogged(t.def.Load(), []token.Range{token.Whole()})
	}
}

// renewStale makes the losses from before a restore of all nodes wait for a repair that follows the restore. Another
// node's snapshot may record a repair that reached this node only after its own snapshot.
func (s *Store) renewStale() error {
	for _, t := range s.userTables() {
		if file, _ := t.manifest.current(); len(file.Loss.Stale) == 0 {
			continue
		}
		at := t.staleEverywhere().StaleAt
		if err := t.changeLoss(func(file *manifestFile) { file.Loss.add(Loss{StaleAt: at}) }); err != nil {
			return fmt.Errorf("store: renew the loss of writes to %s: %w", t.def.Load().QualifiedName(), err)
		}
	}
	return nil
}

// staleEverywhere returns the Loss of a table that may lack any write from before this start.
func (t *table) staleEverywhere() Loss {
	return Loss{Stale: []token.Range{token.Whole()}, StaleAt: t.lossTime()}
}

// acceptedIn returns the record of a loss that is accepted now. It is empty if the table keeps none.
func (t *table) acceptedIn(ranges []token.Range) Loss {
	cluster := t.store.opts.Cluster
	if cluster.Level() < meta.Level5 || !t.isUserTable() || !cluster.HasOtherReplicas(t.def.Load()) {
		return Loss{}
	}
	return Loss{Accepted: ranges, AcceptedAt: t.lossTime()}
}

// lossTime returns the time that a repair must exceed to make up for a loss until now, in Unix seconds.
func (t *table) lossTime() int64 {
	// A repair that has begun earlier may have compared this node while it still had those writes. Its time can be later
	// than this node's clock.
	o := &t.store.opts
	return max(o.Now().Unix(), o.Cluster.LatestRepair(t.id))
}

// EndStale removes ranges from a table's Loss.Stale.
func (s *Store) EndStale(ctx context.Context, id schema.TableID, ranges []token.Range) error {
	err := s.endLoss(ctx, id, func(file *manifestFile) {
		file.Loss.Stale = token.Subtract(file.Loss.Stale, ranges)
	})
	if err != nil {
		return err
	}

	if left, def := s.lossOf(id); def != nil && left.ServesAll() {
		s.opts.Listener.Ingested(def) // the table has been waiting for a base backup
	}
	return nil
}

// EndAccepted removes ranges from a table's Loss.Accepted, unless a loss was accepted after the given AcceptedAt.
func (s *Store) EndAccepted(ctx context.Context, id schema.TableID, ranges []token.Range, acceptedAt int64) error {
	return s.endLoss(ctx, id, func(file *manifestFile) {
		if file.Loss.AcceptedAt == acceptedAt {
			file.Loss.Accepted = token.Subtract(file.Loss.Accepted, ranges)
		}
	})
}

// AcceptLoss serves what is left of a table again, and moves its lost ranges to Loss.Accepted. Reads can then miss
// acknowledged writes and return deleted rows. Its absent SSTables can no longer return, so the caller should call
// Examine first.
func (s *Store) AcceptLoss(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return nil
	}

	// Paxos state has no repair of its own. The repairs of the other tables finish their rounds.
	if lost := t.health.currentLoss().Missing; IsPaxos(t.def.Load()) && len(lost) > 0 {
		for _, user := range s.userTables() {
			record := func(file *manifestFile) { file.Loss.add(user.acceptedIn(lost)) }
			if err := user.updateLoss(ctx, record); err != nil {
				return err
			}
		}
	}

	err := t.updateLoss(ctx, func(file *manifestFile) {
		lost := file.totalLoss()
		file.endAllLoss()
		file.Loss.add(t.acceptedIn(slices.Concat(lost.Missing, lost.Stale, lost.Accepted)))
	})
	if err != nil {
		return err
	}
	return t.announceReplaced(ctx, []token.Range{token.Whole()})
}

func (s *Store) endLoss(ctx context.Context, id schema.TableID, change func(*manifestFile)) error {
	if t := s.table(id); t != nil {
		return t.updateLoss(ctx, change)
	}
	return nil
}

// updateLoss is changeLoss for a caller that does not hold filesMutex.
func (t *table) updateLoss(ctx context.Context, change func(*manifestFile)) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	if t.isClosed() {
		return nil
	}
	// A refetch removes the old SSTables one by one, so reads in between could see a row without its tombstone.
	if r := t.health.refetch.Load(); r != nil {
		left, _ := t.manifest.current()
		change(&left)
		if len(token.Subtract(r.Ranges, left.totalLoss().Missing)) > 0 {
			return errRefetchingOf(r.Table)
		}
	}
	if err := t.changeLoss(change); err != nil {
		return fmt.Errorf("store: update the record of what %s has lost: %w", t.def.Load().QualifiedName(), err)
	}
	return nil
}

// announceReplaced tells the backup and the changefeeds that the rows in some ranges are not what their logs show.
func (t *table) announceReplaced(ctx context.Context, ranges []token.Range) error {
	listener, def := t.store.opts.Listener, t.def.Load()
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	listener.Ingesting(def, ranges)
	t.filesMutex.Unlock()
	listener.Ingested(def)
	listener.Unlogged(def, ranges)
	return nil
}
