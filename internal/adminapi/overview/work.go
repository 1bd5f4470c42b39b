package overview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/doctor"
)

// Work is a long-running activity on a node.
type Work struct {
	What string  `json:"what"`
	At   string  `json:"at"`   // the node's address
	Done float64 `json:"done"` // the fraction done; negative if unknown
	Left string  `json:"left"` // the remaining time, or a size
}

func share(done, total int64) float64 {
	if total <= 0 {
		return -1
	}
	return min(float64(done)/float64(total), 1)
}

// Work lists the running jobs, streams and compactions of all nodes.
func (c *Cluster) Work() (out []Work) {
	for i := range c.Nodes {
		n := &c.Nodes[i]
		isNode := func(name string) bool { return name == n.Address || name == report.WithHostID(n.Address, n.HostID) }
		isStreaming := c.Moves() && slices.ContainsFunc(c.Movement.Waits, isNode)
		for _, j := range n.Jobs {
			// These jobs wait for the streams, and would show the same work again with another estimate.
			repeatsStreams := isStreaming && (j.Kind == "bootstrap" || j.Kind == "move")
			if j.State != report.Running || repeatsStreams {
				continue
			}
			w := Work{What: strings.TrimSpace(j.Kind + " " + j.Target), At: n.Name(), Done: share(j.Done, j.Total)}
			if j.ETASeconds != nil {
				w.Left = Long(time.Duration(*j.ETASeconds)*time.Second) + " left"
			}
			out = append(out, w)
		}

		if isStreaming {
			w := Work{
				What: "streaming data from other nodes",
				At:   n.Name(),
				Done: share(n.Copied.DoneBytes, n.Copied.ExpectedBytes),
				Left: bytesize.Format(n.Copied.DoneBytes) + " so far",
			}
			if n.Copied.ETASeconds != nil {
				w.Left = "about " + Long(time.Duration(*n.Copied.ETASeconds)*time.Second) + " left"
			}
			out = append(out, w)
		}

		for _, k := range n.Compactions.Active {
			out = append(out, Work{What: strings.ToLower(k.Kind) + " of " + k.Keyspace + "." + k.Table, At: n.Name(),
				Done: share(k.CompletedBytes, k.TotalBytes), Left: bytesize.Format(k.FileBytes) + " in total"})
		}
	}
	return out
}

// UserTables returns the tables outside the system keyspaces.
func (c *Cluster) UserTables() []Table {
	return slices.DeleteFunc(slices.Clone(c.Tables), func(t Table) bool { return IsSystem(t.Keyspace) })
}

// IsSystem reports whether keyspace is a system keyspace.
func IsSystem(keyspace string) bool { return doctor.IsSystemKeyspace(keyspace) }

// Busiest sorts tables by descending request rate, then by descending size.
func Busiest(tables []Table) {
	slices.SortStableFunc(tables, func(a, b Table) int {
		switch x, y := a.Reads+a.Writes, b.Reads+b.Writes; {
		case x > y:
			return -1
		case x < y:
			return 1
		}
		return int(min(max(b.Bytes()-a.Bytes(), -1), 1))
	})
}

// Long formats a duration for people, rounded to a single unit, such as "5 min" or "3 days".
func Long(d time.Duration) string {
	d = max(d, 0)
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

// State returns a node's state in one word: up, down, joining, leaving or moving.
func State(m *report.Member) string {
	switch {
	case m.Liveness != report.Up:
		return "down"
	case m.Movement != report.Normal:
		return string(m.Movement)
	}
	return "up"
}
