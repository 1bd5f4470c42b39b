package row

import (
	"bytes"
	"cmp"
	"sort"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// compare orders k relative to the bound, which is at either a key or a token.
func (b *Bound) compare(k Key, p token.Partitioner) int {
	if b.HasKey {
		return CompareKeys(k, b.Key, p.CompareTie)
	}
	if k.Prefix != b.Key.Prefix {
		return cmp.Compare(k.Prefix, b.Key.Prefix)
	}
	tail := p.Token(k.Bytes).Tail
	return strings.Compare(tail, string(b.Key.Bytes))
}

// AfterStart reports whether k satisfies b as the lower bound of a range.
func (b *Bound) AfterStart(k Key, p token.Partitioner) bool {
	if b.Open {
		return true
	}
	d := b.compare(k, p)
	return d > 0 || (d == 0 && b.Inclusive)
}

// BeforeEnd reports whether k satisfies b as the upper bound of a range.
func (b *Bound) BeforeEnd(k Key, p token.Partitioner) bool {
	if b.Open {
		return true
	}
	d := b.compare(k, p)
	return d < 0 || (d == 0 && b.Inclusive)
}

// TokenBound returns the bound at a token.
func TokenBound(t token.Token, inclusive bool) Bound {
	return Bound{Key: Key{Prefix: t.Prefix, Bytes: []byte(t.Tail)}, Inclusive: inclusive}
}

// RangeBounds returns the bounds of a token range. The range must not wrap around, but may end at the minimum token.
func RangeBounds(r token.Range) (start, end Bound) {
	start, end = Bound{Open: true}, Bound{Open: true}
	if !r.Left.IsMin() {
		start = TokenBound(r.Left, false)
	}
	if !r.Right.IsMin() {
		end = TokenBound(r.Right, true)
	}
	return start, end
}

// KeyBound returns the bound at a key.
func KeyBound(k Key, inclusive bool) Bound { return Bound{Key: k, HasKey: true, Inclusive: inclusive} }

// Contains reports whether the row with this Order is in s. If Start is itself the Order of a row, that row is
// excluded.
func (s *Slice) Contains(order []byte) bool {
	return (len(s.Start) == 0 || bytes.Compare(order, s.Start) > 0) &&
		(len(s.End) == 0 || bytes.Compare(order, s.End) < 0)
}

// SlicesContain reports whether one of some sorted and disjoint slices contains a row.
func SlicesContain(all []Slice, order []byte) bool {
	i := sort.Search(len(all), func(i int) bool { return len(all[i].End) == 0 || bytes.Compare(order, all[i].End) < 0 })
	return i < len(all) && all[i].Contains(order)
}

// Overlaps reports whether the slice has any position between two bounds, which are given by their Clustering.Order.
func (s *Slice) Overlaps(start, end []byte) bool {
	return (len(s.Start) == 0 || bytes.Compare(end, s.Start) > 0) &&
		(len(s.End) == 0 || bytes.Compare(start, s.End) < 0)
}

// SlicesAfter computes the slices for the next page of a read, and appends them to dst. The argument after is the
// Clustering.Order of the last row that was returned. The result is what remains of slices beyond that row, in the
// direction of the read.
func SlicesAfter(dst, slices []Slice, after []byte, reversed bool) []Slice {
	for _, s := range slices {
		if reversed {
			if len(s.Start) > 0 && bytes.Compare(s.Start, after) >= 0 {
				continue
			}
			if len(s.End) == 0 || bytes.Compare(s.End, after) > 0 {
				s.End = after
				s.EndValues = nil
				s.EndSize = 0
			}
		} else {
			if len(s.End) > 0 && bytes.Compare(s.End, after) <= 0 {
				continue
			}
			if len(s.Start) == 0 || bytes.Compare(s.Start, after) < 0 {
				s.Start = after
				s.StartValues = nil
				s.StartSize = 0
			}
		}
		dst = append(dst, s)
	}
	return dst
}

// Continues reports whether k is the partition in which the previous page ended, and to which c.After therefore
// applies.
func (c *Command) Continues(k Key) bool {
	if c.After == nil {
		return false
	}
	if c.Keys != nil {
		return len(c.Keys) > 0 && bytes.Equal(k.Bytes, c.Keys[0].Bytes)
	}
	return c.Start.HasKey && bytes.Equal(k.Bytes, c.Start.Key.Bytes)
}

// FilterFor returns the command's filter for partition k, taking After into account. It may store the slices in buf.
func (c *Command) FilterFor(k Key, buf []Slice) Filter {
	f := c.Filter
	if c.Continues(k) {
		f.Slices = SlicesAfter(buf[:0], f.Slices, c.After, f.Reversed)
		c.setAfterValues(f.Slices)
	}
	return f
}

// setAfterValues finds the slice bound that SlicesAfter has moved to c.After, and sets its clustering values to
// c.AfterValues, if those are known.
func (c *Command) setAfterValues(slices []Slice) {
	if c.AfterValues == nil || len(slices) == 0 {
		return
	}
	first, last := &slices[0], &slices[len(slices)-1]
	n := len(c.Table.Clustering)
	switch {
	case c.Filter.Reversed && bytes.Equal(last.End, c.After):
		last.EndValues, last.EndSize = c.AfterValues, n
	case !c.Filter.Reversed && bytes.Equal(first.Start, c.After):
		first.StartValues, first.StartSize = c.AfterValues, n
	}
}

// RowSlice returns the slice that selects exactly one row. It does not alias at.
func RowSlice(t *schema.Table, at Clustering) Slice {
	n := len(t.Clustering)
	if n == 0 {
		return Slice{}
	}
	s := Slice{
		Start:       bytes.Clone(at.Order),
		End:         bytes.Clone(at.Order),
		StartValues: bytes.Clone(at.Values),
		StartSize:   n,
		EndSize:     n,
	}
	s.Start[len(s.Start)-1] = OrderBefore
	s.End[len(s.End)-1] = OrderAfter
	s.EndValues = s.StartValues
	if at.Values == nil {
		s.StartSize, s.EndSize = 0, 0
	}
	return s
}
