//go:build linux

package e2e

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
	"helenus/internal/test/chart"
	"helenus/stress"
	"helenus/stress/preset"
)

var (
	soakFlag     = flag.Duration("soak", 0, "length of TestSoak, which runs only if this is set")
	soakRateFlag = flag.Uint64("soak-rate", 200, "requests per second in TestSoak and TestRealSize")
)

const (
	soakNodes  = 5
	soakSteady = 2 // the first nodes are never restarted, so that their leaks add up
	soakRound  = time.Minute
	// soakWindow is the number of samples that a p99 covers. One alone has too few requests.
	soakWindow = 8
	// soakJudged is the shortest run whose first quarter is long enough for the caches and the backup to fill.
	soakJudged = 20 * time.Minute
	// soakOvertime is how long after its planned end the test is taken to hang.
	soakOvertime = 20 * time.Minute
)

// TestSoak runs five nodes under a checked load over a bounded set of keys, with backups, repairs and restarts. No
// acknowledged write may be lost, no resource may leak, and no node may be reported as slow. The plot goes to -out. An
// interrupt ends the run early, with the usual checks.
func TestSoak(t *testing.T) {
	if *soakFlag <= 0 {
		t.Skip("runs with make soak")
	} else if *soakRateFlag < 2 {
		t.Fatal("-soak-rate must be at least 2")
	}
	defer time.AfterFunc(*soakFlag+soakOvertime, func() { panic("the soak test hangs") }).Stop()
	interrupted, release := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer release()
	context.AfterFunc(interrupted, release) // a second interrupt ends the process
	s := newSoak(t)
	setup := s.cpu()

	ctx, cancel := context.WithTimeout(interrupted, *soakFlag)
	var background sync.WaitGroup
	stop := func() {
		cancel()
		background.Wait()
	}
	defer stop()
	background.Go(func() { s.watch(ctx) })
	background.Go(func() { s.runRegisters(ctx) })
	background.Go(func() { s.runBulk(ctx) })
	next := time.NewTicker(min(soakRound, *soakFlag/3))
	defer next.Stop()
	for round := 0; !t.Failed() && ctx.Err() == nil; round++ {
		select {
		case <-ctx.Done():
		case <-next.C:
			s.disturb(round)
		}
	}
	stop()
	t.Logf("the nodes and the load used %.2f CPUs", (s.cpu()-setup).Seconds()/time.Since(s.began).Seconds())

	s.checkPanics()
	s.checkGrowth()
	p := s.nodes[0]
	s.registers.check(p, "at the end")
	s.visitBulk(preset.Select)
	t.Log(p.awaitJob(p.startJob("/backup/now", report.BackupJobRequest{})))
	t.Log(p.awaitJob(p.startJob("/backup/verify", report.BackupVerifyRequest{})))
}

// soak is one run of TestSoak. Half of its requests go to the registers, which detect lost writes. The others go to the
// bulk table, whose larger rows give compaction, repair and backup something to do.
type soak struct {
	*lab
	registers *ringLoad
	bulk      preset.Table
	bucket    string // the directory of the backup
	began     time.Time

	// These belong to watch while it runs.
	gauges    []gauge
	latencies map[*process][]metrics.Snapshot // at the latest samples, oldest first
}

func newSoak(t *testing.T) *soak {
	s := &soak{lab: &lab{t: t, more: faultTimeouts}, bulk: movedTable(16), bucket: t.TempDir(), gauges: soakGauges()}
	s.own = func(p *process) string {
		p.run = func(cmd *exec.Cmd) error {
			// The nodes must outlive an interrupt from the terminal, but not the test.
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
			return cmd.Start()
		}
		return ""
	}
	s.begin(racks("dc1", soakNodes)...)
	awaitLiveness(t, s.nodes, s.nodes, true)
	s.makeRegisters("'dc1': 3")
	s.bulk.Keyspace = "k"
	if err := preset.Setup(t.Context(), s.bulkLoad(preset.Sequential, preset.Insert),
		"{'class': 'NetworkTopologyStrategy', 'dc1': 3}"); err != nil {
		t.Fatal(err)
	}
	p := s.nodes[0]
	c := p.session()
	defer c.Close()
	for _, table := range []string{"registers", s.bulk.Name} { // the load alone would rarely fill a memtable
		p.query(c, "ALTER TABLE k."+table+" WITH memtable_flush_period_in_ms = 20000")
	}
	s.awaitSchema()
	s.visitBulk(preset.Insert)
	if err := p.call("/backup/enable", report.BackupChange{URL: new("file://" + s.bucket),
		BaseSeconds: new(int64(60)), RetentionSeconds: new(int64(120))}, &report.BackupSettings{}); err != nil {
		t.Fatal(err)
	}

	s.registers = newLoad(t, helenus.Quorum, 0, s.nodes...)
	s.registers.bound()
	s.registers.pause = ringWriters * time.Second / time.Duration(*soakRateFlag/2)
	s.registers.perConnection, s.registers.resend = 200, true
	s.registers.tookAt, s.latencies = map[*process]*metrics.Histogram{}, map[*process][]metrics.Snapshot{}
	for _, p := range s.nodes {
		s.registers.tookAt[p], s.latencies[p] = new(metrics.Histogram), make([]metrics.Snapshot, soakWindow)
	}
	s.began = time.Now()
	return s
}

