package types

// Sorted returns the canonical form of a valid value. Clients may send sets and maps in any order, so it sorts and
// deduplicates them, including those nested in lists, sets and maps. As in Cassandra, the contents of tuples, user
// types and vectors are left as they are.
func (t *Type) Sorted(v []byte) []byte {
	if len(v) == 0 || !t.needsSorting() || t.isSorted(v) {
		return v
	}
	var values [][]byte
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			return t.Compose(values)
		}
		values = append(values, t.Elems[i%len(t.Elems)].Sorted(e))
	}
}

// SortBytes estimates the memory that Sorted needs for v. It is zero if v is in order.
func (t *Type) SortBytes(v []byte) int {
	if len(v) == 0 || !t.needsSorting() || t.isSorted(v) {
		return 0
	}
	const elementBytes = 3 * 24 // Sorted and Compose have up to three slices of the elements
	n := len(v)
	for it, i := t.Elements(v), 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			return n
		}
		n += elementBytes + t.Elems[i%len(t.Elems)].SortBytes(e)
	}
}

// needsSorting reports whether values of the type contain a set or map that Sorted must put in order.
func (t *Type) needsSorting() bool {
	return t.Kind == Set || t.Kind == Map || (t.Kind == List && t.Elems[0].needsSorting())
}

func (t *Type) isSorted(v []byte) bool {
	var last []byte
	it := t.Elements(v)
	for i := 0; ; i++ {
		e, ok := it.Next()
		if !ok {
			return true
		}
		part := t.Elems[i%len(t.Elems)]
		if part.needsSorting() && !part.isSorted(e) {
			return false
		}
		if t.Kind == List || i%len(t.Elems) > 0 {
			continue
		}
		if i > 0 && part.Compare(last, e) >= 0 {
			return false
		}
		last = e
	}
}
