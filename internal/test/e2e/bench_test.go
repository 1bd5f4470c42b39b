//go:build linux

package e2e

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/vfs"
	"helenus/stress/preset"
)

// Benchmark flags. For sizes, 0 selects the default for -size.
var (
	benchFlag  = flag.Bool("measure", false, "run the TestBench functions, which load real processes for minutes")
	sizeFlag   = flag.String("size", "smoke", "smoke or full")
	nodesFlag  = flag.Int("nodes", 1, "nodes on each side: 1 or 3")
	loadsFlag  = flag.String("loads", "", "comma-separated loads to run; all by default")
	outFlag    = flag.String("out", "", "file for the report")
	roundsFlag = flag.Int("rounds", 0, "rounds of each load")
	cellFlag   = flag.Duration("cell", 0, "duration of each measurement at saturation")
	pacedFlag  = flag.Duration("paced", 0, "duration of each measurement at a fixed rate")
	warmFlag   = flag.Duration("warm", 0, "longest warm-up of a load")
	ratesFlag  = flag.String("rates", "", "comma-separated fixed rates, in operations per second")
	shapesFlag = flag.String("shapes", "",
		"connections x requests in flight on each for all loads, as in 1x64,256x1")
	diskRowsFlag   = flag.Uint64("disk-rows", 0, "rows of the data set that is larger than the cache")
	rowsFlag       = flag.Int("rows", 200_000, "rows of TestBenchIndexes")
	vectorsFlag    = flag.Int("vectors", 100_000, "vectors of TestBenchIndexes")
	mibFlag        = flag.Int("mib", 0, "MiB of data in the benchmarks of joins, replacements, repair and backup")
	profileFlag    = flag.String("profiles", "", "directory for the profiles of TestBenchProfile")
	operationsFlag = flag.Uint64("operations", 300_000, "operations of each load of TestBenchProfile")
	memoryFlag     = flag.String("memory", "4GiB",
		"memory_limit in TestBenchProfile; below the data size, reads miss the cache")
	connectionsFlag = flag.Int("connections", 1, "connections of TestBenchProfile")
	depthFlag       = flag.Int("depth", 64, "requests in flight on each connection of TestBenchProfile")
	baselineFlag    = flag.String("baseline", "", "another build of helenus-agent, which takes Cassandra's place")
	agentFlag       = flag.String("agent", "", "internal: configuration file of TestBenchAgent")
)

// benchWanted skips the test without -measure.
func benchWanted(t *testing.T) {
	t.Helper()
	if !*benchFlag {
		t.Skip("a benchmark; runs with -measure")
	}
	if *sizeFlag != "smoke" && *sizeFlag != "full" {
		t.Fatalf("-size is %q; use smoke or full", *sizeFlag)
	}
	if (*tlsFlag || *auditFlag || *shapesFlag != "") && t.Name() != "TestBenchPeer" {
		t.Fatal("-tls, -audit and -shapes apply only to TestBenchPeer")
	}
	if *baselineFlag != "" && *nodesFlag != 1 && t.Name() != "TestBenchOverload" {
		t.Fatal("-baseline applies only to a single node, except in TestBenchOverload")
	}
	if *passwordsFlag && (t.Name() != "TestBenchPeer" || *nodesFlag != 3 || !*tlsFlag) {
		t.Fatal("-passwords applies only to TestBenchPeer with -nodes=3 and -tls")
	}
}

