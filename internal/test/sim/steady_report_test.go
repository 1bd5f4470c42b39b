package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// steadyQuantity is a figure that TestSteadyState computes for each node after each step.
type steadyQuantity struct {
	name  string
	limit float64 // or onlyReported
	of    func(s *steadySample) float64
}

const (
	onlyReported = math.MaxFloat64

	// spaceAmplificationMax is the budget of twice the needed data, with a margin for the error of the node's samples.
	spaceAmplificationMax = 2.3
	// smallSSTablesMax is how many SSTables a table may have regardless of its size, for its tiers or time windows.
	smallSSTablesMax = 16
	// fillPercentMax follows from the budget: garbage takes half of what the needed data (70%) and the commit log and
	// the other files (8%) leave free. That is 89%, and the samples may be off by the rest.
	fillPercentMax        = 90
	writeAmplificationMax = 12
	// otherFilesPercentMax allows for the saved repair hashes (2%), the reserve (1%), and the metadata and histories.
	otherFilesPercentMax = 5
	// paxosShardsMax follows from the early repair of a table whose rounds exceed both the table and a shard.
	paxosShardsMax = 2
	// paxosScansMax allows for the repairs of the tables that have their own schedules, such as the staging table.
	paxosScansMax = 5
	// repairFetchesMax is small because no replica misses a write. Only those in flight make a difference.
	repairFetchesMax = 0.1
)

func steadyTables() []string {
	return []string{"overwritten", "queue", "window", "sessions", "idle", "staging", jobsTable, jobsView}
}

// steadyQuantities lists what is measured. To bound a quantity, give it a limit.
func steadyQuantities() []steadyQuantity {
	quantities := []steadyQuantity{
		{"needed data, % of the disk", onlyReported, (*steadySample).neededPercent},
		{"disk in use after a step, %", fillPercentMax, func(s *steadySample) float64 { return s.fillPercent }},
		{"disk in use at any time, %", onlyReported, func(s *steadySample) float64 { return s.peakFillPercent }},
		{"commit log, % of the disk", onlyReported, (*steadySample).commitLogPercent},
		{"other files, % of the disk", otherFilesPercentMax, (*steadySample).otherFilesPercent},
		{"disk in use, % of the disk that ctl size proposes", onlyReported, func(s *steadySample) float64 {
			return 100 * s.fillPercent / s.neededPercent() / s.run.sizedDiskRatio
		}},
		{"writes refused", 0, metricOf("writes_refused")},
		{"days since the oldest repair", 5, func(s *steadySample) float64 { return inDays(s.repairAge) }},
		{"overwritten: write amplification", writeAmplificationMax, (*steadySample).writeAmplification},
		{"idle: bytes once nothing is needed", 0, (*steadySample).bytesOfEmptyTable},
	}

	quantities = append(quantities, readQuantities()...)

	for _, table := range append(steadyTables(), jobsIndex) {
		quantities = append(quantities,
			steadyQuantity{table + ": bytes per needed byte", spaceAmplificationMax, spaceAmplificationOf(table)},
			steadyQuantity{table + ": SSTables per needed shard", 4, sstablesPerShardOf(table)})
	}

	return append(quantities, []steadyQuantity{
		{"system.paxos: bytes per needed byte", spaceAmplificationMax, spaceAmplificationOf(paxosTable)},
		{"system.paxos: needed shards", paxosShardsMax, (*steadySample).neededPaxosShards},
		{"system.paxos: scans per round", paxosScansMax, (*steadySample).scansPerRound},
		{"age of the oldest dead value, days", onlyReported, func(s *steadySample) float64 {
			return inDays(s.deadValueAge)
		}},
		{"tombstones scanned per step", onlyReported, perStep(metricOf("table_tombstones_scanned"))},
		{"failed queries of the view", 0, func(s *steadySample) float64 {
			return float64(s.failedViewQueries)
		}},
		{"repairs that succeeded", onlyReported, metricOf("repairs_succeeded")},
		{"repairs that failed", onlyReported, metricOf("repairs_failed")},
		{"bytes hashed by repair per byte written", onlyReported, perByteWritten(metricOf("repair_hashed"))},
		{"bytes fetched by repair per byte written", repairFetchesMax, perByteWritten(metricOf("repair_fetched"))},
		{"bytes uploaded per byte written", onlyReported, perByteWritten(metricOf("backup_uploaded"))},
		{"bytes in the bucket per needed byte", onlyReported, func(s *steadySample) float64 {
			return float64(s.bucketBytes) / float64(s.needed.total())
		}},
	}...)
}

