package report

import "time"

// MaintenanceRequest asks whether some nodes may stop, or for their maintenance leases. See
// agent/lifecycle/lease/doc.go.
type MaintenanceRequest struct {
	Members []string `json:"members"` // addresses or host IDs
	// Owner names the tool or the run that holds the leases. A request takes over the leases of its own owner.
	Owner string `json:"owner"`
	// Consistency is the level that all ranges of the nodes must still meet. If it is empty, a range must meet
	// LOCAL_QUORUM, or else keep as many replicas as it has in a healthy cluster with one of them stopped.
	Consistency string `json:"consistency,omitempty"`
	// Permanent means that the nodes may never return, as when their instances are terminated.
	Permanent bool `json:"permanent,omitempty"`
	// KeepsData means that the data survives a Permanent stop, on a volume that another instance takes over.
	KeepsData bool `json:"keeps_data,omitempty"`
}

// LeaseRequest asks for the maintenance leases of some nodes. It gets all of them or none.
type LeaseRequest struct {
	Maintenance MaintenanceRequest `json:"maintenance"`
	// Restarts has the current generation of each node that is only restarted, by host ID. Such a node ends its lease
	// by itself, when it serves with another generation.
	Restarts map[string]int64 `json:"restarts,omitempty"`
	// Force skips the check.
	Force bool `json:"force,omitempty"`
}

// LeaseRelease ends maintenance leases. It succeeds if there are none.
type LeaseRelease struct {
	Members []string `json:"members"` // addresses or host IDs
	Owner   string   `json:"owner"`   // empty: any owner
}

// Outlook says what it takes to remove the obstacle to a maintenance.
type Outlook string

// The outlooks.
const (
	// OutlookWait is for obstacles that usually pass: other leases, nodes that are starting, and hints.
	OutlookWait Outlook = "wait"
	// OutlookOutage means that another node must be fixed first.
	OutlookOutage Outlook = "outage"
	// OutlookNever means that the nodes could not stop even if all others were healthy.
	OutlookNever Outlook = "never"
)

// MaintenanceVerdict is the response to a MaintenanceRequest. It has no obstacle if the nodes may stop.
type MaintenanceVerdict struct {
	Obstacle string  `json:"obstacle,omitempty"`
	Outlook  Outlook `json:"outlook,omitempty"`
	// Warning names the keyspaces that have too few replicas to keep their quorums, if the nodes may stop.
	Warning string `json:"warning,omitempty"`
	// Slow names a slow node on which a quorum would depend, if the nodes may stop.
	Slow string `json:"slow,omitempty"`
}

// Lease is the maintenance lease of one node.
type Lease struct {
	HostID  string    `json:"host_id"`
	Address string    `json:"address"`
	Owner   string    `json:"owner"`
	Creator Creator   `json:"creator"`
	Since   time.Time `json:"since"`
	// UntilRestart is set if the node ends the lease by itself after its next start.
	UntilRestart bool `json:"until_restart"`
}

// Leases lists the maintenance leases of a cluster, oldest first.
type Leases struct {
	Leases []Lease `json:"leases"`
}

// Condition is what a node contributes to the decision whether nodes may stop. The doctor reads it too.
type Condition struct {
	Generation int64 `json:"generation"` // changes with each start
	Mode       Mode  `json:"mode"`
	// Problem says why the node does not serve as a replica, such as "is draining". It is empty if the node serves.
	Problem string `json:"problem,omitempty"`
	Votes   bool   `json:"votes"` // the node can store changes of the metadata
	// Trouble and LoadBytes are as in Member, but newer than gossip.
	Trouble   string `json:"trouble,omitempty"`
	LoadBytes int64  `json:"load_bytes"`
	// The remaining fields have host IDs.
	SeesDown    []string `json:"sees_down,omitempty"`
	CannotReach []string `json:"cannot_reach,omitempty"` // members that are up, but accept no connection from the node
	HintsFor    []string `json:"hints_for,omitempty"`
}

// StopRequest shuts a node down.
type StopRequest struct {
	// Drain makes the node drain first. It responds at once, and needs no further request in order to exit.
	Drain bool `json:"drain,omitempty"`
	// Generation, if set, makes the request do nothing unless the node has this generation. A repeated request then
	// cannot stop a node that has restarted, and has ended its lease.
	Generation int64 `json:"generation,omitempty"`
}

// RestartPreview says what a restart would change on a node.
type RestartPreview struct {
	// Error says why the node would not start again. It is empty if the node would.
	Error string `json:"error,omitempty"`
	// Settings names the settings that have changed in the configuration file, and are not in effect yet.
	Settings []string `json:"settings,omitempty"`
	// Build is the installed build, if the node runs another one.
	Build string `json:"build,omitempty"`
}
