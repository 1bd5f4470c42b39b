package vector

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"
)

// TestSumsOf compares the vectorized sums with the portable ones, also where the dimension leaves a remainder.
func TestSumsOf(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for dimension := 1; dimension <= 70; dimension++ {
		var a, b []byte
		for range dimension {
			// Sums of small integers are exact in any order.
			a = binary.BigEndian.AppendUint32(a, math.Float32bits(float32(r.IntN(2000)-1000)))
			b = binary.BigEndian.AppendUint32(b, math.Float32bits(float32(r.IntN(2000)-1000)))
		}
		var want sums
		want.add(a, b)
		if got := sumsOf(a, b); got != want {
			t.Errorf("dimension %d: got %+v, want %+v", dimension, got, want)
		}
	}
}
