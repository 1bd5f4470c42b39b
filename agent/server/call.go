package server

import (
	"errors"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query"
	"helenus/agent/tracing"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/bufpool"
	"helenus/internal/checked"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
)

// call is one client request in flight. Calls are pooled. A call owns the request body, which the bound values point
// into, and the response buffer.
type call struct {
	conn   *conn
	stream int16
	cost   int // bytes charged to the memory budget

	body     []byte
	decoded  proto.Request
	request  query.Request
	values   []query.Value
	names    []string
	response []byte
	rows     rowWriter
	memory   budget.Claim
	extras   proto.Extras
	traced   *tracing.Trace // nil once it has ended
	warning  string         // backpressure warning, sent before the engine's warnings
}

const (
	// callBytes is the fixed charge per call: the struct itself plus an allowance for the engine's state.
	callBytes = 4 << 10
	// shortBodyBytes is the size up to which a request is charged only callBytes for parsing and planning.
	shortBodyBytes = 1 << 10
	// bodyMax and valuesMax limit the buffers that a pooled call retains.
	bodyMax   = 64 << 10
	valuesMax = 1 << 10
	// pooledReadBytes is the size of a read above which its call is not reused. The engine's state in the call may
	// still point into the rows.
	pooledReadBytes = 4 << 20
)

// start runs a QUERY, PREPARE, EXECUTE or BATCH. The call may complete and be reused before Execute returns, so it must
// not be touched afterwards.
func (c *conn) start(e proto.Envelope) {
	cost := callBytes + len(e.Body)
	if len(e.Body) > shortBodyBytes && e.Op != proto.OpExecute {
		cost += c.server.compileBytes(e)
	}
	warning, refused := c.enter(len(e.Body), cost)
	if refused != nil {
		c.countRefusal(peekPreparedID(e), refused)
		c.respondError(e.Version, e.Stream, refused)
		return
	}
	k := c.server.calls.Get().(*call)
	k.conn = c
	k.stream = e.Stream
	k.cost = cost
	k.body = append(bufpool.Grow(k.body[:0], len(e.Body)), e.Body...)
	e.Body = k.body
	k.warning = warning
	k.request.Ticket = c.ticket()
	if err := k.take(e); err != nil {
		k.failed(err)
		return
	}
	if !c.rejectEarly(k) {
		c.execute(&k.request)
	}
}

// compileBytes returns the memory for parsing and planning the statements in a frame. It is charged together with the
// body, because requests that waited for it separately would hold memory while they wait.
func (s *Server) compileBytes(e proto.Envelope) (n int) {
	var panicErr error
	defer assert.Recover(&panicErr) // take reports errors, when it decodes the frame again
	k := s.calls.Get().(*call)
	if k.decoded.Decode(e) != nil {
		return 0
	}
	n = query.CompileBytes(k.decoded.Text)
	for i := range k.decoded.Batch {
		if text := k.decoded.Batch[i].Text; len(text) > 0 {
			n += query.CompileBytes(text)
		}
	}
	if cap(k.decoded.Batch) <= valuesMax {
		s.calls.Put(k)
	}
	return n
}

// take decodes a frame into the call's request.
func (ca *call) take(e proto.Envelope) (err error) {
	defer assert.Recover(&err)
	if err := ca.decoded.Decode(e); err != nil {
		return err
	}
	ca.fill(e)
	o := &ca.conn.server.opts
	if asked := e.Flags&proto.FlagTracing != 0; asked || (o.Tracer != nil && o.Tracer.Sampled()) {
		ca.trace(asked)
	}
	return nil
}

// admit charges a request to the memory budget before its body is copied. It returns false if the budget is exhausted.
func (c *conn) admit(cost int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if need := c.owedLocked() + cost - c.charged; need > 0 {
		if c.exceedsMemoryShare() {
			return false
		}
		n := max(need, chargeBytes)
		if !c.charge(n) {
			if n = need; !c.charge(n) {
				return false
			}
		}
		c.charged += n
		c.reportMemoryLocked()
	}
	c.inFlight++
	c.bodies += cost
	c.pressed = c.out.Len() >= flushBytes || c.fullLocked()
	return true
}

