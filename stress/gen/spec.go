package gen

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Spec is a parsed distribution. It is safe for concurrent use; each goroutine creates its own Dist from it.
type Spec struct {
	text string
	make func() Dist
}

// New returns a new stream of numbers from the distribution. Until they are seeded differently, all streams of a Spec
// return the same numbers.
func (s Spec) New() Dist { return s.make() }

// String returns the original text.
func (s Spec) String() string { return s.text }

// IsZero reports whether the Spec is unset.
func (s Spec) IsZero() bool { return s.make == nil }

// Fixed returns the distribution fixed(n).
func Fixed(n int64) Spec {
	return Spec{fmt.Sprintf("fixed(%d)", n), func() Dist { return fixed(n) }}
}

// MustSpec is like ParseSpec but panics on error. It is for constants.
func MustSpec(text string) Spec {
	s, err := ParseSpec(text)
	if err != nil {
		panic(err)
	}
	return s
}

// Names lists the syntax and description of each distribution, for help output.
var Names = [][2]string{
	{"fixed(n)", "always n"},
	{"uniform(a..b)", "uniform from a to b"},
	{"gaussian(a..b[,deviations])", "normal, with this many standard deviations from the middle to each end (3)"},
	{"gaussian(a..b,mean,deviation)", "normal, with mean and standard deviation as given"},
	{"exp(a..b)", "exponential: a is most likely"},
	{"extreme(a..b,shape)", "Weibull"},
	{"qextreme(a..b,shape,quanta)", "quantized Weibull: uniform within each step"},
	{"seq(a..b)", "a, a+1, ... b, repeating"},
	{"zipf(a..b[,exponent])", "Zipf: a is most likely, and the n-th number is n^exponent times less likely (0.99)"},
	{"hotspot(a..b,numbers,chance)", "a fraction of the numbers gets a given probability: hotspot(1..1m,0.2,0.8)"},
	{"latest(a..b)", "Zipf from the other end: b is most likely"},
}

// aliases maps alternative names to canonical ones.
var aliases = map[string]string{
	"extr":    "extreme",
	"weibull": "extreme",
	"qextr":   "qextreme",
	"gauss":   "gaussian",
	"normal":  "gaussian",
	"norm":    "gaussian",
}

// ParseSpec parses name(parameters). A leading ~ mirrors the distribution.
func ParseSpec(text string) (Spec, error) {
	body, mirror := strings.CutPrefix(strings.TrimSpace(text), "~")
	name, rest, ok := strings.Cut(body, "(")
	rest, closed := strings.CutSuffix(rest, ")")
	if !ok || !closed {
		return Spec{}, fmt.Errorf("invalid distribution %q; expected one like uniform(1..10) or fixed(5)", text)
	}

	p := params{parts: strings.Split(rest, ",")}
	name = strings.ToLower(strings.TrimSpace(name))
	if full, ok := aliases[name]; ok {
		name = full
	}
	f := builders[name]
	if f == nil {
		return Spec{}, fmt.Errorf("%q: unknown distribution %q; "+
			"available: fixed, uniform, gaussian, exp, extreme, qextreme, seq, zipf, hotspot and latest", text, name)
	}

	build := f(&p)
	if p.err == nil && len(p.parts) > 0 {
		p.fail("too many parameters")
	}
	if p.err != nil {
		return Spec{}, fmt.Errorf("%s: %w", text, p.err)
	}

	if !mirror {
		return Spec{text, build}, nil
	}
	return Spec{text, func() Dist {
		d := build()
		return &inverted{d, d.Quantile(0), d.Quantile(1)}
	}}, nil
}

// params consumes a distribution's parameters in order and keeps the first error.
type params struct {
	parts []string
	err   error
}

func (p *params) fail(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
}

func (p *params) next(what string) string {
	if len(p.parts) == 0 {
		p.fail("%s is missing", what)
		return ""
	}
	s := strings.TrimSpace(p.parts[0])
	p.parts = p.parts[1:]
	return s
}

func (p *params) number(what string) float64 {
	text := p.next(what)
	f, err := strconv.ParseFloat(text, 64)
	invalid := err != nil || math.IsNaN(f) || math.IsInf(f, 0)
	if p.err == nil && invalid {
		p.fail("%s %q is not a number", what, text)
	}
	return f
}

func (p *params) positive(what string) float64 {
	f := p.number(what)
	if f <= 0 {
		p.fail("%s must be positive", what)
	}
	return f
}

func (p *params) bounds() (low, high int64) {
	text := p.next("the range")
	if p.err != nil {
		return 0, 0
	}
	low, high, err := ParseRange(text)
	if err != nil {
		p.fail("%w", err)
	}
	return low, high
}

