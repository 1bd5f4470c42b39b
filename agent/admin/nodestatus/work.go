package nodestatus

import (
	"cmp"
	"context"
	"math"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"time"

	"helenus"
	"helenus/agent/admin/history"
	"helenus/agent/config/liveconfig"
	"helenus/agent/job"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/ring"
	"helenus/store"
)

func (a *Admin) latencies(context.Context, report.Empty) (report.Latencies, error) {
	l := &a.opts.Coord.Stats().Latencies
	return report.Latencies{
		Read:      history.Micros(l.Reads.Window()),
		Write:     history.Micros(l.Writes.Window()),
		Range:     history.Micros(l.Ranges.Window()),
		CASRead:   history.Micros(l.CASReads.Window()),
		CASWrite:  history.Micros(l.CASWrites.Window()),
		ViewWrite: history.Micros(l.ViewWrites.Window()),
	}, nil
}

// counted returns a pointer to n, or nil if n is unknown.
func counted(n int64) *int64 {
	if n == unknown {
		return nil
	}
	return &n
}

func (a *Admin) poolStats(context.Context, report.Empty) (report.Pools, error) {
	out := report.Pools{Pools: []report.Pool{}, Dropped: []report.Dropped{}, Backlogs: a.backlogs()}
	for _, p := range a.pools() {
		out.Pools = append(out.Pools,
			report.Pool{
				Name:           p.name,
				Active:         counted(p.active),
				Limit:          counted(p.limit),
				Pending:        counted(p.pending),
				Completed:      p.completed,
				Blocked:        p.blocked,
				BlockedAllTime: p.blockedAllTime,
			})
	}
	for _, v := range a.opts.Wire.Stats().Verbs {
		out.Dropped = append(out.Dropped,
			report.Dropped{Kind: cmp.Or(messageNames[v.Name], v.Name), Count: int64(v.Expired + v.Refused)})
	}
	return out, nil
}

// messageNames maps verbs to Cassandra's names for them, where it has one.
var messageNames = map[string]string{
	"MUTATION":     "MUTATION_REQ",
	"MUTATION_ACK": "MUTATION_RSP",
	"READ":         "READ_REQ",
	"READ_LARGE":   "RANGE_REQ",
	"TRUNCATE":     "TRUNCATE_REQ",
	"HINTS":        "HINT_REQ",
	"GOSSIP_SYN":   "GOSSIP_DIGEST_SYN",
	"GOSSIP_ACK2":  "GOSSIP_DIGEST_ACK2",
}

func (a *Admin) clients(context.Context, report.Empty) (report.Clients, error) {
	out := report.Clients{Clients: []report.Client{}}
	for _, c := range a.opts.Server.Clients() {
		out.Clients = append(out.Clients,
			report.Client{
				Address:       c.Address.String(),
				Version:       c.Version,
				User:          cmp.Or(c.User, anonymous),
				Keyspace:      c.Keyspace,
				Requests:      c.Requests,
				DriverName:    c.Driver,
				DriverVersion: c.Release,
				SSL:           c.TLS != "",
				Protocol:      c.TLS,
				Cipher:        c.Cipher,
			})
	}
	return out, nil
}

// anonymous is the name of a client that has not logged in.
const anonymous = "anonymous"

