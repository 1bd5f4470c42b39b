package server

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/query"
	"helenus/agent/tracing"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
)

// control handles OPTIONS, STARTUP, REGISTER and AUTH_RESPONSE.
func (c *conn) control(e proto.Envelope) {
	q := &c.request
	switch e.Op {
	case proto.OpOptions:
		c.respond(e.Version, e.Stream, proto.OpSupported, proto.AppendSupported(nil, []proto.Support{
			{Key: "PROTOCOL_VERSIONS", Values: proto.SupportedVersions()},
			{Key: "COMPRESSION", Values: proto.SupportedCompressions()},
			{Key: "CQL_VERSION", Values: []string{helenus.CQLVersion}},
		}))
	case proto.OpStartup:
		c.startup(e, q)
	case proto.OpRegister:
		c.register(e, q)
	case proto.OpAuthResponse:
		c.login(e, q)
	}
}

// startup negotiates compression and framing. They take effect after the response to STARTUP.
func (c *conn) startup(e proto.Envelope, q *proto.Request) {
	if c.ready {
		c.respondError(e.Version, e.Stream, helenus.Errorf(helenus.CodeProtocol,
			"Unexpected message STARTUP, the connection is already initialized"))
		return
	}
	s, err := q.Startup()
	if err != nil {
		c.respondError(e.Version, e.Stream, err)
		return
	}
	c.driver.Store(&s)
	c.throwOnOverload = s.ThrowOnOverload || c.server.opts.ThrowOnOverload
	if !c.welcome(e) {
		return
	}
	c.mu.Lock()
	c.out.SetFraming(s.Framing(e.Version))
	c.out.SetCompression(s.Compression)
	c.mu.Unlock()
	c.decoder.SetFraming(s.Framing(e.Version))
	c.decoder.SetCompression(s.Compression)
	c.ready = true
}

func (c *conn) register(e proto.Envelope, q *proto.Request) {
	var bits eventBits
	for _, name := range q.Events {
		bit, ok := eventBitOf(proto.EventType(strings.ToUpper(name)))
		if !ok {
			c.respondError(e.Version, e.Stream,
				helenus.Errorf(helenus.CodeProtocol, "Invalid value '%s' for Type", name))
			return
		}
		bits |= bit
	}
	c.respond(e.Version, e.Stream, proto.OpReady, nil)
	c.events.Or(uint32(bits)) // after READY, so that no event overtakes it
}

// tracedTextMax limits the statement text stored in a trace, in bytes. Statements can contain large literals.
const tracedTextMax = 4 << 10

// tracedText truncates a statement and masks its passwords, since administrators can read all traces.
func tracedText[T string | []byte](text T) string {
	return parse.HidePassword(strings.ToValidUTF8(string(text[:min(len(text), tracedTextMax)]), ""))
}

// trace starts a tracing session that ends with the response. If the client asked for tracing, the response carries the
// session ID.
func (ca *call) trace(asked bool) {
	if ca.conn.server.opts.Tracer == nil {
		return
	}

	d := &ca.decoded
	request := "Execute CQL3 query"
	parameters := map[string]string{
		"consistency_level":        d.Params.Consistency.String(),
		"serial_consistency_level": d.Params.Serial.String(),
	}
	switch d.Op {
	case proto.OpBatch:
		request = "Execute batch of CQL3 queries"
	case proto.OpExecute:
		request = "Execute CQL3 prepared query"
		parameters["query"] = fmt.Sprintf("prepared statement %x", d.ID)
		if known := ca.conn.server.opts.Statements; known != nil {
			parameters["query"] = cmp.Or(tracedText(known.PreparedText(d.ID)), parameters["query"])
		}
	default:
		parameters["query"] = tracedText(d.Text)
	}
	if d.Params.PageSize > 0 {
		parameters["page_size"] = strconv.Itoa(int(d.Params.PageSize))
	}

	s := &ca.conn.session
	t := ca.conn.server.opts.Tracer.Begin(tracing.Session{Client: s.Client.Addr(), Owner: s.RoleID(),
		Command: d.Op.String(), Request: request, Parameters: parameters})
	t.Event("Request received") // drivers expect at least one event, even if no replica is contacted
	ca.request.Trace, ca.traced = t, t
	if asked && t != nil {
		ca.extras.Tracing, ca.extras.HasTracing = t.ID, true
	}
}

// endTrace ends the call's trace and sends the response. If the client asked for the trace, the response waits until
// the trace is stored, because some drivers look for it only once or for a few milliseconds.
func (ca *call) endTrace(r *query.Request) {
	t := ca.traced
	ca.traced = nil
	if ca.extras.HasTracing {
		t.End(func() { ca.RequestDone(r) })
		return
	}
	t.End(func() {})
	ca.RequestDone(r)
}
