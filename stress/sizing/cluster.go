package sizing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta/ddl"
	"helenus/internal/pause"
)

// Cluster is the datacenter on which Measure or Verify runs, as the admin API shows it.
type Cluster struct {
	// InUse lists the user keyspaces that have data or have had requests, in any datacenter.
	InUse []string

	datacenter string
	nodes      []operation.Node
	hostIDs    []string
	keyspaces  []string
}

// Inspect finds the nodes in the datacenter of here. member returns a client for the node with a host ID.
func Inspect(ctx context.Context, here operation.Node, member func(id string) operation.Node) (*Cluster, error) {
	info, err := operation.Info.Ask(ctx, here, report.Empty{})
	if err != nil {
		return nil, err
	}
	ring, err := operation.Status.Ask(ctx, here, report.KeyspaceRequest{})
	if err != nil {
		return nil, err
	}

	c := &Cluster{datacenter: info.Datacenter}
	var reachable Cluster // of all datacenters, because a keyspace need not have replicas in this one
	for _, m := range ring.Members {
		if m.Liveness == report.Up {
			reachable.nodes = append(reachable.nodes, member(m.HostID))
		}
		if m.Datacenter != c.datacenter {
			continue
		}
		if m.Letters() != "UN" {
			return nil, fmt.Errorf("%s is %s; measure when all nodes are up and normal", m.Address, overview.State(&m))
		}
		c.nodes, c.hostIDs = append(c.nodes, member(m.HostID)), append(c.hostIDs, m.HostID)
	}

	// Check that the page cache can be emptied. No keyspace has this name.
	evict := report.CacheRequest{Name: "page", Keyspace: "-"}
	if err := tellAll(ctx, c, operation.InvalidateCache.Ask, evict); err != nil {
		return nil, fmt.Errorf("empty the page cache of the nodes, which needs all of them and the access level "+
			"operate: %w", err)
	}

	described, err := operation.DescribeCluster.Ask(ctx, here, report.Empty{})
	if err != nil {
		return nil, err
	}
	// A keyspace without tables can still have types and functions, which a profile must not replace.
	for _, k := range described.Keyspaces {
		c.keyspaces = append(c.keyspaces, k.Name)
	}

	tables, err := reachable.tables(ctx, report.TablesRequest{})
	for _, t := range tables {
		c.keyspaces = append(c.keyspaces, t.Keyspace)
		if !ddl.IsSystemKeyspace(t.Keyspace) && t.LiveBytes+t.MemtableCells+t.Reads+t.RangeReads > 0 {
			c.InUse = append(c.InUse, t.Keyspace)
		}
	}

	slices.Sort(c.keyspaces)
	slices.Sort(c.InUse)
	c.keyspaces, c.InUse = slices.Compact(c.keyspaces), slices.Compact(c.InUse)
	return c, err
}

// CheckUnused returns an error if the cluster has a backup, or data or traffic outside the allowed keyspaces. A
// verification fills the disks and overloads the nodes, and a backup would upload all that it writes.
func (c *Cluster) CheckUnused(ctx context.Context, allowed []string) error {
	for _, keyspace := range c.InUse {
		switch {
		case slices.Contains(allowed, keyspace):
		case strings.HasPrefix(keyspace, verifyPrefix):
			return fmt.Errorf("the keyspace %[1]s is left from the verification of another candidate; repeat that "+
				"command to resume it, or run ctl cql -e 'DROP KEYSPACE %[1]s' and ctl clearsnapshot --all", keyspace)
		default:
			return fmt.Errorf(
				"the cluster has data or traffic in %s; verify on a cluster that is used for nothing else",
				keyspace,
			)
		}
	}
	backup, err := operation.BackupStatus.Ask(ctx, c.nodes[0], report.Empty{})
	if err == nil && backup.Settings.Enabled {
		return errors.New("the cluster has a backup, which would upload all test data; run ctl backup disable first")
	}
	return err
}

// askAll calls ask for all nodes at once.
func askAll[T any](c *Cluster, ask func(operation.Node) (T, error)) ([]T, error) {
	var g errgroup.Group
	all := make([]T, len(c.nodes))
	for i, n := range c.nodes {
		g.Go(func() (err error) { all[i], err = ask(n); return err })
	}
	return all, g.Wait()
}

func (c *Cluster) tables(ctx context.Context, q report.TablesRequest) ([]report.TableStats, error) {
	all, err := askAll(c, func(n operation.Node) ([]report.TableStats, error) {
		list, err := operation.TableStats.Ask(ctx, n, q)
		return list.Tables, err
	})
	return slices.Concat(all...), err
}

func (c *Cluster) usage(ctx context.Context, keyspace string) ([]report.Usage, error) {
	return askAll(c, func(n operation.Node) (report.Usage, error) {
		return operation.Usage.Ask(ctx, n, report.KeyspaceRequest{Keyspace: keyspace})
	})
}

// tellAll sends a request that has no result to all nodes at once.
func tellAll[Q any](
	ctx context.Context, c *Cluster, ask func(context.Context, operation.Node, Q) (report.Empty, error), q Q,
) error {
	_, err := askAll(c, func(n operation.Node) (report.Empty, error) { return ask(ctx, n, q) })
	return err
}

func (c *Cluster) flush(ctx context.Context, keyspace string) error {
	return tellAll(ctx, c, operation.Flush.Ask, report.TablesRequest{Keyspace: keyspace})
}

