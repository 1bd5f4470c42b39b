// Package server implements the CQL native protocol server. It accepts client connections, decodes frames into requests
// for agent/query, encodes the results, and pushes events. It does not interpret statements or values. Package agent
// creates and runs the Server.
//
// Each connection has a reader goroutine that decodes all buffered frames and starts their requests. Requests that
// complete inline are answered together in one write. A request that has to wait holds no goroutine: its completion
// appends the response to the connection's buffer and wakes the connection's writer goroutine.
//
// Memory is bounded by backpressure. The server stops reading from a connection that has InFlightBytes or inFlightMax
// requests outstanding, or when the limit for its address or for all clients is reached (overload.go). It sheds load
// when requests miss their deadline in its queues (queue.go), or while they wait to be started by the coordinator
// (places.go). It first rejects requests for hot partitions (hot.go) and from the roles that send the most (shares.go).
// A watchdog closes connections whose client stops reading responses, or leaves a request incomplete, for writeTimeout.
//
// A second Server can carry another protocol, Thrift, under the same limits, logins and draining (framed.go).
//
// Server.mu and conn.mu are never held together, and neither is held during socket I/O.
package server
