package metalog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// puller keeps this node up to date with the committed log. It waits for one request at most: to a node that
// reported a newer epoch, or periodically to a random member.
type puller struct {
	pending     *pullRequest
	routine     bool // pending was sent although no node had reported a newer epoch
	polled      time.Time
	best        meta.Epoch // the highest epoch that another node has reported
	from        wire.Target
	download    *download
	responseErr error // why the last response could not be used
}

// download is a snapshot that is being received in pieces.
type download struct {
	at    point
	total uint64
	data  []byte
}

// NotifyEpoch tells the Log about another node's epoch, and starts a pull if that is newer. It does not block.
func (l *Log) NotifyEpoch(from wire.Target, e meta.Epoch) {
	if e > l.State().Epoch {
		l.loop.post(func() { l.loop.pull.noteEpoch(&l.loop, from, e) })
	}
}

// noteEpoch records that another node has epoch e, and pulls from that node if e is newer. Of the pulls in progress,
// only a routine one gives way.
func (pu *puller) noteEpoch(p *loop, from wire.Target, e meta.Epoch) {
	s := p.log.State()
	if e <= s.Epoch || from.ID == p.log.self || s.Node(p.log.self) == nil {
		return // a new node stores nothing until it is a member
	}
	if e >= pu.best {
		pu.best, pu.from = e, from
	}
	// A routine pull may have gone to a node that is paused, or waits for its disk. Until it timed out, this node would
	// delay all requests of the new epoch.
	if pu.pending == nil || pu.routine {
		pu.ask(p, from)
	}
}

// tick pulls from a random member if the node with the newest epoch did not respond. It also pulls once every
// PollInterval, so that metadata spreads even without gossip.
func (pu *puller) tick(p *loop) {
	s := p.log.State()
	isDue := pu.best > s.Epoch || time.Since(pu.polled) >= p.log.cfg.PollInterval
	if pu.pending != nil || s.Node(p.log.self) == nil || !isDue {
		return
	}
	pu.polled = time.Now()
	if to, ok := p.randomMember(s); ok {
		pu.ask(p, to)
		pu.routine = pu.best <= s.Epoch
	}
}

// randomMember returns another member, a live one if possible.
func (lo *loop) randomMember(s *meta.State) (wire.Target, bool) {
	var b [8]byte
	if len(s.Nodes) < 2 || lo.log.random(b[:]) != nil {
		return wire.Target{}, false
	}
	start := int(binary.BigEndian.Uint64(b[:]) % uint64(len(s.Nodes)))
	var other *meta.Node
	for i := range s.Nodes {
		n := s.Nodes[(start+i)%len(s.Nodes)]
		if n.HostID == lo.log.self {
			continue
		}
		if lo.alive(n.HostID) {
			return wire.Target{ID: n.HostID, Addr: n.Broadcast}, true
		}
		if other == nil {
			other = n
		}
	}
	return wire.Target{ID: other.HostID, Addr: other.Broadcast}, true
}

func (pu *puller) ask(p *loop, to wire.Target) {
	req := pullRequest{Have: p.log.published.Load().history.end()}
	pu.pending = &req
	pu.routine = false
	pu.download.next(&req)
	ask(p.log, to, verbPull, &req, func(a response[pullResponse]) {
		p.post(func() {
			if pu.pending == &req {
				pu.pending = nil
				pu.answered(p, to, &req, a)
			}
		})
	})
}

func (d *download) next(req *pullRequest) {
	if d != nil {
		req.Snapshot = d.at.Epoch
		req.Offset = uint64(len(d.data))
	}
}

func (pu *puller) answered(p *loop, to wire.Target, req *pullRequest, a response[pullResponse]) {
	if a.err != nil {
		pu.failed(p, to, a.err)
		return
	}

	before := p.log.State().Epoch
	if p.divergedErr == nil {
		if err := pu.use(p, req, &a.value); err != nil {
			pu.failed(p, to, err)
			return
		}
	}
	pu.responseErr = nil

	now := p.log.State().Epoch
	madeProgress := pu.download != nil || now > before
	if a.value.Epoch > now && madeProgress {
		pu.ask(p, to)
	}
}

