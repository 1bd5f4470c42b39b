package paxos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// A new replica needs the Paxos state of the replica that it replaces, because the rows alone do not show updates that
// were accepted but not applied. The new replica fetches the rounds first and the rows afterwards. That way, the copied
// rows include every round that the source has recorded as applied. For the others, see reapply.

// VerbRecords asks for the rounds of a table's partitions.
const VerbRecords wire.VerbID = 92

const (
	recordsTimeout = 30 * time.Second
	recordsBytes   = 1 << 20 // approximate size limit of one response
	recordsCalls   = 4       // concurrent requests that this node serves
)

// Range requests the rounds of a table's partitions in (Left, Right], which must not wrap. If After is not empty, the
// response starts after that partition key.
type Range struct {
	Epoch       meta.Epoch // the receiver must have applied this epoch
	Table       schema.TableID
	Left, Right token.Token
	After       []byte
}

// AppendTo implements wire.Message.
func (m *Range) AppendTo(dst []byte) []byte {
	dst = append(types.AppendUnsignedVInt(dst, uint64(m.Epoch)), m.Table[:]...)
	for _, t := range [...]*token.Token{&m.Left, &m.Right} {
		dst = field.AppendBlock(types.AppendUnsignedVInt(dst, t.Prefix), []byte(t.Tail))
	}
	return append(dst, m.After...)
}

// Decode implements wire.Message.
func (m *Range) Decode(b []byte) error {
	c := field.Read(b)
	*m = Range{Epoch: meta.Epoch(c.Uvint())}
	m.Table = c.ID()
	for _, t := range [...]*token.Token{&m.Left, &m.Right} {
		t.Prefix = c.Uvint()
		t.Tail = string(c.Block())
	}
	m.After = c.Rest()
	return c.Done("paxos: decode range")
}

// Records are rows of system.paxos.
type Records struct {
	Last     []byte // the key of the last partition; empty: there are no more
	Mutation []byte // a row.Mutation; empty: there are none
}

// AppendTo implements wire.Message.
func (m *Records) AppendTo(dst []byte) []byte {
	return append(field.AppendBlock(dst, m.Last), m.Mutation...)
}

// Decode implements wire.Message.
func (m *Records) Decode(b []byte) error {
	c := field.Read(b)
	m.Last = c.Block()
	m.Mutation = c.Rest()
	if c.OK() && len(m.Mutation) > 0 {
		return row.CheckMutation(m.Mutation)
	}
	return c.Done("paxos: decode records")
}

func (a *Acceptor) recordsVerb() wire.Verb {
	return wire.Verb{ID: VerbRecords, Name: "PAXOS_RECORDS", Lane: wire.Large, Timeout: recordsTimeout,
		NewRequest: func() wire.Message { return new(Range) }, NewResponse: func() wire.Message { return new(Records) },
		Handle: func(q *wire.Request) { a.opts.Replica.AtEpoch(q.Message.(*Range).Epoch, q, a.records) }}
}

// records serves a VerbRecords request. It first waits for the rounds that were planned before the request's epoch, so
// that the response includes them. At most recordsCalls requests are served at once, and the others wait until their
// deadline.
func (a *Acceptor) records(q *wire.Request) {
	go func() {
		defer a.opts.Panics.Contain("paxos")
		ctx, cancel := context.WithDeadline(context.Background(), q.Deadline())
		defer cancel()
		if a.handovers.Acquire(ctx, 1) != nil {
			q.Fail(errBusy)
			return
		}
		defer a.handovers.Release(1)
		m := q.Message.(*Range)
		err := a.opts.Replica.Confirm(ctx, m.Epoch)
		var out *Records
		if err == nil {
			out, err = a.scan(m)
		}
		if err != nil {
			fail(q, err)
			return
		}
		q.Reply(out)
	}()
}

var errBusy = errors.New("paxos: too many concurrent requests for Paxos state")

// scan reads the rows of a range.
func (a *Acceptor) scan(m *Range) (*Records, error) {
	l := a.opts.Ledger
	c := l.command(m.Table, []byte{0}, a.opts.Partitioner)
	c.Keys = nil
	c.Start = row.Bound{Open: true}
	c.End = row.Bound{Open: true}
	if m.Left != (token.Token{}) {
		c.Start = row.TokenBound(m.Left, false)
	}
	if m.Right != (token.Token{}) {
		c.End = row.TokenBound(m.Right, true)
	}
	if len(m.After) > 0 {
		c.Start = row.KeyBound(row.Key{Prefix: a.opts.Partitioner.Prefix(m.After), Bytes: m.After}, false)
	}
	ps, err := a.opts.Store.Read(c, store.Blocking)
	if err != nil {
		return nil, err
	}
	out, err := l.collect(ps)
	closeErr := a.opts.Store.Finish(ps, err)
	if err == nil {
		err = closeErr
	}
	return out, err
}

