package admin

import (
	"context"
	"fmt"
	"time"

	"helenus"
	"helenus/agent/admin/tableops"
	"helenus/agent/cluster"
	"helenus/agent/cluster/gossip"
	"helenus/agent/config/liveconfig"
	"helenus/agent/hint"
	"helenus/agent/network/wire"
	"helenus/agent/repair"
	"helenus/agent/repair/manual"
	"helenus/agent/repair/schedule"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/compact"
)

// repairHost implements schedule.Host.
type repairHost struct {
	subsystems Subsystems
	settings   *liveconfig.Settings
	tables     *tableops.Admin
	manual     *manual.Admin
}

// Repair implements schedule.Host.
func (h *repairHost) Repair(ctx context.Context, w schedule.Work) error {
	_, err := h.subsystems.Repairs.Run(ctx, repair.Session{Tables: w.Tables, Ranges: w.Ranges, Replicas: w.Replicas,
		Announced: repair.Announced{ID: w.Repair, Epoch: w.Epoch}, Limit: w.Limit})
	if wire.KindOf(err) == wire.Unreachable {
		return fmt.Errorf("%w: %w", schedule.ErrUnreachable, err)
	}
	return err
}

// Runs implements schedule.Host.
func (h *repairHost) Runs() []report.RepairRun { return h.manual.Runs() }

// Note implements schedule.Host.
func (h *repairHost) Note(id meta.RepairID, runs bool) { h.subsystems.Repairs.Note(id, runs) }

// LongestRequest implements schedule.Host.
func (h *repairHost) LongestRequest() time.Duration { return h.settings.LongestRequest() }

// CheckLoad implements schedule.Host.
func (h *repairHost) CheckLoad() error { return h.subsystems.Health.CheckLoad() }

// TombstonePressure implements schedule.Host.
func (h *repairHost) TombstonePressure(ctx context.Context) []*schema.Table {
	return h.tables.UnderTombstonePressure(ctx)
}

// Missing implements schedule.Host.
func (h *repairHost) Missing() map[*schema.Table][]token.Range {
	missing := map[*schema.Table][]token.Range{}
	for _, l := range h.subsystems.Store.Losses() {
		if len(l.Missing) > 0 {
			missing[l.Table] = l.Missing
		}
	}
	return missing
}

// StaleUntil implements schedule.Host.
func (h *repairHost) StaleUntil() (until time.Time) {
	for _, l := range h.subsystems.Store.UnrepairedLosses() {
		if at := time.Unix(max(l.StaleAt, l.AcceptedAt)+1, 0); at.After(until) {
			until = at
		}
	}
	return until
}

// HintWindow implements schedule.Host.
func (h *repairHost) HintWindow() time.Duration { return h.settings.Hints().Window }

// Repaired implements schedule.Host.
func (h *repairHost) Repaired(host helenus.HostID, table schema.TableID, before time.Time) {
	h.subsystems.Hints.Repaired(host, table, before)
}

// Missed implements schedule.Host.
func (h *repairHost) Missed() (out []schedule.Missed) {
	for _, f := range h.subsystems.Hints.Hosts() {
		for _, m := range f.Missed {
			out = append(out, schedule.Missed{Host: f.Host, Table: m.Table, Last: m.Last})
		}
	}
	return out
}

// diagnosed implements diagnose.Subsystems.
type diagnosed struct {
	subsystems Subsystems
	cluster    *cluster.Cluster
}

// ServesCQL implements diagnose.Subsystems.
func (d *diagnosed) ServesCQL() bool { return d.subsystems.Service.ServesClients() }

// ServesThrift implements diagnose.Subsystems.
func (d *diagnosed) ServesThrift() bool { return d.subsystems.Service.ThriftAddress() != "" }

// MemberCount implements diagnose.Subsystems.
func (d *diagnosed) MemberCount() int { return len(d.subsystems.Catalog.State().Nodes) }

// Mode implements diagnose.Subsystems.
func (d *diagnosed) Mode() report.Mode { return d.subsystems.Service.Mode() }

// DiskFaults implements diagnose.Subsystems.
func (d *diagnosed) DiskFaults() map[string]int { return d.subsystems.Store.DiskFaults() }

// FilterBytes implements diagnose.Subsystems.
func (d *diagnosed) FilterBytes() (bytes int64) {
	for _, t := range d.subsystems.Store.Tables() {
		bytes += t.FilterBytes
	}
	return bytes
}

