package jmxadmin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// clientRequests, followed by a kind of request, selects the coordinator's metrics. They exist only once the
// node has coordinated a request.
const clientRequests = "ClientRequest,scope="

func (n *Node) statisticsHandlers() operation.Handlers {
	return operation.Handlers{
		operation.Info.By(n.info), operation.TPStats.By(n.pools), operation.CompactionStats.By(n.compactions),
		operation.NetStats.By(n.network), operation.ProxyHistograms.By(n.latencies),
	}
}

func (n *Node) info(ctx context.Context, _ report.Empty) (report.Info, error) {
	var i report.Info
	var heap map[string]int64
	var mode string
	tables, err := n.readTables(ctx, report.TablesRequest{}, func(b *batch, t table, s *report.TableStats) func() {
		b.offHeap(t.metrics(), s)
		return nil
	})
	if err != nil {
		return i, err
	}

	for k := range tables.Tables {
		t := &tables.Tables[k]
		i.OffHeapBytes += t.MemtableMapped + t.FilterBytes + t.SummaryBytes + t.CompressionBytes
	}

	b := n.batch()
	b.get(&i.HostID, storageBean, "LocalHostId")
	b.get(&i.GossipActive, storageBean, "GossipRunning")
	b.get(&i.NativeActive, storageBean, "NativeTransportRunning")
	b.count(&i.LoadBytes, "Storage", "Load")
	b.count(&i.UncompressedLoadBytes, "Storage", "UncompressedLoad").orNote(&i.Unmeasured, "uncompressed_load_bytes")
	b.get(&i.Generation, storageBean, "CurrentGenerationNumber")
	b.get(&i.UptimeSeconds, "java.lang:type=Runtime", "Uptime")
	b.get(&heap, "java.lang:type=Memory", "HeapMemoryUsage")
	b.get(&i.Datacenter, snitchBean, "Datacenter")
	b.get(&i.Rack, snitchBean, "Rack")
	b.count(&i.Exceptions, "Storage", "Exceptions")
	b.gauge(&i.Repaired, "Table", "PercentRepaired")
	b.get(&i.Tokens, storageBean, "Tokens").onError(func(e *jmx.Exception) bool {
		return e.Has("AssertionError") // the node has not joined the ring
	})
	b.get(&i.BootstrapState, storageBean, "BootstrapState").orNote(&i.Unmeasured, "bootstrap_state")
	b.get(&i.BootstrapFailed, storageBean, "BootstrapFailed").optional()
	b.get(&i.DecommissionFailed, storageBean, "DecommissionFailed").optional()
	b.get(&mode, storageBean, "OperationMode")
	caches := b.caches()
	err = b.run(ctx)

	i.Caches = caches()
	i.UptimeSeconds = i.UptimeSeconds / 1000
	i.Repaired = i.Repaired / 100
	i.HeapUsedBytes = heap["used"]
	i.HeapMaxBytes = heap["max"]
	i.Decommissioning = mode == "LEAVING"
	return i, err
}

// caches adds the calls that read the caches. The function that it returns lists them once the batch has run.
func (b *batch) caches() func() []report.Cache {
	list := []report.Cache{{Name: "key"}, {Name: "row"}, {Name: "counter"}, {Name: "chunk"}, {Name: "network"}}
	var missing report.Unmeasured
	for i, scope := range []string{"KeyCache", "RowCache", "CounterCache"} {
		c, of := &list[i], "Cache,scope="+scope
		b.cache(c, of, &missing)
		b.count(&c.Hits, of, "Hits")
		b.get(&c.SavePeriodSeconds, "org.apache.cassandra.db:type=Caches", scope+"SavePeriodInSeconds")
	}
	chunk := &list[3]
	network := &list[4]
	misses := new(int64)
	const chunks, buffers = "Cache,scope=ChunkCache", "BufferPool,scope=networking"
	b.cache(chunk, chunks, &missing)
	b.count(misses, chunks, "Misses").optional()
	b.get(&chunk.MissLatencyMicros, metric(chunks, "MissLatency"), "Mean").optional()
	b.gauge(&network.CapacityBytes, buffers, "Capacity").orNote(&missing, network.Name)
	b.gauge(&network.SizeBytes, buffers, "Size").optional()
	b.gauge(&network.OverflowBytes, buffers, "OverflowSize").optional()
	return func() []report.Cache {
		chunk.Hits = chunk.Requests - *misses
		return slices.DeleteFunc(list, func(c report.Cache) bool { return missing.Has(c.Name) })
	}
}

