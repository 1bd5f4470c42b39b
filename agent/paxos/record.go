package paxos

import (
	"cmp"
	"errors"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

// A replica stores a partition's newest round as a row of system.paxos whose cell timestamps are the ballot's time.
// Rounds therefore merge correctly in any order, like all other data. The row has the same token as the partition, so
// it moves with it.
//
//	proposal_ballot, proposal   the newest accepted round
//	most_recent_commit_at       the newest round that is known to be decided
//	most_recent_commit          the newest round whose update is in the table
//	in_progress_ballot          a promise that the clock's persisted bound does not cover

// record is a decoded row of system.paxos. Each part has its own ballot, which is zero if the part is absent.
type record struct {
	accepted Ballot
	planned  meta.Epoch // the epoch in which the accepted round was planned
	past     Past       // the rounds before the accepted round
	update   []byte     // the accepted round's row.Update
	newest   int64      // the latest timestamp in update, leaving out timestamps in the future
	decided  Ballot
	applied  Ballot
	written  int64 // the greatest timestamp that the applied round wrote
	promised Ballot
	reopened int64 // the time of the round whose mark as applied has been deleted; see Ledger.reopen
}

// ballot returns the ballot of the newest round.
func (r *record) ballot() Ballot {
	if r.decided.After(r.accepted) {
		return r.decided
	}
	return r.accepted
}

// open reports whether this replica has yet to apply the newest round.
func (r *record) open() bool { return r.ballot().After(r.applied) }

// Ledger reads and writes the rows of system.paxos.
type Ledger struct {
	Table *schema.Table

	proposalBallot, proposal, commitBallot, commit, inProgress *schema.Column
}

// NewLedger returns a Ledger. It fails if the schema has no suitable system.paxos.
func NewLedger(s *meta.State) (*Ledger, error) {
	l := &Ledger{}
	if ks := s.Schema.Keyspaces["system"]; ks != nil {
		l.Table = ks.Tables["paxos"]
	}
	if l.Table == nil {
		return nil, errors.New("paxos: table system.paxos does not exist")
	}
	for name, to := range map[string]**schema.Column{
		"proposal_ballot":       &l.proposalBallot,
		"proposal":              &l.proposal,
		"most_recent_commit_at": &l.commitBallot,
		"most_recent_commit":    &l.commit,
		"in_progress_ballot":    &l.inProgress,
	} {
		*to = l.Table.Column(name)
		if *to == nil {
			return nil, fmt.Errorf("paxos: system.paxos has no column %s", name)
		}
	}
	return l, nil
}

// command returns the command that reads a partition's record.
func (l *Ledger) command(id schema.TableID, key []byte, p token.Partitioner) *row.Command {
	return &row.Command{
		Table:  l.Table,
		Keys:   []row.Key{{Prefix: p.Prefix(key), Bytes: key}},
		Filter: row.Filter{Slices: []row.Slice{sliceOf(l.Table, [][]byte{id[:]})}},
	}
}

// sliceOf returns the slice that selects one row by the values of its clustering columns.
func sliceOf(t *schema.Table, components [][]byte) row.Slice {
	if len(components) == 0 {
		return row.AllRows()[0]
	}
	s := row.Slice{StartSize: len(components), EndSize: len(components)}
	_, from := row.AppendBound(nil, t, components, false)
	_, to := row.AppendBound(nil, t, components, true)
	s.Start = from.Order
	s.StartValues = from.Values
	s.End = to.Order
	s.EndValues = to.Values
	return s
}

// read overwrites r with the record that c selects.
func (l *Ledger) read(s *store.Store, c *row.Command, mode store.ReadMode, r *record) error {
	*r = record{update: r.update[:0]}
	ps, err := s.Read(c, mode)
	if err != nil {
		return err
	}
	err = l.find(ps, r)
	closeErr := s.Finish(ps, err)
	return cmp.Or(err, closeErr)
}

func (l *Ledger) find(ps row.Partitions, r *record) error {
	p, err := ps.Next()
	if p == nil || err != nil {
		return err
	}
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return err
		}
		if u.Row != nil {
			if err := l.decodeRow(u.Row, r); err != nil {
				return err
			}
		}
	}
}

// decodeRow adds the cells of a row of system.paxos to r.
func (l *Ledger) decodeRow(stored *row.Row, r *record) error {
	for i := range stored.Cells {
		if err := l.cell(&stored.Cells[i], r); err != nil {
			return err
		}
	}
	return nil
}

