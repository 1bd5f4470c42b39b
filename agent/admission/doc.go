// Package admission bounds the client requests that a coordinator has started.
//
// Suppose that three nodes can apply 1,000 logged batches per second, and get 3,000. Starting a batch is cheap, and its
// cost falls on the replicas, so the coordinators could start all of them. The batches would then queue at the replicas
// until every one times out, and each timeout would add a hint and a replay. That work would keep the cluster
// overloaded long after the clients have slowed down. Instead, each coordinator keeps about 170 batches started, which
// take half a second. It rejects the others before it has sent anything.
//
// # Invariant
//
// The queue of an overload forms at the coordinator, where a rejection is cheap and has no effect. Only the coordinator
// rejects a write, because a replica that did so would cause hints and partial writes.
//
// # Windows bound the started requests
//
// A client's request needs a Place in a window before its coordinator sends anything. Each Kind of request has a
// window: writes, lightweight transactions, reads by key and scans. Package coord takes and leaves the places, and has
// the rules for slow replicas. This package rejects nothing by itself: the load shedding of package server decides, as
// the Connection, when a request has waited too long.
//
//   - The size follows the latency (size.go). The target is a quarter of range_request_timeout for scans, and a quarter
//     of the shorter of the read and write timeouts otherwise. For reads by key only the time in the sockets counts, so
//     that a slow disk does not hold back cached reads. A request's timeout begins when it has its place.
//   - Roles share a window equally. A role below its share always starts, and the connections of a role take turns
//     (window.go).
//   - Only work takes places. Requests between nodes, DDL, system tables and reads by key that the coordinator serves
//     alone take none. A request gives up its place while it waits for metadata, memory, or another transaction on its
//     partition.
//   - A write keeps its place until it has its result, half of its replicas in this datacenter have responded, and so
//     have those that take at most twice as long. Writes that wait only for the last kind hold at most half of the
//     window.
//
// # Deferred work gives way
//
// Hints and batchlog replays are sent in batches, whose size doubles as long as a batch delays other requests by less
// than about 200 ms. While the requests of the sender's clients take more than half of their target, a batch has four
// writes. A receiver whose clients are that slow grants 2 KiB at a time. Deferred work therefore never stops. Scans and
// maintenance give way by other means (see internal/elastic).
//
// # Cost
//
//   - During an overload, every request that shares the replicas takes about a quarter of its timeout, including those
//     of other roles.
//   - A burst after an idle time starts 64 writes at once, and the window grows by half with each round trip. On nodes
//     that complete fewer than about 30 writes per second, those first writes of a flood can time out.
package admission
