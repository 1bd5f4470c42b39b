package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

func isAboutRequests(f report.Finding) bool {
	return f.Rule == "failing-requests" || f.Rule == "slow-requests"
}

// requestFindings returns the doctor's findings about failing and slow requests.
func requestFindings(d report.Diagnosis) (found string) {
	for _, f := range d.Findings {
		if isAboutRequests(f) {
			found += fmt.Sprintln(f.Rule, f.Nodes, f.Problem)
		}
	}
	return found
}

// wantsRequestFinding checks how the findings about requests begin. If want is empty, there must be none.
func (r *testCluster) wantsRequestFinding(want string) {
	got := requestFindings(admin[report.Diagnosis](r, r.nodes[0], "/doctor", ""))
	if !strings.HasPrefix(got, want) || (want == "" && got != "") {
		r.Errorf("the doctor reports %q, want %q", got, want)
	}
}

func TestFailingRequestsAreReported(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		fail := func(count int, text string) {
			for range count {
				if _, err := r.query(r.nodes[0], helenus.All, text); err == nil {
					r.Errorf("%s has succeeded", text)
				}
			}
		}
		const read = "SELECT v FROM ks.r WHERE k = 'k'"
		r.die(r.nodes[2])
		timed := r.total("read_latency")

		fail(20, "SELECT missing FROM ks.r")
		fail(1, read)
		r.wantsRequestFinding("")

		fail(19, read)
		r.wantsRequestFinding("failing-requests [10.0.0.3] Requests failed in the last two minutes " +
			"(unavailable: 20): 20 of 20 reads on ks.r.")
		if got := r.total("failed_requests"); got != 40 {
			r.Errorf("%d failed requests were counted", got)
		}
		if got := r.total("read_latency") - timed; got != 0 {
			r.Errorf("%d failures count as fast reads", got)
		}

		r.RunFor(2 * time.Minute)
		r.wantsRequestFinding("")
	})
}

func TestSlowRequestsAreReported(t *testing.T) {
	settings := withSettings(roomyLog, "write_request_timeout", "30s")
	inCluster(t, 1, Layout{Nodes: 3, Settings: settings}, func(r *testCluster) {
		r.setAllLinks(&Link{Delay: 600 * time.Millisecond})
		for range 12 {
			r.must(r.nodes[0], helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('k', 1)")
		}
		r.setAllLinks(nil)
		r.wantsRequestFinding("slow-requests [] Requests took over a second in the last two minutes: 12 of 12 writes")
	})
}

// TestOnlyFirstWriteWaitsForConnection has round trips of 1.2 s. A request that needs a new connection takes three of
// them, with TCP's handshake and the hello, which is more than its timeout. The connection must be made nevertheless.
func TestOnlyFirstWriteWaitsForConnection(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		const insert = "INSERT INTO ks.r (k, v) VALUES ('k', 1)"
		n := r.nodes[0]
		r.must(n, helenus.All, insert)
		r.setAllLinks(&Link{Delay: 600 * time.Millisecond})
		r.must(n, helenus.Quorum, insert)

		for _, other := range r.nodes[1:] {
			r.net.Break(n.host, other.host)
		}
		r.RunFor(time.Second)
		_, err := r.query(n, helenus.Quorum, insert)
		r.wantError("a write without connections", err, "timed out")

		r.RunFor(2 * time.Second)
		for range 5 {
			r.must(n, helenus.Quorum, insert)
		}
		r.setAllLinks(nil)
	})
}

func TestRejectedRequestsAreCounted(t *testing.T) {
	settings := withSettings(roomyLog, "native_transport_throw_on_overload", "true",
		"native_transport_rate_limiting_enabled", "true", "native_transport_max_requests_per_second", "100")
	inCluster(t, 1, Layout{Nodes: 1, Replicas: 1, Settings: settings}, func(r *testCluster) {
		load := &traffic{statement: "SELECT v FROM ks.r WHERE k = '%d'", level: helenus.One, through: r.nodes}
		_, total := r.offer(load, 300, time.Second)
		if got := r.total("table_failed_requests"); got != total.rejected {
			r.Errorf("%d of %d rejections were counted", got, total.rejected)
		}
		r.wantsRequestFinding(
			fmt.Sprintf("failing-requests [] Requests failed in the last two minutes (overloaded: %d)",
				total.rejected),
		)
	})
}