// failed handles a pull that got no response, or one that could not be used.
func (pu *puller) failed(p *loop, to wire.Target, err error) {
	pu.download = nil
	if kind := wire.KindOf(err); kind == wire.Unreachable || kind == wire.Timeout {
		return // the next tick tries another node
	}

	pu.best = 0
	if pu.responseErr == nil || pu.responseErr.Error() != err.Error() {
		p.log.cfg.Log.Warn("cannot apply metadata from peer", "node", to.String(), "error", err)
	}
	pu.responseErr = err
}

// use applies a response. If it fails, nothing has changed.
func (pu *puller) use(p *loop, req *pullRequest, a *pullResponse) error {
	l := p.log
	entries, whole, err := l.read(req, a, &pu.download)
	if err != nil {
		return err
	}
	if len(entries) == 0 && whole == nil {
		return nil
	}

	l.writeMu.Lock()
	defer l.unlockWrites()
	pub := l.published.Load()
	if whole == nil {
		return l.extend(entries)
	}

	if whole.Epoch <= pub.state.Epoch {
		return nil
	}
	if err := l.checkSnapshot(pub.state, whole); err != nil {
		return err
	}

	h := historyAt(a.Snapshot, a.Points)
	f := pub.history.forkFrom(h.points())
	// The check precedes every write, so that a node that has diverged can still start with its own history.
	p.divergedErr = checkHistory(pub.state, whole, f)
	if p.divergedErr != nil {
		return p.divergedErr
	}
	if f != nil {
		if err := p.leaveBranch(); err != nil {
			return err
		}
	}

	if whole.Epoch.Incarnation() > pub.state.Epoch.Incarnation() {
		l.cfg.Log.Warn("following metadata that was recovered on another node",
			"epoch", pub.state.Epoch, "recovered", whole.Epoch)
	}
	return l.adopt(whole, h)
}

// checkSnapshot returns an error if a pulled State cannot be a successor of this node's.
func (l *Log) checkSnapshot(have, whole *meta.State) error {
	if have.ClusterID != whole.ClusterID {
		return fmt.Errorf("cluster: the snapshot belongs to cluster %s", helenus.HostID(whole.ClusterID))
	}
	me := have.Node(l.self)
	then := whole.Node(l.self)
	if me == nil || then == nil {
		return nil
	}
	if then.Datacenter != me.Datacenter || then.Rack != me.Rack {
		return errors.New("cluster: the snapshot does not match this node's registration")
	}
	return nil
}

// read validates a pull response, which carries either log entries or a piece of a snapshot. It returns the entries,
// with their hashes computed from the requested position. For the last piece of a snapshot it returns the State
// instead. It returns neither if more pieces follow or there is nothing new.
func (l *Log) read(req *pullRequest, a *pullResponse, coming **download) ([]entry, *meta.State, error) {
	if a.Total == 0 {
		*coming = nil
		hash := req.Have.Hash
		for i := range a.Entries {
			e := &a.Entries[i]
			e.Hash = link(hash, e.Epoch, e.Payload)
			hash = e.Hash
		}
		if len(a.Entries) > 0 && hash != a.Last {
			return nil, nil, fmt.Errorf("cluster: hash mismatch in the entries after epoch %d", req.Have.Epoch)
		}
		return a.Entries, nil, nil
	}

	d := *coming
	if d == nil || d.at != a.Snapshot {
		d = &download{at: a.Snapshot, total: a.Total}
		*coming = d
	}
	isNext := a.Offset == uint64(len(d.data)) && a.Total == d.total && len(a.Piece) > 0
	fits := a.Total <= snapshotSizeMax && uint64(len(d.data)+len(a.Piece)) <= d.total
	if !isNext || !fits {
		*coming = nil
		return nil, nil, fmt.Errorf("cluster: snapshot of %d bytes has an unexpected chunk at offset %d", a.Total,
			a.Offset)
	}
	d.data = append(d.data, a.Piece...)
	if uint64(len(d.data)) < d.total {
		return nil, nil, nil
	}

	*coming = nil
	whole, err := l.cfg.decode(d.data, l.cfg.Local)
	if err != nil {
		return nil, nil, fmt.Errorf("cluster: %w", err)
	}
	if whole.Epoch != d.at.Epoch {
		return nil, nil, fmt.Errorf("cluster: snapshot has epoch %d, expected %d", whole.Epoch, d.at.Epoch)
	}
	return nil, whole, nil
}

