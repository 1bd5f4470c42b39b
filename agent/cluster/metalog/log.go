// Package metalog replicates and stores the cluster's metadata log.
//
// Log is this node's copy: a snapshot, the committed changes after it, and the State that they lead to. The agent opens
// it before everything else, all packages read its State, and any node can Commit a change. The meaning of a change is
// defined by meta.Apply, not here.
//
// One, three or five members are voters. A sole voter commits changes alone. Several voters use raft, one change at a
// time: the leader applies a proposal to the latest State and proposes the finished entry, with its epoch and hash. An
// entry that changes the voters is the last one of its raft group, and the new voters start a new group, so raft's own
// membership changes are never used. All other nodes pull the entries.
//
// The package also founds and joins clusters, keeps the voters alive and spread over racks, and restores corrupt
// metadata from other members. See docs/design/metadata.md.
package metalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// Config is the configuration of a Log: what a node knows before it belongs to a cluster.
type Config struct {
	Dir         string // the log's own directory
	ClusterName string
	Partitioner token.Partitioner
	// Local lists the built-in keyspaces that are local to each node. Install lists the built-in replicated keyspaces,
	// which are added to the log if they are missing.
	Local   []*schema.Keyspace
	Install []*schema.Keyspace
	// Owner is the host id recorded in the node's other directories, or zero. It is used only if both copies of the
	// identity file are corrupt.
	Owner helenus.HostID
	// Node describes this node. The Log fills in HostID and Tokens.
	Node          meta.Node
	NumTokens     int           // how many tokens a new node gets
	InitialTokens []token.Token // if set, they override NumTokens and Allocate
	// Allocate chooses the given number of tokens for a new node. If it is nil, they are random.
	Allocate func(*meta.State, meta.Node, int) []token.Token
	// JoinWithoutData lets a new node own its tokens immediately, without streaming, even if the cluster has tables
	// (auto_bootstrap: false). The join is refused if the node would become a replica of one of them.
	JoinWithoutData bool
	// Replaces is the dead member that a new node replaces, or zero. It is ignored once the node is a member.
	Replaces Replacement
	// MayJoin returns an error if this new node must not join a cluster. It may be nil.
	MayJoin func(*meta.State) error
	// Founding, if set, makes a new node found a cluster with these credentials, whatever its seeds are.
	Founding *meta.Security
	// NeverFound makes a new node without Founding wait until one of its seeds is in a cluster.
	NeverFound bool
	// AwaitsClaims makes a new node without Founding wait for claimWait before it founds a cluster; see Claimed.
	AwaitsClaims bool
	// JoinErr, if set, is why a new node cannot be in a cluster with other nodes. Run returns it if the seeds name one.
	JoinErr error
	// OnState is called with each State before it is published, and with each State that this node fetches before it is
	// a member. It must not block, and may be nil.
	OnState func(*meta.State)
	// OnChange is called for each committed change that this node applies, but not for changes that it skips by
	// fetching a snapshot or replays at startup. It may be called again for the same change. It must not block, and may
	// be nil.
	OnChange func(before, after *meta.State)
	// Seeds are the addresses that a new node contacts to find its cluster. If the only seed is the node itself, the
	// node founds a cluster.
	Seeds []helenus.Endpoint
	// UnresolvedSeeds are seeds whose address is not known yet, with the reason.
	UnresolvedSeeds []string
	Rand            io.Reader    // for ids and tokens
	Log             *slog.Logger // nil discards the log
	// OnStorageError is called when the result of StorageError changes. It must not block, and may be nil.
	OnStorageError func()
	// SnapshotEntries is the number of entries between two snapshots; the default is 1024.
	SnapshotEntries int
	VoterTimeout    time.Duration    // how long before a dead voter is replaced; default 10 min
	Now             func() time.Time // the cluster's time; default time.Now
	CommitTimeout   time.Duration    // how long Commit waits for a quorum; default 10 s
	PollInterval    time.Duration    // between two pulls from a random member; default 5 s

	// Tests with a thousand nodes replace apply and decode with caching versions, so that each State is computed only
	// once.
	apply  func(s *meta.State, change []byte) (*meta.State, error)
	decode func(b []byte, local []*schema.Keyspace) (*meta.State, error)
}

