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
	Name   string `json:"name"`
	Value  string `json:"value"`
	Origin string `json:"origin,omitempty"` // of an input: measured or assumed
}

// number formats x with three significant digits, which is more than any prediction has.
func number(x float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'g', 3, 64), 64) // cannot fail
	if math.Abs(rounded) >= 100 {
		return report.Grouped(rounded, 0)
	}
	return strconv.FormatFloat(math.Round(rounded*1e4)/1e4, 'f', -1, 64)
}

func percent(x float64) string  { return fmt.Sprintf("%.0f%%", 100*x) }
func size(bytes float64) string { return overview.Size(float32(bytes)) }

func duration(seconds float64) string { return overview.Long(time.Duration(seconds) * time.Second) }

// sentence is like fmt.Sprintf, but formats each float64 with number. All verbs must be %v.
func sentence(format string, args ...any) string {
	for i, a := range args {
		if x, ok := a.(float64); ok {
			args[i] = number(x)
		}
	}
	return fmt.Sprintf(format, args...)
}

func (m *model) describeNeed() string {
	n := m.need
	parts := []string{sentence("%v op/s of %v (%v) at %v", n.Rate, m.Profile, m.Mix, m.Consistency)}
	for _, g := range n.Goals {
		parts = append(parts, g.Text)
	}
	limit := "at most " + percent(n.Utilization) + " utilization"
	if n.Survive != NoFailure {
		limit += " with a " + string(n.Survive) + " down"
	}
	return strings.Join(append(parts, sentence("%v replicas of %v", n.Replicas, size(m.dataBytes())), limit), ", ")
}

// figures lists the inputs of the model.
func (m *model) figures() (all []Figure) {
	origin := "measured"
	add := func(name, format string, args ...any) {
		all = append(all, Figure{name, sentence(format, args...), origin})
	}
	add("Cluster", "%v nodes, %v replicas, %v rows, on %v", m.Nodes, m.Replicas, m.SampleRows,
		m.Time.Format(time.DateOnly))
	for _, s := range m.Steps {
		add(sentence("CPU, %v in flight", s.InFlight), "%v µs ±%v per operation on all nodes, at %v op/s and p99 %v ms",
			s.CPUMicros, percent(s.CPUSpread), s.Rate, s.Latencies[""].P99/1e3)
	}
	add("Row on disk", "%v bytes after compaction, of which %v are indexes and filters", m.RowBytes, m.RowIndexBytes)
	add("Write amplification", "%v for the commit log and the flush", m.WriteAmplification)
	add("Compaction", "%v ns of CPU per byte, with %v", m.CompactionNanos, m.Compaction)
	add("Operation", "%v rows written, %v replica reads", m.RowsWritten, m.ReplicaReads)
	add("Network", "%v bytes between nodes and %v with clients, per operation", m.InternodeBytes, m.ClientBytes)
	if m.BlocksPerRead > 0 {
		add("Uncached read", "%v blocks per SSTable must come from disk", m.BlocksPerRead)
	}
	origin = "assumed"
	add("CPU speed", "%v ±%v times that of a measured core (--cpu-speed), and linear in the cores", m.need.CPUSpeed,
		percent(uncertainty))
	add("Cache", "%v ±%v of the memory; reads are uniform over %v of the data (--hot)", percent(cacheShare),
		percent(cacheShare*uncertainty), percent(m.need.Hot))
	add("SSTables per read", "%v (--sstables-per-read), with at least 2 blocks each", m.sstables())
	add("Cache miss", "%v µs of CPU per block, and %v µs more from disk", blockMicros, diskReadMicros)
	add("Readahead", "one disk read of %v per missing block; disks are chosen for up to %v", size(diskReadBytes),
		readahead)
	add("Sustained rate", "%v of the rate that saturates a resource", percent(knee))
	add("Rewrites", "once per size tier above a flush of %v of the memory; five times per level", percent(flushShare))
	add("Latency", "%v between zones, %v for a volume, %v for a local disk", zoneRoundTrip, volumeLatency,
		localDiskLatency)
	add("Imbalance", "%v, unless every node has all data", imbalance)
	add("Mean rate", "%v of the peak (--average)", percent(m.need.Average))
	if m.need.Replicas != m.Replicas {
		add("Replication", "%v replicas cost %v times as much per operation", m.need.Replicas, m.replicaScale())
	}
	return all
}

