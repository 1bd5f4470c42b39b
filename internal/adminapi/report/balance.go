package report

import (
	"cmp"
	"fmt"
	"time"
)

// BalanceRequest starts a run that balances the ring.
type BalanceRequest struct {
	// Goal is the JSON form of balance.Goal, as in the plans of ctl balance.
	Goal string `json:"goal"`
	// Windows are the UTC times at which moves may start, such as 22:00-06:00. Empty means the goal's.
	Windows []string `json:"windows,omitempty"`
	// LoadMax is the load average per CPU above which no move starts. 0 means no limit.
	LoadMax float64 `json:"load_max,omitempty"`
	// DelaySeconds is the pause between moves.
	DelaySeconds int64 `json:"delay_seconds,omitempty"`
	// Moves is a plan for measured load that the operator has seen. Without it, the cluster makes its own.
	Moves []PlannedMove `json:"moves,omitempty"`
}

// BalanceOrder controls a balancing run that is in progress. Order is "pause", "resume" or "abort".
type BalanceOrder struct {
	Order string `json:"order"`
}

// BalanceState is the state of a balancing run.
type BalanceState string

// The states of a balancing run. When a run is paused or aborted, its current move still finishes.
const (
	BalanceNone     BalanceState = "none" // there has never been a run
	BalanceRunning  BalanceState = "running"
	BalancePaused   BalanceState = "paused"
	BalanceAborting BalanceState = "aborting"
	BalanceDone     BalanceState = "done"
	BalanceAborted  BalanceState = "aborted"
	BalanceFailed   BalanceState = "failed"
)

// Over reports whether no run is in progress.
func (s BalanceState) Over() bool {
	return s == BalanceNone || s == BalanceDone || s == BalanceAborted || s == BalanceFailed
}

// Balancing is the progress of a balancing run.
type Balancing struct {
	State   BalanceState   `json:"state"`
	Request BalanceRequest `json:"request"`
	Reason  string         `json:"reason,omitempty"` // why it is waiting, or its result
	By      string         `json:"by,omitempty"`     // the address of the node that started the last move
	Moves   int            `json:"moves"`            // finished moves
	Planned int            `json:"planned"`          // moves in the initial plan
	// Bytes is the estimated amount of data that the finished moves have streamed.
	Bytes   int64         `json:"bytes"`
	Step    *BalanceMove  `json:"step,omitempty"` // the current move
	Done    []BalanceMove `json:"done,omitempty"` // the latest finished moves, oldest first
	Tries   int           `json:"tries,omitempty"`
	Started time.Time     `json:"started"`
	Ended   *time.Time    `json:"ended,omitempty"`
	// Cleaning lists the nodes that are still deleting data that they no longer own.
	Cleaning []string `json:"cleaning,omitempty"`
	// DefersCleanup reports whether nodes put off their cleanup while the run is running, except the nodes in Due.
	DefersCleanup bool `json:"defers_cleanup,omitempty"`
	// Due lists the host IDs of the nodes whose cleanup the next movement, or the end of the run, waits for.
	Due []string `json:"due,omitempty"`
	// Next lists the moves that are planned after the finished ones, if the load was measured.
	Next []PlannedMove `json:"next,omitempty"`
	// Cause is the skew that started an automatic run.
	Cause string `json:"cause,omitempty"`
	// LastMoved is when the last move of this run or an earlier one ended.
	LastMoved *time.Time `json:"last_moved,omitempty"`
}

// Automatic reports whether the cluster has started the run by itself.
func (b *Balancing) Automatic() bool { return b.Cause != "" }

// ReasonLabel says what Reason is in the run's state.
func (b Balancing) ReasonLabel() string {
	switch {
	case b.State == BalanceDone:
		return "Result"
	case b.State.Over():
		return "Reason"
	}
	return "Waiting"
}

