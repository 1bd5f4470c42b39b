package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/codec"
	"helenus/internal/meta"
)

// verbRestore asks a node for its progress. Both messages are CBOR.
const verbRestore wire.VerbID = 110

const pollTimeout = 3 * time.Second

// pollRequest is the request of verbRestore.
type pollRequest struct {
	KeyOf string // the ID of a run whose key the sender needs, or ""
	Space bool   // the sender needs FreeBytes
}

// pollResponse is the response of verbRestore.
type pollResponse struct {
	progress
	DoneBytes int64  // in the step
	FreeBytes int64  // the disk space that a restore may use
	Leading   string // why the leader cannot advance the job
	Key       string // the text of the key file, if it was requested and the node has it
}

// Verbs returns the requests that this package serves for other nodes.
func (r *Restorer) Verbs() []wire.Verb {
	block := func() wire.Message { return new(wire.Block) }
	return []wire.Verb{{ID: verbRestore, Name: "RESTORE", Lane: wire.Urgent, Timeout: pollTimeout, NewRequest: block,
		NewResponse: block, Handle: r.handle}}
}

func (r *Restorer) handle(request *wire.Request) {
	var q pollRequest
	if err := codec.Decode(request.Message.(*wire.Block).Bytes, &q); err != nil {
		request.Fail(err)
		return
	}
	r.mu.Lock()
	a := pollResponse{progress: r.progress, DoneBytes: r.done.Load(), Leading: r.leading}
	if q.KeyOf == r.key.run {
		a.Key = r.key.text
	}
	r.mu.Unlock()
	if err := r.opts.Streams.Waiting(); err != nil {
		a.Waiting = err.Error()
	}
	if q.Space {
		free, reserve, err := r.opts.Store.Space()
		if err != nil {
			request.Fail(err)
			return
		}
		a.FreeBytes = max(0, free+r.opts.Store.ReclaimableBytes()-reserve)
	}
	request.Reply(&wire.Block{Bytes: codec.Append(nil, &a)})
}

// polled is the outcome of a request to one node.
type polled struct {
	pollResponse
	address string
	err     error

	call wire.Call
	done func()
}

// CallDone implements wire.CallOwner.
func (p *polled) CallDone(c *wire.Call) {
	p.err = c.Err
	if p.err == nil {
		p.err = codec.Decode(c.Response.(*wire.Block).Bytes, &p.pollResponse)
	}
	if p.err != nil {
		p.err = fmt.Errorf("node %s is not responding: %w", p.address, p.err)
	}
	p.done()
}

var errDown = errors.New("is down")

// poll asks some nodes at once. It takes at most pollTimeout.
func (r *Restorer) poll(s *meta.State, hosts []helenus.HostID, q pollRequest) []polled {
	out := make([]polled, len(hosts))
	var wg sync.WaitGroup
	for i, host := range hosts {
		p, n := &out[i], s.Node(host)
		if n == nil {
			p.err = fmt.Errorf("node %s has left the cluster", host)
			continue
		}
		p.address = n.Broadcast.Addr().String()
		if !r.opts.Members.Alive(host) {
			p.err = fmt.Errorf("node %s %w", p.address, errDown)
			continue
		}
		wg.Add(1)
		p.done, p.call = wg.Done,
			wire.Call{Verb: verbRestore, Request: &wire.Block{Bytes: codec.Append(nil, q)}, Owner: p}
		r.opts.Wire.Call(wire.Target{ID: host, Addr: n.Broadcast}, &p.call)
	}
	wg.Wait()
	return out
}

func members(s *meta.State) (out []helenus.HostID) {
	for _, n := range s.Nodes {
		out = append(out, n.HostID)
	}
	return out
}

// heldKey is the private key of a run. Nodes keep it only in memory, and only until the run ends.
type heldKey struct {
	run   string
	text  string
	epoch meta.Epoch // one in which the run had started
}

func (r *Restorer) holdKey(run, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.key = heldKey{run, text, r.opts.Metadata.State().Epoch}
}

// offerKey holds the key of a run that is about to start, so that peers find it as soon as they learn of the run.
func (r *Restorer) offerKey(run, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.key = heldKey{run, text, math.MaxUint64}
}

func (r *Restorer) holdsKey(run string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.key.run == run
}

// forgetKey drops the key if s shows that its run has ended.
func (r *Restorer) forgetKey(s *meta.State) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isHeld := func(j *run) bool { return j.isRunning() && j.ID == r.key.run }
	if r.key.run != "" && s.Epoch >= r.key.epoch && !isHeld(load(s, restoreKind)) && !isHeld(load(s, drillKind)) {
		r.key = heldKey{}
	}
}

var errKeyLost = errors.New("no running node has the private key, which is kept only in memory; repeat the command, " +
	"or run ctl restore watch --key FILE")

// keys returns the private keys for a run. A node that does not have the operator's key gets it from one that has.
func (r *Restorer) keys(j *run) (bucket.Keys, error) {
	if !j.Keyed {
		return r.parseKeys("")
	}
	s := r.opts.Metadata.State()
	var askErr error
	for _, hosts := range [][]helenus.HostID{{r.opts.Self}, members(s)} {
		for _, x := range r.poll(s, hosts, pollRequest{KeyOf: j.ID}) {
			if x.Key != "" {
				r.holdKey(j.ID, x.Key)
				return r.parseKeys(x.Key)
			}
			askErr = cmp.Or(askErr, x.err)
		}
	}

	// A node that has just started sees its peers as down, although they have the key.
	if askErr != nil {
		return bucket.Keys{}, fmt.Errorf("waiting for the private key from another node: %w; if that lasts, run "+
			"ctl restore watch --key FILE", askErr)
	}
	return bucket.Keys{}, errKeyLost
}

// parseKeys parses the operator's key, or else the node's backup_key_file.
func (r *Restorer) parseKeys(text string) (bucket.Keys, error) {
	if text == "" {
		file, err := r.opts.KeyFile()
		if err != nil {
			return bucket.Keys{}, fmt.Errorf("read backup_key_file: %w", err)
		}
		text = string(file)
	}
	keys, err := bucket.ParseKeys(text)
	if err != nil {
		return keys, report.Errorf(report.Invalid, "%v", err)
	}
	return keys, nil
}

// giveKey hands the key of the running job to the cluster again.
func (r *Restorer) giveKey(ctx context.Context, q report.RestoreKey) (report.Empty, error) {
	j := running(r.opts.Metadata.State())
	if j == nil || !j.Keyed {
		return report.Empty{}, nil
	}
	// Try the key first, because a wrong one would end the job.
	keys, err := r.parseKeys(q.Key)
	if err != nil {
		return report.Empty{}, err
	}
	c, err := r.openBackup(ctx, j)
	if err == nil {
		_, err = c.State(ctx, j.Point, keys)
	}
	if err == nil && q.Key != "" {
		r.holdKey(j.ID, q.Key)
	}
	return report.Empty{}, refusal(err)
}
