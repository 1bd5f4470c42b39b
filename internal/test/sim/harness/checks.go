package harness

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/plain"
	"helenus/internal/test/sim"
	"helenus/store"
	"helenus/store/row"
)

// This file has the checks of what the nodes store, most of which run at the end of every test.

// noteMembers tells the Ledger when a member has been given up, together with the writes that only it had. It is
// called with each node's metadata, ten times a second.
func (r *Cluster) noteMembers(s *meta.State) {
	before := r.Newest
	if before != nil && s.Epoch <= r.newestEpoch {
		return
	}
	r.Newest, r.newestEpoch = s, s.Epoch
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

// CheckConserved runs at the end of every test. The replicas of each partition must together have everything that any
// of them has applied, and nothing else.
func (r *Cluster) CheckConserved() {
	began := r.Ledger.Now()
	if i := slices.IndexFunc(r.AllNodes(), func(n *sim.Node) bool { return n.SyncsLate() && n.Up() }); i >= 0 {
		r.RunFor(r.AllNodes()[i].Config().CommitLogSyncPeriod + time.Second)
	}
	for _, n := range r.AllNodes() {
		// A test may have dropped members from r.nodes, and may have started copies of them or other clusters.
		a, isCopy := n.Agent(), n.Tampered() && !slices.Contains(r.Nodes, n)
		if a != nil && !isCopy && r.Newest != nil && a.State().ClusterID == r.Newest.ClusterID {
			r.noteMembers(a.State())
		}
	}
	if r.T.Failed() || r.Newest == nil || r.Newest.Movement != nil {
		return
	}
	if err := r.checkStored(r.Newest, began, r.AllNodes()); err != nil {
		r.Errorf("in the merge of all replicas, %v", err)
	}
}

// CheckRepaired checks that each replica has everything that any replica had applied when a repair began.
func (r *Cluster) CheckRepaired(began plain.Moment) {
	for _, n := range r.Nodes {
		if r.T.Failed() {
			return
		}
		if err := r.checkStored(n.State(), began, []*sim.Node{n}); err != nil {
			r.Errorf("on %s after a repair, %v", n.Name(), err)
		}
	}
}

// checkStored merges what some nodes have on disk of the partitions that they replicate, and checks it.
func (r *Cluster) checkStored(s *meta.State, began plain.Moment, nodes []*sim.Node) error {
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
		if a == nil || n.Lost() || s.Node(a.HostID()) == nil || len(tables) == 0 {
			continue
		}
		members = append(members, a.HostID())
		if err := readStored(n, s, stored); err != nil && !n.Tampered() {
			return fmt.Errorf("read the disk of %s: %w", n.Name(), err)
		}
	}
	now := time.Now().Unix() + int64(r.ClockLead().Seconds()) + 1
	for _, t := range tables {
		policy := s.PurgePolicy(t)
		// A repair time has allowed purging until it was discarded, even if the clocks have only briefly been behind
		// it.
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
func readStored(n *sim.Node, s *meta.State, stored map[schema.TableID]plain.Data) error {
	own := n.Agent().State() // the node may be down, and not know the newest tables
	return n.Inspect(own, func(data *store.Store) error {
		for id, into := range stored {
			t := own.Schema.Table(id)
			if t == nil {
				continue
			}
			ps, err := data.Read(WholeTable(t), store.Blocking)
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

// isComplete reports whether the ring is stable and consists of exactly the test's nodes, all running.
func (r *Cluster) isComplete() bool {
	if len(r.Nodes) == 0 || !r.Agreed() {
		return false
	}
	s := r.Nodes[0].State()
	return s.Movement == nil && len(s.Altered) == 0 && len(s.Nodes) == len(r.Nodes) &&
		!slices.ContainsFunc(r.Nodes, func(n *sim.Node) bool { return n.Exited() || s.Node(n.HostID()) == nil })
}

// CheckPlacement runs at the end of every test that leaves a complete ring. After repair and cleanup, each partition
// must be stored on exactly its replicas, and be complete on each. It reads the disks, so it does not depend on
// routing.
func (r *Cluster) CheckPlacement() {
	if r.T.Failed() || !r.isComplete() {
		return
	}
	r.Heal(r.Nodes)
	r.RunFor(ConvictionTime)
	began := r.Ledger.Now()
	for _, request := range [][2]string{{"/repair", `{"primary": true}`}, {"/cleanup", "{}"}} {
		var jobs []report.Job
		for _, n := range r.Nodes {
			jobs = append(jobs, Admin[report.Job](r, n, request[0], request[1]))
		}
		for i, n := range r.Nodes {
			r.AwaitJob(n, jobs[i], "")
		}
	}
	r.CheckRepaired(began)
	if r.T.Failed() {
		return
	}
	s, holders := r.Nodes[0].State(), map[PartitionID][]string{}
	for _, n := range r.Nodes {
		visit := func(p PartitionID) { holders[p] = append(holders[p], n.Name()) }
		if err := n.Inspect(s, func(data *store.Store) error { return eachStored(data, s, visit) }); err != nil {
			r.Errorf("read the disk of %s: %v", n.Name(), err)
		}
	}
	for p := range holders {
		var replicas []string
		for _, n := range r.Nodes {
			if s.Placement(p.table.Keyspace).Replicates(n.HostID(), s.Partitioner.Token([]byte(p.Key))) {
				replicas = append(replicas, n.Name())
			}
		}
		if !slices.Equal(holders[p], replicas) {
			r.Errorf("partition %q of %s is on %v; its replicas are %v", p.Key, p.table.QualifiedName(), holders[p],
				replicas)
			return
		}
	}
}

// PartitionID identifies a partition.
type PartitionID struct {
	table *schema.Table
	Key   string // the partition key, serialized
}

// eachStored visits the live partitions of all user tables.
func eachStored(data *store.Store, s *meta.State, visit func(PartitionID)) error {
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.SortedTables() {
			if meta.IsSystemKeyspace(ks.Name) {
				continue
			}
			if err := EachLive(data, t, visit); err != nil {
				return fmt.Errorf("%s: %w", t.QualifiedName(), err)
			}
		}
	}
	return nil
}

// WholeTable returns a command that reads all of a table.
func WholeTable(t *schema.Table) *row.Command {
	open := row.Bound{Open: true}
	return &row.Command{Table: t, Now: time.Now().Unix(), Start: open, End: open,
		Filter: row.Filter{Slices: row.AllRows()}}
}

// EachLive visits the partitions of a table that have live data.
func EachLive(data *store.Store, t *schema.Table, visit func(PartitionID)) error {
	c := WholeTable(t)
	ps, err := data.Read(c, store.Blocking)
	if err != nil {
		return err
	}
	for live := row.Visible(ps, c, true, nil); ; {
		p, err := live.Next()
		if p == nil {
			return errors.Join(err, live.Close())
		}
		visit(PartitionID{t, string(p.Key().Bytes)})
	}
}

// VerifyOwnership runs ctl verify on every node. It fails if a node stores a partition that it does not replicate.
func (r *Cluster) VerifyOwnership(keyspace string) {
	for _, n := range r.Nodes {
		r.AwaitJob(n, Admin[report.Job](r, n, "/verify", fmt.Sprintf(`{"keyspace":%q}`, keyspace)), "")
	}
}
