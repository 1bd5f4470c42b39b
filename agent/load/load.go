package load

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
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

const (
	uploadsMax        = 16 // concurrent uploads to one node
	fetchesMax        = 8  // replicas that fetch one upload at a time
	liveCheckInterval = time.Second
	resumeInterval    = 10 * time.Second // at which the leader looks for grace periods that have passed
	// A load that adds SSTables records that it is active every activeSeconds. It counts as abandoned once it has not
	// done so for abandonedSeconds.
	activeSeconds, abandonedSeconds = 600, 3600
)

// loadSpec is what the node that has staged some SSTables and their replicas all know of a load.
type loadSpec struct {
	keyspace, table  string
	staged           bool   // the load is into the table's staged copy
	version          string // see report.LoadPlan; empty if nothing is added
	bringBackDeleted bool
}

// load is one command's part in a load, on the node that stages its SSTables.
type load struct {
	loadSpec
	name string // see meta.Load
	// keepsOwned adds SSTables only to this node if it replicates all their partitions. The other replicas then import
	// their own snapshots, and sending each snapshot to all of them would multiply the data.
	keepsOwned bool
	announced  int64 // see report.LoadRequest.MinTimestamp
	began      bool  // the load is recorded, and SSTables may have been added
}

// localLoad returns a load of this node's own files. A repeated command gets the same name, so it ends the load that a
// failure has left unfinished.
func (loader *Loader) localLoad(t *schema.Table, bringBackDeleted bool) *load {
	s := loader.opts.Members.State()
	where := loader.opts.Members.Self().String()
	if n := s.Node(loader.opts.Members.Self()); n != nil {
		where = n.Broadcast.String()
	}
	spec := loadSpec{
		keyspace:         t.Keyspace,
		table:            t.Name,
		version:          tableVersion(s, t),
		bringBackDeleted: bringBackDeleted,
	}
	return &load{loadSpec: spec, name: "ctl import or refresh on " + where, keepsOwned: true}
}

// uploadName returns the name of the load that a client calls id.
func uploadName(id string) string { return "ctl load " + id }

// loadTarget is a table that can be loaded into, according to one state of the metadata.
type loadTarget struct {
	loadSpec
	state     *meta.State
	def       *schema.Table
	placement *ring.Placement
	planned   meta.Epoch // the epoch in which the replicas were chosen
}

func tableVersion(s *meta.State, t *schema.Table) string {
	return fmt.Sprintf("%x-%x", s.ClusterID[:], t.ID[:])
}

// loadTarget checks that a table can be loaded into. planned is the epoch in which the replicas were chosen, or 0 for
// the current one.
//
// It returns an error while the table's data is moving. A new replica may already have finished streaming and would
// miss the rows, which the old one would later clean up.
func (loader *Loader) loadTarget(ctx context.Context, spec loadSpec, planned meta.Epoch) (l loadTarget, err error) {
	if err := loader.opts.Replica.Confirm(ctx, max(planned, loader.opts.Members.State().Epoch)); err != nil {
		return l, err
	}
	// The store purges by the applied State. That of Members may already have a load that the store does not know of.
	l = loadTarget{loadSpec: spec, state: loader.opts.Metadata.State()}
	if l.state.Node(loader.opts.Members.Self()) == nil {
		return l, loader.opts.Members.ErrNotMember()
	}
	l.def, err = loader.loadTable(spec.keyspace, spec.table, spec.staged)
	if err != nil {
		return l, err
	}
	l.placement = l.state.Placement(spec.keyspace)
	if l.placement != nil && l.placement.OtherRing() != nil {
		return l, report.Errorf(report.Conflict, "cannot import into table %s while its data moves (since epoch %d), "+
			"because new replicas would miss the rows: "+
			"wait for the movement to finish (ctl movement)", l.def.QualifiedName(), l.state.Movement.Began)
	}
	l.planned = cmp.Or(planned, l.state.Epoch)
	return l, nil
}

func errReplicasChanged() error {
	return report.Errorf(report.Conflict, "the replicas changed while the SSTables were being verified: "+
		"retry when no data is moving (ctl movement)")
}

