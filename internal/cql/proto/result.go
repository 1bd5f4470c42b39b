package proto

import (
	"encoding/binary"
	"slices"

	"helenus/internal/bufpool"
	"helenus/internal/cql/types"
)

// ResultKind is the kind of a RESULT message (section 4.2.5).
type ResultKind int32

// The kinds of result.
const (
	ResultVoid         ResultKind = 1
	ResultRows         ResultKind = 2
	ResultSetKeyspace  ResultKind = 3
	ResultPrepared     ResultKind = 4
	ResultSchemaChange ResultKind = 5
)

// The flags in the metadata of a rows result (section 4.2.5.2).
const (
	metaGlobal  = 0x01
	metaMore    = 0x02
	metaNone    = 0x04
	metaChanged = 0x08
)

// Column holds the name and type of a result column or of a bind marker.
type Column struct {
	Keyspace, Table, Name string
	Type                  *types.Type
}

// Columns is result metadata encoded for one protocol version. It is encoded once per prepared statement and appended
// to every response.
type Columns struct {
	count  int
	global bool
	specs  []byte
}

// EncodeColumns encodes cols for version v.
func EncodeColumns(v Version, cols []Column) *Columns {
	c := &Columns{count: len(cols), global: len(cols) > 0}
	for i := range cols {
		if cols[i].Keyspace != cols[0].Keyspace || cols[i].Table != cols[0].Table {
			c.global = false
		}
	}
	if c.global {
		c.specs = appendString(appendString(c.specs, cols[0].Keyspace), cols[0].Table)
	}
	for i := range cols {
		if !c.global {
			c.specs = appendString(appendString(c.specs, cols[i].Keyspace), cols[i].Table)
		}
		c.specs = appendOption(appendString(c.specs, cols[i].Name), v, cols[i].Type)
	}
	return c
}

// Len returns the number of columns.
func (c *Columns) Len() int { return c.count }

func (c *Columns) flags() int {
	if c.global {
		return metaGlobal
	}
	return 0
}

// RowsHead holds the metadata that precedes the rows of a result.
type RowsHead struct {
	Columns *Columns
	// Skip omits the column metadata. Clients request this when they know the columns from PREPARE.
	Skip bool
	// NewID is the new result metadata ID, set if the client's ID was stale (v5). It overrides Skip, because the client
	// then needs the new columns.
	NewID []byte
	// PagingState should be set here if it is known before the rows are written. Passing it to End also works, but all
	// rows must then be moved to make space for it.
	PagingState []byte
}

// RowsWriter encodes a RESULT message with rows into a buffer, one cell at a time. The zero value is ready to use.
// Begin resets it, so one writer can encode many results without allocating.
type RowsWriter struct {
	buf     []byte
	flagsAt int // offset of the metadata flags
	stateAt int // offset at which the paging state goes
	countAt int
	rows    int
	hasMore bool
}

// Begin appends everything before the first row to dst.
func (w *RowsWriter) Begin(dst []byte, head RowsHead) {
	*w = RowsWriter{hasMore: head.PagingState != nil}
	dst = appendI32(dst, int(ResultRows))

	w.flagsAt = len(dst)
	flags := 0
	skip := head.Skip && head.NewID == nil
	if skip {
		flags = metaNone
	} else {
		flags = head.Columns.flags()
	}
	if head.NewID != nil {
		flags |= metaChanged
	}
	if w.hasMore {
		flags |= metaMore
	}
	dst = appendI32(appendI32(dst, flags), head.Columns.count)

	w.stateAt = len(dst)
	if w.hasMore {
		dst = appendBytes(dst, head.PagingState)
	}
	if head.NewID != nil {
		dst = appendString(dst, head.NewID)
	}
	if !skip {
		dst = append(dst, head.Columns.specs...)
	}

	w.countAt = len(dst)
	w.buf = appendI32(dst, 0)
}

// Cell appends one value of the current row; nil is null.
func (w *RowsWriter) Cell(value []byte) { w.buf = appendBytes(bufpool.Grow(w.buf, len(value)), value) }

