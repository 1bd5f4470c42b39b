package jmxadmin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Cassandra's default ports. They stand in for the real ones before 4.0, which does not report them.
const storagePort, nativePort = 7000, 9042

func (n *Node) ringHandlers() operation.Handlers {
	return operation.Handlers{
		operation.Ring.By(n.ring), operation.Status.By(n.status), operation.DescribeCluster.By(n.describeCluster),
		operation.DescribeRing.By(n.describeRing), operation.GetEndpoints.By(n.endpoints),
		operation.Version.By(func(ctx context.Context, _ report.Empty) (report.Version, error) {
			v, b := report.Version{Release: n.release, Build: "unknown"}, n.batch()
			b.get(&v.Build, storageBean, "GitSHA").optional()
			err := b.run(ctx)
			return v, err
		}),
	}
}

type endpoint struct {
	address string
	port    int
}

// parseEndpoint parses Cassandra's forms of a node's address: with or without a port, and perhaps after "name/".
func parseEndpoint(text string) endpoint { return parseAddress(text, storagePort) }

func parseAddress(text string, defaultPort int) endpoint {
	text = text[strings.LastIndexByte(text, '/')+1:]
	if at, err := netip.ParseAddrPort(text); err == nil {
		return endpoint{at.Addr().String(), int(at.Port())}
	}
	if a, err := netip.ParseAddr(text); err == nil {
		text = a.String()
	}
	return endpoint{text, defaultPort}
}

func (e endpoint) String() string { return net.JoinHostPort(e.address, strconv.Itoa(e.port)) }

func byEndpoint[V any](m map[string]V) map[endpoint]V {
	out := make(map[endpoint]V, len(m))
	for text, v := range m {
		out[parseEndpoint(text)] = v
	}
	return out
}

func (b *batch) hostIDs(into *map[string]string) {
	b.get(into, storageBean, b.ported("Endpoint*ToHostId"))
}

// compareTokens orders decimal tokens of any length, and the hexadecimal ones of ordered partitioners.
func compareTokens(a, b string) int {
	x, errX := strconv.ParseFloat(a, 64)
	y, errY := strconv.ParseFloat(b, 64)
	switch {
	case errX != nil || errY != nil:
		return strings.Compare(a, b)
	case x < 0: // close tokens may be equal as floats
		return cmp.Or(cmp.Compare(x, y), cmp.Compare(len(b), len(a)), strings.Compare(b, a))
	}
	return cmp.Or(cmp.Compare(x, y), cmp.Compare(len(a), len(b)), strings.Compare(a, b))
}

func (n *Node) status(ctx context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	ring, err := n.ring(ctx, r)
	for i := range ring.Members {
		ring.Members[i].Tokens = nil
	}
	return ring, err
}

func (n *Node) ring(ctx context.Context, r report.KeyspaceRequest) (report.Ring, error) {
	ring := report.Ring{Keyspace: r.Keyspace, Effective: true}
	var keyspace any // null stands for all keyspaces
	if r.Keyspace != "" {
		if _, err := n.keyspaces(ctx, r.Keyspace, allKeyspaces); err != nil {
			return ring, err
		}
		keyspace = r.Keyspace
	}
	var shares map[string]*float64
	b := n.batch()
	b.invoke(&shares, storageBean, n.ported("effectiveOwnership*"), keyspace).onError(func(e *jmx.Exception) bool {
		ring.Effective, ring.Note = false, e.Root().Message
		b.get(&shares, storageBean, n.ported("Ownership*"))
		return e.Has("IllegalStateException")
	})
	members, err := b.members(ctx)
	owns := byEndpoint(shares)
	for i, m := range members {
		members[i].Owns = owns[endpoint{m.Address, m.Port}]
	}
	ring.Members = members
	return ring, err
}

