package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// session is a running Session.
type session struct {
	repairs *Repairs
	spec    Session
	about   about
	to      []wire.Target
	waves   [][]int // groups of replicas that hash at the same time

	finishesRounds bool // see finishPaxosRounds

	// These are set only in a comparison of sources; see CompareSources.
	keep     func(mutation []byte) error
	unmerged bool

	refused atomic.Pointer[error] // set once a full disk has refused rows; see write

	mu      checked.Mutex // guards the fields below
	result  Result
	done    Progress
	covered coverage
}

// Run coordinates a session and blocks until the replicas are in sync. After an error or a cancellation the rows
// already sent remain, and the ranges are not marked as repaired.
//
// The ranges may be marked as repaired only after a pause; see settle. That happens in the background, and Ended then
// reports the outcome. If the session is Announced, Run waits for the pause itself, because its caller marks them.
func (r *Repairs) Run(ctx context.Context, s Session) (Result, error) {
	x := &session{repairs: r, spec: s}
	r.stats.Running.Add(1)
	defer r.stats.Running.Add(-1)
	leave, complete, err := x.start(ctx)
	if leave == nil {
		return x.result, err
	}
	defer r.list(x)()
	if err == nil {
		x.trace("Repair %s started with %d replicas", x.about.ID, len(x.to))
	}
	ctx, cancel := WhileAlive(ctx, r.opts.Members, x.to...)
	defer cancel()
	x.finishesRounds = !s.SkipRounds && (complete || s.OnlyRounds)
	switch {
	case err != nil:
	case s.OnlyRounds, len(x.to) == 1:
		err = x.finishPaxosRounds(ctx, x.spec.Ranges)
	default:
		err = x.tables(ctx)
	}
	leave()

	// A replica that has refused rows is not repaired, so no repair time may be recorded.
	if refused := x.refused.Load(); err == nil && refused != nil {
		err = *refused
	}
	if err == nil {
		err = x.checkCoverage()
	}
	background := complete && s.Announced.ID == (meta.RepairID{})
	switch {
	case err == nil && background:
		err = x.settleInBackground(ctx)
	case err == nil && complete:
		err = x.settle(ctx)
	}
	if gone := context.Cause(ctx); err != nil && errors.As(gone, new(*helenus.Error)) {
		err = gone
	}
	if err != nil || !background {
		err = x.conclude(complete, err)
	}
	x.trace("Repair %s finished: %s", x.about.ID, ending(err))
	x.result.Complete = complete && err == nil
	x.result.Unregistered = s.Unregistered
	return x.result, err
}

// settle waits until the reads that began before the comparison have finished. Their read repairs could still write old
// data, so the ranges must not be marked as repaired earlier.
//
// It then collects the members' reports, for which the replicas also flush the tombstones that the repair releases.
// Doing so after the pause lets one flush cover what all sessions have delivered meanwhile.
func (se *session) settle(ctx context.Context) error {
	if !pause.For(ctx, se.repairs.opts.LongestRequest()) {
		return ctx.Err()
	}
	// A replica serves only servedMax requests at once, so the settling sessions must not all wait for its flush.
	if err := se.repairs.finishing.Acquire(ctx, 1); err != nil {
		return err
	}
	defer se.repairs.finishing.Release(1)
	return se.collectReports(ctx)
}

// settleInBackground starts a goroutine that settles and concludes the session. Until then the repair stays in the
// metadata, so replicas keep deferring old hints, and a change of the replicas still aborts it.
func (se *session) settleInBackground(ctx context.Context) error {
	r := se.repairs
	if s := r.opts.Metadata.State(); s.Epoch >= se.about.Epoch && s.Repair(se.about.ID) == nil {
		return meta.ErrRepairAborted(se.about.ID)
	}
	if err := r.settling.Acquire(ctx, 1); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.member.Err(); err != nil {
		r.settling.Release(1)
		return err
	}
	r.wg.Go(func() {
		defer r.settling.Release(1)
		defer r.opts.Panics.Contain("repair")
		ctx, cancel := WhileAlive(r.member, r.opts.Members, se.to...)
		defer cancel()
		if err := se.conclude(true, se.settle(ctx)); err != nil {
			r.opts.Log.Warn("data was repaired, but the repair time was not recorded", "repair", se.about.ID,
				"error", err)
		}
	})
	return nil
}

