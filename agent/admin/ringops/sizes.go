package ringops

import (
	"context"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/movement"
	"helenus/agent/movement/stream"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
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

// shipment is the ranges of a keyspace that one node may send to another.
type shipment struct {
	keyspace *schema.Keyspace
	from, to *ring.Node
	ranges   []token.Range
	// senders is how many nodes could send each of the ranges. Only one of them will.
	senders int

	bytes      int64 // of all the ranges
	isMeasured bool
}

// shipmentsOf groups the copies of the user keyspaces. Those of the system keyspaces are negligible.
func (a *Admin) shipmentsOf(copies []meta.KeyspaceCopies) (out []*shipment) {
	type key struct {
		from, to helenus.HostID
		senders  int
	}
	for _, ks := range copies {
		if meta.IsSystemKeyspace(ks.Keyspace.Name) {
			continue
		}

		byKey := map[key]*shipment{}
		for _, c := range ks.Copies {
			senders := a.opts.Mover.Senders(&c)
			for _, from := range senders {
				k := key{from.HostID, c.To.HostID, len(senders)}
				if byKey[k] == nil {
					byKey[k] = &shipment{keyspace: ks.Keyspace, from: from, to: c.To, senders: len(senders)}
					out = append(out, byKey[k])
				}
				byKey[k].ranges = append(byKey[k].ranges, c.Range.Unwrap()...)
			}
		}
	}
	return out
}

// measureConcurrency limits how many sources are asked at once.
const measureConcurrency = 32

// measure sets the sizes of some shipments. Each source measures its own, as it will for the streams, so a check and
// the streams that follow it agree. The data of a source that does not respond is assumed to be spread evenly.
func (a *Admin) measure(ctx context.Context, shipments []*shipment) {
	p := a.opts.Members.State().Partitioner
	if movement.MayMeasure(ctx, p) {
		a.askSources(ctx, p, shipments)
	}

	sizes := map[string]replicaSize{}
	for _, x := range shipments {
		if x.isMeasured {
			continue
		}

		size, isKnown := sizes[x.keyspace.Name]
		if !isKnown {
			size = a.extrapolate(ctx, x.keyspace.Name)
			sizes[x.keyspace.Name] = size
		}
		for _, r := range x.ranges {
			x.bytes += int64(p.Share(r.Left, r.Right) * (size.files + size.memtables))
		}
	}
}

func (a *Admin) askSources(ctx context.Context, p token.Partitioner, shipments []*shipment) {
	ctx, cancel := context.WithTimeout(ctx, members.QueryTimeout)
	defer cancel()

	var sources []helenus.HostID
	bySource := map[helenus.HostID][]*shipment{}
	for _, x := range shipments {
		if bySource[x.from.HostID] == nil {
			sources = append(sources, x.from.HostID)
		}
		bySource[x.from.HostID] = append(bySource[x.from.HostID], x)
	}

	var asking errgroup.Group
	asking.SetLimit(measureConcurrency)
	for _, id := range sources {
		own := bySource[id]
		asking.Go(func() error {
			selections := make([]stream.Selection, len(own))
			for i, x := range own {
				selections[i] = x.selection(p)
			}

			sizes, err := a.opts.Mover.SizesOn(ctx, own[0].from, selections)
			for i, bytes := range sizes {
				own[i].bytes = bytes
				own[i].isMeasured = true
			}
			return err
		})
	}
	_ = asking.Wait() // the caller extrapolates what is missing
}

// selection returns what a source measures. The ranges are blurred, because the caller of a dry run chooses them, and
// could otherwise find out whether a partition exists.
func (x *shipment) selection(p token.Partitioner) (out stream.Selection) {
	for _, t := range x.keyspace.SortedTables() {
		out.Tables = append(out.Tables, t.ID)
	}

	for _, r := range x.ranges {
		if !r.Left.IsMin() {
			r.Left = movement.Blur(p, r.Left)
		}
		if !r.Right.IsMin() {
			r.Right = movement.Blur(p, r.Right)
		}
		if r.Right.IsMin() || r.Left.Less(r.Right) {
			out.Ranges = append(out.Ranges, r)
		}
	}
	return out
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
