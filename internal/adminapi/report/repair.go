package report

// RepairRequest repairs the ranges that a node replicates.
type RepairRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all replicated keyspaces
	Tables   []string `json:"tables,omitempty"`
	// Primary selects only the ranges whose first replica is this node. With Local, that is the first replica in its
	// datacenter.
	Primary    bool   `json:"primary,omitempty"`
	StartToken string `json:"start_token,omitempty"` // exclusive
	EndToken   string `json:"end_token,omitempty"`   // inclusive
	// Datacenters, Hosts, Local and Force restrict which replicas take part. A range is marked as repaired only if all
	// its replicas took part.
	Datacenters []string `json:"datacenters,omitempty"`
	Hosts       []string `json:"hosts,omitempty"` // addresses
	Local       bool     `json:"local,omitempty"` // only the node's own datacenter
	Force       bool     `json:"force,omitempty"` // skip replicas that are down

	Full       bool `json:"full,omitempty"`       // also read data that is unchanged since the last repair
	Preview    bool `json:"preview,omitempty"`    // compare without writing
	Validate   bool `json:"validate,omitempty"`   // like Preview, but report only previously repaired data
	Pull       bool `json:"pull,omitempty"`       // only this node receives data
	Sequential bool `json:"sequential,omitempty"` // replicas hash one at a time
	DCParallel bool `json:"dc_parallel,omitempty"`
	// A repair normally begins by completing unfinished Paxos rounds. SkipPaxos skips that step, and PaxosOnly runs
	// only that step.
	SkipPaxos bool `json:"skip_paxos,omitempty"`
	PaxosOnly bool `json:"paxos_only,omitempty"`
	// Jobs is the number of sessions that compare at once. 0 selects the default.
	Jobs  int  `json:"jobs,omitempty"`
	Trace bool `json:"trace,omitempty"` // record a trace in system_traces
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RepairRequest) Target() string {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}.Target()
}

// RepairQuery selects repairs by table and token range.
type RepairQuery struct {
	Keyspace   string   `json:"keyspace,omitempty"` // empty: all
	Tables     []string `json:"tables,omitempty"`
	StartToken string   `json:"start_token,omitempty"` // exclusive
	EndToken   string   `json:"end_token,omitempty"`   // inclusive
	All        bool     `json:"all,omitempty"`         // include finished repairs that this node coordinated
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RepairQuery) Target() string {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}.Target()
}

// RepairPending describes a table's SSTables that Cassandra had marked as pending in unfinished incremental repairs.
type RepairPending struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Bytes    int64  `json:"bytes"`
	Files    int    `json:"files"`
	Sessions int    `json:"sessions"`
}

// RepairsPending has one entry per table.
type RepairsPending struct {
	Tables []RepairPending `json:"tables"`
}

// RepairSession is a running or finished repair.
type RepairSession struct {
	ID          string   `json:"id"`
	State       string   `json:"state"` // REPAIRING, FINALIZED, FAILED
	Coordinator string   `json:"coordinator"`
	Tables      []string `json:"tables"` // as keyspace.table
	Ranges      int      `json:"ranges"`
	// Participants are the replicas of its ranges.
	Participants []string `json:"participants"`
	Proves       bool     `json:"proves"`  // all replicas take part, so a success marks the ranges as repaired
	Seconds      int64    `json:"seconds"` // since its start, or since its end if it has finished
	// Run is the progress reported by the coordinating replica. It is null if that replica did not respond or has not
	// started the session.
	Run *RepairRun `json:"run,omitempty"`
}

// RepairRun is the progress of a repair session.
type RepairRun struct {
	ID         string `json:"id"`
	DoneBytes  int64  `json:"done_bytes"` // bytes compared so far, per replica
	TotalBytes int64  `json:"total_bytes"`
	Seconds    int64  `json:"seconds"`      // since the comparison started
	Left       *int64 `json:"left_seconds"` // estimated seconds; null if unknown
}

// RepairSessions is a list of repairs.
type RepairSessions struct {
	Sessions []RepairSession `json:"sessions"`
}

// RepairCancel cancels a session.
type RepairCancel struct {
	ID    string `json:"id" in:"path"`
	Force bool   `json:"force,omitempty"` // even if another node coordinates it
}

// AllRepairs, as the ID of a RepairCancel, stands for all repairs that a Cassandra node coordinates.
const AllRepairs = "all"
