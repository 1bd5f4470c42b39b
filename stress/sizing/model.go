package sizing

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// The assumptions of the model. Every report lists them; see model.figures.
const (
	cacheShare        = 0.5   // of a machine's memory; the rest is the default memory_limit
	blockCacheShare   = 0.125 // the default file_cache_size
	flushShare        = 0.03  // the size of a flush, as a fraction of the memory
	blockMicros       = 10    // CPU to fetch and decompress a block that is not in the block cache
	diskReadMicros    = 25    // CPU for a read from the disk
	readahead         = 1.8   // the most disk reads per missing block, when readahead evicts pages
	diskReadBytes     = 32 << 10
	knee              = 0.85 // the utilization above which queues spoil the latency
	sequentialIOBytes = 256 << 10
	zoneRoundTrip     = time.Millisecond
	volumeLatency     = time.Millisecond
	localDiskLatency  = 200 * time.Microsecond
	imbalance         = 1.1  // of the fullest node, unless every node has all data
	expiryLag         = 1.25 // an expired row stays on disk until it is compacted
	reservedBytes     = 10 * gib
	uncertainty       = 0.25 // of the speed of another CPU, and of the size of the cache
)

// The resources that can limit a cluster.
const (
	CPU            = "CPU"
	DiskIOPS       = "disk IOPS"
	DiskThroughput = "disk throughput"
	Network        = "network"
	DiskSpace      = "disk space"
	ReplaceTime    = "time to replace"
)

// model predicts what a need demands of a node.
type model struct {
	*Measurement
	need    *Need
	catalog *Catalog
	bias    float64 // -1 for optimistic assumptions, 0 for the expected ones, 1 for pessimistic ones
}

// Resource is what the busiest node needs and has of something, at the peak rate with all nodes up.
type Resource struct {
	Name     string  `json:"name"`
	Unit     string  `json:"unit"`
	Demand   float64 `json:"demand"`
	Capacity float64 `json:"capacity"`

	risk float64 // the further demand under pessimistic assumptions about the cache
}

// Used returns the utilization.
func (r Resource) Used() float64 { return r.Demand / r.Capacity }

// node is the prediction for the busiest node of a cluster.
type node struct {
	*model
	machine *Machine
	nodes   float64

	rate, bytes       float64 // its part of the operations per second, and of the data at its largest
	flushed           float64 // bytes per second
	rewrites          float64 // how often compaction rewrites a byte
	lookups           float64 // blocks per operation
	loads, diskReads  float64 // those that miss the block cache, and the resulting disk reads
	riskReads         float64 // further disk reads with a small cache and wasteful readahead
	inFlight          float64 // the concurrency whose CPU cost applies
	requestMicros     float64 // CPU per operation: for the request itself,
	missMicros        float64 // for its cache misses,
	compactMicros     float64 // and for flushing and compacting its rows
	syncs             float64 // IOPS that are set aside for the commit log
	disk              Disk
	resources         []Resource
	streamBytesPerSec float64
	tooSlow           error // the latency goal that is out of reach
}

func (m *model) dataBytes() float64 {
	return max(m.need.bytesAt(m.Measurement, 0), m.need.bytesAt(m.Measurement, m.need.Horizon))
}

// replicaScale scales the figures per operation to the needed replication. It assumes no savings from fewer replicas.
func (m *model) replicaScale() float64 { return max(float64(m.need.Replicas)/float64(m.Replicas), 1) }

func (m *model) internodeBytes() float64 {
	return m.InternodeBytes * max(float64(m.need.Replicas-1)/float64(max(m.Replicas-1, 1)), 1)
}

// sstables returns how many SSTables a read touches. Bloom filters leave one unless partitions are written in parts.
func (m *model) sstables() float64 { return cmp.Or(m.need.SSTables, min(max(m.Visits, 1), 2)) }

// fillMax returns how full a disk may get, so that the largest compaction still fits.
func (m *model) fillMax() float64 {
	if m.Compaction == "SizeTieredCompactionStrategy" {
		return 0.5
	}
	return 0.7
}