const snapshotEntriesDefault = 1024

func (c *Config) fill() {
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, snapshotEntriesDefault)
	c.VoterTimeout = cmp.Or(c.VoterTimeout, 10*time.Minute)
	if c.Now == nil {
		c.Now = time.Now
	}
	c.CommitTimeout = cmp.Or(c.CommitTimeout, 10*time.Second)
	c.PollInterval = cmp.Or(c.PollInterval, 5*time.Second)
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.OnStorageError == nil {
		c.OnStorageError = func() {}
	}
	if c.OnChange == nil {
		c.OnChange = func(_, _ *meta.State) {}
	}
	if c.OnState == nil {
		c.OnState = func(*meta.State) {}
	}
	if c.apply == nil {
		c.apply, c.decode = applyEncoded, meta.DecodeState
	}
	c.Rand = &sharedReader{r: c.Rand}
}

// sharedReader makes a source of random bytes safe for concurrent use.
type sharedReader struct {
	mu checked.Mutex
	r  io.Reader // guarded by mu
}

func (s *sharedReader) Read(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return io.ReadFull(s.r, b)
}

// Log is this node's copy of the metadata log. Its methods are safe for concurrent use. Readers never block: each State
// is published through an atomic pointer.
type Log struct {
	tokenSource TokenSource // may be nil
	joinGate    JoinGate    // may be nil

	fs         vfs.FS
	unmirrored vfs.FS // for files that have no second copy
	cfg        Config
	self       helenus.HostID
	lock       io.Closer

	published atomic.Pointer[publication]
	unstored  atomic.Pointer[meta.State] // see Unstored
	restored  atomic.Uint64              // see Restored
	seeds     atomic.Pointer[seeds]
	joined    chan struct{} // closed when this node is a member
	join      sync.Once     // closes joined
	loop      loop

	started      time.Time             // when Run was called
	claims       chan wire.ForeignPeer // has the first claim that is not handled yet; see Claimed
	serving      chan struct{}         // see Serving
	closeServing sync.Once

	// writeMu serializes changes to the log, and guards file, entries and brokenErr. It is held during disk I/O, but
	// never while waiting for the loop or for another node.
	writeMu lock.Mutex
	file    vfs.File
	entries int // number of entries in file
	// snapshotBytes and logBytes are the sizes of the snapshot file and the log file.
	snapshotBytes, logBytes atomic.Int64
	brokenErr               error // set by a failed write; writable clears it if it can rewrite the files

	corruptionErr error // see Corruption

	unwritableErr, haltErr atomic.Pointer[error] // see StorageError
}

// seeds is the seed list. Nodes can agree on a founder only after every seed's address has been resolved.
type seeds struct {
	addresses  []helenus.Endpoint
	unresolved []string
}

// SetSeeds replaces Config.Seeds and Config.UnresolvedSeeds.
func (l *Log) SetSeeds(addresses []helenus.Endpoint, unresolved []string) {
	l.seeds.Store(&seeds{seedList(addresses), unresolved})
}

type publication struct {
	state   *meta.State
	history history
	changed chan struct{} // closed when a newer one is published
}

// ErrClosed is returned by a Log that is closed or not running.
var ErrClosed = errors.New("cluster: the metadata log is closed")

