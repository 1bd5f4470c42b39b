package sizing

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"
)

// The assumptions of the model. Every report lists them; see Plan.addAssumptions.
const (
	cacheShare        = 0.5   // of a node's memory; the rest is the default memory_limit
	blockCacheShare   = 0.125 // the default file_cache_size
	flushShare        = 0.03  // the size of a flush, as a fraction of the memory
	cacheUncertainty  = 0.25  // disks must be fast enough for a cache that is this much smaller
	sequentialIOBytes = 256 << 10
	volumeLatency     = time.Millisecond
	imbalance         = 1.05 // of the fullest node, unless every node has all data

	// The CPU time to load a block from the page cache, and the further time of a device read. Timing them on the
	// sample gave figures that differed tenfold between runs.
	blockLoadMicros  = 10
	deviceReadMicros = 25
)

// demandError is how far the real demand for CPU, disk operations and network may be from the predicted one. It gives
// the ranges of a candidate.
const demandError = 0.25

// The resources that can limit a cluster.
const (
	CPU            = "CPU"
	DiskIOPS       = "disk IOPS"
	DiskThroughput = "disk throughput"
	Network        = "network"
	DiskSpace      = "disk space"
	ReplaceTime    = "time to replace"
)

// model predicts what a need demands of the nodes of one datacenter.
type model struct {
	need       *Need
	catalog    *Catalog
	datacenter string
	tables     []local // those with replicas there
	// demandFactor multiplies the demand for every resource. It is 1 except for the ranges of an answer.
	demandFactor float64
}

// local is the load of a table in one datacenter.
type local struct {
	*demand
	rate     float64 // the operations per second of this datacenter's clients
	replicas float64
}

func newModel(need *Need, catalog *Catalog, loads []*demand, datacenter string) *model {
	m := &model{need: need, catalog: catalog, datacenter: datacenter, demandFactor: 1}
	for _, l := range loads {
		if replicas := l.Table.Replicas.in(datacenter); replicas > 0 {
			m.tables = append(m.tables, local{l, l.Rates.in(datacenter), replicas})
		}
	}
	return m
}

// sum adds a figure of all tables.
func sum[T any](tables []T, of func(*T) float64) (total float64) {
	for i := range tables {
		total += of(&tables[i])
	}
	return total
}

func (m *model) rate() float64 { return sum(m.tables, func(t *local) float64 { return t.rate }) }

// remote returns the operations per second of the other datacenters, whose writes this one applies too.
func (l *local) remote() float64 { return l.total - l.rate }

// replicaScale scales the figures per operation to the needed replication. It assumes no savings from fewer replicas.
func (l *local) replicaScale() float64 { return max(l.replicas/float64(l.Measurement.Replicas), 1) }

// perPeer divides bytes between the nodes of the measurement by the replicas that they went to.
func (l *local) perPeer(bytes float64) float64 {
	return bytes / float64(max(l.Measurement.Replicas-1, 1))
}

// internodeBytes returns the bytes per second between this datacenter's replicas.
func (l *local) internodeBytes() float64 {
	peers := max(l.replicas, float64(l.Measurement.Replicas)) - 1
	return l.perPeer(l.rate*l.InternodeBytes+l.remote()*l.WriteInternodeBytes) * peers
}

// sentBytes returns the bytes per second that this datacenter's writes cause between datacenters. Each of the others
// gets one copy, which it passes on.
func (l *local) sentBytes() float64 { return l.perPeer(l.rate*l.WriteInternodeBytes) * (l.sites - 1) }

// networkBytes returns the bytes per second that this datacenter's nodes send and receive.
func (l *local) networkBytes() float64 {
	return l.internodeBytes() + l.rate*l.ClientBytes + l.sentBytes() + l.perPeer(l.remote()*l.WriteInternodeBytes)
}

// Resource is what the busiest node needs and has of something, at the peak rate with all nodes up.
type Resource struct {
	Name     string  `json:"name"`
	Unit     string  `json:"unit"`
	Demand   float64 `json:"demand"`
	Capacity float64 `json:"capacity"`

	risk float64 // the further demand with a smaller cache
}

