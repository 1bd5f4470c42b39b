package metalog

import (
	"context"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// The verbs of this package have the ids 1 to 15.
const (
	verbMeet wire.VerbID = iota + 1
	verbPropose
	verbPull
	verbRaft
)

// offTick offsets timeouts from the loop's ticks, at which most calls begin. A tick and a timeout at the same instant
// could run in either order, which would make simulations nondeterministic.
const offTick = tickInterval / 10

// handler serves a request on the loop. It calls reply exactly once.
type handler func(from helenus.HostID, m wire.Message, reply func(wire.Message, error))

type verb struct {
	wire.Verb
	handle handler
}

func (l *Log) verbs() []verb {
	p := &l.loop
	return []verb{
		{wire.Verb{
			ID:          verbMeet,
			Name:        "META_MEET",
			Access:      wire.JoinAccess,
			Timeout:     2*time.Second - offTick,
			NewRequest:  func() wire.Message { return new(nodeInfo) },
			NewResponse: func() wire.Message { return new(nodeInfo) },
		},
			func(_ helenus.HostID, m wire.Message, reply func(wire.Message, error)) {
				promised, err := l.answerMeet(m.(*nodeInfo))
				out := l.info()
				out.Promised = promised.Host
				out.Round = p.entry.round
				reply(out, err)
			}},
		{wire.Verb{
			ID:          verbPropose,
			Name:        "META_PROPOSE",
			Access:      wire.JoinAccess,
			Timeout:     3*time.Second - offTick,
			NewRequest:  func() wire.Message { return new(proposal) },
			NewResponse: func() wire.Message { return new(outcome) },
		},
			func(from helenus.HostID, m wire.Message, reply func(wire.Message, error)) {
				prop := *m.(*proposal)
				if l.State().Node(from) == nil && !concernsOnly(from, prop.Change) {
					reply(nil, helenus.Errorf(helenus.CodeUnauthorized, "only members can change the metadata"))
					return
				}
				p.submit(&prop, func(out *outcome) {
					if p.mustForward(&prop, out) {
						p.forward(prop, out, reply)
					} else {
						reply(out, nil)
					}
				})
			}},
		{wire.Verb{
			ID:          verbPull,
			Name:        "META_PULL",
			Access:      wire.JoinAccess,
			Timeout:     5*time.Second - offTick,
			NewRequest:  func() wire.Message { return new(pullRequest) },
			NewResponse: func() wire.Message { return new(pullResponse) },
		},
			func(_ helenus.HostID, m wire.Message, reply func(wire.Message, error)) {
				out, err := p.answerPull(m.(*pullRequest))
				reply(out, err)
			}},
		{wire.Verb{
			ID:          verbRaft,
			Name:        "META_RAFT",
			Timeout:     time.Second - offTick,
			NewRequest:  func() wire.Message { return new(raftMessage) },
			NewResponse: func() wire.Message { return new(raftResponse) },
		},
			func(from helenus.HostID, m wire.Message, reply func(wire.Message, error)) {
				taken := *m.(*raftMessage)
				reply(p.answerRaft(from, &taken), nil)
			}},
	}
}

// concernsOnly reports whether an encoded change is about nothing but the given host's own membership. These are the
// only changes that a non-member may propose.
func concernsOnly(host helenus.HostID, encoded []byte) bool {
	change, _ := meta.DecodeChange(encoded) // nil after an error
	switch c := change.(type) {
	case meta.Register:
		return c.Node.HostID == host
	case meta.Join:
		return c.Node.HostID == host
	case meta.Renew:
		return c.Node.HostID == host
	case meta.Depart:
		return c.Host == host
	}
	return false
}

// Verbs returns the requests that this package serves for other nodes, while Run runs.
func (l *Log) Verbs() []wire.Verb {
	var out []wire.Verb
	for _, v := range l.verbs() {
		handle := v.handle
		v.Lane = wire.Urgent
		v.Handle = func(r *wire.Request) {
			l.serve(r.From, r.Message, handle, func(m wire.Message, err error) {
				if err != nil {
					r.Fail(err)
				} else {
					r.Reply(m)
				}
			})
		}
		out = append(out, v.Verb)
	}
	return out
}

// serve runs a handler on the loop.
func (l *Log) serve(from helenus.HostID, m wire.Message, handle handler, reply func(wire.Message, error)) {
	posted := l.loop.post(func() {
		if l.loop.ended {
			reply(nil, ErrClosed)
			return
		}
		handle(from, m, reply)
	})
	if !posted {
		reply(nil, ErrClosed)
	}
}

// response is the result of a call to another node.
type response[T any] struct {
	value T
	err   error
}

// pendingCall is a request in flight. It passes the response to the callback end.
type pendingCall[T any] struct {
	wire.Call
	end func(response[T])
}

// CallDone implements wire.CallOwner.
func (c *pendingCall[T]) CallDone(*wire.Call) {
	if c.Err != nil {
		c.end(response[T]{err: c.Err})
		return
	}
	c.end(response[T]{value: *any(c.Response).(*T)})
}

// ask calls a node. end is called exactly once, possibly before ask returns.
func ask[T any](l *Log, to wire.Target, v wire.VerbID, request wire.Message, end func(response[T])) {
	q := &pendingCall[T]{end: end}
	q.Verb = v
	q.Request = request
	q.Owner = q
	l.loop.transport.Load().wire.Call(to, &q.Call)
}

// begin calls a node and returns the channel on which the response arrives.
func begin[T any](l *Log, to wire.Target, v wire.VerbID, request wire.Message) <-chan response[T] {
	ch := make(chan response[T], 1)
	ask(l, to, v, request, func(a response[T]) { ch <- a })
	return ch
}

// await waits for a response or for ctx to end.
func await[T any](ctx context.Context, ch <-chan response[T]) response[T] {
	select {
	case a := <-ch:
		return a
	case <-ctx.Done():
		return response[T]{err: ctx.Err()}
	}
}
