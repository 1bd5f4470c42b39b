package metalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// downloadTimeout limits the download of the metadata from one node. Each request also has its own timeout.
const downloadTimeout = 5 * time.Minute

// searchResult is the newest metadata that a node has found, and who has vouched for it.
type searchResult struct {
	state   *meta.State
	history history
	// responded has the other nodes that are known to have no newer metadata than state.
	responded map[helenus.HostID]bool
	// failures has an address and a reason for each request that has failed.
	failures []string
}

// search finds the newest metadata for a node that joins, or whose own copy is corrupt. It stores nothing.
//
// No single node can be trusted to be current: it may be cut off, or have left the cluster long ago. So search starts
// with some metadata, such as what this node can still read, and asks the given seeds and all members. Whenever it
// finds newer metadata, it also asks the members listed there.
func (l *Log) search(ctx context.Context, from *publication, seeds []helenus.Endpoint) *searchResult {
	r := &searchResult{state: from.state, history: from.history, responded: map[helenus.HostID]bool{}}
	asked := map[helenus.Endpoint]bool{}
	for ctx.Err() == nil {
		addresses := slices.Concat(seeds, l.otherAddresses(r.state))
		addresses = slices.DeleteFunc(seedList(addresses), func(at helenus.Endpoint) bool { return asked[at] })
		if len(addresses) == 0 {
			break
		}
		for _, at := range addresses {
			asked[at] = true
		}
		for _, source := range l.meet(ctx, l.info(), addresses) {
			if err := l.consult(ctx, r, source); err != nil {
				r.failures = append(r.failures, fmt.Sprintf("%s %v", source.addr, err))
			} else {
				r.responded[source.info.Host] = true
			}
		}
	}
	return r
}

// otherAddresses returns the addresses of the other members of s.
func (l *Log) otherAddresses(s *meta.State) (addresses []helenus.Endpoint) {
	for _, n := range s.Nodes {
		if n.HostID != l.self {
			addresses = append(addresses, n.Broadcast)
		}
	}
	return addresses
}

// consult adds the metadata of one node to r, if it is newer. The error completes a sentence about that node.
func (l *Log) consult(ctx context.Context, r *searchResult, source seedStatus) error {
	// An old address may belong to another cluster by now. The handshake does not reveal that, because a node without
	// metadata has no cluster id to present.
	info := source.info
	switch {
	case info == nil:
		return errors.New(source.reason)
	case info.Cluster == meta.ClusterID{}:
		return nil // it has no metadata
	case info.ClusterName != l.cfg.ClusterName:
		return fmt.Errorf("is in cluster %q", info.ClusterName)
	case r.state.Founded() && info.Cluster != r.state.ClusterID:
		return errors.New("is in another cluster of the same name")
	case info.Epoch <= r.state.Epoch:
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()
	s, h, err := l.fetch(ctx, wire.Target{ID: info.Host, Addr: source.addr}, r.state, r.history, 0)
	if err != nil {
		return fmt.Errorf("has not sent its metadata (%s)", reason(err))
	}
	r.state, r.history = s, h
	return nil
}

// hasMemberResponded reports whether another member has responded. If none has, the metadata comes only from former
// members or from this node's corrupt copy, and the cluster may have changed in any way since.
func (r *searchResult) hasMemberResponded() bool {
	return slices.ContainsFunc(r.state.Nodes, func(n *meta.Node) bool { return r.responded[n.HostID] })
}

// explain returns the failures in parentheses, for the end of a message.
func (r *searchResult) explain() string {
	if len(r.failures) == 0 {
		return ""
	}
	return " (" + abridge(r.failures) + ")"
}
