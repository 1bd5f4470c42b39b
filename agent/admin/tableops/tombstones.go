package tableops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/agent/load"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/compact"
)

const (
	// heavyReadSpan is how long a table counts as affected after a read above a tombstone threshold. It is longer than
	// the interval at which the repair scheduler polls the nodes.
	heavyReadSpan = 15 * time.Minute
	// Expired SSTables waste space if they take at least wasteBytesMin and 1/wasteShare of their table.
	wasteBytesMin, wasteShare = 64 << 20, 5
	// blockersShown is how many of the SSTables that block expired ones are named.
	blockersShown = 3
	// suspensionMax is how long loads may suspend purging before ctl doctor warns. It leaves time for a restore, its grace
	// period, and the next automatic repair.
	suspensionMax = 4 * 24 * time.Hour
	// Unpurged data or stuck garbage threatens to fill a disk once it takes 1/unpurgedShare of the free space. ctl doctor
	// then names the unpurgedShown tables that have most of it.
	unpurgedShare, unpurgedShown = 4, 3
	// keptLinesMax limits the summary of a compaction, which may cover thousands of tables.
	keptLinesMax = 20
)

// UnderTombstonePressure returns the tables that an early repair would relieve, because it would release tombstones
// that slow down reads, or expired SSTables or Paxos rounds that waste space.
func (a *Admin) UnderTombstonePressure(ctx context.Context) (out []*schema.Table) {
	state := a.opts.Members.State()
	excess := a.excessRounds(ctx)

	for _, info := range a.opts.Store.Tables() {
		t, rounds := info.Table, excess[info.Table.ID]
		policy := state.PurgePolicy(t)
		releasesTombstones := policy.WaitsForRepair() && a.repairWouldRelieve(t, policy)
		if !releasesTombstones && rounds.ReleasableBytes <= rounds.Bytes/2 {
			continue
		}

		out = append(out, t)
		if t.View != nil && state.Schema.Table(t.View.Base) != nil { // see meta.BaseRepair
			out = append(out, state.Schema.Table(t.View.Base))
		}
	}
	return out
}

// repairWouldRelieve reports whether a table is under tombstone pressure that a repair would reduce now. No repair
// releases data whose gc_grace_seconds have not passed, or that a load holds back.
func (a *Admin) repairWouldRelieve(t *schema.Table, policy meta.PurgePolicy) bool {
	r := a.opts.Store.Retention(t.ID)
	heavyReads := a.hasHeavyReads(&r)
	if !heavyReads && !wastes(r.Expired.Bytes, &r) {
		return false
	}
	horizon := policy.HorizonAfterRepair(a.opts.Clock.Now().Unix())
	repaired := a.opts.Store.RetentionAt(t.ID, token.Times{Plus: horizon})
	if heavyReads && repaired.Retained < r.Retained {
		return true
	}
	return wastes(r.Expired.Bytes, &r) && repaired.Expired.Bytes < r.Expired.Bytes
}

func (a *Admin) hasHeavyReads(r *store.Retention) bool {
	return a.opts.Clock.Now().Sub(r.HeavyRead.At).Abs() < heavyReadSpan
}

func wastes(bytes int64, r *store.Retention) bool {
	return bytes >= wasteBytesMin && bytes*wasteShare >= r.FileBytes
}

// retention reports the deleted and expired data of a table, and explains why it is kept.
func (a *Admin) retention(t *schema.Table) report.Retention {
	r := a.opts.Store.Retention(t.ID)
	state := a.opts.Members.State()
	out := report.Retention{Mode: state.PurgePolicy(t).Mode(), Retained: r.Retained + r.Unrepaired,
		Purgeable: r.Purgeable, ExpiredBytes: r.Expired.Bytes + r.Blocked.Bytes}
	out.WastesSpace = wastes(out.ExpiredBytes, &r)
	var held []string
	if r.Retained > 0 {
		held = append(held, tombstonesText(r.Retained))
	}
	if a.hasHeavyReads(&r) {
		out.HeavyRead = &report.HeavyRead{Tombstones: r.HeavyRead.Tombstones, PastGrace: r.HeavyRead.PastGrace,
			Failed: r.HeavyRead.Failed}
	}
	if r.Expired.SSTables > 0 {
		held = append(held, expiredText(r.Expired))
	}
	if len(held) > 0 {
		h := a.horizonHold(state, t, &r)
		h.What = strings.Join(held, " and ")
		out.Holds = append(out.Holds, h)
	}
	out.Holds = append(out.Holds, otherHolds(t, &r)...)
	return out
}

