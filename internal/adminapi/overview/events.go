package overview

import (
	"cmp"
	"slices"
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
			all = append(all, Event{e, []string{c.Nodes[i].Address}})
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

// LogGroup is the recent warnings or errors that have the same message. The record is the newest of them.
type LogGroup struct {
	report.LogRecord
	Node  string   `json:"node"`  // the address of the node that logged the newest record
	Nodes []string `json:"nodes"` // all nodes that logged the message
	Count int      `json:"count"` // among the records that were fetched, so there may have been more
}

// addLog groups the log records of all nodes.
func (c *Cluster) addLog() {
	groups := map[[2]string]int{} // an index into c.Log
	for i := range c.Nodes {
		address := c.Nodes[i].Address
		for _, r := range c.Nodes[i].Log {
			k := [2]string{r.Level, r.Message}
			if _, ok := groups[k]; !ok {
				groups[k] = len(c.Log)
				c.Log = append(c.Log, LogGroup{})
			}
			g := &c.Log[groups[k]]
			g.Count++
			if !r.Time.Before(g.Time) {
				g.LogRecord, g.Node = r, address
			}
			if len(g.Nodes) == 0 || g.Nodes[len(g.Nodes)-1] != address {
				g.Nodes = append(g.Nodes, address)
			}
		}
	}
	slices.SortFunc(c.Log, func(a, b LogGroup) int { // ERROR sorts before WARN
		return cmp.Or(cmp.Compare(a.Level, b.Level), b.Time.Compare(a.Time), cmp.Compare(a.Message, b.Message))
	})
}
