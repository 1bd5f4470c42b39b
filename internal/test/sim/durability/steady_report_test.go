package durability

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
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

// spaceQuantities lists what is measured of the disks. To bound a quantity, give it a limit.
func spaceQuantities(moreTables ...string) []steadyQuantity {
	quantities := []steadyQuantity{
		{"needed data, % of the disk", onlyReported, (*steadySample).neededPercent},
		{"disk in use after a step, %", fillPercentMax, func(s *steadySample) float64 { return s.fillPercent }},
		{"disk in use at any time, %", onlyReported, func(s *steadySample) float64 { return s.peakFillPercent }},
		{"commit log and space for flushes, % of the disk", onlyReported, (*steadySample).commitLogPercent},
		{"other files, % of the disk", otherFilesPercentMax, (*steadySample).otherFilesPercent},
		{"overwritten: write amplification", writeAmplificationMax, (*steadySample).writeAmplification},
		{"idle: bytes once nothing is needed", 0, (*steadySample).bytesOfEmptyTable},
	}

	for _, table := range slices.Concat(steadyTables(), []string{jobsIndex}, moreTables) {
		quantities = append(quantities,
			steadyQuantity{table + ": bytes per needed byte", spaceAmplificationMax, spaceAmplificationOf(table)},
			steadyQuantity{table + ": SSTables per needed shard", 4, sstablesPerShardOf(table)})
	}

	return append(quantities, []steadyQuantity{
		{"system.paxos: bytes per needed byte", spaceAmplificationMax, spaceAmplificationOf(paxosTable)},
		{"system.paxos: needed shards", paxosShardsMax, (*steadySample).neededPaxosShards},
		{"age of the oldest dead value, days", onlyReported, func(s *steadySample) float64 {
			return inDays(s.deadValueAge)
		}},
		{"bytes in the bucket per needed byte", onlyReported, func(s *steadySample) float64 {
			return float64(s.bucketBytes) / float64(s.needed.total())
		}},
	}...)
}

// healthyClusterQuantities lists what can be measured only if no node restarts or misses a write.
func healthyClusterQuantities() []steadyQuantity {
	return []steadyQuantity{
		{"disk in use, % of the disk that ctl size proposes", onlyReported, func(s *steadySample) float64 {
			return 100 * s.fillPercent / s.neededPercent() / s.run.sizedDiskRatio
		}},
		{"tombstones past gc_grace_seconds, % of the needed data", onlyReported, func(s *steadySample) float64 {
			return 100 * s.run.model.pastGraceBytes(s.node.State(), s.run.now()) / float64(s.needed.total())
		}},
		{"overwritten: days since tombstones were released", onlyReported, func(s *steadySample) float64 {
			since := max(releasedTime(s.node.State(), "overwritten").Unix(), s.run.model.began.Unix())
			return inDays(s.run.now().Sub(time.Unix(since, 0)))
		}},
		{"writes refused", 0, metricOf("writes_refused")},
		{"days since the oldest repair", 5, func(s *steadySample) float64 { return inDays(s.repairAge) }},
		{"system.paxos: scans per round", paxosScansMax, (*steadySample).scansPerRound},
		{"tombstones scanned per step", onlyReported, perStep(metricOf("table_tombstones_scanned"))},
		{"repairs that succeeded", onlyReported, metricOf("repairs_succeeded")},
		{"repairs that failed", onlyReported, metricOf("repairs_failed")},
		{"bytes hashed by repair per byte written", onlyReported, perByteWritten(metricOf("repair_hashed"))},
		{"bytes fetched by repair per byte written", repairFetchesMax, perByteWritten(metricOf("repair_fetched"))},
		{"bytes uploaded per byte written", onlyReported, perByteWritten(metricOf("backup_uploaded"))},
	}
}

// steadySample describes one node at the end of a step.
type steadySample struct {
	run  *steadyRun
	node *sim.Node
	step int

	needed  tableBytes
	written tableBytes // the size of the rows that this step has written
	files   map[string]tableFiles
	nodeRecord

	fillPercent             float64
	bucketBytes             int64 // the node's share
	repairAge, deadValueAge time.Duration
	failedViewQueries       int
}

// nodeRecord is what the steps so far have shown about a node. In TestYear, some nodes miss the first steps.
type nodeRecord struct {
	steps            int
	peakFillPercent  float64    // in the current step
	overwrittenBytes int64      // written to the SSTables of the table overwritten
	writtenTotal     tableBytes // the size of the rows that the steps have written
	// neededBefore is what the previous step needed. What has died since then may be younger than the hour within which
	// a node must notice it.
	neededBefore tableBytes
}

func inDays(d time.Duration) float64 { return float64(d) / float64(harness.Day) }

func (s *steadySample) neededPercent() float64 {
	return 100 * float64(s.needed.total()+unmodeledBytes(s.node)) / float64(s.run.diskBytes[s.node])
}

