package types

import (
	"regexp"
	"strconv"
	"strings"
)

// kindNames holds the CQL name of each kind. For kinds with parameters, such as list, appendName adds the parameters.
var kindNames = [...]string{
	Invalid: "invalid", ASCII: "ascii", BigInt: "bigint", Blob: "blob", Boolean: "boolean", Counter: "counter",
	Date: "date", Decimal: "decimal", Double: "double", Duration: "duration", Float: "float", Inet: "inet", Int: "int",
	SmallInt: "smallint", Text: "text", Time: "time", Timestamp: "timestamp", TimeUUID: "timeuuid", TinyInt: "tinyint",
	UUID: "uuid", VarInt: "varint", Empty: "empty", List: "list", Set: "set", Map: "map", Tuple: "tuple", UDT: "udt",
	Vector: "vector", Custom: "custom",
}

// String returns the name in CQL.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return "kind(" + strconv.Itoa(int(k)) + ")"
}

// nativeKindMax is the last kind whose CQL name is a single word.
const nativeKindMax = Empty

// KindByName returns the kind of a native CQL type such as "int" or "varchar", ignoring case. ok is false for any other
// name, including the names of collections and user-defined types.
func KindByName(name string) (k Kind, ok bool) {
	if strings.EqualFold(name, "varchar") {
		return Text, true
	}
	for k := ASCII; k < nativeKindMax; k++ {
		if strings.EqualFold(name, kindNames[k]) {
			return k, true
		}
	}
	return Invalid, false
}

// String returns the type as DESCRIBE and system_schema print it: tuples always
// frozen, user types without their keyspace.
func (t *Type) String() string { return string(t.appendName(nil)) }

func (t *Type) appendName(b []byte) []byte {
	freezable := t.IsCollection() || t.Kind == UDT
	if t.Kind == Tuple || (t.Frozen && freezable) {
		b = append(b, "frozen<"...)
		b = t.appendBareName(b)
		return append(b, '>')
	}
	return t.appendBareName(b)
}

func (t *Type) appendBareName(b []byte) []byte {
	switch t.Kind {
	case List, Set, Map, Tuple, Vector:
		b = append(b, kindNames[t.Kind]...)
		b = append(b, '<')
		for i, e := range t.Elems {
			if i > 0 {
				b = append(b, ", "...)
			}
			b = e.appendName(b)
		}
		if t.Kind == Vector {
			b = strconv.AppendInt(append(b, ", "...), int64(t.Dimension), 10)
		}
		return append(b, '>')
	case UDT:
		return append(b, QuoteName(t.Name)...)
	case Custom:
		return appendQuoted(b, t.Name)
	}
	return append(b, t.Kind.String()...)
}

// reserved are the words that need quotes to be a name.
var reserved = func() map[string]bool {
	m := map[string]bool{}
	for _, w := range strings.Fields(`add allow alter and apply asc authorize batch begin by columnfamily create
		delete desc describe drop entries execute from full grant if in index infinity insert into is keyspace limit
		materialized modify nan norecursive not null of on or order primary rename revoke schema select set table to
		token truncate unlogged update use using view where with`) {
		m[w] = true
	}
	return m
}()

var plainName = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// QuoteName formats a name as a CQL identifier. It is quoted unless it is lower case and not a reserved word.
func QuoteName(name string) string {
	if plainName.MatchString(name) && !reserved[name] {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// Freeze returns the type frozen<t>. It returns t itself if nothing in it is multi-cell, and a copy otherwise.
func (t *Type) Freeze() *Type {
	var elems []*Type // a copy of t.Elems once one of them changes
	for i, e := range t.Elems {
		if f := e.Freeze(); f != e {
			if elems == nil {
				elems = append(elems, t.Elems...)
			}
			elems[i] = f
		}
	}
	if elems == nil && !t.IsMultiCell() {
		return t
	}
	f := *t
	f.Frozen = t.Frozen || t.IsMultiCell()
	if elems != nil {
		f.Elems = elems
	}
	return &f
}
