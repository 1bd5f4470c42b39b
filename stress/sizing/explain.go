package sizing

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/adminapi/overview"
	"helenus/stress/report"
)

// Figure is an input of the model, or a step of its arithmetic.
type Figure struct {
	Table  string `json:"table,omitempty"` // the profile that was measured
	Name   string `json:"name"`
	Value  string `json:"value"`
	Origin string `json:"origin,omitempty"` // of an input: measured or assumed
}

// number formats an input or a step of the arithmetic.
func number(x float64) string { return withDigits(x, 3) }

// estimate formats a result, which the method knows to about a quarter.
func estimate(x float64) string { return withDigits(x, 2) }

func withDigits(x float64, significant int) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'g', significant, 64), 64) // cannot fail
	if math.Abs(rounded) >= 100 {
		return report.Grouped(rounded, 0)
	}
	return strconv.FormatFloat(math.Round(rounded*1e4)/1e4, 'f', -1, 64)
}

func percent(x float64) string  { return fmt.Sprintf("%.0f%%", 100*x) }
func size(bytes float64) string { return overview.Size(float32(bytes)) }

func duration(seconds float64) string { return overview.Long(time.Duration(seconds) * time.Second) }

func ttlText(ttl time.Duration) string {
	if ttl < day {
		return sentence("%v seconds", ttl.Seconds())
	}
	if ttl == day {
		return "1 day"
	}
	return sentence("%v days", days(ttl))
}

// sentence is like fmt.Sprintf, but formats each float64 with number. All verbs must be %v.
func sentence(format string, args ...any) string {
	for i, a := range args {
		if x, ok := a.(float64); ok {
			args[i] = number(x)
		}
	}
	return fmt.Sprintf(format, args...)
}

func inDatacenter(name string) string {
	if name == "" {
		return ""
	}
	return " in " + name
}

// explain describes the need and the inputs of the model.
func (p *Plan) explain(need *Need, catalog *Catalog, loads []*demand) {
	var parts []string
	for _, l := range loads {
		parts = append(parts, sentence("%v op/s of %v (%v) at %v on %v replicas of %v", l.total, l.Profile, l.Mix,
			l.Consistency, l.copies, size(l.dataBytes())))
		p.Measurements = append(p.Measurements, l.Measurement)
		p.Warnings = append(p.Warnings, l.Warnings...)
		p.Corrections = append(p.Corrections, l.corrections()...)
		p.addMeasured(l.Measurement, l.warmup())
		if l.Logged != nil {
			p.explainLog(l)
		}
	}
	limit := "at most " + percent(need.Utilization) + " utilization"
	if need.Survive != NoFailure {
		limit += " with a " + string(need.Survive) + " down"
	}
	p.Need = strings.Join(append(parts, limit), ", ")
	p.addAssumptions(need, catalog, loads)
	p.addNotes(catalog, loads)
}

func (p *Plan) addMeasured(m *Measurement, warmup Warmup) {
	add := func(name, format string, args ...any) {
		p.Figures = append(p.Figures, Figure{m.Profile, name, sentence(format, args...), "measured"})
	}

	add("Cluster", "%v nodes, %v replicas, %v rows in partitions of %v, chosen by %v, on %v", m.Nodes, m.Replicas,
		m.SampleRows, m.PartitionRows, m.Distribution, m.Time.Format(time.DateOnly))
	var steps []string
	for _, s := range m.Steps {
		steps = append(steps, sentence("%v µs at %v op/s", s.CPUMicros, s.Rate))
	}
	add("CPU per operation", "%v, which saturated the nodes", strings.Join(steps, ", "))

	add("Row on disk", "%v bytes after compaction, %v more in indexes, and %v as a tombstone", m.RowBytes, m.IndexBytes,
		m.TombstoneBytes)
	add("Write amplification", "%v for the commit log and the flush", m.WriteAmplification)
	add("Compaction", "%v rewrites of %v flushes, at %v ns of CPU per byte, with %v", m.Rewrites, flushesPerSample,
		m.CompactionNanos, m.Compaction)
	add("Writes", "%v rows per operation, and %v of the CPU", m.RowsWritten, percent(m.WriteCPUShare))
	add("Network", "%v bytes between nodes and %v with clients, per operation", m.InternodeBytes, m.ClientBytes)

	if len(warmup) == 0 {
		return
	}
	var misses []string
	for _, cached := range []float64{0.05, 0.25, 0.5, 0.75} {
		at := slices.IndexFunc(warmup, func(w WarmupPoint) bool { return w.DiskBytes >= cached*m.sampleBytes() })
		if at < 0 || warmup[at].DiskBytes > m.sampleBytes() {
			break
		}
		w := warmup[at]
		each := warmup.missesAfter(w.Operations)
		misses = append(misses, sentence("%v (%v) with %v cached", each.DiskReads, size(each.DiskBytes),
			percent(w.DiskBytes/m.sampleBytes())))
	}
	if len(misses) > 0 {
		add("Disk reads per op", "%v", strings.Join(slices.Compact(misses), ", "))
	}
}

