package meta

import (
	"cmp"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// A load adds SSTables that an operator has supplied, by ctl load, import or refresh. Their rows and tombstones arrive
// in any order, on different nodes and by several commands. Two rules keep deleted rows from returning;
// docs/design/tombstones.md explains them.
//
//   - A load is refused if it has data whose tombstones may be gone already; see PurgePolicy.Importable.
//   - A load caps the purge horizon, from BeginLoad until a grace period after its EndLoad. In the mode schema.GCRepair,
//     the cap then also waits for a repair. Otherwise a tombstone could be purged before it has met its row. The cap of a
//     fresh load is just before its oldest data. Any other load may be part of a restore, and suspends purging.

const (
	// LoadGraceMax is the longest grace period after a load, in seconds; see loadGrace.
	LoadGraceMax = 12 * 3600
	// suspended is the cap that allows no purging.
	suspended = 0
	// loadsMax limits both the running loads and the caps of a table, and loadNameMax the bytes of a name.
	loadsMax, loadNameMax = 256, 128
)

// Load is a load that has begun and not ended. Its times are in seconds since 1970.
type Load struct {
	Name   string // identifies it among the loads of its table, and describes it to operators
	Active int64  // the time of its latest BeginLoad
	Cap    int64  // the purge horizon does not pass it; 0 if the load is not fresh
}

// LoadCap is the cap of a load that has ended. Its times are in seconds since 1970.
type LoadCap struct {
	Before int64 // see Load.Cap
	Until  int64 // the end of the load's grace period
}

// BeginLoad records that a load is about to add SSTables to a table. A load repeats it before it adds older data than
// it has announced, and from time to time to show that it is active.
type BeginLoad struct {
	Table schema.TableID
	Name  string
	Now   int64 // the proposer's time, in seconds since 1970
	// Oldest is the earliest timestamp or deletion time of the data, in seconds since 1970, or 0 if its age is unknown.
	Oldest int64
}

// EndLoad records that a load will add no more SSTables, and starts its grace period.
type EndLoad struct {
	Table schema.TableID
	Name  string // if empty, all loads of the table end
	Now   int64  // the proposer's time, in seconds since 1970
}

// ResumePurging lifts the caps whose time has passed, in the tables that need no repair after a load. Nodes do not
// decide that by their clocks. One that had not heard of a further BeginLoad yet would purge the loaded tombstones,
// although that load relies on them.
type ResumePurging struct {
	Now int64 // the proposer's time, in seconds since 1970
}

// Kind implements Change.
func (BeginLoad) Kind() string { return "begin_load" }

// Kind implements Change.
func (EndLoad) Kind() string { return "end_load" }

// Kind implements Change.
func (ResumePurging) Kind() string { return "resume_purging" }

// RecordsLoads reports whether SSTables may be loaded into the table only after a BeginLoad. A staged table and one in
// the mode schema.GCLoading need none, because they purge nothing until their job has loaded everything.
func (p PurgePolicy) RecordsLoads() bool {
	if p.table == nil || p.table.Staged || p.table.Options.GCMode() == schema.GCLoading {
		return false
	}
	ks := p.state.Schema.Keyspaces[p.table.Keyspace]
	return ks != nil && !ddl.IsLocal(ks)
}

// RunningLoads returns the loads that have not ended, sorted by name. The caller must not modify them.
func (p PurgePolicy) RunningLoads() []Load { return p.record().Running }

// RunningLoad returns the running load with a name.
func (p PurgePolicy) RunningLoad(name string) (l Load, ok bool) {
	r := p.record()
	if i, ok := r.findLoad(name); ok {
		return r.Running[i], true
	}
	return Load{}, false
}

// Protects reports whether the loads on record keep every tombstone that matters to data from the time oldest on. If
// not, a compaction could purge such a tombstone as soon as the data has been added.
func (p PurgePolicy) Protects(oldest, now int64) bool {
	r := p.record()
	// A repair that began after a cap's grace period can lift it, although it has missed the data.
	r.liftCaps(func(c LoadCap) bool { return c.Until <= now })
	return !p.RecordsLoads() || r.loadCap() <= freshCap(oldest)
}

// Covers reports whether a load's cap suffices for data from the time oldest on.
func (l Load) Covers(oldest int64) bool { return l.Cap <= freshCap(oldest) }

// freshCap returns the cap for data from the time oldest on. An expired cell is purged by the time at which its
// coordinator wrote it. SSTables do not list those times, which can be PurgeMargin before the timestamps.
func freshCap(oldest int64) int64 { return max(oldest, suspended+PurgeMargin) - PurgeMargin }

// SuspendedAt returns the time since which loads have kept the table from purging anything, or 0.
func (p PurgePolicy) SuspendedAt() int64 {
	if p.Mode() == schema.GCDisabled {
		return 0
	}
	return p.record().SuspendedAt
}

// NextResumption returns the earliest Unix second at which ResumePurging has an effect, or Never.
func (s *State) NextResumption() int64 {
	at := int64(Never)
	for _, r := range s.PurgeRecords {
		if len(r.Caps) > 0 {
			at = min(at, s.PurgePolicyOf(r.Table).liftsAt(r.Caps[0]))
		}
	}
	return at
}

// liftsAt returns the time at which a cap is lifted without a repair, or Never if it waits for one. A table that purges
// nothing keeps its caps, because the age check would take the loaded tombstones for purged.
func (p PurgePolicy) liftsAt(c LoadCap) int64 {
	switch {
	case p.Mode() == schema.GCDisabled, p.WaitsForRepair():
		return Never
	case p.state.NeedsRepair(p.table.Keyspace):
		// The replicas may have got different data. As after a delete, the operator has gc_grace_seconds to repair them.
		return c.Until + max(0, p.grace()-LoadGraceMax)
	}
	return c.Until
}

// loadGrace returns the seconds for which a load's cap lasts at least after its end. A command that begins within that
// time continues the same restore. The upper limit lets a table that is restored every day purge in between.
func (p PurgePolicy) loadGrace() int64 { return min(max(p.grace(), PurgeMargin), LoadGraceMax) }

// capFor returns the cap of a load whose oldest data is from the given time.
func (p PurgePolicy) capFor(oldest, now int64) int64 {
	// Older data suggests a restore, whose further commands may bring rows of any age.
	if isFresh := oldest >= max(p.highestHorizon(now), now-max(p.grace(), oneDay)); !isFresh {
		return suspended
	}
	return freshCap(oldest)
}

// loadCap returns the lowest cap of all loads, or Never.
func (r PurgeRecord) loadCap() int64 {
	least := int64(Never)
	if len(r.Caps) > 0 {
		least = r.Caps[0].Before
	}
	for _, l := range r.Running {
		least = min(least, l.Cap)
	}
	return least
}

func (r *PurgeRecord) findLoad(name string) (int, bool) {
	return slices.BinarySearchFunc(r.Running, name, func(x Load, name string) int { return cmp.Compare(x.Name, name) })
}

func (b BeginLoad) apply(s *State) (*State, error) {
	p, err := s.policyToLoad(b.Table)
	if err != nil {
		return nil, err
	}
	r := p.recordWithAllowance(b.Now)
	r.Running = slices.Clone(r.Running)
	i, running := r.findLoad(b.Name)
	switch {
	case b.Name == "" || len(b.Name) > loadNameMax:
		return nil, helenus.Invalid("the name of a load must have 1 to %d bytes", loadNameMax)
	case !running && len(r.Running) >= loadsMax:
		return nil, helenus.Invalid("table %s already has %d unfinished loads: end them with ctl endload %s %s",
			p.table.QualifiedName(), len(r.Running), p.table.Keyspace, p.table.Name)
	case !running:
		r.Running = slices.Insert(r.Running, i, Load{Name: b.Name, Cap: Never})
	}
	l := &r.Running[i]
	l.Active = b.Now
	if !l.Covers(b.Oldest) { // a load does not stop being fresh because it takes long
		l.Cap = p.capFor(b.Oldest, b.Now)
	}
	// This load outlasts the caps that are no lower. If one of them were lifted meanwhile, the age check would take its
	// tombstones for purged, and refuse the rest of a restore.
	r.Caps = without(r.Caps, func(x LoadCap) bool { return x.Before >= l.Cap })
	r.noteSuspension(b.Now)
	return s.withPurgeRecord(r), nil
}

func (e EndLoad) apply(s *State) (*State, error) {
	p, err := s.policyToLoad(e.Table)
	if err != nil {
		return nil, err
	}
	r := p.record()
	until := e.Now + p.loadGrace()
	ends := func(l Load) bool { return e.Name == "" || l.Name == e.Name }
	// Ending all loads also corrects the grace periods that a wrong clock has made too long.
	isTooLong := func(x LoadCap) bool { return e.Name == "" && x.Until > e.Now+p.loadGrace()+PurgeMargin }
	lowest := int64(Never)
	for _, l := range r.Running {
		if ends(l) {
			lowest = min(lowest, l.Cap)
			until = max(until, l.Active+p.loadGrace()) // the proposer may have paused since it read its clock
		}
	}
	if i := slices.IndexFunc(r.Caps, isTooLong); i >= 0 {
		lowest = min(lowest, r.Caps[i].Before)
	}
	if lowest == Never && !slices.ContainsFunc(r.Running, ends) {
		return s, nil
	}
	r.Running = without(r.Running, ends)
	r.Caps = without(r.Caps, isTooLong)
	// Repairs that are running or finished may have missed loaded data. Their times are before until, so they do not
	// lift the cap, and need not be aborted.
	r.addCap(LoadCap{Before: lowest, Until: until})
	return s.withPurgeRecord(r), nil
}

func (rp ResumePurging) apply(s *State) (*State, error) {
	n := s
	for _, r := range s.PurgeRecords {
		p := s.PurgePolicyOf(r.Table)
		hasPassed := func(x LoadCap) bool { return p.liftsAt(x) != Never && p.liftsAt(x) <= rp.Now }
		if r.liftCaps(hasPassed) {
			n = n.withPurgeRecord(r)
		}
	}
	return n, nil
}

// liftRepairedCaps lifts the caps of a table that its released times have passed in every range. Its repair times do not
// suffice: a lowered repair still admits hints from before the load, whose rows a loaded tombstone may delete. It
// modifies s, which must be unpublished.
func (s *State) liftRepairedCaps(id schema.TableID, released token.Times) {
	p := s.PurgePolicyOf(id)
	r := p.record()
	if len(r.Caps) == 0 || p.Mode() == schema.GCDisabled {
		return
	}
	repaired := released.Least(token.Whole())
	if r.liftCaps(func(c LoadCap) bool { return c.Until < repaired }) {
		s.setPurgeRecord(r)
	}
}

// addCap adds a cap, unless another one is as low and lasts as long. It does not modify the old list.
func (r *PurgeRecord) addCap(c LoadCap) {
	covers := func(a, b LoadCap) bool { return a.Before <= b.Before && a.Until >= b.Until }
	if c.Before == Never || slices.ContainsFunc(r.Caps, func(x LoadCap) bool { return covers(x, c) }) {
		return
	}
	r.Caps = append(without(r.Caps, func(x LoadCap) bool { return covers(c, x) }), c)
	slices.SortFunc(r.Caps, func(a, b LoadCap) int { return cmp.Compare(a.Before, b.Before) })
	if len(r.Caps) <= loadsMax {
		return
	}
	// Merge the two caps that end closest together, which prolongs the lower one least. The lowest of all is left alone,
	// because regular loads could prolong it again and again, so that the horizon would never advance.
	closest := 2
	for i := 3; i < len(r.Caps); i++ {
		if r.Caps[i].Until-r.Caps[i-1].Until < r.Caps[closest].Until-r.Caps[closest-1].Until {
			closest = i
		}
	}
	r.Caps[closest].Before = r.Caps[closest-1].Before
	r.Caps = slices.Delete(r.Caps, closest-1, closest)
}

// liftCaps removes the caps that have passed, and reports whether there were any. It does not modify the old list.
func (r *PurgeRecord) liftCaps(hasPassed func(LoadCap) bool) bool {
	if !slices.ContainsFunc(r.Caps, hasPassed) {
		return false
	}
	for _, c := range r.Caps {
		if hasPassed(c) {
			r.Lifted = LoadCap{Before: min(r.Lifted.Before, c.Before), Until: max(r.Lifted.Until, c.Until)}
		}
	}
	r.Caps = without(r.Caps, hasPassed)
	if r.loadCap() != suspended {
		r.SuspendedAt = 0
	}
	return true
}

// noteSuspension sets SuspendedAt if a suspension has just begun.
func (r *PurgeRecord) noteSuspension(now int64) {
	if r.SuspendedAt == 0 && r.loadCap() == suspended {
		r.SuspendedAt = now
	}
}

// capForNewMode adds a cap if the table has loaded data that its new options are not ready to purge.
func (r *PurgeRecord) capForNewMode(was, is PurgePolicy, now int64) {
	// The loads in the mode schema.GCLoading are not recorded, so they all end with that mode.
	if !was.RecordsLoads() && is.RecordsLoads() {
		r.addCap(LoadCap{Before: suspended, Until: now + is.loadGrace()})
	}
	// Another mode lifts caps by time. The repair times may then come from repairs that have missed loaded data.
	beginsWaiting := !was.WaitsForRepair() && is.WaitsForRepair()
	released := is.state.repairRecord(is.id).Released.Least(token.Whole())
	if beginsWaiting && r.Lifted.Until > 0 && released <= r.Lifted.Until {
		r.addCap(r.Lifted)
	}
	r.noteSuspension(now)
}

func (s *State) policyToLoad(id schema.TableID) (PurgePolicy, error) {
	p := s.PurgePolicyOf(id)
	if p.table == nil {
		return p, helenus.Invalid("cannot load into the table with id %s: it does not exist", id)
	}
	return p, nil
}

func (s *State) withPurgeRecord(r PurgeRecord) *State {
	n := s.clone()
	n.setPurgeRecord(r)
	return n
}
