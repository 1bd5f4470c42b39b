// Package overview collects the reports of all nodes into one view of the cluster, for the console and ctl top.
//
// Collect gets the ring from one node and then queries every member. The resulting Cluster has the combined time series
// and tables, and derives warnings and running jobs from them.
package overview

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	// concurrency bounds the nodes that are queried at once.
	concurrency = 16
	// nodeTimeout bounds the queries to one node. A node that exceeds it is reported as not responding.
	nodeTimeout = 3 * time.Second
	// loginTimeout bounds the connection to a Cassandra node, which can take four ssh logins.
	loginTimeout = 20 * time.Second
	// recordsMax is shared among the nodes as their limit on events and log records, so that a large cluster does not
	// send more than a small one. Each node may still send recordsMin.
	recordsMax, recordsMin = 1000, 3
)

// Cluster is a cluster at one moment, as one node sees it.
type Cluster struct {
	At     time.Time      `json:"at"`
	About  report.Cluster `json:"about"`
	Nodes  []Node         `json:"nodes"` // sorted by datacenter, rack and address
	Series report.Series  `json:"series"`
	Step   time.Duration  `json:"step_nanos"` // the resolution of Series
	End    time.Time      `json:"end"`        // the end of the last step
	// Partial is parallel to the series. It marks the steps for which a node has no data, such as while it restarted.
	Partial []bool `json:"partial"`
	// Missing lists the nodes that are down or did not respond. No total includes them, not even for the past.
	Missing  []string             `json:"missing"`
	Events   []Event              `json:"events"` // newest first
	Log      []LogGroup           `json:"log"`    // errors before warnings, then newest first
	Tables   []Table              `json:"tables"` // sorted by name
	Movement report.DataMovement  `json:"movement"`
	Repairs  report.RepairStatus  `json:"repairs"`
	Backup   *report.BackupHealth `json:"backup,omitempty"` // nil unless backup is enabled
	Feeds    []report.FeedHealth  `json:"feeds,omitempty"`
	// Statements are the costliest of the last minutes; see Request.Statements.
	Statements report.Statements `json:"statements"`
	Problems   []string          `json:"problems"` // the cluster-wide queries that failed

	// Members are all members, even if Request.Only has restricted Nodes.
	Members []report.Member `json:"-"`
	// Gaps names the nodes that lack a step of the series, other than the newest one.
	Gaps []string `json:"-"`
	// Departures are the events that have removed a member, oldest first. Its history and its own events have gone with
	// it. They are nil unless requested.
	Departures []report.Event `json:"-"`
}

// Node is a cluster member together with the reports that it returned. Missing reports are left empty.
type Node struct {
	report.Member
	// Stores is the fraction of the data that ctl status shows as Owns. It is nil if the keyspaces differ in their
	// replication, in which case Member.Owns counts only primary ranges.
	Stores      *float64               `json:"-"`
	Series      report.Series          `json:"series"`
	MemoryBytes int64                  `json:"memory_bytes,omitempty"` // of the machine or container
	Host        *report.Host           `json:"-"`                      // nil unless requested
	Peers       []report.PeerLatency   `json:"-"`                      // nil unless requested
	Settings    []report.Setting       `json:"-"`                      // nil unless requested
	Events      []report.Event         `json:"-"`
	Log         []report.LogRecord     `json:"-"`
	Activity    []report.TableActivity `json:"activity"`
	Tables      []report.TableStats    `json:"-"`
	Jobs        []report.Job           `json:"jobs"`
	Hints       []report.PendingHints  `json:"hints"` // stored for other nodes
	Compactions report.CompactionStats `json:"compactions"`
	// the node's own streaming progress during a movement
	Copied     report.DataMovement `json:"copied"`
	FetchError string              `json:"fetch_error,omitempty"` // set if the node did not respond
	// DroppedSnapshotBytes is what the snapshots of dropped tables take, if tables were requested.
	DroppedSnapshotBytes int64 `json:"-"`

	last int64 // the number of the last step in Series; see report.History.Step
	step int64 // the step length in seconds
}

