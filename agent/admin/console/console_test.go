package console

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// nasty is a name that would inject a script if it were not escaped.
const nasty = `<script>alert("1")</script>`

// now is the fixed time of all tests, so cached overviews never expire.
var now = time.Date(2026, 12, 21, 7, 0, 0, 0, time.UTC)

// cluster returns a fake cluster with one node up, one joining and one down.
func cluster() operation.Handlers {
	load := int64(5 << 20)
	owns := 0.5
	left := int64(90)
	soon := int64(40)
	tokens := []string{"-9000000000000000000", "0", "4000000000000000000"}
	ring := report.Ring{Effective: true, Members: []report.Member{
		{Address: "10.0.0.1", HostID: "one", Datacenter: "dc1", Rack: nasty, Liveness: report.Up,
			Movement: report.Normal, LoadBytes: &load, Owns: &owns, TokenCount: 3, Tokens: tokens},
		{Address: "10.0.0.2", HostID: "two", Datacenter: "dc1", Rack: "r2", Liveness: report.Up,
			Movement: report.Joining},
		{Address: "10.0.0.3", HostID: "three", Datacenter: "dc1", Rack: "r3", Liveness: report.Down,
			Movement: report.Normal, Owns: &owns, TokenCount: 1, Tokens: []string{"77"}},
	}}
	ring.Backup = &report.BackupHealth{Checked: now, Restorable: new(time.Unix(1e9, 0)), Problem: "the bucket is full",
		Drill: &report.Restore{State: report.Done, Ended: &now}}
	table := report.TableStats{Keyspace: "shop", Table: "orders", LiveBytes: 3 << 20, SSTables: 4}
	table.HasLargePartitions, table.PartitionBytes.Max = true, 7<<30
	table.Garbage = &report.Garbage{Bytes: new(int64(777 << 10)), TombstoneBytes: new(int64(555 << 10))}
	table.Retention = report.Retention{Retained: 9,
		Holds: []report.Hold{{What: "about 9 tombstones", Why: nasty, Release: "ctl repair --all shop orders"}}}
	return operation.Handlers{
		answers(operation.Ring, ring), answers(operation.Status, ring),
		answers(operation.DescribeCluster,
			report.Cluster{Name: nasty,
				Keyspaces: []report.Keyspace{{Name: "shop", Class: "SimpleStrategy"},
					{Name: "system", Class: "LocalStrategy"}}}),
		answers(operation.Movement,
			report.DataMovement{Phase: "copying", Joining: []string{"10.0.0.2"}, Waits: []string{"10.0.0.2"},
				DoneBytes: 1 << 20, TotalBytes: 4 << 20, ExpectedBytes: 10 << 20, ETASeconds: &soon}),
		answers(operation.RepairStatus,
			report.RepairStatus{Summary: "all repaired",
				Tables: []report.RepairTable{{Keyspace: "shop", Table: "orders", Ranges: 9, Late: 2, Since: &now,
					Deadline: &now}}}),
		answers(operation.History,
			report.History{StepSeconds: 5, Step: now.Unix() / 5,
				Series: report.Series{Reads: []float32{1, -1, 1200}, Writes: []float32{0, -1, 7},
					Errors:  []float32{0, -1, 0},
					ReadP50: []float32{1, -1, 2}, ReadP99: []float32{900, -1, 1500}, WriteP50: []float32{0, -1, 1},
					WriteP99: []float32{0, -1, 300}, ReplicaReads: []float32{1, -1, 1700},
					ReplicaWrites: []float32{0, -1, 21},
					CPU:           []float32{0.1, -1, 0.37}, ProcessCPU: []float32{0.1, -1, 0.22},
					Memory:   []float32{1, -1, 3 << 30},
					DiskUsed: []float32{0.9, -1, 0.91}, DiskBusy: []float32{-1, -1, -1},
					Received: []float32{0, -1, 7 << 20}, Sent: []float32{0, -1, 9 << 20}},
				MemoryBytes: 16 << 30,
				Tables:      []report.TableActivity{{Keyspace: "shop", Table: "orders", Reads: 1200, Writes: 7}}}),
		answers(operation.Jobs,
			report.Jobs{Jobs: []report.Job{{Kind: "compact", Target: nasty, State: report.Running, Done: 1, Total: 4,
				ETASeconds: &left}, {Kind: "verify", State: report.Done}}}),
		answers(operation.ListPendingHints,
			report.HintList{Hints: []report.PendingHints{{Address: "10.0.0.3", SizeBytes: 2048,
				Liveness: report.Down}}}),
		answers(operation.Statements, report.Statements{
			Statements: []report.Statement{
				{Text: "SELECT a FROM t WHERE b = ? " + nasty, Role: nasty, Keyspace: "shop", Table: "orders",
					StatementCounts: report.StatementCounts{Calls: 8, Slow: 6, Nanos: 6e9, Tombstones: 80},
					P99Micros:       2_000_000, MaxMicros: 2_500_000, LastSlow: now, SlowClient: "10.9.9.9:4444"},
				{Text: "DELETE FROM t WHERE b = ?", Keyspace: "shop", Table: "orders",
					StatementCounts: report.StatementCounts{Calls: 4000, Nanos: 1e9}}},
			Others: report.StatementCounts{Calls: 9, Nanos: 1e9}}),
		answers(operation.Events, report.Events{Events: []report.Event{
			{Time: now.Add(-48 * time.Hour), Kind: report.SchemaEvent, ID: "epoch 9.1",
				Text: "Table shop.orders was created"},
			{Time: now.Add(-time.Hour), Kind: report.OperatorEvent, Text: "Operation flush was run", User: "alice",
				Detail: nasty},
			{Time: now.Add(-time.Minute), Kind: report.NodeEvent, Text: "10.0.0.3 was marked down", Warning: true}}}),
		answers(operation.Logs, report.Logs{Records: []report.LogRecord{
			{Time: now.Add(-24 * time.Hour), Level: "WARN", Message: "accept failed"},
			{Time: now, Level: "ERROR", Message: "compaction failed",
				Fields: []report.LogField{{Key: "error", Value: nasty}}}}}),
		answers(operation.Doctor, report.Diagnosis{Nodes: 2, Findings: []report.Finding{{Rule: "disk-space",
			Severity: report.Critical, Nodes: []string{"10.0.0.1"}, Problem: nasty, Why: "Writes will fail.",
			Fix: "ctl clearsnapshot --all"}}}),
		answers(operation.Host, report.Host{
			Volumes: []report.Volume{{Directory: "/data", TotalBytes: 100 << 30, FreeBytes: 9 << 30,
				NeededBytes: 70 << 30, GarbageBytes: 21 << 30}},
			Certificates: []report.HostCertificate{{Use: "client", Expires: now.Add(-3 * time.Hour)},
				{Use: "internode", Managed: true, Expires: now.Add(20 * 24 * time.Hour)}}}),
		answers(operation.CompactionStats, report.CompactionStats{}),
		answers(operation.LargePartitions,
			report.LargePartitions{Partitions: []report.LargePartition{{Key: "acme" + nasty, Bytes: 7 << 30}}}),
		answers(operation.TableStats, report.TableList{Tables: []report.TableStats{table}}),
		answers(operation.Info, report.Info{HostID: "one", UptimeSeconds: 7200}),
		answers(operation.Settings,
			report.Settings{Settings: []report.Setting{{Name: "cluster_name", Value: nasty, From: "helenus.yaml:1"},
				{Name: "num_tokens", Value: "16", From: "default"}}}),
		answers(operation.ProfileLoad,
			report.Profile{Samplers: map[string][]report.Sampled{"reads": {{Table: "shop.orders", Partition: nasty,
				Count: 4000}}}}),
	}
}

