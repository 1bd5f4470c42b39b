package store

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
	"helenus/store/vector"
)

// vectorLoad is a table of vectors in clusters. The column v holds the number of a row's cluster. If the table has a
// clustering column, each partition has two rows.
type vectorLoad struct {
	t        *testing.T
	s        *Store
	all      *row.Command
	random   *rand.Rand
	centers  [][]float64
	vectors  [][]byte
	clusters []int

	indexBytesRead, bytesRead atomic.Int64
}

func newVectorLoad(t *testing.T, def *schema.Table, clusters, files, rowsPerFile int, cacheBytes int64) *vectorLoad {
	dimension := def.Column("e").Type.Dimension
	l := &vectorLoad{t: t, random: rand.New(rand.NewPCG(1, 52)), centers: make([][]float64, clusters)}
	for i := range clusters * dimension {
		l.centers[i/dimension] = append(l.centers[i/dimension], l.random.NormFloat64())
	}
	o := roomy(vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpRead {
			l.bytesRead.Add(op.Size)
			if strings.Contains(op.Name, "/near-") {
				l.indexBytesRead.Add(op.Size)
			}
		}
		return vfstest.Fault{}
	}))
	o.CacheBytes = cacheBytes
	var err error
	l.s, err = Open(o, schemaOf(def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, l.s.Close()) })
	for range files {
		l.write(def, rowsPerFile)
		must(t, l.s.Flush(t.Context(), def.ID))
	}
	began := time.Now()
	must(t, l.s.table(def.ID).buildIndexes(t.Context(), nil, nil))
	t.Logf("indexing took %v per vector", time.Since(began)/time.Duration(max(len(l.vectors), 1)))
	l.all = everything(def)
	return l
}

func (l *vectorLoad) write(def *schema.Table, rows int) {
	writeRows(l.t, l.s, rows, func(b *row.Builder, _ int) {
		cluster := l.random.IntN(len(l.centers))
		b.Begin(def, number(len(l.vectors)>>len(def.Clustering)))
		b.BeginRow([][]byte{number(len(l.vectors) % 2)}[:len(def.Clustering)]...)
		l.vectors, l.clusters = append(l.vectors, l.near(cluster)), append(l.clusters, cluster)
		b.Cell(def.Column("v"), liveCell(number(cluster)))
		b.Cell(def.Column("e"), liveCell(l.vectors[len(l.vectors)-1]))
	})
}

func (l *vectorLoad) near(cluster int) (v []byte) {
	for _, f := range l.centers[cluster] {
		v = binary.BigEndian.AppendUint32(v, math.Float32bits(float32(f+0.7*l.random.NormFloat64())))
	}
	return v
}

// search finds the ten rows that are nearest to a vector in a cluster, among the clusters from the given one on. It
// returns the recall and the duration.
func (l *vectorLoad) search(cluster, from int) (recall float64, took time.Duration) {
	c := *l.all
	c.Nearest = &row.Nearest{Column: c.Table.Column("e"), To: l.near(cluster), Rows: 10}
	if from > 0 {
		p := row.Predicate{Column: c.Table.Column("v"), Op: row.GreaterOrEqual, Values: [][]byte{number(from)}}
		for i := from + 1; from%2 == 1 && i < len(l.centers); i++ { // the same as IN
			p.Op, p.Values = row.Equal, append(p.Values, number(i))
		}
		c.Predicates = []row.Predicate{p}
	}
	began := time.Now()
	got := likenesses(l.t, l.s, &c, c.Nearest.To)
	took = time.Since(began)
	var want []float32
	for i, v := range l.vectors {
		if l.clusters[i] >= from {
			score, _ := vector.Euclidean.Score(v, c.Nearest.To)
			want = append(want, score)
		}
	}
	slices.Sort(want)
	for _, score := range got {
		if slices.Contains(want[len(want)-10:], score) {
			recall += 0.1
		}
	}
	return recall, took
}

// TestSearchesFlushLargeMemtable checks that vectors are flushed only if they are many and are being searched.
func TestSearchesFlushLargeMemtable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		def := vectorTable(t, 128)
		l := newVectorLoad(t, def, 10, 0, 0, 8<<20)
		for i, step := range []struct{ rows, searches, sstables int }{
			{100, 2 * slowSearchesMax, 0}, {5000, slowSearchesMax - 1, 0}, {0, 1, 1},
		} {
			l.write(def, step.rows)
			for range step.searches {
				if recall, _ := l.search(0, 0); recall < 0.99 {
					t.Errorf("step %d: the recall in a memtable is %v", i, recall)
				}
			}
			time.Sleep(time.Minute)
			if got := len(l.s.table(def.ID).version.Load().files); got != step.sstables {
				t.Errorf("step %d: %d SSTables, want %d", i, got, step.sstables)
			}
		}
	})
}

