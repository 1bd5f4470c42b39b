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

// awsResources returns the resources that any node has in one list of its report.
func awsResources[T comparable](c *Cluster, list func(*report.AWS) []T) (all []T) {
	for _, n := range c.Nodes {
		if n.Host.AWS == nil {
			continue
		}
		for _, resource := range list(n.Host.AWS) {
			if !slices.Contains(all, resource) {
				all = append(all, resource)
			}
		}
	}
	return all
}

func unusedVolumes(c *Cluster) (out []report.Finding) {
	for _, id := range awsResources(c, func(a *report.AWS) []string { return a.UnusedVolumes }) {
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "Volume " + id + " belongs to a node that is no longer in the cluster.",
			Why:      "AWS charges for it, and no instance will use it again.",
			Fix:      "Unless you need to recover data from it: aws ec2 delete-volume --volume-id " + id,
		})
	}
	return out
}

func retainedInstances(c *Cluster) (out []report.Finding) {
	for _, i := range awsResources(c, func(a *report.AWS) []report.RetainedInstance { return a.Retained }) {
		instance := fmt.Sprintf("--region %s --instance-id %s", i.Region, i.ID)
		out = append(out, report.Finding{
			Severity: report.Warning,
			Problem:  "Instance " + i.ID + " is retained by its Auto Scaling group.",
			Why:      "AWS charges for it, and a successor cannot replace its node before it is terminated.",
			Fix: "Start its lifecycle hook again: aws autoscaling terminate-instance-in-auto-scaling-group " +
				"--no-should-decrement-desired-capacity " + instance + ". If its node is down, also complete the " +
				"hook, which erases an instance store: aws autoscaling complete-lifecycle-action " +
				"--lifecycle-action-result CONTINUE --lifecycle-hook-name helenus-terminate " +
				"--auto-scaling-group-name " + i.Group + " " + instance,
		})
	}
	return out
}
