package gen

import "math"

// log computes the natural logarithm exactly like fdlibm, which Java's generators use on every platform. math.Log can
// differ in the last bit.
func log(x float64) float64 {
	const (
		ln2High = 6.93147180369123816490e-01
		ln2Low  = 1.90821492927058770002e-10
		l1      = 6.666666666666735130e-01
		l2      = 3.999999999940941908e-01
		l3      = 2.857142874366239149e-01
		l4      = 2.222219843214978396e-01
		l5      = 1.818357216161805012e-01
		l6      = 1.531383769920937332e-01
		l7      = 1.479819860511658591e-01
	)

	if !(x > 0) || math.IsInf(x, 1) || x < 0x1p-1022 {
		return math.Log(x) // the generators never pass such values
	}

	bits := math.Float64bits(x)
	high := int32(bits >> 32)
	k := high>>20 - 1023
	high &= 0xfffff
	carry := (high + 0x95f64) & 0x100000
	x = math.Float64frombits(uint64(uint32(high|(carry^0x3ff00000)))<<32 | bits&0xffffffff)
	k += carry >> 20
	f := x - 1
	dk := float64(k)

	if (0xfffff & (2 + high)) < 3 { // |f| < 2^-20
		if f == 0 {
			return float64(dk*ln2High) + float64(dk*ln2Low)
		}
		r := float64(f*f) * (0.5 - float64(0.33333333333333333*f))
		return float64(dk*ln2High) - ((r - float64(dk*ln2Low)) - f)
	}

	s := f / (2 + f)
	z := float64(s * s)
	w := float64(z * z)
	t1 := float64(w * (l2 + float64(w*(l4+float64(w*l6)))))
	t2 := float64(z * (l1 + float64(w*(l3+float64(w*(l5+float64(w*l7)))))))
	r := t2 + t1
	if (high-0x6147a)|(0x6b851-high) > 0 {
		half := float64(0.5*f) * f
		return float64(dk*ln2High) - ((half - (float64(s*(half+r)) + float64(dk*ln2Low))) - f)
	}
	return float64(dk*ln2High) - ((float64(s*(f-r)) - float64(dk*ln2Low)) - f)
}