// TestUnflushedSearchCost logs the time of a search of 20,000 vectors, depending on how many are in the memtable. It
// takes the searches before the flush that they cause. 1,200 of these vectors are about slowSearchBytes.
func TestUnflushedSearchCost(t *testing.T) {
	if testing.Short() {
		t.Skip("indexes 40,000 large vectors")
	}
	const rows = 20_000
	def := vectorTable(t, 384)
	for _, unflushed := range []int{0, 1200, rows} {
		l := newVectorLoad(t, def, 50, min(1, rows-unflushed), rows-unflushed, 64<<20)
		l.write(def, unflushed)
		recall := 0.0
		var times []time.Duration
		for range slowSearchesMax - 1 {
			found, took := l.search(l.random.IntN(50), 0)
			recall += found / (slowSearchesMax - 1)
			times = append(times, took)
		}
		slices.Sort(times)
		t.Logf("%d unflushed vectors: median %v, recall %.3f", unflushed, times[len(times)/2], recall)
		if recall < 0.9 {
			t.Errorf("with %d unflushed vectors, the recall is %.3f", unflushed, recall)
		}
	}
}

// TestNearestBeyondCache checks that a query reads less than 1% of a vector index that is ten times as large as the
// cache. The bytes of the rows count too.
func TestNearestBeyondCache(t *testing.T) {
	if testing.Short() {
		t.Skip("1% of a small index is less than the ten rows of a result")
	}
	const (
		clusters   = 200
		warmUp     = 10
		queries    = 40
		cacheBytes = 8 << 20
	)
	l := newVectorLoad(t, vectorTable(t, 128), clusters, 4, 37_000, cacheBytes)
	var indexBytes int64
	for _, f := range l.s.Indexes()[1].Files {
		indexBytes += f.EntryBytes
	}
	recall, took := 0.0, time.Duration(0)
	for i := -warmUp; i < queries; i++ {
		if i == 0 {
			recall, took = 0, 0
			l.bytesRead.Store(0)
			l.indexBytesRead.Store(0)
		}
		r, d := l.search(l.random.IntN(clusters), 0)
		recall, took = recall+r/queries, took+d/queries
	}
	read := l.bytesRead.Load() / queries
	t.Logf("index of %d bytes: a query read %d bytes, %d of them from the index, in %v; recall %.3f", indexBytes, read,
		l.indexBytesRead.Load()/queries, took, recall)
	if indexBytes < 10*cacheBytes || read >= indexBytes/100 || recall < 0.95 {
		t.Errorf("a query read %d bytes for an index of %d, with recall %.3f", read, indexBytes, recall)
	}
}

// TestNearestFailFilter checks a search whose nearest vectors all fail the predicate. The predicate's index must keep
// it from reading their rows.
func TestNearestFailFilter(t *testing.T) {
	t.Run("rows", func(t *testing.T) { testNearestFailFilter(t, vectorTable(t, 32)) })
	t.Run("partitions", func(t *testing.T) {
		testNearestFailFilter(t, vectorTableOf(t, "k int | | v int, e blob", 32))
	})
}

func testNearestFailFilter(t *testing.T, def *schema.Table) {
	const (
		clusters = 4
		queries  = 5
		rows     = 8000
	)
	l := newVectorLoad(t, def, clusters, 2, rows/2, 32<<20)
	recall := 0.0
	for from := range clusters {
		took, before := time.Duration(0), l.s.Caches.blocks.Stats()
		for range queries {
			r, d := l.search(0, from)
			recall, took = recall+r/queries/clusters, took+d/queries
		}
		after := l.s.Caches.blocks.Stats()
		blocks := (after.Hits + after.Misses - before.Hits - before.Misses) / queries
		t.Logf("%d of %d clusters fail: %d blocks in %v", from, clusters, blocks, took)
		if blocks > rows/clusters {
			t.Errorf("%d of %d clusters fail: used %d blocks", from, clusters, blocks)
		}
	}
	if recall < 0.95 {
		t.Errorf("the recall is %.3f", recall)
	}
}