// Open reads the log in cfg.Dir. A node that waits for no other founds its cluster here, and a sole voter updates its
// entry; all other nodes do that in Run. The caller must check Corruption before it uses the Log.
func Open(fs vfs.FS, cfg Config) (_ *Log, err error) {
	cfg.fill()
	both := mirror{fs, cfg.Dir}
	if err := both.MkdirAll(cfg.Dir); err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}

	l := &Log{fs: both, unmirrored: fs, cfg: cfg, joined: make(chan struct{})}
	l.claims = make(chan wire.ForeignPeer, 1)
	l.serving = make(chan struct{})
	l.loop.init(l)
	l.SetSeeds(cfg.Seeds, cfg.UnresolvedSeeds)
	l.lock, err = fs.Lock(vfs.Join(cfg.Dir, "lock"))
	if err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Close())
		}
	}()

	if err = l.reconcile(both); err != nil {
		return nil, fmt.Errorf("cluster: compare the two copies of the metadata: %w", err)
	}
	l.self, err = l.identity()
	if err != nil {
		return nil, err
	}
	l.cfg.Node.HostID = l.self

	if err = l.recover(); err != nil {
		return nil, err
	}
	if l.corruptionErr != nil {
		return l, nil
	}

	if err = l.begin(); err != nil {
		return nil, err
	}
	return l, nil
}

// Self returns this node's host id.
func (l *Log) Self() helenus.HostID { return l.self }

// State returns the latest published State.
func (l *Log) State() *meta.State { return l.published.Load().state }

// Changed returns a channel that is closed when the next State is published. To wait for a change, call Changed first
// and then read the current State. In the other order, a change between the two calls would be missed.
func (l *Log) Changed() <-chan struct{} { return l.published.Load().changed }

// Joined returns a channel that is closed once this node is a member.
func (l *Log) Joined() <-chan struct{} { return l.joined }

// Identity returns what this node announces in wire's handshake.
func (l *Log) Identity() wire.Identity {
	s := l.State()
	id := wire.Identity{Cluster: wire.ClusterID(s.ClusterID), Feature: uint32(l.cfg.Node.Level)}
	if s.Level >= meta.Level5 {
		id.Name = wire.NameIDOf(s.ClusterName)
	}
	return id
}

// publish makes a State visible to the rest of the node. Replicas refuse requests by epoch, so within a cluster the
// epoch must never decrease.
func (l *Log) publish(s *meta.State, h history) {
	assert.That(h.end().Epoch == s.Epoch, "cluster: epoch %d is published with a history that ends at %d",
		s.Epoch, h.end().Epoch)
	l.cfg.OnState(s)
	old := l.published.Swap(&publication{s, h, make(chan struct{})})
	if old != nil && old.state.ClusterID == s.ClusterID && s.Epoch < old.state.Epoch {
		assert.That(false, "cluster: epoch %d is published after %d", s.Epoch, old.state.Epoch)
	}
	if s.Node(l.self) != nil {
		l.join.Do(func() { close(l.joined) })
	}
	if old != nil {
		close(old.changed)
	}
}

// Commit has the voters commit a change, and returns a State that includes it. If the change has no effect, that is the
// current State.
//
// If the change is invalid, the error comes from meta.CheckProposal or meta.Apply. If no quorum responds within
// Config.CommitTimeout, or gossip shows that none will, it is a *helenus.Error whose text says whether the change may
// still take effect. After any other error the outcome is unknown.
func (l *Log) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	if err := meta.CheckProposal(l.State(), c); err != nil {
		return nil, err
	}
	change := meta.EncodeChange(nil, c)
	if len(change) > changeBytesMax {
		return nil, helenus.Invalid("a change of %d bytes is too large: the limit is %d", len(change), changeBytesMax)
	}
	if err := l.lockWrites(ctx); err != nil {
		return nil, err
	}
	if err := l.writable(); err != nil {
		l.unlockWrites()
		return nil, err
	}
	if l.isSoleVoter() {
		defer l.unlockWrites()
		return l.decide(&proposal{Base: l.State().Epoch, Change: change})
	}
	l.unlockWrites()
	return l.commitThroughLeader(ctx, change)
}

