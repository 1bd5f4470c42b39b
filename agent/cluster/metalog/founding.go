package metalog

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/meta"
)

// This file decides which node founds a cluster, so that nodes that start together form one cluster and not several.
//
// A new node contacts every address in its seed list. If any seed is already in a cluster, the node joins that cluster.
// Otherwise the seed with the lowest host id asks the others to promise that they will support no other founder. Only
// seeds that agree on the cluster name, the partitioner and the seed list give a promise. The node founds the cluster
// once more than half of the seeds have promised. Any two majorities of the same list overlap, so there can be only one
// founder.

// seedStatus is the result of sending a discovery message to a seed or another node.
type seedStatus struct {
	addr   helenus.Endpoint
	info   *nodeInfo // nil if it did not respond
	reason string    // why it did not respond
}

type step uint8

const (
	waits step = iota
	joins
	founds
)

// plan is what a new node does next.
type plan struct {
	step step
	at   int    // if step is joins: the index of the seed to join through
	why  string // if step is waits: the reason
}

// planEntry decides what a new node does, given the seeds' responses. An error means that it can never become a member
// with its configuration.
func planEntry(me *nodeInfo, statuses []seedStatus) (plan, error) {
	join := -1
	for i, s := range statuses {
		if s.info == nil || s.info.Cluster == (meta.ClusterID{}) {
			continue
		}
		if err := sameCluster(me, s.info, s.addr); err != nil {
			return plan{}, err
		}
		// Prefer the seed with the newest metadata. A seed that is behind may have left the cluster, and know none of
		// its members.
		if join < 0 || s.info.Epoch > statuses[join].info.Epoch {
			join = i
		}
	}
	if join >= 0 {
		return plan{step: joins, at: join}, nil
	}

	if !slices.Contains(me.Seeds, me.Addr) {
		return plan{why: "no seed is in a cluster yet, and only a seed can create one: " + missing(me, statuses)}, nil
	}
	lowest := me.Host
	agreeing := map[helenus.HostID]bool{me.Host: true}
	for _, s := range statuses {
		if s.info != nil && checkAgreement(me, s.info) == nil {
			agreeing[s.info.Host] = true
			if bytes.Compare(s.info.Host[:], lowest[:]) < 0 {
				lowest = s.info.Host
			}
		}
	}

	switch {
	case len(agreeing)*2 <= len(me.Seeds):
		return plan{why: fmt.Sprintf("%d of %d seeds are ready to create a cluster, and a majority is required: %s",
			len(agreeing), len(me.Seeds), missing(me, statuses))}, nil
	case lowest != me.Host:
		return plan{why: fmt.Sprintf("node %s, which has the lowest host id of the new seeds, creates the cluster",
			lowest)}, nil
	case me.Promised != (helenus.HostID{}) && me.Promised != me.Host:
		return plan{why: fmt.Sprintf("node %s was chosen to create the cluster; remove it from all seed lists if it "+
			"is permanently down", me.Promised)}, nil
	}
	return plan{step: founds}, nil
}

// sameCluster returns an error if this node's configuration or build is incompatible with a seed's cluster.
func sameCluster(me, seed *nodeInfo, addr helenus.Endpoint) error {
	switch {
	case seed.ClusterName != me.ClusterName:
		return fmt.Errorf("cluster: seed %s is in cluster %q, this node is configured for %q: correct cluster_name "+
			"or the seeds",
			addr, seed.ClusterName, me.ClusterName)
	case seed.Partitioner != me.Partitioner:
		return fmt.Errorf("cluster: the cluster of seed %s uses %s, this node is configured with %s: "+
			"correct partitioner",
			addr, seed.Partitioner, me.Partitioner)
	case me.Level < seed.Level:
		return fmt.Errorf("cluster: the cluster of seed %s is at feature level %d, this build supports up to %d: "+
			"upgrade this node",
			addr, seed.Level, me.Level)
	}
	return nil
}

// checkAgreement returns why two new nodes cannot found a cluster together, or nil if they can.
func checkAgreement(a, b *nodeInfo) error {
	switch {
	case b.ClusterName != a.ClusterName:
		return fmt.Errorf("is configured for cluster %q", b.ClusterName)
	case b.Partitioner != a.Partitioner:
		return errors.New("is configured with " + b.Partitioner)
	case !slices.Equal(a.Seeds, b.Seeds):
		return fmt.Errorf("has a different seed list, %v", b.Seeds)
	}
	return nil
}

// missing describes the seeds that a new node is still waiting for.
func missing(me *nodeInfo, statuses []seedStatus) string {
	var out []string
	for _, s := range statuses {
		if s.info == nil {
			out = append(out, fmt.Sprintf("%s %s", s.addr, s.reason))
		} else if err := checkAgreement(me, s.info); err != nil {
			out = append(out, fmt.Sprintf("%s %s", s.addr, err))
		}
	}
	if len(out) == 0 {
		return "no reachable seed has data"
	}
	return "waiting for " + strings.Join(out, "; ")
}

// promise is a new node's commitment to support only Host as the founder. It is stored on disk, and ends in only two
// cases: Host starts a discovery round later than Round, or the seed list changes and no longer matches the hash in
// Seeds.
type promise struct {
	Host  helenus.HostID
	Round uint64
	Seeds [hashSize]byte
}

// answerFounding returns the promise that a new node holds after a discovery message from asker. The argument have is
// the promise that the node held before. lowest is the lowest host id among the possible founders that the node knows
// of.
func answerFounding(me *nodeInfo, have promise, asker *nodeInfo, lowest helenus.HostID) promise {
	switch {
	case !asker.Founding:
		if asker.Cluster == (meta.ClusterID{}) && asker.Host == have.Host && asker.Round > have.Round {
			return promise{}
		}
	case checkAgreement(me, asker) != nil || bytes.Compare(asker.Host[:], lowest[:]) > 0:
	case have.Host == (helenus.HostID{}) || have.Host == asker.Host:
		return promise{Host: asker.Host, Round: max(asker.Round, have.Round), Seeds: seedsHash(me.Seeds)}
	}
	return have
}

// mayFound reports whether a majority of the seeds have promised to let this node found the cluster.
func mayFound(me *nodeInfo, statuses []seedStatus) bool {
	promised := map[helenus.HostID]bool{me.Host: true}
	for _, s := range statuses {
		if s.info != nil && s.info.Cluster == (meta.ClusterID{}) && s.info.Promised == me.Host &&
			checkAgreement(me, s.info) == nil {
			promised[s.info.Host] = true
		}
	}
	return len(promised)*2 > len(me.Seeds)
}

// seedList returns a seed list in its canonical form: sorted and without duplicates.
func seedList(in []helenus.Endpoint) []helenus.Endpoint {
	out := slices.Clone(in)
	slices.SortFunc(out, func(a, b helenus.Endpoint) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Port(), b.Port()))
	})
	return slices.Compact(out)
}

func seedsHash(seeds []helenus.Endpoint) [hashSize]byte { return sha256.Sum256(fmt.Append(nil, seeds)) }
