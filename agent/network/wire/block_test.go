package wire

import (
	"bytes"
	"context"
	"testing"
	"time"

	"helenus/internal/pause"
)

// TestBlocks: answers of all sizes arrive as they were sent, although their memory is used again,
// and the node holds none of it afterwards.
func TestBlocks(t *testing.T) {
	two(t, nil, func(a, b *node) {
		sizes := []int{0, 1, 31, 32, 33, 64, 65, 64, 512, 512, 513, 2048, 2049}
		for _, to := range []Target{b.self, b.self, a.self} {
			var ws []*waiter
			for i, kib := range sizes {
				ws = append(ws, a.ask(to, verbBlock, noise(i + kib)[i:], 0))
			}
			pause.For(context.Background(), time.Second)
			for i, w := range ws {
				w.want(t, 0)
				if !bytes.Equal(w.body, bytes.Repeat(noise(i + sizes[i])[i:], 1<<10)) {
					t.Errorf("answer %d of %d KiB has other bytes", i, sizes[i])
				}
			}
		}
		if used := a.budget.Used() + b.budget.Used(); used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
	})
}

// TestBlocksBeyondTheLimit: a peer gets all answers, although they are more than may wait. One
// that no frame holds is an error.
func TestBlocksBeyondTheLimit(t *testing.T) {
	two(t, func(o *Options) { o.PeerBytes, o.FrameBytesMax = 1<<20, 1<<20 }, func(a, b *node) {
		tooLarge := a.ask(b.self, verbBlock, noise(1025), 0)
		var ws []*waiter
		for range 20 {
			ws = append(ws, a.ask(b.self, verbBlock, noise(512), 0))
		}
		pause.For(context.Background(), time.Second)
		tooLarge.want(t, Failed)
		for _, w := range ws {
			w.want(t, 0)
		}
	})
}
