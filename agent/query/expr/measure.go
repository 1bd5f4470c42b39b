package expr

import (
	"math"
	"math/big"
	"strconv"
	"strings"
	"unicode/utf16"

	"helenus"
	"helenus/internal/bytesize"
	"helenus/internal/cql/types"
)

// unit is a unit of size or time. size is in bytes or nanoseconds.
type unit struct {
	name string
	size float64
}

// The units, largest first.
var (
	byteUnits = []unit{{"GiB", bytesize.GiB}, {"MiB", bytesize.MiB}, {"KiB", bytesize.KiB}, {"B", 1}}
	timeUnits = []unit{{"d", 86400e9}, {"h", 3600e9}, {"m", 60e9}, {"s", 1e9}, {"ms", 1e6}, {"us", 1e3}, {"µs", 1e3},
		{"ns", 1}}
)

// measures adds the length functions, format_bytes and format_time.
func measures(all map[string]*family) {
	isText := func(t *types.Type) bool { return t.Kind == types.Text || t.Kind == types.ASCII }
	isCount := func(t *types.Type) bool {
		switch t.Kind {
		case types.TinyInt, types.SmallInt, types.Int, types.BigInt, types.VarInt:
			return true
		}
		return isText(t)
	}
	text := types.Native(types.Text)
	all["length"] = &family{
		params: []parameter{{name: "text", fixed: text, check: isText, demand: "an argument of type text"}},
		make:   measure(func(_ *types.Type, v []byte) int { return len(utf16.Encode([]rune(string(v)))) }),
	}
	all["octet_length"] = &family{
		params: []parameter{{name: "any", wanted: true}},
		make:   measure(func(_ *types.Type, v []byte) int { return len(v) }),
	}
	number := parameter{
		name:   "[int|tinyint|smallint|bigint|varint|ascii|text]",
		check:  isCount,
		fixed:  types.Native(types.BigInt),
		demand: "an argument of type [int|tinyint|smallint|bigint|varint|ascii|text]",
	}
	name := parameter{name: "ascii", fixed: types.Native(types.ASCII), demand: "an argument of type ascii"}
	params := []parameter{number, name, name}
	all["format_bytes"] = &family{params: params, options: 2, make: readable(byteUnits, "B", true)}
	all["format_time"] = &family{params: params, options: 2, make: readable(timeUnits, "ms", false)}
}

func measure(f func(t *types.Type, v []byte) int) func([]*types.Type, *types.Type) (*Function, error) {
	return func(args []*types.Type, _ *types.Type) (*Function, error) {
		return &Function{Args: args, Ret: types.Native(types.Int), call: func(_ *Env, v [][]byte) ([]byte, error) {
			if v[0] == nil {
				return nil, nil
			}
			return types.AppendInt(nil, int32(f(args[0], v[0]))), nil
		}}, nil
	}
}

// readable returns the implementation of format_bytes or format_time, which formats a number in the requested unit. If
// no unit is requested, it picks the largest unit in which the number is at least 1, or greater than 1 if the argument
// more is true.
func readable(units []unit, from string, more bool) func([]*types.Type, *types.Type) (*Function, error) {
	return func(args []*types.Type, _ *types.Type) (*Function, error) {
		return &Function{Args: args, Ret: types.Native(types.Text), call: func(_ *Env, v [][]byte) ([]byte, error) {
			if v[0] == nil {
				return nil, nil
			}
			for _, b := range v {
				if b == nil {
					return nil, helenus.Invalid("none of the arguments may be null")
				}
			}

			n, err := count(args[0], v[0])
			if err != nil {
				return nil, err
			}

			given, to := from, ""
			switch len(v) {
			case 2:
				to = string(v[1])
			case 3:
				given, to = string(v[1]), string(v[2])
			}
			source, err := findUnit(units, given)
			if err != nil {
				return nil, err
			}

			target := source
			if to != "" {
				if target, err = findUnit(units, to); err != nil {
					return nil, err
				}
			} else {
				for _, u := range units {
					if x := n * source.size / u.size; x > 1 || (x == 1 && !more) {
						target = u
						break
					}
				}
			}

			return []byte(decimals(n*source.size/target.size) + " " + target.name), nil
		}}, nil
	}
}

// decimals formats a number with at most two decimal places.
func decimals(x float64) string {
	s := strconv.FormatFloat(math.Min(x, math.MaxInt64), 'f', 2, 64)
	return strings.TrimSuffix(strings.TrimRight(s, "0"), ".")
}

func findUnit(units []unit, name string) (unit, error) {
	var names []string
	for _, u := range units {
		if u.name == name {
			return u, nil
		}
		names = append(names, u.name)
	}
	return unit{}, helenus.Invalid("Unsupported unit: %s. Supported units are: %s", name, strings.Join(names, ", "))
}

// count decodes a non-negative integer, which may be given as text.
func count(t *types.Type, v []byte) (float64, error) {
	var n float64
	switch x, _ := types.Decode(t, v); x := x.(type) {
	case string:
		whole, err := strconv.ParseInt(x, 10, 64)
		if err != nil {
			return 0, helenus.Invalid("unable to convert string '%s' to a value of type long", x)
		}
		n = float64(whole)
	case *big.Int:
		n, _ = new(big.Float).SetInt(x).Float64()
	default:
		n = float64(Signed(v))
	}
	if n < 0 {
		return 0, helenus.Invalid("value must be non-negative")
	}
	return n, nil
}