// BalanceMove is the move of one token.
type BalanceMove struct {
	N     int        `json:"n"` // counts from 1
	Node  string     `json:"node"`
	Host  string     `json:"host_id"`
	From  string     `json:"from"`
	To    string     `json:"to"`
	Bytes int64      `json:"bytes"` // estimated
	By    string     `json:"by"`    // the node that started it
	Began time.Time  `json:"began"`
	Ended *time.Time `json:"ended,omitempty"`
	// Effect is null unless the load was measured.
	Effect *BalanceEffect `json:"effect,omitempty"`
}

// BalanceEffect is what a move does to the node whose load it changes most. The figures are the expected load of
// its token ranges, as multiples of its share.
type BalanceEffect struct {
	Node      string   `json:"node"`
	Before    float64  `json:"before"`
	Predicted float64  `json:"predicted"`
	Actual    *float64 `json:"actual,omitempty"` // measured after the move
}

// PlannedMove is a move that a run has not started yet.
type PlannedMove struct {
	Node string `json:"node"`
	From string `json:"from"`
	To   string `json:"to"`
}

// BalanceGoal is the ring that a cluster aims for. Zero values stand for the defaults.
type BalanceGoal struct {
	By        string            `json:"by,omitempty"`        // bytes, traffic or tokens
	Tolerance float64           `json:"tolerance,omitempty"` // a fraction of a node's share
	Weights   map[string]string `json:"weights,omitempty"`   // by host ID; a typical node has 1
	Windows   []string          `json:"windows,omitempty"`   // as in BalanceRequest
	// BytesMin is the average size of a node below which there is too little data to measure.
	BytesMin int64 `json:"bytes_min,omitempty"`

	Automatic bool `json:"automatic,omitempty"`
	// AfterSeconds is how long a skew must last before an automatic run starts.
	AfterSeconds int64 `json:"after_seconds,omitempty"`
	// BudgetBytes is what automatic runs may stream and rewrite per day. The default is the size of the cluster's
	// data, of which a tenth may be streamed.
	BudgetBytes int64 `json:"budget_bytes,omitempty"`
}

// WithDefaults returns g with its defaults filled in, except for BudgetBytes.
func (g BalanceGoal) WithDefaults() BalanceGoal {
	g.By, g.Tolerance = cmp.Or(g.By, "bytes"), cmp.Or(g.Tolerance, 0.1)
	g.BytesMin, g.AfterSeconds = cmp.Or(g.BytesMin, 1<<20), cmp.Or(g.AfterSeconds, 3*60*60)
	return g
}

// BalanceGoalChange sets the fields of BalanceGoal that are not null.
type BalanceGoalChange struct {
	By        *string  `json:"by,omitempty"`
	Tolerance *float64 `json:"tolerance,omitempty"`
	// Weights has addresses or host IDs as its keys. The value "auto" removes a weight.
	Weights      map[string]string `json:"weights,omitempty"`
	Windows      *[]string         `json:"windows,omitempty"`
	BytesMin     *int64            `json:"bytes_min,omitempty"`
	Automatic    *bool             `json:"automatic,omitempty"`
	AfterSeconds *int64            `json:"after_seconds,omitempty"`
	BudgetBytes  *int64            `json:"budget_bytes,omitempty"`
}

// BalanceGoalStatus is the goal, and what the metadata leader has seen of the ring.
type BalanceGoalStatus struct {
	Goal      BalanceGoal       `json:"goal"`
	Addresses map[string]string `json:"addresses,omitempty"` // of the nodes in Goal.Weights
	Watch     BalanceWatch      `json:"watch"`
	Running   bool              `json:"running"` // a run is in progress
}

// BalanceWatch is the result of the leader's regular measurement.
type BalanceWatch struct {
	// Measured is false if token shares are balanced, for example because there is too little data.
	Measured bool  `json:"measured,omitempty"`
	Skew     *Skew `json:"skew,omitempty"`
	// Waiting says why no automatic run starts.
	Waiting string `json:"waiting,omitempty"`
}

