package types

import (
	"bytes"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"gopkg.in/inf.v0"
)

func mustName(t testing.TB, s string) *Type {
	t.Helper()
	typ, err := ParseName(s, testUDT)
	if err != nil {
		t.Fatal(err)
	}
	return typ
}

func testUDT(keyspace, name string) (*Type, error) {
	if name != "addr" {
		return nil, ValueError("Unknown type " + keyspace + "." + name)
	}
	return &Type{Kind: UDT, Keyspace: "ks", Name: "addr", FieldNames: []string{"num", "Street"},
		Elems: []*Type{Native(Int), ListOf(Native(Text), false)}}, nil
}

type myID [16]byte

func TestEncodeDecode(t *testing.T) {
	id := [16]byte{0xf8, 0x1d, 0x4f, 0xae, 0x7d, 0xec, 0x11, 0xd0, 0xa7, 0x65, 0, 0xa0, 0xc9, 0x1e, 0x6b, 0xf6}
	day := time.Date(2011, 2, 3, 0, 0, 0, 0, time.UTC)
	at := time.Date(2011, 2, 3, 4, 5, 6, 789e6, time.UTC)
	for _, c := range []struct {
		typ     string
		in      any
		literal string
		out     any
	}{
		{"int", 7, "7", 7}, {"int", int64(-7), "-7", -7}, {"int", uint8(7), "7", 7}, {"int", nil, "null", nil},
		{"int", "7", "7", 7}, {"tinyint", -1, "-1", int8(-1)}, {"smallint", 300, "300", int16(300)},
		{"bigint", 1 << 40, "1099511627776", int64(1 << 40)}, {"counter", 5, "5", int64(5)},
		{"varint", 1 << 40, "1099511627776", big.NewInt(1 << 40)},
		{"varint", big.NewInt(-129), "-129", big.NewInt(-129)},
		{"decimal", inf.NewDec(150, 2), "1.50", inf.NewDec(150, 2)}, {"decimal", 3, "3", inf.NewDec(3, 0)},
		{"decimal", "1e5", "1E+5", inf.NewDec(1, -5)},
		{"float", 1.5, "1.5", float32(1.5)}, {"double", float32(1.5), "1.5", 1.5}, {"double", "2", "2.0", 2.0},
		{"boolean", true, "true", true}, {"text", "it's", "'it''s'", "it's"}, {"ascii", "a", "'a'", "a"},
		{"text", "", "''", ""}, {"blob", []byte{1, 255}, "0x01ff", []byte{1, 255}}, {"blob", "a", "0x61", []byte("a")},
		{"timestamp", at, "'2011-02-03T04:05:06.789Z'", at},
		{"timestamp", 0, "'1970-01-01T00:00:00.000Z'", time.Unix(0, 0).UTC()},
		{"timestamp", "2011-02-03T04:05:06.789Z", "'2011-02-03T04:05:06.789Z'", at},
		{"date", at, "'2011-02-03'", day}, {"date", 0, "'1970-01-01'", time.Unix(0, 0).UTC()},
		{"date", "2011-02-03", "'2011-02-03'", day},
		{"time", 3 * time.Second, "'00:00:03.000000000'", 3 * time.Second},
		{"duration", DurationValue{1, 2, 3}, "1mo2d3ns", DurationValue{1, 2, 3}},
		{"duration", "1h", "1h", DurationValue{0, 0, 3600e9}},
		{"duration", -time.Second, "-1s", DurationValue{0, 0, -1e9}},
		{"duration", DurationValue{}, "0ns", DurationValue{}},
		{"inet", netip.MustParseAddr("::1"), "'0:0:0:0:0:0:0:1'", netip.MustParseAddr("::1")},
		{"inet", "10.0.0.1", "'10.0.0.1'", netip.MustParseAddr("10.0.0.1")},
		{"uuid", myID(id), "f81d4fae-7dec-11d0-a765-00a0c91e6bf6", id},
		{"timeuuid", "f81d4fae-7dec-11d0-a765-00a0c91e6bf6", "f81d4fae-7dec-11d0-a765-00a0c91e6bf6", id},
		{"list<int>", []int{2, 1}, "[2, 1]", []any{2, 1}}, {"list<int>", []any{}, "[]", []any{}},
		{"set<text>", []string{"b", "a", "b"}, "{'a', 'b'}", []any{"a", "b"}},
		{"set<text>", map[string]bool{"a": true}, "{'a'}", []any{"a"}},
		{"map<text, int>", map[string]int{"b": 2, "a": 1}, "{'a': 1, 'b': 2}", map[any]any{"a": 1, "b": 2}},
		{"map<frozen<list<int>>, int>", map[[2]int]int{{1, 2}: 2}, "{[1, 2]: 2}", map[any]any{"[1, 2]": 2}},
		{"tuple<int, text>", []any{1}, "(1)", []any{1, nil}},
		{"tuple<int, text>", []any{nil, "a"}, "(null, 'a')", []any{nil, "a"}},
		{"vector<float, 2>", []float32{1, 2}, "[1.0, 2.0]", []any{float32(1), float32(2)}},
		{"vector<text, 2>", []string{"a", ""}, "['a', '']", []any{"a", ""}},
		{"addr", map[string]any{"num": 1, "Street": []string{"x"}}, `{num: 1, "Street": ['x']}`,
			map[string]any{"num": 1, "Street": []any{"x"}}},
	} {
		typ := mustName(t, c.typ)
		b, err := Encode(typ, c.in)
		if err != nil {
			t.Error(err)
			continue
		}
		if lit := typ.FormatLiteral(b); lit != c.literal {
			t.Errorf("%s %v: literal %s", c.typ, c.in, lit)
		}
		out, err := Decode(typ, b)
		if err != nil || (!reflect.DeepEqual(out, c.out) && !sameDec(out, c.out)) {
			t.Errorf("%s %v: decoded %#v, %v", c.typ, c.in, out, err)
		}
	}
}