// ParseRange parses an inclusive range such as 1..10m.
func ParseRange(text string) (low, high int64, err error) {
	a, b, ok := strings.Cut(text, "..")
	if ok {
		if low, err = ParseInt(a); err == nil {
			high, err = ParseInt(strings.TrimLeft(b, "."))
		}
	}
	switch {
	case !ok || err != nil:
		return 0, 0, fmt.Errorf("invalid range %q; expected one like 1..100 or 1..10m", text)
	case low > high:
		return 0, 0, fmt.Errorf("the range %s ends before it begins", text)
	case high-low < 0 || high-low == math.MaxInt64:
		return 0, 0, fmt.Errorf("the range %s is too long", text)
	}
	return low, high, nil
}

// ParseInt parses an integer with an optional suffix k, m or b (billion).
func ParseInt(text string) (int64, error) {
	unit, digits := int64(1), strings.ToLower(strings.TrimSpace(text))
	if n := len(digits) - 1; n > 0 {
		if i := strings.IndexByte("kmb", digits[n]); i >= 0 {
			unit, digits = []int64{1e3, 1e6, 1e9}[i], digits[:n]
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || n > math.MaxInt64/unit || n < math.MinInt64/unit {
		return 0, fmt.Errorf("invalid number %q; expected one like 5000, 20k, 3m or 1b", text)
	}
	return n * unit, nil
}

// builders parse each distribution's parameters and return a constructor for its streams.
var builders = map[string]func(*params) func() Dist{
	"fixed":    buildFixed,
	"uniform":  buildUniform,
	"gaussian": buildGaussian,
	"exp":      buildExponential,
	"extreme":  func(p *params) func() Dist { return buildWeibull(p, false) },
	"qextreme": func(p *params) func() Dist { return buildWeibull(p, true) },
	"seq":      buildSequence,
	"zipf":     buildZipf,
	"hotspot":  buildHotspot,
	"latest":   buildLatest,
}

func buildFixed(p *params) func() Dist {
	text := p.next("the number")
	n, err := ParseInt(text)
	if err != nil {
		p.fail("%w", err)
	}
	return func() Dist { return fixed(n) }
}

func buildUniform(p *params) func() Dist {
	low, high := p.bounds()
	if low == high {
		return func() Dist { return fixed(low) }
	}
	return func() Dist {
		return &bounded{curve: uniform{float64(low), float64(high + 1)}, low: low, high: high}
	}
}

func buildGaussian(p *params) func() Dist {
	low, high := p.bounds()
	mean := float64(low+high) / 2
	edge := 3.0
	deviation := float64(high-low) / 2 / edge
	switch len(p.parts) {
	case 0:
	case 1:
		deviation = float64(high-low) / 2 / p.positive("the number of deviations")
	default:
		mean = p.number("the mean")
		deviation = p.positive("the deviation")
	}
	if low == high {
		return func() Dist { return fixed(low) }
	}
	return func() Dist { return &bounded{curve: normal{mean, deviation}, low: low, high: high} }
}

// fractionInRange is used to scale an unbounded distribution, such as the exponential, to a range of the given width.
// It returns the fraction of the values that should fall within the range; the others are clamped to its end.
func fractionInRange(width int64) float64 { return 1 - math.Sqrt(1/float64(width)) }

func buildExponential(p *params) func() Dist {
	low, high := p.bounds()
	width := high - low
	if width == 0 {
		return func() Dist { return fixed(low) }
	}
	mean := float64(width) / exponential{1}.inverse(fractionInRange(width))
	if width == 1 {
		mean = 1
	}
	return func() Dist { return &bounded{curve: exponential{mean}, high: width, offset: low} }
}

func buildWeibull(p *params, steps bool) func() Dist {
	low, high := p.bounds()
	shape := p.positive("the shape")
	quanta := 0
	if steps {
		quanta = int(p.positive("the number of quanta"))
		if quanta < 1 || quanta > 1<<20 {
			p.fail("%d quanta: must be 1 to %d", quanta, 1<<20)
		}
	}
	width := high - low
	if width == 0 || p.err != nil {
		return func() Dist { return fixed(low) }
	}
	scale := 1.0
	if width > 1 {
		scale = float64(width) / weibull{shape, 1}.inverse(fractionInRange(width))
	}
	return func() Dist {
		var d Dist = &bounded{curve: weibull{shape, scale}, high: width, offset: low}
		if steps {
			d = newQuantized(d, quanta)
		}
		return d
	}
}

func buildSequence(p *params) func() Dist {
	low, high := p.bounds()
	return func() Dist { return &sequence{low: low, count: high - low + 1} }
}
