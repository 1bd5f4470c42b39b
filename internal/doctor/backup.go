package doctor

import (
	"slices"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// backupCurrent reports a backup whose newest restorable time is missing or old. A node that has just started has not
// heard of a check yet, which says nothing about the backup.
func backupCurrent(c *Cluster) []report.Finding {
	h := c.Backup
	switch {
	case h == nil, h.Checked.IsZero(), h.Diverged, h.Problem == "" && !h.HasUnreadableObjects():
		return nil
	case h.Problem == "" && h.ArchivedObjects != "":
		return []report.Finding{{
			Severity: report.Warning,
			Problem:  "The backup cannot be read in full: " + h.ArchivedObjects + ".",
			Why:      "A restore to those times does without a replica or fails, and a retrieval takes hours.",
			Fix:      "Remove the lifecycle rule that archives objects. Then upload them again: ctl backup now",
		}}
	case h.Problem == "" && h.Missing == "":
		return []report.Finding{{
			Severity: report.Warning,
			Problem:  "The backup cannot be read in full: " + h.MissingOlder + ".",
			Why:      "A restore to those times does without a replica or fails.",
			Fix:      "Check that no lifecycle rule expires objects. A versioned bucket can undelete them.",
		}}
	case h.Problem == "":
		return []report.Finding{{
			Severity: report.Warning,
			Problem:  "The bucket has lost objects of the backup: " + h.Missing + ".",
			Why:      "A restore must do without that replica, and fails if it loses another.",
			Fix:      "Upload them again: ctl backup now. Check that no lifecycle rule expires objects.",
		}}
	}
	problem := "Nothing can be restored from the backup: "
	if h.Restorable != nil {
		problem = "The backup is restorable only to " + h.Restorable.UTC().Format(time.RFC3339) + ": "
	}
	return []report.Finding{{
		Severity: report.Critical,
		Problem:  problem + h.Problem + ".",
		Why:      "If the cluster is lost now, so are the writes that the backup lacks.",
		Fix:      "See which nodes fail and why: ctl backup status. docs/operations/backup.md lists the remedies.",
	}}
}

func backupDiverged(c *Cluster) []report.Finding {
	if c.Backup == nil || !c.Backup.Diverged {
		return nil
	}
	return []report.Finding{{
		Severity: report.Critical,
		Problem:  "No node uploads: " + c.Backup.Problem + ".",
		Why:      "Uploading would mix the rows of two histories. Older times stay restorable; new writes are not.",
		Fix:      report.DivergedChoice,
	}}
}

func backupUpload(n *Node) []report.Finding {
	if n.Backup.Problem == "" {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "The node's backup is not keeping up: " + n.Backup.Problem + ".",
		Why:      "A time can be restored only if a majority of the replicas of each range have uploaded it.",
		Fix:      "Check the node's credentials, and its network path or mount. It retries by itself.",
	}}
}

func backupDrill(c *Cluster) []report.Finding {
	if c.Backup == nil || c.Backup.DrillProblem() == "" {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "The backup is unproven, because " + c.Backup.DrillProblem() + ".",
		Why:      "A real restore could fail in the same way.",
		Fix:      "Scheduled drills wait until no data is moving. To try now: ctl backup drill",
	}}
}

// backupAdvisedBytes is the load of a node from which a cluster should have a backup. It spares new and test clusters.
const backupAdvisedBytes = bytesize.GiB

func noBackup(c *Cluster) []report.Finding {
	if c.Backup != nil || len(c.Keyspaces) == 0 || !slices.ContainsFunc(c.Nodes, func(n Node) bool {
		return n.LoadBytes != nil && *n.LoadBytes >= backupAdvisedBytes
	}) {
		return nil
	}
	return []report.Finding{{
		Severity: report.Warning,
		Problem:  "The cluster has data, but backup is not enabled.",
		Why:      "Replicas do not protect against a mistaken DELETE or the loss of the whole cluster.",
		Fix:      "ctl backup enable s3://BUCKET/PREFIX. If you back up in another way: ctl doctor --ignore no-backup",
	}}
}
