package console

import (
	"cmp"
	"context"
	"html/template"
	"net/http"
	"slices"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

const (
	// These limit the lists on the overview page.
	busiestMax      = 4
	costliestMax    = 5
	latestEventsMax = 6
	latestErrorsMax = 5
	// recordsMax limits the pages of events and of the log.
	recordsMax = 200
)

type overviewPage struct {
	*overview.Cluster
	Charts       []template.HTML
	Rings        []ringPicture
	Doctor       *diagnosis
	LatestEvents eventList
	LatestErrors logList
	Work         []overview.Work
	Busiest      []overview.Table
	Costliest    statementTable
}

func (c *Console) overview(ctx context.Context, _ *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{History: out.span(), Tables: true,
		Events: latestEventsMax, Log: 4 * latestErrorsMax, Statements: costliestMax})
	if err != nil {
		return err
	}
	p := &overviewPage{
		Cluster: cluster,
		Rings:   rings(cluster, nil),
		Work:    cluster.Work(),
		Busiest: cluster.UserTables(),
	}
	p.Charts = trafficCharts(cluster)
	brief, cancel := context.WithTimeout(ctx, diagnosisWait)
	defer cancel()
	p.Doctor = c.diagnose(brief, false)
	p.LatestEvents = eventList{out.At, cluster.Events[:min(len(cluster.Events), latestEventsMax)]}
	recent := slices.DeleteFunc(slices.Clone(cluster.Log),
		func(g overview.LogGroup) bool { return out.At.Sub(g.Time) > 12*time.Hour })
	p.LatestErrors = logList{out.At, recent[:min(len(recent), latestErrorsMax)]}
	overview.Busiest(p.Busiest)
	p.Busiest = p.Busiest[:min(len(p.Busiest), busiestMax)]
	p.Costliest = newStatementTable(&cluster.Statements, statementChoices{}, out.At)
	out.Title = "Overview"
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

type nodePage struct {
	*overview.Cluster
	Node         *overview.Node
	Info         report.Info
	Certificates []certificate
	Charts       []template.HTML
	Work         []overview.Work
}

func (c *Console) node(ctx context.Context, r *http.Request, out *content) error {
	name := cmp.Or(r.URL.Query().Get("id"), c.opt.Address)
	cluster, err := c.look(ctx,
		overview.Request{History: out.span(), Only: name, Tables: true, Hosts: true})
	if err != nil {
		return err
	}
	if len(cluster.Nodes) == 0 {
		return report.Errorf(report.NotFound, "No node has the address or host ID %s.", name)
	}
	p := &nodePage{Cluster: cluster, Node: &cluster.Nodes[0], Work: cluster.Work()}
	if p.Node.Responded() {
		p.Charts = append(trafficCharts(cluster), resourceCharts(cluster, p.Node)...)
		p.Certificates = c.certificates(ctx, cluster, out.At)
		p.Info, err = operation.Info.Ask(ctx, c.to(&p.Node.Member), report.Empty{})
		if err != nil {
			return err
		}
	}
	out.Title = p.Node.Address
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

type tablesPage struct {
	Keyspaces []keyspaceTables
	Missing   []string
	System    bool // list system keyspaces instead of user keyspaces
}

type keyspaceTables struct {
	report.Keyspace
	Tables []overview.Table
}

func (c *Console) tables(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Tables: true})
	if err != nil {
		return err
	}
	p := &tablesPage{Missing: cluster.Missing, System: r.URL.Query().Get("system") != ""}
	for _, ks := range cluster.About.Keyspaces {
		if overview.IsSystem(ks.Name) != p.System {
			continue
		}
		one := keyspaceTables{Keyspace: ks}
		for _, t := range cluster.Tables {
			if t.Keyspace == ks.Name {
				one.Tables = append(one.Tables, t)
			}
		}
		p.Keyspaces = append(p.Keyspaces, one)
	}
	out.Title = "Tables"
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

type tablePage struct {
	*overview.Cluster
	Table  overview.Table
	Charts []template.HTML
	Nodes  []tableAtNode
	// Deleted is the node that keeps the most deleted data, or nil if none keeps any.
	Deleted *tableAtNode
	Largest largestPartitions
}

// largestPartitions lists the large partitions of one node: the node with the largest partition.
type largestPartitions struct {
	Address    string
	Bytes      float64 // 0 if no node has a large partition
	Partitions []report.LargePartition
	Err        error
}

type tableAtNode struct {
	Address string
	report.TableStats
}

func (c *Console) table(ctx context.Context, r *http.Request, out *content) error {
	name := r.URL.Query().Get("name")
	cluster, err := c.look(ctx,
		overview.Request{Tables: true, History: report.HistoryRequest{Long: out.Long, Table: name}})
	if err != nil {
		return err
	}

	p := &tablePage{Cluster: cluster}
	for _, t := range cluster.Tables {
		if t.Keyspace+"."+t.Name == name {
			p.Table = t
		}
	}
	if p.Table.Name == "" {
		return report.Errorf(report.NotFound, "Table %s does not exist.", name)
	}

	var largestAt *report.Member
	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		for _, t := range n.Tables {
			if t.Keyspace+"."+t.Table != name {
				continue
			}
			at := tableAtNode{n.Address, t}
			p.Nodes = append(p.Nodes, at)
			if len(t.Retention.Holds) > 0 && (p.Deleted == nil || t.Retention.Retained > p.Deleted.Retention.Retained) {
				p.Deleted = &at
			}
			if t.HasLargePartitions && t.PartitionBytes.Max > p.Largest.Bytes {
				largestAt, p.Largest = &n.Member, largestPartitions{Address: n.Address, Bytes: t.PartitionBytes.Max}
			}
		}
	}

	if largestAt != nil {
		p.Largest.Partitions, p.Largest.Err = c.largePartitions(ctx, largestAt, &p.Table)
	}

	p.Charts = tableCharts(cluster)
	out.Title = name
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

func (c *Console) largePartitions(
	ctx context.Context, at *report.Member, t *overview.Table,
) ([]report.LargePartition, error) {
	if need := operation.LargePartitions.Spec.Level; operation.CallerOf(ctx).Level < need {
		return nil, report.Errorf(report.Forbidden, "Partition keys need the access level %s.", need)
	}
	list, err := operation.LargePartitions.Ask(ctx, c.to(at),
		report.TablesRequest{Keyspace: t.Keyspace, Tables: []string{t.Name}})
	return list.Partitions, err
}

// eventList is the data of the "events" template.
type eventList struct {
	Now    time.Time
	Events []overview.Event
}

type eventsPage struct {
	eventList
	Kind    report.EventKind // empty: all
	Kinds   []report.EventKind
	Missing []string
	Hidden  bool // the viewer may not see users and details
}

func (c *Console) events(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Events: recordsMax})
	if err != nil {
		return err
	}
	p := &eventsPage{eventList: eventList{Now: out.At}, Kind: report.EventKind(r.URL.Query().Get("kind")),
		Missing: cluster.Missing, Hidden: operation.CallerOf(ctx).Level < operation.Administer}
	for _, e := range cluster.Events {
		if !slices.Contains(p.Kinds, e.Kind) {
			p.Kinds = append(p.Kinds, e.Kind)
		}
		if (p.Kind == "" || p.Kind == e.Kind) && len(p.Events) < recordsMax {
			p.Events = append(p.Events, e)
		}
	}
	slices.Sort(p.Kinds)
	out.Title = "Events"
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

