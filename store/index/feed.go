package index

import (
	"encoding/binary"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// placeholderTerm is a reserved term that sorts before all real terms. Every SSTable of entries contains it. An empty
// SSTable cannot be written, so without this term an SSTable whose rows have no indexed values would look as if its
// entries had not been built yet.
var placeholderTerm = []byte{0}

// deletedTerm is a reserved term in indexes on clustering columns. Its entries list the partitions that have a
// partition or range tombstone. Without them, a replica could not report that it has deleted a row that another replica
// still returns. No column value maps to this term.
var deletedTerm = []byte{1}

// feedMax is how many entries are buffered before they are emitted.
const feedMax = 512

// Feed derives the index entries from rows of the indexed table. It emits them as updates of the hidden table that
// stores the entries (Index.Table). A Feed can be reused.
type Feed struct {
	index   *Index
	to      func(u *row.Update) error
	builder row.Builder
	arena   row.Arena
	token   [8]byte
	key     []byte
	update  row.Update
	term    []byte
	bytes   []byte
	pending int
}

// Begin resets the Feed for index x. The Feed passes each update to the given callback.
func (f *Feed) Begin(x *Index, to func(u *row.Update) error) {
	f.index = x
	f.to = to
	f.pending = 0
	f.builder.Reset()
	f.arena.Reset()
}

// Partition consumes a partition of table t and emits its entries.
func (f *Feed) Partition(t *schema.Table, p row.Partition) error {
	k := p.Key()
	binary.BigEndian.PutUint64(f.token[:], k.Prefix)
	f.key = append(f.key[:0], k.Bytes...)

	switch f.index.kind {
	case schema.Static:
		if err := f.row(t, p.StaticRow(), nil); err != nil {
			return err
		}
		return f.End()
	case schema.PartitionKey:
		f.term, _ = f.index.EachOfKey(t, f.key, f.term, func(term []byte) error {
			f.add(term, f.token[:], f.key, nil)
			return nil
		})
		return f.End()
	}

	deleted := !p.Deletion().IsLive()
	for {
		u, err := p.Next()
		if err != nil {
			return err
		}
		if u == nil {
			break
		}
		if u.Row == nil {
			deleted = true
			continue
		}

		if err := f.row(t, u.Row, u.Row.Clustering.Order); err != nil {
			return err
		}
		if f.pending >= feedMax {
			if err := f.End(); err != nil {
				return err
			}
		}
	}

	if deleted && f.index.OfClustering() {
		f.add(deletedTerm, f.token[:], f.key, nil)
	}
	return f.End()
}

// row adds the entries of r, which may be nil or have Pieces.
func (f *Feed) row(t *schema.Table, r *row.Row, order []byte) (err error) {
	if r != nil && r.Pieces != nil && !f.index.OfClustering() {
		return r.EachPiece(func(cells []row.Cell) error {
			if err := f.row(t, &row.Row{Static: r.Static, Cells: cells}, order); err != nil {
				return err
			}
			return f.End()
		})
	}
	f.term, err = f.index.Each(t, r, f.term, func(term []byte) error {
		f.add(term, f.token[:], f.key, f.arena.Bytes(order))
		return nil
	})
	return err
}

func (f *Feed) add(term, token, key, order []byte) {
	if order == nil {
		order = []byte{}
	}
	f.builder.Begin(f.index.Table, f.arena.Bytes(term))
	f.builder.BeginRow(token, key, order)
	f.builder.Liveness(row.Liveness{Timestamp: entryTimestamp, LocalTime: row.NoDeletionTime})
	f.builder.EndRow()
	f.pending++
}

// Deleted returns the span that selects deletedTerm, whose entries list the partitions that have a partition or range
// tombstone.
func Deleted() Span { return Span{deletedTerm, deletedTerm} }

// Mark emits the placeholder entry that every SSTable of entries has.
func (f *Feed) Mark() error {
	f.add(placeholderTerm, f.token[:0], f.key[:0], nil)
	return f.End()
}

// End emits the buffered entries.
func (f *Feed) End() error {
	if f.pending == 0 {
		return nil
	}
	f.bytes = f.builder.Finish(f.bytes[:0])
	for m := row.ReadMutation(f.bytes); ; {
		b, ok := m.Next()
		if !ok {
			break
		}
		if err := f.update.Reset(b, f.index.Table, Partitioner{}); err != nil {
			return err
		}
		if err := f.to(&f.update); err != nil {
			return err
		}
	}
	f.pending = 0
	f.builder.Reset()
	f.arena.Reset()
	return nil
}
