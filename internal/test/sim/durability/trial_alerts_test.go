package durability

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/doctor"
	"helenus/internal/metrics"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// The rule: if more than 1% of a client's requests, and at least 20, fail or take over a second in a minute, then
// within two minutes an alert is firing and the doctor has a finding. The finding says which requests suffer, and names
// the nodes that cause it. Both clear afterwards.
const (
	sufferingWindow  = time.Minute
	sufferingMin     = 20
	sufferingPercent = 1
	slowAfter        = time.Second
	noticedWithin    = 2 * time.Minute
	clearedWithin    = 3 * time.Minute
)

// TestSufferingIsReported is TestFeaturesUnderFaults with a fault that hurts the clients for long enough to meet the
// rule. The rule applies to every trial, but most transient faults are too short for it.
func TestSufferingIsReported(t *testing.T) {
	runTrials(t, uint64(len(hardships()))*max(1, 10*testenv.Soak()), hardshipIncident)
}

// TestSingleErrorPagesNobody evaluates all alerts on an idle cluster in which one request has failed.
func TestSingleErrorPagesNobody(t *testing.T) {
	var p *prometheus
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE KEYSPACE two WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}",
			sim.WorkloadTable("two.r"))
		rules := readAlertRules(t)
		p = newPrometheus(func(metric string) bool { return strings.Contains(rules, metric) })
		for i := range 36 {
			if i == 12 {
				_, err := r.Query(r.Nodes[0], helenus.Three, "SELECT v FROM two.r WHERE k = 'k'")
				r.WantError("a read of three replicas", err, "Cannot achieve consistency level")
				r.WantRequestFinding("")
			}
			r.Do("prometheus", func(*sim.Actor) error { // some metrics wait for the disk
				p.scrape(r.Nodes, r.Elapsed())
				return nil
			})
			r.RunFor(scrapeInterval)
		}

		p.expect(r.Elapsed(), `max_over_time(helenus_table_failed_requests_total{kind="unavailable"}[1h]) == 1`, true)
		p.expect(r.Elapsed(), `max_over_time(ALERTS{alertstate="firing"}[1h])`, false)
	})
	p.check(t)
}

// hardship is a fault that hurts clients for as long as it lasts.
type hardship struct {
	name string
	// begin starts the fault. It returns the nodes that cause it, and a function that ends what Heal does not.
	begin func(x *trial) (culprits []*sim.Node, end func())
}

const hardshipIncident = "hardship"

func hardships() []hardship {
	return []hardship{
		{"slow links", func(x *trial) ([]*sim.Node, func()) {
			x.SetAllLinks(&sim.Link{Delay: 600 * time.Millisecond})
			return nil, func() {}
		}},
		{"two dead replicas", func(x *trial) ([]*sim.Node, func()) {
			dead := x.twoRacks()
			for _, n := range dead {
				x.crashes++
				x.Kill(n)
			}
			return dead, func() {}
		}},
		{"two stalling replicas", (*trial).stallTwo},
		{"cut-off coordinator", func(x *trial) ([]*sim.Node, func()) {
			n := x.anyOf(x.nodesIn("dc1"))
			x.CutLinks(x.Nodes, sim.Fault{Kind: sim.Isolate, A: slices.Index(x.Nodes, n)}, true)
			return []*sim.Node{n}, func() {}
		}},
		{"rate limit", func(x *trial) ([]*sim.Node, func()) {
			const set = "config set --persist native_transport_"
			x.MustCtl(x.anyNode(), set+"max_requests_per_second 1")
			x.MustCtl(x.anyNode(), set+"rate_limiting_enabled true")
			return nil, func() { x.MustCtl(x.anyNode(), set+"rate_limiting_enabled false") }
		}},
	}
}

// twoRacks returns a node from each of the two smallest racks of dc1, so that they share many ranges.
func (x *trial) twoRacks() []*sim.Node {
	racks := map[helenus.Rack][]*sim.Node{}
	for _, n := range x.nodesIn("dc1") {
		racks[n.Options.Rack] = append(racks[n.Options.Rack], n)
	}
	names := slices.Sorted(maps.Keys(racks))
	slices.SortStableFunc(names, func(a, b helenus.Rack) int { return len(racks[a]) - len(racks[b]) })
	return []*sim.Node{x.anyOf(racks[names[0]]), x.anyOf(racks[names[1]])}
}

