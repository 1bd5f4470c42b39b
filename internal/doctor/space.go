package doctor

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// This file has the rules on how full the volumes are. Garbage may take half of the space that everything else leaves
// free, so the rules judge report.Volume.UnreclaimableBytes instead of the used space.

// The thresholds of the rules. rules.txt repeats them.
const (
	diskWarnPercent, diskCriticalPercent = report.DiskPercentMax, 90
	// usedCriticalPercent is how full a volume at diskCriticalPercent gets by design.
	usedCriticalPercent = 95
	// changingWarnPercent leaves a margin for the error of the estimate.
	changingWarnPercent    = report.ChangingDiskPercentMax + 5
	fullWarn, fullCritical = 14 * day, 3 * day
	// overBudgetFactor is by how much garbage must exceed its budget to show that reclaiming has fallen behind.
	overBudgetFactor = 2
)

const freeSpaceFix = "On the node, see what takes the space: ctl diskusage. Delete old snapshots (ctl listsnapshots, " +
	"ctl clearsnapshot -t NAME), enlarge the disk, or add nodes."

func diskSpace(n *Node) (out []report.Finding) {
	for _, v := range n.Host.Volumes {
		if v.Error != "" {
			out = append(out, report.Finding{
				Severity: report.Critical,
				Problem:  fmt.Sprintf("The free space of %s cannot be read: %s", v.Directory, v.Error),
				Why:      "The disk may have failed or been unmounted.",
				Fix:      fmt.Sprintf("On the node: df %s; dmesg", escape.Shell(v.Directory)),
			})
		}
		if v.TotalBytes == 0 || n.Host.Shortage != nil { // see unlessFull
			continue
		}

		// A lab shares its disk with everything else on the machine, so only critical findings apply to it.
		f, isFull := fullVolume(&v)
		if isFull && (f.Severity == report.Critical || !isLoopback(n.Address)) {
			out = append(out, f)
		}
	}
	return out
}

// fullVolume returns the finding about a volume that is too full, and reports whether there is one.
func fullVolume(v *report.Volume) (report.Finding, bool) {
	percent := func(bytes int64) int64 { return bytes * 100 / v.TotalBytes }
	used := percent(v.UsedBytes())
	unreclaimable := percent(v.UnreclaimableBytes())

	f := report.Finding{
		Severity: criticalIf(unreclaimable >= diskCriticalPercent || used >= usedCriticalPercent),
		Problem: fmt.Sprintf("The volume of %s is %d%% full, with %s free.", v.Directory, used,
			bytesize.Format(v.FreeBytes)),
		Why: "Compaction and streaming need free space, and a node with a full disk rejects writes.",
		Fix: freeSpaceFix,
	}
	if unreclaimable < used && !v.GarbageUnmeasured {
		f.Problem += fmt.Sprintf(" Without the garbage that the node can reclaim, it is %d%% full.", unreclaimable)
	}
	if f.Severity == report.Critical || unreclaimable >= diskWarnPercent {
		return f, true
	}

	// Only tables that change bring the garbage near its budget.
	changes := !v.GarbageUnmeasured && 2*v.GarbageBytes >= v.FreeBytes
	f.Why = fmt.Sprintf("Needed data takes %d%% of it, and the limit for tables that change is %d%%. Above the limit, "+
		"reclaiming rewrites much more data, and may fall behind until the node rejects writes.",
		percent(v.NeededBytes), report.ChangingDiskPercentMax)
	return f, changes && percent(v.NeededBytes) >= changingWarnPercent
}

func diskGrowth(n *Node) (out []report.Finding) {
	for _, v := range n.Host.Volumes {
		left, fills := timeToFill(v.TotalBytes-v.UnreclaimableBytes(), v.GrowthBytesPerDay)
		if !fills || left >= fullWarn {
			continue
		}

		out = append(out, report.Finding{
			Severity: criticalIf(left < fullCritical),
			Problem: fmt.Sprintf("The volume of %s will be full in %s: it grows by %s per day, not counting garbage.",
				v.Directory, span(left), bytesize.Format(*v.GrowthBytesPerDay)),
			Why: "A node with a full disk rejects writes, and moving data to a new node takes time.",
			Fix: freeSpaceFix,
		})
	}
	return out
}