func sameDec(a, b any) bool {
	x, ok := a.(*inf.Dec)
	y, ok2 := b.(*inf.Dec)
	return ok && ok2 && x.Cmp(y) == 0 && x.Scale() == y.Scale()
}

func TestEncodeErrors(t *testing.T) {
	for _, c := range []struct {
		typ string
		in  any
	}{
		{"int", 1 << 40}, {"tinyint", 128}, {"int", 1.5}, {"int", true}, {"int", "x"}, {"text", 1}, {"boolean", "x"},
		{"uuid", []byte{1}}, {"timeuuid", [16]byte{}}, {"list<int>", []any{nil}}, {"list<int>", 1},
		{"list<int>", []string{"x"}},
		{"tuple<int>", []int{1, 2}}, {"vector<int, 2>", []int{1}}, {"addr", map[string]int{"nope": 1}},
		{"addr", map[int]int{}},
		{"map<int, int>", []int{1}}, {"date", 1 << 40}, {"ascii", "é"}, {"inet", 1}, {"float", "x"}, {"blob", 1},
	} {
		if b, err := Encode(mustName(t, c.typ), c.in); err == nil {
			t.Errorf("%v as %s: %x", c.in, c.typ, b)
		} else if strings.Count(err.Error(), "types: encode") != 1 {
			t.Errorf("wrapped more than once: %v", err)
		}
	}
	if v, err := Decode(Native(Int), []byte{1}); err == nil {
		t.Errorf("bad int is %v", v)
	}
	if v, err := Decode(Native(Int), []byte{}); err != nil || v != nil {
		t.Errorf("empty int is %v, %v", v, err)
	}
}

// TestLiteralsReadBack checks that every value whose literal is a single constant survives formatting and parsing.
func TestLiteralsReadBack(t *testing.T) {
	r := rand.New(rand.NewPCG(11, 12))
	kindOf := map[Kind]ConstantKind{UUID: UUIDConst, TimeUUID: UUIDConst, Blob: HexConst, Boolean: BooleanConst,
		Duration: DurationConst, Text: StringConst, ASCII: StringConst, Inet: StringConst, Date: StringConst,
		Float: FloatConst, Double: FloatConst, Decimal: FloatConst}
	for range 20000 {
		typ := Native(ASCII + Kind(r.IntN(int(Empty-ASCII))))
		kind, ok := kindOf[typ.Kind]
		if !ok {
			kind = IntegerConst
		}
		v := randomValue(r, typ)
		if typ.Kind == Duration {
			v = AppendDuration(nil, DurationValue{int32(r.Uint32() >> 1), int32(r.Uint32() >> 1), r.Int64()})
		}
		literal := typ.FormatLiteral(v)
		if typ.Kind == Time || typ.Kind == Timestamp || literal == "null" {
			continue // years beyond 9999 do not read back in Cassandra either
		}
		text := literal
		if kind == StringConst {
			text = strings.ReplaceAll(strings.Trim(literal, "'"), "''", "'")
		}
		back, err := typ.ParseConstant(kind, text)
		if err != nil || (typ.Compare(back, v) != 0 && !bytes.Equal(back, v) && !isMapped(v)) {
			t.Fatalf("%s %x: %s: %x, %v", typ, v, literal, back, err)
		}
	}
}

// isMapped reports whether an address is IPv4-mapped IPv6, which is formatted and parsed as IPv4.
func isMapped(v []byte) bool { a, ok := netip.AddrFromSlice(v); return ok && a.Is4In6() }