// stallTwo pauses two nodes for four seconds out of seven.
func (x *trial) stallTwo() (stalling []*sim.Node, end func()) {
	stalling = x.twoRacks()
	isOver := false
	var stall func()
	stall = func() {
		if isOver {
			return
		}
		for _, n := range stalling {
			pause := sim.Fault{Kind: sim.Pause, A: slices.Index(x.Nodes, n), At: x.Elapsed(), For: 4 * time.Second}
			x.inject(slices.Clone(x.Nodes), pause)
		}
		x.At(7*time.Second, "stall", stall)
	}
	stall()
	return stalling, func() { isOver = true }
}

// sufferHardship keeps up a hardship until the clients have suffered enough for the rule, and the doctor has said so.
func (x *trial) sufferHardship() {
	x.calmDown()
	w := x.witness
	x.RunUntil(2*noticedWithin, func() bool { return !w.isAsking.Load() })

	// A client waits for each response, so a few of them cannot have 20 slow requests in a minute.
	var isOver atomic.Bool
	for i := range 6 {
		x.client(fmt.Sprint("sufferer", i+1), time.Second, func(a *sim.Actor, c *client.Conn, n *sim.Node) {
			if !isOver.Load() {
				x.useRegister(a, c, n)
			}
		})
	}

	h := hardships()[x.seed%uint64(len(hardships()))]
	culprits, end := h.begin(x)
	x.T.Logf("at %v: %s %v", x.Elapsed().Round(time.Millisecond), h.name, addressesOfNodes(culprits))
	before := w.blame(culprits)
	x.RunFor(sufferingWindow)
	if !x.RunUntil(2*noticedWithin, func() bool { return w.noticed.Load() > before }) {
		x.Errorf("the clients have not suffered from the %s", h.name)
	}

	w.blame(nil)
	isOver.Store(true)
	end()
	x.calmDown()
}

func addressesOfNodes(nodes []*sim.Node) (addresses []string) {
	for _, n := range nodes {
		addresses = append(addresses, n.Options.Address)
	}
	slices.SortFunc(addresses, report.CompareAddresses)
	return addresses
}

// witness keeps the own record of the registers' clients, which count as one application. It checks the doctor and the
// alerts against that record.
type witness struct {
	*trial
	prometheus *prometheus
	isAsking   atomic.Bool  // an actor is waiting for the finding
	noticed    atomic.Int64 // the episodes in which the doctor had to have a finding, and had one
	isDone     bool         // no more scrapes are needed

	mu       sync.Mutex // guards the fields below
	requests []witnessed
	culprits []string // the addresses that a finding must name, if the cause is known
}

// witnessed is a request that has ended.
type witnessed struct {
	at          time.Duration
	coordinator *sim.Incarnation
	operation   report.RequestOperation
	suffered    bool
}

// newWitness starts to watch the workload of a trial.
func newWitness(x *trial) *witness {
	// The scheduler reads these itself, which it cannot do with the metrics that wait for a disk.
	needed := []string{"helenus_node_info", "helenus_requests_total", "helenus_table_requests_total",
		"helenus_table_failed_requests_total", "helenus_table_slow_requests_total"}
	w := &witness{trial: x, prometheus: newPrometheus(func(name string) bool { return slices.Contains(needed, name) })}
	x.Workload.OnRequest = w.observe
	w.watch()
	w.keepScraping()
	return w
}

func (w *witness) keepScraping() {
	if !w.isDone {
		w.prometheus.scrape(w.Nodes, w.Elapsed())
		w.At(scrapeInterval, "scrape", w.keepScraping)
	}
}

// blame sets the known cause of what clients will suffer, and returns the number of episodes so far.
func (w *witness) blame(culprits []*sim.Node) (noticed int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.culprits = addressesOfNodes(culprits)
	return w.noticed.Load()
}

// observe implements Workload.OnRequest.
func (w *witness) observe(n *sim.Node, operation report.RequestOperation) func(error) {
	began := w.Elapsed()
	coordinator := n.Incarnation()
	return func(err error) {
		_, isFailure := errors.AsType[*helenus.Error](err)
		isBroken := err != nil && !isFailure && !errors.Is(err, context.DeadlineExceeded)
		if isBroken { // a fault between the client and its node
			return
		}

		w.mu.Lock()
		defer w.mu.Unlock()
		now := w.Elapsed()
		w.requests = append(w.requests, witnessed{now, coordinator, operation, isFailure || now-began > slowAfter})
	}
}

// takeSuffering returns the requests of the last minute that have suffered, if they are enough for the rule. It returns
// each request only once.
func (w *witness) takeSuffering() []witnessed {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests = slices.DeleteFunc(w.requests, func(r witnessed) bool { return r.at < w.Elapsed()-sufferingWindow })
	suffered := stillCounted(slices.DeleteFunc(slices.Clone(w.requests), func(r witnessed) bool { return !r.suffered }))
	if len(suffered) < sufferingMin || 100*len(suffered) <= sufferingPercent*len(w.requests) {
		return nil
	}
	w.requests = nil
	return suffered
}

