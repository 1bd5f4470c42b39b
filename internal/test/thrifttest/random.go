package thrifttest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"

	"helenus/agent/thrift"
)

const counter = "CounterColumnType"

func long(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// Keyspace returns a keyspace with every kind of column family.
func Keyspace(name string, factor int) thrift.KsDef {
	declare := func(indexed, other []byte) []thrift.ColumnDef {
		return []thrift.ColumnDef{{Name: indexed, Validator: "LongType", IndexType: new(int32)},
			{Name: other, Validator: "BytesType"}}
	}
	families := []thrift.CfDef{
		{Name: "Dynamic"},
		{Name: "Descending", Comparator: "ReversedType(LongType)", Validator: "LongType"},
		{Name: "Declared", Columns: declare([]byte("b"), []byte("d"))},
		{Name: "DeclaredText", Comparator: "UTF8Type", Validator: "LongType",
			Columns: declare([]byte("c"), []byte("a"))},
		{Name: "DeclaredLong", Comparator: "LongType", Columns: declare(long(5), long(10))},
		{Name: "Composite", Comparator: "CompositeType(UTF8Type,ReversedType(LongType),BytesType)"},
		{Name: "OneComponent", Comparator: "CompositeType(UTF8Type)", KeyValidator: "CompositeType(UTF8Type,UTF8Type)"},
		{Name: "Super", ColumnType: "Super", Comparator: "UTF8Type", Subcomparator: "LongType"},
		{Name: "Counters", Validator: counter},
		{Name: "SuperCounters", ColumnType: "Super", Validator: counter},
		{Name: "Conditional"},
	}
	for i := range families {
		if f := &families[i]; f.Comparator == "" {
			f.Comparator = "BytesType"
		}
		families[i].Keyspace = name
	}
	return thrift.KsDef{Name: name, Strategy: "SimpleStrategy", Families: families,
		Options: map[string]string{"replication_factor": fmt.Sprint(factor)}}
}

// Call is a call with its arguments.
type Call struct {
	Name   string
	Args   []any
	Result reflect.Type // nil if there is none
}

func call[Result any](name string, args ...any) Call {
	return Call{name, args, reflect.TypeFor[Result]()}
}

func (c Call) String() string { return c.Name + " " + Show(c.Args) }

// Send returns the response as text. Of an exception, it has only the kind.
func (c Call) Send(to Client) (string, error) {
	var result any
	if c.Result != nil {
		result = reflect.New(c.Result).Interface()
	}
	err := to.Call(result, c.Name, c.Args...)
	if e := (Exception{}); errors.As(err, &e) {
		return fmt.Sprint("exception ", e.Field), nil
	}
	return Show(result), err
}

// Show formats a value of the API, without nil fields. It hides the timestamps that a server has chosen.
func Show(value any) string {
	var parts []string
	switch v := reflect.Indirect(reflect.ValueOf(value)); {
	case !v.IsValid(), v.Kind() == reflect.Slice && v.IsNil():
		return ""
	case v.Type() == reflect.TypeFor[[]byte]():
		return strings.ReplaceAll(fmt.Sprintf("%q", v), `\x00`, ".")
	case v.Kind() == reflect.Int64 && v.Int() > 1e15:
		return "now"
	case v.Kind() == reflect.Slice:
		for _, e := range v.Seq2() {
			parts = append(parts, Show(e.Interface()))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case v.Kind() == reflect.Map:
		for k, e := range v.Seq2() {
			parts = append(parts, fmt.Sprintf("%q: %s", k, Show(e.Interface())))
		}
		slices.Sort(parts)
		return "{" + strings.Join(parts, ", ") + "}"
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			parts = append(parts, Show(v.Field(i).Interface()))
		}
		return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " ")
	default:
		return fmt.Sprint(v)
	}
}

// Generator makes calls for Keyspace and Murmur3Partitioner. It avoids the defects of Cassandra 3.11 that
// docs/applications/thrift.md lists.
type Generator struct {
	*rand.Rand
	families []thrift.CfDef
	f        thrift.CfDef // of the current call
	valid    bool         // the current call is one that Cassandra does not validate fully
	clock    int64
}

// NewGenerator returns a Generator whose calls depend only on the seed.
func NewGenerator(seed uint64) *Generator {
	return &Generator{Rand: rand.New(rand.NewPCG(seed, 0)), families: Keyspace("", 1).Families}
}

func (g *Generator) some(percent int) bool { return g.IntN(100) < percent }

func several[T any](g *Generator, most int, one func() T) []T {
	out := make([]T, 1+g.IntN(most))
	for i := range out {
		out[i] = one()
	}
	return out
}

func component(b, part []byte) []byte {
	return append(append(binary.BigEndian.AppendUint16(b, uint16(len(part))), part...), 0)
}

func (g *Generator) key() []byte {
	key := fmt.Append(nil, "k", min(g.IntN(16), g.IntN(16)))
	if g.f.KeyValidator != "" {
		return component(component(nil, key), nil)
	}
	return key
}