// timeToFill returns how long some space lasts, and reports whether it is known to be used up within a year.
func timeToFill(bytes int64, growthBytesPerDay *int64) (time.Duration, bool) {
	if growthBytesPerDay == nil || *growthBytesPerDay <= 0 {
		return 0, false
	}

	days := float64(bytes) / float64(*growthBytesPerDay)
	if days > 365 {
		return 0, false
	}
	return time.Duration(days * float64(day)), true
}

// withCost adds to a finding when the node's first volume will be full if its garbage is not reclaimed.
func withCost(f report.Finding, n *Node) report.Finding {
	var times []time.Duration
	for _, v := range n.Host.Volumes {
		left, fills := timeToFill(v.FreeBytes, v.UsedGrowthBytesPerDay)
		if fills && v.GarbageBytes > 0 {
			times = append(times, left)
		}
	}
	if len(times) == 0 {
		return f
	}

	left := slices.Min(times)
	f.Severity = criticalIf(left < fullCritical)
	f.Problem += " At the recent rate, the disk will be full in " + span(left) + "."
	return f
}

// stuckGarbage has one finding per table. The finding lists all affected nodes, and describes the one with most garbage.
func stuckGarbage(c *Cluster) (out []report.Finding) {
	type worst struct {
		node    *Node
		garbage *report.StuckGarbage
	}
	tables := map[string]worst{}
	nodes := map[string][]string{}
	for _, n := range c.responding() {
		for _, t := range n.Tables {
			if t.StuckGarbage == nil {
				continue
			}

			name := t.Keyspace + "." + t.Table
			nodes[name] = append(nodes[name], n.Name())
			if w, ok := tables[name]; !ok || t.StuckGarbage.Bytes > w.garbage.Bytes {
				tables[name] = worst{n, t.StuckGarbage}
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(tables)) {
		w := tables[name]
		out = append(out, withCost(report.Finding{
			Severity: report.Warning,
			Nodes:    nodes[name],
			Problem: fmt.Sprintf("%s has about %s of garbage that is not being reclaimed, and %s are free.", name,
				bytesize.Format(w.garbage.Bytes), bytesize.Format(w.node.Host.Data.FreeBytes)),
			Why: "The garbage is over its budget, but " + w.garbage.Hold.Why + ".",
			Fix: "Release it: " + w.garbage.Hold.Release,
		}, w.node))
	}
	return out
}

// compactionThrottled reports an operator's own limit on compaction if the garbage is far over its budget. The automatic
// limit does not apply to reclaiming.
func compactionThrottled(n *Node) []report.Finding {
	if !n.Compactions.ThroughputIsFixed {
		return nil
	}

	for _, v := range n.Host.Volumes {
		reclaimable := v.GarbageBytes - v.StuckBytes
		if reclaimable <= overBudgetFactor*v.FreeBytes {
			continue
		}

		return []report.Finding{withCost(report.Finding{
			Severity: report.Warning,
			Problem: fmt.Sprintf("The volume of %s has %s of garbage and only %s free, and compaction_throughput is "+
				"limited to %s/s.", v.Directory, bytesize.Format(reclaimable), bytesize.Format(v.FreeBytes),
				bytesize.Format(n.Compactions.ThroughputBytes)),
			Why: "That limit also holds for reclaiming. If writes add garbage faster, the disk fills up.",
			Fix: "On the node: ctl config set compaction_throughput auto; also remove the setting from helenus.yaml",
		}, n)}
	}
	return nil
}

func keptTombstoneBytes(t *report.TableTrouble) int64 {
	if t.KeptTombstones == nil {
		return 0
	}
	return t.KeptTombstones.Bytes
}

func keptTombstones(name string, t *report.TableTrouble) report.Finding {
	k := t.KeptTombstones
	return report.Finding{
		Severity: report.Warning,
		Problem: fmt.Sprintf("Tombstones take about %s of the %s that %s needs, because gc_grace_seconds is %d.",
			bytesize.Format(k.Bytes), bytesize.Format(k.TableBytes), name, k.GraceSeconds),
		Why: "They take disk space. A lower gc_grace_seconds, above 0, is safe here: the table purges a tombstone only " +
			"after a repair has put it on all replicas, so deleted rows cannot return.",
		Fix: k.Release + "; the node frees the space after the next repairs; see docs/operations/sick-tables.md",
	}
}
