package admin

import (
	"context"

	"helenus/agent/cluster"
	"helenus/agent/platform"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
)

// usage serves the counters from which ctl size computes the cost of an operation.
type usage struct {
	resources *platform.Resources
	cluster   *cluster.Cluster
	Subsystems
}

// Handlers returns the operation that reads the counters.
func (u *usage) Handlers() operation.Handlers { return operation.Handlers{operation.Usage.By(u.read)} }

func (u *usage) read(_ context.Context, q report.KeyspaceRequest) (report.Usage, error) {
	if u.resources.Host == nil {
		return report.Usage{}, report.Errorf(report.Unsupported, "This node cannot measure its machine.")
	}

	host := withElasticWork(u.resources.Host(u.cluster.Node.Broadcast.Addr()), u.resources.Scheduler)
	out := report.Usage{
		Machine:            host.BootID,
		Cores:              u.resources.Cores,
		CPUSeconds:         host.CPUSeconds,
		BusySeconds:        host.BusySeconds + host.StolenSeconds,
		ProcessSeconds:     host.ProcessSeconds,
		MaintenanceSeconds: host.MaintenanceSeconds,
		DiskReadBytes:      host.DiskReadBytes,
		DeviceReads:        host.DeviceReads,
		DeviceReadBytes:    host.DeviceReadBytes,
		FlushedBytes:       int64(u.Store.Stats().FlushedBytes.Load()),
		CommitLogBytes:     int64(u.Store.LogStats().BytesWritten),
		InternodeBytes:     int64(u.cluster.Wire.Stats().ServedBytes),
		ClientBytes:        int64(u.Server.Stats().Bytes.Load()),
		CompactedBytes:     int64(u.Store.Stats().CompactedBytes.Load()),
	}

	for _, kind := range []store.CacheKind{store.BlockCache, store.KeyCache} {
		s := u.Store.Caches.Stats(kind)
		out.BlockLookups += int64(s.Hits + s.Misses)
		out.BlockLoads += int64(s.Inserts)
		out.BlockLoadBytes += int64(s.InsertedBytes)
	}

	u.Store.VisitCounters(func(t *schema.Table, n *store.Counters) {
		reads := n.Reads.Histogram.Snapshot().Count + n.Ranges.Histogram.Snapshot().Count
		if t.Keyspace == q.Keyspace {
			out.Reads += reads
		} else if !meta.IsSystemKeyspace(t.Keyspace) {
			out.OtherRequests += reads + n.Writes.Histogram.Snapshot().Count
		}
	})

	for _, s := range u.Store.TableStats() {
		if s.Table.Keyspace == q.Keyspace {
			out.SSTableBytes += s.FileBytes
			out.IndexBytes += s.IndexBytes
			out.DataBytes += s.StoredBytes
			out.UncompressedBytes += s.DataBytes
		}
	}
	return out, nil
}
