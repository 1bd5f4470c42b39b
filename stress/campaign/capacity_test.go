package campaign

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/report"
)

// queue is a simulated server that handles one request at a time, with exponentially distributed service times.
type queue struct {
	mu     sync.Mutex
	random *rand.Rand // if nil, all requests take equally long
	rate   float64    // maximum requests per second
	free   time.Time
}

func (q *queue) Send(call *client.Call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if now := time.Now(); q.free.Before(now) {
		q.free = now
	}
	took := 1 / q.rate
	if q.random != nil {
		took *= q.random.ExpFloat64()
	}
	q.free = q.free.Add(time.Duration(took * float64(time.Second)))
	time.AfterFunc(time.Until(q.free), func() {
		call.Err = nil
		call.Response = proto.Response{Kind: proto.ResultVoid}
		call.Done(call)
	})
}

func (q *queue) Close() {}

var found = regexp.MustCompile(`Capacity +: ([0-9,]+) op/s; 95% interval ([0-9,]+) to ([0-9,]+)`)

// TestCapacity checks end to end that the search finds the capacity of a simulated queue within 3%, in under ten
// simulated minutes. A seed takes six CPU-seconds, so it runs only with HELENUS_SEEDS; TestQueue in package
// capacity always runs.
func TestCapacity(t *testing.T) {
	const service, limit = 2000.0, 0.010
	// The rate at which 1 % of the requests take longer than the limit, from the theory
	// of such queues (G/M/1).
	x := math.Log(100) / (service * limit)
	truth := -service * x / math.Log(1-x)
	testenv.NeedSoak(t)
	seeds := int(testenv.Seeds(20))
	held := 0
	for seed := range uint64(seeds) {
		withNode(t, func(b *bench) {
			q := &queue{random: rand.New(rand.NewPCG(seed, 1)), rate: service}
			b.env.Driver = func(*stress.Config) (stress.Driver, error) { return q, nil }
			s, err := classic.Parse(strings.Fields("write no-warmup -rate threads=1 -node file=nodes"))
			if err != nil {
				t.Fatal(err)
			}
			goals, err := capacity.ParseGoals("p99<10ms")
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			if err := Capacity(b.t.Context(), s, b.env,
				CapacityOptions{Goals: goals, Trial: 10 * time.Second, First: 100}); err != nil {
				t.Fatal(err)
			}
			m := found.FindStringSubmatch(b.out.String())
			if m == nil {
				t.Fatalf("output lacks the capacity and its 95%% interval:\n%s", b.out.String())
			}
			var n [3]float64
			for i := range n {
				_, _ = fmt.Sscan(strings.ReplaceAll(m[i+1], ",", ""), &n[i]) // digits
			}
			if took := time.Since(began); math.Abs(n[0]/truth-1) > 0.03 || took > 10*time.Minute {
				t.Errorf("seed %d: %.0f a second after %s, want %.0f\n%s", seed, n[0], took, truth, b.out.String())
			}
			if n[1] <= truth && truth <= n[2] {
				held++
			}
		})
	}
	t.Logf("%d of %d intervals held %.0f a second", held, seeds, truth)
	if held < seeds*9/10 {
		t.Errorf("the interval held the truth %d times of %d", held, seeds)
	}
}

// searchOf runs a capacity search against a queue that serves 100 operations per second.
func (b *bench) searchOf(ctx context.Context, line string) error {
	b.t.Helper()
	q := &queue{rate: 100}
	b.env.Driver = func(*stress.Config) (stress.Driver, error) { return q, nil }
	s, err := classic.Parse(strings.Fields(line + " -node file=nodes"))
	if err != nil {
		b.t.Fatal(err)
	}
	goals, err := capacity.ParseGoals("p99<50ms,errors<1%")
	if err != nil {
		b.t.Fatal(err)
	}
	b.out.Reset()
	return Capacity(ctx, s, b.env, CapacityOptions{Goals: goals, Trial: 2 * time.Second, First: 10})
}

