package report

import "time"

// BackupSettings configure the cluster's backup.
type BackupSettings struct {
	// Enabled is false after ctl backup disable. The other fields stay, so that the backup can still be restored.
	Enabled bool   `json:"enabled"`
	URL     string `json:"url"` // s3://bucket/prefix or file:///dir; empty if backup was never enabled
	// BaseSeconds is the longest time between base backups, and ArchiveSeconds that between uploads of the commit log.
	BaseSeconds    int64 `json:"base_seconds"`
	ArchiveSeconds int64 `json:"archive_seconds"`
	// RetentionSeconds is how far the restore window reaches back.
	RetentionSeconds int64 `json:"retention_seconds"`
	// DrillSeconds is the time between automatic drills, or 0 for none.
	DrillSeconds int64 `json:"drill_seconds"`
	// BytesPerSecond limits each node's upload of SSTables; 0 means no limit. The commit log is never throttled.
	BytesPerSecond int64 `json:"bytes_per_second"`
	// LogBytes is how much commit log a node keeps on disk while it cannot upload it.
	LogBytes int64 `json:"log_bytes"`
	// Recipients are the age public keys to encrypt to. With none, the backup is not encrypted.
	Recipients []string `json:"recipients,omitempty"`
	// Datacenters are the datacenters whose nodes upload. Empty means all.
	Datacenters []string `json:"datacenters,omitempty"`
	// History is the number of the history that the nodes upload to. It is omitted for the first, which is number 1.
	History int `json:"history,omitempty"`
	// Diverged is set while the nodes neither upload nor prune, because the history continues beyond their disks.
	Diverged *BackupDivergence `json:"diverged,omitempty"`
	// Creator has last named the URL, or enabled the backup again.
	Creator Creator `json:"creator,omitempty"`
}

// BackupDivergence records that the cluster was rolled back or cloned, and so has left the history of its backup.
type BackupDivergence struct {
	Node  string    `json:"node"`  // the address of the first node whose disks were found to lack a part of the history
	Since time.Time `json:"since"` // from when the cluster has run apart from the history
}

// Problem describes the divergence.
func (d *BackupDivergence) Problem() string {
	return "the backup has stopped, because this cluster was rolled back or cloned: the bucket continues beyond " +
		"what the disks of node " + d.Node + " wrote"
}

// DivergedChoice is the remedy for a BackupDivergence.
const DivergedChoice = "If this cluster succeeds the original, run ctl backup enable --new-history. If it is a " +
	"copy, run ctl backup disable, or ctl backup enable with another URL."

// BackupChange enables backup or changes its settings. Null fields keep their value, which is the default at first.
type BackupChange struct {
	URL              *string   `json:"url,omitempty"`
	BaseSeconds      *int64    `json:"base_seconds,omitempty"`
	ArchiveSeconds   *int64    `json:"archive_seconds,omitempty"`
	RetentionSeconds *int64    `json:"retention_seconds,omitempty"`
	DrillSeconds     *int64    `json:"drill_seconds,omitempty"`
	BytesPerSecond   *int64    `json:"bytes_per_second,omitempty"`
	LogBytes         *int64    `json:"log_bytes,omitempty"`
	Recipients       *[]string `json:"recipients,omitempty"`
	Datacenters      *[]string `json:"datacenters,omitempty"`
	// NewHistory makes a rolled-back or cloned cluster upload to a new history. The existing ones stay restorable.
	NewHistory bool `json:"new_history,omitempty"`
}

// BackupHealth is the result of checking the bucket with the code that plans restores.
type BackupHealth struct {
	Checked time.Time `json:"checked"`
	// Restorable is the newest time to which all tables can be restored. It is null if there is none.
	Restorable *time.Time `json:"restorable,omitempty"`
	// Problem says why Restorable is null or lags behind; it is empty if it keeps up.
	Problem string `json:"problem,omitempty"`
	// ObjectsSeen is when the bucket was last listed to see whether the objects of the newest restore point exist.
	// Missing describes one that did not. If other replicas cannot make up for it, Restorable is null.
	ObjectsSeen *time.Time `json:"objects_seen,omitempty"`
	Missing     string     `json:"missing,omitempty"`
	// MissingOlder describes the lost objects that any time within the retention needs, and the times that they affect.
	MissingOlder string `json:"missing_older,omitempty"`
	// ArchivedObjects describes the objects in an archive storage class, and the restore times that they affect.
	ArchivedObjects string `json:"archived_objects,omitempty"`
	// Diverged means that Problem is a BackupDivergence, which needs an operator's choice.
	Diverged bool `json:"diverged,omitempty"`
	// Drill is the last drill that passed or failed, or null. DrillOverdue means that none has ended for two of the
	// scheduled intervals.
	Drill        *Restore `json:"drill,omitempty"`
	DrillOverdue bool     `json:"drill_overdue,omitempty"`
}

