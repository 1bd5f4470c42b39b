package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	adminapi "helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/schema"
	"helenus/internal/pause"
	"helenus/stress"
)

// guardInterval is the time between two checks, and also the timeout of one.
const guardInterval = 10 * time.Second

// Guard decides whether a cluster may get replayed writes. A copy often has the name and the host IDs of its original,
// so those do not protect production. The Guard therefore refuses every cluster that something else depends on.
type Guard struct {
	ClusterName string
	// Config has the credentials, and the contact points in Addresses.
	Config stress.Config
	// Admin is the admin API of a node. CQL does not show changefeeds.
	Admin adminapi.Node
}

// Check returns why the cluster must not get writes, or nil. What it cannot read is a reason too.
func (g *Guard) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, guardInterval)
	defer cancel()
	// The load may use any contact point, so one of another cluster would get writes without a check.
	for _, contact := range g.Config.Addresses {
		if err := g.checkCluster(ctx, contact); err != nil {
			return err
		}
	}
	return nil
}

// Watch repeats Check until it fails, and returns its error. It returns nil when ctx ends.
func (g *Guard) Watch(ctx context.Context) error {
	for pause.For(ctx, guardInterval) {
		if err := g.Check(ctx); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func (g *Guard) checkCluster(ctx context.Context, contact string) error {
	conn, err := stress.Connect(ctx, g.Config, contact)
	if err != nil {
		return fmt.Errorf("cannot read node %s: %w", contact, err)
	}
	defer func() { _ = conn.Close() }() // never fails
	members, err := client.Members(ctx, conn, contact)
	if err != nil {
		return fmt.Errorf("cannot list the nodes: %w", err)
	}
	if name := members[0].Text("cluster_name"); name != g.ClusterName {
		return fmt.Errorf("%s belongs to the cluster %q, not to %q", contact, name, g.ClusterName)
	}

	var nodes errgroup.Group
	nodes.SetLimit(32)
	for _, m := range members {
		nodes.Go(func() error { return g.checkClients(ctx, m.Address) })
	}
	if err := nodes.Wait(); err != nil {
		return err
	}
	if err := checkLoading(ctx, conn); err != nil {
		return err
	}
	return g.checkFeeds(ctx, members)
}

func (g *Guard) checkClients(ctx context.Context, address string) error {
	if address == "" {
		return errors.New("cannot read a node, because its CQL address is unknown")
	}
	conn, err := stress.Connect(ctx, g.Config, address)
	if err != nil {
		return fmt.Errorf("cannot read node %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // never fails
	clients, err := conn.QueryRecords(ctx, "SELECT * FROM system_views.clients")
	if err != nil {
		return fmt.Errorf("cannot read the clients of node %s: %w", address, err)
	}

	for _, c := range clients {
		driver := c.Text("driver_name")
		isCtl := driver == stress.DriverName || driver == "ctl" || strings.HasPrefix(driver, "ctl ")
		// A connection without a protocol version, such as a health check's, cannot send requests.
		canSend := c.Text("connection_stage") != "established" || driver != ""
		if canSend && !isCtl {
			return fmt.Errorf("a client other than ctl is connected to node %s, from %v with the driver %q", address,
				c["address"], driver)
		}
	}
	return nil
}

// checkLoading refuses the target of a migration, which has no clients yet but is going to be production.
func checkLoading(ctx context.Context, conn *client.Conn) error {
	tables, err := conn.QueryRecords(ctx, "SELECT keyspace_name, table_name, extensions FROM system_schema.tables")
	if err != nil {
		return fmt.Errorf("cannot read the tables: %w", err)
	}
	for _, t := range tables {
		extensions, _ := t["extensions"].(map[any]any)
		if mode, _ := extensions[schema.TombstoneGC].([]byte); string(mode) == schema.GCLoading {
			return fmt.Errorf("ctl migrate is loading the table %s.%s", t.Text("keyspace_name"), t.Text("table_name"))
		}
	}
	return nil
}

// checkFeeds refuses a cluster that would publish the writes to other systems.
func (g *Guard) checkFeeds(ctx context.Context, members []client.Member) error {
	const unknown = "cannot list the changefeeds, which needs the admin API of a Helenus node (see --admin)"
	info, err := adminapi.Info.Ask(ctx, g.Admin, report.Empty{})
	if err != nil {
		return fmt.Errorf("%s: %w", unknown, err)
	}
	if !slices.ContainsFunc(members, func(m client.Member) bool { return hostID(m.Record) == info.HostID }) {
		return fmt.Errorf("%s: that node, %s, belongs to another cluster", unknown, info.HostID)
	}

	feeds, err := adminapi.FeedStatus.Ask(ctx, g.Admin, report.FeedName{})
	if err != nil {
		return fmt.Errorf("%s: %w", unknown, err)
	}
	if len(feeds.Feeds) > 0 {
		return fmt.Errorf("the changefeed %q would publish the writes", feeds.Feeds[0].Health.Name)
	}
	return nil
}

func hostID(node client.Record) string {
	id, _ := node["host_id"].([16]byte)
	return helenus.HostID(id).String()
}
