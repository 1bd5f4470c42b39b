//go:build linux

package e2e

import (
	"context"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/stress"
	"helenus/stress/preset"
)

// phase says where a load's data is.
type phase uint8

const (
	inMemory phase = iota
	onDiskCold
	onDiskWarm
)

// shape is the number of connections, and of requests in flight on each.
type shape struct{ connections, depth int }

// benchLoad is one workload of the plan, with the shapes and rates to measure.
type benchLoad struct {
	name, title string
	phase       phase
	workload    preset.Workload
	level       helenus.Consistency // the zero value means LOCAL_ONE
	unprepared  bool
	lz4         bool
	view        bool        // the table has a materialized view
	readOnly    bool        // independent of the commit log's sync mode
	compacting  bool        // measured during a major compaction
	special     specialLoad // if not none, replaces workload
	shapes      []shape
	rates       []uint64
}

// The row size, as in commonly published comparisons.
const (
	columnCount = 5
	columnBytes = 36
	wideRows    = 100
)

// endless is more partitions than a run can insert.
const endless = 1 << 40

func table(name string, partitions, rows uint64) preset.Table {
	return preset.Table{Keyspace: "bench", Name: name, Partitions: partitions, Rows: rows, Columns: columnCount,
		ColumnBytes: columnBytes, Seed: 1}
}

func workload(t preset.Table, order preset.Order, kinds ...preset.Kind) preset.Workload {
	w := preset.Workload{Table: t, Order: order, SliceRows: min(t.Rows, wideRows)}
	for _, k := range kinds {
		w.Mix[k] = 1
	}
	return w
}

// nodePlan returns the plan for single nodes.
func nodePlan(size benchSize) plan {
	return plan{nodes: 1, replication: "{'class': 'SimpleStrategy', 'replication_factor': 1}", launch: launchNodes,
		crowd: shape{8, 64}, rampUp: 250 * time.Millisecond,
		pairs: []pair{
			{"both periodic", "Helenus periodic", rival() + " periodic"},
			{"defaults", "Helenus group", rival() + " periodic"},
			{"both synced", "Helenus group", rival() + " synced"},
		},
		loads: nodeLoads(size),
		kept:  []preset.Table{table("kept", size.keptRows, 1), table("wide", size.widePaths, wideRows)},
	}
}

func nodeLoads(size benchSize) []benchLoad {
	few := []shape{{1, 1}, {8, 64}}
	most := []shape{{1, 1}, {1, 512}, {8, 64}, {256, 1}}
	if size.allShapes {
		few = []shape{{1, 1}, {1, 64}, {8, 64}, {256, 1}}
		most = []shape{{1, 1}, {1, 16}, {1, 64}, {1, 512}, {8, 1}, {8, 16}, {8, 64}, {256, 1}, {256, 16}}
	}
	kept := table("kept", size.keptRows, 1)
	wide := table("wide", size.widePaths, wideRows)
	disk := table("disk", size.diskRows, 1)
	mixed := workload(kept, preset.Uniform, preset.Insert, preset.Select)
	var compacting []uint64
	if size.compaction {
		compacting = size.rates
	}
	return []benchLoad{
		{name: "select-memory", title: "SELECT by key, from memory",
			workload: workload(kept, preset.Uniform, preset.Select), readOnly: true, shapes: most, rates: size.rates},
		{name: "slice", title: "SELECT of 100 rows of a partition, from memory",
			workload: workload(wide, preset.Uniform, preset.Slice), readOnly: true, shapes: few},
		{name: "insert", title: "INSERT into many partitions",
			workload: workload(table("written", endless, 1), preset.Sequential, preset.Insert), shapes: most,
			rates: size.rates},
		{name: "insert-wide", title: "INSERT into partitions of 100 rows",
			workload: workload(table("widened", endless, wideRows), preset.Sequential, preset.Insert), shapes: few},
		{name: "update", title: "UPDATE of rows of partitions of 100 rows",
			workload: workload(wide, preset.Uniform, preset.Update), shapes: few},
		{name: "insert-view", title: "INSERT with a materialized view", view: true,
			workload: workload(table("viewed", endless, 1), preset.Sequential, preset.Insert), shapes: few},
		{name: "mixed", title: "50 % INSERT, 50 % SELECT by key, from memory", workload: mixed, shapes: few,
			rates: size.rates},
		{name: "unprepared", title: "50 % INSERT, 50 % SELECT, as text, not prepared", workload: mixed,
			unprepared: true, shapes: few},
		{name: "lz4", title: "50 % INSERT, 50 % SELECT, compressed with LZ4", workload: mixed, lz4: true, shapes: few},
		{name: "select-cold", title: "SELECT by key, from disk, caches empty", phase: onDiskCold,
			workload: workload(disk, preset.Uniform, preset.Select), readOnly: true, shapes: []shape{{8, 64}}},
		{name: "select-disk", title: "SELECT by key, from files in the page cache", phase: onDiskWarm,
			workload: workload(disk, preset.Uniform, preset.Select), readOnly: true, shapes: few, rates: compacting},
		{name: "compaction", title: "SELECT by key, from files, during a full compaction", phase: onDiskWarm,
			workload: workload(disk, preset.Uniform, preset.Select), readOnly: true,
			compacting: true, rates: compacting},
		{name: "missing", title: "SELECT of missing keys, from files", phase: onDiskWarm,
			workload: workload(disk, preset.Uniform, preset.Missing), readOnly: true, shapes: few},
	}
}

