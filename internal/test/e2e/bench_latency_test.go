//go:build linux

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"helenus"
	ctl "helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
	"helenus/stress/preset"
)

// latencyBench is one server of TestBenchLatency, with its data.
type latencyBench struct {
	*bench
	s    *server
	data preset.Table
	load benchLoad // half reads, half writes

	round int // counts from 0

	p99, percentiles, work *figure
	coresAlone             float64 // used by the servers and the client under the paced load alone
}

// eachServer calls measure for Helenus with its defaults, and for Cassandra with its own, in alternating rounds.
// Neither has a throttle, and each is suspended while the other is measured.
func eachServer(t *testing.T, rows preset.Table, measure func(b *latencyBench)) {
	const unthrottled = streamsFree + "compaction_throughput: 0MiB/s\n"
	data := writeFiles(t, rows)
	var all []*latencyBench
	for _, name := range []string{"Helenus", rival()} {
		b := &latencyBench{bench: newBench(t), data: data.Table}
		switch {
		case name == rival():
			b.s = b.newRival(name, cassandraPeriodic+unthrottled, unthrottled)
		case b.nodes == 1:
			b.s = newHelenus(t, name, unthrottled, 1)
		default:
			b.s = newHelenusNodes(b.bench, name, unthrottled, nil)
		}
		b.store(b.s, data)
		b.s.pause()
		all = append(all, b)
	}
	for round := range all[0].size.rounds {
		for _, b := range all {
			t.Logf("%s, round %d", b.s.name, round+1)
			b.round = round
			b.s.resume()
			b.agree(b.s)
			measure(b)
			b.s.pause()
		}
	}
}

// TestBenchLatency measures reads and writes at the first of -rates, alone and beside each kind of elastic work. With
// -nodes=3 that includes repair and a joining node. -loads selects kinds, and -mib makes the table larger.
func TestBenchLatency(t *testing.T) {
	benchWanted(t)
	suffix := map[int]string{1: "one node", 3: "three nodes"}[*nodesFlag]
	p99 := newFigure(t, fmt.Sprint("latency-", *nodesFlag), "p99 latency on "+suffix+", in ms")
	all := newFigure(t, fmt.Sprint("latency-table-", *nodesFlag), "Latency on "+suffix+", in ms")
	work := newFigure(t, fmt.Sprint("latency-work-", *nodesFlag), "work done on "+suffix)
	rows := table("disk", cmp.Or(*diskRowsFlag, 600_000), 1)
	if *mibFlag > 0 {
		rows = movedTable(*mibFlag)
		rows.Name = "disk"
	}
	eachServer(t, rows, func(b *latencyBench) {
		b.p99 = p99
		b.percentiles = all
		b.work = work
		b.load = benchLoad{workload: workload(b.data, preset.Uniform, preset.Insert, preset.Select),
			level: helenus.Quorum}
		if b.round == 0 {
			b.warm(b.load, b.s)
			b.s.resume()
			b.agree(b.s)
			b.s.flush() // or the warm-up's data would be flushed during the next measurement
		}
		last := b.round == b.size.rounds-1 // a join and an index build cannot be repeated
		b.beside("alone", func() { wait(b.size.paced) })
		if b.wants("idle-scans") {
			work.add("scans per second, without the load", b.s.name, b.scan())
		}
		var scans float64
		b.beside("scans", func() { scans = b.scan() })
		if scans > 0 {
			work.add("scans per second, beside the load", b.s.name, scans)
		}
		if b.nodes > 1 {
			b.beside("repair", func() { b.s.repair(true) })
			if !last {
				return
			}
			nodes := b.s.nodes
			b.beside("join", func() {
				joined, _ := b.s.join()
				b.s.nodes = append(nodes, joined) // its CPU time counts too
			})
			b.s.nodes = nodes // the new node is stopped before the others are cleaned up
			return
		}
		b.beside("compaction", func() {
			for began := time.Now(); time.Since(began) < b.size.paced; {
				b.s.flush()
				b.s.compact("disk")
			}
			for b.s.holdsDeletedFiles() { // freeing the inputs is a part of the work
				wait(100 * time.Millisecond)
			}
		})
		if b.s.isHelenus() {
			b.beside("backup", b.backUp)
		}
		if last {
			b.beside("index", b.buildIndex)
		}
	})
}

