package sizing

import (
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/diskbudget"
)

// This file predicts disk space by the node's own rules, which are in internal/diskbudget.

const (
	// changingFillMax is how much of a disk the needed data of tables with garbage may take. Other tables, and those
	// that expire by time window, may take fillMax.
	changingFillMax = report.ChangingDiskPercentMax / 100.0
	// reservedBytes is for the commit log and the node's small files, and hashShare of the data for repair's hashes.
	reservedBytes = 10 * gib
	hashShare     = 0.02

	// mergedFlushes is the default min_threshold of compaction.
	mergedFlushes = 4

	// A node notices expired rows within noticeDelay, and overwrites when they reach noticeShare of a table.
	noticeDelay = time.Hour
	noticeShare = 1.0 / 16
	// sampleError is by how much its samples may underestimate the garbage.
	sampleError = 0.1

	// paxosRoundBytes is what a round in system.paxos takes besides its row. An early repair purges the rounds of a
	// table once they exceed both the table and a shard, and they may grow to paxosGrowth times that until it ends.
	paxosRoundBytes = 150
	paxosGrowth     = 2
)

// diskFactors are the volumes to try, as multiples of the smallest one. More garbage fits on a larger volume, so less is
// rewritten. With the last one, each table reaches its own limit first.
var diskFactors = []float64{1, 1.15, 1.4, 1.7, 2.1}

// footprint is what one replica of a table needs on disk, at its largest.
type footprint struct {
	rows, indexes, tombstones, rounds float64
}

func (f footprint) needed() float64 { return f.rows + f.indexes + f.tombstones + f.rounds }

func (f footprint) times(factor float64) footprint {
	return footprint{f.rows * factor, f.indexes * factor, f.tombstones * factor, f.rounds * factor}
}

func (de *demand) grace() time.Duration { return time.Duration(de.GraceSeconds) * time.Second }

// retention returns for how long after its write a tombstone or an expired row is kept, with some gc_grace_seconds. On
// several replicas, it must also wait for the next repair; see docs/design/tombstones.md.
func (de *demand) retention(grace time.Duration) time.Duration {
	if grace == 0 || de.copies == 1 {
		return grace
	}
	return max(grace, report.DefaultRepairInterval(grace)+time.Hour)
}

// tombstoneBytes returns the size of the deleted and expired rows that one replica must keep.
func (de *demand) tombstoneBytes(grace time.Duration) float64 {
	kept := de.retention(grace)
	rows := de.operationsIn(kept) * de.Deletes
	if ttl := de.ttl(); ttl > 0 && kept > ttl {
		rows += de.operationsIn(kept-ttl) * (de.RowsWritten - de.Deletes)
	}
	return rows * de.TombstoneBytes
}

// footprint returns what a node needs that has some replicas of the table, usually a fraction of one, with some
// gc_grace_seconds.
func (de *demand) footprint(replicas float64, grace time.Duration) footprint {
	rows := de.dataBytes()
	f := footprint{rows: rows, indexes: rows * de.IndexBytes / de.RowBytes, tombstones: de.tombstoneBytes(grace)}
	f = f.times(replicas)

	rounds := de.operationsIn(report.DefaultRepairInterval(grace)) * de.Transactions * replicas
	limit := paxosGrowth * max(f.needed(), float64(diskbudget.Shard(int64(f.needed()))))
	f.rounds = min(rounds*(de.RowBytes+paxosRoundBytes), limit)
	return f
}

// expiresByWindow reports whether all garbage is in time windows whose rows have expired.
func (de *demand) expiresByWindow() bool {
	return de.WindowSeconds > 0 && de.ttl() > 0 && !de.overwrites() && de.Deletes == 0
}

// garbageShare returns the fraction of the written bytes that become garbage.
func (de *demand) garbageShare() float64 {
	if de.dailyWrites() == 0 {
		return 0
	}
	if de.ttl() > 0 {
		return 1
	}
	return max(1-de.dailyGrowth()/de.dailyWrites(), 0)
}

func tableBudget(needed float64) float64 { return float64(diskbudget.TableGarbageMax(int64(needed))) }

// garbageMax returns how much garbage the table keeps within its budget, on a disk that has space for it.
func (p *part) garbageMax() float64 {
	if p.expiresByWindow() || p.garbageShare() == 0 {
		return tableBudget(p.space.rounds)
	}
	return tableBudget(p.space.needed())
}

