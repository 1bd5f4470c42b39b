package nodestatus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/config"
	"helenus/agent/movement/rebalance"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
)

func (a *Admin) ready(ctx context.Context, _ report.Empty) (report.Ready, error) {
	err := a.opts.Service.CheckServing() // first, because the startup may complete between the two calls
	address := a.opts.Service.Address()
	if a.opts.Service.Mode() == report.Decommissioned {
		return report.Ready{}, report.Errorf(report.Conflict,
			"the node has left the cluster; to add it again as a new node, stop "+
				"it and remove its data, commit log and hints")
	}
	if address == "" {
		if s := a.opts.Members.State(); err != nil && s.Movement == nil {
			if reason := a.opts.Mover.JoinBlocked(ctx, s, a.opts.Members.Self()); reason != nil {
				return report.Ready{}, report.Errorf(report.Overloaded, "the node is waiting to join: %s",
					reason.Error())
			}
		}
		if err == nil {
			err = report.Errorf(report.Conflict, "the native transport is disabled; enable it with ctl enablebinary")
		}
		return report.Ready{}, err
	}
	cfg := a.opts.Settings.Config()
	return report.Ready{
		PID:              a.opts.PID,
		CQLAddress:       address,
		HostID:           a.opts.Members.Self().String(),
		CQLRequiresTLS:   cfg.ClientTLS.Enabled && !cfg.ClientTLS.Optional,
		FirstPasswordDir: cfg.DataDirectories[0],
	}, nil
}

func (a *Admin) version(context.Context, report.Empty) (report.Version, error) {
	return report.Version{Release: helenus.ReleaseVersion, Helenus: helenus.Version, Build: a.opts.Build}, nil
}

// status returns the same report as ring, without the tokens but with the repair summary.
func (a *Admin) status(ctx context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	out, err := a.ring(ctx, r)
	for i := range out.Members {
		out.Members[i].Tokens = nil
	}
	if err == nil {
		out.Repair, out.Security = a.opts.Scheduler.Line(), a.securityWarning()
		out.Skew = rebalance.SkewOf(a.opts.Members.State())
		out.Waits = append(a.opts.Ring.Waits(a.opts.Members.State()), a.jobWaits()...)
	}
	return out, err
}

// jobWaits returns a line for ctl status for each of this node's jobs that waits.
func (a *Admin) jobWaits() (lines []string) {
	for _, j := range a.opts.Jobs.List() {
		if j.Waiting != nil {
			lines = append(lines, fmt.Sprintf("this node's %s job %s waits for %s", j.Kind, j.ID, j.Waiting.For))
		}
	}
	return lines
}

// securityWarning returns a line for ctl status if this node is cut off or the storage port of any member is open, and
// "" otherwise.
func (a *Admin) securityWarning() string {
	if refusal, isCutOff := errors.AsType[*helenus.Error](a.opts.Health.CheckContact()); isCutOff {
		return refusal.Message
	}

	s, cfg := a.opts.Members.State(), a.opts.Settings.Config()
	open := 0
	for _, n := range s.Nodes {
		if !n.Secured {
			open++
		}
	}
	if open == 0 || cfg.RefusesAllPeers(len(s.Nodes)) {
		return ""
	}

	problem := fmt.Sprintf(
		"the cluster is not secured: %d of %d nodes accept unauthenticated peers",
		open,
		len(s.Nodes),
	)
	if cfg.Authenticator != config.AllowAllAuthenticator {
		return "CRITICAL: " + problem + ", so other hosts can read all data without a login; see " +
			"docs/operations/security.md#close-the-storage-port"
	}
	return problem + ", so other hosts can join it and read all data; see docs/operations/security.md"
}

