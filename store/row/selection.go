package row

import "helenus/internal/token"

// SelectionOptions say what a Selection purges, and limit how much it scans.
type SelectionOptions struct {
	// GCBefore gives the time, in seconds, before which tombstones may be purged.
	GCBefore token.Times
	// Tombstones from before PastGraceBefore, a Unix second, do not count towards TombstonesMax. Zero means no limit.
	TombstonesMax   int
	PastGraceBefore int64
	// ScannedRowsMax limits the rows that are tested against the predicates. Zero means 100,000.
	ScannedRowsMax int
}

// Selection yields the partitions that a replica returns for a Command. It leaves out purgeable data, and the rows that
// fail the predicates that a replica evaluates. It counts the tombstones in the rows that it leaves out; the caller
// counts the others with CountRow and CountMarker. A Selection can be reused, and must not be copied after Reset.
type Selection struct {
	purger  Purger
	purged  purgedPartitions
	match   predicateFilter // filters the input if there are predicates
	counter tombstoneCounter
	options SelectionOptions
}

// Reset starts to select from ps, the partitions that were read for c. Tombstones are added to count.
func (s *Selection) Reset(ps Partitions, c *Command, o SelectionOptions, count *TombstoneCount) {
	s.options = o
	s.counter = tombstoneCounter{command: c, count: count, pastGraceBefore: o.PastGraceBefore}

	s.purger.Table = c.Table
	s.purger.Now = c.Now
	s.purger.GCBefore = o.GCBefore
	s.purger.sampled = c
	s.purged.ps = ps
	s.purged.purger = &s.purger

	s.match.command = nil
	s.match.filtered = 0
	if len(c.Predicates) > 0 {
		s.match.reset(&s.purged, c, &s.options, &s.counter)
	}
}

// Clear drops the references to the command and its input, and keeps the buffers.
func (s *Selection) Clear() {
	s.counter = tombstoneCounter{}
	s.purger.partition = nil
	s.purger.sampled = nil
	s.purged.ps = nil
	s.purged.peeked = peekedPartition{}

	s.match.ps = nil
	s.match.command = nil
	s.match.test.cancel = nil
	s.match.partition = nil
	s.match.peeked = peekedPartition{}
	clear(s.match.own)
}

// Next returns the next partition, or nil after the last one.
func (s *Selection) Next() (Partition, error) {
	if s.match.command != nil {
		return s.match.Next()
	}

	p, err := s.purged.Next()
	s.counter.gcBefore = s.purger.gcBefore
	return p, err
}

// Bases returns the bases with which an Encoding encodes p compactly. p must be the latest result of Next.
func (s *Selection) Bases(p Partition) (timestamp, localTime int64) {
	return bases(p, p.(*peekedPartition).first)
}

// ScanLimitReached reports whether ScannedRowsMax rows have been tested, so that the response must end.
func (s *Selection) ScanLimitReached() bool { return s.match.scanLimitReached() }

// Filtered returns how many live rows and whole partitions have failed the predicates.
func (s *Selection) Filtered() int { return s.match.filtered }

// CountRow counts the tombstones of a row of the current partition, and reports whether the row is live.
func (s *Selection) CountRow(r *Row) (live bool) { return s.counter.addRow(r) }

// CountMarker counts a marker of the current partition.
func (s *Selection) CountMarker(m *Marker) { s.counter.addMarker(m) }

// CheckTombstones returns a *TombstonesError if more than TombstonesMax tombstones have been counted.
func (s *Selection) CheckTombstones() error {
	return s.counter.count.check(s.counter.command.Table, s.options.TombstonesMax)
}
