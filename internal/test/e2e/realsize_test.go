//go:build linux

package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"helenus/agent/platform"
	"helenus/internal/test/chart"
	"helenus/internal/test/machine"
	"helenus/internal/test/testagent"
	"helenus/store"
)

var (
	realSizeFlag = flag.Int("real-size", 192, "MiB of disk per node in TestRealSize and TestRealOverwrites")
	// The default is low, because on the default disks a few seconds of writes and compactions take a fifth of the space.
	realSizeFillFlag = flag.Int64(
		"real-size-fill",
		30,
		"percentage of the disks that the live rows take in TestRealSize",
	)
)

const (
	realSizeMemory = 512 << 20
	realSizeNodes  = 4 // at the start; one more joins
	metricsPort    = 9180
	firstDisk      = "/var/lib/helenus"
	secondDisk     = "/var/lib/helenus2"
	// fullSizeMiB is the size of a disk at which the load has the rate of -soak-rate. It is lower on smaller disks.
	fullSizeMiB = 2048
	// realSizeWritePercent is the share of writes in the load. At the default rate, that is 90 per second.
	realSizeWritePercent = 45
	// realSizeSample is the time between two samples, and realSizeWindow the number of samples that a p99 covers.
	realSizeSample, realSizeWindow = 2 * time.Second, 5
)

// TestRealSize takes a secured cluster with an index, a view, TTLs, deletions and a backup through the operations of
// its life, on volumes of limited size, under a load that checks every result. It reports the time and the disk space
// that each step needs, and draws a chart into -out. make test-real-size runs it with gigabytes per node.
func TestRealSize(t *testing.T) {
	s := newRealSize(t, realSizeNodes+1, realSizeBytes()/2) // one node has two volumes of that size
	s.formCluster()
	s.createEvents(eventsView("by_owner", "owner"))

	ctx, cancel := context.WithCancel(t.Context())
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	background.Go(func() { s.watch(ctx) })
	s.step("load the data", func() { s.loadNeeded(*realSizeFillFlag) })

	stop, stopped := make(chan struct{}), make(chan struct{})
	background.Go(func() {
		defer close(stopped)
		s.load.serve(ctx, realSizeRate(), realSizeWritePercent, stop)
	})
	stopLoad := sync.OnceFunc(func() { close(stop) })
	defer stopLoad()
	s.step("first backup", s.startBackup)
	s.step("kill a node, deliver its hints", s.killNode)
	s.step("heal a bad block", s.corruptBlock)
	s.step("replace a node", s.replaceNode)
	s.step("lose a disk, recover", s.loseDisk)
	s.step("full repair", func() { s.servers[0].Run("ctl repair --full k") })
	s.step("build a view", s.buildView)
	s.step("join a node, clean up", s.joinNode)
	s.step("balance", s.balance)
	s.step("base backup, prune", s.pruneBackup)
	at, rows := s.load.snapshot()
	stopLoad()
	<-stopped
	s.step("read and check all rows", func() {
		s.awaitViewUpdates()
		s.checkTables(s.load.events)
	})
	s.awaitRestorable(at)
	s.deleteCluster()
	s.step("restore into an empty cluster", func() { s.restoreCluster(at) })
	s.step("read and check the restored rows", func() { s.checkTables(rows) })
	for _, m := range s.members {
		s.checkAgent(m)
	}
	t.Logf("%.2f turnovers\n%s", s.load.events.turnovers(), s.report())
}

// realSize is one run of TestRealSize or TestRealOverwrites.
type realSize struct {
	*backupSite
	load   *eventLoad
	bucket string // the directory that the servers have at /mnt
	// scaleBytes is the size of which a shard and the other fixed sizes are fractions; see shardShare.
	scaleBytes int64
	// volumes has the directories at which the test sees the disks of each server.
	volumes [][]string
	began   time.Time
	steps   []stepResult

	mu     sync.Mutex // guards the fields below
	peaks  []int64    // the most disk space that each server has used during the current step
	marks  []float64  // the minutes at which the steps began
	panels [6]chart.Panel
}

