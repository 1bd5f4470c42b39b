package types

import (
	"fmt"
	"math"
	"testing"
)

// TestComputedNaN checks the bits of NaNs, which determine a key's token, and must not depend on the processor.
func TestComputedNaN(t *testing.T) {
	inf, nan := math.Inf(1), math.Float64frombits(0x7ff8<<48)
	for _, c := range []struct {
		x    float64
		op   byte
		y    float64
		want uint64
	}{
		{0, '/', 0, 0xfff8 << 48},
		{inf, '-', inf, 0xfff8 << 48},
		{inf, '*', 0, 0xfff8 << 48},
		{1.5, '%', 0, 0xfff8 << 48},
		{-1.5, '%', 0, 0xfff8 << 48},
		{inf, '%', 2, 0xfff8 << 48},
		{1, '+', nan, 0x7ff8 << 48},
		{nan, '%', 0, 0x7ff8 << 48},
	} {
		if got := math.Float64bits(calculateFloat(c.op, c.x, c.y)); got != c.want {
			t.Errorf("%v %c %v has the bits %x, want %x", c.x, c.op, c.y, got, c.want)
		}
	}

	logarithm, err := Log.Apply(Native(Double), AppendDouble(nil, -1))
	if got := fmt.Sprintf("%x", logarithm); err != nil || got != "7ff8000000000000" {
		t.Errorf("log(-1) is %s, %v", got, err)
	}
	if got := fmt.Sprintf("%x", ComputedFloat(math.Float32frombits(0xffc00000))); got != "7fc00000" {
		t.Errorf("a computed float NaN is %s", got)
	}
}
