// Package daemon runs an agent as an operating system process: it parses the command line, loads the
// configuration, tunes the Go runtime and notifies systemd. It also implements "helenus-agent init", "join",
// "recover" and "ring".
//
// cmd/helenus-agent calls Run, and so do the end-to-end tests that need an agent with another clock.
package daemon

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"
	_ "time/tzdata" // for time zone names in CQL literals, on hosts without zoneinfo

	"helenus"
	"helenus/agent"
	"helenus/agent/admin/diagnose"
	"helenus/agent/admin/history"
	"helenus/agent/admin/httpapi"
	"helenus/agent/config"
	"helenus/agent/config/liveconfig"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/adminapi/adminsocket"
	"helenus/internal/elastic"
	"helenus/internal/escape"
	"helenus/internal/metrics"
	"helenus/internal/stall"
	"helenus/internal/textfile"
	"helenus/internal/vfs"
)

// Program is what a build of helenus-agent consists of, apart from its command line.
type Program struct {
	Version string           // identifies the build
	Now     func() time.Time // the node's clock
	// Thresholds are zero, except in tests that scale them down with the data.
	Thresholds platform.Thresholds
}

// runNode runs a node until ctx ends. args is the command line that x was parsed from.
func (p Program) runNode(ctx context.Context, x *nodeFlags, args []string) error {
	loaded, log, err := start(x.file, x.set)
	if err == nil {
		err = helenus.Misconfigured(requireConfig(x.file, loaded))
	}
	if err == nil {
		err = helenus.Misconfigured(applyImagePassword(&loaded.Config, log))
	}
	if err != nil {
		return err
	}

	env, err := p.environment(x.file, loaded, log)
	if err != nil {
		return err
	}
	env.Reload = func() (*config.Loaded, error) { return load(x.file, x.set) }
	env.CheckRestart = restartCheck(args)
	return runAgent(ctx, loaded.Config, env)
}

// environment tunes the Go runtime, and returns this machine as the surroundings of a node. file is its configuration.
func (p Program) environment(file string, loaded *config.Loaded, log *slog.Logger) (platform.Env, error) {
	host := machine(&loaded.Config)
	limitHeap(liveconfig.HeapLimitBytes(loaded.Config, host.MemoryBytes))
	scheduler := newScheduler(host.Cores, liveconfig.BackgroundThreads(loaded.Config, host))

	aws, err := cloudOf(&loaded.Config)
	if err != nil {
		return platform.Env{}, err
	}

	dirs := slices.Concat(loaded.Config.DataDirectories, []string{loaded.Config.CommitLogDirectory})
	env := platform.Env{
		FS:           vfs.NewPaced(),
		Net:          platform.RealNet(),
		Now:          p.Now,
		Zone:         time.Local,
		Rand:         random,
		Log:          log,
		Metrics:      metrics.New(),
		Build:        p.Version,
		PID:          os.Getpid(),
		MemoryBytes:  host.MemoryBytes,
		Pressure:     httpapi.MeasurePressure,
		Host:         func(address netip.Addr) history.Host { return httpapi.MeasureHost(dirs, address) },
		OpenFilesMax: openFilesMax(),
		System:       diagnose.NewLinux(),
		Scheduler:    scheduler,
		Cores:        host.Cores,
		ListenSocket: adminsocket.Listen,
		ReadFile:     beside(file),
		CheckPrivate: func(name string) error { return checkPrivateFile(resolve(file, name)) },
		HostNames:    platform.LookUpHostNames,
		Cloud:        aws,
		OpenBucket:   bucketOpener(file),
		HTTPProxy:    http.ProxyFromEnvironment,
		Origins:      loaded.Origins,
		Thresholds:   p.Thresholds,
	}
	return env, env.Metrics.Register(httpapi.HostMetrics(dirs)...)
}

// runAgent creates an agent, runs it until it stops, and closes it.
func runAgent(ctx context.Context, cfg config.Config, env platform.Env) error {
	env.Stalls = stall.NewMeter()
	a, err := agent.New(cfg, env)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return helenus.Misconfigured(err)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go env.Stalls.Run(ctx)
	go func() {
		if err := notifyReady(ctx, a); err != nil {
			env.Log.Warn("cannot notify systemd of readiness", "error", err)
		}
	}()
	err = a.Run(ctx)
	env.Log.Info("stopping")
	return errors.Join(err, a.Close())
}

// start loads the configuration and returns it with the logger that it describes.
func start(file string, set overrides) (*config.Loaded, *slog.Logger, error) {
	loaded, err := load(file, set)
	if err == nil {
		err = helenus.Misconfigured(checkPrivate(file, &loaded.Config))
	}
	if err != nil {
		return nil, nil, err
	}
	log := slog.New(logHandler(os.Stderr, loaded.Config))
	for _, note := range loaded.Notes {
		log.Info(note)
	}
	warnOfUnknownZone(log, os.Getenv("TZ"))
	return loaded, log, nil
}

