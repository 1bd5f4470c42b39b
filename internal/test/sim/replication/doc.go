// Package replication tests on simulated clusters that replicas agree: reads and writes at each consistency level,
// lightweight transactions, batches, views and indexes, hints, repair and the purging of tombstones, also under
// overload and with wrong clocks.
package replication
