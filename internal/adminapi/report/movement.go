package report

import (
	"cmp"
	"strings"
)

// LeaveRequest decommissions the node.
type LeaveRequest struct {
	// Force proceeds even if fewer nodes remain than a keyspace's replication factor, or the data may not fit.
	Force bool `json:"force,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (LeaveRequest) Target() string { return "this node" }

// ResumeRequest is the request of bootstrap resume. A joining node applies it to itself, and any other member to all
// joining nodes.
type ResumeRequest struct {
	// LoseWrites lets replacements proceed although so many replicas are down that acknowledged writes may be lost.
	LoseWrites bool `json:"lose_writes,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (ResumeRequest) Target() string { return "joining nodes" }

// RemoveRequest removes a dead node from the cluster.
type RemoveRequest struct {
	HostID string `json:"host_id"`
	Force  bool   `json:"force,omitempty"` // see LeaveRequest
	// LoseWrites proceeds even if too few replicas are alive to have every acknowledged write.
	LoseWrites bool `json:"lose_writes,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RemoveRequest) Target() string { return r.HostID }

// MoveRequest changes one of the node's tokens.
type MoveRequest struct {
	From  string   `json:"from,omitempty"` // the token to replace; required if there are several
	To    []string `json:"to"`
	Force bool     `json:"force,omitempty"` // proceed even if the data may not fit
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r MoveRequest) Target() string { return "this node to token " + strings.Join(r.To, ", ") }

// ReplicationRequest changes the replication factors of a keyspace.
type ReplicationRequest struct {
	Keyspace string `json:"keyspace"`
	// Factors is a number for SimpleStrategy, or dc1:3,dc2:2 for NetworkTopologyStrategy.
	Factors string `json:"factors"`
	// Force allows a switch to SimpleStrategy, and removing all replicas from a datacenter that has clients. With
	// LoseWrites, it also allows discarding all data of the ranges that have no live replica.
	Force bool `json:"force,omitempty"`
	// LoseWrites changes the replication without the replicas that are down. Writes that only they have are lost.
	LoseWrites bool `json:"lose_writes,omitempty"`
	// AlsoIn lists other keyspaces in which LoseWrites may lose writes, to end the movement in progress.
	AlsoIn []string `json:"also_in,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r ReplicationRequest) Target() string { return r.Keyspace + " to " + r.Factors }

// DatacenterRequest adds a datacenter to keyspaces, or removes it from the cluster.
type DatacenterRequest struct {
	Name string `json:"name"`
	// Keyspaces lists the keyspaces to replicate to the datacenter. If it is empty, all keyspaces with
	// NetworkTopologyStrategy are used.
	Keyspaces []string `json:"keyspaces,omitempty"`
	// Factor is the replication factor in the new datacenter. 0 means the keyspace's highest factor in any datacenter.
	Factor int `json:"factor,omitempty"`
	// Force removes the datacenter even if clients are connected to it.
	Force bool `json:"force,omitempty"`
	// LoseWrites removes it even if so many nodes are dead that acknowledged writes may be lost.
	LoseWrites bool `json:"lose_writes,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r DatacenterRequest) Target() string { return "datacenter " + r.Name }

// JoinRequest describes new nodes for a dry run of their bootstrap. Each is assumed to have as many tokens as the node
// that receives the request.
type JoinRequest struct {
	Datacenter string   `json:"datacenter,omitempty"` // empty: the receiving node's datacenter
	Racks      []string `json:"racks,omitempty"`      // one entry per new node
	// Replaces is the address or host ID of a dead member that one new node replaces. It is an alternative to
	// Datacenter and Racks.
	Replaces string `json:"replaces,omitempty"`
}

// RebuildRequest streams the node's data again from other replicas.
type RebuildRequest struct {
	Datacenter   string `json:"datacenter,omitempty"`    // the source datacenter; empty: any
	ExcludeLocal bool   `json:"exclude_local,omitempty"` // use no source in this node's datacenter
	Keyspace     string `json:"keyspace,omitempty"`      // empty: all
	// Tokens lists the ranges of Keyspace to rebuild, as (start,end],(start,end]. Empty means all local ranges.
	Tokens  string   `json:"tokens,omitempty"`
	Sources []string `json:"sources,omitempty"` // addresses of the source nodes; empty: any
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RebuildRequest) Target() string {
	target := "all keyspaces"
	if r.Keyspace != "" {
		target = r.Keyspace
	}
	if r.Datacenter != "" {
		target += " from " + r.Datacenter
	}
	return target
}

// RecoverRequest says how a node may end its losses. The job fails with the remedy for the losses that remain.
type RecoverRequest struct {
	Keyspace string `json:"keyspace,omitempty"` // empty: all
	// LoseWrites replaces the affected ranges with the data of other replicas. Writes that only this node had are lost.
	LoseWrites bool `json:"lose_writes,omitempty"`
}

// Target returns what the operation acts on, as shown in the list of jobs.
func (r RecoverRequest) Target() string { return cmp.Or(r.Keyspace, "all keyspaces") }

// DataMovement is the status of the current movement. Nodes are listed by address. If several nodes have the same
// address, as during a replacement, the host ID is added; see WithHostID.
type DataMovement struct {
	Phase     string   `json:"phase"` // none, copying, switched, returning
	Began     uint64   `json:"began,omitempty"`
	Joining   []string `json:"joining,omitempty"` // addresses
	Paused    []string `json:"paused,omitempty"`  // nodes whose joins were aborted
	Leaving   []string `json:"leaving,omitempty"`
	Moving    []string `json:"moving,omitempty"`
	Waits     []string `json:"waits,omitempty"`     // nodes that are still streaming
	Leftovers []string `json:"leftovers,omitempty"` // nodes that still have to clean up
	// WaitingFor lists the nodes that hold the movement up: they are streaming, are down, or have not confirmed the
	// phase.
	WaitingFor []string `json:"waiting_for,omitempty"`
	// Keyspaces lists the keyspaces whose replication changes in this movement. Altered lists the keyspaces that are
	// waiting for the next movement. Blocked is the reason why the movement cannot start or continue.
	Keyspaces []string `json:"keyspaces,omitempty"`
	Altered   []string `json:"altered,omitempty"`
	Blocked   string   `json:"blocked,omitempty"`
	// BlockedKeyspaces lists the changes of replication, queued or running, that cannot finish without an operator.
	BlockedKeyspaces []BlockedKeyspace `json:"blocked_keyspaces,omitempty"`
	// DoneBytes and TotalBytes are the streaming progress of the responding node.
	DoneBytes  int64 `json:"done_bytes"`
	TotalBytes int64 `json:"total_bytes"`
	// ExpectedBytes is an estimate of the final value of TotalBytes, which grows as streaming starts for each table.
	ExpectedBytes int64  `json:"expected_bytes,omitempty"`
	ETASeconds    *int64 `json:"eta_seconds,omitempty"`
	// BytesPerSec is how fast the responding node has received data in the last seconds, and Limit what keeps that
	// from being faster. Both are omitted while it is receiving no SSTables.
	BytesPerSec int64  `json:"bytes_per_sec,omitempty"`
	Limit       string `json:"limit,omitempty"`
	// Received is what the responding node has streamed for the last movement that it has copied in one attempt.
	Received *ReceivedData `json:"received,omitempty"`
}

// BlockedKeyspace is a keyspace whose data cannot move to its new replicas.
type BlockedKeyspace struct {
	Keyspace string `json:"keyspace"`
	Reason   string `json:"reason"` // the cause and the remedy
	// Revert is the ALTER KEYSPACE that takes the change back. It is empty once the movement has begun.
	Revert string `json:"revert,omitempty"`
}

// ReceivedData is what a node has received in a movement.
type ReceivedData struct {
	Began uint64 `json:"began"` // as in DataMovement
	Bytes int64  `json:"bytes"`
}

// WithHostID names a node whose address alone is ambiguous.
func WithHostID(address, hostID string) string { return address + " (host ID " + hostID + ")" }

// MemberName returns the host ID in a result of WithHostID, and any other name as it is.
func MemberName(name string) string {
	if _, id, ok := strings.Cut(name, " (host ID "); ok {
		return strings.TrimSuffix(id, ")")
	}
	return name
}

// Transfer is one stream of a table's data.
type Transfer struct {
	Peer       string `json:"peer"` // the address of the other node
	Table      string `json:"table"`
	Sending    bool   `json:"sending"`
	Files      int    `json:"files"`
	DoneBytes  int64  `json:"done_bytes"`
	TotalBytes int64  `json:"total_bytes"`
	ETASeconds *int64 `json:"eta_seconds,omitempty"`
	// Limit is set if the sender holds the stream back. It is the name of a setting, or CommitLogLimit.
	Limit string `json:"limit,omitempty"`
}

// CommitLogLimit is the limit of a stream that slows down because it delays the writes of clients.
const CommitLogLimit = "slow syncs of the commit log"
