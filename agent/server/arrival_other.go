//go:build !linux

package server

import "net"

// timeArrivals returns nc unchanged. Socket queueing time is measured only on Linux.
func timeArrivals(nc net.Conn) (net.Conn, socketTimer) { return nc, nil }
