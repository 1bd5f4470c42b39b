package gen

import (
	"fmt"
	"strconv"
	"strings"
)

// Ratio is a random fraction from 0 to 1, written as a distribution and a divisor. For example, uniform(1..10)/10 gives
// fractions from 0.1 to 1.
type Ratio struct {
	Spec    Spec
	Divisor float64
}

// ParseRatio parses a ratio.
func ParseRatio(text string) (Ratio, error) {
	i := strings.LastIndexByte(text, '/')
	if i < 0 || !strings.HasSuffix(strings.TrimSpace(text[:i]), ")") {
		return Ratio{}, fmt.Errorf("invalid ratio %q; expected one like fixed(1)/2 or uniform(1..10)/10", text)
	}
	spec, err := ParseSpec(text[:i])
	if err != nil {
		return Ratio{}, err
	}
	divisor, err := strconv.ParseFloat(strings.TrimSpace(text[i+1:]), 64)
	if n, wrong := ParseInt(text[i+1:]); wrong == nil { // accept suffixes, as in 10m
		divisor = float64(n)
		err = nil
	}
	if err != nil || !(divisor > 0) {
		return Ratio{}, fmt.Errorf("%q: the divisor %q must be a positive number", text, text[i+1:])
	}
	return Ratio{spec, divisor}, nil
}

func (r Ratio) String() string {
	return r.Spec.String() + "/" + strconv.FormatFloat(r.Divisor, 'g', -1, 64)
}

// Share converts a number drawn from r.Spec to a fraction from 0 to 1.
func (r Ratio) Share(n float64) float64 { return min(max(n/r.Divisor, 0), 1) }

// Bounds returns the minimum and maximum fraction.
func (r Ratio) Bounds() (low, high float64) {
	a, b := Bounds(r.Spec.New())
	return r.Share(float64(a)), r.Share(float64(b))
}
