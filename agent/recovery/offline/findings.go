package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/cluster"
	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/members"
	"helenus/agent/cluster/metalog"
	"helenus/agent/network/wire"
	running "helenus/agent/recovery"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// findings is what an inspection has found out about a stopped node.
type findings struct {
	member *cluster.Member
	// host is the member that the directories should belong to, or zero if that is unknown. It differs from the host id
	// of member if the node has lost its metadata.
	host helenus.HostID

	rejoin *rejoinState // of an earlier Rejoin, or nil
	// lostFirstDir is the first data directory if it lacks the metadata of host. Otherwise it is "".
	lostFirstDir     string
	missing, foreign []*store.DirectoryError
	commitLogErr     error // see store.CheckCommitLog
	bytes            int64 // of the node's files

	// authErr says why the node cannot contact its peers. The remaining fields are then zero, except isRemoved.
	authErr      error
	survey       *metalog.Survey
	standings    map[helenus.HostID]running.Standing // of the members that have responded
	isRemoved    bool
	isServed     bool  // another process serves as host
	admissionErr error // see metalog.Survey.CheckRejoin
}

// inspect reads the node's directories and asks its peers. It writes nothing.
func (r *recovery) inspect(ctx context.Context) (f *findings, err error) {
	f = &findings{}
	f.member, f.authErr, err = cluster.Inspect(r.Resources, r.Setup)
	if err != nil {
		return nil, err
	}
	f.rejoin, err = readRejoin(r.Resources)
	if err != nil {
		return nil, err
	}
	if f.rejoin != nil && !(f.rejoin.IsEmptied && f.isNew()) {
		return f, nil // its emptying or its join is in progress
	}
	if err := r.inspectDirectories(f); err != nil {
		return nil, err
	}

	own := f.member.Log.State()
	f.isRemoved = f.member.Log.Corruption() == nil && len(own.Nodes) > 0 && own.Node(f.host) == nil
	if f.authErr != nil || f.isRemoved {
		return f, nil //nolint:nilerr // both are findings, and leave nothing to ask the peers
	}

	ask := func(w *wire.Wire) error {
		f.askPeers(ctx, w, r.cfg.DataDirectories[0])
		return ctx.Err()
	}
	if err := f.member.Network.WithOutboundWire(ctx, f.member.Lineage, ask, running.StandingVerb()); err != nil {
		return nil, err
	}

	// A member that has revoked this node's key refuses the connection with that reason.
	select {
	case refusal := <-r.Resources.ExitRequested():
		f.isRemoved = errors.Is(refusal, metalog.ErrRemoved)
	default:
	}
	return f, nil
}

func (r *recovery) inspectDirectories(f *findings) error {
	opts := r.storeDirs()
	if metalog.IsUsed(r.fs, r.Resources.MetadataDir()) {
		opts.HostID = f.member.ID()
	}
	problems, err := store.SurveyDirectories(opts)
	if err != nil {
		return err
	}

	f.host = opts.HostID
	if catalog.CheckDataDir(r.fs, opts.DataDir, r.Resources.MetadataDir()) != nil {
		f.lostFirstDir = opts.DataDir
	}
	for _, p := range problems {
		ownerFits := f.lostFirstDir == "" || f.host == helenus.HostID{} || f.host == p.Owner
		switch {
		case p.Owner == helenus.HostID{}:
			f.missing = append(f.missing, p)
		case f.isNew() && ownerFits:
			f.lostFirstDir = opts.DataDir
			f.host = p.Owner
		default:
			f.foreign = append(f.foreign, p)
		}
	}

	f.commitLogErr = store.CheckCommitLog(opts)
	f.bytes, err = r.measure()
	return err
}

// storeDirs returns the options that locate the node's store.
func (r *recovery) storeDirs() store.Options {
	return store.Options{FS: r.fs, Log: r.Resources.Log, DataDir: r.cfg.DataDirectories[0],
		MoreDataDirs: r.cfg.DataDirectories[1:], LogDir: r.cfg.CommitLogDirectory}
}

// isNew reports whether the first data directory has never belonged to a member.
func (f *findings) isNew() bool {
	return f.member.Log.Corruption() == nil && len(f.member.Log.State().Nodes) == 0
}

// hasNoData reports whether the node has nothing to lose, such as one that has founded a cluster by mistake.
func (f *findings) hasNoData() bool {
	own := f.member.Log.State()
	isIntact := f.member.Log.Corruption() == nil && f.lostFirstDir == "" && f.member.Lineage.Err() == nil
	return isIntact && len(own.Nodes) <= 1 && own.UserTable() == ""
}

// missingDirs returns the directories that may be on an unmounted volume.
func (f *findings) missingDirs() (dirs []string) {
	if f.lostFirstDir != "" {
		dirs = append(dirs, f.lostFirstDir)
	}
	for _, p := range f.missing {
		dirs = append(dirs, p.Dir)
	}
	return dirs
}

// cluster returns the newest metadata of the other members, or nil if none has responded.
func (f *findings) cluster() *meta.State {
	if f.survey == nil {
		return nil
	}
	return f.survey.State
}

