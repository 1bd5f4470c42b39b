package e2e

import (
	"encoding/json"
	"fmt"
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
	var targets []string
	for _, p := range l.nodes {
		targets = append(targets, fmt.Sprint(p.host, ":", metricsPort))
	}
	startPrometheus(t, l.clients.Start, 9090, "alerts.yml", targets...)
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

// quiet matches the dashboard's metrics that a healthy cluster without repairs does not export.
var quiet = regexp.MustCompile(`helenus_messages_timed_out_total|helenus_repair_time_left_seconds|helenus_slow_node`)

// TestDashboard scrapes one of two nodes with a real Prometheus and checks that every dashboard query, and every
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

// dashboardQueries returns the queries of docs/monitoring/grafana.json with their variables expanded.
func dashboardQueries(t *testing.T) (out []string) {
	t.Helper()
	text, err := os.ReadFile(monitoring + "grafana.json")
	if err != nil {
		t.Fatal(err)
	}

	var board struct {
		Panels []struct {
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}

	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			if !quiet.MatchString(target.Expr) {
				out = append(out, strings.NewReplacer("$instance", ".*", "$__rate_interval", "1m").Replace(target.Expr))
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
