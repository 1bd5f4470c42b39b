package paxos

import (
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store"
)

// The flags of a PrepareRequest on the wire.
const (
	requestWritten = 1 << iota
	requestHorizon
	requestUnanimous
)

// PrepareRequest asks a replica for a partition's newest round and its rows. If it has a Ballot, it also asks for a
// promise, as in the prepare phase of Paxos. Without a Ballot it only reads. The design notes call these two forms
// PREPARE and ASK.
type PrepareRequest struct {
	Epoch  meta.Epoch
	Ballot Ballot
	// Unanimous is set if the sender needs the responses of all replicas. One that has lost recent writes may then take
	// part, because it does not stand for any other.
	Unanimous bool
	// Timestamps above Horizon are reported in PrepareResponse.Future, not in Newest. It is 0 if the request writes
	// nothing.
	Horizon  int64
	BytesMax int    // approximate size limit of the rows
	Command  []byte // a row.Command for one partition
	Written  []byte // a row.Command for rows of which only the newest timestamp is needed; may be empty
}

// mayWrite reports whether the sender may propose a new update under the request's ballot.
func (m *PrepareRequest) mayWrite() bool { return m.Horizon != 0 }

// AppendTo implements wire.Message.
func (m *PrepareRequest) AppendTo(dst []byte) []byte {
	var flags byte
	if len(m.Written) > 0 {
		flags |= requestWritten
	}
	if m.Horizon != 0 {
		flags |= requestHorizon
	}
	if m.Unanimous {
		flags |= requestUnanimous
	}
	dst = types.AppendUnsignedVInt(append(dst, flags), uint64(m.Epoch))
	dst = types.AppendUnsignedVInt(append(dst, m.Ballot[:]...), uint64(m.BytesMax))
	if m.Horizon != 0 {
		dst = types.AppendVInt(dst, m.Horizon)
	}
	if len(m.Written) > 0 {
		dst = field.AppendBlock(dst, m.Written)
	}
	return append(dst, m.Command...)
}

// Decode implements wire.Message.
func (m *PrepareRequest) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(requestWritten | requestHorizon | requestUnanimous)
	*m = PrepareRequest{Unanimous: flags&requestUnanimous != 0, Epoch: meta.Epoch(c.Uvint())}
	m.Ballot = c.ID()
	m.BytesMax = int(c.UvintUpTo(math.MaxInt32))
	if flags&requestHorizon != 0 {
		m.Horizon = c.Vint()
	}
	if flags&requestWritten != 0 {
		m.Written = c.Block()
	}
	m.Command = c.Rest()
	return c.Done("paxos: decode prepare request")
}

// The flags of a PrepareResponse on the wire.
const (
	responseRefused = 1 << iota
	responseOpen
	responseMore
	responseFuture
	responseCopied
	responseWriter
	responseReopened
)

// PrepareResponse is a replica's state of a partition.
type PrepareResponse struct {
	Refused bool   // no promise was given; Ballot is the one that takes precedence
	Ballot  Ballot // the newest round that the replica accepted or applied
	Open    bool   // the replica has not applied that round yet
	// WriterPromise is the time, in Unix microseconds, of the latest ballot that the replica may have promised to a
	// writer before this request. It is 0 unless that ballot is later than Ballot.
	WriterPromise int64
	// MayBeCopy is set if the replica may have the open round from a movement instead of a proposal. Agreement then does
	// not show that the round is decided.
	MayBeCopy bool
	Reopened  bool   // no commit can mark the open round as applied here, so it needs a new ballot
	Update    []byte // that round's row.Update; empty if it was applied without being accepted here
	Past      Past   // the rounds before that round
	Newest    int64  // the greatest timestamp among the rows asked for and in Update, up to the Horizon
	// Future is a mutation with the parts of the requested rows whose timestamps are beyond the Horizon (see
	// row.FutureParts). It is empty if there are none.
	Future []byte

	More       bool // the rows are truncated
	Tombstones int  // number of tombstones that the read scanned
	Data       []byte
}

// AppendTo implements wire.Message.
func (m *PrepareResponse) AppendTo(dst []byte) []byte {
	var flags byte
	for _, f := range [...]struct {
		on   bool
		flag byte
	}{{m.Refused, responseRefused}, {m.Open, responseOpen}, {m.More, responseMore},
		{len(m.Future) > 0, responseFuture}, {m.MayBeCopy, responseCopied}, {m.WriterPromise != 0, responseWriter},
		{m.Reopened, responseReopened}} {
		if f.on {
			flags |= f.flag
		}
	}
	dst = append(append(dst, flags), m.Ballot[:]...)
	if m.Refused {
		return dst
	}
	dst = types.AppendVInt(dst, m.Newest)
	if m.WriterPromise != 0 {
		dst = types.AppendVInt(dst, m.WriterPromise)
	}
	if len(m.Future) > 0 {
		dst = field.AppendBlock(dst, m.Future)
	}
	dst = types.AppendUnsignedVInt(dst, uint64(m.Tombstones))
	return append(m.Past.appendTo(field.AppendBlock(dst, m.Update)), m.Data...)
}

