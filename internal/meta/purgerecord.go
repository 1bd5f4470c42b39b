package meta

import (
	"cmp"
	"iter"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
)

// PurgeRecord is what the metadata knows of a table's purging, apart from its repairs. A table has one from its first
// load, or from the first change that may have lowered its purge horizon. A TRUNCATE starts without one. Times are in
// seconds since 1970.
type PurgeRecord struct {
	Table schema.TableID
	// Earlier has how far the table was allowed to purge before its horizon was lowered.
	Earlier []Allowance `cbor:",omitzero"`
	// Running has the loads that have not ended, sorted by name.
	Running []Load `cbor:",omitzero"`
	// Caps has the caps of the loads that have ended. Both their fields ascend, because a cap is removed if another one
	// is as low and lasts as long.
	Caps []LoadCap `cbor:",omitzero"`
	// SuspendedAt is the time since which some load has suspended purging, or 0.
	SuspendedAt int64 `cbor:",omitzero"`
	// Lifted has the lowest Before and the latest Until of the caps that have passed. Its Before is Never if none has.
	Lifted LoadCap
}

// Allowance is how far one state of the metadata lets a table purge, in any range: up to Limit, and only what is at
// least Delay old. The two are kept apart because a node that is cut off goes on purging as its clock advances.
type Allowance struct {
	Limit int64 // in seconds since 1970
	Delay int64 // in seconds
	ByAge bool  // tombstones do not wait for a repair
	// Changed is the epoch of the last change of options, or recovery, that has ended it. It is 0 if only loads have.
	Changed Epoch
}

const (
	// allowancesMax limits PurgeRecord.Earlier, which has an entry for each gc_grace_seconds that the table has had.
	allowancesMax = 8
	// oneDay is in seconds.
	oneDay = 24 * 3600
)

func (a Allowance) horizon(now int64) int64 { return min(a.Limit, now-a.Delay) }

// horizonOnAnyNode is horizon for a node whose clock is ahead of now. A table that purges by age has no lower Limit, so
// the full margin would leave no time in which data is both written and importable.
func (a Allowance) horizonOnAnyNode(now int64) int64 {
	if a.ByAge {
		return a.horizon(now) + min(PurgeMargin, a.Delay/2)
	}
	return a.horizon(now + PurgeMargin)
}

// isBrief reports whether a table purges by age so soon that a restore could not finish before it does.
func (a Allowance) isBrief() bool { return a.ByAge && a.Delay < oneDay }

// record returns the table's PurgeRecord, or an empty one. The caller must not modify its lists.
func (p PurgePolicy) record() PurgeRecord {
	if i, ok := p.state.findPurgeRecord(p.id); ok {
		return p.state.PurgeRecords[i]
	}
	return PurgeRecord{Table: p.id, Lifted: LoadCap{Before: Never}}
}

// current returns the allowance of this State. Its Limit is not positive if the table purges nothing.
func (p PurgePolicy) current() Allowance {
	switch p.Mode() {
	case schema.GCRepair:
		released := p.state.repairRecord(p.id).latestReleased - PurgeMargin
		return Allowance{Limit: min(released, p.record().loadCap()), Delay: p.grace()}
	case schema.GCTimeout:
		// Loads do not count, because nothing stops a node that has not heard of them.
		return Allowance{Limit: Never, Delay: p.grace(), ByAge: true}
	case schema.GCImmediate:
		return Allowance{Limit: Never, ByAge: true}
	}
	return Allowance{}
}

// allowances yields the table's earlier allowances, and then the current one.
func (p PurgePolicy) allowances() iter.Seq[Allowance] {
	return func(yield func(Allowance) bool) {
		for _, a := range p.record().Earlier {
			if !yield(a) {
				return
			}
		}
		yield(p.current())
	}
}

// hasAllTombstones reports whether no horizon has reached the oldest tombstone that the table can have had. Clients have
// written none before the table was created or truncated, and a load's are safe until its cap has been lifted.
//
// A table whose allowance isBrief could never be restored by that rule. Its first hour does not count, and neither does
// the time for which a load from that hour suspends purging.
func (p PurgePolicy) hasAllTombstones(now int64) bool {
	r := p.record()
	emptied := p.emptiedAt(now)
	for a := range p.allowances() {
		oldest := emptied - PurgeMargin
		if a.isBrief() {
			isCurrent := a.Limit == Never
			if isCurrent && r.loadCap() == suspended {
				continue
			}
			oldest = emptied + PurgeMargin
		}
		if a.horizonOnAnyNode(now) > max(0, min(oldest, r.Lifted.Before)) {
			return false
		}
	}
	return true
}

// emptiedAt returns the time at which CREATE TABLE or TRUNCATE generated the table's ID, or 0 if that is unknown.
func (p PurgePolicy) emptiedAt(now int64) int64 {
	if isTimeUUID := p.id[6]>>4 == 1; !isTimeUUID {
		return 0
	}
	second := types.TimeUUIDMicros(p.id) / 1e6
	if second > latestPlausible(now) { // a wrong clock, or a random ID
		return 0
	}
	return max(0, second)
}

// allowanceUntil returns what the current allowance has allowed if it ends now.
func (p PurgePolicy) allowanceUntil(now int64) Allowance {
	if p.table != nil && p.table.Options.GCMode() == schema.GCLoading {
		return sourceAllowance(now)
	}

	a := p.current()
	// Recording it would make the age check refuse the rest of the table's first restore.
	if a.isBrief() && p.record().loadCap() == suspended && p.hasAllTombstones(now) {
		return Allowance{}
	}
	if a.ByAge {
		a.Limit = a.horizon(now)
	}
	// A repair's later limit comes from a wrong clock, and would refuse loads until that time.
	a.Limit = min(a.Limit, now)
	return a
}

