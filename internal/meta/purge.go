package meta

import (
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// GCMode returns the rule that decides when a table's tombstones may be purged. The table option tombstone_gc selects
// it.
//
// The default is schema.GCRepair, which purges a tombstone once a repair has ensured that all replicas have it and
// gc_grace_seconds have passed. Keyspaces with a replication factor of 1 and system keyspaces cannot count on repairs,
// so they use schema.GCTimeout instead, which waits only for gc_grace_seconds. So does a table that sets
// gc_grace_seconds to 0 and does not set tombstone_gc.
func (s *State) GCMode(t *schema.Table) string {
	mode := t.Options.GCMode()
	switch {
	case t.Staged, mode == schema.GCLoading: // rows that a tombstone deletes may still arrive
		return schema.GCDisabled
	case mode != "" && mode != schema.GCRepair:
		return mode
	case !s.NeedsRepair(t.Keyspace), mode == "" && t.Options.GCGraceSeconds == 0:
		return schema.GCTimeout
	}
	return schema.GCRepair
}

// NeedsRepair reports whether the tombstones of a keyspace wait for repairs by default. They do in a user keyspace
// whose replication factor is above 1, either before or after a running movement.
//
// Such a keyspace must be repaired even while too few nodes leave it a single replica. Purging it by age instead would
// record no repair time, so nothing would reject an old hint or batch once a second node has joined.
func (s *State) NeedsRepair(keyspace string) bool {
	if IsSystemKeyspace(keyspace) {
		return false
	}
	for p := s.placements[keyspace]; p != nil; p = p.OtherRing() {
		if p.Strategy.Factor() > 1 {
			return true
		}
	}
	return false
}

// GCBefore returns, for each token, the time in seconds before which a table's tombstones and expired cells may be
// purged. Compaction, reads and repairs all use it.
func (s *State) GCBefore(t *schema.Table, now int64) token.Times {
	if s.PurgingSuspended(t.ID) {
		return token.Times{}
	}
	if s.GCMode(t) != schema.GCRepair {
		return s.MayBePurgedBefore(t, now)
	}
	before := s.ReleasedBefore(t.ID, now)
	// A repair covers only the data that the replicas had. The grace period protects against old data that arrives
	// later, from a restored file or a replayed write, for as long as it does in Cassandra.
	return before.NoLaterThan(min(now-int64(t.Options.GCGraceSeconds), s.BaseRepairedBefore(t)))
}

// ReleasedBefore returns the times before which repairs have released a table's tombstones. They are earlier than those
// of MayBePurgedBefore where the fence of the last repair was lowered.
func (s *State) ReleasedBefore(table schema.TableID, now int64) token.Times {
	_, released := s.repairHorizons(table, now)
	return released
}

// repairHorizons returns the times before which a table's tombstones are repaired, and before which they are released.
func (s *State) repairHorizons(table schema.TableID, now int64) (repaired, released token.Times) {
	if i, ok := s.findWatermark(table); ok && s.Watermarks[i].latest <= now {
		// This uses purgeable instead of Times, so that a table's first repairs release nothing. A backup that is
		// imported after them may have rows that the table's tombstones delete.
		repaired, released = s.Watermarks[i].purgeable, s.Watermarks[i].released
	}
	// With a slow clock, a delete that is written after the comparison can appear to precede the repair. Without the
	// margin, its tombstone could be purged although some replica never got it.
	repaired.Plus, released.Plus = -PurgeMargin, -PurgeMargin
	return repaired, released
}

// MayBePurgedBefore is GCBefore without the grace period of the mode schema.GCRepair, and regardless of loads, fences
// and base tables. A replica may lack any tombstone that is older, because gc_grace_seconds may have been lower, and
// release 0.4.0 did not wait for it. Use it to decide whether a tombstone can be missing, and never to purge one.
//
// If a repair time of the table is later than now, some clock is or was wrong, and no tombstone of the table may be
// purged.
func (s *State) MayBePurgedBefore(t *schema.Table, now int64) token.Times {
	switch s.GCMode(t) {
	case schema.GCRepair:
		repaired, _ := s.repairHorizons(t.ID, now)
		return repaired
	case schema.GCImmediate:
		return token.Times{Plus: now}
	case schema.GCDisabled:
		return token.Times{}
	}
	return token.Times{Plus: now - int64(t.Options.GCGraceSeconds)}
}

// WriteStart says when a write began. Hints and batches keep it, because it decides whether they may still be applied.
type WriteStart struct {
	Millis int64 // since 1970
	// Epoch is that of the write's coordinator, or 0 below Level3. It orders the write and a repair even if clocks were
	// wrong during either.
	Epoch Epoch
}

// Earliest returns the lower time and the lower epoch of two starts. A zero w stands for none.
func (w WriteStart) Earliest(other WriteStart) WriteStart {
	if w == (WriteStart{}) {
		return other
	}
	return WriteStart{min(w.Millis, other.Millis), min(w.Epoch, other.Epoch)}
}

// WriteStartAt returns the start of a write that is coordinated with s, at a time in milliseconds since 1970.
func (s *State) WriteStartAt(millis int64) WriteStart {
	if s.Level < Level3 { // release 0.4.1 can neither receive nor read an epoch
		return WriteStart{Millis: millis}
	}
	return WriteStart{millis, s.Epoch}
}

// Outlived reports whether a delayed write to a table is older than gc_grace_seconds, now or under the table's earlier
// options. A tombstone that deletes it may then have been purged, so applying it could resurrect data. Late decides
// about the tombstones that repairs have released. now is in milliseconds since 1970.
func (s *State) Outlived(t *schema.Table, began WriteStart, now int64) bool {
	// A horizon in the future means that clocks were or are wrong. It must not reject the writes that have followed it.
	precedesRecord := s.Level >= Level3 && began.Epoch < max(1, s.PurgeHorizonEpoch)
	if purged := t.PurgedBefore * 1000; began.Millis < purged && (purged <= now || precedesRecord) {
		return true
	}
	return s.GCMode(t) != schema.GCRepair && now-began.Millis >= int64(t.Options.GCGraceSeconds)*1000
}

// purgeDelay returns the least age, in seconds, at which a table that waits for repairs purges a tombstone.
func purgeDelay(t *schema.Table) int64 { return max(int64(t.Options.GCGraceSeconds), PurgeMargin) }

// KeepingPurgeHorizon returns c. If c may change when a table's tombstones are purged, the result also records how far
// they may have been purged until the Unix second now.
func (s *State) KeepingPurgeHorizon(c Change, now int64) Change {
	if s.Level < Level3 {
		return s.withPurgedBefore(c, now)
	}
	p := proposalOf(c)
	switch p.Change.(type) {
	case ddl.AlterTableOptions, ddl.AlterView, ddl.AlterKeyspace, BeginReplication, ChangeReplicas, Recover:
		p.Second = now
		return p
	}
	return c
}

// recordPurgeHorizons raises PurgedBefore of each table that has purged by age in old, and has another mode or grace
// period in s. After a Recover, it does so for each table that waits for repairs. Without it, a hint, batch or load that
// is older than a purged tombstone would be accepted again. It also calls suspendForNewMode. It modifies s, the
// unpublished successor of old.
func (s *State) recordPurgeHorizons(old *State, now int64) {
	for _, ks := range s.Schema.Sorted() {
		changed := ks
		for _, t := range ks.SortedTables() {
			was := old.Schema.Table(t.ID)
			if was == nil {
				continue
			}
			same := old.GCMode(was) == s.GCMode(t) && was.Options.GCGraceSeconds == t.Options.GCGraceSeconds
			var horizon int64
			switch {
			case len(s.Recoveries) > len(old.Recoveries):
				horizon = old.purgedByLostRepairs(was, now)
			case !same:
				horizon = old.purgedByAge(was, now)
			}
			if horizon > 0 {
				s.PurgeHorizonEpoch = s.Epoch
			}
			if horizon <= t.PurgedBefore {
				continue
			}
			raised := *t
			raised.PurgedBefore = horizon
			changed = changed.WithTable(raised.Finish())
		}
		if changed != ks {
			s.Schema = s.Schema.With(changed)
		}
		// This comes second, because the age check of a suspended table must allow for the raised horizon.
		for _, t := range ks.SortedTables() {
			if was := old.Schema.Table(t.ID); was != nil {
				s.suspendForNewMode(old, was, now)
			}
		}
	}
}

// purgedByAge returns the Unix second before which a table's tombstones are purged without a repair, or 0.
func (s *State) purgedByAge(t *schema.Table, now int64) int64 {
	if s.inFirstRestore(t, now) { // a horizon would make the age check refuse the rest of the restore
		return 0
	}
	return s.agePurgedBefore(t, now)
}

// purgedByLostRepairs returns the Unix second before which a table's tombstones may have been purged after repairs that
// s does not know of, or 0.
func (s *State) purgedByLostRepairs(t *schema.Table, now int64) int64 {
	horizon := now - purgeDelay(t)
	if s.GCMode(t) != schema.GCRepair || horizon <= s.emptiedAt(t, now) {
		return 0
	}
	return horizon
}

// withPurgedBefore is KeepingPurgeHorizon below Level3. The proposer computes the horizon there, from options that may
// be out of date, and only for a change of a table.
func (s *State) withPurgedBefore(c Change, now int64) Change {
	horizon := func(keyspace, table string, properties []ddl.Property) int64 {
		t := s.Schema.Find(keyspace, table)
		changes := func(p ddl.Property) bool { return p.Name == "gc_grace_seconds" || p.Name == "tombstone_gc" }
		if s.Level < Level2 || t == nil || !slices.ContainsFunc(properties, changes) {
			return 0
		}
		return s.purgedByAge(t, now)
	}
	switch c := c.(type) {
	case ddl.AlterTableOptions:
		c.PurgedBefore = horizon(c.Keyspace, c.Table, c.Properties)
		return c
	case ddl.AlterView:
		c.PurgedBefore = horizon(c.Keyspace, c.Name, c.Properties)
		return c
	}
	return c
}

// Lateness is what a replica must do with a write that arrives long after the client sent it, such as a hint or a
// replayed batch.
type Lateness uint8

// The outcomes for a late write.
const (
	LateAccepted Lateness = iota // apply it
	// LateDeferred means that the sender must retry later. A running repair relies on no write of this age arriving.
	LateDeferred
	// LateRefused means that the write must be dropped. It is older than a finished repair, so a tombstone that deleted
	// it may already have been purged.
	LateRefused
)

// Late returns what to do with a delayed write to a token of a table.
func (s *State) Late(table schema.TableID, t token.Token, began WriteStart) Lateness {
	// Only a write without an epoch is judged by its time too, because the repairs below Level3 have no fence.
	precedes := func(fence Epoch, second int64) bool {
		return began.Epoch < fence || (began.Epoch == 0 && began.Millis < second*1000)
	}
	if precedes(s.FenceAt(table, t), s.RepairedAtFor(table, t, 0)) {
		return LateRefused
	}
	// If the write were accepted, it could reach one replica after the comparison, and the repair would wrongly cover
	// it. It cannot be refused yet either, because the repair may fail or be lowered.
	if r := s.repairAt(table, t); r != nil && precedes(r.Fence.Epoch, r.Before) {
		return LateDeferred
	}
	return LateAccepted
}

// ReleasingRepairTime returns the earliest repair time that releases the tombstones before horizon in a table with the
// mode schema.GCRepair. second is set if the table has yet to have its first repair, which releases nothing; the result
// then assumes that this happens now. All times are in seconds.
func (s *State) ReleasingRepairTime(table schema.TableID, horizon, now int64) (at int64, second bool) {
	since := now
	i, ok := s.findWatermark(table)
	if second = !ok || s.Watermarks[i].Since == neverRepaired; !second {
		since = s.Watermarks[i].Since
	}
	return max(horizon+PurgeMargin, since+RestoreTime+1), second
}

// graceWarning warns if a statement has changed the gc_grace_seconds of a table whose tombstones do not depend on it,
// or if the new value has ended their wait for a repair.
func graceWarning(old, new *State, keyspace, name string) []string {
	was, t := old.Schema.Find(keyspace, name), new.Schema.Find(keyspace, name)
	if was == nil || t == nil || was.Options.GCGraceSeconds == t.Options.GCGraceSeconds {
		return nil
	}
	mode := new.GCMode(t)
	if mode == schema.GCTimeout && old.GCMode(was) == schema.GCRepair && t.Options.GCMode() == "" {
		return []string{fmt.Sprintf("With gc_grace_seconds = 0, tombstones of %s no longer wait for a repair, so a "+
			"deleted row returns if any replica has missed the delete. To prevent that, set "+
			"tombstone_gc = {'mode': 'repair'}", t.QualifiedName())}
	}
	if mode == schema.GCTimeout || mode == schema.GCRepair {
		return nil
	}
	return []string{fmt.Sprintf("gc_grace_seconds does not affect when tombstones of %s are purged, because its "+
		"tombstone_gc mode is '%s'. To restore the default, set tombstone_gc = {}", t.QualifiedName(), mode)}
}
