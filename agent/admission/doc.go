// Package admission bounds the client requests that a coordinator has started.
//
// Starting a request is cheap, and its cost falls on the replicas. Without a bound, an overloaded node would start
// thousands, they would queue at the replicas until all time out, and each timeout would add the work of a hint. A
// request therefore needs a Place in a window before its coordinator sends anything. The others wait at the
// coordinator, where rejecting them is cheap and has no effect.
//
// Each Kind of request has a window, whose size follows the latency of its requests (size.go). Roles share a window
// equally, and the connections of a role take turns (window.go). The package rejects nothing by itself: the load
// shedding of package server decides, as the Connection, when a request has waited too long.
//
// Package coord takes and leaves the places. Work between nodes, DDL, and requests for system tables take none.
package admission