// logList is the data of the "log" template.
type logList struct {
	Now    time.Time
	Groups []overview.LogGroup
}

type logPage struct {
	logList
	Node    string // the address, if only one node is shown
	Missing []string
}

// log shows the warnings and errors of the cluster grouped by message, or lists one node's warnings and errors
// individually.
func (c *Console) log(ctx context.Context, r *http.Request, out *content) error {
	name := r.URL.Query().Get("node")
	cluster, err := c.look(ctx, overview.Request{Log: recordsMax, Only: name})
	if err != nil {
		return err
	}
	p := &logPage{logList: logList{out.At, cluster.Log}, Missing: cluster.Missing}
	if name != "" {
		if len(cluster.Nodes) == 0 {
			return report.Errorf(report.NotFound, "No node has the address or host ID %s.", name)
		}
		p.Node, p.Groups = cluster.Nodes[0].Address, nil
		for _, record := range slices.Backward(cluster.Nodes[0].Log) {
			p.Groups = append(p.Groups, overview.LogGroup{LogRecord: record, Node: p.Node, Count: 1})
		}
	}
	out.Title = "Log"
	out.Cluster = cluster.About.Name
	out.Body = p
	return nil
}

type settingsPage struct {
	Node                string
	Members             []string
	Configured, Default []report.Setting
}

func (c *Console) settings(ctx context.Context, r *http.Request, out *content) error {
	p := &settingsPage{Node: cmp.Or(r.URL.Query().Get("node"), c.opt.Address)}
	ring, err := operation.Status.Ask(ctx, c.opt.Node, report.KeyspaceRequest{})
	if err != nil {
		return err
	}

	var at operation.Node
	for i := range ring.Members {
		m := &ring.Members[i]
		p.Members = append(p.Members, m.Address)
		if m.Address == p.Node || m.HostID == p.Node {
			p.Node, at = m.Address, c.to(m)
		}
	}
	if at == nil {
		return report.Errorf(report.NotFound, "No node has the address or host ID %s.", p.Node)
	}
	slices.SortFunc(p.Members, report.CompareAddresses)

	all, err := operation.Settings.Ask(ctx, at, report.Empty{})
	if err != nil {
		return err
	}
	for _, s := range all.Settings {
		if s.From == "default" {
			p.Default = append(p.Default, s)
		} else {
			p.Configured = append(p.Configured, s)
		}
	}

	about, err := operation.DescribeCluster.Ask(ctx, c.opt.Node, report.Empty{})
	out.Title = "Settings"
	out.Cluster = about.Name
	out.Body = p
	out.Every = 0
	return err
}

// span returns the part of the nodes' history that the page shows.
func (c *content) span() report.HistoryRequest {
	return report.HistoryRequest{Long: c.Long, Trend: c.Trend}
}
