package durability

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// webhook passes the events that it gets to a consumer.
type webhook struct {
	url      string
	server   http.Server
	consumer atomic.Pointer[consumer]
}

// startWebhook serves on the first node's host. respond returns the status and the duration for a number of events.
func startWebhook(r *harness.Cluster, respond func(events int) (int, time.Duration)) *webhook {
	host := r.Nodes[0].Host()
	address := netip.AddrPortFrom(host.Addr(), 8080).String()
	l, err := host.Listen(r.T.Context(), address)
	if err != nil {
		r.T.Fatal(err)
	}
	h := &webhook{url: "http://" + address}
	h.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		var events []json.RawMessage
		if json.NewDecoder(q.Body).Decode(&events) != nil || len(events) == 0 {
			return
		}
		status, took := respond(len(events))
		if !pause.For(q.Context(), took) {
			return
		}
		if c := h.consumer.Load(); status == http.StatusOK && c != nil {
			var texts []string
			for _, e := range events {
				texts = append(texts, string(e))
			}
			c.receive(texts)
		}
		w.WriteHeader(status)
	})
	go func() { _ = h.server.Serve(l) }() // until it is closed
	return h
}

// fillPartition writes the rows 0 to count - 1 of a partition of ks.wide, with the timestamp 10.
func fillPartition(r *harness.Cluster, k, count int) {
	for from := 0; from < count; from += 500 {
		var list []string
		for c := from; c < min(from+500, count); c++ {
			list = append(list, fmt.Sprint(c))
		}
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf(
			"UPDATE ks.wide USING TIMESTAMP 10 SET v = 1 WHERE k = %d AND c IN (%s)", k, strings.Join(list, ",")))
	}
}

// TestFeedToSlowWebhook has a scan, and a range deletion with survivors, that no single request can hold.
func TestFeedToSlowWebhook(t *testing.T) {
	const rows, perEvent = 1700, 20 * time.Millisecond
	var requests atomic.Int64
	for name, respond := range map[string]func(int) (int, time.Duration){
		"slow": func(events int) (int, time.Duration) { return http.StatusOK, time.Duration(events) * perEvent },
		"small requests": func(events int) (int, time.Duration) {
			if events > 100 {
				return http.StatusRequestEntityTooLarge, 0
			}
			return http.StatusOK, time.Duration(events) * perEvent
		},
		"unreliable": func(events int) (int, time.Duration) {
			if events > 200 || requests.Add(1)%5 == 0 {
				return http.StatusInternalServerError, 0
			}
			return http.StatusOK, 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
				r.Define("CREATE TABLE ks.wide " + wideTable)
				fillPartition(r, 1, rows)
				h := startWebhook(r, respond)
				defer h.server.Close()
				c := createFeed(r, report.FeedSettings{URL: h.url, Lanes: 1}, "wide")
				h.consumer.Store(c)
				c.wantEqual("wide")
				r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.wide USING TIMESTAMP 5 WHERE k = 1")
				c.wantEqual("wide")
				if got := len(c.matching(`"op":"r"`)); got < 2*rows || got > 4*rows {
					t.Errorf("%d rows were sent, want each of %d twice, and few duplicates", got, rows)
				}
				feedCtl(r, "drop f", 0)
			})
		})
	}
}

// TestFeedContinuesRangeDeletion has reads that fail more often than the survivors of a deletion can be sent.
func TestFeedContinuesRangeDeletion(t *testing.T) {
	const rows = 25
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 2, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.wide " + wideTable)
		fillPartition(r, 1, rows)
		r.Must(r.Nodes[0], helenus.All, "UPDATE ks.wide USING TIMESTAMP 1 SET v = 1 WHERE k = 1 AND c IN (-1, -2, 99)")
		c := createFeed(r, report.FeedSettings{Lanes: 1, BatchSize: 1}, "wide")
		c.wantEqual("wide")
		if harness.Admin[report.Feeds](r, r.Nodes[0], "/feeds", "").Feeds[0].Nodes[0].Lanes == 0 {
			slices.Reverse(r.Nodes) // the webhook runs beside the publisher, which is never paused
		}
		h := startWebhook(r, func(int) (int, time.Duration) { return http.StatusOK, time.Second })
		defer h.server.Close()
		h.consumer.Store(c)
		feedCtl(r, "update f --interval 500ms --to "+h.url, 0)
		for i, where := range []string{"k = 1 AND c > -2", "k = 1"} {
			r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.wide USING TIMESTAMP 5 WHERE "+where)
			isPublished := func() bool { return len(c.matching("delete_range")) > i }
			for failures := 0; !r.RunUntil(15*time.Second, isPublished); failures++ {
				if failures == 5 {
					t.Errorf("the deletion of %s makes no progress", where)
					break
				}
				r.Nodes[1].Pause(true)
				r.RunFor(7 * time.Second)
				r.Nodes[1].Pause(false)
			}
			c.wantEqual("wide")
		}
		feedCtl(r, "drop f", 0)
	})
}

