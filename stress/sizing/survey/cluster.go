package survey

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
)

// concurrencyMax limits the nodes that are read at once.
const concurrencyMax = 32

// cluster is the state of Read.
type cluster struct {
	Source
	cassandra bool
	seconds   float64        // between the samples
	members   map[string]int // the number of nodes by datacenter, including those that are down
	up        map[string]int
	nodes     []*node // those that are up
	tables    []*definition
}

// node is a node with its counters at both ends of the interval.
type node struct {
	address, datacenter string
	admin               operation.Node
	cql                 string
	before, after       sample
}

// tableSample is the statistics of a table on one node.
type tableSample struct {
	report.TableStats
	at time.Time
}

// sample is a node's counters at one time.
type sample struct {
	tables map[tableName]tableSample // user tables only
	// statements has what the node has coordinated since it started. Only Helenus has it.
	statements   report.Statements
	statementsAt time.Time
	// Only Cassandra has the remaining fields. latencies counts the requests that the node has coordinated for all
	// tables since it started, and coordinated is nil if the node's CQL port cannot be reached.
	latencies   report.Latencies
	coordinated *coordinated
}

// coordinated counts the client requests that a node has coordinated for each table since it started.
type coordinated struct {
	at            time.Time
	reads, writes map[tableName]int64
}

// discover finds the nodes and the tables.
func discover(ctx context.Context, src Source) (*cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	c := &cluster{Source: src, members: map[string]int{}, up: map[string]int{}}
	version, err := operation.Version.Ask(ctx, src.Node, report.Empty{})
	if err != nil {
		return nil, err
	}
	c.cassandra = version.IsCassandra()
	if c.cassandra && (strings.HasPrefix(version.Release, "2.") || strings.HasPrefix(version.Release, "3.")) {
		return nil, fmt.Errorf("release %s of Cassandra cannot describe its schema over CQL, which needs 4.0; write a "+
			"profile by hand, starting from ctl stress example", version.Release)
	}

	ring, err := operation.Status.Ask(ctx, src.Node, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}

	conn, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // never fails
	c.tables, err = readDefinitions(ctx, conn)
	if err != nil {
		return nil, err
	}
	addresses, err := cqlAddresses(ctx, conn)
	if err != nil {
		return nil, err
	}

	for _, m := range ring.Members {
		if strings.HasSuffix(m.Letters(), "J") { // a joining node has only a part of its data, and serves no reads
			continue
		}
		c.members[m.Datacenter]++
		if m.Liveness == report.Up {
			c.up[m.Datacenter]++
			c.nodes = append(c.nodes, &node{address: m.Address, datacenter: m.Datacenter, admin: src.Member(m.HostID),
				cql: addresses[strings.ReplaceAll(m.HostID, "-", "")]})
		}
	}

	for _, datacenter := range c.datacenters() {
		if c.up[datacenter] == 0 {
			return nil, fmt.Errorf("all nodes of %s are down; try again when one is up", datacenter)
		}
	}

	// If the statistics came from one cluster and the schema from another, the result would be wrong but look
	// plausible.
	if !slices.ContainsFunc(c.nodes, func(n *node) bool { return n.cql != "" }) {
		return nil, fmt.Errorf("%s belongs to another cluster; name the right CQL address with --cql", src.CQL)
	}
	return c, nil
}

func (c *cluster) datacenters() []string { return slices.Sorted(maps.Keys(c.members)) }

func (c *cluster) connect(ctx context.Context) (*client.Conn, error) {
	conn, err := c.Connect(ctx, c.CQL)
	if err != nil {
		return nil, fmt.Errorf("read the schema from %s: %w; set the address with --cql, and a login that "+
			"differs from that of the admin port with --cql-username and --cql-certfile", c.CQL, err)
	}
	return conn, nil
}

// cqlAddresses returns the nodes' CQL addresses by their host IDs in hexadecimal.
func cqlAddresses(ctx context.Context, conn *client.Conn) (map[string]string, error) {
	members, err := client.Members(ctx, conn, conn.Addr())
	addresses := map[string]string{}
	for _, m := range members {
		addresses[fmt.Sprintf("%x", m.Record["host_id"])] = m.Address
	}
	return addresses, err
}