func answers[Request, Answer any](o operation.Operation[Request, Answer], a Answer) operation.Handler {
	return o.By(func(context.Context, Request) (Answer, error) { return a, nil })
}

func newConsole(t *testing.T, node operation.Node) *Console {
	t.Helper()
	c, err := New(Options{Node: node, HostID: "one", Address: "10.0.0.1", Release: "1.2.3",
		HasLeft: func() bool { return false },
		Now:     func() time.Time { return now }, Log: slog.New(slog.DiscardHandler),
		Member: func(string) (operation.Node, error) { return node, nil }})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// mux serves the pages as agent/admin/httpapi does, but without a login.
func mux(t *testing.T, node operation.Node) http.Handler {
	t.Helper()
	return serve(newConsole(t, node))
}

func serve(c *Console) http.Handler {
	m := http.NewServeMux()
	for path, page := range c.Pages() {
		m.Handle("GET "+path, page)
	}
	for path, asset := range c.Assets() {
		m.Handle("GET "+path, asset)
	}
	return m
}

func get(h http.Handler, target string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", target, nil))
	return w
}

var (
	svgs      = regexp.MustCompile(`(?s)<svg.*?</svg>`)
	elsewhere = regexp.MustCompile(`(?:src|href|url)\s*[=(]\s*["']?(?:[a-z]+:)?//`)
)

func TestPages(t *testing.T) {
	h := mux(t, cluster())
	tests := []struct {
		target string
		code   int
		want   []string
	}{
		{"/", 200, []string{"1 of 3 nodes is down", "10.0.0.3: The node is down.",
			"10.0.0.2 is joining",
			"Repair is overdue for shop.orders (2 of 9 ranges)", "4 KiB", "streaming data from other nodes", "10%",
			"about 40 s left",
			"25%", "90 s left", "shop.orders", "2,400"}},
		{"/", 200, []string{"3,400</b> reads", "<td>91%", "<td>37%", "3 GiB", "7 MiB/s", ">1,700<", "compaction failed",
			"10.0.0.3 was marked down", "1 finding</a>, 1 critical", "has no data from 10.0.0.3, not",
			`class="partial"`, ">06:59:55</text>"}},
		{"/", 200, []string{"Restorable to 2001-09-09 01:46:40 UTC", "the bucket is full", "The last drill passed"}},
		{"/node?id=one", 200, []string{"22%</b> this node", "–</b> busy", "of 16 GiB", "91% of 100 GiB used",
			`high="90" optimum="0" value="91"`, `Garbage</td><td class="n">21 GiB</td><td class="n soft">21%`,
			"expired 3 h ago", "in 20 days", `href="/log?node=one"`}},
		{"/events", 200, []string{"Dec 19 07:00", "06:00:00", "by alice", "seen by 10.0.0.1 and 10.0.0.2"}},
		{"/log", 200, []string{"accept failed", "at least 2 times on 2 nodes", "error="}},
		{"/log?node=two", 200, []string{"Errors and warnings on 10.0.0.2", "compaction failed"}},
		{"/log?node=three", 200, []string{"Unknown."}},
		{"/log?node=nobody", 404, nil},
		{"/doctor", 200, []string{"1 finding", "Writes will fail.", "ctl clearsnapshot --all", "expired 3 h ago"}},
		{"/?span=90d", 200, []string{`span=90d" aria-current="true"`}},
		{"/?span=12h", 200, []string{`span=12h" aria-current="true"`}},
		{"/node?id=one", 200, []string{"10.0.0.1 is up", "2 h"}},
		{"/node?id=three", 200, []string{"10.0.0.3 is down"}},
		{"/node?id=nobody", 404, []string{"No node has the address or host ID nobody."}},
		{"/tables", 200, []string{"orders", "6 MiB"}},
		{"/tables?system=1", 200, []string{"LocalStrategy"}},
		{"/table?name=shop.orders", 200, []string{"shop.orders", "3 MiB", "10.0.0.1 keeps about 9 tombstones",
			"ctl repair --all shop orders", "Largest partitions", "777 KiB", "555 KiB"}},
		{"/table?name=x.y", 404, []string{"Table x.y does not exist."}},
		{"/hot", 200, []string{"Most read", "4,000", "alert(&#34;1&#34;)"}},
		// Two nodes have coordinated it three times each.
		{"/statements", 200, []string{"SELECT a FROM t WHERE b = ?", "75%", "6 slow, up to 2.5 s", "10.9.9.9:4444"}},
		{"/statements?sort=nonsense&span=total", 200, []string{"4,000", "9 calls"}},
		{"/settings", 200, []string{"helenus.yaml:1", "num_tokens"}},
		{"/settings?node=10.0.0.9", 404, []string{"10.0.0.9"}},
	}
	for _, tt := range tests {
		t.Run(tt.target, func(t *testing.T) {
			w := get(h, tt.target)
			page := w.Body.String()
			if w.Code != tt.code {
				t.Errorf("code %d", w.Code)
			}
			for _, want := range tt.want {
				if !strings.Contains(page, want) {
					t.Errorf("no %q in\n%s", want, page)
				}
			}
			if strings.Contains(page, "<script>") || strings.Contains(page, "%!") {
				t.Errorf("a name became part of the page, or a value was written wrongly\n%s", page)
			}
			if found := elsewhere.FindString(page); found != "" {
				t.Errorf("the page fetches from elsewhere: %s", found)
			}
			if policy := w.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") {
				t.Errorf("policy %q", policy)
			}
			for _, picture := range svgs.FindAllString(page, -1) {
				if err := wellFormed(picture); err != nil {
					t.Errorf("%v in %s", err, picture)
				}
			}
		})
	}
}