func (l *Log) random(b []byte) error {
	if _, err := io.ReadFull(l.cfg.Rand, b); err != nil {
		return fmt.Errorf("cluster: generate id: %w", err)
	}
	return nil
}

func (l *Log) lockWrites(ctx context.Context) error {
	if l.writeMu.TryLock() {
		return nil
	}
	if err := l.writeMu.LockContext(ctx); err != nil {
		return fmt.Errorf("cluster: commit: %w", err)
	}
	return nil
}

func (l *Log) unlockWrites() { l.writeMu.Unlock() }

// isSoleVoter reports whether this node is the only voter.
func (l *Log) isSoleVoter() bool { return slices.Equal(l.State().Voters, []helenus.HostID{l.self}) }

// errOutcomeUnknown is returned for a proposal that is older than the history in memory. The leader cannot tell whether
// such a proposal has already been committed.
var errOutcomeUnknown = errors.New("cluster: the outcome of the change is unknown because the log was " +
	"compacted; check it before retrying")

// decide commits a proposal as the sole voter. The caller holds writeMu.
func (l *Log) decide(p *proposal) (*meta.State, error) {
	if err := l.writable(); err != nil {
		return nil, err
	}
	next, e, err := l.evaluate(p)
	if err != nil || e.Epoch == 0 {
		return next, err
	}
	pub := l.published.Load()
	if err := l.appendAndPublish(next, pub.history.with(e), []entry{e}); err != nil {
		return nil, err
	}
	l.cfg.OnChange(pub.state, next)
	return next, nil
}

// evaluate applies a proposal to the latest State without committing it. The entry is zero if the proposal has no
// effect or was already committed.
func (l *Log) evaluate(p *proposal) (*meta.State, entry, error) {
	pub := l.published.Load()
	_, found, complete := pub.history.find(p.ID, p.Base)
	if found {
		return pub.state, entry{}, nil
	}
	if !complete {
		return nil, entry{}, errOutcomeUnknown
	}

	c, err := meta.DecodeChange(p.Change)
	if err != nil {
		return nil, entry{}, err
	}
	// The proposer has checked an older State, and concurrent changes may add up.
	if err := meta.CheckProposal(pub.state, c); err != nil {
		return nil, entry{}, err
	}

	next, err := l.cfg.apply(pub.state, p.Change)
	if err != nil || next == pub.state {
		return next, entry{}, err
	}
	if err := meta.CheckSize(pub.state, next, c); err != nil {
		return nil, entry{}, err
	}
	e := entry{Epoch: next.Epoch, Payload: payload(p.ID, p.Change)}
	e.Hash = link(pub.history.end().Hash, e.Epoch, e.Payload)
	return next, e, nil
}

// extend appends entries that were committed elsewhere, and skips the entries that the log already has. If it fails,
// the log is unchanged, unless the error is l.brokenErr. The caller holds writeMu.
func (l *Log) extend(entries []entry) error {
	// A log that cannot be written still evaluates the entries, so that Unstored shows what this node is missing.
	unwritable := l.writable()
	pub := l.published.Load()
	s, h := pub.state, pub.history

	var fresh []entry
	for _, e := range entries {
		if e.Epoch <= s.Epoch {
			continue
		}
		next, err := l.follow(s, h.end(), e)
		if err != nil {
			return err
		}
		if unwritable == nil {
			l.cfg.OnChange(s, next)
		}
		s = next
		h = h.with(e)
		fresh = append(fresh, e)
	}
	if len(fresh) == 0 {
		return unwritable
	}

	if unwritable != nil {
		l.unstored.Store(s)
		return unwritable
	}
	if err := l.appendAndPublish(s, h, fresh); err != nil {
		l.unstored.Store(s)
		return err
	}
	return nil
}