func (f *findings) diverged() *metalog.DivergedError {
	if f.survey == nil {
		return nil
	}
	return f.survey.Diverged
}

const (
	// convictionWait exceeds the time that gossip takes to notice that a process has been killed.
	convictionWait = 30 * time.Second
	standingPause  = 2 * time.Second
)

func (f *findings) askPeers(ctx context.Context, w wire.Caller, firstDir string) {
	f.survey = f.member.Log.Survey(ctx, w)
	s := f.cluster()
	if s != nil && s.Node(f.host) == nil {
		f.identifyByAddress(firstDir)
	}

	f.isServed = f.survey.Responds(ctx, f.host)
	if s == nil {
		return
	}
	isNewer := s.Epoch > f.member.Log.State().Epoch && f.diverged() == nil
	wasMember := f.host != (helenus.HostID{}) && (!f.isNew() || f.lostFirstDir != "")
	f.isRemoved = isNewer && wasMember && s.Node(f.host) == nil

	// A copy of this node may serve where only the peers reach it.
	deadline := time.Now().Add(convictionWait)
	for f.askStandings(ctx, w) && !f.isServed {
		f.isServed = time.Now().After(deadline) || !pause.For(ctx, standingPause)
	}
	f.admissionErr = f.survey.CheckRejoin(ctx, f.host)
}

// identifyByAddress is called if the directories do not belong to a member. They may be empty mount points, or a
// snapshot of a node that has since been replaced. If the cluster has a member at this address, its own directories are
// missing, and no other node could join in its place.
func (f *findings) identifyByAddress(firstDir string) {
	n := meta.FindNode(f.cluster(), f.member.Node.Broadcast.String())
	if n == nil || (f.rejoin != nil && f.rejoin.Replace == n.HostID.String()) {
		return
	}

	f.host = n.HostID
	f.lostFirstDir = firstDir
	f.rejoin = nil // it is from a snapshot, and has been completed since
}

// askStandings asks all other members, and reports whether one takes this node for alive.
func (f *findings) askStandings(ctx context.Context, w wire.Caller) (isAlive bool) {
	peers := members.Peers(f.cluster(), f.host)
	standings, errs := make([]running.Standing, len(peers)), make([]error, len(peers))
	var calls sync.WaitGroup
	for i, peer := range peers {
		calls.Go(func() { standings[i], errs[i] = running.AskStanding(ctx, w, peer, f.host) })
	}
	calls.Wait()

	f.standings = map[helenus.HostID]running.Standing{}
	for i, peer := range peers {
		if errs[i] == nil {
			f.standings[peer.ID] = standings[i]
			isAlive = isAlive || standings[i].IsAlive
		}
	}
	return isAlive
}

// isOnlyRollback reports whether a peer has kept running since it saw a state that this node lacks. The cluster was
// then not restored as a whole.
func (f *findings) isOnlyRollback() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(f.standings)), func(s running.Standing) bool {
		return !f.member.Lineage.Includes(s.Heard)
	})
}

// checkReplicas returns an error unless the other replicas have every write that a quorum has acknowledged in this
// node's ranges. Like a movement, it ignores the system keyspaces. The cluster's metadata must be known.
func (f *findings) checkReplicas() error {
	s := f.cluster()
	for _, ks := range s.Schema.Sorted() {
		if meta.IsSystemKeyspace(ks.Name) || len(ks.SortedTables()) == 0 {
			continue
		}

		fetches, uncovered := ring.FetchesToRefetch(s.Placement(ks.Name), f.host)
		if len(uncovered) > 0 {
			return fmt.Errorf(
				"keyspace %s has too few replicas, so some of its writes may be only on this node; to give "+
					"them up, drop the keyspace or run `ctl assassinate %s` on another member, and then run this command again",
				ks.Name,
				f.host,
			)
		}
		for _, fetch := range fetches {
			for _, group := range fetch.From {
				if err := f.checkGroup(ks.Name, fetch.Range, group); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (f *findings) checkGroup(keyspace string, r token.Range, group ring.QuorumGroup) error {
	var firstErr error
	intact := 0
	for _, n := range group.Nodes {
		err := f.checkReplica(n, keyspace, r)
		if err == nil {
			intact++
		}
		firstErr = cmp.Or(firstErr, err)
	}

	if intact >= group.Count {
		return nil
	}
	return fmt.Errorf("keyspace %s could lose acknowledged writes: %w", keyspace, firstErr)
}

// checkReplica returns why another replica cannot stream a range of a keyspace.
func (f *findings) checkReplica(n *ring.Node, keyspace string, r token.Range) error {
	standing, hasResponded := f.standings[n.HostID]
	if !hasResponded {
		return fmt.Errorf("its replica %s does not respond; start that node first", n.Endpoint)
	}

	for _, loss := range standing.Losses {
		t := f.cluster().Schema.Table(loss.Table)
		isNeeded := t != nil && (t.Keyspace == keyspace || store.IsPaxos(t))
		if isNeeded && slices.ContainsFunc(loss.Ranges, r.Intersects) {
			return fmt.Errorf("its replica %s has lost data of %s; see ctl recover there first", n.Endpoint,
				t.QualifiedName())
		}
	}
	return nil
}