// horizonHold explains what keeps the purge horizon of a table from reaching r.Horizon.
func (a *Admin) horizonHold(state *meta.State, t *schema.Table, r *store.Retention) (h report.Hold) {
	policy := state.PurgePolicy(t)
	mode := policy.Mode()
	wait := policy.Wait(r.Horizon, a.opts.Clock.Now().Unix())
	switch {
	case r.Receiving:
		return report.Hold{Why: "SSTables that are being streamed or imported may have the deleted rows",
			Until: "the transfer ends", Release: "none; ctl netstats shows the progress"}
	case mode == schema.GCDisabled:
		return report.Hold{Why: "tombstone_gc is 'disabled'", Until: "that option changes",
			Release: alterWith(t, "tombstone_gc = {'mode': 'repair'}")}
	case wait.RunningLoad != "" || wait.LoadUntil != 0:
		return a.withGrace(a.loadHold(t, policy, wait), t, mode, wait)
	case wait.BaseRepair:
		return a.baseRepairHold(state, t, wait)
	case wait.RepairTime != 0:
		return a.repairHold(state, t, wait)
	case mode == schema.GCImmediate:
		h = report.Hold{Why: "they are less than a minute old", After: time.Unix(r.Horizon, 0),
			Release: noneNeeded(t, r)}
	default:
		grace := int64(t.Options.GCGraceSeconds)
		h = report.Hold{Why: fmt.Sprintf("gc_grace_seconds is %d", grace), After: time.Unix(wait.GraceUntil, 0),
			Release: lowerGrace(t, mode)}
		if p := state.Placement(t.Keyspace); mode == schema.GCTimeout && p != nil && p.Strategy.Factor() > 1 {
			h.Release = command("repair", t) + ", so that deleted rows cannot return, then " + h.Release
		}
	}

	h.After = h.After.UTC()
	h.Until = h.After.Format(time.RFC3339)
	return h
}

// loadHold explains when the loads into a table stop holding back its purge horizon.
func (a *Admin) loadHold(t *schema.Table, policy meta.PurgePolicy, wait meta.PurgeWait) report.Hold {
	if wait.RunningLoad != "" {
		return report.Hold{Why: "an unfinished load (" + wait.RunningLoad + ") may add the deleted rows",
			Until: "that load and its grace period end", Release: "finish the load, or run " + load.EndCommand(t)}
	}
	after := time.Unix(wait.LoadUntil, 0).UTC()
	if !policy.WaitsForRepair() {
		return report.Hold{Why: "SSTables were loaded, and a further command may add the deleted rows", After: after,
			Until: after.Format(time.RFC3339), Release: command("compact", t) + " after that time"}
	}
	after = after.Add(a.opts.Settings.LongestRequest()) // a repair records a time that much before its start
	return report.Hold{Why: "SSTables were loaded, and a repair must confirm that all replicas have their deletes",
		After: after, Until: "a repair of all ranges that starts after " + after.Format(time.RFC3339),
		Release: command("repair", t) + " after that time"}
}

// alterWith returns the statement that sets an option of a table or view.
func alterWith(t *schema.Table, option string) string {
	if t.View != nil {
		return "ALTER MATERIALIZED VIEW " + t.QualifiedName() + " WITH " + option
	}
	return "ALTER TABLE " + t.QualifiedName() + " WITH " + option
}