// conclude records the outcome of the session, and returns its final error.
func (se *session) conclude(complete bool, err error) error {
	err = se.end(err)
	// A repair leaves the metadata with the last of its tables, which fails whatever step it is in.
	if err != nil && se.loop().AreRetired(se.repairs.member, se.spec.Tables...) {
		err = nil
	}
	se.repairs.noteEnd(se, complete, err)
	if err != nil {
		se.repairs.stats.Failed.Inc()
	} else {
		se.repairs.stats.Succeeded.Inc()
	}
	return err
}

func (se *session) loop() job.Tables { return job.Tables{Metadata: se.repairs.opts.Metadata} }

// errOverlap reports that another repair covers a part of the session's tables and ranges, or that the cluster already
// runs meta.RepairsMax repairs.
var errOverlap = errors.New("another repair is running in these ranges")

// ErrEpochChanged reports that a replica has newer metadata than an unregistered session. The caller can run the
// session again.
var ErrEpochChanged = errors.New("the metadata has changed during a repair without a majority of the voters")

// errTableRetired reports that a table was dropped or truncated just as the session began.
var errTableRetired = errors.New("a table was dropped or truncated")

// start acquires the session's concurrency slots and begins the session. A range can have only one repair at a time,
// and an operator cannot know when an automatic repair runs, so start waits for overlapping repairs instead of failing.
// It holds no slot while it waits, because those repairs may need one.
//
// The returned function leave releases the slots, and is nil if they were not acquired. The result complete is true if
// the session's success will mark the ranges as repaired.
func (se *session) start(ctx context.Context) (leave func(), complete bool, err error) {
	for {
		if leave, err = se.repairs.enterComparing(ctx, se.spec.Slots); err != nil {
			return nil, false, err
		}
		complete, err = se.begin(ctx)
		if !errors.Is(err, errOverlap) && !errors.Is(err, errTableRetired) {
			return leave, complete, err
		}
		leave()
		se.repairs.Note(se.about.ID, false)
		se.to, se.about = nil, about{}
		if err = se.awaitOverlapping(ctx); err != nil {
			return nil, false, err
		}
	}
}

// awaitOverlapping waits until no other repair keeps the session from beginning. It fails if the majority of the voters
// is lost, because no repair can end without it.
func (se *session) awaitOverlapping(ctx context.Context) error {
	if se.spec.Waiting != nil {
		defer se.spec.Waiting()()
	}
	var logged meta.RepairID
	mayBegin := func(s *meta.State) bool {
		other := s.OverlappingRepair(se.spec.Tables, se.spec.Ranges)
		if other != nil && other.ID != logged {
			logged = other.ID
			se.repairs.opts.Log.Info("repair is waiting for another repair of the same ranges", "other", other.ID,
				"node", other.Host)
			se.trace("Waiting for repair %s, which covers some of the same ranges", other.ID)
		}
		return other == nil && len(s.Repairs) < meta.RepairsMax
	}
	for {
		period, cancel := context.WithTimeout(ctx, watchPeriod)
		_, err := meta.Await(period, se.repairs.opts.Metadata, mayBegin)
		cancel()
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if _, err := meta.CatchUp(ctx, se.repairs.opts.Metadata); err != nil {
			return fmt.Errorf("wait for another repair of the same ranges: %w", err)
		}
	}
}

// WhileAlive returns a context that is cancelled when one of a repair's nodes has been down for a minute. Its cause
// names that node. Without it, the repair would wait for the long request timeouts.
func WhileAlive(ctx context.Context, members meta.Liveness, nodes ...wire.Target) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		since := make([]time.Time, len(nodes))
		for pause.For(ctx, watchPeriod) {
			for i, to := range nodes {
				switch now := time.Now(); { // Use the monotonic clock, because the cluster's time may jump.
				case members.Alive(to.ID):
					since[i] = time.Time{}
				case since[i].IsZero():
					since[i] = now
				case now.Sub(since[i]) > goneAfter:
					cancel(helenus.Invalid("replica %s went down during the repair: repair again when it is back",
						to.Addr))
				}
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// enterComparing acquires a slot from the session's own semaphore, if it has one, and then a slot from the node's
// semaphore.
func (r *Repairs) enterComparing(ctx context.Context, own *semaphore.Weighted) (leave func(), err error) {
	if own == nil {
		own = semaphore.NewWeighted(1)
	}
	if err := own.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	if err := r.comparing.Acquire(ctx, 1); err != nil {
		own.Release(1)
		return nil, err
	}
	return func() { own.Release(1); r.comparing.Release(1) }, nil
}

// list adds a session to Runs until end is called.
func (r *Repairs) list(x *session) (end func()) {
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.runs[x] = now
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.runs, x)
	}
}

