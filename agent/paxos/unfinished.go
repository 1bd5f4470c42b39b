package paxos

import (
	"cmp"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// Scan asks for a page of the unfinished rounds: those that a replica has accepted, but not applied.
type Scan struct {
	Ranges []token.Range
	Before int64 // in Unix microseconds; later rounds are skipped
	// PartitionsMax ends the page after about so many partitions of system.paxos. Zero means no limit.
	PartitionsMax int
}

// ScanResult says how far a Scan has got.
type ScanResult struct {
	Rest       []token.Range // the ranges of the next page; empty after the last one
	Partitions int           // of system.paxos, that were read
}

// Unfinished calls visit for each partition in a page that has an unfinished round. If visit returns false, the page
// ends after that token. It writes nothing.
//
// It skips the partitions that system.paxos has lost. This node never proposes their rounds again, and another replica
// has each round that may be decided.
func (a *Acceptor) Unfinished(s Scan, visit func(table schema.TableID, key []byte) bool) (ScanResult, error) {
	w := &ledgerScan{acceptor: a, Scan: s, visit: visit}
	ranges := a.withoutLost(s.Ranges...)
	for i, r := range ranges {
		if w.isFull {
			return ScanResult{Rest: ranges[i:], Partitions: w.partitions}, nil
		}

		rest, err := w.scan(r)
		if err != nil {
			return ScanResult{}, err
		}
		if rest != nil {
			return ScanResult{Rest: append(rest, ranges[i+1:]...), Partitions: w.partitions}, nil
		}
	}
	return ScanResult{Partitions: w.partitions}, nil
}

// withoutLost returns the parts of some ranges in which this node can read its rounds.
func (a *Acceptor) withoutLost(ranges ...token.Range) []token.Range {
	return token.Subtract(ranges, a.opts.Store.Loss(a.opts.Ledger.Table.ID).Missing)
}

// ledgerScan is a call of Unfinished.
type ledgerScan struct {
	Scan
	acceptor   *Acceptor
	visit      func(schema.TableID, []byte) bool
	partitions int
	isFull     bool // the page ends at the next token
}

// scan visits the records of a range, and returns what the end of the page has left of it.
func (ls *ledgerScan) scan(r token.Range) (rest []token.Range, err error) {
	l := ls.acceptor.opts.Ledger
	reader, err := ls.acceptor.opts.Store.ReadRanges(l.Table, []token.Range{r}, nil, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, reader.Close()) }()

	ps := reader.Whole()
	scratch := new(record)
	var last token.Token
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return nil, err
		}

		// The next page begins after a token, so it would skip the other keys that have the same one.
		at := ls.acceptor.opts.Partitioner.Token(p.Key().Bytes)
		if ls.isFull && at != last {
			return []token.Range{{Left: last, Right: r.Right}}, nil
		}
		last = at

		if _, err := l.eachIn(p, scratch, ls.record); err != nil {
			return nil, err
		}
		ls.partitions++
		ls.isFull = ls.isFull || ls.partitions == ls.PartitionsMax
	}
}

// recordVisitor is called for a record, which is valid only during the call. It reports whether to go on.
type recordVisitor func(table schema.TableID, key []byte, r *record) (bool, error)

// each calls visit for the records in ps until it returns false or an error. It reports whether it reached the end.
func (l *Ledger) each(ps row.Partitions, visit recordVisitor) (goOn bool, err error) {
	var r record
	for {
		p, err := ps.Next()
		if err != nil {
			return false, err
		}
		if p == nil {
			return true, nil
		}
		if goOn, err := l.eachIn(p, &r, visit); !goOn || err != nil {
			return false, err
		}
	}
}

// eachIn is like each, for one partition. It decodes the records into r.
func (l *Ledger) eachIn(p row.Partition, r *record, visit recordVisitor) (goOn bool, err error) {
	for {
		u, err := p.Next()
		if err != nil {
			return false, err
		}
		if u == nil {
			return true, nil
		}
		if u.Row == nil {
			continue
		}
		id, ok := tableOf(l.Table, u.Row.Clustering)
		if !ok {
			continue
		}

		*r = record{update: r.update[:0]}
		if err := l.decodeRow(u.Row, r); err != nil {
			return false, err
		}
		if goOn, err := visit(id, p.Key().Bytes, r); !goOn || err != nil {
			return false, err
		}
	}
}

