package tableops

import (
	"context"

	"helenus/agent/paxos"
	"helenus/internal/cql/schema"
)

// excessRounds returns the tables whose Paxos rounds take more space on this node than the tables themselves. Rounds of
// less than a shard do not matter to a disk, and are not even sampled.
func (a *Admin) excessRounds(ctx context.Context) map[schema.TableID]paxos.RetainedRounds {
	s, leastBytes := a.opts.Store, a.opts.Store.ShardBytes()
	ledger := a.opts.Members.State().Schema.Find("system", "paxos")
	if s.Garbage(ledger.ID).Bytes < leastBytes {
		return nil
	}

	all, err := a.opts.Paxos.Retained(ctx)
	if err != nil {
		a.opts.Log.Warn("cannot measure the Paxos rounds", "error", err)
		return nil
	}

	excess := map[schema.TableID]paxos.RetainedRounds{}
	for id, rounds := range all {
		if rounds.Bytes > max(leastBytes, s.Garbage(id).NeededBytes()) {
			excess[id] = rounds
		}
	}
	return excess
}