// HasUnreadableObjects reports whether a restore to some time needs an object that is lost or archived.
func (h *BackupHealth) HasUnreadableObjects() bool {
	return h.Missing+h.MissingOlder+h.ArchivedObjects != ""
}

// Summary returns the line about the backup in ctl status and the console.
func (h *BackupHealth) Summary() string {
	if h.Checked.IsZero() {
		return h.Problem
	}
	text := "nothing can be restored"
	if h.Restorable != nil {
		text = "restorable to " + h.Restorable.UTC().Format(time.RFC3339)
	}
	if h.Problem != "" {
		text += ": " + h.Problem
	} else if h.ArchivedObjects != "" {
		text += "; objects are in an archive storage class"
	} else if h.Missing != "" {
		text += "; objects of one replica are missing"
	} else if h.MissingOlder != "" {
		text += "; objects of older times are missing"
	}
	if problem := h.DrillProblem(); problem != "" {
		text += "; " + problem
	}
	return text
}

// DrillProblem says why the drills do not prove that the backup can be restored. It is empty if nothing is wrong.
func (h *BackupHealth) DrillProblem() string {
	switch {
	case h.Drill != nil && h.Drill.State == Failed:
		return "the last drill failed: " + h.Drill.Error
	case h.DrillOverdue:
		return "the scheduled drills are not running"
	}
	return ""
}

// BackupNode is the state of one node's uploads. The counts are since the node started.
type BackupNode struct {
	HostID  string `json:"host_id"`
	Address string `json:"address"`
	// Archived is the time before which the node's commit log is in the bucket. OldestBase is the time of the oldest
	// base backup, counting only the newest base backup of each table. Either is null if it is not known or some table
	// has no base backup.
	Archived     *time.Time `json:"archived,omitempty"`
	OldestBase   *time.Time `json:"oldest_base,omitempty"`
	PendingBytes int64      `json:"pending_bytes"` // SSTables that wait for their upload
	Uploaded     int64      `json:"uploaded_bytes"`
	Requests     int64      `json:"requests"`
	Problem      string     `json:"problem,omitempty"` // the current error, or why the node did not respond
	// IsBaseLate is set if Problem is a base backup that makes no progress or is overdue.
	IsBaseLate bool `json:"base_late,omitempty"`
	// RestoreBytes estimates the disk space that a restore of the node's data to the latest time needs, and
	// RestoreBytesMax is what an empty machine with the same volumes has for it. Both are 0 if they are not known.
	RestoreBytes    int64 `json:"restore_bytes,omitempty"`
	RestoreBytesMax int64 `json:"restore_bytes_max,omitempty"`
}

// RestoreMayNotFit reports whether a restore may need a larger machine than this node's.
func (n BackupNode) RestoreMayNotFit() bool { return n.RestoreBytes > n.RestoreBytesMax }

// BackupStatus is the response to backup status.
type BackupStatus struct {
	Settings BackupSettings `json:"settings"`
	Health   *BackupHealth  `json:"health,omitempty"` // null if backup was never enabled
	Nodes    []BackupNode   `json:"nodes"`            // the members that upload
	// CheckAgeSeconds is the age of Health, which is the leader's last check if the backup is slow to list.
	CheckAgeSeconds int64 `json:"check_age_seconds,omitempty"`
	// OtherHistories are the numbers of the histories at the same URL, besides the history that Settings names.
	OtherHistories []int `json:"other_histories,omitempty"`
}

// BackupProbe asks a node whether it can upload to a URL.
type BackupProbe struct {
	URL string `json:"url"`
}