// fill turns the decoded frame into a request.
func (ca *call) fill(e proto.Envelope) {
	d, r := &ca.decoded, &ca.request
	r.Session, r.Owner = &ca.conn.session, ca
	ca.rows.call = ca
	r.Out, r.Memory = &ca.rows, &ca.memory

	switch e.Op {
	case proto.OpQuery:
		r.Verb = query.VerbQuery
	case proto.OpPrepare:
		r.Verb = query.VerbPrepare
	case proto.OpExecute:
		r.Verb = query.VerbExecute
	case proto.OpBatch:
		r.Verb = query.VerbBatch
		r.BatchKind = query.BatchKind(d.BatchType)
	}

	r.Text = string(d.Text)
	r.ID = d.ID
	r.ResultMetadataID = d.ResultID
	ca.values = ca.values[:0]
	ca.params(&d.Params)
	if e.Op == proto.OpPrepare {
		r.Params.Keyspace = string(d.Keyspace)
	}

	r.Batch = r.Batch[:0]
	for i := range d.Batch {
		item := &d.Batch[i]
		r.Batch = append(
			r.Batch,
			query.BatchItem{Text: string(item.Text), ID: item.ID, Values: ca.convert(item.Values)},
		)
	}
}

func (ca *call) params(p *proto.Params) {
	r := &ca.request.Params
	*r = query.Params{
		Consistency:       p.Consistency,
		SerialConsistency: p.Serial,
		Values:            ca.convert(p.Values),
		PageSize:          int(p.PageSize),
		PagingState:       p.PagingState,
		Timestamp:         int64(p.Timestamp),
		HasTimestamp:      p.Has(proto.ParamTimestamp),
		Keyspace:          string(p.Keyspace),
		NowSeconds:        int64(p.Now),
		HasNow:            p.Has(proto.ParamNow),
		SkipMetadata:      p.Has(proto.ParamSkipMetadata),
	}
	if len(p.Names) > 0 {
		ca.names = ca.names[:0]
		for _, n := range p.Names {
			ca.names = append(ca.names, string(n))
		}
		r.Names = ca.names
	}
}

// convert converts bound values to query.Value without copying their bytes.
func (ca *call) convert(in []proto.Value) []query.Value {
	at := len(ca.values)
	for _, v := range in {
		ca.values = append(ca.values, query.Value(v))
	}
	return ca.values[at:len(ca.values):len(ca.values)]
}

// RequestDone implements query.RequestOwner. It encodes the response and queues it on the connection.
func (ca *call) RequestDone(r *query.Request) {
	if ca.traced != nil {
		ca.endTrace(r)
		return
	}
	if r.Result.Abandoned {
		ca.abandon(r.Result.Err)
		return
	}
	if err := ca.encode(r); err != nil {
		ca.failed(err)
		return
	}
	ca.send(proto.OpResult)
}

// encode encodes the response. If it returns an error, the caller sends that instead.
func (ca *call) encode(r *query.Request) (err error) {
	defer assert.Recover(&err)
	ca.extras.Warnings = r.Result.Warnings
	if ca.warning != "" {
		ca.extras.Warnings = append([]string{ca.warning}, r.Result.Warnings...)
	}
	v := proto.Version(r.Session.Version)
	switch res := &r.Result; res.Kind {
	case query.ResultError:
		return res.Err
	case query.ResultVoid:
		ca.response = proto.AppendVoid(ca.response[:0])
	case query.ResultSetKeyspace:
		keyspace := res.Keyspace
		ca.conn.keyspace.Store(&keyspace)
		ca.response = proto.AppendSetKeyspace(ca.response[:0], keyspace)
	case query.ResultPrepared:
		ca.response = appendPrepared(ca.response[:0], v, res.Prepared)
	case query.ResultSchemaChange:
		change := proto.SchemaChange(res.Change)
		ca.response = proto.AppendSchemaChange(ca.response[:0], v, &change)
	}
	return nil
}

// failed sends an error response.
func (ca *call) failed(err error) {
	codedErr, isCoded := errors.AsType[*helenus.Error](err)
	if !isCoded {
		codedErr = helenus.Errorf(helenus.CodeServer, "%s", err.Error())
		var panicErr *assert.Panic
		if errors.As(err, &panicErr) {
			ca.conn.server.opts.Panics.Report(panicErr, "client", ca.conn.session.Client, "statement",
				parse.HidePassword(ca.request.Text))
		}
	}
	ca.conn.server.stats.Errors.Add(1)
	ca.response = proto.AppendError(ca.response[:0], ca.conn.version, codedErr)
	ca.send(proto.OpError)
}

