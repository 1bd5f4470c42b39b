package memtable

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"helenus/internal/budget"
	"helenus/internal/test/cputime"
	"helenus/store/row"
)

// inserts encodes n updates of one row with a value of 100 bytes each. Each has a partition of its own.
func inserts(t testing.TB, n int) [][]byte { return randomRows(t, n, math.MaxUint64, 1) }

// randomRows is like inserts, but chooses among some partitions with some rows each.
func randomRows(t testing.TB, n int, partitions uint64, rows uint32) (us [][]byte) {
	table := makeTable(t, "k bigint | c int | v blob")
	r := rand.New(rand.NewPCG(1, 1))
	var b row.Builder
	value := make([]byte, 100)
	for i := range n {
		micros := 1_700_000_000_000_000 + int64(i)
		b.Reset()
		b.Begin(table, binary.BigEndian.AppendUint64(nil, r.Uint64N(partitions)))
		b.BeginRow(binary.BigEndian.AppendUint32(nil, r.Uint32N(rows)))
		b.Liveness(row.Liveness{Timestamp: micros, LocalTime: row.NoDeletionTime})
		b.Cell(table.Regulars[0], row.Cell{Timestamp: micros, LocalTime: row.NoDeletionTime, Value: value})
		b.EndRow()
		m := row.ReadMutation(b.Finish(nil))
		u, _ := m.Next()
		us = append(us, u)
	}
	return us
}

func BenchmarkInsert(b *testing.B) { benchmarkApply(b, inserts(b, 1_000_000)) }

// BenchmarkUpdate writes random rows of wide partitions, which are far larger than the processor's caches.
func BenchmarkUpdate(b *testing.B) {
	for _, rows := range []uint32{100, 10_000} {
		us := randomRows(b, 1_000_000, uint64(400_000/rows), rows)
		b.Run(fmt.Sprint("rows=", rows), func(b *testing.B) { benchmarkApply(b, us) })
	}
}

// benchmarkApply applies the updates to one memtable after the other.
func benchmarkApply(b *testing.B, us [][]byte) {
	table := makeTable(b, "k bigint | c int | v blob")
	m := New(Options{Partitioner: murmur, Shards: 16})
	var u row.Update
	b.ReportAllocs()
	before := cputime.Process(b)
	b.ResetTimer()
	for i := range b.N {
		if i%len(us) == 0 {
			m.Unref()
			m = New(Options{Partitioner: murmur, Shards: 16})
		}
		if err := u.Reset(us[i%len(us)], table, murmur); err != nil {
			b.Fatal(err)
		}
		if err := m.Apply(&u); err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	b.ReportMetric(float64(cputime.Process(b)-before)/float64(b.N), "cpu-ns/op")
	st := m.Stats()
	b.ReportMetric(float64(st.Used)/float64(st.Partitions), "B/partition")
	m.Unref()
}

// The memory of a memtable follows its data, whatever the number of shards.
func TestMemoryFollowsData(t *testing.T) {
	table := makeTable(t, "k bigint | c int | v blob")
	for _, tt := range []struct{ shards, rows, bytesMax int }{
		{8, 3, 8 << 10}, {96, 3, 8 << 10}, {8, 100, 128 << 10}, {96, 1000, 1 << 20},
	} {
		memory := budget.New("test", 1<<30)
		m := New(Options{Partitioner: murmur, Shards: tt.shards, Budget: memory})
		for _, encoded := range inserts(t, tt.rows) {
			var u row.Update
			if err := cmp.Or(u.Reset(encoded, table, murmur), m.Apply(&u)); err != nil {
				t.Fatal(err)
			}
		}
		if n := m.Bytes(); n > int64(tt.bytesMax) || n != memory.Used() || n < m.Stats().Used {
			t.Errorf("%+v: the memtable has %d bytes, and the budget was charged %d", tt, n, memory.Used())
		}
		m.Unref()
		if n := memory.Used(); n != 0 {
			t.Errorf("%+v: %d bytes are still charged", tt, n)
		}
	}
}
