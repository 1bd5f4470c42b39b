package httpapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// table has handlers that echo their requests, so that tests can check the decoding.
func table() operation.Handlers {
	return operation.Handlers{
		operation.Ready.By(func(context.Context, report.Empty) (report.Ready, error) {
			return report.Ready{}, report.Errorf(report.Conflict, "replaying the commit log")
		}),
		operation.Status.By(func(_ context.Context, r report.KeyspaceRequest) (report.Ring, error) {
			if r.Keyspace == "nope" {
				return report.Ring{}, report.Errorf(report.NotFound, "no keyspace %s", r.Keyspace)
			}
			return report.Ring{Keyspace: r.Keyspace}, nil
		}),
		operation.GetEndpoints.By(func(_ context.Context, r report.KeyRequest) (report.Endpoints, error) {
			return report.Endpoints{Addresses: []string{r.Keyspace, r.Table, r.Key}}, nil
		}),
		operation.Version.By(func(context.Context, report.Empty) (report.Version, error) {
			return report.Version{}, errors.New("commitlog: sync: input/output error")
		}),
		operation.Info.By(func(ctx context.Context, _ report.Empty) (report.Info, error) {
			<-ctx.Done()
			return report.Info{}, ctx.Err()
		}),
		operation.Flush.By(func(_ context.Context, r report.TablesRequest) (report.Empty, error) {
			return report.Empty{}, report.Errorf(report.Invalid, "%s %v", r.Keyspace, r.Tables)
		}),
		operation.Compact.By(func(_ context.Context, r report.CompactRequest) (report.Job, error) {
			return report.Job{ID: "j1", Target: r.Target(), State: report.Running}, nil
		}),
		operation.Job.By(func(_ context.Context, r report.JobRequest) (report.Job, error) {
			return report.Job{}, report.Errorf(report.NotFound, "no job %s", r.ID)
		}),
		operation.CancelJob.By(func(_ context.Context, r report.JobRequest) (report.Job, error) {
			return report.Job{}, report.Errorf(report.Conflict, "job %s is done", r.ID)
		}),
		operation.ChangeHints.By(func(_ context.Context, r report.HintChange) (report.HintSettings, error) {
			out := report.HintSettings{Enabled: r.Enabled == nil || *r.Enabled}
			if r.Datacenter != nil {
				out.DisabledDatacenters = []string{r.Datacenter.Name}
			}
			return out, nil
		}),
		operation.TruncateHints.By(func(_ context.Context, r report.HintsRequest) (report.Empty, error) {
			return report.Empty{}, report.Errorf(report.NotFound, "no node at %v", r.Addresses)
		}),
	}
}

// newServer makes a Server over a backend, with one counter and one histogram.
func newServer(t *testing.T) *Server {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	var writes metrics.Counter
	writes.Add(7)
	var latency, empty metrics.Histogram
	latency.Record(3)
	registry := metrics.New()
	err := registry.Register(metrics.CounterMetric("writes", "Writes.", metrics.None, &writes),
		metrics.HistogramMetric("latency", "Latency.", metrics.Microseconds, &latency),
		metrics.HistogramMetric("unused", "Nothing came.", metrics.Microseconds, &empty))
	if err != nil {
		t.Fatal(err)
	}
	pages := map[string]http.Handler{"/{$}": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "the console")
	})}
	targets := func(onMetricsPort bool) ([]report.ScrapeTarget, error) {
		return []report.ScrapeTarget{{Addresses: []string{fmt.Sprint("on metrics port: ", onMetricsPort)}}}, nil
	}
	s, err := New(Options{Registry: registry, Metrics: true, ScrapeTargets: targets, Log: quiet, Release: "5.0.9",
		Pages: pages}, table())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// ask sends one request; body "" is none, header lines are "Name: value".