// appendAndPublish makes entries durable and then publishes s, the State after them. The caller holds writeMu.
func (l *Log) appendAndPublish(s *meta.State, h history, entries []entry) error {
	assert.That(l.brokenErr == nil, "cluster: entries are appended after a failed write: %v", l.brokenErr)
	last := entries[len(entries)-1]
	assert.That(h.end() == point{last.Epoch, last.Hash} && last.Epoch == s.Epoch,
		"cluster: entries up to epoch %d are stored for the State of epoch %d", last.Epoch, s.Epoch)

	if err := l.append(entries); err != nil {
		l.fail("the log may be partially written", err)
		return l.brokenErr
	}
	// The epoch is recorded after the entries are durable. Otherwise a crash in between would look like a corrupt log.
	l.noteReached(s.Epoch)
	l.publish(s, h)
	if l.entries >= l.cfg.SnapshotEntries {
		if err := l.compact(s, h); errors.Is(err, errUndecodable) {
			l.cfg.Log.Error("metadata snapshot would be unreadable; keeping the log", "epoch", s.Epoch, "error", err)
		} else if err != nil {
			l.fail("a snapshot failed", err)
		}
	}
	return nil
}

// adopt replaces the whole log by a snapshot of s. The caller holds writeMu.
func (l *Log) adopt(s *meta.State, h history) error {
	if err := l.writable(); err != nil {
		l.unstored.Store(s)
		return err
	}
	if err := l.compact(s, h); err != nil {
		l.unstored.Store(s)
		l.fail("a snapshot failed", err)
		return l.brokenErr
	}
	l.noteReached(s.Epoch)
	l.publish(s, h.withoutEntries())
	return nil
}

// Close closes the files, after any write in progress. Run must have returned.
func (l *Log) Close() error {
	l.writeMu.Lock()
	defer l.unlockWrites()
	var err error
	if l.file != nil {
		err = l.file.Close()
	}
	if l.lock != nil {
		err = errors.Join(err, l.lock.Close())
	}
	l.file = nil
	l.lock = nil
	l.brokenErr = ErrClosed
	return err
}

// Recover makes this node the sole voter, starting from its own copy of the metadata. It is the last resort when a
// majority of the voters is permanently lost; changes that only they knew are lost with them. It must be run on one
// node only, the one with the highest epoch. The others follow that node when they learn of it, or stop with
// ErrDiverged if they would lose changes. now is the cluster's time.
//
// A node that has forgotten its votes, as after a restore of all nodes, first waits for every member that is not
// among lost.
func (l *Log) Recover(ctx context.Context, now time.Time, lost ...helenus.HostID) (*meta.State, error) {
	if leader := l.Status().Leader; leader != (helenus.HostID{}) && !l.isWaitingSoleVoter() {
		return nil, helenus.Invalid("the metadata has a leader, node %s: there is nothing to recover", leader)
	}

	// An old copy may name voters that have been replaced since, so a healthy majority would seem to be down.
	if err := l.checkNewest(ctx, lost); err != nil {
		return nil, err
	}
	if !l.isWaitingSoleVoter() && l.majorityDecides(ctx) {
		return nil, helenus.Invalid("a majority of the voters is up: there is nothing to recover")
	}
	return l.becomeSoleVoter(ctx, now)
}

// membersWait is how long Recover waits for the members of a restored cluster to start.
const membersWait = time.Minute

// checkNewest returns an error if another member has newer metadata. After a restore, the newest snapshot may be on
// any member, so this node catches up, and each member must respond or be among lost.
func (l *Log) checkNewest(ctx context.Context, lost []helenus.HostID) error {
	abstains, err := l.abstains()
	if err != nil {
		return err
	}
	if !abstains {
		_, err := l.takeCensus(ctx, l.State())
		return err
	}

	deadline := time.Now().Add(membersWait)
	for {
		err := l.checkEveryMember(ctx, lost)
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || !pause.For(ctx, entryPause) {
			return err
		}
	}
}

