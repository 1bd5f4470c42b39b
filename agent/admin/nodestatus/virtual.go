package nodestatus

import (
	"math"
	"strings"

	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
)

// Columns that Helenus does not measure stay null, because a zero would look like a measurement.

// VirtualTables returns the rows of this package's tables in system_views, by qualified table name.
func (a *Admin) VirtualTables() map[string]func() []system.Record {
	return map[string]func() []system.Record{
		"system_views.clients":            a.clientsRecords,
		"system_views.settings":           a.settingsRecords,
		"system_views.caches":             a.cachesRecords,
		"system_views.thread_pools":       a.poolsRecords,
		"system_views.pending_hints":      a.hintsRecords,
		"system_views.streaming":          a.streamingRecords,
		"system_views.gossip_info":        a.gossipRecords,
		"system_views.internode_outbound": a.outboundRecords,
		"system_views.internode_inbound":  a.inboundRecords,
		"system_views.batch_metrics":      a.batchesRecords,
		"system_views.system_logs":        a.logsRecords,
		"system_views.cql_metrics":        a.statementsRecords,
		"system_views.statements":         a.statisticsRecords,
		"system_views.slow_queries":       a.slowQueries,
	}
}

func (a *Admin) clientsRecords() []system.Record {
	var out []system.Record
	for _, c := range a.opts.Server.Clients() {
		// Cassandra fills hostname by reverse DNS and falls back to the address. Always use the address, so that a read
		// never waits for DNS.
		r := system.Record{
			"address":          c.Address.Addr(),
			"port":             int32(c.Address.Port()),
			"hostname":         c.Address.Addr().String(),
			"connection_stage": "established",
			"request_count":    int64(c.Requests),
			"ssl_enabled":      c.TLS != "",
			"username":         anonymous,
		}
		if c.Version != 0 { // known after STARTUP
			r["connection_stage"], r["protocol_version"] = "ready", int32(c.Version)
		}

		for column, text := range map[string]string{
			"driver_name":      c.Driver,
			"driver_version":   c.Release,
			"keyspace_name":    c.Keyspace,
			"username":         c.User,
			"ssl_protocol":     c.TLS,
			"ssl_cipher_suite": c.Cipher,
		} {
			if text != "" {
				r[column] = text
			}
		}
		out = append(out, r)
	}
	return out
}

func (a *Admin) settingsRecords() []system.Record {
	var out []system.Record
	for _, s := range a.opts.Settings.List() {
		r := system.Record{"name": s.Name}
		if s.Value != "" {
			r["value"] = s.Value
		}
		out = append(out, r)
	}
	return out
}

func (a *Admin) cachesRecords() []system.Record {
	var out []system.Record
	for _, c := range a.caches() {
		ratio := math.NaN()
		if c.Requests > 0 {
			ratio = float64(c.Hits) / float64(c.Requests)
		}
		out = append(out, system.Record{
			"name":           c.Name + "s",
			"capacity_bytes": c.CapacityBytes,
			"size_bytes":     c.SizeBytes,
			"entry_count":    int32(c.Entries),
			"hit_count":      c.Hits,
			"request_count":  c.Requests,
			"hit_ratio":      ratio,
		})
	}
	return out
}

func (a *Admin) poolsRecords() []system.Record {
	var out []system.Record
	for _, p := range a.pools() {
		r := system.Record{
			"name":                   p.name,
			"completed_tasks":        p.completed,
			"blocked_tasks":          p.blocked,
			"blocked_tasks_all_time": p.blockedAllTime,
		}
		for column, n := range map[string]int64{
			"active_tasks":       p.active,
			"active_tasks_limit": p.limit,
			"pending_tasks":      p.pending,
		} {
			if n != unknown {
				r[column] = int32(n)
			}
		}
		out = append(out, r)
	}
	return out
}

func (a *Admin) hintsRecords() []system.Record {
	var out []system.Record
	for _, f := range a.opts.Hints.Hosts() {
		if f.Segments == 0 {
			continue
		}
		r := system.Record{"host_id": [16]byte(f.Host), "files": f.Segments}
		if !f.Oldest.IsZero() {
			r["oldest"], r["newest"] = f.Oldest, f.Newest
		}
		if n := a.opts.Members.State().Node(f.Host); n != nil {
			r["address"] = n.Broadcast.Addr()
			r["port"] = int(n.Broadcast.Port())
			r["dc"] = string(n.Datacenter)
			r["rack"] = string(n.Rack)
			r["status"] = strings.ToUpper(string(report.LivenessOf(a.opts.Members.Alive(f.Host))))
		}
		out = append(out, r)
	}
	return out
}
