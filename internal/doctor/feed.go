package doctor

import (
	"helenus/internal/adminapi/report"
)

// feedsCurrent reports the changefeeds that fail, lag or are paused.
func feedsCurrent(c *Cluster) (out []report.Finding) {
	for _, h := range c.Feeds {
		fix := "See which nodes fail and why: ctl feed status " + h.Name
		if h.State == report.FeedPaused {
			fix = "ctl feed resume " + h.Name + ", or ctl feed drop " + h.Name
		} else if h.Problem == "" {
			continue
		}
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "Changefeed " + h.Summary() + ".",
			Why:      "Its consumers fall behind. Once the retention is used up, the feed must scan its tables again.",
			Fix:      fix,
		})
	}
	return out
}
