package store

import (
	"time"

	"sync/atomic"

	"helenus/internal/metrics"

	"helenus/internal/cql/schema"
	"helenus/store/commitlog"
)

// Stats count the store's work since it was opened.
type Stats struct {
	Reads, Writes, Flushes, Compactions atomic.Uint64
	CompactedBytes, CompactedData       atomic.Uint64 // bytes of output SSTables; uncompressed bytes of the inputs
	FlushedBytes                        atomic.Uint64 // bytes of the SSTables that flushes wrote
	AbortedCompactions                  atomic.Uint64
	// Reclaims counts the Compactions that ran because of garbage, and ReclaimedBytes the space that they have freed.
	Reclaims, ReclaimedBytes atomic.Uint64
	SampledBytes             atomic.Uint64 // about the bytes that were read to measure garbage
	// LogCorruptions counts the parts of the commit log that held acknowledged writes but could not be replayed.
	LogCorruptions atomic.Uint64
	// RebuiltSSTables and Refetches count the healings of each Remedy.
	RebuiltSSTables, Refetches atomic.Uint64
	ScannedBytes               atomic.Uint64 // see VerifyDue

	// SyncMicros has the syncs of the commit log for which a write has waited, and DeviceReadMicros the blocks that
	// reads by clients have loaded from a device.
	SyncMicros, DeviceReadMicros metrics.Histogram
}

// smallSyncBytes is the size up to which the duration of a sync shows how busy the disk is with other work.
const smallSyncBytes = 256 << 10

func (s *Store) noteSync(took time.Duration, bytes int) {
	s.stats.SyncMicros.Record(took.Microseconds())
	if bytes <= smallSyncBytes {
		s.opts.Scheduler.NoteSync(took)
	}
}

// noteRead records a device read from a table's directory, which may compete with the commit log for its volume.
func (s *Store) noteRead(dir string, took time.Duration) {
	s.stats.DeviceReadMicros.Record(took.Microseconds())
	if s.isOnLogVolume(dir) {
		s.opts.Scheduler.NoteRead(took)
	}
}

// Stats returns the live counters.
func (s *Store) Stats() *Stats { return &s.stats }

// LogStats returns the commit log's counters.
func (s *Store) LogStats() commitlog.Stats { return s.log.Stats() }

// WitnessLog records in the first data directory how far the commit log is durable; see commitlog.Log.Witness.
func (s *Store) WitnessLog() error { return s.log.Witness() }

// LogBytes returns the size of the commit log.
func (s *Store) LogBytes() int64 { return s.log.TotalSize() }

// LogDiskBytes returns the size of all files of the commit log; see commitlog.Log.DiskBytes.
func (s *Store) LogDiskBytes() int64 { return s.log.DiskBytes() }

// TableInfo is a table's size.
type TableInfo struct {
	Table         *schema.Table
	MemtableBytes int64
	Files         int
	FileBytes     int64
	FilterBytes   int64 // the part of FileBytes that is Bloom filters
	Partitions    int64 // an estimate: a partition counts once per SSTable
}

// Tables lists all live tables with their sizes.
func (s *Store) Tables() []TableInfo {
	var out []TableInfo
	for _, t := range s.liveTables() {
		v := t.acquireVersion()
		if v == nil {
			continue
		}
		info := TableInfo{Table: t.def.Load(), MemtableBytes: v.active.memtable.Bytes(), Files: len(v.files),
			Partitions: int64(v.active.memtable.Partitions())}
		for _, f := range v.files {
			info.FileBytes += f.Bytes()
			info.FilterBytes += f.FilterFileBytes()
			info.Partitions += f.Keys()
		}
		v.release()
		out = append(out, info)
	}
	return out
}

// LoadBytes returns the size of all live SSTables on disk.
func (s *Store) LoadBytes() int64 { return s.totalFileBytes.Load() }

// MemoryBytes returns how much memory the memtables use.
func (s *Store) MemoryBytes() int64 { return s.memory.budget.Used() }

// StalledWrites returns how many writes are waiting for memtable space, and how many have had to since the store was
// opened.
func (s *Store) StalledWrites() (now, total int64) {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	return int64(len(s.memory.waiting)), s.memory.stalls
}

// Flushing returns how many memtables are being flushed, and how many wait for an earlier flush of their table.
func (s *Store) Flushing() (active, pending int64) {
	for _, t := range s.liveTables() {
		if v := t.acquireVersion(); v != nil {
			n := int64(len(v.flushing))
			active = active + min(n, 1)
			pending = pending + max(n-1, 0)
			v.release()
		}
	}
	return active, pending
}

// MemtableSize returns how many partitions of a table are in memtables, and the size of their data.
func (s *Store) MemtableSize(id schema.TableID) (partitions, bytes int64) {
	t := s.table(id)
	if t == nil {
		return 0, 0
	}
	v := t.acquireVersion()
	if v == nil {
		return 0, 0
	}
	defer v.release()
	for _, g := range v.memtables() {
		m := g.memtable.Stats()
		partitions += int64(m.Partitions)
		bytes += m.Used - m.Wasted
	}
	return partitions, bytes
}

// UncompressedBytes returns the size that all SSTables would have without compression, including their indexes and
// other components.
func (s *Store) UncompressedBytes() (n int64) {
	for _, t := range s.sortedTables() {
		v := t.acquireVersion()
		if v == nil {
			continue
		}
		for _, f := range v.files {
			n += f.Bytes() - f.StoredBytes() + f.DataBytes()
		}
		v.release()
	}
	return n
}
