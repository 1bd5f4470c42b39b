package health

import (
	"math"
	"time"

	"helenus"
	"helenus/agent/cluster/gossip"
	"helenus/internal/adminapi/report"
	"helenus/store"
)

// measuredFill is how full the data volumes were at some time.
type measuredFill struct {
	gossip.DiskFill
	at time.Time
}

// DiskFillOf returns how full a node's data volumes were when it last advertised that, or nil. It reads no disk, so
// that ctl status also works on a node whose disk hangs.
func (m *Monitor) DiskFillOf(id helenus.HostID) *report.DiskFill {
	e := m.opts.Gossip.Snapshot().Endpoint(id)
	if e == nil {
		return nil
	}
	fill, ok := e.DiskFill()
	if !ok {
		return nil
	}

	out := &report.DiskFill{UsedPercent: fill.UsedPercent}
	if fill.Measured {
		out.NeededPercent = &fill.NeededPercent
	}
	return out
}

// measureFill updates the figures that Advertise announces, and reports whether they have changed. It visits all
// SSTables, so it does nothing if the figures are recent: every change of the metadata causes a call.
func (m *Monitor) measureFill() bool {
	before := m.fill.Load()
	if before != nil && time.Since(before.at) < advertisePeriod/2 {
		return false
	}

	volumes, err := m.opts.Store.Volumes()
	if err != nil || len(volumes) == 0 {
		return false // the rule disk-space of ctl doctor reports the error
	}

	fill := fillOf(volumes)
	m.fill.Store(&measuredFill{fill, time.Now()})
	return before == nil || before.DiskFill != fill
}

func (m *Monitor) advertisedFill() *gossip.DiskFill {
	if fill := m.fill.Load(); fill != nil {
		return &fill.DiskFill
	}
	return nil
}

func fillOf(volumes []store.Volume) gossip.DiskFill {
	var total, used, needed float64
	measured := true
	for _, v := range volumes {
		total += float64(v.TotalBytes)
		used += float64(v.TotalBytes - v.FreeBytes)
		needed += float64(v.NeededBytes())
		measured = measured && v.Measured
	}

	percent := func(bytes float64) int { return int(math.Round(100 * bytes / max(total, 1))) }
	return gossip.DiskFill{UsedPercent: percent(used), NeededPercent: percent(min(needed, used)), Measured: measured}
}