// benchWords splits a comma-separated list.
func benchWords(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// benchSize holds the durations and data sizes of a benchmark run.
type benchSize struct {
	name       string
	cell       time.Duration // duration of a measurement at saturation
	paced      time.Duration // duration of a measurement at a fixed rate
	rounds     int
	warmFor    time.Duration // maximum warm-up per load
	keptRows   uint64
	widePaths  uint64 // partitions of 100 rows
	diskRows   uint64
	rates      []uint64
	allShapes  bool
	compaction bool   // measure reads during a major compaction, which must outlast the measurements
	memory     string // Helenus's memory_limit
	heap       string // Cassandra's heap
	diskMemory string // Helenus's memory_limit for the on-disk loads
	starts     int
}

// sizes returns the sizes for a single node, according to -size.
func sizes() benchSize {
	if *sizeFlag == "full" {
		return adjusted(benchSize{name: "full", cell: 4 * time.Second, paced: 15 * time.Second, rounds: 2,
			warmFor:  time.Minute,
			keptRows: 400_000, widePaths: 4000, diskRows: 4_000_000, rates: []uint64{2000, 10_000}, allShapes: true,
			compaction: true,
			memory:     "4GiB", heap: "4g", diskMemory: "512MiB", starts: 11})
	}
	return adjusted(benchSize{name: "smoke", cell: time.Second, paced: 3 * time.Second, rounds: 1,
		warmFor:  20 * time.Second,
		keptRows: 100_000, widePaths: 500, diskRows: 300_000, rates: []uint64{2000}, memory: "4GiB", heap: "2g",
		diskMemory: "128MiB", starts: 3})
}

// adjusted applies the flags that override individual sizes.
func adjusted(s benchSize) benchSize {
	s.rounds, s.diskRows = cmp.Or(*roundsFlag, s.rounds), cmp.Or(*diskRowsFlag, s.diskRows)
	s.cell = cmp.Or(*cellFlag, s.cell)
	s.paced = cmp.Or(*pacedFlag, s.paced)
	s.warmFor = cmp.Or(*warmFlag, s.warmFor)
	if rates := benchWords(*ratesFlag); len(rates) > 0 {
		s.rates = nil
		for _, r := range rates {
			n, _ := strconv.ParseUint(r, 10, 32) // invalid rates parse as 0 and are ignored
			if n > 0 {
				s.rates = append(s.rates, n)
			}
		}
	}
	return s
}

// TestBenchPeer compares Helenus with Cassandra, alternating the same load between them on the same machine and disk.
// All servers but the one under load are suspended, so that one's background work is not charged to another.
func TestBenchPeer(t *testing.T) {
	benchWanted(t)
	b := newBench(t)
	for _, name := range b.only {
		if !slices.Contains(b.loadNames(), name) {
			t.Fatalf("-loads: there is no load %q; the loads are %s", name, strings.Join(b.loadNames(), ", "))
		}
	}
	b.disk = append(b.disk, diskCost(t))
	b.start()
	defer func() { saveReport(t, b.report()) }() // report partial results after a failure, too
	b.fill()
	for _, l := range b.loads {
		if l.phase == inMemory && b.wanted(l) {
			b.measure(l)
		}
	}
	if b.wantsDisk() {
		b.toDisk()
		for _, l := range b.loads {
			if l.phase != inMemory && b.wanted(l) {
				b.measure(l)
			}
		}
	}
	for _, s := range b.servers {
		s.note("%d MiB resident at the end, %d MiB at most", s.resident("VmRSS")>>20, s.resident("VmHWM")>>20)
		s.noteAuditLog()
		if hints := s.dirSize("hints") >> 10; hints > 0 {
			s.note("%d KiB of hints at the end", hints)
		}
	}
	if len(b.only) == 0 && b.nodes == 1 {
		b.crash()
	}
	b.figures()
	b.disk = append(b.disk, diskCost(t))
}

// plan holds what differs between the single-node and the three-node benchmark.
type plan struct {
	nodes       int // per server
	replication string
	launch      func(b *bench) []*server
	pairs       []pair
	loads       []benchLoad // in order of execution
	kept        []preset.Table
	crowd       shape         // the shape for preloading and for fixed rates
	rampUp      time.Duration // unmeasured time before each cell, for a resumed server to recover
}

// bench is one run of TestBenchPeer.
type bench struct {
	plan
	t        *testing.T
	size     benchSize
	only     []string
	servers  []*server
	floor    *server // nil unless there is one node without TLS
	cells    []cell
	unsteady []string // the loads whose warm-up ended at its time limit
	turn     uint64   // counts runs, so that each inserts different rows
	disk     []string // diskCost before and after the benchmark
}

// newBench plans a run from the flags.
func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{t: t, size: sizes(), only: benchWords(*loadsFlag)}
	switch nodes := *nodesFlag; nodes {
	case 1:
		b.plan = nodePlan(b.size)
	case 3:
		b.size = ringSizes()
		b.plan = ringPlan(b.size)
	default:
		t.Fatalf("-nodes is %d; use 1 or 3", nodes)
	}
	b.reshape()
	return b
}

// reshape applies -shapes. The loads then run at fixed rates only if -rates asks for that.
func (b *bench) reshape() {
	var shapes []shape
	for _, word := range benchWords(*shapesFlag) {
		var sh shape
		if _, err := fmt.Sscanf(word+"\n", "%dx%d\n", &sh.connections, &sh.depth); err != nil ||
			min(sh.connections, sh.depth) < 1 {
			b.t.Fatalf("-shapes has %q; use connections x requests in flight on each, as in 8x64", word)
		}
		shapes = append(shapes, sh)
	}
	for i := range b.loads {
		if l := &b.loads[i]; len(shapes) > 0 && !l.compacting {
			l.shapes = shapes
			if *ratesFlag == "" {
				l.rates = nil
			}
		}
	}
}

func (b *bench) loadNames() []string {
	var names []string
	for _, l := range b.loads {
		names = append(names, l.name)
	}
	return names
}

func (b *bench) wanted(l benchLoad) bool { return len(b.only) == 0 || slices.Contains(b.only, l.name) }

