package java

import (
	"cmp"
	"math/big"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf16"

	"gopkg.in/inf.v0"

	"helenus/internal/cql/types"
)

// args are the arguments of a call. The first that is missing or of a wrong type is kept
// in err, which ends the run behind the call.
type args struct {
	f    *frame
	list []any
	err  error
}

func (a *args) any(i int) any {
	if i >= len(a.list) {
		a.err = throw("IllegalArgumentException", "%d arguments given where more are needed", len(a.list))
		return nil
	}
	return a.list[i]
}

func (a *args) text(i int) string {
	switch v := a.any(i).(type) {
	case string:
		return v
	case char:
		return text(v)
	case *builder:
		return text(v)
	default:
		a.err = cmp.Or(a.err, wrongType(v, "String"))
		return ""
	}
}

func (a *args) int(i int) int {
	n, err := whole(a.any(i))
	a.err = cmp.Or(a.err, err)
	return int(n)
}

func (a *args) float(i int) float64 {
	v := a.any(i)
	if rank(v) == 0 {
		a.err = cmp.Or(a.err, wrongType(v, "double"))
	}
	return floating(v)
}

// room counts what a call makes.
func (a *args) room(bytes int) { a.err = cmp.Or(a.err, a.f.room(bytes)) }

type method func(on any, a *args) any

// of makes a method of a type of values.
func of[T any](call func(on T, a *args) any) method {
	return func(on any, a *args) any { return call(on.(T), a) }
}

// reading marks a method that goes through all of the value it is called on.
func reading(call method) method {
	return func(on any, a *args) any {
		if a.err = a.f.read(on); a.err != nil {
			return nil
		}
		return call(on, a)
	}
}

// invoke calls a method.
func invoke(f *frame, on any, name string, list []any) (any, error) {
	class := className(on)
	call := methods[class][name]
	if call == nil && (rank(on) > 0 || class == "BigInteger" || class == "BigDecimal") {
		call = methods["Number"][name]
	}
	if call == nil {
		call = methods["Object"][name]
	}
	if call == nil {
		return nil, throw("NoSuchMethodError", "%s.%s is not supported here", class, name)
	}
	if class == "String" || class == "BigInteger" || class == "BigDecimal" {
		if err := f.read(on); err != nil {
			return nil, err
		}
	}
	a := &args{f: f, list: list}
	v := call(on, a)
	return v, a.err
}

var methodNames = func() map[string]bool {
	all := make(map[string]bool)
	for _, class := range methods {
		for name := range class {
			all[name] = true
		}
	}
	return all
}()

