package slowness

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/stall"
	"helenus/store"
)

// Window is how often Sample must be called.
const Window = 15 * time.Second

// With fewer samples in a window, a resource counts as unused.
const (
	samplesMin  = 3
	segmentsMin = 50
)

// HostCounters are cumulative counters of the operating system. Unknown counters stay 0.
type HostCounters struct {
	Used                    time.Duration // CPU time of the process
	Lost                    time.Duration // throttled by a CPU quota, or stolen from the mean CPU
	Written                 int64         // bytes that the process has written to files
	Segments, Retransmitted int64         // of TCP
}

// Options configure a Watcher.
type Options struct {
	Self   helenus.HostID
	States meta.Source
	Gossip *gossip.Gossip
	Wire   *wire.Wire
	Store  *store.Store
	Host   func() HostCounters // may be nil
	Stalls *stall.Meter        // may be nil
}

// Watcher measures this node, and judges all members. It is safe for concurrent use.
type Watcher struct {
	opts Options
	// These are used only by Sample.
	last  counters
	reads readLatency

	mu      checked.Mutex                       // guards the fields below
	recent  []window                            // oldest first
	text    string                              // of the vitals of recent
	byPlace map[helenus.Datacenter]wire.Latency // since the start
}

// counters are the cumulative counters at the start of a window.
type counters struct {
	at           time.Time
	syncs, reads metrics.Snapshot
	logBytes     uint64
	host         HostCounters
}

// window has the measurements between two calls of Sample.
type window struct {
	values [quantities]float64
	peers  map[helenus.HostID]wire.Latency
}

// New returns a Watcher whose first window begins now.
func New(opts Options) *Watcher {
	w := &Watcher{opts: opts, byPlace: map[helenus.Datacenter]wire.Latency{}}
	w.last = w.readCounters()
	return w
}

func (w *Watcher) readCounters() counters {
	stats := w.opts.Store.Stats()
	c := counters{
		at:       time.Now(),
		syncs:    stats.SyncMicros.Snapshot(),
		reads:    stats.DeviceReadMicros.Snapshot(),
		logBytes: w.opts.Store.LogStats().Bytes,
	}
	if w.opts.Host != nil {
		c.host = w.opts.Host()
	}
	return c
}

// Sample ends a window. It must not be called concurrently with itself.
func (w *Watcher) Sample() {
	now := w.readCounters()
	state := w.opts.States.State()
	next := window{values: now.since(&w.last), peers: w.opts.Wire.TakeLatencies()}
	next.values[deviceReadMicros] = w.reads.next(now.reads.Since(&w.last.reads))
	w.last = now

	maps.DeleteFunc(next.peers, func(id helenus.HostID, _ wire.Latency) bool { return state.Node(id) == nil })
	neighbors := w.neighbors(state)
	next.values[roundTripMicros], next.values[fastestMicros] = networkTimes(next.peers, neighbors)

	w.mu.Lock()
	defer w.mu.Unlock()
	for id, latency := range next.peers {
		place := state.Node(id).Datacenter
		sum := w.byPlace[place]
		sum.Add(latency)
		w.byPlace[place] = sum
	}
	w.recent = append(w.recent[max(0, len(w.recent)-windows+1):], next)
	v := vitalsOf(w.recent, neighbors)
	v.stalls = w.opts.Stalls.Within(windows * Window)
	w.text = v.text()
}

// neighbors returns the other members of this node's datacenter.
func (w *Watcher) neighbors(s *meta.State) (ids []helenus.HostID) {
	self := s.Node(w.opts.Self)
	for _, n := range s.Nodes {
		if self != nil && n != self && n.Datacenter == self.Datacenter {
			ids = append(ids, n.HostID)
		}
	}
	return ids
}

// since returns the quantities of a window, except the latencies of device reads and of the network.
func (c *counters) since(before *counters) (values [quantities]float64) {
	median := func(s metrics.Snapshot) float64 {
		if s.Count < samplesMin {
			return unused
		}
		return float64(s.Percentile(0.5))
	}
	seconds := max(c.at.Sub(before.at), time.Millisecond).Seconds()

	values[syncMicros] = median(c.syncs.Since(&before.syncs))
	values[writtenBytes] = max(
		float64(c.logBytes-before.logBytes),
		float64(c.host.Written-before.host.Written),
	) / seconds
	values[deviceReads] = float64(c.reads.Count-before.reads.Count) / seconds

	values[cpuUsed] = (c.host.Used - before.host.Used).Seconds() / seconds
	values[cpuLost] = min((c.host.Lost-before.host.Lost).Seconds()/seconds, 1)
	if c.host.Used == 0 {
		values[cpuLost] = unused
	}

	values[retransmitted] = unused
	if segments := c.host.Segments - before.host.Segments; segments >= segmentsMin {
		values[retransmitted] = float64(c.host.Retransmitted-before.host.Retransmitted) / float64(segments)
	}
	return values
}

