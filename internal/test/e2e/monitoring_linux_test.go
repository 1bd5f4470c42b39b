package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"helenus"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// TestBlockedPortFiresAlert blocks the internode port of one node, which still answers scrapes. A real Prometheus with
// the shipped rules must name that node.
func TestBlockedPortFiresAlert(t *testing.T) {
	testenv.NeedLong(t)
	needNamespaces(t)
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("needs ip (Debian's package iproute2)")
	}
	l := &lab{t: t, isolated: true, own: func(p *process) string { return "metrics_address: " + p.host + "\n" }}
	l.begin(racks("dc1", 3)...)
	l.awaitUp()

	const metricsPort = 9180 // the default; each node has a network namespace of its own
	startPrometheus(t, l.clients.Start, 9090, "alerts.yml", fmt.Sprint(l.nodes[0].host, ":", metricsPort))
	c := &http.Client{Transport: &http.Transport{DialContext: l.clients.Dial, DisableKeepAlives: true}}
	await := func(query string) { eventually(t, query, func() bool { return hasValue(c, 9090, query) }) }
	await(`count(helenus_peers_down == 0) == 3`)

	blocked := l.nodes[2]
	block := func(action string) {
		for _, port := range []string{"sport", "dport"} {
			rule := exec.Command("ip", strings.Fields("rule "+action+" "+port+" 7000 blackhole")...)
			if err := blocked.run(rule); err != nil {
				t.Fatal(err)
			}
			if err := rule.Wait(); err != nil {
				t.Fatalf("%v: %v", rule, err)
			}
		}
	}
	block("add")
	const alerts = `ALERTS{alertname="HelenusPeerUnreachable", alertstate="firing"`
	await(fmt.Sprintf(`%s, peer=%q}`, alerts, blocked.storage()))
	if hasValue(c, 9090, `count(`+alerts+`}) > 1`) || !hasValue(c, 9090, `sum(up) == 3`) {
		t.Error("the alert must name only the blocked node, and all nodes must still be scraped")
	}
	block("del")
	await(`absent(` + alerts + `})`)
}

// TestTwoClusters has one job discover two clusters of the same name, whose nodes all have different ports. A node that
// dies must stay a target, and count only for its own cluster.
func TestTwoClusters(t *testing.T) {
	testenv.NeedLong(t)
	production := &lab{t: t, more: testagent.LongTimeouts + "cluster_name: test\n"}
	production.begin(racks("dc1", 2)...)
	production.awaitUp()
	staging := newProcess(t, testagent.LongTimeouts)
	staging.start()

	var port int
	testagent.Ports(t, &port)
	target := func(p *process) string { return fmt.Sprintf("%s:%d", p.operator, p.admin) }
	startPrometheus(t, (*exec.Cmd).Start, port, "alerts.yml", target(production.nodes[0]), target(staging))
	await := func(query string) {
		t.Helper()
		eventually(t, query, func() bool { return hasValue(http.DefaultClient, port, query) })
	}
	await(fmt.Sprintf(`count(helenus_node_info{cluster_name="test", version=%q}) == 3`, helenus.Version))
	await(`count(helenus:node) == 3 and count(helenus:cluster) == 2`)
	for _, s := range samples(http.DefaultClient, port, "helenus_load_bytes") {
		if len(s.Metric) != 3 {
			t.Errorf("discovery has added labels to %v", s.Metric)
		}
	}

	dead := production.nodes[1]
	dead.kill()
	await(fmt.Sprintf(`ALERTS{alertname="HelenusNodeDown", instance=%q, cluster_name="test", rack="rack2"}`,
		target(dead)))

	var got []string
	for _, cluster := range variableValues(t, port, "cluster", "") {
		instances := variableValues(t, port, "instance", cluster)
		nodesDown := strings.ReplaceAll(dashboardQueries(t)[0], "$cluster", cluster)
		got = append(got, fmt.Sprint(instances, " down: ", samples(http.DefaultClient, port, nodesDown)[0].Value[1]))
	}
	slices.Sort(got)
	want := []string{
		fmt.Sprintf("[%s] down: 0", target(staging)),
		fmt.Sprintf("[%s %s] down: 1", target(production.nodes[0]), target(dead)),
	}
	if !slices.Equal(got, want) {
		t.Errorf("the dashboard has %q, want %q", got, want)
	}
}

// quiet matches the dashboard's metrics that a healthy cluster without repairs does not export.
var quiet = regexp.MustCompile(`helenus_messages_timed_out_total|helenus_repair_time_left_seconds|helenus_slow_node`)

