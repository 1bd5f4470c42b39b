// Package lineage makes sure that one process serves as each member, and that it runs on the
// member's newest data. It detects cloned nodes and nodes that were restored from a VM snapshot.
//
// The main type is Lineage. Each process start is a new generation of the node's directories, and a
// running process writes a checkpoint every second in which its data changed. Peers remember the last
// generation and checkpoint that they saw of each node. A process whose history lacks what a peer
// remembers is stale: the peer refuses its connections, and the process stops serving and exits.
//
// agent opens it before the store, and agent/network/wire consults it in every handshake. It uses no leases,
// and never waits for a majority. docs/design/lineage.md has the design and its limits.
package lineage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/field"
	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// ErrStale means that the node must not serve because its data is out of date.
var ErrStale = errors.New("this node's data is out of date")

// Options configures a Lineage.
type Options struct {
	FS   vfs.FS
	File string // holds this node's history and the marks of its peers
	Self helenus.HostID
	// Member reports whether a host belongs to this node's cluster.
	Member func(helenus.HostID) bool
	// AcceptStale is the setting accept_stale_data, with which an operator starts a node on stale data anyway. It takes
	// effect only if it equals the confirmation code in the error of this node's last start, or confirms a restore of
	// all nodes that this node's directories precede; see restoreConfirmation.
	AcceptStale string
	Now         func() time.Time
	// Started is the time of this start if the node's metadata lists other members, and otherwise zero. It orders a new
	// history after the lost ones, which those members may remember. A node that has never joined must not get ahead
	// like that: it may be a copy from before a member's first start.
	Started time.Time
	Rand    func(b []byte)
	Log     *slog.Logger
}

// Lineage is this node's history and what it knows of the histories of its peers. It implements
// wire.LineageCheck.
type Lineage struct {
	opts    Options
	forced  bool          // an operator has accepted stale data for this start
	stopped chan struct{} // closed when staleBy is set
	// restoredAt is the first generation of all nodes after the restore that an operator has confirmed. It is 0 unless
	// the confirmation is valid, and these directories have not used it yet.
	restoredAt uint64
	// expiredAt is the generation at the time of a confirmation that has expired, or 0. A new history begins above it,
	// so that the node ignores the leftover setting whatever its clock shows later.
	expiredAt uint64

	saving  lock.Mutex // held while the file is written; taken before mu
	changes uint64     // guarded by saving: the value of Node.Changes at the last checkpoint

	mu checked.Mutex // guards what follows; never held during I/O
	// own is this node's history. It is updated only after the new history is on disk. If this node announced a mark
	// and then lost it in a crash, its peers would take it for a rolled-back node.
	own     history
	begun   bool           // the last generation in own is this process
	newest  uint64         // highest generation of this node that a peer has reported
	staleBy helenus.HostID // the peer that proved this node stale; zero: none has
	peers   map[helenus.HostID]*peer
	dirty   bool // peers or staleBy have changed since the file was written
}

// peer is what this node knows of another.
type peer struct {
	mark     mark      // the newest mark that the peer has announced
	since    time.Time // when it was first seen
	notified uint64    // the last checkpoint of this process that the peer has acknowledged
}

// peersMax limits the number of peers, so that hosts that are not members cannot use unbounded memory.
const peersMax = 1 << 14

// Open reads the node's history. It fails with ErrStale if an earlier process found the data to be
// stale. Until Begin, handshakes only check this node against what its peers remember.
func Open(opts Options) (*Lineage, error) {
	// The zero id means "no peer" in the file.
	assert.That(opts.Self != helenus.HostID{}, "lineage: Options.Self is not set")
	l := &Lineage{opts: opts, stopped: make(chan struct{}),
		peers: map[helenus.HostID]*peer{}}
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("lineage: %w", err)
	}
	if err := l.readConfirmation(); err != nil {
		return nil, helenus.Misconfigured(err)
	}
	isAccepted := l.restoredAt != 0 || opts.AcceptStale == l.codeLocked()
	if l.forced = len(l.own) > 0 && isAccepted; l.forced {
		l.staleBy = helenus.HostID{}
	}
	if err := l.Err(); err != nil {
		return nil, err
	}
	return l, nil
}

// codeLocked returns the value of accept_stale_data for the next start. It differs for each
// generation, so a setting that stays in the configuration does not accept a later rollback.
func (l *Lineage) codeLocked() string { return fmt.Sprintf("%016x", l.own.last().id) }

// Forced reports whether an operator has accepted stale data for this start.
func (l *Lineage) Forced() bool { return l.forced }

// AllRestored reports whether the start is Forced because an operator has confirmed that all nodes were restored.
func (l *Lineage) AllRestored() bool { return l.forced && l.restoredAt != 0 }

// Begin makes this process the node's newest generation.
func (l *Lineage) Begin() error {
	var random [8]byte
	l.opts.Rand(random[:])
	id := binary.BigEndian.Uint64(random[:])
	return l.save(func(own history) history {
		l.begun = true // no handshake runs during Begin
		if l.AllRestored() {
			return history{firstMark(l.restoredAt, id)}
		}
		if l.forced || len(own) == 0 {
			above := max(l.newest, own.last().generation, generationAt(l.opts.Started), l.restoredAt, l.expiredAt)
			return resetHistory(above, id)
		}
		return own.next(id)
	})
}

// Stale returns a channel that is closed when this node turns out to be stale.
func (l *Lineage) Stale() <-chan struct{} { return l.stopped }