func (s *soak) runRegisters(ctx context.Context) {
	s.registers.begin()
	<-ctx.Done()
	s.registers.end()
	s.t.Logf("registers: %d writes acknowledged; %s", s.registers.acked.Load(), s.registers)
	if s.registers.acked.Load() == 0 {
		s.t.Error("no write was acknowledged")
	}
}

// bulkLoad returns a load with as many operations as the bulk table has rows.
func (s *soak) bulkLoad(order preset.Order, kinds ...preset.Kind) preset.Config {
	cfg := preset.Config{Workload: workload(s.bulk, order, kinds...), Consistency: helenus.Quorum}
	cfg.Config = stress.Config{Operations: s.bulk.Partitions, Connections: soakNodes, Depth: 16,
		Retries: 5, Reconnect: true, StallTimeout: loadTimeout}
	for _, p := range s.nodes {
		cfg.Addresses = append(cfg.Addresses, fmt.Sprint(p.host, ":", p.cql))
	}
	return cfg
}

// visitBulk writes or checks every row of the bulk table.
func (s *soak) visitBulk(kind preset.Kind) {
	res, err := preset.Run(s.t.Context(), s.bulkLoad(preset.Sequential, kind))
	if err != nil {
		s.t.Fatal(err)
	} else if uint64(res.Operations) != s.bulk.Partitions {
		s.t.Fatalf("%d of %d rows: %v %q", res.Operations, s.bulk.Partitions, res.Errors, res.Samples)
	}
}

func (s *soak) runBulk(ctx context.Context) {
	cfg := s.bulkLoad(preset.Uniform, preset.Insert, preset.Select)
	cfg.Operations = 0
	cfg.Duration = *soakFlag
	cfg.Rate = *soakRateFlag / 2
	cfg.Stop = ctx.Done()
	cfg.Sleep = wait // the default spends CPU time on precision
	res, err := preset.Run(s.t.Context(), cfg)
	if err != nil {
		s.t.Errorf("bulk load: %v", err)
		return
	}
	s.t.Logf("bulk load: %d operations, failures: %v", res.Operations, res.Errors)
	if res.Errors["lost"]+res.Errors["stale"]+res.Errors["corrupt"] > 0 {
		s.t.Errorf("the bulk load has read wrong rows: %q", res.Samples)
	}
}

// disturb restarts a node, by turns after a crash and after a shutdown, and then runs a repair.
func (s *soak) disturb(round int) {
	victim := s.nodes[soakSteady+round%(soakNodes-soakSteady)]
	how := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[round%2]
	if err := victim.cmd.Process.Signal(how); err != nil {
		s.t.Fatalf("%s has exited by itself: %v", victim.host, err)
	}
	<-victim.ended
	wait(5 * time.Second) // the others store hints
	victim.start()
	awaitLiveness(s.t, s.nodes, s.nodes, true)
	summary := s.nodes[round%soakNodes].repair(report.RepairRequest{Keyspace: "k", Full: round%4 == 3})
	s.t.Logf("%s: %s was %s and restarted; %s", time.Since(s.began).Round(time.Second), victim.host, how, summary)
}

// checkPanics fails the test if a node has logged a panic. A node survives one in a request, and the loads tolerate
// failed requests, so nothing else would show it.
func (s *soak) checkPanics() {
	for _, p := range s.nodes {
		for line := range strings.Lines(p.log.String()) {
			if strings.Contains(line, "panic") {
				s.t.Errorf("%s: %s", p.host, line)
			}
		}
	}
}

