package durability

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// consumer applies a changefeed's events as they arrive, without using positions, for tables whose clustering
// columns are ascending integers named in alphabetical order. It also checks resolved times, and passes the events on
// to the reference consumer.
type consumer struct {
	r   *harness.Cluster
	now func() time.Time // the true time

	mu        sync.Mutex
	events    []*feedEvent          // in the order of arrival
	latest    map[string]*feedEvent // by table, part and key
	deletions []*feedEvent
	resolved  int64
	laggard   *laggard
	// writes has the writes to ks.wide that have had no event or scan, by their timestamp.
	writes     map[int64]*feedWrite
	scanBegan  map[int]time.Time // of ks.wide, by lane
	clockError time.Duration
}

type feedEvent struct {
	Op, Below, Change, Reason string
	Key, After                map[string]any
	Start, End                *feedBound
	Resolved                  int64
	Slots                     struct{ First, Last int }
	Source                    struct {
		Table, Part, Version, ID, Expires string
		Lane, Slot                        int
		Oversize                          bool
	}
	text string
}

type feedBound struct {
	Clustering map[string]any
	Inclusive  bool
}

type feedWrite struct {
	text         string
	lane         int
	began, ended time.Time // by the simulation's clock
	acked        time.Time // by consumer.now; zero unless the write has succeeded
}

const (
	feedURL   = "s3://bucket/feeds"
	feedLanes = 4
	wideTable = "(k int, c int, s int static, v int, tags set<int>, PRIMARY KEY (k, c))"
)

// newConsumer returns a consumer of the events that are published from now on.
func newConsumer(r *harness.Cluster) *consumer {
	c := &consumer{r: r, now: time.Now, latest: map[string]*feedEvent{}, writes: map[int64]*feedWrite{},
		scanBegan: map[int]time.Time{}}
	c.laggard = newLaggard(c)
	r.Objects.Stored = c.stored
	return c
}

// createFeed creates the feed f for some tables of ks, and returns its consumer.
func createFeed(r *harness.Cluster, q report.FeedSettings, tables ...string) *consumer {
	c := newConsumer(r)
	q.Name = "f"
	q.URL = cmp.Or(q.URL, feedURL)
	q.Lanes = cmp.Or(q.Lanes, feedLanes)
	q.IntervalMillis = cmp.Or(q.IntervalMillis, 500)
	for _, name := range tables {
		q.Tables = append(q.Tables, "ks."+name)
	}
	r.Operate(r.Nodes[0], "/feeds/create", harness.JSON(q))
	return c
}

func (c *consumer) decode(text string, into any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(into); err != nil {
		c.r.T.Errorf("cannot decode %s: %v", text, err)
	}
}

func (c *consumer) stored(name string, data []byte) {
	if !strings.HasPrefix(name, feedURL+"/") {
		return
	}
	zip, err := gzip.NewReader(bytes.NewReader(data))
	if err == nil {
		data, err = io.ReadAll(zip)
	}
	if err != nil {
		c.r.T.Errorf("%s: %v", name, err)
	}
	c.receive(slices.Collect(strings.Lines(string(data))))
}

// receive applies the events of one request.
func (c *consumer) receive(events []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, text := range events {
		e := &feedEvent{text: text}
		c.decode(text, e)
		c.applyLocked(e)
		if e.Source.Table == "wide" {
			c.settleWritesLocked(e)
		}
	}
	c.laggard.step()
}

func (e *feedEvent) isRow() bool { return e.Op == "u" || e.Op == "r" || e.Op == "d" }

func (c *consumer) isDeletedLocked(e *feedEvent) bool {
	return slices.ContainsFunc(c.deletions, func(d *feedEvent) bool { return d.deletes(e) })
}

func (c *consumer) applyLocked(e *feedEvent) {
	c.events = append(c.events, e)
	ignored := false
	switch e.Op {
	case "u", "r", "d":
		key := fmt.Sprint(e.Source.Table, e.Source.Part, e.Key)
		if old := c.latest[key]; old == nil || old.Source.Version < e.Source.Version {
			c.latest[key] = e
		}
		ignored = c.latest[key] != e || c.isDeletedLocked(e)
	case "delete_range", "scan_end", "table_dropped":
		c.deletions = append(c.deletions, e)
	case "resolved":
		c.resolved = e.Resolved
		c.checkWritesLocked(time.Unix(e.Resolved, 0).Add(-c.clockError))
	}
	c.laggard.produce(e, ignored)
}

