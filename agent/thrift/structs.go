package thrift

// This file has the structures of the API. Clients depend on the numbers and types of the fields, not on their names.

// Level is a consistency level. Thrift numbers them differently from CQL.
type Level int32

// The consistency levels.
const (
	One Level = iota + 1
	Quorum
	LocalQuorum
	EachQuorum
	All
	Any
	Two
	Three
	Serial
	LocalSerial
	LocalOne
)

// Mutations is the argument of batch_mutate: mutations by key and column family.
type Mutations map[string]map[string][]Mutation

// Column is a cell. TTL is the one that it was written with, in seconds.
type Column struct {
	Name      []byte `thrift:"1,required"`
	Value     []byte `thrift:"2"`
	Timestamp *int64 `thrift:"3"`
	TTL       *int32 `thrift:"4"`
}

// SuperColumn is a named group of columns.
type SuperColumn struct {
	Name    []byte   `thrift:"1,required"`
	Columns []Column `thrift:"2,required"`
}

// CounterColumn is the value of a counter or, in a write, an increment.
type CounterColumn struct {
	Name  []byte `thrift:"1,required"`
	Value int64  `thrift:"2,required"`
}

// CounterSuperColumn is a named group of counters.
type CounterSuperColumn struct {
	Name    []byte          `thrift:"1,required"`
	Columns []CounterColumn `thrift:"2,required"`
}

// ColumnOrSuperColumn has exactly one of its fields.
type ColumnOrSuperColumn struct {
	Column       *Column             `thrift:"1"`
	Super        *SuperColumn        `thrift:"2"`
	Counter      *CounterColumn      `thrift:"3"`
	CounterSuper *CounterSuperColumn `thrift:"4"`
}

// ColumnParent names a column family, and possibly one of its super columns.
type ColumnParent struct {
	Family string `thrift:"3,required"`
	Super  []byte `thrift:"4"`
}

// ColumnPath names a row's column, its super column, or all of it.
type ColumnPath struct {
	Family string `thrift:"3,required"`
	Super  []byte `thrift:"4"`
	Column []byte `thrift:"5"`
}

// SliceRange selects up to Count columns. Its bounds are inclusive, and open if empty.
type SliceRange struct {
	Start    []byte `thrift:"1,required"`
	Finish   []byte `thrift:"2,required"`
	Reversed bool   `thrift:"3,required"`
	Count    int32  `thrift:"4,required"`
}

// SlicePredicate selects columns either by name or by range.
type SlicePredicate struct {
	Names [][]byte    `thrift:"1"`
	Range *SliceRange `thrift:"2"`
}

// IndexExpression compares a column with a value. Op is 0 to 4 for =, >=, >, <= and <.
type IndexExpression struct {
	Name  []byte `thrift:"1,required"`
	Op    int32  `thrift:"2,required"`
	Value []byte `thrift:"3,required"`
}

// IndexClause selects the rows of get_indexed_slices.
type IndexClause struct {
	Expressions []IndexExpression `thrift:"1,required"`
	StartKey    []byte            `thrift:"2,required"`
	Count       int32             `thrift:"3,required"`
}

// KeyRange selects rows. Only StartToken is exclusive.
type KeyRange struct {
	StartKey   []byte            `thrift:"1"`
	EndKey     []byte            `thrift:"2"`
	StartToken *string           `thrift:"3"`
	EndToken   *string           `thrift:"4"`
	Count      int32             `thrift:"5,required"`
	Filter     []IndexExpression `thrift:"6"`
}

// KeySlice is a row of a result.
type KeySlice struct {
	Key     []byte                `thrift:"1,required"`
	Columns []ColumnOrSuperColumn `thrift:"2,required"`
}

// Deletion deletes a row or super column, or the part of it that Predicate selects.
type Deletion struct {
	Timestamp *int64          `thrift:"1"`
	Super     []byte          `thrift:"2"`
	Predicate *SlicePredicate `thrift:"3"`
}

// Mutation has exactly one of its fields.
type Mutation struct {
	Set      *ColumnOrSuperColumn `thrift:"1"`
	Deletion *Deletion            `thrift:"2"`
}

// CASResult has the columns that were compared if the condition did not hold.
type CASResult struct {
	Success bool     `thrift:"1,required"`
	Current []Column `thrift:"2"`
}

// ColumnSlice is a range of a MultiSliceRequest.
type ColumnSlice struct {
	Start  []byte `thrift:"1"`
	Finish []byte `thrift:"2"`
}

// MultiSliceRequest is the argument of get_multi_slice.
type MultiSliceRequest struct {
	Key      []byte        `thrift:"1"`
	Parent   ColumnParent  `thrift:"2"`
	Slices   []ColumnSlice `thrift:"3"`
	Reversed bool          `thrift:"4"`
	Count    *int32        `thrift:"5"`
	Level    Level         `thrift:"6"`
}

