package types

import (
	"strings"
	"testing"
)

// TestNumbersAreBounded checks that very long numbers are rejected, since parsing takes quadratic time.
func TestNumbersAreBounded(t *testing.T) {
	digits := strings.Repeat("9", numberDigitsMax)
	for _, kind := range []Kind{VarInt, Decimal} {
		for _, sign := range []string{"", "-"} {
			b, err := Native(kind).ParseConstant(IntegerConst, sign+digits[len(sign):])
			if err != nil || Native(kind).Validate(b) != nil {
				t.Errorf("%s: %v, %v", kind, err, Native(kind).Validate(b))
			}
		}
		if err := Native(kind).Validate(make([]byte, 4+numberBytesMax+1)); err == nil ||
			!strings.Contains(err.Error(), "20763 bytes (50000 digits)") {
			t.Errorf("%s: a value too long: %v", kind, err)
		}
		if _, err := Native(kind).ParseConstant(IntegerConst, digits+"7"); err == nil ||
			!strings.Contains(err.Error(), "the limit is 50000") {
			t.Errorf("%s: one digit more: %v", kind, err)
		}
	}
}