// isNodeLocal reports whether each node has its own rows in a keyspace.
func isNodeLocal(p *ring.Placement) bool {
	if p == nil || p.Strategy == nil {
		return true
	}
	_, local := p.Strategy.(ring.Local)
	return local
}

// checkData returns an error if SSTables of some age must not be added to a table now.
func (loader *Loader) checkData(l loadTarget, age transfer.Age) error {
	s := loader.opts.Members.State()
	t := s.Schema.Table(l.def.ID)
	// A client would otherwise report success although its earlier uploads are gone.
	if t == nil || tableVersion(s, t) != l.version {
		return report.Errorf(report.Conflict, "table %s was truncated or recreated during the load: load all SSTables "+
			"again", l.def.QualifiedName())
	}
	if l.bringBackDeleted {
		return nil
	}
	if err := age.Check(s.PurgePolicy(t).Importable(loader.opts.Clock.Now().Unix())); err != nil {
		return report.Errorf(report.Invalid, "%v", err)
	}
	return nil
}

// replicas returns the nodes that replicate a table, each with its ranges. It fails if one of them is down.
func (loader *Loader) replicas(l loadTarget) (nodes []*meta.Node, ranges [][]token.Range, err error) {
	hasNoReplica := func(r ring.RangeReplicas) bool { return len(r.Replicas) == 0 }
	if isNodeLocal(l.placement) || slices.ContainsFunc(l.placement.Ranges(), hasNoReplica) {
		return nil, nil, report.Errorf(report.Invalid, "cannot load into table %s, because its keyspace has no "+
			"replicas for some tokens or is local to each node", l.def.QualifiedName())
	}
	for _, n := range l.state.Nodes {
		if owned := movement.Owned(l.placement, n.HostID); len(owned) > 0 {
			if !loader.opts.Members.Alive(n.HostID) {
				return nil, nil, loader.errReplicaDown(n)
			}
			nodes, ranges = append(nodes, n), append(ranges, owned)
		}
	}
	return nodes, ranges, nil
}

func (loader *Loader) errReplicaDown(n *meta.Node) error {
	return report.Errorf(report.Conflict, "replica %s is down and would miss the rows: start, replace or remove it",
		loader.opts.Members.Name(n.HostID))
}

// planLoad makes the checks that need no data, so that a client learns of a problem before it reads any SSTable.
func (loader *Loader) planLoad(ctx context.Context, r report.LoadPlanRequest) (report.LoadPlan, error) {
	l, err := loader.loadTarget(ctx, loadSpec{keyspace: r.Keyspace, table: r.Table, staged: r.Staged}, 0)
	if err != nil {
		return report.LoadPlan{}, err
	}
	_, _, err = loader.replicas(l)
	policy := l.state.PurgePolicy(l.def)
	plan := report.LoadPlan{Partitioner: l.state.Partitioner.Name(), Version: tableVersion(l.state, l.def),
		Schema: codec.Append(nil, l.def), Recorded: policy.RecordsLoads()}
	plan.ImportableFrom, plan.ImportableUntil = policy.Importable(loader.opts.Clock.Now().Unix())
	return plan, err
}

// load receives an upload, and returns when it is durable on all its replicas. After an error, some may have it.
func (loader *Loader) load(ctx context.Context, r report.LoadRequest) (_ report.Empty, err error) {
	if r.Body == nil || r.Bytes <= 0 {
		return report.Empty{}, report.Errorf(report.Invalid, "load needs a body and its size, and cannot be forwarded")
	}
	if !loader.uploads.TryAcquire(1) {
		return report.Empty{}, report.Errorf(report.Overloaded, "this node is already receiving %d uploads: lower "+
			"--parallel, or use another node", uploadsMax)
	}
	defer loader.uploads.Release(1)
	t, err := loader.loadTable(r.Keyspace, r.Table, r.Staged)
	if err != nil {
		return report.Empty{}, err
	}
	in, err := loader.opts.Store.NewIncoming(t.ID, nil)
	if err != nil {
		return report.Empty{}, err
	}
	spec := loadSpec{keyspace: r.Keyspace, table: r.Table, staged: r.Staged, version: r.Version,
		bringBackDeleted: r.BringBackDeleted}
	x := &load{loadSpec: spec, name: uploadName(r.Load), announced: r.MinTimestamp}
	if err = loader.receive(in, r); err == nil {
		err = loader.add(ctx, x, in.Staging(), func() error { return loader.opts.Store.Ingest(ctx, in) })
	}
	if x.began && r.Load == "" { // the client will not end it
		err = errors.Join(err, loader.endLoad(ctx, t, x.name))
	}
	return report.Empty{}, errors.Join(err, in.Discard())
}