func (a *Admin) ring(_ context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	state := a.opts.Members.State()
	if !state.Founded() {
		return report.Ring{}, a.opts.Members.ErrNotMember()
	}
	owns, err := ownership(state, r.Keyspace)
	if err != nil {
		return report.Ring{}, err
	}

	out := report.Ring{Keyspace: r.Keyspace, Effective: owns.effective, Note: owns.note, Members: []report.Member{}}
	skews := a.opts.Clock.Skews(a.opts.Members.Self())
	speeds := a.opts.Health.Slowness().Judge()
	for _, n := range state.Nodes {
		m := report.Member{
			Address:    n.Broadcast.Addr().String(),
			Port:       int(n.Broadcast.Port()),
			HostID:     n.HostID.String(),
			Datacenter: string(n.Datacenter),
			Rack:       string(n.Rack),
			Liveness:   report.Down,
			Movement:   memberState(n.State),
			TokenCount: len(n.Tokens),
		}

		if a.opts.Members.Alive(n.HostID) {
			m.Liveness = report.Up
		}
		if load, ok := a.opts.Health.LoadOf(n.HostID); ok {
			m.LoadBytes = &load
		}
		m.Unreachable = m.Liveness == report.Up && a.opts.Health.Unreachable(n.HostID)
		m.Disk = a.opts.Health.DiskFillOf(n.HostID)
		m.Trouble = a.opts.Health.TroubleOf(n.HostID)
		m.Notice = a.opts.Health.NoticeOf(n.HostID)
		m.Slow, m.Vitals = speeds[n.HostID].Slow, speeds[n.HostID].Vitals
		// Do not report a skew below a second, which may just be network delay.
		if skew := skews[n.HostID]; skew.Abs() >= time.Second && m.Liveness == report.Up {
			m.ClockSkewMillis = skew.Milliseconds()
		}

		for _, t := range n.Tokens {
			m.Tokens = append(m.Tokens, state.Partitioner.Format(t))
		}
		if share, ok := owns.shares[n.HostID]; ok {
			share = math.Round(share*1e12) / 1e12 // hide floating-point error, so that 1 is exactly 1
			m.Owns = &share
		}
		out.Members = append(out.Members, m)
	}

	report.MarkSharedAddresses(out.Members)
	out.Backup, out.Feeds = a.opts.Backup.Health(), a.opts.Feeds.Health()
	return out, nil
}

func memberState(s ring.NodeState) report.Movement {
	return report.Movement(strings.ToLower(s.String()))
}

// shares is the fraction of the data that each node owns. effective means that it accounts for replication.
type shares struct {
	shares    map[helenus.HostID]float64
	effective bool
	note      string
}

// Cassandra's notes on why effective ownership is not shown.
const (
	ownsNote = "Non-system keyspaces don't have the same replication settings, " +
		"effective ownership information is meaningless"
	localNote = "Ownership values for keyspaces with LocalStrategy are meaningless"
)

// ownership returns the effective ownership for a keyspace, or for all keyspaces if they have the same replication. If
// no keyspace is named and the keyspaces differ in replication, it returns the ownership of the primary ranges.
func ownership(state *meta.State, keyspace string) (shares, error) {
	if keyspace != "" {
		ks := state.Schema.Keyspaces[keyspace]
		if ks == nil || ks.Virtual {
			return shares{}, report.Errorf(report.NotFound, "The keyspace %s, does not exist", keyspace)
		}
		if ks.Replication.Class == ring.LocalName {
			return shares{shares: primary(state), note: localNote}, nil
		}
		return effective(state, state.Placement(keyspace)), nil
	}
	var only *ring.Placement
	for name := range state.Schema.Keyspaces {
		if meta.IsSystemKeyspace(name) {
			continue
		}
		p := state.Placement(name)
		if only != nil && only != p {
			return shares{shares: primary(state), note: ownsNote}, nil
		}
		only = p
	}
	if only == nil {
		// Cassandra also uses system_traces when there are no user keyspaces.
		only = state.Placement("system_traces")
	}
	return effective(state, only), nil
}

func effective(state *meta.State, p *ring.Placement) shares {
	return shares{shares: members.Shares(state, p), effective: true}
}

