// Package survey describes the load of a running Cassandra or Helenus cluster as stress profiles and a need, for
// ctl size --from; see docs/operations/sizing.md.
//
// It reads the schema over CQL, and the nodes' statistics over JMX or the admin API. It never reads a user table.
package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/cql/client"
	"helenus/internal/escape"
	"helenus/stress/campaign"
	"helenus/stress/ops"
)

// Source is the cluster to read.
type Source struct {
	Node    operation.Node
	Member  func(hostID string) operation.Node
	CQL     string // host:port of one node
	Connect func(ctx context.Context, address string) (*client.Conn, error)
	// Wait returns when requests have been counted for long enough.
	Wait func(ctx context.Context)
}

// Survey is the load of a cluster.
type Survey struct {
	Seconds     float64  `json:"seconds"` // for which requests were counted
	Datacenters []string `json:"datacenters"`
	Tables      []*Table `json:"tables"`
	LeftOut     []string `json:"left_out"`    // tables, each with the reason
	Assumptions []string `json:"assumptions"` // those that apply to all tables
}

// Table is the load of one table. Sizes are those of one replica, and rates are client operations per second.
type Table struct {
	Name        string             `json:"name"`
	File        string             `json:"file"` // a name for Profile, without a directory
	Profile     string             `json:"-"`
	Reads       float64            `json:"reads"`
	Writes      float64            `json:"writes"`
	Rates       map[string]float64 `json:"rates"`    // reads and writes, by datacenter
	Replicas    map[string]int     `json:"replicas"` // by datacenter
	Consistency string             `json:"consistency"`
	Operations  []Operation        `json:"operations"`

	DiskBytes        float64 `json:"disk_bytes"`
	Rows             float64 `json:"rows"`
	RowBytes         float64 `json:"row_bytes"` // on disk
	RowsPerPartition float64 `json:"rows_per_partition"`
	RowsPerRead      float64 `json:"rows_per_read"`
	RowsPerWrite     float64 `json:"rows_per_write"`
	// Fitted reports whether the profile's rows are as large on disk as the table's.
	Fitted      bool     `json:"fitted"`
	Assumptions []string `json:"assumptions"`
}

// Operation is an operation of a table's profile.
type Operation struct {
	Name string  `json:"name"`
	Rate float64 `json:"rate"` // per second
}

func (t *Table) addOperation(name string, rate float64) {
	if rate > 0 {
		t.Operations = append(t.Operations, Operation{name, rate})
	}
}

func (t *Table) assume(format string, args ...any) {
	t.Assumptions = append(t.Assumptions, fmt.Sprintf(format, args...))
}

const (
	// shareMin is the share of the bytes or of the requests from which a table gets a profile.
	shareMin = 0.01
	// requestTimeout bounds the requests to one node, so that a frozen node causes an error.
	requestTimeout = 2 * time.Minute
)

// tableName identifies a table, a view, or the hidden table of an index, whose name is "table.index".
type tableName struct{ keyspace, table string }

func (n tableName) String() string { return n.keyspace + "." + n.table }

// definition is what the schema tables say about a table.
type definition struct {
	tableName
	replication, compression map[string]string
	views                    []tableName
	indexed                  bool
}

// Read surveys a cluster.
func Read(ctx context.Context, src Source) (*Survey, error) {
	c, err := discover(ctx, src)
	if err != nil {
		return nil, err
	}
	if err := c.count(ctx); err != nil {
		return nil, err
	}
	conn, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // never fails

	usages := make([]*usage, len(c.tables))
	var allBytes, allRequests float64
	for i, d := range c.tables {
		usages[i] = c.usageOf(d)
		allBytes += usages[i].allBytes()
		allRequests += usages[i].allRequests()
	}
	s := &Survey{Seconds: c.seconds, Datacenters: c.datacenters(), Assumptions: c.assumptions()}
	for i, d := range c.tables {
		bytes := ratio(usages[i].allBytes(), allBytes)
		requests := ratio(usages[i].allRequests(), allRequests)
		shares := fmt.Sprintf("%s has %.2f%% of the bytes and %.2f%% of the requests", d, 100*bytes, 100*requests)
		if max(bytes, requests) < shareMin {
			s.LeftOut = append(s.LeftOut, shares)
			continue
		}
		switch t, err := c.describe(ctx, conn, d, usages[i]); {
		case errors.Is(err, errUnsupported):
			s.LeftOut = append(s.LeftOut, fmt.Sprintf("%s, but %v", shares, err))
		case err != nil:
			return nil, fmt.Errorf("describe %s: %w", d, err)
		default:
			t.File = s.fileName(d.tableName)
			s.Tables = append(s.Tables, t)
		}
	}
	if len(s.Tables) == 0 {
		text := "found no table with data or requests to write a profile for; start from ctl stress example instead"
		for _, line := range s.LeftOut {
			text += "\n" + escape.Line(line)
		}
		return nil, errors.New(text)
	}
	return s, nil
}

