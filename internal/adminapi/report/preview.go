package report

import "strings"

// PreviewRequest asks for the dry run of a decommission, removenode, move or assassinate.
type PreviewRequest struct {
	Leaves     string   `json:"leaves,omitempty"` // the host ID of a dead node; empty: this node
	From       string   `json:"from,omitempty"`   // see MoveRequest
	To         string   `json:"to,omitempty"`     // the new token; empty unless it is a move
	Force      bool     `json:"force,omitempty"`
	LoseWrites bool     `json:"lose_writes,omitempty"`
	Dead       []string `json:"dead,omitempty"` // the addresses to assassinate
}

// Preview is the result of a dry run: the data that nodes would receive.
type Preview struct {
	Bytes     int64      `json:"bytes"`
	Receivers []Receiver `json:"receivers"`
	// Seconds is the estimated duration. If the responding node has a streaming throttle, it is the time that the
	// busiest sender needs at that rate. Otherwise it is the time that the busiest node needs at AssumedBytesPerSec.
	// It is 0 if the data does not fit on a receiver.
	Seconds int64 `json:"seconds,omitempty"`
	// AssumedBytesPerSec is set if Seconds is not based on a throttle.
	AssumedBytesPerSec int64 `json:"assumed_bytes_per_second,omitempty"`
	// Notes describe other effects.
	Notes []string `json:"notes,omitempty"`
	// AtRisk lists the ranges in which a forced removal may lose acknowledged writes.
	AtRisk []RangeAtRisk `json:"at_risk,omitempty"`
}

// RangeAtRisk is a token range of a keyspace with too few live replicas.
type RangeAtRisk struct {
	Keyspace string `json:"keyspace"`
	Start    string `json:"start"` // exclusive
	End      string `json:"end"`
}

// Receiver is a node that would receive data. Bytes is an estimate.
type Receiver struct {
	Address   string `json:"address"`
	HostID    string `json:"host_id"`
	Ranges    int    `json:"ranges"`
	Bytes     int64  `json:"bytes"`
	FreeBytes *int64 `json:"free_bytes"` // free disk space; null if unknown
	// ReclaimableBytes is the garbage that the node would free for the data. It is 0 if the free space is enough.
	ReclaimableBytes int64 `json:"reclaimable_bytes,omitempty"`
	// ReserveBytes must stay free. It is the headroom, with a margin if the movement can be postponed. A replacement
	// keeps only a part of its headroom, and so does a full node that receives next to nothing.
	ReserveBytes int64 `json:"reserve_bytes,omitempty"`
	// NeededDiskBytes is a size of the data volumes with which the data would fit. It is 0 if it fits already.
	NeededDiskBytes int64 `json:"needed_disk_bytes,omitempty"`
}

// Fits reports whether the data fits on the node's disk. It is true if the free space is unknown.
func (r Receiver) Fits() bool { return r.MissingBytes() == 0 }

// MissingBytes returns how much more space the data needs. It is 0 if the free space is unknown.
func (r Receiver) MissingBytes() int64 {
	if r.FreeBytes == nil || r.Bytes == 0 {
		return 0
	}
	return max(0, r.Bytes+r.ReserveBytes-*r.FreeBytes-r.ReclaimableBytes)
}

// AssassinateRequest removes dead nodes even if data is lost with them.
type AssassinateRequest struct {
	Addresses []string `json:"addresses"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r AssassinateRequest) Target() string { return strings.Join(r.Addresses, ", ") }
