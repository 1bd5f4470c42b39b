// Package diagnose serves the operations behind ctl doctor and ctl pprof.
//
// The Admin describes the node's host, profiles its process, and runs the rules of internal/doctor on the reports of
// all members. Linux reads the state of the operating system; a node gets it through its environment.
package diagnose

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/doctor"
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
	Mode() report.Mode
	FlushErrors() []error       // see store.Store.FlushErrors
	DiskFaults() map[string]int // see store.Store.DiskFaults
	UnflushableTables() []error // see store.Store.UnflushableTables
	LargestSSTable() (table string, bytes int64)
	Certificates() []report.HostCertificate
	AWS() *report.AWS                                  // nil unless the node runs the automation for EC2
	Blocked(context.Context) ([]helenus.HostID, error) // see members.Directory.Blocked
}

// Options configure an Admin.
type Options struct {
	Config      *config.Config // with its automatic values resolved
	System      System         // may be nil
	FS          vfs.FS
	MemoryBytes int64
	Resolve     func(ctx context.Context, host string) (netip.Addr, error)
	Subsystems  Subsystems
	Node        operation.Node // this node
	Members     operation.Members
	Now         func() time.Time
}

// Admin diagnoses one node and its cluster. It is safe for concurrent use.
type Admin struct {
	opts     Options
	started  time.Time
	profiler profiler

	mu      checked.Mutex // guards the fields below
	sampled time.Time
	trends  map[string]trend // by Volume.Directory
}

// New returns an Admin.
func New(opts Options) *Admin {
	return &Admin{opts: opts, started: opts.Now(), sampled: opts.Now(), trends: map[string]trend{}}
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.Doctor.By(a.doctor), operation.Host.By(a.host), operation.Pprof.By(a.profiler.profile),
	}
}

// Tick samples the free space of each volume if that is due. Call it about once a minute.
func (a *Admin) Tick() {
	now := a.opts.Now()
	a.mu.Lock()
	due := now.Sub(a.sampled).Abs() >= samplePeriod
	if due {
		a.sampled = now
	}
	a.mu.Unlock()
	if !due {
		return
	}
	volumes := a.volumes()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range volumes {
		if v.Error == "" {
			a.trends[v.Directory] = a.trends[v.Directory].add(sample{now, v.TotalBytes - v.FreeBytes})
		}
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
		Volumes:       a.volumes(),
		Listeners:     a.listeners(ctx),
		Certificates:  a.opts.Subsystems.Certificates(),
		Mode:          a.opts.Subsystems.Mode(),
		AWS:           a.opts.Subsystems.AWS(),
		UptimeSeconds: int64(a.opts.Now().Sub(a.started) / time.Second),
	}
	out.DiskFaults = a.opts.Subsystems.DiskFaults()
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
	if s := a.opts.System; s != nil {
		out.System = s.Describe()
		for i := range out.Volumes {
			out.Volumes[i].FileSystem = s.FileSystem(out.Volumes[i].Directory)
		}
	}
	a.mu.Lock()
	for i := range out.Volumes {
		out.Volumes[i].GrowthBytesPerDay = a.trends[out.Volumes[i].Directory].growthBytesPerDay()
	}
	a.mu.Unlock()
	out.Data = a.dataSpace(out.Volumes)
	return out, nil
}

// streamedPercent is the space that a receiver needs at its peak, relative to its final data.
const streamedPercent = 110

// dataSpace sums up the volumes that hold data directories.
func (a *Admin) dataSpace(volumes []report.Volume) (out report.DataSpace) {
	c := a.opts.Config
	// An empty disk must also hold the commit log, and keep the space for flushes that store.Store.Space reserves.
	overhead := 2 * c.MemtableHeapBytes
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
		overhead += v.RootReservedBytes + c.DiskReserveBytes
	}
	out.ReplaceableBytes = max(out.TotalBytes-overhead, 0) / streamedPercent * 100
	out.LargestSSTableOf, out.LargestSSTableBytes = a.opts.Subsystems.LargestSSTable()
	return out
}

// volumes returns the size and free space of each volume that the node writes to.
func (a *Admin) volumes() (out []report.Volume) {
	c := a.opts.Config
	var seen []uint64
	for _, dir := range slices.Concat(c.DataDirectories, []string{c.CommitLogDirectory, c.HintsDirectory}) {
		if dir == "" {
			continue
		}
		switch u, err := a.opts.FS.DiskUsage(dir); {
		case err != nil:
			out = append(out, report.Volume{Directory: dir, Error: err.Error()})
		case !slices.Contains(seen, u.Volume):
			seen = append(seen, u.Volume)
			// Some file systems report unlimited space, which would overflow.
			out = append(out, report.Volume{Directory: dir, TotalBytes: int64(min(u.Total, 1<<56)),
				FreeBytes: int64(min(u.Free, 1<<56)), RootReservedBytes: int64(min(u.Reserved, 1<<56))})
		}
	}
	return out
}

func (a *Admin) listeners(ctx context.Context) []report.Listener {
	c := a.opts.Config
	logins := c.Authenticator != config.AllowAllAuthenticator
	out := []report.Listener{
		{Kind: report.StorageListener, Address: c.ListenAddress, Port: c.StoragePort, Serving: true,
			Authenticated: c.Secured(), Encrypted: c.NodeTLS.Internode == config.EncryptAll && !c.NodeTLS.Optional},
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