// cell is one measurement of one load on one server.
type cell struct {
	load      string
	shape     shape
	rate      uint64 // 0: saturation
	server    string
	cpuPerOp  time.Duration
	readPerOp float64       // bytes read from disk
	sentPerOp float64       // bytes sent between nodes
	behind    time.Duration // how long the server stayed busy after its last response
	result    *stress.Result
	rounds    []cell // all rounds in their order, in the cell that stands for them
}

// config returns the load generator's configuration for a load.
func (b *bench) config(l benchLoad, s *server, sh shape) preset.Config {
	level := l.level
	if level == helenus.Any {
		level = helenus.LocalOne
	}
	cfg := preset.Config{Workload: l.workload, Consistency: level, Unprepared: l.unprepared}
	cfg.Config = stress.Config{Addresses: s.addresses(), Connections: sh.connections, Depth: sh.depth,
		LZ4: l.lz4, StallTimeout: time.Minute, Dial: benchDial, Username: benchRole, Password: benchRole}
	if l.special != none {
		cfg.Load = &agreementLoad{special: l.special}
	}
	return cfg
}

// startAt makes a run write from row `first` on, so that it does not overwrite earlier runs.
func startAt(cfg *preset.Config, first uint64) {
	cfg.Workload.First = first
	if l, ok := cfg.Load.(*agreementLoad); ok {
		cfg.Load = &agreementLoad{special: l.special, first: first * batchRows}
	}
}

// run puts a load on a server.
func (b *bench) run(s *server, cfg preset.Config) *stress.Result {
	b.t.Helper()
	res, err := preset.Run(context.Background(), cfg)
	if err != nil {
		b.t.Fatalf("%s: %v", s.name, err)
	}
	if res.ErrorCount() > 0 {
		report := b.t.Errorf
		if l, ok := cfg.Load.(*agreementLoad); ok && l.special == countsUp {
			report = b.t.Logf // Cassandra times out under contention; the report shows the count
		}
		report("%s: %d of %d operations failed: %v\n%s", s.name, res.ErrorCount(), res.Operations+res.ErrorCount(),
			res.Errors, strings.Join(res.Samples, "\n"))
	}
	return res
}

// cell measures one load in one shape on one server.
func (b *bench) cell(l benchLoad, s *server, sh shape, rate uint64) cell {
	b.t.Helper()
	s.resume()
	defer s.pause()
	b.agree(s)
	switch l.phase {
	case onDiskCold:
		s.dropPageCache()
	case onDiskWarm:
		s.warmPageCache()
	}
	if l.compacting {
		defer b.compact(s)()
	}
	b.turn++
	cfg := b.config(l, s, sh)
	startAt(&cfg, b.turn<<32)
	if l.phase != onDiskCold {
		cfg.Duration = b.rampUp
		b.run(s, cfg)
		startAt(&cfg, cfg.Workload.First+1<<31)
		s.settle()
	}
	c := cell{load: l.name, shape: sh, rate: rate, server: s.name}
	cfg.Duration, cfg.Rate = b.size.cell, rate
	if rate > 0 {
		cfg.Duration = b.size.paced
	}
	var used usage
	cfg.Begin = func() { used = s.usage() }
	cfg.End = func() {
		if !l.readOnly { // reads leave no background work
			c.behind = s.settle()
		}
		used = s.usage().since(used)
	}
	c.result = b.run(s, cfg)
	if used.lost > 0 {
		s.note("%d connections between the nodes ended during %s, %d x %d: internode bytes are undercounted", used.lost,
			l.name, sh.connections, sh.depth)
	}
	operations := max(1, c.result.Operations+c.result.ErrorCount())
	c.cpuPerOp = used.cpu / time.Duration(operations)
	c.readPerOp = float64(used.read) / float64(operations)
	c.sentPerOp = float64(used.sent) / float64(operations)
	return c
}

