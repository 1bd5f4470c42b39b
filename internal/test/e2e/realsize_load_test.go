//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/metrics"
)

// This file has the table of TestRealSize, its load, and the oracle that knows what each row must be.

const (
	eventsTable = "CREATE TABLE k.events (device int, seq int, revision int, tag int, owner int, payload blob, " +
		"PRIMARY KEY (device, seq))"
	eventsIndex = "CREATE INDEX ON k.events (tag) USING 'sai'"

	eventBytes      = 8000 // of a payload, which does not compress
	eventsPerDevice = 16
	eventShortTTL   = 60 * time.Second
	eventLongTTL    = 30 * 24 * time.Hour
	eventWorkers    = 128
)

// eventsView returns the statement that creates a view of the events without their payloads.
func eventsView(name, key string) string {
	return fmt.Sprintf("CREATE MATERIALIZED VIEW k.%s AS SELECT device, seq, revision, %[2]s FROM k.events WHERE "+
		"%[2]s IS NOT NULL AND device IS NOT NULL AND seq IS NOT NULL PRIMARY KEY (%[2]s, device, seq)", name, key)
}

// event is the last write of a row. All values follow from its key and its revision.
type event struct {
	device, seq int32
	revision    int32 // 0 until the row is written
	// sent and acked are the Unix seconds of the write's first attempt and of its acknowledgement.
	sent, acked int64
	isPermanent bool // it is only overwritten, and never deleted or given a TTL
}

func (e event) random() uint64 {
	return rand.NewPCG(uint64(e.device)*eventsPerDevice+uint64(e.seq), uint64(e.revision)).Uint64()
}

// isDeletion is true for a quarter of the writes. That includes the first ones, so that the share of live rows stays the
// same.
func (e event) isDeletion() bool { return !e.isPermanent && e.random()%4 == 0 }

// ttl is short for a twentieth of the writes, long for another fifth, and otherwise 0.
func (e event) ttl() time.Duration {
	switch n := e.random() >> 8 % 20; {
	case e.isPermanent:
		return 0
	case n == 0:
		return eventShortTTL
	case n <= 4:
		return eventLongTTL
	}
	return 0
}

// tag is shared only within a device, so the worker that writes the device knows all rows with it.
func (e event) tag() int32 { return 4*e.device + int32(e.random()>>16%4) }

func (e event) owner() int32 { return int32(e.random() >> 32 % 100_000) }

func (e event) payload() []byte {
	r := rand.NewPCG(e.random(), 1)
	b := make([]byte, 0, eventBytes)
	for len(b) < eventBytes {
		b = binary.LittleEndian.AppendUint64(b, r.Uint64())
	}
	return b
}

// presence returns whether a read between two Unix seconds must and may find the row. They differ around its expiry.
func (e event) presence(began, ended int64) (must, may bool) {
	if e.revision == 0 || e.isDeletion() {
		return false, false
	}
	ttl := int64(e.ttl().Seconds())
	return ttl == 0 || ended < e.sent+ttl, ttl == 0 || began < e.acked+ttl
}

// events is the oracle: all rows, ordered by device and seq.
type events []event

// withDevices returns the rows with those of further devices, which are not written yet.
func (all events) withDevices(count int, arePermanent bool) events {
	for range count * eventsPerDevice {
		i := int32(len(all))
		all = append(all, event{device: i / eventsPerDevice, seq: i % eventsPerDevice, isPermanent: arePermanent})
	}
	return all
}

func (all events) devices() int { return len(all) / eventsPerDevice }

// lastingRows returns the number of rows that stay live until they are written again.
func (all events) lastingRows() (rows int) {
	for _, e := range all {
		if !e.isDeletion() && e.ttl() != eventShortTTL {
			rows++
		}
	}
	return rows
}

func (all events) of(device int) events { return all[device*eventsPerDevice:][:eventsPerDevice] }

// wrongRowsError means that a query has succeeded with a wrong result.
type wrongRowsError struct{ error }

// check runs a query at QUORUM, which must return exactly the live rows of all that match. all must be consecutive rows.
// The query selects device, seq and revision, and then any of the other columns.
func (all events) check(
	ctx context.Context, c *client.Conn, req *proto.Request, others []string, match func(event) bool,
) error {
	req.Params.Consistency = helenus.Quorum
	req.Params.Flags |= proto.ParamPageSize
	req.Params.PageSize = 1000
	began := time.Now().Unix()
	found := make([]bool, len(all))
	for row, err := range c.Rows(ctx, req) {
		if err != nil {
			return err
		}
		got := event{device: int32Of(row[0]), seq: int32Of(row[1]), revision: int32Of(row[2])}
		i := int(got.device-all[0].device)*eventsPerDevice + int(got.seq-all[0].seq)
		if i < 0 || i >= len(all) || found[i] {
			return wrongRowsError{fmt.Errorf("unexpected or repeated row %+v", got)}
		}
		found[i] = true
		_, may := all[i].presence(began, 0)
		if !may || !match(all[i]) || got.revision != all[i].revision || !got.hasValues(others, row[3:]) {
			return wrongRowsError{fmt.Errorf("read %+v, but the last write is %+v, or its values differ", got, all[i])}
		}
	}
	ended := time.Now().Unix()
	for i, e := range all {
		if must, _ := e.presence(began, ended); must && match(e) && !found[i] {
			return wrongRowsError{fmt.Errorf("row %+v is missing", e)}
		}
	}
	return nil
}