func (c *consumer) settleWritesLocked(e *feedEvent) {
	lane := e.Source.Lane
	switch {
	case e.Change != "":
		var change struct{ Timestamp int64 }
		c.decode(e.Change, &change)
		delete(c.writes, change.Timestamp)
	case e.Op == "scan_begin":
		c.scanBegan[lane] = time.Now()
	case e.Op == "scan_end":
		maps.DeleteFunc(
			c.writes,
			func(_ int64, w *feedWrite) bool { return w.lane == lane && w.began.Before(c.scanBegan[lane]) },
		)
	}
}

func (c *consumer) checkWritesLocked(resolved time.Time) {
	for at, w := range c.writes {
		if !w.acked.IsZero() && w.acked.Before(resolved) {
			c.r.T.Errorf(
				"%v is resolved, but %q from %v has had neither an event nor a scan",
				resolved,
				w.text,
				w.acked,
			)
			delete(c.writes, at)
		}
	}
}

// excuse records that the cluster itself may have lost the writes that ended after a time. c may be nil.
func (c *consumer) excuse(since time.Time) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		maps.DeleteFunc(
			c.writes,
			func(_ int64, w *feedWrite) bool { return w.ended.IsZero() || !w.ended.Before(since) },
		)
	}
}

// deletes reports whether a control event deletes the row of another event.
func (d *feedEvent) deletes(e *feedEvent) bool {
	if d.Source.Table != e.Source.Table || e.Source.Version >= d.Below {
		return false
	}
	if d.Op != "delete_range" {
		return d.Slots.First <= e.Source.Slot && e.Source.Slot <= d.Slots.Last
	}
	return d.Source.Part == e.Source.Part && d.Key["k"] == e.Key["k"] && d.Start.admits(e, 1) && d.End.admits(e, -1)
}

// admits reports whether a row is on the given side of a bound, which may be nil.
func (b *feedBound) admits(e *feedEvent, side int) bool {
	if b == nil {
		return true
	}
	for _, name := range slices.Sorted(maps.Keys(b.Clustering)) {
		if order := cmp.Compare(integerOf(e.Key[name]), integerOf(b.Clustering[name])); order != 0 {
			return order == side
		}
	}
	return b.Inclusive
}

func integerOf(v any) int64 {
	if v == nil { // the missing end of a composite name, which only Thrift can write
		return math.MinInt64
	}
	n, _ := v.(json.Number).Int64()
	return n
}

// live returns what has not expired of an event's row, with its collections decoded, or nil.
func (c *consumer) live(e *feedEvent) map[string]any {
	var expires struct {
		Row     any
		Columns map[string]any
	}
	c.decode(cmp.Or(e.Source.Expires, "{}"), &expires)
	expired := func(at any) bool { return at != nil && integerOf(at) <= c.now().Unix() }
	if e.After == nil || expired(expires.Row) {
		return nil
	}
	out := map[string]any{}
	for name, v := range e.After {
		if text, ok := v.(string); ok && strings.IndexAny(text, "[{") == 0 {
			c.decode(text, &v)
		}
		times, perElement := expires.Columns[name].([]any)
		if !perElement && !expired(expires.Columns[name]) {
			out[name] = v
		}
		for i, at := range times {
			kept, _ := out[name].([]any)
			if !expired(at) {
				out[name] = append(kept, v.([]any)[i])
			}
		}
	}
	return out
}

func rowText(columns map[string]any) string {
	maps.DeleteFunc(columns, func(_ string, v any) bool { return v == nil })
	return harness.JSON(columns)
}

// rows returns the consumer's copy of a table.
func (c *consumer) rows(table string) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string]bool{}
	for _, e := range c.latest {
		if e.Source.Table != table || c.isDeletedLocked(e) {
			continue
		}
		if columns := c.live(e); columns != nil {
			out[rowText(columns)] = true
		}
	}
	return out
}