var methods = map[string]map[string]method{
	"Object": {
		"equals":   reading(func(on any, a *args) any { return equal(on, a.any(0)) }),
		"toString": reading(func(on any, a *args) any { a.room(size(on)); return text(on) }),
		"hashCode": reading(func(on any, a *args) any { a.room(size(on)); return hash(on) }),
		"compareTo": reading(func(on any, a *args) any {
			n, err := compare(on, a.any(0))
			a.err = cmp.Or(a.err, err)
			return n
		}),
	},
	"Number": {
		"intValue":    func(on any, _ *args) any { v, _ := converted(plain(on), "int"); return v },
		"longValue":   func(on any, _ *args) any { return integer(on) },
		"shortValue":  func(on any, _ *args) any { return int16(integer(on)) },
		"byteValue":   func(on any, _ *args) any { return int8(integer(on)) },
		"doubleValue": func(on any, _ *args) any { return floating(on) },
		"floatValue":  func(on any, _ *args) any { return float32(floating(on)) },
		"isNaN":       func(on any, _ *args) any { x := floating(on); return x != x },
		"isInfinite":  func(on any, _ *args) any { x := floating(on); return x-x != 0 && x == x },
	},
	"Boolean":    {"booleanValue": func(on any, _ *args) any { return on }},
	"Character":  {"charValue": func(on any, _ *args) any { return on }},
	"String":     stringMethods,
	"BigInteger": bigMethods, "BigDecimal": decimalMethods,
	"List": listMethods, "array": {}, "Set": dictMethods, "Map": dictMethods,
	"Entry": {
		"getKey":   of(func(e *entry, _ *args) any { return e.key }),
		"getValue": of(func(e *entry, _ *args) any { return e.value }),
	},
	"Iterator": {
		"hasNext": of(func(it *iterator, _ *args) any { return len(it.items) > 0 }),
		"next": of(func(it *iterator, a *args) any {
			if len(it.items) == 0 {
				a.err = &Exception{Class: "java.util.NoSuchElementException"}
				return nil
			}
			v := it.items[0]
			it.items = it.items[1:]
			return v
		}),
	},
	"StringBuilder": {
		"append":    of(func(b *builder, a *args) any { s := text(a.any(0)); a.room(len(s)); b.b = append(b.b, s...); return b }),
		"length":    reading(of(func(b *builder, _ *args) any { return int32(len(utf16.Encode([]rune(string(b.b))))) })),
		"setLength": of(func(b *builder, a *args) any { b.b = b.b[:max(0, min(a.int(0), len(b.b)))]; return nil }),
		"reverse": reading(of(func(b *builder, _ *args) any {
			r := []rune(string(b.b))
			slices.Reverse(r)
			b.b = []byte(string(r))
			return b
		})),
		"insert": of(func(b *builder, a *args) any {
			s := text(a.any(1))
			a.room(len(s) + len(b.b))
			b.b = slices.Insert(b.b, max(0, min(a.int(0), len(b.b))), []byte(s)...)
			return b
		}),
	},
	"Date": {"getTime": of(func(d date, _ *args) any { return int64(d) })},
	"LocalDate": {
		"getDaysSinceEpoch":   of(func(d localDate, _ *args) any { return int32(d) }),
		"getMillisSinceEpoch": of(func(d localDate, _ *args) any { return int64(d) * 86_400_000 }),
		"getYear":             of(func(d localDate, _ *args) any { return int32(day(d).Year()) }),
		"getMonth":            of(func(d localDate, _ *args) any { return int32(day(d).Month()) }),
		"getDay":              of(func(d localDate, _ *args) any { return int32(day(d).Day()) }),
	},
	"Duration": {
		"getMonths":      of(func(d types.DurationValue, _ *args) any { return d.Months }),
		"getDays":        of(func(d types.DurationValue, _ *args) any { return d.Days }),
		"getNanoseconds": of(func(d types.DurationValue, _ *args) any { return d.Nanos }),
	},
	"UUID": {
		"version":   of(func(u uuid, _ *args) any { return int32(u[6] >> 4) }),
		"timestamp": of(func(u uuid, _ *args) any { return types.TimeUUIDMicros(u)*10 + 122192928000000000 }),
	},
	"InetAddress": {"getHostAddress": of(func(v netip.Addr, _ *args) any { return v.String() })},
	"ByteBuffer": {
		"remaining": of(func(b buffer, _ *args) any { return int32(len(b)) }),
		"limit":     of(func(b buffer, _ *args) any { return int32(len(b)) }),
		"get": of(func(b buffer, a *args) any {
			i := a.int(0)
			if i < 0 || i >= len(b) {
				a.err = cmp.Or(a.err, throw("IndexOutOfBoundsException", "%d", i))
				return nil
			}
			return int8(b[i])
		}),
	},
	"UDTValue": recordMethods, "TupleValue": recordMethods,
	"Context": contextMethods,
}

func day(d localDate) time.Time { return time.Unix(int64(d)*86400, 0).UTC() }

// plain is a number as one of the primitive types.
func plain(v any) any {
	if rank(v) == 0 {
		return integer(v)
	}
	return v
}

func hash(v any) int32 {
	switch v := v.(type) {
	case int8, int16, int32, char:
		return int32(integer(v))
	case int64:
		return int32(v ^ int64(uint64(v)>>32))
	case bool:
		return map[bool]int32{true: 1231, false: 1237}[v]
	}
	h := int32(0)
	for _, c := range utf16.Encode([]rune(text(v))) {
		h = 31*h + int32(c)
	}
	return h
}

func compare(a, b any) (int32, error) {
	if a == nil || b == nil {
		return 0, throw("NullPointerException", "null in a comparison")
	}
	if rank(a) > 0 && rank(b) > 0 {
		return int32(compareNumbers(a, b)), nil
	}
	if className(a) != className(b) {
		return 0, wrongType(b, className(a))
	}
	switch x := a.(type) {
	case *big.Int:
		return int32(x.Cmp(b.(*big.Int))), nil
	case *inf.Dec:
		return int32(x.Cmp(b.(*inf.Dec))), nil
	case date:
		return int32(cmp.Compare(x, b.(date))), nil
	case localDate:
		return int32(cmp.Compare(x, b.(localDate))), nil
	}
	x, y := utf16.Encode([]rune(text(a))), utf16.Encode([]rune(text(b)))
	for i := range min(len(x), len(y)) {
		if x[i] != y[i] {
			return int32(x[i]) - int32(y[i]), nil
		}
	}
	return int32(len(x) - len(y)), nil
}

