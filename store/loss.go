package store

import (
	"context"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/loss"
	"helenus/store/row"
)

// Loss describes where a table lacks data that this node once had.
type Loss = loss.Loss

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
func (s *Store) UnrepairedLosses() []TableLoss { return s.lossesWith(Loss.AwaitsRepair) }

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
	if l.Refuses(c) {
		return &LossError{def}
	}
	return nil
}

// FirstLost returns the token prefix from which CheckComplete refuses a scan. It may lie before the scan's start. ok is
// false if the scan is not refused.
func (s *Store) FirstLost(scan *row.Command) (prefix uint64, ok bool) {
	l, _ := s.lossOf(scan.Table.ID)
	return l.FirstRefused(scan)
}

// CheckKeyComplete is like CheckComplete, for one partition.
func (s *Store) CheckKeyComplete(id schema.TableID, key []byte) error {
	l, def := s.lossOf(id)
	if l.ServesAll() {
		return nil
	}
	if l.RefusesPrefix(s.opts.Partitioner.Prefix(key)) {
		return &LossError{def}
	}
	return nil
}

// CheckRangesComplete is like CheckComplete, for some token ranges.
func (s *Store) CheckRangesComplete(id schema.TableID, ranges []token.Range) error {
	if l, def := s.lossOf(id); l.RefusesRanges(ranges) {
		return &LossError{def}
	}
	return nil
}

// Loss returns what a table has lost. The caller must not modify it.
func (s *Store) Loss(id schema.TableID) Loss {
	l, _ := s.lossOf(id)
	return l
}

// Refused returns a Loss outside which a table can be read and exported, as far as is known. Its ranges are a little
// wider than the table's, because reads compare only the prefixes of tokens. The caller should call Examine first.
//
// The fields are those of Loss.ForMovement. The span of an SSTable that cannot be opened also counts as Stale, because
// its rows may be readable once it is rewritten.
func (s *Store) Refused(id schema.TableID) Loss {
	l, def := s.lossOf(id)
	if def == nil {
		return Loss{}
	}
	refused := l.ForMovement()
	t := s.table(id)
	if t == nil {
		return refused
	}
	corrupt, _ := t.acquireFiles(isCorrupt) // a dropped table has none
	defer t.releaseFiles(corrupt)
	for _, f := range corrupt {
		if f.Unreadable() {
			refused.Stale = token.Normalize(append(refused.Stale, loss.Widened([]token.Range{t.manifest.spanOf(f)})...))
		}
	}
	// An expendable table does not record where it is corrupt.
	if IsExpendable(def) && len(corrupt) > 0 {
		refused.Missing = []token.Range{token.Whole()}
	}
	return refused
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

// checkReadable returns a *LossError if the version may have rows in some ranges whose tombstones were lost.
func (v *version) checkReadable(ranges []token.Range) error {
	if loss.Intersects(v.loss.Missing, ranges) {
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
	return t.changeLoss(func(file *manifestFile) { file.Loss.Add(lost) })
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
		file.Loss.Tidy()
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
	total := file.totalLoss()
	t.health.loss.Store(&total)
	t.replaceVersion(
		func(v *version) *version { return &version{active: v.active, flushing: v.flushing, files: v.files} },
	)

	if len(total.Absent) == 0 {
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
		if err := t.changeLoss(func(file *manifestFile) { file.Loss.Add(Loss{StaleAt: at}) }); err != nil {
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
			record := func(file *manifestFile) { file.Loss.Add(user.acceptedIn(lost)) }
			if err := user.updateLoss(ctx, record); err != nil {
				return err
			}
		}
	}

	err := t.updateLoss(ctx, func(file *manifestFile) {
		lost := file.totalLoss()
		file.endAllLoss()
		file.Loss.Add(t.acceptedIn(slices.Concat(lost.Missing, lost.Stale, lost.Accepted)))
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
