package java

import (
	"cmp"
	"maps"
	"math/big"
	"slices"

	"gopkg.in/inf.v0"
)

// place is an index of a list that must be there.
func (a *args) place(l *list, i int) int {
	n := a.int(i)
	if a.err == nil && (n < 0 || n >= len(l.items)) {
		a.err = throw("IndexOutOfBoundsException", "Index %d out of bounds for length %d", n, len(l.items))
	}
	return n
}

// find is the place of the first argument among items, or -1.
func (a *args) find(items []any) int {
	v := a.any(0)
	for i, x := range items {
		if a.err = cmp.Or(a.err, a.f.step(1), a.f.read(x, v)); a.err != nil {
			break
		}
		if equal(x, v) {
			return i
		}
	}
	return -1
}

func (a *args) all(i int) []any {
	items, err := iterate(a.f, a.any(i))
	a.err = cmp.Or(a.err, err)
	return items
}

var listMethods = map[string]method{
	"size":    of(func(l *list, _ *args) any { return int32(len(l.items)) }),
	"isEmpty": of(func(l *list, _ *args) any { return len(l.items) == 0 }),
	"clear":   of(func(l *list, _ *args) any { l.items = nil; return nil }),
	"get": of(func(l *list, a *args) any {
		if i := a.place(l, 0); a.err == nil {
			return l.items[i]
		}
		return nil
	}),
	"set": of(func(l *list, a *args) any {
		i, v := a.place(l, 0), a.any(1)
		if a.err != nil {
			return nil
		}
		old := l.items[i]
		l.items[i] = v
		return old
	}),
	"add": of(func(l *list, a *args) any {
		a.room(32)
		if len(a.list) < 2 {
			l.items = append(l.items, a.any(0))
			return true
		}
		if i := a.int(0); i >= 0 && i <= len(l.items) {
			l.items = slices.Insert(l.items, i, a.any(1))
		} else {
			a.err = cmp.Or(a.err, throw("IndexOutOfBoundsException", "Index: %d, Size: %d", i, len(l.items)))
		}
		a.err = cmp.Or(a.err, a.f.step(len(l.items)/64))
		return nil
	}),
	"addAll": of(func(l *list, a *args) any { l.items = append(l.items, a.all(0)...); return true }),
	"remove": of(func(l *list, a *args) any {
		if rank(a.any(0)) == 1 {
			i := a.place(l, 0)
			if a.err != nil {
				return nil
			}
			old := l.items[i]
			a.err = a.f.step(len(l.items) / 64)
			l.items = slices.Delete(l.items, i, i+1)
			return old
		}
		i := a.find(l.items)
		if i >= 0 {
			l.items = slices.Delete(l.items, i, i+1)
		}
		return i >= 0
	}),
	"contains": of(func(l *list, a *args) any { return a.find(l.items) >= 0 }),
	"indexOf":  of(func(l *list, a *args) any { return int32(a.find(l.items)) }),
	"iterator": func(on any, a *args) any { items, err := iterate(a.f, on); a.err = err; return &iterator{items} },
}

