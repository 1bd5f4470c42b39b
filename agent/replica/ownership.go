package replica

import (
	"sort"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// A replica rejects requests for tokens unless it is a current or pending replica of them. A correct coordinator never
// sends such requests, so the check only catches bugs. Without it, a misrouted write would be acknowledged and never
// read again.
//
// The checks use the State with which the barrier admitted the request. That State has the same replicas as the
// request's epoch, or the barrier would have refused the request. The exception is a changefeed's read of a pending
// replica: the end of a movement removes that replica without changing ReadersEpoch. Such a read is stale, not
// misrouted.

// notReplicaError is the result of a failed check. Replica.admit replaces it.
type notReplicaError struct {
	table *schema.Table
	token token.Token
}

func (*notReplicaError) Error() string { return "this node is not a replica" }

// misroutedLogInterval is the least time between two log lines about misrouted requests.
const misroutedLogInterval = 10 * time.Second

// placementOf returns the placement of a table, or nil if there is nothing to check. That is the case for node-local
// tables, and for unknown tables, which the store rejects later.
func placementOf(s *meta.State, t *schema.Table) *ring.Placement {
	if t == nil {
		return nil
	}
	p := s.Placement(t.Keyspace)
	if p == nil {
		return nil
	}
	if _, local := p.Strategy.(ring.Local); local {
		return nil
	}
	return p
}

// checkKey returns an error if this node does not replicate a partition.
func (r *Replica) checkKey(s *meta.State, id schema.TableID, key []byte) error {
	return r.checkKeyOf(s, s.Schema.Table(id), key)
}

// checkKeyOf is like checkKey, but takes the table, which is nil if s does not have it.
func (r *Replica) checkKeyOf(s *meta.State, t *schema.Table, key []byte) error {
	p := placementOf(s, t)
	if p == nil {
		return nil
	}
	if tok := s.Partitioner.Token(key); !p.Replicates(r.opts.Self, tok) {
		return &notReplicaError{t, tok}
	}
	return nil
}

// isOnlyReplica reports whether a write to a partition of a table in s goes to this node, and to no other.
func (r *Replica) isOnlyReplica(s *meta.State, id schema.TableID, key []byte) bool {
	p := placementOf(s, s.Schema.Table(id))
	if p == nil {
		return false
	}
	tok := s.Partitioner.Token(key)
	replicas := p.Replicas(tok)
	return len(replicas) == 1 && replicas[0].HostID == r.opts.Self && p.SecondWriteSet(tok) == nil
}

// checkMutation returns an error if this node does not replicate every partition of a write, or if the write
// needs a later definition than the one in s.
func (r *Replica) checkMutation(s *meta.State, w *LocalWrite) error {
	// Other writes were encoded or checked in their epoch, for which they have waited. A repair or a copy waits only
	// for the epoch in which it began, and a Paxos commit may belong to another proposer's round.
	mayBeNewer := w.Repair != (meta.RepairID{}) || w.fetched || w.Stamp.PaxosCommit
	m := row.ReadMutation(w.Mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		t := s.Schema.Table(id)
		if err != nil || t == nil {
			continue // the store reports malformed updates and unknown tables
		}
		if err := r.checkKeyOf(s, t, key); err != nil {
			return err
		}
		if !mayBeNewer {
			continue
		}
		// Once the write is in the commit log, it is too late to reject it.
		if err := row.CheckReceived(update, t); err != nil {
			return err
		}
	}
	return nil
}

// checkCommand returns an error if this node does not replicate everything that a command reads.
func (r *Replica) checkCommand(s *meta.State, c *row.Command) error {
	if c.Keys != nil {
		for _, k := range c.Keys {
			if err := r.checkKey(s, c.Table.ID, k.Bytes); err != nil {
				return err
			}
		}
		return nil
	}
	p := placementOf(s, c.Table)
	if p == nil || len(p.Topology.Tokens()) == 0 {
		return nil
	}
	tokens := p.Topology.Tokens()
	first, last := Span(s.Partitioner, tokens, c.Start, c.End)
	// Every ring range is checked, because a node can replicate both ends of a read and not the middle. It would report
	// the rows there as absent.
	for i := first; i <= max(first, last); i++ {
		if tok := tokens[i%len(tokens)]; !p.Replicates(r.opts.Self, tok) {
			return &notReplicaError{c.Table, tok}
		}
	}
	return nil
}

// Span returns the indexes of the first and the last ring range that lie between the two bounds of a read. Range i ends
// at tokens[i]. Range len(tokens) runs from the last token to the end of the ring, and has the replicas of range 0. If
// the read is empty, last may be less than first.
func Span(p token.Partitioner, tokens []token.Token, start, end row.Bound) (first, last int) {
	find := func(b *row.Bound) (int, token.Token) {
		t := token.Token{Prefix: b.Key.Prefix}
		if b.HasKey {
			t = p.Token(b.Key.Bytes)
		} else {
			t.Tail = string(b.Key.Bytes)
		}
		return sort.Search(len(tokens), func(i int) bool { return !tokens[i].Less(t) }), t
	}
	last = len(tokens)
	if !start.Open {
		var t token.Token
		// A read that starts just after a ring token has nothing in the range that ends there, and must not need that
		// range's replicas. This does not hold after a key, because further keys may have the same token.
		if first, t = find(&start); first < len(tokens) && !start.HasKey && !start.Inclusive && tokens[first] == t {
			first++
		}
	}
	if !end.Open {
		last, _ = find(&end)
	}
	return first, last
}

// misrouted counts and logs a request for a token that this node does not replicate, and returns
// the request's error.
func (r *Replica) misrouted(s *meta.State, t *schema.Table, tok token.Token) error {
	total := r.stats.Misrouted.Add(1)
	text := s.Partitioner.Format(tok)
	now := time.Now().UnixNano()
	next := r.nextMisroutedLog.Load()
	if now >= next && r.nextMisroutedLog.CompareAndSwap(next, now+int64(misroutedLogInterval)) {
		r.opts.Log.Error("rejected a request for a token that this node does not replicate; please report this bug",
			"table", t.QualifiedName(), "token", text, "epoch", s.Epoch, "total", total)
	}
	return Failed(ReasonUnknown, "node %s is not a replica of token %s of table %s at epoch %d",
		r.opts.Self, text, t.QualifiedName(), s.Epoch)
}
