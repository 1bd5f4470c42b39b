package replica

import (
	"hash/crc32"
	"math"
	"sync/atomic"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// A plain write that follows a conditional write must win over it, and timestamps decide the winner. But the
// coordinator that chose the plain write's timestamp may have a slow clock. So a replica remembers the latest
// timestamps of conditional writes and rejects plain writes that are not later. Their coordinator resends them with a
// later timestamp.

// conditionalTimes holds the latest timestamps of conditional writes in a fixed-size hash table. Partitions that
// collide share the latest of their timestamps, so a write may be resent needlessly but is never lost.
type conditionalTimes struct {
	newest atomic.Int64 // the latest timestamp in any slot; most plain writes are later, and need no lookup
	slots  [conditionalSlots]atomic.Int64
}

const conditionalSlots = 1 << 14

// clockSkewMax is the assumed bound on clock skew between members. After a restart, this node has forgotten the
// timestamps of earlier conditional writes, so it assumes that every partition had such a write at the node's start
// time. It does not reject a plain write on these grounds if the write's timestamp is more than clockSkewMax before the
// start time, because skew cannot explain such a difference.
const clockSkewMax = 10 * time.Second

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (c *conditionalTimes) slot(id schema.TableID, key []byte) *atomic.Int64 {
	return &c.slots[crc32.Update(crc32.Checksum(id[:], castagnoli), castagnoli, key)%conditionalSlots]
}

// raise stores micros in *to, unless *to is already later. A stored value beyond horizon dates from before a clock
// correction, and is always replaced.
func raise(to *atomic.Int64, micros, horizon int64) {
	for {
		if t := to.Load(); (t >= micros && t <= horizon) || to.CompareAndSwap(t, micros) {
			return
		}
	}
}

// timestampLeadMax is how far ahead of the clock a remembered timestamp may be. A timestamp that is further ahead dates
// from before a clock correction, and is ignored. Otherwise plain writes would be forced to exceed it, and the wrong
// time would spread to them.
const timestampLeadMax = 3 * clockSkewMax

// horizon returns the latest plausible timestamp, in microseconds. Remembered timestamps beyond it are ignored.
func (r *Replica) horizon() int64 {
	return r.opts.Now().Add(timestampLeadMax).UnixMicro()
}

// NoteConditional records the latest timestamp that a conditional write gives to a partition. It must be called before
// the write is acknowledged to its coordinator.
func (r *Replica) NoteConditional(id schema.TableID, key []byte, micros int64) {
	horizon := r.horizon()
	raise(r.conditional.slot(id, key), micros, horizon)
	raise(&r.conditional.newest, micros, math.MaxInt64)
}

// checkNewer refuses a plain write whose timestamp is not later than the timestamp of a conditional write to the same
// partition.
func (r *Replica) checkNewer(w *LocalWrite) error {
	if w.Stamp.PaxosCommit {
		r.noteWrite(w)
		return nil
	}
	if w.Stamp.Micros == 0 || (w.Stamp.Micros > r.conditional.newest.Load() && !w.Stamp.Raised) {
		return nil
	}

	var latest int64
	horizon := r.horizon()
	if newest := r.conditional.newest.Load(); newest > horizon {
		// The remembered timestamp dates from before a clock correction. Lower it, so that plain writes can soon take
		// the fast path above again.
		r.conditional.newest.CompareAndSwap(newest, horizon)
	}

	if started := r.opts.StartedMicros; started <= horizon && w.Stamp.Micros > started-clockSkewMax.Microseconds() {
		latest = started
	}
	eachPartition(w.Mutation, func(id schema.TableID, key []byte) {
		if t := r.conditional.slot(id, key).Load(); t <= horizon {
			latest = max(latest, t)
		}
	})

	if w.Stamp.Micros <= latest {
		behind := time.Duration(latest-w.Stamp.Micros) * time.Microsecond
		return Failed(mustBeLaterReason(behind), "the partition has a conditional write that is newer by %s", behind)
	}

	// This write's timestamp was raised and may be ahead of other clocks, so the plain writes that follow it must
	// exceed it as well.
	if w.Stamp.Raised {
		r.noteWrite(w)
	}
	return nil
}

func (r *Replica) noteWrite(w *LocalWrite) {
	eachPartition(w.Mutation, func(id schema.TableID, key []byte) { r.NoteConditional(id, key, w.Stamp.Micros) })
}

func eachPartition(mutation []byte, visit func(id schema.TableID, key []byte)) {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		if id, key, err := row.PeekUpdate(update); err == nil { // the store reports malformed updates
			visit(id, key)
		}
	}
}

// reasonMustBeLater is the high bit of a reason. If it is set, the other bits are the milliseconds by which the write's
// timestamp must be raised.
const reasonMustBeLater = 0x8000

func mustBeLaterReason(d time.Duration) uint16 {
	return reasonMustBeLater | uint16(min(d/time.Millisecond+1, reasonMustBeLater-1))
}

// MustBeLaterBy decodes the reason for which a write was refused. If the write's timestamp was too low, it returns how
// much the timestamp must be raised. For any other reason it returns 0.
func MustBeLaterBy(reason uint16) time.Duration {
	if reason < reasonMustBeLater {
		return 0
	}
	return time.Duration(reason&^reasonMustBeLater) * time.Millisecond
}

// Stamp is what a replica needs to order a mutation after the conditional writes to its partitions.
type Stamp struct {
	// Micros is the mutation's timestamp if the coordinator chose it, and 0 if the client did.
	Micros int64
	// Raised is set if replicas rejected an earlier attempt because of its timestamp.
	Raised bool
	// PaxosCommit marks the commit of a Paxos round, and Micros is then the latest timestamp in the mutation. A commit
	// is never rejected for its timestamp. Plain writes to the partition that follow it must have a later one.
	PaxosCommit bool
}
