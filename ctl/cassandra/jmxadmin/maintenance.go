package jmxadmin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func (n *Node) maintenanceHandlers() operation.Handlers {
	return operation.Handlers{
		operation.Flush.By(n.flush), operation.Compact.By(n.compact), operation.Cleanup.By(n.cleanup),
		operation.AutoCompaction.By(n.autoCompaction), operation.StopCompactions.By(n.stopCompactions),
		operation.Snapshot.By(n.snapshot), operation.ListSnapshots.By(n.listSnapshots),
		operation.ClearSnapshot.By(n.clearSnapshots), operation.Move.By(n.move),
		operation.Decommission.By(n.decommission),
		operation.Drain.By(func(ctx context.Context, none report.Empty) (report.Empty, error) {
			return none, n.storage(ctx, nil, "drain")
		}),
	}
}

// keyspaceSet is an attribute that lists keyspaces.
type keyspaceSet string

const (
	allKeyspaces        keyspaceSet = "Keyspaces"
	replicatedKeyspaces keyspaceSet = "NonLocalStrategyKeyspaces"
)

// keyspaces returns the named keyspace if it exists, or a whole set if the name is empty.
func (n *Node) keyspaces(ctx context.Context, name string, set keyspaceSet) ([]string, error) {
	if name != "" {
		set = allKeyspaces
	}
	list, err := attribute[[]string](ctx, n, string(set))
	if err != nil || name == "" {
		return list, err
	}
	if !slices.Contains(list, name) {
		return nil, report.Errorf(report.NotFound, "Keyspace [%s] does not exist.", name)
	}
	return []string{name}, nil
}

// onKeyspaces invokes an operation whose parameters are a keyspace and tables, once for each selected keyspace.
func (n *Node) onKeyspaces(ctx context.Context, operation, keyspace string, tables []string) (report.Empty, error) {
	keyspaces, err := n.keyspaces(ctx, keyspace, allKeyspaces)
	if err != nil {
		return report.Empty{}, err
	}
	b := n.batch()
	for _, name := range keyspaces {
		b.invoke(nil, storageBean, operation, name, tables)
	}
	return report.Empty{}, b.run(ctx)
}

// keyspaceJob starts a job that calls run for one keyspace after the other.
func (n *Node) keyspaceJob(
	ctx context.Context, o *operation.Spec, r report.TablesRequest, set keyspaceSet,
	run func(ctx context.Context, keyspace string) error,
) (report.Job, error) {
	keyspaces, err := n.keyspaces(ctx, r.Keyspace, set)
	if err != nil {
		return report.Job{}, err
	}
	return n.jobs.start(ctx, o, r.Target(), func(ctx context.Context, show progress) (string, error) {
		for i, name := range keyspaces {
			show(int64(i), int64(len(keyspaces)), "keyspaces")
			if err := run(ctx, name); err != nil {
				return "", err
			}
		}
		return "", nil
	}), nil
}

func (n *Node) flush(ctx context.Context, r report.TablesRequest) (report.Empty, error) {
	if err := n.accept(r, "keyspace tables"); err != nil {
		return report.Empty{}, err
	}
	return n.onKeyspaces(ctx, "forceKeyspaceFlush", r.Keyspace, r.Tables)
}

func (n *Node) autoCompaction(ctx context.Context, r report.AutoCompaction) (report.Empty, error) {
	if r.Enabled {
		return n.onKeyspaces(ctx, "enableAutoCompaction", r.Keyspace, r.Tables)
	}
	return n.onKeyspaces(ctx, "disableAutoCompaction", r.Keyspace, r.Tables)
}

func (n *Node) compact(ctx context.Context, r report.CompactRequest) (report.Job, error) {
	if err := n.accept(r, "keyspace tables"); err != nil {
		return report.Job{}, err
	}
	return n.keyspaceJob(ctx, operation.Compact.Spec, r.Of(), allKeyspaces,
		func(ctx context.Context, keyspace string) error {
			return n.storage(ctx, nil, "forceKeyspaceCompaction", false, keyspace, r.Tables)
		})
}

// cleanupJobs is nodetool's default for the number of SSTables that are cleaned up at once.
const cleanupJobs = 2

func (n *Node) cleanup(ctx context.Context, r report.CleanupRequest) (report.Job, error) {
	if err := n.accept(r, "keyspace tables jobs"); err != nil {
		return report.Job{}, err
	}
	return n.keyspaceJob(ctx, operation.Cleanup.Spec, r.Of(), replicatedKeyspaces,
		func(ctx context.Context, keyspace string) error {
			var status int
			err := n.storage(ctx, &status, "forceKeyspaceCleanup", cmp.Or(r.Jobs, cleanupJobs), keyspace, r.Tables)
			if err == nil && status != 0 {
				err = fmt.Errorf("the cleanup of at least one table in %s was aborted; see the node's log", keyspace)
			}
			return err
		})
}

func (n *Node) stopCompactions(ctx context.Context, r report.StopCompactionsRequest) (report.Empty, error) {
	b := n.batch()
	if r.ID != "" {
		b.invoke(nil, compactionBean, "stopCompactionById", r.ID)
	} else {
		b.invoke(nil, compactionBean, "stopCompaction", r.Kind)
	}
	return report.Empty{}, b.run(ctx)
}

