package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
)

// TestDoctor runs the rules on the reports of real nodes. The cluster is not secured, which is its only problem at
// first.
func TestDoctor(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 1}, func(r *testCluster) {
		asked := r.nodes[0]
		wants := func(want string) {
			var got []string
			d := admin[report.Diagnosis](r, asked, "/doctor", "")
			for _, f := range d.Findings {
				got = append(got, fmt.Sprint(f.Rule, f.Nodes))
			}
			if strings.Join(got, " ") != want {
				r.Errorf("got %v, want %s\n%+v", got, want, d)
			}
		}
		const open = "open-port[10.0.0.1 10.0.0.2 10.0.0.3] open-port[10.0.0.1 10.0.0.2 10.0.0.3]"
		wants(open)

		r.operate(r.nodes[1], "/compactions/auto", `{"enabled": false}`)
		r.operate(r.nodes[1], "/hints/settings", `{"paused": true}`)
		r.operate(r.nodes[1], "/traces/probability", `{"probability": 1}`)
		const leftovers = " compaction-disabled[10.0.0.2] handoff[10.0.0.2] tracing[10.0.0.2]"
		wants(open + leftovers)
		r.operate(r.nodes[1], "/drain", "{}")
		r.RunFor(time.Minute)
		wants("node-drained[10.0.0.2] " + open + leftovers)
		asked = r.nodes[1]
		wants("node-drained[10.0.0.2] " + open + leftovers)
		asked = r.nodes[0]
		r.stop(r.nodes[1])
		r.restart(r.nodes[1])
		wants(open)
		r.RunFor(30 * time.Second)
		wants(open)

		cut := func(on bool) {
			r.net.Cut(r.nodes[1].Host(), r.nodes[2].Host(), on)
			r.net.Cut(r.nodes[2].Host(), r.nodes[1].Host(), on)
		}
		cut(true) // too recently for the failure detector to notice
		wants("connectivity[10.0.0.2] connectivity[10.0.0.3] " + open)
		cut(false)
		r.RunFor(30 * time.Second)
		wants(open)
		r.operate(r.nodes[2], "/gossip/disable", "{}")
		r.RunFor(30 * time.Second)
		wants("connectivity[10.0.0.3] " + open)
		r.die(r.nodes[1])
		r.operate(r.nodes[2], "/gossip/enable", "{}")
		r.RunFor(30 * time.Second)
		wants("node-unavailable[10.0.0.2] open-port[10.0.0.1 10.0.0.3] open-port[10.0.0.1 10.0.0.3]")
	})
}