// tableRows returns the rows of all replicas. A column s is static, and makes a row of its own.
func (c *consumer) tableRows(table string) map[string]bool {
	var records []client.Record
	c.r.Do("reader", func(a *sim.Actor) error {
		conn, err := c.r.Conn(context.Background(), a, c.r.Nodes[0])
		if err == nil {
			req := conn.QueryRequest("SELECT JSON * FROM ks." + table)
			req.Params.Consistency, req.Params.PageSize = helenus.All, 1000
			records, err = conn.Records(context.Background(), req)
		}
		return err
	})
	out := map[string]bool{}
	for _, record := range records {
		var columns map[string]any
		c.decode(record.Text("[json]"), &columns)
		static := columns["s"]
		delete(columns, "s")
		if static != nil {
			out[rowText(map[string]any{"k": columns["k"], "s": static})] = true
		}
		if static == nil || columns["c"] != nil {
			out[rowText(columns)] = true
		}
	}
	return out
}

// awaitResolved waits until the feed says that it has published all writes so far.
func (c *consumer) awaitResolved() {
	from := c.now().Add(skewMax).Unix()
	if !c.r.T.Failed() && !c.r.RunUntil(3*time.Minute, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.resolved > from && c.resolved <= c.now().Add(skewMax).Unix()
	}) {
		c.r.Errorf("the feed has not caught up: %s", c.r.Operate(c.r.Nodes[0], "/feeds", ""))
	}
}

// compare waits for the feed, and returns how its copy differs from the tables. It takes the copy first, because
// reading a table repairs it, which causes events.
func (c *consumer) compare(tables ...string) (err error) {
	c.awaitResolved()
	for _, table := range tables {
		copies := map[string]map[string]bool{
			"consumer":           c.rows(table),
			"reference consumer": c.laggard.tableRows(table),
		}
		want := c.tableRows(table)
		for name, got := range copies {
			if extra, missing := surplusRows(got, want), surplusRows(want, got); len(extra)+len(missing) > 0 {
				err = errors.Join(
					err,
					fmt.Errorf(
						"of ks.%s, only the %s has %.200s, and only the table %.200s",
						table,
						name,
						extra,
						missing,
					),
				)
			}
		}
	}
	return err
}

// compareAfterPurging is like compare, once all replicas have purged what they may of a table, and a read has repaired
// them. Until then, they can disagree about a write that is older than a purgeable tombstone; see
// TestFeedOfBackdatedWrite. A lost event still shows, because replicas that agree need no repair.
func (c *consumer) compareAfterPurging(table string) error {
	// The feed reads the row of each event. Between the compactions of two replicas, the repair of that read would
	// write the tombstone back to the one that has purged it.
	c.awaitResolved()
	c.r.FlushAll()
	for _, n := range c.r.Nodes {
		c.r.MustCtl(n, "compact ks "+table)
	}
	c.tableRows(table)
	return c.compare(table)
}

func surplusRows(a, b map[string]bool) []string {
	out := slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(text string) bool { return b[text] })
	return out[:min(len(out), 10)]
}

func (c *consumer) wantEqual(tables ...string) {
	c.r.T.Helper()
	if err := c.compare(tables...); err != nil {
		c.r.T.Error(err)
	}
}

// matching returns the events so far whose text has some words.
func (c *consumer) matching(words string) []*feedEvent {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(
		slices.Clone(c.events),
		func(e *feedEvent) bool { return !strings.Contains(e.text, words) },
	)
}

// lastEventsOf returns the text of a table's last events, for the message of a failure.
func (c *consumer) lastEventsOf(table string) string {
	const eventsMax = 300
	events := c.matching(`"table":"` + table + `"`)

	var text strings.Builder
	for _, e := range events[max(0, len(events)-eventsMax):] {
		text.WriteString(e.text)
	}
	return text.String()
}

func (c *consumer) wantEvents(words string, count int) {
	c.r.T.Helper()
	if got := len(c.matching(words)); got != count {
		c.r.T.Errorf("%d events have %s, want %d", got, words, count)
	}
}