// steadySample describes one node at the end of a step.
type steadySample struct {
	run  *steadyRun
	node *Node
	step int

	needed tableBytes
	// neededBefore is that of the previous step. What has died since then may be younger than the hour within which a
	// node must notice it.
	neededBefore tableBytes
	// written is the size of the rows that this step has written, and writtenTotal that of all steps so far.
	written, writtenTotal tableBytes
	files                 map[string]tableFiles
	nodeCounters

	fillPercent             float64
	bucketBytes             int64 // the node's share
	repairAge, deadValueAge time.Duration
	failedViewQueries       int
}

// nodeCounters is what a node's disk operations have shown.
type nodeCounters struct {
	peakFillPercent  float64 // in the current step
	overwrittenBytes int64   // written to the SSTables of the table overwritten, since the first step
}

func inDays(d time.Duration) float64 { return float64(d) / float64(day) }

func (s *steadySample) neededPercent() float64 {
	return 100 * float64(s.needed.total()+snapshotBytes(s.node)) / float64(s.run.diskBytes)
}

func (s *steadySample) commitLogPercent() float64 {
	return 100 * float64(treeBytes(s.node, "/log")) / float64(s.run.diskBytes)
}

// otherFilesPercent returns the share of the disk that no other quantity accounts for.
func (s *steadySample) otherFilesPercent() float64 {
	known := snapshotBytes(s.node)
	for _, files := range s.files {
		known += files.bytes
	}
	return s.fillPercent - s.commitLogPercent() - 100*float64(known)/float64(s.run.diskBytes)
}

// writeAmplification returns the bytes that flushes and compactions have written per byte of overwrites. It is 0 in the
// first two days, in which one compaction of the first rows would dominate.
func (s *steadySample) writeAmplification() float64 {
	if s.step < 2*stepsPerDay {
		return 0
	}
	return float64(s.overwrittenBytes) / float64(s.writtenTotal["overwritten"])
}

func (s *steadySample) recentlyNeeded(table string) int64 {
	return max(s.needed[table], s.neededBefore[table])
}

func (s *steadySample) bytesOfEmptyTable() float64 {
	if s.recentlyNeeded("idle") > 0 {
		return 0
	}
	return float64(s.files["idle"].bytes)
}

func (s *steadySample) neededPaxosShards() float64 {
	return float64(s.needed[paxosTable]) / float64(s.run.model.scale.shardBytes)
}

// scansPerRound returns how often repairs have scanned each Paxos round so far, on average.
func (s *steadySample) scansPerRound() float64 {
	return metricOf("repair_paxos_partitions")(s) / float64((s.step+1)*rowsPerStep)
}

// spaceAmplificationOf returns a table's bytes per needed byte. It allows for the writes of one step, and for the fixed
// overhead of the table's small SSTables.
func spaceAmplificationOf(table string) func(*steadySample) float64 {
	return func(s *steadySample) float64 {
		files := s.files[table]
		overhead := int64(min(files.sstables, smallSSTablesMax)) * s.run.model.sizes.sstableBytes
		excess := max(0, files.bytes-s.written[table]-overhead)
		return float64(excess) / float64(max(1, s.recentlyNeeded(table)))
	}
}

// sstablesPerShardOf returns a table's SSTables beyond smallSSTablesMax, per shard of needed data.
func sstablesPerShardOf(table string) func(*steadySample) float64 {
	return func(s *steadySample) float64 {
		shards := 1 + s.needed[table]/s.run.model.scale.shardBytes
		return float64(max(0, s.files[table].sstables-smallSSTablesMax)) / float64(shards)
	}
}

func metricOf(name string) func(*steadySample) float64 {
	return func(s *steadySample) float64 {
		number, err := s.node.life.metrics.Number(name)
		if err != nil {
			s.run.Errorf("read a metric of %s: %v", s.node.name, err)
		}
		return number
	}
}

func perStep(total func(*steadySample) float64) func(*steadySample) float64 {
	return func(s *steadySample) float64 { return total(s) / float64(s.step+1) }
}

func perByteWritten(total func(*steadySample) float64) func(*steadySample) float64 {
	return func(s *steadySample) float64 { return total(s) / float64(s.writtenTotal.total()) }
}

// steadyRecord collects the quantities of a run. One that exceeds its limit does not end the run, so that the report
// shows all that do.
type steadyRecord struct {
	quantities []steadyQuantity
	// series has the highest value of any node, for each quantity and step.
	series [][]float64
	// windowBytes has the largest size of the time-window table on any node, for each step.
	windowBytes []int64

	counters             map[*Node]*nodeCounters
	writtenBefore        tableBytes // the result of steadyModel.written before the first step
	writtenTotal, needed tableBytes // as of the last step
	failedViewQueries    int
	reads                readCosts // of the current step
	deadValueAge         time.Duration
}

