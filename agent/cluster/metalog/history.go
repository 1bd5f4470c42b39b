package metalog

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sort"

	"helenus/internal/meta"
)

// point is a position in the metadata log: an epoch and the hash chain up to it.
type point struct {
	Epoch meta.Epoch
	Hash  [hashSize]byte
}

const pointSize = 8 + hashSize

func (p point) appendTo(dst []byte) []byte {
	return append(binary.BigEndian.AppendUint64(dst, uint64(p.Epoch)), p.Hash[:]...)
}

// readPoint is the inverse of appendTo. b has at least pointSize bytes.
func readPoint(b []byte) point {
	return point{meta.Epoch(binary.BigEndian.Uint64(b)), [hashSize]byte(b[8:])}
}

// entry is a committed change. Its payload is the proposal id followed by the encoded change.
type entry struct {
	Epoch   meta.Epoch
	Hash    [hashSize]byte `cbor:"-"` // not sent; the receiver computes it
	Payload []byte
}

const proposalBytes = 16

func (e entry) proposal() (id proposalID) {
	copy(id[:], e.Payload)
	return id
}

func (e entry) change() []byte { return e.Payload[proposalBytes:] }

func payload(id proposalID, change []byte) []byte { return append(id[:], change...) }

// link returns the hash of an entry, given the hash of the previous one. The hashes form a chain, so two logs with the
// same hash at an epoch have the same entries up to that epoch.
func link(previous [hashSize]byte, epoch meta.Epoch, payload []byte) [hashSize]byte {
	b := binary.BigEndian.AppendUint64(previous[:], uint64(epoch))
	return sha256.Sum256(append(b, payload...))
}

// history is the tail of the log that is kept in memory. It is used to serve pulls from other nodes, and to recognize a
// retried proposal that has already been committed. It has value semantics: extending a history does not affect earlier
// copies of it.
type history struct {
	// earlier has the last positions before base, oldest first. Their entries are gone, but they still reveal a fork.
	earlier []point
	base    point
	entries []entry // the entries after base, without gaps
	size    int     // total bytes of their payloads
}

const (
	historyEntriesMax = 1024
	historyBytesMax   = 4 << 20
	earlierPointsMax  = 1024
)

// historyAt returns a history without entries that ends at base. earlier has the positions before base, oldest first.
func historyAt(base point, earlier []point) history {
	return history{earlier: slices.Clone(earlier[max(0, len(earlier)-earlierPointsMax):]), base: base}
}

// withoutEntries returns what a snapshot keeps of the history.
func (h history) withoutEntries() history {
	all := h.points()
	return historyAt(h.end(), all[:len(all)-1])
}

// end returns the position of the last entry.
func (h history) end() point {
	if len(h.entries) == 0 {
		return h.base
	}
	e := h.entries[len(h.entries)-1]
	return point{e.Epoch, e.Hash}
}

// with returns the history with one more entry. If it grows too large, the older half is dropped.
func (h history) with(e entry) history {
	h.entries = append(h.entries, e)
	h.size += len(e.Payload)
	fits := len(h.entries) <= historyEntriesMax && h.size <= historyBytesMax
	if fits || len(h.entries) == 1 {
		return h
	}
	cut := len(h.entries) / 2
	kept := slices.Clone(h.entries[cut:])
	h.entries = h.entries[:cut]
	h = h.withoutEntries()
	h.entries = kept
	for _, e := range h.entries {
		h.size += len(e.Payload)
	}
	return h
}

// after returns the entries after an epoch, and the hash at that epoch. known is false if the history does not contain
// the epoch.
func (h history) after(epoch meta.Epoch) (entries []entry, hash [hashSize]byte, known bool) {
	if epoch == h.base.Epoch {
		return h.entries, h.base.Hash, true
	}
	i := sort.Search(len(h.entries), func(i int) bool { return h.entries[i].Epoch >= epoch })
	if i == len(h.entries) || h.entries[i].Epoch != epoch {
		return nil, hash, false
	}
	return h.entries[i+1:], h.entries[i].Hash, true
}

// find searches for a proposal in the entries after the epoch base. complete is false if the history does not reach
// back that far. In that case, a proposal that is not found may still have been committed.
func (h history) find(id proposalID, base meta.Epoch) (at meta.Epoch, found, complete bool) {
	for i := len(h.entries) - 1; i >= 0 && h.entries[i].Epoch > base; i-- {
		if h.entries[i].proposal() == id {
			return h.entries[i].Epoch, true, true
		}
	}
	return 0, false, base >= h.base.Epoch
}

// points returns all positions of the history, oldest first.
func (h history) points() []point {
	out := append(slices.Clone(h.earlier), h.base)
	for _, e := range h.entries {
		out = append(out, point{e.Epoch, e.Hash})
	}
	return out
}

// fork describes two histories that have different entries for the same epoch. That happens if voters were rolled back,
// and have committed changes before they learned of it.
type fork struct {
	shared meta.Epoch // the last epoch at which the histories are known to be equal, or 0
}

// forkFrom compares h with the points of another history. It returns nil if they do not contradict each other.
func (h history) forkFrom(other []point) *fork {
	var f fork
	hashes := map[meta.Epoch][hashSize]byte{}
	for _, at := range h.points() {
		hashes[at.Epoch] = at.Hash
	}
	for _, at := range other {
		switch hash, known := hashes[at.Epoch]; {
		case known && hash == at.Hash:
			f.shared = at.Epoch
		case known:
			return &f
		}
	}
	return nil
}