func (l *Ledger) collect(ps row.Partitions) (*Records, error) {
	out, size := &Records{}, 0
	var updates [][]byte
	for size < recordsBytes {
		p, err := ps.Next()
		if err != nil {
			return nil, err
		}
		if p == nil {
			out.Last = nil
			break
		}
		update, err := row.AppendUpdate(nil, l.Table, p)
		if err != nil {
			return nil, err
		}
		out.Last = append(out.Last[:0], p.Key().Bytes...)
		updates, size = append(updates, update), size+len(update)
	}
	if len(updates) > 0 {
		out.Mutation = row.AppendMutation(nil, updates...)
	}
	return out, nil
}

// Fetch copies another node's Paxos state for some ranges of a table to this node: both its rounds and its promises.
// The other node responds only after it has applied the metadata of the given epoch.
func (a *Acceptor) Fetch(
	ctx context.Context, from wire.Target, epoch meta.Epoch, table schema.TableID, ranges []token.Range,
) error {
	// A movement can last longer than its starting epoch stays usable: after a recovery of the metadata, replicas
	// reject older epochs. Use an epoch that is still accepted.
	s := a.opts.States.State()
	epoch = max(epoch, s.Epoch.IncarnationStart())
	for _, whole := range ranges {
		for _, r := range whole.Unwrap() {
			m := &Range{Epoch: epoch, Table: table, Left: r.Left, Right: r.Right}
			for more := true; more; more = len(m.After) > 0 {
				got, err := ask[Records](ctx, a, from, VerbRecords, m)
				if err == nil && len(got.Mutation) > 0 {
					err = a.storeFetched(ctx, epoch, table, got.Mutation)
				}
				if err == nil {
					err = a.reapply(ctx, m, got)
				}
				if err != nil {
					return fmt.Errorf("paxos: fetch rounds from %s: %w", from, err)
				}
				m.After = got.Last
			}
		}
	}
	// Without the promises, this node could help to decide a ballot below one that the old replicas have promised. An
	// update that a minority has accepted under that higher ballot could later replace the acknowledged write.
	if err := a.takePromises(ctx, from); err != nil {
		return fmt.Errorf("paxos: fetch promises from %s: %w", from, err)
	}
	return nil
}

// storeFetched stores a source's records of a table.
//
// A current replica needs other nodes' rounds only during a movement, which may leave it with fewer peers. At any other
// time, a copy would pass for its vote; see mayBeCopy. That holds after a loss too: a refetch keeps the node's own rounds,
// and a repair ends those that it has forgotten.
//
// It also counts towards majorities while it waits for the source's rows, which may never arrive. If it reported a round
// as applied, the next round would omit that update too early.
func (a *Acceptor) storeFetched(ctx context.Context, epoch meta.Epoch, table schema.TableID, mutation []byte) error {
	updates, err := row.Updates(mutation)
	if err != nil {
		return err
	}
	l, s := a.opts.Ledger, a.opts.States.State()
	dropApplied := func(r *row.Row) {
		r.Cells = slices.DeleteFunc(r.Cells, func(c row.Cell) bool { return int(c.Column) == l.commit.Position })
	}
	var kept [][]byte
	for _, update := range updates {
		_, key, err := row.PeekUpdate(update)
		if err != nil {
			return err
		}
		if a.isReplica(s, table, key) {
			if s.Movement == nil {
				continue
			}
			if update, err = replica.EditRows(update, l.Table, a.opts.Partitioner, dropApplied); err != nil {
				return err
			}
		}
		kept = append(kept, update)
	}
	if len(kept) == 0 {
		return nil
	}
	return a.store(ctx, epoch, row.AppendMutation(nil, kept...))
}

// isVoter reports whether this node is a current replica of a partition, and has not lost data there.
func (a *Acceptor) isVoter(s *meta.State, table schema.TableID, key []byte) bool {
	return a.isReplica(s, table, key) && a.opts.Store.CheckKeyComplete(table, key) == nil
}

// isReplica reports whether this node is a current replica of a partition.
func (a *Acceptor) isReplica(s *meta.State, table schema.TableID, key []byte) bool {
	t := s.Schema.Table(table)
	if t == nil {
		return false
	}
	replicas := s.Placement(t.Keyspace).Replicas(a.opts.Partitioner.Token(key))
	return slices.ContainsFunc(replicas, func(n *ring.Node) bool { return n.HostID == a.opts.Self })
}

// ask sends a request and waits for the response.
func ask[T any](ctx context.Context, a *Acceptor, from wire.Target, v wire.VerbID, request wire.Message) (*T, error) {
	m, err := wire.Do(ctx, a.opts.Wire, from, wire.Call{Verb: v, Request: request, Timeout: recordsTimeout})
	response, _ := any(m).(*T)
	return response, err
}

func (a *Acceptor) store(ctx context.Context, epoch meta.Epoch, mutation []byte) error {
	done := make(chan error, 1)
	a.persist(epoch, mutation, nil, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
