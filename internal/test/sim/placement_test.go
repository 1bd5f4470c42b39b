package sim

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// fiveNodes is the default layout. With more nodes than replicas, misrouted requests are detected.
var fiveNodes = Layout{Nodes: 5, Racks: 3}

// isComplete reports whether the ring is stable and consists of exactly the test's nodes, all running.
func (r *testCluster) isComplete() bool {
	if len(r.nodes) == 0 || !r.agreed() {
		return false
	}
	s := r.nodes[0].State()
	return s.Movement == nil && len(s.Altered) == 0 && len(s.Nodes) == len(r.nodes) &&
		!slices.ContainsFunc(r.nodes, func(n *Node) bool { return n.Exited() || s.Node(n.HostID()) == nil })
}

// checkPlacement runs at the end of every test that leaves a complete ring. After repair and cleanup, each partition
// must be stored on exactly its replicas, and be complete on each. It reads the disks, so it does not depend on
// routing.
func (r *testCluster) checkPlacement() {
	if r.t.Failed() || !r.isComplete() {
		return
	}
	r.Heal(r.nodes)
	r.RunFor(convicted)
	began := r.Ledger.Now()
	for _, request := range [][2]string{{"/repair", `{"primary": true}`}, {"/cleanup", "{}"}} {
		var jobs []report.Job
		for _, n := range r.nodes {
			jobs = append(jobs, admin[report.Job](r, n, request[0], request[1]))
		}
		for i, n := range r.nodes {
			r.awaitJob(n, jobs[i], "")
		}
	}
	r.checkRepaired(began)
	if r.t.Failed() {
		return
	}
	s, holders := r.nodes[0].State(), map[partitionID][]string{}
	for _, n := range r.nodes {
		visit := func(p partitionID) { holders[p] = append(holders[p], n.name) }
		if err := n.inspect(s, func(data *store.Store) error { return eachStored(data, s, visit) }); err != nil {
			r.Errorf("read the disk of %s: %v", n.name, err)
		}
	}
	for p := range holders {
		var replicas []string
		for _, n := range r.nodes {
			if s.Placement(p.table.Keyspace).Replicates(n.HostID(), s.Partitioner.Token([]byte(p.key))) {
				replicas = append(replicas, n.name)
			}
		}
		if !slices.Equal(holders[p], replicas) {
			r.Errorf("partition %q of %s is on %v; its replicas are %v", p.key, p.table.QualifiedName(), holders[p],
				replicas)
			return
		}
	}
}

type partitionID struct {
	table *schema.Table
	key   string
}

// inspect opens the store on a copy of a node's disk.
func (n *Node) inspect(s *meta.State, read func(*store.Store) error) error {
	disk := n.disk.Kill()
	disk.SetCapacity(1 << 40) // this store has no disk reserve, and the disk may be full
	data, err := store.Open(store.Options{FS: disk, DataDir: n.cfg.DataDirectories[0],
		LogDir:       n.cfg.CommitLogDirectory,
		MoreDataDirs: n.cfg.DataDirectories[1:], HostID: n.Agent().HostID(), Partitioner: s.Partitioner,
		Log: slog.New(slog.DiscardHandler),
		Now: time.Now, Rand: n.rand.fill, Budget: budget.New("copy", 1<<30), MemtableBytes: 64 << 20,
		CacheBytes:       1 << 20,
		ManualCompaction: true}, s.Schema, uint64(s.Epoch))
	if err != nil {
		return err
	}
	return errors.Join(read(data), data.Close())
}

// eachStored visits the live partitions of all user tables.
func eachStored(data *store.Store, s *meta.State, visit func(partitionID)) error {
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.SortedTables() {
			if meta.IsSystemKeyspace(ks.Name) {
				continue
			}
			if err := eachLive(data, t, visit); err != nil {
				return fmt.Errorf("%s: %w", t.QualifiedName(), err)
			}
		}
	}
	return nil
}

func wholeTable(t *schema.Table) *row.Command {
	open := row.Bound{Open: true}
	return &row.Command{Table: t, Now: time.Now().Unix(), Start: open, End: open,
		Filter: row.Filter{Slices: row.AllRows()}}
}

func eachLive(data *store.Store, t *schema.Table, visit func(partitionID)) error {
	c := wholeTable(t)
	ps, err := data.Read(c, store.Blocking)
	if err != nil {
		return err
	}
	for live := row.Visible(ps, c, true, nil); ; {
		p, err := live.Next()
		if p == nil {
			return errors.Join(err, live.Close())
		}
		visit(partitionID{t, string(p.Key().Bytes)})
	}
}

// eachRegister visits the keys of a table of registers with the timestamp of their last write or deletion.
func eachRegister(data *store.Store, t *schema.Table, visit func(key string, timestamp int64)) error {
	ps, err := data.Read(wholeTable(t), store.Blocking)
	if err != nil {
		return err
	}
	for {
		p, err := ps.Next()
		if p == nil {
			return errors.Join(err, ps.Close())
		}
		timestamp := p.Deletion().Timestamp
		u, err := p.Next()
		if err != nil {
			return errors.Join(err, ps.Close())
		}
		if u != nil && u.Row != nil {
			timestamp = max(timestamp, u.Row.Liveness.Timestamp, u.Row.Deletion.Timestamp)
		}
		visit(string(p.Key().Bytes), timestamp)
	}
}
