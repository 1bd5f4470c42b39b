package replica

import (
	"encoding/binary"
	"fmt"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// The flags of a Mutation on the wire.
const (
	mutationAcked       = 1 << iota // AckTo and ID follow
	mutationForwarded               // Forward follows
	mutationLate                    // Began follows
	mutationStamped                 // Stamp.Micros follows
	mutationStampRaised             // Stamp.Raised is true; valid only with mutationStamped
	mutationPaxosCommit             // Stamp.PaxosCommit is true; valid only with mutationStamped
	mutationDurable                 // Plain is false
	mutationPrioritized             // Priority follows
)

// Mutation is the message by which a coordinator asks a replica to apply Bytes. The response is empty. It is sent once
// the mutation is visible and, unless it is Plain and the commit log is in periodic mode, durable.
type Mutation struct {
	Epoch meta.Epoch
	// Forward lists replicas in the receiver's datacenter to which the receiver forwards the mutation. Each sends an
	// Ack with this ID directly to the coordinator, AckTo.
	Forward  []helenus.HostID
	AckTo    helenus.HostID
	ID       uint64
	Began    meta.WriteStart // see LocalWrite for this field and the next two
	Stamp    Stamp
	Plain    bool
	Priority store.WritePriority // at most store.Deletes; see LocalWrite
	Bytes    []byte              // a row.Mutation
}

// Borrowed implements wire.Borrowed.
func (*Mutation) Borrowed() {}

// expiry lets a replica drop a plain write that has timed out, for which its coordinator stores a hint. Any other
// mutation completes something that has been applied or decided: a view update, a counter update, a logged batch, a
// Paxos round or a replay. Dropping it would only prolong the time for which that is incomplete.
func (m *Mutation) expiry() wire.Expiry {
	if m.Plain {
		return wire.ExpiresAfterSend
	}
	return wire.ExpiresAfterStart
}

// AppendTo implements wire.Message.
func (m *Mutation) AppendTo(dst []byte) []byte {
	dst = types.AppendUnsignedVInt(dst, uint64(m.Epoch))

	var flags byte
	if m.AckTo != (helenus.HostID{}) {
		flags |= mutationAcked
	}
	if len(m.Forward) > 0 {
		flags |= mutationForwarded
	}
	if m.Began.Millis != 0 {
		flags |= mutationLate
	}
	if !m.Plain {
		flags |= mutationDurable
	}
	if m.Priority != store.AddsData {
		flags |= mutationPrioritized
	}
	if m.Stamp.Micros > 0 {
		flags |= mutationStamped
		if m.Stamp.Raised {
			flags |= mutationStampRaised
		}
		if m.Stamp.PaxosCommit {
			flags |= mutationPaxosCommit
		}
	}
	dst = append(dst, flags)

	if flags&mutationPrioritized != 0 {
		dst = append(dst, byte(m.Priority))
	}
	if flags&mutationAcked != 0 {
		dst = binary.BigEndian.AppendUint64(append(dst, m.AckTo[:]...), m.ID)
	}
	if flags&mutationForwarded != 0 {
		dst = append(dst, byte(len(m.Forward)))
		for i := range m.Forward {
			dst = append(dst, m.Forward[i][:]...)
		}
	}
	if flags&mutationLate != 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(m.Began.Millis))
		dst = types.AppendUnsignedVInt(dst, uint64(m.Began.Epoch))
	}
	if m.Stamp.Micros > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(m.Stamp.Micros))
	}
	return append(dst, m.Bytes...)
}

