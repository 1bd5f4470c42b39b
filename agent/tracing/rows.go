package tracing

import (
	"encoding/binary"
	"math"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// mutation returns the rows of a part. Both tables have the session ID as their partition key, so each replica applies
// the session and its events atomically. A driver that sees the duration therefore also finds the events.
func (t *Tracer) mutation(p *Part) []byte {
	ttl := t.opts.QueryTTL
	if p.Session.Command == RepairCommand {
		ttl = t.opts.RepairTTL
	}
	tables := t.opts.States.State().Schema
	w := newRowWriter(t.opts.Now(), ttl)

	w.begin(tables.Find(Keyspace, "sessions"), p.ID)
	if client := p.Session.Client; client.IsValid() {
		w.set("client", client.Unmap().AsSlice())
	}
	w.set("command", []byte(p.Session.Command))
	w.setNode("coordinator", t.opts.Self)
	w.set("request", []byte(p.Session.Request))
	w.set("started_at", binary.BigEndian.AppendUint64(nil, uint64(p.Started.UnixMilli())))
	for name, value := range p.Session.Parameters {
		w.setElement("parameters", []byte(name), append([]byte{}, value...))
	}
	if p.Ended {
		w.setInt("duration", p.Took.Microseconds())
	}
	w.EndRow()

	events := tables.Find(Keyspace, "events")
	for _, e := range p.Events {
		id := types.TimeUUIDFromMicros(e.Micros, [8]byte(p.ID[8:]))
		w.begin(events, p.ID, id[:])
		w.set("activity", []byte(e.Activity))
		source, role := t.opts.Self, "coordinator"
		if e.Replica.IsValid() {
			source, role = e.Replica, "replica"
		}
		w.setNode("source", source)
		w.set("thread", []byte(role))
		// As in Cassandra, the elapsed time counts from when the request reached the source. It is at least a
		// microsecond, because cqlsh shows zero as unknown.
		if source == t.opts.Self {
			w.setInt("source_elapsed", max(e.Elapsed.Microseconds(), 1))
		} else if e.Served > 0 {
			w.setInt("source_elapsed", max(e.Served.Microseconds(), 1))
		}
		w.EndRow()
	}
	return w.Finish(nil)
}

// rowWriter builds rows whose cells all have the same timestamp and TTL.
type rowWriter struct {
	row.Builder
	table *schema.Table
	cell  row.Cell
}

// ttlMaxSeconds is the longest TTL of any cell, 20 years.
const ttlMaxSeconds = 20 * 365 * 24 * 3600

func newRowWriter(now time.Time, ttl time.Duration) *rowWriter {
	w := &rowWriter{cell: row.Cell{Timestamp: now.UnixMicro(), LocalTime: row.NoDeletionTime}}
	w.Reset()
	if ttl > 0 {
		seconds := max(1, min(int64(ttl.Seconds()), ttlMaxSeconds, row.LocalTimeMax-now.Unix()))
		w.cell.Flags = row.Expiring
		w.cell.TTL = int32(seconds)
		w.cell.LocalTime = now.Unix() + seconds
	}
	return w
}

func (w *rowWriter) begin(t *schema.Table, session [16]byte, clustering ...[]byte) {
	w.table = t
	w.Begin(t, session[:])
	w.BeginRow(clustering...)
	w.Liveness(row.Liveness{Timestamp: w.cell.Timestamp, TTL: w.cell.TTL, LocalTime: w.cell.LocalTime})
}

func (w *rowWriter) setElement(column string, path, value []byte) {
	cell := w.cell
	cell.Path, cell.Value = path, value
	w.Cell(w.table.Column(column), cell)
}

func (w *rowWriter) set(column string, value []byte) { w.setElement(column, nil, value) }

func (w *rowWriter) setInt(column string, n int64) {
	w.set(column, binary.BigEndian.AppendUint32(nil, uint32(max(0, min(n, math.MaxInt32)))))
}

func (w *rowWriter) setNode(column string, node helenus.Endpoint) {
	w.set(column, node.Addr().Unmap().AsSlice())
	w.setInt(column+"_port", int64(node.Port()))
}