// abandon responds to a request that was aborted by a panic. Other goroutines may still write to the call, so its
// buffers are not used and it is not returned to the pool.
func (ca *call) abandon(err *helenus.Error) {
	c := ca.conn
	c.server.stats.Errors.Add(1)
	c.deliver(ca, proto.OpError, proto.AppendError(nil, c.version, err), nil)
	ca.memory.Close()
}

// send queues the response and returns the call to the pool. It never waits for the client, because it may run on a
// shared goroutine such as the commit log's.
func (ca *call) send(op proto.Opcode) {
	c, large := ca.conn, ca.memory.Covers(pooledReadBytes)
	response := ca.response
	if isAdopted(response) {
		ca.response = nil
	}
	c.deliver(ca, op, response, &ca.extras)
	if !large {
		ca.release(&c.server.calls)
	}
}

// isAdopted reports whether deliver takes over the buffer of a response, instead of copying from it. A response that is
// much smaller than its buffer is copied, because a slow client would hold memory for which it is not charged.
func isAdopted(response []byte) bool {
	return len(response) > bodyMax && cap(response) <= 2*len(response)
}

// deliver queues a call's response and removes the call from the in-flight counts. See isAdopted.
func (c *conn) deliver(k *call, op proto.Opcode, answer []byte, x *proto.Extras) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight--
	c.bodies -= k.cost
	c.queued.Add(k.memory.End())
	if c.closed {
		c.queued.Release()
	}
	h := proto.Header{Version: c.version, Response: true, Stream: k.stream, Op: op}
	if isAdopted(answer) {
		c.adoptLocked(h, answer, x)
	} else {
		c.appendLocked(h, answer, x)
	}
	c.wakeWriterLocked()
	if c.closed {
		c.cond.Signal() // no write will follow, and end is waiting for the last call
	}
}

func (ca *call) release(pool *checked.Pool) {
	if cap(ca.body) > bodyMax || cap(ca.values) > valuesMax {
		bufpool.Put(ca.body)
		return // do not let one large request pin its buffers in the pool
	}
	if cap(ca.response) > bodyMax {
		ca.response = nil
	}
	checked.Poison(ca.body)
	checked.Poison(ca.response)
	clear(ca.names)
	r := &ca.request
	clear(r.Batch)
	r.Session = nil
	r.Ticket = admission.Ticket{}
	r.Trace = nil
	r.Text = ""
	r.Result = query.Result{}
	ca.conn = nil
	ca.extras = proto.Extras{}
	ca.traced = nil
	ca.warning = ""
	pool.Put(ca)
}

// rowWriter encodes result rows into the call's response buffer.
type rowWriter struct {
	proto.RowsWriter
	call *call
}

// Begin implements query.RowWriter.
func (w *rowWriter) Begin(meta *query.ResultMetadata, skip, changed bool) {
	v := proto.Version(w.call.request.Session.Version)
	head := proto.RowsHead{Columns: columns(meta, v), Skip: skip}
	if changed {
		head.NewID = meta.ID[:]
	}
	w.RowsWriter.Begin(w.call.response[:0], head)
}

// End implements query.RowWriter.
func (w *rowWriter) End(pagingState []byte) { w.call.response = w.RowsWriter.End(pagingState) }

func columns(meta *query.ResultMetadata, v proto.Version) *proto.Columns {
	return meta.Encoded(int(v), func() any {
		return proto.EncodeColumns(v, protoColumns(meta.Columns))
	}).(*proto.Columns)
}

func protoColumns(in []query.ColumnSpec) []proto.Column {
	out := make([]proto.Column, len(in))
	for i, c := range in {
		out[i] = proto.Column(c)
	}
	return out
}

func appendPrepared(dst []byte, v proto.Version, p *query.Prepared) []byte {
	a := proto.Prepared{ID: p.ID[:], KeyIndexes: p.KeyIndexes, Params: proto.EncodeColumns(v, protoColumns(p.Params))}
	if p.Result != nil {
		a.ResultID, a.Result = p.Result.ID[:], columns(p.Result, v)
	}
	return proto.AppendPrepared(dst, v, &a)
}
