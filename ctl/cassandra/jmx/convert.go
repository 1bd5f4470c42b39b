package jmx

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// convert returns the Go value for an object, if it knows the serialized form of the given class, which is the object's
// class or one of its superclasses.
func convert(class string, o *object) (v any, ok bool) {
	switch class {
	case "java.lang.Number", "java.lang.Boolean":
		v, ok = o.fields["value"]
		return v, ok
	case "javax.management.ObjectName":
		return first(o.extra), true
	case "javax.management.AttributeList":
		var both []any
		for _, a := range o.extra {
			both = append(both, field(a, "name"), field(a, "value"))
		}
		return pairs(both...), true
	case "java.net.InetAddress":
		return address(o), true
	case "java.lang.Throwable":
		return exception(o), true
	case "javax.management.openmbean.CompositeDataSupport":
		return o.fields["contents"], true
	case "javax.management.openmbean.TabularDataSupport":
		byIndex, _ := o.fields["dataMap"].(map[string]any)
		rows := []any{}
		for _, index := range slices.Sorted(maps.Keys(byIndex)) {
			rows = append(rows, byIndex[index])
		}
		return rows, true
	}

	if name, ok := strings.CutPrefix(class, "java.util."); ok {
		return collection(name, o)
	}
	if strings.HasPrefix(class, "com.google.common.collect.Immutable") {
		return guava(o)
	}
	return nil, false
}

// collection converts the classes of java.util.
func collection(class string, o *object) (v any, ok bool) {
	switch class {
	case "ArrayList", "LinkedList", "ArrayDeque", "HashSet", "concurrent.CopyOnWriteArrayList",
		"Collections$EmptyList", "Collections$EmptySet":
		return append([]any{}, o.extra...), true
	case "TreeSet": // its comparator comes first
		return o.extra[min(1, len(o.extra)):], true
	case "HashMap", "TreeMap", "Hashtable", "EnumMap", "concurrent.ConcurrentHashMap", "Collections$EmptyMap":
		return pairs(o.extra...), true
	case "Arrays$ArrayList":
		return o.fields["a"], true
	case "Collections$UnmodifiableCollection", "Collections$SynchronizedCollection":
		return o.fields["c"], true
	case "Collections$UnmodifiableMap", "Collections$SynchronizedMap":
		return o.fields["m"], true
	case "Collections$SingletonList", "Collections$SingletonSet":
		return []any{o.fields["element"]}, true
	case "Collections$SingletonMap":
		return pairs(o.fields["k"], o.fields["v"]), true
	case "CollSer": // the results of List.of, Set.of and Map.of
		const mapTag = 3
		if tag, _ := o.fields["tag"].(int64); tag&0xff == mapTag {
			return pairs(o.extra...), true
		}
		return append([]any{}, o.extra...), true
	}
	return nil, false
}

// guava converts the serialized forms of Guava's immutable collections.
func guava(o *object) (v any, ok bool) {
	if v, ok = o.fields["elements"]; ok {
		return v, true
	}
	keys, ok := o.fields["keys"].([]any)
	values, _ := o.fields["values"].([]any)
	var both []any
	for i := range min(len(keys), len(values)) {
		both = append(both, keys[i], values[i])
	}
	return pairs(both...), ok
}

// pairs returns a map of alternating keys and values. It omits null keys, with which some maps mark their end, and
// opaque or huge ones.
func pairs(list ...any) map[string]any {
	out := make(map[string]any, len(list)/2)
	for ; len(list) >= 2; list = list[2:] {
		switch key := list[0].(type) {
		case nil, *object, *class:
		case string:
			out[key] = list[1]
		default:
			if textBytes(key) <= keyBytesMax {
				out[fmt.Sprint(key)] = list[1]
			}
		}
	}
	return out
}

// textBytes estimates the length of fmt.Sprint(v).
func textBytes(v any) (n int) {
	switch v := v.(type) {
	case string:
		n = len(v)
	case []any:
		for _, e := range v {
			n += textBytes(e)
		}
	case map[string]any:
		for key, e := range v {
			n += len(key) + textBytes(e)
		}
	case *Exception:
		for ; v != nil; v = v.Cause {
			n += len(v.Class) + len(v.Message)
		}
	}
	return n + 8
}

// String keeps fmt from walking the fields of an object.
func (*object) String() string { return "object" }

// String keeps fmt from walking the fields of a class.
func (*class) String() string { return "class" }

func first(list []any) any {
	if len(list) == 0 {
		return nil
	}
	return list[0]
}

func address(o *object) string {
	v4, _ := o.fields["address"].(int64)
	raw := binary.BigEndian.AppendUint32(nil, uint32(v4))
	if v6, ok := o.fields["ipaddress"].([]any); ok {
		raw = nil
		for _, element := range v6 {
			b, _ := element.(int64)
			raw = append(raw, byte(b))
		}
	}
	a, _ := netip.AddrFromSlice(raw) // if it is invalid, its text says so
	return a.String()
}

func exception(o *object) *Exception {
	e := &Exception{Class: o.class.name[strings.LastIndexByte(o.class.name, '.')+1:]}
	e.Message, _ = o.fields["detailMessage"].(string)
	// The classes that are older than Throwable.cause have a field of their own for it.
	for _, name := range []string{"cause", "exception", "runtimeException", "error", "detail", "target"} {
		if cause, ok := o.fields[name].(*Exception); ok {
			e.Cause = cause
		}
	}
	for c := o.class; c != nil; c = c.super {
		e.remote = e.remote || c.name == "java.rmi.RemoteException"
	}
	return e
}