// TestDashboard scrapes two nodes with a real Prometheus and checks that every dashboard query, and every
// Cassandra-compatible metric name, returns data.
func TestDashboard(t *testing.T) {
	testenv.NeedLong(t)
	l := &lab{t: t, more: testagent.LongTimeouts + "file_cache_size: 1MiB\n"}
	l.begin(racks("dc1", 2)...)
	l.awaitUp()
	l.fillTable()

	p := l.nodes[0]
	c := p.session()
	defer func() { _ = c.Close() }() // never fails
	if err := p.call("/backup/enable", map[string]any{"url": "file://" + t.TempDir(), "archive_seconds": 1},
		new(any)); err != nil {
		t.Fatal(err)
	}

	var port int
	testagent.Ports(t, &port)
	log := startPrometheus(t, (*exec.Cmd).Start, port, "cassandra-names.yml", fmt.Sprintf("%s:%d", p.operator, p.admin))

	queries := append(dashboardQueries(t), cassandraNames(t, monitoring+"cassandra-names.yml")...)
	if isTempDirInMemory(t) {
		t.Log("TMPDIR is a tmpfs, so the queries of device reads are not checked")
		queries = slices.DeleteFunc(queries, func(q string) bool { return strings.Contains(q, "helenus_device_read") })
	}

	testagent.Eventually(t, "data in Prometheus", func() string {
		evictSSTables(p) // so that some reads reach the device
		for range 20 {
			key := rand.IntN(filledRows)
			p.query(c, fmt.Sprint("SELECT v FROM k.t WHERE key = ", key))
			p.query(c, fmt.Sprint("UPDATE k.t SET v = 'x' WHERE key = ", -1-key))
			wait(50 * time.Millisecond)
		}

		queries = slices.DeleteFunc(queries, func(q string) bool { return hasValue(http.DefaultClient, port, q) })
		if len(queries) == 0 {
			return ""
		}
		return fmt.Sprintf("none for\n%s\nIt says\n%s", strings.Join(queries, "\n"), log)
	})
}

// isTempDirInMemory reports whether the test's directories are on a tmpfs, where no read reaches a device.
func isTempDirInMemory(t *testing.T) bool {
	t.Helper()
	var volume unix.Statfs_t
	if err := unix.Statfs(t.TempDir(), &volume); err != nil {
		t.Fatal(err)
	}
	return volume.Type == unix.TMPFS_MAGIC
}

// dashboard is the part of docs/monitoring/grafana.json that queries Prometheus.
type dashboard struct {
	Templating struct {
		List []struct{ Name, Definition, Regex string }
	}
	Panels []struct {
		Targets []struct{ Expr string }
	}
}

func readDashboard(t *testing.T) (board dashboard) {
	t.Helper()
	text, err := os.ReadFile(monitoring + "grafana.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	return board
}

// variableValues returns the sorted values of one of the dashboard's variables while a cluster is selected. Like
// Grafana, it applies the variable's regular expression to the text of each series.
func variableValues(t *testing.T, port int, name, cluster string) (values []string) {
	t.Helper()
	for _, v := range readDashboard(t).Templating.List {
		if v.Name != name {
			continue
		}
		query := strings.NewReplacer("query_result", "", "$cluster", cluster, "$__range", "3h").Replace(v.Definition)
		pattern := regexp.MustCompile(strings.Trim(v.Regex, "/"))
		for _, s := range samples(http.DefaultClient, port, query) {
			var pairs []string
			for _, label := range slices.Sorted(maps.Keys(s.Metric)) {
				pairs = append(pairs, fmt.Sprintf("%s=%q", label, s.Metric[label]))
			}
			if match := pattern.FindStringSubmatch(strings.Join(pairs, ", ")); match != nil {
				values = append(values, match[pattern.SubexpIndex("value")])
			}
		}
	}
	slices.Sort(values)
	return values
}

// dashboardQueries returns the queries of the dashboard's panels, for all jobs and instances.
func dashboardQueries(t *testing.T) (out []string) {
	t.Helper()
	variables := strings.NewReplacer("$job", ".*", "$instance", ".*", "$__rate_interval", "1m")
	for _, panel := range readDashboard(t).Panels {
		for _, target := range panel.Targets {
			isOfOneCluster := strings.Contains(target.Expr, "$instance") || strings.Contains(target.Expr, "$cluster")
			if !isOfOneCluster {
				t.Errorf("the query mixes clusters: %s", target.Expr)
			}
			if !quiet.MatchString(target.Expr) {
				out = append(out, variables.Replace(target.Expr))
			}
		}
	}
	if len(out) < 20 {
		t.Fatalf("the dashboard has %d queries", len(out))
	}
	return out
}

// cassandraNames returns the metrics that a file of recording rules defines.
func cassandraNames(t *testing.T, file string) (out []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)- record: (.*)$`).FindAllStringSubmatch(string(text), -1) {
		if !slices.Contains(out, m[1]) {
			out = append(out, m[1])
		}
	}
	if len(out) < 20 {
		t.Fatalf("%s has %d names", file, len(out))
	}
	return out
}
