package history

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"

	"helenus"
	"helenus/agent/thrift"
	"helenus/internal/cql/client"
	"helenus/internal/test/thrifttest"
)

// ThriftTable is the optional column family with composite names. Each column is a Place, and every fourth has a name
// with only one of the two components.
const ThriftTable = "family"

// AddThriftTable returns the statement that creates ThriftTable, which Read then includes. Call it before any write.
func (l *Timeline) AddThriftTable() string {
	l.hasThrift = true
	return fmt.Sprintf("CREATE TABLE %s.%s (k int, a int, b int, v bigint, PRIMARY KEY (k, a, b)) WITH COMPACT STORAGE",
		l.keyspace, ThriftTable)
}

const groupSize = 4 // columns that share the first component of their names

func thriftName(element int) []byte {
	name := []byte{0, 4, 0, 0, 0, byte(element / groupSize), 0}
	if b := byte(element % groupSize); b > 0 {
		name = append(name, 0, 4, 0, 0, 0, b, 0)
	}
	return name
}

// WriteThrift sets a column, deletes it, or deletes its group, at QUORUM.
func (w *Writer) WriteThrift(c thrifttest.Client, r *rand.Rand) error {
	w.number++
	key, element := w.first+int(w.number/16), r.IntN(3*groupSize)
	places, leaves := []Place{{ThriftTable, key, element}}, Value{}
	predicate := &thrift.SlicePredicate{}
	m := thrift.Mutation{Deletion: &thrift.Deletion{Timestamp: &w.number, Predicate: predicate}}
	switch r.IntN(8) {
	case 0:
		predicate.Names = [][]byte{thriftName(element)}
	case 1: // from the group's shorter name to this one
		first := element - element%groupSize
		predicate.Range = &thrift.SliceRange{Start: thriftName(first), Finish: thriftName(element)}
		for e := first; e < element; e++ {
			places = append(places, Place{ThriftTable, key, e})
		}
	default:
		leaves.Number = w.number
		m = thrift.Mutation{Set: &thrift.ColumnOrSuperColumn{Column: &thrift.Column{Name: thriftName(element),
			Value: binary.BigEndian.AppendUint64(nil, uint64(w.number)), Timestamp: &w.number}}}
	}
	x, row := w.begin(Plain, leaves, places...), binary.BigEndian.AppendUint32(nil, uint32(key))
	err := c.Call(nil, "batch_mutate", thrift.Mutations{string(row): {ThriftTable: {m}}}, thrift.Quorum)
	if err == nil {
		w.acknowledge(x)
	}
	return err
}

// readColumns reads ThriftTable with CQL, in pages so small that many end at a shorter name.
func (l *Timeline) readColumns(
	ctx context.Context, c *client.Conn, level helenus.Consistency, out map[Place]Value,
) error {
	req := c.QueryRequest(fmt.Sprintf("SELECT k, a, b, v FROM %s.%s", l.keyspace, ThriftTable))
	req.Params.Consistency, req.Params.PageSize = level, 25
	for row, err := range c.Rows(ctx, req) {
		if err != nil {
			return fmt.Errorf("read table %s: %w", ThriftTable, err)
		}
		addColumn(out, row[0], row[1], row[2], row[3])
	}
	return nil
}

func addColumn(to map[Place]Value, key, a, b, value []byte) {
	p := Place{ThriftTable, int(binary.BigEndian.Uint32(key)), int(a[3]) * groupSize}
	if len(b) > 0 {
		p.Element += int(b[3])
	}
	to[p] = Value{Number: int64(binary.BigEndian.Uint64(value))}
}

// ReadThrift reads ThriftTable with Thrift, at ALL.
func ReadThrift(c thrifttest.Client) (map[Place]Value, error) {
	var rows []thrift.KeySlice
	err := c.Call(&rows, "get_range_slices", thrift.ColumnParent{Family: ThriftTable},
		thrift.SlicePredicate{Range: &thrift.SliceRange{Finish: thriftName(0), Reversed: true, Count: 100}},
		thrift.KeyRange{StartKey: []byte{}, EndKey: []byte{}, Count: 1 << 20}, thrift.All)
	out := map[Place]Value{}
	for _, r := range rows {
		for _, c := range r.Columns {
			name := c.Column.Name
			addColumn(out, r.Key, name[2:], name[min(9, len(name)):], c.Column.Value)
		}
	}
	return out, err
}
