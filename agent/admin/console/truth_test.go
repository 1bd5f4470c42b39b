package console

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// fakeCluster is a cluster that a test can change between two requests. Its members start out healthy, and have the
// host IDs one, two and three. The console runs on the first.
type fakeCluster struct {
	console *Console
	members []report.Member
	now     time.Time
	// overrides replace handlers of cluster(), by host ID. Those under "" apply to all members.
	overrides map[string]operation.Handlers
}

func newFakeCluster(t *testing.T) *fakeCluster {
	f := &fakeCluster{now: now, overrides: map[string]operation.Handlers{}}
	for i, id := range []string{"one", "two", "three"} {
		f.members = append(f.members, report.Member{Address: fmt.Sprint("10.0.0.", i+1), Port: 7000, HostID: id,
			Datacenter: "dc1", Rack: "r1", Liveness: report.Up, Movement: report.Normal})
	}
	f.set("", answers(operation.Movement, report.DataMovement{}), answers(operation.Jobs, report.Jobs{}),
		answers(operation.RepairStatus, report.RepairStatus{}), answers(operation.Doctor, report.Diagnosis{}),
		answers(operation.ListPendingHints, report.HintList{}),
		operation.Ring.By(func(context.Context, report.KeyspaceRequest) (report.Ring, error) {
			return report.Ring{Members: slices.Clone(f.members)}, nil
		}))

	f.console = newConsole(t, fakeMember{f, "one"})
	f.console.opt.Now = func() time.Time { return f.now }
	f.console.opt.Member = func(id string) (operation.Node, error) { return fakeMember{f, id}, nil }
	return f
}

func (f *fakeCluster) set(hostID string, handlers ...operation.Handler) {
	f.overrides[hostID] = append(handlers, f.overrides[hostID]...)
}

type fakeMember struct {
	cluster *fakeCluster
	hostID  string
}

func (m fakeMember) Do(ctx context.Context, spec *operation.Spec, request any) (any, error) {
	return slices.Concat(m.cluster.overrides[m.hostID], m.cluster.overrides[""], cluster()).Do(ctx, spec, request)
}

// get returns the HTML of a page, once the cached overview has expired.
func (f *fakeCluster) get(target string) string {
	f.now = f.now.Add(hotTTL)
	return get(serve(f.console), target).Body.String()
}

var tags = regexp.MustCompile(`<[^>]*>`)

// read returns the words of a page, separated by single spaces.
func (f *fakeCluster) read(target string) string {
	return strings.Join(strings.Fields(html.UnescapeString(tags.ReplaceAllString(f.get(target), " "))), " ")
}

// says checks that a page has the given texts in that order.
func says(t *testing.T, page string, texts ...string) {
	t.Helper()
	rest := page
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Errorf("%q is missing or out of order in\n%s", text, page)
			return
		}
	}
}

func omits(t *testing.T, page, text string) {
	t.Helper()
	if strings.Contains(page, text) {
		t.Errorf("%q must not be in\n%s", text, page)
	}
}

// steadyHistory returns a full history in which every series has one value.
func steadyHistory(step time.Duration, count int, value float32) report.History {
	of := func(v float32) []float32 { return slices.Repeat([]float32{v}, count) }
	seconds := int64(step.Seconds())
	return report.History{StepSeconds: seconds, Step: now.Unix() / seconds, Series: report.Series{
		Reads: of(value), Writes: of(value), Errors: of(0), ReplicaReads: of(value), ReplicaWrites: of(value),
		ReadP50: of(value), ReadP99: of(value), WriteP50: of(value), WriteP99: of(value),
		CPU: of(value / 100), ProcessCPU: of(value / 100), DiskUsed: of(value / 100), Memory: of(value),
	}}
}

// fullHistory has 50 in each step of the last 15 minutes, 20 in the last 12 hours and 10 in the last 90 days.
func fullHistory() operation.Handler {
	return operation.History.By(func(_ context.Context, q report.HistoryRequest) (report.History, error) {
		switch {
		case q.Trend:
			return steadyHistory(2*time.Hour, 1080, 10), nil
		case q.Long:
			return steadyHistory(2*time.Minute, 360, 20), nil
		}
		return steadyHistory(5*time.Second, 180, 50), nil
	})
}

