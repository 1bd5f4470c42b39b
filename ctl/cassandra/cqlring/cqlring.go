// Package cqlring reads a cluster's ring over CQL, from Cassandra 3.0 or later or from Helenus.
//
// ReadRing, which ctl balance calls, returns the nodes with their tokens, the replication and the data sizes. It
// connects to every node, because no system table says which nodes are down, and each node knows only its own sizes. It
// never writes. Anything it could not determine is listed in the ring's Notes.
package cqlring

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
)

// Session runs queries on one node.
type Session interface {
	client.Querier
	Close() error
}

// Connect opens a session with the node at host:port.
type Connect func(ctx context.Context, address string) (Session, error)

// Limits on connections and queries.
const (
	connectTimeout = 10 * time.Second
	queryTimeout   = 30 * time.Second
	concurrencyMax = 32 // nodes queried concurrently
)

// session implements Session over the native protocol.
type session struct{ conn *client.Conn }

// Login holds CQL credentials. The zero value connects without authentication.
type Login struct {
	User, Password string
	Dial           func(ctx context.Context, address string) (net.Conn, error) // nil means plaintext TCP
}

// Dial returns a Connect that uses the native protocol.
func Dial(login Login) Connect {
	return func(ctx context.Context, address string) (Session, error) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		var dialer net.Dialer
		conn, err := client.Connect(ctx, address,
			client.Config{Username: login.User, Password: login.Password, DriverName: "ctl",
				Dial: func(ctx context.Context, addr string) (net.Conn, error) {
					if login.Dial != nil {
						return login.Dial(ctx, addr)
					}
					return dialer.DialContext(ctx, "tcp", addr)
				}})
		if err != nil {
			return nil, err
		}
		return session{conn}, nil
	}
}

func (s session) Close() error { return s.conn.Close() }

// QueryRecords implements client.Querier.
func (s session) QueryRecords(ctx context.Context, text string) ([]client.Record, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return s.conn.Records(ctx, s.conn.QueryRequest(text))
}

// peer is a node and its CQL address.
type peer struct {
	node   balance.Node
	tokens []string
	port   string // storage port, which distinguishes nodes that share an address
	native string // host:port; "" if not known
}

// reader holds the state of ReadRing while it builds the ring.
type reader struct {
	connect Connect
	contact string
	session Session
	ring    *balance.Ring
	peers   []peer
}

// ReadRing reads the ring of the cluster that contact (host:port) belongs to. Nodes that cannot be reached are marked
// as down. If estimates is set, it also collects each node's size estimates.
func ReadRing(ctx context.Context, connect Connect, contact string, estimates bool) (*balance.Ring, error) {
	s, err := connect(ctx, contact)
	if err != nil {
		return nil, fmt.Errorf("contact %s: %w", contact, err)
	}
	defer func() { _ = s.Close() }() // The session only reads, so an error from closing it does not matter.
	r := &reader{connect: connect, contact: contact, session: s}
	if err := r.members(ctx); err != nil {
		return nil, fmt.Errorf("contact %s: %w", contact, err)
	}
	if err := r.keyspaces(ctx); err != nil {
		return nil, fmt.Errorf("contact %s: %w", contact, err)
	}
	r.gossip(ctx)
	reports := r.queryNodes(ctx, estimates)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	r.markDown(reports)
	if estimates {
		r.estimates(reports)
	}
	for _, p := range r.peers {
		r.ring.Nodes = append(r.ring.Nodes, p.node)
	}
	return r.ring, r.ring.Check()
}

// Addresses returns the CQL address of each member by its host ID. conn is a connection to contact (host:port).
func Addresses(ctx context.Context, conn *client.Conn, contact string) (map[string]string, error) {
	r, out := &reader{contact: contact, session: session{conn}}, map[string]string{}
	err := r.members(ctx)
	for _, p := range r.peers {
		out[p.node.HostID] = p.native
	}
	return out, err
}

func (r *reader) note(format string, args ...any) {
	r.ring.Notes = append(r.ring.Notes, fmt.Sprintf(format, args...))
}

// members reads the nodes from system.local and the table of peers.
func (r *reader) members(ctx context.Context) error {
	all, err := client.Members(ctx, r.session, r.contact)
	if err != nil {
		return err
	}
	r.ring, err = balance.NewRing(all[0].Text("partitioner"))
	if err != nil {
		return err
	}
	for i, m := range all {
		if err := r.member(m.Record, m.Address, i == 0); err != nil {
			return err
		}
	}
	r.disambiguate()
	return nil
}

