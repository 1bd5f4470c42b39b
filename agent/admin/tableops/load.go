package tableops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/transfer"
)

// This file serves ctl load. An operator can often reach only one admin port, because the others listen on loopback or
// lie behind ssh, so ctl uploads each piece of an SSTable to a single node. That node stages and checks the piece, and
// has each replica fetch its ranges by streaming. A replica then adds them under the same rules as an import.

const (
	uploadsMax        = 16 // concurrent uploads to one node
	fetchesMax        = 8  // replicas that fetch one upload at a time
	liveCheckInterval = time.Second
)

// loadTarget is a table that can be loaded into, according to one state of the metadata.
type loadTarget struct {
	state     *meta.State
	table     *schema.Table
	placement *ring.Placement
	options   transfer.ImportOptions
}

func tableVersion(s *meta.State, t *schema.Table) string {
	return fmt.Sprintf("%x-%x-%d", s.ClusterID[:], t.ID[:], s.TruncatedAt(t.ID))
}

// loadTarget checks that a table can be loaded into. planned is the epoch in which the replicas were chosen, or 0 for
// the current one.
func (a *Admin) loadTarget(
	ctx context.Context, keyspace, table string, staged bool, planned meta.Epoch, bringBackDeleted bool,
) (l loadTarget, err error) {
	if err := a.opts.Replica.Confirm(ctx, max(planned, a.opts.Members.State().Epoch)); err != nil {
		return l, err
	}
	if l.state = a.opts.Members.State(); l.state.Node(a.opts.Members.Self()) == nil {
		return l, a.opts.Members.ErrNotMember()
	}
	if l.table, err = a.loadTable(keyspace, table, staged); err != nil {
		return l, err
	}
	if l.placement = l.state.Placement(keyspace); !isReplicated(l.placement) {
		return l, report.Errorf(report.Invalid, "cannot load into table %s, because its keyspace has no replicas for "+
			"some tokens or is local to each node", l.table.QualifiedName())
	}
	l.options, err = a.importOptions(l.state, l.table, cmp.Or(planned, l.state.Epoch), bringBackDeleted)
	l.options.NoVerify = true // an IncomingFile has verified the checksums
	return l, err
}

func isReplicated(p *ring.Placement) bool {
	if p == nil || p.Strategy == nil {
		return false
	}
	_, local := p.Strategy.(ring.Local)
	return !local && !slices.ContainsFunc(p.Ranges(), func(r ring.RangeReplicas) bool { return len(r.Replicas) == 0 })
}

// checkVersion returns an error if the table has been truncated or replaced since a client began to load into it. The
// client would otherwise report success although its earlier uploads are gone.
func (a *Admin) checkVersion(t *schema.Table, version string) error {
	if s := a.opts.Members.State(); s.Schema.Table(t.ID) == nil || tableVersion(s, t) != version {
		return report.Errorf(report.Conflict, "table %s was truncated or recreated during the load: load all SSTables "+
			"again", t.QualifiedName())
	}
	return nil
}

// replicas returns the nodes that replicate a table, each with its ranges. It fails if one of them is down.
func (a *Admin) replicas(l loadTarget) (nodes []*meta.Node, ranges [][]token.Range, err error) {
	for _, n := range l.state.Nodes {
		if owned := movement.Owned(l.placement, n.HostID); len(owned) > 0 {
			if !a.opts.Members.Alive(n.HostID) {
				return nil, nil, errReplicaDown(n)
			}
			nodes, ranges = append(nodes, n), append(ranges, owned)
		}
	}
	return nodes, ranges, nil
}

func errReplicaDown(n *meta.Node) error {
	return report.Errorf(report.Conflict, "replica %s is down and would miss the rows: start, replace or remove it",
		n.Broadcast.Addr())
}

// planLoad makes the checks that need no data, so that a client learns of a problem before it reads any SSTable.
func (a *Admin) planLoad(ctx context.Context, r report.LoadPlanRequest) (report.LoadPlan, error) {
	l, err := a.loadTarget(ctx, r.Keyspace, r.Table, r.Staged, 0, false)
	if err != nil {
		return report.LoadPlan{}, err
	}
	_, _, err = a.replicas(l)
	return report.LoadPlan{Partitioner: l.state.Partitioner.Name(), Version: tableVersion(l.state, l.table),
		Schema: codec.Append(nil, l.table)}, err
}

// load receives an upload, and returns when it is durable on all its replicas. After an error, some may have it.
func (a *Admin) load(ctx context.Context, r report.LoadRequest) (_ report.Empty, err error) {
	if r.Body == nil || r.Bytes <= 0 {
		return report.Empty{}, report.Errorf(report.Invalid, "load needs a body and its size, and cannot be forwarded")
	}
	if !a.uploads.TryAcquire(1) {
		return report.Empty{}, report.Errorf(report.Overloaded, "this node is already receiving %d uploads: lower "+
			"--parallel, or use another node", uploadsMax)
	}
	defer a.uploads.Release(1)
	t, err := a.loadTable(r.Keyspace, r.Table, r.Staged)
	if err != nil {
		return report.Empty{}, err
	}
	in, err := a.opts.Store.NewIncoming(t.ID, nil)
	if err != nil {
		return report.Empty{}, err
	}
	if err = a.receive(in, r); err == nil {
		err = a.distribute(ctx, in, t, r)
	}
	return report.Empty{}, errors.Join(err, in.Discard())
}