// readLatency follows the median of the device reads. Coordinators avoid a node whose reads are slow, which leaves it
// hardly any reads to measure. So a high median stands until any read replaces it, or for heldWindowsMax.
type readLatency struct {
	micros float64
	held   int // windows without a read
}

// heldWindowsMax is ten minutes, after which the dynamic snitch has tried a node again.
const heldWindowsMax = 40

// next returns the value for a window with some reads.
func (l *readLatency) next(reads metrics.Snapshot) float64 {
	wasHigh := l.micros >= readFloorMicros

	switch {
	case reads.Count >= samplesMin || (wasHigh && reads.Count > 0):
		*l = readLatency{micros: float64(reads.Percentile(0.5))}
	case wasHigh && l.held < heldWindowsMax:
		l.held++
	default:
		*l = readLatency{micros: unused}
	}
	return l.micros
}

// networkTimes returns the mean and the least network time to some peers, in microseconds. The mean leaves out the
// slowest of several peers, so that one slow node does not make all others look slow.
func networkTimes(peers map[helenus.HostID]wire.Latency, ids []helenus.HostID) (mean, fastest float64) {
	var all, slowest wire.Latency
	for _, id := range ids {
		all.Add(peers[id])
		if networkMicros(peers[id]) > networkMicros(slowest) {
			slowest = peers[id]
		}
	}

	rest := wire.Latency{Responses: all.Responses - slowest.Responses, Network: all.Network - slowest.Network}
	if rest.Responses < samplesMin {
		return unused, unused
	}
	return networkMicros(rest), float64(all.Fastest.Microseconds())
}

func networkMicros(l wire.Latency) float64 {
	if l.Responses == 0 {
		return unused
	}
	return float64(l.Network.Microseconds()) / float64(l.Responses)
}

func vitalsOf(recent []window, neighbors []helenus.HostID) *vitals {
	v := new(vitals)
	values := make([]float64, len(recent))
	for q := range v.of {
		for i := range recent {
			values[i] = recent[i].values[q]
		}
		v.of[q] = summarize(values)
	}

	for _, id := range neighbors {
		for i := range recent {
			values[i] = networkMicros(recent[i].peers[id])
		}
		if micros := summarize(values).sustained; micros >= roundTripFloorMicros && micros > v.slowestMicros {
			v.slowestPeer, v.slowestMicros = id, micros
		}
	}
	return v
}

// Text returns what this node gossips about itself, or "" before the end of its first window.
func (w *Watcher) Text() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.text
}

// Verdict is what is known about the speed of one member.
type Verdict struct {
	Vitals *report.Vitals
	Slow   []report.Slowness
}

// Judge returns a Verdict for each live member that has gossiped its vitals. It sends no request.
func (w *Watcher) Judge() map[helenus.HostID]Verdict {
	view := w.opts.Gossip.Snapshot()
	places := map[helenus.Datacenter]map[helenus.HostID]*vitals{}
	for _, n := range w.opts.States.State().Nodes {
		var v *vitals
		if n.HostID == w.opts.Self {
			v = parseVitals(w.Text())
		} else if view.Alive(n.HostID) {
			v = parseVitals(view.Endpoint(n.HostID).Text(gossip.KeyVitals))
		}
		if v == nil {
			continue
		}

		if places[n.Datacenter] == nil {
			places[n.Datacenter] = map[helenus.HostID]*vitals{}
		}
		places[n.Datacenter][n.HostID] = v
	}

	out := map[helenus.HostID]Verdict{}
	for _, members := range places {
		d := newDatacenter(members)
		for id, v := range members {
			out[id] = Verdict{Slow: d.judge(id), Vitals: &report.Vitals{
				SyncMicros:       float32(v.of[syncMicros].mean),
				DeviceReadMicros: float32(v.of[deviceReadMicros].mean),
				NetworkMicros:    float32(v.of[roundTripMicros].mean),
				CPULost:          float32(v.of[cpuLost].mean),
			}}
		}
	}
	return out
}

// PeerLatencies describes this node's requests of the last minute, sorted by host ID.
func (w *Watcher) PeerLatencies() report.PeerLatencies {
	sums := map[helenus.HostID]wire.Latency{}
	w.mu.Lock()
	for _, one := range w.recent {
		for id, latency := range one.peers {
			sum := sums[id]
			sum.Add(latency)
			sums[id] = sum
		}
	}
	w.mu.Unlock()

	out := report.PeerLatencies{Peers: []report.PeerLatency{}}
	for _, id := range slices.SortedFunc(maps.Keys(sums), func(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) }) {
		sum := sums[id]
		responses := float32(max(sum.Responses, 1))
		out.Peers = append(out.Peers, report.PeerLatency{
			HostID:        id.String(),
			Responses:     sum.Responses,
			Timeouts:      sum.Timeouts,
			MeanMicros:    float32(sum.Total.Microseconds()) / responses,
			NetworkMicros: float32(sum.Network.Microseconds()) / responses,
		})
	}
	return out
}