func (r *steadyRecord) begin(s *steadyRun) {
	r.quantities = steadyQuantities()
	r.series = make([][]float64, len(r.quantities))
	r.writtenBefore = s.model.written()

	r.counters = map[*Node]*nodeCounters{}
	for _, n := range s.nodes {
		c := &nodeCounters{}
		r.counters[n] = c
		dir := steadyTableDir(n, "overwritten")
		n.onDiskOp = func(op vfstest.Op) {
			c.peakFillPercent = max(c.peakFillPercent, exactFillPercent(n))
			if op.Kind == vfstest.OpWrite && path.Dir(op.Name) == dir {
				c.overwrittenBytes += op.Size
			}
		}
	}
}

func exactFillPercent(n *Node) float64 {
	u, _ := n.disk.DiskUsage("/") // the root exists
	return 100 * float64(u.Total-u.Free) / float64(u.Total)
}

func (r *steadyRecord) endStep(s *steadyRun, step int, needed tableBytes) {
	if step%stepsPerDay == stepsPerDay-1 { // it reads all data files
		r.deadValueAge = s.deadValueAge(s.nodes[0])
	}

	total := s.model.written().minus(r.writtenBefore)
	shared := steadySample{
		run:               s,
		step:              step,
		needed:            needed,
		neededBefore:      r.needed,
		written:           total.minus(r.writtenTotal),
		writtenTotal:      total,
		bucketBytes:       s.Objects.bytes() / int64(len(s.nodes)),
		repairAge:         s.repairAge(),
		deadValueAge:      r.deadValueAge,
		failedViewQueries: r.failedViewQueries,
	}
	r.writtenTotal = total
	r.needed = needed

	highest := make([]float64, len(r.quantities))
	var windowBytes int64
	for _, n := range s.nodes {
		sample := r.sampleOf(n, shared)
		for i, q := range r.quantities {
			highest[i] = max(highest[i], q.of(sample))
		}
		windowBytes = max(windowBytes, sample.files["window"].bytes)
		r.counters[n].peakFillPercent = 0

		if n == s.nodes[0] {
			s.t.Log(sample)
		}
	}

	for i, value := range highest {
		r.series[i] = append(r.series[i], value)
	}
	r.windowBytes = append(r.windowBytes, windowBytes)
}

// sampleOf adds the figures of a node to those that all nodes share.
func (r *steadyRecord) sampleOf(n *Node, sample steadySample) *steadySample {
	sample.node = n
	sample.nodeCounters = *r.counters[n]
	sample.fillPercent = exactFillPercent(n)

	sample.files = map[string]tableFiles{journalTable: filesOf(n, journalTable)}
	for table := range sample.needed {
		sample.files[table] = filesOf(n, table)
	}
	return &sample
}

// String returns the KiB on disk, the needed KiB and the number of SSTables of each table.
func (s *steadySample) String() string {
	text := fmt.Sprintf("day %.2f: %s is %.1f%% full;", dayOfStep(s.step), s.node.name, s.fillPercent)
	for _, table := range append(steadyTables(), jobsIndex, paxosTable) {
		files := s.files[table]
		text += fmt.Sprintf(" %s %d/%d (%d)", table, files.bytes>>10, s.needed[table]>>10, files.sstables)
	}
	return text
}

func dayOfStep(step int) float64 { return float64(step) / stepsPerDay }

// conclude fails the test for each bound that was exceeded, and logs the report.
func (r *steadyRecord) conclude(s *steadyRun) {
	if len(r.windowBytes) == 0 {
		return
	}

	var text strings.Builder
	var exceeded []string
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "quantity\tlast\thighest\ton day\tlimit")
	for i, q := range r.quantities {
		values := r.series[i]
		highest := slices.Max(values)
		fmt.Fprintf(w, "%s\t%.2f\t%.2f\t%.2f\t%s\n", q.name, values[len(values)-1], highest,
			dayOfStep(slices.Index(values, highest)), q.limitText())

		if step := slices.IndexFunc(values, func(v float64) bool { return v > q.limit }); step >= 0 {
			exceeded = append(exceeded, fmt.Sprintf("%s is %.2f on day %.2f; the limit is %v", q.name, values[step],
				dayOfStep(step), q.limit))
		}
	}
	_ = w.Flush() // a Builder does not fail

	if err := r.checkWindowLevel(); err != nil {
		exceeded = append(exceeded, err.Error())
	}
	if len(exceeded) > 0 {
		s.t.Errorf("seed %d exceeds its bounds:\n%s", s.seed, strings.Join(exceeded, "\n"))
	}
	s.t.Logf("seed %d, %d steps, disks of %d shards:\n%s", s.seed, len(r.windowBytes),
		s.diskBytes/s.model.scale.shardBytes, &text)
}