func (n *Node) move(ctx context.Context, r report.MoveRequest) (report.Job, error) {
	switch tokens, err := attribute[[]string](ctx, n, "Tokens"); {
	case err != nil:
		return report.Job{}, err
	case len(tokens) != 1 || len(r.To) != 1:
		return report.Job{}, n.lacks("moving a node that has more than one token")
	case r.From != "" && r.From != tokens[0]:
		return report.Job{}, report.Errorf(report.Conflict, "the node has the token %s, not %s", tokens[0], r.From)
	}
	return n.jobs.start(ctx, operation.Move.Spec, r.Target(), func(ctx context.Context, _ progress) (string, error) {
		return "", n.storage(ctx, nil, "move", r.To[0])
	}), nil
}

func (n *Node) decommission(ctx context.Context, r report.LeaveRequest) (report.Job, error) {
	var args []any // before 4.0 there is no check that force could override
	if n.version >= v4_0 {
		args = []any{r.Force}
	}
	return n.jobs.start(ctx, operation.Decommission.Spec, r.Target(),
		func(ctx context.Context, _ progress) (string, error) {
			return "", n.storage(ctx, nil, "decommission", args...)
		}), nil
}

func (n *Node) snapshot(ctx context.Context, r report.SnapshotRequest) (report.SnapshotTaken, error) {
	if err := n.accept(r, "name keyspaces tables skip_flush ttl_seconds"); err != nil {
		return report.SnapshotTaken{}, err
	}
	options := map[string]string{"skipFlush": strconv.FormatBool(r.SkipFlush)}
	what := r.Keyspaces
	if len(r.Tables) > 0 {
		what = r.Tables
	}
	if r.TTLSeconds > 0 {
		if n.version < v4_1 {
			return report.SnapshotTaken{}, n.lacks("snapshots with --ttl")
		}
		options["ttl"] = fmt.Sprintf("%ds", r.TTLSeconds)
	}
	err := n.storage(ctx, nil, "takeSnapshot", r.Name, options, what)
	if err != nil && strings.Contains(err.Error(), "already exists") { // the exception has no class of its own
		err = report.Errorf(report.Conflict, "%v", err)
	}
	return report.SnapshotTaken{}, err
}

func (n *Node) listSnapshots(ctx context.Context, _ report.Empty) (report.SnapshotList, error) {
	var byName map[string][]struct {
		Keyspace  string `jmx:"Keyspace name"`
		Table     string `jmx:"Column family name"`
		TrueBytes int64  `jmx:"True size"`
		DiskBytes int64  `jmx:"Size on disk"`
		Created   string `jmx:"Creation time"`
		Expires   string `jmx:"Expiration time"`
		Ephemeral string `jmx:"Ephemeral"`
	}

	list, b := report.SnapshotList{Snapshots: []report.Snapshot{}}, n.batch()
	if n.version >= v4_1 {
		b.invoke(&byName, storageBean, "getSnapshotDetails", map[string]string{"include_ephemeral": "true"})
	} else {
		b.get(&byName, storageBean, "SnapshotDetails")
	}
	b.invoke(&list.TrueBytes, storageBean, "trueSnapshotsSize")
	err := b.run(ctx)

	instant := func(text string) *time.Time {
		if t, err := time.Parse(time.RFC3339, text); err == nil {
			return &t
		}
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		for _, s := range byName[name] {
			list.Snapshots = append(list.Snapshots, report.Snapshot{Name: name, Keyspace: s.Keyspace, Table: s.Table,
				TrueBytes: s.TrueBytes, DiskBytes: s.DiskBytes, Created: instant(s.Created),
				Expires: instant(s.Expires), Ephemeral: s.Ephemeral == "true"})
		}
	}
	return list, err
}

func (n *Node) clearSnapshots(ctx context.Context, r report.ClearSnapshotsRequest) (report.Empty, error) {
	if err := n.accept(r, "name keyspaces before"); err != nil {
		return report.Empty{}, err
	}

	if r.Before == nil {
		return report.Empty{}, n.storage(ctx, nil, "clearSnapshot", r.Name, r.Keyspaces)
	}
	if n.version < v4_1 {
		return report.Empty{}, n.lacks("clearing snapshots by age")
	}

	list, err := n.listSnapshots(ctx, report.Empty{})
	if err != nil {
		return report.Empty{}, err
	}

	// Cassandra clears a snapshot name in a whole keyspace at once, so the snapshots of all its tables must be old
	// enough.
	old := map[[2]string]bool{}
	for _, s := range list.Snapshots {
		nameMatches := r.Name == "" || r.Name == s.Name
		keyspaceMatches := len(r.Keyspaces) == 0 || slices.Contains(r.Keyspaces, s.Keyspace)
		if nameMatches && keyspaceMatches {
			id := [2]string{s.Name, s.Keyspace}
			others, seen := old[id]
			othersAreOld := others || !seen
			old[id] = othersAreOld && s.Created != nil && s.Created.Before(*r.Before)
		}
	}

	b := n.batch()
	for id, ok := range old {
		if ok {
			b.invoke(nil, storageBean, "clearSnapshot", id[0], []string{id[1]})
		}
	}
	return report.Empty{}, b.run(ctx)
}
