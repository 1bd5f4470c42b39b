package sstable

import (
	"bytes"
	"testing"
)

// prefetchLog records the ranges that are prefetched.
type prefetchLog []span

func (*prefetchLog) DisableReadahead()             {}
func (l *prefetchLog) Prefetch(offset, size int64) { *l = append(*l, span{offset, offset + size}) }

func TestOnlyRunsArePrefetched(t *testing.T) {
	const block, size = 16 << 10, 8<<20 + 100
	var log prefetchLog
	var w window
	w.open(&blockFile{file: bytes.NewReader(make([]byte, size)), size: size, stored: size, blockSize: block,
		prefetcher: &log}, ReadOptions{Sequential: true})
	load := func(blocks ...int64) {
		for _, i := range blocks {
			if _, err := w.load(i); err != nil {
				t.Fatal(err)
			}
		}
	}
	load(7, 8, 8, 9, 300, 301, 20, 19, 18, 17, 16)
	if len(log) > 0 {
		t.Fatalf("short and backward reads prefetched %v", log)
	}
	for i := int64(100); i*block < size; i++ {
		if i >= 100+runBlocksMin && log[len(log)-1].to <= i*block {
			t.Fatalf("block %d was not prefetched: %v", i, log)
		}
		load(i)
	}
	next := int64(100+runBlocksMin) * block
	for _, s := range log {
		if s.from != next || s.to-s.from > prefetchBytesMax {
			t.Fatalf("want adjacent, bounded ranges, got %v", log)
		}
		next = s.to
	}
	if next != size || len(log) > 30 {
		t.Errorf("%d requests reach %d of %d bytes", len(log), next, size)
	}
}
