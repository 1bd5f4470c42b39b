package doctor

import (
	"fmt"
	"slices"

	"helenus/internal/adminapi/report"
)

// This file has the rules for clusters on EC2.

// awsFailureMinutes is how long an action must fail before it is reported. Throttling ends sooner.
const awsFailureMinutes = 5

func awsAPI(n *Node) (out []report.Finding) {
	if n.Host.AWS == nil {
		return nil
	}
	for _, f := range n.Host.AWS.Failures {
		if minutes := f.Seconds / 60; minutes >= awsFailureMinutes {
			out = append(out, report.Finding{
				Severity: report.Warning,
				Problem:  fmt.Sprintf("%s has failed for %d minutes: %s", f.Action, minutes, f.Error),
				Why:      "The node keeps serving, but instances may be unable to join, leave or be replaced.",
				Fix: "Check that the instance's IAM role allows " + f.Action +
					", that the instance can reach the AWS API, and the AWS Health Dashboard.",
			})
		}
	}
	return out
}

func retainedInstances(c *Cluster) (out []report.Finding) {
	var ids []string
	for _, n := range c.Nodes {
		if n.Host.AWS != nil {
			ids = append(ids, n.Host.AWS.Retained...)
		}
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "Instance " + id + " is retained by its Auto Scaling group.",
			Why:      "AWS charges for it, and a successor cannot replace its node before it is terminated.",
			Fix: "When all other nodes are up, and its node is not leaving: aws autoscaling " +
				"terminate-instance-in-auto-scaling-group --no-should-decrement-desired-capacity --instance-id " + id,
		})
	}
	return out
}