// tableOf returns the table that a row of system.paxos, which is t, belongs to.
func tableOf(t *schema.Table, c row.Clustering) (schema.TableID, bool) {
	names := row.ReadValues(t.ClusteringTypes(), 1, c.Values)
	if id, ok := names.Next(); ok && len(id) == len(schema.TableID{}) {
		return schema.TableID(id), true
	}
	return schema.TableID{}, false
}

// SelectRounds reads t, a copy of system.paxos, from ps. It calls visit with one update of t for each partition, which
// has the rows that keep accepts. The update is valid only during the call.
func (l *Ledger) SelectRounds(
	ps row.Partitions, t *schema.Table, keep func(table schema.TableID, key []byte) bool, visit func([]byte) error,
) error {
	var update []byte
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		selected := &selectedRounds{Partition: p, ledger: l, keep: keep}
		update, err = row.AppendUpdate(update[:0], t, selected)
		if err != nil {
			return err
		}
		if !selected.any {
			continue
		}
		if err := visit(update); err != nil {
			return err
		}
	}
}

// selectedRounds is a partition of system.paxos with only some of its rows.
type selectedRounds struct {
	row.Partition
	ledger *Ledger
	keep   func(table schema.TableID, key []byte) bool
	any    bool // Next has returned a row
}

// Next implements row.Partition.
func (s *selectedRounds) Next() (*row.Unfiltered, error) {
	for {
		u, err := s.Partition.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if u.Row == nil {
			continue
		}
		if id, ok := tableOf(s.ledger.Table, u.Row.Clustering); ok && s.keep(id, s.Key().Bytes) {
			s.any = true
			return u, nil
		}
	}
}

// NewestRounds calls visit with the update of each partition's newest round, unless some replica has applied it, or
// a TRUNCATE or a repair has ended it. ps reads the merged system.paxos of a majority of the replicas, such as from a
// backup, and the caller must have their rows. s is the metadata of that time, and now the time in Unix seconds.
func (l *Ledger) NewestRounds(
	ps row.Partitions, s *meta.State, now int64,
	visit func(table schema.TableID, at token.Token, update []byte) error,
) error {
	_, err := l.each(ps, func(table schema.TableID, key []byte, r *record) (bool, error) {
		if !r.hasCurrentUpdate(s, table, key, now) || !r.open() {
			return true, nil
		}
		return true, visit(table, s.Partitioner.Token(key), replica.WithoutRepairedCells(s, table, key, r.update))
	})
	return err
}

// hasCurrentUpdate reports whether the record has the update of its newest round, and no TRUNCATE, repair or purge has
// made it wrong to write that update. now is in Unix seconds.
func (r *record) hasCurrentUpdate(s *meta.State, table schema.TableID, key []byte, now int64) bool {
	at := s.Partitioner.Token(key)
	switch {
	case s.Retired(table), len(r.update) == 0, r.ballot() != r.accepted,
		r.accepted.Micros() <= s.PaxosFloorAt(table, at)*1e6:
		return false
	}
	return r.open() || !r.mayPrecedePurge(s, table, at, now)
}

// mayPrecedePurge reports whether a tombstone for some cell of the accepted round may have been purged.
func (r *record) mayPrecedePurge(s *meta.State, table schema.TableID, at token.Token, now int64) bool {
	policy := s.PurgePolicyOf(table)
	missing := policy.MissingBefore(at, now)
	if min(r.accepted.Micros(), r.newest)/1e6 <= missing {
		return true
	}
	// The round may repeat much older cells. Cells that a repair has made obsolete are left out anyway.
	purgesBeyondRepairs := missing > max(0, policy.Obsolete(at).Before/1e6)
	return purgesBeyondRepairs && replica.OldestIn(s, table, r.update)/1e6 <= missing
}