// receive stages the body of an upload.
func (loader *Loader) receive(in *store.Incoming, r report.LoadRequest) error {
	if err := loader.opts.Store.CheckSpaceFor(min(r.Bytes, 1<<60)); err != nil {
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
	return checkReceived(in)
}

// checkReceived validates SSTables that were streamed. An IncomingFile has already verified their checksums.
func checkReceived(in *store.Incoming) error {
	if err := in.Staging().Check(transfer.ImportOptions{NoVerify: true}); err != nil {
		return report.Errorf(report.Invalid, "%v", err)
	}
	return nil
}

// route says where staged SSTables go. Without nodes, they stay on this node.
type route struct {
	loadTarget
	nodes  []*meta.Node
	ranges [][]token.Range // of each node
}

// route checks staged SSTables and chooses their replicas, as of the current metadata.
func (loader *Loader) route(
	ctx context.Context,
	x *load,
	staged *transfer.Staging,
	age transfer.Age,
) (to route, err error) {
	to.loadTarget, err = loader.loadTarget(ctx, x.loadSpec, 0)
	if err != nil {
		return to, err
	}
	if err := loader.checkData(to.loadTarget, age); err != nil {
		return to, err
	}
	if x.keepsOwned {
		if isNodeLocal(to.placement) {
			return to, nil
		}
		// The SSTables stay or go together. If the SSTables with the rows were sent and one with their tombstones
		// stayed, the other replicas would show deleted rows.
		owned, err := staged.Within(movement.Owned(to.placement, loader.opts.Members.Self()))
		if owned || err != nil {
			return to, err
		}
	}
	to.nodes, to.ranges, err = loader.replicas(to.loadTarget)
	return to, err
}

// add adds staged SSTables to their table. ingest adds all of them to this node's store. After an error, some replicas
// may have them.
func (loader *Loader) add(ctx context.Context, x *load, staged *transfer.Staging, ingest func() error) error {
	age, err := staged.Age()
	if err != nil {
		return err
	}

	// The first upload is checked and recorded for the whole load, so that no later one is too old.
	s := loader.opts.Metadata.State()
	if t := s.Schema.Find(x.keyspace, x.table); t != nil && x.announced != 0 {
		if _, isRunning := s.PurgePolicy(t).RunningLoad(x.name); !isRunning {
			age.MinTimestamp = min(age.MinTimestamp, x.announced)
		}
	}

	// The checks come first, so that a load that is refused does not hold back purging.
	to, err := loader.route(ctx, x, staged, age)
	if err != nil {
		return err
	}
	if err := loader.beginLoad(ctx, x, to.def, age); err != nil {
		return err
	}

	// Each replica waits for the epoch of the route before it adds anything, so that epoch must include the load.
	if to.state != loader.opts.Metadata.State() {
		if to, err = loader.route(ctx, x, staged, age); err != nil {
			return err
		}
	}

	keep := to.nodes == nil
	if !keep {
		if keep, err = loader.distribute(ctx, to, staged); err != nil {
			return err
		}
	}
	if keep {
		if err := loader.ingestLoaded(to.loadTarget, age, ingest); err != nil {
			return err
		}
	}

	// Another command may have ended the load meanwhile. Its grace period must begin after the SSTables were added, or a
	// repair that has missed them could lift its cap.
	return loader.beginLoad(ctx, x, to.def, age)
}

// beginLoad records a load in the metadata, unless that was done recently and for data that is as old. This node has
// applied it on return.
func (loader *Loader) beginLoad(ctx context.Context, x *load, t *schema.Table, age transfer.Age) error {
	policy := loader.opts.Metadata.State().PurgePolicyOf(t.ID)
	if !policy.RecordsLoads() {
		return nil
	}
	begin := meta.BeginLoad{Table: t.ID, Name: x.name, Now: loader.opts.Clock.Now().Unix()}
	if _, until := policy.Importable(begin.Now); age.IsKnown(until) {
		begin.Oldest = max(0, age.Oldest())
	}
	known, isRunning := policy.RunningLoad(x.name)
	if !isRunning || !known.Covers(begin.Oldest) || begin.Now-known.Active >= activeSeconds {
		if _, err := loader.opts.Metadata.Commit(ctx, begin); err != nil {
			return report.Errorf(report.Conflict, "cannot record the load into table %s: %v", t.QualifiedName(), err)
		}
	}
	x.began = true
	return nil
}

// endLoad ends the load with a name, or all loads of the table if that is empty.
func (loader *Loader) endLoad(ctx context.Context, t *schema.Table, name string) error {
	if p := loader.opts.Members.State().PurgePolicy(t); !p.RecordsLoads() && len(p.RunningLoads()) == 0 {
		return nil
	}
	end := meta.EndLoad{Table: t.ID, Name: name, Now: loader.opts.Clock.Now().Unix()}
	if _, err := loader.opts.Metadata.Commit(ctx, end); err != nil {
		return report.Errorf(report.Conflict, "cannot record the end of the load into table %s, which holds back "+
			"purging until you run %s: %v", t.QualifiedName(), EndCommand(t), err)
	}
	return nil
}

// EndCommand returns the command that ends all loads of a table.
func EndCommand(t *schema.Table) string { return "ctl endload " + t.Keyspace + " " + t.Name }

// endLoads serves the end of ctl load, and ctl endload.
func (loader *Loader) endLoads(ctx context.Context, r report.LoadEndRequest) (report.Empty, error) {
	t, err := loader.opts.Tables.Table(r.Keyspace, r.Table)
	if err != nil {
		return report.Empty{}, err
	}
	if r.Load == "" {
		return report.Empty{}, loader.endLoad(ctx, t, "")
	}
	return report.Empty{}, loader.endLoad(ctx, t, uploadName(r.Load))
}

// Controllers returns the controllers that decide when tables purge after a load.
func (loader *Loader) Controllers() []job.Controller {
	isIdle := func(s *meta.State) bool { return s.NextResumption() == meta.Never }
	return []job.Controller{
		{Kind: "resume purging", OnLeader: loader.resumePurging, Interval: resumeInterval, Idle: isIdle},
	}
}

// resumePurging records that the grace period after a load has passed.
func (loader *Loader) resumePurging(ctx context.Context, s *meta.State) error {
	now := loader.opts.Clock.Now().Unix()
	if now < s.NextResumption() {
		return nil
	}
	_, err := loader.opts.Metadata.Commit(ctx, meta.ResumePurging{Now: now})
	return err
}

// Abandoned returns the names of a table's loads that have neither ended nor been active recently.
func Abandoned(s *meta.State, t *schema.Table, now time.Time) (names []string) {
	for _, l := range s.PurgePolicy(t).RunningLoads() {
		if now.Unix()-l.Active > abandonedSeconds {
			names = append(names, l.Name)
		}
	}
	return names
}

// distribute has each replica fetch and add its share of staged SSTables. If this node replicates everything, it does
// not stream a copy to itself. keep then tells the caller to ingest the staged SSTables.
func (loader *Loader) distribute(ctx context.Context, to route, staged *transfer.Staging) (keep bool, err error) {
	exports, err := staged.Split(ctx, to.ranges)
	if err != nil {
		return false, err
	}
	self := loader.opts.Members.Self()
	request := report.LoadFetchRequest{Keyspace: to.keyspace, Table: to.table, Version: to.version, Staged: to.staged,
		BringBackDeleted: to.bringBackDeleted, Epoch: uint64(to.planned), From: self.String()}
	group, fetching := errgroup.WithContext(ctx)
	group.SetLimit(fetchesMax)
	for i, n := range to.nodes {
		whole := n.HostID == self && len(token.Complement(to.ranges[i])) == 0
		keep = keep || whole
		if whole || len(exports[i].Files) == 0 {
			exports[i].Close()
			continue
		}
		group.Go(func() error { return loader.send(fetching, n, to.state.Node(self), exports[i], request) })
	}
	return keep, group.Wait()
}

// send has a replica fetch an export, and then closes the export. It fails if the replica goes down.
func (loader *Loader) send(
	ctx context.Context,
	to, self *meta.Node,
	x *transfer.Export,
	r report.LoadFetchRequest,
) error {
	// The client limits the rate of a load. The limit on all of this node's streaming is meant for its own share of a
	// movement, and would be divided among the replicas of the whole cluster.
	var throttle func(context.Context, int64) error
	if to.Datacenter != self.Datacenter {
		throttle = loader.opts.Settings.InterDC.Wait
	}

	session, withdraw := loader.opts.Stream.Offer(to.HostID, x, stream.Load, throttle)
	defer withdraw()

	node, err := loader.opts.Members.Node(to.HostID.String())
	if err != nil {
		return err
	}

	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for pause.For(asking, liveCheckInterval) && loader.opts.Members.Alive(to.HostID) {
		}
		cancel()
	}()

	r.Session = session
	switch _, err := operation.LoadFetch.Ask(asking, node, r); {
	case err == nil:
		return nil
	case !loader.opts.Members.Alive(to.HostID):
		return loader.errReplicaDown(to)
	default:
		return report.Errorf(report.Conflict, "replica %s: %v", loader.opts.Members.Name(to.HostID), err)
	}
}