// Responded reports whether the node has returned its reports.
func (n *Node) Responded() bool { return n.Liveness != report.Down && n.FetchError == "" }

// Table is the size and load of a table, summed over the nodes that responded. A negative value means unknown.
type Table struct {
	Keyspace    string  `json:"keyspace"`
	Name        string  `json:"name"`
	LoadBytes   int64   `json:"load_bytes"`   // on disk, including indexes and all replicas
	MemoryBytes int64   `json:"memory_bytes"` // in memtables
	SSTables    int     `json:"sstables"`
	Reads       float32 `json:"reads"` // replica reads per second
	Writes      float32 `json:"writes"`
	ReadP99     float32 `json:"read_p99"` // microseconds, on the slowest node
	WriteP99    float32 `json:"write_p99"`

	GarbageBytes  int64 `json:"-"` // an estimate, and a part of LoadBytes; unknown until all nodes have measured it
	SnapshotBytes int64 `json:"-"` // see report.TableStats.ExclusiveSnapshotBytes
}

// Bytes returns the size of the table on disk and in memory. It is negative if unknown.
func (t Table) Bytes() int64 { return t.LoadBytes + t.MemoryBytes }

// Request selects what Collect returns.
type Request struct {
	History report.HistoryRequest
	// Tables also collects table sizes, which is more expensive.
	Tables bool
	// Hosts also collects the volumes and certificates of each node.
	Hosts bool
	// Peers also collects the latencies from each node to all others.
	Peers bool
	// Settings also collects the configuration of each node.
	Settings bool
	// Departures also finds the members that have left, and marks the steps that lack them as partial.
	Departures bool
	// Events is the most events of each kind, and Log the most warnings and errors, that each node returns.
	Events, Log int
	// Statements is how many statements to list.
	Statements int
	// Only restricts the view to the node with this address, name or host ID.
	Only string
}

// Collect gathers the view of a cluster. It reads the ring and other cluster-wide state from the first node argument.
// It then queries each live member, using the function argument to get a client for that member. It fails only if the
// ring cannot be read; other errors are recorded in the result.
func Collect(
	ctx context.Context, here operation.Node, to func(m *report.Member) operation.Node, q Request,
) (*Cluster, error) {
	ring, err := operation.Ring.Ask(ctx, here, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}

	c := &Cluster{At: time.Now().UTC(), Backup: ring.Backup, Feeds: ring.Feeds, Members: ring.Members}
	note := func(what string, err error) {
		if err != nil && report.KindOf(err) != report.Unsupported { // as on Cassandra
			c.Problems = append(c.Problems, what+": "+err.Error())
		}
	}

	c.About, err = operation.DescribeCluster.Ask(ctx, here, report.Empty{})
	note("cluster description", err)
	c.Movement, err = operation.Movement.Ask(ctx, here, report.Empty{})
	note("movement status", err)
	c.Repairs, err = operation.RepairStatus.Ask(ctx, here, report.TablesRequest{})
	note("repair status", err)

	for _, m := range ring.Members {
		if q.Only == "" || IsNamed(&m, q.Only) {
			n := Node{Member: m}
			if ring.Effective {
				n.Stores = m.Owns
			}
			c.Nodes = append(c.Nodes, n)
		}
	}
	slices.SortFunc(c.Nodes, func(a, b Node) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), cmp.Compare(a.Rack, b.Rack),
			report.CompareAddresses(a.Address, b.Address), cmp.Compare(a.Port, b.Port))
	})

	share := max(recordsMax/max(len(c.Nodes), 1), recordsMin)
	q.Events, q.Log = min(q.Events, share), min(q.Log, share)

	var g errgroup.Group
	g.SetLimit(concurrency)
	if q.Statements > 0 {
		g.Go(func() (err error) {
			c.Statements, err = operation.Statements.Ask(ctx, here, report.StatementsRequest{Limit: q.Statements})
			note("statement statistics", err)
			return nil
		})
	}

	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.Liveness == report.Down {
			continue
		}
		g.Go(func() error {
			at := to(&n.Member)
			err := logIn(ctx, at)
			if err == nil {
				ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
				defer cancel()
				err = n.ask(ctx, at, q, c.Moves())
			}
			if err != nil {
				n.FetchError = err.Error()
			}
			return nil
		})
	}

	_ = g.Wait() // errors are recorded per node
	c.add()
	if q.Departures {
		note("list of former members", c.addDepartures(ctx, to))
	}
	return c, nil
}