// Decode implements wire.Message.
func (m *PrepareResponse) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(responseRefused | responseOpen | responseMore | responseFuture | responseCopied | responseWriter |
		responseReopened)
	*m = PrepareResponse{
		Refused:   flags&responseRefused != 0,
		Open:      flags&responseOpen != 0,
		More:      flags&responseMore != 0,
		MayBeCopy: flags&responseCopied != 0,
		Reopened:  flags&responseReopened != 0,
	}
	m.Ballot = c.ID()
	if !m.Refused {
		m.Newest = c.Vint()
		if flags&responseWriter != 0 {
			m.WriterPromise = c.Vint()
		}
		if flags&responseFuture != 0 {
			m.Future = c.Block()
		}
		m.Tombstones = int(c.UvintUpTo(math.MaxInt32))
		m.Update = c.Block()
		m.Past = readPast(&c)
		m.Data = c.Rest()
	}
	return c.Done("paxos: decode prepare response")
}

// The flags of a Proposal on the wire.
const (
	proposalAlone = 1 << iota
	proposalUnanimous
	proposalServesRead
	proposalDeletes
)

// Proposal asks a replica to accept what a round does to a partition.
type Proposal struct {
	Epoch  meta.Epoch
	Ballot Ballot
	// Alone is set if the receiver is the only replica. Accepting the proposal then decides the round, so the receiver
	// applies the update at once.
	Alone     bool
	Unanimous bool // see PrepareRequest
	// Priority is that of what the round adds to the previous one, and at most store.Deletes.
	Priority store.WritePriority
	Table    schema.TableID
	Key      []byte
	Past     Past
	Newest   int64  // the greatest timestamp in Update that is not in the future
	Update   []byte // a row.Update
}

// AppendTo implements wire.Message.
func (m *Proposal) AppendTo(dst []byte) []byte {
	var flags byte
	if m.Alone {
		flags |= proposalAlone
	}
	if m.Unanimous {
		flags |= proposalUnanimous
	}
	switch m.Priority {
	case store.ServesRead:
		flags |= proposalServesRead
	case store.Deletes:
		flags |= proposalDeletes
	}

	dst = types.AppendUnsignedVInt(append(dst, flags), uint64(m.Epoch))
	dst = append(append(dst, m.Ballot[:]...), m.Table[:]...)
	dst = types.AppendVInt(m.Past.appendTo(field.AppendBlock(dst, m.Key)), m.Newest)
	return append(dst, m.Update...)
}

// Decode implements wire.Message.
func (m *Proposal) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(proposalAlone | proposalUnanimous | proposalServesRead | proposalDeletes)
	*m = Proposal{Alone: flags&proposalAlone != 0, Unanimous: flags&proposalUnanimous != 0}
	switch flags & (proposalServesRead | proposalDeletes) {
	case proposalServesRead:
		m.Priority = store.ServesRead
	case proposalDeletes:
		m.Priority = store.Deletes
	case proposalServesRead | proposalDeletes:
		c.Failf("invalid combination of flags %#x", flags)
	}

	m.Epoch = meta.Epoch(c.Uvint())
	m.Ballot = c.ID()
	m.Table = c.ID()
	m.Key = c.Block()
	m.Past = readPast(&c)
	m.Newest = c.Vint()
	m.Update = c.Rest()
	if c.OK() && (len(m.Key) == 0 || len(m.Update) == 0) {
		c.Failf("missing key or update")
	}
	return c.Done("paxos: decode proposal")
}

// Vote is the response to a Proposal.
type Vote struct {
	Accepted bool
	Ballot   Ballot // if not accepted, the ballot that takes precedence
}

// AppendTo implements wire.Message.
func (m *Vote) AppendTo(dst []byte) []byte {
	if m.Accepted {
		return append(dst, 1)
	}
	return append(append(dst, 0), m.Ballot[:]...)
}

// Decode implements wire.Message.
func (m *Vote) Decode(b []byte) error {
	c := field.Read(b)
	*m = Vote{Accepted: c.Flags(1) != 0}
	if !m.Accepted {
		m.Ballot = c.ID()
	}
	return c.Done("paxos: decode vote")
}

// Past lists the last rounds that took effect before a given round, oldest first. A coordinator whose proposal had an
// unknown outcome looks for its ballot here.
type Past []Ballot

// pastMax is how many rounds a Past holds.
const pastMax = 8

// With returns the Past for a new round. found is the ballot of the newest existing round, and p is that round's Past.
// The oldest entry is dropped if the list is full.
func (p Past) With(found Ballot) Past {
	if found == (Ballot{}) {
		return p
	}
	return append(append(make(Past, 0, pastMax), p[max(0, len(p)+1-pastMax):]...), found)
}

// last returns the ballot of the previous round, or zero if there is none.
func (p Past) last() Ballot {
	if len(p) == 0 {
		return Ballot{}
	}
	return p[len(p)-1]
}

// Full reports whether older rounds may have been dropped from the list.
func (p Past) Full() bool { return len(p) == pastMax }

func (p Past) appendTo(dst []byte) []byte {
	dst = append(dst, byte(len(p)))
	for i := range p {
		dst = append(dst, p[i][:]...)
	}
	return dst
}

func readPast(c *field.Reader) (p Past) {
	n := c.Byte()
	if n > pastMax {
		c.Failf("%d earlier rounds", n)
	}
	for ; n > 0 && c.OK(); n-- {
		p = append(p, c.ID())
	}
	return p
}
