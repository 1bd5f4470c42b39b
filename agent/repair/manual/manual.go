// Package manual implements the repairs that operators start (ctl repair) and the repair_admin operations. It turns
// nodetool's options into sessions of package repair. For automatic repairs see package schedule.
package manual

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/agent/admin/tableops"
	"helenus/agent/clock"
	"helenus/agent/cluster/members"
	"helenus/agent/config/liveconfig"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/agent/repair"
	"helenus/agent/tracing"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// Options configure an Admin.
type Options struct {
	Members  members.Following // as for Repairs, or a session would include nodes that it counts as down
	Mover    *movement.Mover
	Repairs  *repair.Repairs
	Streams  *stream.Stream
	Store    *store.Store
	Jobs     *job.Runner
	Tables   *tableops.Admin // resolves table names
	Metadata meta.Committer
	Tracer   *tracing.Tracer
	Settings *liveconfig.Settings
	Now      func() time.Time // the machine's time
	Clock    *clock.Clock     // the cluster's time, which package repair uses
}

// Admin serves the manual repair operations on one node.
type Admin struct{ opts Options }

// New returns an Admin.
func New(opts Options) *Admin { return &Admin{opts} }

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		job.Checked(a.checkRequest, job.HandleResumable(a.opts.Jobs, operation.Repair, a.repair)),
		operation.ListRepairs.By(a.repairSessions),
		operation.CancelRepair.By(a.cancelRepair),
		operation.PendingRepairs.By(a.pendingRepairs),
		operation.EndPendingRepairs.By(a.endPendingRepairs),
	}
}

// sessionsMax limits the concurrent sessions of one repair. It can be high because only a few sessions compare data at
// a time. The others wait for their turn, or for another repair of their ranges to end.
const sessionsMax = 32

// jobThreadsDefault is the default of --job-threads: how many sessions compare data at once.
const jobThreadsDefault = 2

// checkRequest rejects a request with unknown names or conflicting options.
func (a *Admin) checkRequest(ctx context.Context, r report.RepairRequest) error {
	if _, err := a.tablesOf(a.opts.Members.State(), r); err == nil {
		return nil
	}

	// The keyspace may just have been created through another node. Without a majority, this node's metadata decides.
	_, _ = meta.CatchUp(ctx, a.opts.Metadata)
	_, err := a.tablesOf(a.opts.Members.State(), r)
	return err
}

// repair is ctl repair. A blocked change of replication does not keep the old replicas or other keyspaces from being
// repaired. The job fails in the end, because its success would tell the operator that the new replicas have their
// data.
func (a *Admin) repair(ctx context.Context, r report.RepairRequest, p *job.Progress) error {
	if err := p.AwaitDuplicates(ctx); err != nil {
		return err
	}

	a.opts.Members.AwaitPeers(ctx) // just after a start, all replicas would look down
	unregistered, err := a.mustRunUnregistered(ctx, r)
	if err != nil {
		return err
	}
	if !unregistered { // without a majority, no change of replication can advance
		if err := a.awaitReplication(ctx, r.Keyspace, p); err != nil {
			return err
		}
	}
	blocked := a.checkReplication(ctx, r.Keyspace)
	err = a.repairRanges(ctx, r, p, unregistered)
	switch {
	case blocked == nil || ctx.Err() != nil:
		return err
	case err != nil:
		return report.Errorf(report.Conflict, "%s. Besides, %s", err.Error(), blocked.Error())
	}
	return report.Errorf(report.Conflict, "only the old replicas were repaired, because %s", blocked.Error())
}

