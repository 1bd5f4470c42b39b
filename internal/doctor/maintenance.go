package doctor

import (
	"fmt"
	"time"

	"helenus/internal/adminapi/report"
)

// leaseAgeMax is longer than patching and rebooting a host should take.
const leaseAgeMax = time.Hour

func oldLeases(c *Cluster) (out []report.Finding) {
	for _, l := range c.Leases {
		age := c.Now.Sub(l.Since)
		if age < leaseAgeMax {
			continue
		}
		out = append(out, report.Finding{
			Severity: report.Warning,
			Nodes:    []string{c.nameOf(l.HostID, l.Address)},
			Problem: fmt.Sprintf("The node has been leased for maintenance to %s (%s) for %s.", l.Owner, l.Creator,
				span(age)),
			Why: "It counts as down even while it serves, so the nodes that share its ranges cannot be restarted.",
			Fix: "If a rolling command was interrupted, run it again. If the work is over: " +
				"ctl maintenance end --all --owner " + l.Owner,
		})
	}
	return out
}

func restartFails(n *Node) []report.Finding {
	if n.Restart.Error == "" {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "The node could not start again with its installed binary and configuration: " + n.Restart.Error,
		Why:      "It would stay down after the next crash or reboot.",
		Fix:      "Correct the configuration or the installation. To test it, on the node: sudo helenus-agent --check",
	}}
}

func restartPending(n *Node) (out []report.Finding) {
	add := func(problem, fix string) {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  problem,
			Why:      "The change takes effect at the next restart, which may be an unplanned one.",
			Fix:      fix,
		})
	}
	if len(n.Restart.Settings) > 0 {
		add("Changes in the configuration file await a restart: "+list(n.Restart.Settings)+".",
			"Apply them: ctl rolling restart --all")
	}
	if n.Restart.Build != "" {
		add("Build "+n.Restart.Build+" is installed, but the node still runs another one.",
			"Finish the upgrade: ctl rolling upgrade --help")
	}
	return out
}
