//go:build !race

package sstable

import (
	"fmt"
	"strings"
	"testing"
)

// A read uses a sync.Pool, which drops items at random under the race detector.

// TestRowsDoNotAllocate: once a partition is open and its buffers have grown,
// rows cost no allocation.
func TestRowsDoNotAllocate(t *testing.T) {
	w := newWorld(t, wideTable)
	var b strings.Builder
	b.WriteString("partition 1\n")
	for c := range 3000 {
		fmt.Fprintf(&b, "row %d,abc live=5 v=1@5 w=hello@5 m[1]=a@5 m[2]=b@5!60/1500000000\n", c)
	}
	ks := w.parse(b.String())
	tab := w.open(w.write(NB, ks))
	p, err := tab.Get(ks[0].PartitionKey, allRows(), ReadOptions{})
	if err != nil {
		t.Fatal(err)
	}
	next := func() {
		if u, err := p.Next(); u == nil || err != nil {
			t.Fatalf("Next = %v, %v, want a row", u, err)
		}
	}
	for range 1000 {
		next()
	}
	if n := testing.AllocsPerRun(1500, next); n != 0 {
		t.Fatalf("%v allocations a row", n)
	}
	p.Close()
	if n := testing.AllocsPerRun(100, func() {
		p, err := tab.Get(ks[0].PartitionKey, oneRow, ReadOptions{})
		if err != nil {
			t.Fatal(err)
		}
		p.Next()
		p.Close()
	}); n != 0 {
		t.Fatalf("%v allocations a read", n)
	}
}
