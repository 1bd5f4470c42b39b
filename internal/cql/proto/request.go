package proto

import (
	"math"

	"helenus"
)

// ParamFlags say which optional fields of Params are present (section 4.1.4).
type ParamFlags uint32

// The parameter flags. The encoder derives those for values, names, page size, paging state and keyspace from the
// fields. Callers set the others.
const (
	ParamValues       ParamFlags = 0x001
	ParamSkipMetadata ParamFlags = 0x002
	ParamPageSize     ParamFlags = 0x004
	ParamPagingState  ParamFlags = 0x008
	ParamSerial       ParamFlags = 0x010
	ParamTimestamp    ParamFlags = 0x020
	ParamNames        ParamFlags = 0x040
	ParamKeyspace     ParamFlags = 0x080
	ParamNow          ParamFlags = 0x100
)

// Params are the parameters of a QUERY or EXECUTE request, such as the consistency level and the bound values. A BATCH
// request ends with the same structure.
type Params struct {
	Flags       ParamFlags
	Consistency helenus.Consistency
	Values      []Value
	Names       [][]byte // parallel to Values; empty when they are positional
	PageSize    int32    // 0 if absent
	PagingState []byte   // nil if absent
	Serial      helenus.Consistency
	Timestamp   helenus.Timestamp // when ParamTimestamp is set
	Keyspace    []byte            // nil if absent
	Now         int32             // seconds since 1970, when ParamNow is set
}

// Has reports whether all of the flags are set.
func (p *Params) Has(f ParamFlags) bool { return p.Flags&f == f }

// reset clears p but keeps the capacity of its slices.
func (p *Params) reset() {
	*p = Params{Values: p.Values[:0], Names: p.Names[:0], Serial: helenus.Serial}
}

// BatchType is the kind of a BATCH.
type BatchType uint8

// The types of batch.
const (
	BatchLogged   BatchType = 0
	BatchUnlogged BatchType = 1
	BatchCounter  BatchType = 2
)

// BatchItem is one statement of a batch.
type BatchItem struct {
	Text   []byte // sent if ID is nil
	ID     []byte
	Values []Value
}

// Option is one key and value of STARTUP.
type Option struct{ Key, Value string }

// Request holds the contents of a request of any opcode. A Request can be reused for the next Decode, which then needs
// no allocation. Its byte slices point into the envelope's body.
type Request struct {
	Header
	Payload Payload

	Text     []byte // QUERY, PREPARE
	Keyspace []byte // PREPARE in v5; nil if absent
	ID       []byte // EXECUTE
	ResultID []byte // EXECUTE in v5: the result metadata the client knows
	Params   Params // QUERY, EXECUTE, BATCH

	BatchType BatchType
	Batch     []BatchItem

	Options []Option // STARTUP
	Events  []string // REGISTER
	Token   []byte   // AUTH_RESPONSE; nil is null

	batchValues []Value // backs the values of Batch
}

// Decode decodes a request. An error should be sent to the client; the connection remains usable.
func (re *Request) Decode(e Envelope) *helenus.Error {
	re.reset(e.Header)
	r := reader{b: e.Body}
	if e.Response || !e.Op.IsRequest() {
		return wrongOpcode(e.Op)
	}

	if e.Flags&FlagPayload != 0 {
		if e.Version < V4 {
			return protocolErrorf("Received frame with CUSTOM_PAYLOAD flag for native protocol version < 4")
		}
		re.Payload = r.payload()
	}

	switch e.Op {
	case OpStartup:
		re.startup(&r)
	case OpQuery:
		re.Text = r.text(r.long())
		re.Params.decode(&r, e.Version)
	case OpPrepare:
		re.prepare(&r, e.Version)
	case OpExecute:
		re.ID = r.short()
		if e.Version >= V5 {
			re.ResultID = r.short()
		}
		re.Params.decode(&r, e.Version)
	case OpBatch:
		re.batch(&r, e.Version)
	case OpRegister:
		re.Events = r.strings()
	case OpAuthResponse:
		re.Token = r.bytes()
	}
	return r.err
}