// Used returns the utilization.
func (r Resource) Used() float64 { return r.Demand / r.Capacity }

// node is the prediction for the busiest node of a datacenter.
type node struct {
	*model
	machine *Machine
	nodes   float64
	parts   []part

	syncs             float64 // IOPS that are set aside for the commit log
	disk              Disk
	resources         []Resource
	streamBytesPerSec float64
}

// part is what a table demands of the node. Rates are per second.
type part struct {
	local
	share   float64 // of the datacenter's operations and data
	bytes   float64 // of the live rows, at the largest
	space   footprint
	garbage float64 // within the budget
	flushed float64
	// merges and reclaims are how often a flushed byte is rewritten by the strategy, and to reclaim garbage.
	merges, reclaims float64
	// misses has the block loads and the disk reads, and risk has the latter with a smaller cache.
	misses, risk WarmupPoint
	// cachedOperations is the point of the warm-up at which the cache is full.
	cachedOperations float64
	// batching is the fraction of the measured saturated rate at which the measured nodes had as many messages for each
	// peer as this node has when it is saturated.
	batching float64
	// The cores for the requests themselves, and for their cache misses.
	requestCores, missCores float64
}

func (p *part) rewrites() float64 { return p.merges + p.reclaims }

func (p *part) compactCores() float64 { return p.flushed * p.rewrites() * p.CompactionNanos / 1e9 }

func (m *model) predict(machine *Machine, perZone int) *node {
	n := &node{model: m, machine: machine, nodes: float64(perZone * zones)}
	for _, t := range m.tables {
		share := 1 / n.nodes
		if n.nodes > t.replicas {
			share *= imbalance
		}
		n.parts = append(n.parts, part{
			local:   t,
			share:   share,
			bytes:   t.dataBytes() * t.replicas * share,
			space:   t.footprint(t.replicas*share, t.grace()),
			flushed: t.total * t.RowsWritten * t.RowBytes * t.replicas * share,
		})
	}
	n.predictWrites()
	n.predictReads()
	for i := range n.parts {
		n.predictRequests(&n.parts[i])
	}

	if machine.hasLocalDisk() {
		return n.withDisk(machine.Disk.GiB)
	}
	return n.withCheapestVolume()
}

// withCheapestVolume chooses the size of the volume. A larger one can be cheaper than the rewriting that it saves.
func (n *node) withCheapestVolume() *node {
	best := n.withDisk(n.requiredGiB())
	if sum(best.parts, (*part).garbageMax) == 0 {
		return best
	}

	for _, factor := range diskFactors[1:] {
		larger := n.withDisk(n.requiredGiB() * factor)
		if larger.check() == nil && (best.check() != nil || larger.compare(best) < 0) {
			best = larger
		}
	}
	return best
}

// withDisk returns a copy of the node with all that depends on the size of its disk.
func (n *node) withDisk(sizeGiB float64) *node {
	n = new(*n)
	n.parts = slices.Clone(n.parts)
	n.predictGarbage(sizeGiB)

	iops, throughput := n.predictDisk(sizeGiB)
	cpu := Resource{Name: CPU, Unit: "cores", Capacity: n.cores(),
		Demand: sum(n.parts, func(p *part) float64 { return p.requestCores + p.missCores + p.compactCores() })}
	network := Resource{Name: Network, Unit: "MiB/s", Capacity: n.machine.NetworkGbps * 1e9 / 8 / mib,
		Demand: sum(n.parts, func(p *part) float64 { return p.networkBytes() * p.share / mib })}
	n.resources = []Resource{cpu, iops, throughput, network}
	n.streamBytesPerSec = min(network.Capacity/2, throughput.Capacity/2) * mib
	return n
}

func (n *node) bytes() float64   { return sum(n.parts, func(p *part) float64 { return p.bytes }) }
func (n *node) flushed() float64 { return sum(n.parts, func(p *part) float64 { return p.flushed }) }
func (n *node) memory() float64  { return (n.machine.MemoryGiB - n.catalog.Overhead.MemoryGiB) * gib }