func (m *model) predict(machine *Machine, perZone int) *node {
	n := &node{model: m, machine: machine, nodes: float64(perZone * zones)}
	replicas, share := float64(m.need.Replicas), 1/n.nodes
	if n.nodes > replicas {
		share *= imbalance
	}
	n.rate, n.bytes = m.need.Rate*share, m.dataBytes()*replicas*share
	n.predictWrites()
	n.predictReads()
	n.predictRequests()

	iops, throughput := n.predictDisk()
	micros, network := n.requestMicros+n.missMicros+n.compactMicros, machine.NetworkGbps*1e9/8/mib
	n.resources = []Resource{
		{Name: CPU, Unit: "cores", Demand: n.rate * micros / 1e6, Capacity: n.cores()}, iops, throughput,
		{Name: Network, Unit: "MiB/s", Demand: n.rate * (m.internodeBytes() + m.ClientBytes) / mib, Capacity: network},
	}
	sender := min(max(6*machine.VCPUs, 24), 400) // the default stream_throughput_outbound
	n.streamBytesPerSec = min(sender*n.peers(), network/2, throughput.Capacity/2) * mib
	return n
}

// predictDisk chooses the disk.
func (n *node) predictDisk() (iops, throughput Resource) {
	sequential := n.flushed * (max(n.WriteAmplification, 1) + 2*n.rewrites) // a compaction reads and writes
	reads, risk := n.rate*n.diskReads, n.rate*n.riskReads
	iops = Resource{Name: DiskIOPS, Unit: "IOPS", Demand: reads + sequential/sequentialIOBytes, risk: risk}
	throughput = Resource{Name: DiskThroughput, Unit: "MiB/s", Demand: (reads*diskReadBytes + sequential) / mib,
		risk: risk * diskReadBytes / mib}
	n.disk = n.machine.Disk
	if !n.machine.hasLocalDisk() {
		n.disk = n.catalog.Volume.provision(Disk{n.requiredGiB(), n.required(iops) + n.syncs, n.required(throughput)})
	}
	iops.Capacity = min(n.disk.IOPS, n.machine.Disk.IOPS) - n.syncs
	throughput.Capacity = min(n.disk.MiBps, n.machine.Disk.MiBps)
	return iops, throughput
}

// required returns the capacity that a resource must have. If the data only just fits in memory, a slightly smaller
// cache multiplies the disk reads, which no margin on the expected demand would cover.
func (n *node) required(r Resource) float64 {
	return max(r.Demand/n.need.Utilization, r.Demand+r.risk) * n.need.Survive.surge(n.nodes)
}

func (n *node) requiredGiB() float64 { return (n.bytes/n.fillMax() + reservedBytes) / gib }

// cores returns the machine's CPU capacity, in measured cores.
func (n *node) cores() float64 {
	return n.machine.VCPUs * n.machine.Speed * n.need.CPUSpeed * (1 - n.bias*uncertainty)
}

// peers returns the number of nodes in the other zones, with which the node shares its ranges.
func (n *node) peers() float64 { return n.nodes - n.nodes/zones }

func (n *node) predictWrites() {
	rows := n.rate * n.RowsWritten * float64(n.need.Replicas)
	n.flushed = rows * n.RowBytes
	tiers := func(bytes, fanout float64) float64 {
		return max(math.Log(bytes/(n.machine.MemoryGiB*gib*flushShare))/math.Log(fanout), 1)
	}
	switch n.Compaction {
	case "LeveledCompactionStrategy": // a byte is rewritten about five times per level
		n.rewrites = 5 * tiers(n.bytes, 10)
	case "TimeWindowCompactionStrategy": // the usual advice is 30 windows
		n.rewrites = 1 + tiers(n.bytes/30, 4)
	default:
		n.rewrites = tiers(n.bytes, 4)
	}
	n.compactMicros = n.flushed / n.rate * (1 + n.rewrites) * n.CompactionNanos / 1e3
	if rows > 0 && !n.machine.hasLocalDisk() {
		// One sync at a time serves all waiting writes, so their number does not grow with the rate.
		n.syncs = min(1/volumeLatency.Seconds(), n.machine.Disk.IOPS/3, n.catalog.Volume.Max.IOPS/3)
	}
}

