package jmxadmin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

func (n *Node) settingHandlers() operation.Handlers {
	service := func(name string) func(context.Context, report.Empty) (report.Service, error) {
		return func(ctx context.Context, _ report.Empty) (report.Service, error) {
			running, err := attribute[bool](ctx, n, name)
			return report.Service{Running: running}, err
		}
	}
	return operation.Handlers{
		operation.Settings.By(n.settings), operation.ChangeSetting.By(n.changeSetting),
		operation.StatusBinary.By(service("NativeTransportRunning")),
		operation.StatusGossip.By(service("GossipRunning")),
		operation.ChangeHints.By(n.pauseHints),
	}
}

// pauseHints pauses or resumes the delivery of hints, and refuses other changes of their settings.
func (n *Node) pauseHints(ctx context.Context, r report.HintChange) (report.HintSettings, error) {
	if err := n.accept(r, "paused"); err != nil {
		return report.HintSettings{}, err
	}
	if r.Paused == nil {
		return report.HintSettings{}, n.lacks("reading whether the delivery of hints is paused")
	}

	change := "resumeDispatch"
	if *r.Paused {
		change = "pauseDispatch"
	}

	out := report.HintSettings{Paused: *r.Paused, DisabledDatacenters: []string{},
		Unmeasured: report.Unmeasured{"disabled_datacenters", "throttle_kib_per_sec"}}
	b := n.batch()
	b.invoke(nil, hintsBean, change)
	b.get(&out.Enabled, proxyBean, "HintedHandoffEnabled")
	b.get(&out.WindowMillis, proxyBean, "MaxHintWindow")
	err := b.run(ctx)
	return out, err
}

// The units of a setting's value.
const (
	unitRate   = "B/s"
	unitMillis = "ms"
	unitCount  = ""
	unitSwitch = "switch"
)

// megabit is the number of bytes in a megabit.
const megabit = 125_000

// setting is an attribute of the storage service that stands for a setting of cassandra.yaml.
type setting struct {
	name, unit string
	attribute  string
	scale      int64 // the attribute's unit, in the setting's
	// From 4.1 on, a rate need not be a whole number in the attribute's unit. precise then has it in MiB/s, and
	// mebibytes sets it in those.
	precise, mebibytes string
}

func compactionThroughput() setting {
	return setting{"compaction_throughput", unitRate, "CompactionThroughputMbPerSec", bytesize.MiB,
		"CompactionThroughtputMibPerSecAsDouble", ""} //nolint:misspell // Cassandra's name
}

func knownSettings() []setting {
	timeout := func(name, attribute string) setting {
		return setting{name: name, unit: unitMillis, attribute: attribute, scale: 1}
	}
	stream := func(name, prefix string) setting {
		return setting{name, unitRate, prefix + "MbPerSec", megabit, prefix + "MebibytesPerSecAsDouble",
			prefix + "MebibytesPerSec"}
	}
	entire := func(name, prefix string) setting {
		attribute := "EntireSSTable" + prefix + "MebibytesPerSec"
		return setting{"entire_sstable_" + name, unitRate, attribute, bytesize.MiB, attribute + "AsDouble", ""}
	}
	return []setting{
		timeout("cas_contention_timeout", "CasContentionTimeout"),
		compactionThroughput(),
		{name: "concurrent_compactors", unit: unitCount, attribute: "ConcurrentCompactors", scale: 1},
		timeout("counter_write_request_timeout", "CounterWriteRpcTimeout"),
		entire("inter_dc_stream_throughput_outbound", "InterDCStreamThroughput"),
		entire("stream_throughput_outbound", "StreamThroughput"),
		{name: "incremental_backups", unit: unitSwitch, attribute: "IncrementalBackupsEnabled"},
		stream("inter_dc_stream_throughput_outbound", "InterDCStreamThroughput"),
		timeout("range_request_timeout", "RangeRpcTimeout"),
		timeout("read_request_timeout", "ReadRpcTimeout"),
		timeout("request_timeout", "RpcTimeout"),
		stream("stream_throughput_outbound", "StreamThroughput"),
		timeout("truncate_request_timeout", "TruncateRpcTimeout"),
		timeout("write_request_timeout", "WriteRpcTimeout"),
	}
}