// sequentialBytes returns the bytes per second of the commit log, flushes, and the reads and writes of compactions.
func (n *node) sequentialBytes() float64 {
	return sum(n.parts, func(p *part) float64 { return p.flushed * (max(p.WriteAmplification, 1) + 2*p.rewrites()) })
}

// predictDisk chooses the disk.
func (n *node) predictDisk(sizeGiB float64) (iops, throughput Resource) {
	var misses, risk WarmupPoint
	for _, p := range n.parts {
		misses = misses.plus(1, p.misses)
		risk = risk.plus(1, p.risk.plus(-1, p.misses))
	}
	sequential := n.sequentialBytes()
	iops = Resource{Name: DiskIOPS, Unit: "IOPS", Demand: misses.DiskReads + sequential/sequentialIOBytes,
		risk: risk.DiskReads}
	throughput = Resource{Name: DiskThroughput, Unit: "MiB/s", Demand: (misses.DiskBytes + sequential) / mib,
		risk: risk.DiskBytes / mib}
	n.disk = n.machine.Disk
	if !n.machine.hasLocalDisk() {
		n.disk = n.catalog.Volume.provision(Disk{sizeGiB, n.required(iops) + n.syncs, n.required(throughput)})
	}
	iops.Capacity = min(n.disk.IOPS, n.machine.Disk.IOPS) - n.syncs
	throughput.Capacity = min(n.disk.MiBps, n.machine.Disk.MiBps)
	return iops, throughput
}

// required returns the capacity that a resource must have. If the data only just fits in memory, a slightly smaller
// cache multiplies the disk reads, which no margin on the expected demand would cover.
func (n *node) required(r Resource) float64 {
	return max(r.Demand/n.need.Utilization, r.Demand+r.risk) * n.need.Survive.surge(n.nodes) * n.demandFactor
}

// coreSpeed returns the speed of a vCPU, in measured cores.
func (n *node) coreSpeed() float64 { return n.machine.Speed * n.need.CPUSpeed }

// cores returns the CPU that is left for the load, in measured cores.
func (n *node) cores() float64 {
	all := (n.machine.VCPUs - n.catalog.Overhead.VCPUs) * n.coreSpeed()
	return all - min(n.parts[0].IdleCores, all/2)
}

// predictWrites extrapolates the measured rewrites. With every strategy, their number grows with the logarithm of the
// ratio of the data to a flush.
func (n *node) predictWrites() {
	flushed := n.flushed()
	for i := range n.parts {
		p := &n.parts[i]
		if p.flushed == 0 {
			continue
		}

		// Time windows are compacted separately.
		merged := p.bytes
		if window := time.Duration(p.WindowSeconds) * time.Second; window > 0 {
			merged = min(merged, p.flushed*p.meanOver(window)*window.Seconds())
		}
		flushes := merged / (n.memory() * flushShare * p.flushed / flushed)
		p.merges = p.Rewrites * math.Log(max(flushes, 4)) / math.Log(flushesPerSample)
	}
	if flushed > 0 && !n.machine.hasLocalDisk() {
		// One sync at a time serves all waiting writes, so their number does not grow with the rate.
		n.syncs = min(1/volumeLatency.Seconds(), n.machine.Disk.IOPS/3, n.catalog.Volume.Max.IOPS/3)
	}
}

