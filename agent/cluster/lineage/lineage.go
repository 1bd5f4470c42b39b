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
	// Stopped is set by helenus-agent recover, which never calls Begin. The node may then be stale, and still
	// reaches its peers.
	Stopped bool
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
	stopped chan struct{} // closed when staleBy is set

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
	isHeard  bool      // mark was announced to this process, and not read from the file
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
	if err := l.Err(); err != nil && !opts.Stopped {
		return nil, err
	}
	return l, nil
}

// Begin makes this process the node's newest generation.
func (l *Lineage) Begin() error {
	id := l.newID()
	return l.save(func(own history) history {
		l.begun = true // no handshake runs during Begin
		if len(own) == 0 {
			return resetHistory(max(l.newest, generationAt(l.opts.Started)), id)
		}
		return own.next(id)
	})
}

// Reset begins a new history, which the peers accept whatever data the node has lost. Nothing else records the
// operator's consent: once the node has started from this history, the peers stop any other copy of it, and any
// copy of the old one.
func (l *Lineage) Reset(now time.Time) error {
	id := l.newID()
	return l.save(func(own history) history {
		l.staleBy = helenus.HostID{}
		return resetHistory(max(l.newest, own.last().generation, generationAt(now)), id)
	})
}

func (l *Lineage) newID() uint64 {
	var random [8]byte
	l.opts.Rand(random[:])
	return binary.BigEndian.Uint64(random[:])
}

// Stale returns a channel that is closed when this node turns out to be stale.
func (l *Lineage) Stale() <-chan struct{} { return l.stopped }

// Err returns nil, or an error with ErrStale.
func (l *Lineage) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.staleBy == (helenus.HostID{}) {
		return nil
	}
	return fmt.Errorf("%w: node %s has seen a newer state of this node (host id %s), so its directories were restored "+
		"from a snapshot, or another process has run on a copy of them", ErrStale, l.staleBy, l.opts.Self)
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
	ofSelf := readMark(&r)
	theirs := readHistory(&r)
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
	if l.staleBy != (helenus.HostID{}) && !l.opts.Stopped {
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
		l.peers[from], l.dirty = &peer{mark: last, since: time.Now(), isHeard: true}, true
	case p.mark.sameProcess(last):
		// This is the process that this node already knows. Accept it even if its checkpoint is lower, because the
		// handshake may just have been slow. If the process really was rolled back, it finds out from the mark in this
		// node's own claim.
		l.advanceLocked(p, last)
	case theirs.includes(p.mark):
		p.mark = last
		p.isHeard = true
		p.notified = 0
		l.dirty = true
	default:
		return false
	}
	return true
}

func (l *Lineage) advanceLocked(p *peer, m mark) {
	if p != nil && p.mark.sameProcess(m) && m.checkpoint > p.mark.checkpoint {
		p.mark = m
		p.isHeard = true
		l.dirty = true
	}
}

// checkSelfLocked stops this node if a peer remembers a mark that is not in this node's history.
func (l *Lineage) checkSelfLocked(by helenus.HostID, m mark) {
	l.newest = max(l.newest, m.generation)
	if l.own.includes(m) || l.staleBy != (helenus.HostID{}) {
		return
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

// Heard is like Seen for one host, but is empty unless the host has announced its mark to this process. If the host
// lacks that mark, it was rolled back while this node kept running, so the cluster was not restored as a whole.
func (l *Lineage) Heard(host helenus.HostID) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.peers[host]
	if p == nil || !p.isHeard {
		return nil
	}
	return appendMark(host[:], p.mark)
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
func (l *Lineage) Close() error {
	if l.opts.Stopped {
		return nil // only Reset writes
	}
	return l.save(nil)
}

// nextCheckpoint returns a history whose last generation has one more checkpoint.
func nextCheckpoint(own history) history {
	own = slices.Clone(own)
	own[len(own)-1].checkpoint++
	return own
}
