package index

import (
	"bytes"
	"cmp"
	"encoding/binary"

	"helenus/store/row"
	"helenus/store/sstable"
)

// entryTimestamp is the timestamp of an entry. An SSTable adds the rank of the entry's term to it.
const entryTimestamp = 1

// Entry identifies a row of the indexed table.
type Entry struct {
	Key   row.Key
	Order []byte // the row's clustering order; empty if the entry refers to the whole partition
	// file is the SSTable of rows for which a read has found the entry. It is nil for the entries of a memtable.
	file *sstable.Table
}

// entryBytes is the size of an Entry without the bytes that it refers to.
const entryBytes = 64

// compare orders entries like the rows of one term.
func (e Entry) compare(o Entry) int {
	if e.Key.Prefix != o.Key.Prefix {
		return cmp.Compare(e.Key.Prefix, o.Key.Prefix)
	}
	return cmp.Or(bytes.Compare(e.Key.Bytes, o.Key.Bytes), bytes.Compare(e.Order, o.Order))
}

func (e Entry) cloneIn(a *row.Arena) Entry {
	return Entry{Key: row.Key{Prefix: e.Key.Prefix, Bytes: a.Bytes(e.Key.Bytes)}, Order: a.Bytes(e.Order)}
}

// copyFrom makes e a copy of o, and reuses e's memory.
func (e *Entry) copyFrom(o Entry) {
	e.Key = row.Key{Prefix: o.Key.Prefix, Bytes: append(e.Key.Bytes[:0], o.Key.Bytes...)}
	e.Order = append(e.Order[:0], o.Order...)
	e.file = o.file
}

// Read decodes a row of the index's table. The result aliases r.
func (index *Index) Read(r *row.Row) (e Entry, ok bool) {
	vs := row.ReadValues(index.Table.ClusteringTypes(), len(index.Table.Clustering), r.Clustering.Values)
	token, _ := vs.Next()
	e.Key.Bytes, _ = vs.Next()
	e.Order, ok = vs.Next()
	if !ok || len(token) != 8 {
		return e, false
	}
	e.Key.Prefix = binary.BigEndian.Uint64(token)
	return e, true
}

// From returns the slice that selects the entries of a term, beginning with the entries of the given partition. The
// optional argument after is the Clustering.Order of a row or bound in that partition. If the entries refer to rows,
// the slice then begins there.
func (index *Index) From(start row.Bound, after []byte) row.Slice {
	if start.Open {
		return row.Slice{}
	}
	token := binary.BigEndian.AppendUint64(nil, start.Key.Prefix)
	prefix := [][]byte{token}
	if start.HasKey {
		prefix = append(prefix, start.Key.Bytes)
		if len(after) > 0 && !index.OfPartitions() {
			prefix = append(prefix, after)
		}
	}
	_, at := row.AppendBound(nil, index.Table, prefix, false)
	return row.Slice{Start: at.Order, StartValues: at.Values, StartSize: len(prefix)}
}

// entryRow encodes entries as rows of the index's table, one at a time.
type entryRow struct {
	token  [8]byte
	values [3][]byte
	buf    []byte
	cell   [1]row.Cell
	row    row.Row
	item   row.Unfiltered
}

// set returns the row of an entry, which is valid until the next call. block is the value of its column, or nil.
func (r *entryRow) set(x *Index, e Entry, block []byte) *row.Unfiltered {
	binary.BigEndian.PutUint64(r.token[:], e.Key.Prefix)
	r.values = [...][]byte{r.token[:], orEmpty(e.Key.Bytes), orEmpty(e.Order)}
	r.row = row.Row{
		Deletion: row.Live(),
		Liveness: row.Liveness{Timestamp: entryTimestamp, LocalTime: row.NoDeletionTime},
	}
	r.buf, r.row.Clustering = row.AppendClustering(r.buf[:0], x.Table, r.values[:])
	if block != nil {
		r.cell[0] = row.Cell{Timestamp: entryTimestamp, LocalTime: row.NoDeletionTime, Value: block}
		r.row.Cells = r.cell[:]
	}
	r.item.Row = &r.row
	return &r.item
}

// oneRow is a partition of the index's table that has a single row.
type oneRow struct {
	entriesOnly
	key  row.Key
	next *row.Unfiltered
	out  entryRow
}

func newOneRow(x *Index, key []byte, e Entry, block []byte) *oneRow {
	p := &oneRow{key: Key(key)}
	p.next = p.out.set(x, e, block)
	return p
}

// Key implements row.Partition.
func (r *oneRow) Key() row.Key { return r.key }

// Next implements row.Partition.
func (r *oneRow) Next() (u *row.Unfiltered, _ error) {
	u, r.next = r.next, nil
	return u, nil
}

// Close implements row.Partition.
func (r *oneRow) Close() error { return nil }

// entriesOnly implements the partition-level methods of row.Partition for a partition that has only rows.
type entriesOnly struct{}

// Deletion implements row.Partition.
func (entriesOnly) Deletion() row.Deletion { return row.Live() }

// StaticRow implements row.Partition.
func (entriesOnly) StaticRow() *row.Row { return nil }
