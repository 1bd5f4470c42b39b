package wire

import (
	"errors"
	"slices"

	"helenus"
)

// LineageCheck decides which process may speak for a host. Each side of a handshake sends a claim, and
// checks the other's. *lineage.Lineage implements it.
type LineageCheck interface {
	// Claim returns this node's claim for a handshake with the host to. The host id is zero if it is not known yet. A
	// claim is at most claimBytesMax long.
	Claim(to helenus.HostID) []byte
	// Check returns the generation of the process that made a claim, or the reason for refusing the claim. Generation 0
	// means that the process is still starting; it may only use the urgent lane.
	Check(from helenus.HostID, claim []byte) (generation uint64, err error)
	// Generation returns the highest generation of a host that Check has returned.
	Generation(host helenus.HostID) uint64
}

// claimBytesMax leaves room in a welcome for the longest reason.
const claimBytesMax = helloBytesMax - welcomeBytes - reasonMax

var (
	errSuperseded = errors.New("a newer process has replaced this peer")
	errStarting   = errors.New("a process that is still starting may only use the urgent lane")
)

// process is the other end of a connection. It is zero before the handshake.
type process struct {
	host       helenus.HostID
	generation uint64
}

// supersedes reports whether p is a newer process of the same host as o.
func (p process) supersedes(o process) bool {
	return p.host == o.host && o.generation != 0 && o.generation < p.generation
}

// noLineageCheck accepts every process.
type noLineageCheck struct{}

func (noLineageCheck) Claim(helenus.HostID) []byte                  { return nil }
func (noLineageCheck) Check(helenus.HostID, []byte) (uint64, error) { return 1, nil }
func (noLineageCheck) Generation(helenus.HostID) uint64             { return 1 }

// checkClaim checks the process at the other end of a handshake. If the process is accepted, all connections to older
// processes of the same host are closed, because their requests and responses are no longer valid.
func (w *Wire) checkClaim(host helenus.HostID, claim string, lane Lane) (process, error) {
	generation, err := w.opts.LineageCheck.Check(host, []byte(claim))
	if err != nil {
		return process{}, err
	}
	if generation == 0 && lane != Urgent {
		return process{}, errStarting
	}
	now := process{host, generation}
	w.mu.Lock()
	order, inbound := w.order, slices.Clone(w.inbound)
	w.mu.Unlock()
	for _, c := range inbound {
		if now.supersedes(process{c.from, c.generation}) {
			c.close()
		}
	}
	for _, p := range order {
		if p.to.ID != host && p.to.ID != (helenus.HostID{}) {
			continue
		}
		for i := range p.links {
			if l := &p.links[i]; now.supersedes(l.connectedTo()) {
				l.cut(errSuperseded)
			}
		}
	}
	return now, nil
}

// superseded reports whether a newer process of p's host has connected. A connection must call it after registering
// itself where checkClaim can find it, because the newer process may have completed its handshake just before the
// registration.
func (w *Wire) superseded(p process) bool {
	return process{p.host, w.opts.LineageCheck.Generation(p.host)}.supersedes(p)
}

func (l *link) connectedTo() process {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.process
}
