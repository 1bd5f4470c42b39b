// Package operations tests on simulated clusters what operators do: forming a cluster, changing its ring and its
// metadata, securing it, recovering nodes and datacenters, running nodetool, and following the runbooks.
package operations
