//go:build linux

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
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

	p99, percentiles *figure
}

// eachServer calls measure for Helenus with its defaults, and for Cassandra with its own. Neither has a throttle.
func eachServer(t *testing.T, rows preset.Table, measure func(b *latencyBench)) {
	const unthrottled = streamsFree + "compaction_throughput: 0MiB/s\n"
	data := writeFiles(t, rows)
	for _, name := range []string{"Helenus", "Cassandra"} {
		t.Run(name, func(t *testing.T) {
			b := &latencyBench{bench: newBench(t), data: data.Table}
			switch {
			case name == "Cassandra":
				b.s = newCassandra(t, name, b.size.heap, cassandraPeriodic+unthrottled, b.nodes)
			case b.nodes == 1:
				b.s = newHelenus(t, name, testagent.LongTimeouts+unthrottled, 1)
			default:
				b.s = newHelenusRing(b.bench, name, unthrottled, nil)
			}
			b.store(b.s, data)
			measure(b)
		})
	}
}

// TestBenchLatency measures reads and writes at the first of -rates, alone and beside each kind of elastic work. With
// -nodes=3 that includes repair and a joining node. -loads selects kinds.
func TestBenchLatency(t *testing.T) {
	benchWanted(t)
	suffix := map[int]string{1: "one node", 3: "three nodes"}[*nodesFlag]
	p99 := newFigure(t, fmt.Sprint("latency-", *nodesFlag), "p99 latency on "+suffix+", in ms")
	all := newFigure(t, fmt.Sprint("latency-table-", *nodesFlag), "Latency on "+suffix+", in ms")
	eachServer(t, table("disk", cmp.Or(*diskRowsFlag, 600_000), 1), func(b *latencyBench) {
		b.p99, b.percentiles = p99, all
		b.load = benchLoad{workload: workload(b.data, preset.Uniform, preset.Insert, preset.Select),
			level: helenus.Quorum}
		b.warm(b.load, b.s)
		b.s.resume()
		b.agree(b.s)
		b.beside("alone", func() { wait(b.size.paced) })
		if b.wants("idle-scans") {
			b.scan()
		}
		b.beside("scans", b.scan)
		if b.nodes > 1 {
			b.beside("repair", func() { b.s.repair(true) })
			b.beside("join", func() { b.s.join() })
			return
		}
		b.beside("compaction", func() {
			for began := time.Now(); time.Since(began) < b.size.paced; {
				b.s.flush()
				b.s.compact()
			}
		})
		if b.s.nodes[0].admin != "" {
			b.beside("backup", b.backUp)
		}
		b.beside("index", b.buildIndex)
	})
}

func (b *latencyBench) wants(name string) bool {
	return len(b.only) == 0 || slices.Contains(b.only, name)
}

// beside runs the paced load for as long as work takes.
func (b *latencyBench) beside(name string, work func()) {
	if !b.wants(name) {
		return
	}
	b.s.rest()
	cfg, stop := b.config(b.load, b.s, shape{3, 256}), make(chan struct{})
	cfg.Rate, cfg.Duration, cfg.Stop = b.size.rates[0], time.Hour, stop
	var load sync.WaitGroup
	defer load.Wait()
	defer close(stop)
	load.Go(func() {
		cpu := b.s.cpu()
		res, err := preset.Run(b.t.Context(), cfg)
		if err != nil {
			b.t.Error(err)
			return
		}
		line := fmt.Sprintf("%-10s %.1f s, %d errors, cores: server %.2f, client %.2f", name, res.Seconds,
			res.ErrorCount(), (b.s.cpu()-cpu).Seconds()/res.Seconds, res.ClientCPU*res.Rate/1e6)
		for _, k := range res.Kinds {
			line += fmt.Sprintf("; %s p50 %.2f, p99 %.2f, p99.9 %.2f ms", k.Kind, k.Latency.P50/1e3, k.Latency.P99/1e3,
				k.Latency.P999/1e3)
			row := name + ": " + k.Kind
			b.p99.add(row, b.s.name, k.Latency.P99/1e3)
			b.percentiles.add(row, b.s.name+" p50", k.Latency.P50/1e3)
			b.percentiles.add(row, b.s.name+" p99", k.Latency.P99/1e3)
			b.percentiles.add(row, b.s.name+" p99.9", k.Latency.P999/1e3)
		}
		b.t.Log(line)
	})
	work()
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
func (b *latencyBench) scan() {
	const width = 1 << 59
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
					b.t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	b.t.Logf("%.0f scans per second", float64(done.Load())/time.Since(began).Seconds())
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
