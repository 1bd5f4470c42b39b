package metalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"helenus"

	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

const (
	promiseName  = "promise"
	entryPause   = time.Second // between two rounds of asking the seeds
	joinTriesMax = 20          // attempts to register, before asking the seeds again
)

// begin checks the stored metadata against the configuration. It also completes the startup of a node that needs no
// peers: a new node without other seeds founds a cluster, and a sole voter updates its own entry in the metadata. All
// other nodes join or update their entry later, in Run.
func (l *Log) begin() error {
	if err := l.loadRollback(); err != nil {
		return err
	}
	s := l.State()
	needsOthers := l.cfg.AwaitsClaims || !l.foundsAlone()
	switch {
	case l.wasRemoved():
		return nil // Run returns ErrRemoved
	case len(l.cfg.Seeds) > seedsMax:
		return fmt.Errorf("cluster: %d seeds; the limit is %d", len(l.cfg.Seeds), seedsMax)
	case s.CheckLevel(l.cfg.Node.Level) != nil:
		return helenus.Misconfigured(fmt.Errorf("cluster: %w", s.CheckLevel(l.cfg.Node.Level)))
	case !s.Founded() && l.cfg.Founding == nil && needsOthers:
		return nil
	case !s.Founded() || len(s.Nodes) == 0:
		return l.found()
	}
	if err := l.checkStored(s); err != nil || !l.isSoleVoter() {
		return helenus.Misconfigured(err)
	}
	return l.decideOwn()
}

// checkStored returns an error if the configuration contradicts the metadata of a member.
func (l *Log) checkStored(s *meta.State) error {
	switch {
	case s.ClusterName != l.cfg.ClusterName:
		return fmt.Errorf("cluster: saved cluster name %s != configured name %s", s.ClusterName, l.cfg.ClusterName)
	case s.Partitioner != l.cfg.Partitioner:
		return fmt.Errorf("cluster: saved partitioner %s != configured %s: the data on disk is sorted by the saved one",
			s.Partitioner.Name(), l.cfg.Partitioner.Name())
	}
	_, err := l.ownChanges(s)
	return err
}

// wasRemoved reports whether this node is a former member. A node stores metadata only after it has become a member, so
// if its stored metadata does not list it, it was removed.
func (l *Log) wasRemoved() bool {
	s := l.State()
	return len(s.Nodes) > 0 && s.Node(l.self) == nil
}

// ErrRemoved means that this node is a former member and cannot take part in the cluster.
var ErrRemoved = errors.New("this node is no longer a member: it was decommissioned, removed or replaced, or it was " +
	"down for too long while it joined")

func (l *Log) removed() error {
	return fmt.Errorf("cluster: %s, host id %s: %w", l.State().ClusterName, l.self, ErrRemoved)
}

// foundsAlone reports whether this new node founds a cluster without asking another seed.
func (l *Log) foundsAlone() bool { return l.isAlone() && !l.cfg.NeverFound && !l.cfg.Replaces.given() }

// isAlone reports whether the seed list names no other node.
func (l *Log) isAlone() bool { return !l.hasOtherSeed() && len(l.seeds.Load().unresolved) == 0 }

// hasOtherSeed reports whether a seed has the address of another node.
func (l *Log) hasOtherSeed() bool {
	return slices.ContainsFunc(l.seeds.Load().addresses, func(seed helenus.Endpoint) bool {
		return seed != l.cfg.Node.Broadcast && seed != l.cfg.Node.Listen
	})
}

// found creates a cluster of this node alone. Each step is idempotent, so a restart can finish it.
func (l *Log) found() error {
	if s := l.State(); !s.Founded() {
		found := meta.Found{ClusterName: l.cfg.ClusterName, Partitioner: l.cfg.Partitioner.Name(),
			Security: l.cfg.Founding}
		if err := l.random(found.ClusterID[:]); err != nil {
			return err
		}
		if err := l.decideNow(found); err != nil {
			return err
		}
		message := "creating a new cluster"
		if l.cfg.Founding == nil {
			message += ": this node has no data and no seed is in a cluster. If it lost its data, stop it and " +
				"run `helenus-agent recover`"
		}
		l.cfg.Log.Info(message, "cluster", l.cfg.ClusterName)
	}
	return l.decideOwn()
}