// Decode implements wire.Message. It only finds where each update begins and ends; the
// store decodes the updates.
func (m *Mutation) Decode(b []byte) error {
	r := field.Read(b)
	epoch := meta.Epoch(r.Uvint())
	flags := r.Flags(mutationAcked | mutationForwarded | mutationLate | mutationStamped | mutationStampRaised |
		mutationPaxosCommit | mutationDurable | mutationPrioritized)
	*m = Mutation{
		Epoch:   epoch,
		Forward: m.Forward[:0],
		Stamp:   Stamp{Raised: flags&mutationStampRaised != 0, PaxosCommit: flags&mutationPaxosCommit != 0},
		Plain:   flags&mutationDurable == 0,
	}

	if flags&mutationPrioritized != 0 {
		m.Priority = store.WritePriority(r.Byte())
		if m.Priority != store.ServesRead && m.Priority != store.Deletes {
			r.Failf("invalid priority %d", m.Priority)
		}
	}

	lacksAck := flags&(mutationAcked|mutationForwarded) == mutationForwarded
	lacksStamp := flags&(mutationStampRaised|mutationPaxosCommit) != 0 && flags&mutationStamped == 0
	if lacksAck || lacksStamp {
		r.Failf("invalid combination of flags %#x", flags)
	}

	if flags&mutationAcked != 0 {
		m.AckTo, m.ID = r.ID(), r.Uint64()
		if m.AckTo == (helenus.HostID{}) {
			r.Failf("missing host id of the coordinator")
		}
	}
	if flags&mutationForwarded != 0 {
		for n := r.Byte(); n > 0 && r.OK(); n-- {
			m.Forward = append(m.Forward, r.ID())
		}
		if len(m.Forward) == 0 {
			r.Failf("empty list of replicas to forward to")
		}
	}
	if flags&mutationLate != 0 {
		m.Began.Millis = r.Uvint63()
		if m.Began.Millis == 0 {
			r.Failf("missing start time")
		}
		m.Began.Epoch = meta.Epoch(r.Uvint())
	}
	if flags&mutationStamped != 0 {
		m.Stamp.Micros = r.Uvint63()
		if m.Stamp.Micros == 0 {
			r.Failf("missing timestamp")
		}
	}

	m.Bytes = r.Rest()
	if err := r.Done("replica: decode mutation"); err != nil {
		return err
	}
	return row.CheckMutation(m.Bytes)
}

// Ack tells a coordinator whether the sender has applied a forwarded mutation.
type Ack struct {
	ID     uint64
	Failed bool
	Reason uint16 // why the write failed, if it did
}

// AppendTo implements wire.Message.
func (a *Ack) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, a.ID)
	if a.Failed {
		dst = binary.BigEndian.AppendUint16(dst, a.Reason)
	}
	return dst
}

// Decode implements wire.Message.
func (a *Ack) Decode(b []byte) error {
	switch len(b) {
	case 8:
		*a = Ack{ID: binary.BigEndian.Uint64(b)}
	case 10:
		*a = Ack{ID: binary.BigEndian.Uint64(b), Failed: true, Reason: binary.BigEndian.Uint16(b[8:])}
	default:
		return fmt.Errorf("replica: an acknowledgement of %d bytes", len(b))
	}
	return nil
}

func newMutation() wire.Message { return new(Mutation) }

// writeVerbs returns the verbs by which other nodes write here.
func (r *Replica) writeVerbs() []wire.Verb {
	return []wire.Verb{
		{ID: VerbMutation, Name: "MUTATION", Lane: wire.Small, Spread: true, Timeout: 2 * time.Second,
			NewRequest: newMutation,
			Expiry:     func(m wire.Message) wire.Expiry { return m.(*Mutation).expiry() },
			Handle:     func(q *wire.Request) { r.atEpoch(q.Message.(*Mutation).Epoch, q, (*Replica).mutate) }},
		{
			ID:         VerbConfirm,
			Name:       "CONFIRM",
			Lane:       wire.Small,
			Timeout:    time.Minute,
			NewRequest: func() wire.Message { return new(Confirmation) },
			Handle:     func(q *wire.Request) { r.atEpoch(q.Message.(*Confirmation).Epoch, q, (*Replica).confirm) },
		},
	}
}

// servedWrite is a mutation from another node while the store applies it.
type servedWrite struct {
	replica *Replica
	request *wire.Request
	write   LocalWrite
}

