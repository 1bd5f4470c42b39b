package coord

import (
	"fmt"
	"testing"

	"helenus"
)

// BenchmarkViewWrite measures an update of a table, alone and with a view whose key has one
// of its columns.
func BenchmarkViewWrite(b *testing.B) {
	for _, views := range []int{0, 1} {
		b.Run(fmt.Sprint("views=", views), func(b *testing.B) {
			s := viewSpec()
			s.places = "dc1/r1"
			s.keyspaces = map[string]string{"ks": "1"}
			s.periodic = true
			s.latency = 0
			s.more = s.more[:views]
			c := start(b, s)
			defer c.close()
			for i := 0; b.Loop(); i++ {
				if err := c.write(0, helenus.One, "ks",
					fmt.Sprintf("partition %d\nrow 1 live=%d v=v%d@%[2]d w=%[2]d@%[2]d", i%20000, i+1,
						i%1000)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
