package coord

import (
	"slices"

	"helenus"
	"helenus/agent/admission"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// A replica that is paused or cut off counts as alive for some seconds. The requests that need it wait for their whole
// timeout. This file recognizes them, so that they hold no places; see admission.Place.Watch.

// dependency is what a request needs of the replicas of one partition. It is a copy, because the window reads it on
// other goroutines than the request's.
type dependency struct {
	level    helenus.Consistency
	strategy ring.Strategy
	replicas []*ring.Node
	leader   *ring.Node // nil except for a counter update
}

func (t *Target) dependency(level helenus.Consistency) dependency {
	return dependency{level: level, strategy: t.placement.Strategy, replicas: t.replicas}
}

// watchWrite watches the place of a write whose replicas have been found.
func (c *Coordinator) watchWrite(place *admission.Place, w *Write) {
	if !place.IsHeld() {
		return
	}
	all := make([]dependency, len(w.Targets))
	for i := range all {
		all[i] = w.Targets[i].dependency(w.Consistency)
	}
	c.watch(place, all, (*Coordinator).respondsToWrites)
}

// watchCounters watches the place of a counter update whose leaders have been chosen.
func (c *Coordinator) watchCounters(w *Write, parts []counterPartition) {
	if !w.place.IsHeld() {
		return
	}
	all := make([]dependency, len(parts))
	for i := range all {
		all[i] = parts[i].target.dependency(w.Consistency)
		all[i].leader = parts[i].leader
	}
	c.watch(&w.place, all, (*Coordinator).respondsToWrites)
}

// watchKeys watches the place of a request that needs each of the levels for each key of a command. A scan has no
// keys, and keeps its place.
func (c *Coordinator) watchKeys(
	place *admission.Place, s *meta.State, command *row.Command, levels ...helenus.Consistency,
) {
	if !place.IsHeld() || command.Keys == nil {
		return
	}
	p := s.Placement(command.Table.Keyspace)
	if p == nil {
		return
	}

	all := make([]dependency, 0, len(command.Keys)*len(levels))
	for _, key := range command.Keys {
		replicas := p.Replicas(c.opts.Partitioner.Token(key.Bytes))
		for _, level := range levels {
			all = append(all, dependency{level: level, strategy: p.Strategy, replicas: replicas})
		}
	}
	c.watch(place, all, (*Coordinator).responds)
}

func (c *Coordinator) watch(place *admission.Place, all []dependency, responds func(*Coordinator, *ring.Node) bool) {
	place.Watch(func() bool {
		isUsable := func(n *ring.Node) bool { return responds(c, n) }
		return slices.ContainsFunc(all, func(d dependency) bool { return !d.isMet(c.opts.Datacenter, isUsable) })
	})
}

func (d dependency) isMet(local helenus.Datacenter, responds func(*ring.Node) bool) bool {
	if d.leader != nil && !responds(d.leader) {
		return false
	}
	blockFor := ring.BlockFor(d.level, d.strategy, local)
	return ring.CheckLive(d.level, d.strategy, local, d.replicas, blockFor, responds) == nil
}

// responds reports whether a node is alive, and has not been silent for a quarter of the write timeout. A node that is
// merely overloaded responds to something much more often.
func (c *Coordinator) responds(n *ring.Node) bool {
	if n.HostID == c.opts.Self {
		return true
	}
	return c.alive(n) && c.opts.Liveness.Silence(target(n)) < c.timeouts().Write/4
}

// respondsToWrites is like responds, but also reports false for a node whose disk has stalled.
func (c *Coordinator) respondsToWrites(n *ring.Node) bool {
	timeout := c.timeouts().Write
	b := c.backlogs.find(n.HostID)
	return c.responds(n) && (b == nil || b.condition(c.deadlines.now(), timeout).silence < timeout*3/4)
}
