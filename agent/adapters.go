package agent

import (
	"context"
	"errors"
	"time"

	"helenus"
	"helenus/agent/admin/history"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/coord"
	"helenus/agent/network/wire"
	"helenus/agent/query"
	"helenus/agent/repair/schedule"
	"helenus/agent/replica"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/store"
	"helenus/store/row"
)

// This file connects subsystems that must not import each other.

// slowLog implements query.SlowStatements.
type slowLog struct {
	settings *liveconfig.Settings
	slow     *history.Slow
}

// Limit implements query.SlowStatements.
func (s slowLog) Limit() time.Duration { return s.settings.Config().SlowStatement }

// Note implements query.SlowStatements.
func (s slowLog) Note(q query.SlowStatement) {
	s.slow.Note(q.Table.Keyspace, q.Table.Name, q.Text, q.Client.String(), q.Took)
}

// truncate executes a client's TRUNCATE.
func (a *Agent) truncate(t query.TruncateTable) error {
	ctx, cancel := context.WithTimeout(context.Background(), a.settings.Config().TruncateTimeout)
	defer cancel()
	return a.coord.Truncate(ctx, a.applied.State(), t.Table, func(ctx context.Context) (*meta.State, error) {
		return a.catalog.Commit(ctx, meta.Truncate{Table: t.Table.ID, Millis: a.clock.Now().UnixMilli()})
	})
}

// throttleStream blocks until bytes may be streamed to a node.
func (a *Agent) throttleStream(ctx context.Context, to helenus.HostID, bytes int64) error {
	n := a.cluster.State().Node(to)
	return a.settings.ThrottleStream(ctx, n != nil && n.Datacenter != a.node.Datacenter, bytes)
}

// reloadSeeds reads the seed list from the configuration file again.
func (a *Agent) reloadSeeds() error {
	if a.env.Reload == nil {
		return errors.New("this node was started without a configuration file")
	}
	cfg, err := a.env.Reload()
	if err != nil {
		return err
	}
	return a.seeds.Set(cfg.Seeds)
}

// leads reports whether this node is the metadata leader.
func (a *Agent) leads() bool { return a.cluster.Status().Leader == a.cluster.Self() }

func (a *Agent) peers() []wire.Target { return members.Peers(a.cluster.State(), a.cluster.Self()) }

func (a *Agent) self() wire.Target { return wire.Target{ID: a.cluster.Self(), Addr: a.node.Broadcast} }

// reader adapts Env.Rand to io.Reader.
type reader func(b []byte)

func (r reader) Read(b []byte) (int, error) {
	r(b)
	return len(b), nil
}

// describe executes DESCRIBE.
func (a *Agent) describe(
	state *meta.State, keyspace string, s *parse.Describe,
) ([]query.ColumnSpec, [][][]byte, error) {
	d, err := a.tables.Describe(state, keyspace, s)
	if err != nil {
		return nil, nil, err
	}
	var columns []query.ColumnSpec
	for _, c := range d.Columns {
		columns = append(columns, query.ColumnSpec(c))
	}
	return columns, d.Rows, nil
}

// giveHints writes a hinted mutation to its current replicas. It is used when the hint's target has left the cluster,
// or this node is leaving it.
func (a *Agent) giveHints(mutation []byte, began int64, done func(error)) {
	if a.applied.State().HandsOff(a.cluster.Self()) {
		a.coord.Batchlog().HandOver(mutation, began, done)
		return
	}
	a.coord.WriteLate(mutation, began, done)
}

func (a *Agent) readAtQuorum(command *row.Command, c replica.ReadOwner) {
	a.coord.Read(&coord.Read{
		Command:     command,
		State:       a.applied.State(),
		Consistency: helenus.Quorum,
		Done:        quorumRead{c},
	})
}

// quorumRead adapts a replica.ReadOwner to coord.ReadOwner, so that it can also consume a read from several replicas.
type quorumRead struct{ replica.ReadOwner }

// ReadDone implements coord.ReadOwner.
func (q quorumRead) ReadDone(r *coord.Read) { q.ReadOwner.ReadDone(r.Err) }

// missed returns the writes that other nodes have missed and for which this node could not store a hint.
func (a *Agent) missed() (out []schedule.Missed) {
	for _, f := range a.hints.Hosts() {
		for _, m := range f.Missed {
			out = append(out, schedule.Missed{Host: f.Host, Table: m.Table, Last: f.LastMissed})
		}
	}
	return out
}

// tableBytes returns the size of each table's SSTables on this node.
func (a *Agent) tableBytes() map[schema.TableID]int64 {
	out := map[schema.TableID]int64{}
	for _, t := range a.store.Tables() {
		out[t.Table.ID] = t.FileBytes
	}
	return out
}

// discardFutureRepairs removes repair times that a clock jump has left in the future. A node does so only if it is the
// leader or its clock agrees with its peers. Otherwise a partitioned node with a wrong clock could discard valid times.
func (a *Agent) discardFutureRepairs(ctx context.Context) error {
	return a.repairs.DiscardFutureTimes(ctx, func() bool {
		a.clock.Compare(ctx)
		return a.clock.Agreed() || a.leads()
	})
}

// record returns a Recorder for the requests that this node coordinates and for the local load of each table.
func (a *Agent) record() *history.Recorder {
	l := &a.coord.Stats().Latencies
	node := history.Subject{Errors: a.server.Stats().Errors.Load,
		Reads:  []*metrics.Histogram{&l.Reads.Histogram, &l.Ranges.Histogram, &l.CASReads.Histogram},
		Writes: []*metrics.Histogram{&l.Writes.Histogram, &l.CASWrites.Histogram}}
	tables := func(visit func(history.Subject)) {
		a.store.VisitCounters(func(t *schema.Table, c *store.Counters) {
			visit(history.Subject{
				Keyspace: t.Keyspace,
				Table:    t.Name,
				System:   meta.IsSystemKeyspace(t.Keyspace),
				Reads:    []*metrics.Histogram{&c.Reads.Histogram, &c.Ranges.Histogram},
				Writes:   []*metrics.Histogram{&c.Writes.Histogram},
			})
		})
	}
	host := history.UnknownHost
	if a.env.Host != nil {
		host = func() history.Host { return a.env.Host(a.node.Broadcast.Addr()) }
	}
	return history.New(history.Options{Now: a.env.Now, Node: node, Tables: tables, Host: host,
		Exists: func(keyspace, table string) bool { return a.applied.State().Schema.Find(keyspace, table) != nil }})
}