func primary(state *meta.State) map[helenus.HostID]float64 {
	out := map[helenus.HostID]float64{}
	tokens := state.Topology.Tokens()
	for i, right := range tokens {
		left := tokens[(i+len(tokens)-1)%len(tokens)]
		out[state.Topology.Owner(i).HostID] += state.Partitioner.Share(left, right)
	}
	return out
}

func (a *Admin) info(context.Context, report.Empty) (report.Info, error) {
	state := a.opts.Members.State()
	self := state.Node(a.opts.Members.Self())
	if self == nil {
		return report.Info{}, a.opts.Members.ErrNotMember()
	}

	c := a.opts.Store.Caches.Stats(store.BlockCache)
	heap, limit := heapBytes()
	info := report.Info{
		HostID:                self.HostID.String(),
		GossipActive:          a.opts.Gossip.Running(),
		NativeActive:          a.opts.Service.Address() != "",
		LoadBytes:             a.opts.Health.LoadBytes(),
		UncompressedLoadBytes: a.opts.Health.UncompressedLoadBytes(),
		Generation:            a.opts.Generation,
		UptimeSeconds:         int64(a.opts.Now().Sub(a.opts.Started).Seconds()),
		HeapUsedBytes:         heap,
		HeapMaxBytes:          limit,
		OffHeapBytes:          a.opts.Store.MemoryBytes() + c.BytesUsed,
		Datacenter:            string(self.Datacenter),
		Rack:                  string(self.Rack),
		Exceptions:            a.opts.Loggers.Errors(),
		Repaired:              a.repairedShare(state),
		BootstrapState:        "COMPLETED",
		Decommissioning:       self.State == ring.Leaving,
	}
	if self.State == ring.Joining {
		info.BootstrapState = "IN_PROGRESS"
	}

	info.Caches = append(info.Caches, a.caches()...)
	info.Caches = append(info.Caches,
		report.Cache{
			Name:          "network",
			SizeBytes:     a.opts.ClientBudget.Used(),
			CapacityBytes: a.opts.ClientBudget.Limit(),
		})

	for _, t := range self.Tokens {
		info.Tokens = append(info.Tokens, state.Partitioner.Format(t))
	}
	return info, nil
}

// repairedShare returns the fraction of the SSTable bytes that are marked as repaired. As in Cassandra, only user
// tables with more than one replica count, and a node without such data is fully repaired.
func (a *Admin) repairedShare(state *meta.State) float64 {
	var repaired, total int64
	for _, t := range a.opts.Store.TableStats() {
		keyspace := t.Table.Keyspace
		if p := state.Placement(keyspace); p != nil && p.Strategy.Factor() > 1 && !meta.IsSystemKeyspace(keyspace) {
			repaired, total = repaired+t.RepairedBytes, total+t.FileBytes
		}
	}
	if total == 0 {
		return 1
	}
	return float64(repaired) / float64(total)
}

// snitchPackage is the Java package of Cassandra's snitch classes.
const snitchPackage = "org.apache.cassandra.locator."

// heapBytes returns the size of the Go heap and its limit.
func heapBytes() (used, limit int64) {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	used, limit = int64(samples[0].Value.Uint64()), int64(samples[1].Value.Uint64())
	if limit == math.MaxInt64 {
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		limit = int64(m.HeapSys)
	}
	return used, limit
}

// unreachable is the schema version shown for nodes that are down.
const unreachable = "UNREACHABLE"