// mutate applies a mutation, and forwards it to the replicas that it names.
func (r *Replica) mutate(q *wire.Request) {
	m := q.Message.(*Mutation)
	for i := range m.Forward {
		r.forward(q, m, m.Forward[i])
	}
	s, _ := r.writePool.Get().(*servedWrite)
	if s == nil {
		s = &servedWrite{replica: r}
	}
	s.request = q
	s.write.Epoch = r.plannedIn(m, q.From)
	s.write.Mutation = m.Bytes
	s.write.Began = m.Began
	s.write.Owner = s
	s.write.Stamp = m.Stamp
	s.write.Plain = m.Plain
	s.write.Priority = m.Priority
	s.write.Deadline = q.Deadline()
	s.write.SkipDropped = true
	r.Write(&s.write)
}

// WriteDone implements WriteOwner.
func (s *servedWrite) WriteDone(*LocalWrite) {
	r := s.replica
	q := s.request
	err := s.write.Err
	s.request = nil
	s.write.Mutation = nil
	s.write.Err = nil
	r.writePool.Put(s)
	m := q.Message.(*Mutation)
	if m.AckTo != (helenus.HostID{}) && len(m.Forward) == 0 {
		r.acknowledge(m, err)
	}
	if err != nil {
		r.opts.Panics.Note(err, "replica")
		q.Fail(Failed(ReasonOf(err), "%s", err.Error()))
		return
	}
	q.Reply(nil)
}

// forwarded is a forwarded mutation or an Ack in flight. Its result is ignored: the coordinator gets an Ack or times
// out.
type forwarded struct {
	pool     *checked.Pool
	call     wire.Call
	mutation Mutation
	ack      Ack
}

// CallDone implements wire.CallOwner.
func (f *forwarded) CallDone(*wire.Call) {
	f.mutation.Bytes, f.call.Request = nil, nil
	f.pool.Put(f)
}

func (r *Replica) newForwarded(v wire.VerbID, timeout time.Duration) *forwarded {
	p, _ := r.forwardedPool.Get().(*forwarded)
	if p == nil {
		p = &forwarded{pool: &r.forwardedPool}
	}
	p.call.Verb = v
	p.call.Timeout = timeout
	p.call.Owner = p
	return p
}

// forward forwards a mutation to a replica in this datacenter.
func (r *Replica) forward(q *wire.Request, m *Mutation, id helenus.HostID) {
	to, ok := r.findNode(id)
	left := time.Until(q.Deadline())
	if !ok || left <= 0 {
		return // the coordinator sends it directly if there is no Ack in time
	}
	p := r.newForwarded(VerbMutation, left)
	p.mutation = Mutation{
		Epoch:    m.Epoch,
		AckTo:    m.AckTo,
		ID:       m.ID,
		Began:    m.Began,
		Stamp:    m.Stamp,
		Plain:    m.Plain,
		Priority: m.Priority,
		Bytes:    m.Bytes,
	}
	p.call.Request = &p.mutation
	r.opts.Wire.Call(to, &p.call)
}

func (r *Replica) acknowledge(m *Mutation, err error) {
	to, ok := r.findNode(m.AckTo)
	if !ok {
		return
	}
	p := r.newForwarded(VerbAck, ackTimeout)
	p.ack = Ack{ID: m.ID, Failed: err != nil, Reason: ReasonOf(err)}
	p.call.Request = &p.ack
	r.opts.Wire.Call(to, &p.call)
}

// ackTimeout is how long to try to send an Ack. After that the coordinator has given up.
const ackTimeout = 5 * time.Second

// findNode returns the address of a node, and false if it is not a member.
func (r *Replica) findNode(id helenus.HostID) (wire.Target, bool) {
	if r.opts.Wire == nil {
		return wire.Target{}, false
	}
	n := r.opts.States.State().Node(id)
	if n == nil {
		return wire.Target{}, false
	}
	return wire.Target{ID: id, Addr: n.Broadcast}, true
}
