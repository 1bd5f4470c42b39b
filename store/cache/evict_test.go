package cache

import (
	"math/rand/v2"
	"testing"

	"helenus/internal/budget"
)

const segmentBytes, chunkBytes = 2 << 10, 16 << 10

// touch reads a block, loading it if necessary, and returns the number of misses.
func touch(c *Cache, k Key, size int) (misses int) {
	h, hit := c.Get(k)
	if !hit {
		h = c.Insert(k, c.Reserve(k, size))
		misses = 1
	}
	h.Release()
	return misses
}

// touchAll reads the first blocks of a file in order, and returns the number of misses.
func touchAll(c *Cache, file uint64, blockBytes, totalBytes int) (misses int) {
	for block := range uint64(totalBytes / blockBytes) {
		misses += touch(c, Key{file, block}, blockBytes)
	}
	return misses
}

// coldRead reads the chunk of a random row of a large table. Now and then it needs a block of another size too, as for
// a filter or the end of a file.
func coldRead(c *Cache, r *rand.Rand) {
	touch(c, Key{1, r.Uint64N(100_000)}, chunkBytes)
	if r.IntN(50) == 0 {
		touch(c, Key{2, r.Uint64()}, 512<<r.IntN(8))
	}
}

// TestHotBlocksSurviveColdReads reads 50 hot keys so seldom that the cold reads fill the cache twice between two reads
// of the same key.
func TestHotBlocksSurviveColdReads(t *testing.T) {
	c := New(budget.New("cache", 8<<20))
	defer c.Close()
	r := rand.New(rand.NewPCG(1, 2))

	const warmUpReads, reads = 1000, 5000
	misses := 0
	for i := range warmUpReads + reads {
		if i == warmUpReads {
			misses = 0
		}
		key := r.Uint64N(50)
		misses += touch(c, Key{3, key}, segmentBytes) + touch(c, Key{4, key}, chunkBytes)
		for range 20 {
			coldRead(c, r)
		}
	}
	if misses > 0 {
		t.Errorf("%d reads of hot keys have missed %d blocks", reads, misses)
	}
}

func TestFullCacheUsesItsMemory(t *testing.T) {
	c := New(budget.New("cache", 16<<20))
	defer c.Close()
	r := rand.New(rand.NewPCG(1, 2))

	for i := range 20_000 {
		coldRead(c, r)
		if st := c.Stats(); i > 2000 && st.BytesUsed < st.LimitBytes*99/100 {
			t.Fatalf("after %d reads, %d of %d bytes are used", i, st.BytesUsed, st.LimitBytes)
		}
	}
}

// workloadChange is a repeated query that starts on a cache that is full of other blocks.
type workloadChange struct{ oldBlockBytes, newBlockBytes int }

var workloadChanges = map[string]workloadChange{
	"chunks to chunks":   {chunkBytes, chunkBytes},
	"chunks to segments": {chunkBytes, segmentBytes},
	"segments to chunks": {segmentBytes, chunkBytes},
	"filters to chunks":  {64 << 10, chunkBytes},
}

// queriesMax is when workloadChange.run gives up.
const queriesMax = 100

// run returns how often the query runs before it has no misses, and the misses until then. The query reads half of the
// cache's size, always in the same order. A few of the old blocks remain in use.
func (w workloadChange) run() (queries, misses int) {
	const cacheBytes = 32 << 20
	c := New(budget.New("cache", cacheBytes))
	defer c.Close()
	for range 10 {
		touchAll(c, 1, w.oldBlockBytes, cacheBytes*9/10)
	}

	for ; queries < queriesMax; queries++ {
		missed := 0
		for block := range uint64(cacheBytes / 2 / w.newBlockBytes) {
			missed += touch(c, Key{2, block}, w.newBlockBytes)
			touch(c, Key{1, block % 16}, w.oldBlockBytes)
		}
		if missed == 0 {
			break
		}
		misses += missed
	}
	return queries, misses
}

func TestFullCacheAdaptsToNewWorkload(t *testing.T) {
	for name, change := range workloadChanges {
		if queries, misses := change.run(); queries > 4 {
			t.Errorf("%s: %d queries have had %d misses", name, queries, misses)
		}
	}
}

// BenchmarkWorkloadChange reports how long a full cache takes to adapt. The best possible result is one query.
func BenchmarkWorkloadChange(b *testing.B) {
	for name, change := range workloadChanges {
		b.Run(name, func(b *testing.B) {
			var queries, misses int
			for b.Loop() {
				queries, misses = change.run()
			}
			b.ReportMetric(float64(queries), "queries")
			b.ReportMetric(float64(misses), "misses")
		})
	}
}

func TestMissInPinnedCacheVisitsFewBlocks(t *testing.T) {
	const cacheBytes, blockBytes = 1 << 20, 1 << 10
	c := New(budget.New("cache", cacheBytes))
	defer c.Close()
	for block := range uint64(cacheBytes / blockBytes) {
		k := Key{File: 1, Block: block}
		h := c.Insert(k, c.Reserve(k, blockBytes))
		defer h.Release()
	}

	// A block that an eviction spares leaves probation.
	h := c.Reserve(Key{File: 2}, blockBytes)
	defer h.Release()
	if visited := (cacheBytes - c.shards[0].probationBytes) / blockBytes; visited != pinnedRunMax {
		t.Errorf("the eviction has visited %d blocks, want %d", visited, pinnedRunMax)
	}
}