func (n *node) predictReads() {
	reads := n.ReplicaReads * n.replicaScale() * n.sstables()
	rows, memory := n.bytes/n.RowBytes*n.need.Hot, n.machine.MemoryGiB*gib*(1-n.bias*uncertainty)
	index, dataBlocks := blocks{1, rows * n.RowIndexBytes}, max(n.BlocksPerRead-1, 1)
	n.lookups = reads * (1 + dataBlocks)
	stored := blocks{dataBlocks, rows * (n.RowBytes - n.RowIndexBytes)}
	n.diskReads = reads * misses(memory*cacheShare, index, stored)
	if n.bias > 0 {
		n.diskReads *= readahead
	}
	smallCache := n.machine.MemoryGiB * gib * (1 - uncertainty) * cacheShare
	n.riskReads = readahead*reads*misses(smallCache, index, stored) - n.diskReads
	n.loads = reads * misses(memory*blockCacheShare, index, blocks{dataBlocks, rows * n.RowUncompressedBytes})
	n.missMicros = n.loads*blockMicros + n.diskReads*diskReadMicros
}

// blocks is a set of blocks of which a read needs some, chosen at random.
type blocks struct{ perRead, bytes float64 }

// misses returns the blocks per read that are not in an LRU cache. It uses Che's approximation: a block stays for a
// fixed number of reads after its last use, and that number is the one at which the cache is full.
func misses(cacheBytes float64, index, data blocks) float64 {
	if index.bytes+data.bytes <= cacheBytes {
		return 0
	}
	absent := func(b blocks, age float64) float64 { return math.Exp(-age * b.perRead / b.bytes) }
	low, high := 0.0, 30*(index.bytes+data.bytes)
	for range 40 {
		if age := (low + high) / 2; index.bytes*(1-absent(index, age))+data.bytes*(1-absent(data, age)) < cacheBytes {
			low = age
		} else {
			high = age
		}
	}
	return index.perRead*absent(index, low) + data.perRead*absent(data, low)
}

// predictRequests finds the highest concurrency at which the node meets the latency goals, and the CPU cost there.
func (n *node) predictRequests() {
	best := -1
	for i := range n.Steps {
		if n.checkLatency(&n.Steps[i]) == nil {
			best = i
		}
	}
	if best < 0 {
		best, n.tooSlow = 0, n.checkLatency(&n.Steps[0])
	}
	step := &n.Steps[best]
	// More peers mean fewer messages per system call. More cores make up for that, because they serve more requests
	// within the same latency.
	n.inFlight = step.InFlight * min(float64(n.Nodes)/n.nodes*max(n.speedup(step), 1), 1)
	n.requestMicros = n.cpuMicrosAt(n.inFlight) * (1 + n.bias*step.CPUSpread) * n.replicaScale()
}

// speedup returns the ratio of the node's cores to those that a measured node used in a step.
func (n *node) speedup(s *Step) float64 {
	return n.cores() / (s.Rate * s.CPUMicros / 1e6 / float64(n.Nodes))
}

// checkLatency returns an error if the node would miss a goal at the concurrency of a step.
func (n *node) checkLatency(s *Step) error {
	added := volumeLatency
	if n.machine.hasLocalDisk() {
		added = localDiskLatency
	}
	if n.diskReads > 0 { // the index and then the data, instead of one sync of the commit log
		added *= 2
	}
	if n.OneMachine {
		added += zoneRoundTrip
	}
	for i := range n.need.Goals {
		g := &n.need.Goals[i]
		micros := s.latency(g) / min(n.speedup(s), 1)
		if !g.LimitsErrors() && micros > float64((g.Latency-added).Microseconds()) {
			return fmt.Errorf("%s is out of reach: even one request at a time takes %s ms, plus an assumed %s for "+
				"network and disk; relax --slo, or measure on faster machines", g.Text, number(micros/1e3), added)
		}
	}
	return nil
}

// cpuMicrosAt interpolates between the steps, on logarithmic scales.
func (m *Measurement) cpuMicrosAt(inFlight float64) float64 {
	i := slices.IndexFunc(m.Steps, func(s Step) bool { return s.InFlight >= inFlight })
	if i <= 0 {
		return m.Steps[0].CPUMicros
	}
	a, b := &m.Steps[i-1], &m.Steps[i]
	position := math.Log(inFlight/a.InFlight) / math.Log(b.InFlight/a.InFlight)
	return a.CPUMicros * math.Pow(b.CPUMicros/a.CPUMicros, position)
}