func (b *batch) cache(c *report.Cache, of string, missing *report.Unmeasured) {
	b.gauge(&c.CapacityBytes, of, "Capacity").orNote(missing, c.Name)
	b.gauge(&c.Entries, of, "Entries").optional()
	b.gauge(&c.SizeBytes, of, "Size").optional()
	b.count(&c.Requests, of, "Requests").optional()
}

func (n *Node) latencies(ctx context.Context, _ report.Empty) (l report.Latencies, err error) {
	b := n.batch()
	for scope, h := range map[string]*report.Histogram{"Read": &l.Read, "Write": &l.Write, "RangeSlice": &l.Range,
		"CASRead": &l.CASRead, "CASWrite": &l.CASWrite, "ViewWrite": &l.ViewWrite} {
		b.histogram(h, clientRequests+scope, "Latency").optional()
	}
	err = b.run(ctx)
	return l, err
}

func (n *Node) pools(ctx context.Context, _ report.Empty) (report.Pools, error) {
	var beans []string
	var dropped map[string]int64
	b := n.batch()
	b.add(&beans, jmx.Call{Kind: jmx.Query, Bean: metric("ThreadPools,path=*,scope=*", "ActiveTasks")})
	b.get(&dropped, messagingBean, "DroppedMessages")
	if err := b.run(ctx); err != nil {
		return report.Pools{}, err
	}

	slices.SortFunc(beans, func(a, b string) int { return cmp.Compare(key(a, "scope"), key(b, "scope")) })
	out := report.Pools{Pools: make([]report.Pool, len(beans)), Dropped: make([]report.Dropped, len(dropped))}
	for i, bean := range beans {
		p, of := &out.Pools[i], "ThreadPools,path="+key(bean, "path")+",scope="+key(bean, "scope")
		p.Name = key(bean, "scope")
		// The pools of a repair come and go.
		b.gauge(&p.Active, of, "ActiveTasks").optional()
		b.gauge(&p.Limit, of, "MaxPoolSize").optional()
		b.gauge(&p.Pending, of, "PendingTasks").optional()
		b.gauge(&p.Completed, of, "CompletedTasks").optional()
		b.count(&p.Blocked, of, "CurrentlyBlockedTasks").optional()
		b.count(&p.BlockedAllTime, of, "TotalBlockedTasks").optional()
	}

	for i, kind := range slices.Sorted(maps.Keys(dropped)) {
		d := &out.Dropped[i]
		d.Kind, d.Count = kind, dropped[kind]
		if n.version >= v4_0 {
			d.Waited = new(report.Histogram)
			b.histogram(d.Waited, "Messaging", kind+"-WaitLatency").onError(func(e *jmx.Exception) bool {
				d.Waited = nil
				return isMissing(e)
			})
		}
	}

	return out, b.run(ctx)
}

func (n *Node) compactions(ctx context.Context, _ report.Empty) (report.CompactionStats, error) {
	var s report.CompactionStats
	var pending map[string]map[string]int
	var perSecond, recentPerSecond float64
	var active []struct {
		ID        string `jmx:"compactionId"`
		Kind      string `jmx:"taskType"`
		Keyspace  string `jmx:"keyspace"`
		Table     string `jmx:"columnfamily"`
		Completed int64  `jmx:"completed"`
		Total     int64  `jmx:"total"`
		FileBytes int64  `jmx:"totalCompressed"`
		Unit      string `jmx:"unit"`
		SSTables  string `jmx:"sstables"`
		Directory string `jmx:"targetDirectory"`
	}

	const of, finished = "Compaction", "TotalCompactionsCompleted"
	b := n.batch()
	b.get(&s.Concurrent, compactionBean, "CoreCompactorThreads")
	b.get(&active, compactionBean, "Compactions")
	b.gauge(&pending, of, "PendingTasksByTableName")
	b.count(&s.Completed, of, finished)
	b.get(&perSecond, metric(of, finished), "MeanRate")
	b.get(&recentPerSecond, metric(of, finished), "FifteenMinuteRate")
	b.count(&s.DataBytes, of, "BytesCompacted")
	b.count(&s.CompactedBytes, of, "CompressedBytesCompacted").orNote(&s.Unmeasured, "compacted_bytes")
	b.count(&s.Aborted, of, "CompactionsAborted").orNote(&s.Unmeasured, "aborted")
	b.count(&s.Reduced, of, "CompactionsReduced").optional()
	b.count(&s.DroppedSSTables, of, "SSTablesDroppedFromCompaction").optional()
	throughput := b.setting(compactionThroughput())
	if err := b.run(ctx); err != nil {
		return s, err
	}

	if limit := throughput().Amount; limit != nil {
		s.ThroughputBytes = *limit
	}
	s.Last15Minutes = recentPerSecond * 15 * 60
	if perSecond > 0 {
		s.UptimeSeconds = float64(s.Completed) / perSecond
	}

	for _, keyspace := range slices.Sorted(maps.Keys(pending)) {
		for _, table := range slices.Sorted(maps.Keys(pending[keyspace])) {
			s.Pending = append(s.Pending,
				report.PendingCompactions{Keyspace: keyspace, Table: table, Tasks: pending[keyspace][table]})
		}
	}
	for _, a := range active {
		s.Active = append(s.Active, report.Compaction{ID: a.ID, Kind: a.Kind, Keyspace: a.Keyspace, Table: a.Table,
			CompletedBytes: a.Completed, TotalBytes: a.Total, FileBytes: a.FileBytes, Directory: a.Directory,
			SSTables: strings.Count(a.SSTables, "-Data.db"), Unit: strings.TrimSuffix(a.Unit, "bytes")})
	}
	return s, nil
}

