package store

import (
	"context"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/sstable"
	"helenus/store/usage"
)

// UsageMeter measures where on the ring a Store's bytes and requests are; see balance/measured/doc.go.
type UsageMeter struct {
	store   *Store
	traffic usage.Traffic // it samples nothing during commit log replay
}

// Bytes returns the samples of each of a table's SSTables, in token order, and the size of its memtables. It fails if an
// SSTable cannot be read.
func (m *UsageMeter) Bytes(ctx context.Context, id schema.TableID) (out [][]token.Sample, unflushed int64, _ error) {
	t := m.store.table(id)
	if t == nil {
		return nil, 0, nil
	}
	if v := t.acquireVersion(); v != nil {
		unflushed = t.stats(v).MemtableBytes
		v.release()
	}
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return nil, 0, nil //nolint:nilerr // the table has just been dropped
	}
	defer t.releaseFiles(files)
	// These SSTables stop counting towards the store's total if the table is dropped, truncated or compacted meanwhile. A
	// grain from that total alone could be so small that every partition becomes a sample.
	grain := float64(max(m.store.totalFileBytes.Load(), compact.Bytes(files))) / usage.Samples
	for _, f := range files {
		samples, err := sstable.SampleBytes(ctx, f, grain)
		if err != nil {
			return nil, 0, fmt.Errorf("store: measure %s: %w", t.def.Load().QualifiedName(), err)
		}
		out = append(out, slices.Clone(samples))
	}
	return out, unflushed, nil
}

// Traffic returns samples of a keyspace's reads by key and writes, in no order. Their amounts are requests per day, and
// requests is the decayed number of requests from which that rate was computed.
func (m *UsageMeter) Traffic(keyspace string) (out []token.Sample, requests float64) {
	return m.traffic.PerDay(keyspace, m.store.now())
}

// Rate returns the decayed number of a keyspace's requests since RestartRate, and their average per second.
func (m *UsageMeter) Rate(keyspace string) (requests, perSecond float64) {
	return m.traffic.Rate(keyspace, m.store.now())
}

// RestartRate makes Rate ignore the requests so far. It does not affect Traffic.
func (m *UsageMeter) RestartRate() { m.traffic.RestartRate(m.store.now()) }

// DiskBytes returns the size of all files of some keyspaces, including the files of dropped tables, and the part of it
// that only snapshots and incremental backups keep. Like du, it counts a file with several hard links once.
func (m *UsageMeter) DiskBytes(includes func(keyspace string) bool) (total, snapshots int64) {
	for _, t := range m.store.opts.listTableDirs() {
		if !includes(t.Keyspace) {
			continue
		}
		for _, dir := range t.Dirs {
			all, kept := usage.TableDirBytes(m.store.opts.FS, dir)
			total += all
			snapshots += kept
		}
	}
	return total, snapshots
}

// DataDirBytes returns the size of all files in the data directories, except for the files in the excluded
// subdirectories. Besides the tables, these are the reserve files, the metadata and the node's other small files.
func (m *UsageMeter) DataDirBytes(excluded ...string) int64 {
	total, _ := m.DiskBytes(func(string) bool { return true })

	skipped := slices.Clone(excluded)
	for _, t := range m.store.opts.listTableDirs() {
		skipped = append(skipped, t.Dirs...)
	}
	return total + usage.TreeBytes(m.store.opts.FS, m.store.opts.dataDirs(), skipped)
}

// Capacity returns the size of the volumes that hold the data directories, in bytes.
func (m *UsageMeter) Capacity() (bytes int64, _ error) {
	sizes := map[uint64]uint64{}
	for _, dir := range m.store.opts.dataDirs() {
		u, err := m.store.opts.FS.DiskUsage(dir)
		if err != nil {
			return 0, err
		}
		sizes[u.Volume] = u.Total
	}
	for _, size := range sizes {
		bytes += int64(min(size, freeBytesMax))
	}
	return bytes, nil
}

// noteRequest counts a request for a partition.
func (m *UsageMeter) noteRequest(t *table, key []byte) {
	weight := m.traffic.Draw()
	if weight == 0 {
		return
	}
	if def := t.def.Load(); !def.Staged && def.Keyspace != systemKeyspace {
		m.traffic.Add(def.Keyspace, token.NewSample(m.store.opts.Partitioner, key, weight, def.Name))
	}
}