// commitLogPercent returns the share of the disk for the rows that are not flushed yet: the commit log, and the part of
// the reserve file that grows with the memtables.
func (s *steadySample) commitLogPercent() float64 {
	reserveBase := max(s.node.Config().DiskReserveBytes, 2*s.node.Config().CommitLogSegmentBytes)
	flushBytes := max(0, treeBytes(s.node, vfs.Join("/data", vfs.ReserveName))-reserveBase)
	return 100 * float64(treeBytes(s.node, "/log")+flushBytes) / float64(s.run.diskBytes[s.node])
}

// otherFilesPercent returns the share of the disk that no other quantity accounts for.
func (s *steadySample) otherFilesPercent() float64 {
	known := unmodeledBytes(s.node)
	for _, files := range s.files {
		known += files.bytes
	}
	return s.fillPercent - s.commitLogPercent() - 100*float64(known)/float64(s.run.diskBytes[s.node])
}

// writeAmplification returns the bytes that flushes and compactions have written per byte of overwrites. It is 0 in the
// first two days, in which one compaction of the first rows would dominate.
func (s *steadySample) writeAmplification() float64 {
	if s.steps <= 2*stepsPerDay {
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
		number, err := s.node.Metrics().Number(name)
		if err != nil {
			s.run.Errorf("read a metric of %s: %v", s.node.Name(), err)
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
	// hasExceeded has the names of the quantities that have been above their limits.
	hasExceeded map[string]bool
	// days has the time of each step, and windowBytes the largest size of the time-window table on any node.
	days        []float64
	windowBytes []int64

	nodes             map[*sim.Node]*nodeRecord
	written           tableBytes // the result of steadyModel.written after the last step
	failedViewQueries int
	reads             readCosts // of the current step
	deadValueAge      time.Duration
}

func (r *steadyRecord) begin(s *steadyRun, quantities []steadyQuantity) {
	r.quantities = quantities
	r.series = make([][]float64, len(r.quantities))
	r.hasExceeded = map[string]bool{}
	r.written = s.model.written()

	r.nodes = map[*sim.Node]*nodeRecord{}
	for _, n := range s.Nodes {
		r.watch(n)
	}
}

// watch starts the record of a node, which must have its data already.
func (r *steadyRecord) watch(n *sim.Node) {
	record := &nodeRecord{writtenTotal: tableBytes{}}
	r.nodes[n] = record

	dir := steadyTableDir(n, "overwritten")
	n.OnDiskOp = func(op vfstest.Op) {
		record.peakFillPercent = max(record.peakFillPercent, exactFillPercent(n))
		if op.Kind == vfstest.OpWrite && path.Dir(op.Name) == dir {
			record.overwrittenBytes += op.Size
		}
	}
}

func exactFillPercent(n *sim.Node) float64 {
	u, _ := n.Disk().DiskUsage("/") // the root exists
	return 100 * float64(u.Total-u.Free) / float64(u.Total)
}

func (r *steadyRecord) endStep(s *steadyRun, step int, needed tableBytes) {
	if step%stepsPerDay == stepsPerDay-1 { // it reads all data files
		r.deadValueAge = s.deadValueAge(s.Nodes[0])
	}

	total := s.model.written()
	written := total.minus(r.written)
	r.written = total

	shared := steadySample{
		run:               s,
		step:              step,
		bucketBytes:       s.Objects.SizeBytes() / int64(len(s.Nodes)),
		repairAge:         s.repairAge(),
		deadValueAge:      r.deadValueAge,
		failedViewQueries: r.failedViewQueries,
	}
	r.days = append(r.days, inDays(s.now().Sub(s.model.began)))

	highest := make([]float64, len(r.quantities))
	var windowBytes int64
	for _, n := range s.Nodes {
		sample := shared
		sample.needed = s.neededOn(n, needed)
		sample.written = s.partOn(n, written)
		r.measure(n, &sample)

		for i, q := range r.quantities {
			value := q.of(&sample)
			if value > q.limit && !r.hasExceeded[q.name] {
				r.hasExceeded[q.name] = true
				s.T.Logf("day %.2f: %s is %.2f, above its limit: %s; %s\n%s", r.days[step], q.name, value, &sample,
					largeDirectories(s.T.(*testing.T), n), harness.QuietLog(n.Log()))
			}
			highest[i] = max(highest[i], value)
		}
		windowBytes = max(windowBytes, sample.files["window"].bytes)

		if n == s.Nodes[0] {
			s.T.Logf("day %.2f: %s", r.days[step], &sample)
		}
	}

	for i, value := range highest {
		r.series[i] = append(r.series[i], value)
	}
	r.windowBytes = append(r.windowBytes, windowBytes)
}

// measure completes a sample with the figures of a node, and begins the node's next step.
func (r *steadyRecord) measure(n *sim.Node, sample *steadySample) {
	if r.nodes[n] == nil {
		r.watch(n)
	}
	record := r.nodes[n]
	record.steps++
	for table, bytes := range sample.written {
		record.writtenTotal[table] += bytes
	}

	sample.node = n
	sample.nodeRecord = *record
	sample.fillPercent = exactFillPercent(n)
	sample.files = map[string]tableFiles{}
	for table := range sample.needed {
		sample.files[table] = filesOf(n, table)
	}

	record.peakFillPercent = 0
	record.neededBefore = sample.needed
}

// String returns the KiB on disk, the needed KiB and the number of SSTables of each table.
func (s *steadySample) String() string {
	text := fmt.Sprintf("%s is %.1f%% full;", s.node.Name(), s.fillPercent)
	for _, table := range slices.Sorted(maps.Keys(s.needed)) {
		files := s.files[table]
		text += fmt.Sprintf(" %s %d/%d (%d)", table, files.bytes>>10, s.needed[table]>>10, files.sstables)
	}
	return text
}

// largeDirectories describes the directories of a node, and the files in its data directory, that take at least a
// thousandth of its disk.
func largeDirectories(t *testing.T, n *sim.Node) string {
	kibibytes := map[string]int64{}
	for _, name := range harness.EveryFile(t, n.Disk(), "/") {
		part := path.Dir(name)
		if part == "/data" {
			part = name
		}
		kibibytes[part] += treeBytes(n, name) >> 10
	}

	u, _ := n.Disk().DiskUsage("/") // the root exists
	maps.DeleteFunc(kibibytes, func(_ string, size int64) bool { return size < int64(u.Total>>10)/1000 })
	return fmt.Sprintf("of %d KiB: %v", u.Total>>10, kibibytes)
}

// conclude fails the test for each bound that was exceeded, and returns the report.
func (r *steadyRecord) conclude(s *steadyRun) string {
	if len(r.days) == 0 {
		return "no step has ended"
	}

	var text strings.Builder
	var exceeded []string
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "quantity\tlast\thighest\ton day\tlimit")
	for i, q := range r.quantities {
		values := r.series[i]
		highest := slices.Max(values)
		fmt.Fprintf(w, "%s\t%.2f\t%.2f\t%.2f\t%s\n", q.name, values[len(values)-1], highest,
			r.days[slices.Index(values, highest)], q.limitText())

		if step := slices.IndexFunc(values, func(v float64) bool { return v > q.limit }); step >= 0 {
			exceeded = append(exceeded, fmt.Sprintf("%s is %.2f on day %.2f; the limit is %v", q.name, values[step],
				r.days[step], q.limit))
		}
	}
	_ = w.Flush() // a Builder does not fail

	if err := r.checkWindowLevel(); err != nil {
		exceeded = append(exceeded, err.Error())
	}
	if len(exceeded) > 0 {
		s.T.Errorf("seed %d exceeds its bounds:\n%s", s.Seed(), strings.Join(exceeded, "\n"))
	}

	shards := slices.Min(slices.Collect(maps.Values(s.diskBytes))) / s.model.scale.shardBytes
	return fmt.Sprintf("%d steps, disks of at least %d shards:\n%s", len(r.days), shards, &text)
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
			age = max(age, s.now().Sub(repairTime(s.Nodes[0].State(), table)))
		}
	}
	return min(age, s.now().Sub(s.model.began))
}

