// Package sizing answers how many machines of which type a load needs. It implements ctl size.
//
// Measure runs a scale model of a stress profile on a cluster, and returns what an operation and a row cost there.
// Solve is a pure function from a Need, which has a Measurement for each table, and a Catalog of machines to the
// cheapest candidates. Verify tries a candidate on a few real nodes. Assess is the counterpart of Solve for a running
// cluster, and uses the nodes' own history.
//
// ctl size predicts only what can be counted: disk space, and the CPU time, disk reads, disk writes and network bytes
// of an operation. It measures those on a scale model of each table, and chooses machines from them. The result is a
// candidate. Latency is not predicted, but verified on a few real nodes.
//
// # The sample is a small node's data
//
// To size a cluster for 2 TiB, ctl size measures 128 MiB. It flushes that sample in small pieces, so that it is
// compacted like a large table.
//
// The sample has 128 MiB per replica. It is written in 86 flushes, with the profile's own number of inserts per
// partition, and the size thresholds of the compaction strategy are reduced to match. Trials go on flushing at that
// ratio, at most once per second. So the table's own strategy decides how often a row is rewritten and over how many
// SSTables a partition is spread, and no trial sees freshly compacted data.
//
// Rewrites are extrapolated with the logarithm of the ratio of data to flush size. The size of a row is taken after a
// major compaction at the end, and that of a tombstone from rows that expire at once. A time window is compacted on its
// own, so only its data counts there.
//
// Only the CPU time of cached operations and of compaction is timed. All else is a count, a rule of the node, or a
// constant that the report states.
//
// # Space follows the node's own rules
//
// The budgets for garbage and the headroom come from internal/diskbudget, which the store uses too.
//
// Overwrites are assumed to be spread evenly, and every delete to leave a tombstone of its own. Snapshots and hints
// have no share.
//
// # One warm-up gives the misses for every memory size
//
// The nodes empty their block caches, and remove the sample's files from the page cache. The profile's reads then run
// with its own distribution, while the nodes count block loads, device reads and bytes. An LRU cache that holds what
// the last n operations have read misses as often as an empty one does after n operations. So the slope of that curve,
// at the point where the bytes read equal a node's cache, is the node's misses per operation, once both are divided by
// the ratio of its data to the sample. Tables that share a cache keep their blocks for the same time, which is found by
// bisection.
//
// The alternative, really shrinking the nodes' memory, needs root, gives one ratio per run, and cannot reach the 1:50
// of a storage instance in minutes. The curve also needs no knowledge of the queries: if they read only the newest
// rows, it flattens early.
//
// The method has two errors. Linux's page cache is not exactly LRU, and its share of the memory is assumed. A heavy
// tail such as Zipf's is less skewed in a small sample than in real data, so its misses are overestimated.
//
// # A log gives the real skew
//
// MeasureLog takes the same curve from the reads of a full query log, on a copy of the real data. Nodes do not count
// disk reads by table, so each table's reads run alone. The curve is scaled down to the sample, and replaces its own.
//
// The curve holds only until the copy's caches begin to evict. If they do, it is continued by a run of only the reads
// in a part of the token ring, whose data fits. SSTables are sorted by token, so that part is a scale model of the
// table. The misses are scaled up, but the operations are counted in the whole log, so it does not matter whether the
// hottest partitions are in the part. This needs the token of every read, so it is not done for a table with index
// queries, scans or keys in the statement's text.
//
// Beyond the end of the curve, misses are assumed to fall no further, and the plan warns of that. Rows that were
// written during the recording count as misses, although a running node has them in memory.
//
// # CPU time depends on the rate
//
// A closed loop gives the CPU time per operation at saturation, and open loops give it at 10%, 30% and 60% of that
// rate. It falls as the rate rises, because a node handles more requests per system call. Machines are chosen by the
// cost at saturation, so a utilization of 70% means 70% of the highest rate; top(1) shows more. A node with more peers
// per core than a measured one has fewer messages for each peer, so it is charged the cost of a lower rate. Every load
// runs twice. The CPU time of compaction is counted separately, because it comes in bursts that a trial may miss.
//
// These trials overwrite the sample's rows, so their reads merge somewhat more versions than those of a table that only
// grows.
//
// # Latency is verified on three nodes
//
// Suppose that a candidate has 30 nodes and three replicas, for 20,000 writes and 80,000 reads per second. Each node is
// a replica for a tenth of the data and of the requests. Each of three nodes is a replica for everything. So the three
// nodes get a tenth of the data, 2,000 writes and 8,000 reads per second, and 5% more for imbalance. While a zone is
// down, a node gets the same writes, but two replicas serve the reads of three. That phase has 2,000 writes and 12,000
// reads per second. A query without a partition key, such as one by an index, reads every range, so the three nodes get
// it at the full rate. If it has a LIMIT it may stop early; it then gets a tenth too, and the result says so.
//
// The verification has limits. No node is stopped, so a quorum still takes the two fastest of three replicas, whereas
// with a zone down it needs both that are left. If each node stalls for 1% of the time, 0.03% of the writes wait here,
// but 2% during the failure. Hints and the extra work of coordinators during a failure are not tried. Neither is a
// larger ring, in which a node batches fewer messages for each peer. Inserts overwrite loaded rows, within the part
// that --hot selects. Conditional inserts would not apply to those, so they write new partitions, even if the
// application adds rows to old ones. The result names the operations whose conditions mostly did not hold.
package sizing