// lowerGrace returns the statement that makes a table with the given tombstone_gc mode purge sooner.
func lowerGrace(t *schema.Table, mode string) string {
	text := alterWith(t, "gc_grace_seconds = SECONDS")
	if mode == schema.GCRepair {
		text += " (above 0, so that tombstones still wait for a repair)"
	}
	return text
}

// repairHold explains which repair releases the tombstones of a table, and whether gc_grace_seconds holds them back for
// longer.
func (a *Admin) repairHold(state *meta.State, t *schema.Table, wait meta.PurgeWait) report.Hold {
	h := report.Hold{
		Why: "tombstone_gc is 'repair': a repair must first confirm that all replicas have the deletes",
		// A repair records a time that is the longest request timeout before its start.
		After:   time.Unix(wait.RepairTime, 0).Add(a.opts.Settings.LongestRequest()).UTC(),
		Release: command("repair", t),
	}

	after := h.After.Format(time.RFC3339)
	switch {
	case wait.SecondRepair:
		h.Until = "the table's second repair, which must start an hour after its first and after " + after
		h.Release += ", now and again after that time"
	case h.After.After(a.opts.Clock.Now()):
		h.Until = "a repair that starts after " + after
		h.Release += " after that time"
	default:
		h.Until = "the next repair"
	}

	down := a.downMembers(state)
	switch silent := state.Node(state.SilentMember); {
	case len(down) > 0:
		h.Why += fmt.Sprintf(". That needs every member, and %s is down", down[0])
		h.Release = fmt.Sprintf("start, replace or remove %s, then %s", strings.Join(down, ", "), h.Release)
	case wait.Lowered && silent != nil:
		name := state.NameOf(silent.Broadcast)
		h.Why += fmt.Sprintf(". That needs every member, and %s did not respond to the last repair", name)
		h.Release = fmt.Sprintf("check that all nodes can reach %s, then %s", name, h.Release)
	case wait.Lowered:
		h.Why = "the last repair had to admit hints or batches that some member might hold, and " + h.Why
	}
	if !state.HasLiveMajority(a.opts.Members.Alive) {
		h.Why += "; no repair counts without a majority of the metadata voters"
		h.Release = "bring back a majority of the voters (see ctl metadata status), then " + h.Release
	}
	return a.withGrace(h, t, schema.GCRepair, wait)
}

// withGrace adds gc_grace_seconds to a hold, if they keep the tombstones for longer.
func (a *Admin) withGrace(h report.Hold, t *schema.Table, mode string, wait meta.PurgeWait) report.Hold {
	grace := int64(t.Options.GCGraceSeconds)
	if end := time.Unix(wait.GraceUntil, 0).UTC(); end.After(h.After) && end.After(a.opts.Clock.Now()) {
		h.After = end
		h.Why = fmt.Sprintf("gc_grace_seconds is %d, and %s", grace, h.Why)
		h.Until = end.Format(time.RFC3339) + " and " + h.Until
		h.Release = lowerGrace(t, mode) + ", then " + h.Release
	}
	return h
}

// baseRepairHold is repairHold for a view that also waits for a repair of its base table.
func (a *Admin) baseRepairHold(state *meta.State, view *schema.Table, wait meta.PurgeWait) report.Hold {
	h := a.repairHold(state, view, wait)
	if base := state.Schema.Table(view.View.Base); base != nil {
		h.Why += "; a view also waits for a repair of its table, " + base.QualifiedName()
		h.Until += ", then a repair of the table and up to four of the view"
		h.Release += "; then " + command("repair", base) + ", and " + command("repair", view) +
			" up to four times, more than an hour apart"
	}
	return h
}

// downMembers returns the names of the members that are down. Each keeps all repairs from releasing tombstones; see
// meta.State.LowerForSilent.
func (a *Admin) downMembers(state *meta.State) (out []string) {
	for _, n := range state.Nodes {
		if !a.opts.Members.Alive(n.HostID) {
			out = append(out, state.NameOf(n.Broadcast))
		}
	}
	return out
}

