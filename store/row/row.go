package row

import (
	"math"

	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
)

// NoTimestamp means that there is no write or deletion. It is less than every real timestamp.
const NoTimestamp = math.MinInt64

// WideDeletionTimestampMin is the lowest timestamp of a partition or range deletion that every SSTable can store. A
// lower one begins with the byte that means "not deleted" in format version oa.
const WideDeletionTimestampMin = NoTimestamp + 1<<56

// NoDeletionTime is the local deletion time of data that is neither deleted nor expiring. All other values are seconds
// since the Unix epoch.
const NoDeletionTime = math.MaxInt64

// LocalTimeMax is the latest deletion or expiry time that an SSTable can store, 2106-02-07T06:28:13Z.
const LocalTimeMax = math.MaxUint32 - 2

// Deletion covers the data written at or before Timestamp. LocalTime is when it was created, in seconds; gc_grace
// counts from then.
type Deletion struct {
	Timestamp int64
	LocalTime int64
}

// Live returns the deletion that deletes nothing.
func Live() Deletion { return Deletion{NoTimestamp, NoDeletionTime} }

// IsLive reports whether d deletes nothing.
func (d Deletion) IsLive() bool { return d.Timestamp == NoTimestamp }

// Supersedes reports whether d wins over e.
func (d Deletion) Supersedes(e Deletion) bool {
	return d.Timestamp > e.Timestamp || (d.Timestamp == e.Timestamp && d.LocalTime > e.LocalTime && !d.IsLive())
}

// Covers reports whether d deletes data written at ts.
func (d Deletion) Covers(ts int64) bool { return ts <= d.Timestamp && !d.IsLive() }

// Liveness is the row marker, which INSERT sets. While it is live, the row exists even if all its columns are null.
type Liveness struct {
	Timestamp int64 // NoTimestamp if there is no marker
	TTL       int32 // in seconds; 0 if the marker does not expire
	LocalTime int64 // expiry time in seconds, or NoDeletionTime
}

// NoLiveness returns the absent row marker.
func NoLiveness() Liveness { return Liveness{Timestamp: NoTimestamp, LocalTime: NoDeletionTime} }

// IsEmpty reports whether there is no marker.
func (l Liveness) IsEmpty() bool { return l.Timestamp == NoTimestamp }

// IsLive reports whether the marker is live at time now, in seconds.
func (l Liveness) IsLive(now int64) bool {
	return l.Timestamp != NoTimestamp && now < l.LocalTime && l.TTL != DeadTTL
}

// writtenAt returns the time in seconds from which a marker that is not live counts as a tombstone. As for a cell, that
// is when it was written, and not when it expired.
func (l Liveness) writtenAt() int64 {
	if l.TTL == DeadTTL {
		return l.LocalTime
	}
	return l.LocalTime - int64(l.TTL)
}

// DeadTTL is a special TTL that marks a row marker as dead. A dead marker wins over a live marker with the same
// timestamp, and so cancels it without deleting any cells. Materialized views write one when a base row has moved to
// another view key. Supersede writes one to delete a marker that has a future timestamp.
const DeadTTL = math.MaxInt32

// CellFlags describe the kind of a cell.
type CellFlags uint8

// A cell without flags never expires. An Expiring cell has a TTL and a LocalTime. A Tombstone has only a LocalTime.
const (
	Tombstone CellFlags = 1 << iota
	Expiring
	CounterCell
)

// Cell is one version of one value. Its slices are owned by the row's producer and are valid as long as the row is.
type Cell struct {
	// Column is the column's index in the table's Statics or Regulars, depending on the row (schema.Column.Position).
	Column    int32
	Flags     CellFlags
	TTL       int32
	Timestamp int64
	LocalTime int64 // NoDeletionTime when neither Tombstone nor Expiring
	// Path identifies the element of a complex column: a set element, map key, list timeuuid or UDT field index. It is
	// nil for a simple column.
	Path []byte
	// PathOrder is Path in byte-comparable form. It is set whenever Path is, and may alias it.
	PathOrder []byte
	// Value is nil for tombstones, possibly empty otherwise.
	Value []byte
}

// ttlValueDropped is set in the TTL of an expired cell whose value Purger has dropped. Such a cell must stay dead even
// for a reader whose clock is before the expiry, which would otherwise see an empty value. No real TTL has this bit,
// since the maximum is 20 years.
const ttlValueDropped = 1 << 30

// IsLive reports whether the cell has a value at time now, in seconds.
func (c *Cell) IsLive(now int64) bool {
	return c.Flags&Tombstone == 0 && now < c.LocalTime && c.TTL < ttlValueDropped
}

