package sstable

import (
	"bytes"
	"errors"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// salvage iterates over the intact partitions of a corrupt SSTable. It reads each partition twice, the first time only
// to verify it. Otherwise it could hit corruption after the caller has already written some of the partition's rows.
type salvage struct {
	table        *Table
	bound        *boundSchema
	lost         func(key []byte, err error) error
	partition    *partition
	index        window
	entry        indexEntry
	withoutIndex bool  // Index is unusable, so partitions are found by scanning Data
	at           int64 // Data offset after the last good partition
	last         []byte
	doubtsIndex  bool // Data has checksums and Index has none, so Data is right if they disagree
	skipped      bool // a partition was lost since at was set
	opened       bool // t was opened just for this iterator
}

// Salvage returns all intact partitions, decoded with the given schema. It calls lost for each unreadable partition, or
// with a nil key if an unknown number were lost. An error from lost stops the iteration.
func (t *Table) Salvage(of *schema.Table, lost func(key []byte, err error) error) (row.Partitions, error) {
	if t.openErr != nil {
		return t.salvageReopened(of, lost, t.openErr)
	}
	if err := t.files.verifyChecksums(); errors.Is(err, ErrCorrupt) {
		return t.salvageReopened(of, lost, err)
	}
	s := &salvage{table: t, lost: lost}
	return s, s.begin(of)
}

func (s *salvage) begin(of *schema.Table) (err error) {
	t := s.table
	s.bound, err = t.bind(of)
	if err != nil {
		return err
	}
	s.partition = t.newPartition()
	s.withoutIndex = t.layout.trie
	s.doubtsIndex = t.foreign && t.checkDataVerifiable() == nil
	s.partition.window.open(t.data, ReadOptions{Sequential: true})
	s.partition.index.window.open(t.index, ReadOptions{Sequential: true})
	s.index.open(t.index, ReadOptions{Sequential: true})
	for _, w := range []*window{&s.partition.window, &s.partition.index.window, &s.index} {
		w.ahead.limit(0, 1) // no readahead, so that a bad block does not fail its neighbors
	}
	return nil
}

// salvageReopened is Salvage for an SSTable that Open rejected, or whose Checksums.db has turned out to be corrupt.
// Most of its rows may still be intact, because Open rejects an SSTable from Cassandra for a single bad byte in any
// component. If the rows cannot be verified by checksums, all of them are reported as lost, for the given cause.
func (t *Table) salvageReopened(of *schema.Table, lost func(key []byte, err error) error,
	cause error) (_ row.Partitions, err error) {
	rows := newOpener(t.opts)
	rows.opts.Table = of
	if t.openErr != nil {
		err = rows.files.openChecksums()
	}
	if err == nil {
		err = rows.openRows()
	}
	if err == nil {
		err = rows.checkDataVerifiable()
	}
	if errors.Is(err, ErrCorrupt) || vfs.BadStorage(err) {
		t.ReportCorruption(err)
		return &salvage{}, errors.Join(lost(nil, cause), rows.files.close())
	}
	if err != nil { // possibly transient, so do not declare the rows lost
		return nil, errors.Join(err, rows.files.close())
	}
	for _, f := range rows.files.opened {
		f.onError = t.ReportCorruption
	}
	s := &salvage{table: rows.Table, lost: lost, opened: true}
	if err := s.begin(of); err != nil {
		return nil, errors.Join(err, rows.files.close())
	}
	return s, nil
}

// Next implements row.Partitions.
func (s *salvage) Next() (row.Partition, error) {
	for s.partition != nil {
		key, more := s.next()
		if !more {
			return nil, nil
		}
		err := s.verify(key)
		if err != nil && s.doubtsIndex && !s.withoutIndex && !s.skipped {
			// The index entry may be what is corrupt, so try the partition that follows the previous one in Data.
			s.entry.dataPos = s.at
			if s.verify(nil) == nil {
				key, err = nil, nil
			}
		}
		s.skipped = err != nil
		if s.skipped {
			if err := s.lost(key, err); err != nil || s.withoutIndex {
				return nil, err
			}
			continue
		}
		s.at = s.partition.window.pos + 1
		s.last = append(s.last[:0], s.partition.key...)
		if s.table.layout.cassandra3 { // The partition will be written in a version that may not repeat a position.
			return &tidyPartition{Partition: s.partition}, s.open(key)
		}
		return s.partition, s.open(key)
	}
	return nil, nil
}

// verify reads the whole partition at s.entry. A nil key matches any.
func (s *salvage) verify(key []byte) error {
	err := s.open(key)
	if err == nil {
		err = s.partition.drain(nil)
	}
	if err == nil && s.last != nil && s.compare(s.last, s.partition.key) >= 0 {
		err = s.partition.corrupt(fmt.Errorf("%w: %#x", errIndexOrder, s.partition.key))
	}
	return err
}

func (s *salvage) compare(a, b []byte) int {
	p := s.table.opts.Partitioner
	return compareKeys(p, p.Prefix(a), a, p.Prefix(b), b)
}

// next locates the next partition, using Index for as long as it is readable.
func (s *salvage) next() (key []byte, more bool) {
	if s.table.foreign && s.index.left() == 0 && s.at > s.entry.dataPos {
		// Index.db has no checksums here and may have been truncated, so look for more partitions in Data.
		s.withoutIndex = true
	}
	if !s.withoutIndex {
		if s.index.left() == 0 {
			return nil, false
		}
		if err := readEntry(&s.index, &s.entry, s.table.data.size); err == nil {
			s.index.seek(s.entry.promoted + s.entry.size)
			s.entry.key = bytes.Clone(s.entry.key)
			return s.entry.key, true
		}
		s.withoutIndex = true
	}
	s.entry = indexEntry{dataPos: s.at}
	return nil, s.at < s.table.data.size
}

func (s *salvage) open(key []byte) error {
	if err := s.partition.openAt(s.bound, &indexEntry{key: key, dataPos: s.entry.dataPos}, 0, allRows()); err != nil {
		return err
	}
	s.partition.prefix = s.table.opts.Partitioner.Prefix(s.partition.key)
	return nil
}

// Close implements row.Partitions.
func (s *salvage) Close() error {
	if s.partition != nil {
		s.partition.release()
		s.index.close()
		s.partition = nil
		if s.opened {
			return s.table.files.close()
		}
	}
	return nil
}

// Unreadable reports whether t is a placeholder from OpenUnreadable.
func (t *Table) Unreadable() bool { return t.openErr != nil }
