package replica

import (
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A late write is a hint or a replayed batch: a write that arrives long after it started. It can resurrect data. If a
// row was deleted after the write started, and a repair has since allowed the tombstone to be purged, nothing shadows
// the late write any more. Replicas therefore drop late writes that started before the last completed repair of their
// partition. docs/design/tombstones.md gives the exact rule.

// FilterLateWrite returns the part of a late write that may still be applied, or nil, and the number of updates that
// are rejected permanently. It fails with ReasonRepair if an update must wait for a running repair.
func FilterLateWrite(s *meta.State, mutation []byte, began meta.WriteStart) (wanted []byte, refused int, err error) {
	if len(s.RepairRecords)+len(s.Repairs) == 0 {
		return mutation, 0, nil
	}

	var kept [][]byte
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return nil, 0, err
		}
		switch s.PurgePolicyOf(id).Late(s.Partitioner.Token(key), began) {
		case meta.LateAccepted:
			kept = append(kept, update)
		case meta.LateRefused:
			// The updates of other partitions stay. They have their own repair times, and this may be their only copy.
			refused++
		case meta.LateDeferred:
			// The whole mutation fails. After a success the sender would delete it, including the update that has to
			// wait.
			return nil, 0, Failed(ReasonRepair,
				"a running repair covers this late write; retry after the repair has ended")
		}
	}

	switch {
	case m.Err() != nil:
		return nil, 0, m.Err()
	case refused == 0:
		return mutation, 0, nil
	}
	if kept = withoutRounds(s, kept); len(kept) == 0 {
		return nil, refused, nil
	}
	return row.AppendMutation(nil, kept...), refused, nil
}

// withoutRounds removes the updates of system.paxos from what is left of a late write that has lost some update. It
// modifies the list.
//
// They would mark the round of a lightweight transaction as applied, although its rows were dropped. No statement or
// repair would complete that round any more, and the decided write could be lost.
func withoutRounds(s *meta.State, updates [][]byte) [][]byte {
	rounds := s.Schema.Find("system", "paxos")
	return slices.DeleteFunc(updates, func(update []byte) bool {
		id, _, err := row.PeekUpdate(update)
		return err == nil && rounds != nil && id == rounds.ID
	})
}

// checkNewBatch fails if a write stores a batch whose coordinator has not heard of a repair that covers it. This node
// may have reported its batches to that repair already, so a replay would be rejected and leave the batch partly
// applied. The coordinator tries again with newer metadata.
func checkNewBatch(s *meta.State, w *LocalWrite) error {
	if w.Epoch >= s.Epoch {
		return nil
	}
	cutOff := false
	eachBatchedPartition(s, w.Mutation, func(table schema.TableID, key []byte) {
		late := s.PurgePolicyOf(table).Late(s.Partitioner.Token(key), meta.WriteStart{Epoch: w.Epoch})
		cutOff = cutOff || late != meta.LateAccepted
	})
	if cutOff {
		return Failed(ReasonOutdated, "the batch was planned in epoch %d, before a repair of its partitions", w.Epoch)
	}
	return nil
}

// Window limits how many late writes a sender has in flight. A limit in bytes is not enough, because the writes to one
// partition of a table with views may take one commit log sync each. Too many of those would time out at every attempt, and
// make the partition's other writes time out too. The zero value is the smallest window.
type Window struct {
	doublings uint8
	fastest   time.Duration // of any writes that were sent at once
}

// windowDelayMax is how much longer a full Window may take than the round trip alone. Clients' requests wait behind its
// writes at the replicas, and a longer delay would make them slow before anything notices that.
const windowDelayMax = 200 * time.Millisecond

// WindowMin is the size of the smallest Window.
const WindowMin = 4

// Size returns how many writes may be sent at once.
func (w *Window) Size() int { return WindowMin << w.doublings }

// Adjust is called when count writes that were sent at once have ended. It halves the window if they took longer than
// target, or delayed other requests for too long. Otherwise it doubles the window if they had filled it, up to sizeMax.
func (w *Window) Adjust(count int, took, target time.Duration, sizeMax int) {
	if count > 0 && (w.fastest == 0 || took < w.fastest) {
		w.fastest = max(took, 1)
	}
	target = min(target, 2*w.fastest+windowDelayMax)

	switch {
	case took > target:
		w.doublings = max(w.doublings, 1) - 1
	case count == w.Size() && 2*w.Size() <= sizeMax:
		w.doublings++
	}
}

// Yield returns the window to its smallest size. It is called after a failure, and while clients' requests are slow.
// Deferred writes then keep only a small share of the replicas, but never stop.
func (w *Window) Yield() { w.doublings = 0 }
