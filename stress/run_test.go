package stress

import (
	"context"
	"errors"
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
)

// writes returns the configuration for a write load on a fake node. The tests run in virtual time, which advances only
// when all goroutines are blocked.
func writes(f *fakeNode) Config {
	cfg := Config{Addresses: []string{"fake"}, Dial: f.dial, Connections: 1, Depth: 8, Sleep: time.Sleep,
		Load: &fakeLoad{}}
	return cfg
}

func mustRun(t *testing.T, cfg Config) *Result {
	t.Helper()
	res, err := Run(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return res
}

// TestStall checks that a one-second stall adds latency to every operation scheduled during it, although few were in
// flight.
func TestStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeNode{answer: func(n int64) action {
			if n == 1001 {
				return action{after: time.Second}
			}
			return action{}
		}}
		cfg := writes(f)
		cfg.Rate, cfg.Duration = 1000, 4*time.Second
		res := mustRun(t, cfg)
		s := res.Schedule
		if res.Operations != 4000 || s.Due != 4000 || s.NotStarted != 0 || s.Late < 980 || s.Late > 1000 ||
			!s.Missed() {
			t.Errorf("%d operations, %+v", res.Operations, s)
		}
		// A quarter of the operations waited, for between zero and one second.
		if near(res.Latency.Max, 1e6) && near(res.Latency.P95, 8e5) && near(res.Latency.P99, 9.6e5) &&
			res.Latency.P50 == 0 && near(s.Lateness.P95, 8e5) {
			return
		}
		t.Errorf("latency = %+v, schedule = %+v, want p50 0, p95 and p95 lateness near 800ms, "+
			"p99 near 960ms and max near 1s", res.Latency, s)
	})
}

// TestStallPercentiles checks the percentiles for a stall of one second in twenty: 5% of operations wait, for between
// zero and one second.
func TestStallPercentiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(n int64) action {
			if n == 7000 {
				return action{after: time.Second}
			}
			return action{}
		}})
		cfg.Rate = 1000
		cfg.Duration = 20 * time.Second
		cfg.Depth = 2048
		res := mustRun(t, cfg)
		if !near(res.Latency.P99, 8e5) || !near(res.Latency.P999, 9.8e5) || res.Latency.P50 != 0 ||
			res.Operations != 20_000 {
			t.Errorf("latency = %+v of %d operations, want p50 0, p99 near 800ms and p99.9 near 980ms of 20000",
				res.Latency, res.Operations)
		}
	})
}

func near(a, b float64) bool { return a > b*.98 && a < b*1.02 }

// TestReportsMissedSchedule checks that operations that a node cannot keep up with are reported, not omitted.
func TestReportsMissedSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(int64) action { return action{after: 2 * time.Millisecond} }})
		cfg.Rate, cfg.Duration = 1000, 4*time.Second
		var behind []uint64
		cfg.Interval, cfg.Progress = time.Second, func(i Interval) { behind = append(behind, i.Behind) }
		res := mustRun(t, cfg)
		s := res.Schedule
		if s.Due != 4000 || s.NotStarted < 1980 || s.NotStarted > 2010 || uint64(res.Operations)+s.NotStarted != 4000 ||
			!s.Missed() {
			t.Errorf("%d operations, %+v", res.Operations, s)
		}
		if len(behind) < 3 || behind[0] < 450 || behind[0] > 550 || behind[2] < 1450 || behind[2] > 1550 {
			t.Errorf("behind %v", behind)
		}
		if !near(res.Latency.Max, 2e6) {
			t.Errorf("latency = %+v, want max near 2s", res.Latency)
		}
	})
}

// TestScheduleKept checks that a schedule that is met is not reported as missed.
func TestScheduleKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(int64) action { return action{after: 100 * time.Microsecond} }})
		cfg.Rate, cfg.Operations = 1000, 500
		res := mustRun(t, cfg)
		if s := res.Schedule; res.Operations != 500 || s.Missed() || s.Late != 0 || s.Due != 500 ||
			res.Latency.Max != 100 || res.Rate < 999 || res.Rate > 1003 {
			t.Errorf("result = %+v, schedule = %+v, want 500 operations on time at about 1000 op/s, "+
				"and max latency 100µs", res, s)
		}
	})
}

// TestClosedLoop checks that all slots are always in use and that the limits hold.
func TestClosedLoop(t *testing.T) {
	for _, bound := range []string{"operations", "duration"} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeNode{answer: func(int64) action { return action{after: time.Millisecond} }}
			cfg := writes(f)
			cfg.Connections = 3
			if bound == "operations" {
				cfg.Operations = 1234
			} else {
				cfg.Duration = time.Second
			}
			res := mustRun(t, cfg)
			want := int64(3000 + 3*8) // three nodes at once, and what was in flight
			if bound == "operations" {
				want = 1234
			}
			if res.Operations > want || res.Operations < want-50 || (bound == "operations" && res.Operations != want) ||
				res.Schedule != nil || res.Operations != f.requests.Load() {
				t.Errorf("%s: %d operations, %d requests", bound, res.Operations, f.requests.Load())
			}
			if !near(res.Latency.P50, 8000) {
				t.Errorf("with 8 in flight at 1 ms each: %+v", res.Latency)
			}
		})
	}
}

func TestErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(n int64) action {
			switch {
			case n%10 == 0:
				return action{err: &helenus.Error{Code: helenus.CodeWriteTimeout, Message: "too late",
					WriteType: helenus.WriteSimple}}
			case n%25 == 1:
				return action{err: helenus.Unavailable(helenus.Quorum, 2, 1)}
			}
			return action{}
		}})
		cfg.Operations = 1000
		res := mustRun(t, cfg)
		if res.Operations != 860 || res.Errors["write timeout"] != 100 || res.Errors["unavailable"] != 40 ||
			len(res.Errors) != 2 || res.ErrorCount() != 140 {
			t.Errorf("%d succeeded, errors %v", res.Operations, res.Errors)
		}
		if len(res.Samples) != samplesMax ||
			!strings.HasPrefix(res.Samples[0], "unavailable, insert: key = 0: Cannot achieve") ||
			!strings.Contains(strings.Join(res.Samples, "\n"), ": too late") {
			t.Errorf(`error samples = %q, want %d, starting with the unavailable insert of key 0 and including "too `+
				`late"`, res.Samples, samplesMax)
		}
	})
}

// TestConnectionLoss checks that a run survives the loss of a connection, but not of the last one.
func TestConnectionLoss(t *testing.T) {
	for _, rate := range []uint64{0, 1000} {
		synctest.Test(t, func(t *testing.T) {
			cfg := writes(&fakeNode{answer: func(n int64) action { return action{hangup: n == 100} }})
			cfg.Connections = 2
			cfg.Operations = 1000
			cfg.Rate = rate
			res := mustRun(t, cfg)
			if lost := res.Errors["connection"]; res.Operations+lost != 1000 || lost < 1 || lost > 8 {
				t.Errorf("rate %d: %d succeeded, errors %v", rate, res.Operations, res.Errors)
			}
			cfg.Dial = (&fakeNode{answer: func(n int64) action { return action{hangup: n >= 100} }}).dial
			res, err := Run(t.Context(), cfg)
			if err == nil || !strings.Contains(err.Error(), "all connections were lost") || res == nil ||
				res.Operations == 0 || res.Operations > 100 {
				t.Errorf("rate %d: %v, %+v", rate, err, res)
			}
		})
	}
}

// TestNodeStaysDown checks that a run that is waiting for its only node ends on time.
func TestNodeStaysDown(t *testing.T) {
	for _, rate := range []uint64{0, 1000} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeNode{answer: func(n int64) action { return action{hangup: n >= 100} }}
			cfg := writes(f)
			dials := 0
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if dials++; dials > 1 {
					return nil, errors.New("refused")
				}
				return f.dial(ctx, address)
			}
			cfg.Duration = 3 * time.Second
			cfg.Rate = rate
			cfg.Reconnect = true
			began := time.Now()
			res := mustRun(t, cfg)
			if took := time.Since(began); took < 3*time.Second || took > 4*time.Second || res.Operations == 0 ||
				dials < 10 {
				t.Errorf("rate %d: %s, %d dials, %d operations", rate, took, dials, res.Operations)
			}
		})
	}
}

// TestUnresponsiveNode checks that a run ends even if the node never responds.
func TestUnresponsiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(n int64) action { return action{silent: n > 100} }})
		cfg.Duration, cfg.Rate = time.Second, 500
		res := mustRun(t, cfg)
		if res.Abandoned != 8 || res.Errors["connection"] != 8 || res.Operations != 100 ||
			res.Schedule.NotStarted != 500-108 || res.Interrupted {
			t.Errorf("result = %+v, schedule = %+v, want 100 operations, 8 abandoned with connection errors, "+
				"392 not started and no interruption", res, res.Schedule)
		}
	})
}

func TestInterrupted(t *testing.T) {
	for _, rate := range []uint64{0, 500} {
		synctest.Test(t, func(t *testing.T) {
			cfg := writes(&fakeNode{answer: func(int64) action { return action{after: time.Millisecond} }})
			cfg.Duration, cfg.Rate = time.Hour, rate
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			defer cancel()
			res, err := Run(ctx, cfg)
			if err != nil || !res.Interrupted || res.Seconds < 2.4 || res.Seconds > 3 || res.Operations < 1000 ||
				res.Abandoned != 0 {
				t.Errorf("rate %d: %v, %+v", rate, err, res)
			}
			if rate > 0 && (res.Schedule.Due < 1240 || res.Schedule.Due > 1260 || res.Schedule.Missed()) {
				t.Errorf("schedule of the interrupted run = %+v, want it kept with 1240 to 1260 due", res.Schedule)
			}
		})
	}
}

func TestNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{})
		cfg.Dial, cfg.Operations = (&fakeNode{answer: func(int64) action { return action{hangup: true} }}).dial, 1
		cfg.Addresses = nil
		if res, err := Run(t.Context(), cfg); res != nil || err == nil ||
			!strings.HasPrefix(err.Error(), "stress: no nodes ") {
			t.Errorf(`Run without addresses = %+v, %v, want nil and a "no nodes" error`, res, err)
		}
	})
}

// TestAwaitSchemaAgreement checks that the load starts only when all nodes have the table.
func TestAwaitSchemaAgreement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, known := range []int64{3, math.MaxInt64} {
			first := &fakeNode{answer: func(int64) action {
				return action{cell: "new"}
			}}
			second := &fakeNode{answer: func(n int64) action {
				if n < known {
					return action{cell: "old"}
				}
				return action{cell: "new"}
			}}
			cfg := writes(first)
			cfg.Addresses, cfg.Operations = []string{"first", "second"}, 1
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				return map[string]*fakeNode{"first": first, "second": second}[address].dial(ctx, address)
			}
			conn, err := Connect(t.Context(), cfg, "first")
			if err != nil {
				t.Fatal(err)
			}
			_, err = AwaitSchemaAgreement(t.Context(), cfg, conn)
			conn.Close()
			if known == 3 && (err != nil || second.requests.Load() != 3) {
				t.Errorf("%v after %d looks", err, second.requests.Load())
			}
			if known != 3 && (err == nil ||
				!strings.Contains(err.Error(), "no schema agreement after 10s between first and second")) {
				t.Errorf("nodes that never agree: %v", err)
			}
		}
	})
}

// TestRing checks that a token maps to the range that ends at the next ring token, and that replicas rotate.
func TestRing(t *testing.T) {
	r := NewRing([]int64{-100, 0, 100}, [][]int{{0}, {1, 2}, {}})
	for token, want := range map[int64][2]int{-101: {0, 0}, -100: {0, 0}, -99: {1, 2}, 0: {1, 2}, 1: {-1, -1},
		101: {0, 0}} {
		if got := [2]int{r.node(token, 0), r.node(token, 1)}; got != want {
			t.Errorf("token %d: nodes %v, want %v", token, got, want)
		}
	}
}

// judged is a load whose operations implement ErrorMapper.
type judged struct{ Load }

type judgedOperation struct{ Operation }

func (l judged) NewOperation() Operation { return judgedOperation{l.Load.NewOperation()} }

func (judgedOperation) Failed(error) error { return &Mismatch{Kind: Stale, Text: "old"} }

// TestErrorMapper checks that the error from an ErrorMapper is the one reported, and is not retried.
func TestErrorMapper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := writes(&fakeNode{answer: func(n int64) action {
			if n%10 == 0 {
				return action{err: helenus.Unavailable(helenus.All, 2, 1)}
			}
			return action{}
		}})
		cfg.Operations = 100
		cfg.Retries = 5
		cfg.Load = judged{cfg.Load}
		if res := mustRun(t, cfg); res.Errors["stale"] != 10 || len(res.Errors) != 1 || res.Retries != 0 {
			t.Errorf("%v, %d retries", res.Errors, res.Retries)
		}
	})
}

func TestSlotDoesNotAllocate(t *testing.T) {
	s := &slot{run: &run{}, op: &fakeOperation{}, into: &recorder{kinds: make([]kindRecorder, 1)}}
	if n := testing.AllocsPerRun(100, func() { s.record(1000, OpResult{Rows: 20}) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// finiteLoad is a fakeLoad that is exhausted after finiteOperations.
type finiteLoad struct{ fakeLoad }

const finiteOperations = 10

func (*finiteLoad) NewOperation() Operation { return &finiteOperation{} }

type finiteOperation struct{ fakeOperation }

func (o *finiteOperation) Begin(n uint64) (int, *proto.Request) {
	if n >= finiteOperations {
		return 0, nil
	}
	return o.fakeOperation.Begin(n)
}

func TestLastOperationsOfLoadAreRetried(t *testing.T) {
	for _, rate := range []uint64{0, 1000} {
		synctest.Test(t, func(t *testing.T) {
			cfg := writes(&fakeNode{answer: func(n int64) action {
				if n == finiteOperations {
					return action{after: time.Second, err: &helenus.Error{Code: helenus.CodeOverloaded}}
				}
				return action{}
			}})
			cfg.Load = &finiteLoad{}
			cfg.Duration = time.Hour
			cfg.Rate = rate
			cfg.Retries = 1
			if res := mustRun(t, cfg); res.Operations != finiteOperations || res.Retries != 1 {
				t.Errorf("rate %d: %d succeeded, %d retries, errors %v", rate, res.Operations, res.Retries, res.Errors)
			}
		})
	}
}
