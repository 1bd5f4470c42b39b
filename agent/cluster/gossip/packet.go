package gossip

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"helenus"
	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// Size limits of a message. Digests and deltas that do not fit are left for later rounds, which start at a different
// position in the member list; see core.syn.
const (
	digestBytesMax = 16 << 10 // total size of the digests in a message
	deltaBytesMax  = 16 << 10 // total size of the deltas in a message
	packetBytesMax = digestBytesMax + deltaBytesMax + 2*types.UnsignedVIntMax
	valueBytesMax  = 256
	valuesMax      = 32 // per node; so that a delta fits even with the largest values
	// numberMax keeps arithmetic on generations and versions from overflowing.
	numberMax = 1 << 62
)

// digest is the generation and highest version that the sender knows of a node.
type digest struct {
	id         helenus.HostID
	generation int64 // zero if nothing is known
	version    uint64
}

// value is one versioned entry of a node's state.
type value struct {
	key     Key
	version uint64
	text    string
}

// delta is the part of a node's state that the receiver may lack. It is never split, so the receiver then knows every
// value up to the delta's highest version. A version is a counter within a generation, which each heartbeat and each
// change of a value increments.
type delta struct {
	id         helenus.HostID
	generation int64
	heartbeat  uint64
	values     []value // sorted by key
}

// version returns the highest version in the delta.
func (d *delta) version() uint64 {
	highest := d.heartbeat
	for i := range d.values {
		highest = max(highest, d.values[i].version)
	}
	return highest
}

// packet is any gossip message. A SYN has digests of the states that the sender knows. The response, an ACK, has deltas
// for the states where the sender is behind, and digests that request the states where the responder is behind. An ACK2
// has the requested deltas.
type packet struct {
	digests []digest
	deltas  []delta

	digestBytes, deltaBytes int
}

func (p *packet) reset() {
	p.digests, p.deltas = p.digests[:0], p.deltas[:0]
	p.digestBytes, p.deltaBytes = 0, 0
}

// addDigest adds a digest if it fits, and reports whether it did.
func (p *packet) addDigest(d digest) bool {
	n := digestSize(&d)
	if p.digestBytes+n > digestBytesMax {
		return false
	}
	p.digests = append(p.digests, d)
	p.digestBytes += n
	return true
}

// addDelta adds a delta if it fits, and reports whether it did.
func (p *packet) addDelta(d delta) bool {
	n := deltaSize(&d)
	if p.deltaBytes+n > deltaBytesMax {
		return false
	}
	p.deltas = append(p.deltas, d)
	p.deltaBytes += n
	return true
}

// size returns the length of the encoding.
func (p *packet) size() int {
	return types.UnsignedVIntSize(uint64(len(p.digests))) + p.digestBytes +
		types.UnsignedVIntSize(uint64(len(p.deltas))) + p.deltaBytes
}

func digestSize(d *digest) int {
	return len(d.id) + types.UnsignedVIntSize(uint64(d.generation)) + types.UnsignedVIntSize(d.version)
}

func deltaSize(d *delta) int {
	n := len(d.id) + types.UnsignedVIntSize(uint64(d.generation)) + types.UnsignedVIntSize(d.heartbeat) +
		types.UnsignedVIntSize(uint64(len(d.values)))
	for i := range d.values {
		v := &d.values[i]
		n += 1 + types.UnsignedVIntSize(v.version) + types.UnsignedVIntSize(uint64(len(v.text))) + len(v.text)
	}
	return n
}

// AppendTo implements wire.Message.
func (p *packet) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(p.digests)))
	for i := range p.digests {
		d := &p.digests[i]
		dst = append(dst, d.id[:]...)
		dst = types.AppendUnsignedVInt(dst, uint64(d.generation))
		dst = types.AppendUnsignedVInt(dst, d.version)
	}
	dst = types.AppendUnsignedVInt(dst, uint64(len(p.deltas)))
	for i := range p.deltas {
		d := &p.deltas[i]
		dst = append(dst, d.id[:]...)
		dst = types.AppendUnsignedVInt(dst, uint64(d.generation))
		dst = types.AppendUnsignedVInt(dst, d.heartbeat)
		dst = types.AppendUnsignedVInt(dst, uint64(len(d.values)))
		for j := range d.values {
			v := &d.values[j]
			dst = append(dst, byte(v.key))
			dst = types.AppendUnsignedVInt(dst, v.version)
			dst = types.AppendUnsignedVInt(dst, uint64(len(v.text)))
			dst = append(dst, v.text...)
		}
	}
	return dst
}

// Decode implements wire.Message. It keeps nothing of b.
func (p *packet) Decode(b []byte) error {
	p.reset()
	if len(b) > packetBytesMax {
		return fmt.Errorf("gossip: a message of %d bytes; the limit is %d", len(b), packetBytesMax)
	}
	r := field.Read(b)
	n := r.Count(uint64(len(helenus.HostID{}) + 2))
	p.digests = slices.Grow(p.digests, int(n))
	for range n {
		p.addDigest(digest{r.ID(), int64(r.UvintUpTo(numberMax)), r.UvintUpTo(numberMax)})
	}
	n = r.Count(uint64(len(helenus.HostID{}) + 3))
	p.deltas = slices.Grow(p.deltas, int(n))
	for range n {
		p.addDelta(delta{r.ID(), int64(r.UvintUpTo(numberMax)), r.UvintUpTo(numberMax), readValues(&r)})
	}
	if r.Len() == 0 && p.size() != len(b) {
		r.Failf("overlong integers, or too many digests or deltas")
	}
	err := r.Done("gossip: decode message")
	if err != nil {
		p.reset()
	}
	return err
}

func readValues(r *field.Reader) []value {
	n := r.UvintUpTo(valuesMax)
	if n == 0 {
		return nil
	}
	list := make([]value, 0, n)
	var last Key
	for range n {
		v := value{
			key:     Key(r.Byte()),
			version: r.UvintUpTo(numberMax),
			text:    string(r.Take(r.UvintUpTo(valueBytesMax))),
		}
		switch {
		case v.key <= last:
			r.Failf("values out of order: key %d after %d", v.key, last)
		case !utf8.ValidString(v.text):
			r.Failf("value is not UTF-8: key %d", v.key)
		}
		last = v.key
		list = append(list, v)
	}
	return list
}
