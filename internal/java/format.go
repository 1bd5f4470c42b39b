package java

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"gopkg.in/inf.v0"
)

// directive is literal text followed by one conversion of a format string.
type directive struct {
	text             str
	verb             byte // the conversion character, such as 'd'; 0 if there is only text
	flags            string
	width, precision int // precision is -1 if absent
}

var directiveSyntax = regexp.MustCompile(`^%(?:[%n]|([-+0,]*)([1-9]\d{0,2})?(\.\d{1,3})?([sdfxX]))`)

// parseFormat parses a format string and checks it against the static types of the arguments.
func parseFormat(format str, args []typ) (out []directive) {
	for rest := format; ; {
		i := slices.Index(rest, '%')
		if i < 0 {
			return append(out, directive{text: rest})
		}

		d := directive{text: rest[:i:i], precision: -1}
		m := directiveSyntax.FindStringSubmatch(rest[i:min(i+16, len(rest))].String())
		switch {
		case m == nil:
			unsupported("the format %q at %q", format, rest[i:])
		case m[0] == "%%":
			d.text = append(d.text, '%')
		case m[0] == "%n":
			d.text = append(d.text, '\n')
		case len(args) == 0:
			unsupported("the format %q without an argument for %s", format, m[0])
		default:
			d.verb, d.flags = m[4][0], m[1]
			d.width, _ = strconv.Atoi(m[2])
			if m[3] != "" {
				d.precision, _ = strconv.Atoi(m[3][1:])
			}
			if !d.accepts(args[0].unboxed()) {
				unsupported("the format %s for an argument of type %s", m[0], args[0])
			}
			args = args[1:]
		}

		out = append(out, d)
		rest = rest[i+len(m[0]):]
	}
}

func (d directive) has(flag string) bool { return strings.Contains(d.flags, flag) }

func (d directive) accepts(t typ) bool {
	for _, flag := range d.flags {
		if strings.Count(d.flags, string(flag)) > 1 {
			return false
		}
	}
	whole := t.integral() && t != tChar
	switch {
	case d.has("-") && d.has("0"), d.width == 0 && (d.has("-") || d.has("0")):
		return false
	case d.verb == 's':
		return d.flags == "" || d.flags == "-"
	case d.verb == 'f':
		return t == tFloat || t == tDouble || t == "BigDecimal"
	case d.verb == 'd':
		return d.precision < 0 && (whole || t == "BigInteger")
	}
	return d.precision < 0 && whole && !d.has("+") && !d.has(",")
}

// format is our version of Java's String.format, for an English locale.
func (f *frame) format(r *resolved, format str, args *list) str {
	f.step(len(format))
	out, rest := str{}, args.items
	for _, d := range parseFormat(format, r.params[1:]) {
		out = f.print(out, d.text)
		if d.verb == 0 {
			continue
		}
		var s str
		if v := rest[0]; v == nil || d.verb == 's' {
			s = f.text(v)
			if d.precision >= 0 {
				s = s[:min(len(s), d.precision)]
			}
		} else {
			s = newStr(f.formatNumber(d, v))
		}
		if d.verb == 'X' {
			s = newStr(strings.ToUpper(s.String()))
		}
		padding := slices.Repeat(str{' '}, max(d.width-len(s), 0))
		if d.has("-") {
			s, padding = padding, s
		}
		out = f.print(f.print(out, padding), s)
		rest = rest[1:]
	}
	return out
}

func (f *frame) formatNumber(d directive, v any) string {
	var s string
	switch d.verb {
	case 'd':
		s = f.text(v).String()
	case 'f':
		s = f.fixed(v, d.precision)
	default:
		s = unsigned(v, 16)
	}

	s, negative := strings.CutPrefix(s, "-")
	sign := ""
	if negative {
		sign = "-"
	} else if d.has("+") && s != "NaN" {
		sign = "+"
	}
	if s == "NaN" || s == "Infinity" {
		return sign + s
	}

	if d.has(",") {
		for i := strings.IndexByte(s+".", '.') - 3; i > 0; i -= 3 {
			f.step(len(s) / 64)
			s = s[:i] + "," + s[i:]
		}
	}
	if d.has("0") {
		sign += strings.Repeat("0", max(d.width-len(sign)-len(s), 0))
	}
	return sign + s
}

// fixed implements the conversion %f. Java first converts a double to its printed decimal digits and then rounds those
// half up, which can differ from rounding the exact binary value.
func (f *frame) fixed(v any, precision int) string {
	if precision < 0 {
		precision = 6
	}
	d, ok := v.(*inf.Dec)
	negative := ok && d.Sign() < 0
	if !ok {
		x := floating(v)
		if math.IsNaN(x) || math.IsInf(x, 0) {
			return f.floatText(x, 53)
		}
		d, negative = new(inf.Dec), math.Signbit(x)
		if x != 0 {
			d = f.floatDigits(math.Abs(x), 53, true)
		}
	}
	f.multiply(d, d)
	s := f.divide(new(inf.Dec).Abs(d), inf.NewDec(1, 0), int32(precision), inf.RoundHalfUp).String()
	if negative {
		return "-" + s
	}
	return s
}
