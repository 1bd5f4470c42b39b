// Package elastic schedules the work that can wait, so that it gives way to short requests but never starves. This
// elastic work consists of scans and maintenance, which can use every core and the whole disk.
//
// # Example
//
// A compaction and several scans keep all cores busy when a read by key arrives. Without the scheduler, the read would
// wait twice. The Go runtime polls the network only every 10 ms while all its processors are busy, and the kernel lets
// a running thread finish its time slice. With the scheduler, a Go processor is idle, and the compaction or a scan
// yields its core.
//
// # The CPU
//
// A node has more Go processors (Ps) than cores, and the Scheduler keeps elastic work within the extra ones. So a short
// request gets a processor at once, and the kernel decides who has the core. A controller that sets a CPU share from
// measured latency, as in CockroachDB, would have to leave cores idle to be safe.
//
//   - Maintenance goes through Scheduler.Run, and has threads of low priority (nice 10, SCHED_BATCH), which a waking
//     request preempts. It includes flushes, compactions, builds, repairs, backups and password hashing. SCHED_IDLE
//     would let other processes starve a thread that holds a lock.
//   - A read beyond 1,024 rows has a Task, which yields the core after every 256 rows. At most one long read per core
//     runs, and they take turns of 5 ms. Reads cannot use thread priorities, because a read turns out to be long only
//     after it has started, and an unprivileged thread cannot get its priority back.
//   - Range scans have their own concurrent_reads goroutines, so they cannot keep reads by key from reaching the disk.
//
// # The disk gives way to the commit log
//
// Every write waits for a sync of the commit log, which takes many times longer on a busy disk.
//
//   - Files are written back 1 MiB at a time, so a sync never waits behind a whole SSTable.
//   - Slow syncs throttle bulk work. A sync is slow if it takes four times as long as the fastest recent one, and at
//     least 4 ms. When slow syncs take too much of the time, the scheduler halves the throughput of compaction,
//     streaming, base backups and restores. The threshold is 1% plus twice the disk's baseline, which is measured while
//     there is little bulk work. For example, a volume whose syncs are slow for 3% of the time when it is idle slows a
//     stream down only beyond 7%.
//   - Large files are freed in steps of 2 MiB (vfs.Paced), because deleting a file can stall syncs for a millisecond
//     per MiB. The pause after a step is four times as long as the step, but at most a second. Shrinking a file would
//     destroy snapshots and open readers, so it requires that the file has no link and that nobody else has it open.
//
// # Nothing starves
//
//   - A maintenance thread gets about a tenth of a core that requests would fill. Compactions and flushes gain priority
//     as they fall behind, and compactions also as garbage takes the free space (see store/garbage).
//   - Each kind of bulk work always gets 16 MiB/s. Flushes and the archiving of the commit log are never throttled.
//   - One long read can always run, and a read stops yielding once that has cost it a second.
//
// The metrics helenus_elastic_cpu_seconds_total and helenus_elastic_disk_delay_seconds_total show the work and its
// pauses.
//
// # Cost
//
//   - A core idles briefly when long reads change turns, so the node completes fewer scans.
//   - If a disk becomes slow for other reasons, bulk work slows down for a minute or two, until the baseline has
//     followed. The baseline fades within about 15 minutes, so that dip can recur.
//   - df shows the space of deleted files later: with syncs of 3 ms, 8 GiB take a minute.
//
// # Limitations
//
//   - The disk reads of elastic work do not slow down for those of short requests. Only the throughput limits bound
//     them.
//   - A file is freed at once if it is still open, is deleted by another program or in a file:// backup, or if the file
//     system has no leases, as on NFS and macOS. With the mount option "discard", that can stall syncs of the commit
//     log.
//   - Under a CPU quota (cpu.max), maintenance can use up the quota whatever its priority. Prefer a cpuset.
//   - Sending SSTables, the writes of a view build, and the network side of backup and restore have normal priority.
//   - Before Linux 6.12, the kernel ignores the long time slice that maintenance threads ask for. On other operating
//     systems, long reads take turns, but threads have no priorities.
//   - Simulated clusters have no scheduler (see docs/design/simulation.md).
package elastic
