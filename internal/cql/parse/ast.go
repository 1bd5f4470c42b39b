package parse

// Statement is one parsed CQL statement. The concrete types are *Use, *Select,
// *Insert, *Update, *Delete, *Batch, *Truncate, the Create*, Alter* and Drop*
// structs, *Describe, *Role, *DropRole, *GrantRole, *GrantPermission,
// *ListRoles, *ListPermissions, *AddIdentity, *Annotation and *Unsupported.
//
// A statement never changes after Parse returned it and may be shared.
type Statement interface {
	// Markers returns the statement's bind markers in the order in which they appear. BindMarker.Index is the position
	// in this list. For a statement inside a batch, the list has only that statement's markers, but their indexes count
	// from the start of the batch.
	Markers() []Marker
}

// Marker is one bind marker: `?` has no name, `:x` is named "x".
type Marker struct {
	Index int // position among the statement's markers, or among the markers of the whole batch
	Name  string
}

// markers is embedded in each statement that can bind values.
type markers struct{ list []Marker }

// Markers implements Statement.
func (m *markers) Markers() []Marker { return m.list }

// noMarkers is embedded in statements whose grammar has no place for a marker.
type noMarkers struct{}

// Markers implements Statement.
func (noMarkers) Markers() []Marker { return nil }

// QualifiedName is the name of a table, type, index or function. Keyspace is
// "" when the name is unqualified.
type QualifiedName struct {
	Keyspace string
	Name     string
}

// Use is USE keyspace.
type Use struct {
	noMarkers
	Keyspace string
}

// Operator is a comparison in WHERE or IF.
type Operator uint8

// The operators.
const (
	Eq Operator = iota
	Neq
	Lt
	Le
	Gt
	Ge
	In
	Contains
	ContainsKey
	Like
	IsNotNull
	NotIn
	NotContains
	NotContainsKey
	Between // Relation.Values holds the lower and the upper bound
)

// RelationKind says what is on the left of a relation.
type RelationKind uint8

// The kinds of relations.
const (
	ColumnRelation  RelationKind = iota // a = 1
	TokenRelation                       // token(a, b) > 1
	TupleRelation                       // (a, b) > (1, 2)
	ElementRelation                     // a['k'] = 1
	CustomRelation                      // expr(index, 'text')
)

// Relation is one condition of a WHERE clause. The clause joins its Relations with AND.
type Relation struct {
	Kind    RelationKind
	Op      Operator
	Columns []string // the columns on the left; several only in a token or tuple relation
	Key     Expr     // the subscript of an ElementRelation
	// Value is the right side. It is nil for IS NOT NULL and for an IN list, which is in Values. For `IN ?` it is the
	// BindMarker. In a tuple relation it is a *TupleLit or a *BindMarker.
	Value  Expr
	Values []Expr        // the list of IN, which may be empty, or the two bounds of BETWEEN
	Index  QualifiedName // the index of a CustomRelation
}

// Select is SELECT.
type Select struct {
	markers
	JSON              bool
	Distinct          bool
	Columns           []Selector // nil for *
	From              QualifiedName
	Where             []Relation
	GroupBy           []Expr
	OrderBy           []Ordering
	PerPartitionLimit Expr // *Constant (Integer), *BindMarker or nil
	Limit             Expr // *Constant (Integer), *BindMarker or nil
	AllowFiltering    bool
	// IncludedIndexes and ExcludedIndexes are index hints: the indexes that the query must use or must not use.
	IncludedIndexes, ExcludedIndexes []QualifiedName
}

// Selector is one column of a result. Alias is "" when there is none.
type Selector struct {
	Expr  Expr
	Alias string
}

// Ordering is one term of ORDER BY. ANN is the vector of ANN OF, or nil.
type Ordering struct {
	Column     string
	Descending bool
	ANN        Expr
}

