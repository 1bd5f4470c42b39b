package wire

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
)

// Lane says which connection to a peer a request uses. There are several, so that small
// messages do not wait behind large ones.
type Lane uint8

// The lanes.
const (
	Urgent Lane = iota // gossip, metadata
	Small              // reads and writes; never credentials or keys, which a stream could reveal by its length
	Large              // large responses
	Bulk               // streaming and repair
	laneCount
)

func (l Lane) String() string {
	switch l {
	case Urgent:
		return "urgent"
	case Small:
		return "small"
	case Large:
		return "large"
	case Bulk:
		return "bulk"
	}
	return fmt.Sprintf("lane %d", uint8(l))
}

// carriesData reports whether the lane is for the reads and writes of clients.
func (l Lane) carriesData() bool { return l == Small || l == Large }

// Message is the body of a request or response. It must be a pointer.
//
// A message owns its bytes. The receiver gets a copy of its own, also from this node, and may keep it for as long as it
// likes. The sender may change the original as soon as Wire.Call or Request.Reply has returned. Only a Borrowed message
// is exempt from this.
type Message interface {
	// AppendTo appends the encoding.
	AppendTo(dst []byte) []byte
	// Decode replaces the whole value. The value may alias b, which stays valid for as long as the message does.
	Decode(b []byte) error
}

// Borrowed marks a message that is lent to its receiver, which saves a copy and several allocations. The receiver must
// not use a request after it has ended it, nor a response after CallDone has returned. The sender must not change a
// request before CallDone. Both rules cover everything that the message points to.
//
// A mistake here mixes up the data of two requests, so only plain reads and writes borrow, where it saves measurable
// time; see doc.go.
type Borrowed interface {
	Message
	Borrowed()
}

// VerbID identifies a verb on the wire. The id of a removed verb is never reused.
type VerbID uint16

// verbIDMax is the highest id, because the table of verbs is indexed by id.
const verbIDMax = 1023

// Verb is one kind of request.
type Verb struct {
	ID      VerbID
	Name    string
	Lane    Lane
	Timeout time.Duration // the default for calls
	Access  Access        // what a peer needs to send this verb; MemberAccess by default
	// Spread lets calls use the further connections of Options.SmallConnections, where they can overtake each other
	// and other calls. It requires the Small lane.
	Spread bool
	// NewRequest and NewResponse make empty values to decode into. If they are nil the
	// message has no body, and the receiver gets nil.
	NewRequest  func() Message
	NewResponse func() Message
	// Expiry says when a request is dropped without being handled. If it is nil, that is ExpiresAfterRead.
	Expiry func(Message) Expiry
	// Handle serves a request. The request must be ended, by Handle or later, with exactly one call of Reply, Fail or
	// Drop. Handle runs on the connection's goroutine and must not block. It is nil for verbs that this node only
	// sends.
	Handle func(*Request)
}

// Expiry says from when the timeout of a request counts on the node that receives it.
type Expiry uint8

// The kinds of expiry.
const (
	// ExpiresAfterRead counts from when the request is read from its socket.
	ExpiresAfterRead Expiry = iota
	// ExpiresAfterSend also counts the time in the sockets. It is for requests that are useless once their caller has
	// stopped waiting.
	ExpiresAfterSend
	// ExpiresAfterStart counts from when the handler is called, so the request is never dropped. It is for requests that
	// complete something which has already happened.
	ExpiresAfterStart
)

// verb is an entry of the table.
type verb struct {
	Verb
	requests, responses messages
	stats               verbStats
	panics              *assert.Panics
}

func (v *verb) handle(r *Request) {
	defer v.panics.Contain(v.Name)
	v.Handle(r)
}

type verbStats struct {
	called, local, timedOut, overloaded, broken, failed, late atomic.Uint64
	handled, expired, unanswered, refused                     atomic.Uint64
}

func newTable(in []Verb, panics *assert.Panics) ([]*verb, error) {
	var out []*verb
	names := make(map[string]bool)
	for _, v := range in {
		switch {
		case v.ID > verbIDMax:
			return nil, fmt.Errorf("wire: verb %s: id %d is above %d", v.Name, v.ID, verbIDMax)
		case v.Name == "" || names[v.Name]:
			return nil, fmt.Errorf("wire: verb %d: the name %q is empty or taken", v.ID, v.Name)
		case v.Lane >= laneCount:
			return nil, fmt.Errorf("wire: verb %s: unknown %s", v.Name, v.Lane)
		case v.Spread && v.Lane != Small:
			return nil, fmt.Errorf("wire: verb %s: calls in the %s lane cannot be spread", v.Name, v.Lane)
		case v.Timeout <= 0:
			return nil, fmt.Errorf("wire: verb %s: invalid timeout %v", v.Name, v.Timeout)
		}
		names[v.Name] = true
		for len(out) <= int(v.ID) {
			out = append(out, nil)
		}
		if out[v.ID] != nil {
			return nil, fmt.Errorf("wire: verbs %s and %s have the id %d", out[v.ID].Name, v.Name, v.ID)
		}
		out[v.ID] = &verb{Verb: v, panics: panics}
		out[v.ID].requests.init(v.NewRequest)
		out[v.ID].responses.init(v.NewResponse)
	}
	return out, nil
}

// messages makes the requests or the responses of a verb.
type messages struct {
	make     func() Message // nil if they have no body
	borrowed bool
	blocks   bool         // they are Blocks
	pool     checked.Pool // of Message; used only if borrowed
}

func (msgs *messages) init(make func() Message) {
	msgs.make = make
	if make != nil {
		_, msgs.borrowed = make().(Borrowed)
		_, msgs.blocks = make().(*Block)
	}
}

// decode returns a message that may alias b, or nil for a verb whose messages are empty. A panic in the message's
// Decode becomes an error.
func (msgs *messages) decode(b []byte) (m Message, err error) {
	defer assert.Recover(&err)
	if msgs.make == nil {
		if len(b) > 0 {
			return nil, fmt.Errorf("%d unexpected bytes in an empty message", len(b))
		}
		return nil, nil
	}
	if msgs.borrowed {
		m, _ = msgs.pool.Get().(Message)
	}
	if m == nil {
		m = msgs.make()
	}
	if err := m.Decode(b); err != nil {
		return nil, err
	}
	return m, nil
}

// receive decodes a message from a buffer that will be reused.
func (msgs *messages) receive(b []byte) (Message, error) {
	switch {
	case msgs.borrowed:
		return msgs.decode(b)
	case msgs.blocks:
		return copyToBlock(b), nil
	}
	return msgs.decode(slices.Clone(b))
}

// pass returns what the receiver gets of a message that this node sends to itself.
func (msgs *messages) pass(m Message) (Message, error) {
	switch {
	case msgs.borrowed:
		return m, nil
	case m == nil:
		return msgs.decode(nil)
	}
	return msgs.decode(m.AppendTo(nil))
}

// recycle takes back a result of decode or receive, if it was only borrowed.
func (msgs *messages) recycle(m Message) {
	if msgs.borrowed && m != nil {
		msgs.pool.Put(m)
	}
}