// member adds the node that one row of system.local or system.peers describes.
func (r *reader) member(row client.Record, native string, local bool) error {
	p := peer{port: cmp.Or(row.Text("peer_port"), row.Text("broadcast_port")), native: native}
	id := cmp.Or(address(row["peer"]), address(row["broadcast_address"]), address(row["listen_address"]))
	if id == "" {
		return fmt.Errorf("system.local or system.peers lists a node without an address")
	}

	p.tokens = slices.Sorted(slices.Values(row.Texts("tokens")))
	incomplete := len(p.tokens) == 0 || row.Text("data_center") == "" || row["host_id"] == nil
	if incomplete && !local {
		r.note("ignoring %s, which has no datacenter, "+
			"host ID or tokens in the system tables (it is joining or has left)", id)
		return nil
	}

	p.node = balance.Node{
		ID:     id,
		HostID: hostID(row["host_id"]),
		DC:     row.Text("data_center"),
		Rack:   row.Text("rack"),
		Weight: balance.WeightOne,
	}
	for _, t := range p.tokens {
		at, err := r.ring.ParseToken(t)
		if err != nil {
			return fmt.Errorf("node %s: %w", id, err)
		}
		p.node.Tokens = append(p.node.Tokens, at)
	}
	r.peers = append(r.peers, p)
	return nil
}

// disambiguate adds ports to the IDs of nodes that share an address, and sorts the nodes.
func (r *reader) disambiguate() {
	count := map[string]int{}
	for _, p := range r.peers {
		count[p.node.ID]++
	}
	for i := range r.peers {
		if p := &r.peers[i]; count[p.node.ID] > 1 && p.port != "" {
			p.node.ID = net.JoinHostPort(p.node.ID, p.port)
		}
	}
	slices.SortStableFunc(r.peers, func(a, b peer) int { return report.CompareAddresses(a.node.ID, b.node.ID) })
}

// gossip reads each node's state and load from system_views.gossip_info (Cassandra 4.1 and later). Without that table,
// all nodes are assumed to be in the normal state.
func (r *reader) gossip(ctx context.Context) {
	rows, err := r.session.QueryRecords(ctx, "SELECT * FROM system_views.gossip_info")
	if err != nil {
		r.note("the system tables do not show whether nodes are joining, leaving or moving; check nodetool status")
		return
	}
	for _, row := range rows {
		at := address(row["address"])
		for i := range r.peers {
			p := &r.peers[i]
			if p.node.ID != at && p.node.ID != net.JoinHostPort(at, row.Text("port")) {
				continue
			}
			status := cmp.Or(row.Text("status_with_port"), row.Text("status"))
			word, _, _ := strings.Cut(status, ",")
			p.node.State = map[string]string{
				"LEAVING":   "UL",
				"MOVING":    "UM",
				"BOOT":      "UJ",
				"shutdown":  "DN",
				"hibernate": "DN",
			}[word]
			p.node.Load = number(row.Text("load"))
		}
	}
}

// nodeReport is what one node reports about itself.
type nodeReport struct {
	connectErr error // set if the node is unreachable
	err        error // why its sizes are missing
	sizes      map[string][]rangeSize
	disks      map[string]usage
	largest    map[string]largestPartition // the largest partition of each keyspace
}

// queryNodes connects to all nodes concurrently, to find out which are up and, if estimates is set, to read their
// sizes. The result is indexed like r.peers.
func (r *reader) queryNodes(ctx context.Context, estimates bool) []nodeReport {
	out := make([]nodeReport, len(r.peers))
	var g errgroup.Group
	g.SetLimit(concurrencyMax)
	for i := range r.peers {
		g.Go(func() error {
			out[i] = r.queryNode(ctx, &r.peers[i], estimates)
			return nil
		})
	}
	_ = g.Wait() // errors are recorded per node
	return out
}

func (r *reader) queryNode(ctx context.Context, p *peer, estimates bool) (a nodeReport) {
	s := r.session
	if p.native != r.contact {
		var err error
		if s, err = r.connect(ctx, p.native); err != nil {
			var refused *helenus.Error
			if !errors.As(err, &refused) { // a CQL error, such as bad credentials, shows that the node is up
				a.connectErr = err
			}
			a.err = err
			return a
		}
		defer func() { _ = s.Close() }()
	}
	if estimates {
		a.err = a.estimates(ctx, s)
	}
	return a
}

// markDown marks the nodes that queryNodes could not reach as down. The gossip table cannot supply this, because a
// crashed node keeps its last status there.
func (r *reader) markDown(reports []nodeReport) {
	for i := range reports {
		p := &r.peers[i]
		if reports[i].connectErr == nil {
			continue
		}
		if p.node.State == "" {
			p.node.State = "UN"
		}
		p.node.State = "D" + p.node.State[1:]
		r.note("treating %s as down because it does not accept CQL connections at %s: %v", p.node.ID, p.native,
			reports[i].connectErr)
	}
}

func address(v any) string {
	if a, ok := v.(netip.Addr); ok && a.IsValid() {
		return a.Unmap().String()
	}
	return ""
}

func hostID(v any) string {
	if id, ok := v.([16]byte); ok {
		return uuid.UUID(id).String()
	}
	return ""
}
