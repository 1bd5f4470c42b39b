// Package bytesize formats byte counts and defines the units they are written in.
//
// Format is for people and matches nodetool. Exact is for configuration values, which must parse back to the same
// number. Parsers whose grammar Cassandra dictates do not use Parse, but take their units from this package.
package bytesize

import (
	"math"
	"strconv"
	"strings"
)

// Unit is a binary unit of size.
type Unit struct {
	Name  string
	Bytes int64
}

// The binary units, in bytes.
const (
	B = 1 << (10 * iota)
	KiB
	MiB
	GiB
	TiB
	PiB
	EiB
)

var units = [...]Unit{{"B", B}, {"KiB", KiB}, {"MiB", MiB}, {"GiB", GiB}, {"TiB", TiB}, {"PiB", PiB}, {"EiB", EiB}}

// Units returns the units from B up to and including largest, in ascending order.
func Units(largest int64) []Unit {
	var out []Unit
	for _, u := range units {
		if u.Bytes <= largest {
			out = append(out, u)
		}
	}
	return out
}

// Lookup returns the number of bytes in the unit with the given name, such as "MiB". Names are case-sensitive.
func Lookup(name string) (bytes int64, ok bool) {
	for _, u := range units {
		if u.Name == name {
			return u.Bytes, true
		}
	}
	return 0, false
}

// Parse parses a whole number of bytes, or a whole number with a unit, such as "16MiB". It accepts what Exact returns.
func Parse(text string) (bytes int64, ok bool) {
	digits := text
	scale := int64(1)
	for _, u := range units {
		if number, ok := strings.CutSuffix(text, u.Name); ok {
			digits = strings.TrimSpace(number)
			scale = u.Bytes
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	return n * scale, err == nil && n >= 0 && n <= math.MaxInt64/scale
}

// Scale converts n bytes to the biggest unit in which the value is at least 1, but to no unit bigger than largest. For
// example, Scale(1536, GiB) returns 1.5 and "KiB".
func Scale(n, largest int64) (value float64, unit string) {
	best := units[0]
	for _, u := range units {
		if u.Bytes <= min(n, largest) {
			best = u
		}
	}
	return float64(n) / float64(best.Bytes), best.Name
}

// Format formats n as nodetool does, with at most two decimals: "512 bytes", "1.5 KiB", "3 GiB".
func Format(n int64) string {
	if n < KiB {
		return strconv.FormatInt(n, 10) + " bytes"
	}
	value, unit := Scale(n, TiB)
	text := strings.TrimRight(strconv.FormatFloat(value, 'f', 2, 64), "0")
	return strings.TrimSuffix(text, ".") + " " + unit
}

// Exact formats n as cassandra.yaml does, in the largest unit up to GiB that divides it: "64MiB", "1000B".
func Exact(n int64) string {
	best := units[0]
	for _, u := range Units(GiB) {
		if n != 0 && n%u.Bytes == 0 {
			best = u
		}
	}
	return strconv.FormatInt(n/best.Bytes, 10) + best.Name
}
