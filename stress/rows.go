package stress

import (
	"context"
	"encoding/binary"
	"fmt"
	"strconv"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/token"
)

// rowsLoad implements Load for a Workload.
type rowsLoad struct {
	Workload
	consistency helenus.Consistency
	unprepared  bool
	skipVerify  bool // do not compare values
	statements  [kindCount]string
	prepared    [kindCount]*client.Prepared
	conn        *client.Conn // conn is used only to build requests. They can be sent on any connection.
}

func newRowsLoad(c *Config) *rowsLoad {
	l := &rowsLoad{Workload: c.Workload, consistency: c.Consistency, unprepared: c.Unprepared, skipVerify: c.NoVerify}
	for k := range kindCount {
		l.statements[k] = l.statement(k)
	}
	return l
}

// Kinds implements Load.
func (l *rowsLoad) Kinds() []string { return kindNames[:] }

// Prepare implements Load.
func (l *rowsLoad) Prepare(ctx context.Context, conn *client.Conn, kind int) error {
	for k := range kindCount {
		if l.Mix[k] == 0 || l.unprepared || kind != AllKinds && kind != int(k) {
			continue
		}
		p, err := conn.Prepare(ctx, l.statements[k], "")
		if err != nil {
			return fmt.Errorf("prepare %s: %w", l.statements[k], err)
		}
		if l.conn == nil {
			l.prepared[k] = p
		}
	}
	if l.conn == nil {
		l.conn = conn
	}
	return nil
}

// rowOperation reads or writes rows of a Workload.
type rowOperation struct {
	operation
	load     *rowsLoad
	requests [kindCount]*proto.Request // their values alias the buffers below
	key      [keyBytes]byte
	row      [clusteringBytes]byte
	data     []byte // the column values, concatenated
	text     []byte // the statement, if unprepared
	cells    [][]byte
	want     []byte
}

// NewOperation implements Load.
func (l *rowsLoad) NewOperation() Operation { return l.newOperation() }

func (l *rowsLoad) newOperation() *rowOperation {
	t := &l.Table
	o := &rowOperation{
		load:  l,
		data:  make([]byte, t.rowBytes()),
		cells: make([][]byte, t.Columns),
		want:  make([]byte, t.rowBytes()),
	}
	key := []proto.Value{{Bytes: o.key[:]}}
	if t.Rows > 1 {
		key = append(key, proto.Value{Bytes: o.row[:]})
	}
	columns := make([]proto.Value, t.Columns)
	for i := range columns {
		columns[i].Bytes = o.data[i*t.ColumnBytes : (i+1)*t.ColumnBytes : (i+1)*t.ColumnBytes]
	}
	for k := range kindCount {
		values := key
		switch {
		case l.Mix[k] == 0:
			continue
		case l.unprepared:
			o.requests[k] = l.conn.QueryRequest("")
			o.requests[k].Params.Consistency = l.consistency
			continue
		case k == Insert:
			values = append(key[:len(key):len(key)], columns...)
		case k == Update:
			values = append(columns[:len(columns):len(columns)], key...)
		}
		o.requests[k] = l.conn.ExecuteRequest(l.prepared[k], values...)
		// A Driver prepares statements itself, so it needs the text as well as the ID.
		o.requests[k].Text = []byte(l.prepared[k].Text)
		o.requests[k].Params.Consistency = l.consistency
	}
	return o
}

// Begin implements Operation.
func (o *rowOperation) Begin(number uint64) (int, *proto.Request) {
	w := &o.load.Workload
	o.operation = w.at(number)
	binary.BigEndian.PutUint64(o.key[:], uint64(w.Table.key(o.partition)))
	binary.BigEndian.PutUint32(o.row[:], uint32(o.operation.row))
	if o.kind.Writes() {
		w.Table.fill(o.data, o.partition, o.operation.row, w.Revision)
	}
	request := o.requests[o.kind]
	if o.load.unprepared {
		o.literal()
		request.Text = o.text
	}
	return int(o.kind), request
}

// Token implements Router.
func (o *rowOperation) Token() (int64, bool) {
	return token.Murmur3Partitioner{}.Token(o.key[:]).Int64(), true
}