// provision returns the smallest volume with the demanded size and speed, within its limits.
func (v *Volume) provision(demand Disk) (d Disk) {
	roundUp := func(x, unit float64) float64 { return math.Ceil(x/unit) * unit }
	unlimited := math.Inf(1)
	d.MiBps = min(max(roundUp(demand.MiBps, 25), v.Included.MiBps, 25), v.Max.MiBps)
	iops := max(demand.IOPS, d.MiBps/cmp.Or(v.MiBpsPerIOPS, unlimited), 1)
	d.IOPS = min(max(roundUp(iops, 500), v.Included.IOPS), v.Max.IOPS)
	d.GiB = min(roundUp(max(demand.GiB, d.IOPS/cmp.Or(v.IOPSPerGiB, unlimited)), 10), v.Max.GiB)
	return d
}

// busiest returns the resource that limits the rate.
func (n *node) busiest() Resource {
	return slices.MaxFunc(n.resources, func(a, b Resource) int { return cmp.Compare(a.Used(), b.Used()) })
}

// rateMax returns the highest rate that the cluster sustains, with all nodes up.
func (n *node) rateMax() float64 { return knee * n.need.Rate / n.busiest().Used() }

func (n *node) replaceSeconds() float64 { return n.bytes / n.streamBytesPerSec }

// shortage is the error for a cluster that has too little of a resource.
type shortage string

func (s shortage) Error() string {
	return "the limit is still " + string(s) + "; lower the need, or divide it among several clusters"
}

// check returns an error if the cluster does not meet the need.
func (n *node) check() error {
	short := slices.IndexFunc(n.resources, func(r Resource) bool { return n.required(r) > r.Capacity })
	switch {
	case n.tooSlow != nil:
		return n.tooSlow
	case n.nodes < float64(n.need.Replicas):
		return errors.New("there are more replicas than nodes")
	case short >= 0:
		return shortage(n.resources[short].Name)
	case n.requiredGiB() > n.disk.GiB:
		return shortage(DiskSpace)
	case n.replaceSeconds() > n.need.ReplaceMax.Seconds():
		return shortage(ReplaceTime)
	}
	return nil
}

// Cost is a monthly cost, in the catalog's currency.
type Cost struct {
	Machines  float64 `json:"machines"`
	Volumes   float64 `json:"volumes"`
	CrossZone float64 `json:"cross_zone"`
	Backups   float64 `json:"backups"`
	Total     float64 `json:"total"`
}

// crossZoneBytes returns the monthly traffic between zones: all between replicas, and two thirds of the clients'.
func (m *model) crossZoneBytes() float64 {
	return m.need.Rate * m.need.Average * (m.internodeBytes() + m.ClientBytes*(zones-1)/zones) * hoursPerMonth * 3600
}

// backupBytes returns the size of the bucket. It has every replica, and for each day of the retention the commit log
// and the new SSTables.
func (m *model) backupBytes() float64 {
	if m.need.Retention == 0 {
		return 0
	}
	written := m.need.dailyWrites(m.Measurement)
	return float64(m.need.Replicas) * (m.dataBytes() + days(m.need.Retention)*(written+min(2*written, m.dataBytes())))
}

func (n *node) cost() Cost {
	c := Cost{
		Machines:  n.nodes * n.machine.HourlyPrice * hoursPerMonth,
		CrossZone: n.crossZoneBytes() / gib * n.catalog.CrossZonePrice,
		Backups:   n.backupBytes() / gib * n.catalog.BackupPrice,
	}
	if !n.machine.hasLocalDisk() {
		v := &n.catalog.Volume
		c.Volumes = n.nodes * (n.disk.GiB*v.Price.GiB + max(n.disk.IOPS-v.Included.IOPS, 0)*v.Price.IOPS +
			max(n.disk.MiBps-v.Included.MiBps, 0)*v.Price.MiBps)
	}
	c.Total = c.Machines + c.Volumes + c.CrossZone + c.Backups
	return c
}