// members runs the batch twice, and returns the nodes that have tokens, sorted by address.
func (b *batch) members(ctx context.Context) ([]report.Member, error) {
	var owners, hostIDs map[string]string
	var loads map[string]*int64
	var live, down, joining, leaving, moving []string
	b.get(&owners, storageBean, b.ported("TokenToEndpoint*Map"))
	b.hostIDs(&hostIDs)
	b.get(&loads, storageBean, b.ported("LoadMap*"))
	b.get(&live, storageBean, b.ported("LiveNodes*"))
	b.get(&down, storageBean, b.ported("UnreachableNodes*"))
	b.get(&joining, storageBean, b.ported("JoiningNodes*"))
	b.get(&leaving, storageBean, b.ported("LeavingNodes*"))
	b.get(&moving, storageBean, b.ported("MovingNodes*"))
	if err := b.run(ctx); err != nil {
		return nil, err
	}

	tokens := map[string][]string{}
	for token, owner := range owners {
		tokens[owner] = append(tokens[owner], token)
	}

	members, index := make([]report.Member, len(tokens)), map[endpoint]*report.Member{}
	ids, load := byEndpoint(hostIDs), byEndpoint(loads)
	for i, owner := range slices.SortedFunc(maps.Keys(tokens), func(a, b string) int {
		x, y := parseEndpoint(a), parseEndpoint(b)
		return cmp.Or(report.CompareAddresses(x.address, y.address), cmp.Compare(x.port, y.port))
	}) {
		at := parseEndpoint(owner)
		slices.SortFunc(tokens[owner], compareTokens)
		members[i] = report.Member{Address: at.address, Port: at.port, HostID: ids[at], LoadBytes: load[at],
			Liveness: report.Unknown, Movement: report.Normal, TokenCount: len(tokens[owner]), Tokens: tokens[owner]}
		index[at] = &members[i]
		b.invoke(&members[i].Datacenter, snitchBean, "getDatacenter", owner)
		b.invoke(&members[i].Rack, snitchBean, "getRack", owner)
	}

	mark := func(list []string, set func(*report.Member)) {
		for _, text := range list {
			if m := index[parseEndpoint(text)]; m != nil {
				set(m)
			}
		}
	}
	mark(down, func(m *report.Member) { m.Liveness = report.Down })
	mark(live, func(m *report.Member) { m.Liveness = report.Up })
	mark(moving, func(m *report.Member) { m.Movement = report.Moving })
	mark(leaving, func(m *report.Member) { m.Movement = report.Leaving })
	mark(joining, func(m *report.Member) { m.Movement = report.Joining })
	return members, b.run(ctx)
}

func (n *Node) describeCluster(ctx context.Context, _ report.Empty) (report.Cluster, error) {
	var c report.Cluster
	var inner, gossip string
	var schemas, releases map[string][]string
	var keyspaces []string

	b := n.batch()
	b.get(&c.Name, storageBean, "ClusterName")
	b.get(&c.Partitioner, storageBean, "PartitionerName")
	b.get(&c.Snitch, snitchBean, "SnitchName")
	b.get(&inner, "org.apache.cassandra.db:type=DynamicEndpointSnitch", "SubsnitchClassName").optional()
	b.get(&schemas, proxyBean, n.ported("SchemaVersions*"))
	b.get(&keyspaces, storageBean, string(allKeyspaces))
	if n.version >= v4_0 {
		b.get(&releases, "org.apache.cassandra.net:type=Gossiper", "ReleaseVersionsWithPort")
	} else {
		b.get(&gossip, "org.apache.cassandra.net:type=FailureDetector", "AllEndpointStates")
	}
	if err := b.run(ctx); err != nil {
		return c, err
	}

	ring, err := n.ring(ctx, report.KeyspaceRequest{})
	if err != nil {
		return c, err
	}
	c.Note = ring.Note
	c.DynamicSnitch = inner != ""
	if c.DynamicSnitch {
		c.Snitch = inner
	}
	countMembers(&c, ring.Members)

	for _, version := range slices.Sorted(maps.Keys(schemas)) {
		s := report.SchemaVersion{Version: version}
		for _, text := range schemas[version] {
			at := parseEndpoint(text)
			s.Addresses, s.Endpoints = append(s.Addresses, at.address), append(s.Endpoints, at.String())
		}
		c.Schemas = append(c.Schemas, s)
	}

	if releases == nil {
		releases = releasesIn(gossip)
	}
	for _, release := range slices.Sorted(maps.Keys(releases)) {
		c.Releases = append(c.Releases, report.ReleaseCount{Release: release, Endpoints: releases[release]})
	}

	replication := make([]string, len(keyspaces))
	for i, name := range keyspaces {
		b.invoke(&replication[i], storageBean, "getKeyspaceReplicationInfo", name).optional()
	}
	err = b.run(ctx)
	for i, name := range keyspaces {
		c.Keyspaces = append(c.Keyspaces, parseReplication(name, replication[i]))
	}
	return c, err
}