// BackupConfirm asks a node whether its chain in a history is still its own.
type BackupConfirm struct {
	URL     string `json:"url"`
	History int    `json:"history"`
	// Claim makes the node keep other copies of itself from continuing the chain. Without it, the node only reports
	// whether its disks have made Last, and need not reach the bucket.
	Claim bool `json:"claim,omitempty"`
	// Last is the last claim of the node's chain, or nil if there is none.
	Last *BackupClaim `json:"last,omitempty"`
}

// BackupClaim identifies a claim on a chain.
type BackupClaim struct {
	Process []byte `json:"process"`
	Count   uint64 `json:"count"`
}

// BackupConfirmed is the response to BackupConfirm.
type BackupConfirmed struct {
	Diverged bool `json:"diverged,omitempty"` // the chain continues beyond what the node's disks wrote
}

// BackupListRequest asks for the contents of a backup.
type BackupListRequest struct {
	// From is the URL of a backup, which needs the administer level. Empty means the cluster's own.
	From string `json:"from,omitempty"`
	// History is the number of the history to describe. Zero means the cluster's own, or else the newest.
	History int `json:"history,omitempty"`
	// Keyspace and Table limit the windows and the dropped tables.
	Keyspace string `json:"keyspace,omitempty"`
	Table    string `json:"table,omitempty"`
	// Datacenters must have a majority of backed-up replicas. Empty means the datacenters that were backed up at the
	// time.
	Datacenters []string `json:"datacenters,omitempty"`
}

// BackupList is the contents of a backup.
type BackupList struct {
	URL     string         `json:"url"`
	Cluster string         `json:"cluster"`
	Windows []BackupWindow `json:"windows"` // oldest first
	Dropped []BackupDrop   `json:"dropped"` // oldest first
	Nodes   []BackupChain  `json:"nodes"`   // including former members
	// History is the one of Histories that the fields above describe.
	History   int             `json:"history"`
	Histories []BackupHistory `json:"histories"` // oldest first
}

// BackupHistory is one history of a backup. A rolled-back or cloned cluster starts a new one.
type BackupHistory struct {
	Number  int            `json:"number"`
	Began   *time.Time     `json:"began,omitempty"` // null for the first
	Own     bool           `json:"own,omitempty"`   // this cluster continues it
	Windows []BackupWindow `json:"windows"`         // oldest first
}

// BackupWindow is a stretch of time in which every second can be restored. Both ends are inclusive.
type BackupWindow struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// BackupDrop is a table that was dropped, or replaced by a restore.
type BackupDrop struct {
	Keyspace string    `json:"keyspace"`
	Table    string    `json:"table"`
	Time     time.Time `json:"time"`
	InUse    bool      `json:"in_use"` // the cluster now has a table with this name
}

// BackupChain is what one node has in a backup.
type BackupChain struct {
	HostID     string     `json:"host_id"`
	Archived   *time.Time `json:"archived,omitempty"`    // the end of its commit log archive
	NewestBase *time.Time `json:"newest_base,omitempty"` // the newest base backup of any table
	Objects    int64      `json:"objects"`
	Bytes      int64      `json:"bytes"`
	Problems   []string   `json:"problems,omitempty"` // missing objects
}

// BackupVerifyRequest asks to check a backup.
type BackupVerifyRequest struct {
	From  string `json:"from,omitempty"`  // see BackupListRequest
	Quick bool   `json:"quick,omitempty"` // only check that every object exists, without reading it
}

// Target implements job.Request.
func (BackupVerifyRequest) Target() string { return "backup" }

// BackupJobRequest starts backup now, which has no parameters.
type BackupJobRequest struct{}

// Target implements job.Request.
func (BackupJobRequest) Target() string { return "backup" }

// BackupPruneRequest starts backup prune.
type BackupPruneRequest struct {
	// History, if set, is the number of another history than the cluster's own, which is deleted whole instead.
	History int `json:"history,omitempty"`
}

// Target implements job.Request.
func (BackupPruneRequest) Target() string { return "backup" }

// BackupHorizon tells a node to prune its own objects.
type BackupHorizon struct {
	URL     string    `json:"url"`               // the backup for which Time was chosen
	Time    time.Time `json:"time"`              // the oldest time that must stay restorable
	History int       `json:"history,omitempty"` // as in BackupSettings
}

// BackupPruned counts the objects that a node has deleted.
type BackupPruned struct {
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"`
}