// lingeringGarbage returns the garbage that is in addition to the budget. The node has not measured it yet, or it is in
// a time window that has not expired as a whole.
func (p *part) lingeringGarbage() float64 {
	garbageOf := func(d time.Duration) float64 { return p.flushed * p.garbageShare() * p.meanOver(d) * d.Seconds() }

	switch {
	case p.expiresByWindow():
		window := time.Duration(p.WindowSeconds) * time.Second
		return min(garbageOf(window), tableBudget(p.space.needed())) + garbageOf(noticeDelay)
	case p.ttl() > 0:
		return garbageOf(noticeDelay)
	default:
		return min(garbageOf(noticeDelay), noticeShare*p.space.needed())
	}
}

// fillMax returns how much of a disk the table's needed data may take.
func (p *part) fillMax() float64 {
	if p.expiresByWindow() || p.garbageShare() == 0 {
		return fillMax
	}
	return changingFillMax
}

func (n *node) neededBytes() float64 {
	return sum(n.parts, func(p *part) float64 { return p.space.needed() })
}

// compactionBytes returns the temporary output of compactions for which the node keeps space.
func (n *node) compactionBytes() (most float64) {
	for _, p := range n.parts {
		table := int64(p.space.needed() + p.garbageMax())
		most = max(most, float64(diskbudget.CompactionShare(table, diskbudget.Shard(table))))
	}
	return most
}

// temporaryBytes returns the most that compactions write before they delete their inputs. A flush is not divided into
// shards, so the first merge of some flushes cannot run in steps.
func (n *node) temporaryBytes() float64 {
	if n.flushed() == 0 {
		return n.compactionBytes()
	}
	return max(n.compactionBytes(), min(mergedFlushes*n.memory()*flushShare, n.neededBytes()))
}

// headroomBytes returns the free space below which the node refuses inserts. The commit log is in reservedBytes.
func (n *node) headroomBytes() float64 { return n.idleHeadroomBytes() + n.memory()*flushShare }

// idleHeadroomBytes is headroomBytes right after a flush.
func (n *node) idleHeadroomBytes() float64 {
	return n.compactionBytes() + float64(diskbudget.DeleteShare(int64(n.neededBytes())))
}

// fixedBytes returns all that the disk holds besides garbage.
func (n *node) fixedBytes() float64 { return n.neededBytes()*(1+hashShare) + reservedBytes }

// requiredGiB returns the smallest disk on which the node neither refuses writes nor has to reclaim all the time.
func (n *node) requiredGiB() float64 {
	byFill := sum(n.parts, func(p *part) float64 { return p.space.needed() / p.fillMax() }) + reservedBytes

	free := max(diskbudget.TightHeadrooms*n.headroomBytes(), n.headroomBytes()+n.temporaryBytes())
	return max(byFill, n.fixedBytes()+n.lingeringBytes()+free) / gib
}

func (n *node) lingeringBytes() float64 { return sum(n.parts, (*part).lingeringGarbage) }

// predictGarbage divides the garbage that a disk of some size keeps among the tables, and finds what reclaiming it
// rewrites.
func (n *node) predictGarbage(diskGiB float64) {
	unneeded := max(diskGiB, n.requiredGiB())*gib - n.fixedBytes()
	budget := min(float64(diskbudget.VolumeGarbageMax(int64(unneeded))),
		unneeded-n.lingeringBytes()-diskbudget.TightHeadrooms*n.idleHeadroomBytes())
	wanted := sum(n.parts, (*part).garbageMax)

	for i := range n.parts {
		p := &n.parts[i]
		p.garbage, p.reclaims = 0, 0
		if p.garbageMax() == 0 {
			continue
		}
		p.garbage = p.garbageMax() * min(max(budget, 0)/wanted, 1)

		// A rewrite frees about the table's share of garbage. An expired window has next to nothing to rewrite.
		if !p.expiresByWindow() {
			p.reclaims = p.garbageShare() * p.space.needed() / (p.garbage + p.lingeringGarbage())
		}
	}
}

// storedBytes returns the size of a table's SSTables at their largest.
func (p *part) storedBytes() float64 {
	return p.space.needed() + p.garbage*(1+sampleError) + p.lingeringGarbage()
}

// usedBytes returns the highest use of the disk.
func (n *node) usedBytes() float64 {
	garbage := sum(n.parts, (*part).storedBytes) - n.neededBytes()
	return n.fixedBytes() + garbage + n.temporaryBytes()
}

// hasSpace reports whether the disk holds the peak, and whether the node still accepts inserts then. The output of a
// running compaction does not count against the headroom.
func (n *node) hasSpace() bool {
	peak := n.usedBytes() + max(n.headroomBytes()-n.temporaryBytes(), 0)
	return max(n.requiredGiB(), peak/gib) <= n.disk.GiB
}