// dictMethods are those of maps and sets.
var dictMethods = map[string]method{
	"size":     of(func(d *dict, _ *args) any { return int32(len(d.keys)) }),
	"isEmpty":  of(func(d *dict, _ *args) any { return len(d.keys) == 0 }),
	"clear":    of(func(d *dict, _ *args) any { *d = *newDict(d.values == nil); return nil }),
	"iterator": func(on any, a *args) any { items, err := iterate(a.f, on); a.err = err; return &iterator{items} },
	"add": of(func(d *dict, a *args) any {
		a.room(64 + size(a.any(0)))
		n := len(d.keys)
		d.put(a.any(0), nil)
		return len(d.keys) > n
	}),
	"addAll": of(func(d *dict, a *args) any {
		n, items := len(d.keys), a.all(0)
		a.room(64*len(items) + size(a.any(0)))
		d.putAll(items, nil)
		return len(d.keys) > n
	}),
	"put": of(func(d *dict, a *args) any { a.room(96 + size(a.any(0))); return d.put(a.any(0), a.any(1)) }),
	"get": of(func(d *dict, a *args) any { v, _ := d.get(a.any(0)); return v }),
	"remove": of(func(d *dict, a *args) any {
		a.err = a.f.step(len(d.keys) / 4)
		v, ok := d.remove(a.any(0))
		if d.values == nil {
			return ok
		}
		return v
	}),
	"contains":      of(func(d *dict, a *args) any { _, ok := d.get(a.any(0)); return ok }),
	"containsKey":   of(func(d *dict, a *args) any { _, ok := d.get(a.any(0)); return ok }),
	"containsValue": of(func(d *dict, a *args) any { return a.find(d.values) >= 0 }),
	"getOrDefault": of(func(d *dict, a *args) any {
		if v, ok := d.get(a.any(0)); ok {
			return v
		}
		return a.any(1)
	}),
	"putIfAbsent": of(func(d *dict, a *args) any {
		v, _ := d.get(a.any(0))
		if v == nil {
			a.room(96 + size(a.any(0)))
			d.put(a.any(0), a.any(1))
		}
		return v
	}),
	"putAll": of(func(d *dict, a *args) any {
		from, ok := a.any(0).(*dict)
		if !ok || from.values == nil {
			a.err = cmp.Or(a.err, wrongType(a.any(0), "Map"))
			return nil
		}
		a.room(96*len(from.keys) + size(from))
		d.putAll(from.keys, from.values)
		return nil
	}),
	"keySet": of(func(d *dict, a *args) any {
		a.room(64 * len(d.keys))
		return &dict{keys: slices.Clone(d.keys), at: maps.Clone(d.at)}
	}),
	"values":   of(func(d *dict, a *args) any { a.room(16 * len(d.keys)); return &list{items: slices.Clone(d.values)} }),
	"entrySet": of(func(d *dict, a *args) any { a.room(48 * len(d.keys)); return &list{items: entries(d)} }),
}

// big makes a whole number of an argument.
func (a *args) big(i int) *big.Int {
	if v, ok := a.any(i).(*big.Int); ok {
		return v
	}
	a.err = cmp.Or(a.err, wrongType(a.any(i), "BigInteger"))
	return new(big.Int)
}

// bigOp is an operation on two large numbers; what it costs grows with both.
func bigOp(op func(z, x, y *big.Int) *big.Int, divides bool) method {
	return of(func(x *big.Int, a *args) any {
		y := a.big(0)
		if divides && y.Sign() == 0 && a.err == nil {
			a.err = throw("ArithmeticException", "BigInteger divide by zero")
		}
		if a.room(16 + size(x)*size(y)/8); a.err != nil {
			return nil
		}
		return op(new(big.Int), x, y)
	})
}

var bigMethods = map[string]method{
	"add": bigOp((*big.Int).Add, false), "subtract": bigOp((*big.Int).Sub, false), "multiply": bigOp((*big.Int).Mul, false),
	"divide": bigOp((*big.Int).Quo, true), "remainder": bigOp((*big.Int).Rem, true), "mod": bigOp((*big.Int).Mod, true),
	"negate": of(func(x *big.Int, _ *args) any { return new(big.Int).Neg(x) }),
	"abs":    of(func(x *big.Int, _ *args) any { return new(big.Int).Abs(x) }),
	"signum": of(func(x *big.Int, _ *args) any { return int32(x.Sign()) }),
	"max": of(func(x *big.Int, a *args) any {
		if y := a.big(0); y.Cmp(x) > 0 {
			return y
		}
		return x
	}),
	"min": of(func(x *big.Int, a *args) any {
		if y := a.big(0); y.Cmp(x) < 0 {
			return y
		}
		return x
	}),
	"pow": of(func(x *big.Int, a *args) any {
		n := a.int(0)
		if n < 0 {
			a.err = cmp.Or(a.err, throw("ArithmeticException", "Negative exponent"))
		}
		if bytes := size(x) * max(n, 1); a.err == nil {
			a.room(min(bytes, 1<<20) * min(bytes, 1<<20) / 64)
		}
		if a.err != nil {
			return nil
		}
		return new(big.Int).Exp(x, big.NewInt(int64(n)), nil)
	}),
}

