package lwt

import (
	"bytes"
	"errors"
	"math"
	"slices"

	"helenus/store/response"

	"helenus"
	"helenus/agent/paxos"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// roundSummary is what a majority of replicas reports about a partition: its newest Paxos round, and each replica's
// rows.
type roundSummary struct {
	ballot paxos.Ballot // ballot of the newest round; zero if there was none
	// the update of that round, as a row.Update; empty if it writes nothing or all responders have applied it
	update []byte
	past   paxos.Past // the rounds before that one
	newest int64      // the latest timestamp in update and rows, ignoring timestamps in the future

	decided         bool // a majority has accepted that round, or there was none
	applied         bool // every replica that responded has that round's update in its table, on disk
	partlyCommitted bool // some replica does not know that the round was decided
	repaired        bool // the replicas' rows differed in more than that round's update; see paxosRun.repair

	rows       [][]byte // the replicas' distinct rows, encoded like response.Response.Data
	future     [][]byte // see paxos.PrepareResponse.Future
	tombstones int
}

// summarize merges the responses of a majority, which must not be empty. The summary is consistent only if one of two
// conditions holds: every replica read its rows at the moment it gave its promise, or all responses report the same
// ballot.
func summarize(answers []*paxos.PrepareResponse) *roundSummary {
	f := &roundSummary{newest: row.NoTimestamp}
	for _, a := range answers {
		if a.Ballot.After(f.ballot) {
			f.ballot = a.Ballot
		}
		f.newest = max(f.newest, a.Newest)
		f.tombstones = max(f.tombstones, a.Tombstones)
		if !slices.ContainsFunc(f.rows, func(b []byte) bool { return bytes.Equal(b, a.Data) }) {
			f.rows = append(f.rows, a.Data)
		}
		if len(a.Future) > 0 {
			f.future = append(f.future, a.Future)
		}
	}

	agree, known := true, false
	copied, reopened := false, false
	for _, a := range answers {
		if a.Ballot != f.ballot {
			agree = false
			continue
		}
		known = known || !a.Open
		copied = copied || a.MayBeCopy
		reopened = reopened || a.Reopened
		f.partlyCommitted = f.partlyCommitted || a.Open
		// A replica that got the commit without the proposal has no update to return, so take it from one that does.
		// One that has applied the round is preferred, because it knows which cells were deleted long ago.
		if len(a.Update) > 0 && (len(f.update) == 0 || !a.Open) {
			f.update = a.Update
		}
		if len(a.Past) > 0 {
			f.past = a.Past
		}
	}

	// One replica that has applied the round proves that it was decided, but the next proposal may omit the update only
	// if all respondents have applied it. Otherwise a later majority could have it neither in its rows nor in its
	// newest round.
	f.decided = known || (agree && !copied)
	// A replica that has marked the round as open again cannot record it as applied under the same ballot (rule 5).
	// Treating it as undecided gives it a new one.
	if reopened && len(f.update) > 0 {
		f.decided = false
	}

	f.applied = agree && !f.partlyCommitted
	if f.applied {
		// The rows already include the update. Merging it in again could bring back data that has been deleted since.
		f.update = nil
	}
	return f
}

// checkReceived returns an error if an update in r needs a later definition than t. The proposer would evaluate its
// conditions on a part of that update, and commit it in an epoch in which replicas would store only that part.
// response.Reader checks r.rows.
func (r *roundSummary) checkReceived(t *schema.Table) error {
	updates, err := row.Updates(r.future...)
	if err != nil {
		return err
	}
	if len(r.update) > 0 {
		updates = append(updates, r.update)
	}
	for _, update := range updates {
		if err := row.CheckReceived(update, t); err != nil {
			return err
		}
	}
	return nil
}

// isAmbiguous reports whether r.update has cells of a column that t has dropped, but that may have been added again.
// The proposer would overlook them, and remove them when it merges the update. It cannot fail either, because without
// an ADD that would block the partition. So the replicas apply the update first, and their rows then show whether the
// column exists.
func (r *roundSummary) isAmbiguous(t *schema.Table) bool {
	return len(r.update) > 0 && row.HasDataAfterDrop(r.update, t)
}

// decision returns the commit of the newest round, which must be decided.
func (r *roundSummary) decision() paxos.Decision {
	return paxos.NewDecision(r.ballot, r.newest, r.update)
}

// sizeBytes returns the size of the rows and the update.
func (r *roundSummary) sizeBytes() int {
	n := len(r.update)
	for _, data := range r.rows {
		n += len(data)
	}
	return n
}

// outcomeOf reports whether the earlier round with ballot b took effect, or will take effect once the newest round is
// decided. Replicas remember only a few past rounds. If b is older than those, the outcome is unknown, and the result
// named sure is false.
func (r *roundSummary) outcomeOf(b paxos.Ballot) (took, sure bool) {
	if r.ballot == b || slices.Contains(r.past, b) {
		return true, true
	}
	return false, !r.past.Full() || b.After(r.past[0])
}

// partitions returns a new iterator over the rows, with the newest round's update applied. It fails with errMoreNeeded
// where a replica's response was truncated.
func (r *roundSummary) partitions(c *row.Command, by token.Partitioner) (row.Partitions, error) {
	merged, err := r.withUpdate(r.rows, c, by)
	if err != nil || (len(r.rows) == 1 && len(r.update) == 0) {
		return merged, err // the replicas agree, so their samples are conclusive
	}
	return row.CheckSamples(merged, c), nil
}

// withUpdate merges some elements of r.rows with the newest round's update.
func (r *roundSummary) withUpdate(rows [][]byte, c *row.Command, by token.Partitioner) (row.Partitions, error) {
	from := make([]row.Partitions, 0, len(rows)+1)
	for _, data := range rows {
		s := &replicaResponse{}
		s.answers.Reset(data, c, by)
		from = append(from, s)
	}
	if len(r.update) > 0 {
		kept, err := keepUpdate(r.update, c.Table, by)
		if err != nil {
			return nil, err
		}
		from = append(from, row.BufferedPartitions(c.Filter.Reversed, kept))
	}
	return row.MergePartitions(by.CompareTie, c.Filter.Reversed, from...), nil
}

// supersede makes sure that an update wins over the data that it replaces (rule 10). The update's timestamp, micros, is
// later than all ordinary timestamps in the partition. But a client may have written a cell with a timestamp far in the
// future. supersede raises the timestamps of just those parts of the update that would lose to such a cell.
func (r *roundSummary) supersede(update []byte, micros int64, t *schema.Table, by token.Partitioner) ([]byte, error) {
	updates, err := row.Updates(r.future...)
	if err != nil {
		return nil, err
	}
	// The previous round's update may be in no replica's rows yet, so r.future need not cover it. If it has timestamps
	// in the future, the new update would lose to them.
	if len(r.update) > 0 {
		updates = append(updates, r.update)
	}
	if len(updates) == 0 {
		return update, nil
	}

	parts := make([]row.Partition, len(updates))
	for i, b := range updates {
		u := new(row.Update)
		if err := u.Reset(b, t, by); err != nil {
			return nil, err
		}
		parts[i] = row.FutureParts(u, micros-1)
	}
	existing, err := row.Buffer(row.Merge(false, parts...))
	if err != nil {
		return nil, err
	}
	if existing.Deleted.IsLive() && existing.Static == nil && len(existing.Rows) == 0 {
		return update, nil
	}

	own, err := keepUpdate(update, t, by)
	if err != nil {
		return nil, err
	}
	raised, err := row.Supersede(own, existing)
	if errors.Is(err, row.ErrGreatestTimestamp) {
		return nil, helenus.Invalid("Cannot apply the conditional update: the row holds a write with the greatest "+
			"timestamp there is (%d)", int64(math.MaxInt64))
	}
	if err != nil {
		return nil, err
	}
	return row.AppendUpdate(nil, t, raised)
}

func keepUpdate(update []byte, t *schema.Table, by token.Partitioner) (*row.Buffered, error) {
	u := new(row.Update)
	if err := u.Reset(update, t, by); err != nil {
		return nil, err
	}
	return row.Buffer(u)
}

// replicaResponse is one replica's response as row.Partitions.
type replicaResponse struct {
	answers response.Reader
	part    replicaPartition
}

// Next implements row.Partitions.
func (r *replicaResponse) Next() (row.Partition, error) {
	p, err := r.answers.Next()
	if p == nil || err != nil {
		return nil, err
	}
	r.part = replicaPartition{p, &r.answers}
	return &r.part, nil
}

// Close implements row.Partitions.
func (r *replicaResponse) Close() error { return nil }

type replicaPartition struct {
	row.Partition
	answers *response.Reader
}

// Next implements row.Partition.
func (p *replicaPartition) Next() (*row.Unfiltered, error) {
	u, err := p.Partition.Next()
	if u == nil && err == nil {
		// A truncated response must not look like the end of the partition. The statement would otherwise miss the rows
		// and tombstones that this replica has beyond that point.
		if _, _, cut := p.answers.Cut(); cut {
			return nil, errMoreNeeded
		}
	}
	return u, err
}

// mergeUpdates merges two updates of a partition into one. before may be empty.
func mergeUpdates(before, update []byte, t *schema.Table, by token.Partitioner) ([]byte, error) {
	if len(before) == 0 {
		return update, nil
	}
	var parts [2]row.Partition
	for i, b := range [...][]byte{before, update} {
		u := new(row.Update)
		if err := u.Reset(b, t, by); err != nil {
			return nil, err
		}
		parts[i] = u
	}
	return row.AppendUpdate(nil, t, row.Merge(false, parts[:]...))
}