// Using holds a USING clause. Timestamp and TTL are each an integer *Constant, a *BindMarker, or nil if not given.
type Using struct {
	Timestamp Expr
	TTL       Expr
	TTLFirst  bool // TTL was written before TIMESTAMP, which affects marker order
}

// Insert is INSERT INTO, with columns and values or with JSON.
type Insert struct {
	markers
	Into    QualifiedName
	Columns []string
	Values  []Expr // may differ in length from Columns; the planner checks
	// JSON is the document of INSERT JSON, as a string *Constant or a *BindMarker. If it is set, Columns and Values are
	// empty. With JSONDefaultUnset, columns that the document omits stay unchanged instead of being set to null.
	JSON             Expr
	JSONDefaultUnset bool
	IfNotExists      bool
	Using            Using
}

// AssignOp is what an assignment does.
type AssignOp uint8

// The assignments.
const (
	Set        AssignOp = iota // c = v
	Add                        // c = c + v, c += v
	Subtract                   // c = c - v, c -= v
	Prepend                    // c = v + c
	SetElement                 // c[key] = v
	SetField                   // c.field = v
)

// Assignment is one term of SET.
type Assignment struct {
	Column string
	Op     AssignOp
	Key    Expr   // SetElement
	Field  string // SetField
	Value  Expr
}

// Condition is one term of an IF clause. It compares column, column[key] or column.field with a value.
type Condition struct {
	Column string
	Key    Expr   // the subscript in column[key], or nil
	Field  string // the field in column.field, or ""
	Op     Operator
	Value  Expr   // the right side; see Relation.Value
	Values []Expr // IN (...)
}

// Update is UPDATE.
type Update struct {
	markers
	Table       QualifiedName
	Using       Using
	Assignments []Assignment
	Where       []Relation
	IfExists    bool
	Conditions  []Condition
}

// Deletion is what DELETE removes from a row: a column, an element or a field.
type Deletion struct {
	Column string
	Key    Expr   // column[key]
	Field  string // column.field
}

// Delete is DELETE. Without Columns it removes rows, ranges or partitions.
type Delete struct {
	markers
	Columns    []Deletion
	From       QualifiedName
	Using      Using // never a TTL
	Where      []Relation
	IfExists   bool
	Conditions []Condition
}

// BatchKind is the kind of a batch.
type BatchKind uint8

// The kinds of batches.
const (
	Logged BatchKind = iota
	Unlogged
	CounterBatch
)

// Batch is BEGIN BATCH ... APPLY BATCH. Statements are *Insert, *Update and
// *Delete.
type Batch struct {
	markers
	Kind       BatchKind
	Using      Using
	Statements []Statement
}

// Truncate is TRUNCATE [TABLE].
type Truncate struct {
	noMarkers
	Table QualifiedName
}

// Describe is DESCRIBE or DESC.
type Describe struct {
	noMarkers
	What DescribeKind
	// Name is the object to describe, if What requires one. A keyspace's name is in Name.Name, where "" means the
	// current keyspace.
	Name      QualifiedName
	Only      bool // ONLY KEYSPACE
	Full      bool // FULL SCHEMA
	Internals bool // WITH INTERNALS
}

// DescribeKind is the kind of object that a DESCRIBE statement is about.
type DescribeKind uint8

// The targets of DESCRIBE. DescribeGeneric is a bare name, which is looked up as a keyspace, a table, an index and a
// view, in this order.
const (
	DescribeCluster DescribeKind = iota
	DescribeSchema
	DescribeKeyspaces
	DescribeKeyspace
	DescribeTables
	DescribeTable
	DescribeIndex
	DescribeView
	DescribeTypes
	DescribeType
	DescribeFunctions
	DescribeFunction
	DescribeAggregates
	DescribeAggregate
	DescribeGeneric
)

// Unsupported is a CQL statement that Helenus recognizes but does not implement. Feature is its name for the error
// message, such as "CREATE TRIGGER". Text is the whole statement.
type Unsupported struct {
	noMarkers
	Feature string
	Text    string
}