// EndRow completes a row, which must have one cell per column.
func (w *RowsWriter) EndRow() { w.rows++ }

// Rows returns the number of rows completed.
func (w *RowsWriter) Rows() int { return w.rows }

// SizeBytes returns the size of the rows so far.
func (w *RowsWriter) SizeBytes() int { return len(w.buf) - w.countAt - 4 }

// End completes the result and returns the buffer. If Begin had no paging state, a non-nil pagingState is inserted
// before the column metadata.
func (w *RowsWriter) End(pagingState []byte) []byte {
	buf := w.buf
	binary.BigEndian.PutUint32(buf[w.countAt:], uint32(w.rows))
	if pagingState != nil && !w.hasMore {
		buf[w.flagsAt+3] |= metaMore
		buf = openGap(buf, w.stateAt, 4+len(pagingState))
		appendBytes(buf[:w.stateAt], pagingState)
	}
	w.buf = nil
	return buf
}

// openGap inserts n bytes at offset at.
func openGap(buf []byte, at, n int) []byte {
	end := len(buf)
	buf = slices.Grow(buf, n)[:end+n]
	copy(buf[at+n:], buf[at:end])
	return buf
}

// AppendVoid appends a RESULT without contents.
func AppendVoid(dst []byte) []byte { return appendI32(dst, int(ResultVoid)) }

// AppendSetKeyspace appends the RESULT of USE.
func AppendSetKeyspace(dst []byte, keyspace string) []byte {
	return appendString(appendI32(dst, int(ResultSetKeyspace)), keyspace)
}

// Prepared is the response to PREPARE, for encoding.
type Prepared struct {
	ID       []byte
	ResultID []byte // v5
	Params   *Columns
	// KeyIndexes are the indexes in Params of the partition key columns (v4 and later). It is empty unless the whole
	// key is bound.
	KeyIndexes []int
	Result     *Columns // nil when the statement returns no rows
}

// AppendPrepared appends the RESULT of PREPARE.
func AppendPrepared(dst []byte, v Version, p *Prepared) []byte {
	dst = appendString(appendI32(dst, int(ResultPrepared)), p.ID)
	if v >= V5 {
		dst = appendString(dst, p.ResultID)
	}
	dst = appendI32(appendI32(dst, p.Params.flags()), p.Params.count)
	if v >= V4 {
		dst = appendI32(dst, len(p.KeyIndexes))
		for _, i := range p.KeyIndexes {
			dst = appendU16(dst, i)
		}
	}
	dst = append(dst, p.Params.specs...)
	if p.Result == nil || p.Result.count == 0 {
		return appendI32(appendI32(dst, metaNone), 0)
	}
	dst = appendI32(appendI32(dst, p.Result.flags()), p.Result.count)
	return append(dst, p.Result.specs...)
}

// SchemaChange describes a schema change, in a RESULT or an EVENT.
type SchemaChange struct {
	Change   string // CREATED, UPDATED, DROPPED
	Target   string // KEYSPACE, TABLE, TYPE, FUNCTION, AGGREGATE
	Keyspace string
	Name     string   // empty for a keyspace
	Args     []string // functions and aggregates
}

// AppendSchemaChange appends the RESULT of a statement that changed the schema.
func AppendSchemaChange(dst []byte, v Version, c *SchemaChange) []byte {
	return appendChange(appendI32(dst, int(ResultSchemaChange)), v, c)
}

func appendChange(dst []byte, v Version, c *SchemaChange) []byte {
	callable := c.Target == "FUNCTION" || c.Target == "AGGREGATE"
	if callable && v < V4 {
		// v3 has no functions, so report a keyspace update instead.
		return appendString(appendString(appendString(dst, "UPDATED"), "KEYSPACE"), c.Keyspace)
	}
	dst = appendString(appendString(appendString(dst, c.Change), c.Target), c.Keyspace)
	if c.Target == "KEYSPACE" {
		return dst
	}
	dst = appendString(dst, c.Name)
	if callable {
		dst = appendStrings(dst, c.Args)
	}
	return dst
}
