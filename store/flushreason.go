package store

import (
	"cmp"
	"slices"
	"time"
)

// This file decides which memtables the store flushes by itself. Its functions take plain values and have no effect.
// The flusher collects those values, and carries the decisions out.

// flushReason is a set of reasons to flush a table. The zero value means that no flush is due.
type flushReason uint8

const (
	// forDefinition frees the memtables that a new definition has replaced. Nothing else would, because the memory
	// limit looks only at active ones. The active memtable stays.
	forDefinition flushReason = 1 << iota
	forSpace                  // the space budget has asked for a flush of all tables
	forMemory                 // the memtables exceed their limit
	forLogSize                // the commit log exceeds its limit
	forPeriod                 // memtable_flush_period_in_ms has elapsed
	forReads                  // the memtable slows down vector searches or index reads

	// forTombstones is not a result of whyFlush, because it takes a sample of the SSTables. The sampler has found that
	// the memtable's tombstones may delete much of the table.
	forTombstones
)

// memtableState describes the memtables of one table.
type memtableState struct {
	isUnflushable bool
	isRedefined   bool // a new definition has replaced a memtable
	hasRows       bool // in any memtable
	pinsLog       bool // the table has records in the oldest segment of a commit log that is over its limit
	// isDiscardRefused is set if the latest flush was not allowed to discard its commit log records.
	isDiscardRefused bool

	// The other fields describe the active memtable.
	isEmpty     bool
	bytes       int64 // what its flush would free
	age, period time.Duration
	slowsReads  bool
}

// flushPressure describes the node.
type flushPressure struct {
	needsSpace             bool
	usedBytes, limitBytes  int64 // see memtableMemory.usage
	activeBytes, mostBytes int64 // the sum and the largest of the active memtables that can be flushed
}

// whyFlush returns all reasons for which a table is due for a flush.
func whyFlush(m memtableState, p flushPressure) (why flushReason) {
	if m.isUnflushable {
		return 0
	}

	if m.isRedefined {
		why |= forDefinition
	}
	if p.needsSpace && m.hasRows {
		why |= forSpace
	}

	// Flushing a memtable of less than half the largest would write a small SSTable and free little memory.
	if p.needsMemory() && 2*m.bytes >= max(p.mostBytes, 1) {
		why |= forMemory
	}

	// If the discard is refused again, flushing frees nothing, and the flusher would never rest.
	if m.pinsLog && !m.isDiscardRefused {
		why |= forLogSize
	}

	if m.isEmpty {
		return why
	}
	if m.period > 0 && m.age >= m.period {
		why |= forPeriod
	}
	if m.slowsReads {
		why |= forReads
	}
	return why
}

// needsMemory reports whether memtables must be flushed for their memory. They are not while most of it belongs to
// flushed memtables that readers still use, unless writers are blocked. A stream of tiny SSTables would slow those
// readers down, and so feed itself.
func (p flushPressure) needsMemory() bool {
	areWritersBlocked := p.usedBytes > 2*p.limitBytes
	return p.usedBytes > p.limitBytes && (2*p.activeBytes >= p.limitBytes || areWritersBlocked)
}

// plannedFlush is a table of a round of flushes.
type plannedFlush struct {
	table int // an index into the argument of planRound
	why   flushReason
}

// planRound chooses the tables that are flushed next, side by side. The memory limit, the commit log and the remaining
// reasons each get their own threads tables, because the memory limit stays exceeded for as long as writes saturate the
// node. forDefinition and forSpace have no place in a round; see flusher.flushInTurn.
func planRound(tables []memtableState, usedBytes, limitBytes int64, threads int) (round []plannedFlush) {
	p := flushPressure{usedBytes: usedBytes, limitBytes: limitBytes}
	for _, m := range tables {
		if !m.isUnflushable {
			p.activeBytes += m.bytes
			p.mostBytes = max(p.mostBytes, m.bytes)
		}
	}

	for _, wanted := range [...]flushReason{forMemory, forLogSize, forPeriod | forReads} {
		var due []plannedFlush
		for i, m := range tables {
			why := whyFlush(m, p) & wanted
			if why != 0 && !slices.ContainsFunc(round, func(f plannedFlush) bool { return f.table == i }) {
				due = append(due, plannedFlush{i, why})
			}
		}

		if wanted == forMemory {
			slices.SortStableFunc(due, func(a, b plannedFlush) int {
				return cmp.Compare(tables[b.table].bytes, tables[a.table].bytes)
			})
		}
		round = append(round, due[:min(len(due), threads)]...)
	}
	return round
}