// otherHolds explains why data is kept even though the purge horizon has passed it.
func otherHolds(t *schema.Table, r *store.Retention) (out []report.Hold) {
	if r.Blocked.SSTables > 0 {
		h := report.Hold{What: expiredText(r.Blocked), Why: "the memtable has data that is no newer",
			Until: "the node has checked their partitions one by one", Release: noneNeeded(t, r)}
		if len(r.Blockers) > 0 {
			var names []string
			for _, d := range r.Blockers[:min(len(r.Blockers), blockersShown)] {
				names = append(names, d.String())
			}
			if more := len(r.Blockers) - len(names); more > 0 {
				names = append(names, fmt.Sprintf("%d more", more))
			}
			h.Why = "overlapping SSTables have data that is no newer (" + strings.Join(names, ", ") + ")"
		}
		out = append(out, h)
	}

	if r.Unrepaired > 0 {
		out = append(out, report.Hold{What: tombstonesText(r.Unrepaired),
			Why:   "their SSTables are in a repair session of Cassandra, or only_purge_repaired_tombstones is set",
			Until: "their SSTables are marked as repaired", Release: command("repair", t)})
	}

	if r.Purgeable > 0 {
		out = append(out, report.Hold{
			What:    tombstonesText(r.Purgeable) + " that reads no longer count",
			Why:     "no compaction has merged them with all older data yet",
			Until:   "such a compaction, which starts once garbage is over its budget",
			Release: noneNeeded(t, r),
		})
	}
	return out
}

// noneNeeded is the Release of data that the node reclaims by itself.
func noneNeeded(t *schema.Table, r *store.Retention) string {
	return "none is needed; to remove them sooner, " + purgeCommand(t, r)
}

// purgeCommand returns the command that removes purgeable data. A major compaction would merge all time windows.
func purgeCommand(t *schema.Table, r *store.Retention) string {
	if r.Windowed {
		return command("garbagecollect", t)
	}
	return command("compact", t)
}

// command returns the ctl command that runs on a table on all nodes.
func command(name string, t *schema.Table) string {
	return fmt.Sprintf("ctl %s --all %s %s", name, t.Keyspace, t.Name)
}

func tombstonesText(n int64) string {
	if n == 1 {
		return "1 tombstone"
	}
	return fmt.Sprintf("about %d tombstones", n)
}

func expiredText(n compact.Amount) string {
	noun := "SSTables"
	if n.SSTables == 1 {
		noun = "SSTable"
	}
	return fmt.Sprintf("%d expired %s (%s)", n.SSTables, noun, bytesize.Format(n.Bytes))
}

// explainKept logs what a compaction that an operator requested could not purge from user tables, and returns that as
// text for the operator.
func (a *Admin) explainKept(tables []*schema.Table) string {
	var lines []string
	for _, t := range tables {
		if meta.IsSystemKeyspace(t.Keyspace) {
			continue
		}
		for _, h := range a.retention(t).Holds {
			a.opts.Log.Info("compaction kept deleted data", "table", t.QualifiedName(), "what", h.What, "why", h.Why,
				"until", h.Until, "release", h.Release)
			lines = append(lines, fmt.Sprintf("%s: %s To release them: %s", t.QualifiedName(), &h, h.Release))
		}
	}
	if more := len(lines) - keptLinesMax; more > 0 {
		lines = append(lines[:keptLinesMax], fmt.Sprintf("%d more are in the node's log and in ctl tablestats.", more))
	}
	return strings.Join(lines, "\n")
}

