//go:build linux

package e2e

import (
	"cmp"
	cryptorand "crypto/rand"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/stress/preset"
)

// repairSettings disable hints and throttles, so that only repair delivers missed writes, at full speed.
const repairSettings = streamsFree + "hinted_handoff_enabled: false\ncompaction_throughput: 0MiB/s\n"

// repairedRing keeps the default timeouts, which determine how long a repair pauses before it records its time.
func repairedRing(b *bench) *server {
	return newHelenusNodes(b, "Helenus", helenusPeriodic+repairSettings, nil)
}

// TestBenchRepair measures the cost of repairing three nodes, on Helenus and Cassandra, with equal replicas and after
// one has missed 1% of the rows. -mib is the data size per node. Bytes are counted on the loopback device, so nothing
// else should use it.
func TestBenchRepair(t *testing.T) {
	benchWanted(t)
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 954))) // a million rows
	costs := newFigure(t, "repair", "Repair: CPU-seconds on all nodes (lower is better)")
	for _, name := range []string{"Helenus", "Cassandra"} {
		t.Run(name, func(t *testing.T) {
			b := newRingBench(t)
			var s *server
			if name == "Helenus" {
				s = repairedRing(b)
			} else {
				s = newCassandra(t, name, b.size.heap, cassandraPeriodic+repairSettings, 3)
			}
			b.store(s, data)
			s.measureRepair(costs, "No differences, full", true)
			s.measureRepair(costs, "No differences, first incremental", false)
			s.measureRepair(costs, "No differences, repeated", false)
			for _, kind := range []string{"incremental", "full"} {
				b.miss(s, data.Table, data.Partitions/100)
				s.measureRepair(costs, fmt.Sprintf("%d rows differ, %s", data.Partitions/100, kind), kind == "full")
			}
		})
	}
}

// miss overwrites rows all over the ring while the last node is down.
func (b *bench) miss(s *server, data preset.Table, rows uint64) {
	s.flush()
	s.without(func() {
		cfg := b.config(benchLoad{workload: workload(data, preset.Sequential, preset.Insert), level: helenus.Quorum}, s,
			shape{2, 16})
		cfg.Addresses, cfg.Operations = cfg.Addresses[:2], rows
		b.run(s, cfg)
		if !s.isHelenus() {
			wait(missFor)
		} else {
			wait(missFor / 10) // Helenus has its default timeouts
		}
	})
	b.agree(s)
	s.flush()
}

// missFor exceeds the write timeout, during which Cassandra would still deliver writes to a returning node.
const missFor = 65 * time.Second

func (s *server) measureRepair(costs *figure, what string, full bool) {
	s.rest()
	cpu := s.cpu()
	sent := loopbackBytes(s.t)
	began := time.Now()
	output := s.repair(full)
	costs.add(what, s.name, (s.cpu() - cpu).Seconds())
	s.t.Logf("%s: %.1f s of CPU, %.1f s, %.1f MB between the nodes; %s",
		what, (s.cpu() - cpu).Seconds(), time.Since(began).Seconds(), float64(loopbackBytes(s.t)-sent)/1e6, output)
	if s.isHelenus() {
		wait(11 * time.Second) // or Helenus's next repair would be timed while it waits for this one's pause
	}
}

// loopbackBytes returns the bytes transferred on the loopback device. Unlike per-connection counters it includes closed
// connections, such as Cassandra's streams.
func loopbackBytes(t *testing.T) int64 {
	text, err := os.ReadFile("/proc/net/dev")
	if err != nil {
		t.Fatal(err)
	}
	_, counts, _ := strings.Cut(string(text), " lo:")
	n, err := strconv.ParseInt(strings.Fields(counts)[0], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestBenchRepairUnderLoad compares the CPU time per operation on three nodes at a fixed rate, with and without a
// concurrent repair of all data.
func TestBenchRepairUnderLoad(t *testing.T) {
	benchWanted(t)
	const rate = 2000
	data := writeFiles(t, movedTable(cmp.Or(*mibFlag, 96)))
	b := newRingBench(t)
	s := repairedRing(b)
	b.store(s, data)
	cfg := b.config(benchLoad{workload: workload(data.Table, preset.Uniform, preset.Insert, preset.Select),
		level: helenus.Quorum}, s, b.crowd)
	cfg.Rate, cfg.Operations = rate, 60*rate
	for _, repairs := range []bool{false, true, true, false} {
		before, output := s.cpu(), "no repair"
		var load sync.WaitGroup
		load.Go(func() { b.run(s, cfg) })
		if repairs {
			output = s.repair(false)
		}
		load.Wait()
		t.Logf("%v of CPU per operation; %s", (s.cpu()-before)/time.Duration(cfg.Operations), output)
	}
}

// TestBenchRepairBesideAppends counts the rows that repairs fetch from three equal replicas, while a client appends 700
// rows a second to 200 partitions of about 200 KiB.
func TestBenchRepairBesideAppends(t *testing.T) {
	benchWanted(t)
	const (
		partitions = 200
		rowsEach   = 200
		rate       = 700
		repairs    = 3
	)

	l := &lab{t: t, more: "num_tokens: 16\n"}
	l.begin(racks("dc1", 3)...)
	p := l.nodes[0]
	conn := p.session()
	defer conn.Close()

	p.query(conn, "CREATE KEYSPACE bench WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	p.query(conn, "CREATE TABLE bench.series (k int, t timeuuid, v blob, PRIMARY KEY (k, t))")
	l.awaitSchema()

	insert := p.prepare(conn, "INSERT INTO bench.series (k, t, v) VALUES (?, now(), ?)")
	appendRow := func(bytes int) {
		value := make([]byte, bytes)
		_, _ = cryptorand.Read(value) // it cannot fail
		key := binary.BigEndian.AppendUint32(nil, rand.Uint32N(partitions))

		req := conn.ExecuteRequest(insert, client.Bytes(key), client.Bytes(value))
		req.Params.Consistency = helenus.Quorum
		if _, err := conn.DoPrepared(t.Context(), insert, req); err != nil {
			t.Error(err)
		}
	}

	var writers sync.WaitGroup
	for range rowsEach {
		for range partitions {
			writers.Go(func() { appendRow(1 << 10) })
		}
		writers.Wait()
	}
	for _, each := range l.nodes {
		each.flush()
	}

	var stopped atomic.Bool
	defer writers.Wait()
	defer stopped.Store(true)
	writers.Go(func() {
		for tick := time.Tick(time.Second / rate); !stopped.Load(); <-tick {
			writers.Go(func() { appendRow(16) })
		}
	})

	var before float64
	for range repairs {
		summary := p.repair(report.RepairRequest{Keyspace: "bench"})
		metrics, err := p.scrape()
		if err != nil {
			t.Fatal(err)
		}

		fetched := metrics["helenus_repair_fetched_bytes_total"]
		t.Logf("%.1f MiB fetched from all replicas; %s", (fetched-before)/(1<<20), summary)
		before = fetched
	}
}
