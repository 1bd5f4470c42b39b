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
