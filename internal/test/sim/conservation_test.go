package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/plain"
	"helenus/store"
)

// noteMembers tells the Ledger when a member has been given up, together with the writes that only it had. It is
// called with each node's metadata, ten times a second.
func (r *testCluster) noteMembers(s *meta.State) {
	before := r.newest
	if before != nil && s.Epoch <= r.newestEpoch {
		return
	}
	r.newest, r.newestEpoch = s, s.Epoch
	for _, w := range s.RepairRecords {
		r.repairedUntil = max(r.repairedUntil, w.Times.Most())
		r.discardedUntil = max(r.discardedUntil, w.Discarded.Most())
	}
	if s.Movement != nil && len(s.Movement.Lost) > 0 {
		r.Ledger.Forget()
	}
	if before == nil {
		return
	}
	for _, n := range before.Nodes {
		handedOver := before.Movement != nil && slices.Contains(before.Movement.Donors, n.HostID)
		if s.Node(n.HostID) == nil && !handedOver {
			r.Ledger.Forget()
		}
	}
}

// checkConserved runs at the end of every test. The replicas of each partition must together have everything that any
// of them has applied, and nothing else.
func (r *testCluster) checkConserved() {
	began := r.Ledger.Now()
	if i := slices.IndexFunc(r.Sim.nodes, func(n *Node) bool { return n.syncsLate() && n.Up() }); i >= 0 {
		r.RunFor(r.Sim.nodes[i].cfg.CommitLogSyncPeriod + time.Second)
	}
	for _, n := range r.Sim.nodes {
		// A test may have dropped members from r.nodes, and may have started copies of them or other clusters.
		a, isCopy := n.Agent(), n.tampered.Load() && !slices.Contains(r.nodes, n)
		if a != nil && !isCopy && r.newest != nil && a.State().ClusterID == r.newest.ClusterID {
			r.noteMembers(a.State())
		}
	}
	if r.t.Failed() || r.newest == nil || r.newest.Movement != nil {
		return
	}
	if err := r.checkStored(r.newest, began, r.Sim.nodes); err != nil {
		r.Errorf("in the merge of all replicas, %v", err)
	}
}

// checkRepaired checks that each replica has everything that any replica had applied when a repair began.
func (r *testCluster) checkRepaired(began plain.Moment) {
	for _, n := range r.nodes {
		if r.t.Failed() {
			return
		}
		if err := r.checkStored(n.State(), began, []*Node{n}); err != nil {
			r.Errorf("on %s after a repair, %v", n.name, err)
		}
	}
}

// checkStored merges what some nodes have on disk of the partitions that they replicate, and checks it.
func (r *testCluster) checkStored(s *meta.State, began plain.Moment, nodes []*Node) error {
	var tables []*schema.Table
	stored := map[schema.TableID]plain.Data{}
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.SortedTables() {
			if r.Ledger.Has(t.ID) {
				tables = append(tables, t)
				stored[t.ID] = plain.Data{}
			}
		}
	}
	var members []helenus.HostID
	for _, n := range nodes {
		a := n.Agent()
		if a == nil || n.lost || s.Node(a.HostID()) == nil || len(tables) == 0 {
			continue
		}
		members = append(members, a.HostID())
		if err := n.readStored(s, stored); err != nil && !n.tampered.Load() {
			return fmt.Errorf("read the disk of %s: %w", n.name, err)
		}
	}
	now := time.Now().Unix() + int64(time.Duration(r.skews.most.Load()).Seconds()) + 1
	for _, t := range tables {
		policy := s.PurgePolicy(t)
		// A repair time has allowed purging until it was discarded, even if the clocks have only briefly been behind it.
		purgedBefore := r.discardedUntil - meta.PurgeMargin
		if r.repairedUntil > nodes[0].Now().Unix() { // the clocks have gone back, which will discard repair times
			purgedBefore = max(purgedBefore, r.repairedUntil-meta.PurgeMargin)
		}
		if err := r.Ledger.Check(t, stored[t.ID], plain.Expectation{
			AppliedBefore: began,
			Wanted:        replicatedBy(s, t, members...),
			Now:           now,
			GCBefore: func(key []byte) int64 {
				return max(policy.MissingBefore(s.Partitioner.Token(key), now), purgedBefore)
			},
			PurgesByAge: !policy.WaitsForRepair() || hasPurgedByAge(s, t),
		}); err != nil {
			return err
		}
	}
	return nil
}

// hasPurgedByAge reports whether earlier options have let a table purge tombstones without a repair.
func hasPurgedByAge(s *meta.State, t *schema.Table) bool {
	return slices.ContainsFunc(s.PurgeRecords, func(r meta.PurgeRecord) bool {
		return r.Table == t.ID && slices.ContainsFunc(r.Earlier, func(a meta.Allowance) bool { return a.ByAge })
	})
}

// replicatedBy returns a function that reports whether one of the hosts replicates a partition of t.
func replicatedBy(s *meta.State, t *schema.Table, hosts ...helenus.HostID) func(key []byte) bool {
	return func(key []byte) bool {
		return slices.ContainsFunc(hosts, func(id helenus.HostID) bool {
			return s.Placement(t.Keyspace).Replicates(id, s.Partitioner.Token(key))
		})
	}
}

// readStored adds what the node has on disk to the tables in stored, for the partitions that it replicates in s.
func (n *Node) readStored(s *meta.State, stored map[schema.TableID]plain.Data) error {
	own := n.Agent().State() // the node may be down, and not know the newest tables
	return n.inspect(own, func(data *store.Store) error {
		for id, into := range stored {
			t := own.Schema.Table(id)
			if t == nil {
				continue
			}
			ps, err := data.Read(wholeTable(t), store.Blocking)
			if err == nil {
				err = errors.Join(into.Add(t, ps, replicatedBy(s, t, n.Agent().HostID())), ps.Close())
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