func (q steadyQuantity) limitText() string {
	if q.limit == onlyReported {
		return "none"
	}
	return fmt.Sprint(q.limit)
}

// checkWindowLevel returns an error if the time-window table grows after its first expired rows have been purged. That
// finds a leak which is too slow to reach spaceAmplificationMax within a run.
func (r *steadyRecord) checkWindowLevel() error {
	const levelFrom, span = 12 * stepsPerDay, 10 * stepsPerDay
	if len(r.windowBytes) < levelFrom+2*span {
		return nil
	}

	// A leak raises the lowest size. The highest also depends on how many steps have expired since the last sample.
	level := slices.Min(r.windowBytes[levelFrom:][:span])
	if later := slices.Min(r.windowBytes[len(r.windowBytes)-span:]); later > level+level/20 {
		return fmt.Errorf("window grows with age, from at least %d bytes on days 12 to 21 to %d", level, later)
	}
	return nil
}

// repairAge returns the time since the oldest repair of any range. If repairs stopped, the model would count all
// tombstones as needed, and the other bounds would hold trivially.
func (s *steadyRun) repairAge() (age time.Duration) {
	for _, table := range steadyTables() {
		if table != s.model.staging.name { // TRUNCATE resets its repair times
			age = max(age, s.now().Sub(repairTime(s.nodes[0].State(), table)))
		}
	}
	return min(age, s.now().Sub(s.model.began))
}

// deadValueAge returns for how long a node's data files have had a value that is overwritten, deleted or expired.
func (s *steadyRun) deadValueAge(n *Node) (age time.Duration) {
	now := s.now()
	for _, t := range s.model.tables() {
		for _, name := range filesOf(n, t.name).dataFiles {
			data, err := vfs.ReadFile(n.Disk(), name, s.diskBytes)
			if err != nil {
				s.Errorf("%s: %v", n.name, err)
			}

			for _, rest := range bytes.Split(data, []byte(valueMarker)) {
				if len(rest) < 8 {
					continue
				}
				if died, ok := t.deaths[binary.BigEndian.Uint64(rest)]; ok {
					age = max(age, now.Sub(died))
				}
			}
		}
	}
	return age
}

// tableFiles describes the files in a table's directory, without its snapshots.
type tableFiles struct {
	bytes     int64
	sstables  int
	dataFiles []string
}

func steadyTableDir(n *Node, table string) string {
	if table == jobsIndex {
		return subdirectory(n, path.Join(steadyTableDir(n, jobsTable), "indexes"), table)
	}

	keyspace := "ks"
	if table == paxosTable {
		keyspace = "system"
	}
	return subdirectory(n, "/data/"+keyspace, table+"-")
}

// subdirectory returns the path of the first entry of parent whose name has a prefix, or "".
func subdirectory(n *Node, parent, prefix string) string {
	dirs, _ := n.Disk().List(parent) // a missing directory has no tables
	for _, dir := range dirs {
		if strings.HasPrefix(dir, prefix) {
			return path.Join(parent, dir)
		}
	}
	return ""
}

func filesOf(n *Node, table string) (files tableFiles) {
	dir := steadyTableDir(n, table)
	names, _ := n.Disk().List(dir) // a table that was never flushed may have no directory
	for _, name := range names {
		info, err := n.Disk().Stat(path.Join(dir, name))
		if err != nil || info.IsDir {
			continue
		}

		files.bytes += info.Size
		if strings.HasSuffix(name, "-Data.db") {
			files.sstables++
			files.dataFiles = append(files.dataFiles, path.Join(dir, name))
		}
	}
	return files
}

// snapshotBytes returns the size of the snapshots that TRUNCATE has taken of the staging table.
func snapshotBytes(n *Node) int64 {
	return treeBytes(n, path.Join(steadyTableDir(n, "staging"), "snapshots"))
}

func treeBytes(n *Node, name string) (sum int64) {
	if info, err := n.Disk().Stat(name); err != nil || !info.IsDir {
		return info.Size
	}

	entries, _ := n.Disk().List(name) // it is a directory
	for _, entry := range entries {
		sum += treeBytes(n, path.Join(name, entry))
	}
	return sum
}

// bytes returns the size of all objects.
func (o *ObjectStore) bytes() (sum int64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, data := range o.objects {
		sum += int64(len(data))
	}
	return sum
}