func (e event) hasValues(columns []string, values [][]byte) bool {
	for i, column := range columns {
		var want []byte
		switch column {
		case "tag":
			want = int32Value(e.tag()).Bytes
		case "owner":
			want = int32Value(e.owner()).Bytes
		case "payload":
			want = e.payload()
		}
		if !bytes.Equal(values[i], want) {
			return false
		}
	}
	return true
}

func anyEvent(event) bool { return true }

// eventLoad writes and checks events at QUORUM. Each device belongs to one worker, which repeats a request until it
// succeeds, so the oracle is exact.
type eventLoad struct {
	site   *realSize
	events events
	// onlyOverwrites makes all rows permanent, so that the needed data stays the same.
	onlyOverwrites bool
	// paused is held for reading during each request, including its retries.
	paused sync.RWMutex
	// The latencies include the retries.
	reads, writes, queries metrics.Histogram
	// failed counts the attempts that failed although their coordinator was not stopping.
	failed atomic.Int64

	mu  sync.Mutex
	why map[string]int // the failed attempts by error
}

// failures returns the number of failed attempts by error.
func (l *eventLoad) failures() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.why)
}

// eventWorker is one client of an eventLoad. It moves to the next server after a failure.
type eventWorker struct {
	*eventLoad
	number, server int
	conn           *client.Conn // nil unless it is connected
	prepared       map[string]*client.Prepared
}

// run calls work for each worker concurrently, and waits for them.
func (l *eventLoad) run(work func(*eventWorker)) {
	var workers sync.WaitGroup
	for number := range eventWorkers {
		workers.Go(func() {
			w := &eventWorker{eventLoad: l, number: number, server: number}
			defer w.disconnect()
			work(w)
		})
	}
	workers.Wait()
}

// fill adds devices, and writes their rows in batches. Each worker adds to many devices in turn, so that partitions span
// SSTables.
// It writes at ALL and with few requests in flight. Otherwise replicas would fall behind, and the hints and the repeated
// writes would take the disks' free space.
func (l *eventLoad) fill(ctx context.Context, devices int) {
	const window, batch = 20 * eventWorkers, 4
	inFlight := make(chan struct{}, 8)
	old := l.events.devices()
	l.events = l.events.withDevices(devices, l.onlyOverwrites)
	l.run(func(w *eventWorker) {
		for first := old; first < l.events.devices(); first += window {
			for seq := 0; seq < eventsPerDevice; seq += batch {
				for device := first + w.number; device < min(first+window, l.events.devices()); device += eventWorkers {
					inFlight <- struct{}{}
					w.write(ctx, helenus.All, l.events.of(device)[seq:seq+batch])
					<-inFlight
				}
			}
		}
	})
}

// serve sends up to rate requests per second until stop is closed. writePercent of them overwrite or delete a row, a
// twentieth query the index, and the others read a row.
func (l *eventLoad) serve(ctx context.Context, rate uint64, writePercent int, stop <-chan struct{}) {
	period := eventWorkers * time.Second / time.Duration(rate)
	l.run(func(w *eventWorker) {
		r := rand.New(rand.NewPCG(uint64(w.number), 2))
		wait(time.Duration(r.Int64N(int64(period))))
		next := time.NewTicker(period)
		defer next.Stop()
		for {
			select {
			case <-stop:
				return
			case <-next.C:
			}
			device := l.events.of(r.IntN(l.events.devices()/eventWorkers)*eventWorkers + w.number)
			seq := r.IntN(eventsPerDevice)
			switch n := r.IntN(100); {
			case n < writePercent:
				w.write(ctx, helenus.Quorum, device[seq:seq+1])
			case n < writePercent+5:
				w.queryIndex(ctx, device, 4*device[0].device+r.Int32N(4))
			default:
				w.read(ctx, device[seq:seq+1])
			}
		}
	})
}

// snapshot pauses the load, and returns a time to restore to and the rows at that time.
func (l *eventLoad) snapshot() (time.Time, events) {
	l.paused.Lock()
	defer l.paused.Unlock()
	return markTime(), slices.Clone(l.events)
}

// statement returns the CQL that writes the event, and its values.
func (e event) statement() (string, []proto.Value) {
	key := []proto.Value{int32Value(e.device), int32Value(e.seq)}
	if e.isDeletion() {
		return "DELETE FROM k.events WHERE device = ? AND seq = ?", key
	}
	return "INSERT INTO k.events (device, seq, revision, tag, owner, payload) VALUES (?, ?, ?, ?, ?, ?) USING TTL ?",
		append(key, int32Value(e.revision), int32Value(e.tag()), int32Value(e.owner()), client.Bytes(e.payload()),
			int32Value(int32(e.ttl().Seconds())))
}