// troubles lists the user tables about which ctl doctor warns.
func (a *Admin) troubles(ctx context.Context, _ report.Empty) (report.TableTroubles, error) {
	out := report.TableTroubles{Tables: []report.TableTrouble{}}
	large := a.opts.Settings.Config().Partitions.WarnBytes
	free, _, err := a.opts.Store.Space()
	if err != nil {
		free = math.MaxInt64 // the rule disk-space reports the error
	}

	unpurged := a.unpurged(free)
	stuck := a.stuckGarbage(free)
	stale := a.staleAwaits()
	excess := a.excessRounds(ctx)
	for _, f := range a.opts.Store.TableStats() {
		if meta.IsSystemKeyspace(f.Table.Keyspace) {
			continue
		}
		one := report.TableTrouble{Keyspace: f.Table.Keyspace, Table: f.Table.Name, Retention: a.retention(f.Table)}
		if n := len(f.Sizes); large > 0 && n > 0 && f.Sizes[n-1].Begin > large {
			one.LargePartitionBytes = f.Sizes[n-1].Begin
		}
		one.ViewKey = viewKey(a.opts.Members.State(), f.Table)
		one.AbandonedLoads = load.Abandoned(a.opts.Members.State(), f.Table, a.opts.Clock.Now())
		one.Suspension = a.longSuspension(f.Table)
		one.Unpurged = unpurged[f.Table.ID]
		one.StaleAwaits = stale[f.Table.ID]
		one.AcceptedLoss = len(a.opts.Store.Loss(f.Table.ID).Accepted) > 0
		one.StuckGarbage = stuck[f.Table.ID]
		one.KeptTombstones = a.keptTombstones(f.Table, free)
		if rounds := excess[f.Table.ID]; rounds.OverdueBytes > rounds.Bytes/2 {
			isRepaired := a.opts.Members.State().NeedsRepair(f.Table.Keyspace)
			one.PaxosRounds = &report.PaxosRounds{Bytes: rounds.Bytes, SingleReplica: !isRepaired}
		}

		hasTombstones := one.Retention.HeavyRead != nil || one.Unpurged != nil || one.KeptTombstones != nil
		hasGarbage := hasTombstones || one.Retention.WastesSpace || one.StuckGarbage != nil || one.PaxosRounds != nil
		isHeldByLoads := len(one.AbandonedLoads) > 0 || one.Suspension != nil
		lacksWrites := len(one.StaleAwaits) > 0 || one.AcceptedLoss
		if hasGarbage || isHeldByLoads || one.LargePartitionBytes > 0 || lacksWrites {
			out.Tables = append(out.Tables, one)
		}
	}
	return out, nil
}

// viewKey returns the report.TableTrouble.ViewKey of a table.
func viewKey(state *meta.State, t *schema.Table) *report.ViewKey {
	if t.View == nil || t.View.Added == "" {
		return nil
	}
	base := state.Schema.Table(t.View.Base)
	if base == nil {
		return nil // it was dropped, and the store has yet to follow
	}

	keyspace := types.QuoteName(t.Keyspace) + "."
	return &report.ViewKey{
		View:    keyspace + types.QuoteName(t.Name),
		Base:    keyspace + types.QuoteName(base.Name),
		Column:  types.QuoteName(t.View.Added),
		Indexed: slices.ContainsFunc(base.Indexes, func(x schema.Index) bool { return x.Column == t.View.Added }),
	}
}

// staleAwaits returns the report.TableTrouble.StaleAwaits of each table.
func (a *Admin) staleAwaits() map[schema.TableID][]string {
	state := a.opts.Members.State()
	out := map[schema.TableID][]string{}
	isSelf := func(n *ring.Node) bool { return n.HostID == a.opts.Members.Self() }
	for _, l := range a.opts.Store.Losses() {
		placement := state.Placement(l.Table.Keyspace)
		if placement == nil {
			continue // it was dropped, and the store has yet to follow
		}
		down := map[string]bool{}
		for _, r := range placement.Ranges() {
			if !slices.ContainsFunc(r.Replicas, isSelf) || !slices.ContainsFunc(l.Stale, r.Range.Intersects) {
				continue
			}
			for _, n := range r.Replicas {
				if !a.opts.Members.Alive(n.HostID) {
					down[n.HostID.String()] = true
				}
			}
		}
		out[l.Table.ID] = slices.Sorted(maps.Keys(down))
	}
	return out
}