func (p *Plan) addAssumptions(need *Need, catalog *Catalog, loads []*demand) {
	add := func(name, format string, args ...any) {
		p.Figures = append(p.Figures, Figure{"", name, sentence(format, args...), "assumed"})
	}

	add("CPU speed", "%v times that of a measured core (--cpu-speed), and linear in the cores", need.CPUSpeed)
	add("Cache", "%v of the memory; disks are chosen for one that is %v smaller", percent(cacheShare),
		percent(cacheUncertainty))
	add("Cache miss", "%v µs of CPU per block, and %v µs more per disk read", blockLoadMicros, deviceReadMicros)
	add("Disk space", "needed data takes at most %v of a disk, or %v if it only grows or expires by time window",
		percent(changingFillMax), percent(fillMax))
	add("Rewrites", "grow with the logarithm of the data, from a flush of %v of the memory", percent(flushShare))
	add("Imbalance", "%v, unless every node has all data", imbalance)
	add(
		"Zone traffic",
		"as measured; to price internode_compression: zstd, measure on nodes in three racks that set it",
	)
	add("Mean rate", "%v of the peak (--average)", percent(need.Average))

	if o := catalog.Overhead; o != (Overhead{}) {
		add("Node overhead", "%v vCPUs, %v GiB of memory and %v %v per month (--machines)", o.VCPUs, o.MemoryGiB,
			o.MonthlyPrice, catalog.Currency)
	}

	for _, l := range loads {
		if l.logged != nil {
			add("Hot data", "that of the log grows in proportion to the table of %v", l.Profile)
		}
		if l.hot() < 1 {
			add("Hot data", "reads of %v touch only %v of its data (--hot)", l.Profile, percent(l.Hot))
		}
		if most := l.Table.Replicas.Max(); most > float64(l.Measurement.Replicas) {
			add("Replication", "the cost of %v grows in proportion from %v to %v replicas", l.Profile,
				l.Measurement.Replicas, most)
		}
	}

	add("Ranges", "the demand for CPU, disk and network is within %v of the prediction", percent(demandError))
}

func (p *Plan) addNotes(c *Catalog, loads []*demand) {
	add := func(format string, args ...any) { p.Notes = append(p.Notes, sentence(format, args...)) }
	p.Notes = slices.Clone(p.Warnings)
	remote := false
	for _, l := range loads {
		if l.overwrites() && !l.assumesOverwrites() { // otherwise a correction has said so
			add("%v writes %v per day. What exceeds --growth is assumed to replace existing rows.", l.Profile,
				size(l.dailyWrites()))
		}
		if advice := l.graceAdvice(); advice != "" {
			add("%v", advice)
		}

		remote = remote || l.sites > 1
		staysLocal := strings.HasPrefix(l.Consistency, "LOCAL_") || l.Consistency == "ONE" || l.Consistency == "ANY"
		if l.sites > 1 && !staysLocal {
			add("At %v, %v waits for other datacenters. That latency, and reads between them, are not included.",
				l.Consistency, l.Profile)
		}
	}
	switch unpricedRemote := remote && c.CrossRegionPrice == 0; {
	case !c.priced():
		add("Prices are missing from the machines file, so clusters are ranked by cores and disk.")
	case c.CrossZonePrice == 0 || c.BackupPrice == 0 || unpricedRemote:
		add("The cost omits traffic or backups, which have no price in the machines file.")
	}
	add("Machines: %v", c.Source)
}

// graceAdvice returns a sentence if a lower gc_grace_seconds would save much space, and otherwise "".
func (de *demand) graceAdvice() string {
	const lower, worthwhile = day, 0.2
	needed := de.footprint(1, de.grace()).needed()
	saved := needed - de.footprint(1, lower).needed()
	if saved < worthwhile*needed {
		return ""
	}
	return sentence("With gc_grace_seconds = %v, %v would need %v less space, and be repaired more often. A tombstone "+
		"is kept until a repair in any case.", int(lower.Seconds()), de.Profile, percent(saved/needed))
}

