//go:build linux

package e2e

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
)

// TestBenchIndexes compares the cost of secondary indexes on Helenus and Cassandra: writes with zero, one and three
// indexes, reads by one and two indexes, and vector search with its recall. -rows and -vectors set the sizes. A first
// round in another keyspace warms up the JVM. It uses low concurrency, because many busy threads would starve the JIT
// compiler.
func TestBenchIndexes(t *testing.T) {
	benchWanted(t)
	rows, vectors := *rowsFlag, *vectorsFlag
	var figures [][]indexFigure
	for _, start := range []func() *server{
		func() *server {
			return newHelenus(t, "Helenus", "memory_limit: 2GiB\n"+testagent.LongTimeouts+helenusPeriodic, 1)
		},
		func() *server { return newCassandra(t, "Cassandra", "2g", cassandraPeriodic, 1) },
	} {
		b := &indexBench{t: t, s: start()}
		var err error
		if b.conn, err = client.Connect(t.Context(), b.s.addresses()[0],
			client.Config{Version: proto.V4, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}}); err != nil {
			t.Fatal(err)
		}
		b.round("warm", 4, rows/2, vectors/10)
		b.round("measured", 64, rows, vectors)
		figures = append(figures, b.figures)
		b.conn.Close()
		b.s.pause()
	}
	text := "\n| | Helenus | Cassandra | Cassandra's / ours |\n|---|---|---|---|\n"
	for i, ours := range figures[0] {
		theirs := figures[1][i].value
		text += fmt.Sprintf("| %s | %.4g | %.4g | %.2f |\n", ours.what, ours.value, theirs, theirs/ours.value)
	}
	t.Log(text)
}

type indexBench struct {
	t        *testing.T
	s        *server
	conn     *client.Conn
	keyspace string
	atOnce   int // concurrent requests
	figures  []indexFigure
}

type indexFigure struct {
	what  string
	value float64
}

func (b *indexBench) round(keyspace string, atOnce, rows, vectors int) {
	b.keyspace = keyspace
	b.atOnce = atOnce
	b.figures = nil
	b.query("CREATE KEYSPACE " + keyspace + " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	for _, indexes := range []int{0, 1, 3} {
		b.writes(rows, indexes)
	}
	b.lookups(rows)
	b.search(vectors)
}

func (b *indexBench) note(what string, value float64) {
	b.t.Logf("%s, %s: %s: %.4g", b.s.name, b.keyspace, what, value)
	b.figures = append(b.figures, indexFigure{what, value})
}

// measure records the CPU time per operation.
func (b *indexBench) measure(what string, n int, do func()) {
	before := b.s.cpu()
	do()
	b.note(what+", µs of CPU", float64((b.s.cpu()-before).Microseconds())/float64(n))
}

// store writes n rows to a table and waits until they are flushed and indexed.
func (b *indexBench) store(what, table, text string, n int, values func(i int) []proto.Value) {
	b.measure(what+", with its flush", n, func() {
		b.run(text, n, values)
		b.s.flush()
		eventually(b.t, "all indexes to be built", func() bool {
			b.s.awaitIdle()
			return !slices.ContainsFunc(b.query("SELECT is_building FROM system_views.sai_column_indexes"),
				func(r [][]byte) bool { return r[0][0] != 0 })
		})
	})
	b.note(what+", bytes on disk", float64(dirBytes(b.t, b.s.nodes[0].tableDir(b.t, b.keyspace, table)))/float64(n))
}

func (b *indexBench) query(text string) [][][]byte {
	b.t.Helper()
	res, err := b.conn.Query(context.Background(), text)
	if err != nil {
		b.t.Fatalf("%s: %s: %v", b.s.name, text, err)
	}
	rows, err := res.All()
	if err != nil {
		b.t.Fatal(err)
	}
	return rows
}