// repairRanges repairs the ranges of this node against their other replicas.
func (a *Admin) repairRanges(ctx context.Context, r report.RepairRequest, p *job.Progress, unregistered bool) error {
	sessions, err := a.sessionsOf(r)
	if err != nil {
		return err
	}
	if len(sessions) == 0 {
		p.SetSummary("nothing to repair: no range has two participating replicas")
		return nil
	}

	sessions, skipped := a.available(sessions)
	if len(sessions) == 0 {
		return report.AsConflict(skipped)
	}

	a.reportProgress(sessions, p)
	var mu checked.Mutex
	sum := repair.Result{Complete: true}
	if skipped != nil {
		p.SetSummary("repairing the available ranges; for the others, " + skipped.Error())
	}
	trace := a.traceRepair(r, p)
	defer trace.end()

	turns := semaphore.NewWeighted(int64(cmp.Or(r.Jobs, jobThreadsDefault)))
	g, ctx := errgroup.WithContext(ctx) // the first failure cancels the other sessions
	g.SetLimit(sessionsMax)
	for _, s := range sessions {
		s.Trace, s.Slots = trace.event, turns
		s.Unregistered = unregistered
		s.Waiting = func() func() {
			return p.Waiting(
				report.JobWait{For: "another repair of the same ranges", Remedy: "ctl repair_admin lists " +
					"the running repairs, and ctl repair_admin cancel -f -s ID ends one"},
			)
		}
		g.Go(func() error {
			result, damage, err := a.runAroundDamage(ctx, r, s)
			mu.Lock()
			defer mu.Unlock()
			sum.Add(result)
			skipped = cmp.Or(skipped, damage)
			return err
		})
	}

	err = g.Wait()
	p.SetSummary(repaired(r, &sum) + trace.where)
	if err == nil && skipped != nil {
		return report.Errorf(report.Conflict, "only the available ranges were repaired (%s); for the others, %v",
			repaired(r, &sum), skipped)
	}
	return report.AsConflict(err)
}

// reportProgress makes the sessions add their progress to the job's progress. A session learns its size only when it
// begins, and sessions differ widely in size, so until then each counts with the data that this node has for it.
func (a *Admin) reportProgress(sessions []repair.Session, p *job.Progress) {
	var total int64
	for i, s := range sessions {
		var mu checked.Mutex // guards last
		last := repair.Progress{TotalBytes: a.opts.Repairs.LocalBytes(s)}
		total += last.TotalBytes
		sessions[i].Progress = func(now repair.Progress) {
			mu.Lock()
			defer mu.Unlock()
			p.Grow(now.TotalBytes - last.TotalBytes)
			p.Add(now.DoneBytes - last.DoneBytes)
			last = now
		}
	}
	p.Begin(total, "bytes")
}

// available returns the sessions that can begin now. If it leaves any out, skipped is the reason for the first of them.
// They would otherwise fail, and cancel the sessions of all other ranges.
func (a *Admin) available(all []repair.Session) (out []repair.Session, skipped error) {
	state := a.opts.Members.State()
	for _, s := range all {
		if err := a.opts.Repairs.CheckAvailable(state, s); err != nil {
			skipped = cmp.Or(skipped, err)
		} else {
			out = append(out, s)
		}
	}
	return out, skipped
}

// mustRunUnregistered reports whether a repair has to do without the metadata, because no majority of the voters is
// reachable. It returns an error if the request does not allow that.
func (a *Admin) mustRunUnregistered(ctx context.Context, r report.RepairRequest) (bool, error) {
	if r.Preview || r.Validate || r.PaxosOnly {
		return false, nil // they never change the metadata
	}
	_, err := meta.CatchUp(ctx, a.opts.Metadata)
	if err == nil || ctx.Err() != nil {
		return false, ctx.Err()
	}
	if !r.Local {
		return false, report.Errorf(report.Conflict, "cannot record the repair without a majority of the metadata "+
			"voters: start or reconnect them, or run ctl repair -local, which compares the replicas in this "+
			"datacenter without marking the ranges as repaired (%v)", err)
	}
	return true, nil
}

const (
	// sessionTriesMax bounds how often a session starts again because the majority has come or gone.
	sessionTriesMax = 10
	// sessionRetryPause lets this node fetch the epoch that a replica has applied.
	sessionRetryPause = time.Second
)

// runSession runs a session. One of ctl repair -local starts again if it fails because the majority of the voters has
// returned or is lost. Other sessions that have lost the majority fail with the advice to use -local.
func (a *Admin) runSession(ctx context.Context, r report.RepairRequest, s repair.Session) (repair.Result, error) {
	var earlier repair.Result // what the failed tries have sent
	for try := 1; ; try++ {
		result, err := a.opts.Repairs.Run(ctx, s)
		result.SentRows += earlier.SentRows
		result.SentBytes += earlier.SentBytes
		if err == nil || try == sessionTriesMax {
			return result, err
		}
		unregistered, refusal := a.mustRunUnregistered(ctx, r)
		if refusal != nil && ctx.Err() == nil {
			return result, refusal
		}
		hasLostMajority := unregistered && !s.Unregistered
		mayRetry := hasLostMajority || errors.Is(err, repair.ErrEpochChanged)
		if !mayRetry || !pause.For(ctx, sessionRetryPause) {
			return result, err
		}
		earlier = result
		s.Unregistered = unregistered
	}
}

