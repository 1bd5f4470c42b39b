// Package rowtest gives tables and partitions a text form, in which tests state their input and expected output.
// ParseTable reads a table from one line, Parse reads partitions of it, and Print writes them in the same form.
// RandomWrites and RandomCommand generate the input of model tests.
package rowtest

import (
	"encoding/binary"
	"encoding/hex"
	"math"
	"strconv"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Partitions have a text form for use in tests. Print writes it and Parse reads it. Each item is on its own line, and
// key components are separated by commas:
//
//	partition 1,a del=5/100                 key; deletion as timestamp/local time
//	static s=x@5                            cell as value@timestamp
//	row a,2 live=5 v=1@5 w=~@5/100          row marker; cell tombstone
//	row a,3 live=5!60/160 v=1@5!60/160      expiring, as !ttl/expiry
//	row a,4 del=7/100 m[]=~@4/100 m[1]=x@5  row deletion; complex deletion; element
//	row a,5 c=#0x00@5                       counter cell
//	mark <a - 5/100                         bound before prefix a; deletions open before and after it
//	mark >a 5/100 -                         bound after prefix a
//	range >=a,1 <a,9 del=5/100              both marks at once (Parse only); * is unbounded
//
// Integers, booleans, UUIDs and simple words are written as is, other text as a Go string literal, and everything else
// in hexadecimal with 0x. Null is null, and an empty value is "".

// needsQuotes reports whether a text with this character must be quoted.
func needsQuotes(c rune) bool {
	letter, digit := c|0x20 >= 'a' && c|0x20 <= 'z', c >= '0' && c <= '9'
	return !letter && !digit && c != '_' && c != '.' && c != '-'
}

const noValueText = `""`

// Print consumes p and appends its text form.
func Print(dst []byte, t *schema.Table, p row.Partition) ([]byte, error) {
	dst = append(dst, "partition "...)
	dst = printKey(dst, t, p.Key().Bytes)
	if d := p.Deletion(); !d.IsLive() {
		dst = printDeletion(append(dst, " del="...), d)
	}
	dst = append(dst, '\n')
	if s := p.StaticRow(); s != nil {
		var err error
		if dst, err = printWhole(dst, t, s); err != nil {
			return dst, err
		}
	}
	for {
		u, err := p.Next()
		switch {
		case u == nil || err != nil:
			return dst, err
		case u.Row != nil:
			if dst, err = printWhole(dst, t, u.Row); err != nil {
				return dst, err
			}
		default:
			dst = printMarker(dst, t, u.Marker)
		}
	}
}

// printWhole is PrintRow for a row that may have Pieces. Without their cells, different rows would print the same.
func printWhole(dst []byte, t *schema.Table, r *row.Row) ([]byte, error) {
	if r.Pieces == nil {
		return PrintRow(dst, t, r), nil
	}
	whole, _, err := r.Page(nil, math.MaxInt)
	if err != nil {
		return dst, err
	}
	return PrintRow(dst, t, whole), nil
}

// PrintAll appends the text form of all partitions of ps.
func PrintAll(dst []byte, t *schema.Table, ps row.Partitions) ([]byte, error) {
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return dst, err
		}
		if dst, err = Print(dst, t, p); err != nil {
			return dst, err
		}
	}
}

func printKey(dst []byte, t *schema.Table, key []byte) []byte {
	if len(t.PartitionKey) == 1 {
		return printValue(dst, t.PartitionKey[0].Type, key)
	}
	for i, c := range t.PartitionKey {
		if len(key) < 3 || len(key) < 3+int(binary.BigEndian.Uint16(key)) {
			return append(dst, "?"...)
		}
		if i > 0 {
			dst = append(dst, ',')
		}
		n := 2 + int(binary.BigEndian.Uint16(key))
		dst = printValue(dst, c.Type, key[2:n])
		key = key[n+1:]
	}
	return dst
}

func printDeletion(dst []byte, d row.Deletion) []byte {
	dst = strconv.AppendInt(dst, d.Timestamp, 10)
	dst = append(dst, '/')
	return strconv.AppendInt(dst, d.LocalTime, 10)
}

func printOpen(dst []byte, d row.Deletion) []byte {
	if d.IsLive() {
		return append(dst, " -"...)
	}
	return printDeletion(append(dst, ' '), d)
}

func printMarker(dst []byte, t *schema.Table, m *row.Marker) []byte {
	dst = append(dst, "mark "...)
	if m.AfterPrefix {
		dst = append(dst, '>')
	} else {
		dst = append(dst, '<')
	}
	dst = printValues(dst, t, m.Size, m.Bound.Values)
	dst = printOpen(printOpen(dst, m.Before), m.After)
	return append(dst, '\n')
}

func printValues(dst []byte, t *schema.Table, size int, block []byte) []byte {
	vs := row.ReadValues(t.ClusteringTypes(), size, block)
	for i := 0; ; i++ {
		v, ok := vs.Next()
		if !ok {
			if vs.Err() != nil {
				dst = append(dst, '?')
			}
			return dst
		}
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = printValue(dst, t.ClusteringTypes()[i], v)
	}
}

