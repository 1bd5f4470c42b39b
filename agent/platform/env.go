package platform

import (
	"context"
	"log/slog"
	"math"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"time"

	"helenus/agent/lifecycle/slowness"

	"helenus/agent/admin/diagnose"
	"helenus/agent/admin/history"
	"helenus/agent/cluster/ec2"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/network/internode"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/elastic"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/stall"
	"helenus/internal/vfs"
	"helenus/store"
)

// Net is the network of a node.
type Net interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
	ListenPacket(ctx context.Context, address string) (net.PacketConn, error)
	Dial(ctx context.Context, address string) (net.Conn, error)
	// DialFrom is like Dial, but the connection comes from the local address source where that is possible.
	DialFrom(ctx context.Context, source netip.Addr, address string) (net.Conn, error)
}

// Env is everything that a node takes from its environment.
type Env struct {
	FS      vfs.FS
	Net     Net
	Now     func() time.Time // the clock for write timestamps
	Zone    *time.Location   // for timestamp literals without a zone; nil: UTC
	Rand    func(b []byte)
	Log     *slog.Logger
	Metrics *metrics.Registry
	Build   string // identifies the binary in ctl version
	PID     int
	// Cores is the number of CPUs that the node may use. With 0, as in simulations, no work is spread over cores.
	Cores int
	// Scheduler keeps long reads and maintenance from delaying short requests. It is nil in simulations.
	Scheduler *elastic.Scheduler
	// ListenSocket listens on the Unix socket of the admin API. nil means that the node has none.
	ListenSocket func(path string) (net.Listener, error)
	// Members probes peers, as gossip's second source of liveness. nil uses memberlist.
	Members gossip.Members
	// Resolve looks up host names. nil uses the system resolver.
	Resolve internode.Resolver
	// HostNames returns the DNS names of the host that has the given addresses, for a managed certificate. It may return
	// some with an error. nil means that the host has none.
	HostNames func(ctx context.Context, addresses []netip.Addr) ([]string, error)
	// Cloud is the AWS API. A node needs it only if ec2_bucket is set.
	Cloud ec2.Cloud
	// OpenBucket returns the bucket at a URL, for backups. It need not contact the store, and the bucket outlives ctx.
	OpenBucket func(ctx context.Context, u bucket.URL) (bucket.Bucket, error)
	// HTTPProxy chooses the proxy of a webhook's request, as in http.Transport. It may be nil.
	HTTPProxy func(*http.Request) (*url.URL, error)
	// ReadFile reads a file such as cassandra-rackdc.properties. A relative name is relative to the configuration file.
	// It returns fs.ErrNotExist for a missing file; nil means that there are no files.
	ReadFile func(name string) ([]byte, error)
	// CheckPrivate returns an error if all local users may access a file of ReadFile. It may be nil.
	CheckPrivate func(name string) error
	// Reload reads the configuration file again. It is nil if there is none.
	Reload func() (*config.Loaded, error)
	// CheckRestart tests the installed binary and configuration without starting a node. If it is set, so is Reload.
	// The binary must support the given feature level.
	CheckRestart func(context.Context, meta.Level) (report.RestartCheck, error)
	// MemoryBytes is the memory of the host or container, or 0 if unknown.
	MemoryBytes int64
	// Host measures the machine and the process, for the console. It gets the node's address. nil means that nothing
	// is known about them.
	Host func(address netip.Addr) history.Host
	// Pressure measures what the machine withholds from the node. It may be nil.
	Pressure func() slowness.HostCounters
	// Stalls has the times in which the process did not run. It may be nil.
	Stalls *stall.Meter
	// OpenFilesMax is the process's limit on file descriptors, or 0 if unknown.
	OpenFilesMax int
	// System inspects the operating system for ctl doctor. nil skips the checks that need it.
	System diagnose.System
	// FeatureLevel is the level that this node claims to support; 0 means meta.CurrentLevel. Tests of
	// rolling upgrades set it.
	FeatureLevel meta.Level
	// Thresholds are zero except in tests.
	Thresholds Thresholds
	// Observer is nil except in tests.
	Observer Observer
	// Origins has each setting as it was loaded, with its origin, for system_views.settings.
	Origins []config.Origin
}

// Observer sees the data that enters a node, so that the simulation can check that nothing else changes it. Its methods
// are called concurrently, and must not block or retain their arguments.
type Observer interface {
	// ClientWrite is called with the row.Mutation of a client's statement before any replica gets it, and again for
	// each retry. For a conditional write, it is called before the update is proposed.
	ClientWrite(s *meta.State, mutation []byte)
	store.Observer
}

// Thresholds are the sizes above which a node takes another path, such as a second request. Zero means the default.
// The simulation lowers them to reach those paths with little data. No value may change what a client sees.
type Thresholds struct {
	StreamUnitBytes         int64 // stream.Options.UnitBytes
	ScannedRows             int   // replica.Options.ScannedRowsMax
	MetadataSnapshotEntries int   // metalog.Config.SnapshotEntries
	WholeRowBytes           int   // see Resources.WholeRowBytes
	// These are the fields of coord.Thresholds.
	ResponseBytes, RetainBytes, ReadRepairBytes, RereadRows, SampleSize int
	// These are the fields of repair.Thresholds.
	RepairBlockBytes, RepairPageBytes, RepairCopyBytes, RepairSegmentPartitions int

	Store store.Thresholds
}

// Machine returns what the automatic settings derive from. It uses only FS, Cores, MemoryBytes and OpenFilesMax.
func (e *Env) Machine(cfg *config.Config) liveconfig.Machine {
	m := liveconfig.Machine{Cores: e.Cores, MemoryBytes: e.MemoryBytes, OpenFilesMax: e.OpenFilesMax}
	// Before the first start the directory does not exist, and will be created on its nearest ancestor's volume.
	for dir := cfg.CommitLogDirectory; ; dir = filepath.Dir(dir) {
		u, err := e.FS.DiskUsage(dir)
		if err == nil {
			m.LogDiskBytes = int64(min(u.Total, math.MaxInt64))
		}
		if err == nil || dir == filepath.Dir(dir) {
			return m
		}
	}
}

// realNet is the host's network.
type realNet struct{}

// RealNet returns the host's network.
func RealNet() Net { return realNet{} }

// Listen implements Net.
func (realNet) Listen(ctx context.Context, address string) (net.Listener, error) {
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", address)
}

// ListenPacket implements Net.
func (realNet) ListenPacket(ctx context.Context, address string) (net.PacketConn, error) {
	var lc net.ListenConfig
	return lc.ListenPacket(ctx, "udp", address)
}

// Dial implements Net.
func (realNet) Dial(ctx context.Context, address string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", address)
}

// DialFrom implements Net. It does not bind to a loopback address, because the kernel treats those differently, and
// internode.Gate allows for that.
func (realNet) DialFrom(ctx context.Context, source netip.Addr, address string) (net.Conn, error) {
	var d net.Dialer
	if to, err := netip.ParseAddrPort(address); err == nil && !source.IsLoopback() && source.Is4() == to.Addr().Is4() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
	}
	return d.DialContext(ctx, "tcp", address)
}