func (m *model) notes() []string {
	notes, c := slices.Clone(m.Warnings), m.catalog
	if m.OneMachine {
		notes = append(notes, "All measured nodes shared one machine. Before you commit, measure again on three "+
			"nodes of the chosen type.")
	}
	if written := m.need.dailyWrites(m.Measurement); written > 2*m.need.dailyGrowth(m.Measurement) {
		notes = append(notes, sentence("The load writes %v per day. What exceeds --growth is assumed to replace "+
			"existing rows.", size(written)))
	}
	switch {
	case !c.priced():
		notes = append(notes, "Prices are missing from the machines file, so clusters are ranked by cores and disk.")
	case c.CrossZonePrice == 0 || c.BackupPrice == 0:
		notes = append(notes, "The cost omits cross-zone traffic or backups, which have no price in the machines file.")
	}
	return append(notes, "Machines: "+c.Source)
}

// arithmetic shows how the prediction follows from the figures.
func (n *node) arithmetic() (all []Figure) {
	add := func(name, format string, args ...any) { all = append(all, Figure{name, sentence(format, args...), ""}) }
	need, m := n.need, n.Measurement
	use := func(i int) string {
		r := n.resources[i]
		return sentence("%v of %v %v (%v)", r.Demand, r.Capacity, r.Unit, percent(r.Used()))
	}
	expiry := ""
	if ttl := need.ttl(m); ttl > 0 {
		expiry = sentence(", each kept for %v × the TTL of %v days", expiryLag, days(ttl))
	}
	add("Data", "%v + %v per day for %v days%v = at most %v", size(need.Data.bytes(m)), size(need.dailyGrowth(m)),
		days(need.Horizon), expiry, size(n.dataBytes()))
	add("Busiest node", "%v%% of the load and of %v replicas = %v op/s and %v", 100*n.rate/need.Rate, need.Replicas,
		n.rate, size(n.bytes))
	add("Disk space", "%v ÷ %v to leave space for compaction + %v for logs ≤ %v GiB", size(n.bytes),
		percent(n.fillMax()), size(reservedBytes), report.Grouped(n.disk.GiB, 0))
	if n.lookups > 0 {
		add("Cache", "%v blocks per operation, %v hits in %v = %v disk reads, or up to %v", n.lookups,
			percent(1-n.diskReads/n.lookups), size(n.machine.MemoryGiB*gib*cacheShare), n.diskReads,
			n.diskReads+n.riskReads)
	}
	add("Cores", "%v vCPUs × speed %v = %v", n.machine.VCPUs, n.machine.Speed*need.CPUSpeed, n.cores())
	add("CPU", "%v op/s × (%v µs at %v in flight + %v for cache misses + %v for compaction) = %v", n.rate,
		n.requestMicros, n.inFlight, n.missMicros, n.compactMicros, use(0))
	reads := n.rate * n.diskReads
	add("Disk IOPS", "%v reads + %v sequential = %v, after %v for commit log syncs", reads,
		n.resources[1].Demand-reads, use(1), n.syncs)
	add("Disk throughput", "%v reads × %v + %v MiB/s of rows × (%v + 2 × %v rewrites) = %v", reads, size(diskReadBytes),
		n.flushed/mib, max(m.WriteAmplification, 1), n.rewrites, use(2))
	add("Network", "%v op/s × %v bytes = %v", n.rate, n.internodeBytes()+m.ClientBytes, use(3))
	addFailure := func(name string, f Failure) {
		busiest, surge := n.busiest(), f.surge(n.nodes)
		add(name, "%v of %v × %v = %v", percent(busiest.Used()), busiest.Name, surge, percent(busiest.Used()*surge))
	}
	if n.need.Survive == NodeFailure {
		addFailure("Node down", NodeFailure)
	}
	addFailure("Zone down", ZoneFailure)
	add("Replace a node", "%v ÷ %v MiB/s of streaming = %v", size(n.bytes), n.streamBytesPerSec/mib,
		duration(n.replaceSeconds()))
	c := n.cost()
	if n.catalog.priced() {
		add("Monthly cost", "%v machines + %v volumes + %v for %v across zones + %v for %v of backups = %v %v",
			c.Machines, c.Volumes, c.CrossZone, size(n.crossZoneBytes()), c.Backups, size(n.backupBytes()), c.Total,
			n.catalog.Currency)
	}
	return all
}