// stream is Cassandra's description of one streaming operation.
type stream struct {
	Description string `jmx:"description"`
	ID          string `jmx:"planId"`
	Sessions    []struct {
		Peer      string       `jmx:"peer"`
		ToReceive []streamPart `jmx:"receivingSummaries"`
		Received  []streamPart `jmx:"receivingFiles"`
		ToSend    []streamPart `jmx:"sendingSummaries"`
		Sent      []streamPart `jmx:"sendingFiles"`
	} `jmx:"sessions"`
}

// streamPart is either the plan for a table or the progress of a file.
type streamPart struct {
	Files      int   `jmx:"files"`
	TotalBytes int64 `jmx:"totalSize"`
	DoneBytes  int64 `jmx:"currentBytes"`
}

func (s *stream) transfers() (list []report.Transfer) {
	for _, session := range s.Sessions {
		for i, parts := range [][]streamPart{
			slices.Concat(session.ToReceive, session.Received), slices.Concat(session.ToSend, session.Sent),
		} {
			t := report.Transfer{Peer: parseEndpoint(session.Peer).address, Table: s.Description + " " + s.ID,
				Sending: i == 1}
			for _, p := range parts {
				t.Files += p.Files
				t.TotalBytes += p.TotalBytes
				t.DoneBytes += p.DoneBytes
			}
			if len(parts) > 0 {
				list = append(list, t)
			}
		}
	}
	return list
}

func (n *Node) network(ctx context.Context, _ report.Empty) (report.Network, error) {
	var out report.Network
	var streams []stream
	var lanes [3]struct{ pending, completed, dropped map[string]uint64 } // by peer

	names, b := []string{"Large", "Small", "Gossip"}, n.batch()
	b.get(&out.Mode, storageBean, "OperationMode")
	b.get(&streams, "org.apache.cassandra.net:type=StreamManager", "CurrentStreams")
	b.get(&out.RepairsTried, proxyBean, "ReadRepairAttempted")
	b.get(&out.RepairsBlocked, proxyBean, "ReadRepairRepairedBlocking")
	b.get(&out.RepairsBackground, proxyBean, "ReadRepairRepairedBackground")
	for i, name := range names {
		b.get(&lanes[i].pending, messagingBean, n.ported(name+"MessagePendingTasks*"))
		b.get(&lanes[i].completed, messagingBean, n.ported(name+"MessageCompletedTasks*"))
		b.get(&lanes[i].dropped, messagingBean, n.ported(name+"MessageDroppedTasks*"))
	}
	err := b.run(ctx)

	sum := func(byPeer map[string]uint64) (total uint64) {
		for _, count := range byPeer {
			total += count
		}
		return total
	}
	for i, l := range lanes {
		out.Lanes = append(out.Lanes, report.Lane{Name: strings.ToLower(names[i]), Pending: int64(sum(l.pending)),
			Completed: sum(l.completed), Dropped: sum(l.dropped)})
	}
	for i := range streams {
		out.Transfers = append(out.Transfers, streams[i].transfers()...)
	}
	return out, err
}