// run executes a statement n times.
func (b *indexBench) run(text string, n int, values func(i int) []proto.Value) {
	b.t.Helper()
	p, err := b.conn.Prepare(context.Background(), text, "")
	if err != nil {
		b.t.Fatalf("%s: %s: %v", b.s.name, text, err)
	}
	var wg sync.WaitGroup
	for worker := range b.atOnce {
		wg.Go(func() {
			for i := worker; i < n; i += b.atOnce {
				if _, err := b.conn.Execute(context.Background(), p, values(i)...); err != nil {
					b.t.Errorf("%s: %s: %v", b.s.name, text, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func numberValue(n int) proto.Value {
	return client.Bytes(binary.BigEndian.AppendUint32(nil, uint32(n)))
}

func (b *indexBench) writes(rows, indexes int) {
	table := fmt.Sprint("t", indexes)
	name := b.keyspace + "." + table
	b.query("CREATE TABLE " + name + " (k int PRIMARY KEY, a int, b int, c text, d text)")
	for _, column := range []string{"a", "b", "c"}[:indexes] {
		b.query("CREATE CUSTOM INDEX ON " + name + " (" + column + ") USING 'StorageAttachedIndex'")
	}
	b.store(fmt.Sprintf("a write with %d indexes", indexes), table,
		"INSERT INTO "+name+" (k, a, b, c, d) VALUES (?, ?, ?, ?, ?)", rows, func(i int) []proto.Value {
			return []proto.Value{numberValue(i), numberValue(i % 1000), numberValue(i % 97),
				client.Bytes([]byte(fmt.Sprint("text", i%5000))), client.Bytes([]byte(fmt.Sprintf("%036d", i)))}
		})
}

func (b *indexBench) lookups(rows int) {
	const byOne, byTwo = 2000, 3000 // counts are low because each read takes Cassandra milliseconds
	text := "SELECT k, d FROM " + b.keyspace + ".t3 WHERE "
	b.measure(fmt.Sprintf("a read of %d rows by one index", rows/5000), byOne, func() {
		b.run(text+"c = ?", byOne, func(i int) []proto.Value {
			return []proto.Value{client.Bytes([]byte(fmt.Sprint("text", i%5000)))}
		})
	})
	b.measure(fmt.Sprintf("a read of %d rows by two indexes", rows/(1000*97)), byTwo, func() {
		b.run(text+"a = ? AND b = ?", byTwo, func(i int) []proto.Value {
			return []proto.Value{numberValue(i % 1000), numberValue(i % 97)}
		})
	})
}

const benchDimension = 128

func benchVectors(n int) (out [][]byte) {
	r := rand.New(rand.NewPCG(1, 2))
	middles := make([][benchDimension]float64, 100)
	for i := range middles {
		for j := range middles[i] {
			middles[i][j] = r.NormFloat64()
		}
	}
	for range n {
		var v []byte
		for _, f := range middles[r.IntN(len(middles))] {
			v = binary.BigEndian.AppendUint32(v, math.Float32bits(float32(f+0.7*r.NormFloat64())))
		}
		out = append(out, v)
	}
	return out
}

func (b *indexBench) search(n int) {
	const queries, wanted = 200, 10
	all := benchVectors(n + queries)
	name := b.keyspace + ".v"
	b.query(fmt.Sprintf("CREATE TABLE %s (k int PRIMARY KEY, e vector<float, %d>)", name, benchDimension))
	b.query("CREATE CUSTOM INDEX ON " + name + " (e) USING 'StorageAttachedIndex' WITH OPTIONS = " +
		"{'similarity_function': 'euclidean'}")
	began, atOnce := time.Now(), b.atOnce
	b.atOnce = 1 // Cassandra 5.0.9 fails some concurrent vector writes
	b.store("a write of a vector", "v", "INSERT INTO "+name+" (k, e) VALUES (?, ?)", n, func(i int) []proto.Value {
		return []proto.Value{numberValue(i), client.Bytes(all[i])}
	})
	b.note(fmt.Sprintf("seconds until %d vectors are written and indexed", n), time.Since(began).Seconds())
	b.atOnce = atOnce
	text := fmt.Sprintf("SELECT k FROM %s ORDER BY e ANN OF ? LIMIT %d", name, wanted)
	b.measure("a search", 20*queries, func() {
		b.run(text, 20*queries, func(i int) []proto.Value { return []proto.Value{client.Bytes(all[n+i%queries])} })
	})
	p, err := b.conn.Prepare(context.Background(), text, "")
	if err != nil {
		b.t.Fatal(err)
	}
	hits := 0
	for _, q := range all[n:] {
		res, err := b.conn.Execute(context.Background(), p, client.Bytes(q))
		if err != nil {
			b.t.Fatal(err)
		}
		rows, err := res.All()
		if err != nil {
			b.t.Fatal(err)
		}
		near := nearestOf(all[:n], q, wanted)
		for _, r := range rows {
			if slices.Contains(near, int(binary.BigEndian.Uint32(r[0]))) {
				hits++
			}
		}
	}
	b.note(fmt.Sprint("recall at ", wanted), float64(hits)/(queries*wanted))
}

// nearestOf returns the exact n nearest neighbors, by brute force.
func nearestOf(all [][]byte, to []byte, n int) []int {
	apart := make([]float64, len(all))
	order := make([]int, len(all))
	for i, v := range all {
		order[i] = i
		for j := 0; j < len(v); j += 4 {
			d := float64(math.Float32frombits(binary.BigEndian.Uint32(v[j:])) - math.Float32frombits(
				binary.BigEndian.Uint32(to[j:])))
			apart[i] += d * d
		}
	}
	slices.SortFunc(order, func(a, b int) int {
		if apart[a] < apart[b] {
			return -1
		}
		return 1
	})
	return order[:n]
}