func printTTL(dst []byte, ttl int32, expiry int64) []byte {
	dst = append(dst, '!')
	dst = strconv.AppendInt(dst, int64(ttl), 10)
	dst = append(dst, '/')
	return strconv.AppendInt(dst, expiry, 10)
}

// PrintRow appends the text form of a row.
func PrintRow(dst []byte, t *schema.Table, r *row.Row) []byte {
	if r.Static {
		dst = append(dst, "static"...)
	} else {
		dst = append(dst, "row"...)
		if len(t.Clustering) > 0 {
			dst = append(dst, ' ')
			dst = printValues(dst, t, len(t.Clustering), r.Clustering.Values)
		}
	}

	if !r.Liveness.IsEmpty() {
		dst = append(dst, " live="...)
		dst = strconv.AppendInt(dst, r.Liveness.Timestamp, 10)
		if r.Liveness.TTL != 0 {
			dst = printTTL(dst, r.Liveness.TTL, r.Liveness.LocalTime)
		}
	}
	if !r.Deletion.IsLive() {
		dst = printDeletion(append(dst, " del="...), r.Deletion)
	}

	columns := row.ColumnsOf(t, r.Static)
	cx := 0
	for i := range r.Cells {
		for ; cx < len(r.Complex) && r.Complex[cx].Column <= r.Cells[i].Column; cx++ {
			dst = printComplex(dst, columns, &r.Complex[cx])
		}
		dst = printCell(dst, columns[r.Cells[i].Column], &r.Cells[i])
	}
	for ; cx < len(r.Complex); cx++ {
		dst = printComplex(dst, columns, &r.Complex[cx])
	}
	return append(dst, '\n')
}

func printComplex(dst []byte, columns []*schema.Column, d *row.ComplexDeletion) []byte {
	dst = append(dst, ' ')
	dst = append(dst, columns[d.Column].Name...)
	return printDeletion(append(dst, "[]=~@"...), d.Deletion)
}

func printCell(dst []byte, col *schema.Column, c *row.Cell) []byte {
	dst = append(dst, ' ')
	dst = append(dst, col.Name...)
	if c.Path != nil {
		dst = append(dst, '[')
		dst = printValue(dst, row.PathType(col), c.Path)
		dst = append(dst, ']')
	}
	dst = append(dst, '=')
	if c.Flags&row.CounterCell != 0 {
		dst = append(dst, '#')
	}
	if c.Flags&row.Tombstone != 0 {
		dst = append(dst, "~@"...)
		return printDeletion(dst, row.Deletion{Timestamp: c.Timestamp, LocalTime: c.LocalTime})
	}
	t := row.ValueType(col, c.Path)
	if c.Flags&row.CounterCell != 0 {
		t = types.Native(types.Blob)
	}
	dst = printValue(dst, t, c.Value)
	dst = append(dst, '@')
	dst = strconv.AppendInt(dst, c.Timestamp, 10)
	if c.Flags&row.Expiring != 0 {
		dst = printTTL(dst, c.WrittenTTL(), c.LocalTime)
	}
	return dst
}

func printValue(dst []byte, t *types.Type, v []byte) []byte {
	if v == nil {
		return append(dst, "null"...)
	}
	if len(v) == 0 {
		return append(dst, noValueText...)
	}
	if size := intSize(t); size == len(v) {
		return strconv.AppendInt(dst, readInt(v), 10)
	}

	switch {
	case t.Kind == types.Text || t.Kind == types.ASCII:
		s := string(v)
		if !strings.ContainsFunc(s, needsQuotes) && s != "null" && !strings.HasPrefix(s, "0x") {
			return append(dst, s...)
		}
		return strconv.AppendQuote(dst, s)
	case t.Kind == types.Boolean && len(v) == 1 && v[0] < 2:
		return strconv.AppendBool(dst, v[0] == 1)
	case (t.Kind == types.UUID || t.Kind == types.TimeUUID) && len(v) == 16:
		for i, group := range [][]byte{v[:4], v[4:6], v[6:8], v[8:10], v[10:]} {
			if i > 0 {
				dst = append(dst, '-')
			}
			dst = hex.AppendEncode(dst, group)
		}
		return dst
	}
	return hex.AppendEncode(append(dst, "0x"...), v)
}

// intSize returns the size in bytes of an integer type, or 0 for other types.
func intSize(t *types.Type) int {
	switch t.Kind {
	case types.TinyInt:
		return 1
	case types.SmallInt:
		return 2
	case types.Int:
		return 4
	case types.BigInt, types.Timestamp, types.Counter:
		return 8
	}
	return 0
}

func readInt(v []byte) int64 {
	n := int64(int8(v[0]))
	for _, b := range v[1:] {
		n = n<<8 | int64(b)
	}
	return n
}