// IsNamed reports whether name is a member's address, its address and port if that address is shared, or its host ID.
func IsNamed(m *report.Member, name string) bool {
	return name == m.Address || name == m.Name() || name == m.HostID
}

// addDepartures asks the node with the longest history, because a younger one has not seen the earlier departures.
func (c *Cluster) addDepartures(ctx context.Context, to func(m *report.Member) operation.Node) error {
	var oldest *Node
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if n.Responded() && (oldest == nil || len(n.Series.Reads) > len(oldest.Series.Reads)) {
			oldest = n
		}
	}
	if oldest == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	events, err := operation.Events.Ask(ctx, to(&oldest.Member), report.EventsRequest{})
	for _, e := range events.Events {
		if e.Departed() == "" {
			continue
		}
		c.Departures = append(c.Departures, e)
		for step := range c.Partial {
			if e.Time.After(c.Begin().Add(time.Duration(step) * c.Step)) {
				c.Partial[step] = true
			}
		}
	}
	return err
}

// Begin returns the beginning of the first step.
func (c *Cluster) Begin() time.Time { return c.End.Add(-time.Duration(len(c.Partial)) * c.Step) }

// logIn connects to a node that has a connection of its own, as a Cassandra node does. Within nodeTimeout, a slow login
// would be canceled at every refresh, and the node would never be shown.
func logIn(ctx context.Context, at operation.Node) error {
	node, ok := at.(interface{ Greet(context.Context) error })
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	return node.Greet(ctx)
}

// Moves reports whether a movement is in progress.
func (c *Cluster) Moves() bool { return c.Movement.Phase != "" && c.Movement.Phase != "none" }

func (n *Node) ask(ctx context.Context, at operation.Node, q Request, moving bool) error {
	h, err := operation.History.Ask(ctx, at, q.History)
	if err != nil && report.KindOf(err) != report.Unsupported { // as on Cassandra
		return err
	}
	n.Series = h.Series
	n.Activity = h.Tables
	n.last = h.Step
	n.step = h.StepSeconds
	n.MemoryBytes = h.MemoryBytes

	if q.Hosts {
		if host, err := operation.Host.Ask(ctx, at, report.Empty{}); err == nil {
			n.Host = &host
		}
	}
	if q.Peers {
		if latencies, err := operation.PeerLatencies.Ask(ctx, at, report.Empty{}); err == nil {
			n.Peers = latencies.Peers
		}
	}
	if q.Settings {
		settings, err := operation.Settings.Ask(ctx, at, report.Empty{})
		if err != nil {
			return err
		}
		n.Settings = settings.Settings
	}
	if q.Events > 0 {
		if events, err := operation.Events.Ask(ctx, at, report.EventsRequest{Limit: q.Events}); err == nil {
			n.Events = events.Events
		}
	}
	if q.Log > 0 {
		if log, err := operation.Logs.Ask(ctx, at, report.LogsRequest{Problems: true, Limit: q.Log}); err == nil {
			n.Log = log.Records
		}
	}

	if jobs, err := operation.Jobs.Ask(ctx, at, report.Empty{}); err == nil {
		n.Jobs = jobs.Jobs
	}
	if hints, err := operation.ListPendingHints.Ask(ctx, at, report.Empty{}); err == nil {
		n.Hints = hints.Hints
	}
	if moving {
		n.Copied, _ = operation.Movement.Ask(ctx, at, report.Empty{}) // best effort
	}

	n.Compactions, err = operation.CompactionStats.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	if q.Tables {
		tables, err := tableSizes(ctx, at)
		if err != nil {
			return err
		}
		n.Tables = tables.Tables
		n.DroppedSnapshotBytes = tables.DroppedSnapshotBytes
	}
	return nil
}

