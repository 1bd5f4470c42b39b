package report

import (
	"fmt"
	"net/http"
	"strings"
	"sync"

	"helenus/stress"
)

// Gauge serves the latest interval as Prometheus metrics.
type Gauge struct {
	mu   sync.Mutex
	last stress.Interval
}

// Set replaces the interval.
func (g *Gauge) Set(i stress.Interval) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last = i
}

// ServeHTTP implements http.Handler.
func (g *Gauge) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()

	var b strings.Builder
	family := func(name, kind, help string, f func(k int) []string) {
		fmt.Fprintf(&b, "# HELP stress_%s %s\n# TYPE stress_%s %s\n", name, help, name, kind)
		for k := range g.last.Cumulative {
			for _, line := range f(k) {
				fmt.Fprintf(&b, "stress_%s{kind=%q%s\n", name, g.last.Cumulative[k].Kind, line)
			}
		}
	}
	count := func(n int64) []string { return []string{fmt.Sprintf("} %d", n)} }

	family("operations_total", "counter", "Operations that succeeded.", func(k int) []string {
		return count(g.last.Cumulative[k].Operations)
	})
	family("errors_total", "counter", "Operations that failed.",
		func(k int) []string { return count(g.last.Cumulative[k].Errors) })
	family("rows_total", "counter", "Rows written or read.",
		func(k int) []string { return count(g.last.Cumulative[k].Rows) })
	family("latency_seconds", "gauge", "Latency in the last interval, from the scheduled start.",
		func(k int) (lines []string) {
			for _, q := range []float64{.5, .95, .99, .999, 1} {
				lines = append(lines, fmt.Sprintf(",quantile=\"%g\"} %g", q,
					float64(g.last.Kinds[k].Response.Quantile(q))/1e9))
			}
			return lines
		})
	fmt.Fprintf(&b, "# HELP stress_behind Operations that are due but have not started.\n"+
		"# TYPE stress_behind gauge\nstress_behind %d\n", g.last.Behind)

	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	_, _ = w.Write([]byte(b.String())) // fails only if the client has disconnected
}
