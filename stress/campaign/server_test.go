package campaign

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/stress/report"
)

// TestBottleneck checks that a search derives the bottleneck from the nodes' metrics.
func TestBottleneck(t *testing.T) {
	page := func(process, machine, disk, stolen float64) usage {
		return readUsage(fmt.Appendf(nil, `process_cpu_seconds_total %g
helenus_host_processors 4
helenus_host_processors_busy_seconds_total %g
helenus_host_processors_stolen_seconds_total %g
helenus_host_disk_busy_seconds_total{directory="/a"} 1
helenus_host_disk_busy_seconds_total{directory="/b"} %g
`, process, machine, stolen, disk), nil)
	}
	first := page(100, 1000, 50, 7)
	first.at = time.Unix(1000, 0)
	for _, c := range []struct {
		process, machine, disk, stolen float64 // used in ten seconds
		want                           string
	}{
		{30, 36, 2, 0, "CPU: the machine of n is 90% busy; a node uses 3.0 cores"},
		{10, 36, 2, 0, "CPU: other processes use 65% of the machine of n"},
		{10, 12, 9.5, 0, "the disk of n: it is busy 95% of the time"},
		{10, 12, 2, 0, "CPU (30%) and disk (20%) are not saturated"},
		{10, 26, 2, 10, "CPU: the machine of n is 65% busy, and its hypervisor steals 25%"},
	} {
		now := page(100+c.process, 1000+c.machine, 50+c.disk, 7+c.stolen)
		now.at = first.at.Add(10 * time.Second)
		points := []report.ServerPoint{{Node: "n", Values: first.since(usage{})}, {Node: "n", Values: now.since(first)}}
		search := trials{campaign: &Campaign{}, last: &report.Series{Server: points}}
		if got := search.campaign.Bottleneck(search.last); !strings.Contains(got, c.want) {
			t.Errorf("%q, not %q", got, c.want)
		}
	}
	own := &report.Series{Server: []report.ServerPoint{{Node: "this client", Values: map[string]float64{ownBusy: 93}}}}
	for node, want := range map[string]string{"10.0.0.1:9042": "CPU: the client's machine is 93% busy",
		"127.0.0.2:9042": "CPU: this machine, which runs the client and all nodes, is 93% busy"} {
		search := trials{campaign: &Campaign{topology: topology{addresses: []string{node}}}, last: own}
		if got := search.campaign.Bottleneck(search.last); !strings.HasPrefix(got, want) {
			t.Errorf("bottleneck with the node at %s = %q, want the prefix %q", node, got, want)
		}
	}
	if v := page(1, 1, 1, 0).since(first); v != nil {
		t.Errorf("a node that was started again has used %v", v)
	}
	if got := nodeLimit(nil); !strings.HasPrefix(got, "unknown") {
		t.Errorf(`nodeLimit(nil) = %q, want the prefix "unknown"`, got)
	}
}