// stepResult is what a step has needed.
type stepResult struct {
	name string
	took time.Duration
	// used is the disk space of the fullest node before the step. headroom is the most by which a node has grown.
	used, headroom int64
	peakFill       float64    // the highest share of its disks that a node has used
	p99            [3]float64 // see eventLatencies
	failed         int64
}

func realSizeBytes() int64 { return int64(*realSizeFlag) << 20 }

func realSizeRate() uint64 { return max(1, *soakRateFlag*uint64(*realSizeFlag)/fullSizeMiB) }

// newRealSize prepares servers with their volumes, and starts no node.
func newRealSize(t *testing.T, servers int, scaleBytes int64) *realSize {
	s := &realSize{backupSite: &backupSite{site: newSite(t, servers)}, bucket: t.TempDir(), scaleBytes: scaleBytes}
	s.peaks = make([]int64, len(s.servers))
	if err := os.Chmod(s.bucket, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, m := range s.servers {
		m.Bind(s.bucket, "/mnt")
		s.addVolumes(m)
		s.scaleShards(m)
		s.configure(m)
	}
	s.servers[0].Run("install -d -o helenus /mnt/backup")
	return s
}

// createEvents creates the table of the load, its index and some views.
func (s *realSize) createEvents(views ...string) {
	s.createOrders("'datacenter1': 3", s.members)
	s.define(append([]string{eventsTable + s.scaledCompaction(), eventsIndex}, views...)...)
	s.load = &eventLoad{site: s, why: map[string]int{}}
	s.began = time.Now()
}

// addVolumes gives a server its disk, or two of half the size.
func (s *realSize) addVolumes(m *machine.Machine) {
	mounts := []string{firstDisk}
	if m == s.withTwoDisks() {
		mounts = append(mounts, secondDisk)
	}
	var dirs []string
	for _, at := range mounts {
		d := newDisk(s.t, realSizeBytes()/int64(len(mounts)))
		m.Mount(d.dir, at)
		dirs = append(dirs, d.dir)
	}
	s.t.Cleanup(m.Kill) // before its disks are unmounted
	s.volumes = append(s.volumes, dirs)
}

// The fixed sizes of a node are scaled down with its disk. They are these fractions of it, which are still much larger
// than on a disk of a terabyte.
const (
	commitLogShare  = 32 // and the memtables
	streamUnitShare = 16
	shardShare      = 200
	segmentShare    = 192
)

// scaledCompaction returns the options of size-tiered compaction, whose lowest tier would otherwise reach 50 MiB.
func (s *realSize) scaledCompaction() string {
	return fmt.Sprintf(" WITH compaction = {'class': 'SizeTieredCompactionStrategy', 'min_sstable_size': %d}",
		s.scaleBytes/shardShare/4)
}

// diskVariable passes realSize.scaleBytes to an agent.
const diskVariable = "AGENT_DISK_BYTES"

// wholeUnitsVariable leaves the units of an agent's streams at their real size. Scaled units cut SSTables into
// fragments, and a file system rounds each of their files up to a page, which does not scale with the disk.
const wholeUnitsVariable = "AGENT_WHOLE_UNITS"

// scaleShards makes the test's own binary the agent of a server, because no setting changes the size of a shard.
func (s *realSize) scaleShards(m *machine.Machine) {
	self, err := os.Executable()
	if err != nil {
		s.t.Fatal(err)
	}
	s.desk.Run(fmt.Sprintf("cp --remove-destination %s %s/helenus-agent", self, m.Programs))
	m.Env = append(m.Env, fmt.Sprint(diskVariable, "=", s.scaleBytes))
}

// scaledThresholds returns the thresholds of an agent that scaleShards has installed.
func scaledThresholds() platform.Thresholds {
	bytes, _ := strconv.ParseInt(os.Getenv(diskVariable), 10, 64) // init and join lack it, and need none
	scaled := platform.Thresholds{
		Store: store.Thresholds{ShardBytes: bytes / shardShare, FlushPartBytes: bytes / shardShare}}
	if os.Getenv(wholeUnitsVariable) == "" {
		scaled.StreamUnitBytes = bytes / streamUnitShare
	}
	return scaled
}

// configure gives a server the settings of a new node.
func (s *realSize) configure(m *machine.Machine) {
	scaleMiB := s.scaleBytes >> 20
	m.Settings = []string{fmt.Sprintf("memory_limit=%dMiB", realSizeMemory>>20), "metrics_address=0.0.0.0",
		"materialized_views_enabled=true",
		fmt.Sprintf("memtable_heap_space=%dMiB", scaleMiB/commitLogShare),
		fmt.Sprintf("commitlog_total_space=%dMiB", scaleMiB/commitLogShare),
		fmt.Sprintf("commitlog_segment_size=%dMiB", max(1, scaleMiB/segmentShare)),
		fmt.Sprintf("min_free_space_per_drive=%dMiB", scaleMiB/shardShare)}
	if m == s.withTwoDisks() {
		m.Settings = append(m.Settings, "data_file_directories="+firstDisk+"/data,"+secondDisk+"/data")
	}
}

func (s *realSize) formCluster() {
	s.install()
	s.join(s.withTwoDisks(), "")
}

// withTwoDisks returns the server that has two disks, or nil if there are too few.
func (s *realSize) withTwoDisks() *machine.Machine {
	if len(s.servers) < realSizeNodes {
		return nil
	}
	return s.servers[realSizeNodes-1]
}

func (s *realSize) define(statements ...string) {
	s.desk.Run(superuserCQL + `"` + strings.Join(statements, "; ") + `"`)
}

// step runs and measures one step. It ends the test after a failure, because the next steps would take long.
func (s *realSize) step(name string, do func()) {
	before := s.diskBytes()
	s.mu.Lock()
	copy(s.peaks, before)
	s.marks = append(s.marks, time.Since(s.began).Minutes())
	s.mu.Unlock()
	began := time.Now()
	latenciesBefore := s.load.latencies()
	failedBefore := s.load.failed.Load()

	do()

	latenciesAfter := s.load.latencies()
	result := stepResult{name: name, took: time.Since(began), used: slices.Max(before),
		p99: latenciesAfter.p99Since(&latenciesBefore), failed: s.load.failed.Load() - failedBefore}
	for i, peak := range s.notePeaks(s.diskBytes()) {
		result.headroom = max(result.headroom, peak-before[i])
		_, total := usageOf(s.volumes[i])
		result.peakFill = max(result.peakFill, float64(peak)/float64(total))
	}
	s.steps = append(s.steps, result)
	s.t.Logf("%s; the backup has %d MiB", result.row(len(s.steps)), dirBytes(s.t, s.bucket)>>20)
	if result.failed > 0 {
		s.t.Logf("failed attempts so far: %v", s.load.failures())
	}
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// awaitMetrics waits until the metrics of each member satisfy a condition.
func (s *realSize) awaitMetrics(what string, done func(values map[string]float64) bool) {
	for _, m := range s.members {
		testagent.Eventually(s.t, what, func() string {
			if values, err := s.scrape(m); err == nil && done(values) {
				return ""
			}
			wait(time.Second)
			return m.Address.String() + " is not done"
		})
	}
}

func (s *realSize) scrape(m *machine.Machine) (map[string]float64, error) {
	return (&process{operator: m.Address.String(), admin: metricsPort, dialAdmin: s.desk.Dial}).scrape()
}

// loadNeeded adds rows until the payloads of the live ones alone take a percentage of the members' volumes.
func (s *realSize) loadNeeded(percent int64) {
	_, total := usageOf(slices.Concat(s.volumes[:len(s.members)]...))
	wantedRows := int(total * percent / 100 / (3 * eventBytes))

	for live := s.load.events.lastingRows(); live < wantedRows && !s.t.Failed(); live = s.load.events.lastingRows() {
		// Small rounds keep the load from outrunning the compactions on such small disks.
		rows := min(wantedRows-live, wantedRows/16)
		s.load.fill(s.t.Context(), rows/eventsPerDevice+1)

		// An expired SSTable of the batchlog counts as a pending compaction for up to a minute.
		s.awaitMetrics("compactions", func(v map[string]float64) bool { return v["helenus_compactions_pending"] <= 1 })
	}
}

func (s *realSize) awaitCompactions() {
	s.awaitMetrics("compactions", func(v map[string]float64) bool { return v["helenus_compactions_pending"] == 0 })
}

func (s *realSize) startBackup() {
	s.desk.Run("ctl backup keygen backup.key > backup.pub")
	s.desk.Run(superuserCtl + "backup enable file:///mnt/backup --encrypt-to backup.pub --retention 2m")
	s.desk.Run(superuserCtl+"backup now", "restorable to")
}

func (s *realSize) killNode() {
	m := s.servers[2]
	s.checkPeakMemory(m, realSizeMemory)
	m.Kill()
	wait(min(time.Minute, time.Duration(*realSizeFlag)*time.Second/32))
	m.StartAgent()
	s.awaitRing(s.members...)
	s.awaitMetrics("hints", func(v map[string]float64) bool {
		return v["helenus_hints_delivered_total"] >= v["helenus_hints_stored_total"]
	})
}

// corruptBlock flips a bit in the largest SSTable of the events on one node, and waits until the node has healed.
func (s *realSize) corruptBlock() {
	m := s.servers[0]
	s.awaitCompactions() // or the file might be incomplete
	name := strings.TrimSpace(m.Run("ls -S " + firstDisk + "/data/k/events-*/*-Data.db | head -n 1"))
	name = filepath.Join(s.volumes[0][0], strings.TrimPrefix(name, firstDisk))
	flipBit(s.t, name)
	m.Run("ctl config set sstable_scan_interval 5s") // instead of two weeks
	testagent.Eventually(s.t, "the bad block to heal", func() string {
		if strings.Contains(m.Log.String(), "fetched lost data again") {
			return ""
		}
		wait(time.Second)
		return "it is not in the log"
	})
	m.Run("ctl config unset sstable_scan_interval")
	s.await(m, "ctl recover", "") // it only reports, and fails while data is missing
}

// replaceNode destroys a node, and starts its replacement on the same disk.
func (s *realSize) replaceNode() {
	m := s.servers[2]
	s.checkAgent(m)
	m.Wipe()
	s.members = slices.DeleteFunc(s.members, func(member *machine.Machine) bool { return member == m })
	s.await(s.servers[1], "ctl status", `DN +`+regexp.QuoteMeta(m.Address.String())+` `)
	s.join(m, "--replace "+m.Address.String()+" ")
}

// checkAgent checks the memory and the log of a running agent.
func (s *realSize) checkAgent(m *machine.Machine) {
	s.checkPeakMemory(m, realSizeMemory)
	checkLog(&process{t: s.t, host: m.Address.String(), log: &m.Log})
}

// joinNode adds a node whose tokens are all in one third of the ring, so that the ring needs balancing. With half of
// the ring, and the ranges before it that it replicates, the node can get within the tolerance of its ideal 60%.
func (s *realSize) joinNode() {
	var tokens []string
	for i := range int64(16) {
		tokens = append(tokens, fmt.Sprint(i*(math.MaxInt64/24)+12345))
	}
	m := s.servers[realSizeNodes]
	m.Settings = append(m.Settings, "initial_token="+strings.Join(tokens, ","))
	s.join(m, "")
	for _, m := range s.members {
		m.Run("ctl cleanup k")
	}
}

func (s *realSize) balance() {
	if out := s.servers[0].Run("ctl balance run --by bytes"); strings.Contains(out, "no moves") {
		s.t.Error("the ring needed no balancing")
	}
}

func (s *realSize) loseDisk() {
	m := s.withTwoDisks()
	s.checkPeakMemory(m, realSizeMemory)
	m.Kill()
	m.Run("find " + secondDisk + " -mindepth 1 -delete")
	refusal := m.Fail("setpriv --reuid=helenus --regid=helenus --clear-groups helenus-agent --set " +
		strings.Join(m.Settings, " --set "))
	if !strings.Contains(refusal, "helenus-agent recover") {
		s.t.Fatalf("the error has no remedy: %s", refusal)
	}
	remedy := regexp.MustCompile(`helenus-agent recover --keep-data.*`).FindString(m.Run("helenus-agent recover"))
	m.Run(remedy + " --yes")
	m.StartAgent()
	s.awaitRing(s.members...)
	m.Run("ctl recover --lose-writes")
	m.Run("ctl verifyview --fix k by_owner")
	m.Run("ctl clearsnapshot --all")
}

func (s *realSize) buildView() {
	s.define(eventsView("by_tag", "tag"))
	s.await(s.servers[0], "sleep 1; ctl viewbuildstatus k by_tag", "has finished building")
}

func (s *realSize) pruneBackup() {
	s.desk.Run(superuserCtl+"backup now", "restorable to")
	s.desk.Run(superuserCtl + "backup prune")
}

// awaitRestorable waits until the backup has all writes before a time.
func (s *realSize) awaitRestorable(at time.Time) {
	s.await(s.desk, superuserCtl+"restore k.registers --as copy --key backup.key --dry-run --to "+
		at.Format(time.RFC3339), "")
}

// deleteCluster wipes all servers, and forms an empty cluster of the original size. Its ring differs from the backup's.
func (s *realSize) deleteCluster() {
	for _, m := range s.members {
		s.checkAgent(m)
	}
	for _, m := range s.servers {
		m.Kill()
	}
	for _, m := range s.servers {
		m.Wipe()
		m.Log.Reset()
		s.configure(m)
	}
	s.formCluster()
}

func (s *realSize) restoreCluster(at time.Time) {
	s.t.Log(s.desk.Run(superuserCtl + "restore --from file:///mnt/backup --key backup.key --roles --yes --to " +
		at.Format(time.RFC3339)))
	s.awaitOrders(s.members)
	for _, view := range []string{"by_owner", "by_tag"} {
		s.await(s.servers[0], "sleep 1; ctl viewbuildstatus k "+view, "has finished building")
	}
}

// checkTables compares the table and its views with the oracle.
func (s *realSize) checkTables(want events) {
	s.checkAll(want, "events", "tag", "owner", "payload")
	s.checkAll(want, "by_owner", "owner")
	s.checkAll(want, "by_tag", "tag")
}

// awaitViewUpdates waits until no batchlog has an update of a view, which a write does not wait for.
func (s *realSize) awaitViewUpdates() {
	for _, m := range s.members {
		cql := strings.Replace(superuserCQL, "10.0.0.1", m.Address.String(), 1)
		s.await(s.desk, cql+`"SELECT id FROM system.batches LIMIT 1"`, `\(0 rows\)`)
	}
}

// checkAll scans a table or a view of the keyspace k, and compares it with the oracle.
func (s *realSize) checkAll(want events, table string, columns ...string) {
	c, err := s.connect(s.t.Context(), s.servers[0])
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	query := fmt.Sprintf("SELECT device, seq, revision, %s FROM k.%s", strings.Join(columns, ", "), table)
	if err := want.check(s.t.Context(), c, c.QueryRequest(query), columns, anyEvent); err != nil {
		s.t.Errorf("%s: %v", query, err)
	}
}

// diskBytes returns the disk space that each server uses.
func (s *realSize) diskBytes() (all []int64) {
	for _, dirs := range s.volumes {
		used, _ := usageOf(dirs)
		all = append(all, used)
	}
	return all
}

// usageOf returns the bytes of some volumes that are not available, and their size.
func usageOf(dirs []string) (used, total int64) {
	for _, dir := range dirs {
		var stat syscall.Statfs_t
		if syscall.Statfs(dir, &stat) == nil {
			used += int64(stat.Blocks-stat.Bavail) * stat.Bsize
			total += int64(stat.Blocks) * stat.Bsize
		}
	}
	return used, total
}

// notePeaks raises the peaks to a result of diskBytes, and returns them.
func (s *realSize) notePeaks(used []int64) []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range used {
		s.peaks[i] = max(s.peaks[i], used[i])
	}
	return slices.Clone(s.peaks)
}

// watch samples the servers until ctx ends. It draws the chart each time, so that there is one however the run ends.
func (s *realSize) watch(ctx context.Context) {
	for i, title := range []string{"p99 latency of reads, ms", "p99 latency of writes, ms",
		"Memory without mapped files, MiB", "SSTables", "Disk space, GiB", "Pending compactions"} {
		s.panels[i] = chart.Panel{Title: title, Lines: make([][]chart.Point, len(s.servers)+1)}
	}
	recent := make([]eventLatencies, realSizeWindow)
	next := time.NewTicker(realSizeSample)
	defer next.Stop()
	for ctx.Err() == nil {
		minutes := time.Since(s.began).Minutes()
		add := func(panel, line int, value float64) {
			s.panels[panel].Lines[line] = append(s.panels[panel].Lines[line], chart.Point{X: minutes, Y: value})
		}
		now := s.load.latencies()
		p99 := now.p99Since(&recent[0])
		recent = append(recent[1:], now)
		add(0, len(s.servers), p99[0])
		add(1, len(s.servers), p99[1])
		used := s.diskBytes()
		s.notePeaks(used)
		for i, m := range s.servers {
			values, err := s.scrape(m)
			gauge := func(name string) float64 {
				if err != nil { // the node is down
					return math.NaN()
				}
				return values[name]
			}
			add(2, i, anonymousBytes(m.PID())/(1<<20))
			add(3, i, gauge("helenus_table_sstables"))
			add(4, i, float64(used[i])/(1<<30))
			add(5, i, gauge("helenus_compactions_pending"))
		}
		s.draw(minutes)
		select {
		case <-ctx.Done():
		case <-next.C:
		}
	}
}

// anonymousBytes returns the resident memory of a process without mapped files, or NaN if it is not running.
func anonymousBytes(pid int) float64 {
	var total, resident, shared float64
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if _, err := fmt.Sscan(string(text), &total, &resident, &shared); err != nil {
		return math.NaN()
	}
	return (resident - shared) * float64(os.Getpagesize())
}

func (s *realSize) draw(minutes float64) {
	if *outFlag == "" {
		return
	}
	var names []string
	for i := range s.servers {
		names = append(names, fmt.Sprint("node ", i+1))
	}
	s.mu.Lock()
	for i := range s.panels {
		s.panels[i].Marks = slices.Clone(s.marks)
	}
	s.mu.Unlock()
	title := fmt.Sprintf("Disks of %d MiB, at %d requests per second; the numbers are the steps", *realSizeFlag,
		realSizeRate())
	svg := chart.Lines(title, append(names, "clients"), "min", cmp.Or(math.Ceil(minutes), 1), s.panels[:])
	if err := os.WriteFile(*outFlag, []byte(svg), 0o644); err != nil {
		s.t.Error(err)
	}
}

// report returns the results of the steps as a Markdown table.
func (s *realSize) report() string {
	rows := []string{"| step | time | fullest node before, GiB | headroom, GiB | peak use of a disk | " +
		"p99 of reads, writes and index queries, ms | failed requests |", "|---|---|---|---|---|---|---|"}
	for i, step := range s.steps {
		rows = append(rows, step.row(i+1))
	}
	return strings.Join(rows, "\n")
}

func (r stepResult) row(number int) string {
	p99 := strings.ReplaceAll(fmt.Sprintf("%.0f, %.0f, %.0f", r.p99[0], r.p99[1], r.p99[2]), "NaN", "none")
	return fmt.Sprintf("| %d. %s | %s | %.2f | %.2f | %.0f%% | %s | %d |", number, r.name, r.took.Round(time.Second),
		float64(r.used)/(1<<30), float64(r.headroom)/(1<<30), 100*r.peakFill, p99, r.failed)
}