// sourceAllowance returns the allowance of a table that a restore or migration has filled until now. The table has purged
// nothing, but it lacks the tombstones that its source has purged, and the metadata does not know which those are.
func sourceAllowance(now int64) Allowance { return Allowance{Limit: now} }

// recordWithAllowance returns the table's record for a change that may lower its horizon now, but keeps its options.
func (p PurgePolicy) recordWithAllowance(now int64) PurgeRecord {
	r := p.record()
	r.addAllowance(p.allowanceUntil(now))
	return r
}

// addAllowance adds a to r.Earlier. It does not modify the old list.
func (r *PurgeRecord) addAllowance(a Allowance) {
	if a.Limit <= 0 {
		return
	}
	r.Earlier = slices.Clone(r.Earlier)
	i := slices.IndexFunc(r.Earlier, func(b Allowance) bool { return b.ByAge == a.ByAge && b.Delay == a.Delay })
	if i < 0 && len(r.Earlier) >= allowancesMax {
		i = slices.IndexFunc(r.Earlier, func(b Allowance) bool { return b.ByAge == a.ByAge })
	}
	if i < 0 {
		r.Earlier = append(r.Earlier, a)
		return
	}
	// The merged entry allows as much as both, so the highest horizon never decreases.
	a.Limit = max(a.Limit, r.Earlier[i].Limit)
	a.Delay = min(a.Delay, r.Earlier[i].Delay)
	a.Changed = max(a.Changed, r.Earlier[i].Changed)
	r.Earlier[i] = a
}

// KeepingPurgeHorizon returns c. If c may change when a table's tombstones are purged, the result also records how far
// they may have been purged until the Unix second now.
func KeepingPurgeHorizon(c Change, now int64) Change {
	p := proposalOf(c)
	switch p.Change.(type) {
	case ddl.AlterTableOptions, ddl.AlterView, ddl.AlterKeyspace, BeginReplication, ChangeReplicas, Recover,
		BeginMovement: // the factor of EverywhereStrategy follows the number of nodes
		p.Second = now
		return p
	}
	return c
}

// recordPurgeHorizons updates the record of each table whose mode or grace period differs from that in old. Without it,
// a hint, batch or load that is older than a purged tombstone would be accepted again. It modifies s, the unpublished
// successor of old.
func (s *State) recordPurgeHorizons(old *State, now int64) {
	isRecovery := len(s.Recoveries) > len(old.Recoveries)
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.SortedTables() {
			was := old.PurgePolicyOf(t.ID)
			is := s.PurgePolicy(t)
			if was.table == nil {
				continue
			}
			switch {
			case isRecovery && is.WaitsForRepair():
				// The lost voters may have known of later repairs, and of their cutoffs.
				r := is.record()
				delay := max(is.grace(), PurgeMargin)
				r.addAllowance(Allowance{Limit: now - delay, Delay: delay, ByAge: true, Changed: s.Epoch})
				s.setPurgeRecord(r)
			case was.Mode() != is.Mode(), was.grace() != is.grace(), was.RecordsLoads() != is.RecordsLoads():
				ended := was.allowanceUntil(now)
				ended.Changed = s.Epoch
				r := was.record()
				r.addAllowance(ended)
				r.capForNewMode(was, is, now)
				s.setPurgeRecord(r)
			}
		}
	}
}

// recordPublished gives a record to a table that a restore or migration has published now. It modifies s,
// which must be unpublished.
func (s *State) recordPublished(id schema.TableID, now int64) {
	r := PurgeRecord{Table: id, Lifted: LoadCap{Before: suspended}}
	r.addAllowance(sourceAllowance(now))
	s.setPurgeRecord(r)
}

func (s *State) findPurgeRecord(id schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.PurgeRecords, id,
		func(r PurgeRecord, id schema.TableID) int { return compareTables(r.Table, id) })
}

// setPurgeRecord adds or replaces a table's record. It modifies s, which must be unpublished.
func (s *State) setPurgeRecord(r PurgeRecord) {
	s.PurgeRecords = slices.Clone(s.PurgeRecords)
	if i, ok := s.findPurgeRecord(r.Table); ok {
		s.PurgeRecords[i] = r
	} else {
		s.PurgeRecords = slices.Insert(s.PurgeRecords, i, r)
	}
}

// prunePurgeRecords removes the records of tables that no longer exist. It modifies s, which must be unpublished.
func (s *State) prunePurgeRecords() {
	isGone := func(r PurgeRecord) bool { return s.Schema.Table(r.Table) == nil }
	if slices.ContainsFunc(s.PurgeRecords, isGone) {
		s.PurgeRecords = without(s.PurgeRecords, isGone)
	}
}

// without returns a copy of list without the matching elements. It is nil if none is left, as the encoding requires.
func without[T any](list []T, match func(T) bool) []T {
	return append([]T(nil), slices.DeleteFunc(slices.Clone(list), match)...)
}

// purgeRecordsAreSorted reports whether s.PurgeRecords and their lists are in the order that their readers need.
func (s *State) purgeRecordsAreSorted() bool {
	unsorted := func(r PurgeRecord) bool {
		return !ascending(r.Running, func(a, b Load) int { return cmp.Compare(a.Name, b.Name) }) ||
			!ascending(r.Caps, func(a, b LoadCap) int { return cmp.Compare(a.Before, b.Before) }) ||
			!ascending(r.Caps, func(a, b LoadCap) int { return cmp.Compare(a.Until, b.Until) })
	}
	return ascending(s.PurgeRecords, func(a, b PurgeRecord) int { return compareTables(a.Table, b.Table) }) &&
		!slices.ContainsFunc(s.PurgeRecords, unsorted)
}
