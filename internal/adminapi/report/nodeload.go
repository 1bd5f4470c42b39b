package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"helenus/internal/bytesize"
)

// NodeLoads compares the load that each node has with what its token ranges should give it.
type NodeLoads struct {
	By        string  `json:"by"`        // bytes or traffic
	Tolerance float64 `json:"tolerance"` // a fraction of a node's share
	// Nodes is empty if the load is unknown, because there is too little data or there are too few requests.
	Nodes []NodeLoad `json:"nodes"`
}

// NodeLoad is the load of one node. Amounts are bytes on disk, or requests per second.
type NodeLoad struct {
	Node     string  `json:"node"`
	Actual   float64 `json:"actual"`
	Expected float64 `json:"expected"`
	// ActualRatio and ExpectedRatio are the same as multiples of the node's share.
	ActualRatio   float64 `json:"actual_ratio"`
	ExpectedRatio float64 `json:"expected_ratio"`
	// Causes says why the node has more or less than its share, largest first. Small causes are left out.
	Causes []LoadCause `json:"causes,omitempty"`
	// MainCause is the one that sets the node apart. It is empty if the node only looks high or low beside others.
	MainCause Cause `json:"main_cause,omitempty"`
}

// LoadCause is what one cause adds to the load of a node. The amount may be negative.
type LoadCause struct {
	Cause  Cause   `json:"cause"`
	Amount float64 `json:"amount"`
}

// Cause is a reason why a node has more or less than its share.
type Cause string

// The causes. Moving tokens cures only the first.
const (
	CauseRanges     Cause = "token ranges"
	CausePartition  Cause = "a single partition"
	CauseCompaction Cause = "pending compaction"
	CauseMissing    Cause = "missing data"
	CauseMemtables  Cause = "unflushed memtables"
	CauseCleanup    Cause = "data that awaits cleanup"
	CauseSnapshots  Cause = "snapshots"
	CauseOtherFiles Cause = "other files"
	CauseClients    Cause = "the choice of replica"
)

// Remedy says what an operator can do about the cause.
func (c Cause) Remedy() string {
	return map[Cause]string{
		CauseRanges:     "ctl balance plan shows the moves that help, or why there are none",
		CausePartition:  "it cannot be split; ctl balance plan names it",
		CauseCompaction: "it stores more than the other replicas; see ctl compactionstats on it",
		CauseMissing:    "it stores less than the other replicas; unless it has just compacted, run ctl repair on it",
		CauseMemtables:  "run ctl flush --all",
		CauseCleanup:    "run ctl cleanup on it",
		CauseSnapshots:  "see ctl listsnapshots on it, and remove some with ctl clearsnapshot",
		CauseOtherFiles: "these are indexes, running compactions and moving data; see ctl compactionstats on it",
		CauseClients: "make drivers shuffle the replicas of a token, and give them all nodes; " +
			"coordinators also avoid a slow replica",
	}[c]
}

// Outliers returns the nodes that are beyond the tolerance for a cause of their own. Overloaded nodes come before
// underloaded nodes, and within each group the largest deviation comes first.
func (l NodeLoads) Outliers() []NodeLoad {
	out := slices.DeleteFunc(slices.Clone(l.Nodes), func(n NodeLoad) bool {
		return math.Abs(n.ActualRatio-1) <= l.Tolerance || n.MainCause == ""
	})
	slices.SortStableFunc(out, func(a, b NodeLoad) int {
		if a.ActualRatio < 1 && b.ActualRatio < 1 {
			return cmp.Compare(a.ActualRatio, b.ActualRatio)
		}
		return cmp.Compare(b.ActualRatio, a.ActualRatio)
	})
	return out
}

// Verdict judges the actual load in one sentence. It is empty if that is unknown.
func (l NodeLoads) Verdict() string {
	if outliers := l.Outliers(); len(outliers) > 0 {
		n := &outliers[0]
		return fmt.Sprintf("%s has %.2f times its share of %s, mostly because of %s: %s", n.Node, n.ActualRatio, l.By,
			n.MainCause, n.MainCause.Remedy())
	}
	if len(l.Nodes) == 0 {
		return ""
	}
	worst := 0.0
	for _, n := range l.Nodes {
		worst = max(worst, math.Abs(n.ActualRatio-1))
	}
	return fmt.Sprintf("all nodes are within %.1f%% of their share of %s", 100*worst, l.By)
}

// RunResult is the Verdict at the end of a run. If the run has balanced the token ranges, it says so first.
func (l NodeLoads) RunResult() string {
	worst := 0.0
	for _, n := range l.Nodes {
		worst = max(worst, math.Abs(n.ExpectedRatio-1))
	}
	if worst > l.Tolerance || len(l.Outliers()) == 0 {
		return l.Verdict()
	}
	result := fmt.Sprintf("all token ranges are within %.1f%% of their share of %s", 100*worst, l.By)
	// A node that is still compacting the SSTables that it has received holds them twice for a moment.
	l.Nodes = slices.DeleteFunc(l.Outliers(), func(n NodeLoad) bool { return n.MainCause == CauseOtherFiles })
	if len(l.Nodes) == 0 {
		return result
	}
	return result + "; apart from that, " + l.Verdict()
}

// Format formats an amount.
func (l NodeLoads) Format(amount float64) string {
	if l.By == "traffic" {
		return fmt.Sprintf("%.1f/s", amount)
	}
	return bytesize.Format(int64(amount))
}

// Why lists the causes of a node with their amounts.
func (l NodeLoads) Why(n NodeLoad) string {
	var parts []string
	for _, c := range n.Causes {
		sign := "+"
		if c.Amount < 0 {
			sign = "-"
		}
		parts = append(parts, fmt.Sprintf("%s %s%s", c.Cause, sign, l.Format(math.Abs(c.Amount))))
	}
	return strings.Join(parts, ", ")
}

// Relief says how many bytes a balancing run by bytes would take from each node.
type Relief struct {
	Nodes []NodeRelief `json:"nodes"` // empty if there is too little data to measure
}

// NodeRelief has low estimates for one node. A figure is 0 if the node is near its share already, or if no run can bring
// it there.
type NodeRelief struct {
	HostID        string `json:"host_id"`
	BalancedBytes int64  `json:"balanced_bytes"`
	// GrownBytes is the figure after AddedPerRack nodes of the median size have joined each rack of the datacenter.
	GrownBytes   int64 `json:"grown_bytes"`
	AddedPerRack int   `json:"added_per_rack"`
}
