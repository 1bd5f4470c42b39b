package console

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

type tablesPage struct {
	Keyspaces []keyspaceTables // the largest first
	Missing   []string
	System    bool // list system keyspaces instead of user keyspaces

	// The space on all nodes that responded. Total is the sum of the other three.
	UserSpace, SystemSpace, DroppedSpace, Total space
	// WithoutIndexes names the nodes of release 0.6, which do not report the size of indexes.
	WithoutIndexes []string
}

type keyspaceTables struct {
	report.Keyspace
	Tables []overview.Table // the largest first
	Space  space
}

// space is the disk space of some tables. GarbageBytes is a part of LiveBytes, and negative if it is unknown.
type space struct{ LiveBytes, GarbageBytes, SnapshotBytes int64 }

func spaceOf(t *overview.Table) space {
	return space{max(t.LoadBytes, 0), t.GarbageBytes, max(t.SnapshotBytes, 0)}
}

// TotalBytes returns the space that the tables and their snapshots take.
func (s space) TotalBytes() int64 { return s.LiveBytes + s.SnapshotBytes }

func (s *space) add(other space) {
	s.LiveBytes += other.LiveBytes
	s.SnapshotBytes += other.SnapshotBytes
	if s.GarbageBytes < 0 || other.GarbageBytes < 0 {
		s.GarbageBytes = -1
	} else {
		s.GarbageBytes += other.GarbageBytes
	}
}

func (c *Console) tables(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Tables: true})
	if err != nil {
		return err
	}

	p := &tablesPage{Missing: cluster.Missing, System: r.URL.Query().Get("system") != ""}
	for _, ks := range cluster.About.Keyspaces {
		one := tablesOf(cluster, ks)
		if overview.IsSystem(ks.Name) {
			p.SystemSpace.add(one.Space)
		} else {
			p.UserSpace.add(one.Space)
		}
		if overview.IsSystem(ks.Name) == p.System {
			p.Keyspaces = append(p.Keyspaces, one)
		}
	}
	slices.SortStableFunc(p.Keyspaces, func(a, b keyspaceTables) int {
		return cmp.Compare(b.Space.TotalBytes(), a.Space.TotalBytes())
	})

	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		p.DroppedSpace.SnapshotBytes += n.DroppedSnapshotBytes
		if len(n.Tables) > 0 && n.Tables[0].IndexBytes == nil {
			p.WithoutIndexes = append(p.WithoutIndexes, n.Name())
		}
	}
	for _, part := range []space{p.UserSpace, p.SystemSpace, p.DroppedSpace} {
		p.Total.add(part)
	}

	c.show(out, "Tables", cluster, p)
	return nil
}

func tablesOf(cluster *overview.Cluster, ks report.Keyspace) keyspaceTables {
	out := keyspaceTables{Keyspace: ks}
	for _, t := range cluster.Tables {
		if t.Keyspace == ks.Name {
			out.Tables = append(out.Tables, t)
			out.Space.add(spaceOf(&t))
		}
	}
	slices.SortStableFunc(out.Tables, func(a, b overview.Table) int {
		return cmp.Compare(spaceOf(&b).TotalBytes(), spaceOf(&a).TotalBytes())
	})
	return out
}

type tablePage struct {
	*overview.Cluster
	Table  overview.Table
	Charts chartGroup
	Nodes  []tableAtNode
	// Deleted is the node that keeps the most deleted data, or nil if none keeps any.
	Deleted *tableAtNode
	Largest largestPartitions
}

// largestPartitions lists the large partitions of one node: the node with the largest partition.
type largestPartitions struct {
	Node       string
	Bytes      float64 // 0 if no node has a large partition
	Partitions []report.LargePartition
	Err        error
}

type tableAtNode struct {
	Node, HostID string
	report.TableStats
}

func (c *Console) table(ctx context.Context, r *http.Request, out *content) error {
	name := r.URL.Query().Get("name")
	history, err := c.timeline(ctx, overview.Request{Tables: true, History: report.HistoryRequest{Table: name}}, out)
	if err != nil {
		return err
	}

	cluster := history.recent
	p := &tablePage{Cluster: cluster}
	for _, t := range cluster.Tables {
		if t.Keyspace+"."+t.Name == name {
			p.Table = t
		}
	}
	if p.Table.Name == "" {
		return report.Errorf(report.NotFound, "Table %s does not exist.", name)
	}

	var largestAt *report.Member
	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		for _, t := range n.Tables {
			if t.Keyspace+"."+t.Table != name {
				continue
			}
			at := tableAtNode{n.Name(), n.HostID, t}
			p.Nodes = append(p.Nodes, at)
			if len(t.Retention.Holds) > 0 && (p.Deleted == nil || t.Retention.Retained > p.Deleted.Retention.Retained) {
				p.Deleted = &at
			}
			if t.HasLargePartitions && t.PartitionBytes.Max > p.Largest.Bytes {
				largestAt, p.Largest = &n.Member, largestPartitions{Node: n.Name(), Bytes: t.PartitionBytes.Max}
			}
		}
	}

	if largestAt != nil {
		p.Largest.Partitions, p.Largest.Err = c.largePartitions(ctx, largestAt, &p.Table)
	}

	p.Charts = history.group(history.tableCharts(), history.latencyCharts())
	c.show(out, name, cluster, p)
	return nil
}

func (c *Console) largePartitions(
	ctx context.Context, at *report.Member, t *overview.Table,
) ([]report.LargePartition, error) {
	if need := operation.LargePartitions.Spec.Level; operation.CallerOf(ctx).Level < need {
		return nil, report.Errorf(report.Forbidden, "Partition keys need the access level %s.", need)
	}
	list, err := operation.LargePartitions.Ask(ctx, c.to(at),
		report.TablesRequest{Keyspace: t.Keyspace, Tables: []string{t.Name}})
	return list.Partitions, err
}
