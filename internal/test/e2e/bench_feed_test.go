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
	"helenus/stress/preset"
)

// TestBenchFeed measures what a changefeed to a webhook costs on three nodes at RF 3. Each phase inserts -mib of rows.
func TestBenchFeed(t *testing.T) {
	benchWanted(t)
	b := &feedBench{bench: newBench(t)}
	hook := httptest.NewServer(b)
	t.Cleanup(hook.Close)
	b.ring = newHelenusRing(
		b.bench,
		"helenus",
		"memory_limit: 1GiB\ncommitlog_segment_size: 4MiB\ncommitlog_total_space: 48MiB\n",
		nil,
	)
	b.node = adminclient.New(b.ring.nodes[0].admin)
	for _, rows := range []uint64{10, 1} {
		b.data, b.written = table(fmt.Sprint("rows", rows), 1<<30, rows), 0
		b.count = uint64(cmp.Or(*mibFlag, 32)) << 20 / (columnCount * columnBytes)
		b.setup(b.ring, workload(b.data, preset.Sequential, preset.Insert))
		b.setup(b.ring, awake())
		b.agree(b.ring)
		t.Logf("%d rows per partition, %d writes per phase", rows, b.count)
		b.insert(b.count/4, 0) // to warm up
		without := b.phase("no feed", func() { b.insert(b.count, 0) })
		if rows == 1 {
			b.phase("no feed, at a fixed rate", b.insertSlowly)
		}
		b.ask(
			operation.FeedCreate.Spec,
			report.FeedSettings{
				Name:          "f",
				Tables:        []string{"bench." + b.data.Name},
				URL:           hook.URL,
				NoInitialScan: true,
			},
		)
		b.awaitResolved()
		with := b.phase("feed", func() { b.insert(b.count, 0); b.awaitResolved() })
		if t.Logf("a feed multiplies the CPU time by %.2f", float64(with)/float64(without)); rows == 1 {
			b.phase("feed at a fixed rate", func() { b.insertSlowly(); b.awaitResolved() })
			b.measureOutages()
		}
		b.ask(operation.FeedDrop.Spec, report.FeedName{Name: "f"})
	}
}

// feedBench is one run of TestBenchFeed, and its webhook.
type feedBench struct {
	*bench
	ring           *server
	node           operation.Node
	data           preset.Table
	count, written uint64

	down           atomic.Bool
	mu             sync.Mutex
	delays         []time.Duration // from the timestamp of each change to its arrival
	scanned, scans int
	arrived        time.Time // of the last row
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
	eventually(b.t, "the feed to catch up", func() bool {
		wait(time.Second / 2)
		return b.health().Resolved > now
	})
}

// insert writes new rows at a rate per second, or as fast as possible.
func (b *feedBench) insert(count, rate uint64) {
	cfg := b.config(
		benchLoad{workload: workload(b.data, preset.Sequential, preset.Insert), level: helenus.Quorum},
		b.ring,
		b.crowd,
	)
	cfg.Workload.First, cfg.Operations, cfg.Rate, cfg.Retries = b.written, count, rate, 20
	b.written += count
	result := b.run(b.ring, cfg)
	b.t.Logf("  %.0f writes/s, latency %+v", result.Rate, result.Latency)
}

// phase returns the nodes' CPU time for some work, and logs what the webhook has received meanwhile.
func (b *feedBench) phase(name string, work func()) time.Duration {
	b.mu.Lock()
	b.delays, b.scanned, b.scans = nil, 0, 0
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

func (b *feedBench) insertSlowly() { b.insert(10*feedBenchRate, feedBenchRate) }

func (b *feedBench) measureOutages() {
	b.ask(operation.FeedPause.Spec, report.FeedName{Name: "f"})
	b.phase("paused", func() { b.insert(b.count, 0) })
	b.phase("catching up", func() {
		b.ask(operation.FeedResume.Spec, report.FeedResume{Name: "f"})
		b.awaitResolved()
	})
	b.down.Store(true)
	b.ask(operation.FeedResume.Spec, report.FeedResume{Name: "f", Limits: report.FeedLimits{RetentionBytes: 1 << 20}})
	for b.health().RetentionLeftBytes > 0 {
		b.phase("sink down", func() { b.insert(b.count, 0) })
	}
	b.phase("sink down, at a fixed rate", b.insertSlowly)
	b.phase("recovery", func() { b.down.Store(false); b.awaitResolved() })
	b.mu.Lock()
	defer b.mu.Unlock()
	if uint64(b.scanned) < b.written {
		b.t.Errorf("the scans after the outage had %d of %d rows", b.scanned, b.written)
	}
}