// unpurged describes the tables with most data that is kept beyond its gc_grace_seconds, if all such data together
// threatens to fill the disk.
func (a *Admin) unpurged(free int64) map[schema.TableID]*report.Unpurged {
	type overdue struct {
		store.Retention
		table *schema.Table
		bytes int64
	}
	state := a.opts.Members.State()
	now := a.opts.Clock.Now().Unix()
	var all []overdue
	var total int64
	for _, info := range a.opts.Store.Tables() {
		t := info.Table
		if meta.IsSystemKeyspace(t.Keyspace) || state.Schema.Table(t.ID) == nil || t.Staged {
			continue
		}

		garbage := a.opts.Store.Garbage(t.ID)
		bytes := a.overdueBytes(state, t, &garbage)
		if bytes == 0 {
			continue
		}

		r := a.opts.Store.Retention(t.ID)
		// Without this, the hold would blame gc_grace_seconds.
		r.Horizon = min(r.Horizon, state.PurgePolicy(t).PastGraceBefore(now))
		all = append(all, overdue{r, t, bytes})
		total += bytes
	}
	if !threatensDisk(total, free) {
		return nil
	}

	slices.SortStableFunc(all, func(x, y overdue) int { return cmp.Compare(y.bytes, x.bytes) })
	out := map[schema.TableID]*report.Unpurged{}
	for _, o := range all[:min(len(all), unpurgedShown)] {
		out[o.table.ID] = &report.Unpurged{Bytes: o.bytes, NodeBytes: total, FreeBytes: free,
			Hold: a.unpurgedHold(state, o.table, &o.Retention)}
	}
	return out
}

// unpurgedHold is horizonHold for data whose space is needed back.
func (a *Admin) unpurgedHold(state *meta.State, t *schema.Table, r *store.Retention) report.Hold {
	h := a.horizonHold(state, t, r)
	h.What = "expired and deleted data"
	if !state.PurgePolicy(t).WaitsForRepair() {
		return h
	}
	if len(a.downMembers(state)) > 0 && state.HasLiveMajority(a.opts.Members.Alive) {
		h.Release += ". If the disk would fill first: " + alterWith(t, "tombstone_gc = {'mode': 'timeout'}") +
			"; deleted rows then return from a replica that has missed their delete"
	}
	return h
}

// longSuspension describes a suspension of a table's purging that has lasted for suspensionMax, or returns nil.
func (a *Admin) longSuspension(t *schema.Table) *report.Suspension {
	policy := a.opts.Members.State().PurgePolicy(t)
	now := a.opts.Clock.Now()
	since := time.Unix(policy.SuspendedAt(), 0).UTC()
	if policy.SuspendedAt() == 0 || now.Sub(since) < suspensionMax {
		return nil
	}
	// Only the loads that suspend purging keep the horizon from reaching the first second.
	return &report.Suspension{Since: since, Hold: a.loadHold(t, policy, policy.Wait(1, now.Unix()))}
}

// hasLargePartitions reports whether largePartitions may find any in a table.
func (a *Admin) hasLargePartitions(f *store.TableStats) bool {
	c := &a.opts.Settings.Config().Partitions
	n := len(f.Sizes)
	return c.Listed && n > 0 && f.Sizes[n-1].End >= c.ListedBytesMin
}

func (a *Admin) largePartitions(ctx context.Context, r report.TablesRequest) (report.LargePartitions, error) {
	out, c := report.LargePartitions{Partitions: []report.LargePartition{}}, &a.opts.Settings.Config().Partitions
	tables, err := a.Tables(r)
	if err != nil || !c.Listed {
		return out, err
	}
	for _, t := range tables {
		largest, err := a.opts.Store.LargestPartitions(ctx, t.ID, c.ListedBytesMin, c.ListedMax)
		if err != nil {
			return out, err
		}
		for _, p := range largest {
			out.Partitions = append(out.Partitions,
				report.LargePartition{Keyspace: t.Keyspace, Table: t.Name, Key: t.FormatKey(p.Key), Bytes: p.Bytes})
		}
	}
	return out, nil
}