// literal builds the statement with inline values in o.text.
func (o *rowOperation) literal() {
	t := &o.load.Table
	b := o.text[:0]
	column, key := 0, 0
	for _, c := range []byte(o.load.statements[o.kind]) {
		switch {
		case c != '?':
			b = append(b, c)
		case isColumn(o.kind, column, key, t):
			b = append(append(append(b, '\''), o.data[column*t.ColumnBytes:(column+1)*t.ColumnBytes]...), '\'')
			column++
		case key == 0:
			b = strconv.AppendInt(b, t.key(o.partition), 10)
			key++
		default:
			b = strconv.AppendUint(b, o.operation.row, 10)
			key++
		}
	}
	o.text = b
}

// isColumn reports whether the next bind marker of a statement of kind k is for a regular column, as opposed to a key
// column. column and key are the numbers of markers of each sort that precede it. The key comes first in an INSERT and
// last in an UPDATE, and a SELECT has only the key.
func isColumn(k Kind, column, key int, t *Table) bool {
	switch k {
	case Insert:
		return key == 2 || key == 1 && t.Rows == 1
	case Update:
		return column < t.Columns
	}
	return false
}

// Where returns the row's key as a WHERE clause.
func (o *rowOperation) Where() string {
	t := &o.load.Table
	if t.Rows > 1 {
		return fmt.Sprintf("key = %d AND row = %d", t.key(o.partition), o.operation.row)
	}
	return fmt.Sprintf("key = %d", t.key(o.partition))
}

// HandleResponse implements Operation.
func (o *rowOperation) HandleResponse(response *proto.Response) OpResult {
	if !o.kind.Writes() {
		if err := o.verify(&response.Rows); err != nil {
			return OpResult{Err: err}
		}
	}
	return OpResult{Partitions: 1, Rows: int(o.rows)}
}

// verify compares the returned rows with what was written.
func (o *rowOperation) verify(rows *proto.Rows) error {
	want := int(o.rows)
	if o.kind == Missing {
		want = 0
	}
	if rows.Count < want {
		return &Mismatch{Lost, fmt.Sprintf("%d rows, %d expected", rows.Count, want)}
	}
	if rows.Count > want {
		return &Mismatch{Corrupt, fmt.Sprintf("%d rows, %d expected", rows.Count, want)}
	}
	if o.load.skipVerify {
		return nil
	}
	if want > 0 && rows.Width != len(o.cells) {
		return &Mismatch{Corrupt, fmt.Sprintf("%d columns, %d expected", rows.Width, len(o.cells))}
	}
	for i := uint64(0); rows.NextRow(o.cells); i++ {
		if err := o.compare(o.operation.row + i); err != nil {
			return err
		}
	}
	return rows.Err()
}

// compare checks o.cells against the expected row, and classifies a difference as stale or corrupt.
func (o *rowOperation) compare(row uint64) error {
	w := &o.load.Workload
	o.fillWant(row, w.Revision)
	column := o.differs()
	if column < 0 {
		return nil
	}
	size := w.Table.ColumnBytes
	text := fmt.Sprintf("column c%d: expected %q, actual %s", column, o.want[column*size:(column+1)*size],
		cellText(o.cells[column]))
	if o.kind == Slice {
		text = fmt.Sprintf("row %d, %s", row, text)
	}
	for back := uint64(1); back <= min(w.Revision, staleRevisionsMax); back++ {
		if o.fillWant(row, w.Revision-back); o.differs() < 0 {
			return &Mismatch{Stale, fmt.Sprintf("%s (revision %d)", text, w.Revision-back)}
		}
	}
	return &Mismatch{Corrupt, text}
}

// staleRevisionsMax is how many earlier revisions a wrong row is compared with, to find out whether it is stale or
// corrupt.
const staleRevisionsMax = 16

func cellText(cell []byte) string {
	if cell == nil {
		return "null"
	}
	return strconv.Quote(string(cell))
}

func (o *rowOperation) fillWant(row, revision uint64) {
	o.load.Table.fill(o.want, o.partition, row, revision)
}

// differs returns the first column in which o.cells differs from o.want, or -1.
func (o *rowOperation) differs() int {
	size := o.load.Table.ColumnBytes
	for i, cell := range o.cells {
		if string(cell) != string(o.want[i*size:(i+1)*size]) {
			return i
		}
	}
	return -1
}