func (a *args) dec(i int) *inf.Dec {
	if v, ok := a.any(i).(*inf.Dec); ok {
		return v
	}
	a.err = cmp.Or(a.err, wrongType(a.any(i), "BigDecimal"))
	return new(inf.Dec)
}

// scaleMax bounds how far apart two decimals may be: adding them writes all digits between.
const scaleMax = 10_000

func decOp(op func(z, x, y *inf.Dec) *inf.Dec) method {
	return of(func(x *inf.Dec, a *args) any {
		y := a.dec(0)
		apart := int64(x.Scale()) - int64(y.Scale())
		if apart > scaleMax || apart < -scaleMax {
			a.err = cmp.Or(a.err, throw("ArithmeticException", "the scales %d and %d are too far apart", x.Scale(), y.Scale()))
		}
		if a.room(64 + size(x)*size(y)/8); a.err != nil {
			return nil
		}
		return op(new(inf.Dec), x, y)
	})
}

var roundings = map[string]inf.Rounder{"UP": inf.RoundUp, "DOWN": inf.RoundDown, "CEILING": inf.RoundCeil, "FLOOR": inf.RoundFloor,
	"HALF_UP": inf.RoundHalfUp, "HALF_DOWN": inf.RoundHalfDown, "HALF_EVEN": inf.RoundHalfEven}

// rounding is the RoundingMode at i, or exact when there is none.
func (a *args) rounding(i int) inf.Rounder {
	if i >= len(a.list) {
		return inf.RoundExact
	}
	r := roundings[text(a.list[i])]
	if r == nil {
		a.err = cmp.Or(a.err, wrongType(a.list[i], "RoundingMode"))
		return inf.RoundExact
	}
	return r
}

// exact gives a result that a rounding may have found impossible.
func (a *args) exact(d *inf.Dec) any {
	if d == nil {
		a.err = cmp.Or(a.err, throw("ArithmeticException", "Rounding necessary"))
		return nil
	}
	return d
}

var decimalMethods = map[string]method{
	"add": decOp((*inf.Dec).Add), "subtract": decOp((*inf.Dec).Sub), "multiply": decOp((*inf.Dec).Mul),
	"negate": of(func(x *inf.Dec, _ *args) any { return new(inf.Dec).Neg(x) }),
	"abs":    of(func(x *inf.Dec, _ *args) any { return new(inf.Dec).Abs(x) }),
	"signum": of(func(x *inf.Dec, _ *args) any { return int32(x.Sign()) }),
	"scale":  of(func(x *inf.Dec, _ *args) any { return int32(x.Scale()) }),
	"setScale": of(func(x *inf.Dec, a *args) any {
		n := a.int(0)
		if a.room(64 + max(n-int(x.Scale()), 0)); n > scaleMax {
			a.err = cmp.Or(a.err, throw("ArithmeticException", "scale %d is too large", n))
		}
		if r := a.rounding(1); a.err == nil {
			return a.exact(new(inf.Dec).Round(x, inf.Scale(n), r))
		}
		return nil
	}),
	"divide": of(func(x *inf.Dec, a *args) any {
		y := a.dec(0)
		if y.Sign() == 0 && a.err == nil {
			a.err = throw("ArithmeticException", "/ by zero")
		}
		scale, at := int(x.Scale()), 1
		if len(a.list) > 2 {
			scale, at = a.int(1), 2
		}
		r := a.rounding(at)
		if a.room(64 + size(x)*size(y)/8); scale > scaleMax || scale < -scaleMax {
			a.err = cmp.Or(a.err, throw("ArithmeticException", "scale %d is too large", scale))
		}
		if a.err != nil {
			return nil
		}
		if at < len(a.list) {
			return a.exact(new(inf.Dec).QuoRound(x, y, inf.Scale(scale), r))
		}
		z := new(inf.Dec).QuoExact(x, y)
		if z == nil {
			a.err = throw("ArithmeticException", "Non-terminating decimal expansion; no exact representable decimal result.")
			return nil
		}
		return z
	}),
}