// stillCounted leaves out the requests whose coordinator's process has ended, and with it its counters.
func stillCounted(requests []witnessed) []witnessed {
	return slices.DeleteFunc(requests,
		func(r witnessed) bool { return r.coordinator.Crashed() || r.coordinator.Stopped() })
}

// mostAffected returns the operation of most of the requests.
func mostAffected(requests []witnessed) report.RequestOperation {
	isRead := func(r witnessed) bool { return r.operation == report.ReadOperation }
	if writes := slices.DeleteFunc(slices.Clone(requests), isRead); 2*len(writes) > len(requests) {
		return report.WriteOperation
	}
	return report.ReadOperation
}

// watch applies the rule every few seconds, until the load ends.
func (w *witness) watch() {
	w.At(10*time.Second, "witness", func() {
		if w.over.Load() {
			return
		}
		w.watch()

		if w.isAsking.Load() {
			return
		}
		if suffered := w.takeSuffering(); suffered != nil {
			w.isAsking.Store(true)
			w.Go("operator on call at "+w.Elapsed().String(), func(a *sim.Actor) { w.awaitReports(a, suffered) })
		}
	})
}

// awaitReports runs the doctor until it reports the requests, and notes when an alert about them has to fire.
func (w *witness) awaitReports(a *sim.Actor, suffered []witnessed) {
	defer w.isAsking.Store(false)
	first, operation := suffered[0].at, mostAffected(suffered)
	deadline := first + noticedWithin
	what := fmt.Sprintf("%ss on ks.r", operation)

	// A node may die before it is scraped or queried again.
	isRequired := func() bool { return len(stillCounted(slices.Clone(suffered))) >= sufferingMin }
	w.At(scrapeInterval, "alert for "+a.Name, func() {
		if isRequired() {
			w.prometheus.expect(deadline, fmt.Sprintf(`max_over_time(ALERTS{alertstate="firing", `+
				`alertname=~"HelenusRequests(Failing|Slow)", keyspace="ks", table="r", operation=%q}[%ds])`,
				operation, noticedWithin/time.Second), true)
		}
	})

	var findings []report.Finding
	for a.Pause = 5 * time.Second; w.Elapsed() < deadline; a.Turn() {
		findings = w.consultDoctor(harness.Pick(a.Rand, w.Nodes...))
		if slices.ContainsFunc(findings, func(f report.Finding) bool { return w.explains(f, what) }) {
			w.noticed.Add(1)
			return
		}
	}
	if isRequired() {
		w.Errorf("%d requests have suffered since %v, mostly %s, and the doctor reports only: %s", len(suffered), first,
			what, harness.RequestFindings(report.Diagnosis{Findings: findings}))
	}
}

// explains reports whether a finding names some requests, and the culprits if they are known.
func (w *witness) explains(f report.Finding, requests string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	namesRequests := harness.IsAboutRequests(f) &&
		regexp.MustCompile(regexp.QuoteMeta(requests)+`\b`).MatchString(f.Problem)
	return namesRequests && (w.culprits == nil || slices.Equal(f.Nodes, w.culprits))
}

// consultDoctor runs the doctor on a node. As the doctor advises, it also runs it on the nodes that it could not check.
func (w *witness) consultDoctor(n *sim.Node) []report.Finding {
	findings := findingsOn(n)
	for _, f := range slices.Clone(findings) {
		if f.Rule != doctor.UnavailableRule || !strings.Contains(f.Fix, "ctl doctor") {
			continue
		}
		for _, other := range w.Nodes {
			if slices.Contains(f.Nodes, other.Options.Address) {
				findings = append(findings, findingsOn(other)...)
			}
		}
	}
	return findings
}

// findingsOn runs the doctor on a node. It returns nil if that fails.
func findingsOn(n *sim.Node) []report.Finding {
	if !n.Up() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	text, err := n.Operate(ctx, "/doctor", "")

	var d report.Diagnosis
	if err != nil || json.Unmarshal([]byte(text), &d) != nil {
		return nil
	}
	return d.Findings
}

// checkCleared is called after the faults and the load have ended.
func (w *witness) checkCleared() {
	defer func() { w.isDone = true }()
	w.RunUntil(noticedWithin, func() bool { return !w.isAsking.Load() })
	if w.noticed.Load() == 0 || w.T.Failed() {
		return
	}

	w.T.Logf("the doctor has noticed %d episodes of suffering", w.noticed.Load())
	w.RunFor(clearedWithin)
	w.WantRequestFinding("")
	w.prometheus.expect(w.Elapsed(), `ALERTS{alertname=~"HelenusRequests.*"}`, false)
}

