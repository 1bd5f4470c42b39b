package index

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// rowScan computes matching entries on the fly by scanning the rows of a memtable or SSTable that has no index entries,
// or too many matching ones to sort.
type rowScan struct {
	finder    *entryFinder
	ps        row.Partitions
	partition row.Partition
	out       Entry
	term      []byte
	whole     bool // the whole current partition matches
	ended     bool
}

func (s *rowScan) close() error { return s.ps.Close() }

func (s *rowScan) next() (*Entry, error) {
	for !s.ended {
		if s.partition == nil {
			p, err := s.ps.Next()
			if p == nil || err != nil {
				s.ended = err == nil
				return nil, err
			}
			if s.finder.index.OfPartitions() {
				if s.matchesPartition(p) {
					return s.entry(p.Key(), nil), nil
				}
				continue
			}
			s.partition = p
		}

		order, err := s.nextMatch()
		if err != nil {
			return nil, err
		}
		if order != nil {
			return s.entry(s.partition.Key(), order), nil
		}

		p := s.partition
		s.partition = nil
		if s.whole {
			s.whole = false
			return s.entry(p.Key(), nil), nil
		}
	}
	return nil, nil
}

// nextMatch returns the Clustering.Order of the partition's next matching row, or nil at the end of the partition. If
// the read must also return deletions (see needsDeletions), nextMatch always returns nil. It then sets s.whole if the
// partition has a matching row or a deletion, so that one entry is produced for the whole partition.
func (s *rowScan) nextMatch() ([]byte, error) {
	counts := s.finder.needsDeletions()
	s.whole = counts && !s.partition.Deletion().IsLive()
	for !s.whole {
		u, err := s.partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		switch {
		case u.Row == nil:
			s.whole = counts
		case !s.finder.matches(u.Row, &s.term):
		case counts:
			s.whole = true
		default:
			return orEmpty(u.Row.Clustering.Order), nil
		}
	}
	return nil, nil
}

func (s *rowScan) matchesPartition(p row.Partition) (yes bool) {
	if !s.finder.index.OfKeys() {
		return s.finder.matches(p.StaticRow(), &s.term)
	}
	table := s.finder.cursor.from.Command.Table
	s.term, _ = s.finder.index.EachOfKey(table, p.Key().Bytes, s.term, func(term []byte) error {
		yes = yes || s.finder.isWanted(term)
		return nil
	})
	return yes
}

// matches reports whether a row, which may be nil, has one of the terms. scratch is a buffer for them.
func (f *entryFinder) matches(r *row.Row, scratch *[]byte) (yes bool) {
	*scratch, _ = f.index.Each(f.cursor.from.Command.Table, r, *scratch, func(term []byte) error {
		yes = yes || f.isWanted(term)
		return nil
	})
	return yes
}

// scannedSpansMax is the number of spans up to which scanning them for each row is cheaper than building a map.
const scannedSpansMax = 16

func (f *entryFinder) isWanted(term []byte) bool {
	contains := func(s Span) bool { return s.Contains(term) }
	if len(f.spans) <= scannedSpansMax {
		return slices.ContainsFunc(f.spans, contains)
	}

	if f.terms == nil {
		f.terms = make(map[string]bool, len(f.spans))
		for _, s := range f.spans {
			if s.Exact() {
				f.terms[string(s.From)] = true
			} else {
				f.ranges = append(f.ranges, s)
			}
		}
	}
	return f.terms[string(term)] || slices.ContainsFunc(f.ranges, contains)
}

func (s *rowScan) entry(k row.Key, order []byte) *Entry {
	s.out = Entry{Key: k, Order: order}
	return &s.out
}

// columnFilter returns a filter for the values of one column, which may be nil. Large rows come in pieces.
func columnFilter(t *schema.Table, col *schema.Column, within []row.Slice, meter *row.Meter) *row.Filter {
	f := &row.Filter{Slices: within, Meter: meter, PieceBytes: row.PieceBytes}
	f.Statics, f.Regulars = row.NoColumns(t)
	if col != nil {
		f.Select(t.ColumnByID(col.ID))
	}
	return f
}

// scanWhole reads with a columnFilter, and returns whole rows that have little more than that column.
func scanWhole(from source, start, end row.Bound, t *schema.Table, f *row.Filter) row.Partitions {
	return row.Collect(from.scan(start, end, f), &row.Command{Table: t, Filter: *f, SampleSize: 1}, f.Meter)
}
