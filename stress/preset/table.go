package preset

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"strings"
)

// Table describes the built-in table and its contents. Each row's key and values are a function of the seed and of its
// number, from 0 to Partitions*Rows-1.
type Table struct {
	Keyspace, Name string
	Partitions     uint64
	Rows           uint64 // rows per partition; if 1, the table has no clustering column
	Columns        int
	ColumnBytes    int
	Seed           uint64
	// Window is the number of partitions that sequential writes fill concurrently, by adding one row to each in turn. 0
	// means 1000.
	Window uint64
}

const (
	windowDefault  = 1000
	columnsMax     = 1000
	columnBytesMax = 1 << 20
	rowBytesMax    = 8 << 20 // below a node's maximum request size
)

func (t *Table) check() error {
	switch {
	case !isName(t.Keyspace) || !isName(t.Name):
		return fmt.Errorf("invalid table name %q.%q: use up to 48 letters, digits and underscores, starting "+
			"with a letter", t.Keyspace, t.Name)
	case t.Partitions < 1 || t.Partitions > 1<<48:
		return fmt.Errorf("%d partitions: must be 1 to %d", t.Partitions, uint64(1)<<48)
	case t.Rows < 1 || t.Rows > math.MaxInt32 || t.Partitions > math.MaxInt64/t.Rows:
		return fmt.Errorf("%d rows per partition: must be 1 to %d, and below 2^63 in total", t.Rows, math.MaxInt32)
	case t.Columns < 1 || t.Columns > columnsMax:
		return fmt.Errorf("%d columns: must be 1 to %d", t.Columns, columnsMax)
	case t.ColumnBytes < 1 || t.ColumnBytes > columnBytesMax:
		return fmt.Errorf("%d bytes per column: must be 1 to %d", t.ColumnBytes, columnBytesMax)
	case t.Columns*t.ColumnBytes > rowBytesMax:
		return fmt.Errorf("%d columns of %d bytes exceed the maximum row size of %d bytes", t.Columns, t.ColumnBytes,
			rowBytesMax)
	}
	if t.Window == 0 {
		t.Window = windowDefault
	}
	t.Window = min(t.Window, t.Partitions) // a larger window has no effect and could overflow
	return nil
}

// isName reports whether s is a valid unquoted keyspace or table name.
func isName(s string) bool {
	for i, c := range []byte(s) {
		letter := c|0x20 >= 'a' && c|0x20 <= 'z'
		digitOrUnderscore := c == '_' || (c >= '0' && c <= '9')
		if !letter && (i == 0 || !digitOrUnderscore) {
			return false
		}
	}
	return s != "" && len(s) <= 48
}

func (t *Table) rowCount() uint64 { return t.Partitions * t.Rows }
func (t *Table) rowBytes() int    { return t.Columns * t.ColumnBytes }

// DataBytes returns the size of one row's key and values, without overhead.
func (t *Table) DataBytes() int {
	if t.Rows > 1 {
		return keyBytes + clusteringBytes + t.rowBytes()
	}
	return keyBytes + t.rowBytes()
}

const (
	keyBytes        = 8 // bigint
	clusteringBytes = 4 // int
)

// golden is 2^64 divided by the golden ratio. It is odd, so multiplying by it permutes the 64-bit integers.
const golden = 0x9e3779b97f4a7c15

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}

// below maps a uniformly random x to the range [0, n).
func below(x, n uint64) uint64 {
	hi, _ := bits.Mul64(x, n)
	return hi
}

// Key returns the key of a partition. Distinct partitions have distinct keys.
func (t *Table) Key(partition uint64) int64 { return int64((partition + mix(t.Seed)) * golden) }

// absent returns a partition number that is never written.
func absent(partition uint64) uint64 { return ^partition }

// Fill generates the values of a row's columns and writes them to dst, one after the other. Each byte is a printable
// character that carries six pseudorandom bits and needs no escaping in a CQL string.
func (t *Table) Fill(dst []byte, partition, row, revision uint64) {
	const low, zero = 0x3f3f3f3f3f3f3f3f, 0x3030303030303030
	x := mix(mix(mix(t.Seed^partition*golden)+row*golden) + revision*golden)
	for len(dst) >= 8 {
		x += golden
		binary.LittleEndian.PutUint64(dst, mix(x)&low+zero)
		dst = dst[8:]
	}
	if len(dst) > 0 {
		var last [8]byte
		binary.LittleEndian.PutUint64(last[:], mix(x+golden)&low+zero)
		copy(dst, last[:])
	}
}

// sequence returns the row that the n-th sequential write goes to. The sequence visits every row once and then starts
// over. It works through the partitions in groups of t.Window, writing row 0 of each partition in the group, then row
// 1, and so on. This resembles many sources that each append to their own time series.
func (t *Table) sequence(n uint64) (partition, row uint64) {
	if t.Rows == 1 {
		return n % t.Partitions, 0
	}
	n %= t.rowCount()
	block := n / (t.Window * t.Rows)
	first := block * t.Window
	width := min(t.Window, t.Partitions-first)
	n -= first * t.Rows
	return first + n%width, n / width
}

// Definition returns the CREATE TABLE statement.
func (t *Table) Definition() string {
	var b strings.Builder
	fmt.Fprintf(&b, "CREATE TABLE IF NOT EXISTS %s.%s (key bigint, ", t.Keyspace, t.Name)
	primary := "key"
	if t.Rows > 1 {
		b.WriteString("row int, ")
		primary = "key, row"
	}
	for i := range t.Columns {
		fmt.Fprintf(&b, "c%d text, ", i)
	}
	fmt.Fprintf(&b, "PRIMARY KEY (%s))", primary)
	return b.String()
}

// columnList returns "c0, c1, …", with suffix after each name.
func (t *Table) columnList(suffix string) string {
	names := make([]string, t.Columns)
	for i := range names {
		names[i] = fmt.Sprintf("c%d%s", i, suffix)
	}
	return strings.Join(names, ", ")
}