// AuthenticationRequest has the keys "username" and "password".
type AuthenticationRequest struct {
	Credentials map[string]string `thrift:"1,required"`
}

// EndpointDetails says where a replica is.
type EndpointDetails struct {
	Host       string `thrift:"1"`
	Datacenter string `thrift:"2"`
	Rack       string `thrift:"3"`
}

// TokenRange is a range of the ring with its replicas.
type TokenRange struct {
	Start        string            `thrift:"1,required"`
	End          string            `thrift:"2,required"`
	Endpoints    []string          `thrift:"3,required"`
	RPCEndpoints []string          `thrift:"4"`
	Details      []EndpointDetails `thrift:"5"`
}

// CfSplit is a token range with an estimate of its rows.
type CfSplit struct {
	Start string `thrift:"1,required"`
	End   string `thrift:"2,required"`
	Rows  int64  `thrift:"3,required"`
}

// ColumnDef declares a column. IndexType is 0 for a KEYS index.
type ColumnDef struct {
	Name      []byte `thrift:"1,required"`
	Validator string `thrift:"2,required"`
	IndexType *int32 `thrift:"3"`
	IndexName string `thrift:"4"`
}

// CfDef defines a column family. Obsolete fields are left out, except one that clients expect to be set.
type CfDef struct {
	Keyspace            string            `thrift:"1,required"`
	Name                string            `thrift:"2,required"`
	ColumnType          string            `thrift:"3"`
	Comparator          string            `thrift:"5"`
	Subcomparator       string            `thrift:"6"`
	Comment             *string           `thrift:"8"`
	ReadRepairChance    *float64          `thrift:"12"`
	Columns             []ColumnDef       `thrift:"13"`
	GCGraceSeconds      *int32            `thrift:"14"`
	Validator           string            `thrift:"15"`
	MinThreshold        *int32            `thrift:"17"`
	MaxThreshold        *int32            `thrift:"18"`
	KeyValidator        string            `thrift:"26"`
	KeyAlias            string            `thrift:"28"`
	Compaction          string            `thrift:"29"`
	CompactionOptions   map[string]string `thrift:"30"`
	Compression         map[string]string `thrift:"32"`
	BloomFilterFPChance *float64          `thrift:"33"`
	Caching             string            `thrift:"34"`
	FlushPeriodMillis   *int32            `thrift:"39"`
	DefaultTTLSeconds   *int32            `thrift:"40"`
	SpeculativeRetry    string            `thrift:"42"`
	Triggers            []struct{}        `thrift:"43"`
	CellsToCache        string            `thrift:"44"`
	MinIndexInterval    *int32            `thrift:"45"`
	MaxIndexInterval    *int32            `thrift:"46"`
}

// KsDef defines a keyspace. Factor is the older form of the option replication_factor.
type KsDef struct {
	Name          string            `thrift:"1,required"`
	Strategy      string            `thrift:"2,required"`
	Options       map[string]string `thrift:"3"`
	Factor        *int32            `thrift:"4"`
	Families      []CfDef           `thrift:"5,required"`
	DurableWrites *bool             `thrift:"6"`
}

// CqlRow is a row of a CQL result. Key is always empty.
type CqlRow struct {
	Key     []byte   `thrift:"1,required"`
	Columns []Column `thrift:"2,required"`
}

// CqlMetadata has the types of a CQL result, by column name.
type CqlMetadata struct {
	NameTypes        map[string]string `thrift:"1,required"`
	ValueTypes       map[string]string `thrift:"2,required"`
	DefaultNameType  string            `thrift:"3,required"`
	DefaultValueType string            `thrift:"4,required"`
}

// CqlResult is the result of a CQL statement.
type CqlResult struct {
	Type   int32        `thrift:"1,required"`
	Rows   []CqlRow     `thrift:"2"`
	Schema *CqlMetadata `thrift:"4"`
}

// CqlPreparedResult describes a prepared statement and its bind markers.
type CqlPreparedResult struct {
	ID    int32    `thrift:"1,required"`
	Count int32    `thrift:"2,required"`
	Types []string `thrift:"3"`
	Names []string `thrift:"4"`
}

// reason is an exception. UnavailableException and NotFoundException have no text.
type reason struct {
	Why string `thrift:"1"`
}

// timeout is TimedOutException.
type timeout struct {
	AcknowledgedBy  *int32 `thrift:"1"`
	InBatchlog      *bool  `thrift:"2"`
	PaxosInProgress *bool  `thrift:"3"`
}
