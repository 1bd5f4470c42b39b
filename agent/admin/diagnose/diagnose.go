// Package diagnose serves the operations behind ctl doctor, ctl diskusage and ctl pprof.
//
// The Admin describes the node's host, profiles its process, and runs the rules of internal/doctor on the reports of
// all members. Linux reads the state of the operating system; a node gets it through its environment.
package diagnose

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/doctor"
	"helenus/internal/stall"
	"helenus/internal/vfs"
)

// System inspects the operating system.
type System interface {
	// Describe returns nil if the state cannot be read.
	Describe() *report.System
	// FileSystem returns the type of the file system that holds dir, or "" if it is unknown.
	FileSystem(dir string) string
}

// Subsystems reports the state of the rest of the node.
type Subsystems interface {
	ServesCQL() bool
	ServesThrift() bool
	MemberCount() int
	Mode() report.Mode
	FlushErrors() []error       // see store.Store.FlushErrors
	DiskFaults() map[string]int // see store.Store.DiskFaults
	UnflushableTables() []error // see store.Store.UnflushableTables
	FilterBytes() int64         // the size of the Bloom filters of all SSTables
	LargestSSTable() (table string, bytes int64)
	Certificates() []report.HostCertificate
	RequestTroubles() []report.RequestTrouble // see stats.Registry.Troubles
	Outages(period time.Duration) []gossip.Outages
	AWS() *report.AWS                                  // nil unless the node runs the automation for EC2
	Blocked(context.Context) ([]helenus.HostID, error) // see members.Directory.Blocked
}

// Options configure an Admin.
type Options struct {
	Config      *config.Config // with its automatic values resolved
	System      System         // may be nil
	Stalls      *stall.Meter   // may be nil
	FS          vfs.FS
	MemoryBytes int64
	Resolve     func(ctx context.Context, host string) (netip.Addr, error)
	Subsystems  Subsystems
	Storage     Storage
	Node        operation.Node // this node
	Members     operation.Members
	Now         func() time.Time
	Log         *slog.Logger
}

// Admin diagnoses one node and its cluster. It is safe for concurrent use.
type Admin struct {
	opts     Options
	started  time.Time
	profiler profiler

	// These fields are used only by Tick.
	ticks     int
	sampled   time.Time
	saveFails bool // the last write of the trends failed

	mu     checked.Mutex    // guards the field below
	trends map[string]trend // by Volume.Directory
}

// New returns an Admin that continues the saved trends of the volumes.
func New(opts Options) *Admin {
	a := &Admin{opts: opts, started: opts.Now(), sampled: opts.Now()}
	a.trends = a.loadTrends()
	return a
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.Doctor.By(a.doctor),
		operation.Host.By(a.host),
		operation.DiskUsage.By(a.diskUsage),
		operation.Pprof.By(a.profiler.profile),
	}
}

// snapshotTicks is how many calls of Tick share one measurement of the snapshots.
const snapshotTicks = 5

// Tick measures the snapshots and samples the usage of each volume, if that is due. Call it about once a minute, from
// one goroutine.
func (a *Admin) Tick() {
	if a.ticks%snapshotTicks == 0 {
		// After an error, snapshots keep their previous size. ctl diskusage reports the error.
		_ = a.opts.Storage.MeasureSnapshots()
	}
	a.ticks++

	if now := a.opts.Now(); now.Sub(a.sampled).Abs() >= samplePeriod {
		a.sampled = now
		a.sampleVolumes(now)
	}
}

func (a *Admin) doctor(ctx context.Context, _ report.Empty) (report.Diagnosis, error) {
	c, err := doctor.Collect(ctx, a.opts.Node, a.opts.Members.Node, a.opts.Now())
	if err != nil {
		return report.Diagnosis{}, err
	}
	return doctor.Diagnose(c), nil
}

func (a *Admin) host(ctx context.Context, _ report.Empty) (report.Host, error) {
	out := report.Host{
		MemoryBytes:   a.opts.MemoryBytes,
		MemoryLimit:   a.opts.Config.MemoryLimitBytes,
		Shortage:      a.shortage(),
		Volumes:       a.describeVolumes(),
		Listeners:     a.listeners(ctx),
		Certificates:  a.opts.Subsystems.Certificates(),
		Mode:          a.opts.Subsystems.Mode(),
		AWS:           a.opts.Subsystems.AWS(),
		UptimeSeconds: int64(a.opts.Now().Sub(a.started) / time.Second),
	}
	out.BlockCacheBytes = a.opts.Config.FileCacheBytes
	out.FilterBytes = a.opts.Subsystems.FilterBytes()
	out.DiskFaults = a.opts.Subsystems.DiskFaults()

	out.Requests = a.opts.Subsystems.RequestTroubles()
	if operation.CallerOf(ctx).Level < operation.Administer { // as in the statement statistics
		for i := range out.Requests {
			out.Requests[i].Role = ""
		}
	}

	for _, err := range a.opts.Subsystems.UnflushableTables() {
		out.UnflushableTables = append(out.UnflushableTables, err.Error())
	}
	for _, err := range a.opts.Subsystems.FlushErrors() {
		out.FlushErrors = append(out.FlushErrors, err.Error())
	}

	blocked, err := a.opts.Subsystems.Blocked(ctx)
	if err != nil {
		return report.Host{}, report.Errorf(report.Overloaded, "cannot probe the other nodes: %v", err)
	}
	for _, id := range blocked {
		out.Blocked = append(out.Blocked, id.String())
	}

	// This follows the probes, so that it includes a stall which has made them fail.
	out.Stalls = a.stalls()
	out.Outages = a.outages()

	if s := a.opts.System; s != nil {
		out.System = s.Describe()
	}
	out.Data = a.dataSpace(out.Volumes)
	return out, nil
}