// decideOwn installs the system keyspaces and registers this node. This node must be the sole voter.
func (l *Log) decideOwn() error {
	if err := l.decideNow(meta.Install{Keyspaces: l.cfg.Install}); err != nil {
		return err
	}
	node, err := l.node(l.State())
	if err != nil {
		return err
	}
	return l.decideNow(meta.Register{Node: node})
}

func (l *Log) decideNow(c meta.Change) error {
	if err := l.lockWrites(context.Background()); err != nil {
		return err
	}
	defer l.unlockWrites()
	_, err := l.decide(&proposal{Base: l.State().Epoch, Change: meta.EncodeChange(nil, c)})
	return err
}

// node returns the entry that the metadata should have for this node.
func (l *Log) node(s *meta.State) (meta.Node, error) {
	node := l.cfg.Node
	var err error
	node.Tokens, err = l.tokens(s)
	return node, err
}

// tokens returns this node's existing tokens, or else the configured ones, or else newly allocated ones.
func (l *Log) tokens(s *meta.State) ([]token.Token, error) {
	want := l.cfg.NumTokens
	if len(l.cfg.InitialTokens) > 0 {
		want = len(l.cfg.InitialTokens)
	}
	if have := s.Node(l.self); have != nil {
		if len(have.Tokens) != want {
			return nil, fmt.Errorf("cluster: cannot change the number of tokens from %d to %d", len(have.Tokens), want)
		}
		return have.Tokens, nil
	}
	tokens := slices.Clone(l.cfg.InitialTokens)
	if len(tokens) == 0 && l.cfg.Allocate != nil {
		return l.cfg.Allocate(s, l.cfg.Node, want), nil
	}
	for len(tokens) < want {
		var key [16]byte
		if err := l.random(key[:]); err != nil {
			return nil, err
		}
		if t := l.cfg.Partitioner.Token(key[:]); !slices.Contains(tokens, t) && !isTaken(s, t) {
			tokens = append(tokens, t)
		}
	}
	return tokens, nil
}

func isTaken(s *meta.State, t token.Token) bool {
	return slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return slices.Contains(n.Tokens, t) })
}

// ownChanges returns the changes that bring the metadata up to date with this build and this node's configuration. It
// fails if the configuration contradicts the metadata.
func (l *Log) ownChanges(s *meta.State) ([]meta.Change, error) {
	node, err := l.node(s)
	if err != nil {
		return nil, err
	}
	var out []meta.Change
	var entry meta.Change = meta.Register{Node: node}
	if s.Node(l.self) != nil {
		entry = meta.Renew{Node: node} // unlike Register, this fails if the node has been removed meanwhile
	}
	for _, c := range []meta.Change{meta.Install{Keyspaces: l.cfg.Install}, entry} {
		next, err := meta.Apply(s, c)
		if err != nil {
			return nil, fmt.Errorf("cluster: %w", err)
		}
		if next != s {
			out = append(out, c)
		}
	}
	return out, nil
}

// enter makes this node a member and updates its entry. It retries until ctx ends, and returns only permanent errors.
func (l *Log) enter(ctx context.Context) error {
	if l.wasRemoved() {
		return l.removed()
	}
	for ctx.Err() == nil && l.State().Node(l.self) == nil {
		if err := l.enterRound(ctx); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the node is being stopped
	}
	l.loop.waiting("")
	if err := l.dropPromise(); err != nil {
		return err
	}
	for ctx.Err() == nil {
		if err := l.rejoin(ctx); err != nil {
			return err
		}
	}
	return nil
}

