// Package schema describes keyspaces, tables, columns and user types, and prints them as CQL.
//
// A Schema holds all keyspaces at one epoch. It and everything in it is immutable: a change creates new values for what
// changed and shares the rest. A request can therefore keep a *Table for as long as it runs, and comparing pointers
// shows whether a table has changed.
//
// internal/meta creates schemas, and nearly all packages read them.
package schema

import (
	"helenus/internal/cql/fold"
	"helenus/internal/cql/types"
)

// TableID identifies one generation of a table. A table that is truncated, or dropped and recreated, gets a new ID, so
// that old hints and commit log records cannot be applied to it.
type TableID [16]byte

// ColumnID identifies a column within its table. An ID is never given to a column with a different name. A column that
// is dropped and added again gets its old ID back, and Column.DroppedMicros then hides its old cells.
type ColumnID uint16

// ColumnKind is a column's role in its table.
type ColumnKind uint8

// The roles of a column.
const (
	PartitionKey ColumnKind = iota
	Clustering
	Static
	Regular
)

// String returns the word that system_schema.columns uses.
func (k ColumnKind) String() string {
	return [...]string{"partition_key", "clustering", "static", "regular"}[k]
}

// Column is one column of a table.
type Column struct {
	ID   ColumnID
	Name string
	Kind ColumnKind
	Type *types.Type
	// Position is the column's index within its kind. Key columns are in key order. Static and regular columns are in
	// storage order: simple before complex, and then by CompareNames.
	Position int `cbor:"-"`
	// DroppedMicros is the time at which a column of this name was last dropped, or math.MinInt64. Cells written at or
	// before it are ignored.
	DroppedMicros int64 `cbor:"-"`
	// Reversed is true for a clustering column in descending order.
	Reversed bool  `cbor:",omitzero"`
	Mask     *Mask `cbor:",omitzero"` // nil if the column is not masked
	// Checks are the column's CHECK constraints, as CQL.
	Checks []string `cbor:",omitzero"`

	internal bool          // an internal column of a COMPACT STORAGE table
	folds    [3]fold.Rules // see FoldsOf
	analysis fold.Analysis // see Analysis
}

// IsComplex reports whether the column is stored as several cells.
func (c *Column) IsComplex() bool { return c.Type.IsMultiCell() }

// DroppedColumn records a column that was dropped. Reads ignore its cells that were written at or before DroppedMicros.
// If a column with the same name is added later, its type must be compatible with Type.
type DroppedColumn struct {
	Name          string
	Kind          ColumnKind // Static or Regular
	Type          *types.Type
	DroppedMicros int64
	// ID is the column's ID, which is reused if the column is added again. The new column then sees only the cells
	// written after DroppedMicros.
	ID ColumnID
}

// Table is one table's definition.
type Table struct {
	ID       TableID
	Keyspace string
	Name     string
	// TruncatedFrom is zero in the table's first generation, and ChosenID is zero unless CREATE had the property id.
	// Read them through FirstID and PublicID.
	TruncatedFrom TableID `cbor:",omitzero"`
	ChosenID      TableID `cbor:",omitzero"`

	// PartitionKey and Clustering are in key order; Statics and Regulars in
	// storage order (see Column.Position).
	PartitionKey []*Column
	Clustering   []*Column
	Statics      []*Column
	Regulars     []*Column
	Dropped      []DroppedColumn
	NextColumnID ColumnID
	Indexes      []Index // by name
	View         *View   // nil unless the table is a materialized view

	Options Options
	Compact Compact
	// Staged is true for a table in Schema.Staged. Published is true for a live table that was staged before.
	Staged    bool `cbor:",omitzero"`
	Published bool `cbor:",omitzero"`
	// HasMasks is true if any column is masked.
	HasMasks bool `cbor:"-"`
	// Virtual tables belong to virtual keyspaces, which clients cannot write.
	Virtual bool `cbor:"-"`
	// Rendered tables are not stored: their rows are computed when they are read. This applies to virtual tables and to
	// most of the system keyspace.
	Rendered bool `cbor:"-"`

	byName map[string]*Column
	byID   []*Column // static and regular columns by ColumnID; nil where dropped
	// clusteringTypes and clusteringReversed are cached in the form that types.AppendClustering takes.
	clusteringTypes    []*types.Type
	clusteringReversed []bool
	hasUserTypes       bool
	withDropped        *Table // the result of WithDropped, or nil if that is the table itself
}

// Keyspace is a named set of tables and types with one replication strategy.
type Keyspace struct {
	Name          string
	Replication   Replication
	DurableWrites bool
	Virtual       bool `cbor:"-"`
	Tables        map[string]*Table
	Types         map[string]*types.Type
	Functions     map[string]*Function  // by Signature
	Aggregates    map[string]*Aggregate // by Signature
	Notes         map[string]Note       // by NoteKey
}

// Compact is the layout of a table WITH COMPACT STORAGE.
type Compact uint8

// The layouts of COMPACT STORAGE tables. A sparse table has no clustering columns that clients can see, and its columns
// are stored as static columns. A dense table has clustering columns and at most one column outside the primary key. In
// both layouts, a row exists only while it has a non-null value.
const (
	NotCompact Compact = iota
	Sparse
	Dense
)

// Flags returns the table's flags column in system_schema.tables.
func (t *Table) Flags() []string {
	var flags []string
	if t.Compact == NotCompact || len(t.Clustering) > 1 {
		flags = append(flags, "compound")
	}
	for _, c := range append(t.Statics[:len(t.Statics):len(t.Statics)], t.Regulars...) {
		if c.Type.Kind == types.Counter {
			flags = append(flags, "counter")
			break
		}
	}
	if t.Compact == Dense {
		flags = append(flags, "dense")
	}
	return flags
}

// Replication is a strategy's short class name and its other options as given.
type Replication struct {
	Class   string            // SimpleStrategy, NetworkTopologyStrategy, LocalStrategy
	Options map[string]string // replication_factor, or datacenter -> factor
}

// Schema holds all keyspaces at one epoch.
type Schema struct {
	Keyspaces map[string]*Keyspace
	// Staged holds tables that a job is filling before they become live. They are stored, and Table finds them, but
	// they are in none of Keyspaces. Each has its final name, which a live table may have too.
	Staged    map[string]*Keyspace
	tables    map[TableID]*Table
	views     map[TableID][]*Table // by base table
	truncated map[TableID]*Table   // by FirstID
}