// holdsDeletedFiles reports whether a Helenus node has yet to free SSTables that it has unlinked.
func (s *server) holdsDeletedFiles() bool {
	open := must(filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.nodes[0].pid())))
	return s.isHelenus() && slices.ContainsFunc(open, func(fd string) bool {
		file, _ := os.Readlink(fd) // empty if it has been closed since
		return strings.HasSuffix(file, ".db (deleted)")
	})
}

func (b *bench) wants(name string) bool {
	return len(b.only) == 0 || slices.Contains(b.only, name)
}

// beside runs the paced load for as long as work takes.
func (b *latencyBench) beside(name string, work func()) {
	if !b.wants(name) {
		return
	}
	b.s.rest()
	syscall.Sync() // what earlier steps wrote or deleted would delay the syncs of this one
	cfg, stop := b.config(b.load, b.s, shape{3, 256}), make(chan struct{})
	cfg.Rate = b.size.rates[0]
	cfg.Duration = time.Hour
	cfg.Stop = stop
	var load sync.WaitGroup
	defer load.Wait()
	defer close(stop)
	cpu, stolen := b.s.cpu(), stolenSeconds()
	load.Go(func() {
		res, err := preset.Run(b.t.Context(), cfg)
		if err != nil {
			b.t.Error(err)
			return
		}
		serverCores, clientCores := (b.s.cpu()-cpu).Seconds()/res.Seconds, res.ClientCPU*res.Rate/1e6
		b.recordShare(name, serverCores+clientCores)
		b.work.add("ms per second that the hypervisor stole", b.s.name, 1e3*(stolenSeconds()-stolen)/res.Seconds)
		b.work.add("failed requests", b.s.name, float64(res.ErrorCount()))
		line := fmt.Sprintf("%-10s %.1f s, %d errors, cores: server %.2f, client %.2f", name, res.Seconds,
			res.ErrorCount(), serverCores, clientCores)
		for _, k := range res.Kinds {
			line += fmt.Sprintf("; %s p50 %.2f, p99 %.2f, max %.2f ms", k.Kind, k.Latency.P50/1e3, k.Latency.P99/1e3,
				k.Latency.Max/1e3)
			row := name + ": " + k.Kind
			b.p99.add(row, b.s.name, k.Latency.P99/1e3)
			b.percentiles.add(row, b.s.name+" p50", k.Latency.P50/1e3)
			b.percentiles.add(row, b.s.name+" max", k.Latency.Max/1e3)
		}
		b.t.Log(line)
	})
	work()
}

// stolenSeconds is the time that a hypervisor has stolen from all cores. It delays requests whatever the server does.
func stolenSeconds() float64 {
	const steal = 8 // see proc_stat(5)
	fields := strings.Fields(string(must(os.ReadFile("/proc/stat"))))
	return must(strconv.ParseFloat(fields[steal], 64)) / ticksPerSecond
}

// recordShare records how much of the CPU time that the paced load leaves free was used by other work. The idle time
// in /proc/stat cannot tell: it is sampled at timer ticks, which can keep step with the paced requests.
func (b *latencyBench) recordShare(name string, cores float64) {
	if name == "alone" {
		b.coresAlone = cores
	} else if b.coresAlone > 0 {
		used, left := max(0, cores-b.coresAlone), float64(runtime.NumCPU())-b.coresAlone
		b.work.add(name+": percent used of the CPU time that was left", b.s.name, 100*used/left)
	}
}

func (b *latencyBench) connect() *client.Conn { return b.connectTo(b.s.nodes[0]) }

func (b *latencyBench) connectTo(n serverNode) *client.Conn {
	c, err := client.Connect(b.t.Context(), n.address, client.Config{Dial: benchDial})
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = c.Close() })
	return c
}