// begin validates the participants and records the repair in the metadata. It reports whether the repair's success will
// mark the ranges as repaired.
func (se *session) begin(ctx context.Context) (complete bool, err error) {
	r := se.repairs
	state, err := meta.Await(ctx, r.opts.Metadata, meta.AtLeast(se.spec.Announced.Epoch))
	if err != nil {
		return false, err
	}
	se.spec.Tables = slices.DeleteFunc(slices.Clone(se.spec.Tables), state.Retired)
	if len(se.spec.Tables) == 0 {
		return true, errNoTable // see conclude
	}

	for _, id := range se.spec.Replicas {
		to, ok := target(state, id)
		if !ok {
			return false, helenus.Invalid("node %s is not a member of the cluster", id)
		}
		se.to = append(se.to, to)
	}
	if err := r.CheckAvailable(state, se.spec); err != nil {
		return false, err
	}

	se.waves = waves(state, se.spec.Replicas, se.spec.Parallel)
	all, err := se.checkParticipants(state)
	if err != nil {
		return false, err
	}
	// The only replica of a range has nothing to compare, but needs a repair time; see meta.State.NeedsRepair.
	if isOnlyReplica := len(se.to) == 1 && all; len(se.to) < 2 && !isOnlyReplica {
		return false, helenus.Invalid("a repair needs at least two replicas, got %d", len(se.to))
	}

	// Only a session that brings every replica up to date may record a repair time. A replica that is left out or
	// receives nothing, or an open Paxos round, could keep a row whose tombstone the others then purge.
	complete = all && !se.spec.Preview && !se.spec.SkipRounds && !se.spec.OnlyRounds && se.spec.To == nil
	if down := se.downMember(state); complete && down != nil {
		se.result.DownMember = state.NameOf(down.Broadcast)
	}

	// All replicas use this one time to decide what has expired and what is purgeable. With their own clocks, they
	// would hash equal data differently, and send each other tombstones that are being purged.
	se.about.Epoch, se.about.Now = state.Epoch, r.opts.Now().Unix()
	if se.spec.Preview || se.spec.OnlyRounds {
		return false, nil
	}
	if se.spec.Unregistered {
		se.about.ID = meta.UnregisteredRepair
		return false, nil
	}

	if se.spec.Announced.ID != (meta.RepairID{}) {
		se.about.ID = se.spec.Announced.ID
		// The caller records the success of an announced repair as it was announced. If that claims all replicas and
		// this session covers less, tombstones would be purged that some replica never got.
		if one := state.Repair(se.about.ID); one == nil || (one.AllReplicas && !complete) {
			return false, helenus.Invalid("repair %s was cancelled before it started", se.about.ID)
		}
		return complete, nil
	}

	for i := range state.Repairs {
		if one := &state.Repairs[i]; one.Host == r.opts.Self && !r.isRunning(one.ID) {
			// This node recorded the repair before it restarted, and nothing runs it any more. End it now, because it
			// could overlap with the new one.
			r.endOrphan(ctx, one)
		}
	}

	se.about.ID = meta.NewRepairID(r.opts.Now().UnixMicro(), r.opts.Rand)
	// The repair is marked as running before it is committed. Otherwise the Reaper could take it for an orphan and end
	// it.
	r.Note(se.about.ID, true)

	// A write that began within the longest request timeout may still be on its way to some replicas. The repair time
	// must not cover it, because it can arrive after they have been compared.
	before := r.opts.Now().Add(-r.opts.LongestRequest()).Unix()
	one := meta.Repair{
		ID:          se.about.ID,
		Host:        r.opts.Self,
		Tables:      se.spec.Tables,
		Ranges:      se.spec.Ranges,
		Before:      before,
		AllReplicas: complete,
	}

	// If the repair cannot begin, the commit still succeeds but leaves the repair out. In that case, apply the change
	// to the returned State locally to find out why.
	if state, err = r.opts.Metadata.Commit(ctx, meta.RepairSteps{Begun: []meta.Repair{one}}); err != nil {
		return false, err
	}
	if state.Repair(one.ID) == nil {
		if slices.ContainsFunc(one.Tables, state.Retired) {
			return false, errTableRetired
		}
		_, err = meta.Apply(state, meta.BeginRepair{Repair: one})
		if err == nil || state.OverlappingRepair(one.Tables, one.Ranges) != nil ||
			len(state.Repairs) >= meta.RepairsMax {
			// If err was nil, the overlapping repair has ended since the commit, and the caller can retry.
			err = errOverlap
		}
		return false, err
	}

	// A change of the replicas aborts the repair only from now on. A change since the first check would go unnoticed,
	// and the repair time would be recorded for a new replica that took no part.
	if all, err = se.checkParticipants(state); err != nil {
		return false, err
	}
	if complete && !all {
		return false, helenus.Invalid("the replicas changed while the repair started: repair again")
	}

	se.about.Epoch = state.Epoch
	return complete, nil
}

