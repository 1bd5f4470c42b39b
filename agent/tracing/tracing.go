// Package tracing decides which requests are traced, and records their sessions in system_traces.
//
// agent/server and manual repairs start traces through a Tracer. The sessions stay in the memory of this node.
package tracing

import (
	"encoding/binary"
	"net/netip"
	"time"

	"helenus"
	"helenus/agent/coord"
	"helenus/agent/query"
	"helenus/agent/system"
	"helenus/internal/cql/types"
)

// Tracer implements server.Tracer.
type Tracer struct {
	Self        helenus.HostID
	Traces      *system.Traces
	Probability func() float64 // the probability of tracing a request whose client did not ask for it
	Now         func() time.Time
	Rand        func([]byte)
}

// Begin implements server.Tracer.
func (t *Tracer) Begin(
	client netip.Addr, owner, command, request string, parameters map[string]string,
) (*query.Trace, func()) {
	session := system.Session{
		ID:         t.newSessionID(),
		Client:     client,
		Owner:      owner,
		Command:    command,
		Request:    request,
		Parameters: parameters,
		Started:    t.Now(),
	}
	trace := t.Traces.Start(session)
	return coord.NewTrace(session.ID, func(activity string) { trace.Event(t.Now(), activity) }),
		func() { trace.Finish(t.Now()) }
}

// Sampled decides at random whether to trace a request whose client did not ask for it.
func (t *Tracer) Sampled() bool {
	share := t.Probability()
	if share == 0 {
		return false
	}
	var random [4]byte
	t.Rand(random[:])
	return float64(binary.LittleEndian.Uint32(random[:])) < share*(1<<32)
}

func (t *Tracer) newSessionID() [16]byte {
	var random [2]byte
	t.Rand(random[:])
	return types.TimeUUIDFromMicros(t.Now().UnixMicro(), system.SessionNode(t.Self, random))
}