// tableSizes returns at least the sizes and request counts of all tables. A Cassandra node offers a cheaper way to get
// just those.
func tableSizes(ctx context.Context, at operation.Node) (report.TableList, error) {
	if cheap, ok := at.(interface {
		TableSizes(context.Context) (report.TableList, error)
	}); ok {
		return cheap.TableSizes(ctx)
	}
	return operation.TableStats.Ask(ctx, at, report.TablesRequest{})
}

// add combines the reports of the nodes. It sums rates and takes the maximum of latencies.
func (c *Cluster) add() {
	c.addTables()
	c.addEvents()
	c.addLog()

	var last int64
	length := 0
	for i := range c.Nodes {
		n := &c.Nodes[i]
		if !n.Responded() {
			c.Missing = append(c.Missing, n.Name())
		}
		if n.step > 0 {
			c.Step = time.Duration(n.step) * time.Second
		}
		last, length = max(last, n.last), max(length, len(n.Series.Reads))
	}
	if length == 0 {
		return
	}

	c.End = time.Unix(last*int64(c.Step/time.Second), 0).UTC()
	c.Partial = make([]bool, length)
	for i := range c.Nodes {
		// The steps before a node's series begins are complete without it: the node or the table is new.
		n := &c.Nodes[i]
		begin := length - len(n.Series.Reads) - int(min(last-n.last, int64(length)))
		hasGap := false
		for at := max(begin, 0); at < length && len(n.Series.Reads) > 0; at++ {
			if at-begin >= len(n.Series.Reads) || n.Series.Reads[at-begin] < 0 {
				c.Partial[at] = true
				hasGap = hasGap || at < length-1
			}
		}
		if hasGap {
			c.Gaps = append(c.Gaps, n.Name())
		}
	}

	plus := func(a, b float32) float32 { return a + b }
	larger := func(a, b float32) float32 { return max(a, b) }
	for _, column := range []struct {
		of   func(*report.Series) *[]float32
		join func(a, b float32) float32
	}{
		{func(s *report.Series) *[]float32 { return &s.Reads }, plus},
		{func(s *report.Series) *[]float32 { return &s.Writes }, plus},
		{func(s *report.Series) *[]float32 { return &s.Errors }, plus},
		{func(s *report.Series) *[]float32 { return &s.ReplicaReads }, plus},
		{func(s *report.Series) *[]float32 { return &s.ReplicaWrites }, plus},
		{func(s *report.Series) *[]float32 { return &s.ReadP50 }, larger},
		{func(s *report.Series) *[]float32 { return &s.ReadP99 }, larger},
		{func(s *report.Series) *[]float32 { return &s.WriteP50 }, larger},
		{func(s *report.Series) *[]float32 { return &s.WriteP99 }, larger},
	} {
		// A negative value marks a step for which no node has data.
		total := make([]float32, length)
		for i := range total {
			total[i] = -1
		}

		for i := range c.Nodes {
			n := &c.Nodes[i]
			values := *column.of(&n.Series)
			// This node's series may end earlier than the others, because its clock lags or because it responded
			// earlier.
			behind := int(last - n.last)
			for j, v := range values {
				at := length - len(values) - behind + j
				if at < 0 || at >= length || v < 0 {
					continue
				}
				if total[at] < 0 {
					total[at] = v
				} else {
					total[at] = column.join(total[at], v)
				}
			}
		}
		*column.of(&c.Series) = total
	}
}

// Latest returns the current value of one of the cluster's series, like Last. It prefers a step that all nodes have
// reported, because the newest one is often still missing on some.
func (c *Cluster) Latest(values []float32) float32 {
	for i := len(values) - 1; i >= max(len(values)-lastSteps, 0); i-- {
		if i < len(c.Partial) && !c.Partial[i] && values[i] >= 0 {
			return values[i]
		}
	}
	return Last(values)
}