// emptyCaches empties the nodes' block caches, and removes the files of a keyspace from their page caches.
func (c *Cluster) emptyCaches(ctx context.Context, keyspace string) error {
	if err := tellAll(ctx, c, operation.InvalidateCache.Ask, report.CacheRequest{}); err != nil {
		return err
	}
	return tellAll(ctx, c, operation.InvalidateCache.Ask, report.CacheRequest{Name: "page", Keyspace: keyspace})
}

// awaitCompactions waits until no compaction of the keyspace is running or due.
func (c *Cluster) awaitCompactions(ctx context.Context, keyspace string) error {
	const stalled = time.Minute
	_, err := askAll(c, func(n operation.Node) (report.Empty, error) {
		const poll = 20 * time.Millisecond
		for idle := time.Duration(0); idle < stalled; idle += poll {
			s, err := operation.CompactionStats.Ask(ctx, n, report.Empty{})
			running := slices.ContainsFunc(s.Active, func(a report.Compaction) bool { return a.Keyspace == keyspace })
			due := slices.ContainsFunc(s.Pending, func(p report.PendingCompactions) bool {
				return p.Keyspace == keyspace && p.Tasks > 0
			})
			if err != nil || (!running && !due) {
				return report.Empty{}, err
			}
			if running {
				idle = 0
			}
			pause.For(ctx, poll)
		}
		return report.Empty{}, fmt.Errorf("no compaction of %s has started for %s; see ctl compactionstats and ctl "+
			"statusautocompaction", keyspace, stalled)
	})
	return err
}

// awaitIdleDisks waits until the nodes have read nothing for a moment, but not for long, because they may have other
// load. After a flush, a node reads a sample of the table to estimate its garbage.
func (c *Cluster) awaitIdleDisks(ctx context.Context, keyspace string) error {
	const moment, longest = 2 * time.Second, 30 * time.Second
	for range longest / moment {
		used, err := c.meter(ctx, keyspace, func() error { pause.For(ctx, moment); return ctx.Err() })
		if err != nil || used.DiskReadBytes+used.BlockLoads == 0 {
			return err
		}
	}
	return nil
}

func (c *Cluster) compact(ctx context.Context, keyspace string) error {
	_, err := askAll(c, func(n operation.Node) (report.Job, error) {
		job, err := operation.Compact.Ask(ctx, n, report.CompactRequest{Keyspace: keyspace})
		for err == nil && job.State == report.Running {
			pause.For(ctx, 200*time.Millisecond)
			job, err = operation.Job.Ask(ctx, n, report.JobRequest{ID: job.ID})
		}
		if err == nil && job.State != report.Done {
			err = fmt.Errorf("compact %s: %s: %s", keyspace, job.State, job.Error)
		}
		return job, err
	})
	return err
}

// spent is what the nodes used during some time.
type spent struct {
	// Usage has the increase of each counter and the final sizes, summed over the nodes. Cores is the highest.
	report.Usage
	diskReads float64 // the reads that DiskReadBytes took
	machines  map[string]machineTime
}

// machineTime is the CPU time that a machine offered, and the part that went to anything but the nodes.
type machineTime struct{ offered, others float64 }

// meter returns what the nodes use while work runs.
func (c *Cluster) meter(ctx context.Context, keyspace string, work func() error) (s spent, err error) {
	before, err := c.usage(ctx, keyspace)
	if err == nil {
		err = work()
	}
	if err != nil {
		return s, err
	}
	after, err := c.usage(ctx, keyspace)
	s.machines = map[string]machineTime{}
	for i := 0; i < len(after) && err == nil; i++ {
		if after[i].ProcessSeconds < before[i].ProcessSeconds {
			err = fmt.Errorf("a node of %s restarted during the measurement; repeat it", c.datacenter)
		}
		s.add(&before[i], &after[i])
	}
	return s, err
}

func (s *spent) add(a, b *report.Usage) {
	t, seen := s.machines[b.Machine]
	if !seen {
		t = machineTime{b.CPUSeconds - a.CPUSeconds, b.BusySeconds - a.BusySeconds}
	}
	t.others -= b.ProcessSeconds - a.ProcessSeconds
	s.machines[b.Machine], s.Cores = t, max(s.Cores, b.Cores)
	s.ProcessSeconds += b.ProcessSeconds - a.ProcessSeconds
	s.MaintenanceSeconds += b.MaintenanceSeconds - a.MaintenanceSeconds
	s.CommitLogBytes += b.CommitLogBytes - a.CommitLogBytes
	s.FlushedBytes += b.FlushedBytes - a.FlushedBytes
	s.CompactedBytes += b.CompactedBytes - a.CompactedBytes
	s.InternodeBytes += b.InternodeBytes - a.InternodeBytes
	s.ClientBytes += b.ClientBytes - a.ClientBytes
	s.BlockLoads += b.BlockLoads - a.BlockLoads
	s.BlockLoadBytes += b.BlockLoadBytes - a.BlockLoadBytes
	s.OtherRequests += b.OtherRequests - a.OtherRequests
	// Linux counts a process's bytes, but only a device's reads. The node has its share of those.
	read := b.DiskReadBytes - a.DiskReadBytes
	s.DiskReadBytes += read
	if all := b.DeviceReadBytes - a.DeviceReadBytes; all > 0 {
		s.diskReads += float64(b.DeviceReads-a.DeviceReads) * float64(read) / float64(all)
	}
	s.SSTableBytes += b.SSTableBytes
	s.IndexBytes += b.IndexBytes
	s.UncompressedBytes += b.UncompressedBytes
}
