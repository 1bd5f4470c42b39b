// Package live reads the ring of a running Helenus cluster for package balance.
//
// ctl calls Ring through the admin API, and a node that is rebalancing its cluster calls it on itself, so both see the
// same ring and produce the same plan.
package live

import (
	"context"
	"fmt"
	"math/big"
	"net"
	"slices"
	"strconv"
	"strings"

	"helenus/balance"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// Ring returns the ring of n's cluster, with each node's load and the user keyspaces.
func Ring(ctx context.Context, n operation.Node) (*balance.Ring, error) {
	members, err := operation.Ring.Ask(ctx, n, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}
	cluster, err := operation.DescribeCluster.Ask(ctx, n, report.Empty{})
	if err != nil {
		return nil, err
	}
	r, err := balance.NewRing(cluster.Partitioner)
	if err != nil {
		return nil, err
	}

	count := map[string]int{}
	for _, m := range members.Members {
		count[m.Address]++
	}
	for _, m := range members.Members {
		out := balance.Node{
			ID:     m.Address,
			HostID: m.HostID,
			DC:     m.Datacenter,
			Rack:   m.Rack,
			Weight: balance.WeightOne,
			State:  m.Letters(),
		}
		if count[m.Address] > 1 {
			out.ID = net.JoinHostPort(m.Address, strconv.Itoa(m.Port))
		}
		if m.LoadBytes != nil {
			out.Load = big.NewInt(*m.LoadBytes)
		}
		for _, t := range m.Tokens {
			p, err := r.ParseToken(t)
			if err != nil {
				return nil, fmt.Errorf("node %s: %w", out.ID, err)
			}
			out.Tokens = append(out.Tokens, p)
		}
		r.Nodes = append(r.Nodes, out)
	}

	if err := subtractEverywhere(ctx, n, r, cluster.Keyspaces); err != nil {
		return nil, err
	}
	return r, addKeyspaces(r, cluster.Keyspaces)
}

// subtractEverywhere subtracts the size of the EverywhereStrategy keyspaces from each node's load, because moving
// tokens does not move their data. It reads their size from node n only, and assumes that it is the same on every node.
func subtractEverywhere(ctx context.Context, n operation.Node, r *balance.Ring, all []report.Keyspace) error {
	var names []string
	for _, k := range all {
		if strings.HasSuffix(k.Class, balance.EverywhereStrategy) {
			names = append(names, k.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	metrics, err := operation.Metrics.Ask(ctx, n, report.Empty{})
	if err != nil {
		return err
	}
	var bytes int64
	for _, v := range metrics.Values("table_load") {
		if slices.Contains(names, v.Labels["keyspace"]) {
			bytes += int64(v.Number)
		}
	}

	for i := range r.Nodes {
		if load := r.Nodes[i].Load; load != nil {
			load.SetInt64(max(0, load.Int64()-bytes))
		}
	}
	r.Notes = append(r.Notes,
		fmt.Sprintf("loads exclude keyspaces that every node holds (%s): %s per node", strings.Join(names, ", "),
			bytesize.Format(bytes)))
	return nil
}

// CheckGoal rejects goals that can be planned but that a cluster cannot run: joins, leaves, and byte limits for
// token shares.
func CheckGoal(goal balance.Goal) error {
	byLoad := goal.By == balance.MeasureBytes || goal.By == balance.MeasureTraffic
	if len(goal.Join)+len(goal.Leave) > 0 || (goal.BytesMax != "" && !byLoad) {
		return report.Errorf(report.Invalid, "a run only moves tokens: start nodes to join them, "+
			"use ctl decommission to remove them, and use --max-bytes only with plan or for measured load")
	}
	return nil
}

// Keyspace parses the replication of k.
func Keyspace(k report.Keyspace) (balance.Keyspace, error) {
	options := map[string]string{"class": k.Class}
	for name, value := range k.Options {
		options[name] = value
	}
	return balance.ParseKeyspace(k.Name, options)
}

// addKeyspaces adds the user keyspaces. System keyspaces are negligible in size.
func addKeyspaces(r *balance.Ring, all []report.Keyspace) error {
	for _, k := range all {
		if k.Name == "system" || strings.HasPrefix(k.Name, "system_") {
			continue
		}
		out, err := Keyspace(k)
		if err != nil {
			return err
		}
		if out.RF > 0 || len(out.DCs) > 0 {
			r.Keyspaces = append(r.Keyspaces, out)
		}
	}
	return r.Check()
}
