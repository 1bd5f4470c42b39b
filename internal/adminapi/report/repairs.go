package report

import "time"

// RepairSchedule configures automatic repair. Zero values select the defaults.
type RepairSchedule struct {
	Paused bool `json:"paused"`
	// IntervalSeconds is the longest allowed time between repairs of a range. The default is half of gc_grace_seconds,
	// but between one and seven days.
	IntervalSeconds int64 `json:"interval_seconds,omitempty"`
	// Blackouts are the UTC times at which no repair starts, such as Mon-Fri 08:00-18:00.
	Blackouts []string `json:"blackouts,omitempty"`
	// Intensity is the fraction of time, up to 1, that a node may spend on repairs.
	Intensity float64      `json:"intensity,omitempty"`
	Rules     []RepairRule `json:"rules,omitempty"` // sorted by name
}

// RepairRule overrides the schedule for a table or a keyspace.
type RepairRule struct {
	Name            string `json:"name"` // keyspace, or keyspace.table
	Off             bool   `json:"off,omitempty"`
	IntervalSeconds int64  `json:"interval_seconds,omitempty"`
}

// RepairScheduleChange changes the schedule. Null fields are left unchanged.
type RepairScheduleChange struct {
	Paused          *bool     `json:"paused,omitempty"`
	IntervalSeconds *int64    `json:"interval_seconds,omitempty"`
	Blackouts       *[]string `json:"blackouts,omitempty"`
	Intensity       *float64  `json:"intensity,omitempty"`
	// Rules replace the rules with the same names. A rule with only a name deletes the existing one.
	Rules []RepairRule `json:"rules,omitempty"`
}

// RepairStatus is the status of automatic repair.
type RepairStatus struct {
	Summary string          `json:"summary"`         // one line
	Waits   string          `json:"waits,omitempty"` // why no repair can start now; empty if one can
	Running []RepairSession `json:"running"`
	Tables  []RepairTable   `json:"tables"` // earliest deadline first
}

// RepairTable is the repair status of one table.
type RepairTable struct {
	Keyspace        string `json:"keyspace"`
	Table           string `json:"table"`
	IntervalSeconds int64  `json:"interval_seconds"` // 0 if automatic repair is off
	Ranges          int    `json:"ranges"`
	Never           int    `json:"never"` // ranges never repaired
	Late            int    `json:"late"`  // ranges past their deadline
	// Since is the oldest repair time of any range. It is null if some range was never repaired.
	Since    *time.Time `json:"since,omitempty"`
	Deadline *time.Time `json:"deadline,omitempty"` // the earliest deadline
	Waits    string     `json:"waits,omitempty"`    // why the range with that deadline is waiting
}

// RepairProofs is the response to repair prove.
type RepairProofs struct {
	Ranges []RepairProof `json:"ranges"`
}

// RepairProof is the time of the last successful repair of one range of a table.
type RepairProof struct {
	Keyspace string     `json:"keyspace"`
	Table    string     `json:"table"`
	Start    string     `json:"start"` // exclusive
	End      string     `json:"end"`
	Replicas []string   `json:"replicas"`
	Since    *time.Time `json:"since"` // null if never repaired
}

// RepairTask asks a replica to coordinate a repair session.
type RepairTask struct {
	Tables       []string    `json:"tables"` // as keyspace.table
	Ranges       [][2]string `json:"ranges"` // (start, end]
	Replicas     []string    `json:"replicas"`
	LimitSeconds int64       `json:"limit_seconds"`
	// Repair is the ID under which the session is recorded in the cluster metadata, and Epoch is the epoch of that
	// record.
	Repair string `json:"repair,omitempty"`
	Epoch  uint64 `json:"epoch,omitempty"`
}

// RepairOutcome is the response to a RepairTask.
type RepairOutcome struct {
	Outcome string `json:"outcome"` // done, failed, broken
	Reason  string `json:"reason,omitempty"`
}

// RepairReadiness is a node's report to the repair scheduler, which uses it to decide whether and what to repair.
type RepairReadiness struct {
	Overload string `json:"overload,omitempty"` // if set, why the node is too busy for a repair
	// Missed lists the other nodes that have missed writes for which this node stored no hints.
	Missed []RepairMissed `json:"missed,omitempty"`
	Runs   []RepairRun    `json:"runs,omitempty"` // the sessions that the node coordinates
	// TombstonePressure lists the qualified names of the tables that the node wants repaired early, to release their
	// tombstones.
	TombstonePressure []string `json:"pressed,omitempty"`
	// Damaged has, by qualified table name, the 256ths of the ring in which the node misses data.
	Damaged map[string][]int `json:"damaged,omitempty"`
}

// RepairMissed is the time of the latest write that a node has missed.
type RepairMissed struct {
	HostID string    `json:"host_id"`
	Last   time.Time `json:"last"`
	// Dropped is set if the reporting node itself has dropped the write without acknowledging it. Otherwise, a node
	// that reports itself has lost acknowledged writes.
	Dropped bool `json:"dropped,omitempty"`
}

// DefaultRepairInterval returns the longest time between repairs of a table with some gc_grace_seconds, unless the
// RepairSchedule sets another. It is half of them, and between a day and a week.
func DefaultRepairInterval(grace time.Duration) time.Duration {
	const day = 24 * time.Hour
	if grace <= 0 {
		return 7 * day
	}
	return min(max(grace/2, day), 7*day)
}