// opcodeCount is one more than the highest opcode. Opcode 4, the CREDENTIALS message of protocol v1, no longer exists.
const opcodeCount = 0x11

func wrongOpcode(o Opcode) *helenus.Error {
	if o >= opcodeCount || o == 4 {
		return protocolErrorf("Unknown opcode %d", uint8(o))
	}
	return protocolErrorf("Wrong protocol direction (expected RESPONSE, got REQUEST) for opcode %d (%s)", uint8(o), o)
}

func (re *Request) reset(h Header) {
	p := re.Params
	p.reset()
	*re = Request{Header: h, Params: p, Batch: re.Batch[:0], batchValues: re.batchValues[:0], Options: re.Options[:0]}
}

func (re *Request) startup(r *reader) {
	n := r.count(int(r.u16()), 4, "options")
	for range n {
		o := Option{Key: r.string(), Value: r.string()}
		if r.err != nil {
			return
		}
		re.Options = append(re.Options, o)
	}
}

func (re *Request) prepare(r *reader, v Version) {
	re.Text = r.text(r.long())
	if v < V5 {
		return
	}
	if r.i32()&prepareKeyspace != 0 {
		re.Keyspace = r.text(r.short())
	}
}

const prepareKeyspace = 0x01

func (re *Request) batch(r *reader, v Version) {
	re.BatchType = BatchType(r.u8())
	if re.BatchType > BatchCounter {
		r.fail("Invalid BATCH message type %d", re.BatchType)
	}

	n := r.count(int(r.u16()), 5, "statements")
	for range n {
		var it BatchItem
		switch kind := r.u8(); kind {
		case 0:
			it.Text = r.text(r.long())
		case 1:
			it.ID = r.short()
		default:
			r.fail("Invalid query kind in BATCH messages. Must be 0 or 1 but got %d", int8(kind))
		}

		// If batchValues is reallocated, earlier items keep pointing to the old array. That is safe, since it is never
		// written again.
		from := len(re.batchValues)
		for range r.count(int(r.u16()), 4, "values") {
			re.batchValues = append(re.batchValues, r.value(v))
		}
		if r.err != nil {
			return
		}

		it.Values = re.batchValues[from:len(re.batchValues):len(re.batchValues)]
		re.Batch = append(re.Batch, it)
	}

	re.Params.decode(r, v)
	if re.Params.Has(ParamNames) {
		r.fail("Named values are not supported in BATCH messages")
	}
}

func (p *Params) decode(r *reader, v Version) {
	p.Consistency = r.consistency()
	if v.flagWidth() == 4 {
		p.Flags = ParamFlags(r.i32())
	} else {
		p.Flags = ParamFlags(r.u8())
	}

	if p.Has(ParamValues) {
		p.values(r, v)
	}
	if p.Has(ParamPageSize) {
		p.PageSize = max(0, r.i32())
	}
	if p.Has(ParamPagingState) {
		p.PagingState = r.bytes()
	}
	if p.Has(ParamSerial) {
		p.Serial = r.consistency()
	}
	if p.Has(ParamTimestamp) {
		p.Timestamp = helenus.Timestamp(r.i64())
		if p.Timestamp == math.MinInt64 {
			r.fail("Out of bound timestamp, must be in [%d, %d] (got %d)", int64(math.MinInt64+1), int64(math.MaxInt64),
				int64(p.Timestamp))
		}
	}
	if p.Has(ParamKeyspace) {
		p.Keyspace = r.text(r.short())
	}
	if p.Has(ParamNow) {
		p.Now = r.i32()
	}
}

func (p *Params) values(r *reader, v Version) {
	named := p.Has(ParamNames)
	size := 4
	if named {
		size += 2
	}
	for range r.count(int(r.u16()), size, "values") {
		if named {
			p.Names = append(p.Names, r.text(r.short()))
		}
		p.Values = append(p.Values, r.value(v))
		if r.err != nil {
			return
		}
	}
}

// Option finds a STARTUP option; empty when the client did not give it.
func (re *Request) Option(key string) string {
	for _, o := range re.Options {
		if o.Key == key {
			return o.Value
		}
	}
	return ""
}
