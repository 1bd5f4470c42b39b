package compact

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file verifies what a compaction is about to destroy. It shares no code with the decisions, on purpose; see
// internal/assert/doc.go.

// purgeCheck is the input of a Purger. Whenever the Purger asks for another partition, purgeCheck verifies what it has
// purged from the previous one. An error aborts the compaction, so the inputs stay.
//
// Old data may arrive right after the Purger has looked for it, which is not a fault. The check therefore counts only
// data that was there both before and after the Purger's decision.
type purgeCheck struct {
	row.Partitions
	job    *Job
	purger *row.Purger

	leastHorizon int64 // of all tokens
	// others are the SSTables that were outside the job at its start. They are not referenced, so they may be read only
	// while Outside still lists them.
	others       map[sstable.Descriptor]bool
	othersMin    int64 // their lowest timestamp
	suspects     int   // partitions from which a tombstone has been purged that is at least as new
	oldMemtables bool  // the memtables had data that the inputs could shadow

	begun       bool    // the Purger has got a partition
	key         row.Key // a copy of its key
	memtableMin int64   // the key's lowest timestamp in the memtables, before the Purger got it
	tables      []*sstable.Table
	noRows      row.Filter
}

// purgeChecked applies purger to ps, and fails if it purges something that must stay.
func (j *Job) purgeChecked(ps row.Partitions, purger *row.Purger) row.Partitions {
	c := &purgeCheck{Partitions: ps, job: j, purger: purger, leastHorizon: j.GCBefore.Least(token.Whole()),
		others: map[sstable.Descriptor]bool{}, othersMin: math.MaxInt64, noRows: row.Filter{PieceBytes: row.PieceBytes}}
	for _, t := range j.Inputs {
		c.oldMemtables = c.oldMemtables || t.Meta().MaxTimestamp >= j.MemtableMinTimestamp
	}
	j.Outside(func(out Outside) {
		if !out.isKnown() {
			return
		}
		for _, t := range out.Tables.Tables() {
			if !slices.Contains(j.Inputs, t) && !slices.Contains(j.Expired, t) {
				c.others[t.Descriptor()] = true
				c.othersMin = min(c.othersMin, t.Meta().MinTimestamp)
			}
		}
	})
	return row.PurgePartitions(c, purger)
}

// Next implements row.Partitions.
func (c *purgeCheck) Next() (row.Partition, error) {
	if purged := c.purger.NewestPurged(); c.begun && !purged.IsLive() {
		if violation := c.check(purged); violation != nil {
			return nil, c.job.Refusals.Check(assert.PurgeTombstones, violation, "table", c.job.Table.QualifiedName())
		}
	}
	p, err := c.Partitions.Next()
	c.begun = p != nil && err == nil
	if !c.begun {
		return nil, err
	}
	key := p.Key()
	c.key = row.Key{Prefix: key.Prefix, Bytes: append(c.key.Bytes[:0], key.Bytes...)}
	c.memtableMin = math.MaxInt64
	if c.oldMemtables {
		c.memtableMin = c.leastInMemtables()
	}
	return p, nil
}

// check verifies that tombstones up to the given times could be purged from the current partition.
func (c *purgeCheck) check(purged row.Deletion) error {
	if purged.LocalTime >= c.leastHorizon {
		horizon := c.job.GCBefore.At(c.job.Partitioner.Token(c.key.Bytes))
		isKey := func(key []byte) bool { return bytes.Equal(key, c.key.Bytes) }
		if purged.LocalTime >= horizon && !slices.ContainsFunc(c.job.PurgeKeys, isKey) {
			return fmt.Errorf("a tombstone written at %d is not before the purge horizon %d", purged.LocalTime, horizon)
		}
	}
	if purged.Timestamp >= c.memtableMin && purged.Timestamp >= c.leastInMemtables() {
		return fmt.Errorf("a tombstone with timestamp %d may shadow data in a memtable", purged.Timestamp)
	}
	if purged.Timestamp < c.othersMin {
		return nil
	}
	c.suspects++
	if c.suspects > lookupsFirst && c.suspects%lookupsEvery != 0 {
		return nil
	}
	return c.checkOthers(purged.Timestamp)
}

// Looking up every purged partition in the other SSTables again would take 3 % of a compaction's time. So only the
// first lookupsFirst are looked up, and then one in lookupsEvery. A single violation saves all inputs.
const (
	lookupsFirst = 256
	lookupsEvery = 32
)