// compactionLead gives a compaction time to start.
const compactionLead = time.Second

// compact starts a major compaction of the on-disk table. The returned function waits for it, and adds a note if it
// finished before the measurement did.
func (b *bench) compact(s *server) (end func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.compact("disk")
	}()
	wait(compactionLead)
	return func() {
		select {
		case <-done:
			s.note("the compaction finished before the measurement did, which understates its effect")
		default:
			<-done
		}
	}
}

// measure runs a load in all its shapes and rates, alternating between the servers, and keeps each server's round with
// the median CPU time.
func (b *bench) measure(l benchLoad) {
	for _, s := range b.serversOf(l) {
		b.warm(l, s)
	}
	type point struct {
		shape
		rate uint64
	}
	var points []point
	for _, sh := range l.shapes {
		points = append(points, point{sh, 0})
	}
	for _, r := range l.rates {
		points = append(points, point{b.crowd, r})
	}
	for _, p := range points {
		rounds := map[*server][]cell{}
		for range b.size.rounds {
			for _, s := range b.serversOf(l) {
				rounds[s] = append(rounds[s], b.cell(l, s, p.shape, p.rate))
			}
		}
		for _, s := range b.serversOf(l) {
			cells := slices.Clone(rounds[s])
			slices.SortFunc(cells, func(a, b cell) int { return int(a.cpuPerOp - b.cpuPerOp) })
			median := cells[(len(cells)-1)/2] // with two rounds, the better one
			median.rounds = rounds[s]
			b.cells = append(b.cells, median)
		}
	}
	b.t.Logf("%s: done", l.title)
}

func (b *bench) serversOf(l benchLoad) []*server {
	if l.readOnly {
		return b.servers[:2]
	}
	if b.floor != nil && l.workload.Mix[preset.Select] == 0 && !l.view {
		return append(slices.Clip(b.servers), b.floor)
	}
	return b.servers
}

// setup creates the table of a workload.
func (b *bench) setup(s *server, w preset.Workload) {
	b.t.Helper()
	cfg := b.config(benchLoad{workload: w}, s, shape{1, 1})
	cfg.Operations = 1
	if err := preset.Setup(context.Background(), cfg, b.replication); err != nil {
		b.t.Fatalf("%s: %v", s.name, err)
	}
}

// createView creates a materialized view with another partition key.
func (b *bench) createView(s *server, of preset.Table) {
	b.alter(s, "CREATE MATERIALIZED VIEW bench.by_c0 AS SELECT * FROM bench."+of.Name+
		" WHERE c0 IS NOT NULL AND key IS NOT NULL PRIMARY KEY (c0, key)")
}

// awake is a write that checks that all nodes of a server are reachable.
func awake() preset.Workload { return workload(table("awake", 1, 1), preset.Sequential, preset.Insert) }

// agreeMax is how long nodes may take to see each other again.
const agreeMax = 2 * time.Minute

// agree waits until a write at ALL succeeds through every node, after a pause or a schema change.
func (b *bench) agree(s *server) {
	b.t.Helper()
	cfg := b.config(benchLoad{workload: awake(), level: helenus.All}, s, shape{1, 1})
	cfg.Operations = 1
	deadline := time.Now().Add(agreeMax)
	for _, address := range s.addresses() {
		cfg.Addresses = []string{address}
		for {
			res, err := preset.Run(context.Background(), cfg)
			if err == nil && res.ErrorCount() == 0 {
				break
			}
			if time.Now().After(deadline) {
				b.t.Fatalf("%s: %s does not reach all nodes after %s: %v, %+v", s.name, address, agreeMax, err, res)
			}
			wait(50 * time.Millisecond)
		}
	}
}

