package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/adminclient"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/stress"
	"helenus/stress/preset"
)

// TestBenchFeed measures what a changefeed to a webhook costs on three nodes at RF 3. Each phase inserts -mib of rows.
// It also prints the cost while the webhook is down, the delay of the events, and the time to catch up.
func TestBenchFeed(t *testing.T) {
	benchWanted(t)
	figure := newFigure(t, "feed", "measure")
	t.Run("sink up", func(t *testing.T) {
		b := newFeedBench(t, figure, "48MiB")
		b.measureCPU(10)
		b.ask(operation.FeedDrop.Spec, report.FeedName{Name: "f"})
		b.measureCPU(1)
		b.phase("feed at a fixed rate", func() { b.insert(10*feedBenchRate, feedBenchRate); b.awaitResolved() })
		b.recordDelay()
		b.ask(operation.FeedPause.Spec, report.FeedName{Name: "f"})
		b.insert(b.count, 0)
		cpu := b.phase("catching up", func() {
			b.ask(operation.FeedResume.Spec, report.FeedResume{Name: "f"})
			b.awaitResolved()
		})
		b.record("catching up: changes per CPU-second", float64(b.count)/cpu.Seconds())
	})
	// Memory and latency depend on all that a process has done, so two new clusters take the same writes and flushes.
	// Their log is small, so that an outage soon exceeds it.
	const smallLog = "8MiB"
	rounds := 0
	t.Run("sink down", func(t *testing.T) {
		b := newFeedBench(t, figure, smallLog)
		b.createTable(1)
		b.createFeed(report.FeedLimits{RetentionBytes: 1 << 20})
		for b.down.Store(true); b.health().RetentionLeftBytes > 0; rounds++ {
			b.insert(b.count/2, 0)
		}
		b.measureClients("sink down")
		b.measureRecovery()
	})
	t.Run("no feed", func(t *testing.T) {
		b := newFeedBench(t, figure, smallLog)
		b.createTable(1)
		for range rounds {
			b.insert(b.count/2, 0)
		}
		b.measureClients("no feed")
	})
}

// feedBench is one cluster of TestBenchFeed, and its webhook.
type feedBench struct {
	*bench
	figure         *figure
	ring           *server
	node           operation.Node
	url            string
	data           preset.Table
	count, written uint64

	down           atomic.Bool
	mu             sync.Mutex
	delays         []time.Duration // from the timestamp of each change to its arrival
	scanned, scans int
	arrived        time.Time // of the last row
}

func newFeedBench(t *testing.T, f *figure, logSpace string) *feedBench {
	b := &feedBench{bench: newBench(t), figure: f,
		count: uint64(cmp.Or(*mibFlag, 10)) << 20 / (columnCount * columnBytes)}
	hook := httptest.NewServer(b)
	t.Cleanup(hook.Close)
	b.ring = newHelenusRing(b.bench, "helenus",
		"memory_limit: 1GiB\ncommitlog_segment_size: 2MiB\ncommitlog_total_space: "+logSpace+"\n", nil)
	b.url, b.node = hook.URL, adminclient.New(b.ring.nodes[0].admin)
	return b
}

// createTable creates the table for the next writes, with some rows per partition.
func (b *feedBench) createTable(rows uint64) {
	b.data, b.written = table(fmt.Sprint("rows", rows), 1<<30, rows), 0
	b.setup(b.ring, workload(b.data, preset.Sequential, preset.Insert))
	b.setup(b.ring, awake())
	b.agree(b.ring)
}

func (b *feedBench) createFeed(limits report.FeedLimits) {
	b.ask(operation.FeedCreate.Spec, report.FeedSettings{Name: "f", Tables: []string{"bench." + b.data.Name},
		URL: b.url, NoInitialScan: true, Limits: limits})
	b.awaitResolved()
}

// measureCPU writes to a new table, first without a feed and then with one.
func (b *feedBench) measureCPU(rows uint64) {
	b.createTable(rows)
	b.t.Logf("%d rows per partition, %d writes per phase", rows, b.count)
	b.insert(b.count/4, 0) // to warm up
	without := b.phase("no feed", func() { b.insert(b.count, 0); b.ring.flush() })
	b.createFeed(report.FeedLimits{})
	with := b.phase("feed", func() { b.insert(b.count, 0); b.awaitResolved(); b.ring.flush() })
	b.record(fmt.Sprintf("CPU per write with a feed (none = 1), partitions of %d", rows),
		float64(with)/float64(without))
}