// WrittenTTL returns the TTL with which the cell was written.
func (c *Cell) WrittenTTL() int32 { return c.TTL &^ ttlValueDropped }

// ComplexDeletion deletes all elements of a complex column that were written at or before its timestamp. Overwriting a
// collection writes one.
type ComplexDeletion struct {
	Column   int32
	Deletion Deletion
}

// Clustering is the clustering key of a row, or the prefix of a bound, in two forms: Order for comparison and Values
// for results.
type Clustering struct {
	// Order is the byte-comparable encoding, from types.AppendClustering or types.AppendBound. bytes.Compare sorts the
	// Orders of rows and bounds in table order. It is empty in a table without clustering columns.
	Order []byte
	// Values is the values block of the SSTable format: Cassandra's ClusteringPrefix serialization without kind and
	// size. See AppendValues.
	Values []byte
}

// Row is a row or the static row of a partition. Iterators reuse their Row, so a caller that retains one must copy it.
type Row struct {
	Static bool
	// Whole is set for the rows of a table in which a row exists only while its marker is live (see
	// schema.Table.NeedsMarkers), such as some materialized views. Versions of such a row are not merged cell by cell
	// unless they have the same marker: the version with the winning marker replaces the others entirely.
	Whole      bool
	Clustering Clustering
	Liveness   Liveness
	Deletion   Deletion
	// Complex holds the deletions of complex columns, sorted by Column.
	Complex []ComplexDeletion
	// Cells are sorted by Column, then PathOrder.
	Cells []Cell
	// Pieces, if not nil, has the cells of a large row, and Cells is empty. See Filter.PieceBytes.
	Pieces Pieces
}

// Marker is a range tombstone boundary: a position between rows at which the open range deletion changes from Before to
// After. At least one of the two is a real deletion. (It is unrelated to the row marker, which is a Liveness.)
type Marker struct {
	// Bound is built by types.AppendBound and has Size components. If the marker lies at a Slice bound whose values are
	// unknown, Bound has only an Order and Size is NoSize.
	Bound Clustering
	Size  int
	// AfterPrefix is true if the bound sorts after all rows with the prefix, and false if it sorts before them.
	AfterPrefix bool
	Before      Deletion
	After       Deletion
}

// NoSize is the Size of a Marker whose Bound has only an Order.
const NoSize = -1

// HasValues reports whether the clustering values of the bound are known. A Size of 0 stands for the edge of the
// partition only if the Order denotes an edge too. Otherwise a marker whose Size was left unset would stretch its range
// tombstone over all rows on that side.
func (m *Marker) HasValues() bool {
	return m.Size > 0 || (m.Size == 0 && len(m.Bound.Order) == 1)
}

// Unfiltered is an item of a partition, either a row or a range tombstone marker; exactly one of the fields is set. The
// name is Cassandra's, and means that deleted data has not been filtered out yet.
type Unfiltered struct {
	Row    *Row
	Marker *Marker
}

// Key is a partition key together with the token prefix by which it is sorted.
type Key struct {
	Prefix uint64 // token.Partitioner.Prefix
	Bytes  []byte
}

// Partition iterates over one partition in clustering order or its reverse. Results are valid until the next call to
// Next or Close.
type Partition interface {
	Key() Key
	Deletion() Deletion
	// StaticRow returns nil if the partition has no static row.
	StaticRow() *Row
	// Next returns nil, nil at the end. In a reversed read, a marker's Before and After still refer to clustering
	// order.
	Next() (*Unfiltered, error)
	Close() error
}

// Partitions iterates over partitions in token order. A Partition is valid
// until the next call of Next or Close; it need not be read to its end.
type Partitions interface {
	// Next returns nil, nil at the end.
	Next() (Partition, error)
	Close() error
}

// Slice is a range of clusterings between two bounds built by types.AppendBound. An empty Start or End is unbounded.
type Slice struct {
	Start, End []byte
	// StartValues and EndValues are the values of the bounds, as in Clustering, if known. They allow a range tombstone
	// that crosses a bound to be trimmed to the slice.
	StartValues, EndValues []byte
	StartSize, EndSize     int // number of components in each
}