// setting adds the call that reads a setting. The function that it returns gives the setting once the batch has run.
// Its Value is empty if the node lacks it.
func (b *batch) setting(s setting) func() report.Setting {
	var on bool
	var number *float64
	switch {
	case s.unit == unitSwitch:
		b.get(&on, storageBean, s.attribute)
	case s.precise != "" && b.version >= v4_1:
		s.scale = bytesize.MiB
		b.get(&number, storageBean, s.precise)
	default:
		b.get(&number, storageBean, s.attribute).optional()
	}
	return func() report.Setting {
		out := report.Setting{Name: s.name, From: "JMX", Hot: true}
		if number != nil {
			out.Amount = new(int64(math.Round(*number * float64(s.scale))))
		}
		switch {
		case s.unit == unitSwitch:
			out.Value = strconv.FormatBool(on)
		case number == nil:
		case s.unit == unitRate:
			out.Value = bytesize.Exact(*out.Amount) + "/s"
		default:
			out.Value = fmt.Sprintf("%d%s", *out.Amount, s.unit)
		}
		return out
	}
}

func (n *Node) settings(ctx context.Context, _ report.Empty) (out report.Settings, err error) {
	b, values := n.batch(), []func() report.Setting{}
	for _, s := range knownSettings() {
		values = append(values, b.setting(s))
	}
	err = b.run(ctx)
	for _, value := range values {
		if s := value(); s.Value != "" {
			out.Settings = append(out.Settings, s)
		}
	}
	return out, err
}

func (n *Node) changeSetting(ctx context.Context, r report.SettingChange) (report.Settings, error) {
	known := knownSettings()
	i := slices.IndexFunc(known, func(s setting) bool { return s.name == r.Name })
	if i < 0 {
		return report.Settings{}, report.Errorf(report.Unsupported,
			"ctl cannot change %s on Apache Cassandra; ctl config get lists the settings that it can", r.Name)
	}
	attribute, value, ok := n.parseSetting(known[i], r.Value)
	if !ok {
		return report.Settings{}, report.Errorf(report.Invalid,
			"%q is not a valid value of %s on Apache Cassandra %s; ctl config get shows its form", r.Value, r.Name,
			n.release)
	}
	if err := n.setAttribute(ctx, attribute, value); err != nil {
		return report.Settings{}, err
	}
	all, err := n.settings(ctx, report.Empty{})
	all.Settings = slices.DeleteFunc(all.Settings, func(s report.Setting) bool { return s.Name != r.Name })
	return all, err
}

// parseSetting returns the attribute and the value that give a setting the value in text.
func (n *Node) parseSetting(s setting, text string) (attribute string, value any, ok bool) {
	switch s.unit {
	case unitSwitch:
		on, err := strconv.ParseBool(text)
		return s.attribute, on, err == nil
	case unitMillis:
		d, err := time.ParseDuration(text)
		return s.attribute, d.Milliseconds(), err == nil && d >= 0
	case unitCount:
		count, err := strconv.ParseInt(text, 10, 32)
		return s.attribute, int(count), err == nil
	}
	bytes, ok := bytesize.Parse(strings.TrimSuffix(text, "/s"))
	if s.mebibytes != "" && n.version >= v4_1 && bytes%bytesize.MiB == 0 {
		s.attribute, s.scale = s.mebibytes, bytesize.MiB
	}
	// A limit is rounded up, because zero would mean no limit.
	whole := (bytes + s.scale - 1) / s.scale
	return s.attribute, int(whole), ok && whole >= 0 && whole <= math.MaxInt32
}
