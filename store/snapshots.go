package store

import (
	"context"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// SnapshotOptions control TakeSnapshot.
type SnapshotOptions struct {
	TTL       time.Duration // 0 keeps the snapshot until it is cleared
	SkipFlush bool          // omit the rows in memtables
}

// TakeSnapshot takes a snapshot of the given tables under the name tag. If it fails, no table has the snapshot. Tables
// that were dropped are skipped.
func (s *Store) TakeSnapshot(ctx context.Context, tag string, ids []schema.TableID, o SnapshotOptions) error {
	if err := snapshot.CheckTag(tag); err != nil {
		return err
	}
	if !o.SkipFlush {
		for _, id := range ids {
			if t := s.table(id); t != nil {
				if err := t.flush(ctx); err != nil {
					return err
				}
			}
		}
		s.compactors.wake()
	}
	var tables []snapshot.Table
	cluster := s.opts.Cluster.Describe()
	for _, id := range ids {
		if t := s.table(id); t != nil {
			if files, err := t.acquireFiles(); err == nil {
				defer t.releaseFiles(files)
				tables = append(tables, t.forSnapshot(files, cluster))
			}
		}
	}
	return s.snapshots.Take(ctx, tag, tables, o.TTL)
}

// Snapshots lists all snapshots, including those of dropped tables.
func (s *Store) Snapshots() ([]snapshot.Info, error) {
	s.drops.awaitAll() // dropped tables may still be taking their snapshots
	return s.snapshots.List()
}

// ClearSnapshots removes the snapshots that match.
func (s *Store) ClearSnapshots(match func(*snapshot.Info) bool) error {
	s.drops.awaitAll()
	return s.snapshots.Clear(match)
}

// holdSchema implements snapshot.Options.HoldSchema.
func (s *Store) holdSchema(id schema.TableID) (exists bool, release func()) {
	s.schemaMutex.Lock()
	return s.table(id) != nil, s.schemaMutex.Unlock
}

func (t *table) forSnapshot(files []*sstable.Table, cluster *snapshot.Cluster) snapshot.Table {
	return snapshot.Table{
		Schema:  t.store.tables.Load().schema,
		Def:     t.def.Load(),
		Dirs:    t.dirs,
		Files:   files,
		Cluster: cluster,
	}
}

// removedAt returns the time for the name of a table's automatic snapshot.
func (o *Options) removedAt(id schema.TableID, now time.Time) time.Time {
	if millis := o.Cluster.RemovedAt(id); millis != 0 {
		return time.UnixMilli(millis)
	}
	return now
}

// snapshotBeforeCompaction snapshots all SSTables if Options.SnapshotBeforeCompaction is set.
func (t *table) snapshotBeforeCompaction() error {
	if !t.store.opts.SnapshotBeforeCompaction || t.isStaged() {
		return nil
	}
	v := t.acquireView()
	if v == nil { // the table was dropped
		return nil
	}
	defer v.release()
	o := &t.store.opts
	return t.store.snapshots.TakeTimed(t.forSnapshot(v.files, o.Cluster.Describe()), "%d-compact-%s", o.Now(), 0)
}

// SetBackups switches incremental backups on or off.
func (s *Store) SetBackups(on bool) { s.backups.Store(on) }

func (t *table) keepsBackups() bool {
	return t.store.backups.Load() && !t.isStaged() && t.def.Load().Options.IncrementalBackups
}

func (t *table) keepsSnapshots() bool {
	return t.store.opts.AutoSnapshot && !t.isStaged() && t.def.Load().Options.AllowAutoSnapshot
}