// CheckAvailable returns an error if a session cannot begin now, because a participant is down or its ranges are
// moving.
func (r *Repairs) CheckAvailable(state *meta.State, s Session) error {
	for _, id := range s.Replicas {
		if n := state.Node(id); n != nil && !r.opts.Members.Alive(id) {
			return helenus.Invalid("replica %s is down: start it, replace it, or repair without it "+
				"(--force), which does not mark the ranges as repaired", state.NameOf(n.Broadcast))
		}
	}
	if s.Preview || s.OnlyRounds {
		return nil // they send no rows
	}
	for _, id := range s.Tables {
		if t := state.Schema.Table(id); t != nil {
			if err := state.CheckNotMoving(t, s.Ranges); err != nil {
				return err
			}
		}
	}
	return nil
}

// isRegistered reports whether the session has had an entry in the metadata.
func (se *session) isRegistered() bool {
	return se.about.ID != (meta.RepairID{}) && se.about.ID != meta.UnregisteredRepair
}

// tablesIn returns the session's tables that are not retired in a State.
func (se *session) tablesIn(state *meta.State) (tables []*schema.Table) {
	for _, id := range se.spec.Tables {
		if t := state.Schema.Table(id); t != nil {
			tables = append(tables, t)
		}
	}
	return tables
}

// checkParticipants checks that every participant replicates every range. all reports whether every replica
// participates.
func (se *session) checkParticipants(state *meta.State) (all bool, err error) {
	all = true
	seen := map[*ring.Placement]bool{}
	for _, t := range se.tablesIn(state) {
		placement := state.Placement(t.Keyspace)
		if seen[placement] {
			continue
		}
		seen[placement] = true
		for _, arc := range Group(placement, se.spec.Ranges, nil) {
			for _, n := range arc.Replicas {
				all = all && slices.Contains(se.spec.Replicas, n.HostID)
			}
			// A node that no longer replicates a range may still have old rows of it. If it took part, the repair would
			// copy them to the replicas, which may have purged their tombstones.
			for i, id := range se.spec.Replicas {
				if !slices.ContainsFunc(arc.Replicas, func(n *ring.Node) bool { return n.HostID == id }) {
					return false, helenus.Invalid("node %s does not replicate all ranges of the repair",
						se.nameOf(i))
				}
			}
		}
	}
	return all, nil
}

// endTimeout bounds the commit of a repair's result. If it fails, the Reaper ends the repair later.
const endTimeout = 20 * time.Second

// end records the result in the metadata, and returns the session's final error.
func (se *session) end(err error) error {
	// There is nothing to commit if the caller records the result, or if the repair was never recorded.
	if se.about.ID == se.spec.Announced.ID || !se.isRegistered() {
		return err
	}
	// Do not use the session's context: the result must be recorded even if the session was canceled.
	deciding, cancel := context.WithTimeout(se.repairs.member, endTimeout)
	defer cancel()
	_, ended := se.repairs.opts.Metadata.Commit(deciding, meta.EndRepair{ID: se.about.ID, Success: err == nil})
	se.repairs.Note(se.about.ID, false)
	// The commit fails if the repair was aborted meanwhile, for example because its replicas changed. The session must
	// then fail too, or it would report ranges as repaired for which no time was recorded.
	if err == nil {
		return ended
	}
	return err // if the commit failed, the Reaper ends the repair
}

