//go:build !race

package proto

import (
	"strings"
	"testing"
)

// The compressors use a sync.Pool, which drops items at random under the race detector.
func TestConnectionDoesNotAllocate(t *testing.T) {
	for _, m := range modes() {
		w, d := m.pair(m.v)
		var room []byte
		text := []byte(strings.Repeat("some text ", 200))
		if n := testing.AllocsPerRun(100, func() {
			for i := range 10 {
				w.Append(message{stream: int16(i)}.header(m.v), text)
			}
			room = w.Take(room)
			for b := room; len(b) > 0; {
				n := copy(d.Buffer(), b)
				d.Fill(n)
				b = b[n:]
				for {
					_, ok, err := d.Next()
					if err != nil {
						t.Fatal(err)
					}
					if !ok {
						break
					}
				}
			}
		}); n != 0 {
			t.Errorf("%+v: %v allocations", m, n)
		}
	}
}