// deadValueAge returns for how long a node's data files have had a value that is overwritten, deleted or expired.
func (s *steadyRun) deadValueAge(n *sim.Node) (age time.Duration) {
	now := s.now()
	for _, t := range s.model.tables() {
		for _, name := range filesOf(n, t.name).dataFiles {
			data, err := vfs.ReadFile(n.Disk(), name, s.diskBytes[n])
			if err != nil {
				s.Errorf("%s: %v", n.Name(), err)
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

func steadyTableDir(n *sim.Node, table string) string {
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
func subdirectory(n *sim.Node, parent, prefix string) string {
	dirs, _ := n.Disk().List(parent) // a missing directory has no tables
	for _, dir := range dirs {
		if strings.HasPrefix(dir, prefix) {
			return path.Join(parent, dir)
		}
	}
	return ""
}

func filesOf(n *sim.Node, table string) (files tableFiles) {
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

// unmodeledBytes returns the size of the needed data that the model does not know: the snapshots of TRUNCATE, and the
// small tables of other workloads. They count with their actual size.
func unmodeledBytes(n *sim.Node) int64 {
	sum := treeBytes(n, "/data/ks") + treeBytes(n, "/data/app")
	for _, table := range append(steadyTables(), jobsIndex, stockTable) {
		sum -= filesOf(n, table).bytes + treeBytes(n, path.Join(steadyTableDir(n, table), "hashes"))
	}
	return sum
}

func treeBytes(n *sim.Node, name string) (sum int64) {
	if info, err := n.Disk().Stat(name); err != nil || !info.IsDir {
		return info.Size
	}

	entries, _ := n.Disk().List(name) // it is a directory
	for _, entry := range entries {
		sum += treeBytes(n, path.Join(name, entry))
	}
	return sum
}
