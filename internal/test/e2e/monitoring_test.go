package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testlog"
)

const monitoring = "../../../docs/monitoring/"

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("needs %s (Debian's package prometheus)", name)
	}
	return path
}

// TestAlerts checks the files in docs/monitoring with promtool. No alert may fire on a healthy cluster, and each must
// fire on its condition.
func TestAlerts(t *testing.T) {
	promtool := program(t, "promtool")
	for _, args := range [][]string{{"check", "config", monitoring + "prometheus.yml"},
		{"test", "rules", "testdata/alerts.yml", "testdata/clusters.yml", "testdata/cassandra-names.yml",
			"testdata/requests.yml"}} {
		if out, err := exec.Command(promtool, args...).CombinedOutput(); err != nil {
			t.Errorf("%v: %v\n%s", args, err, out)
		}
	}
}

// startPrometheus runs a real Prometheus on a port of 127.0.0.1 until the test ends, and returns its output. It calls
// start to start the process, which lets the caller choose the network namespace. rules names a shipped rule file.
// Prometheus discovers the members through the given targets.
func startPrometheus(t *testing.T, start func(*exec.Cmd) error, port int, rules string,
	targets ...string) *testlog.Buffer {
	t.Helper()
	dir, log := t.TempDir(), new(testlog.Buffer)
	cmd := exec.Command(program(t, "prometheus"),
		"--config.file="+writePrometheusConfig(t, dir, rules, targets...),
		"--storage.tsdb.path="+filepath.Join(dir, "data"),
		fmt.Sprintf("--web.listen-address=127.0.0.1:%d", port))
	cmd.Stdout, cmd.Stderr = log, log
	if err := start(cmd); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // always an error after Kill
	})
	return log
}

// writePrometheusConfig writes the shipped configuration into dir, with other targets, one of the shipped rule files and
// short intervals. It returns the file's path.
func writePrometheusConfig(t *testing.T, dir, rules string, targets ...string) string {
	t.Helper()
	rules, err := filepath.Abs(monitoring + rules)
	if err != nil {
		t.Fatal(err)
	}
	config, err := os.ReadFile(monitoring + "prometheus.yml")
	if err != nil {
		t.Fatal(err)
	}
	head, _, _ := strings.Cut(string(config), "      - url: ")
	text := strings.NewReplacer(
		"scrape_interval: 15s", "scrape_interval: 1s\n  evaluation_interval: 1s",
		"[alerts.yml]", "["+rules+"]").Replace(head)
	for _, target := range targets {
		text += fmt.Sprintf("      - {url: 'http://%s/discovery', refresh_interval: 1s}\n", target)
	}

	file := filepath.Join(dir, "prometheus.yml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// sample is one series of the result of a query.
type sample struct {
	Metric map[string]string
	Value  [2]any // the time and the number as text
}

// samples returns the result of a query. It is empty while Prometheus is starting.
func samples(c *http.Client, port int, query string) []sample {
	resp, err := c.Get(fmt.Sprintf("http://127.0.0.1:%d/api/v1/query?query=%s", port, url.QueryEscape(query)))
	if err != nil {
		return nil
	}
	defer resp.Body.Close()

	var response struct{ Data struct{ Result []sample } }
	if json.NewDecoder(resp.Body).Decode(&response) != nil {
		return nil
	}
	return response.Data.Result
}

// hasValue reports whether a query returns a number.
func hasValue(c *http.Client, port int, query string) bool {
	return slices.ContainsFunc(samples(c, port, query), func(s sample) bool { return s.Value[1] != "NaN" })
}
