package nodestatus

import (
	"encoding/binary"
	"math"
	"strings"
	"time"

	"helenus/agent/query"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// gossipRecords renders system_views.gossip_info. Package system ignores the values that Cassandra has no column for.
func (a *Admin) gossipRecords() (out []system.Record) {
	for _, n := range a.opts.Gossip.Stats().Nodes {
		if n.Generation == 0 {
			continue // never heard from
		}
		addr := n.Target.Addr
		r := system.Record{"address": addr.Addr(), "port": int32(addr.Port()), "hostname": addr.Addr().String(),
			"generation": int32(n.Generation), "heartbeat": int32(min(n.Heartbeat, math.MaxInt32))}
		for _, v := range n.Values {
			name := strings.ToLower(v.Name)
			r[name], r[name+"_version"] = v.Text, int32(min(v.Version, math.MaxInt32))
		}
		out = append(out, r)
	}
	return out
}

func (a *Admin) outboundRecords() (out []system.Record) {
	state := a.opts.Members.State()
	for _, p := range a.opts.Wire.Stats().Peers {
		n := state.Node(p.Target.ID)
		if n == nil || n.HostID == a.opts.Members.Self() {
			continue
		}
		var up, requests, queued int64
		for _, l := range p.Lanes {
			requests = requests + int64(l.InFlight)
			queued = queued + int64(l.Queued)
			if l.State == "up" {
				up++
			}
		}
		r := peerRecord(n)
		r["active_connections"] = up
		r["pending_count"] = requests
		r["pending_bytes"] = queued
		r["using_bytes"] = p.Bytes
		out = append(out, r)
	}
	return out
}

func (a *Admin) inboundRecords() (out []system.Record) {
	state := a.opts.Members.State()
	for id, s := range a.opts.Wire.Inbound() {
		if n := state.Node(id); n != nil {
			r := peerRecord(n)
			r["received_count"] = s.Received
			r["received_bytes"] = s.ReceivedBytes
			r["using_bytes"] = s.MemoryBytes
			r["scheduled_count"], r["processed_count"] = s.InFlight, s.Received-s.InFlight
			out = append(out, r)
		}
	}
	return out
}

// peerRecord returns the columns that identify another node.
func peerRecord(n *meta.Node) system.Record {
	return system.Record{"address": n.Broadcast.Addr(), "port": int32(n.Broadcast.Port()), "dc": string(n.Datacenter),
		"rack": string(n.Rack)}
}

func (a *Admin) batchesRecords() (out []system.Record) {
	for kind, name := range map[query.BatchKind]string{query.BatchLogged: "logged", query.BatchUnlogged: "unlogged",
		query.BatchCounter: "counter"} {
		r := system.Record{"name": "partitions_per_" + name + "_batch"}
		if s := a.opts.Engine.BatchSizes(kind); s.Count > 0 {
			r["max"] = s.Max
			r["p50th"] = float64(s.Percentile(0.5))
			r["p99th"] = float64(s.Percentile(0.99))
			r["p999th"] = float64(s.Percentile(0.999))
		}
		out = append(out, r)
	}
	return out
}

// logsRecords renders system_views.system_logs. It shows only what an operator with the lowest access level may see,
// because a grant on system_views must not reveal the text of errors.
func (a *Admin) logsRecords() (out []system.Record) {
	perMilli := map[int64]int{}
	for _, r := range a.opts.Logs.Records(report.LogsRequest{}, operation.View).Records {
		words := []string{r.Message}
		for _, f := range r.Fields {
			words = append(words, f.Key+"="+f.Value)
		}
		milli := r.Time.UnixMilli()
		out = append(out, system.Record{"timestamp": r.Time, "order_in_millisecond": perMilli[milli], "level": r.Level,
			"message": strings.ToValidUTF8(strings.Join(words, " "), "")})
		perMilli[milli]++
	}
	return out
}

func (a *Admin) statementsRecords() (out []system.Record) {
	s := a.opts.Engine.Stats()
	for name, value := range map[string]float64{
		"prepared_statements_count":    float64(s.Prepared),
		"prepared_statements_evicted":  float64(s.Evicted),
		"prepared_statements_executed": float64(s.PreparedRuns),
		"regular_statements_executed":  float64(s.TextRuns),
		// The divisor is not zero, because this read is itself counted.
		"prepared_statements_ratio": float64(s.PreparedRuns) / float64(s.PreparedRuns+s.TextRuns),
	} {
		out = append(out, system.Record{"name": name, "value": value})
	}
	return out
}

// streamingRecords renders system_views.streaming, with one row per table being streamed.
func (a *Admin) streamingRecords() (out []system.Record) {
	for _, f := range a.opts.Stream.Active() {
		r := system.Record{
			"id": types.TimeUUIDFromMicros(f.Began.UnixMicro(),
				[8]byte(binary.BigEndian.AppendUint64(nil, f.Number))),
			"follower":               f.Sending,
			"operation":              f.Operation.String(),
			"peers":                  []string{a.opts.Members.Address(f.Peer)},
			"status":                 "start",
			"status_start_timestamp": f.Began,
			"duration_millis":        time.Since(f.Began).Milliseconds(),
		}
		if f.Sending {
			r["bytes_sent"] = f.Bytes
			r["bytes_to_send"] = f.Total
			r["files_to_send"] = f.Files
		} else {
			r["bytes_received"] = f.Bytes
			r["bytes_to_receive"] = f.Total
			r["files_to_receive"] = f.Files
		}
		if f.Total > 0 {
			r["progress_percentage"] = min(100, 100*float32(f.Bytes)/float32(f.Total))
		}
		out = append(out, r)
	}
	return out
}
