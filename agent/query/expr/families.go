package expr

import (
	"encoding/binary"
	"math"
	"slices"

	"helenus"
	"helenus/internal/cql/types"
)

// families holds the generic functions, which accept arguments of many types.
var families = func() map[string]*family {
	anyArgument := parameter{name: "any", wanted: true}
	fromText := []parameter{{name: "text", fixed: types.Native(types.Text), demand: "an argument of type text"}}
	isList := func(t *types.Type) bool { return t.Kind == types.Set || t.Kind == types.List }
	all := map[string]*family{
		"min": {params: []parameter{anyArgument}, make: extreme},
		"max": {params: []parameter{anyArgument}, make: extreme},
		"map_keys": {make: func(args []*types.Type, _ *types.Type) (*Function, error) {
			return ofElements(args, types.SetOf(args[0].Elems[0].Freeze(), true), 0), nil
		}},
		"map_values": {make: func(args []*types.Type, _ *types.Type) (*Function, error) {
			return ofElements(args, types.ListOf(args[0].Elems[1].Freeze(), true), 1), nil
		}},
		"collection_count": {params: []parameter{{
			name:   "collection",
			check:  (*types.Type).IsCollection,
			demand: "a collection argument",
		}}, make: collectionCount},
		"to_json":   {params: []parameter{anyArgument}, make: toJSON},
		"from_json": {params: fromText, make: fromJSON("from_json")},
		"fromjson":  {params: fromText, make: fromJSON("fromjson")},
	}
	for _, name := range []string{"map_keys", "map_values"} {
		all[name].params = []parameter{{
			name:   "map",
			demand: "a map argument",
			check:  func(t *types.Type) bool { return t.Kind == types.Map },
		}}
	}
	for _, name := range []string{"min", "max"} {
		all["collection_"+name] = &family{
			make:   ofCollection(name),
			params: []parameter{{name: "numeric_set_or_list", check: isList, demand: "a set or list argument"}},
		}
	}
	for _, name := range []string{"sum", "avg"} {
		all["collection_"+name] = &family{
			make: ofCollection(name),
			params: []parameter{{name: "numeric_set_or_list", demand: "a numeric set/list argument",
				check: func(t *types.Type) bool { return isList(t) && t.Elems[0].IsNumber() }}},
		}
	}
	for name, f := range map[string]func(a, b []float32) float32{
		"similarity_cosine":      cosine,
		"similarity_euclidean":   euclidean,
		"similarity_dot_product": dotProduct,
	} {
		vector := parameter{name: "vector<float, n>", vector: true, demand: "a float vector argument",
			check: func(t *types.Type) bool { return t.Kind == types.Vector && t.Elems[0].Kind == types.Float }}
		all[name] = &family{params: []parameter{vector, vector}, make: similarity(name, f)}
	}
	masks(all)
	measures(all)
	all["tojson"] = all["to_json"]
	return all
}()

func extreme(args []*types.Type, _ *types.Type) (*Function, error) {
	return &Function{Args: args, Ret: args[0], aggregate: true}, nil
}

// ofElements returns a function that collects either the keys or the values of a map. The last argument is 0 for the
// keys and 1 for the values.
func ofElements(args []*types.Type, ret *types.Type, from int) *Function {
	return &Function{Args: args, Ret: ret, call: func(x *Env, v [][]byte) ([]byte, error) {
		if v[0] == nil {
			return nil, nil
		}
		if err := x.HoldElements(v[0]); err != nil {
			return nil, err
		}
		out := make([][]byte, 0, types.CollectionLen(v[0]))
		all := ElementsOf(args[0], v[0])
		for i := from; i < len(all); i += 2 {
			out = append(out, all[i])
		}
		return types.EncodeCollection(ret, out), nil
	}}
}

func collectionCount(args []*types.Type, _ *types.Type) (*Function, error) {
	return &Function{Args: args, Ret: types.Native(types.Int), call: func(_ *Env, v [][]byte) ([]byte, error) {
		if v[0] == nil {
			return nil, nil
		}
		return types.AppendInt(nil, int32(types.CollectionLen(v[0]))), nil
	}}, nil
}