// scope says where a gauge is measured, and where it must not grow.
type scope int

const (
	ofProcess scope = iota // a restart resets it, so it is checked on the steady nodes
	ofDisk                 // checked on all nodes
	ofBucket               // one value for the cluster
	unchecked              // only plotted
)

// gauge is a quantity that the soak test samples.
type gauge struct {
	chart.Panel
	metric string  // a key in the result of scrape
	unit   float64 // of the plot, in units of the metric
	slack  float64 // in units of the plot; see grows
	scope  scope
}

func soakGauges() (all []gauge) {
	add := func(title, metric string, unit, slack float64, of scope) {
		lines := soakNodes
		if of == ofBucket {
			lines = 1
		}
		all = append(all, gauge{chart.Panel{Title: title, Lines: make([][]chart.Point, lines)}, metric, unit, slack,
			of})
	}
	add("Resident memory, MiB", "process_resident_memory_bytes", 1<<20, 16, ofProcess)
	add("Go heap, MiB", "go_memstats_heap_alloc_bytes", 1<<20, 16, ofProcess)
	add("Goroutines", "go_goroutines", 1, 5, ofProcess)
	add("File descriptors", "process_open_fds", 1, 10, ofProcess)
	add("SSTables", "helenus_table_sstables", 1, 6, ofDisk)
	add("Data directory, MiB", "data_bytes", 1<<20, 24, ofDisk)
	add("p99 latency by coordinator, ms", "p99", 1e6, 0, unchecked)
	add("Commit log, MiB", "commitlog_bytes", 1<<20, 0, unchecked) // may grow until commitlog_total_space
	add("Backup of all nodes, MiB", "bucket_bytes", 1<<20, 64, ofBucket)
	add("Backup of all nodes, objects", "bucket_objects", 1, 100, ofBucket)
	return all
}

// watch samples the gauges until ctx ends. It writes the plot each time, so that there is one however the run ends.
func (s *soak) watch(ctx context.Context) {
	next := time.NewTicker(max(*soakFlag/400, 2*time.Second))
	defer next.Stop()
	for ctx.Err() == nil {
		minutes := time.Since(s.began).Minutes()
		for n, p := range s.nodes {
			s.sample(n, p, minutes)
		}
		s.plot(minutes)
		select {
		case <-ctx.Done():
		case <-next.C:
		}
	}
}

// sample adds a point to each line of the nth node.
func (s *soak) sample(n int, p *process, minutes float64) {
	values, err := p.scrape()
	if err == nil {
		values["data_bytes"] = float64(dirBytes(s.t, p.dir+"/data"))
		values["commitlog_bytes"] = float64(dirBytes(s.t, p.dir+"/commitlog"))
		values["p99"] = s.recentP99(p)
	} else if n < soakSteady {
		s.t.Errorf("sample %s: %v", p.host, err)
	}

	// The nodes share one machine, so whatever else runs there slows them all alike.
	if values["helenus_slow_node"] > 0 {
		s.t.Errorf("%s is reported as slow after %.1f minutes: %s", p.host, minutes, p.slowFindings())
	}

	if err == nil && n == 0 {
		values["bucket_bytes"], values["bucket_objects"] = 0, 0
		eachFile(s.t, s.bucket, func(_ string, size int64) {
			values["bucket_bytes"] += float64(size)
			values["bucket_objects"]++
		})
	}
	for _, g := range s.gauges {
		v, ok := values[g.metric]
		if !ok {
			v = math.NaN()
		}
		if n < len(g.Lines) {
			g.Lines[n] = append(g.Lines[n], chart.Point{X: minutes, Y: v / g.unit})
		}
	}
}

// slowFindings returns what the doctor says about slow nodes.
func (p *process) slowFindings() (text string) {
	var diagnosis report.Diagnosis
	if err := p.call("/doctor", nil, &diagnosis); err != nil {
		return err.Error()
	}

	for _, f := range diagnosis.Findings {
		if f.Rule == "slow-node" {
			text += fmt.Sprintln(f.Nodes, f.Problem)
		}
	}
	return text
}

// recentP99 returns the p99 latency of the requests that a node has recently coordinated for the registers, in ns.
func (s *soak) recentP99(p *process) float64 {
	now, past := s.registers.tookAt[p].Snapshot(), s.latencies[p]
	s.latencies[p] = append(past[1:], now)
	recent := now.Since(&past[0])
	if recent.Count == 0 {
		return math.NaN()
	}
	return float64(recent.Percentile(0.99))
}