// UnflushableTables implements diagnose.Subsystems.
func (d *diagnosed) UnflushableTables() []error { return d.subsystems.Store.UnflushableTables() }

// FlushErrors implements diagnose.Subsystems.
func (d *diagnosed) FlushErrors() []error { return d.subsystems.Store.FlushErrors() }

// LargestSSTable implements diagnose.Subsystems.
func (d *diagnosed) LargestSSTable() (table string, bytes int64) {
	for _, t := range d.subsystems.Store.TableStats() {
		if t.LargestFile > bytes {
			table = t.Table.QualifiedName()
			bytes = t.LargestFile
		}
	}
	return table, bytes
}

// Certificates implements diagnose.Subsystems.
func (d *diagnosed) Certificates() []report.HostCertificate { return d.cluster.Credentials.TLS.InUse() }

// Blocked implements diagnose.Subsystems.
func (d *diagnosed) Blocked(ctx context.Context) ([]helenus.HostID, error) {
	return d.cluster.Members.Blocked(ctx)
}

// RequestTroubles implements diagnose.Subsystems.
func (d *diagnosed) RequestTroubles() []report.RequestTrouble {
	return d.subsystems.Statements.Troubles()
}

// Outages implements diagnose.Subsystems.
func (d *diagnosed) Outages(period time.Duration) []gossip.Outages {
	return d.cluster.Gossip.Outages(period)
}

// AWS implements diagnose.Subsystems.
func (d *diagnosed) AWS() *report.AWS {
	if d.subsystems.Fleet == nil {
		return nil
	}
	return d.subsystems.Fleet.Status()
}

// storage implements diagnose.Storage.
type storage struct {
	store    *store.Store
	hints    *hint.Hints
	setAside SetAside
}

// SetAside is the data of the node that this one replaces on the same machine; see offline.SetAside.
type SetAside interface {
	// Bytes returns how much of it the node would delete to make space for a stream.
	Bytes() int64
}

// DataVolumes implements diagnose.Storage.
func (s *storage) DataVolumes() ([]store.Volume, error) { return s.store.Volumes() }

// StuckShare implements diagnose.Storage.
func (s *storage) StuckShare() float64 {
	var stuck, all int64
	for _, info := range s.store.Tables() {
		g := s.store.Garbage(info.Table.ID)
		all += g.GarbageBytes
		if g.Obstacle != compact.NoObstacle {
			stuck += g.GarbageBytes
		}
	}
	return float64(stuck) / float64(max(all, 1))
}

// MeasureSnapshots implements diagnose.Storage.
func (s *storage) MeasureSnapshots() error {
	_, err := s.store.Snapshots.Measure()
	return err
}

// ReclaimableBytes implements diagnose.Storage.
func (s *storage) ReclaimableBytes() int64 { return s.store.ReclaimableBytes() + s.setAside.Bytes() }

// Shortage implements diagnose.Storage.
func (s *storage) Shortage() *report.Shortage {
	x := s.store.Shortage()
	if x == nil {
		return nil
	}

	out := &report.Shortage{MissingBytes: x.MissingBytes, SnapshotBytes: x.PinnedGarbageBytes,
		PinnedBytes: x.PinnedBytes, UnownedBytes: x.UnownedBytes, DisabledGarbageBytes: x.DisabledGarbageBytes}
	for _, t := range s.store.Tables() {
		if t.FileBytes > out.LargestTableBytes && !meta.IsSystemKeyspace(t.Table.Keyspace) {
			out.LargestTable = t.Table.QualifiedName()
			out.LargestTableBytes = t.FileBytes
		}
	}
	return out
}

// DataDirBytes implements diagnose.Storage.
func (s *storage) DataDirBytes(excluded ...string) int64 {
	return s.store.UsageMeter.DataDirBytes(excluded...)
}

// HintBytes implements diagnose.Storage.
func (s *storage) HintBytes() (total int64) {
	for _, h := range s.hints.Hosts() {
		total += h.Bytes
	}
	return total
}

// CommitLogBytes implements diagnose.Storage.
func (s *storage) CommitLogBytes() (total, retained int64) {
	return s.store.LogDiskBytes(), s.store.Archive.RetainedBytes()
}
