package report

import "time"

// HintSettings are the current hinted handoff settings, which may differ from the configuration file.
type HintSettings struct {
	Enabled             bool     `json:"enabled"`              // hints are stored
	Paused              bool     `json:"paused"`               // hints are not delivered
	DisabledDatacenters []string `json:"disabled_datacenters"` // no hints are stored for nodes there; sorted
	WindowMillis        int64    `json:"window_millis"`        // how long hints are stored for a node that is down
	ThrottleKiBPerSec   int64    `json:"throttle_kib_per_sec"` // total delivery rate; 0: no limit

	Unmeasured Unmeasured `json:"unmeasured,omitempty"`
}

// HintChange changes hint settings until the next restart. Null fields are left unchanged.
type HintChange struct {
	Enabled           *bool            `json:"enabled,omitempty"`
	Paused            *bool            `json:"paused,omitempty"`
	Datacenter        *HintsDatacenter `json:"datacenter,omitempty"`
	WindowMillis      *int64           `json:"window_millis,omitempty"`
	ThrottleKiBPerSec *int64           `json:"throttle_kib_per_sec,omitempty"`
}

// HintsDatacenter enables or disables hints for the nodes of a datacenter.
type HintsDatacenter struct {
	Name    string `json:"name"`
	Enabled bool   `json:"enabled"`
}

// HintsRequest selects the targets of hints by address, with or without a port. Empty means all.
type HintsRequest struct {
	Addresses []string `json:"addresses,omitempty"`
}

// PendingHints describes the hints stored for one node.
type PendingHints struct {
	HostID     string    `json:"host_id"`
	Address    string    `json:"address"` // empty if the node has left the cluster
	Port       int       `json:"port"`    // the storage port
	Datacenter string    `json:"datacenter"`
	Rack       string    `json:"rack"`
	Liveness   Liveness  `json:"liveness"`
	Files      int       `json:"files"`
	SizeBytes  int64     `json:"size_bytes"` // on disk
	Oldest     time.Time `json:"oldest"`     // time of the oldest hint; zero if unknown
	Newest     time.Time `json:"newest"`
	Delivering bool      `json:"delivering"`
	// Missed lists the tables in which the node has missed writes for which no hint was stored. Only a repair can
	// deliver those writes.
	Missed []MissedWrites `json:"missed,omitempty"`
	// Rejected lists the tables for which the node rejects hints. Those hints are kept and sent again.
	Rejected []RejectedHints `json:"rejected,omitempty"`
}

// RejectedHints describes the rejected hints of one table.
type RejectedHints struct {
	Table string    `json:"table"` // keyspace.table
	Since time.Time `json:"since"` // the first rejection since the holder of the hints was started
	Error string    `json:"error"` // the node's latest error; it may concern another table of the same request
}

// MissedWrites describes the missed writes to one table.
type MissedWrites struct {
	Table string    `json:"table"` // keyspace.table; empty: any table
	Since time.Time `json:"since"` // the first missed write
}

// HintList is the response to listpendinghints, sorted by address.
type HintList struct {
	Hints []PendingHints `json:"hints"`
}