func countMembers(c *report.Cluster, members []report.Member) {
	letters, datacenters := map[byte]int{}, map[string]report.DatacenterCount{}
	for _, m := range members {
		state := m.Letters()
		letters[state[0]]++
		letters[state[1]]++
		dc := datacenters[m.Datacenter]
		dc.Name, dc.Nodes = m.Datacenter, dc.Nodes+1
		if m.Liveness == report.Down {
			dc.Down++
		}
		datacenters[m.Datacenter] = dc
	}
	c.Live, c.Unreachable = letters['U'], letters['D']
	c.Joining = letters['J']
	c.Leaving = letters['L']
	c.Moving = letters['M']
	for _, name := range slices.Sorted(maps.Keys(datacenters)) {
		c.Datacenters = append(c.Datacenters, datacenters[name])
	}
}

// releasesIn groups nodes by release, given the text of nodetool gossipinfo.
func releasesIn(gossip string) map[string][]string {
	releases, node := map[string][]string{}, ""
	for line := range strings.SplitSeq(gossip, "\n") {
		if !strings.HasPrefix(line, " ") {
			node = parseEndpoint(line).String()
		} else if state := strings.Split(strings.TrimSpace(line), ":"); state[0] == "RELEASE_VERSION" {
			release := state[len(state)-1]
			releases[release] = append(releases[release], node)
		}
	}
	return releases
}

// parseReplication parses a text such as "NetworkTopologyStrategy {dc1=3, dc2=2}". Early releases of 3.11 have none.
func parseReplication(name, text string) report.Keyspace {
	class, options, _ := strings.Cut(text, " ")
	k := report.Keyspace{Name: name, Class: cmp.Or(class, "n/a"), Options: map[string]string{}}
	for option := range strings.SplitSeq(strings.Trim(options, "{}"), ", ") {
		if name, value, ok := strings.Cut(option, "="); ok {
			k.Options[name] = value
		}
	}
	return k
}

// The parts of the text in which Cassandra describes a range.
var (
	rangeText = regexp.MustCompile(
		`start_token:(\S*), end_token:(\S*), .* rpc_endpoints:\[(.*?)\], endpoint_details:`)
	replicaText = regexp.MustCompile(`EndpointDetails\(host:(\S*), datacenter:(.*?), rack:(.*?)\)[,\]]`)
)

func (n *Node) describeRing(ctx context.Context, r report.KeyspaceRequest) (report.TokenRanges, error) {
	out := report.TokenRanges{Keyspace: r.Keyspace}
	if _, err := n.keyspaces(ctx, r.Keyspace, allKeyspaces); err != nil {
		return out, err
	}

	var lines []string
	var hostIDs map[string]string
	b := n.batch()
	b.get(&out.SchemaVersion, storageBean, "SchemaVersion")
	b.invoke(&lines, storageBean, n.ported("describeRing*JMX"), r.Keyspace)
	b.hostIDs(&hostIDs)
	if err := b.run(ctx); err != nil {
		return out, err
	}

	ids := byEndpoint(hostIDs)
	for _, line := range lines {
		parts := rangeText.FindStringSubmatch(line)
		if parts == nil {
			return out, fmt.Errorf("cannot parse the token range %q", line)
		}
		one, native := report.TokenRange{Start: parts[1], End: parts[2]}, strings.Split(parts[3], ", ")
		for i, replica := range replicaText.FindAllStringSubmatch(line, len(native)) {
			at := parseEndpoint(replica[1])
			clients := parseAddress(native[i], nativePort)
			one.Replicas = append(one.Replicas, report.Replica{Address: at.address, Port: at.port, HostID: ids[at],
				NativeAddress: clients.address, NativePort: clients.port, Datacenter: replica[2], Rack: replica[3]})
		}
		out.Ranges = append(out.Ranges, one)
	}

	slices.SortFunc(out.Ranges, func(a, b report.TokenRange) int { return compareTokens(a.End, b.End) })
	return out, nil
}

func (n *Node) endpoints(ctx context.Context, r report.KeyRequest) (out report.Endpoints, err error) {
	if err := n.accept(r, "keyspace table key"); err != nil {
		return out, err
	}
	err = n.storage(ctx, &out.Addresses, n.ported("getNaturalEndpoints*"), r.Keyspace, r.Table, r.Key)
	for i, text := range out.Addresses {
		out.Addresses[i] = parseEndpoint(text).address
	}
	return out, err
}
