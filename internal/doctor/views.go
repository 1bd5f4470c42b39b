package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
)

func stoppedViewBuilds(n *Node) (out []report.Finding) {
	for _, j := range n.Jobs {
		if !j.IsStoppedViewBuild() {
			continue
		}

		out = append(out, report.Finding{
			Severity: report.Critical,
			Problem:  fmt.Sprintf("A build has stopped, because %s.", j.Error),
			Why:      "Until the build has finished, queries on the view miss rows.",
			Fix: "At consistency ALL, which also repairs a replica that has missed a delete: SELECT * FROM table WHERE " +
				"token(key) = that token. An unusual key can print like the usual one, so select it as a blob, as in " +
				"varintAsBlob(key), and delete it as blobAsVarint(0x0001). The build then continues by itself",
		})
	}
	return out
}

// differingViews reports the views whose last comparison, on any node, has left rows that differ from their tables.
func differingViews(c *Cluster) (out []report.Finding) {
	last := map[string]report.Job{}
	for _, n := range c.responding() {
		for _, j := range n.Jobs {
			isConsistent := j.State == report.Done && !strings.HasPrefix(j.Summary, report.NotVerified)
			differs := j.State == report.Failed && j.ErrorKind == report.Conflict
			hasResult := j.Kind == report.VerifyViewJob && (isConsistent || differs)
			if hasResult && !j.Started.Before(last[j.Target].Started) {
				last[j.Target] = j
			}
		}
	}

	for _, view := range slices.Sorted(maps.Keys(last)) {
		// Jobs outlast a view that is dropped.
		isView := func(t report.RepairTable) bool { return t.Keyspace+"."+t.Table == view }
		if j := last[view]; j.State == report.Failed && slices.ContainsFunc(c.Repairs.Tables, isView) {
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("The view %s differs from its table: %s.", view, j.Error),
				Why:      "Queries on the view miss those rows, or return other values than the table has.",
				Fix: "Find the rows with SELECT * FROM table WHERE token(key) = each token. Afterwards: " +
					"ctl verifyview --fix " + escape.Shell(view),
			})
		}
	}
	return out
}
