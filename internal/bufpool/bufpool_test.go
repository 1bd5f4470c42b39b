package bufpool

import (
	"bytes"
	"testing"
)

// Buffers of any capacity are put back, so a class could otherwise hand out one that is too small.
func TestCapacities(t *testing.T) {
	sizes := []int{0, 1, maxBytes, maxBytes + 1}
	for class := range pools {
		sizes = append(sizes, classBytes(class)-1, classBytes(class), classBytes(class)+1)
	}
	for _, size := range sizes {
		Put(make([]byte, 1, max(size-1, 1)))
		if b := Get(size); len(b) != 0 || cap(b) < size || cap(b) > size+size/2 {
			t.Errorf("Get(%d) has length %d and capacity %d", size, len(b), cap(b))
		}
	}
}

func TestGrowKeepsContent(t *testing.T) {
	small := []byte("head")
	grown := Grow(small, MinBytes)
	if !bytes.Equal(grown, small) || cap(grown) < len(small)+MinBytes {
		t.Fatalf("got %q with capacity %d", grown, cap(grown))
	}
	if again := Grow(grown, MinBytes); &again[0] != &grown[0] {
		t.Error("a buffer with enough space was replaced")
	}
}

// The race detector drops a quarter of what is put into a pool, so one attempt would not do.
func TestBuffersAreReused(t *testing.T) {
	for range 100 {
		b := Get(MinBytes + 1)[:1]
		Put(b)
		if &Get(MinBytes + 1)[:1][0] == &b[0] {
			return
		}
	}
	t.Error("no buffer was reused")
}
