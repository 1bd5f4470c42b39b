package history

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
)

// LargeTable is the optional table with two rows that all writers share. Each element of their map m is a Place.
const LargeTable = "large"

// With the commit log segments of a simulation, the store reads a row in pieces after one write, and samples its
// elements after four.
const (
	elementsPerWrite = 40
	elementBytes     = 100
)

// AddLargeTable returns the statement that creates LargeTable, which Read then includes. Call it before any write.
func (l *Timeline) AddLargeTable() string {
	l.hasLarge = true
	return fmt.Sprintf("CREATE TABLE %s.%s (k int PRIMARY KEY, v bigint, m map<bigint, text>)", l.keyspace, LargeTable)
}

// writeElements sets or deletes some elements, of which the writer's previous writes may have set a part. Sometimes it
// also sets v, which a view may have in its key.
func (w *Writer) writeElements(ctx context.Context, c *client.Conn, r *rand.Rand, level helenus.Consistency) error {
	w.elements += 1 + r.IntN(elementsPerWrite)
	key, leaves := r.IntN(4)/3, Value{Number: w.number}
	change, value := "m = m +", fmt.Sprintf(": '%0*d'", elementBytes, w.number)
	switch r.IntN(5) {
	case 0:
		change = "m = m -"
		value = ""
		leaves = Value{}
	case 1:
		change = fmt.Sprintf("v = %d, %s", w.number, change)
	}
	var places []Place
	var elements []string
	for i := range elementsPerWrite {
		p := Place{Table: LargeTable, Key: key, Element: w.first + w.elements + i}
		places, elements = append(places, p), append(elements, strconv.Itoa(p.Element)+value)
	}
	return w.send(ctx, c, level, w.begin(Elements, leaves, places...),
		fmt.Sprintf("UPDATE $%s USING TIMESTAMP %d SET %s {%s} WHERE k = %d", LargeTable, w.number, change,
			strings.Join(elements, ", "), key))
}

// readElements adds the contents of LargeTable to out.
func (l *Timeline) readElements(
	ctx context.Context, c *client.Conn, level helenus.Consistency, out map[Place]Value,
) error {
	req := c.QueryRequest(fmt.Sprintf("SELECT k, m FROM %s.%s", l.keyspace, LargeTable))
	req.Params.Consistency, req.Params.PageSize = level, 5000
	for row, err := range c.Rows(ctx, req) {
		if err != nil {
			return fmt.Errorf("read table %s: %w", LargeTable, err)
		}
		it := types.MapOf(types.Native(types.BigInt), types.Native(types.Text), false).Elements(row[1])
		for key, ok := it.Next(); ok; key, ok = it.Next() {
			p := Place{LargeTable, int(binary.BigEndian.Uint32(row[0])), int(binary.BigEndian.Uint64(key))}
			value, _ := it.Next()
			n, err := strconv.ParseInt(string(value), 10, 64)
			if err != nil {
				return fmt.Errorf("read %v: %w", p, err)
			}
			out[p] = Value{Number: n}
		}
	}
	return nil
}