// Skew describes a node that is far from its share.
type Skew struct {
	Node  string    `json:"node"`
	By    string    `json:"by"`
	Ratio float64   `json:"ratio"` // its load as a multiple of its share
	Since time.Time `json:"since"`
	Epoch int64     `json:"epoch"` // identifies the ring
	// Exceeds is false if the node is only close to the tolerance.
	Exceeds bool `json:"exceeds"`
	// Fixable reports whether a plan was found that improves the ring.
	Fixable bool `json:"fixable"`
}

func (s *Skew) String() string {
	return fmt.Sprintf("%s has %.2f times its share of %s", s.Node, s.Ratio, s.By)
}

// RingLoadRequest asks where the load of a cluster is.
type RingLoadRequest struct {
	Traffic bool `json:"traffic,omitempty"` // include the traffic even if the goal does not need it
}

// NodeLoadRequest asks a node for its part of a RingLoad.
type NodeLoadRequest struct {
	Epoch   int64 `json:"epoch,omitempty"` // the node fails if the replicas have changed since
	Traffic bool  `json:"traffic,omitempty"`
}

// RingLoad says where on the ring the bytes and requests of the user keyspaces are.
type RingLoad struct {
	Goal      BalanceGoal   `json:"goal"`
	Nodes     []MachineLoad `json:"nodes"`
	Densities []Density     `json:"densities"`
	// Problem says why the load could not be measured. Nodes and Densities are then empty.
	Problem string `json:"problem,omitempty"`
}

// MachineLoad is a node's size and its total load.
type MachineLoad struct {
	HostID         string      `json:"host_id"`
	Cores          int         `json:"cores"`
	CapacityBytes  int64       `json:"capacity_bytes"`
	FreeBytes      int64       `json:"free_bytes"` // less the reserve for flushes and compactions
	Bytes          int64       `json:"bytes"`      // of the ranges that it replicates
	UnflushedBytes int64       `json:"unflushed_bytes"`
	Requests       int64       `json:"requests"` // recent ones; 0 unless traffic was requested
	Actual         *ActualLoad `json:"actual,omitempty"`
}

// ActualLoad is what a node stores and serves of the user keyspaces, whatever its token ranges are.
type ActualLoad struct {
	DiskBytes     int64 `json:"disk_bytes"`     // all files, as du counts them
	SnapshotBytes int64 `json:"snapshot_bytes"` // the files that only snapshots and incremental backups keep
	LeftoverBytes int64 `json:"leftover_bytes"` // the data of ranges that it does not replicate
	// Requests counts the recent reads by key and writes since the ring last changed. Both fields are 0 unless traffic
	// was requested.
	Requests          int64   `json:"requests"`
	RequestsPerSecond float64 `json:"requests_per_second"`
}

// Density is the load of one replica of the keyspaces that have the same replication in a datacenter.
type Density struct {
	Keyspaces  []string     `json:"keyspaces"`
	Datacenter string       `json:"datacenter,omitempty"` // empty for SimpleStrategy
	Factor     int          `json:"factor"`
	Bytes      TokenSamples `json:"bytes"`
	Traffic    TokenSamples `json:"traffic"` // requests per day
	// KeyspaceBytes is the size of each keyspace, summed over the replicas.
	KeyspaceBytes map[string]int64 `json:"keyspace_bytes,omitempty"`
	// Files says which tokens the SSTables span, by host ID.
	Files map[string][]Extent `json:"files,omitempty"`
}

// Extent is one or more SSTables that span about the same tokens.
type Extent struct {
	First string `json:"first"`
	Last  string `json:"last"`
	Bytes int64  `json:"bytes"`
}

// TokenSamples gives the amount around each of some ascending tokens.
type TokenSamples struct {
	Tokens  []string `json:"tokens"`
	Amounts []int64  `json:"amounts"`
	// Tables has the table of each token that is a single large partition.
	Tables map[string]string `json:"tables,omitempty"`
}