// checkAlerts is called after the simulation has ended. The witness is nil if the trial has failed before its load.
func (w *witness) checkAlerts(t *testing.T) {
	if w != nil {
		w.prometheus.check(t)
	}
}

const (
	alertRules     = "../../../../docs/monitoring/alerts.yml"
	scrapeInterval = 15 * time.Second // as in docs/monitoring/prometheus.yml
)

func readAlertRules(t testing.TB) string {
	text, err := os.ReadFile(alertRules)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// prometheus collects the metrics of simulated nodes, and then has promtool evaluate the shipped rules on them.
type prometheus struct {
	wants func(metric string) bool

	mu      sync.Mutex // guards the fields below
	first   time.Duration
	scrapes []map[string]float64 // by series
	queries []map[string]any     // in the format of promtool's promql_expr_test
}

func newPrometheus(wants func(metric string) bool) *prometheus { return &prometheus{wants: wants} }

// scrape reads the counters and gauges of the nodes that would respond. Call it every scrapeInterval.
func (p *prometheus) scrape(nodes []*sim.Node, now time.Duration) {
	samples := map[string]float64{}
	for _, n := range nodes {
		target := fmt.Sprintf(`job="helenus", instance=%q`, n.Options.Address)
		samples["up{"+target+"}"] = 0
		if !n.Up() {
			continue
		}

		samples["up{"+target+"}"] = 1
		for _, m := range n.Metrics().Metrics() {
			if m.Kind == metrics.HistogramKind || !p.wants(m.Exported()) {
				continue
			}
			m.Read(func(v metrics.Value) {
				labels := []string{target}
				for i, name := range m.Labels {
					if v.Labels[i] != "" {
						labels = append(labels, fmt.Sprintf("%s=%q", name, v.Labels[i]))
					}
				}
				samples[m.Exported()+"{"+strings.Join(labels, ", ")+"}"] = m.ExportedValue(v)
			})
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.scrapes == nil {
		p.first = now
	}
	p.scrapes = append(p.scrapes, samples)
}

// expect notes that a query must have a result at an elapsed time, or must have none.
func (p *prometheus) expect(at time.Duration, query string, hasResult bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	test := map[string]any{"expr": query, "eval_time": fmt.Sprintf("%ds", (at-p.first)/time.Second)}
	if hasResult {
		test["expr"] = "group(" + query + ")"
		test["exp_samples"] = []map[string]any{{"labels": "{}", "value": 1}}
	}
	p.queries = append(p.queries, test)
}

// inputSeries returns the scrapes in the format of promtool's input_series.
func (p *prometheus) inputSeries() (out []map[string]string) {
	all := map[string]float64{}
	for _, samples := range p.scrapes {
		maps.Copy(all, samples)
	}

	for _, series := range slices.Sorted(maps.Keys(all)) {
		var values []string
		existed := false
		for _, samples := range p.scrapes {
			value, exists := samples[series]
			switch {
			case exists:
				values = append(values, strconv.FormatFloat(value, 'f', -1, 64))
			case existed:
				values = append(values, "stale")
			default:
				values = append(values, "_")
			}
			existed = exists
		}
		out = append(out, map[string]string{"series": series, "values": strings.Join(values, " ")})
	}
	return out
}

// check runs the expected queries. It skips the test if promtool is missing, so it must come last.
func (p *prometheus) check(t *testing.T) {
	if t.Failed() || len(p.queries) == 0 {
		return
	}
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("needs promtool (Debian's package prometheus) for the alerts; all other checks have passed")
	}

	// promtool ignores the interval of a group of rules.
	interval := "1m"
	if match := regexp.MustCompile(`(?m)^ +interval: (\w+)`).FindStringSubmatch(readAlertRules(t)); match != nil {
		interval = match[1]
	}
	rules, err := filepath.Abs(alertRules)
	if err != nil {
		t.Fatal(err)
	}
	test := map[string]any{"interval": scrapeInterval.String(), "input_series": p.inputSeries(),
		"promql_expr_test": p.queries}
	text, err := json.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": interval,
		"tests": []any{test}})
	if err != nil {
		t.Fatal(err)
	}

	file := filepath.Join(t.ArtifactDir(), "alerts.json") // JSON is valid YAML
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("the alerts are wrong; promtool's time begins at %v, and -artifacts keeps its input: %v\n%s", p.first,
			err, out)
	}
	t.Logf("promtool has checked %d queries", len(p.queries))
}
