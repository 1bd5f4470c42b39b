package index

import (
	"math/rand/v2"
	"testing"

	"helenus/store/row"
)

// TestRowFilter checks that a filter accepts its rows and all rows of its whole partitions, and no others.
func TestRowFilter(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{0, 1, 2, 1000} {
		var f rowFilter
		want := map[*Entry]bool{}
		for i := range n + 10 {
			k := row.Key{Prefix: r.Uint64()}
			a, b := &Entry{Key: k, Order: []byte("a")}, &Entry{Key: k, Order: []byte("b")}
			want[a], want[b] = i < n, i < n && i%2 == 1
			if want[b] {
				f.tags = append(f.tags, tagOf(Entry{Key: k}))
			} else if want[a] {
				f.tags = append(f.tags, tagOf(*a))
			}
		}
		f.finish()
		for e, accepted := range want {
			if f.accepts(tagOf(*e)) != accepted {
				t.Errorf("%d entries: accepts(%+v) = %v", n, *e, !accepted)
			}
		}
	}
}