func (b *bench) wantsDisk() bool {
	return slices.ContainsFunc(b.loads, func(l benchLoad) bool { return l.phase != inMemory && b.wanted(l) })
}

// Periodic sync also needs commitlog_sync_decided; see docs/operations/configuration.md.
const (
	helenusPeriodic   = "commitlog_sync: periodic\ncommitlog_sync_period: 10s\ncommitlog_sync_decided: true\n"
	cassandraPeriodic = "commitlog_sync: periodic\ncommitlog_sync_period: 10000ms\n"
	// Cassandra's batch mode syncs at once and for all waiting writes, as Helenus's default does.
	cassandraSynced = "commitlog_sync: batch\ncommitlog_sync_period: 0ms\n"
)

// idleFor is how long idle resource usage is measured.
const idleFor = 5 * time.Second

// start launches the servers in turn, and records their startup time and idle resource usage.
func (b *bench) start() {
	b.servers = b.launch(b)
	var before []usage
	for _, s := range b.servers {
		before = append(before, s.usage())
	}
	wait(idleFor)
	for i, s := range b.servers {
		used := s.usage().since(before[i])
		s.note("%.1f MiB resident, empty and idle", float64(s.resident("VmRSS"))/(1<<20))
		if b.nodes > 1 {
			s.note("%.1f ms of CPU and %.0f bytes between the nodes per second, empty and idle",
				used.cpu.Seconds()*1e3/idleFor.Seconds(), float64(used.sent)/idleFor.Seconds())
		}
	}
	for _, s := range b.servers {
		s.noteCipher()
		s.createRole(benchRole)
		s.pause()
	}
}

// launchNodes starts the single-node servers to compare. The first two have their default commit logs.
func launchNodes(b *bench) []*server {
	memory := "memory_limit: " + b.size.memory + "\n"
	if !*tlsFlag {
		b.floor = newFloor(b.t)
	}
	const views = "materialized_views_enabled: true\n"
	return []*server{
		b.newRival(rival()+" periodic", cassandraPeriodic+views, memory+helenusPeriodic),
		newHelenus(b.t, "Helenus group", memory, b.size.starts),
		newHelenus(b.t, "Helenus periodic", memory+helenusPeriodic, b.size.starts),
		b.newRival(rival()+" synced", cassandraSynced+views, memory),
	}
}

// rival returns the name of what Helenus is compared with.
func rival() string {
	if *baselineFlag != "" {
		return "baseline"
	}
	return "Cassandra"
}

// newRival starts Cassandra, or the agent of -baseline, with the settings that are meant for it.
func (b *bench) newRival(name, cassandraYAML, helenusYAML string) *server {
	if *baselineFlag == "" {
		return newCassandra(b.t, name, b.size.heap, cassandraYAML, b.nodes)
	}
	p := newProcess(b.t, helenusYAML)
	p.binary = *baselineFlag
	return p.server(name, 1)
}

// crash kills the servers and records how long they take to replay their commit logs and restart.
func (b *bench) crash() {
	for _, s := range b.servers {
		s.resume()
		b.preload(s, table("kept", b.size.keptRows, 1)) // refill the commit log, which flushes have emptied
		log := s.dirSize("commitlog")
		s.kill()
		took := s.restart()
		s.note("%.2f s from a kill -9 to serving, with %d MiB of commit log", took.Seconds(), log>>20)
		s.pause()
	}
}

// saveReport logs a report and saves it to the file given by -out.
func saveReport(t *testing.T, text string) {
	t.Log("\n" + text)
	if *outFlag == "" {
		return
	}
	if err := os.WriteFile(*outFlag, []byte(text), 0o644); err != nil {
		t.Error(err)
	}
}

// diskCost measures the minimum cost of a durable write on this machine: overwriting and syncing one block.
func diskCost(t *testing.T) string {
	t.Helper()
	const (
		size  = 8 << 20
		block = 4096
		syncs = 2000
	)
	f, err := vfs.NewReal().Create(filepath.Join(t.TempDir(), "probe"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err = f.WriteAt(make([]byte, size), 0)
	check(err)
	check(f.Sync())
	before := processCPU(t, os.Getpid())
	var took []time.Duration
	for i := range syncs {
		began := time.Now()
		_, err := f.WriteAt(make([]byte, block), int64(i*block%size))
		check(err)
		check(f.Sync())
		took = append(took, time.Since(began))
	}
	used := processCPU(t, os.Getpid()) - before
	slices.Sort(took)
	return fmt.Sprintf("one block written and synced: %.0f µs of CPU, p50 %.2f ms, p99 %.2f ms, p99.9 %.2f ms",
		float64(used.Microseconds())/syncs,
		took[syncs/2].Seconds()*1e3, took[syncs*99/100].Seconds()*1e3, took[syncs*999/1000].Seconds()*1e3)
}