// Err returns nil, or an error with ErrStale that tells the operator what to do.
func (l *Lineage) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.staleBy == (helenus.HostID{}) {
		return nil
	}
	return fmt.Errorf("%w: node %s has seen a newer state of this node (host id %s). "+
		"Another process has run on a copy of its directories, or they were restored from a VM or disk snapshot. "+
		"If you have restored all nodes of the cluster, keep the directories, set `accept_stale_data: %[4]s` on all "+
		"nodes and restart them, as docs/operations/recovery.md describes. "+
		"If another process serves as this node, keep that one and remove these directories. Otherwise "+
		"empty the data, commit log and hints directories, list other members as seeds, and start with "+
		"replace_address_first_boot=%[3]s, which rebuilds the node from its replicas. If there is no other copy of "+
		"the data, start with accept_stale_data=%[5]s: acknowledged writes may be lost and deleted rows may return",
		ErrStale, l.staleBy, l.opts.Self, restoreConfirmation(l.opts.Now()), l.codeLocked())
}

// Claim implements wire.LineageCheck. It returns what this node sends in a handshake: the last mark that it remembers
// of the receiver, followed by its own history. The history is empty before Begin.
func (l *Lineage) Claim(to helenus.HostID) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	var known mark
	if p := l.peers[to]; p != nil {
		known = p.mark
	}
	var own history
	if l.begun {
		own = l.own
	}
	return appendHistory(appendMark(nil, known), own)
}

// Check implements wire.LineageCheck.
func (l *Lineage) Check(from helenus.HostID, claim []byte) (generation uint64, err error) {
	r := field.Read(claim)
	ofSelf, theirs := readMark(&r), readHistory(&r)
	if err := r.Done("cannot decode the peer's generation"); err != nil || len(theirs) == 0 {
		return 0, err
	}
	member := l.opts.Member(from)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.acceptLocked(from, theirs) {
		return 0, fmt.Errorf("host %s is stale: node %s has seen a newer state of it", from, l.opts.Self)
	}
	// Only a member that is not stale itself can stop this node. Otherwise a node from a cloned test cluster could
	// stop the entire original cluster, because it remembers generations that only the clones had.
	if member {
		l.checkSelfLocked(from, ofSelf)
	}
	if l.staleBy != (helenus.HostID{}) {
		return 0, fmt.Errorf("host %s is stale and is stopping", l.opts.Self)
	}
	return theirs.last().generation, nil
}

// acceptLocked reports whether a peer's history includes the last mark that this node saw from the peer. If so, it
// remembers the history's last mark.
func (l *Lineage) acceptLocked(from helenus.HostID, theirs history) bool {
	p, last := l.peers[from], theirs.last()
	switch {
	case p == nil && len(l.peers) >= peersMax:
	case p == nil:
		l.peers[from], l.dirty = &peer{mark: last, since: time.Now()}, true
	case p.mark.sameProcess(last):
		// This is the process that this node already knows. Accept it even if its checkpoint is lower, because the
		// handshake may just have been slow. If the process really was rolled back, it finds out from the mark in this
		// node's own claim.
		l.advanceLocked(p, last)
	case theirs.includes(p.mark):
		p.mark = last
		p.notified = 0
		l.dirty = true
	default:
		return false
	}
	return true
}

func (l *Lineage) advanceLocked(p *peer, m mark) {
	if p != nil && p.mark.sameProcess(m) && m.checkpoint > p.mark.checkpoint {
		p.mark, l.dirty = m, true
	}
}

// checkSelfLocked stops this node if a peer remembers a mark that is not in this node's history.
func (l *Lineage) checkSelfLocked(by helenus.HostID, m mark) {
	l.newest = max(l.newest, m.generation)
	if l.own.includes(m) || l.staleBy != (helenus.HostID{}) {
		return
	}
	if l.forced && !l.begun {
		if !l.AllRestored() || m.generation < l.restoredAt {
			return
		}
		// The node has run since the restore, and was rolled back again. Use up the confirmation, or the next start
		// would accept it while no peer is reachable.
		l.own = history{firstMark(l.restoredAt, l.own.last().id)}
	}
	l.staleBy, l.dirty = by, true
	close(l.stopped)
}

// Generation implements wire.LineageCheck.
func (l *Lineage) Generation(host helenus.HostID) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.peers[host]; p != nil {
		return p.mark.generation
	}
	return 0
}

// Seen returns the last mark that this node has seen of each member, encoded for Includes. A backup stores it, so that
// it reaches a copy of a member that has no network path to this node.
func (l *Lineage) Seen() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []byte
	for host, p := range l.peers {
		if l.opts.Member(host) {
			out = appendMark(append(out, host[:]...), p.mark)
		}
	}
	return out
}

// Includes reports whether this node's directories have the state that a peer's result of Seen names for this node.
// It also returns true if seen names none, or cannot be decoded.
func (l *Lineage) Includes(seen []byte) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for r := field.Read(seen); r.OK() && r.Len() > 0; {
		if host, m := r.ID(), readMark(&r); r.OK() && host == l.opts.Self {
			return l.own.includes(m)
		}
	}
	return true
}

// Close saves what this node has learned since the last checkpoint. Run must have returned.
func (l *Lineage) Close() error { return l.save(nil) }

// nextCheckpoint returns a history whose last generation has one more checkpoint.
func nextCheckpoint(own history) history {
	own = slices.Clone(own)
	own[len(own)-1].checkpoint++
	return own
}
