package lwt

import (
	"slices"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// Finish makes all replicas of a partition apply the partition's newest Paxos round. Repair calls it before comparing
// data. Otherwise an update that was accepted but not applied everywhere could be completed after the tombstone of a
// later delete has been purged, and would resurrect the row.
func (pr *Proposer) Finish(state *meta.State, t *schema.Table, key []byte) (err error) {
	defer assert.Recover(&err)
	k := row.Key{Prefix: pr.opts.Partitioner.Prefix(key), Bytes: slices.Clone(key)}
	r := pr.newPaxosRun(Request{
		State:   state,
		Serial:  helenus.Serial,
		Command: &row.Command{Table: t, Now: pr.opts.Clock.Now().Unix(), Keys: []row.Key{k}},
	})
	// A majority is not enough here. It could miss a round that only one replica has accepted, which would then stay
	// open beyond the repair.
	r.needsAll = true
	for {
		f, err := r.prepare()
		if err != nil || f.applied || len(f.update) == 0 {
			return err
		}
		if !f.decided {
			if again, err := r.propose(f, f.update, f.newest); err != nil {
				return err
			} else if again {
				continue
			}
			f.ballot = r.ballot
		}
		// The repair time allows replicas to forget the round, so all of them must have its update in the table first.
		return r.commitAndWait(f.decision(), helenus.All)
	}
}