// Note marks a repair as run by this process, or removes the mark. The Reaper ends this node's repairs that are not
// marked, because nothing is running them.
func (r *Repairs) Note(id meta.RepairID, runs bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if runs {
		r.running[id] = true
	} else {
		delete(r.running, id)
	}
}

// hashSegments returns every replica's sum for each segment. In a full repair the responses also have the leaves.
func (se *session) hashSegments(ctx context.Context, table schema.TableID, parts []segment) ([][]hashResponse, error) {
	responses := make([][]hashResponse, len(parts))
	for i := range responses {
		responses[i] = make([]hashResponse, len(se.to))
	}
	mode := sumOnly
	if se.spec.Full {
		mode = rereadLeaves
	}
	for _, wave := range se.waves {
		if err := inParallel(len(parts), func(i int) error {
			return se.askHashes(ctx, wave, table, &parts[i], mode, responses[i])
		}); err != nil {
			return nil, err
		}
	}
	return responses, nil
}

func named(t *schema.Table, err error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("table %s: %w", t.Name, err)
}

func (se *session) progress(done, total int64) {
	se.mu.Lock()
	se.done.DoneBytes += done
	se.done.TotalBytes += total
	now := se.done
	se.mu.Unlock()
	if se.spec.Progress != nil {
		se.spec.Progress(now)
	}
}

func (se *session) of(table schema.TableID) about {
	a := se.about
	a.Table = table
	return a
}

// sizes returns the largest estimate of any replica for each range, and the estimates of all replicas.
func (se *session) sizes(
	ctx context.Context, table schema.TableID, ranges []token.Range,
) (out []size, responses holdings, err error) {
	out, responses = make([]size, len(ranges)), make(holdings, len(se.to))
	err = inParallel(len(se.to), func(i int) error {
		request := &sizeRequest{about: se.of(table), Ranges: ranges}
		err := ask(ctx, se.repairs, se.to[i], verbSize, request, &responses[i])
		if err == nil && len(responses[i].Sizes) != len(out) {
			err = errors.New("response has the wrong number of sizes")
		}
		return se.failed(i, err)
	})
	if err != nil {
		return nil, nil, err
	}
	for _, a := range responses {
		for i, s := range a.Sizes {
			out[i] = size{max(out[i].Partitions, s.Partitions), max(out[i].Bytes, s.Bytes)}
		}
	}
	return out, responses, nil
}

// nameOf returns how a message names replica i.
func (se *session) nameOf(i int) string {
	return se.repairs.opts.Metadata.State().NameOf(se.to[i].Addr)
}

// failed adds the name of replica i and a remedy to err.
func (se *session) failed(i int, err error) error {
	switch {
	case err == nil || errors.Is(err, context.Canceled):
		return err
	case se.about.comparesSources():
		return fmt.Errorf("compare with source %s: %w", se.nameOf(i), err)
	case replica.ReasonOf(err) == replica.ReasonOutdated && se.spec.Unregistered:
		return fmt.Errorf("%w, on replica %s: repair again", ErrEpochChanged, se.nameOf(i))
	case replica.ReasonOf(err) == replica.ReasonOutdated:
		return helenus.Invalid("the replicas changed during the repair, or it was cancelled: repair again (%s)",
			err.Error())
	case wire.KindOf(err) == wire.Unreachable || wire.KindOf(err) == wire.Timeout:
		return fmt.Errorf("replica %s is not responding: repair again when it is back (%w)", se.nameOf(i), err)
	}
	return fmt.Errorf("replica %s: %w", se.nameOf(i), err)
}

