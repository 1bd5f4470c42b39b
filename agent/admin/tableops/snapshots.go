package tableops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/store"
	"helenus/store/snapshot"
)

// snapshotTTLMin is Cassandra's minimum. Expired snapshots are removed once a minute.
const snapshotTTLMin = time.Minute

func (a *Admin) takeSnapshot(ctx context.Context, r report.SnapshotRequest) (report.SnapshotTaken, error) {
	ttl := time.Duration(r.TTLSeconds) * time.Second
	if r.TTLSeconds != 0 && (ttl < snapshotTTLMin || ttl/time.Second != time.Duration(r.TTLSeconds)) {
		return report.SnapshotTaken{}, report.Errorf(report.Invalid, "ttl for snapshot must be at least %d seconds",
			snapshotTTLMin/time.Second)
	}

	tables, err := a.tablesOfSnapshot(r)
	if err != nil {
		return report.SnapshotTaken{}, err
	}
	var ids []schema.TableID
	for _, t := range tables {
		ids = append(ids, t.ID)
	}

	err = a.opts.Store.Snapshots.Take(ctx, r.Name, ids, store.SnapshotOptions{TTL: ttl, SkipFlush: r.SkipFlush})
	if lost, ok := errors.AsType[*store.LossError](err); ok {
		return report.SnapshotTaken{}, report.Errorf(
			report.Conflict,
			"this node has lost data of %s, so its snapshot would be "+
				"incomplete; run ctl recover first, or name only other keyspaces or tables",
			lost.Table.QualifiedName(),
		)
	}

	var told *helenus.Error
	if errors.As(err, &told) {
		kind := report.Invalid
		if told.Code == helenus.CodeAlreadyExists {
			kind = report.Conflict
		}
		return report.SnapshotTaken{}, report.Errorf(kind, "%s", told.Message)
	}
	if err != nil {
		return report.SnapshotTaken{}, err
	}

	var out report.SnapshotTaken
	if left, fills := a.opts.Store.Snapshots.TimeUntilFull(ids); fills && left < diskFullNotice {
		out.DiskFullInSeconds = new(int64(left / time.Second))
	}
	return out, nil
}

// diskFullNotice is how soon a snapshot must fill the disk for the response to say so.
const diskFullNotice = 7 * 24 * time.Hour

// tablesOfSnapshot resolves the keyspaces or tables of a request; an empty request selects all tables.
func (a *Admin) tablesOfSnapshot(r report.SnapshotRequest) (out []*schema.Table, err error) {
	var wanted []report.TablesRequest
	for _, name := range r.Tables {
		keyspace, table, ok := strings.Cut(name, ".")
		if !ok {
			return nil, report.Errorf(report.Invalid, "You must specify a table with keyspace.table, not %q", name)
		}
		wanted = append(wanted, report.TablesRequest{Keyspace: keyspace, Tables: []string{table}})
	}
	if len(r.Tables) == 0 {
		for _, name := range r.Keyspaces {
			wanted = append(wanted, report.TablesRequest{Keyspace: name})
		}
	}
	if len(wanted) == 0 {
		wanted = []report.TablesRequest{{}}
	}

	for _, w := range wanted {
		some, err := a.Tables(w)
		if err != nil {
			return nil, err
		}
		for _, t := range some {
			if !slices.Contains(out, t) {
				out = append(out, t)
			}
		}
	}
	return out, nil
}

func (a *Admin) listSnapshots(context.Context, report.Empty) (report.SnapshotList, error) {
	all, err := a.opts.Store.Snapshots.List()
	if err != nil {
		return report.SnapshotList{}, err
	}
	slices.SortFunc(all, func(x, y snapshot.Info) int {
		return cmp.Or(cmp.Compare(x.Tag, y.Tag), cmp.Compare(x.Keyspace, y.Keyspace), cmp.Compare(x.Table, y.Table))
	})

	out := report.SnapshotList{Snapshots: []report.Snapshot{}}
	// Omit tables that have no SSTable in a snapshot. If no table has one, list one table anyway, since the snapshot
	// still holds the schema and its name is taken.
	listed := map[string]bool{}
	for _, x := range all {
		listed[x.Tag] = listed[x.Tag] || x.SSTables > 0
	}

	for _, x := range all {
		if x.SSTables == 0 && listed[x.Tag] {
			continue
		}
		listed[x.Tag] = true
		out.Snapshots = append(out.Snapshots, report.Snapshot{
			Name:             x.Tag,
			Keyspace:         x.Keyspace,
			Table:            x.Table,
			TrueBytes:        x.TrueBytes,
			DiskBytes:        x.DiskBytes,
			TrueSSTableBytes: x.TrueSSTableBytes,
			Created:          known(x.Created),
			Expires:          known(x.Expires),
			Ephemeral:        x.Ephemeral,
			Directories:      x.Dirs,
		})
	}
	return out, nil
}

// known returns a pointer to t, or nil if t is the zero time.
func known(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// clearSnapshots does not check keyspace names, because the snapshots of a dropped keyspace outlive it.
func (a *Admin) clearSnapshots(_ context.Context, r report.ClearSnapshotsRequest) (report.Empty, error) {
	return report.Empty{}, a.opts.Store.Snapshots.Clear(func(x *snapshot.Info) bool {
		nameMatches := r.Name == "" || r.Name == x.Tag
		keyspaceMatches := len(r.Keyspaces) == 0 || slices.Contains(r.Keyspaces, x.Keyspace)
		isOldEnough := r.Before == nil || (!x.Created.IsZero() && x.Created.Before(*r.Before))
		return !x.Ephemeral && nameMatches && keyspaceMatches && isOldEnough
	})
}

func (a *Admin) snapshotsRecords() []system.Record {
	list, err := a.listSnapshots(context.Background(), report.Empty{})
	if err != nil {
		a.opts.Log.Error("cannot list snapshots", "error", err)
	}
	var out []system.Record
	for _, x := range list.Snapshots {
		r := system.Record{"name": x.Name, "keyspace_name": x.Keyspace, "table_name": x.Table, "ephemeral": x.Ephemeral,
			"size_on_disk": x.DiskBytes, "true_size": x.TrueBytes}
		for column, at := range map[string]*time.Time{"created_at": x.Created, "expires_at": x.Expires} {
			if at != nil {
				r[column] = *at
			}
		}
		out = append(out, r)
	}
	return out
}
