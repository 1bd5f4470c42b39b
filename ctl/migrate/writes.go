package migrate

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// This file finds out whether a client has written to the tables that need a pause. Read repairs and hints do not count
// where the nodes can tell them apart, because they only copy what another node's snapshot has.

// writeCounts holds the counts of the paused tables at one time, by host ID.
type writeCounts struct {
	Source map[string]nodeWrites `json:"source"`
	Target map[string]nodeWrites `json:"target"`
}

// nodeWrites holds the counts of one node, which start from zero when it does.
type nodeWrites struct {
	Address    string `json:"address"`
	Generation int64  `json:"generation"` // changes with each start
	// LWTs counts the lightweight transactions that a Cassandra node has coordinated. It has no such count per table.
	LWTs   int64                  `json:"lwts,omitempty"`
	Tables map[string]tableWrites `json:"tables"` // by name.String
}

// tableWrites holds the fields of report.TableStats that count writes.
type tableWrites struct {
	Replica    int64  `json:"replica"`
	Client     *int64 `json:"client,omitempty"` // nil if the nodes' counts do not include all coordinators
	CASCommits int64  `json:"cas_commits,omitempty"`
}

// countWrites reads the counts of the paused tables from all nodes of both clusters.
func (l *loader) countWrites(ctx context.Context) (counts writeCounts, err error) {
	counts.Source, err = l.countWritesOf(ctx, "source", l.Source)
	if err != nil {
		return counts, err
	}
	counts.Target, err = l.countWritesOf(ctx, "target", l.Target)
	return counts, err
}

func (l *loader) countWritesOf(ctx context.Context, side string, c Cluster) (map[string]nodeWrites, error) {
	// A node that has joined since the survey may have coordinated writes too.
	ring, err := operation.Ring.Ask(ctx, c.Node, report.KeyspaceRequest{})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", side, err)
	}
	members := ring.Members

	cluster, err := operation.DescribeCluster.Ask(ctx, c.Node, report.Empty{})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", side, err)
	}
	hasOtherCoordinator := len(nodesWithoutTokens(cluster, members)) > 0

	nodes, paused := make([]nodeWrites, len(members)), l.paused()
	if err := forEach(side, members, func(i int, member report.Member) error {
		nodes[i] = nodeWrites{Address: member.Address, Tables: map[string]tableWrites{}}
		all, err := readTableStats(ctx, c.Member(member.HostID), paused)
		if err != nil {
			return err
		}

		isCassandra := false
		for _, t := range paused {
			s := all[t.name]
			if hasOtherCoordinator {
				s.ClientWrites = nil
			}
			nodes[i].Tables[t.String()] = tableWrites{Replica: s.Writes, Client: s.ClientWrites,
				CASCommits: casCommits(s)}
			isCassandra = isCassandra || s.CASCommits != nil
		}

		if isCassandra {
			latencies, err := operation.ProxyHistograms.Ask(ctx, c.Member(member.HostID), report.Empty{})
			if err != nil {
				return err
			}
			nodes[i].LWTs = latencies.CASWrite.Count
		}

		// This is read last, so that it shows any restart that has reset the counts.
		info, err := operation.Info.Ask(ctx, c.Member(member.HostID), report.Empty{})
		nodes[i].Generation = info.Generation
		return err
	}); err != nil {
		return nil, err
	}

	out := map[string]nodeWrites{}
	for i, member := range members {
		out[member.HostID] = nodes[i]
	}
	return out, nil
}

// nodesWithoutTokens returns the addresses of the live nodes that are not among the members. Cassandra's option
// join_ring=false makes such a node, which coordinates writes all the same.
func nodesWithoutTokens(c report.Cluster, members []report.Member) (addresses []string) {
	isMember := map[string]bool{}
	for _, member := range members {
		isMember[member.Address] = true
	}
	for _, s := range c.Schemas {
		if s.Version != "UNREACHABLE" {
			addresses = append(addresses, s.Addresses...)
		}
	}
	return slices.DeleteFunc(addresses, func(a string) bool { return isMember[a] })
}

// readTruncations returns the source's records of each table's last TRUNCATE, which no count of writes includes.
func (l *loader) readTruncations(ctx context.Context) (map[name]truncations, error) {
	records := make([]map[any]any, len(l.ring.members))
	if err := l.eachSession(l.survey, func(i int, node *session) error {
		rows, err := node.rows(ctx, helenus.One, "SELECT truncated_at FROM system.local")
		if len(rows) > 0 {
			records[i], _ = rows[0]["truncated_at"].(map[any]any)
		}
		return err
	}); err != nil {
		return nil, err
	}
	out := map[name]truncations{}
	for _, t := range l.tables {
		out[t.name] = truncations{}
		for i, member := range l.ring.members {
			if record, ok := records[i][t.id()].([]byte); ok {
				out[t.name][member.HostID] = hex.EncodeToString(record)
			}
		}
	}
	return out, nil
}

// truncations holds the records of a table's last TRUNCATE by host ID, for the nodes that have one.
type truncations map[string]string

// since reports whether the table was truncated after the earlier records were read.
func (t truncations) since(earlier truncations) bool {
	for id, record := range t {
		if record != earlier[id] {
			return true
		}
	}
	return false
}

// writerSince describes the evidence that a table was written to after the earlier counts, followed by the remedy. It
// returns "" if there is none.
func (c writeCounts) writerSince(earlier writeCounts) string {
	return cmp.Or(findWriter("source", earlier.Source, c.Source), findWriter("target", earlier.Target, c.Target))
}

// findWriter is writerSince for one cluster.
func findWriter(side string, before, after map[string]nodeWrites) string {
	const pauseWriters = "pause all writers of the table, and run the command again"
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if _, stays := after[id]; !stays {
			return fmt.Sprintf("%s node %s has left, so its writes are unknown: run the command again", side,
				before[id].Address)
		}
	}

	ids := slices.Sorted(maps.Keys(after))
	// If even one node does not count client writes, it could have coordinated a write to the replicas on any other
	// node.
	countsClients := allCountClients(before) && allCountClients(after)

	lwtCoordinator := ""
	for _, id := range ids {
		if after[id].LWTs != before[id].LWTs {
			lwtCoordinator = after[id].Address
		}
	}

	for _, id := range ids {
		node := side + " node " + after[id].Address
		for _, table := range slices.Sorted(maps.Keys(after[id].Tables)) {
			now := after[id].Tables[table]
			switch old, known := before[id].Tables[table]; {
			case !known || after[id].Generation != before[id].Generation:
				return fmt.Sprintf("%s has joined or restarted, so its writes to %s are unknown: run the command again",
					node, table)
			case !countsClients && now.Replica != old.Replica:
				return fmt.Sprintf("%s has stored a write to %s; before Cassandra 4.0, or if some node has no tokens, "+
					"that may also be a hint or a reader's read repair: repair the table first, %s", node, table,
					pauseWriters)
			case countsClients && *now.Client != *old.Client:
				return fmt.Sprintf("%s has coordinated a write to %s: %s", node, table, pauseWriters)
			// Either count alone could have been raised by a SERIAL read, or by a transaction in another table.
			case lwtCoordinator != "" && now.CASCommits != old.CASCommits:
				return fmt.Sprintf("%s has stored a lightweight transaction in %s, and %s has coordinated one: %s",
					node, table, lwtCoordinator, pauseWriters)
			}
		}
	}

	return ""
}

func allCountClients(nodes map[string]nodeWrites) bool {
	for _, n := range nodes {
		for _, t := range n.Tables {
			if t.Client == nil {
				return false
			}
		}
	}
	return true
}