func (g *Generator) simple(class string, choices int) []byte {
	if strings.Contains(class, "Long") {
		return long(5*g.IntN(choices) - 5)
	}
	return []byte{byte('a' + g.IntN(choices))}
}

// name returns the name of a column in a super column or, if that is nil, in a row. A few are invalid.
func (g *Generator) name(super []byte) (name []byte) {
	list, composite := strings.CutPrefix(g.f.Comparator, "CompositeType(")
	switch {
	case super != nil:
		return g.simple(g.f.Subcomparator, 5)
	case g.IntN(300) == 0 && !g.valid:
		return []byte{0xff}
	case !composite:
		return g.simple(g.f.Comparator, 7)
	}
	classes := strings.Split(list, ",")
	for _, class := range classes[:1+g.IntN(len(classes))] {
		part := g.simple(class, 3)
		if g.some(10) && !strings.Contains(class, "Long") {
			part = nil
		}
		name = component(name, part)
	}
	return name
}

func (g *Generator) bound(super []byte) []byte {
	if g.some(45) {
		return []byte{}
	}
	name := g.name(super)
	if strings.HasPrefix(g.f.Comparator, "Composite") {
		name[len(name)-1] = byte(g.IntN(3) - 1)
		if precedesReversed := g.f.Name == "Composite" && len(name) < 8; precedesReversed || g.valid {
			name[len(name)-1] |= 1 // not 0
		}
	}
	return name
}

func (g *Generator) super(percent int) []byte {
	if g.f.ColumnType == "Super" && g.some(percent) {
		return g.simple(g.f.Comparator, 5)
	}
	return nil
}

func (g *Generator) value() []byte {
	if g.some(4) {
		return []byte("abc")[:3*g.IntN(2)]
	}
	return long(g.IntN(3))
}

// timestamp returns distinct timestamps that increase only roughly.
func (g *Generator) timestamp() *int64 {
	g.clock++
	return new((g.clock+g.Int64N(300))*1000 + g.clock%1000)
}

func (g *Generator) column(super []byte) thrift.Column {
	c := thrift.Column{Name: g.name(super), Value: g.value(), Timestamp: g.timestamp()}
	if g.some(20) {
		c.TTL = new(100_000 * g.Int32N(4))
	}
	return c
}

func (g *Generator) counter(super []byte) thrift.CounterColumn {
	return thrift.CounterColumn{Name: g.name(super), Value: g.Int64N(20) - 5}
}

func (g *Generator) count() int32 { return []int32{1, 1, 2, 2, 3, 5, 100, 100}[g.IntN(8)] }

func (g *Generator) reversed(super []byte) bool {
	ofSuperCounters := g.f.Name == "SuperCounters" && super == nil
	return g.some(35) && g.f.Columns == nil && !ofSuperCounters
}

func (g *Generator) predicate(super []byte, rangePercent int) *thrift.SlicePredicate {
	if !g.some(rangePercent) {
		return &thrift.SlicePredicate{Names: several(g, 4, func() []byte { return g.name(super) })}
	}
	return &thrift.SlicePredicate{Range: &thrift.SliceRange{Start: g.bound(super), Finish: g.bound(super),
		Reversed: g.reversed(super), Count: g.count()}}
}

func (g *Generator) mutation() thrift.Mutation {
	var set thrift.ColumnOrSuperColumn
	switch super := g.super(100); {
	case g.f.Validator == counter && super != nil:
		set.CounterSuper = &thrift.CounterSuperColumn{Name: super,
			Columns: several(g, 3, func() thrift.CounterColumn { return g.counter(super) })}
	case g.f.Validator == counter:
		set.Counter = new(g.counter(nil))
	case g.some(12):
		return thrift.Mutation{Deletion: g.deletion()}
	case super != nil:
		set.Super = &thrift.SuperColumn{Name: super,
			Columns: several(g, 3, func() thrift.Column { return g.column(super) })}
	default:
		set.Column = new(g.column(nil))
	}
	return thrift.Mutation{Set: &set}
}

func (g *Generator) deletion() *thrift.Deletion {
	d := &thrift.Deletion{Timestamp: g.timestamp(), Super: g.super(60)}
	switch {
	case g.some(15):
	case g.f.Columns != nil:
		d.Predicate = g.predicate(d.Super, 0)
	default:
		d.Predicate = g.predicate(d.Super, 50)
		if r := d.Predicate.Range; r != nil && len(r.Start) > 0 && len(r.Finish) > 0 {
			r.Reversed = false // Cassandra would store a range tombstone that ends before it begins
		}
	}
	return d
}

