package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// slowCluster serves a cluster in three racks, whose second node has a slow network.
func slowCluster(t *testing.T, nodes int) http.Handler {
	var ring report.Ring
	var peers report.PeerLatencies
	for i := range nodes {
		m := report.Member{Address: fmt.Sprint("10.0.0.", i+1), HostID: fmt.Sprint("id", i), Datacenter: "dc1",
			Rack: fmt.Sprint("r", i%3+1), Liveness: report.Up, Movement: report.Normal,
			Vitals: &report.Vitals{SyncMicros: 900, DeviceReadMicros: -1, NetworkMicros: 400}}
		peer := report.PeerLatency{HostID: m.HostID, Responses: 100, MeanMicros: 700, NetworkMicros: 400}
		if i == 1 {
			m.Slow = []report.Slowness{{Resource: report.SlowNetwork, Evidence: "a round trip takes 48ms"}}
			peer.NetworkMicros, peer.Timeouts = 48_000, 1
		}
		ring.Members = append(ring.Members, m)
		peers.Peers = append(peers.Peers, peer)
	}

	handlers := slices.DeleteFunc(cluster(), func(h operation.Handler) bool {
		return h.Spec == operation.Ring.Spec || h.Spec == operation.Status.Spec
	})
	return mux(t, append(handlers,
		answers(operation.Ring, ring), answers(operation.Status, ring), answers(operation.PeerLatencies, peers)))
}

func TestLatencyPage(t *testing.T) {
	for nodes, rows := range map[int][]string{
		3:  {"10.0.0.1", "10.0.0.2", "10.0.0.3"},
		60: {"dc1, r1", "10.0.0.2", "dc1, r2", "dc1, r3"},
	} {
		page := get(slowCluster(t, nodes), "/latency").Body.String()
		if !strings.Contains(page, "The network of 10.0.0.2 is slow: a round trip takes 48ms.") {
			t.Errorf("%d nodes: the slow node is not named in\n%s", nodes, page)
		}
		if want := "<th>From, to</th><th>" + strings.Join(
			rows,
			"</th><th>",
		) + "</th></tr>"; !strings.Contains(
			page,
			want,
		) {
			t.Errorf("%d nodes: no %s in\n%s", nodes, want, page)
		}
		if marked := strings.Count(page, `<td class="high"`); marked != len(rows) {
			t.Errorf("%d nodes: %d cells are marked, want one column", nodes, marked)
		}
	}
}
