// Package loss has the rules for data that a node once had and cannot read now: which ranges a table must not serve
// (Loss), why (Cause), and when an unreadable SSTable is examined again or given up (Examination). It does no I/O and
// reads no clock. Package store gathers the evidence, and stores the results in its manifests. See
// docs/design/recovery.md.
package loss

import (
	"slices"

	"helenus/internal/token"
	"helenus/store/row"
)

// Loss describes where a table lacks data that this node once had. The node has acknowledged those writes, so it must
// not count towards a quorum there. It still accepts writes. A manifest stores the part that no listed SSTable
// accounts for; see Total.
type Loss struct {
	// Missing are the ranges in which SSTables are gone, or partitions of them are unreadable. What remains may include
	// rows whose tombstones were lost here and purged elsewhere. Nothing may read it, and a refetch replaces it.
	Missing []token.Range `cbor:",omitzero"`
	// Corrupt is the part of Missing that is due to corrupt SSTables. Unlike a file that is gone, that cannot be the
	// intention of an operator, so the node may refetch it without a command.
	Corrupt []token.Range `cbor:",omitzero"`
	// Stale are the ranges in which recent writes are gone with commit log records, or with a rollback of the disk.
	// What remains is merely out of date. Repair may read it, and ends the loss.
	Stale []token.Range `cbor:",omitzero"`
	// StaleAt is the time that a repair time must exceed to end the loss in Stale, in Unix seconds.
	StaleAt int64 `cbor:",omitzero"`
	// Accepted are the ranges that are served after a loss because an operator has said so. The node lacks writes there
	// until a repair, so nothing may discard another replica's copy. They are recorded from meta.Level5 on.
	Accepted []token.Range `cbor:",omitzero"`
	// AcceptedAt is to Accepted what StaleAt is to Stale.
	AcceptedAt int64 `cbor:",omitzero"`

	// Absent is the part of Missing whose SSTables are not in their directory, and may return.
	Absent []token.Range `cbor:"-"`
	// Unreadable is the part of Missing that is due to I/O errors which may still pass. It is not part of Corrupt, and
	// neither is Absent.
	Unreadable []token.Range `cbor:"-"`
}

// NeedsCommand returns the part of Missing that the node does not fetch again by itself, however long it lasts.
func (l Loss) NeedsCommand() []token.Range {
	byItself := token.Subtract(slices.Concat(l.Corrupt, l.Unreadable), l.Absent)
	return token.Subtract(l.Missing, byItself)
}

// MayPass reports whether only I/O errors that have not lasted long keep ranges from being served.
func (l Loss) MayPass() bool {
	isUnreadable := len(l.Unreadable) > 0 && len(token.Subtract(l.Missing, l.Unreadable)) == 0
	return isUnreadable && len(l.Absent) == 0 && len(l.Stale) == 0
}

// Add adds to the fields that a manifest stores.
func (l *Loss) Add(lost Loss) {
	l.Missing = token.Normalize(slices.Concat(l.Missing, lost.Missing))
	l.Corrupt = token.Normalize(slices.Concat(l.Corrupt, lost.Corrupt))
	l.Stale = token.Normalize(slices.Concat(l.Stale, lost.Stale))
	l.StaleAt = max(l.StaleAt, lost.StaleAt)
	if len(l.Accepted)+len(lost.Accepted) > 0 { // release 0.6.0 refuses these fields, even an empty list
		l.Accepted = token.Normalize(slices.Concat(l.Accepted, lost.Accepted))
		l.AcceptedAt = max(l.AcceptedAt, lost.AcceptedAt)
	}
}

// IsZero reports whether nothing is lost. A manifest does not store such a Loss.
func (l Loss) IsZero() bool { return l.ServesAll() && len(l.Accepted) == 0 }

// ServesAll reports whether no range is refused. Some may be Accepted.
func (l Loss) ServesAll() bool { return len(l.Missing) == 0 && len(l.Stale) == 0 }

// AwaitsRepair reports whether a repair would end some of the loss.
func (l Loss) AwaitsRepair() bool { return len(l.Stale) > 0 || len(l.Accepted) > 0 }