// arithmetic shows how the prediction follows from the figures.
func (n *node) arithmetic() (all []Figure) {
	add := func(name, format string, args ...any) {
		all = append(all, Figure{Name: name, Value: sentence(format, args...)})
	}
	total := func(of func(*part) float64) float64 { return sum(n.parts, of) }
	use := func(i int) string {
		r := n.resources[i]
		return sentence("%v of %v %v (%v)", r.Demand, r.Capacity, r.Unit, percent(r.Used()))
	}

	for i := range n.parts {
		all = append(all, n.parts[i].arithmetic()...)
	}

	add("Disk space", "%v needed + %v of garbage + %v for compactions, logs and hashes = %v of %v GiB; inserts stop "+
		"with %v free", size(n.neededBytes()), size(total((*part).storedBytes)-n.neededBytes()),
		size(n.usedBytes()-total((*part).storedBytes)), size(n.usedBytes()), report.Grouped(n.disk.GiB, 0),
		size(n.headroomBytes()))

	add("Cores", "(%v vCPUs - %v) × speed %v, less an idle node's, = %v", n.machine.VCPUs, n.catalog.Overhead.VCPUs,
		n.coreSpeed(), n.cores())
	add("CPU", "%v for requests + %v for cache misses + %v for compaction = %v",
		total(func(p *part) float64 { return p.requestCores }), total(func(p *part) float64 { return p.missCores }),
		total((*part).compactCores), use(0))

	reads := total(func(p *part) float64 { return p.misses.DiskReads })
	add("Disk IOPS", "%v reads (%v with a smaller cache) + %v sequential = %v, after %v for commit log syncs", reads,
		reads+n.resources[1].risk, n.sequentialBytes()/sequentialIOBytes, use(1), n.syncs)
	add("Disk throughput", "%v for reads + %v for the commit log, flushes and compaction = %v",
		total(func(p *part) float64 { return p.misses.DiskBytes / mib }), n.sequentialBytes()/mib, use(2))

	add("Network", "%v", use(3))
	if each := n.perOperation(); each != nil {
		add(
			"Per operation",
			"%v µs of CPU, %v disk reads, %v bytes written and %v bytes of network traffic, on all nodes",
			estimate(each.CPUMicros),
			estimate(each.DiskReads),
			estimate(each.DiskWriteBytes),
			estimate(each.NetworkBytes),
		)
	}

	addFailure := func(name string, f Failure) {
		busiest := n.busiest()
		surge := f.surge(n.nodes)
		add(name, "%v of %v × %v = %v", percent(busiest.Used()), busiest.Name, surge, percent(busiest.Used()*surge))
	}
	if n.need.Survive == NodeFailure {
		addFailure("Node down", NodeFailure)
	}
	addFailure("Zone down", ZoneFailure)

	add("Replace a node", "%v ÷ %v MiB/s of streaming = %v", size(total((*part).storedBytes)),
		n.streamBytesPerSec/mib, duration(n.replaceSeconds()))

	if !n.catalog.priced() {
		return all
	}

	c := n.cost()
	regions := ""
	if n.crossRegionBytes() > 0 {
		regions = sentence(" + %v for %v to other datacenters", c.CrossRegion, size(n.crossRegionBytes()))
	}
	add("Monthly cost", "%v machines + %v node overhead + %v volumes + %v for %v across zones%v + %v for %v of "+
		"backups = %v %v", c.Machines, c.Overhead, c.Volumes, c.CrossZone, size(n.crossZoneBytes()), regions, c.Backups,
		size(n.backupBytes()), estimate(c.Total), n.catalog.Currency)
	return all
}

func (p *part) arithmetic() (all []Figure) {
	add := func(name, format string, args ...any) {
		all = append(all, Figure{Table: p.Profile, Name: name, Value: sentence(format, args...)})
	}
	expiry := ""
	if ttl := p.ttl(); ttl > 0 {
		expiry = ", each kept for the TTL of " + ttlText(ttl)
	}
	add("Data", "%v: %v + %v per day for %v days%v = at most %v", p.Profile, size(p.Data.bytes(p.Measurement)),
		size(p.dailyGrowth()), days(p.need.Horizon), expiry, size(p.dataBytes()))
	add("  Busiest node", "%v%% of the load and of %v replicas = %v op/s and %v", 100*p.share, p.replicas,
		p.rate*p.share, size(p.bytes))
	if s := p.space; s.needed() > s.rows {
		add("  Also needed", "%v of indexes, %v of tombstones for %v days, and %v of Paxos rounds", size(s.indexes),
			size(s.tombstones), days(p.retention(p.grace())), size(s.rounds))
	}

	remote := ""
	if p.remote() > 0 {
		remote = sentence(", and %v of that for %v op/s of other datacenters", percent(p.WriteCPUShare),
			p.remote()*p.share)
	}
	add("  Requests", "%v µs each at saturation%v = %v cores", p.cpuMicrosAt(p.batching)*p.replicaScale(), remote,
		p.requestCores)
	if p.misses.BlockLoads > 0 {
		add("  Cache misses", "%v block loads and %v disk reads of %v per second = %v cores", p.misses.BlockLoads,
			p.misses.DiskReads, size(p.misses.DiskBytes), p.missCores)
	}
	if p.flushed > 0 {
		add("  Compaction", "%v MiB/s of rows × (%v rewrites + %v to reclaim garbage) = %v cores", p.flushed/mib,
			p.merges, p.reclaims, p.compactCores())
	}
	return all
}
