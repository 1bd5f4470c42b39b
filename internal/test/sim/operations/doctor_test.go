package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestDoctor runs the rules on the reports of real nodes. The cluster is not secured, which is its only problem at
// first.
func TestDoctor(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		asked := r.Nodes[0]
		wants := func(want string) {
			var got []string
			d := harness.Admin[report.Diagnosis](r, asked, "/doctor", "")
			for _, f := range d.Findings {
				got = append(got, fmt.Sprint(f.Rule, f.Nodes))
			}
			if strings.Join(got, " ") != want {
				r.Errorf("got %v, want %s\n%+v", got, want, d)
			}
		}
		const open = "open-port[10.0.0.1 10.0.0.2 10.0.0.3] open-port[10.0.0.1 10.0.0.2 10.0.0.3]"
		wants(open)

		r.Operate(r.Nodes[1], "/compactions/auto", `{"enabled": false}`)
		r.Operate(r.Nodes[1], "/hints/settings", `{"paused": true}`)
		r.Operate(r.Nodes[1], "/traces/probability", `{"probability": 1}`)
		const leftovers = " compaction-disabled[10.0.0.2] handoff[10.0.0.2] tracing[10.0.0.2]"
		wants(open + leftovers)
		r.Operate(r.Nodes[1], "/drain", "{}")
		r.RunFor(time.Minute)
		wants("node-drained[10.0.0.2] " + open + leftovers)
		asked = r.Nodes[1]
		wants("node-drained[10.0.0.2] " + open + leftovers)
		asked = r.Nodes[0]
		r.StopAndWait(r.Nodes[1])
		r.RestartAndWait(r.Nodes[1])
		wants(open)
		r.RunFor(30 * time.Second)
		wants(open)

		cut := func(on bool) {
			r.Network().Cut(r.Nodes[1].Host(), r.Nodes[2].Host(), on)
			r.Network().Cut(r.Nodes[2].Host(), r.Nodes[1].Host(), on)
		}
		cut(true) // too recently for the failure detector to notice
		wants("connectivity[10.0.0.2] connectivity[10.0.0.3] " + open)
		cut(false)
		r.RunFor(30 * time.Second)
		wants(open)
		r.Operate(r.Nodes[2], "/gossip/disable", "{}")
		r.RunFor(30 * time.Second)
		wants("connectivity[10.0.0.3] " + open)
		r.KillAndWait(r.Nodes[1])
		r.Operate(r.Nodes[2], "/gossip/enable", "{}")
		r.RunFor(30 * time.Second)
		wants("node-unavailable[10.0.0.2] open-port[10.0.0.1 10.0.0.3] open-port[10.0.0.1 10.0.0.3]")
	})
}