// scan counts the rows of 16 ranges of 1/32 of the ring at once, again and again, as Spark does.
func (b *latencyBench) scan() (perSecond float64) {
	const width = 1 << 59
	report := b.t.Error
	if !b.s.isHelenus() { // Cassandra's scans can time out until they are compiled, which lowers their rate
		report = b.t.Log
	}
	var all sync.WaitGroup
	var done atomic.Int64
	began := time.Now()
	for i := range int64(16) {
		c, from := b.connect(), math.MinInt64+i*width
		text := fmt.Sprintf(
			"SELECT count(*) FROM bench.disk WHERE token(key) > %d AND token(key) <= %d",
			from,
			from+width,
		)
		all.Go(func() {
			for ; time.Since(began) < b.size.paced; done.Add(1) {
				if _, err := c.Query(context.Background(), text); err != nil {
					report(err)
					return
				}
			}
		})
	}
	all.Wait()
	return float64(done.Load()) / time.Since(began).Seconds()
}

func (b *latencyBench) backUp() {
	backup := &backupBench{bench: b.bench, node: ctl.New(b.s.nodes[0].admin), url: "file://" + b.t.TempDir()}
	_, public, _ := bucket.GenerateKey()
	ask(backup, operation.BackupEnable, report.BackupChange{URL: &backup.url, Recipients: &[]string{public},
		BytesPerSecond: new(int64(0))})
	backup.backUpNow()
	ask(backup, operation.BackupDisable, report.Empty{})
}

func (b *latencyBench) buildIndex() {
	c, ctx := b.connect(), b.t.Context()
	if _, err := c.Query(ctx, "CREATE CUSTOM INDEX ON bench.disk (c0) USING 'StorageAttachedIndex'"); err != nil {
		b.t.Fatal(err)
	}
	eventually(b.t, "the index is built", func() bool {
		wait(100 * time.Millisecond)
		built, err := c.Query(ctx, `SELECT index_name FROM system."IndexInfo" WHERE table_name = 'bench'`)
		return err == nil && built.Rows.Count > 0
	})
}

// TestBenchBacklog overwrites a table as fast as a node with small memtables allows, beside continuous scans. Writes,
// scans and compactions must all make progress. Each period lasts -paced.
func TestBenchBacklog(t *testing.T) {
	benchWanted(t)
	const sstablesMax = 32 // what one compaction can merge
	counts := newFigure(t, "backlog", "period")
	b := &latencyBench{bench: newBench(t), data: table("disk", 600_000, 1)}
	b.s = newHelenus(t, "Helenus", testagent.LongTimeouts+"memory_limit: 128MiB\n", 1)
	writes := benchLoad{workload: workload(b.data, preset.Sequential, preset.Insert)}
	b.setup(b.s, writes.workload)
	cfg := b.config(writes, b.s, b.crowd)
	cfg.Duration, cfg.Retries = b.size.paced/10, 20
	dir, seen := b.s.nodes[0].tableDir(t, "bench", "disk"), map[string]bool{}
	admin, which := ctl.New(b.s.nodes[0].admin), report.TablesRequest{Keyspace: "bench", Tables: []string{"disk"}}
	for period := 1; period <= 6; period++ {
		row, scans := fmt.Sprint(period), make(chan float64, 1)
		go func() { scans <- b.scan() }()
		for range 10 {
			res := b.run(b.s, cfg)
			cfg.Workload.First += uint64(res.Operations)
			files := must(filepath.Glob(dir + "/*-Data.db"))
			for _, name := range files {
				seen[name] = true
			}
			counts.add(row, "writes per second", res.Rate)
			// The directory also has unfinished SSTables, and compacted ones that a scan still reads.
			counts.add(row, "SSTables on disk", float64(len(files)))
			live := must(operation.TableStats.Ask(t.Context(), admin, which)).Tables[0]
			counts.add(row, "MiB", float64(live.LiveBytes>>20))
			counts.add(row, "live SSTables", float64(live.SSTables))
			if live.SSTables > sstablesMax {
				t.Errorf("compaction has fallen behind: %d SSTables", live.SSTables)
			}
		}
		counts.add(row, "SSTables seen so far", float64(len(seen)))
		counts.add(row, "scans per second", <-scans)
	}
}