func ask(s *Server, method, target, body string, headers ...string) (int, string) {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host = "127.0.0.1:7199"
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if name == "Host" {
			r.Host = value
		} else {
			r.Header.Set(name, value)
		}
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func TestRequests(t *testing.T) {
	s := newServer(t)
	big := `{"keyspace": "` + strings.Repeat("x", bodyBytesMax) + `"}`
	tests := []struct {
		name, method, target, body string
		headers                    []string
		code                       int
		want                       string
	}{
		{"query", "GET", "/v1/status?keyspace=ks", "", nil, 200, `"keyspace":"ks"`},
		{"query with more fields", "GET", "/v1/endpoints?keyspace=ks&table=t&key=a%3Ab", "", nil, 200,
			`["ks","t","a:b"]`},
		{"not on this node", "GET", "/v1/metadata", "", nil, 404, "no operation GET /v1/metadata"},
		{"change of one thing", "POST", "/v1/hints/settings", `{"enabled": false}`, nil, 200, `"enabled":false`},
		{"change of another", "POST", "/v1/hints/settings", `{"datacenter": {"name": "dc1", "enabled": false}}`, nil,
			200, `"enabled":true,"paused":false,"disabled_datacenters":["dc1"]`},
		{"change of the unknown", "POST", "/v1/hints/settings", `{"enabld": false}`, nil, 400, "unknown field"},
		{"list in a body", "POST", "/v1/hints/truncate", `{"addresses": ["a", "b"]}`, nil, 404, "no node at [a b]"},
		{"unknown parameter", "GET", "/v1/status?keyspac=ks", "", nil, 400, `unknown parameter \"keyspac\"`},
		{"parameter twice", "GET", "/v1/status?keyspace=a&keyspace=b", "", nil, 400, "2 times"},
		{"not found", "GET", "/v1/status?keyspace=nope", "", nil, 404,
			`{"error":{"kind":"not_found","message":"no keyspace nope"}}`},
		{"not ready", "GET", "/v1/ready", "", nil, 409, "replaying"},
		{"failure", "GET", "/v1/version", "", nil, 500,
			`{"error":{"kind":"internal","message":"commitlog: sync: input/output error"}}`},
		{"body", "POST", "/v1/flush", `{"keyspace": "ks", "tables": ["a", "b"]}`, nil, 400, "ks [a b]"},
		{"no body", "POST", "/v1/flush", "", nil, 400, `"kind":"invalid"`},
		{"unknown field", "POST", "/v1/flush", `{"keyspce": "ks"}`, nil, 400, "unknown field"},
		{"two bodies", "POST", "/v1/flush", `{} {}`, nil, 400, "more than one value"},
		{"not JSON", "POST", "/v1/flush", `x`, nil, 400, "body: "},
		{"a form", "POST", "/v1/flush", `x=1`, []string{"Content-Type: application/x-www-form-urlencoded"}, 400,
			"want Content-Type"},
		{"too large", "POST", "/v1/flush", big, nil, 400, "too large"},
		{"wrong method", "GET", "/v1/flush", "", nil, 404, "no operation GET /v1/flush"},
		{"unknown path", "GET", "/v1/x", "", nil, 404, "no operation"},
		{"no such job", "GET", "/v1/jobs/x", "", nil, 404, "no job x"},
		{"change of what the path names", "POST", "/v1/jobs/x/cancel", "", nil, 409, "job x is done"},
		{"a job begins", "POST", "/v1/compact", `{"keyspace": "ks", "tables": ["a", "b"]}`, nil, 202,
			`"target":"ks.a,ks.b"`},
		{"metrics", "GET", "/metrics", "", nil, 200, "helenus_writes_total 7"},
		{"rebound name", "GET", "/v1/status", "", []string{"Host: evil.example:7199"}, 403, "not a loopback name"},
		{"discovery", "GET", "/discovery", "", nil, 200, `[{"targets":["on metrics port: false"]`},
		{"rebound name of discovery", "GET", "/discovery", "", []string{"Host: evil.example"}, 403, "not a loopback"},
		{"rebound name of metrics", "GET", "/metrics", "", []string{"Host: evil.example"}, 403, "not a loopback name"},
		{"address of a network", "GET", "/v1/status", "", []string{"Host: 10.0.0.1:7199"}, 403, "not a loopback name"},
		{"localhost", "GET", "/v1/status", "", []string{"Host: localhost:7199"}, 200, ""},
		{"IPv6", "GET", "/v1/status", "", []string{"Host: [::1]:7199"}, 200, ""},
		{"another loopback address", "GET", "/v1/status", "", []string{"Host: 127.0.8.1"}, 200, ""},
		{"other origin", "POST", "/v1/flush", "{}", []string{"Origin: http://evil.example"}, 403, "cross-origin"},
		{"other port's origin", "POST", "/v1/flush", "{}", []string{"Origin: http://127.0.0.1:8080"}, 403,
			"cross-origin"},
		{"opaque origin", "POST", "/v1/flush", "{}", []string{"Origin: null"}, 403, "cross-origin"},
		{"own origin", "POST", "/v1/flush", "{}", []string{"Origin: http://127.0.0.1:7199"}, 400, `"kind":"invalid"`},
		{"cross-site", "GET", "/v1/status", "", []string{"Sec-Fetch-Site: cross-site"}, 403, "cross-origin"},
		{"a link on another site", "GET", "/", "",
			[]string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document"}, 200,
			"the console"},
		{"a frame of another site", "GET", "/", "",
			[]string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: iframe"}, 403,
			"cross-origin"},
		{"a link to an operation", "GET", "/v1/status", "",
			[]string{"Sec-Fetch-Site: cross-site", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Dest: document"}, 403,
			"cross-origin"},
		{"the console by a rebound name", "GET", "/", "", []string{"Host: evil.example:7199"}, 403,
			"not a loopback name"},
		{"health", "GET", "/healthz", "", nil, 200, "ok"},
		{"readiness", "GET", "/readyz", "", nil, 503, "replaying the commit log"},
		{"typed into the browser", "GET", "/v1/status", "", []string{"Sec-Fetch-Site: none"}, 200, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			code, body := ask(s, tt.method, tt.target, tt.body, tt.headers...)
			if code != tt.code || !strings.Contains(body, tt.want) {
				t.Errorf("%d %.300s\nwant %d with %s", code, body, tt.code, tt.want)
			}
		})
	}
}

func TestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t)
		began := time.Now()
		code, body := ask(s, "GET", "/v1/info", "")
		if took := time.Since(began); code != 504 || !strings.Contains(body, "timeout") ||
			took != operation.Info.Spec.Deadline {
			t.Errorf("%d %s after %s", code, body, took)
		}
	})
}

