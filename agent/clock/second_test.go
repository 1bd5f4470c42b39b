package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, start := &machine{}, time.Now().Unix()
		c := New(m.now)
		want := func(after string, second int64, jumps uint32) {
			t.Helper()
			if s, j := c.Second(); s-start != second || j != jumps {
				t.Fatalf("after %s: second %d with %d jumps, want %d with %d", after, s-start, j, second, jumps)
			}
		}
		want("the start", 0, 0)
		time.Sleep(100 * time.Second)
		want("a pause", 100, 0)
		c.Hear(start + 111)
		want("a second too far ahead", 100, 0)
		c.Hear(start + 110)
		c.Hear(start + 105)
		c.Hear(start + 111)
		want("hearing others", 110, 0)
		time.Sleep(11 * time.Second)
		want("catching up", 111, 0)
		m.set(-6 * time.Second)
		want("a small step back", 111, 0)
		m.set(-12 * time.Second)
		want("falling too far behind", 99, 1)
		m.set(-2 * time.Second)
		want("a small step forward", 109, 1)
		m.set(9 * time.Second)
		want("a large step forward", 120, 2)
		time.Sleep(time.Hour)
		m.set(-51 * time.Second)
		want("a step back during a pause", 3660, 3)
	})
}