func (l *Ledger) cell(cell *row.Cell, r *record) error {
	if cell.Flags&row.Tombstone != 0 {
		if int(cell.Column) == l.commit.Position {
			r.reopened = cell.Timestamp
		}
		return nil
	}

	ballot := func(to *Ballot) error {
		if len(cell.Value) != len(to) {
			return fmt.Errorf("paxos: invalid ballot of %d bytes in system.paxos", len(cell.Value))
		}
		copy(to[:], cell.Value)
		return nil
	}
	switch int(cell.Column) {
	case l.proposalBallot.Position:
		return ballot(&r.accepted)
	case l.commitBallot.Position:
		return ballot(&r.decided)
	case l.inProgress.Position:
		return ballot(&r.promised)
	case l.commit.Position:
		c := field.Read(cell.Value)
		r.applied = c.ID()
		r.written = c.Vint()
		return c.Done("paxos: decode applied round")
	case l.proposal.Position:
		c := field.Read(cell.Value)
		c.Flags(0) // reserved for multi-partition transactions
		r.planned = meta.Epoch(c.Uvint())
		r.past = readPast(&c)
		r.newest = c.Vint()
		r.update = append(r.update, c.Rest()...)
		return c.Done("paxos: decode accepted round")
	}
	return nil
}

// write appends a mutation that writes cells of the record, with the ballot's time as timestamp.
func (l *Ledger) write(dst []byte, id schema.TableID, key []byte, b Ballot, cells ...recordCell) []byte {
	var w row.Builder
	w.Reset()
	w.Begin(l.Table, key)
	w.BeginRow(id[:])
	for _, c := range cells {
		w.Cell(c.column, row.Cell{Timestamp: b.Micros(), LocalTime: row.NoDeletionTime, Value: c.value})
	}
	w.EndRow()
	return w.Finish(dst)
}

type recordCell struct {
	column *schema.Column
	value  []byte
}

// accept returns the mutation that stores an accepted round.
func (l *Ledger) accept(m *Proposal) []byte {
	return l.write(nil, m.Table, m.Key, m.Ballot, l.acceptedCells(m, m.Update)...)
}

// acceptedCells returns the cells that record m as accepted, with the given update.
func (l *Ledger) acceptedCells(m *Proposal, update []byte) []recordCell {
	proposal := types.AppendUnsignedVInt(append(make([]byte, 0, len(update)+20+16*len(m.Past)), 0), uint64(m.Epoch))
	proposal = append(types.AppendVInt(m.Past.appendTo(proposal), m.Newest), update...)
	return []recordCell{{l.proposalBallot, m.Ballot[:]}, {l.proposal, proposal}}
}

// acceptAndCommit is Commit for a sole replica. It also stores the round's Past, without which the coordinator of an
// earlier round would conclude that its proposal was lost, and apply its statement a second time.
func (l *Ledger) acceptAndCommit(m *Proposal) []byte {
	return l.commitWith(l.acceptedCells(m, nil), m.Table, m.Key, NewDecision(m.Ballot, m.Newest, m.Update))
}

// promise returns the mutation that stores a promise.
func (l *Ledger) promise(id schema.TableID, key []byte, b Ballot) []byte {
	return l.write(nil, id, key, b, recordCell{l.inProgress, b[:]})
}

// reopen returns the update that deletes the mark that round b is applied. now is in Unix seconds.
func (l *Ledger) reopen(id schema.TableID, key []byte, b Ballot, now int64) []byte {
	var w row.Builder
	w.Reset()
	w.Begin(l.Table, key)
	w.BeginRow(id[:])
	w.Cell(l.commit, row.Cell{Flags: row.Tombstone, Timestamp: b.Micros(), LocalTime: now})
	w.EndRow()
	return only(w.Finish(nil))
}

// Decision is the content of a commit.
type Decision struct {
	Decided Ballot // a round that a majority has accepted
	// Applied is the round whose update this is: Decided, or an earlier one on which that builds. Only this round is
	// marked as applied, because a replica that misses the cells of an applied round takes them for deleted.
	Applied Ballot
	Newest  int64  // see Proposal
	Update  []byte // a row.Update
}

// NewDecision returns the Decision that applies a decided round's own update.
func NewDecision(b Ballot, newest int64, update []byte) Decision {
	return Decision{Decided: b, Applied: b, Newest: newest, Update: update}
}

// Commit returns the mutation that applies a decided round. It has three updates, which become visible in order. The
// first marks the round as decided, the second writes its rows, and the third marks it as applied. A concurrent reader
// that sees the rows therefore also sees the round, and a reader that sees the round as applied also sees the rows.
func (l *Ledger) Commit(id schema.TableID, key []byte, d Decision) []byte {
	return l.commitWith(nil, id, key, d)
}

// commitWith is like Commit, with further cells in the first update.
func (l *Ledger) commitWith(cells []recordCell, id schema.TableID, key []byte, d Decision) []byte {
	first := l.write(nil, id, key, d.Decided, append(cells, recordCell{l.commitBallot, d.Decided[:]})...)
	mark := types.AppendVInt(append([]byte(nil), d.Applied[:]...), d.Newest)
	last := l.write(nil, id, key, d.Applied, recordCell{l.commit, mark})
	return row.AppendMutation(nil, only(first), d.Update, only(last))
}

// CommitUpdates is the number of updates in a Commit. All go to the same replicas.
const CommitUpdates = 3

// only returns the single update of a mutation.
func only(mutation []byte) []byte {
	m := row.ReadMutation(mutation)
	update, _ := m.Next()
	return update
}