// TestCapacityReports checks that the HTML, JSON and CSV reports have each trial's verdict and the result, with the
// confirmation run last.
func TestCapacityReports(t *testing.T) {
	withNode(t, func(b *bench) {
		if err := b.searchOf(b.t.Context(),
			"write no-warmup truncate=once -log hdrfile=c.hdr --html c.html --json c.json --csv c.csv"); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(b.out.String(), "Truncated keyspace1.standard1\n") {
			t.Errorf("truncate=once did nothing:\n%s", b.out.String())
		}
		var file struct{ Runs []*report.Series }
		if err := json.Unmarshal(b.files["c.json"].Bytes(), &file); err != nil {
			t.Fatal(err)
		}
		page, err := report.Runs(b.files["c.html"].Bytes())
		if err != nil || len(page) != len(file.Runs) {
			t.Fatalf("%v, %d runs on the page, %d in the file", err, len(page), len(file.Runs))
		}
		verdicts := map[report.Verdict]int{}
		for i, r := range page {
			verdicts[r.Trial.Verdict]++
			if last := i == len(page)-1; (r.Capacity != nil) != last || len(r.Trial.Goals) != 2 ||
				(r.Trial.Verdict == report.Failed) != (len(r.Trial.Reasons) > 0) {
				t.Errorf("trial %d of %d: %+v, %+v", i+1, len(page), r.Trial, r.Capacity)
			}
		}
		last := page[len(page)-1]
		known := last.Capacity
		if !last.Trial.Steady || last.Trial.Verdict != report.Passed || !known.Ended ||
			known.Confirmed < known.Low*0.9 ||
			known.Confirmed > known.Low || known.Low > known.Rate || known.Rate > known.High || known.LimitedBy == "" {
			t.Errorf("last trial = %+v, capacity = %+v, want a steady pass, a finished search confirmed at 90 to "+
				"100%% of Low, Low <= Rate <= High and a bottleneck", last.Trial, known)
		}
		if verdicts[report.Passed] < 5 || verdicts[report.Failed] < 5 {
			t.Errorf("trials by verdict = %v, want at least 5 passed and 5 failed", verdicts)
		}
		for _, line := range known.Summary {
			if !strings.Contains(b.out.String(), line[0]) || !strings.Contains(b.out.String(), line[1]) {
				t.Errorf("no %q in\n%s", line, b.out.String())
			}
		}
		if rows := b.files["c.csv"].String(); !strings.Contains(rows, fmt.Sprintf("\n%d,", len(page))) {
			t.Errorf("CSV report lacks a row for trial %d:\n%s", len(page), rows)
		}
		if !strings.Contains(b.files["c.hdr"].String(), "Tag=WRITE-rt,") {
			t.Error("no histograms")
		}
	})
}

// TestCapacityInterrupted checks that Ctrl-C leaves partial results on the terminal and in the reports.
func TestCapacityInterrupted(t *testing.T) {
	withNode(t, func(b *bench) {
		ctx, cancel := context.WithCancel(b.t.Context())
		defer cancel()
		time.AfterFunc(20500*time.Millisecond, cancel)
		if err := b.searchOf(ctx, "write no-warmup --html c.html"); !errors.Is(err, ErrFailed) {
			t.Error(err)
		}
		runs, err := report.Runs(b.files["c.html"].Bytes())
		if err != nil || len(runs) < 5 {
			t.Fatalf("%v, %d trials", err, len(runs))
		}
		last := runs[len(runs)-1]
		if last.Trial.Verdict != report.Unfinished || last.Capacity == nil || last.Capacity.Ended ||
			last.Capacity.Rate < 10 {
			t.Errorf("last trial = %+v, capacity = %+v, want both unfinished and a rate of at least 10",
				last.Trial, last.Capacity)
		}
		if out := b.out.String(); !strings.Contains(out, "INTERRUPTED") || !strings.Contains(out, "\nCapacity ") {
			t.Errorf("output lacks \"INTERRUPTED\" or the capacity line:\n%s", out)
		}
	})
}

// TestExternalLimits checks that the client and other load are reported as the limit before the nodes.
func TestExternalLimits(t *testing.T) {
	type values = map[string]float64
	for _, c := range []struct {
		seen      values
		clientCPU float64 // microseconds per operation
		limit     string
	}{
		{values{machineBusy: 95, othersBusy: 5, ownBusy: 20}, 1, "a node uses"},
		{values{machineBusy: 30, diskBusy: 99}, 1, "the disk"},
		{values{machineBusy: 95}, 1e6, "this client"},
		{values{machineBusy: 95, ownBusy: 95}, 1, "client's machine"},
		{values{machineBusy: 95, othersBusy: 50}, 1, "other processes"},
		{values{machineBusy: 70, stolen: 25}, 1, "steals"},
	} {
		search := &trials{
			campaign: &Campaign{topology: topology{addresses: []string{"10.0.0.1:9042"}}},
			last:     &report.Series{Server: []report.ServerPoint{{Node: "10.0.0.1", Values: c.seen}}},
		}
		search.campaign.clientLoad = ownLoad(&stress.Result{Rate: 800, ClientCPU: c.clientCPU})
		if limit := search.campaign.Bottleneck(search.last); !strings.Contains(limit, c.limit) {
			t.Errorf("%v: limited by %q, want %q", c.seen, limit, c.limit)
		}
	}
}

func TestBusyMachineLimitsClient(t *testing.T) {
	last := &report.Series{Server: []report.ServerPoint{{Values: map[string]float64{ownBusy: 99}}}}
	for node, limits := range map[string]bool{"10.0.0.1:9042": true, "127.0.0.1:9042": false} {
		c := &Campaign{topology: topology{addresses: []string{node}}, clientLoad: ClientLoad{"this client", 0.3}}
		if load := c.ClientLoad(last); load.Limits() != limits {
			t.Errorf("with a node at %s: %s", node, load)
		}
	}
}