func TestCurrentFiguresIgnoreTheSpan(t *testing.T) {
	f := newFakeCluster(t)
	f.set("", fullHistory())
	for _, span := range []string{"15m", "12h", "90d"} {
		says(t, f.read("/?span="+span), "150 reads 150 writes", "10.0.0.1 up", "50% 50%")
		says(t, f.read("/node?id=two&span="+span), "50 reads", "50% machine")
		says(t, f.read("/latency?span="+span), "50 µs 10.0.0.1", "Nodes last minute", "50 µs 50 µs")
		says(t, f.read("/table?name=shop.orders&span="+span), "150 reads")
	}
}

func TestLastMinuteCoversTheMinute(t *testing.T) {
	f := newFakeCluster(t)
	h := steadyHistory(5*time.Second, 180, 50)
	h.Series.WriteP99[180-13] = 900_000
	h.Series.WriteP99[180-12] = 330_000
	f.set("two", answers(operation.History, h))
	says(t, f.read("/latency"), "Nodes last minute", "10.0.0.2", "50 µs 330 ms")
}

func TestIdleStepHasNoLatency(t *testing.T) {
	f := newFakeCluster(t)
	h := steadyHistory(5*time.Second, 180, 50)
	h.Series.WriteP99[179] = 0
	f.set("", answers(operation.History, h))
	says(t, f.read("/"), "Write latency slowest node 50 µs p50 – p99")
	says(t, f.read("/latency"), "Write p99 by coordinator – 10.0.0.1")
}

func TestLatencyHeadline(t *testing.T) {
	peers := func(micros float32, timeouts int64) operation.Handler {
		return answers(operation.PeerLatencies, report.PeerLatencies{Peers: []report.PeerLatency{
			{HostID: "two", Responses: 9, NetworkMicros: micros, Timeouts: timeouts},
			{HostID: "three", Responses: 9, NetworkMicros: 1000},
		}})
	}

	f := newFakeCluster(t)
	f.set("one", peers(1000, 0))
	says(t, f.get("/latency"), `<h1 class="fine">`)
	f.set("one", peers(90_000, 0))
	says(t, f.get("/latency"), `<h1 class="warning">Some round trips`, "Round trips to 10.0.0.2 were")
	f.set("one", peers(1000, 123))
	says(t, f.get("/latency"), `<h1 class="warning">`, "Requests to 10.0.0.2 have timed out")
	f.members[2].Liveness = report.Down
	says(t, f.get("/latency"), `<h1 class="warning">1 of 3 nodes is down`)
}

func TestSlowNodePage(t *testing.T) {
	f := newFakeCluster(t)
	f.members[1].Slow = []report.Slowness{{Resource: report.SlowCPU, Evidence: "it waits"}}
	says(t, f.get("/node?id=two"), `<h1 class="warning">10.0.0.2 is up, but slow`, "The CPU of 10.0.0.2 is slow")
}

func TestPagesNameWhatTheyLack(t *testing.T) {
	f := newFakeCluster(t)
	left := report.Event{Time: now.Add(-time.Hour), Kind: report.TopologyEvent, Text: "10.0.0.9 left the cluster"}
	f.set("", fullHistory(), answers(operation.Events, report.Events{Events: []report.Event{left}}))
	omits(t, f.read("/"), "lack the history")
	omits(t, f.get("/"), `class="partial"`)
	for _, target := range []string{"/?span=12h", "/latency?span=90d", "/table?name=shop.orders&span=12h"} {
		says(t, f.get(target), "The charts lack the history of 10.0.0.9", `class="partial"`)
	}
	says(t, f.read("/events"), "lacks the events of 10.0.0.9")

	restarted := steadyHistory(5*time.Second, 180, 50)
	restarted.Series.Reads[100] = -1
	f.set("two", answers(operation.History, restarted))
	says(t, f.read("/"), "Shaded periods lack the data of 10.0.0.2.")

	f.members[2].Liveness = report.Down
	says(t, f.read("/hot"), "Sampled on 2 of 3 nodes", "10.0.0.3 was not sampled: it is down")
	says(t, f.read("/settings?node=three"), "10.0.0.1 10.0.0.2 10.0.0.3", "are unknown: it is down")

	f.set("", operation.Doctor.By(func(context.Context, report.Empty) (report.Diagnosis, error) {
		return report.Diagnosis{}, context.DeadlineExceeded
	}))
	says(t, f.read("/statements"), "The advice is unknown")
}

