package expr

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"hash"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"helenus"
	"helenus/internal/cql/types"
)

// masks adds the data masking functions.
func masks(all map[string]*family) {
	value := parameter{name: "any", wanted: true}
	text, number := types.Native(types.Text), types.Native(types.Int)
	isText := func(t *types.Type) bool { return t.Kind == types.Text || t.Kind == types.ASCII }
	count := parameter{name: "int", fixed: number, demand: "an argument of type int"}
	partial := []parameter{{
		name:   "[text|varchar|ascii]",
		fixed:  text,
		check:  isText,
		demand: "an argument of type [text|varchar|ascii]",
	},
		count, count, {name: "text", fixed: text, demand: "an argument of type text"}}

	all["mask_null"] = &family{
		params: []parameter{value},
		make:   masking(func(*Env, [][]byte) ([]byte, error) { return nil, nil }),
	}
	all["mask_default"] = &family{
		params: []parameter{value},
		make:   maskDefault,
	}
	all["mask_replace"] = &family{params: []parameter{value, {name: "same", first: true}},
		make: masking(func(_ *Env, v [][]byte) ([]byte, error) { return v[1], nil })}
	all["mask_inner"] = &family{
		params:  partial,
		options: 1,
		make:    maskText("mask_inner", func(i, begin, end int) bool { return i >= begin && i <= end }),
	}
	all["mask_outer"] = &family{
		params:  partial,
		options: 1,
		make:    maskText("mask_outer", func(i, begin, end int) bool { return i < begin || i > end }),
	}
	all["mask_hash"] = &family{params: []parameter{value,
		{name: "text", fixed: text, demand: "an argument of type text"}}, options: 1, make: maskHash}
}

func masking(call func(*Env, [][]byte) ([]byte, error)) func([]*types.Type, *types.Type) (*Function, error) {
	return func(args []*types.Type, _ *types.Type) (*Function, error) {
		return &Function{Args: args, Ret: args[0], call: call}, nil
	}
}

func maskDefault(args []*types.Type, _ *types.Type) (*Function, error) {
	size := maskedBytes(args[0])
	return &Function{Args: args, Ret: args[0], call: func(x *Env, _ [][]byte) ([]byte, error) {
		if err := x.Reserve(size); err != nil {
			return nil, err
		}
		return masked(args[0]), nil
	}}, nil
}

// masked returns the value that mask_default shows for a type.
func masked(t *types.Type) []byte {
	switch t.Kind {
	case types.Text, types.ASCII:
		return []byte("****")
	case types.Date:
		return millisToDate(0)
	case types.TinyInt:
		return make([]byte, 1)
	case types.SmallInt:
		return make([]byte, 2)
	case types.Inet:
		return make([]byte, 4)
	case types.Time, types.Counter:
		return make([]byte, 8)
	case types.Duration:
		return types.AppendDuration(nil, types.DurationValue{})
	case types.VarInt:
		return []byte{0}
	case types.Decimal:
		return make([]byte, 5)
	case types.TimeUUID:
		id := types.MinTimeUUID(0)
		return id[:]
	case types.List, types.Set, types.Map:
		return types.EncodeCollection(t, nil)
	case types.Tuple, types.UDT, types.Vector:
		var fields [][]byte
		for i := range max(len(t.Elems), t.Dimension) {
			fields = append(fields, masked(t.Elems[i%len(t.Elems)]))
		}
		if t.Kind == types.Vector {
			return types.EncodeVector(t, fields)
		}
		return types.EncodeFields(fields)
	}
	return make([]byte, max(t.FixedLength(), 0))
}

// maskText returns a mask that replaces the characters for which hides returns true with * or a given padding
// character.
func maskText(name string, hides func(i, begin, end int) bool) func([]*types.Type, *types.Type) (*Function, error) {
	return masking(func(x *Env, v [][]byte) ([]byte, error) {
		padding := '*'
		if len(v) > 3 && v[3] != nil {
			if units := utf16Len(v[3]); units != 1 {
				return nil, helenus.Invalid("The padding argument for function %s should be single-character, but "+
					"'%.1024s' has %d characters.", FunctionText(name), v[3], units)
			}
			padding, _ = utf8.DecodeRune(v[3])
		}
		if v[0] == nil {
			return nil, nil
		}

		count := func(b []byte) int {
			if len(b) != 4 {
				return 0
			}
			return int(int32(binary.BigEndian.Uint32(b)))
		}
		// Positions count UTF-16 code units, as in Cassandra.
		begin, end := count(v[1]), utf16Len(v[0])-1-count(v[2])

		size := len(v[0]) * utf8.RuneLen(padding)
		if err := x.Reserve(size); err != nil {
			return nil, err
		}

		out := make([]byte, 0, size)
		i := 0
		for _, r := range string(v[0]) {
			units := utf16.RuneLen(r)
			if !hides(i, begin, end) && !hides(i+units-1, begin, end) {
				out = utf8.AppendRune(out, r)
				i = i + units
				continue
			}
			for range units {
				if hides(i, begin, end) {
					out = utf8.AppendRune(out, padding)
				} else {
					out = utf8.AppendRune(out, utf8.RuneError) // half of a surrogate pair
				}
				i++
			}
		}
		return out, nil
	})
}

func utf16Len(text []byte) (units int) {
	for _, r := range string(text) {
		units += utf16.RuneLen(r)
	}
	return units
}

var hashes = map[string]func() hash.Hash{
	"MD5":     md5.New,
	"SHA-1":   sha1.New,
	"SHA-224": sha256.New224,
	"SHA-256": sha256.New,
	"SHA-384": sha512.New384,
	"SHA-512": sha512.New,
}

func maskHash(args []*types.Type, _ *types.Type) (*Function, error) {
	return &Function{Args: args, Ret: types.Native(types.Blob), call: func(_ *Env, v [][]byte) ([]byte, error) {
		algorithm := "SHA-256"
		if len(v) > 1 && v[1] != nil {
			algorithm = string(v[1])
		}
		h := hashes[strings.ToUpper(algorithm)]
		if h == nil {
			return nil, helenus.Invalid("Hash algorithm not found: %.1024s", algorithm)
		}
		if v[0] == nil {
			return nil, nil
		}
		sum := h()
		sum.Write(v[0])
		return sum.Sum(nil), nil
	}}, nil
}
