package report

import "time"

// BalanceRequest starts a run that balances the ring.
type BalanceRequest struct {
	// Goal is the JSON form of balance.Goal, as in the plans of ctl balance.
	Goal string `json:"goal"`
	// Windows are the UTC times at which moves may start, such as 22:00-06:00. Empty means always.
	Windows []string `json:"windows,omitempty"`
	// LoadMax is the load average per CPU above which no move starts. 0 means no limit.
	LoadMax float64 `json:"load_max,omitempty"`
	// DelaySeconds is the pause between moves.
	DelaySeconds int64 `json:"delay_seconds,omitempty"`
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
	Reason  string         `json:"reason,omitempty"` // why it is waiting, or why it ended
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
}
