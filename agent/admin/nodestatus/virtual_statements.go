package nodestatus

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
	"helenus/internal/lock"
	"helenus/internal/meta"
)

// statisticsTTL is how long the rows of system_views.statements are reused. Every role may read that table, and must not
// be able to keep all nodes busy that way.
const statisticsTTL = time.Second

// cachedRows are the rows of a table that is costly to compute.
type cachedRows struct {
	lock  lock.Mutex // guards the fields below
	rows  []system.Record
	at    time.Time
	epoch meta.Epoch // of the metadata before the rows were collected
}

// statisticsRecords renders system_views.statements, with the totals of the cluster. It blocks. The query engine skips
// the rows of other roles.
func (a *Admin) statisticsRecords() []system.Record {
	c := &a.statistics
	c.lock.Lock()
	defer c.lock.Unlock()
	if time.Since(c.at) >= statisticsTTL {
		a.collectStatisticsLocked()
	}
	state := a.opts.Members.State()
	if state.Epoch == c.epoch {
		return c.rows
	}
	// A new role must not see the statements of an earlier one of the same name.
	return slices.DeleteFunc(slices.Clone(c.rows), func(r system.Record) bool {
		role := state.Roles.Find(r["role"].(string))
		return role != nil && role.Generation > c.epoch
	})
}

func (a *Admin) collectStatisticsLocked() {
	c := &a.statistics
	c.epoch = a.opts.Members.State().Epoch
	all := a.opts.Statements.Cluster(context.Background(), report.StatementsRequest{Total: true})
	c.rows = nil
	for _, s := range all.Statements {
		c.rows = append(c.rows, system.Record{
			"role":               cmp.Or(s.Role, anonymous),
			"id":                 s.ID,
			"statement":          s.Text,
			"keyspace_name":      s.Keyspace,
			"table_name":         s.Table,
			"calls":              s.Calls,
			"errors":             s.Errors,
			"total_micros":       report.Micros(s.Nanos),
			"p99_micros":         s.P99Micros,
			"max_micros":         s.MaxMicros,
			"rows_returned":      s.Rows,
			"rows_scanned":       s.Scanned,
			"tombstones_scanned": s.Tombstones,
			"bytes":              s.Bytes,
			"partitions":         s.Partitions,
			"slow_calls":         s.Slow,
			"nodes_missing":      int32(len(all.Missing)),
		})
	}
	c.at = time.Now()
}

// slowQueries renders system_views.slow_queries, with one row per slow statement that this node coordinated. The
// timestamp is the time of the statement's last slow call; the minimum latency is not recorded.
func (a *Admin) slowQueries() (out []system.Record) {
	for _, s := range a.opts.Statements.WithoutRoles() {
		if s.Slow == 0 {
			continue
		}
		out = append(out, system.Record{
			"keyspace_name":  s.Keyspace,
			"table_name":     s.Table,
			"timestamp":      s.LastSlow,
			"query":          s.Text,
			"avg_ms":         time.Duration(s.SlowNanos / s.Slow).Milliseconds(),
			"max_ms":         s.MaxMicros / 1000,
			"times_reported": int32(min(s.Slow, math.MaxInt32)),
			"cross_node":     false,
		})
	}
	return out
}
