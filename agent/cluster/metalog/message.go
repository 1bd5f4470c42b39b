package metalog

import (
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/meta"
)

// The messages of this package are CBOR; see internal/codec/FORMAT.md.

const (
	seedsMax       = 256
	pieceBytes     = 256 << 10 // limit on the entries or snapshot data in one response
	pieceBytesMax  = changeBytesMax + pieceBytes
	changeBytesMax = 8 << 20
)

type proposalID [16]byte

// nodeInfo is the request and response of discovery: what a node reports about itself and its cluster. A node that
// no longer wants to found the cluster sends a higher Round without Founding, which releases the other nodes from their
// promises to it.
type nodeInfo struct {
	Host        helenus.HostID
	Addr        helenus.Endpoint
	ClusterName string
	Partitioner string
	Seeds       []helenus.Endpoint // sorted, without duplicates
	Level       meta.Level
	Cluster     meta.ClusterID // zero if the node is new
	Epoch       meta.Epoch
	Round       uint64         // grows with each round of discovery
	Founding    bool           // asks for the receiver's promise
	Promised    helenus.HostID // the founder that this node has promised to support
}

// proposal is a change sent to the leader. Retries have the same ID, and the leader searches the entries after Base for
// it, so the change is applied at most once.
type proposal struct {
	ID     proposalID
	Base   meta.Epoch
	Change []byte
	// Forward asks a voter that is not the leader to pass the proposal on, instead of naming the leader.
	Forward bool `cbor:",omitzero"`
}

type verdict uint8

const (
	decided   verdict = iota + 1 // the State at Epoch includes the change
	elsewhere                    // this node is not the leader; try Leader
	refused                      // the change is invalid
)

// outcome is the response to a proposal.
type outcome struct {
	Verdict verdict
	Epoch   meta.Epoch     // the responder's latest epoch
	Leader  helenus.HostID // zero if unknown
	// Leaderless is set by a voter that has had no leader for longer than an election takes.
	Leaderless bool `cbor:",omitzero"`

	// These fields describe the error if the proposal was refused. Coded is set if the error is a *helenus.Error.
	Coded    bool
	Code     helenus.ErrorCode
	Message  string
	Keyspace string
	Table    string
}

// pullRequest asks for the entries after a position or, during a snapshot download, for the next piece.
type pullRequest struct {
	Have     point
	Snapshot meta.Epoch // the snapshot being downloaded, or 0
	Offset   uint64
}

type pullResponse struct {
	Epoch   meta.Epoch // the responder's latest epoch
	Entries []entry    // sent without their hashes; Last is the hash of the last entry
	Last    [hashSize]byte
	// Abstains is set if the responder may have forgotten votes; see abstainName.
	Abstains bool `cbor:",omitzero"`
	// Halted is set if the responder cannot store votes or changes; see Log.StorageError.
	Halted bool `cbor:",omitzero"`

	// If Total is not zero, the response carries a piece of a snapshot instead of entries.
	Snapshot point
	Total    uint64
	Offset   uint64
	Piece    []byte
	// Points comes with the last piece. It has the positions before Snapshot, which reveal a fork.
	Points []point `cbor:",omitzero"`
}

// AppendTo implements wire.Message.
func (n *nodeInfo) AppendTo(dst []byte) []byte { return codec.Append(dst, n) }

// Decode implements wire.Message.
func (n *nodeInfo) Decode(b []byte) error {
	if err := codec.Decode(b, n); err != nil {
		return err
	}
	if len(n.Seeds) > seedsMax {
		return fmt.Errorf("cluster: %d seeds; the limit is %d", len(n.Seeds), seedsMax)
	}
	return nil
}

// AppendTo implements wire.Message.
func (p *proposal) AppendTo(dst []byte) []byte { return codec.Append(dst, p) }

// Decode implements wire.Message.
func (p *proposal) Decode(b []byte) error {
	if err := codec.Decode(b, p); err != nil {
		return err
	}
	if len(p.Change) > changeBytesMax {
		return fmt.Errorf("cluster: proposal of %d bytes; the limit is %d", len(p.Change), changeBytesMax)
	}
	return nil
}

// AppendTo implements wire.Message.
func (o *outcome) AppendTo(dst []byte) []byte { return codec.Append(dst, o) }

// Decode implements wire.Message.
func (o *outcome) Decode(b []byte) error {
	if err := codec.Decode(b, o); err != nil {
		return err
	}
	if o.Verdict < decided || o.Verdict > refused {
		return fmt.Errorf("cluster: unknown verdict %d", o.Verdict)
	}
	return nil
}

// AppendTo implements wire.Message.
func (r *pullRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *pullRequest) Decode(b []byte) error { return codec.Decode(b, r) }

// AppendTo implements wire.Message.
func (r *pullResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *pullResponse) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Entries, func(e entry) bool { return len(e.Payload) < proposalBytes }) {
		return errTruncatedEntry
	}
	return nil
}

var errTruncatedEntry = errors.New("cluster: truncated log entry")