// machine measures the host. It must be called before addProcs.
func machine(cfg *config.Config) liveconfig.Machine {
	env := platform.Env{FS: vfs.NewReal(), Cores: runtime.GOMAXPROCS(0), MemoryBytes: httpapi.MemoryBytes()}
	return env.Machine(cfg)
}

// logHandler returns a handler that writes to w in the configured format and level.
func logHandler(w io.Writer, cfg config.Config) slog.Handler {
	w = escape.NewWriter(w) // slog escapes line breaks, but not all other control characters
	var o slog.HandlerOptions
	var level slog.Level
	if err := level.UnmarshalText([]byte(cfg.LogLevel)); err == nil { // config has validated the name
		o.Level = level
	}
	if cfg.LogFormat == config.LogJSON {
		return slog.NewJSONHandler(w, &o)
	}
	return slog.NewTextHandler(w, &o)
}

// collectorPercent is the default GOGC. Memtables and the block cache are off-heap, so the live heap is only a few MiB,
// and at Go's default of 100 a busy node would collect it a hundred times per second.
const collectorPercent = 400

// limitHeap tunes the garbage collector to run rarely while the heap is small, and as often as needed near the limit.
// GOGC and GOMEMLIMIT take precedence.
func limitHeap(bytes int64) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(collectorPercent)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(bytes)
	}
}

// newScheduler returns the scheduler for elastic work. It raises GOMAXPROCS, so that such work does not occupy a
// processor that a short request could use. The GOMAXPROCS variable takes precedence, and then only one is kept free.
func newScheduler(cores, backgroundThreads int) *elastic.Scheduler {
	procs := cores - 1
	if os.Getenv("GOMAXPROCS") == "" {
		procs = max(cores, backgroundThreads)
		runtime.GOMAXPROCS(cores + procs)
	}
	return elastic.New(elastic.OS{}, cores, procs)
}

// beside returns a function that reads files, resolving relative names against the directory of the configuration file.
func beside(config string) func(name string) ([]byte, error) {
	return func(name string) ([]byte, error) {
		data, err := textfile.Read(resolve(config, name))
		if text, replace := imageLocation(!errors.Is(err, fs.ErrNotExist)); replace && name == locationName {
			return []byte(text), nil
		}
		return data, err
	}
}

func resolve(config, name string) string {
	if filepath.IsAbs(name) {
		h, _ := findHome() // load has reported any error
		return h.relocate(name)
	}
	return filepath.Join(filepath.Dir(config), name)
}

// checkPrivate returns an error if every local user may access the gossip key or the node's key. A file that cannot be
// read is reported when the node loads it.
func checkPrivate(file string, c *config.Config) error {
	keys := []string{ca.Store{DataDir: c.DataDirectories[0]}.KeyFile()}
	if c.GossipKeyFile != "" {
		keys = append(keys, resolve(file, c.GossipKeyFile))
	}
	for _, name := range keys {
		if err := checkPrivateFile(name); err != nil {
			return fmt.Errorf("the key in %w", err)
		}
	}
	return nil
}

func checkPrivateFile(name string) error {
	if info, _ := os.Stat(name); info != nil && info.Mode().Perm()&0o007 != 0 {
		return fmt.Errorf("%s is accessible to all users; run `chmod o= %[1]s`", name)
	}
	return nil
}

// load reads the configuration. Its errors are permanent, unless an address is missing that the host may yet get.
func load(file string, set map[string]string) (*config.Loaded, error) {
	h, err := findHome()
	if err != nil {
		return nil, helenus.Misconfigured(err)
	}

	noAddress := false
	src := config.Sources{FileName: file, Env: os.Environ(), Flags: set, Relocate: h.relocate,
		HostAddress: func(name string, preferIPv6 bool) (netip.Addr, error) {
			address, err := hostAddress(name, preferIPv6)
			noAddress = noAddress || err != nil
			return address, err
		}}
	if file != "" {
		text, err := textfile.Read(file)
		if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("configuration file %s does not exist; create it with `helenus-agent init` or "+
				"`helenus-agent join`, or see docs/operations/configuration.md", file)
		}
		if err != nil {
			return nil, helenus.Misconfigured(err)
		}
		src.File = text
	}
	loaded, err := config.Load(src)
	if noAddress {
		return nil, err
	}
	return loaded, helenus.Misconfigured(err)
}

// random fills b. crypto/rand crashes the process rather than return an error.
func random(b []byte) { _, _ = crand.Read(b) }

// openFilesMax returns RLIMIT_NOFILE, which the Go runtime has already raised to the hard limit, or 0 if it is unknown.
func openFilesMax() int {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0
	}
	return int(min(l.Cur, 1<<30))
}

// warnOfUnknownZone warns about a TZ value that Go silently treats as UTC, such as the POSIX form JST-9.
func warnOfUnknownZone(log *slog.Logger, tz string) {
	tz = strings.TrimPrefix(tz, ":")
	if _, err := time.LoadLocation(tz); err != nil && !strings.HasPrefix(tz, "/") {
		log.Warn("unknown time zone in TZ, using UTC; set a name such as Asia/Tokyo", "TZ", tz)
	}
}