// count samples all nodes before and after the interval.
func (c *cluster) count(ctx context.Context) error {
	if err := c.sampleAll(ctx); err != nil {
		return err
	}
	start := time.Now()
	c.Wait(ctx)
	c.seconds = time.Since(start).Seconds()
	if err := c.sampleAll(ctx); err != nil {
		return err
	}
	for _, n := range c.nodes {
		for name, after := range n.after.tables {
			if before := n.before.tables[name]; after.Reads < before.Reads || after.Writes < before.Writes {
				return fmt.Errorf("the counters of %s on %s were reset, as by a restart; try again", name, n.address)
			}
		}
	}
	return nil
}

func (c *cluster) sampleAll(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrencyMax)
	for _, n := range c.nodes {
		g.Go(func() (err error) {
			n.before = n.after
			n.after, err = c.sample(ctx, n)
			if err != nil {
				return fmt.Errorf("read the statistics of %s: %w", n.address, err)
			}
			return nil
		})
	}
	return g.Wait()
}

func (c *cluster) sample(ctx context.Context, n *node) (s sample, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// This comes first, so that the time to connect does not count as part of the interval.
	if c.cassandra {
		s.latencies, err = operation.ProxyHistograms.Ask(ctx, n.admin, report.Empty{})
	} else {
		s.statements, err = operation.NodeStatements.Ask(ctx, n.admin, report.StatementsRequest{Total: true})
		s.statementsAt = time.Now()
	}
	if err != nil {
		return s, err
	}

	s.tables = map[tableName]tableSample{}
	for i, d := range c.tables {
		if i > 0 && d.keyspace == c.tables[i-1].keyspace {
			continue
		}

		// JMX is slow. Asking for each keyspace leaves out the many system tables, and gives more exact times.
		start := time.Now()
		list, err := operation.TableStats.Ask(ctx, n.admin, report.TablesRequest{Keyspace: d.keyspace})
		if err != nil {
			return s, err
		}
		at := start.Add(time.Since(start) / 2)
		for _, t := range list.Tables {
			s.tables[tableName{t.Keyspace, t.Table}] = tableSample{t, at}
		}
	}

	if c.cassandra {
		s.coordinated = c.readCoordinated(ctx, n.cql)
	}
	return s, nil
}

// readCoordinated returns nil after any error, because the rates can also be estimated from the replicas' counters.
func (c *cluster) readCoordinated(ctx context.Context, address string) *coordinated {
	conn, err := c.Connect(ctx, address)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }() // never fails
	out := &coordinated{reads: map[tableName]int64{}, writes: map[tableName]int64{}}
	read := func(view string, into map[tableName]int64) error {
		rows, err := conn.QueryRecords(ctx, "SELECT keyspace_name, table_name, count FROM system_views."+view)
		for _, r := range rows {
			into[nameIn(r, "table_name")], _ = r["count"].(int64)
		}
		return err
	}
	if read("coordinator_write_latency", out.writes) != nil || read("coordinator_read_latency", out.reads) != nil {
		return nil
	}
	out.at = time.Now()
	return out
}

// countsByTable reports whether all nodes of Cassandra have counted the client requests of each table.
func (c *cluster) countsByTable() bool {
	return !slices.ContainsFunc(c.nodes, func(n *node) bool {
		return n.before.coordinated == nil || n.after.coordinated == nil
	})
}

// assumptions lists what is assumed for all tables.
func (c *cluster) assumptions() []string {
	all := []string{
		fmt.Sprintf("The mean rates of these %.0f seconds are the peak. Run this at the busiest time, or raise rate.",
			c.seconds),
		"The data does not grow, and expires only by its table's default TTL. Add growth or ttl if it does.",
		"There is no skew: all data is equally likely to be read. Give ctl size a full query log, or add hot.",
	}
	if c.cassandra {
		all = append(all, "Every write is an insert, and every read is a SELECT * from one partition.",
			"Writes have the consistency level of reads. A batch counts as one write for each of its partitions.")
	} else {
		all = append(all, c.statementAssumptions()...)
	}
	if c.cassandra && !c.countsByTable() {
		all = append(all, "All tables are read at the same consistency level and written from the same datacenters, "+
			"because client requests could only be counted for all tables together.")
	}
	for _, datacenter := range c.datacenters() {
		if down := c.members[datacenter] - c.up[datacenter]; down > 0 {
			all = append(all, fmt.Sprintf("The nodes of %s that are down (%d) have as much data as the others.",
				datacenter, down))
		}
	}
	return all
}
