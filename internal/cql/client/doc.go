// Package client is a minimal CQL client for ctl, stress and tests. A Conn is one connection to one node, and supports
// many concurrent requests.
//
// Do and its wrappers are synchronous; Go and Start are asynchronous. There is no load balancing. The only retry is to
// prepare a statement again when the node no longer knows it.
package client
