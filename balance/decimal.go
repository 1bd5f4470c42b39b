package balance

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// Decimal is an exact number in text form, such as "0.05". The empty string means zero or a default.
type Decimal string

// Amount is a number of bytes or tokens in text form. Values below one million have up to three decimal places, and
// larger values are rounded to integers. JSON encodes an Amount as a string because it can exceed 2^53, above which
// many JSON parsers lose precision.
type Amount string

// decimalMax bounds the digits and the exponent of a Decimal.
const decimalMax = 60

// parse returns num and scale such that d = num / 10^scale.
func (d Decimal) parse() (num *big.Int, scale int, err error) {
	text := string(d)
	exp := 0
	if text == "" {
		return new(big.Int), 0, nil
	}

	if i := strings.IndexAny(text, "eE"); i >= 0 {
		if exp, err = strconv.Atoi(text[i+1:]); err != nil || exp < -decimalMax || exp > decimalMax {
			return nil, 0, fmt.Errorf("%q is not a number", string(d))
		}
		text = text[:i]
	}
	if i := strings.IndexByte(text, '.'); i >= 0 {
		scale = len(text) - i - 1
		text = text[:i] + text[i+1:]
	}

	num, ok := new(big.Int).SetString(text, 10)
	if !ok || len(text) > decimalMax {
		return nil, 0, fmt.Errorf("%q is not a number", string(d))
	}

	scale -= exp
	if scale < 0 {
		num.Mul(num, pow10(-scale))
		scale = 0
	}
	for scale > 0 && num.Sign() != 0 {
		q, rest := new(big.Int).QuoRem(num, big.NewInt(10), new(big.Int))
		if rest.Sign() != 0 {
			break
		}
		num, scale = q, scale-1
	}
	return num, scale, nil
}

// Rat returns d as a fraction, or nil if it is not a number.
func (d Decimal) Rat() *big.Rat {
	num, scale, err := d.parse()
	if err != nil {
		return nil
	}
	return new(big.Rat).SetFrac(num, pow10(scale))
}

// UnmarshalJSON accepts a string or a number.
func (d *Decimal) UnmarshalJSON(b []byte) error {
	s, err := stringOrNumber(b)
	if err != nil {
		return err
	}
	if _, _, err := Decimal(s).parse(); err != nil {
		return err
	}
	*d = Decimal(s)
	return nil
}

// UnmarshalJSON accepts a string or a number.
func (a *Amount) UnmarshalJSON(b []byte) error { return (*Decimal)(a).UnmarshalJSON(b) }

// same reports whether two amounts are numerically equal.
func (a Amount) same(b Amount) bool {
	x, y := Decimal(a).Rat(), Decimal(b).Rat()
	return x != nil && y != nil && x.Cmp(y) == 0
}

// Float returns an approximation of a, or 0 if it is not a number.
func (a Amount) Float() float64 {
	if r := Decimal(a).Rat(); r != nil {
		f, _ := r.Float64()
		return f
	}
	return 0
}

func stringOrNumber(b []byte) (string, error) {
	var s string
	if len(b) > 0 && b[0] == '"' {
		err := json.Unmarshal(b, &s)
		return s, err
	}
	var n json.Number
	err := json.Unmarshal(b, &n)
	return n.String(), err
}

func pow10(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// roundFrom is the size from which Amounts are rounded to integers.
const roundFrom = 1_000_000

// show formats the number n / 10^scale as an Amount.
func show(n *big.Int, scale int) Amount {
	unit := pow10(scale)
	if scale == 0 {
		return Amount(n.String())
	}
	digits := 3
	if n.Cmp(new(big.Int).Mul(unit, big.NewInt(roundFrom))) >= 0 {
		digits = 0
	}
	s := new(big.Rat).SetFrac(n, unit).FloatString(digits)
	if strings.Contains(s, ".") {
		s = strings.TrimRight(strings.TrimRight(s, "0"), ".")
	}
	return Amount(s)
}

// Power returns x to the power of norm. It uses only multiplication, so that the result is the same on every machine.
func Power(x float64, norm int) float64 {
	p := 1.0
	for range norm {
		p *= x
	}
	return float64(p)
}

// NearlyEqual reports whether two byte counts differ only by rounding error.
func NearlyEqual(a, b float64) bool { return math.Abs(a-b) <= 1e-12*(math.Abs(a)+math.Abs(b)) }