func (c *purgeCheck) leastInMemtables() int64 {
	least := int64(math.MaxInt64)
	c.job.Outside(func(out Outside) {
		if out.isKnown() {
			least = out.MemtableMin(c.key)
		}
	})
	return least
}

// checkOthers verifies that no SSTable of c.others that is as old as the timestamp has the current partition.
func (c *purgeCheck) checkOthers(timestamp int64) (violation error) {
	c.job.Outside(func(out Outside) {
		if !out.isKnown() {
			return
		}
		c.tables = out.Tables.At(c.tables[:0], c.key)
		defer clear(c.tables)
		for _, t := range c.tables {
			if t.Meta().MinTimestamp > timestamp || !c.others[t.Descriptor()] {
				continue
			}
			// A read error proves nothing. The decision has found that the SSTable lacks the key, or it would have kept
			// the tombstone.
			if p, _ := t.Get(c.key, &c.noRows, sstable.ReadOptions{}); p != nil {
				_ = p.Close() // read-only
				violation = fmt.Errorf("a tombstone with timestamp %d may shadow data in %s", timestamp, t.Path())
			}
		}
	})
	return violation
}

// CheckExpired verifies that the SSTables named expired may be dropped without being read. all are the table's
// SSTables. The arguments must be the values with which the task was picked, so that later writes cannot fail the
// check.
func CheckExpired(expired, all []*sstable.Table, gcBefore token.Times, s State, o Options) error {
	for _, t := range expired {
		m := t.Meta()
		// Live data counts too: its local time is its expiry time, or else later than any horizon.
		for part, horizon := range gcBefore.Parts(token.Whole()) {
			if m.MaxLocalTime >= horizon && t.Overlaps(part) {
				return fmt.Errorf("%s has data that lives until %d, which is not before the purge horizon %d", t.Path(),
					m.MaxLocalTime, horizon)
			}
		}
		if m.MaxTimestamp >= s.MemtableMinTimestamp {
			return fmt.Errorf("%s may shadow data in a memtable", t.Path())
		}
		if o.IgnoreOverlaps {
			continue
		}
		for _, other := range all {
			hasNoLiveData := other.Meta().MaxLocalTime < s.Now-deadSeconds
			if other.Meta().MinTimestamp > m.MaxTimestamp || hasNoLiveData || slices.Contains(expired, other) {
				continue
			}
			if other.Covers(t.FirstKey()) || t.Covers(other.FirstKey()) {
				return fmt.Errorf("%s may shadow data in %s", t.Path(), other.Path())
			}
		}
	}
	return nil
}

// CheckTrimmed verifies that the outputs of a cleanup have as many partitions as the SSTables that they replace have in
// the ranges to keep. The cleanup copies spans of bytes, whereas this looks at the token of every key.
func CheckTrimmed(old, outputs []*sstable.Table, keep []token.Range) error {
	keep = token.Normalize(keep)
	var wanted, kept int64
	for _, t := range old {
		if !slices.ContainsFunc(keep, t.Overlaps) {
			continue
		}
		n, err := countKeys(t, keep)
		// The keys of a corrupt SSTable cannot be listed. Failing here would keep the node from ever finishing its
		// cleanup, and from taking part in movements.
		if errors.Is(err, sstable.ErrCorrupt) {
			continue
		}
		if err != nil {
			return err
		}
		wanted += n
	}
	for _, t := range outputs {
		kept += t.Keys()
	}
	if kept < wanted {
		return &LostPartitionsError{Kept: kept, Wanted: wanted}
	}
	return nil
}

// LostPartitionsError is the result of CheckTrimmed if partitions are missing. Its other errors come from the disk.
type LostPartitionsError struct{ Kept, Wanted int64 }

func (e *LostPartitionsError) Error() string {
	return fmt.Sprintf("only %d of the %d partitions in the node's ranges would remain", e.Kept, e.Wanted)
}

// countKeys returns the number of partitions of t in some normalized ranges.
func countKeys(t *sstable.Table, ranges []token.Range) (n int64, err error) {
	err = t.EachKey(func(key []byte) error {
		at := t.Partitioner().Token(key)
		ranges = rangesFrom(ranges, at)
		if len(ranges) > 0 && ranges[0].Contains(at) {
			n++
		}
		return nil
	})
	return n, err
}

// rangesFrom returns ranges without the ones that end before the token at. ranges must be normalized.
func rangesFrom(ranges []token.Range, at token.Token) []token.Range {
	for len(ranges) > 0 && !ranges[0].Right.IsMin() && ranges[0].Right.Less(at) {
		ranges = ranges[1:]
	}
	return ranges
}