// segment compares one segment, given the responses of hashSegments, and repairs its differences. It compares the
// leaves only if the sums differ. Leaves that hold too many partitions are subdivided.
func (se *session) segment(ctx context.Context, table schema.TableID, s *segment, responses []hashResponse) error {
	t := se.repairs.opts.Metadata.State().Schema.Table(table)
	if t == nil {
		return errNoTable
	}

	partitions := se.count(responses, s.depth == 0)
	if !slices.ContainsFunc(responses, func(a hashResponse) bool { return a.Sum != responses[0].Sum }) {
		return nil
	}

	hashes, err := se.leafHashes(ctx, table, s, responses)
	if err != nil {
		return err
	}
	if se.about.comparesSources() {
		ignoreEmptyLeaves(hashes)
	}
	found := differingLeaves(s.grids, hashes)
	if len(found.ranges) == 0 {
		return nil
	}

	if partitions <= leafPartitionsMax*int64(s.leaves) || s.depth == depthMax {
		return se.repairDifference(ctx, t, s, found, responses)
	}
	for _, part := range subdivide(s, found, partitions) {
		responses, err := se.hashSegments(ctx, table, []segment{part})
		if err == nil {
			err = se.segment(ctx, table, &part, responses[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// askHashes sends a hash request to some replicas concurrently.
func (se *session) askHashes(
	ctx context.Context, replicas []int, table schema.TableID, s *segment, mode hashMode, responses []hashResponse,
) error {
	q := &hashRequest{about: se.of(table), Grids: s.grids, Mode: mode}
	return inParallel(len(replicas), func(k int) error {
		i := replicas[k]
		err := ask(ctx, se.repairs, se.to[i], verbHash, q, &responses[i])
		if err == nil && mode.hasLeaves() && len(responses[i].List) != 8*s.leaves {
			err = errors.New("response has the wrong number of leaf hashes")
		}
		if err == nil && mode != withLeaves {
			se.noteHashed(se.to[i].ID, table, s)
		}
		return se.failed(i, err)
	})
}

// leafHashes returns the leaf hashes of each replica, and updates responses. Replicas with equal sums have equal
// leaves, so it asks only one of them, in this datacenter if possible.
func (se *session) leafHashes(
	ctx context.Context, table schema.TableID, s *segment, responses []hashResponse,
) ([][]byte, error) {
	nearFirst := slices.Concat(se.splitByDistance(slices.Concat(se.waves...)))
	for {
		// Leaves are valid only for the sum that came with them. A replica that had to hash again may have received
		// writes in the meantime, and its new leaves would hide what the other replicas with its old sum still lack.
		bySum := map[uint64][]byte{}
		for _, a := range responses {
			if len(a.List) > 0 {
				bySum[a.Sum] = a.List
			}
		}

		hashes := make([][]byte, len(responses))
		var toAsk []int
		for _, i := range nearFirst {
			a := responses[i]
			list, covered := bySum[a.Sum]
			hashes[i] = list
			if !covered {
				bySum[a.Sum] = nil
				toAsk = append(toAsk, i)
			}
		}

		if len(toAsk) == 0 {
			return hashes, nil
		}
		if err := se.askHashes(ctx, toAsk, table, s, withLeaves, responses); err != nil {
			return nil, err
		}
	}
}

// repairDifference repairs the ranges of a segment in which the replicas differ, given the responses of hashSegments.
func (se *session) repairDifference(
	ctx context.Context, t *schema.Table, s *segment, d *difference, responses []hashResponse,
) error {
	repaired, err := se.repairByBlocks(ctx, t, s, d, responses)
	if err != nil {
		return err
	}

	var batches []rowsRequest
	for _, ranges := range d.batches(leavesPerPage(s, responses, se.repairs.opts.PageBytes)) {
		batches = append(batches, rowsRequest{about: se.of(t.ID), Ranges: ranges, Skip: se.keysIn(ranges, repaired)})
	}
	return se.repairBatches(ctx, t, batches)
}

// depthMax bounds how many times a segment is subdivided.
const depthMax = 6

// count adds the responses to the result, and returns the partition count of the fullest replica.
func (se *session) count(responses []hashResponse, first bool) (partitions int64) {
	se.mu.Lock()
	defer se.mu.Unlock()
	for i := range responses {
		partitions = max(partitions, responses[i].Partitions)
		se.result.HashedBytes += responses[i].Bytes
	}
	if first {
		se.result.Partitions += partitions
	}
	return partitions
}
