package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/ops"
)

func quote(name string) string { return types.QuoteName(name) }

func mapLiteral(m map[string]string) string {
	var parts []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		text := types.Native(types.Text)
		parts = append(parts, text.FormatLiteral([]byte(k))+": "+text.FormatLiteral([]byte(m[k])))
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

// connect connects to the first reachable contact point, discovers the other nodes and selects the nodes that get load.
func (c *Campaign) connect(ctx context.Context) error {
	contacts, err := c.Nodes.Contacts(c.env.Read)
	if err != nil {
		return err
	}

	var failures []error
	for _, a := range contacts {
		cfg := c.config()
		c.conn, err = stress.Connect(ctx, cfg, a)
		if err == nil {
			break
		}
		failures = append(failures, err)
	}
	if c.conn == nil {
		return fmt.Errorf("cannot connect to any node: %w", errors.Join(failures...))
	}

	members, err := ops.Members(ctx, c.conn)
	if err != nil {
		return err
	}

	c.tokens = ops.Tokens(members)
	c.discovery = discovery{datacenter: cmp.Or(c.Nodes.Datacenter, members[0].Datacenter), rack: c.Nodes.Rack}
	if c.Nodes.Only {
		c.discovery.only = contacts
	}
	c.topology, err = c.discovery.selectNodes(members)
	if err != nil {
		return err
	}

	if !c.Log.NoSettings {
		fmt.Fprintf(c.out, "Connected to %s, release %s\n", c.conn.Addr(), members[0].Version)
		for _, n := range members {
			if slices.Contains(c.addresses, n.Address) {
				fmt.Fprintf(c.out, "Datacenter: %s; Host: %s; Rack: %s\n", n.Datacenter, n.Address, n.Rack)
			}
		}
	}
	return nil
}