// receive stages the body of an upload.
func (a *Admin) receive(in *store.Incoming, r report.LoadRequest) error {
	if err := a.opts.Store.CheckSpaceFor(min(r.Bytes, 1<<60)); err != nil {
		return report.Errorf(report.Conflict, "the node cannot hold the upload: %v", err)
	}
	f, err := in.File(nil)
	if err != nil {
		return err
	}
	// Reading up to the end of the body also makes the HTTP server watch for a client that disconnects.
	if _, err = io.CopyBuffer(f, io.LimitReader(r.Body, r.Bytes+1), make([]byte, 256<<10)); err != nil {
		f.Abort()
	} else {
		err = f.Finish()
	}
	if err != nil {
		return report.Errorf(report.Conflict, "cannot receive the SSTable: %v", err)
	}
	return nil
}

// distribute has each replica add its share of a staged upload to table t.
func (a *Admin) distribute(ctx context.Context, in *store.Incoming, t *schema.Table, r report.LoadRequest) error {
	// The replicas are chosen only now, because the upload may have taken long.
	l, err := a.loadTarget(ctx, r.Keyspace, r.Table, r.Staged, 0, r.BringBackDeleted)
	if err = cmp.Or(err, a.checkVersion(t, r.Version)); err != nil {
		return err
	}
	nodes, ranges, err := a.replicas(l)
	if err != nil {
		return err
	}
	if err := in.Check(l.options); err != nil {
		return report.Errorf(report.Invalid, "%v", err)
	}
	exports, err := in.Split(ctx, ranges)
	if err != nil {
		return err
	}
	self, keep := a.opts.Members.Self(), false
	request := report.LoadFetchRequest{Keyspace: r.Keyspace, Table: r.Table, Version: r.Version, Staged: r.Staged,
		BringBackDeleted: r.BringBackDeleted, Epoch: uint64(l.state.Epoch), From: self.String()}
	group, fetching := errgroup.WithContext(ctx)
	group.SetLimit(fetchesMax)
	for i, n := range nodes {
		// If this node replicates everything, it keeps the staged SSTable instead of streaming a copy to itself.
		whole := n.HostID == self && len(token.Complement(ranges[i])) == 0
		keep = keep || whole
		if whole || len(exports[i].Files) == 0 {
			exports[i].Close()
			continue
		}
		group.Go(func() error { return a.send(fetching, n, l.state.Node(self), exports[i], request) })
	}
	if err := group.Wait(); err != nil || !keep {
		return err
	}
	return a.ingestLoaded(ctx, in, l, r.Version)
}

// send has a replica fetch an export, and closes that. It fails if the replica goes down.
func (a *Admin) send(ctx context.Context, to, self *meta.Node, x *transfer.Export, r report.LoadFetchRequest) error {
	// The client limits the rate of a load. The limit on all of this node's streaming is meant for its own share of a
	// movement, and would be divided among the replicas of the whole cluster.
	var throttle func(context.Context, int64) error
	if to.Datacenter != self.Datacenter {
		throttle = a.opts.Settings.InterDC.Wait
	}
	session, withdraw := a.opts.Stream.Offer(to.HostID, x, stream.Load, throttle)
	defer withdraw()
	node, err := a.opts.Members.Node(to.HostID.String())
	if err != nil {
		return err
	}
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for pause.For(asking, liveCheckInterval) && a.opts.Members.Alive(to.HostID) {
		}
		cancel()
	}()
	r.Session = session
	switch _, err := operation.LoadFetch.Ask(asking, node, r); {
	case err == nil:
		return nil
	case !a.opts.Members.Alive(to.HostID):
		return errReplicaDown(to)
	default:
		return report.Errorf(report.Conflict, "replica %s: %v", to.Broadcast.Addr(), err)
	}
}

// fetchLoad streams this replica's share of an upload from the node that has staged it.
func (a *Admin) fetchLoad(ctx context.Context, r report.LoadFetchRequest) (report.Empty, error) {
	l, err := a.loadTarget(ctx, r.Keyspace, r.Table, r.Staged, meta.Epoch(r.Epoch), r.BringBackDeleted)
	if err != nil {
		return report.Empty{}, err
	}
	from, owned := meta.FindNode(l.state, r.From), movement.Owned(l.placement, a.opts.Members.Self())
	if from == nil || len(owned) == 0 || r.Session == 0 {
		return report.Empty{}, errReplicasChanged()
	}
	return report.Empty{}, a.opts.Stream.Fetch(ctx, stream.Copy{
		From: wire.Target{ID: from.HostID, Addr: from.Broadcast}, Session: r.Session, Table: l.table, Ranges: owned,
		Operation: stream.Load, FailIfFull: true,
		Ingest: func(in *store.Incoming) error { return a.ingestLoaded(ctx, in, l, r.Version) },
	}, nil, nil)
}

// ingestLoaded adds a staged upload to its table. The store rejects it if the table is truncated after the check here.
func (a *Admin) ingestLoaded(ctx context.Context, in *store.Incoming, l loadTarget, version string) error {
	if err := cmp.Or(a.checkVersion(l.table, version), in.Check(l.options)); err != nil {
		return err
	}
	return l.options.Admit(func() error { return a.opts.Store.Ingest(ctx, in) })
}
