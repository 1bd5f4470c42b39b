package liveconfig

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/hint"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/meta"
)

// hot describes a setting that can be changed at run time.
type hot struct {
	// text formats the current value. amount, which may be nil, returns it as a number: milliseconds, bytes, bytes per
	// second or a count.
	text   func(s *Settings) string
	amount func(s *Settings) int64
	// apply puts a new value into effect. It is needed for settings that are also stored outside the Config, such as
	// throttles and hint settings, and is nil for all others.
	apply func(s *Settings, next *config.Config)

	guardrail bool
}

func hotDuration(pick func(*config.Config) time.Duration) hot {
	return hot{
		text:   func(s *Settings) string { return millisText(pick(&s.live.Load().Config)) },
		amount: func(s *Settings) int64 { return pick(&s.live.Load().Config).Milliseconds() },
	}
}

func millisText(d time.Duration) string { return fmt.Sprintf("%dms", d.Milliseconds()) }

// hotRate describes the limit of a Throttle.
func hotRate(of func(*Settings) *Throttle, pick func(*Settings, *config.Config) int64) hot {
	return hot{
		text:   func(s *Settings) string { return bytesize.Exact(of(s).BytesPerSec()) + "/s" },
		amount: func(s *Settings) int64 { return of(s).BytesPerSec() },
		apply:  func(s *Settings, next *config.Config) { of(s).set(pick(s, next)) },
	}
}

// hotLimit describes a limit or a threshold.
func hotLimit(pick func(*config.Config) any) hot {
	return hot{
		text: func(s *Settings) string { return fmt.Sprint(pick(&s.live.Load().Config)) },
	}
}

// withGuardrails adds every guardrail to all.
func withGuardrails(all map[string]hot) map[string]hot {
	for name := range (config.Guardrails{}).Values() {
		all[name] = hot{
			text: func(s *Settings) string { return s.live.Load().Guardrails.Values()[name] },

			guardrail: true,
		}
	}
	return all
}