// server caches the encoded snapshot that other nodes are downloading.
type server struct {
	at      point   // the snapshot's position
	earlier []point // the positions before at
	data    []byte
}

// standing returns a pull response without entries, which shows whether this node can vote. It runs on the loop.
func (lo *loop) standing(s *meta.State) *pullResponse {
	return &pullResponse{
		Epoch:    s.Epoch,
		Abstains: lo.forgotVotes(),
		Halted:   lo.log.StorageError() != nil,
	}
}

// answerPull responds with entries, or with a snapshot if the history does not reach back far enough. It runs on the
// loop.
func (lo *loop) answerPull(req *pullRequest) (*pullResponse, error) {
	pub := lo.log.published.Load()
	out := lo.standing(pub.state)
	entries, hash, known := pub.history.after(req.Have.Epoch)
	isPrefix := known && hash == req.Have.Hash

	if req.Snapshot != 0 && req.Snapshot == lo.serve.at.Epoch && req.Offset < uint64(len(lo.serve.data)) {
		lo.serve.piece(out, req.Offset)
		return out, nil
	}
	if req.Have.Epoch > pub.state.Epoch {
		return out, nil
	}

	recovered := pub.state.Epoch.Incarnation() > req.Have.Epoch.Incarnation()
	skipped := !known && req.Have.Epoch > pub.history.base.Epoch
	switch {
	case isPrefix:
		size := 0
		for _, e := range entries {
			size += len(e.Payload)
			if size > pieceBytes && len(out.Entries) > 0 {
				break
			}
			out.Entries = append(out.Entries, e)
			out.Last = e.Hash
		}
		return out, nil
	case req.Have.Epoch == pub.state.Epoch, skipped && !recovered:
		return nil, helenus.Invalid("the two nodes' metadata differs at epoch %d: one was restored or recovered; "+
			"if this lasts after the next change of the metadata, replace the wrong one", req.Have.Epoch)
	}

	// The requester is too far behind for the history, or on another branch, and needs a snapshot. Reuse the cached one
	// if it is newer than what the requester has, and if the history still has the entries that follow it.
	if _, _, known := pub.history.after(lo.serve.at.Epoch); !known || lo.serve.at.Epoch <= req.Have.Epoch {
		h := pub.history.withoutEntries()
		lo.serve = server{h.base, h.earlier, meta.EncodeState(nil, pub.state)}
	}
	lo.serve.piece(out, 0)
	return out, nil
}

func (s *server) piece(out *pullResponse, offset uint64) {
	out.Snapshot = s.at
	out.Total = uint64(len(s.data))
	out.Offset = offset
	out.Piece = s.data[offset:min(offset+pieceBytes, uint64(len(s.data)))]
	if isLast := offset+pieceBytes >= out.Total; isLast {
		out.Points = s.earlier
	}
}

// fetch downloads another node's metadata into memory without storing it. least is the lowest acceptable epoch. Nodes
// use fetch when they join or restore their metadata.
func (l *Log) fetch(
	ctx context.Context, to wire.Target, s *meta.State, h history, least meta.Epoch,
) (*meta.State, history, error) {
	var coming *download
	for ctx.Err() == nil {
		req := pullRequest{Have: h.end()}
		coming.next(&req)
		a := await(ctx, begin[pullResponse](l, to, verbPull, &req))
		if a.err != nil {
			return s, h, a.err
		}

		entries, whole, err := l.read(&req, &a.value, &coming)
		if err != nil {
			return s, h, err
		}
		if whole != nil {
			s, h = whole, historyAt(a.value.Snapshot, a.value.Points)
		}
		for _, e := range entries {
			if s, err = l.follow(s, h.end(), e); err != nil {
				return nil, history{}, err
			}
			h = h.with(e)
		}

		switch {
		case coming != nil || s.Epoch < a.value.Epoch:
		case s.Epoch >= least && s.Founded():
			l.cfg.OnState(s)
			return s, h, nil
		case s.Epoch >= least:
			return s, h, errors.New("this node has no metadata yet")
		default:
			pause.For(ctx, tickInterval/3)
		}
	}
	return s, h, ctx.Err()
}