// rejoin lets a member vote again, and updates its entry. It then waits until ctx ends, or until the node leaves its
// branch of the metadata, which undoes both.
func (l *Log) rejoin(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.loop.cancelRejoin.Store(&cancel)
	l.revote(ctx) // first, because the rest may need a leader
	l.recordRollback(ctx)
	if err := l.refresh(ctx); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

// enterRound asks all seeds once, and then joins, founds or waits.
func (l *Log) enterRound(ctx context.Context) error {
	if l.cfg.JoinErr != nil && l.hasOtherSeed() {
		return helenus.Misconfigured(fmt.Errorf("cluster: the seeds name other nodes, but %w", l.cfg.JoinErr))
	}
	if l.foundsAlone() {
		if err := l.checkUnclaimed(ctx); err != nil || ctx.Err() != nil {
			return err
		}
		return l.found()
	}

	me, err := l.beginRound(ctx)
	if err != nil || ctx.Err() != nil {
		return err
	}

	statuses := l.meet(ctx, me, me.Seeds)
	todo, err := planEntry(me, statuses)
	if err != nil {
		return helenus.Misconfigured(err)
	}

	if unresolved := l.seeds.Load().unresolved; todo.step != joins && len(unresolved) > 0 {
		todo = plan{why: "no reachable seed is in a cluster, and all seeds must resolve before one is created: " +
			"waiting for " + strings.Join(unresolved, ", ")}
	}
	if todo.step == founds && l.cfg.Replaces.given() {
		todo = plan{why: "this node replaces " + l.cfg.Replaces.String() +
			", but no reachable seed is in a cluster: list members as seeds"}
	}
	if todo.step == founds && l.cfg.NeverFound {
		todo = plan{why: "no reachable seed is in a cluster: list members as seeds"}
	}

	switch todo.step {
	case joins:
		todo.why, err = l.joinBy(ctx, statuses[todo.at].addr)
		if err != nil {
			return err
		}
	case founds:
		if err := l.checkUnclaimed(ctx); err != nil || ctx.Err() != nil {
			return err
		}
		may, err := l.requestPromises(ctx, me)
		if err != nil {
			return err
		}
		if may {
			return l.found()
		}
		todo.why = "not enough seeds have agreed yet that this node creates the cluster"
	}

	if ctx.Err() != nil || l.State().Node(l.self) != nil {
		return nil //nolint:nilerr // the node is being stopped, or has joined
	}
	l.loop.waiting(todo.why)
	pause.For(ctx, entryPause)
	return nil
}

// beginRound starts a round of discovery, in which this node asks all seeds for their state. A node that tries to
// become the founder promises to support itself (see promise). If this node did so in the previous round, beginRound
// releases that promise.
func (l *Log) beginRound(ctx context.Context) (me *nodeInfo, err error) {
	me = l.info()
	_ = l.loop.do(ctx, func() { // fails only while the node is stopping
		l.loop.entry.round++
		me.Round = l.loop.entry.round
		var kept promise
		kept, err = l.answerMeet(me)
		me.Promised = kept.Host
	})
	return me, err
}

// info returns this node's discovery message.
func (l *Log) info() *nodeInfo {
	s := l.State()
	f := &nodeInfo{
		Host:        l.self,
		Addr:        l.cfg.Node.Broadcast,
		ClusterName: l.cfg.ClusterName,
		Partitioner: l.cfg.Partitioner.Name(),
		Seeds:       l.seeds.Load().addresses,
		Level:       l.cfg.Node.Level,
		Epoch:       s.Epoch,
	}
	if len(s.Nodes) > 0 {
		f.ClusterName = s.ClusterName
		f.Partitioner = s.Partitioner.Name()
		f.Level = s.Level
		f.Cluster = s.ClusterID
	}
	return f
}

// meet sends a discovery message to all addresses except this node's own, concurrently, and waits for all of them.
func (l *Log) meet(ctx context.Context, me *nodeInfo, addresses []helenus.Endpoint) []seedStatus {
	var out []seedStatus
	var answers []<-chan response[nodeInfo]
	for _, addr := range addresses {
		if addr == l.cfg.Node.Broadcast || addr == l.cfg.Node.Listen {
			continue
		}
		out = append(out, seedStatus{addr: addr})
		answers = append(answers, begin[nodeInfo](l, wire.Target{Addr: addr}, verbMeet, me))
	}
	for i, ch := range answers {
		a := await(ctx, ch)
		if failure, ok := errors.AsType[*wire.Error](a.err); ok && failure.Cassandra {
			out[i].reason = wire.CassandraRemedy
			continue
		}
		if a.err != nil {
			out[i].reason = "does not respond (" + reason(a.err) + ")"
			continue
		}
		out[i].info = &a.value
	}
	return out
}

// reason returns the text of an error without the target, which the caller prints itself.
func reason(err error) string {
	var w *wire.Error
	if errors.As(err, &w) {
		return w.Kind.String() + ": " + w.Reason
	}
	return err.Error()
}

// requestPromises tries to make this node the founder. The node first promises to support itself, and then asks the
// seeds for their promises. It reports whether a majority of the seeds has promised.
func (l *Log) requestPromises(ctx context.Context, me *nodeInfo) (bool, error) {
	own := *me
	own.Founding = true
	var kept promise
	var err error
	if l.loop.do(ctx, func() { kept, err = l.answerMeet(&own) }) != nil || err != nil || kept.Host != l.self {
		return false, err
	}
	return mayFound(me, l.meet(ctx, &own, own.Seeds)), nil
}

// answerMeet handles a discovery message, which may come from another node or from this one. It updates this node's
// promise, makes it durable, and returns it. It runs on the loop.
func (l *Log) answerMeet(asker *nodeInfo) (promise, error) {
	e := &l.loop.entry
	me := l.info()
	if me.Cluster != (meta.ClusterID{}) {
		return promise{}, nil
	}
	lowest := asker.Host
	if slices.Contains(me.Seeds, me.Addr) && slices.Compare(me.Host[:], lowest[:]) < 0 {
		lowest = me.Host
	}
	next := answerFounding(me, e.promise, asker, lowest)
	if next == e.promise {
		return next, nil
	}

	var nobody helenus.HostID
	changesFounder := e.promise.Host != nobody && next.Host != nobody && next.Host != e.promise.Host
	assert.That(!changesFounder, "cluster: founder %s is promised support before %s has released its promise",
		next.Host, e.promise.Host)

	// A promise that a restart could erase might be given to a second founder, so it is stored before it counts.
	if err := l.savePromise(next); err != nil {
		return e.promise, err
	}
	e.promise = next
	return next, nil
}

func (l *Log) savePromise(p promise) error {
	if err := promiseEnvelope.Write(l.fs, l.path(promiseName), codec.Append(nil, p)); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// readPromise returns the promise that this node stored before a restart. The promise is void if the seed list has
// changed since.
func (l *Log) readPromise() (p promise, err error) {
	name := l.path(promiseName)
	b, err := promiseEnvelope.Read(l.fs, name)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if errors.Is(err, vfs.ErrCorrupt) {
		return p, errCorruptPromise(name, err)
	}
	if err != nil {
		return p, fmt.Errorf("cluster: %w", err)
	}
	if err := codec.DecodeExact(b, &p); err != nil {
		return p, errCorruptPromise(name, err)
	}

	if seeds := l.seeds.Load(); len(seeds.unresolved) == 0 && p.Seeds != seedsHash(seeds.addresses) {
		return promise{}, nil
	}
	return p, nil
}

func errCorruptPromise(name string, cause error) error {
	return fmt.Errorf("cluster: %s is corrupt: %w; remove it if no node with this seed list is in a cluster",
		name, cause)
}

func (l *Log) dropPromise() error {
	err := l.fs.Remove(l.path(promiseName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// joinBy joins this node to a cluster through a seed. Nothing is stored until this node is a member. If the caller must
// try again later, why holds the reason.
func (l *Log) joinBy(ctx context.Context, seed helenus.Endpoint) (why string, err error) {
	// With outdated metadata, this node would look for former voters, and fail on conflicts that no longer exist.
	found := l.search(ctx, l.published.Load(), []helenus.Endpoint{seed})
	if !found.hasMemberResponded() {
		return "found no member through seed " + seed.String() + ": list members as seeds" + found.explain(), nil
	}

	s, h := found.state, found.history
	for range joinTriesMax {
		change, err := l.joining(ctx, s)
		if err != nil {
			return "", err
		}
		if l.joinGate != nil && s.Node(l.self) == nil {
			if obstacle := l.joinGate.CheckJoin(ctx, s); obstacle != nil {
				return obstacle.Error(), nil
			}
		}

		p := &proposal{Base: s.Epoch, Change: meta.EncodeChange(nil, l.withRequestedTokens(ctx, s, change))}
		if err := l.random(p.ID[:]); err != nil {
			return "", err
		}
		out, err := l.propose(ctx, p, func() *meta.State { return s })
		if err != nil {
			return err.Error(), nil
		}

		// Read the result from the voter that has responded, because the seed may never learn of it. Limit the wait:
		// a voter that has only forwarded the proposal may just have left the cluster.
		voter := targetIn(s, out.Leader)
		limited, cancel := context.WithTimeout(ctx, l.cfg.CommitTimeout)
		s, h, err = l.fetch(limited, voter, s, h, out.Epoch)
		cancel()
		if err != nil {
			return "cannot read the metadata of " + voter.String() + ": " + err.Error(), nil
		}

		if out.Verdict == refused {
			// Probably another node took one of the tokens or the address first. The metadata now has that change.
			l.cfg.Log.Info("registration with the cluster failed; retrying", "reason", out.Message)
			why = "the cluster did not register this node: " + out.Message
			continue
		}

		// Stored metadata without this node would mark it as a former member, which cannot start again.
		if s.Node(l.self) == nil {
			return "this node was removed just after its registration", nil
		}
		if err := l.lockWrites(ctx); err != nil {
			return "", nil //nolint:nilerr // the node is being stopped
		}
		defer l.unlockWrites()
		return "", l.adopt(s, h)
	}
	return why, nil
}

// joining returns the change that makes this node a member, or an error that retrying cannot fix. If the cluster has
// user tables, the change is a Join, so that the node streams its data before it owns its tokens.
func (l *Log) joining(ctx context.Context, s *meta.State) (meta.Change, error) {
	if l.toReplace(s).given() && s.Node(l.self) == nil {
		change, err := l.replacing(ctx, s, l.toReplace(s), l.cfg.Node)
		if err != nil {
			return nil, err
		}
		l.cfg.Log.Info("replacing a dead node", "replaces", change.Replaces, "address",
			s.Node(change.Replaces).Broadcast)
		return change, nil
	}

	node, err := l.node(s)
	if err != nil {
		return nil, err
	}
	if have := s.Node(l.self); have != nil && have.Broadcast != node.Broadcast {
		return nil, fmt.Errorf("cluster: host id %s belongs to the node at %s: %w", l.self, have.Broadcast,
			ErrCloned)
	}
	if l.cfg.MayJoin != nil && s.Node(l.self) == nil {
		if err := l.cfg.MayJoin(s); err != nil {
			return nil, fmt.Errorf("cluster: this node cannot join %s: %w", s.ClusterName, err)
		}
	}

	var change meta.Change = meta.Register{Node: node}
	if table := s.UserTable(); table != "" && s.Node(l.self) == nil && !l.cfg.JoinWithoutData {
		change = meta.Join{Node: node}
	}

	// The leader repeats this check. If the first table has been created meanwhile, it refuses a Register, and joinBy
	// chooses again.
	_, err = meta.Apply(s, change)
	if _, takesData := errors.AsType[*meta.OwnerChangeError](err); takesData {
		err = helenus.Misconfigured(fmt.Errorf("%w; remove auto_bootstrap: false, so that it streams them first", err))
	}
	if err != nil {
		return nil, fmt.Errorf("cluster: this node cannot join %s: %w", s.ClusterName, err)
	}
	return change, nil
}

// JoinGate can delay the request of a new node to become a member.
type JoinGate interface {
	// CheckJoin returns why the node must not join the cluster with the metadata s yet. The node then tries again.
	CheckJoin(ctx context.Context, s *meta.State) error
}

// UseJoinGate must be called before Run.
func (l *Log) UseJoinGate(gate JoinGate) { l.joinGate = gate }

// TokenSource gets the tokens of a new node from the cluster, so that nodes that start together do not choose the same.
type TokenSource interface {
	// RequestTokens returns as many tokens as joins has. If no member responds, it returns the tokens that joins
	// already has.
	RequestTokens(ctx context.Context, s *meta.State, joins meta.Node) []token.Token
}

// UseTokenSource must be called before Run.
func (l *Log) UseTokenSource(source TokenSource) { l.tokenSource = source }

// withRequestedTokens replaces the tokens that this node has allocated for itself in the change that adds it.
func (l *Log) withRequestedTokens(ctx context.Context, s *meta.State, c meta.Change) meta.Change {
	allocated := l.cfg.Allocate != nil && len(l.cfg.InitialTokens) == 0 && !l.toReplace(s).given()
	if !allocated || l.tokenSource == nil || s.Node(l.self) != nil {
		return c
	}
	switch c := c.(type) {
	case meta.Join:
		c.Node.Tokens = l.tokenSource.RequestTokens(ctx, s, c.Node)
		return c
	case meta.Register:
		c.Node.Tokens = l.tokenSource.RequestTokens(ctx, s, c.Node)
		return c
	}
	return c
}

// ErrCloned means that the node was started on a copy of a running node's directories.
var ErrCloned = errors.New("it runs on a copy of that node's directories")

// Probe contacts every other member once, before Run, and waits until each has responded or timed
// out. The handshakes tell a stale node that it is stale (see agent/cluster/lineage) before it votes or serves.
//
// Probe fails if this node has changed its address and its host id still responds at the old one. It
// then runs on a copy of a live node's directories, and must not take that node's place.
func (l *Log) Probe(ctx context.Context, w wire.Caller) error {
	l.loop.transport.Store(&transport{w, nil})
	defer l.loop.transport.Store(nil)
	s := l.State()
	var responses []<-chan response[nodeInfo]
	for _, n := range s.Nodes {
		if n.HostID != l.self {
			responses = append(responses, begin[nodeInfo](l, l.target(n.HostID), verbMeet, l.info()))
		}
	}
	if have := s.Node(l.self); have != nil && l.answersAt(ctx, have) {
		return fmt.Errorf("cluster: host id %s still responds at %s, and this node is at %s: %w",
			l.self, have.Broadcast, l.cfg.Node.Broadcast, ErrCloned)
	}
	for _, ch := range responses {
		await(ctx, ch)
	}
	return nil
}

// refresh commits ownChanges. If no quorum of voters is available, it keeps retrying while the node serves.
func (l *Log) refresh(ctx context.Context) error {
	for ctx.Err() == nil {
		if l.wasRemoved() {
			return l.removed()
		}
		changes, err := l.ownChanges(l.State())
		if err != nil {
			return err
		}
		err = l.commitEach(ctx, changes)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			l.cfg.Log.Warn("cannot update this node's entry in the metadata; retrying", "error", err)
			pause.For(ctx, l.cfg.PollInterval)
		}
	}
	return nil
}

// commitEach commits changes in order, and stops at the first that fails.
func (l *Log) commitEach(ctx context.Context, changes []meta.Change) error {
	for _, c := range changes {
		if _, err := l.Commit(ctx, c); err != nil {
			return err
		}
	}
	return nil
}