var stringMethods = map[string]method{
	"length":  of(func(s string, _ *args) any { return int32(len(utf16.Encode([]rune(s)))) }),
	"isEmpty": of(func(s string, _ *args) any { return s == "" }),
	"isBlank": of(func(s string, _ *args) any { return strings.TrimSpace(s) == "" }),
	"charAt": of(func(s string, a *args) any {
		u, i := utf16.Encode([]rune(s)), a.int(0)
		if i < 0 || i >= len(u) {
			a.err = cmp.Or(a.err, throw("StringIndexOutOfBoundsException", "index %d, length %d", i, len(u)))
			return nil
		}
		return char(u[i])
	}),
	"substring": of(func(s string, a *args) any {
		u, from := utf16.Encode([]rune(s)), a.int(0)
		to := len(u)
		if len(a.list) > 1 {
			to = a.int(1)
		}
		if from < 0 || to > len(u) || from > to {
			a.err = cmp.Or(a.err, throw("StringIndexOutOfBoundsException", "begin %d, end %d, length %d", from, to, len(u)))
			return nil
		}
		a.room(len(s))
		return string(utf16.Decode(u[from:to]))
	}),
	"indexOf":          of(func(s string, a *args) any { return index(s, strings.Index(s, a.text(0))) }),
	"lastIndexOf":      of(func(s string, a *args) any { return index(s, strings.LastIndex(s, a.text(0))) }),
	"contains":         of(func(s string, a *args) any { return strings.Contains(s, a.text(0)) }),
	"startsWith":       of(func(s string, a *args) any { return strings.HasPrefix(s, a.text(0)) }),
	"endsWith":         of(func(s string, a *args) any { return strings.HasSuffix(s, a.text(0)) }),
	"toUpperCase":      of(func(s string, a *args) any { a.room(len(s)); return strings.ToUpper(s) }),
	"toLowerCase":      of(func(s string, a *args) any { a.room(len(s)); return strings.ToLower(s) }),
	"trim":             of(func(s string, _ *args) any { return strings.TrimFunc(s, func(r rune) bool { return r <= ' ' }) }),
	"strip":            of(func(s string, _ *args) any { return strings.TrimSpace(s) }),
	"concat":           of(func(s string, a *args) any { t := a.text(0); a.room(len(s) + len(t)); return s + t }),
	"equalsIgnoreCase": of(func(s string, a *args) any { t, ok := a.any(0).(string); return ok && strings.EqualFold(s, t) }),
	"repeat": of(func(s string, a *args) any {
		n := a.int(0)
		if a.room(len(s) * max(n, 0)); n < 0 || a.err != nil {
			a.err = cmp.Or(a.err, throw("IllegalArgumentException", "count is negative: %d", n))
			return nil
		}
		return strings.Repeat(s, n)
	}),
	"replace": of(func(s string, a *args) any {
		from, to := a.text(0), a.text(1)
		a.room(len(s) + strings.Count(s, from)*len(to))
		if a.err != nil {
			return nil
		}
		return strings.ReplaceAll(s, from, to)
	}),
	"replaceAll": of(func(s string, a *args) any {
		re, to := pattern(a, s), dollars.ReplaceAllString(a.text(1), "$${$1}")
		a.room(len(s) * (1 + len(to)))
		if re == nil || a.err != nil {
			return nil
		}
		return re.ReplaceAllString(s, to)
	}),
	"matches": of(func(s string, a *args) any {
		re := pattern(a, s)
		return re != nil && len(re.FindString(s)) == len(s) && re.MatchString(s)
	}),
	"split": of(func(s string, a *args) any {
		re := pattern(a, s)
		a.room(len(s) * 16)
		if re == nil || a.err != nil {
			return nil
		}
		l := &list{array: true}
		for _, part := range re.Split(s, -1) {
			l.items = append(l.items, part)
		}
		for len(l.items) > 1 && l.items[len(l.items)-1] == "" {
			l.items = l.items[:len(l.items)-1]
		}
		return l
	}),
	"getBytes": of(func(s string, a *args) any {
		if len(a.list) > 0 && !strings.EqualFold(a.text(0), "UTF-8") {
			a.err = cmp.Or(a.err, throw("IllegalArgumentException", "getBytes has only UTF-8 here"))
		}
		if a.room(16 * len(s)); a.err != nil {
			return nil
		}
		l := &list{array: true}
		for _, b := range []byte(s) {
			l.items = append(l.items, int8(b))
		}
		return l
	}),
	"toCharArray": of(func(s string, a *args) any {
		a.room(16 * len(s))
		l := &list{array: true}
		for _, u := range utf16.Encode([]rune(s)) {
			l.items = append(l.items, char(u))
		}
		return l
	}),
}

var dollars = regexp.MustCompile(`\$(\d)`)

// index is a place in a string, counted in units of UTF-16.
func index(s string, at int) int32 {
	if at < 0 {
		return -1
	}
	return int32(len(utf16.Encode([]rune(s[:at]))))
}

// pattern compiles the first argument as a regular expression, and counts a search with
// it. A search takes linear time, so there are no references back.
func pattern(a *args, searched string) *regexp.Regexp {
	s := a.text(0)
	a.room(1000 + 100*len(s))
	a.err = cmp.Or(a.err, a.f.step(len(s)*len(searched)/64))
	if a.err != nil {
		return nil
	}
	re, err := regexp.Compile(s)
	if err != nil {
		a.err = &Exception{Class: "java.util.regex.PatternSyntaxException", Message: err.Error()}
	}
	return re
}