// hotSettings returns all settings that can be changed at run time, by name.
func hotSettings() map[string]hot {
	return withGuardrails(map[string]hot{
		"read_request_timeout":  hotDuration(func(c *config.Config) time.Duration { return c.Timeouts.Read }),
		"range_request_timeout": hotDuration(func(c *config.Config) time.Duration { return c.Timeouts.Range }),
		"write_request_timeout": hotDuration(func(c *config.Config) time.Duration { return c.Timeouts.Write }),
		"counter_write_request_timeout": hotDuration(func(c *config.Config) time.Duration {
			return c.Timeouts.Counter
		}),
		"cas_contention_timeout":   hotDuration(func(c *config.Config) time.Duration { return c.Timeouts.Contention }),
		"truncate_request_timeout": hotDuration(func(c *config.Config) time.Duration { return c.Timeouts.Truncate }),
		"slow_query_log_timeout":   hotDuration(func(c *config.Config) time.Duration { return c.SlowStatement }),
		"request_timeout":          hotDuration(func(c *config.Config) time.Duration { return c.RequestTimeout }),
		// Corrupt SSTables.
		"auto_heal":             hotLimit(func(c *config.Config) any { return c.AutoHeal }),
		"sstable_scan_interval": hotDuration(func(c *config.Config) time.Duration { return c.SSTableScanInterval }),
		// Limits on clients.
		"native_transport_max_concurrent_connections": hotLimit(func(c *config.Config) any {
			return c.ConnectionsMax
		}),
		"native_transport_max_concurrent_connections_per_ip": hotLimit(func(c *config.Config) any {
			return c.ConnectionsPerIPMax
		}),
		"native_transport_max_request_data_in_flight_per_ip": hotLimit(func(c *config.Config) any {
			return bytesize.Exact(c.InFlightPerAddrBytesMax)
		}),
		"native_transport_idle_timeout": hotLimit(func(c *config.Config) any {
			return millisText(c.NativeIdleTimeout)
		}),
		"native_transport_rate_limiting_enabled": hotLimit(func(c *config.Config) any {
			return c.RateLimiting
		}),
		"native_transport_max_requests_per_second": hotLimit(func(c *config.Config) any {
			return c.RequestsPerSecondMax
		}),
		"native_transport_allow_older_protocols": hotLimit(func(c *config.Config) any {
			return c.AllowOlderProtocols
		}),
		"native_transport_max_requests_per_second_per_role": hotLimit(func(c *config.Config) any {
			return c.RoleRequestsPerSecondMax
		}),
		// The partition denylist.
		"partition_denylist_enabled":   hotLimit(func(c *config.Config) any { return c.Denylist.Enabled }),
		"denylist_reads_enabled":       hotLimit(func(c *config.Config) any { return c.Denylist.Reads }),
		"denylist_writes_enabled":      hotLimit(func(c *config.Config) any { return c.Denylist.Writes }),
		"denylist_range_reads_enabled": hotLimit(func(c *config.Config) any { return c.Denylist.RangeReads }),
		"denylist_max_keys_per_table":  hotLimit(func(c *config.Config) any { return c.Denylist.KeysPerTableMax }),
		"denylist_max_keys_total":      hotLimit(func(c *config.Config) any { return c.Denylist.KeysMax }),
		// Thresholds for tombstones and large partitions.
		"tombstone_warn_threshold":    hotLimit(func(c *config.Config) any { return c.TombstoneWarn }),
		"tombstone_failure_threshold": hotLimit(func(c *config.Config) any { return c.TombstoneFail }),
		"compaction_tombstone_warning_threshold": hotLimit(func(c *config.Config) any {
			return c.Partitions.WarnTombstones
		}),
		"compaction_large_partition_warning_threshold": hotLimit(func(c *config.Config) any {
			return bytesize.Exact(c.Partitions.WarnBytes)
		}),
		"max_top_size_partition_count": hotLimit(func(c *config.Config) any { return c.Partitions.ListedMax }),
		"min_tracked_partition_size": hotLimit(func(c *config.Config) any {
			return bytesize.Exact(c.Partitions.ListedBytesMin)
		}),
		"incremental_backups": {
			text: func(s *Settings) string { return fmt.Sprint(s.live.Load().IncrementalBackups) },
		},
		"compaction_throughput": hotRate(func(s *Settings) *Throttle { return &s.Compaction },
			func(s *Settings, c *config.Config) int64 { return compactionRate(c, s.opts.Machine.Cores, s.waiting) }),
		"stream_throughput_outbound": hotRate(func(s *Settings) *Throttle { return &s.Streaming },
			func(_ *Settings, c *config.Config) int64 { return c.StreamBytesPerSec }),
		"inter_dc_stream_throughput_outbound": hotRate(func(s *Settings) *Throttle { return &s.InterDC },
			func(_ *Settings, c *config.Config) int64 { return c.InterDCStreamBytesPerSec }),
		"concurrent_compactors": {
			text:   func(s *Settings) string { return fmt.Sprint(s.live.Load().ConcurrentCompactors) },
			amount: func(s *Settings) int64 { return int64(s.live.Load().ConcurrentCompactors) },
		},
		"column_index_size": {
			text:   func(s *Settings) string { return bytesize.Exact(s.live.Load().ColumnIndexBytes) },
			amount: func(s *Settings) int64 { return s.live.Load().ColumnIndexBytes },
		},
		"default_keyspace_rf": {
			text:   func(s *Settings) string { return fmt.Sprint(s.live.Load().DefaultKeyspaceRF) },
			amount: func(s *Settings) int64 { return int64(s.live.Load().DefaultKeyspaceRF) },
		},
		"batchlog_replay_throttle": {
			text:   func(s *Settings) string { return bytesize.Exact(s.live.Load().Timeouts.BatchBytesPerSec) },
			amount: func(s *Settings) int64 { return s.live.Load().Timeouts.BatchBytesPerSec },
		},
		"hinted_handoff_enabled": {
			text: func(s *Settings) string { return fmt.Sprint(s.handoff.Load().Enabled) },
			apply: func(s *Settings, next *config.Config) {
				s.changeHandoff(report.HintChange{Enabled: &next.Hints.Enabled})
			},
		},
		"max_hint_window": {
			text:   func(s *Settings) string { return millisText(s.handoff.Load().Window) },
			amount: func(s *Settings) int64 { return s.handoff.Load().Window.Milliseconds() },
			apply: func(s *Settings, next *config.Config) {
				millis := next.Hints.Window.Milliseconds()
				s.changeHandoff(report.HintChange{WindowMillis: &millis})
			},
		},
		"hinted_handoff_throttle": {
			text:   func(s *Settings) string { return bytesize.Exact(s.handoff.Load().BytesPerSec) },
			amount: func(s *Settings) int64 { return s.handoff.Load().BytesPerSec },
			apply: func(s *Settings, next *config.Config) {
				kib := next.Hints.BytesPerSec >> 10
				s.changeHandoff(report.HintChange{ThrottleKiBPerSec: &kib})
			},
		},
	})
}

