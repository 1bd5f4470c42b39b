package feed

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// oddValues has valid values that print alike, or sort as equal, although their bytes differ.
var oddValues = []struct {
	kind   types.Kind
	values []string
}{
	{types.Int, []string{"", "\x00\x00\x00\x00"}},
	{types.Boolean, []string{"", "\x00", "\x01", "\x02"}},
	{types.Text, []string{"", "null", "\uFFFD\uFFFD\uFFFD", "\xed\xa0\x80", "\xed\xa0\x81"}},
	{types.Blob, []string{"", "\x00"}},
	{types.VarInt, []string{"", "\x01", "\x00\x01", "\xff", "\xff\xff"}},
	{types.Inet, []string{"", "\x01\x02\x03\x04", strings.Repeat("\x00", 10) + "\xff\xff\x01\x02\x03\x04"}},
	{types.Float, []string{"", "\x00\x00\x00\x00", "\x80\x00\x00\x00", "\x7f\xc0\x00\x00", "\x7f\xc0\x00\x01",
		"\x7f\x80\x00\x00", "\xff\xc0\x00\x00"}},
	{types.Decimal, []string{"", "\x00\x00\x00\x00\x01", "\x00\x00\x00\x00\x00\x01", "\x00\x00\x00\x01\x0a",
		"\x00\x00\x00\x01", "\x00\x00\x00\x01\x00", "\x80\x00\x00\x00\x0a", "\x80\x00\x00\x00\x00\x0a"}},
	{types.Date, []string{"\x00\x00\x00\x00", "\x80\x00\x00\x00", "\xff\xff\xff\xff"}},
	{types.Time, []string{"\x00\x00\x00\x00\x00\x00\x00\x00", "\x00\x00\x4e\x94\x91\x4f\x00\x00",
		"\xff\xff\xff\xff\xff\xff\xff\xff", "\x00\x00\x4e\x94\x91\x4e\xff\xff", "\x7f\xff\xff\xff\xff\xff\xff\xff"}},
	{types.Timestamp, []string{"", "\x80\x00\x00\x00\x00\x00\x00\x00", "\x7f\xff\xff\xff\xff\xff\xff\xff",
		"\x00\x00\x00\x00\x00\x00\x00\x00", firstMillisOf(0), firstMillisOf(1)}},
}

func firstMillisOf(year int) string {
	return string(types.AppendBigInt(nil, time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()))
}

// randomKeyType returns a type, and a function that returns values of it.
func randomKeyType(r *rand.Rand, depth int) (*types.Type, func() []byte) {
	if depth == 0 || r.IntN(3) == 0 {
		odd := oddValues[r.IntN(len(oddValues))]
		return types.Native(odd.kind), func() []byte { return []byte(odd.values[r.IntN(len(odd.values))]) }
	}
	a, first := randomKeyType(r, depth-1)
	b, second := randomKeyType(r, depth-1)
	pair := []*types.Type{a, b}
	all := []*types.Type{
		types.ListOf(a, true), types.SetOf(a, true), types.MapOf(a, b, true), {Kind: types.Tuple, Elems: pair},
		{Kind: types.UDT, Elems: pair, FieldNames: []string{"a", "B"}, Frozen: true}, types.VectorOf(a, 1),
	}
	t := all[r.IntN(len(all))]
	return t, func() []byte {
		var elements [][]byte
		if t.Kind == types.Vector {
			v := types.EncodeVector(t, [][]byte{first()})
			for t.Validate(v) != nil { // an element of a fixed length cannot be empty
				v = types.EncodeVector(t, [][]byte{first()})
			}
			if a.FixedLength() < 0 && v[0] < 0x80 && r.IntN(3) == 0 {
				v = append([]byte{0x80}, v...) // the same length in two bytes
			}
			return v
		}
		if t.IsCollection() {
			for i := range r.IntN(3) * len(t.Elems) {
				elements = append(elements, []func() []byte{first, second}[i%len(t.Elems)]())
			}
			return types.EncodeCollection(t, elements)
		}
		elements = [][]byte{first(), second()}
		if r.IntN(3) == 0 {
			elements[r.IntN(2)] = nil
		}
		elements = elements[:min(2, r.IntN(5))]
		v := types.EncodeFields(elements)
		if len(elements) > 0 && elements[0] == nil {
			v[3] -= byte(r.IntN(2)) // any negative length means null
		}
		return v
	}
}

func TestKeysAreEqualExactlyIfRowsAre(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 400 {
		typ, next := randomKeyType(r, 2)
		c := &schema.Column{Kind: schema.PartitionKey, Type: typ}
		if r.IntN(2) == 0 {
			c.Kind = schema.Clustering
		}
		rowOf := func(v []byte) string {
			if c.Kind == schema.PartitionKey {
				return string(v)
			}
			return string(types.AppendClustering(nil, []*types.Type{typ}, nil, [][]byte{v}))
		}
		keyOf := func(v []byte) string { return string(appendKey(nil, []*schema.Column{c}, [][]byte{v})) }
		byKey, byRow := map[string][]byte{}, map[string][]byte{}
		for range 60 {
			v := next()
			if err := typ.Validate(v); err != nil {
				t.Fatalf("%x is no %v: %v", v, typ, err)
			}
			key, id := keyOf(v), rowOf(v)
			if other, ok := byKey[key]; ok && rowOf(other) != id {
				t.Errorf("%v %v: the rows %x and %x have the key %s", c.Kind, typ, v, other, key)
				break
			}
			if other, ok := byRow[id]; ok && keyOf(other) != key {
				t.Errorf("%v %v: one row has the keys %s and %s", c.Kind, typ, key, keyOf(other))
				break
			}
			byKey[key], byRow[id] = v, v
		}
	}
}