// Filter selects the rows and columns to read from each partition.
type Filter struct {
	// Slices are disjoint and sorted in clustering order, even if Reversed is set. If there are no slices, only the
	// static row is read. See also AllRows.
	Slices   []Slice
	Reversed bool
	// Statics and Regulars select columns by their index in the table's Statics and Regulars; nil selects all.
	// Memtables and SSTables still return the cells of unselected columns, possibly without values, as well as all row
	// markers and deletions. VisibleRows needs these to decide whether a row is live, and then drops them.
	Statics  []bool
	Regulars []bool
	// SkipStatic makes memtables and SSTables leave out static rows, so that the read need not open an SSTable only for
	// its static row. Statics must then select no column.
	SkipStatic bool
	// Elements, for the selected columns that it names, limits the selection to some elements. A Collector treats the
	// other elements like the elements of an unselected column, but VisibleRows does not drop them.
	Elements []ElementRange
	// Meter is charged by the memtables and SSTables that are read. It may be nil.
	Meter *Meter
	// PieceBytes, if not zero, lets memtables and SSTables return the cells of a row as Row.Pieces of about this size.
	// Merge, Purger, Shadow, Hasher, RepairDiff and the SSTable writer accept such rows; most else needs a Collector.
	PieceBytes int
	// AfterCell, if not nil, lets SSTables leave out cells up to this column and path. It applies to the static row if
	// there are no Slices, and otherwise to the other rows. See Row.Page.
	AfterCell *Cell
}

// AllRows returns the slices that select every row.
func AllRows() []Slice { return []Slice{{}} }

// NoColumns returns the values of Filter.Statics and Filter.Regulars that select no column of t.
func NoColumns(t *schema.Table) (statics, regulars []bool) {
	none := make([]bool, len(t.Statics)+len(t.Regulars))
	return none[:len(t.Statics):len(t.Statics)], none[len(t.Statics):]
}

// Select adds a static or regular column to a selection that began with NoColumns. It ignores other columns, and nil.
func (f *Filter) Select(c *schema.Column) {
	switch {
	case c == nil:
	case c.Kind == schema.Static:
		f.Statics[c.Position] = true
	case c.Kind == schema.Regular:
		f.Regulars[c.Position] = true
	}
}

// Bound is one end of a range of partitions. It is at a key or at a token; a bound at a token includes or excludes all
// keys with that token.
type Bound struct {
	Key       Key
	HasKey    bool // if false, Key holds a token: its Prefix, and its Tail in Bytes
	Inclusive bool
	Open      bool // unbounded
}

// Limits restrict the live rows and partitions of a read. Zero means no limit.
type Limits struct {
	Rows         int
	PerPartition int
	Partitions   int // used by DISTINCT queries and by reads of only static columns
}

// Command describes a read of the partitions in Keys or, if Keys is nil, of those between Start and End.
type Command struct {
	Table *schema.Table
	Now   int64 // seconds; decides what has expired

	Keys       []Key // distinct, in result order
	Start, End Bound // token range, when Keys is nil

	Filter Filter
	// After resumes paging. It is the Order of a row in the first partition. In that partition, only the rows that
	// follow this row in the direction of the read are returned.
	After []byte
	// AfterValues are the clustering values of that row, if known.
	AfterValues []byte

	// Predicates must all hold for a row to be returned. Their columns must be selected by Filter. The first one
	// determines the LeadColumn.
	Predicates []Predicate
	// MultiReplica tells a replica that other replicas are being read too. It must then return every row that could
	// match after merging.
	MultiReplica bool
	Limits       Limits // apply to matching rows

	// Nearest, if not nil, restricts a range read to the rows with the most similar vectors. They are returned in table
	// order.
	Nearest *Nearest

	// SampleSize, if not zero, limits the live elements of each unselected collection to this many of the newest, and
	// the dead ones to eight times as many. They matter only because they decide whether the row exists. Whoever
	// merges several responses must use CheckSamples. Of equally new elements, the first are taken.
	SampleSize int
	// RowBytesMax, if not zero, is the coordinator's limit on the memory for one row, and on the size of a response.
	RowBytesMax int

	// The remaining fields are local to the caller and are not sent to other nodes.

	// Cancel is polled during a long read. It may be nil.
	Cancel Canceler
	// Task paces a long read. It may be nil.
	Task *elastic.Task
	// Memory is grown to cover large rows and the response. The read fails with budget.ErrNoMemory if it cannot be. It
	// may be nil.
	Memory *budget.Claim
	// Costly means that the caller runs user-defined functions on the rows. That may take long, so the read must not
	// run on the goroutine of a network connection; see InlineRows.
	Costly bool
	// AllTimestamps means that the timestamps of unselected columns matter too, so the store may not skip an old
	// SSTable just because newer ones have all selected columns.
	AllTimestamps bool
	// Sources, if not nil, is filled in by the store.
	Sources *Sources

	widened *widenedFilter // nil until SelectForRepair has changed Filter
}

// Nearest describes a vector search. The column's index defines the similarity function.
type Nearest struct {
	Column *schema.Column
	To     []byte // the query vector, serialized as in CQL
	Rows   int    // number of rows to return
}