// ofCollection returns a generic function that applies the named aggregate to the elements of a collection.
func ofCollection(name string) func(args []*types.Type, _ *types.Type) (*Function, error) {
	return func(args []*types.Type, _ *types.Type) (*Function, error) {
		specs := []aggregateSpec{{name: name, typ: args[0].Elems[0]}}
		return &Function{Args: args, Ret: args[0].Elems[0], call: func(x *Env, v [][]byte) ([]byte, error) {
			if v[0] == nil {
				return nil, nil
			}
			if err := x.HoldElements(v[0]); err != nil {
				return nil, err
			}
			state := NewAggregates(specs)
			for _, e := range ElementsOf(args[0], v[0]) {
				if err := x.Step(len(e)); err != nil {
					return nil, err
				}
				if err := state[0].add(e); err != nil {
					return nil, err
				}
			}
			return state[0].result(), nil
		}}, nil
	}
}

func toJSON(args []*types.Type, _ *types.Type) (*Function, error) {
	return &Function{Args: args, Ret: types.Native(types.Text), call: func(x *Env, v [][]byte) ([]byte, error) {
		value := v[0]
		if k := args[0].Kind; len(value) == 0 && len(args[0].Elems) == 0 && k != types.Text && k != types.ASCII &&
			k != types.Blob {
			value = nil // an empty number, time or UUID value counts as null
		}
		return x.appendJSON(nil, args[0], value)
	}}, nil
}

func fromJSON(name string) func(args []*types.Type, want *types.Type) (*Function, error) {
	return func(args []*types.Type, want *types.Type) (*Function, error) {
		if want == nil {
			return nil, helenus.Invalid("%s() cannot be used in the selection clause of a SELECT statement", name)
		}
		return &Function{Args: args, Ret: want, call: func(x *Env, v [][]byte) ([]byte, error) {
			if v[0] == nil {
				return nil, nil
			}
			if err := x.Reserve(jsonTreeBytes(v[0])); err != nil {
				return nil, err
			}
			decoded, err := types.DecodeJSON(v[0])
			if err != nil {
				return nil, functionFailed(name, "Could not decode JSON string '"+string(v[0])+"': "+err.Error())
			}
			b, err := valueOfJSON(want, x.Zone, decoded)
			if err != nil {
				return nil, functionFailed(name, err.Error())
			}
			return b, nil
		}}, nil
	}
}

func functionFailed(name, why string) error {
	return &helenus.Error{Code: helenus.CodeFunctionFailure, Keyspace: "system", Table: name, Message: why}
}

func similarity(
	name string, f func(a, b []float32) float32,
) func(args []*types.Type, _ *types.Type) (*Function, error) {
	return func(args []*types.Type, _ *types.Type) (*Function, error) {
		if args[0].Dimension != args[1].Dimension {
			return nil, helenus.Invalid("All arguments must have the same vector dimensions")
		}
		return &Function{Args: args, Ret: types.Native(types.Float), call: func(_ *Env, v [][]byte) ([]byte, error) {
			if len(v[0]) == 0 || len(v[1]) == 0 {
				return nil, nil
			}
			a, b := floats(v[0]), floats(v[1])
			if name == "similarity_cosine" && (isZero(a) || isZero(b)) {
				return nil, helenus.Invalid("Function %s doesn't support all-zero vectors.", FunctionText(name))
			}
			return types.ComputedFloat(f(a, b)), nil
		}}, nil
	}
}

func floats(b []byte) []float32 {
	out := make([]float32, 0, len(b)/4)
	for ; len(b) >= 4; b = b[4:] {
		out = append(out, math.Float32frombits(binary.BigEndian.Uint32(b)))
	}
	return out
}

func isZero(v []float32) bool {
	return !slices.ContainsFunc(v, func(f float32) bool { return f != 0 })
}

// A similarity is between 0 and 1, and is greater for closer vectors. Each product is rounded separately, as in
// Cassandra.

func dot(a, b []float32) (sum float32) {
	for i := range a {
		sum += float32(a[i] * b[i])
	}
	return sum
}

func dotProduct(a, b []float32) float32 { return (1 + dot(a, b)) / 2 }

func cosine(a, b []float32) float32 {
	return (1 + float32(float64(dot(a, b))/math.Sqrt(float64(dot(a, a))*float64(dot(b, b))))) / 2
}

func euclidean(a, b []float32) float32 {
	apart := make([]float32, len(a))
	for i := range a {
		apart[i] = a[i] - b[i]
	}
	return 1 / (1 + dot(apart, apart))
}
