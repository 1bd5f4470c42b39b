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
func (r *PrepareRequest) mayWrite() bool { return r.Horizon != 0 }

// AppendTo implements wire.Message.
func (r *PrepareRequest) AppendTo(dst []byte) []byte {
	var flags byte
	if len(r.Written) > 0 {
		flags |= requestWritten
	}
	if r.Horizon != 0 {
		flags |= requestHorizon
	}
	if r.Unanimous {
		flags |= requestUnanimous
	}
	dst = types.AppendUnsignedVInt(append(dst, flags), uint64(r.Epoch))
	dst = types.AppendUnsignedVInt(append(dst, r.Ballot[:]...), uint64(r.BytesMax))
	if r.Horizon != 0 {
		dst = types.AppendVInt(dst, r.Horizon)
	}
	if len(r.Written) > 0 {
		dst = field.AppendBlock(dst, r.Written)
	}
	return append(dst, r.Command...)
}

// Decode implements wire.Message.
func (r *PrepareRequest) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(requestWritten | requestHorizon | requestUnanimous)
	*r = PrepareRequest{Unanimous: flags&requestUnanimous != 0, Epoch: meta.Epoch(c.Uvint())}
	r.Ballot = c.ID()
	r.BytesMax = int(c.UvintUpTo(math.MaxInt32))
	if flags&requestHorizon != 0 {
		r.Horizon = c.Vint()
	}
	if flags&requestWritten != 0 {
		r.Written = c.Block()
	}
	r.Command = c.Rest()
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
	// MayBeCopy is set if the replica may have the open round from a movement instead of a proposal. Agreement then
	// does not show that the round is decided.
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
func (r *PrepareResponse) AppendTo(dst []byte) []byte {
	var flags byte
	for _, f := range [...]struct {
		on   bool
		flag byte
	}{{r.Refused, responseRefused}, {r.Open, responseOpen}, {r.More, responseMore},
		{len(r.Future) > 0, responseFuture}, {r.MayBeCopy, responseCopied}, {r.WriterPromise != 0, responseWriter},
		{r.Reopened, responseReopened}} {
		if f.on {
			flags |= f.flag
		}
	}
	dst = append(dst, flags)
	dst = append(dst, r.Ballot[:]...)
	if r.Refused {
		return dst
	}
	dst = types.AppendVInt(dst, r.Newest)
	if r.WriterPromise != 0 {
		dst = types.AppendVInt(dst, r.WriterPromise)
	}
	if len(r.Future) > 0 {
		dst = field.AppendBlock(dst, r.Future)
	}
	dst = types.AppendUnsignedVInt(dst, uint64(r.Tombstones))
	return append(r.Past.appendTo(field.AppendBlock(dst, r.Update)), r.Data...)
}

// Decode implements wire.Message.
func (r *PrepareResponse) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(responseRefused | responseOpen | responseMore | responseFuture | responseCopied | responseWriter |
		responseReopened)
	*r = PrepareResponse{
		Refused:   flags&responseRefused != 0,
		Open:      flags&responseOpen != 0,
		More:      flags&responseMore != 0,
		MayBeCopy: flags&responseCopied != 0,
		Reopened:  flags&responseReopened != 0,
	}
	r.Ballot = c.ID()
	if !r.Refused {
		r.Newest = c.Vint()
		if flags&responseWriter != 0 {
			r.WriterPromise = c.Vint()
		}
		if flags&responseFuture != 0 {
			r.Future = c.Block()
		}
		r.Tombstones = int(c.UvintUpTo(math.MaxInt32))
		r.Update = c.Block()
		r.Past = readPast(&c)
		r.Data = c.Rest()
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
	// Priority is the priority of the data that the round adds to the previous round. It is at most store.Deletes.
	Priority store.WritePriority
	Table    schema.TableID
	Key      []byte
	Past     Past
	Newest   int64  // the greatest timestamp in Update that is not in the future
	Update   []byte // a row.Update; that of an empty round has a key and no rows
}

// AppendTo implements wire.Message.
func (p *Proposal) AppendTo(dst []byte) []byte {
	var flags byte
	if p.Alone {
		flags |= proposalAlone
	}
	if p.Unanimous {
		flags |= proposalUnanimous
	}
	switch p.Priority {
	case store.ServesRead:
		flags |= proposalServesRead
	case store.Deletes:
		flags |= proposalDeletes
	}

	dst = types.AppendUnsignedVInt(append(dst, flags), uint64(p.Epoch))
	dst = append(dst, p.Ballot[:]...)
	dst = append(dst, p.Table[:]...)
	dst = types.AppendVInt(p.Past.appendTo(field.AppendBlock(dst, p.Key)), p.Newest)
	return append(dst, p.Update...)
}

// Decode implements wire.Message.
func (p *Proposal) Decode(b []byte) error {
	c := field.Read(b)
	flags := c.Flags(proposalAlone | proposalUnanimous | proposalServesRead | proposalDeletes)
	*p = Proposal{Alone: flags&proposalAlone != 0, Unanimous: flags&proposalUnanimous != 0}
	switch flags & (proposalServesRead | proposalDeletes) {
	case proposalServesRead:
		p.Priority = store.ServesRead
	case proposalDeletes:
		p.Priority = store.Deletes
	case proposalServesRead | proposalDeletes:
		c.Failf("invalid combination of flags %#x", flags)
	}

	p.Epoch = meta.Epoch(c.Uvint())
	p.Ballot = c.ID()
	p.Table = c.ID()
	p.Key = c.Block()
	p.Past = readPast(&c)
	p.Newest = c.Vint()
	p.Update = c.Rest()
	isIncomplete := len(p.Key) == 0 || len(p.Update) == 0
	if c.OK() && isIncomplete {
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
func (v *Vote) AppendTo(dst []byte) []byte {
	if v.Accepted {
		return append(dst, 1)
	}
	dst = append(dst, 0)
	return append(dst, v.Ballot[:]...)
}

// Decode implements wire.Message.
func (v *Vote) Decode(b []byte) error {
	c := field.Read(b)
	*v = Vote{Accepted: c.Flags(1) != 0}
	if !v.Accepted {
		v.Ballot = c.ID()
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
	kept := append(make(Past, 0, pastMax), p[max(0, len(p)+1-pastMax):]...)
	return append(kept, found)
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