// TestFeedRestartsRangeDeletion publishes a row between two attempts at a deletion that covers it, from replicas that
// lack the deletion. They then get it as a hint, so no repair causes a further event.
func TestFeedRestartsRangeDeletion(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.wide " + wideTable)
		fillPartition(r, 1, 25)
		c := createFeed(r, report.FeedSettings{Lanes: 1, BatchSize: 1}, "wide")
		c.wantEqual("wide")
		nodes := harness.Admin[report.Feeds](r, r.Nodes[0], "/feeds", "").Feeds[0].Nodes
		publisher := slices.IndexFunc(nodes, func(n report.FeedNode) bool { return n.Lanes > 0 })
		r.Nodes[0], r.Nodes[publisher] = r.Nodes[publisher], r.Nodes[0]
		h := startWebhook(r, func(int) (int, time.Duration) { return http.StatusOK, time.Second })
		defer h.server.Close()
		h.consumer.Store(c)
		feedCtl(r, "update f --interval 500ms --to "+h.url, 0)
		c.awaitResolved()

		deleter := r.Nodes[2]
		r.Operate(deleter, "/hints/settings", `{"paused": true}`)
		r.CutOff(deleter, true)
		r.RunFor(15 * time.Second)
		r.Must(deleter, helenus.One, "DELETE FROM ks.wide USING TIMESTAMP 5 WHERE k = 1 AND c > -2")
		r.RunFor(5 * time.Second)
		r.CutOff(deleter, false)
		scanned := len(c.matching(`"op":"r"`))
		if !r.RunUntil(2*time.Minute, func() bool { return len(c.matching(`"op":"r"`)) >= scanned+3 }) {
			t.Error("the survivors are not published")
		}
		r.CutOff(deleter, true)
		r.Must(r.Nodes[0], helenus.Quorum, "UPDATE ks.wide USING TIMESTAMP 1 SET v = 1 WHERE k = 1 AND c = 99")
		if !r.RunUntil(2*time.Minute, func() bool { return len(c.matching(`"after":{"k":1,"c":99`)) > 0 }) {
			t.Error("the row is not published before its deletion")
		}
		r.CutOff(deleter, false)
		r.Operate(deleter, "/hints/settings", `{"paused": false}`)
		r.RunFor(time.Minute)
		c.wantEqual("wide")
		feedCtl(r, "drop f", 0)
	})
}