func (n *node) predictReads() {
	onDisk := func(p WarmupPoint) float64 { return p.DiskBytes }
	inPages := n.cacheSeconds(n.memory()*cacheShare, onDisk)
	inFewerPages := n.cacheSeconds(n.memory()*cacheShare*(1-cacheUncertainty), onDisk)
	inBlocks := n.cacheSeconds(n.memory()*blockCacheShare, func(p WarmupPoint) float64 { return p.BlockBytes })
	for i := range n.parts {
		p := &n.parts[i]
		if p.readRate() == 0 {
			continue
		}
		// What the block cache holds needs no disk read either.
		p.cachedOperations = p.sampleOperations(max(inPages, inBlocks))
		p.misses = p.missesWith(max(inPages, inBlocks))
		p.misses.BlockLoads = p.missesWith(inBlocks).BlockLoads

		// The measured curve is noisy, and must not make a smaller cache look better.
		p.risk = p.missesWith(max(inFewerPages, inBlocks))
		p.risk.DiskReads = max(p.risk.DiskReads, p.misses.DiskReads)
		p.risk.DiskBytes = max(p.risk.DiskBytes, p.misses.DiskBytes)

		// The cost of a request already includes the blocks that it loaded during the measurement.
		loads := max(p.misses.BlockLoads-p.readRate()*p.saturated().BlockLoads, 0)
		p.missCores = (loads*blockLoadMicros + p.misses.DiskReads*deviceReadMicros) / 1e6
	}
}

// readRate returns the node's part of the operations per second whose reads it serves.
func (p *part) readRate() float64 { return p.rate * p.share * p.replicaScale() }

// scale returns how many times the node's data is larger than the whole sample.
func (p *part) scale() float64 { return p.bytes * p.hot() / p.sampleBytes() }

// sampleOperations returns the operations on the sample that correspond to the node's reads of some seconds.
func (p *part) sampleOperations(seconds float64) float64 { return seconds * p.readRate() / p.scale() }

// missesWith returns the misses per second of a cache that holds what was read in the last seconds.
func (p *part) missesWith(seconds float64) WarmupPoint {
	return WarmupPoint{}.plus(p.readRate(), p.warmup().missesAfter(p.sampleOperations(seconds)))
}

// cacheSeconds returns for how long a block stays in an LRU cache after its last use, which is the same for all tables.
// It is infinite if all that they read fits.
func (n *node) cacheSeconds(cacheBytes float64, bytesOf func(WarmupPoint) float64) float64 {
	fits := func(seconds float64) bool {
		return cacheBytes >= sum(n.parts, func(p *part) float64 {
			return p.scale() * bytesOf(p.warmup().after(p.sampleOperations(seconds)))
		})
	}
	low, high := 1e-6, 1e12
	if fits(high) {
		return math.Inf(1)
	}
	for range 16 {
		if middle := math.Sqrt(low * high); fits(middle) {
			low = middle
		} else {
			high = middle
		}
	}
	return low
}

// predictRequests finds the CPU that a table's requests need. That is their cost on a saturated node: a node with spare
// CPU uses more per request, but batches them as the load rises.
func (n *node) predictRequests(p *part) {
	// More peers mean fewer messages per system call. More cores make up for that, because they serve more requests.
	p.batching = min(float64(p.Nodes)/n.nodes*max(n.cores()/p.coresPerNode(), 1), 1)
	p.requestCores = p.operations() * p.cpuMicrosAt(p.batching) / 1e6
}

// operations returns the node's part of the operations per second, in units of the measured mix.
func (p *part) operations() float64 {
	return (p.rate + p.remote()*p.WriteCPUShare) * p.share * p.replicaScale()
}

// PerOperation is what the nodes of a datacenter together use for an operation of its clients, at the peak rate with all
// nodes up. It includes compaction, and the writes of other datacenters.
type PerOperation struct {
	CPUMicros      float64 `json:"cpu_us"` // on the candidate's cores
	DiskReads      float64 `json:"disk_reads"`
	DiskWriteBytes float64 `json:"disk_write_bytes"`
	NetworkBytes   float64 `json:"network_bytes"`
}

