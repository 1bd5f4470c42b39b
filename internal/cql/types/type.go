// Package types implements CQL's data types: their CQL and marshal class names, the encoding and order of their values,
// and their literals.
//
// A Type is immutable, and its Kind is, for example, Int or Map. Values are byte slices in the native protocol's
// encoding. A nil slice is null. A non-nil empty slice is the empty value, which most types allow.
package types

// Kind is the family of a type.
type Kind uint8

// The kinds. Native scalars come first.
const (
	Invalid Kind = iota
	ASCII
	BigInt
	Blob
	Boolean
	Counter
	Date
	Decimal
	Double
	Duration
	Float
	Inet
	Int
	SmallInt
	Text // varchar is the same type
	Time
	Timestamp
	TimeUUID
	TinyInt
	UUID
	VarInt
	Empty // EmptyType, whose only value is empty
	List
	Set
	Map
	Tuple
	UDT
	Vector
	Custom // a marshal class this build does not know
)

// Type is a CQL type. It is immutable, so pointers may be shared. Compare types with Equal, not by pointer.
type Type struct {
	Kind Kind
	// Elems holds the nested types: the element type of a list, set or vector, the key and value types of a map, or the
	// field types of a tuple or UDT.
	Elems []*Type `cbor:",omitzero"`
	// Frozen is true for a collection or UDT that is stored as one cell. It is false for scalars, tuples and vectors,
	// although those are always stored as one cell.
	Frozen     bool     `cbor:",omitzero"`
	Keyspace   string   `cbor:",omitzero"` // UDT
	Name       string   `cbor:",omitzero"` // UDT: name; Custom: marshal class
	FieldNames []string `cbor:",omitzero"` // UDT
	Dimension  int      `cbor:",omitzero"` // vector
}

// IsCollection reports whether t is a list, set or map.
func (t *Type) IsCollection() bool { return t.Kind == List || t.Kind == Set || t.Kind == Map }

// IsMultiCell reports whether values of t are stored as several cells of a
// complex column: a non-frozen collection or UDT.
func (t *Type) IsMultiCell() bool {
	return !t.Frozen && (t.IsCollection() || t.Kind == UDT)
}

// FieldPositions maps the names of a UDT's fields to their positions.
func (t *Type) FieldPositions() map[string]int {
	positions := make(map[string]int, len(t.FieldNames))
	for i := len(t.FieldNames) - 1; i >= 0; i-- { // the first wins if a class name repeats a field
		positions[t.FieldNames[i]] = i
	}
	return positions
}

// Native returns the shared Type of a scalar kind.
func Native(k Kind) *Type { return &natives[k] }

var natives = func() (n [Custom + 1]Type) {
	for k := range n {
		n[k].Kind = Kind(k)
	}
	return n
}()

// ListOf returns the type list<elem>.
func ListOf(elem *Type, frozen bool) *Type {
	return &Type{Kind: List, Elems: []*Type{elem}, Frozen: frozen}
}

// SetOf makes set<elem>.
func SetOf(elem *Type, frozen bool) *Type {
	return &Type{Kind: Set, Elems: []*Type{elem}, Frozen: frozen}
}

// MapOf makes map<key, value>.
func MapOf(key, value *Type, frozen bool) *Type {
	return &Type{Kind: Map, Elems: []*Type{key, value}, Frozen: frozen}
}

// TupleOf makes tuple<elems...>.
func TupleOf(elems ...*Type) *Type { return &Type{Kind: Tuple, Elems: elems} }

// VectorOf makes vector<elem, dimension>.
func VectorOf(elem *Type, dimension int) *Type {
	return &Type{Kind: Vector, Elems: []*Type{elem}, Dimension: dimension}
}

// Equal reports whether two types are the same, field names of UDTs included.
func (t *Type) Equal(u *Type) bool {
	if t == u {
		return true
	}
	if t.Kind != u.Kind || t.Frozen != u.Frozen || t.Dimension != u.Dimension || t.Keyspace != u.Keyspace ||
		t.Name != u.Name || len(t.Elems) != len(u.Elems) || len(t.FieldNames) != len(u.FieldNames) {
		return false
	}
	for i := range t.FieldNames {
		if t.FieldNames[i] != u.FieldNames[i] {
			return false
		}
	}
	for i := range t.Elems {
		if !t.Elems[i].Equal(u.Elems[i]) {
			return false
		}
	}
	return true
}