// Refuses reports whether the result of a command must not count towards a consistency level.
func (l Loss) Refuses(c *row.Command) bool { return ReadsAny(c, l.Missing) || ReadsAny(c, l.Stale) }

// RefusesPrefix is like Refuses, for a partition whose token has that prefix.
func (l Loss) RefusesPrefix(at uint64) bool {
	return Touches(l.Missing, at, at) || Touches(l.Stale, at, at)
}

// RefusesRanges is like Refuses, for some token ranges.
func (l Loss) RefusesRanges(ranges []token.Range) bool {
	return Intersects(l.Missing, ranges) || Intersects(l.Stale, ranges)
}

// FirstRefused returns the token prefix from which a scan is refused. It may lie before the scan's start. ok is false
// if the scan is not refused.
func (l Loss) FirstRefused(scan *row.Command) (prefix uint64, ok bool) {
	first, last := prefixesOf(scan)
	r, ok := firstTouched(token.Normalize(slices.Concat(l.Missing, l.Stale)), first, last)
	return r.Left.Prefix, ok
}

// ForMovement returns the ranges in which a movement does without this node's data, as Missing, and those in which it
// waits for it, as Stale. I/O errors that may pass count as Stale, because the node may have the only copy of a write.
func (l Loss) ForMovement() Loss {
	return Loss{
		Missing: Widened(token.Subtract(l.Missing, l.Unreadable)),
		Stale:   Widened(slices.Concat(l.Stale, l.Unreadable)),
	}
}

// Tidy clears the fields that describe a part of the loss which has ended. Otherwise a later loss in the same ranges
// would pass for corruption, and be refetched without an operator.
func (l *Loss) Tidy() {
	l.Corrupt = token.Intersection(l.Corrupt, l.Missing)
	if len(l.Stale) == 0 {
		l.StaleAt = 0
	}
	if len(l.Accepted) == 0 {
		l.Accepted = nil
		l.AcceptedAt = 0
	}
}

// Cause says why partitions of an SSTable cannot be read. Manifests store the values.
type Cause uint8

const (
	NoCause Cause = iota
	// Absent is for an SSTable whose files were missing or overwritten at a start. It is in no version.
	Absent
	// IOError is for I/O errors that may still pass. Nothing is discarded because of them.
	IOError
	// LastingIOError is for I/O errors that have outlasted IOErrorWait, or that keep recurring.
	LastingIOError
	// Corrupt is for a wrong checksum, or bytes that cannot be decoded.
	Corrupt
)

// Part is what one SSTable has lost. Unlike the loss of its table, that can still end by itself.
type Part struct {
	Ranges []token.Range
	Cause  Cause
}

// MayScrub reports whether the unreadable partitions may be dropped without an operator. replaceable are the ranges
// that other replicas can supply. Elsewhere, a device that recovers may have the only copy of a write.
func (p Part) MayScrub(replaceable []token.Range) bool {
	isReplaceable := len(token.Subtract(p.Ranges, replaceable)) == 0
	return p.Cause == Corrupt || (p.Cause == LastingIOError && isReplaceable)
}

// Total returns the loss of a table together with the losses of its SSTables.
func Total(table Loss, parts []Part) Loss {
	l := table
	missing, corrupt := slices.Clone(l.Missing), slices.Clone(l.Corrupt)
	for _, p := range parts {
		missing = append(missing, p.Ranges...)
		switch p.Cause {
		case Absent:
			l.Absent = append(l.Absent, p.Ranges...)
		case IOError:
			l.Unreadable = append(l.Unreadable, p.Ranges...)
		default:
			corrupt = append(corrupt, p.Ranges...)
		}
	}

	// A refetch discards all SSTables' rows in its ranges, so the weakest evidence decides.
	l.Missing = token.Normalize(missing)
	l.Absent = token.Normalize(l.Absent)
	l.Unreadable = token.Normalize(l.Unreadable)
	l.Corrupt = token.Subtract(corrupt, slices.Concat(l.Absent, l.Unreadable))
	return l
}
