// Package liveconfig holds the configuration that is in effect on a node, and lets operators change part of it at run
// time. A change applies either to one node until it restarts, or to all nodes through the cluster metadata.
//
// Resolve fills in the values that depend on the machine. Settings publishes the current configuration, the hint
// settings and the throttles. Loggers has the log level of each component. None of them depends on a running subsystem,
// so the agent creates them first; subsystems read them on each use.
package liveconfig

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"helenus/agent/config"
	"helenus/agent/coord"
	"helenus/agent/hint"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// Options configure Settings.
type Options struct {
	Config  config.Config   // as returned by Resolve
	Origins []config.Origin // the configuration as it was loaded
	Machine Machine         // the argument of Resolve
	Log     *slog.Logger
}

// Settings is the live configuration of a node. It is safe for concurrent use, and reads take no lock.
type Settings struct {
	Compaction Throttle
	Streaming  Throttle // all outbound streams
	InterDC    Throttle // streams to other datacenters, which also count toward Streaming

	opts        Options
	changing    checked.Mutex // serializes changes of live, handoff and the throttles
	waiting     int           // see PaceCompaction; guarded by changing
	adopted     meta.Epoch    // see Applied; guarded by changing
	subscribers []func(*config.Config)
	live        atomic.Pointer[live]
	handoff     atomic.Pointer[hint.Settings]
	traceShare  atomic.Uint64 // the bits of a float64
}

// New returns Settings with the values of opts.Config.
func New(opts Options) *Settings {
	s, c := &Settings{opts: opts}, &opts.Config
	s.live.Store(&live{Config: *c, changed: map[string]string{}})
	s.PaceCompaction(0)
	s.Streaming.set(c.StreamBytesPerSec)
	s.InterDC.set(c.InterDCStreamBytesPerSec)
	hints := c.Hints
	s.handoff.Store(&hints)
	return s
}

// Subscribe makes each change call update, one call at a time. It is for subsystems that keep a copy of a setting, and
// must be called before the node runs.
func (s *Settings) Subscribe(update func(*config.Config)) {
	s.subscribers = append(s.subscribers, update)
}

// Config returns an immutable snapshot of the current configuration. Use Hints for the hint settings.
func (s *Settings) Config() *config.Config { return &s.live.Load().Config }

// PaceCompaction reports how many compactions are waiting to start. If compaction_throughput is auto, the limit follows
// that backlog, so that compaction uses little of the disk while it keeps up, and more when it falls behind.
func (s *Settings) PaceCompaction(waiting int) {
	s.changing.Lock()
	defer s.changing.Unlock()
	s.waiting = waiting
	s.Compaction.set(compactionRate(s.Config(), s.opts.Machine.Cores, waiting))
}

// Hints returns the current hinted handoff settings.
func (s *Settings) Hints() hint.Settings { return *s.handoff.Load() }

// Timeouts returns the current request timeouts.
func (s *Settings) Timeouts() coord.Timeouts { return s.Config().Timeouts }

// LongestRequest returns the longest timeout of any request that reads or writes rows.
func (s *Settings) LongestRequest() time.Duration {
	t := &s.Config().Timeouts
	return max(t.Read, t.Range, t.Write, t.Counter, t.Contention)
}

// ThrottleStream blocks until bytes may be streamed to another node, or returns ctx.Err().
func (s *Settings) ThrottleStream(ctx context.Context, interDC bool, bytes int64) error {
	if interDC {
		if err := s.InterDC.Wait(ctx, bytes); err != nil {
			return err
		}
	}
	return s.Streaming.Wait(ctx, bytes)
}

// Handlers returns the operations that show and change settings. metadata must call Applied before Commit returns.
func (s *Settings) Handlers(metadata meta.Committer) operation.Handlers {
	return operation.Handlers{
		operation.Settings.By(s.list),
		operation.ChangeSetting.By(s.change),
		operation.PersistSetting.By(func(ctx context.Context, r report.SettingChange) (report.Settings, error) {
			return s.persist(ctx, r, metadata)
		}),
		operation.UnsetSetting.By(func(ctx context.Context, r report.SettingRemoval) (report.Settings, error) {
			return s.unset(ctx, r, metadata)
		}),
		operation.HintSettings.By(s.hintSettings),
		operation.ChangeHints.By(func(_ context.Context, r report.HintChange) (report.HintSettings, error) {
			return s.changeHints(r, metadata.State())
		}),
		operation.GetTraceProbability.By(s.traceProbability),
		operation.SetTraceProbability.By(s.setTraceProbability),
	}
}
