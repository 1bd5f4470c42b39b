package types

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"
)

// FromJSON converts a result of DecodeJSON to a value of type t; nil is null. Strings are parsed as constants of t or,
// for collections, as nested JSON. zone is the default time zone. The error is a ValueError.
func (t *Type) FromJSON(zone *time.Location, v any) ([]byte, error) {
	if v == nil {
		return nil, nil
	}
	switch t.Kind {
	case List, Set, Map, Tuple, UDT, Vector:
		return t.compositeFromJSON(zone, v)
	}

	text, isText := v.(string)
	number, isNumber := v.(json.Number)
	switch t.Kind {
	case ASCII, Text, Date, Time, UUID, TimeUUID, Inet, Duration, Custom, Empty:
		if !isText {
			return nil, t.unexpectedJSON(v)
		}
		return t.constantFromJSON(zone, text)
	case Blob:
		return blobFromJSON(v)
	case Boolean:
		if b, ok := v.(bool); ok {
			return AppendBoolean(nil, b), nil
		}
		if !isText {
			return nil, t.unexpectedJSON(v)
		}
		return t.constantFromJSON(zone, text)
	case TinyInt, SmallInt:
		if isText || isNumber {
			return t.constantFromJSON(zone, javaText(v))
		}
	case VarInt, Decimal:
		b, err := t.constantFromJSON(zone, javaText(v))
		if err != nil || (len(b) == 0 && t.Kind == VarInt) {
			return nil, badValue("Value '%s' is not a valid representation of a %s value", javaText(v), t.Kind)
		}
		return b, nil
	}

	if isText {
		return t.constantFromJSON(zone, text)
	}
	if !isNumber {
		return nil, t.unexpectedJSON(v)
	}
	return t.numberFromJSON(number)
}

// constantFromJSON parses a JSON string as a CQL constant of type t. The empty string becomes the empty value if t
// allows that.
func (t *Type) constantFromJSON(zone *time.Location, text string) ([]byte, error) {
	if text == "" && t.Validate([]byte{}) == nil {
		return []byte{}, nil
	}
	kind := StringConst
	for !t.Accepts(kind) {
		kind++
	}
	return t.ParseConstantIn(zone, kind, text)
}

func blobFromJSON(v any) ([]byte, error) {
	text, ok := v.(string)
	why := "it is not a string"
	if ok {
		if strings.HasPrefix(text, "0x") {
			b, err := Native(Blob).parseHex(text)
			if err == nil {
				return b, nil
			}
			why = err.Error()
		} else {
			why = "String representation of blob is missing 0x prefix: " + text
		}
	}
	return nil, badValue("Value '%s' is not a valid blob representation: %s", javaText(v), why)
}

// numberFromJSON converts a JSON number to a value of type t. To accept the same input as Cassandra, it goes by the
// class that Java's JSON parser would give the number (see javaClass). For example, a Long is rejected for an int
// column, and an Integer is rejected for a timestamp.
func (t *Type) numberFromJSON(n json.Number) ([]byte, error) {
	if t.Kind == Float || t.Kind == Double {
		return t.parseFloat(n.String())
	}
	class := javaClass(n)
	acceptsInteger := class == "Integer" && t.Kind != Timestamp
	acceptsLong := class == "Long" && t.numberBits() >= 64
	if !acceptsInteger && !acceptsLong {
		return nil, t.unexpectedJSON(n)
	}
	whole, err := strconv.ParseInt(n.String(), 10, 64)
	if err != nil {
		return nil, t.unexpectedJSON(n)
	}
	return AppendBigInt(nil, whole)[8-t.numberBits()/8:], nil
}

func (t *Type) numberBits() int { return 8 * lengthRules[t.Kind].size }

// jsonNames describes, for error messages, the JSON value that each type expects.
var jsonNames = [...]string{
	ASCII: "an ascii string", Text: "a UTF-8 string", Boolean: "a boolean value", TinyInt: "a byte value",
	SmallInt: "a short value", Int: "an int value", BigInt: "a bigint value", Counter: "a counter value",
	Float: "a float value", Double: "a double value", Date: "a string representation of a date value",
	Time: "a string representation of a time value", UUID: "a string representation of a uuid",
	TimeUUID: "a string representation of a timeuuid", Inet: "a string representation of an inet value",
	Duration:  "a string representation of a duration",
	Timestamp: "a long or a datestring representation of a timestamp value", Custom: "a string", Empty: "a string",
	List: "a list", Set: "a list (representing a set)", Map: "a map", UDT: "a map",
	Tuple: "a list representation of a tuple", Vector: "a list",
}

func (t *Type) unexpectedJSON(v any) error {
	return badValue("Expected %s, but got a %s: %s", jsonNames[t.Kind], javaClass(v), javaText(v))
}

