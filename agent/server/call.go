package server

import (
	"errors"

	"helenus"
	"helenus/agent/query"
	"helenus/agent/tracing"
	"helenus/internal/assert"
	"helenus/internal/budget"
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
		c.respondError(e.Version, e.Stream, refused)
		return
	}
	k := c.server.calls.Get().(*call)
	k.conn = c
	k.stream = e.Stream
	k.cost = cost
	k.body = append(k.body[:0], e.Body...)
	e.Body = k.body
	k.warning = warning
	if err := k.take(e); err != nil {
		k.failed(err)
		return
	}
	c.execute(&k.request)
}

// compileBytes returns the memory for parsing and planning the statements in a frame. It is charged together with the
// body, because requests that waited for it separately would hold memory while they wait.
func (s *Server) compileBytes(e proto.Envelope) (n int) {
	var caught error
	defer assert.Recover(&caught) // take reports errors, when it decodes the frame again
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
func (k *call) take(e proto.Envelope) (err error) {
	defer assert.Recover(&err)
	if err := k.decoded.Decode(e); err != nil {
		return err
	}
	k.fill(e)
	o := &k.conn.server.opts
	if asked := e.Flags&proto.FlagTracing != 0; asked || (o.Tracer != nil && o.Tracer.Sampled()) {
		k.trace(asked)
	}
	return nil
}

// admit charges a request to the memory budget before its body is copied. It returns false if the budget is exhausted.
func (c *conn) admit(cost int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if need := c.owedLocked() + cost - c.charged; need > 0 {
		n := max(need, chargeBytes)
		if !c.charge(n) {
			if n = need; !c.charge(n) {
				return false
			}
		}
		c.charged += n
	}
	c.inFlight++
	c.bodies += cost
	c.pressed = c.out.Len() >= flushBytes || c.fullLocked()
	return true
}

// fill turns the decoded frame into a request.
func (k *call) fill(e proto.Envelope) {
	d, r := &k.decoded, &k.request
	r.Session, r.Owner = &k.conn.session, k
	k.rows.call = k
	r.Out, r.Memory = &k.rows, &k.memory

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
	k.values = k.values[:0]
	k.params(&d.Params)
	if e.Op == proto.OpPrepare {
		r.Params.Keyspace = string(d.Keyspace)
	}

	r.Batch = r.Batch[:0]
	for i := range d.Batch {
		item := &d.Batch[i]
		r.Batch = append(r.Batch, query.BatchItem{Text: string(item.Text), ID: item.ID, Values: k.convert(item.Values)})
	}
}

func (k *call) params(p *proto.Params) {
	r := &k.request.Params
	*r = query.Params{
		Consistency:       p.Consistency,
		SerialConsistency: p.Serial,
		Values:            k.convert(p.Values),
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
		k.names = k.names[:0]
		for _, n := range p.Names {
			k.names = append(k.names, string(n))
		}
		r.Names = k.names
	}
}

// convert converts bound values to query.Value without copying their bytes.
func (k *call) convert(in []proto.Value) []query.Value {
	at := len(k.values)
	for _, v := range in {
		k.values = append(k.values, query.Value(v))
	}
	return k.values[at:len(k.values):len(k.values)]
}

// RequestDone implements query.RequestOwner. It encodes the response and queues it on the connection.
func (k *call) RequestDone(r *query.Request) {
	if k.traced != nil {
		k.endTrace(r)
		return
	}
	if r.Result.Abandoned {
		k.abandon(r.Result.Err)
		return
	}
	if err := k.encode(r); err != nil {
		k.failed(err)
		return
	}
	k.send(proto.OpResult)
}

// encode encodes the response. If it returns an error, the caller sends that instead.
func (k *call) encode(r *query.Request) (err error) {
	defer assert.Recover(&err)
	k.extras.Warnings = r.Result.Warnings
	if k.warning != "" {
		k.extras.Warnings = append([]string{k.warning}, r.Result.Warnings...)
	}
	v := proto.Version(r.Session.Version)
	switch res := &r.Result; res.Kind {
	case query.ResultError:
		return res.Err
	case query.ResultVoid:
		k.response = proto.AppendVoid(k.response[:0])
	case query.ResultSetKeyspace:
		keyspace := res.Keyspace
		k.conn.keyspace.Store(&keyspace)
		k.response = proto.AppendSetKeyspace(k.response[:0], keyspace)
	case query.ResultPrepared:
		k.response = appendPrepared(k.response[:0], v, res.Prepared)
	case query.ResultSchemaChange:
		change := proto.SchemaChange(res.Change)
		k.response = proto.AppendSchemaChange(k.response[:0], v, &change)
	}
	return nil
}

// failed sends an error response.
func (k *call) failed(err error) {
	var told *helenus.Error
	if !errors.As(err, &told) {
		told = helenus.Errorf(helenus.CodeServer, "%s", err.Error())
		var caught *assert.Panic
		if errors.As(err, &caught) {
			k.conn.server.opts.Panics.Report(caught, "client", k.conn.session.Client, "statement",
				parse.HidePassword(k.request.Text))
		}
	}
	k.conn.server.stats.Errors.Add(1)
	k.response = proto.AppendError(k.response[:0], k.conn.version, told)
	k.send(proto.OpError)
}

// abandon responds to a request that was aborted by a panic. Other goroutines may still write to the call, so its
// buffers are not used and it is not returned to the pool.
func (k *call) abandon(err *helenus.Error) {
	c := k.conn
	c.server.stats.Errors.Add(1)
	c.deliver(k, proto.OpError, proto.AppendError(nil, c.version, err), nil)
	k.memory.Close()
}

// send queues the response and returns the call to the pool. It never waits for the client, because it may run on a
// shared goroutine such as the commit log's.
func (k *call) send(op proto.Opcode) {
	c, large := k.conn, k.memory.Covers(pooledReadBytes)
	c.deliver(k, op, k.response, &k.extras)
	if !large {
		k.release(&c.server.calls)
	}
}

// deliver queues a call's response and removes the call from the in-flight counts.
func (c *conn) deliver(k *call, op proto.Opcode, answer []byte, x *proto.Extras) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight--
	c.bodies -= k.cost
	c.queued.Add(k.memory.End())
	if c.closed {
		c.queued.Release()
	}
	c.appendLocked(proto.Header{Version: c.version, Response: true, Stream: k.stream, Op: op}, answer, x)
	c.wakeWriterLocked()
	if c.closed {
		c.cond.Signal() // no write will follow, and end is waiting for the last call
	}
}

func (k *call) release(pool *checked.Pool) {
	if cap(k.body) > bodyMax || cap(k.values) > valuesMax {
		return // do not let one large request pin its buffers in the pool
	}
	if cap(k.response) > bodyMax {
		k.response = nil
	}
	checked.Poison(k.body)
	checked.Poison(k.response)
	clear(k.names)
	r := &k.request
	clear(r.Batch)
	r.Session = nil
	r.Trace = nil
	r.Text = ""
	r.Result = query.Result{}
	k.conn = nil
	k.extras = proto.Extras{}
	k.traced = nil
	k.warning = ""
	pool.Put(k)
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
