// Package stress generates load on a cluster and measures throughput and latency as clients see them.
//
// Run executes a Config and returns a Result. It gets its operations from a Load.
//
// A run is either a closed loop, which starts an operation whenever one completes, or an open loop, which follows a
// Schedule. An open loop measures latency from each operation's scheduled start, which avoids coordinated omission, and
// the Result reports operations that started late or not at all.
//
// ctl stress and the benchmarks use this package. It retries a failed operation only if Config.Retries allows it, or if
// a node has evicted the prepared statement.
package stress
