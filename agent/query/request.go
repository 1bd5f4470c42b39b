package query

import (
	"net/netip"
	"sync/atomic"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query/ddlplan"
	"helenus/agent/query/expr"
	"helenus/agent/query/stats"
	"helenus/agent/security/auth"
	"helenus/agent/tracing"
	"helenus/internal/budget"
	"helenus/internal/meta"
)

// Session is the state of one client connection. Only USE changes Keyspace; the connection
// runs no other request at the same time.
type Session struct {
	Client   netip.AddrPort
	Version  int // native protocol version: 4 or 5
	Keyspace string
	// Principal is the login of the connection. It is zero without authentication.
	auth.Principal
	// Closed is set when the connection has ended. Long reads then stop.
	Closed atomic.Bool
	Gate   PartitionGate // may be nil

	access atomic.Pointer[sessionAccess] // replaced when out of date
}

// SetPrincipal changes the login. No request of the session may be running.
func (s *Session) SetPrincipal(p auth.Principal) {
	s.Principal = p
	s.access.Store(nil)
}

// sessionAccess caches what a session may do under one version of the roles.
type sessionAccess struct {
	rights     *auth.Rights
	role       stats.Role
	refusedErr error // why the session may run no more statements, or nil
}

// Verb is what a request asks for.
type Verb uint8

// The verbs.
const (
	VerbQuery Verb = iota
	VerbPrepare
	VerbExecute
	VerbBatch
	VerbCells // see Cells
)

type (
	// Value is a value that a client binds to a marker.
	Value = expr.Value
	// SchemaChange describes a schema change in responses and events for clients.
	SchemaChange = ddlplan.SchemaChange
	// ColumnSpec is the name and type of a column or marker.
	ColumnSpec = expr.ColumnSpec
)

// Params are the options of QUERY, EXECUTE and BATCH.
type Params struct {
	Consistency       helenus.Consistency
	SerialConsistency helenus.Consistency // Serial when the client gave none
	Values            []Value
	Names             []string // parallel to Values; nil for positional values
	PageSize          int      // 0: no paging
	PagingState       []byte
	Timestamp         int64 // microseconds; used when HasTimestamp
	HasTimestamp      bool
	Keyspace          string // v5: overrides the session's
	NowSeconds        int64  // v5; used when HasNow
	HasNow            bool
	SkipMetadata      bool
}

// BatchKind is the kind of a BATCH frame.
type BatchKind uint8

// The kinds of batch.
const (
	BatchLogged BatchKind = iota
	BatchUnlogged
	BatchCounter
)

// BatchItem is one statement of a BATCH frame: text, or the id of a prepared one.
type BatchItem struct {
	Text   string
	ID     []byte // if nil, Text is used
	Values []Value
}

// RequestOwner is notified when a request completes.
type RequestOwner interface {
	// RequestDone is called exactly once for each Execute, possibly before Execute returns, and on any goroutine. The
	// owner may then reuse the Request, unless Result.Abandoned is set.
	RequestDone(*Request)
}

// Request is one request of a client. The owner fills in the fields above Result, calls Engine.Execute, and reads
// Result after RequestDone. In between it must not touch the Request or the memory that its slices point to.
type Request struct {
	Session *Session
	Verb    Verb
	Text    string // QUERY, PREPARE; for VerbCells, the name of the client's call
	Cells   *Cells // VerbCells
	ID      []byte // EXECUTE
	// ResultMetadataID identifies the result columns that a protocol v5 client expects.
	ResultMetadataID []byte
	Params           Params
	BatchKind        BatchKind
	Batch            []BatchItem
	Trace            *tracing.Trace // nil unless the request is traced
	Out              RowWriter
	Memory           *budget.Claim // pays for computed values and the rows of a SELECT; may be nil
	Owner            RequestOwner
	// Ticket makes the request's reads and writes wait for their places. If it is zero, they need none.
	Ticket admission.Ticket

	Result Result

	reserved reservedTimes

	// plan is the engine's private state while the request runs. It is reused with the Request.
	plan execution
}

// PreparedID returns the ID of the request's prepared statement, or of the first one of a batch. It may return nil.
func (r *Request) PreparedID() []byte {
	switch {
	case r.Verb == VerbExecute:
		return r.ID
	case r.Verb == VerbBatch && len(r.Batch) > 0:
		return r.Batch[0].ID
	}
	return nil
}

// ResultKind is the kind of a Result.
type ResultKind uint8

// The kinds of result. With ResultRows, the rows have been written to the RowWriter.
const (
	ResultVoid ResultKind = iota
	ResultRows
	ResultSetKeyspace
	ResultPrepared
	ResultSchemaChange
	ResultError
)

// Result is the outcome of a request.
type Result struct {
	Kind     ResultKind
	Err      *helenus.Error
	Keyspace string // set for ResultSetKeyspace
	Prepared *Prepared
	Change   SchemaChange
	Warnings []string
	// Abandoned is set if a panic ended the request. The owner then receives a copy of the Request that holds only the
	// error, and must not reuse the original Request.
	Abandoned bool
}

// ResultMetadata describes the columns of result rows. It is immutable and
// shared by all executions of a prepared statement.
type ResultMetadata struct {
	ID      [16]byte // changes when the columns do
	Columns []ColumnSpec

	sizeBytes int // see expr.MetadataBytes

	encoded [3]atomic.Value // by version; see Encoded
}

// Encoded returns the columns as the server encodes them for a protocol version, 3 to 5. It
// calls encode only the first time, and keeps the result.
func (m *ResultMetadata) Encoded(version int, encode func() any) any {
	at := &m.encoded[version-3]
	if v := at.Load(); v != nil {
		return v
	}
	v := encode()
	at.Store(v)
	return v
}

// Prepared is the result of PREPARE.
type Prepared struct {
	ID     [16]byte
	Params []ColumnSpec
	// KeyIndexes are the positions in Params of the partition key's columns, in key order. It is empty unless all of
	// them are bind markers.
	KeyIndexes []int
	Result     *ResultMetadata // nil when the statement returns no rows

	statement   statement
	text        string
	normalized  string // see parse.AppendNormalized
	identity    identity
	keyspace    string
	codeBytes   int                          // see expr.Compiler.CodeBytes
	detachable  bool                         // see Engine.Detach
	generates   bool                         // see expr.Compiler.Generates
	used        atomic.Bool                  // executed since the cache last considered evicting it
	audited     atomic.Pointer[[]auditEntry] // nil until the statement is first audited
	schemaEpoch meta.Epoch                   // of the State that it was compiled for
}

// RowWriter takes a result's rows. If a read has to be repeated, Begin is called again, which
// discards what was written.
type RowWriter interface {
	// Begin starts a result. metadataChanged means that a protocol v5 client has stale result metadata. The client is
	// then sent the metadata even if skipMetadata is set.
	Begin(meta *ResultMetadata, skipMetadata, metadataChanged bool)
	// Cell adds one value of the current row; nil is null. The bytes are copied.
	Cell(value []byte)
	// EndRow completes the current row.
	EndRow()
	// SizeBytes returns how many bytes were written since Begin.
	SizeBytes() int
	// End completes the result; pagingState is nil on the last page.
	End(pagingState []byte)
}

func newResultMetadata(columns []ColumnSpec) *ResultMetadata {
	return &ResultMetadata{ID: metadataID(columns), Columns: columns, sizeBytes: expr.MetadataBytes(columns)}
}

// reservedTimes are the times that Detach has taken from the clock for a write. Each is 0 if it has taken none.
type reservedTimes struct {
	writeMicros  int64 // the write timestamp
	uniqueMicros int64 // the time of now()
}