func wellFormed(text string) error {
	d := xml.NewDecoder(strings.NewReader(text))
	for {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// TestStaticFiles checks that assets are served and templates are not.
func TestStaticFiles(t *testing.T) {
	h := mux(t, cluster())
	for target, kind := range map[string]string{"/console.css": "text/css", "/console.js": "text/javascript",
		"/console.svg": "image/svg+xml"} {
		if w := get(h, target); w.Code != 200 || !strings.HasPrefix(w.Header().Get("Content-Type"), kind) ||
			elsewhere.MatchString(w.Body.String()) {
			t.Errorf("%s: %d %s", target, w.Code, w.Header().Get("Content-Type"))
		}
	}
	if w := get(h, "/overview.html"); w.Code != 404 {
		t.Errorf("a template is given out: %d", w.Code)
	}
}

// TestUnavailableWhileStarting checks the error page of a node that handles no operations yet.
func TestUnavailableWhileStarting(t *testing.T) {
	w := get(mux(t, operation.Handlers{}), "/")
	if w.Code != 503 || !strings.Contains(w.Body.String(), "Temporarily unavailable") {
		t.Errorf(`GET / while starting returned %d %s, want 503 "Temporarily unavailable"`, w.Code, w.Body)
	}
}

// TestOverviewIsCached checks that many viewers put no more load on the nodes than one.
func TestOverviewIsCached(t *testing.T) {
	asked := 0
	node := cluster()
	for i := range node {
		if node[i].Name == operation.Ring.Spec.Name || node[i].Name == operation.Doctor.Spec.Name {
			run := node[i].Run
			node[i].Run = func(ctx context.Context, q any) (any, error) { asked++; return run(ctx, q) }
		}
	}
	h := mux(t, node)
	for range 5 {
		get(h, "/")
	}
	if asked != 2 {
		t.Errorf("%d requests, want one for the ring and one for the doctor", asked)
	}
}

// TestUnknownIsNotZero checks the overview of a cluster whose nodes are up but do not respond.
func TestUnknownIsNotZero(t *testing.T) {
	node := slices.DeleteFunc(cluster(), func(h operation.Handler) bool {
		return h.Name == operation.History.Spec.Name || h.Name == operation.Doctor.Spec.Name ||
			h.Name == operation.Statements.Spec.Name
	})
	node = append(node, operation.History.By(func(context.Context, report.HistoryRequest) (report.History, error) {
		return report.History{}, report.Errorf(report.Timeout, "too late")
	}))
	page := get(mux(t, node), "/").Body.String()
	if zero := regexp.MustCompile(`>0(%| bytes| bytes/s| µs)?<|None\.|No tables yet`).FindString(page); zero != "" {
		t.Errorf("%q in\n%s", zero, page)
	}
	if !strings.Contains(page, "no data") || !strings.Contains(page, "are unknown") {
		t.Errorf("the page does not say what is unknown\n%s", page)
	}
}

func TestFilters(t *testing.T) {
	h := mux(t, cluster())
	for target, hidden := range map[string]string{"/events?kind=schema": "alice", "/": "accept failed"} {
		if page := get(h, target).Body.String(); strings.Contains(page, hidden) ||
			!strings.Contains(page, "shop.orders was created") {
			t.Errorf("%s shows %q, or lacks the schema change\n%s", target, hidden, page)
		}
	}
}

func TestTimeTicks(t *testing.T) {
	end := now.Add(50 * time.Second)
	for want, ticks := range map[string][]tick{
		"06:48 06:51 06:54 06:57 07:00":       timeTicks(end, 5*time.Second, 180),
		"20:00 22:00 00:00 02:00 04:00 06:00": timeTicks(now, 2*time.Minute, 360),
		"":                                    timeTicks(end, 5*time.Second, 1),
	} {
		var got []string
		for _, one := range ticks {
			got = append(got, one.label)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	if ticks := timeTicks(now.Add(time.Minute), time.Minute, 5); ticks[2] != (tick{0.75, "07:00"}) {
		t.Errorf("misplaced: %v", ticks)
	}
}

// TestRingOfManyTokens checks that a vnode ring has one arc per node and stays small.
func TestRingOfManyTokens(t *testing.T) {
	ring := report.Ring{}
	for i := range 60 {
		m := report.Member{Address: fmt.Sprintf("10.0.0.%d", i), HostID: fmt.Sprint(i),
			Datacenter: fmt.Sprint("dc", i/30), Liveness: report.Up, Movement: report.Normal, TokenCount: 64}
		for j := range 64 {
			m.Tokens = append(m.Tokens, fmt.Sprint(int64(i*64+j)<<50))
		}
		ring.Members = append(ring.Members, m)
	}
	node := cluster()
	for i := range node {
		if node[i].Name == operation.Ring.Spec.Name {
			node[i] = answers(operation.Ring, ring)
		}
	}
	page := get(mux(t, node), "/").Body.String()
	if pieces, pictures := strings.Count(page, `class="piece"`), strings.Count(page, `class="ring"`); pieces != 60 ||
		pictures != 2 {
		t.Errorf("%d pieces in %d rings", pieces, pictures)
	}
	if len(page) > 1<<20 {
		t.Errorf("the page has %d bytes", len(page))
	}
}
