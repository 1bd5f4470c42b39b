// Package helenus defines the types shared by all packages: node identity (HostID, Endpoint, NodeName, Datacenter,
// Rack), write timestamps (Timestamp), consistency levels (Consistency), and the errors returned to clients (Error).
//
// Any package may import it. It imports only the standard library.
package helenus

import (
	"fmt"
	"net/netip"
	"strings"
	"uuid"
)

// Version is the Helenus release number, which the archives and packages also use. Between releases it ends in "-dev".
// docs/CONTRIBUTING.md lists the steps of a release.
const Version = "0.7.0-dev"

// ReleaseVersion is the Cassandra release whose behaviour clients may expect;
// drivers choose their queries by it.
const ReleaseVersion = "5.0.9"

// CQLVersion is the CQL language version announced to clients.
const CQLVersion = "3.4.7"

// HostID identifies a node permanently, even if its address changes.
type HostID [16]byte

// String formats the ID as a UUID (8-4-4-4-12 hexadecimal digits).
func (h HostID) String() string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", h[0:4], h[4:6], h[6:8], h[8:10], h[10:16])
}

// Endpoint is an address and port of one node.
type Endpoint = netip.AddrPort

// NodeName is how an operator names a member: by its host ID, or by its address with or without a port. The zero
// NodeName matches no member.
type NodeName struct {
	Host    HostID
	Address Endpoint // port 0 matches any port
}

// ParseNodeName accepts a host ID, and every spelling of an address: with a port or without, an IPv6 address in
// brackets or with all its zeros, and Java's form "name/address". It returns the zero NodeName for any other text, such
// as a host name.
func ParseNodeName(text string) NodeName {
	text = strings.TrimSpace(text)
	if id, err := uuid.Parse(text); err == nil {
		return NodeName{Host: HostID(id)}
	}

	text = text[strings.LastIndexByte(text, '/')+1:]
	at, err := netip.ParseAddrPort(text)
	if err != nil {
		address, _ := netip.ParseAddr(strings.Trim(text, "[]")) // an error gives the zero address
		at = netip.AddrPortFrom(address, 0)
	}
	return NodeName{Address: netip.AddrPortFrom(at.Addr().Unmap(), at.Port())}
}

// Matches reports whether n names the member with a host ID and a broadcast address. If the member's port is 0, it is
// unknown, and any port matches.
func (n NodeName) Matches(host HostID, at Endpoint) bool {
	if !n.Address.IsValid() {
		return n.Host != HostID{} && n.Host == host
	}
	portMatches := n.Address.Port() == 0 || at.Port() == 0 || n.Address.Port() == at.Port()
	return n.Address.Addr() == at.Addr().Unmap() && portMatches
}

// MatchesText is like Matches, for a host ID and an address that are text. Either may be empty.
func (n NodeName) MatchesText(hostID, address string) bool {
	return n.Matches(ParseNodeName(hostID).Host, ParseNodeName(address).Address)
}

// String returns the name in its shortest spelling.
func (n NodeName) String() string {
	switch {
	case !n.Address.IsValid():
		return n.Host.String()
	case n.Address.Port() == 0:
		return n.Address.Addr().String()
	}
	return n.Address.String()
}

// Datacenter and Rack describe a node's location in the topology.
type (
	Datacenter string
	Rack       string
)

// Timestamp is a write timestamp, by convention microseconds since 1970.
type Timestamp int64

// Consistency is a consistency level. The values are the native protocol's codes.
type Consistency uint16

// The consistency levels of the native protocol.
const (
	Any         Consistency = 0x00
	One         Consistency = 0x01
	Two         Consistency = 0x02
	Three       Consistency = 0x03
	Quorum      Consistency = 0x04
	All         Consistency = 0x05
	LocalQuorum Consistency = 0x06
	EachQuorum  Consistency = 0x07
	Serial      Consistency = 0x08
	LocalSerial Consistency = 0x09
	LocalOne    Consistency = 0x0A
)

var consistencyNames = [...]string{"ANY", "ONE", "TWO", "THREE", "QUORUM", "ALL", "LOCAL_QUORUM",
	"EACH_QUORUM", "SERIAL", "LOCAL_SERIAL", "LOCAL_ONE"}

// String returns the level's CQL name, such as LOCAL_QUORUM.
func (c Consistency) String() string {
	if int(c) < len(consistencyNames) {
		return consistencyNames[c]
	}
	return fmt.Sprintf("UNKNOWN(%d)", uint16(c))
}

// Valid reports whether c is a known consistency level.
func (c Consistency) Valid() bool { return int(c) < len(consistencyNames) }

// IsSerial reports whether c is SERIAL or LOCAL_SERIAL.
func (c Consistency) IsSerial() bool { return c == Serial || c == LocalSerial }

// IsLocal reports whether the level counts only replicas of the coordinator's datacenter.
func (c Consistency) IsLocal() bool { return c == LocalOne || c == LocalQuorum || c == LocalSerial }

// ParseConsistency parses the name of a consistency level, ignoring case.
func ParseConsistency(s string) (Consistency, error) {
	for i, n := range consistencyNames {
		if strings.EqualFold(n, s) {
			return Consistency(i), nil
		}
	}
	return 0, fmt.Errorf("unknown consistency level %q: expected one of %s", s, strings.Join(consistencyNames[:], ", "))
}

// ExitRemoved is the exit code of a node that is no longer a member of its cluster. Restarting it with the same data
// directories fails again, so a supervisor should not retry.
const ExitRemoved = 4

// ExitStale is the exit code of a node whose data is out of date because it was cloned or rolled
// back, or whose metadata has diverged from a recovered copy. It does not start again until an operator acts.
const ExitStale = 5

// ExitMisconfigured is the exit code of a node that has no key, or whose configuration is invalid or contradicts its
// data. A supervisor should not retry. systemd shows this code as NOTCONFIGURED.
const ExitMisconfigured = 6
