package report

// RepairRequest says what a node repairs: the ranges that it holds, of some tables.
type RepairRequest struct {
	Keyspace string   `json:"keyspace,omitempty"` // empty: all that have replicas
	Tables   []string `json:"tables,omitempty"`
	// Primary leaves out ranges of which other nodes are the first replica; with Local,
	// the first one in this node's datacenter.
	Primary    bool   `json:"primary,omitempty"`
	StartToken string `json:"start_token,omitempty"` // outside
	EndToken   string `json:"end_token,omitempty"`   // inside
	// Only these take part. Then nothing is proven.
	Datacenters []string `json:"datacenters,omitempty"`
	Hosts       []string `json:"hosts,omitempty"` // addresses
	Local       bool     `json:"local,omitempty"` // the node's own datacenter
	Force       bool     `json:"force,omitempty"` // go on without replicas that are down

	Full       bool `json:"full,omitempty"`       // also read what has not changed since the last repair
	Preview    bool `json:"preview,omitempty"`    // compare and send nothing
	Validate   bool `json:"validate,omitempty"`   // the same, and tell only of what an earlier repair has proven
	Pull       bool `json:"pull,omitempty"`       // only this node is sent anything
	Sequential bool `json:"sequential,omitempty"` // one replica reads after the other
	DCParallel bool `json:"dc_parallel,omitempty"`
	// Conditional writes that some replica has not applied are finished first, or not, or
	// nothing else is done.
	SkipPaxos bool `json:"skip_paxos,omitempty"`
	PaxosOnly bool `json:"paxos_only,omitempty"`
	// Jobs is how many sets of ranges are compared at once; 0: as the node decides.
	Jobs  int  `json:"jobs,omitempty"`
	Trace bool `json:"trace,omitempty"` // into system_traces
}

// Target says for people what is repaired.
func (r RepairRequest) Target() string {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}.Target()
}

// RepairQuery asks about repairs of some tables in a part of the ring.
type RepairQuery struct {
	Keyspace   string   `json:"keyspace,omitempty"` // empty: all
	Tables     []string `json:"tables,omitempty"`
	StartToken string   `json:"start_token,omitempty"` // outside
	EndToken   string   `json:"end_token,omitempty"`   // inside
	All        bool     `json:"all,omitempty"`         // also those that have ended, as far as the node has run them
}

// Target says for people which tables are meant.
func (r RepairQuery) Target() string {
	return TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables}.Target()
}

// RepairPending is what files of a table say of incremental repairs that had not ended when
// a Cassandra wrote them.
type RepairPending struct {
	Keyspace string `json:"keyspace"`
	Table    string `json:"table"`
	Bytes    int64  `json:"bytes"`
	Files    int    `json:"files"`
	Sessions int    `json:"sessions"`
}

// RepairsPending has each table.
type RepairsPending struct {
	Tables []RepairPending `json:"tables"`
}

// RepairSession is a repair that runs somewhere in the cluster, or ran.
type RepairSession struct {
	ID          string   `json:"id"`
	State       string   `json:"state"` // REPAIRING, FINALIZED, FAILED
	Coordinator string   `json:"coordinator"`
	Tables      []string `json:"tables"` // as keyspace.table
	Ranges      int      `json:"ranges"`
	// Participants are the replicas of its ranges.
	Participants []string `json:"participants"`
	Proves       bool     `json:"proves"`  // all replicas take part
	Seconds      int64    `json:"seconds"` // since it began, or has ended
	// How far it is, as the replica says that compares the others with itself; null: it did
	// not answer, or has not begun.
	Run *RepairRun `json:"run,omitempty"`
}

// RepairRun is how far a replica is with a repair.
type RepairRun struct {
	ID         string `json:"id"`
	DoneBytes  int64  `json:"done_bytes"` // that each replica has compared
	TotalBytes int64  `json:"total_bytes"`
	Seconds    int64  `json:"seconds"`      // since it began to compare
	Left       *int64 `json:"left_seconds"` // null: nobody can tell yet
}

// RepairSessions are all of them.
type RepairSessions struct {
	Sessions []RepairSession `json:"sessions"`
}

// RepairCancel names a session that is to end.
type RepairCancel struct {
	ID    string `json:"id" in:"path"`
	Force bool   `json:"force,omitempty"` // also if another node runs it
}
