package memtable

import (
	"math"

	"helenus/store/row"
)

// Stats describe everything that was written to a memtable, including the data that later writes have overwritten.
type Stats struct {
	Partitions int
	Updates    int64
	Rows       int64 // static rows included
	Cells      int64
	Tombstones int64 // dead cells, deletions of all kinds

	// MinTimestamp is MaxInt64 and MaxTimestamp MinInt64 when nothing was written.
	MinTimestamp, MaxTimestamp int64
	// The range of local deletion times of tombstones and expiring data. The fields are MaxInt64 and MinInt64 if there
	// is no such data.
	MinLocalDeletionTime, MaxLocalDeletionTime int64
	MinTTL, MaxTTL                             int32 // 0 when nothing expires
	// OldestTombstone is the earliest second in which a tombstone or expiring data was written, which is the time that
	// decides when it is purged. It is MaxInt64 if there is no such data.
	OldestTombstone int64

	Mapped int64 // bytes charged to the budget
	Used   int64 // the part of Mapped that is allocated
	Wasted int64 // the part of Used that holds superseded versions
}

func emptyStats() Stats {
	return Stats{MinTimestamp: math.MaxInt64, MaxTimestamp: math.MinInt64,
		MinLocalDeletionTime: math.MaxInt64, MaxLocalDeletionTime: math.MinInt64, OldestTombstone: math.MaxInt64}
}

func (s *Stats) timestamp(ts int64) {
	s.MinTimestamp, s.MaxTimestamp = min(s.MinTimestamp, ts), max(s.MaxTimestamp, ts)
}

// localTime records a local deletion time. ttl is the TTL of expiring data, and 0 for a tombstone.
func (s *Stats) localTime(t int64, ttl int32) {
	s.OldestTombstone = min(s.OldestTombstone, t-int64(ttl))
	s.MinLocalDeletionTime, s.MaxLocalDeletionTime = min(s.MinLocalDeletionTime, t), max(s.MaxLocalDeletionTime, t)
}

func (s *Stats) ttl(ttl int32) {
	if s.MinTTL == 0 || ttl < s.MinTTL {
		s.MinTTL = ttl
	}
	s.MaxTTL = max(s.MaxTTL, ttl)
}

func (s *Stats) deletion(d row.Deletion) {
	if !d.IsLive() {
		s.Tombstones++
		s.timestamp(d.Timestamp)
		s.localTime(d.LocalTime, 0)
	}
}

func (s *Stats) row(r *row.Row) {
	s.Rows++
	s.deletion(r.Deletion)
	if l := r.Liveness; !l.IsEmpty() {
		s.timestamp(l.Timestamp)
		if l.TTL != 0 {
			if l.TTL == row.DeadTTL {
				s.localTime(l.LocalTime, 0)
			} else {
				s.localTime(l.LocalTime, l.TTL)
			}
			s.ttl(l.TTL)
		}
	}

	for _, d := range r.Complex {
		s.deletion(d.Deletion)
	}

	s.Cells += int64(len(r.Cells))
	for i := range r.Cells {
		c := &r.Cells[i]
		s.timestamp(c.Timestamp)
		if c.Flags&(row.Tombstone|row.Expiring) != 0 {
			s.localTime(c.LocalTime, c.WrittenTTL())
		}
		if c.Flags&row.Tombstone != 0 {
			s.Tombstones++
		} else if c.Flags&row.Expiring != 0 {
			s.ttl(c.TTL)
		}
	}
}

// add adds o to s.
func (s *Stats) add(o *Stats) {
	s.Partitions += o.Partitions
	s.Updates += o.Updates
	s.Rows += o.Rows
	s.Cells += o.Cells
	s.Tombstones += o.Tombstones
	s.MinTimestamp, s.MaxTimestamp = min(s.MinTimestamp, o.MinTimestamp), max(s.MaxTimestamp, o.MaxTimestamp)
	s.MinLocalDeletionTime = min(s.MinLocalDeletionTime, o.MinLocalDeletionTime)
	s.MaxLocalDeletionTime = max(s.MaxLocalDeletionTime, o.MaxLocalDeletionTime)
	s.OldestTombstone = min(s.OldestTombstone, o.OldestTombstone)
	if o.MaxTTL != 0 {
		s.ttl(o.MinTTL)
		s.ttl(o.MaxTTL)
	}
	s.Mapped += o.Mapped
	s.Used += o.Used
	s.Wasted += o.Wasted
}

// counted wraps a partition and adds its rows and deletions to st as they are read.
type counted struct {
	row.Partition
	st *Stats
}

func (c *counted) reset(p row.Partition, st *Stats) {
	*st = emptyStats()
	*c = counted{Partition: p, st: st}
	st.Updates = 1
	st.deletion(p.Deletion())
	if s := p.StaticRow(); s != nil {
		st.row(s)
	}
}

func (c *counted) Next() (*row.Unfiltered, error) {
	u, err := c.Partition.Next()
	switch {
	case u == nil || err != nil:
	case u.Row != nil:
		c.st.row(u.Row)
	default:
		c.st.deletion(u.Marker.After)
	}
	return u, err
}
