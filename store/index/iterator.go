package index

import (
	"errors"

	"helenus/internal/pqueue"
	"helenus/store/row"
	"helenus/store/sstable"
)

// entryIterator iterates over entries in token order (see Entry.compare). It may return an entry more than once.
type entryIterator interface {
	// next returns the next entry, which is valid until the next call, or nil at the end.
	next() (*Entry, error)
	close() error
}

// termEntries iterates over the partition of one term.
type termEntries struct {
	index *Index
	rows  row.Partition
	entry Entry
}

func (t *termEntries) next() (*Entry, error) {
	for ok := false; !ok; {
		u, err := t.rows.Next()
		if u == nil {
			return nil, err
		}
		if u.Row != nil {
			t.entry, ok = t.index.Read(u.Row)
		}
	}
	return &t.entry, nil
}

func (t *termEntries) close() error { return t.rows.Close() }

// fileEntries sets Entry.file in the entries of one SSTable.
type fileEntries struct {
	entryIterator
	file *sstable.Table
}

func (f *fileEntries) next() (*Entry, error) {
	e, err := f.entryIterator.next()
	if e != nil {
		e.file = f.file
	}
	return e, err
}

// skipper returns the rows of the entries as a Skipper, or nil if they cannot be skipped.
func (f *fileEntries) skipper() (s sstable.Skipper) {
	if term, ok := f.entryIterator.(*termEntries); ok {
		s, _ = term.rows.(sstable.Skipper)
	}
	return s
}

// mergedEntries merges iterators.
type mergedEntries struct {
	parts []entryIterator
	heads pqueue.Queue[mergeHead] // nil before the first call of next
}

type mergeHead struct {
	entry *Entry
	rest  entryIterator
}

// Before implements pqueue.Item.
func (h mergeHead) Before(o mergeHead) bool { return h.entry.compare(*o.entry) < 0 }

// mergeEntries returns the merge of parts, or nil if there are none. If err is not nil, it closes them instead.
func mergeEntries(parts []entryIterator, err error) (entryIterator, error) {
	switch {
	case err != nil:
		return nil, errors.Join(err, closeAll(parts))
	case len(parts) == 0:
		return nil, nil
	case len(parts) == 1:
		return parts[0], nil
	}
	return &mergedEntries{parts: parts}, nil
}

func (m *mergedEntries) next() (*Entry, error) {
	if err := m.advance(); err != nil || len(m.heads) == 0 {
		return nil, err
	}
	return m.heads[0].entry, nil
}

func (m *mergedEntries) advance() error {
	if m.heads == nil {
		m.heads = make(pqueue.Queue[mergeHead], 0, len(m.parts))
		for _, p := range m.parts {
			if e, err := p.next(); err != nil {
				return err
			} else if e != nil {
				m.heads.Push(mergeHead{e, p})
			}
		}
		return nil
	}
	if len(m.heads) == 0 {
		return nil
	}
	e, err := m.heads[0].rest.next()
	if e == nil {
		m.heads.Pop()
		return err
	}
	m.heads[0].entry = e
	m.heads.FixFirst()
	return nil
}

func (m *mergedEntries) close() error { return closeAll(m.parts) }

func closeAll(parts []entryIterator) (err error) {
	for _, p := range parts {
		err = errors.Join(err, p.close())
	}
	return err
}
