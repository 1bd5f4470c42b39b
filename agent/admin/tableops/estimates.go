package tableops

import (
	"context"

	"helenus"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// Spark, Flink and Trino plan their splits by adding up the estimates that each node reports for its primary ranges.
// Cassandra writes these tables every five minutes; here they are computed on each read.

// Estimates renders system.size_estimates and system.table_estimates.
type Estimates struct {
	Self   helenus.HostID
	States meta.Source
	Store  *store.Store
}

// VirtualTables returns the rows of both tables, for the keyspaces that a read selects.
func (e Estimates) VirtualTables() map[string]func(wanted func(keyspace string) bool) []system.Record {
	return map[string]func(func(string) bool) []system.Record{
		"system.size_estimates":  e.sizeEstimates,
		"system.table_estimates": e.tableEstimates,
	}
}

// primaryRanges returns the ranges of a keyspace whose first replica is self.
func primaryRanges(state *meta.State, keyspace string, self func(*ring.Node) bool) (out []token.Range) {
	for _, r := range state.Placement(keyspace).Ranges() {
		if len(r.Replicas) > 0 && self(r.Replicas[0]) {
			out = append(out, r.Range.Unwrap()...)
		}
	}
	return out
}

// localPrimaryRanges returns the ranges that end at one of self's tokens, regardless of replication.
func localPrimaryRanges(state *meta.State, self func(*ring.Node) bool) (out []token.Range) {
	tokens := state.Topology.Tokens()
	for i, right := range tokens {
		if self(state.Topology.Owner(i)) {
			r := token.Range{Left: tokens[(i+len(tokens)-1)%len(tokens)], Right: right}
			out = append(out, r.Unwrap()...)
		}
	}
	return out
}

// estimates calls add for each table and range of the wanted keyspaces.
func (e Estimates) estimates(wanted func(keyspace string) bool, add func(kind string, r system.Record)) {
	state := e.States.State()
	self := func(n *ring.Node) bool { return n.HostID == e.Self }
	for _, ks := range state.Schema.Keyspaces {
		if ks.Virtual || ks.Replication.Class == ring.LocalName || !wanted(ks.Name) || state.Placement(ks.Name) == nil {
			continue
		}
		primary := primaryRanges(state, ks.Name, self)
		local := localPrimaryRanges(state, self)
		for _, t := range ks.Tables {
			record := func(kind string, ranges []token.Range, found []store.Estimate) {
				for i, r := range ranges {
					add(kind, system.Record{"keyspace_name": ks.Name, "table_name": t.Name,
						"range_start": state.Partitioner.Format(r.Left), "range_end": state.Partitioner.Format(r.Right),
						"partitions_count": found[i].Partitions, "mean_partition_size": found[i].MeanBytes})
				}
			}
			record("primary", primary, e.Store.Estimates(t.ID, primary))
			record("local_primary", local, e.Store.Estimates(t.ID, local))
		}
	}
}

func (e Estimates) sizeEstimates(wanted func(keyspace string) bool) (out []system.Record) {
	e.estimates(wanted, func(kind string, r system.Record) {
		if kind == "primary" {
			out = append(out, r)
		}
	})
	return out
}

func (e Estimates) tableEstimates(wanted func(keyspace string) bool) (out []system.Record) {
	e.estimates(wanted, func(kind string, r system.Record) {
		r["range_type"] = kind
		out = append(out, r)
	})
	return out
}

// refreshSizes does nothing. It exists because scripts call nodetool refreshsizeestimates before they read.
func (a *Admin) refreshSizes(context.Context, report.Empty) (report.Empty, error) {
	return report.Empty{}, nil
}