// Next returns a read or a write.
func (g *Generator) Next() Call {
	g.valid = false
	if g.some(40) {
		return g.Write()
	}
	g.f = g.families[g.IntN(len(g.families))]
	parent, level := thrift.ColumnParent{Family: g.f.Name, Super: g.super(50)}, thrift.Quorum
	p := g.predicate(parent.Super, 70)
	wholeRow := &thrift.SlicePredicate{Range: &thrift.SliceRange{Count: 100}}
	type columns = []thrift.ColumnOrSuperColumn
	switch n := g.IntN(12); {
	case n == 0:
		return call[thrift.ColumnOrSuperColumn]("get", g.key(), g.path(), level)
	case n == 1 && parent.Super == nil:
		g.valid = true
		if p.Range != nil { // Cassandra does not validate the predicate
			p.Range.Start, p.Range.Finish = g.bound(nil), nil
		}
		return call[int32]("get_count", g.key(), parent, p, level)
	case n == 2:
		return call[map[string]columns]("multiget_slice", several(g, 3, g.key), parent, p, level)
	case n == 3:
		return call[map[string]int32]("multiget_count", several(g, 3, g.key), parent, p, level)
	case n == 4:
		g.valid = true
		slice := func() thrift.ColumnSlice { return thrift.ColumnSlice{Start: g.bound(nil), Finish: g.bound(nil)} }
		return call[columns]("get_multi_slice", thrift.MultiSliceRequest{Key: g.key(), Parent: parent,
			Slices: several(g, 3, slice), Count: new(g.count()), Level: level})
	case n == 5, n == 6:
		keys := g.keyRange()
		if g.f.Columns != nil && g.some(40) {
			keys.Filter, p = g.expressions(), wholeRow
		}
		return call[[]thrift.KeySlice]("get_range_slices", parent, p, keys, level)
	case n == 7 && g.f.Columns == nil:
		g.valid = true
		return call[[]thrift.KeySlice]("get_paged_slice", g.f.Name, g.keyRange(), g.name(nil), level)
	case (n == 7 || n == 8) && g.f.Columns != nil:
		clause := thrift.IndexClause{Expressions: g.expressions(), StartKey: g.keyRange().StartKey, Count: g.count()}
		return call[[]thrift.KeySlice]("get_indexed_slices", parent, clause, wholeRow, level)
	}
	return call[columns]("get_slice", g.key(), parent, p, level)
}

func (g *Generator) path() thrift.ColumnPath {
	path := thrift.ColumnPath{Family: g.f.Name, Super: g.super(90)}
	if g.some(80) {
		path.Column = g.name(path.Super)
	}
	return path
}

func (g *Generator) keyRange() thrift.KeyRange {
	token := func() *string { return new(fmt.Sprint(int64(g.IntN(8)) << 61)) }
	if g.some(30) {
		return thrift.KeyRange{StartToken: token(), EndToken: token(), Count: g.count()}
	}
	r := thrift.KeyRange{StartKey: []byte{}, EndKey: []byte{}, Count: g.count()}
	if g.some(60) {
		r.StartKey = g.key()
	}
	if g.some(30) {
		r.EndKey = g.key()
	}
	return r
}

func (g *Generator) expressions() []thrift.IndexExpression {
	all := several(g, 2, func() thrift.IndexExpression {
		return thrift.IndexExpression{Name: g.name(nil), Op: g.Int32N(3), Value: long(g.IntN(3))}
	})
	if g.some(80) {
		all[0].Name, all[0].Op = g.f.Columns[0].Name, 0
	}
	return all
}

// Write returns a call that changes data.
func (g *Generator) Write() Call {
	g.f = g.families[g.IntN(len(g.families))]
	parent, level := thrift.ColumnParent{Family: g.f.Name, Super: g.super(98)}, thrift.Quorum
	switch counters := g.f.Validator == counter; {
	case g.f.Name == "Conditional":
		return call[thrift.CASResult]("cas", g.key(), g.f.Name, g.distinctColumns()[1:], g.distinctColumns(),
			thrift.Serial, level)
	case counters && g.some(2):
		path := thrift.ColumnPath{Family: g.f.Name, Super: parent.Super, Column: g.name(parent.Super)}
		return Call{Name: "remove_counter", Args: []any{g.key(), path, level}}
	case counters && g.some(50):
		return Call{Name: "add", Args: []any{g.key(), parent, g.counter(parent.Super), level}}
	case g.some(30):
		return Call{Name: "insert", Args: []any{g.key(), parent, g.column(parent.Super), level}}
	case g.some(20):
		return Call{Name: "remove", Args: []any{g.key(), g.path(), g.timestamp(), level}}
	}
	all, atomic := thrift.Mutations{}, g.some(30)
	for range 1 + g.IntN(3) {
		atomic = atomic && g.f.Validator != counter
		all[string(g.key())] = map[string][]thrift.Mutation{g.f.Name: several(g, 4, g.mutation)}
		g.f = g.families[g.IntN(len(g.families)-1)]
	}
	if atomic {
		return Call{Name: "atomic_batch_mutate", Args: []any{all, level}}
	}
	return Call{Name: "batch_mutate", Args: []any{all, level}}
}

func (g *Generator) distinctColumns() []thrift.Column {
	byName := map[string]thrift.Column{}
	for range 1 + g.IntN(3) {
		c := g.column(nil)
		c.Value = long(g.IntN(2))
		byName[string(c.Name)] = c
	}
	return slices.SortedFunc(maps.Values(byName),
		func(a, b thrift.Column) int { return slices.Compare(a.Name, b.Name) })
}