func (a *Admin) describeCluster(context.Context, report.Empty) (report.Cluster, error) {
	state := a.opts.Members.State()
	out := report.Cluster{
		Name:          state.ClusterName,
		Snitch:        snitchPackage + a.opts.Snitch,
		DynamicSnitch: a.opts.DynamicSnitch,
	}
	if !state.Founded() {
		return out, a.opts.Members.ErrNotMember()
	}

	out.Partitioner = state.Partitioner.Name()
	counts := map[string]*report.DatacenterCount{}
	schemas, releases := map[[16]byte][]string{}, map[string][]string{}
	for _, n := range state.Nodes {
		dc := counts[string(n.Datacenter)]
		if dc == nil {
			dc = &report.DatacenterCount{Name: string(n.Datacenter)}
			counts[dc.Name] = dc
		}
		dc.Nodes++
		switch n.State {
		case ring.Joining:
			out.Joining++
		case ring.Moving:
			out.Moving++
		case ring.Leaving:
			out.Leaving++
		}

		releases[n.Release] = append(releases[n.Release], n.Broadcast.String())
		if !a.opts.Members.Alive(n.HostID) {
			out.Unreachable++
			dc.Down++
			schemas[[16]byte{}] = append(schemas[[16]byte{}], n.Broadcast.Addr().String())
			continue
		}
		out.Live++
		version := state.SchemaVersion()
		if other, ok := a.opts.Members.SchemaVersion(n.HostID); ok && n.HostID != a.opts.Members.Self() {
			version = other
		}
		schemas[version] = append(schemas[version], n.Broadcast.Addr().String())
	}

	for _, version := range slices.SortedFunc(maps.Keys(schemas),
		func(a, b [16]byte) int { return -bytes.Compare(a[:], b[:]) }) {
		name := unreachable
		if version != ([16]byte{}) {
			name = helenus.HostID(version).String()
		}
		out.Schemas = append(out.Schemas, report.SchemaVersion{Version: name, Addresses: schemas[version]})
	}
	for _, release := range slices.Sorted(maps.Keys(releases)) {
		out.Releases = append(out.Releases, report.ReleaseCount{Release: release, Endpoints: releases[release]})
	}

	for _, dc := range counts {
		out.Datacenters = append(out.Datacenters, *dc)
	}
	slices.SortFunc(out.Datacenters, func(a, b report.DatacenterCount) int { return strings.Compare(a.Name, b.Name) })

	for _, ks := range state.Schema.Keyspaces {
		if ks.Virtual {
			continue
		}
		out.Keyspaces = append(out.Keyspaces,
			report.Keyspace{Name: ks.Name, Class: ks.Replication.Class, Options: ks.Replication.Options})
	}
	slices.SortFunc(out.Keyspaces, func(a, b report.Keyspace) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

func (a *Admin) ranges(_ context.Context, r report.KeyspaceRequest) (report.TokenRanges, error) {
	state := a.opts.Members.State()
	switch ks := state.Schema.Keyspaces[r.Keyspace]; {
	case ks == nil || ks.Virtual:
		return report.TokenRanges{}, report.Errorf(report.NotFound, "No such keyspace: %s", r.Keyspace)
	case ks.Replication.Class == ring.LocalName:
		return report.TokenRanges{}, report.Errorf(report.NotFound, "There is no ring for the keyspace: %s", r.Keyspace)
	}

	out := report.TokenRanges{
		Keyspace:      r.Keyspace,
		SchemaVersion: helenus.HostID(state.SchemaVersion()).String(),
		Ranges:        []report.TokenRange{},
	}
	for _, arc := range state.Placement(r.Keyspace).Ranges() {
		one := report.TokenRange{
			Start:    state.Partitioner.Format(arc.Range.Left),
			End:      state.Partitioner.Format(arc.Range.Right),
			Replicas: []report.Replica{},
		}
		for _, n := range arc.Replicas {
			m := state.Node(n.HostID)
			one.Replicas = append(one.Replicas,
				report.Replica{
					Address:       m.Broadcast.Addr().String(),
					Port:          int(m.Broadcast.Port()),
					NativeAddress: m.Native.Addr().String(),
					NativePort:    int(m.Native.Port()),
					HostID:        m.HostID.String(),
					Datacenter:    string(m.Datacenter),
					Rack:          string(m.Rack),
				})
		}
		out.Ranges = append(out.Ranges, one)
	}
	return out, nil
}