// awaitReplication waits until an ALTER KEYSPACE has taken effect, for one keyspace or, if that is empty, for all.
// Cassandra's procedure is to repair straight after the statement, and to rely on the new replicas after the repair. It
// does not wait for changes that need an operator.
func (a *Admin) awaitReplication(ctx context.Context, keyspace string, p *job.Progress) error {
	defer p.SetSummary("")
	endWait := p.Waiting(report.JobWait{For: "a change of replication",
		Remedy: "ctl movement shows its progress, and what it waits for"})
	defer endWait()
	for {
		s := a.opts.Members.State()
		pending := s.PendingReplications(keyspace)
		i := slices.IndexFunc(pending, func(name string) bool { return a.opts.Mover.Blocked(ctx, s, name) == nil })
		if i < 0 {
			return nil
		}
		p.SetSummary(fmt.Sprintf("waiting for the new replicas of keyspace %s; see ctl movement", pending[i]))
		if !pause.For(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// checkReplication returns an error if a change of replication is pending, for one keyspace or, if that is empty, for
// any.
func (a *Admin) checkReplication(ctx context.Context, keyspace string) error {
	s := a.opts.Members.State()
	pending := s.PendingReplications(keyspace)
	if len(pending) == 0 {
		return nil
	}
	// The cause can be unknown, for example while voters that have just died still seem to be up.
	return cmp.Or(a.opts.Mover.FirstBlocked(ctx, s, pending),
		fmt.Errorf("the change of the replication of keyspace %s has not finished: see ctl movement", pending[0]))
}

// repaired returns the summary of a finished repair.
func repaired(r report.RepairRequest, sum *repair.Result) string {
	did := fmt.Sprintf("%d partitions compared, %d rows sent to replicas that lacked them (%d bytes)", sum.Partitions,
		sum.SentRows, sum.SentBytes)
	if sum.CopiedBytes > 0 {
		did += fmt.Sprintf(", %d bytes streamed as SSTables to nearly empty replicas", sum.CopiedBytes)
	}
	if sum.Finished > 0 {
		did += fmt.Sprintf(", %d lightweight transactions completed", sum.Finished)
	}

	switch {
	case r.PaxosOnly:
		return fmt.Sprintf("%d incomplete lightweight transactions completed", sum.Finished)
	case sum.Unregistered:
		return did + "; a majority of the metadata voters was not reachable, so the repair has not marked the ranges " +
			"as repaired, released tombstones, completed lightweight transactions, or ended the staleness of a " +
			"replica that has lost writes. A repair of all replicas does that when the majority is back"
	case r.SkipPaxos:
		return did + "; Paxos repair was skipped, so the ranges are not marked as repaired"
	case r.Validate && sum.LostRows == 0: // scripts look for nodetool's sentences about being in sync
		return fmt.Sprintf("%d partitions compared. Repaired data is in sync", sum.Partitions)
	case r.Validate:
		return fmt.Sprintf("%d partitions compared: replicas lack %d previously repaired rows. Either a node has "+
			"lost SSTables, or it has old ones with deleted rows, which a repair would spread. Run ctl repair pause, "+
			"replace the node whose SSTables were lost or copied in, and run ctl repair resume",
			sum.Partitions, sum.LostRows)
	case r.Preview && sum.SentRows == 0:
		return fmt.Sprintf("%d partitions compared. Previewed data was in sync", sum.Partitions)
	case r.Preview:
		return fmt.Sprintf("%d partitions compared; a repair would send %d rows (%d bytes)", sum.Partitions,
			sum.SentRows, sum.SentBytes)
	case !sum.Complete:
		return did + "; not all replicas took part, so the ranges are not marked as repaired"
	case sum.DownMember != "":
		return did + "; node " + sum.DownMember + " is down and may hold hints or batches, so no tombstones are " +
			"released until a repair after it is back or removed"
	}
	return did
}

// sessionsOf returns the sessions of a request.
func (a *Admin) sessionsOf(r report.RepairRequest) ([]repair.Session, error) {
	state := a.opts.Members.State()
	tables, err := a.tablesOf(state, r)
	if err != nil {
		return nil, err
	}
	return planSessions(state, state.Node(a.opts.Members.Self()), a.opts.Members.Alive, tables, r)
}

// tablesOf validates a request, with nodetool's error messages where it has them, and returns its tables.
func (a *Admin) tablesOf(state *meta.State, r report.RepairRequest) ([]*schema.Table, error) {
	me := state.Node(a.opts.Members.Self())
	if me == nil {
		return nil, a.opts.Members.ErrNotMember()
	}
	if err := checkRepair(state, me, r); err != nil {
		return nil, err
	}
	if _, err := token.ParseRange(state.Partitioner, r.StartToken, r.EndToken); err != nil {
		return nil, report.Errorf(report.Invalid, "%v", err)
	}
	return a.opts.Tables.Tables(report.TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables})
}

// planSessions returns a session for each set of replicas of each keyspace.
func planSessions(
	state *meta.State, me *meta.Node, alive func(helenus.HostID) bool, tables []*schema.Table, r report.RepairRequest,
) (out []repair.Session, err error) {
	part, err := token.ParseRange(state.Partitioner, r.StartToken, r.EndToken)
	if err != nil {
		return nil, report.Errorf(report.Invalid, "%v", err)
	}

	of := map[string][]schema.TableID{}
	for _, t := range tables {
		of[t.Keyspace] = append(of[t.Keyspace], t.ID)
	}

	for _, keyspace := range slices.Sorted(maps.Keys(of)) {
		placement := state.Placement(keyspace)
		if placement == nil {
			continue // it was dropped, and the store has yet to follow
		}
		if _, local := placement.Strategy.(ring.Local); local {
			continue // even if it was named, as in Cassandra, because scripts loop over all keyspaces
		}

		mine := func(arc ring.RangeReplicas) bool { return repairs(me, arc.Replicas, r) }
		if r.Keyspace != "" && r.StartToken+r.EndToken != "" && !r.Primary {
			others := func(arc ring.RangeReplicas) bool { return len(arc.Replicas) > 1 && !mine(arc) }
			if foreign := repair.Group(placement, []token.Range{part}, others); len(foreign) > 0 {
				return nil, errForeignRange(state.Partitioner, keyspace, foreign[0])
			}
		}

		for _, arcs := range repair.Group(placement, []token.Range{part}, mine) {
			s := repair.Session{
				Tables:     of[keyspace],
				Ranges:     arcs.Ranges,
				Full:       r.Full || r.Validate,
				Preview:    r.Preview || r.Validate,
				Parallel:   parallelOf(r),
				SkipRounds: r.SkipPaxos,
				OnlyRounds: r.PaxosOnly,
			}
			for _, n := range arcs.Replicas {
				if takesPart(n, me, alive, r) {
					s.Replicas = append(s.Replicas, n.HostID)
				}
			}
			if r.Pull {
				s.To = []helenus.HostID{me.HostID}
			}

			isOnlyReplica := len(arcs.Replicas) == 1 && len(s.Replicas) == 1
			if len(s.Replicas) > 1 || (isOnlyReplica && state.NeedsRepair(keyspace)) {
				out = append(out, s)
			}
		}
	}

	if len(out) == 0 && len(r.Hosts) > 0 {
		return nil, errNoSharedRange(r.Hosts)
	}
	return out, nil
}

// repairs reports whether the given node should repair a range that has these replicas. With -pr, the node must be the
// first replica. With -pr and -local, it must be the first replica in its datacenter, so that the nodes of a datacenter
// together cover all ranges.
func repairs(me *meta.Node, replicas []*ring.Node, r report.RepairRequest) bool {
	for _, n := range replicas {
		if n.HostID == me.HostID {
			return true
		}
		if r.Primary && (!r.Local || n.Datacenter == me.Datacenter) {
			return false
		}
	}
	return false
}

func errForeignRange(p token.Partitioner, keyspace string, foreign repair.Arcs) error {
	one := foreign.Ranges[0]
	return report.Errorf(report.Invalid, "this node is not a replica of (%s,%s] in keyspace %s, which is part of the "+
		"range: repair that on %s, or the whole range with --all",
		p.Format(one.Left), p.Format(one.Right), keyspace, foreign.Replicas[0].Endpoint.Addr())
}

func errNoSharedRange(hosts []string) error {
	return report.Errorf(report.Invalid,
		"Specified hosts %s do not share range needed for repair. Either restrict repair ranges with -st/-et "+
			"options, or specify one of the neighbors that share this range with this node",
		strings.Join(hosts, ","))
}

func parallelOf(r report.RepairRequest) repair.Parallel {
	switch {
	case r.Sequential:
		return repair.OneByOne
	case r.DCParallel:
		return repair.OneOfEachDatacenter
	}
	return repair.AllAtOnce
}

func takesPart(n *ring.Node, me *meta.Node, alive func(helenus.HostID) bool, r report.RepairRequest) bool {
	switch {
	case r.Force && n.HostID != me.HostID && !alive(n.HostID):
		return false
	case r.Local && n.Datacenter != me.Datacenter:
		return false
	case len(r.Datacenters) > 0 && !slices.Contains(r.Datacenters, string(n.Datacenter)):
		return false
	}
	return len(r.Hosts) == 0 || slices.ContainsFunc(r.Hosts, func(name string) bool { return hasName(n, name) })
}

// hasName reports whether name is the address or host ID of n.
func hasName(n *ring.Node, name string) bool {
	return helenus.ParseNodeName(name).Matches(n.HostID, n.Endpoint)
}

func checkRepair(state *meta.State, me *meta.Node, r report.RepairRequest) error {
	for _, dc := range r.Datacenters {
		if !slices.Contains(state.Topology.Datacenters(), helenus.Datacenter(dc)) {
			return report.Errorf(report.Invalid, "Unrecognized data center: %s", dc)
		}
	}

	self := false
	for _, name := range r.Hosts {
		i := slices.IndexFunc(state.Topology.Nodes(), func(n *ring.Node) bool { return hasName(n, name) })
		if i < 0 {
			return report.Errorf(report.Invalid,
				"Unknown host specified %s: not the address of a member; ctl status lists them", name)
		}
		self = self || state.Topology.Nodes()[i].HostID == me.HostID
	}

	switch {
	case len(r.Hosts) > 0 && (len(r.Datacenters) > 0 || r.Local):
		return report.Errorf(report.Invalid, "Cannot combine -dc and -hosts options.")
	case len(r.Hosts) > 0 && !self:
		return report.Errorf(report.Invalid, "The current host must be part of the repair")
	case len(r.Hosts) == 1:
		return errNoSharedRange(r.Hosts)
	case len(r.Datacenters) > 0 && !slices.Contains(r.Datacenters, string(me.Datacenter)):
		return report.Errorf(report.Invalid, "the local data center must be part of the repair; requested %s",
			strings.Join(r.Datacenters, ","))
	case r.Primary && (len(r.Hosts) > 0 || len(r.Datacenters) > 0):
		return report.Errorf(report.Invalid, "Primary range repair should be performed on all nodes in the cluster.")
	case r.Pull && len(r.Hosts) != 2:
		return report.Errorf(report.Invalid, "Pull repair can only be performed between two hosts. Please specify "+
			"two hosts, one of which must be this host.")
	case r.SkipPaxos && r.PaxosOnly:
		return report.Errorf(report.Invalid, "-skip-paxos and -paxos-only cannot be combined")
	case r.PaxosOnly && (r.Preview || r.Validate):
		return report.Errorf(report.Invalid,
			"-paxos-only cannot be combined with --preview or --validate: it completes "+
				"lightweight transactions, and those options are read-only")
	case r.Jobs < 0 || r.Jobs > 4:
		return report.Errorf(report.Invalid, "jobs must be between 1 and 4, or 0 for the default")
	case r.Sequential && r.DCParallel:
		return report.Errorf(report.Invalid, "-seq and -dcpar cannot be combined")
	}
	return nil
}
