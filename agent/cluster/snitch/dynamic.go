package snitch

import (
	"bytes"
	"context"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/checked"
	"helenus/internal/pause"
	"helenus/internal/ring"
)

// DynamicOptions holds this node's location and the dynamic_snitch settings.
type DynamicOptions struct {
	Self       helenus.HostID
	Datacenter helenus.Datacenter
	Rack       helenus.Rack
	Scoring
}

// Scoring holds the dynamic_snitch settings.
type Scoring struct {
	UpdateInterval time.Duration // how often scores are recomputed; 0: 100 ms
	ResetInterval  time.Duration // how often latencies are discarded, to retry slow nodes; 0: 10 min
	// BadnessThreshold is how much slower a closer replica may be before a farther one is preferred. For example, with
	// 0.1 the closer replica is used until its score is more than 10% worse. With 0, the score alone decides.
	BadnessThreshold float64
}

// Cassandra's default intervals.
const (
	updateInterval = 100 * time.Millisecond
	resetInterval  = 10 * time.Minute
)

// Dynamic is the dynamic snitch. It orders replicas by proximity, unless the closer ones are much slower. It is safe
// for concurrent use.
type Dynamic struct {
	opt    DynamicOptions
	nodes  atomic.Pointer[map[helenus.HostID]*latencies] // copy-on-write
	add    checked.Mutex                                 // serializes writers of nodes
	active atomic.Bool                                   // an update is scheduled
	wake   chan struct{}
}

// NewDynamic returns a Dynamic with no recorded latencies.
func NewDynamic(o DynamicOptions) *Dynamic {
	if o.UpdateInterval <= 0 {
		o.UpdateInterval = updateInterval
	}
	if o.ResetInterval <= 0 {
		o.ResetInterval = resetInterval
	}
	d := &Dynamic{opt: o, wake: make(chan struct{}, 1)}
	d.reset()
	return d
}

// Record records the latency of a read from a replica.
func (d *Dynamic) Record(id helenus.HostID, latency time.Duration) {
	l := (*d.nodes.Load())[id]
	if l == nil {
		l = d.insert(id)
	}
	l.record(latency)
	if !d.active.Load() && d.active.CompareAndSwap(false, true) {
		select {
		case d.wake <- struct{}{}:
		default:
		}
	}
}

func (d *Dynamic) insert(id helenus.HostID) *latencies {
	d.add.Lock()
	defer d.add.Unlock()
	old := *d.nodes.Load()
	if l := old[id]; l != nil {
		return l
	}
	nodes := maps.Clone(old)
	nodes[id] = new(latencies)
	d.nodes.Store(&nodes)
	return nodes[id]
}

func (d *Dynamic) reset() {
	d.add.Lock()
	defer d.add.Unlock()
	d.nodes.Store(&map[helenus.HostID]*latencies{})
}

// Run updates the scores until ctx is done. No timer runs while there are no reads.
func (d *Dynamic) Run(ctx context.Context) error {
	forgotten := time.Now()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.wake:
		}
		if !pause.For(ctx, d.opt.UpdateInterval) {
			return nil
		}
		now := time.Now()
		d.update(now)
		if now.Sub(forgotten) >= d.opt.ResetInterval {
			d.reset()
			forgotten = now
		}
	}
}

// update recomputes the scores. A score is a node's median latency divided by the slowest node's.
func (d *Dynamic) update(now time.Time) {
	// Clear the flag before draining the samples, so that a concurrent Record wakes Run again.
	d.active.Store(false)
	nodes := *d.nodes.Load()
	worst := 1.0
	for _, l := range nodes {
		l.drain(now)
		worst = max(worst, l.median)
	}
	for _, l := range nodes {
		l.score.Store(math.Float64bits(l.median / worst))
	}
}

// Sort orders the replicas of a read by proximity: this node, its rack, its datacenter, then the rest. If the scores
// differ by more than the threshold, the local and the remote replicas are each reordered by score. A remote replica
// never precedes a local one, whatever its score. The sort is stable.
func (d *Dynamic) Sort(nodes []*ring.Node) {
	var buf [32]candidate
	known := *d.nodes.Load()
	all := buf[:0]
	for _, n := range nodes {
		s := candidate{node: n, distance: d.distance(n)}
		if l := known[n.HostID]; l != nil {
			s.score = l.loadScore()
		}
		all = append(all, s)
	}
	order(all, func(a, b *candidate) bool { return a.distance < b.distance })
	own := 0
	for own < len(all) && all[own].distance < elsewhere {
		own++
	}
	for _, group := range [2][]candidate{all[:own], all[own:]} {
		if misplaced(group, d.opt.BadnessThreshold) {
			order(group, func(a, b *candidate) bool { return a.score < b.score })
		}
	}
	for i := range all {
		nodes[i] = all[i].node
	}
}

// candidate is a replica with its sort keys.
type candidate struct {
	node     *ring.Node
	distance uint8
	score    float64
}

// The distances from this node to another.
const (
	here uint8 = iota
	sameRack
	sameDatacenter
	elsewhere
)

func (d *Dynamic) distance(n *ring.Node) uint8 {
	switch {
	case n.HostID == d.opt.Self:
		return here
	case n.Datacenter != d.opt.Datacenter:
		return elsewhere
	case n.Rack != d.opt.Rack:
		return sameDatacenter
	}
	return sameRack
}

// order is an insertion sort, which is stable, does not allocate, and is fast for a few replicas.
func order(all []candidate, less func(a, b *candidate) bool) {
	for i := 1; i < len(all); i++ {
		for k := i; k > 0 && less(&all[k], &all[k-1]); k-- {
			all[k], all[k-1] = all[k-1], all[k]
		}
	}
}

// misplaced reports whether the order by proximity is so bad that the replicas should be sorted by score. A replica is
// out of place if the number of much faster replicas exceeds the number of replicas ahead of it in the list. "Much
// faster" means faster by more than the threshold.
func misplaced(all []candidate, threshold float64) bool {
	for i := range all {
		better := 0
		for k := range all {
			if all[i].score > all[k].score*(1+threshold) {
				better++
			}
		}
		if better > i {
			return true
		}
	}
	return false
}

// Score is a node's relative latency.
type Score struct {
	ID    helenus.HostID
	Score float64 // from 0 (fastest) to 1 (slowest)
}

// Scores returns the scores, sorted by host ID.
func (d *Dynamic) Scores() []Score {
	nodes := *d.nodes.Load()
	scores := make([]Score, 0, len(nodes))
	for id, l := range nodes {
		scores = append(scores, Score{id, l.loadScore()})
	}
	slices.SortFunc(scores, func(a, b Score) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return scores
}