// checkEveryMember returns an error if another member has newer metadata, or does not respond and is not among lost.
func (l *Log) checkEveryMember(ctx context.Context, lost []helenus.HostID) error {
	c, err := l.takeCensus(ctx, l.State())
	if err != nil {
		return err
	}
	if awaited := c.silentExcept(lost); len(awaited) > 0 {
		return helenus.Invalid("these members do not respond, and may have newer metadata: %s; start them and "+
			"run the command again, or name each with --lost if it is permanently lost", abridge(awaited))
	}
	return nil
}

// becomeSoleVoter is Recover without its checks.
func (l *Log) becomeSoleVoter(ctx context.Context, now time.Time) (*meta.State, error) {
	change := meta.Recover{Voter: l.self}
	if err := l.random(change.Group[:]); err != nil {
		return nil, err
	}
	if err := l.lockWrites(ctx); err != nil {
		return nil, err
	}
	p := &proposal{Base: l.State().Epoch, Change: meta.EncodeChange(nil, meta.KeepingPurgeHorizon(change, now.Unix()))}
	s, err := l.decide(p)
	l.unlockWrites()
	if err != nil {
		return nil, err
	}
	l.cfg.Log.Warn("metadata recovered with this node as the only voter; changes after its epoch are lost",
		"copy_epoch", p.Base, "epoch", s.Epoch)
	// The group is new, so this node has no votes in it that it could have forgotten.
	if err := l.resumeVoting(ctx); err != nil && !errors.Is(err, ErrClosed) {
		l.cfg.Log.Warn("cannot resume voting after the recovery; retrying", "error", err)
	}
	return s, nil
}

// census is what the other members have reported about their metadata.
type census struct {
	silent []*meta.Node     // the members that have not responded
	voting []helenus.HostID // the members that have responded, and neither abstain nor fail to store changes
}

// silentExcept returns the addresses of the members that have not responded, except some.
func (c census) silentExcept(hosts []helenus.HostID) (addresses []string) {
	for _, n := range c.silent {
		if !slices.Contains(hosts, n.HostID) {
			addresses = append(addresses, n.Broadcast.Addr().String())
		}
	}
	return addresses
}

// canVote reports whether another member has responded that it can vote.
func (c census) canVote(id helenus.HostID) bool { return slices.Contains(c.voting, id) }

// takeCensus asks all other members of s. It returns an error if one responds with an epoch later than s.Epoch, and
// starts to pull from that member. It also asks the members that are considered down, because a node that has just
// started has not heard from any.
func (l *Log) takeCensus(ctx context.Context, s *meta.State) (out census, err error) {
	// A member sends no entries to a node that claims to be ahead of it.
	request := pullRequest{Have: point{Epoch: math.MaxUint64}}
	others := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *meta.Node) bool { return n.HostID == l.self })
	var responses []<-chan response[pullResponse]
	for _, n := range others {
		responses = append(responses, begin[pullResponse](l, targetIn(s, n.HostID), verbPull, &request))
	}
	for i, n := range others {
		a := await(ctx, responses[i])
		if a.err != nil {
			out.silent = append(out.silent, n)
			continue
		}
		if a.value.Epoch > s.Epoch {
			l.NotifyEpoch(targetIn(s, n.HostID), a.value.Epoch)
			return out, helenus.Invalid("node %s has metadata epoch %d, and this node only %d: run the command there, "+
				"or here again when this node has caught up", s.NameOf(n.Broadcast), a.value.Epoch, s.Epoch)
		}
		if !a.value.Abstains && !a.value.Halted {
			out.voting = append(out.voting, n.HostID)
		}
	}
	return out, ctx.Err()
}

// majorityDecides reports whether the voters can still commit changes. A node that is not a voter does not know whether
// there is a leader, so it finds out by proposing a change that has no effect.
func (l *Log) majorityDecides(ctx context.Context) bool {
	if !l.State().HasLiveMajority(l.loop.alive) {
		return false
	}
	_, err := meta.CatchUp(ctx, l)
	return err == nil
}
