package index

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// rowScan computes matching entries on the fly by scanning the rows of a memtable or SSTable that has no index entries,
// or too many matching ones to sort.
type rowScan struct {
	f     *entryFinder
	ps    row.Partitions
	p     row.Partition
	out   Entry
	term  []byte
	whole bool // the whole current partition matches
	ended bool
}

func (l *rowScan) close() error { return l.ps.Close() }

func (l *rowScan) next() (*Entry, error) {
	for !l.ended {
		if l.p == nil {
			p, err := l.ps.Next()
			if p == nil || err != nil {
				l.ended = err == nil
				return nil, err
			}
			if l.f.x.OfPartitions() {
				if l.matchesPartition(p) {
					return l.entry(p.Key(), nil), nil
				}
				continue
			}
			l.p = p
		}

		order, err := l.nextMatch()
		if err != nil {
			return nil, err
		}
		if order != nil {
			return l.entry(l.p.Key(), order), nil
		}

		p := l.p
		l.p = nil
		if l.whole {
			l.whole = false
			return l.entry(p.Key(), nil), nil
		}
	}
	return nil, nil
}

// nextMatch returns the Clustering.Order of the partition's next matching row, or nil at the end of the partition. If
// the read must also return deletions (see needsDeletions), nextMatch always returns nil. It then sets l.whole if the
// partition has a matching row or a deletion, so that one entry is produced for the whole partition.
func (l *rowScan) nextMatch() ([]byte, error) {
	counts := l.f.needsDeletions()
	l.whole = counts && !l.p.Deletion().IsLive()
	for !l.whole {
		u, err := l.p.Next()
		if u == nil || err != nil {
			return nil, err
		}
		switch {
		case u.Row == nil:
			l.whole = counts
		case !l.f.matches(u.Row, &l.term):
		case counts:
			l.whole = true
		default:
			return orEmpty(u.Row.Clustering.Order), nil
		}
	}
	return nil, nil
}

func (l *rowScan) matchesPartition(p row.Partition) (yes bool) {
	if !l.f.x.OfKeys() {
		return l.f.matches(p.StaticRow(), &l.term)
	}
	l.term, _ = l.f.x.EachOfKey(l.f.r.from.Command.Table, p.Key().Bytes, l.term, func(term []byte) error {
		yes = yes || l.f.isWanted(term)
		return nil
	})
	return yes
}

// matches reports whether a row, which may be nil, has one of the terms. scratch is a buffer for them.
func (f *entryFinder) matches(r *row.Row, scratch *[]byte) (yes bool) {
	*scratch, _ = f.x.Each(f.r.from.Command.Table, r, *scratch, func(term []byte) error {
		yes = yes || f.isWanted(term)
		return nil
	})
	return yes
}

func (f *entryFinder) isWanted(term []byte) bool {
	return slices.ContainsFunc(f.spans, func(s Span) bool { return s.Contains(term) })
}

func (l *rowScan) entry(k row.Key, order []byte) *Entry {
	l.out = Entry{Key: k, Order: order}
	return &l.out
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