// write writes the next revisions of some rows of one device.
func (w *eventWorker) write(ctx context.Context, level helenus.Consistency, rows events) {
	w.paused.RLock()
	defer w.paused.RUnlock()
	now := time.Now()
	var statements []string
	var values []proto.Value
	for i := range rows {
		rows[i].revision++
		rows[i].sent = now.Unix()
		statement, its := rows[i].statement()
		statements = append(statements, statement)
		values = append(values, its...)
	}
	text := strings.Join(statements, "; ")
	if len(rows) > 1 {
		text = "BEGIN UNLOGGED BATCH " + text + " APPLY BATCH"
	}
	w.insist(ctx, &w.writes, text, func(ctx context.Context, p *client.Prepared) error {
		req := w.conn.ExecuteRequest(p, values...)
		req.Params.Consistency = level
		req.Params.Flags |= proto.ParamTimestamp
		req.Params.Timestamp = helenus.Timestamp(now.UnixMicro())
		_, err := w.conn.DoPrepared(ctx, p, req)
		return err
	})
	for i := range rows {
		rows[i].acked = time.Now().Unix()
	}
}

func (w *eventWorker) read(ctx context.Context, row events) {
	const text = "SELECT device, seq, revision, payload FROM k.events WHERE device = ? AND seq = ?"
	w.insist(ctx, &w.reads, text, func(ctx context.Context, p *client.Prepared) error {
		req := w.conn.ExecuteRequest(p, int32Value(row[0].device), int32Value(row[0].seq))
		return row.check(ctx, w.conn, req, []string{"payload"}, anyEvent)
	})
}

func (w *eventWorker) queryIndex(ctx context.Context, device events, tag int32) {
	const text = "SELECT device, seq, revision FROM k.events WHERE tag = ?"
	w.insist(ctx, &w.queries, text, func(ctx context.Context, p *client.Prepared) error {
		req := w.conn.ExecuteRequest(p, int32Value(tag))
		return device.check(ctx, w.conn, req, nil, func(e event) bool { return e.tag() == tag })
	})
}

// eventPatience is how long a request may keep failing. It ends a run in which the cluster is stuck, as on full disks.
const eventPatience = 3 * time.Minute

// insist sends a request until it succeeds or ctx ends. A wrong result fails the test.
func (w *eventWorker) insist(
	ctx context.Context, took *metrics.Histogram, text string, send func(context.Context, *client.Prepared) error,
) {
	began := time.Now()
	for ctx.Err() == nil && !w.site.t.Failed() {
		err := w.attempt(ctx, text, send)
		var wrong wrongRowsError
		switch {
		case err == nil:
			took.Record(int64(time.Since(began)))
			return
		case errors.As(err, &wrong):
			w.site.t.Errorf("%s: %s through %s: %v", time.Now().UTC().Format(time.StampMilli), text, w.conn.Addr(), err)
			return
		case time.Since(began) > eventPatience:
			w.site.t.Errorf("%s keeps failing: %v", text, err)
			return
		case !nodeIsGone(err):
			w.failed.Add(1)
			w.mu.Lock()
			w.why[fmt.Sprintf("%.100s", err)]++
			w.mu.Unlock()
		}
		w.disconnect()
		w.server++
		wait(20 * time.Millisecond)
	}
}

func (w *eventWorker) attempt(
	ctx context.Context, text string, send func(context.Context, *client.Prepared) error,
) (err error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	if w.conn == nil {
		if w.conn, err = w.site.connect(ctx, w.site.servers[w.server%len(w.site.servers)]); err != nil {
			return err
		}
		w.prepared = map[string]*client.Prepared{}
	}
	if w.prepared[text] == nil {
		if w.prepared[text], err = w.conn.Prepare(ctx, text, ""); err != nil {
			return err
		}
	}
	return send(ctx, w.prepared[text])
}

func (w *eventWorker) disconnect() {
	if w.conn != nil {
		w.conn.Close()
		w.conn = nil
	}
}

// eventLatencies are the histograms of an eventLoad at some time: of its reads, writes and index queries.
type eventLatencies [3]metrics.Snapshot

func (l *eventLoad) latencies() eventLatencies {
	return eventLatencies{l.reads.Snapshot(), l.writes.Snapshot(), l.queries.Snapshot()}
}

// p99Since returns the p99 latencies since an earlier time, in milliseconds. They are NaN without requests.
func (now *eventLatencies) p99Since(before *eventLatencies) (millis [3]float64) {
	for i := range now {
		millis[i] = math.NaN()
		if since := now[i].Since(&before[i]); since.Count > 0 {
			millis[i] = float64(since.Percentile(0.99)) / 1e6
		}
	}
	return millis
}
