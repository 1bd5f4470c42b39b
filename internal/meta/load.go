package meta

import (
	"cmp"
	"encoding/hex"
	"math"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// A load adds SSTables that an operator has supplied: by ctl load, import or refresh, or by an offline restore. Their
// rows and tombstones are old, and arrive in any order, on different nodes and by several commands. Two rules keep
// deleted rows from returning; docs/design/tombstones.md explains them.
//
//   - The table purges nothing from BeginLoad until a grace period after the last EndLoad. In the mode schema.GCRepair,
//     it then also waits for a repair. Otherwise a loaded tombstone would be purged before it has met its row.
//   - A load is refused if it has data from before ImportableFrom, whose tombstones may be gone already.

const (
	// LoadGraceMax is the longest grace period after a load, in seconds; see loadGrace.
	LoadGraceMax = 12 * 3600
	// longGrace is the least grace period, in seconds, that leaves time for a whole restore; see mayLackDeletes.
	longGrace = 24 * 3600
	// Never is later than any time.
	Never = math.MaxInt64
	// loadsMax limits the running loads of a table, and loadNameMax the bytes of a name.
	loadsMax, loadNameMax = 256, 128
)

// TableLoads records the loads into a table since it was created or truncated. A table without one has had only the
// writes of clients. Its times are in seconds since 1970.
type TableLoads struct {
	Table   schema.TableID
	Running []Load `cbor:",omitzero"` // sorted by name
	// Until is the end of the grace period of the load that ended last, or 0.
	Until int64
	// Resumed is set by ResumePurging, or when all ranges have a repair time after Until. EndLoad clears it.
	Resumed bool
	// ImportableFrom is the result of State.ImportableFrom when the record was last changed. It never decreases.
	ImportableFrom int64
}

// Load is a load that has begun and not ended.
type Load struct {
	Name   string // identifies it among the loads of its table, and describes it to operators
	Active int64  // the time of its latest BeginLoad
}

// BeginLoad records that a load is about to add SSTables to a table. A long load repeats it, to show that it is active.
type BeginLoad struct {
	Table schema.TableID
	Name  string
	Now   int64 // the proposer's time, in seconds since 1970
}

// EndLoad records that a load will add no more SSTables, and starts the grace period.
type EndLoad struct {
	Table schema.TableID
	Name  string // if empty, all loads of the table end
	Now   int64  // the proposer's time, in seconds since 1970
}

// ResumePurging records that the grace period has passed for the tables that need no repair after a load. Nodes do not
// decide that by their clocks. One that had not heard of a further BeginLoad yet would purge the loaded tombstones,
// although that load relies on them.
type ResumePurging struct {
	Now int64 // the proposer's time, in seconds since 1970
}

// RecordFarTimestamps sets schema.Table.HasFarTimestamps. It ignores staged, local and dropped tables.
type RecordFarTimestamps struct {
	Table schema.TableID
}

// Kind implements Change.
func (RecordFarTimestamps) Kind() string { return "record_far_timestamps" }

// Kind implements Change.
func (ResumePurging) Kind() string { return "resume_purging" }

// Kind implements Change.
func (BeginLoad) Kind() string { return "begin_load" }

// Kind implements Change.
func (EndLoad) Kind() string { return "end_load" }

func (BeginLoad) minLevel() Level           { return Level3 }
func (EndLoad) minLevel() Level             { return Level3 }
func (ResumePurging) minLevel() Level       { return Level3 }
func (RecordFarTimestamps) minLevel() Level { return Level3 }

// RecordsLoads reports whether SSTables may be loaded into a table only after a BeginLoad. A staged table and one in
// the mode schema.GCLoading need none, because they purge nothing until their job has loaded everything.
// They get their record when they are published, or leave that mode.
func (s *State) RecordsLoads(t *schema.Table) bool {
	if s.Level < Level3 || t.Staged || t.Options.GCMode() == schema.GCLoading {
		return false
	}
	ks := s.Schema.Keyspaces[t.Keyspace]
	return ks != nil && !ddl.IsLocal(ks)
}

// LoadsOf returns the record of a table's loads, or nil if it has had none. The caller must not modify it.
func (s *State) LoadsOf(id schema.TableID) *TableLoads {
	if i, ok := s.findLoads(id); ok {
		return &s.Loads[i]
	}
	return nil
}

// Find returns the running load with a name, or nil. l may be nil.
func (l *TableLoads) Find(name string) *Load {
	if l == nil {
		return nil
	}
	if i, ok := l.find(name); ok {
		return &l.Running[i]
	}
	return nil
}

// Open reports whether a load is running or within its grace period at the Unix second now. l may be nil.
func (l *TableLoads) Open(now int64) bool {
	return l != nil && (len(l.Running) > 0 || now < l.Until)
}

// PurgingSuspended reports whether a load keeps a table from purging.
func (s *State) PurgingSuspended(id schema.TableID) bool {
	l := s.LoadsOf(id)
	return l != nil && (len(l.Running) > 0 || !l.Resumed)
}

// NextResumption returns the earliest Unix second at which ResumePurging has an effect, or Never.
func (s *State) NextResumption() int64 {
	at := int64(Never)
	for i := range s.Loads {
		at = min(at, s.ResumesAt(&s.Loads[i]))
	}
	return at
}

// ResumesAt returns the Unix second at which a table resumes purging without a repair. It returns Never if the table
// waits for a repair or a running load, or has resumed already.
func (s *State) ResumesAt(l *TableLoads) int64 {
	t := s.Schema.Table(l.Table)
	if t == nil || len(l.Running) > 0 || l.Resumed || s.GCMode(t) == schema.GCRepair {
		return Never
	}
	if s.NeedsRepair(t.Keyspace) {
		// The replicas may have got different data. As after a delete, the operator has gc_grace_seconds to repair them.
		return l.Until + max(0, int64(t.Options.GCGraceSeconds)-LoadGraceMax)
	}
	return l.Until
}

// ImportableFrom returns the earliest write time that data may have if it is loaded into a table now, or 0 if it may
// have any. An older row may have been deleted by a tombstone that is already purged, and loading it would bring it
// back. Both times are in seconds since 1970. The result is Never if no timestamp shows that a row is new enough.
func (s *State) ImportableFrom(t *schema.Table, now int64) int64 {
	from := s.loadHorizon(t, now)
	// Such a table purges tombstones without waiting for their timestamps, so they may have deleted rows with any.
	if from > 0 && t.HasFarTimestamps {
		return Never
	}
	return from
}

// loadHorizon is ImportableFrom for a table whose tombstones wait for their timestamps; see row.PurgeTime.
func (s *State) loadHorizon(t *schema.Table, now int64) int64 {
	var from int64
	l := s.LoadsOf(t.ID)
	if l != nil {
		if s.inFirstRestore(t, now) {
			return 0
		}
		from = max(l.ImportableFrom, t.PurgedBefore)
		if s.PurgingSuspended(t.ID) {
			// A node that was down or cut off has gone on purging by age, until it applied the BeginLoad.
			return max(from, s.agePurgedBefore(t, now))
		}
	}
	// Repair times count in every mode, because the table may have had another one. They do not allow for
	// gc_grace_seconds, for the reasons that MayBePurgedBefore gives.
	if i, ok := s.findWatermark(t.ID); ok && s.Watermarks[i].purges() {
		from = max(from, s.Watermarks[i].latest)
	}
	if s.Level < Level3 {
		return from // a load would not suspend purging by age, so this check would refuse it halfway
	}
	byAge := s.agePurgedBefore(t, now)
	if l == nil {
		// The table has had only the tombstones of clients, and none from before it was emptied. The margin leaves time
		// to begin a restore even if gc_grace_seconds is 0.
		byAge = max(byAge, t.PurgedBefore)
		if byAge <= s.emptiedAt(t, now)+PurgeMargin && !s.mayLackDeletes(t, now) {
			return from
		}
	}
	if byAge > 0 {
		// A node purges by its own clock, until it has applied the BeginLoad.
		from = max(from, byAge+min(PurgeMargin, int64(t.Options.GCGraceSeconds)/2))
	}
	return from
}

// inFirstRestore reports whether purging is suspended by a load that began while the table accepted data of any age, and
// the table still does.
func (s *State) inFirstRestore(t *schema.Table, now int64) bool {
	return s.PurgingSuspended(t.ID) && s.LoadsOf(t.ID).ImportableFrom == 0 && !s.mayLackDeletes(t, now)
}

// mayLackDeletes reports whether a node may have purged by age a tombstone from after the table was emptied. A load
// does not rule that out, because a node keeps purging until it has applied the BeginLoad. It is false for a table that
// purges sooner than after longGrace, which could otherwise not be restored.
func (s *State) mayLackDeletes(t *schema.Table, now int64) bool {
	if now-s.agePurgedBefore(t, now) < longGrace {
		return false
	}
	// The margin allows for the clocks of the other nodes.
	return max(s.agePurgedBefore(t, now+PurgeMargin), t.PurgedBefore) > s.emptiedAt(t, now)
}

// agePurgedBefore returns the purge horizon of a table that purges by age, regardless of loads. It is 0 for all others.
func (s *State) agePurgedBefore(t *schema.Table, now int64) int64 {
	return max(0, s.MayBePurgedBefore(t, now).Plus)
}

// emptiedAt returns the Unix second in which a table was created or last truncated, or 0 if that is unknown.
func (s *State) emptiedAt(t *schema.Table, now int64) int64 {
	millis := millisOfID(t.ID)
	if millis/1000 > now+PurgeMargin { // a wrong clock, or a random ID
		return 0
	}
	return millis / 1000
}

// millisOfID returns the time at which CREATE TABLE or TRUNCATE generated an ID, or 0 if the ID is not a timeuuid.
func millisOfID(id schema.TableID) int64 {
	if id[6]>>4 != 1 {
		return 0
	}
	return max(0, types.TimeUUIDMicros(id)/1000)
}

// loadGrace returns the seconds for which a table purges nothing after a load. A command that begins within that time
// continues the same restore. The upper limit lets a table that is loaded every day purge in between.
func loadGrace(t *schema.Table) int64 {
	return min(max(int64(t.Options.GCGraceSeconds), PurgeMargin), LoadGraceMax)
}

func (c BeginLoad) apply(s *State) (*State, error) {
	t, l, err := s.loadsToChange(c.Table, c.Now)
	if err != nil {
		return nil, err
	}
	i, running := l.find(c.Name)
	switch {
	case c.Name == "" || len(c.Name) > loadNameMax:
		return nil, helenus.Invalid("the name of a load must have 1 to %d bytes", loadNameMax)
	case !running && len(l.Running) >= loadsMax:
		return nil, helenus.Invalid("table %s already has %d unfinished loads: end them with ctl endload %s %s",
			t.QualifiedName(), len(l.Running), t.Keyspace, t.Name)
	case !running:
		l.Running = slices.Insert(l.Running, i, Load{Name: c.Name})
	}
	l.Running[i].Active = c.Now
	return s.withLoads(l), nil
}

func (c EndLoad) apply(s *State) (*State, error) {
	t, l, err := s.loadsToChange(c.Table, c.Now)
	if err != nil {
		return nil, err
	}
	until := c.Now + loadGrace(t)
	// If there is nothing to end, the change only corrects a grace period that a wrong clock has made too long.
	if c.Name == "" && len(l.Running) == 0 && l.Until <= until {
		return s, nil
	}
	l.Running = slices.DeleteFunc(l.Running, func(x Load) bool { return c.Name == "" || x.Name == c.Name })
	if len(l.Running) == 0 {
		l.Running = nil
	}
	// Repairs that are running or finished may have missed loaded data. Their times are before Until, so they release
	// nothing, and need not be aborted.
	l.Until = until
	l.Resumed = false
	return s.withLoads(l), nil
}

// suspendForNewMode suspends the purging of a table whose options have just changed from was, if it has loaded data
// that the new mode is not ready to purge. It modifies s, the unpublished successor of old.
func (s *State) suspendForNewMode(old *State, was *schema.Table, now int64) {
	t := s.Schema.Table(was.ID)
	// The loads in the mode schema.GCLoading are not recorded, so they all end with that mode.
	endsLoading := !old.RecordsLoads(was) && s.RecordsLoads(t)
	// Another mode may have resumed by time. The repair times may then be those of repairs that have missed loaded
	// data.
	loads := s.LoadsOf(t.ID)
	beginsWaiting := old.GCMode(was) != schema.GCRepair && s.GCMode(t) == schema.GCRepair
	awaitsRepair := beginsWaiting && loads != nil && s.RepairedSince(t.ID, token.Whole()) <= loads.Until
	if !endsLoading && !awaitsRepair {
		return
	}
	l := s.loadsAsOf(t, now)
	if endsLoading {
		l.Until = now + loadGrace(t)
	}
	l.Resumed = false
	s.setLoads(l)
}

func (c ResumePurging) apply(s *State) (*State, error) {
	n := s
	for _, l := range s.Loads {
		if at := s.ResumesAt(&l); at != Never && at <= c.Now {
			l.Resumed = true
			n = n.withLoads(l)
		}
	}
	return n, nil
}

// NeedsRecordFarTimestamps reports whether RecordFarTimestamps is possible for a table, and would have an effect.
func (s *State) NeedsRecordFarTimestamps(id schema.TableID) bool {
	t := s.Schema.Table(id)
	if t == nil || t.Staged || t.HasFarTimestamps {
		return false
	}
	return s.Level >= Level3 && !ddl.IsLocal(s.Schema.Keyspaces[t.Keyspace])
}

func (c RecordFarTimestamps) apply(s *State) (*State, error) {
	if !s.NeedsRecordFarTimestamps(c.Table) {
		return s, nil
	}
	t := *s.Schema.Table(c.Table)
	t.HasFarTimestamps = true
	n := s.clone()
	n.Schema = s.Schema.With(s.Schema.Keyspaces[t.Keyspace].WithTable(t.Finish()))
	return n, nil
}

// loadsToChange returns a table and its loadsAsOf.
func (s *State) loadsToChange(id schema.TableID, now int64) (*schema.Table, TableLoads, error) {
	t := s.Schema.Table(id)
	if t == nil {
		return nil, TableLoads{}, helenus.Invalid("cannot load into the table with id %s: it does not exist",
			hex.EncodeToString(id[:]))
	}
	return t, s.loadsAsOf(t, now), nil
}

// loadsAsOf returns a copy of a table's record that allows for everything that it may have purged until now.
func (s *State) loadsAsOf(t *schema.Table, now int64) TableLoads {
	l := TableLoads{Table: t.ID}
	if old := s.LoadsOf(t.ID); old != nil {
		l = *old
		l.Running = slices.Clone(old.Running)
	}
	l.ImportableFrom = s.ImportableFrom(t, now)
	return l
}

func (s *State) withLoads(l TableLoads) *State {
	n := s.clone()
	n.setLoads(l)
	return n
}

// setLoads adds or replaces a table's record. It modifies s, which must be unpublished.
func (s *State) setLoads(l TableLoads) {
	s.Loads = slices.Clone(s.Loads)
	if i, ok := s.findLoads(l.Table); ok {
		s.Loads[i] = l
	} else {
		s.Loads = slices.Insert(s.Loads, i, l)
	}
}

func (s *State) findLoads(id schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.Loads, id,
		func(l TableLoads, id schema.TableID) int { return compareTables(l.Table, id) })
}