// List returns every setting with its effective value and its origin.
func (s *Settings) List() []report.Setting {
	now := s.live.Load()
	decided := resolvedValues(&s.opts.Config)
	hot := hotSettings()
	out := []report.Setting{}
	for _, o := range s.opts.Origins {
		one := report.Setting{Name: o.Name, Value: o.Value, From: now.origin(o.Name, o.From)}
		if v, ok := decided[o.Name]; ok {
			one.Value = v
		}
		if h, ok := hot[o.Name]; ok {
			one.Hot = true
			one.Value = h.text(s)
			one.Guardrail = h.guardrail
			if h.amount != nil {
				n := h.amount(s)
				one.Amount = &n
			}
		}
		out = append(out, one)
	}
	return out
}

func (s *Settings) list(context.Context, report.Empty) (report.Settings, error) {
	return report.Settings{Settings: s.List()}, nil
}

func (s *Settings) hintSettings(context.Context, report.Empty) (report.HintSettings, error) {
	return reportHints(s.handoff.Load()), nil
}

func reportHints(s *hint.Settings) report.HintSettings {
	out := report.HintSettings{
		Enabled:             s.Enabled,
		Paused:              s.Paused,
		DisabledDatacenters: []string{},
		WindowMillis:        s.Window.Milliseconds(),
		ThrottleKiBPerSec:   s.BytesPerSec >> 10,
	}
	for _, dc := range s.DisabledDCs {
		out.DisabledDatacenters = append(out.DisabledDatacenters, string(dc))
	}
	slices.Sort(out.DisabledDatacenters)
	return out
}

// The largest hint window (a year) and hint throttle (1 TiB/s) that an operator can set.
const (
	hintWindowMax   = 365 * 24 * time.Hour
	hintThrottleMax = 1 << 30 // KiB
)

func (s *Settings) changeHints(r report.HintChange, state *meta.State) (report.HintSettings, error) {
	if w := r.WindowMillis; w != nil && (*w < 0 || *w > hintWindowMax.Milliseconds()) {
		return report.HintSettings{}, report.Errorf(report.Invalid,
			"hint window must be between 0 and one year, got %d ms", *w)
	}
	if k := r.ThrottleKiBPerSec; k != nil && (*k < 0 || *k > hintThrottleMax) {
		return report.HintSettings{}, report.Errorf(report.Invalid,
			"invalid hint throttle %d KiB/s: must be between 0 and %d", *k, hintThrottleMax)
	}
	if dc := r.Datacenter; dc != nil && !slices.Contains(state.Topology.Datacenters(), helenus.Datacenter(dc.Name)) {
		return report.HintSettings{}, report.Errorf(report.NotFound, "unknown datacenter %s", dc.Name)
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	hints := s.changeHandoff(r)
	was := s.live.Load()
	changed := maps.Clone(was.changed)
	for name, given := range map[string]bool{
		"hinted_handoff_enabled":  r.Enabled != nil,
		"max_hint_window":         r.WindowMillis != nil,
		"hinted_handoff_throttle": r.ThrottleKiBPerSec != nil,
	} {
		if given {
			changed[name] = hotSettings()[name].text(s)
		}
	}
	s.publishLocked(was.persisted, changed)
	return reportHints(hints), nil
}

// changeHandoff applies r atomically and returns the new hint settings. s.changing must be held.
func (s *Settings) changeHandoff(r report.HintChange) *hint.Settings {
	next := *s.handoff.Load()
	if r.Enabled != nil {
		next.Enabled = *r.Enabled
	}
	if r.Paused != nil {
		next.Paused = *r.Paused
	}
	if r.WindowMillis != nil {
		next.Window = time.Duration(*r.WindowMillis) * time.Millisecond
	}
	if r.ThrottleKiBPerSec != nil {
		next.BytesPerSec = *r.ThrottleKiBPerSec << 10
	}
	if dc := r.Datacenter; dc != nil {
		next.DisabledDCs = slices.DeleteFunc(slices.Clone(next.DisabledDCs),
			func(d helenus.Datacenter) bool { return string(d) == dc.Name })
		if !dc.Enabled {
			next.DisabledDCs = append(next.DisabledDCs, helenus.Datacenter(dc.Name))
		}
	}
	s.handoff.Store(&next)
	return &next
}
