package health

import (
	"fmt"
	"log/slog"
	"math"

	"helenus/agent/cluster/gossip"
	"helenus/agent/config"
	"helenus/internal/bytesize"
	"helenus/internal/cql/schema"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file has the storage guardrails. The guardrails on statements are in agent/query.

// CheckPartition logs a partition written by a flush or a compaction if it exceeds a threshold. As in Cassandra, the
// failure threshold rejects nothing, because the writes were acknowledged long ago.
func CheckPartition(p sstable.WrittenPartition, cfg *config.Config, log *slog.Logger) {
	limits, large := &cfg.Guardrails.Storage, &cfg.Partitions
	if exceeds(p.SizeBytes, int(large.WarnBytes)) || exceeds(p.Tombstones, large.WarnTombstones) {
		log.Warn("writing large partition", "table", p.Table.QualifiedName(), "key", keyField(p.Table, p.Key),
			"size", bytesize.Format(p.SizeBytes), "tombstones", p.Tombstones, "file", p.File.String())
	}
	guardPartition(log, &p, limits.PartitionBytes, p.SizeBytes,
		"Guardrail partition_size violated: Partition of %s has size %d, this exceeds the %s "+
			"threshold of %d. Too large partitions can cause performance problems.")
	guardPartition(log, &p, limits.PartitionTombstones, p.Tombstones,
		"Guardrail partition_tombstones violated: Partition of %s has %d "+
			"tombstones, this exceeds the %s threshold of %d. "+
			"Partitions with too many tombstones can cause performance problems.")
}

func guardPartition(logger *slog.Logger, p *sstable.WrittenPartition, threshold [2]int, n int64, format string) {
	log := logger.Error
	kind := "failure"
	limit := threshold[1]
	if !exceeds(n, limit) {
		log = logger.Warn
		kind = "warning"
		limit = threshold[0]
	}
	if exceeds(n, limit) {
		// Unlike in Cassandra, the key is a field, because only then is it kept from the console and ctl bundle.
		log(fmt.Sprintf(format, fmt.Sprintf("%s on sstable %v", p.Table.QualifiedName(), p.File), n, kind, limit),
			"key", keyField(p.Table, p.Key))
	}
}

// LogHeavyRead logs a read that exceeded a tombstone threshold on this node; see store.Options.HeavyRead.
func LogHeavyRead(c *row.Command, r store.HeavyRead, suppressed int, log *slog.Logger) {
	key := "(range scan)"
	if len(c.Keys) > 0 {
		key = keyField(c.Table, c.Keys[0].Bytes)
	}
	message := "read exceeded tombstone_warn_threshold"
	if r.Failed {
		message = "read aborted at tombstone_failure_threshold"
	}
	log.Warn(message, "table", c.Table.QualifiedName(), "key", key, "partitions", len(c.Keys), "live_rows", r.Rows,
		"tombstones", r.WithinGrace(), "suppressed", suppressed)
}

func keyField(t *schema.Table, key []byte) string {
	return fmt.Sprintf("%.200s", t.FormatKey(key))
}

func exceeds(n int64, limit int) bool { return limit > 0 && n > int64(limit) }

// measureDisk returns this node's disk usage level for gossip, and logs when it crosses a threshold. The level is empty
// if no threshold has been set since startup.
func (m *Monitor) measureDisk() gossip.DiskUsage {
	before, _ := m.diskUsage.Load().(gossip.DiskUsage)
	limits := &m.opts.Settings.Config().Guardrails.Storage
	if max(limits.DiskPercent[0], limits.DiskPercent[1]) <= 0 {
		if before == "" {
			return ""
		}
		m.diskUsage.Store(gossip.DiskUnmeasured)
		return gossip.DiskUnmeasured
	}

	free, _, err := m.opts.Store.Space()
	if err != nil {
		return before
	}

	// Files of other programs count neither as used nor as available.
	files := m.opts.Store.LoadBytes()
	total := files + free
	if limits.DiskBytesMax > 0 {
		total = min(total, int64(limits.DiskBytesMax))
	}
	used := files
	for _, f := range m.opts.Store.TableStats() {
		used += f.MemtableBytes
	}
	percent := int64(math.Ceil(100 * float64(used) / float64(max(total, 1))))

	now := gossip.DiskSpacious
	switch {
	case exceeds(percent, limits.DiskPercent[1]):
		now = gossip.DiskFull
	case exceeds(percent, limits.DiskPercent[0]):
		now = gossip.DiskStuffed
	}
	m.diskUsage.Store(now)

	const text = "Guardrail local_data_disk_usage violated: Local data disk usage %d%%(%s) exceeds "
	switch {
	case now == before:
	case now == gossip.DiskFull:
		m.opts.Log.Error(fmt.Sprintf(text+"failure threshold of %d%%, will stop accepting writes", percent, "Full",
			limits.DiskPercent[1]))
	case now == gossip.DiskStuffed:
		m.opts.Log.Warn(fmt.Sprintf(text+"warning threshold of %d%%", percent, "Stuffed", limits.DiskPercent[0]))
	}
	return now
}