func (l *TableLoads) find(name string) (int, bool) {
	return slices.BinarySearchFunc(l.Running, name, func(x Load, name string) int { return cmp.Compare(x.Name, name) })
}

// noteRepairAfterLoad sets TableLoads.Resumed once a table's repair times allow it. It modifies s, which must be
// unpublished.
func (s *State) noteRepairAfterLoad(id schema.TableID, times token.Times) {
	i, ok := s.findLoads(id)
	if ok && !s.Loads[i].Resumed && times.Least(token.Whole()) > s.Loads[i].Until {
		s.Loads = slices.Clone(s.Loads)
		s.Loads[i].Resumed = true
	}
}

// forgetLoads removes the records of the tables for which gone is true. It modifies s, which must be unpublished.
func (s *State) forgetLoads(gone func(schema.TableID) bool) {
	isGone := func(l TableLoads) bool { return gone(l.Table) }
	if slices.ContainsFunc(s.Loads, isGone) {
		s.Loads = append([]TableLoads(nil), slices.DeleteFunc(slices.Clone(s.Loads), isGone)...)
	}
}

// loadsAreSorted reports whether s.Loads is in the order that its searches need.
func (s *State) loadsAreSorted() bool {
	unsorted := func(l TableLoads) bool {
		return !ascending(l.Running, func(a, b Load) int { return cmp.Compare(a.Name, b.Name) })
	}
	return ascending(s.Loads, func(a, b TableLoads) int { return compareTables(a.Table, b.Table) }) &&
		!slices.ContainsFunc(s.Loads, unsorted)
}
