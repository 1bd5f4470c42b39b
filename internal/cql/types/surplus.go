package types

import "slices"

// HasUserType reports whether t is a user-defined type, or contains one at any depth.
func (t *Type) HasUserType() bool {
	return t.Kind == UDT || slices.ContainsFunc(t.Elems, (*Type).HasUserType)
}

// HasSurplusFields reports whether v, at any depth, sets a field that its user-defined type in t lacks. Such a value
// was written after an ALTER TYPE that t predates. Compare and AppendComparable ignore those fields, and so take
// different values for equal. A null field does not count, because it equals a missing one.
func (t *Type) HasSurplusFields(v []byte) bool {
	if !t.HasUserType() {
		return false
	}
	hasFields := t.Kind == UDT || t.Kind == Tuple
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		switch {
		case !ok:
			return false
		case e == nil:
		case hasFields && i >= len(t.Elems):
			return t.Kind == UDT
		case t.Elems[i%len(t.Elems)].HasSurplusFields(e):
			return true
		}
	}
}

// WithAllFields returns v with a null for each field that a user-defined type in t has and v lacks, at any depth. That
// is how a literal is encoded. It returns v itself if t has no user-defined type.
func (t *Type) WithAllFields(v []byte) []byte {
	if len(v) == 0 || !t.HasUserType() {
		return v
	}
	var elements [][]byte
	it := t.Elements(v)
	for e, ok := it.Next(); ok; e, ok = it.Next() {
		elements = append(elements, t.Elems[len(elements)%len(t.Elems)].WithAllFields(e))
	}
	switch t.Kind {
	case UDT:
		missing := max(0, len(t.Elems)-len(elements))
		return EncodeFields(append(elements, make([][]byte, missing)...))
	case Tuple:
		return EncodeFields(elements)
	case Vector:
		return EncodeVector(t, elements)
	}
	return EncodeCollection(t, elements)
}
