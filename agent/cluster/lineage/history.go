package lineage

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// mark identifies a state of a node's data directories: which process was running on them, and how far it had got.
// Peers remember a node's latest mark, and so can tell when the node comes back with older data. The zero mark precedes
// all others.
type mark struct {
	generation uint64 // incremented each time a process starts on the directories
	id         uint64 // random: tells apart processes that started from copies of the same directories
	checkpoint uint64 // counts the seconds in which the process changed its data
}

func (m mark) sameProcess(o mark) bool { return m.generation == o.generation && m.id == o.id }

// history has the last mark of each recent generation of a node's directories, oldest first.
type history []mark

const (
	// historyMax is the number of generations that a node remembers. They must fit into a handshake.
	historyMax = 32
	// emptyRunMax is the number of consecutive generations without checkpoints that a node remembers.
	emptyRunMax = historyMax / 2
	// resetStep separates unrelated histories. A new history starts at the next multiple of resetStep, which is higher
	// than any generation that the old history can have reached.
	resetStep = 1 << 32
)

func (h history) last() mark {
	if len(h) == 0 {
		return mark{}
	}
	return h[len(h)-1]
}

// includes reports whether directories with this history contain all the data that the node had at mark m. If not, they
// were rolled back or cloned before m.
//
// The history cannot decide two cases, and includes returns true for both. In the first, m is older than the oldest
// generation in the history. In the second, m marks the start of a generation that is missing from the history;
// history.next drops generations that wrote no checkpoint.
func (h history) includes(m mark) bool {
	if len(h) == 0 || m.generation < h[0].generation {
		return true
	}
	if !slices.ContainsFunc(h, func(have mark) bool { return have.generation == m.generation }) {
		return m.generation < h.last().generation && !m.advanced()
	}
	return slices.ContainsFunc(h, func(have mark) bool {
		return have.sameProcess(m) && have.checkpoint >= m.checkpoint
	})
}

// firstMark returns the mark at the start of a generation. Its checkpoint is 1 and not 0, so that it is announced to
// every peer like any new checkpoint. The peers then close their connections to older processes of this node.
func firstMark(generation, id uint64) mark {
	return mark{generation: generation, id: id, checkpoint: 1}
}

// advanced reports whether the process wrote a checkpoint after its start. A process that reaches no peer writes none.
func (m mark) advanced() bool { return m.checkpoint > 1 }

// next returns the history with one more generation. To make space in a full history, it normally drops the oldest
// generation. But if the latest emptyRunMax generations wrote no checkpoint, it drops the newest one instead. Otherwise
// a restored node that keeps restarting without a network would push out the old generation that reveals the rollback.
func (h history) next(id uint64) history {
	kept := h[max(0, len(h)-historyMax+1):]
	if len(h) >= emptyRunMax && !slices.ContainsFunc(h[len(h)-emptyRunMax:], mark.advanced) {
		kept = h[:len(h)-1]
	}
	return append(slices.Clone(kept), firstMark(h.last().generation+1, id))
}

// resetHistory returns a new history that starts above the given generation. Because includes accepts all marks from
// before a history's first generation, peers accept the new history as long as the generation that they remember is not
// above the given one.
func resetHistory(above, id uint64) history {
	return history{firstMark((above/resetStep+1)*resetStep, id)}
}

// generationAt returns a generation that grows by resetStep every 8 seconds from 1970 on. It stays far below the limit
// of the encoding, whatever the clock shows.
func generationAt(t time.Time) uint64 { return uint64(min(max(t.Unix()/8, 0), 1<<30)) * resetStep }

// markBytesMin is the size of the shortest encoded mark.
const markBytesMin = 10

func appendMark(dst []byte, m mark) []byte {
	dst = binary.BigEndian.AppendUint64(types.AppendUnsignedVInt(dst, m.generation), m.id)
	return types.AppendUnsignedVInt(dst, m.checkpoint)
}

func readMark(r *field.Reader) mark {
	return mark{generation: uint64(r.Uvint63()), id: r.Uint64(), checkpoint: uint64(r.Uvint63())}
}

func appendHistory(dst []byte, h history) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(len(h)))
	for _, m := range h {
		dst = appendMark(dst, m)
	}
	return dst
}

func readHistory(r *field.Reader) (h history) {
	for n := r.Count(markBytesMin); n > 0 && r.OK(); n-- {
		m := readMark(r)
		if m.generation <= h.last().generation {
			r.Fail(fmt.Errorf("generation %d follows %d", m.generation, h.last().generation))
		}
		h = append(h, m)
	}
	return h
}

// AppendTo implements wire.Message.
func (m *mark) AppendTo(dst []byte) []byte { return appendMark(dst, *m) }

// Decode implements wire.Message.
func (m *mark) Decode(b []byte) error {
	r := field.Read(b)
	*m = readMark(&r)
	return r.Done("lineage: checkpoint")
}
