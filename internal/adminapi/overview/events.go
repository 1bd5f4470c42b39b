package overview

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"time"

	"helenus/internal/adminapi/report"
)

// sameEventWithin is how far apart two nodes may record an event without an ID, such as a failure that each detects by
// itself.
const sameEventWithin = time.Minute

// Event is an event that one or more nodes have recorded. Its time is the earliest time at which any of them recorded
// it.
type Event struct {
	report.Event
	SeenBy []string `json:"seen_by"` // addresses
}

// addEvents merges the events of all nodes.
func (c *Cluster) addEvents() {
	var all []Event
	for i := range c.Nodes {
		for _, e := range c.Nodes[i].Events {
			all = append(all, Event{e, []string{c.Nodes[i].Name()}})
		}
	}
	slices.SortStableFunc(all, func(a, b Event) int { return a.Time.Compare(b.Time) })
	type key struct {
		kind     report.EventKind
		id, text string
	}
	latest := map[key]int{} // an index into c.Events
	for _, e := range all {
		k := key{e.Kind, e.ID, e.Text}
		if at, ok := latest[k]; ok {
			first := &c.Events[at]
			isRecentNodeEvent := e.Kind == report.NodeEvent && e.Time.Sub(first.Time) < sameEventWithin
			if e.ID != "" || (isRecentNodeEvent && !slices.Contains(first.SeenBy, e.SeenBy[0])) {
				first.SeenBy = append(first.SeenBy, e.SeenBy[0])
				continue
			}
		}
		latest[k] = len(c.Events)
		c.Events = append(c.Events, e)
	}
	slices.Reverse(c.Events)
}

// LogGroup is the recent warnings or errors that have the same message, and are about the same member. The record is the newest of them.
type LogGroup struct {
	report.LogRecord
	Node  string   `json:"node"`  // the address of the node that logged the newest record
	Nodes []string `json:"nodes"` // all nodes that logged the message
	Count int      `json:"count"` // among the records that were fetched, so there may have been more

	HostID string `json:"-"` // of Node
	// About names the member that the message is about, if any. AboutID is its host ID while it is a member.
	About   string `json:"-"`
	AboutID string `json:"-"`
}

// LogGroupOf returns the group of a single record that n has logged.
func (c *Cluster) LogGroupOf(n *Node, r report.LogRecord) LogGroup {
	g := LogGroup{LogRecord: r, Node: n.Name(), HostID: n.HostID, Nodes: []string{n.Name()}, Count: 1}
	fields := map[string]string{}
	for _, f := range r.Fields {
		fields[f.Key] = f.Value
	}

	// Without a host ID, an address counts only if it is a member's, because clients have addresses too.
	hostID, address := fields["host_id"], cmp.Or(fields["address"], fields["peer"], fields["node"])
	i := slices.IndexFunc(c.Members, func(m report.Member) bool {
		if hostID != "" {
			return m.HostID == hostID
		}
		return address == m.Name() || address == net.JoinHostPort(m.Address, strconv.Itoa(m.Port))
	})
	if i >= 0 {
		g.About, g.AboutID = c.Members[i].Name(), c.Members[i].HostID
	} else if hostID != "" {
		g.About = cmp.Or(address, hostID)
	}
	return g
}

// addLog groups the log records of all nodes.
func (c *Cluster) addLog() {
	groups := map[[3]string]int{} // an index into c.Log
	for i := range c.Nodes {
		for _, r := range c.Nodes[i].Log {
			one := c.LogGroupOf(&c.Nodes[i], r)
			k := [3]string{r.Level, r.Message, one.About}
			at, ok := groups[k]
			if !ok {
				groups[k] = len(c.Log)
				c.Log = append(c.Log, one)
				continue
			}

			g := &c.Log[at]
			g.Count++
			if !r.Time.Before(g.Time) {
				g.LogRecord = r
				g.Node, g.HostID = one.Node, one.HostID
			}
			if !slices.Contains(g.Nodes, one.Node) {
				g.Nodes = append(g.Nodes, one.Node)
			}
		}
	}
	slices.SortFunc(c.Log, func(a, b LogGroup) int { // ERROR sorts before WARN
		return cmp.Or(cmp.Compare(a.Level, b.Level), b.Time.Compare(a.Time), cmp.Compare(a.Message, b.Message))
	})
}