// fetchLoad streams this replica's share of an upload from the node that has staged it.
func (loader *Loader) fetchLoad(ctx context.Context, r report.LoadFetchRequest) (report.Empty, error) {
	spec := loadSpec{keyspace: r.Keyspace, table: r.Table, staged: r.Staged, version: r.Version,
		bringBackDeleted: r.BringBackDeleted}
	l, err := loader.loadTarget(ctx, spec, meta.Epoch(r.Epoch))
	if err != nil {
		return report.Empty{}, err
	}
	from := meta.FindNode(l.state, r.From)
	owned := movement.Owned(l.placement, loader.opts.Members.Self())
	if from == nil || len(owned) == 0 || r.Session == 0 {
		return report.Empty{}, errReplicasChanged()
	}
	return report.Empty{}, loader.opts.Stream.Fetch(ctx, stream.Copy{
		From: wire.Target{ID: from.HostID, Addr: from.Broadcast}, Session: r.Session, Table: l.def, Ranges: owned,
		Operation: stream.Load, FailIfFull: true,
		Ingest: func(in *store.Incoming) error {
			if err := checkReceived(in); err != nil {
				return err
			}
			age, err := in.Staging().Age()
			if err != nil {
				return err
			}
			return loader.ingestLoaded(l, age, func() error { return loader.opts.Store.Ingest(ctx, in) })
		},
	}, nil, nil)
}

// ingestLoaded adds staged SSTables to this node's table by calling ingest. The store rejects them if the table is
// truncated after the check here. It fails if the replicas have changed since they were chosen.
func (loader *Loader) ingestLoaded(l loadTarget, age transfer.Age, ingest func() error) error {
	if err := loader.checkData(l, age); err != nil {
		return err
	}
	err := loader.opts.Replica.AsWrite(l.planned, l.def, func() error {
		// The table may have got a view meanwhile. If it gets one after this check, the build waits for AsWrite.
		t, err := loader.loadTable(l.keyspace, l.table, l.staged)
		if err != nil {
			return err
		}
		// Without the cap, a compaction could purge these tombstones at once.
		if !loader.opts.Metadata.State().PurgePolicy(t).Protects(age.Oldest(), loader.opts.Clock.Now().Unix()) {
			return report.Errorf(report.Conflict, "the load into table %s is not recorded, or was ended: run the "+
				"command again", t.QualifiedName())
		}
		return ingest()
	})
	if err != nil && replica.ReasonOf(err) == replica.ReasonOutdated {
		return errReplicasChanged()
	}
	return err
}