// network implements ctl netstats.
func (a *Admin) network(context.Context, report.Empty) (report.Network, error) {
	stats := a.opts.Coord.Stats()
	traffic := a.opts.Wire.Stats()
	out := report.Network{
		Mode:              a.opts.Service.Mode(),
		RepairsTried:      stats.Mismatches.Load(),
		RepairsBlocked:    stats.BlockingRepairs.Load(),
		RepairsBackground: stats.BackgroundRepairs.Load(),
	}
	me := a.opts.Members.State().Node(a.opts.Members.Self())
	isStartingOrServing := out.Mode == report.Starting || out.Mode == report.Serving
	if me != nil && me.State != ring.Normal && isStartingOrServing {
		out.Mode = report.Mode(strings.ToUpper(me.State.String()))
	}

	for _, lane := range []struct {
		lane wire.Lane
		name string
	}{{wire.Large, "large"}, {wire.Small, "small"}, {wire.Urgent, "gossip"}} {
		one := report.Lane{Name: lane.name}
		for _, v := range traffic.Verbs {
			if v.Lane == lane.lane {
				one.Completed += v.Called - v.Local - v.TimedOut - v.Overloaded - v.Broken
				one.Dropped += v.TimedOut + v.Overloaded + v.Broken
			}
		}
		for _, p := range traffic.Peers {
			for _, l := range p.Lanes {
				if l.Lane == lane.lane {
					one.Pending += int64(l.InFlight)
				}
			}
		}
		out.Lanes = append(out.Lanes, one)
	}

	for _, f := range a.opts.Stream.Active() {
		t := report.Transfer{
			Table:      f.Table,
			Sending:    f.Sending,
			Files:      f.Files,
			DoneBytes:  f.Bytes,
			TotalBytes: f.Total,
			Peer:       a.opts.Members.Address(f.Peer),
		}
		t.ETASeconds = job.ETA(f.Bytes, f.Total, time.Since(f.Began))
		if f.Sending {
			t.Limit = a.sendingLimit(f.Peer)
		}
		out.Transfers = append(out.Transfers, t)
	}
	return out, nil
}

// sendingLimit returns the lowest limit on streams to a node if this node's streams have nearly reached it, or "".
func (a *Admin) sendingLimit(to helenus.HostID) (name string) {
	const nearly = 0.8
	sending, _ := a.opts.Stream.Speeds()
	lowest := sending.BytesPerSec / nearly
	consider := func(limit string, bytesPerSec float64) {
		if bytesPerSec > 0 && bytesPerSec <= lowest {
			name, lowest = limit, bytesPerSec
		}
	}
	consider(report.CommitLogLimit, a.opts.Elastic.DiskBytesPerSec())
	considerThrottle := func(limit string, t *liveconfig.Throttle) {
		bytesPerSec := float64(t.BytesPerSec())
		if t.Backlog() > time.Second { // blocks pass so rarely that the measured rate says nothing
			lowest = max(lowest, bytesPerSec)
		}
		consider(limit, bytesPerSec)
	}
	considerThrottle("stream_throughput_outbound", &a.opts.Settings.Streaming)
	s := a.opts.Members.State()
	me, peer := s.Node(a.opts.Members.Self()), s.Node(to)
	if me != nil && peer != nil && me.Datacenter != peer.Datacenter {
		considerThrottle("inter_dc_stream_throughput_outbound", &a.opts.Settings.InterDC)
	}
	return name
}

// collected holds the garbage collector's totals at the last call of collections.
type collected struct {
	mu    checked.Mutex // guards the fields below
	at    time.Time
	count int64
	pause time.Duration
	freed uint64
}

// collections returns garbage collection statistics since the last call, like nodetool gcstats.
func (a *Admin) collections(context.Context, report.Empty) (report.Collections, error) {
	var gc debug.GCStats
	debug.ReadGCStats(&gc)
	freed := []metrics.Sample{{Name: "/gc/heap/frees:bytes"}}
	metrics.Read(freed)
	now := a.opts.Now()

	c := &a.collected
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.at.IsZero() {
		c.at = a.opts.Started
	}

	out := report.Collections{
		IntervalMillis: now.Sub(c.at).Milliseconds(),
		Collections:    gc.NumGC - c.count,
		PauseMillis:    millis(gc.PauseTotal - c.pause),
		ReclaimedBytes: int64(freed[0].Value.Uint64() - c.freed),
		OffHeapBytes:   a.opts.Store.MemoryBytes() + a.opts.Store.Caches.Stats(store.BlockCache).BytesMapped,
	}

	// The runtime keeps only the most recent individual pauses.
	recent := gc.Pause[:min(int64(len(gc.Pause)), out.Collections)]
	var squares float64
	for _, p := range recent {
		out.MaxPauseMillis = max(out.MaxPauseMillis, millis(p))
		d := millis(p) - out.PauseMillis/float64(out.Collections)
		squares += d * d
	}
	if len(recent) > 0 {
		out.PauseStdDev = math.Sqrt(squares / float64(len(recent)))
	}

	c.at = now
	c.count = gc.NumGC
	c.pause = gc.PauseTotal
	c.freed = freed[0].Value.Uint64()
	return out, nil
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
