package ringops

import (
	"context"
	"slices"
	"sort"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/token"
)

// Measure returns the load of the cluster. It has no nodes and no densities if it cannot be measured, for example
// because a node is down.
func Measure(ctx context.Context, d *members.Directory) report.RingLoad {
	ctx, cancel := context.WithTimeout(ctx, members.QueryTimeout)
	defer cancel()
	if self, err := d.Direct().Node(d.Self().String()); err == nil {
		if load, err := operation.BalanceLoad.Ask(ctx, self, report.RingLoadRequest{}); err == nil {
			return load
		}
	}
	return report.RingLoad{}
}

// rangeSizes estimates the bytes in token ranges.
type rangeSizes struct {
	partitioner token.Partitioner
	groups      []groupSizes
	unflushed   float64 // on all nodes
}

// groupSizes is an indexed report.Density.
type groupSizes struct {
	report.Density
	tokens []token.Token
	sums   []int64 // sums[i] is the amount of the first i tokens
	stored int64   // the sum of KeyspaceBytes
}

func newRangeSizes(p token.Partitioner, load report.RingLoad) *rangeSizes {
	out := &rangeSizes{partitioner: p}
	for _, n := range load.Nodes {
		out.unflushed += float64(n.UnflushedBytes)
	}
	for _, d := range load.Densities {
		g := groupSizes{Density: d, sums: []int64{0}}
		for i, text := range d.Bytes.Tokens {
			at, err := p.Parse(text)
			if err != nil {
				return &rangeSizes{partitioner: p}
			}
			g.tokens, g.sums = append(g.tokens, at), append(g.sums, g.sums[i]+d.Bytes.Amounts[i])
		}
		for _, bytes := range d.KeyspaceBytes {
			g.stored += bytes
		}
		out.groups = append(out.groups, g)
	}
	return out
}

// bytes returns the size of a keyspace's range on a replica in dc. What has not been measured is assumed to be spread
// evenly. Memtables count, because a source flushes them before it streams.
func (s *rangeSizes) bytes(keyspace string, even replicaSize, dc helenus.Datacenter, r token.Range) int64 {
	share := s.partitioner.Share(r.Left, r.Right)
	for i := range s.groups {
		g := &s.groups[i]
		if inDC := g.Datacenter == "" || g.Datacenter == string(dc); inDC && slices.Contains(g.Keyspaces, keyspace) {
			part := float64(g.KeyspaceBytes[keyspace]) / float64(max(1, g.stored))
			// Extrapolating from a narrow range may give far more than all memtables hold.
			return int64(part*float64(g.within(r)) + share*min(even.memtables, s.unflushed))
		}
	}
	return int64(share * (even.files + even.memtables))
}

func (g *groupSizes) within(r token.Range) int64 {
	upTo := func(t token.Token) int64 {
		return g.sums[sort.Search(len(g.tokens), func(i int) bool { return g.tokens[i].Compare(t) > 0 })]
	}
	bytes := upTo(r.Right) - upTo(r.Left)
	if r.Wraps() {
		bytes += g.sums[len(g.tokens)]
	}
	return bytes
}

// replicaSize is the bytes in one full replica of a keyspace.
type replicaSize struct{ files, memtables float64 }

// extrapolate estimates a keyspace's size from this node's share, or from another node's if this one has none.
func (a *Admin) extrapolate(ctx context.Context, keyspace string) (size replicaSize) {
	s := a.opts.Members.State()
	shares := members.Shares(s, s.Placement(keyspace))
	if share := shares[a.opts.Members.Self()]; share > 0 {
		for _, f := range a.opts.Store.TableStats() {
			if f.Table.Keyspace == keyspace {
				size.files += float64(f.FileBytes) / share
				size.memtables += float64(f.MemtableBytes) / share
			}
		}
		return size
	}

	for _, n := range s.Nodes {
		if shares[n.HostID] == 0 || !a.opts.Members.Alive(n.HostID) {
			continue
		}
		if stats, err := members.Query(ctx, a.opts.Members, n.HostID.String(), operation.Metrics); err == nil {
			whole := func(metric string) (bytes float64) {
				for _, v := range stats.Values(metric) {
					if v.Labels["keyspace"] == keyspace {
						bytes += v.Number
					}
				}
				return bytes / shares[n.HostID]
			}
			return replicaSize{whole("table_load"), whole("table_memtable_data")}
		}
	}
	return size
}
