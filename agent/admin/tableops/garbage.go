package tableops

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/compact"
)

const (
	// notableBytesMin is the size from which ctl doctor reports garbage or tombstones on a disk with plenty of space.
	notableBytesMin = 1 << 30
	// advisedGraceSeconds is the gc_grace_seconds that ctl doctor advises for a table that consists of tombstones.
	advisedGraceSeconds = 24 * 60 * 60
)

// threatensDisk reports whether data that cannot be freed is so large that it may fill the disk.
func threatensDisk(bytes, freeBytes int64) bool { return bytes*unpurgedShare >= freeBytes }

func garbageReport(g *store.TableGarbage) *report.Garbage {
	if g.MeasuredAt.IsZero() {
		return &report.Garbage{}
	}
	return &report.Garbage{
		Bytes:          new(g.GarbageBytes),
		TombstoneBytes: new(g.TombstoneBytes),
		MeasuredAt:     g.MeasuredAt.UTC(),
	}
}

func isStuck(g *store.TableGarbage) bool {
	return g.Obstacle != compact.NoObstacle && g.GarbageBytes > 0
}

// obstacleHold explains why the node does not reclaim the garbage of a table for which isStuck is true.
func (a *Admin) obstacleHold(t *schema.Table, g *store.TableGarbage) report.Hold {
	r := a.opts.Store.Retention(t.ID)
	h := report.Hold{What: "about " + bytesize.Format(g.GarbageBytes) + " of garbage"}

	switch g.Obstacle {
	case compact.GarbageScattered:
		h.Why = "the garbage is scattered, so that no compaction would free 5% of what it reads"
		h.Until = "there is more of it"
		h.Release = purgeCommand(t, &r) + ", which rewrites the whole table"
	case compact.GarbageBlocked:
		h.Why = "purging it would merge time windows"
		h.Until = "the older windows expire"
		h.Release = command("compact", t) + ", which merges all windows into one"
	case compact.GarbagePinned:
		h.Why = "a snapshot or a backup pins its SSTables, so that a compaction would free nothing"
		h.Until = "the snapshot is deleted or the backup ends"
		h.Release = "on the node, ctl listsnapshots and ctl clearsnapshot -t NAME; ctl backup status shows the uploads"
	case compact.CompactionDisabled:
		h.Why = "automatic compaction is disabled"
		h.Until = "compaction is enabled"
		h.Release = enableCompaction(t)
	default:
		h.Why = "the output of a compaction does not fit on the disk"
		h.Until = "there is more free space"
		h.Release = "on the node, ctl listsnapshots and ctl clearsnapshot -t NAME, or enlarge the disk"
	}
	return h
}

// enableCompaction returns the commands that enable the automatic compaction of a table, also across restarts.
func enableCompaction(t *schema.Table) string {
	text := command("enableautocompaction", t)
	if enabled, ok := t.Options.Compaction["enabled"]; !ok || enabled == "true" {
		return text
	}

	options := maps.Clone(t.Options.Compaction)
	delete(options, "enabled")
	return alterWith(t, "compaction = "+schema.MapLiteral(options)) + ", then " + text
}

// stuckGarbage describes the tables with most garbage that the node is not reclaiming, as far as that garbage matters.
// On a volume that is at its budget, most tables have a little garbage that is not worth a compaction.
func (a *Admin) stuckGarbage(freeBytes int64) map[schema.TableID]*report.StuckGarbage {
	type stuck struct {
		store.TableGarbage
		table *schema.Table
	}
	var all []stuck
	var total int64
	for _, info := range a.opts.Store.Tables() {
		g := a.opts.Store.Garbage(info.Table.ID)
		if isStuck(&g) && !meta.IsSystemKeyspace(info.Table.Keyspace) {
			all = append(all, stuck{g, info.Table})
			total += g.GarbageBytes
		}
	}
	slices.SortStableFunc(all, func(x, y stuck) int { return cmp.Compare(y.GarbageBytes, x.GarbageBytes) })

	out := map[schema.TableID]*report.StuckGarbage{}
	for _, s := range all {
		dominates := s.GarbageBytes >= max(s.NeededBytes(), notableBytesMin)
		if len(out) < unpurgedShown && (dominates || threatensDisk(total, freeBytes)) {
			out[s.table.ID] = &report.StuckGarbage{
				Bytes: s.GarbageBytes,
				Hold:  a.obstacleHold(s.table, &s.TableGarbage),
			}
		}
	}
	return out
}

// keptTombstones describes a table that a lower gc_grace_seconds would safely shrink to less than half, or returns nil.
func (a *Admin) keptTombstones(t *schema.Table, freeBytes int64) *report.KeptTombstones {
	state := a.opts.Members.State()
	grace := int64(t.Options.GCGraceSeconds)
	if grace <= advisedGraceSeconds || !state.PurgePolicy(t).WaitsForRepair() {
		return nil
	}

	g := a.opts.Store.Garbage(t.ID)
	bytes := g.TombstoneBytes - a.overdueBytes(state, t, &g)
	isNotable := bytes >= notableBytesMin || threatensDisk(bytes, freeBytes)
	if 2*bytes <= g.NeededBytes() || !isNotable {
		return nil
	}

	return &report.KeptTombstones{
		Bytes:        bytes,
		TableBytes:   g.NeededBytes(),
		GraceSeconds: grace,
		Release:      alterWith(t, fmt.Sprintf("gc_grace_seconds = %d", advisedGraceSeconds)),
	}
}

// overdueBytes returns the part of a table's kept tombstones whose gc_grace_seconds have passed. The samples give the
// size of all kept tombstones, and the statistics of the SSTables give their ages.
func (a *Admin) overdueBytes(state *meta.State, t *schema.Table, g *store.TableGarbage) int64 {
	if g.TombstoneBytes == 0 {
		return 0
	}

	pastGrace := state.PurgePolicy(t).PastGraceBefore(a.opts.Clock.Now().Unix())
	kept := a.opts.Store.Retention(t.ID).RetainedBytes
	overdue := kept - a.opts.Store.RetentionAt(t.ID, token.Times{Plus: pastGrace}).RetainedBytes
	if overdue <= 0 {
		return 0
	}
	return int64(float64(g.TombstoneBytes) * float64(overdue) / float64(kept))
}
