package gen

import (
	"encoding/binary"
	"strconv"

	"helenus/internal/cql/types"
)

// Formula computes a row directly from the numbers of its partition and row. That takes constant time, whereas the
// generators of cassandra-stress first list all clustering values of the partition.
type Formula interface {
	Key(partition uint64) int64
	// Fill writes the values of a row's columns to dst, one after the other.
	Fill(dst []byte, partition, row, revision uint64)
}

// NewNumberedTable returns a generator for the columns key bigint, row int if rows is above 1, and the text columns c0,
// c1 and so on. The seed of a partition is its number. Level and Find do not apply to it.
func NewNumberedTable(f Formula, rows, columns, columnBytes int) *Table {
	t := &Table{formula: f, rows: rows, rowBuf: make([]byte, columns*columnBytes)}
	add := func(to *[]*Column, name string, kind types.Kind, cell []byte) {
		*to, t.cells = append(*to, &Column{Name: name, Type: types.Native(kind)}), append(t.cells, cell)
	}
	add(&t.Keys, "key", types.BigInt, make([]byte, 8))
	if rows > 1 {
		add(&t.Clusterings, "row", types.Int, make([]byte, 4))
	}
	for i := range columns {
		add(&t.Values, "c"+strconv.Itoa(i), types.Text, t.rowBuf[i*columnBytes:(i+1)*columnBytes])
	}
	return t
}

func (t *Table) numberedPartition(number uint64) int {
	t.number = number
	binary.BigEndian.PutUint64(t.cells[0], uint64(t.formula.Key(number)))
	return t.rows
}
