package types

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"testing"
)

// TestCanonicalOfRandomValues checks that values are equal exactly if their canonical forms have the same bytes.
func TestCanonicalOfRandomValues(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		typ := randomType(r, r.IntN(3))
		var values, forms [][]byte
		for range 30 {
			v := randomValue(r, typ)
			form := typ.Canonical(v)
			if typ.Compare(v, form) != 0 || typ.Validate(form) != nil || !bytes.Equal(typ.Canonical(form), form) {
				t.Fatalf("%s: %x becomes %x", typ, v, form)
			}
			for i := range values {
				if typ.Compare(v, values[i]) == 0 && !bytes.Equal(form, forms[i]) {
					t.Fatalf("%s: %x and %x are equal, but become %x and %x", typ, v, values[i], form, forms[i])
				}
			}
			values, forms = append(values, v), append(forms, form)
		}
	}
}

// TestCanonicalBytes pins the form of the partition keys of views, and of the keys of changefeed events.
func TestCanonicalBytes(t *testing.T) {
	for _, test := range []struct {
		typ      *Type
		in, want string
	}{
		{Native(Boolean), "02", "01"},
		{Native(VarInt), "0001", "01"},
		{Native(Float), "ffc00001", "7fc00000"},
		{Native(Double), "7ff8000000000001", "7ff8000000000000"},
		{Native(Decimal), "000000020096", "000000010f"},                               // 1.50
		{Native(Decimal), "fffffffe01", "0000000064"},                                 // 1E+2
		{Native(Decimal), "ffffffd80a", "ffffffd701"},                                 // 1.0E+41
		{Native(Decimal), "ffffffd801", "000000001d6329f1c35ca4bfabb9f5610000000000"}, // 1E+40
		{Native(Decimal), "800000000a", "800000000a"},                                 // the lowest scale
		{Native(Decimal), "00000005", "0000000000"},
		{VectorOf(Native(Text), 1), "800161", "0161"},
		{&Type{Kind: Tuple, Elems: []*Type{Native(Boolean), Native(Int)}}, "0000000102", "0000000101ffffffff"},
	} {
		in, _ := hex.DecodeString(test.in)
		if got := hex.EncodeToString(test.typ.Canonical(in)); got != test.want {
			t.Errorf("%s: %s becomes %s, want %s", test.typ, test.in, got, test.want)
		}
	}
}