// TestFeedContinuesOneOfTwoDeletions has an attempt in between that lacks the newer deletion of a range, and its only
// replica. The last attempt must not skip those pages for it.
func TestFeedContinuesOneOfTwoDeletions(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.wide " + wideTable)
		fillPartition(r, 1, 400)
		r.Must(
			r.Nodes[0],
			helenus.All,
			"UPDATE ks.wide USING TIMESTAMP 4 SET tags = tags + {1} WHERE k = 1 AND c = 100",
		)
		c := createFeed(r, report.FeedSettings{Lanes: 1, BatchSize: 8}, "wide")
		c.wantEqual("wide")
		nodes := harness.Admin[report.Feeds](r, r.Nodes[0], "/feeds", "").Feeds[0].Nodes
		publisher := slices.IndexFunc(nodes, func(n report.FeedNode) bool { return n.Lanes > 0 })
		r.Nodes[0], r.Nodes[publisher] = r.Nodes[publisher], r.Nodes[0]
		var failOnce atomic.Bool
		h := startWebhook(r, func(int) (int, time.Duration) {
			if failOnce.Swap(false) {
				return http.StatusInternalServerError, 0
			}
			return http.StatusOK, time.Second
		})
		defer h.server.Close()
		h.consumer.Store(c)
		feedCtl(r, "update f --interval 500ms --to "+h.url, 0)
		c.awaitResolved()

		feedCtl(r, "pause f", 0)
		deleter := r.Nodes[2]
		r.Operate(deleter, "/hints/settings", `{"paused": true}`)
		r.CutOff(deleter, true)
		r.RunFor(15 * time.Second)
		r.Must(deleter, helenus.One, "DELETE FROM ks.wide USING TIMESTAMP 5 WHERE k = 1 AND c > -2")
		r.CutOff(deleter, false)
		r.RunFor(5 * time.Second)
		r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.wide USING TIMESTAMP 3 WHERE k = 1 AND c > -2")
		awaitSurvivor := func(row int) {
			text := fmt.Sprintf(`"after":{"k":1,"c":%d,`, row)
			before := len(c.matching(text))
			if !r.RunUntil(2*time.Minute, func() bool { return len(c.matching(text)) > before }) {
				t.Errorf("row %d is not published", row)
			}
		}
		feedCtl(r, "resume f", 0)
		awaitSurvivor(20)
		r.CutOff(deleter, true)
		awaitSurvivor(150)
		r.CutOff(deleter, false)
		awaitSurvivor(300)
		failOnce.Store(true)
		r.RunFor(2 * time.Minute)
		r.Operate(deleter, "/hints/settings", `{"paused": false}`)
		r.RunFor(time.Minute)
		c.wantEqual("wide")
		feedCtl(r, "drop f", 0)
	})
}

// TestFeedScansAfterLateEvent holds back an event until its table has been created again, with the key in another lane.
// Kafka's compaction and stock sinks keep the event that arrives last, whatever its version.
func TestFeedScansAfterLateEvent(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 2, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
		var delay atomic.Int64
		h := startWebhook(r, func(int) (int, time.Duration) { return http.StatusOK, time.Duration(delay.Swap(0)) })
		defer h.server.Close()
		c := createFeed(r, report.FeedSettings{URL: h.url}, "t")
		h.consumer.Store(c)
		c.awaitResolved()
		for k, keyType := range []string{"bigint", "int", "bigint", "int"} {
			const write = "INSERT INTO ks.t (k, v) VALUES (%d, '%s')"
			delay.Store(int64(25 * time.Second))
			r.Must(r.Nodes[0], helenus.One, fmt.Sprintf(write, k, "old"))
			r.RunFor(time.Second)
			r.Define("DROP TABLE ks.t", "CREATE TABLE ks.t (k "+keyType+" PRIMARY KEY, v text)")
			r.Must(r.Nodes[0], helenus.One, fmt.Sprintf(write, k, "new"))
			c.wantEqual("t")
			events := c.matching(fmt.Sprintf(`"key":{"k":%d}`, k))
			if last := events[len(events)-1]; last.After["v"] != "new" {
				t.Errorf("the last event of a row is %s", last.text)
			}
		}
		feedCtl(r, "drop f", 0)
	})
}

func TestFeedBatchSizeAndProgress(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		writeRows(r, 0, 300)
		h := startWebhook(r, func(events int) (int, time.Duration) {
			if events > 10 {
				t.Errorf("a request has %d events", events)
			}
			return http.StatusOK, time.Second
		})
		defer h.server.Close()
		c := createFeed(r, report.FeedSettings{URL: h.url, Lanes: 2, BatchSize: 10}, "t")
		h.consumer.Store(c)
		for _, percent := range []int{30, 60} {
			r.RunUntil(time.Minute, func() bool { return len(c.matching(`"op":"r"`)) >= 3*percent })
			got := harness.Admin[report.Feeds](r, r.Nodes[0], "/feeds", "").Feeds[0].Health.ScanPercent
			if got < percent-15 || got > percent+15 {
				t.Errorf("the status shows %d%% when %d%% of the rows have arrived", got, percent)
			}
		}
		c.wantEqual("t")
		feedCtl(r, "drop f", 0)
	})
}
