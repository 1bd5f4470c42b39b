package migrate

import (
	"maps"
	"path/filepath"
	"slices"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/vfs"
)

// state is what a migration must remember between runs. It is saved before each change that would otherwise be
// forgotten if ctl were killed. See ctl/FORMAT.md.
//
// Its directory also has a load.Journal for each version of a table, the SSTables in transit in downloads/, and a lock.
type state struct {
	Format     int    `json:"format"`
	Datacenter string `json:"datacenter"`
	SkipRoles  bool   `json:"skip_roles,omitempty"`
	// Source and Target are the host IDs of the clusters' members in the last run. They keep the progress of one
	// migration from being applied to another migration with the same table names.
	Source []string               `json:"source_nodes"`
	Target []string               `json:"target_nodes"`
	Tables map[string]*tableState `json:"tables"` // by name.String
	// Snapshots are the names of all snapshots that may exist on the source.
	Snapshots      []string `json:"snapshots,omitempty"`
	BytesPerSecond int64    `json:"bytes_per_second,omitempty"` // of the last load
	// Writes has the paused tables' write counts before the final snapshot, if one has been taken.
	Writes writeCounts `json:"write_counts,omitzero"`

	file cli.ProgressFile
}

// tableState is the progress of one table.
type tableState struct {
	Keyspace string   `json:"keyspace"`
	Table    string   `json:"table"`
	GCMode   string   `json:"tombstone_gc,omitempty"` // the target's mode before it was marked as loading
	Pause    []string `json:"pause,omitempty"`        // why it needs a pause; if set, a staged copy is loaded
	// Stopped lists the host IDs of the source nodes on which the migration has disabled automatic compaction.
	Stopped []string `json:"compaction_stopped,omitempty"`

	// Version and StagedVersion identify the target's table and its copy, to which the following fields refer.
	Version       string    `json:"version,omitempty"`
	StagedVersion string    `json:"staged_version,omitempty"`
	Snapshot      *snapshot `json:"snapshot,omitempty"` // the one that is being loaded
	Partial       bool      `json:"partial,omitempty"`  // a snapshot has been loaded in part
	// SourceID is the ID of the source's table from which the snapshot and the rows in the copy come. Truncations lists
	// the truncations of that table that precede the snapshot and the rows.
	SourceID    string      `json:"source_id,omitempty"`
	Truncations truncations `json:"source_truncations,omitempty"`
	// Base is the time of the last snapshot that was loaded completely into the copy, BaseBytes its size, and
	// BaseGCGrace its GCGrace.
	Base        time.Time     `json:"base,omitzero"`
	BaseBytes   int64         `json:"base_bytes,omitempty"`
	BaseGCGrace time.Duration `json:"base_gc_grace_nanos,omitempty"`
	Loaded      bool          `json:"loaded,omitempty"` // the live table has all data
	Done        bool          `json:"done,omitempty"`   // it also has its views, and is no longer marked as loading
}

// snapshot is a table's snapshot on all nodes of the datacenter.
type snapshot struct {
	Name   string    `json:"name"`
	Began  time.Time `json:"began"`
	Ring   string    `json:"ring"`   // see ring.digest
	Schema string    `json:"schema"` // see table.digest
	// GCGrace is the gc_grace_seconds that the source's table had at the time.
	GCGrace time.Duration `json:"gc_grace_nanos"`
}

const stateFormat = 1

// readState returns the state in a directory, or an empty one.
func readState(fsys vfs.FS, dir string) (*state, error) {
	file := cli.ProgressFile{FS: fsys, Path: filepath.Join(dir, "state.json"), Format: stateFormat}
	st := &state{Format: stateFormat, file: file}
	if _, err := file.Load(st); err != nil {
		return nil, err
	}
	for name, t := range st.Tables {
		if t == nil {
			return nil, cli.Errorf("cannot read the progress in %s: table %q is null", file.Path, name)
		}
	}
	if st.Tables == nil {
		st.Tables = map[string]*tableState{}
	}
	return st, nil
}

func (st *state) save() error { return st.file.Save(st) }

// checkClusters fails if the state belongs to other clusters, and otherwise notes their current members.
func (st *state) checkClusters(source, target []string) error {
	if len(st.Source) > 0 && (!overlap(st.Source, source) || !overlap(st.Target, target)) {
		return cli.Errorf("%s belongs to a migration between other clusters: use another --state-dir, or remove it "+
			"after ctl migrate load --abort has cleaned up its source", filepath.Dir(st.file.Path))
	}
	st.Source, st.Target = source, target
	return nil
}

// leftOnSource lists the changes to the source that have not been undone.
func (st *state) leftOnSource() (out []string) {
	for _, name := range st.Snapshots {
		out = append(out, "snapshot "+name)
	}
	for _, key := range slices.Sorted(maps.Keys(st.Tables)) {
		if len(st.Tables[key].Stopped) > 0 {
			out = append(out, "compaction of "+key+" is disabled")
		}
	}
	return out
}

func (st *state) isDone(t *table) bool {
	return st.Tables[t.String()] != nil && st.Tables[t.String()].Done
}

const waiting = "waiting for --final"

func (st *state) describe(t *table) string {
	switch known := st.Tables[t.String()]; {
	case known == nil:
		return "not started"
	case known.Done:
		return "loaded"
	case !known.Base.IsZero():
		return waiting
	}
	return "loading"
}

// forget records that the table being loaded is empty again.
func (t *tableState) forget() {
	t.Snapshot = nil
	t.Partial = false
	t.Base = time.Time{}
	t.BaseBytes = 0
	t.BaseGCGrace = 0
}

// isBaseUsable reports whether a snapshot of the given time may be loaded on top of the staged copy. That requires the
// snapshot to have every tombstone that was written since the copy was complete, so the source must not have purged
// any of them yet. Raising gc_grace_seconds does not bring back tombstones that are already purged.
func (t *tableState) isBaseUsable(source *table, at time.Time) bool {
	return !t.Base.IsZero() && at.Sub(t.Base) < min(t.BaseGCGrace, source.gcGrace())
}
