package console

import (
	"cmp"
	"context"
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
	Charts       chartGroup
	Rings        []ringPicture
	Doctor       *diagnosis
	LatestEvents eventList
	LatestErrors logList
	Work         []overview.Work
	Busiest      []overview.Table
	Costliest    statementTable
}

func (c *Console) overview(ctx context.Context, _ *http.Request, out *content) error {
	t, err := c.timeline(ctx, overview.Request{Tables: true,
		Events: latestEventsMax, Log: 4 * latestErrorsMax, Statements: costliestMax}, out)
	if err != nil {
		return err
	}

	cluster := t.recent
	p := &overviewPage{
		Cluster: cluster,
		Rings:   rings(cluster, c.colors.of(cluster.Members), nil),
		Work:    cluster.Work(),
		Busiest: cluster.UserTables(),
	}
	p.Charts = t.group(t.trafficCharts(), t.latencyCharts())
	brief, cancel := context.WithTimeout(ctx, diagnosisWait)
	defer cancel()
	p.Doctor = c.diagnose(brief, cluster, false)
	p.LatestEvents = eventList{out.At, cluster.Events[:min(len(cluster.Events), latestEventsMax)]}
	recent := slices.DeleteFunc(slices.Clone(cluster.Log),
		func(g overview.LogGroup) bool { return out.At.Sub(g.Time) > 12*time.Hour })
	p.LatestErrors = logList{out.At, recent[:min(len(recent), latestErrorsMax)]}
	overview.Busiest(p.Busiest)
	p.Busiest = p.Busiest[:min(len(p.Busiest), busiestMax)]
	p.Costliest = newStatementTable(&cluster.Statements, statementChoices{}, out.At)
	c.show(out, "Overview", cluster, p)
	return nil
}

type nodePage struct {
	*overview.Cluster
	Node         *overview.Node
	Info         report.Info
	Certificates []certificate
	Charts       chartGroup
	Work         []overview.Work
}

func (c *Console) node(ctx context.Context, r *http.Request, out *content) error {
	name := cmp.Or(r.URL.Query().Get("id"), c.opt.HostID)
	t, err := c.timeline(ctx, overview.Request{Only: name, Tables: true, Hosts: true}, out)
	if err != nil {
		return err
	}

	cluster := t.recent
	if len(cluster.Nodes) == 0 {
		return report.Errorf(report.NotFound, "No node has the address or host ID %s.", name)
	}
	p := &nodePage{Cluster: cluster, Node: &cluster.Nodes[0], Work: cluster.Work()}
	if p.Node.Responded() {
		p.Charts = t.group(t.trafficCharts(), t.latencyCharts(), t.resourceCharts(p.Node))
		p.Certificates = c.certificates(ctx, cluster, out.At)
		p.Info, err = operation.Info.Ask(ctx, c.to(&p.Node.Member), report.Empty{})
		if err != nil {
			return err
		}
	}
	c.show(out, p.Node.Name(), cluster, p)
	return nil
}

// eventList is the data of the "events" template.
type eventList struct {
	Now    time.Time
	Events []overview.Event
}

type eventsPage struct {
	eventList
	Kind     report.EventKind // empty: all
	Kinds    []report.EventKind
	Missing  []string
	Departed []string // the former members, whose own events are gone
	Hidden   bool     // the viewer may not see users and details
}

func (c *Console) events(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Events: recordsMax, Departures: true})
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
	p.Departed = departedSince(cluster, time.Time{})
	c.show(out, "Events", cluster, p)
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
		p.Node, p.Groups = cluster.Nodes[0].Name(), nil
		for _, record := range slices.Backward(cluster.Nodes[0].Log) {
			p.Groups = append(p.Groups, cluster.LogGroupOf(&cluster.Nodes[0], record))
		}
	}
	c.show(out, "Log", cluster, p)
	return nil
}

// timeline returns the recent view that q asks for, and the view of the span that the page shows.
func (c *Console) timeline(ctx context.Context, q overview.Request, out *content) (t timeline, err error) {
	// A page of one node lacks nothing when another has left.
	q.Departures = q.Only == ""
	t.recent, err = c.look(ctx, q)
	t.past = t.recent
	if err != nil || (!out.Long && !out.Trend) {
		return t, err
	}

	span := report.HistoryRequest{Long: out.Long, Trend: out.Trend, Table: q.History.Table}
	t.past, err = c.look(ctx, overview.Request{History: span, Only: q.Only, Departures: q.Departures})
	return t, err
}