func TestLogNamesEachDeadNode(t *testing.T) {
	f := newFakeCluster(t)
	record := func(message string, fields ...report.LogField) report.LogRecord {
		return report.LogRecord{Time: now, Level: "WARN", Message: message, Fields: fields}
	}
	f.set("", answers(operation.Logs, report.Logs{}))
	f.set("one", answers(operation.Logs, report.Logs{Records: []report.LogRecord{
		record("node is down", report.LogField{Key: "address", Value: "10.0.0.2:7000"}),
		record("node is down", report.LogField{Key: "host_id", Value: "three"}),
		record("login failed", report.LogField{Key: "address", Value: "10.0.0.2:50001"}),
		record("login failed", report.LogField{Key: "address", Value: "10.0.0.2:50002"}),
	}}))

	page := f.read("/log")
	says(t, page, "node is down: 10.0.0.2 logged by 10.0.0.1")
	says(t, page, "node is down: 10.0.0.3 logged by 10.0.0.1")
	says(t, page, "login failed logged by 10.0.0.1 ; at least 2 times")
}

func TestFailingRequestsAreRemarked(t *testing.T) {
	f := newFakeCluster(t)
	h := steadyHistory(5*time.Second, 180, 50)
	h.Series.Errors[179] = 1
	f.set("", answers(operation.History, h))
	says(t, f.get("/"), `<h1 class="fine">`)

	h.Series.Errors[178] = 99
	says(t, f.get("/"), `<h1 class="warning">`, "1,500 client requests have failed in the last minute")
}

func TestFindingsFollowARecovery(t *testing.T) {
	f := newFakeCluster(t)
	f.members[2].Liveness = report.Down
	f.set("", answers(operation.Doctor,
		report.Diagnosis{Findings: []report.Finding{{Rule: "node-unavailable", Severity: report.Critical}}}))
	says(t, f.read("/"), "1 critical")

	f.members[2].Liveness = report.Up
	f.set("", answers(operation.Doctor, report.Diagnosis{}))
	says(t, f.get("/"), `<h1 class="fine">All 3 nodes are up`)
}

func TestNodeKeepsItsColor(t *testing.T) {
	f := newFakeCluster(t)
	f.set("three", answers(operation.History, steadyHistory(5*time.Second, 180, 9000)))
	check := func() {
		t.Helper()
		says(t, f.get("/"), `<i class="dot n2"></i><a href="/node?id=three">`, `"node n2 up" data-node="three"`)
		const legend = `<li class="own n2"><b>9.0 ms</b> 10.0.0.3`
		says(t, f.get("/latency"), legend, legend)
	}
	check()
	f.members = slices.Delete(f.members, 1, 2)
	check()
}

func TestNodesThatShareAnAddress(t *testing.T) {
	f := newFakeCluster(t)
	for i := range f.members {
		f.members[i].Address = "127.0.0.1"
		f.members[i].Port = 7000 + i
	}
	report.MarkSharedAddresses(f.members)
	for _, target := range []string{"/", "/latency", "/table?name=shop.orders", "/settings"} {
		says(t, f.read(target), "127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002", "reported by 127.0.0.1:7000")
	}
	says(t, f.read("/settings?node=127.0.0.1:7001"), "Settings on 127.0.0.1:7001")
	if tabs := strings.Count(f.get("/settings?node=two"), `aria-current="true"`); tabs != 1 {
		t.Errorf("%d tabs are highlighted", tabs)
	}
}

func TestSettingsThatDiffer(t *testing.T) {
	f := newFakeCluster(t)
	for id, values := range map[string][2]string{"one": {"5s", "1d"}, "two": {"7s", "24h"}, "three": {"5s", "1d"}} {
		f.set(id, answers(operation.Settings, report.Settings{Settings: []report.Setting{
			{Name: "listen_address", Value: id},
			{Name: "max_hint_window", Value: values[1]},
			{Name: "read_request_timeout", Value: values[0]},
		}}))
	}

	page := f.read("/settings?node=two")
	says(t, page, "Differences between nodes read_request_timeout 5s on 10.0.0.1, 10.0.0.3 7s on 10.0.0.2 Settings",
		"listen_address two max_hint_window 24h read_request_timeout 7s differs")
}

