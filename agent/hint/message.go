package hint

import (
	"encoding/binary"
	"time"

	"helenus/agent/network/wire"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store/row"
)

// VerbHints delivers hints to their node. The request is a batch, and the response a grant.
const VerbHints wire.VerbID = 48

// batchHintsMax bounds the hints of one batch.
const batchHintsMax = 4096

// batch is the request of a hint delivery. It carries as many hints as the receiver's last grant allowed, and asks for
// the next grant.
type batch struct {
	Epoch meta.Epoch
	Need  uint32 // size of the next hint, and so the smallest useful grant; 0 if unknown
	Want  uint32 // the desired size of the next grant
	Hints [][]byte
	Began []meta.WriteStart // of each hint's write
}

// AppendTo implements wire.Message.
func (ba *batch) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(ba.Epoch))
	dst = binary.BigEndian.AppendUint32(dst, ba.Need)
	dst = binary.BigEndian.AppendUint32(dst, ba.Want)
	dst = types.AppendUnsignedVInt(dst, uint64(len(ba.Hints)))
	for i, h := range ba.Hints {
		dst = types.AppendUnsignedVInt(dst, uint64(ba.Began[i].Millis))
		dst = types.AppendUnsignedVInt(dst, uint64(ba.Began[i].Epoch))
		dst = field.AppendBlock(dst, h)
	}
	return dst
}

// Decode implements wire.Message.
func (ba *batch) Decode(b []byte) error {
	r := field.Read(b)
	*ba = batch{
		Epoch: meta.Epoch(r.Uvint()),
		Need:  r.Uint32(),
		Want:  r.Uint32(),
		Hints: ba.Hints[:0],
		Began: ba.Began[:0],
	}
	for n := r.UvintUpTo(batchHintsMax); n > 0 && r.OK(); n-- {
		began := meta.WriteStart{Millis: r.Uvint63(), Epoch: meta.Epoch(r.Uvint())}
		hint := r.Block()
		if err := row.CheckMutation(hint); err != nil {
			r.Fail(err)
		} else if began.Millis == 0 {
			r.Failf("missing start time")
		}
		ba.Began, ba.Hints = append(ba.Began, began), append(ba.Hints, hint)
	}
	return r.Done("hint: decode batch")
}

func (ba *batch) size() (n int) {
	for _, h := range ba.Hints {
		n += len(h)
	}
	return n
}

// grant is the response to a batch. It confirms that the hints of the batch are durable, except the rejected ones. If
// the sender's epoch is outdated, a rejected hint fails the whole request instead.
//
// If Bytes is 0, the receiver has no capacity even for batch.Need, and the sender asks again. Without a grant, only an
// empty batch is accepted.
type grant struct {
	Bytes    uint32   // how many bytes of hints the sender may put in its next batch
	Rejected []uint16 // indexes in batch.Hints
	Reason   string   // why the first of them was rejected
}

// reasonBytesMax limits how much text from another node gets into this node's log.
const reasonBytesMax = 1 << 10

// AppendTo implements wire.Message.
func (g *grant) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, g.Bytes)
	if len(g.Rejected) == 0 {
		return dst
	}
	dst = types.AppendUnsignedVInt(dst, uint64(len(g.Rejected)))
	for _, index := range g.Rejected {
		dst = binary.BigEndian.AppendUint16(dst, index)
	}
	return append(dst, g.Reason[:min(len(g.Reason), reasonBytesMax)]...)
}

// Decode implements wire.Message.
func (g *grant) Decode(b []byte) error {
	r := field.Read(b)
	*g = grant{Bytes: r.Uint32()}
	if r.OK() && r.Len() > 0 {
		for n := r.UvintUpTo(batchHintsMax); n > 0 && r.OK(); n-- {
			g.Rejected = append(g.Rejected, r.Uint16())
		}
		if len(g.Rejected) == 0 || r.Len() > reasonBytesMax {
			r.Failf("no rejected hints, or too long a reason")
		}
		g.Reason = string(r.Rest())
	}
	return r.Done("hint: decode grant")
}

// Verbs returns the requests that this package serves for other nodes.
func (h *Hints) Verbs() []wire.Verb {
	return []wire.Verb{{
		ID:          VerbHints,
		Name:        "HINTS",
		Lane:        wire.Large,
		Timeout:     10 * time.Second,
		NewRequest:  func() wire.Message { return new(batch) },
		NewResponse: func() wire.Message { return new(grant) },
		Handle:      h.receive,
	}}
}