// scrape returns the node's Prometheus metrics, each summed over its labels.
func (p *process) scrape() (map[string]float64, error) {
	c := http.Client{
		Timeout:   adminTimeout,
		Transport: &http.Transport{DialContext: p.dialAdmin, DisableKeepAlives: true},
	}
	resp, err := c.Get(fmt.Sprintf("http://%s:%d/metrics", p.operator, p.admin))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	values := map[string]float64{}
	for line := range strings.SplitSeq(string(text), "\n") {
		v, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
		if end := strings.IndexAny(line, "{ "); err == nil && end > 0 {
			values[line[:end]] += v
		}
	}
	return values, nil
}

func (s *soak) plot(minutes float64) {
	if *outFlag == "" {
		return
	}
	var names []string
	for n := range s.nodes {
		names = append(names, fmt.Sprint("node ", n+1))
		if n >= soakSteady {
			names[n] += ", restarted"
		}
	}
	var panels []chart.Panel
	for _, g := range s.gauges {
		panels = append(panels, g.Panel)
	}
	title := fmt.Sprintf("Soak test at %d requests per second, with repairs, backups and restarts", *soakRateFlag)
	svg := chart.Lines(title, names, "min", math.Ceil(minutes), panels)
	if err := os.WriteFile(*outFlag, []byte(svg), 0o644); err != nil {
		s.t.Error(err)
	}
}

// checkGrowth logs the levels of all gauges, and fails the test if a checked one has grown.
func (s *soak) checkGrowth() {
	judged := time.Since(s.began) >= soakJudged
	if !judged {
		s.t.Logf("growth is not checked in a run of less than %s", soakJudged)
	}
	for _, g := range s.gauges {
		var levels []string
		for n, line := range g.Lines {
			early, late := quarterMedian(line, 1), quarterMedian(line, 3)
			levels = append(levels, fmt.Sprintf("%.0f to %.0f", early, late))
			switch {
			case !judged || g.scope == unchecked || (g.scope == ofProcess && n >= soakSteady):
			case math.IsNaN(early + late):
				s.t.Errorf("%s: line %d has no samples", g.Title, n+1)
			case grows(early, late, g.slack):
				s.t.Errorf("%s: line %d has grown from %.0f to %.0f", g.Title, n+1, early, late)
			}
		}
		s.t.Logf("%s: %s", g.Title, strings.Join(levels, ", "))
	}
}

// cpu returns the CPU time of the test and its nodes, including those that have exited.
func (s *soak) cpu() time.Duration {
	sum := processCPU(s.t, os.Getpid())
	for _, p := range s.nodes {
		sum += processCPU(s.t, p.cmd.Process.Pid)
	}
	return sum
}

// grows reports whether a level has risen by more than compactions and garbage collections explain.
func grows(early, late, slack float64) bool { return late > 1.15*early+slack }

// quarterMedian returns the median of a quarter of a line, numbered from 0, or NaN if it has no values.
func quarterMedian(line []chart.Point, quarter int) float64 {
	var values []float64
	for _, at := range line[len(line)*quarter/4 : len(line)*(quarter+1)/4] {
		if !math.IsNaN(at.Y) {
			values = append(values, at.Y)
		}
	}
	if len(values) == 0 {
		return math.NaN()
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// TestSoakDetectsGrowth checks that a leak counts as growth, and that a warm-up, a sawtooth or gaps do not.
func TestSoakDetectsGrowth(t *testing.T) {
	for name, c := range map[string]struct {
		value func(minute float64) float64
		want  bool
	}{
		"one more in each round": {func(m float64) float64 { return 60 + m }, true},
		"leak with gaps":         {func(m float64) float64 { return m + 0/math.Mod(m, 2) }, true},
		"warm-up":                {func(m float64) float64 { return min(10*m, 100) }, false},
		"sawtooth":               {func(m float64) float64 { return 50 + 20*math.Mod(m, 4) }, false},
	} {
		var line []chart.Point
		for m := range 48 {
			line = append(line, chart.Point{Y: c.value(float64(m))})
		}
		if got := grows(quarterMedian(line, 1), quarterMedian(line, 3), 5); got != c.want {
			t.Errorf("%s: grows is %v", name, got)
		}
	}
}
