package replication

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

func TestFailingRequestsAreReported(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		fail := func(count int, text string) {
			for range count {
				if _, err := r.Query(r.Nodes[0], helenus.All, text); err == nil {
					r.Errorf("%s has succeeded", text)
				}
			}
		}
		const read = "SELECT v FROM ks.r WHERE k = 'k'"
		r.KillAndWait(r.Nodes[2])
		timed := r.SumMetric("read_latency")

		fail(20, "SELECT missing FROM ks.r")
		fail(1, read)
		r.WantRequestFinding("")

		fail(19, read)
		r.WantRequestFinding("failing-requests [10.0.0.3] Requests failed in the last two minutes " +
			"(unavailable: 20): 20 of 20 reads on ks.r.")
		if got := r.SumMetric("failed_requests"); got != 40 {
			r.Errorf("%d failed requests were counted", got)
		}
		if got := r.SumMetric("read_latency") - timed; got != 0 {
			r.Errorf("%d failures count as fast reads", got)
		}

		r.RestartAndWait(r.Nodes[2])
		r.RunFor(10 * time.Second)
		r.WantAdvice(r.Finding(r.Nodes[0], "failing-requests"), "10.0.0.3 was down")

		r.RunFor(2 * time.Minute)
		r.WantRequestFinding("")
	})
}

func TestStallingCoordinatorCountsSlowRequests(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		defer stallRepeatedly(r, r.Nodes[2])()
		load := &traffic{statement: "SELECT v FROM ks.r WHERE k = '%d'", level: helenus.One, through: r.Nodes[2:]}
		_, total := offer(r, load, 10, time.Minute)

		// The requests that arrive in the first two seconds of a stall wait for over a second.
		want := total.succeeded / 3
		if got := r.SumMetric("table_slow_requests"); got < want*8/10 || got > want*12/10 {
			r.Errorf("%d of %d requests count as slow, want about %d", got, total.succeeded, want)
		}
		wantFindings(r, "slow-requests[10.0.0.3]")
	})
}

func TestCrashLoopIsReported(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n := r.Nodes[1]
		for range 3 {
			r.StopAndWait(n)
			r.RestartAndWait(n)
			r.RunFor(10 * time.Second)
		}
		wantFindings(r, "")

		for range 3 {
			r.Kill(n)
			r.RestartAndWait(n)
			r.RunFor(10 * time.Second)
		}
		r.RunFor(time.Minute)
		wantFindings(r, "node-unavailable[10.0.0.2]")
		r.WantAdvice(r.Finding(r.Nodes[0], "node-unavailable"), "crashed 3 times")

		r.RunFor(time.Minute)
		wantFindings(r, "")
	})
}

func TestSlowRequestsAreReported(t *testing.T) {
	settings := sim.WithSettings(harness.RoomyLog, "write_request_timeout", "30s")
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		r.SetAllLinks(&sim.Link{Delay: 600 * time.Millisecond})
		for range 12 {
			r.Must(r.Nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		}
		r.SetAllLinks(nil)
		r.WantRequestFinding("slow-requests [] Requests took over a second in the last two minutes: 12 of 12 writes")
	})
}

// TestOnlyFirstWriteWaitsForConnection has round trips of 1.2 s. A request that needs a new connection takes three of
// them, with TCP's handshake and the hello, which is more than its timeout. The connection must be made nevertheless.
func TestOnlyFirstWriteWaitsForConnection(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		const insert = "INSERT INTO ks.r (k, v) VALUES ('k', 1)"
		n := r.Nodes[0]
		r.Must(n, helenus.All, insert)
		r.SetAllLinks(&sim.Link{Delay: 600 * time.Millisecond})
		r.Must(n, helenus.Quorum, insert)

		for _, other := range r.Nodes[1:] {
			r.Network().Break(n.Host(), other.Host())
		}
		r.RunFor(time.Second)
		_, err := r.Query(n, helenus.Quorum, insert)
		r.WantError("a write without connections", err, "timed out")

		r.RunFor(2 * time.Second)
		for range 5 {
			r.Must(n, helenus.Quorum, insert)
		}
		r.SetAllLinks(nil)
	})
}

func TestRejectedRequestsAreCounted(t *testing.T) {
	settings := sim.WithSettings(harness.RoomyLog, "native_transport_throw_on_overload", "true",
		"native_transport_rate_limiting_enabled", "true", "native_transport_max_requests_per_second", "100")
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: settings}, func(r *harness.Cluster) {
		load := &traffic{statement: "SELECT v FROM ks.r WHERE k = '%d'", level: helenus.One, through: r.Nodes}
		_, total := offer(r, load, 300, time.Second)
		if got := r.SumMetric("table_failed_requests"); got != total.rejected {
			r.Errorf("%d of %d rejections were counted", got, total.rejected)
		}
		r.WantRequestFinding(
			fmt.Sprintf("failing-requests [] Requests failed in the last two minutes (overloaded: %d)",
				total.rejected),
		)
	})
}