func TestMetricsOperation(t *testing.T) {
	_, body := ask(newServer(t), "GET", "/v1/metrics", "")
	want := `{"metrics":[` +
		`{"name":"latency","help":"Latency.","unit":"microseconds","kind":"histogram","values":[{"number":3,"count":1,` +
		`"percentiles":{"50":3,"75":3,"95":3,"98":3,"99":3,"max":3}}]},` +
		`{"name":"unused","help":"Nothing came.","unit":"microseconds","kind":"histogram","values":[{"number":0}]},` +
		`{"name":"writes","help":"Writes.","kind":"counter","values":[{"number":7}]}]}` + "\n"
	if body != want {
		t.Errorf("got  %s\nwant %s", body, want)
	}
}

func TestDuplicateOperationIsRejected(t *testing.T) {
	if _, err := New(newServer(t).opt, append(table(), table()[0])); err == nil {
		t.Error("an operation may be there twice")
	}
}

// The monitoring port serves metrics and health checks for any Host header, and nothing else.
func TestMonitoringPort(t *testing.T) {
	s := newServer(t)
	for target, want := range map[string]int{"/metrics": 200, "/discovery": 200, "/healthz": 200, "/readyz": 503, "/": 404,
		"/v1/status": 404, "/openapi.json": 404} {
		r := httptest.NewRequest("GET", target, nil)
		r.Host = "node7.example:9180"
		w := httptest.NewRecorder()
		s.monitoring.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("%s: %d, want %d", target, w.Code, want)
		}
	}
}

// TestRun serves on a real socket and shuts down during a request.
func TestRun(t *testing.T) {
	s := newServer(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, ln) }()
	resp, err := http.Get("http://" + ln.Addr().String() + "/v1/status")
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 200 {
		t.Errorf("GET /v1/status returned %d %s, %v, want 200", resp.StatusCode, text, err)
	}
	resp.Body.Close()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestHostMetrics(t *testing.T) {
	seen := map[string]float64{}
	for _, f := range HostMetrics([]string{t.TempDir(), "/does/not/exist"}) {
		f.Read(func(v metrics.Value) { seen[f.Name] += v.Number })
	}
	if seen["host_memory_total"] < seen["host_memory_available"] || seen["host_disk_free"] <= 0 ||
		seen["host_disk_total"] < seen["host_disk_free"] {
		t.Errorf("host metrics = %v, want total memory >= available, and total disk >= free > 0", seen)
	}
}

func TestOperationWithoutLevelIsRejected(t *testing.T) {
	for _, level := range []operation.Level{0, operation.View} {
		spec := *operation.Drain.Spec
		spec.Level = level
		if _, err := New(newServer(t).opt, operation.Handlers{{Spec: &spec}}); err == nil {
			t.Errorf("a change with the level %q is served", level)
		}
	}
}

// ctl sends a request for one of the machine's addresses to the loopback port, and the node checks that it was meant.
func TestOwnAddress(t *testing.T) {
	s := newServer(t)
	s.opt.Addresses = []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	for host, want := range map[string]int{"10.0.0.1:7199": 200, "10.0.0.2:7199": 403} {
		if code, body := ask(s, "GET", "/v1/status", "", "Host: "+host); code != want {
			t.Errorf("%s: %d %s", host, code, body)
		}
	}
}