const (
	// causeMemory is as long as failed requests are reported, so that their cause is known for as long as they are.
	causeMemory = 2 * time.Minute
	// crashMemory is the period of report.Outage.Crashes, and of the alert HelenusNodeRestarting.
	crashMemory = 5 * time.Minute
)

func (a *Admin) stalls() *report.Stalls {
	sum := a.opts.Stalls.Within(causeMemory)
	if sum.Count == 0 {
		return nil
	}

	now := time.Now()
	age := now.Sub(a.opts.Stalls.Latest(now).Ended)
	return &report.Stalls{Count: sum.Count, TotalMillis: sum.Total.Milliseconds(), AgeMillis: age.Milliseconds()}
}

func (a *Admin) outages() (out []report.Outage) {
	for _, o := range a.opts.Subsystems.Outages(causeMemory) {
		crashes := slices.DeleteFunc(o.CrashAges, func(age time.Duration) bool { return age > crashMemory })
		out = append(out, report.Outage{HostID: o.Host.String(), WasDown: o.WasDown, WasImpaired: o.WasImpaired,
			Crashes: len(crashes)})
	}
	return out
}

// dataSpace sums up the volumes that hold data directories.
func (a *Admin) dataSpace(volumes []report.Volume) (out report.DataSpace) {
	c := a.opts.Config
	// An empty disk must also hold the commit log, and keep a part of the headroom.
	var overhead, neededBytes int64
	isMeasured := true
	if !slices.ContainsFunc(volumes, func(v report.Volume) bool { return v.Directory == c.CommitLogDirectory }) {
		overhead += c.CommitLogTotalBytes
	}
	for _, v := range volumes {
		if !slices.Contains(c.DataDirectories, v.Directory) {
			continue
		}
		if v.Error != "" {
			return report.DataSpace{}
		}
		out.TotalBytes += v.TotalBytes
		out.FreeBytes += v.FreeBytes
		if v.GrowthBytesPerDay != nil {
			out.GrowthBytesPerDay += *v.GrowthBytesPerDay
		}
		overhead += v.RootReservedBytes + c.DiskReserveBytes + v.ReplacementHeadroomBytes
		neededBytes += v.NeededBytes
		isMeasured = isMeasured && !v.GarbageUnmeasured
	}

	out.ReplaceableBytes = max(out.TotalBytes-overhead, 0)
	if isMeasured {
		out.NeededBytes = neededBytes
	}
	out.LargestSSTableOf, out.LargestSSTableBytes = a.opts.Subsystems.LargestSSTable()
	return out
}

func (a *Admin) listeners(ctx context.Context) []report.Listener {
	c := a.opts.Config
	logins := c.Authenticator != config.AllowAllAuthenticator
	isClosed := c.RefusesAllPeers(a.opts.Subsystems.MemberCount())
	encryptsPeers := c.NodeTLS.Internode == config.EncryptAll && !c.NodeTLS.Optional
	out := []report.Listener{
		{Kind: report.StorageListener, Address: c.ListenAddress, Port: c.StoragePort, Serving: true,
			Authenticated: c.Secured() || isClosed, Encrypted: encryptsPeers},
		{Kind: report.CQLListener, Address: c.RPCAddress, Port: c.NativePort, Serving: a.opts.Subsystems.ServesCQL(),
			Authenticated: logins, Encrypted: c.ClientTLS.Enabled && !c.ClientTLS.Optional},
		// With an authenticator, the admin API refuses plaintext from other hosts.
		{Kind: report.AdminListener, Address: c.AdminAddress, Port: c.AdminPort, Serving: true, Authenticated: logins,
			Encrypted: logins},
	}
	if a.opts.Subsystems.ServesThrift() {
		thrift := out[1] // it is protected like the CQL port
		thrift.Kind = report.ThriftListener
		thrift.Port = c.RPCPort
		thrift.Serving = true
		out = append(out, thrift)
	}
	for i := range out {
		if address, err := a.opts.Resolve(ctx, out[i].Address); err == nil {
			out[i].Address = address.String()
		}
	}
	return out
}
