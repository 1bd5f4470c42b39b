package migrate

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
	"helenus/internal/escape"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

// Cluster says how to reach one of the two clusters.
type Cluster struct {
	Node    operation.Node                     // any member
	Member  func(hostID string) operation.Node // returns another member
	CQL     string                             // host:port of any member
	Role    string                             // that Connect logs in as; needed only for the target
	Connect func(ctx context.Context, address string) (*client.Conn, error)
	// Direct returns the member at an IP address without relaying through Node, or nil if that is not possible. It is
	// needed only for the target.
	Direct func(address string) operation.Node
}

// Migration holds the settings that all steps share. Its methods must not be called concurrently.
type Migration struct {
	Source, Target Cluster
	// Include and Exclude select tables. Each entry is a keyspace or keyspace.table. An empty Include selects all
	// keyspaces except the system keyspaces.
	Include, Exclude []string
	Pause            []string // tables that need a pause although the source does not show it; as in Include
	Datacenter       string   // whose snapshots to load; by default the datacenter of Source.Node
	SkipRoles        bool
	Parallel         int // SSTables or token ranges that are processed at a time
	FS               vfs.FS
	StateDir         string    // holds the state, and the SSTables that are being loaded
	Progress         io.Writer // receives progress and warnings

	source, target *session
}

// open prepares the CQL sessions of a step, and returns the function that closes them.
func (m *Migration) open() func() {
	m.source = &session{name: "source", address: m.Source.CQL, connect: m.Source.Connect}
	m.target = &session{name: "target", address: m.Target.CQL, connect: m.Target.Connect}
	return func() {
		m.source.close()
		m.target.close()
	}
}

func (m *Migration) logf(format string, args ...any) {
	fmt.Fprintln(m.Progress, escape.Line(fmt.Sprintf(format, args...)))
}

func (m *Migration) warnf(format string, args ...any) { m.logf("ctl: warning: "+format, args...) }

// watch calls show periodically, until the returned function is called.
func watch(ctx context.Context, show func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for pause.For(ctx, 30*time.Second) {
			show()
		}
	}()
	return func() {
		cancel()
		<-stopped
	}
}

// name is the name of a table, or of another object in a keyspace.
type name struct{ keyspace, table string }

func (n name) String() string { return n.keyspace + "." + n.table }

func (n name) quoted() string { return types.QuoteName(n.keyspace) + "." + types.QuoteName(n.table) }

func (n name) in(patterns []string) bool {
	return slices.Contains(patterns, n.keyspace) || slices.Contains(patterns, n.String())
}

func (m *Migration) selects(n name) bool {
	return (len(m.Include) == 0 || n.in(m.Include)) && !n.in(m.Exclude)
}

// checkPatterns fails if an entry of Include, Exclude or Pause matches nothing on the source.
func (m *Migration) checkPatterns(c *catalog) error {
	for _, pattern := range slices.Concat(m.Include, m.Exclude, m.Pause) {
		if c.keyspaces[pattern] == nil && c.tables[pattern] == nil {
			return cli.Usagef("the source has no keyspace or table %s", pattern)
		}
	}
	return nil
}

// selected returns the tables that Include and Exclude select.
func (m *Migration) selected(c *catalog) (out []*table, err error) {
	for _, t := range c.sortedTables() {
		if m.selects(t.name) {
			out = append(out, t)
		}
	}
	if len(out) == 0 {
		return nil, cli.Errorf("no tables of the source are selected")
	}
	return out, nil
}

// membersParallelMax limits the members that are contacted at a time.
const membersParallelMax = 16

// forEach calls do for all members concurrently, and returns the first error. side names their cluster.
func forEach(side string, members []report.Member, do func(i int, m report.Member) error) error {
	var g errgroup.Group
	g.SetLimit(membersParallelMax)
	for i, member := range members {
		g.Go(func() error {
			if err := do(i, member); err != nil {
				return fmt.Errorf("%s node %s: %w", side, member.Address, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// bullets formats lines as an indented list.
func bullets(lines []string) (list string) {
	for _, line := range lines {
		list += "\n  - " + escape.Line(line)
	}
	return list
}