// record visits a partition if its round is unfinished and old.
func (ls *ledgerScan) record(table schema.TableID, key []byte, r *record) (goOn bool, _ error) {
	if !r.open() || ls.acceptor.isVoid(table, r) {
		return true, nil
	}
	s := ls.acceptor.opts.States.State()
	floor := ls.acceptor.floor(s, table, key)
	if !r.ballot().After(floor) { // see applyRepairs
		return true, nil
	}

	// The round's age is taken from its ballot or its write timestamps, whichever is earliest. After a clock jump the
	// ballot can be far ahead, and the update can include the update of a much older round.
	oldest := r.ballot().Micros()
	// An empty round takes its timestamp from the rows that it has read. If that timestamp counted, a repair would
	// never run out of old rounds while serial reads settle one partition after another.
	if !row.IsEmptyUpdate(r.update) {
		oldest = min(oldest, r.newest, replica.OldestIn(s, table, r.update))
		// The round may have overwritten all cells of a decided round that it includes. If the other replica with that
		// round has lost its commit log, this record is all that is left of it.
		if previous := r.past.last(); previous.After(r.applied) && previous.After(floor) {
			oldest = min(oldest, r.applied.Micros())
		}
	}

	if oldest < ls.Before && !ls.visit(table, key) {
		ls.isFull = true
	}
	return true, nil
}

// floor returns the ballot up to which a partition's rows in system.paxos may be deleted, because a repair has
// established that every replica applied those rounds. Ballots up to the floor are no longer promised or accepted. The
// floor comes from the metadata, so replicas at the same epoch agree on it. It never decreases, even if a repair
// time is discarded.
func (a *Acceptor) floor(s *meta.State, table schema.TableID, key []byte) Ballot {
	if proven := s.PaxosFloorAt(table, a.opts.Partitioner.Token(key)); proven > 0 {
		return types.TimeUUIDFromMicros(proven*1e6, [8]byte{})
	}
	return Ballot{}
}

// applyRepairs adjusts a response for completed and running repairs. The repair time is the time up to which all
// replicas are known to have the same data. The update of an older round is removed from the response, so that no
// coordinator proposes it again. Its rows are either in the table already, or were deleted by a tombstone that may have
// been purged since.
func (a *Acceptor) applyRepairs(reply *PrepareResponse, table schema.TableID, key []byte, r *record) {
	s := a.opts.States.State()
	if len(s.RepairRecords)+len(s.Repairs) == 0 {
		return
	}
	at := a.opts.Partitioner.Token(key)
	now := a.opts.Clock.Now().Unix()
	if floor := a.floor(s, table, key); !r.ballot().After(floor) {
		// The floor stands in for the ballot, whether or not the record still exists. Otherwise a deleted record would
		// look like a partition that never had a round, and a read could mistake that for agreement.
		reply.Ballot, reply.Update = floor, nil
		// The round can still be open here if the repair ran while this node was no replica. Its update could then
		// bring back a deleted row.
		reply.Open = false
	}
	if len(reply.Update) > 0 {
		reply.Update = replica.WithoutRepairedCells(s, table, key, r.update)
	}
	// The repair time is reported as the newest timestamp, so that a coordinator whose clock is slow passes MayWrite.
	if repaired := max(s.RepairedAt(table, at), s.RepairingBefore(table, at)); repaired > 0 && repaired <= now {
		reply.Newest = max(reply.Newest, repaired*1e6)
	}
}

// latest returns the ballot that a new ballot must exceed. It is the latest of three: the stored round, the partition's
// floor, and the repair time that a running repair will set.
func (a *Acceptor) latest(table schema.TableID, key []byte, r *record) Ballot {
	s := a.opts.States.State()
	latest := a.floor(s, table, key)
	if len(s.Repairs) > 0 {
		if before := s.RepairingBefore(table, a.opts.Partitioner.Token(key)) * 1e6; before > latest.Micros() {
			latest = types.TimeUUIDFromMicros(before, [8]byte{})
		}
	}
	if r.ballot().After(latest) {
		return r.ballot()
	}
	return latest
}

// isVoid reports whether the newest round belongs to a retired table. Such a round must have no effect, no matter how
// many replicas have accepted it.
func (a *Acceptor) isVoid(table schema.TableID, r *record) bool {
	return r.ballot() == r.accepted && a.opts.States.State().Retired(table)
}