func (b *feedBench) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || b.down.Load() {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes.Contains(body, []byte(`"after"`)) {
		b.arrived = time.Now()
	}
	b.scanned += bytes.Count(body, []byte(`"op":"r"`))
	b.scans += bytes.Count(body, []byte(`"op":"scan_end"`))
	for _, rest := range bytes.Split(body, []byte(`{\"timestamp\":`))[1:] {
		micros, _ := strconv.ParseInt(string(rest[:bytes.IndexByte(rest, ',')]), 10, 64)
		b.delays = append(b.delays, b.arrived.Sub(time.UnixMicro(micros)))
	}
}

func (b *feedBench) ask(s *operation.Spec, request any) any {
	response, err := b.node.Do(b.t.Context(), s, request)
	if err != nil {
		b.t.Fatal(err)
	}
	return response
}

func (b *feedBench) health() report.FeedHealth {
	return b.ask(operation.FeedStatus.Spec, report.FeedName{}).(report.Feeds).Feeds[0].Health
}

func (b *feedBench) awaitResolved() {
	now := time.Now().Unix()
	testagent.Eventually(b.t, "the feed to catch up", func() string {
		wait(time.Second / 2)
		if h := b.health(); h.Resolved <= now {
			return fmt.Sprintf("%+v", h)
		}
		return ""
	})
}

// insert writes new rows at a rate per second, or as fast as possible.
func (b *feedBench) insert(count, rate uint64) stress.Latency {
	cfg := b.config(
		benchLoad{workload: workload(b.data, preset.Sequential, preset.Insert), level: helenus.Quorum},
		b.ring,
		b.crowd,
	)
	cfg.Workload.First = b.written
	cfg.Operations = count
	cfg.Rate = rate
	cfg.Retries = 20
	b.written += count
	result := b.run(b.ring, cfg)
	b.t.Logf("  %.0f writes/s, latency %+v", result.Rate, result.Latency)
	return result.Latency
}

// phase returns the nodes' CPU time for some work, and logs what the webhook has received meanwhile.
func (b *feedBench) phase(name string, work func()) time.Duration {
	b.mu.Lock()
	b.delays = nil
	b.scanned = 0
	b.scans = 0
	b.mu.Unlock()
	b.ring.flush() // so that no phase pays for the flushes and compactions of another
	b.ring.awaitIdle()
	began, cpu := time.Now(), b.ring.cpu()
	work()
	cpu = b.ring.cpu() - cpu
	b.mu.Lock()
	defer b.mu.Unlock()
	b.t.Logf("%s: %v of CPU, %d MiB resident in all", name, cpu, b.ring.resident("VmRSS")>>20)
	if n := len(b.delays); n > 0 {
		slices.Sort(b.delays)
		b.t.Logf(
			"  %d changes, and %d rows in %d scans of a lane, within %v; delay p50 %v, p99 %v",
			n,
			b.scanned,
			b.scans,
			b.arrived.Sub(began),
			b.delays[n/2],
			b.delays[n*99/100],
		)
	}
	return cpu
}

const feedBenchRate = 1000

func (b *feedBench) record(what string, value float64) { b.figure.add(what, "Helenus", value) }

// recordDelay must follow a phase.
func (b *feedBench) recordDelay() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range []int{50, 99} {
		b.record(fmt.Sprintf("p%d delay of events, ms", p), b.delays[len(b.delays)*p/100].Seconds()*1e3)
	}
}

// measureClients records latency and memory at a fixed rate.
func (b *feedBench) measureClients(name string) {
	b.phase(name, func() {
		latency := b.insert(10*feedBenchRate, feedBenchRate)
		b.record(name+": p50 write latency, ms", latency.P50/1e3)
		b.record(name+": p99 write latency, ms", latency.P99/1e3)
	})
	b.record(name+": resident MiB per node", float64(b.ring.resident("VmRSS")>>20)/3)
}

func (b *feedBench) measureRecovery() {
	b.phase("recovery", func() { b.down.Store(false); b.awaitResolved() })
	b.mu.Lock()
	defer b.mu.Unlock()
	if uint64(b.scanned) < b.written {
		b.t.Errorf("the scans after the outage had %d of %d rows", b.scanned, b.written)
	}
}
