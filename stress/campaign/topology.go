package campaign

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/internal/cql/client"
	"helenus/stress"
	"helenus/stress/ops"
)

// topology is the cluster as a load sees it.
type topology struct {
	nodes     []ops.Node   // all nodes of the cluster
	addresses []string     // the nodes that get load
	ring      *stress.Ring // nil without token-aware routing
}

// discovery finds the topology, at the start and again while a load runs.
type discovery struct {
	datacenter, rack string
	only             []string // if set, no other address gets load
	keyspace         string   // requests go to this keyspace's replicas; empty without token-aware routing
	// conn is used only by refresh. The control connection would not do, because its node can leave.
	conn *client.Conn
	// failures counts the failed refreshes, so that the refresh after a failure uses another node.
	failures int
}

// selectNodes returns a topology without a ring.
func (d *discovery) selectNodes(members []ops.Node) (topology, error) {
	t := topology{nodes: members}
	var datacenters []string
	for _, n := range members {
		datacenters = append(datacenters, n.Datacenter)
		otherRack := d.rack != "" && n.Rack != d.rack
		unlisted := d.only != nil && !slices.Contains(d.only, n.Address)
		if n.Datacenter == d.datacenter && !otherRack && !unlisted {
			t.addresses = append(t.addresses, n.Address)
		}
	}
	if len(t.addresses) == 0 {
		return t, fmt.Errorf("no node is in datacenter %s, rack %q; the datacenters are %s", d.datacenter, d.rack,
			strings.Join(slices.Compact(slices.Sorted(slices.Values(datacenters))), ", "))
	}
	return t, nil
}

// readRing sets the ring of t, if there are several nodes to choose from.
func (d *discovery) readRing(ctx context.Context, conn *client.Conn, t *topology) (err error) {
	if d.keyspace != "" && len(t.addresses) > 1 {
		t.ring, err = ops.RingOf(ctx, conn, d.keyspace, t.nodes, t.addresses)
	}
	return err
}

// refreshTimeout keeps a paused node from holding up the discovery.
const refreshTimeout = 5 * time.Second

// refresh reads the topology again into t, from one of its nodes. After an error, t is unchanged.
func (d *discovery) refresh(ctx context.Context, cfg stress.Config, t *topology) error {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	current, err := d.read(ctx, cfg, t.addresses[d.failures%len(t.addresses)])
	if err != nil {
		d.disconnect()
		d.failures++
		return err
	}
	*t = current
	return nil
}

// read returns the topology. It connects to address if it has no connection.
func (d *discovery) read(ctx context.Context, cfg stress.Config, address string) (t topology, err error) {
	if d.conn == nil {
		d.conn, err = stress.Connect(ctx, cfg, address)
		if err != nil {
			return t, err
		}
	}
	members, err := ops.Members(ctx, d.conn)
	if err != nil {
		return t, err
	}
	if t, err = d.selectNodes(members); err != nil {
		return t, err
	}
	err = d.readRing(ctx, d.conn, &t)
	return t, err
}

func (d *discovery) disconnect() {
	if d.conn != nil {
		_ = d.conn.Close() // never fails
		d.conn = nil
	}
}
