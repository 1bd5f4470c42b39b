package console

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	status = "document.getElementById('live')?.textContent"
	isLive = status + " === 'live' && !document.body.classList.contains('stale')"
	// noticeIsInView checks that the reason for a stale page can be seen from the page's middle.
	noticeIsInView = "(scrollTo(0, 600), document.elementFromPoint(innerWidth / 2, innerHeight - 5).id === 'live')"
)

// open loads a URL, and waits until its script runs.
func (p *page) open(url string) {
	p.t.Helper()
	p.value("window.isOld = true")
	p.must("Page.navigate", map[string]any{"url": url}, new(any))
	p.wait("!window.isOld && document.readyState === 'complete' && " + isLive)
}

func TestStalePageSaysSo(t *testing.T) {
	browser := needBrowser(t)
	pages := mux(t, cluster())
	var hangs atomic.Bool
	resumed := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hangs.Load() {
			select {
			case <-resumed:
			case <-r.Context().Done():
			}
		}
		pages.ServeHTTP(w, r)
	}))
	defer s.Close()
	p := openPage(t, browser, "about:blank")
	p.open(s.URL)

	p.value("getSelection().selectAllChildren(document.querySelector('h1'))")
	p.wait(status + " === 'Paused while text is selected. This page is from 07:00:00 UTC.' && " + noticeIsInView)
	p.value("getSelection().removeAllRanges()")
	p.wait(isLive)

	hangs.Store(true)
	p.wait(status + ".startsWith('The node is not responding') && " + noticeIsInView)
	close(resumed)
	p.wait(isLive)

	s.Close()
	p.wait(status + ".startsWith('The node is not responding')")
}

func TestRefreshKeepsFocus(t *testing.T) {
	browser := needBrowser(t)
	s := httptest.NewServer(mux(t, cluster()))
	defer s.Close()
	p := openPage(t, browser, "about:blank")
	p.open(s.URL + "/tables")

	p.value("window.focused = " + link("orders") + "; focused.focus()")
	p.wait("!focused.isConnected && document.activeElement === " + link("orders"))
}

func TestLongCharts(t *testing.T) {
	browser := needBrowser(t)
	f := newFakeCluster(t)
	f.set("", fullHistory())
	s := httptest.NewServer(serve(f.console))
	defer s.Close()
	p := openPage(t, browser, "about:blank")

	for span, want := range map[string]struct {
		steps  int
		middle string
	}{
		"12h": {360, `^0[01]:\d\d:00 UTC: 60 reads, 60 writes$`},
		"90d": {1080, `^2026-11-0\d \d\d:00:00 UTC: 30 reads, 30 writes$`},
	} {
		p.open(s.URL + "/?span=" + span)
		p.wait(fmt.Sprint("document.querySelector('.line').dataset.values.split(' ').length === ", want.steps))
		p.wait("Math.round(document.querySelector('.line').getBBox().width) === 600")
		p.wait("[3, 4, 5, 6].includes(document.querySelector('.times').children.length)")
		p.point("document.querySelector('.plot svg')", false)
		p.wait("/" + want.middle + "/.test(document.querySelector('.plot output').textContent)")
	}
}

// wordyCluster has the longest names and the largest numbers that a page must cope with.
func wordyCluster(t *testing.T) (f *fakeCluster, table string) {
	name := strings.Repeat("shipment_events_", 3)
	key := strings.Repeat("5b6962dd-3f90-4c93-8f61-eabfa4a803e2:", 2) + "2026-12-21"
	var peers report.PeerLatencies
	f = newFakeCluster(t)
	for _, m := range f.members {
		peers.Peers = append(peers.Peers, report.PeerLatency{HostID: m.HostID, Responses: 9, Timeouts: 123})
	}

	f.set("", fullHistory(), answers(operation.PeerLatencies, peers),
		answers(operation.BalanceGoal, report.BalanceGoalStatus{}),
		answers(operation.BalanceStatus, report.Balancing{State: report.BalanceNone}),
		answers(operation.TableStats, report.TableList{Tables: []report.TableStats{
			{Keyspace: "shop", Table: name, SSTables: 1, LiveBytes: 123456789012, IndexBytes: new(int64(12345678901))},
		}}),
		answers(operation.Info, report.Info{HostID: "one", Caches: []report.Cache{
			{Name: "chunk", SizeBytes: 123456789, CapacityBytes: 987654321, Hits: 12345678901, Requests: 98765432109},
		}}),
		answers(operation.Statements, report.Statements{Statements: []report.Statement{
			{Text: "SELECT * FROM " + name, P99Micros: 12345,
				StatementCounts: report.StatementCounts{Calls: 11_190_000_000, Nanos: 1e15}},
		}}),
		answers(operation.ProfileLoad, report.Profile{Samplers: map[string][]report.Sampled{
			"reads": {{Table: "shop." + name, Partition: key, Count: 4000}},
		}}),
		answers(operation.Settings, report.Settings{Settings: []report.Setting{
			{
				Name:  "listen_address",
				Value: "10.0.0.1",
				From:  "/etc/" + strings.Repeat("helenus/", 9) + "helenus.yaml:1",
			},
		}}))
	return f, "shop." + name
}

func TestPagesFitAPhone(t *testing.T) {
	browser := needBrowser(t)
	f, table := wordyCluster(t)
	s := httptest.NewServer(serve(f.console))
	defer s.Close()
	p := openPage(t, browser, "about:blank")
	p.must("Emulation.setDeviceMetricsOverride",
		map[string]any{"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": true}, new(any))
	p.must("Emulation.setTouchEmulationEnabled", map[string]any{"enabled": true}, new(any))

	const faults = `[
		...[document.documentElement, ...document.querySelectorAll('.card, .key, h1, .wide:has(.statements, .name)')]
			.filter(e => e.scrollWidth > Math.min(e.clientWidth, 390)).map(e => 'too wide: ' + e.innerText.slice(0, 80)),
		...[...document.querySelectorAll('nav a, .span a')]
			.filter(e => e.offsetHeight < 43).map(e => 'too small to tap: ' + e.innerText),
		...[...document.querySelectorAll('.settings b')]
			.filter(e => e.getClientRects().length > 1).map(e => 'wrapped: ' + e.innerText),
	].join('\n')`
	for _, target := range []string{"/node", "/tables", "/table?name=" + table, "/balance", "/latency", "/hot",
		"/statements", "/events", "/log", "/doctor", "/settings", "/"} {
		p.open(s.URL + target)
		if got := p.value(faults); got != "" {
			t.Errorf("%s: %v", target, got)
		}
	}

	x, y := p.middleOf("document.querySelector('.plot svg')")
	p.value("addEventListener('click', () => { window.hasTapped = true })")
	p.must("Input.dispatchTouchEvent",
		map[string]any{"type": "touchStart", "touchPoints": []any{map[string]any{"x": x, "y": y}}}, new(any))
	p.must("Input.dispatchTouchEvent", map[string]any{"type": "touchEnd", "touchPoints": []any{}}, new(any))
	p.wait("window.hasTapped && document.querySelector('.plot output').textContent.includes('150 reads')")
}