// fill creates the tables and writes the rows that loads will read.
func (b *bench) fill() {
	for _, s := range b.servers {
		if !slices.ContainsFunc(b.loads, func(l benchLoad) bool {
			return b.wanted(l) && slices.Contains(b.serversOf(l), s)
		}) {
			continue
		}
		s.resume()
		for _, l := range b.loads {
			if l.special == none {
				b.setup(s, l.workload)
			}
			if l.view && b.wanted(l) {
				b.createView(s, l.workload.Table)
			}
		}
		b.setup(s, awake())
		b.agree(s)
		if slices.ContainsFunc(b.loads, func(l benchLoad) bool { return l.special != none && b.wanted(l) }) {
			b.define(s)
		}
		if !slices.ContainsFunc(b.loads, func(l benchLoad) bool { return l.special == none && b.wanted(l) }) {
			s.pause() // no selected load reads the preloaded rows
			continue
		}
		b.warm(benchLoad{name: "filling", workload: workload(b.kept[0], preset.Uniform, preset.Insert)}, s)
		s.resume()
		s.written("before any flush", func() (size int64) {
			for _, t := range b.kept {
				size += b.preload(s, t)
			}
			return size
		})
		s.pause()
	}
}

// Warm-up limits.
const (
	warmRound    = 3 * time.Second
	warmPatience = 3 // rounds without improvement; the JIT compiler works in stages
	// warmLeast is the minimum number of operations per node. The JIT compiler is triggered by call counts, which three
	// nodes on two cores reach slowly.
	warmLeast = 50_000
	// Few connections, because on two cores dozens of request threads would starve the JIT compiler's thread.
	warmConnections = 3
)

// warm runs a load until its CPU cost stops falling, so that Cassandra is not measured before its code is JIT-compiled.
// Each load needs its own warm-up, because it invalidates the compiler's assumptions.
func (b *bench) warm(l benchLoad, s *server) {
	if s.warmDepth == 0 || l.compacting { // the compaction load repeats the load before it
		return
	}
	s.resume()
	defer s.pause()
	b.agree(s)
	b.turn++
	cfg := b.config(l, s, shape{warmConnections, s.warmDepth})
	startAt(&cfg, b.turn<<32)
	cfg.Duration = warmRound
	b.repeatUntilWarm(l.name, s, func() int64 {
		res := b.run(s, cfg)
		startAt(&cfg, cfg.Workload.First+uint64(res.Operations))
		return res.Operations
	})
}

// repeatUntilWarm calls round, which returns its number of operations. A steady cost alone proves nothing, because the
// JIT compiler may be busy for many seconds without a result.
func (b *bench) repeatUntilWarm(name string, s *server, round func() int64) {
	var costs []time.Duration
	var operations int64
	best, began := 0, time.Now() // the last round that improved on the best by 5%
	for warm := false; !warm; {
		if time.Since(began) >= b.size.warmFor && len(costs) > 0 {
			b.t.Logf("%s was still getting faster at the end of its warm-up: %v", s.name, costs)
			b.unsteady = append(b.unsteady, name)
			break
		}
		cpu, compiling := s.cpu(), s.compilerCPU()
		n := round()
		s.settle()
		cpu = s.cpu() - cpu
		compiling = s.compilerCPU() - compiling
		operations += n
		costs = append(costs, cpu/time.Duration(max(1, n)))
		if last := len(costs) - 1; costs[last] < costs[best]*95/100 {
			best = last
		}
		warm = len(costs)-best > warmPatience && operations >= int64(warmLeast*len(s.nodes)) && compiling < cpu/10
	}
	s.note("%s: warmed for %.0f s by %d operations, from %s to %s of CPU per operation", name,
		time.Since(began).Seconds(), operations,
		costs[0].Round(100*time.Nanosecond), costs[len(costs)-1].Round(100*time.Nanosecond))
}

// preload writes all rows of a table at ALL and returns their size in bytes.
func (b *bench) preload(s *server, t preset.Table) int64 {
	cfg := b.config(benchLoad{workload: workload(t, preset.Sequential, preset.Insert), level: helenus.All}, s, b.crowd)
	cfg.Operations = t.Partitions * t.Rows
	b.run(s, cfg)
	return int64(cfg.Operations) * int64(t.DataBytes())
}

// diskRatio is how many times larger than the block cache the keys and values of the on-disk table are.
const diskRatio = 10

// toDisk writes the on-disk table and restarts Helenus with a smaller cache. Cassandra reads through the page cache and
// is not restarted, so it keeps its compiled code.
func (b *bench) toDisk() {
	for _, s := range b.servers[:2] {
		s.resume()
		s.flush() // data of earlier loads
		var dataBytes int64
		s.written("with the flush", func() int64 {
			defer s.flush()
			dataBytes = b.preload(s, table("disk", b.size.diskRows, 1))
			return dataBytes
		})
		if s.isHelenus() {
			s.kill()
			s.configure("memory_limit", b.size.diskMemory)
			s.setBlockCache(dataBytes / diskRatio)
			s.restart()
		}
		s.pause()
	}
}