func TestTablesBySize(t *testing.T) {
	const mib = 1 << 20
	table := func(name string, live, index, garbage, snapshots int64) report.TableStats {
		return report.TableStats{Keyspace: "system_of_record", Table: name, SSTables: 1, LiveBytes: live * mib,
			IndexBytes: new(index * mib), ExclusiveSnapshotBytes: snapshots * mib, SnapshotBytes: 2 * snapshots * mib,
			Garbage: &report.Garbage{Bytes: new(garbage * mib), MeasuredAt: now.Add(-11 * time.Minute)}}
	}
	f := newFakeCluster(t)
	f.set("", answers(operation.DescribeCluster,
		report.Cluster{Keyspaces: []report.Keyspace{{Name: "shop"}, {Name: "system_of_record"}}}),
		answers(operation.TableStats, report.TableList{DroppedSnapshotBytes: 10 * mib, Tables: []report.TableStats{
			table("plain", 2, 0, 1, 0), table("truncated", 0, 0, 0, 7), table("users", 1, 3, 0, 0),
		}}))

	page := f.read("/tables")
	says(t, page, "User tables 18 MiB 3 MiB 21 MiB 39 MiB", "Dropped tables", "Total 18 MiB 3 MiB 51 MiB 69 MiB",
		"system_of_record", "truncated 0 bytes 0 bytes 21 MiB", "users 12 MiB", "plain 6 MiB 3 MiB", "shop")
	omits(t, page, "orders") // it was dropped, and only its history is left
	omits(t, page, "older release")
	says(t, f.read("/table?name=system_of_record.users"), "10.0.0.1 4 MiB 3 MiB 0 bytes measured 11 min ago")

	old := report.TableStats{Keyspace: "system_of_record", Table: "users", SSTables: 1}
	f.set("two", answers(operation.TableStats, report.TableList{Tables: []report.TableStats{old}}))
	says(t, f.read("/tables"), "The sizes lack the indexes on 10.0.0.2", "User tables 12 MiB – ")
}

func TestHotPartitionAdvice(t *testing.T) {
	f := newFakeCluster(t)
	writes := []report.Sampled{{Table: "shop.orders", Partition: "cold", Count: 2}}
	f.set("", answers(operation.ProfileLoad, report.Profile{Samplers: map[string][]report.Sampled{"writes": writes}}))
	omits(t, f.read("/hot"), "more nodes do not help")

	writes[0] = report.Sampled{Table: "shop.orders", Partition: "acme", Count: 50 * hotMillis / 1000}
	says(t, f.read("/hot"), "Most written", "acme shop.orders hot 50 ", "more nodes do not help")
	says(t, f.get("/hot"), `href="/table?name=shop.orders"`)
}

func TestStatementsSortByWhatTheyShow(t *testing.T) {
	f := newFakeCluster(t)
	f.set("", answers(operation.Statements, report.Statements{Statements: []report.Statement{
		{Text: "frequent", StatementCounts: report.StatementCounts{Calls: 1000, Rows: 1000}},
		{Text: "rare", StatementCounts: report.StatementCounts{Calls: 1, Rows: 410}},
	}}))
	says(t, f.read("/statements?sort=rows"), "rare", "frequent")
}

func TestOverviewSaysNothingTwice(t *testing.T) {
	f := newFakeCluster(t)
	const why = "repairs wait for a majority"
	f.set("", answers(operation.RepairStatus, report.RepairStatus{Summary: "none has run; " + why, Waits: why}),
		answers(operation.Movement, report.DataMovement{Phase: "copying", Waits: []string{"10.0.0.2"}}))
	f.set("two", answers(operation.Jobs, report.Jobs{Jobs: []report.Job{{Kind: "bootstrap", State: report.Running}}}))
	if page := f.get("/"); strings.Count(page, why) != 1 || strings.Count(page, "<progress") != 1 {
		t.Errorf("want one reason and one progress bar in\n%s", page)
	}
}

func TestNodeThatHasLeft(t *testing.T) {
	c := newConsole(t, operation.Handlers{})
	c.opt.HasLeft = func() bool { return true }
	w := get(serve(c), "/")
	if w.Code != http.StatusGone {
		t.Errorf("status %d, want %d", w.Code, http.StatusGone)
	}
	says(t, w.Body.String(), `data-every="0"`, "This node has left the cluster")
}