// sum adds two values of which either may be unknown. The result is unknown only if both are.
func sum[T int | int64 | float32](a, b T) T {
	if a < 0 {
		return b
	}
	return a + max(b, 0)
}

func (c *Cluster) addTables() {
	byName := map[[2]string]*Table{}
	table := func(keyspace, name string) *Table {
		t := byName[[2]string{keyspace, name}]
		if t == nil {
			t = &Table{Keyspace: keyspace, Name: name, LoadBytes: -1, MemoryBytes: -1, SSTables: -1, Reads: -1,
				Writes: -1, GarbageBytes: -1, SnapshotBytes: -1}
			byName[[2]string{keyspace, name}] = t
		}
		return t
	}

	var unmeasured []*Table // their garbage
	for i := range c.Nodes {
		n := &c.Nodes[i]
		exists := map[[2]string]bool{}
		// Compute the load from the tables. Unlike the value in gossip, it is current and includes memtables.
		load := int64(0)
		for _, s := range n.Tables {
			exists[[2]string{s.Keyspace, s.Table}] = true
			load += s.DiskBytes() + s.MemtableBytes
			t := table(s.Keyspace, s.Table)
			t.LoadBytes, t.MemoryBytes = sum(t.LoadBytes, s.DiskBytes()), sum(t.MemoryBytes, s.MemtableBytes)
			t.SSTables = sum(t.SSTables, s.SSTables)
			t.SnapshotBytes = sum(t.SnapshotBytes, snapshotBytes(&s))
			if garbage := garbageBytes(&s); garbage >= 0 {
				t.GarbageBytes = sum(t.GarbageBytes, garbage)
			} else {
				unmeasured = append(unmeasured, t)
			}
			if s.Reads+s.Writes+s.RangeReads == 0 { // a table has no history until it is used
				t.Reads, t.Writes = sum(t.Reads, 0), sum(t.Writes, 0)
			}
		}
		if len(n.Tables) > 0 {
			n.LoadBytes = &load
		}

		// The history of a dropped table outlives it for a moment.
		hasListedAll := n.Responded() && len(n.Tables) > 0
		for _, a := range n.Activity {
			if hasListedAll && !exists[[2]string{a.Keyspace, a.Table}] {
				continue
			}
			t := table(a.Keyspace, a.Table)
			t.Reads, t.Writes = sum(t.Reads, a.Reads), sum(t.Writes, a.Writes)
			t.ReadP99, t.WriteP99 = max(t.ReadP99, a.ReadP99), max(t.WriteP99, a.WriteP99)
		}
	}

	for _, t := range unmeasured {
		t.GarbageBytes = -1
	}
	for _, t := range byName {
		c.Tables = append(c.Tables, *t)
	}
	slices.SortFunc(c.Tables, func(a, b Table) int {
		return cmp.Or(cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Name, b.Name))
	})
}

// garbageBytes returns a node's estimate of the garbage in a table, or -1 if it has none yet.
func garbageBytes(s *report.TableStats) int64 {
	switch {
	case s.SSTables == 0:
		return 0
	case s.Garbage == nil || s.Garbage.Bytes == nil:
		return -1
	}
	return *s.Garbage.Bytes
}

// snapshotBytes returns the space that the snapshots of a table take. An older node reports only an upper bound.
func snapshotBytes(s *report.TableStats) int64 {
	if s.IndexBytes == nil {
		return s.SnapshotBytes
	}
	return s.ExclusiveSnapshotBytes
}

// LastMinute returns the steps of a series that are in its last minute. It is empty if the steps are longer than that.
func (c *Cluster) LastMinute(values []float32) []float32 {
	if c.Step == 0 {
		return nil
	}
	return values[max(len(values)-int(time.Minute/c.Step), 0):]
}

// Peak returns the highest value of the last minute of a series, or -1 if it has none.
func (c *Cluster) Peak(values []float32) float32 {
	peak := float32(-1)
	for _, v := range c.LastMinute(values) {
		peak = max(peak, v)
	}
	return peak
}