// perOperation returns nil if the datacenter has no clients.
func (n *node) perOperation() *PerOperation {
	if n.rate() == 0 {
		return nil
	}
	all := &PerOperation{}
	cpu := n.resources[0]
	for _, p := range n.parts {
		// each converts a rate on the busiest node. The other nodes have less than its share.
		each := 1 / p.share / n.rate()
		// A small node, or one that is busy with cache misses, has few messages to batch even at a high utilization.
		measuredRate := p.saturated().Rate / float64(p.Nodes)
		batching := min(p.batching*cpu.Used(), p.operations()/measuredRate)
		requestCores := p.operations() * p.cpuMicrosAt(batching) / 1e6
		all.CPUMicros += each * (requestCores + p.missCores + p.compactCores()) * 1e6 / n.coreSpeed()
		all.DiskReads += each * p.misses.DiskReads
		all.DiskWriteBytes += each * p.flushed * (max(p.WriteAmplification, 1) + p.rewrites())
		all.NetworkBytes += each * p.networkBytes() * p.share
	}
	return all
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

func (n *node) replaceSeconds() float64 {
	return sum(n.parts, (*part).storedBytes) / n.streamBytesPerSec
}

// shortage is the error for a cluster that has too little of a resource.
type shortage string

func (s shortage) Error() string {
	return "the limit is still " + string(s) + "; lower the need, or divide it among several clusters"
}

// check returns an error if the cluster does not meet the need.
func (n *node) check() error {
	short := slices.IndexFunc(n.resources, func(r Resource) bool { return n.required(r) > r.Capacity })
	switch {
	case slices.ContainsFunc(n.tables, func(t local) bool { return t.replicas > n.nodes }):
		return errors.New("there are more replicas than nodes")
	case short >= 0:
		return shortage(n.resources[short].Name)
	case !n.hasSpace():
		return shortage(DiskSpace)
	case n.replaceSeconds() > n.need.ReplaceMax.Seconds():
		return shortage(ReplaceTime)
	}
	return nil
}

// Cost is a monthly cost, in the catalog's currency.
type Cost struct {
	Machines    float64 `json:"machines"`
	Overhead    float64 `json:"node_overhead"`
	Volumes     float64 `json:"volumes"`
	CrossZone   float64 `json:"cross_zone"`
	CrossRegion float64 `json:"cross_region"`
	Backups     float64 `json:"backups"`
	Total       float64 `json:"total"`
}

// monthlyBytes returns the traffic of a month, given that of each table per second at the peak.
func (m *model) monthlyBytes(of func(*local) float64) float64 {
	return sum(m.tables, of) * m.need.Average * hoursPerMonth * 3600
}

// crossZoneBytes returns the monthly traffic between zones: all between replicas, and two thirds of the clients'.
func (m *model) crossZoneBytes() float64 {
	return m.monthlyBytes(func(t *local) float64 { return t.internodeBytes() + t.rate*t.ClientBytes*(zones-1)/zones })
}

func (m *model) crossRegionBytes() float64 { return m.monthlyBytes((*local).sentBytes) }

// backupBytes returns the size of the bucket. It has the SSTables of every node, and for each day of the retention the
// commit log and the SSTables that are new since the day before, including those that were only rewritten. A
// versioned bucket charges for pruned objects until they expire.
func (n *node) backupBytes() float64 {
	if n.need.Retention == 0 {
		return 0
	}
	return sum(n.parts, func(p *part) float64 {
		stored := p.storedBytes() / p.share
		written := p.dailyWrites() * p.replicas
		return stored + days(n.need.Retention+n.need.Undelete)*(written+min(written*(1+p.rewrites()), stored))
	})
}

func (n *node) cost() Cost {
	c := Cost{
		Machines:    n.nodes * n.machine.HourlyPrice * hoursPerMonth,
		Overhead:    n.nodes * n.catalog.Overhead.MonthlyPrice,
		CrossZone:   n.crossZoneBytes() / gib * n.catalog.CrossZonePrice,
		CrossRegion: n.crossRegionBytes() / gib * n.catalog.CrossRegionPrice,
		Backups:     n.backupBytes() / gib * n.catalog.BackupPrice,
	}
	if !n.machine.hasLocalDisk() {
		v := &n.catalog.Volume
		c.Volumes = n.nodes * (n.disk.GiB*v.Price.GiB + max(n.disk.IOPS-v.Included.IOPS, 0)*v.Price.IOPS +
			max(n.disk.MiBps-v.Included.MiBps, 0)*v.Price.MiBps)
	}
	c.Total = c.Machines + c.Overhead + c.Volumes + c.CrossZone + c.CrossRegion + c.Backups
	return c
}