// javaClass returns the Java class that Cassandra's JSON parser would produce, for use in error messages.
func javaClass(v any) string {
	switch v := v.(type) {
	case bool:
		return "Boolean"
	case json.Number:
		if strings.ContainsAny(v.String(), ".eE") {
			return "Double"
		}
		switch n, err := strconv.ParseInt(v.String(), 10, 64); {
		case err != nil:
			return "BigInteger"
		case n != int64(int32(n)):
			return "Long"
		}
		return "Integer"
	case []any:
		return "ArrayList"
	case JSONObject:
		return "LinkedHashMap"
	}
	return "String"
}

// javaText formats a value as Java does.
func javaText(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case json.Number:
		if javaClass(v) == "Double" {
			f, _ := v.Float64()
			return string(appendJavaFloat(nil, f, 64))
		}
		return v.String()
	case []any:
		var parts []string
		for _, e := range v {
			parts = append(parts, javaText(e))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case JSONObject:
		var parts []string
		for _, m := range v {
			parts = append(parts, m.Name+"="+javaText(m.Value))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}
	return ""
}

func (t *Type) compositeFromJSON(zone *time.Location, v any) ([]byte, error) {
	if text, ok := v.(string); ok {
		inner, err := DecodeJSON([]byte(text))
		if err != nil {
			return nil, badValue("Error decoding JSON string: %s", err.Error())
		}
		v = inner
	}

	switch t.Kind {
	case Map:
		return t.mapFromJSON(zone, v)
	case UDT:
		return t.fieldsFromJSON(zone, v)
	}

	list, ok := v.([]any)
	if !ok {
		return nil, t.unexpectedJSON(v)
	}
	if t.Kind == Tuple && len(list) > len(t.Elems) {
		return nil, badValue("Tuple contains extra items (expected %d): %s", len(t.Elems), javaText(v))
	}
	if t.Kind == Tuple && len(list) < len(t.Elems) {
		return nil, badValue("Tuple is missing items (expected %d): %s", len(t.Elems), javaText(v))
	}
	if t.Kind == Vector && len(list) != t.Dimension {
		return nil, badValue("List had incorrect size: expected %d but given %d; %s", t.Dimension, len(list),
			javaText(v))
	}

	values := make([][]byte, 0, len(list))
	for i, e := range list {
		if e == nil && t.Kind != Tuple {
			return nil, badValue("Invalid null element in %s", strings.ReplaceAll(t.Kind.String(), "vector", "list"))
		}
		b, err := t.Elems[i%len(t.Elems)].FromJSON(zone, e)
		if err != nil {
			return nil, err
		}
		values = append(values, b)
	}

	if t.Kind == Tuple {
		return EncodeFields(values), nil
	}
	return t.Compose(values), nil
}

func (t *Type) mapFromJSON(zone *time.Location, v any) ([]byte, error) {
	object, ok := v.(JSONObject)
	if !ok {
		return nil, t.unexpectedJSON(v)
	}
	values := make([][]byte, 0, 2*len(object))
	for _, m := range object {
		if m.Value == nil {
			return nil, ValueError("Invalid null value in map")
		}
		key, err := t.Elems[0].FromJSON(zone, m.Name)
		if err != nil {
			return nil, err
		}
		value, err := t.Elems[1].FromJSON(zone, m.Value)
		if err != nil {
			return nil, err
		}
		values = append(values, key, value)
	}
	return t.Compose(values), nil
}

func (t *Type) fieldsFromJSON(zone *time.Location, v any) ([]byte, error) {
	object, ok := v.(JSONObject)
	if !ok {
		return nil, t.unexpectedJSON(v)
	}
	values := make([][]byte, len(t.Elems))
	fields := nameIndex{names: t.FieldNames}
	for _, m := range object.Names() {
		i := fields.find(m.Name)
		if i < 0 {
			return nil, badValue("Unknown field '%s' in value of user defined type %s", m.Name, t.Name)
		}
		b, err := t.Elems[i].FromJSON(zone, m.Value)
		if err != nil {
			return nil, err
		}
		values[i] = b
	}
	return EncodeFields(values), nil
}

// Compose builds a list, set, map or vector from its elements; for a map, keys and values alternate. Sets and maps are
// sorted, and the last of several equal keys wins.
func (t *Type) Compose(values [][]byte) []byte {
	switch t.Kind {
	case Set:
		slices.SortStableFunc(values, t.Elems[0].Compare)
		values = slices.CompactFunc(values, func(a, b []byte) bool { return t.Elems[0].Compare(a, b) == 0 })
	case Map:
		pairs := make([][2][]byte, 0, len(values)/2)
		for i := 0; i+1 < len(values); i += 2 {
			pairs = append(pairs, [2][]byte{values[i], values[i+1]})
		}
		slices.SortStableFunc(pairs, func(a, b [2][]byte) int { return t.Elems[0].Compare(a[0], b[0]) })
		values = make([][]byte, 0, len(values))
		for i, p := range pairs {
			if i+1 < len(pairs) && t.Elems[0].Compare(p[0], pairs[i+1][0]) == 0 {
				continue
			}
			values = append(values, p[0], p[1])
		}
	case Vector:
		return EncodeVector(t, values)
	}
	return EncodeCollection(t, values)
}