// errUnsupported means that a table has to be left out.
var errUnsupported = errors.New("no profile can be written for it")

// readDefinitions returns the user tables, sorted by name.
func readDefinitions(ctx context.Context, conn *client.Conn) ([]*definition, error) {
	rows := map[string][]client.Record{}
	for _, table := range []string{"keyspaces", "tables", "views", "indexes"} {
		var err error
		rows[table], err = conn.QueryRecords(ctx, "SELECT * FROM system_schema."+table)
		if err != nil {
			return nil, fmt.Errorf("read system_schema.%s: %w", table, err)
		}
	}

	replication := map[string]map[string]string{}
	for _, r := range rows["keyspaces"] {
		replication[r.Text("keyspace_name")] = r.TextMap("replication")
	}

	var all []*definition
	byName := map[tableName]*definition{}
	for _, r := range rows["tables"] {
		if name := nameIn(r, "table_name"); !overview.IsSystem(name.keyspace) {
			byName[name] = &definition{tableName: name, replication: replication[name.keyspace],
				compression: r.TextMap("compression")}
			all = append(all, byName[name])
		}
	}

	for _, r := range rows["views"] {
		if base := byName[nameIn(r, "base_table_name")]; base != nil {
			base.views = append(base.views, nameIn(r, "view_name"))
		}
	}
	for _, r := range rows["indexes"] {
		if base := byName[nameIn(r, "table_name")]; base != nil {
			base.indexed = true
		}
	}

	slices.SortFunc(all, func(a, b *definition) int { return cmp.Compare(a.String(), b.String()) })
	return all, nil
}

func nameIn(r client.Record, column string) tableName {
	return tableName{r.Text("keyspace_name"), r.Text(column)}
}

// describe derives a table's load and profile.
func (c *cluster) describe(ctx context.Context, conn *client.Conn, d *definition, u *usage) (*Table, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	schema, err := ops.ReadSchema(ctx, conn, d.keyspace, d.table)
	if err != nil {
		return nil, err
	}
	t := &Table{Name: d.String()}
	copies := c.setReplicas(t, d.replication)
	if copies == 0 {
		return nil, fmt.Errorf("%w: its keyspace has no replicas in the datacenters that have nodes", errUnsupported)
	}
	draft := &campaign.Draft{Schema: schema, Varied: true}
	if c.cassandra {
		c.setLoadFromCounters(t, u, copies)
	} else {
		c.setLoadFromStatements(t, draft, u, copies, func(cql string) bool { return canBind(ctx, conn, schema, cql) })
	}
	if err := setShape(t, draft, d, u, copies); err != nil {
		return nil, fmt.Errorf("%w: %w", errUnsupported, err)
	}
	draft.Comments = append([]string{"Written by ctl size --from for " + t.Name + ". Check what was assumed:"},
		bullets(t.Assumptions)...)
	t.Profile, err = draft.Text(ctx, conn)
	return t, err
}

// setReplicas sets the table's replicas by datacenter, and returns how many copies of a row the cluster has.
func (c *cluster) setReplicas(t *Table, replication map[string]string) (copies float64) {
	factor := func(key string) int {
		all, _, _ := strings.Cut(replication[key], "/") // transient replicas follow the slash
		n, _ := strconv.Atoi(all)                       // a missing option means no replicas
		return n
	}
	simple := factor("replication_factor")
	members := 0
	for _, n := range c.members {
		members += n
	}
	t.Replicas = map[string]int{}
	for datacenter, nodes := range c.members {
		n := factor(datacenter)
		if simple > 0 {
			n = max(simple*nodes/members, 1)
		}
		if n > 0 {
			t.Replicas[datacenter] = min(n, nodes)
			copies += float64(min(n, nodes))
		}
	}
	if simple > 0 && len(c.members) > 1 {
		t.assume("SimpleStrategy ignores datacenters, so its %d replicas are divided among them by size.", simple)
		return float64(min(simple, members))
	}
	return copies
}

// ratio returns a/b, or 0 if b is not positive.
func ratio(a, b float64) float64 {
	if b <= 0 {
		return 0
	}
	return a / b
}
