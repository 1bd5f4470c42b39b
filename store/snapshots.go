package store

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/internal/lock"
	"helenus/store/snapshot"
	"helenus/store/sstable"
)

// Snapshots takes, lists and clears the snapshots of a store, and controls its incremental backups.
type Snapshots struct {
	store   *Store
	catalog *snapshot.Catalog
	backups atomic.Bool // incremental backups are on; see snapshot.BackupsName
	// taking is held while Take refers to SSTables. It links them by name, so a DROP must not delete them meanwhile.
	taking lock.Mutex
	// exclusive is the space that only snapshots and incremental backups take; see Measure.
	exclusive dirBytes
}

func newSnapshots(s *Store) *Snapshots {
	sn := &Snapshots{store: s}
	sn.backups.Store(s.opts.Backups)
	sn.catalog = snapshot.NewCatalog(snapshot.Options{
		FS:         s.opts.FS,
		Log:        s.opts.Log,
		Now:        s.opts.Now,
		ExpiryNow:  s.opts.ExpiryNow,
		ListTables: s.opts.listTableDirs,
		HoldSchema: sn.holdSchema,
		IsHealing:  sn.isHealing,
	})
	return sn
}

// SnapshotOptions control Snapshots.Take.
type SnapshotOptions struct {
	TTL       time.Duration // 0 keeps the snapshot until it is cleared
	SkipFlush bool          // omit the rows in memtables
}

// Take takes a snapshot of the given tables under the name tag. If it fails, no table has the snapshot. Tables
// that were dropped are skipped. It refuses a table that has a Loss.
func (sn *Snapshots) Take(ctx context.Context, tag string, ids []schema.TableID, o SnapshotOptions) error {
	s := sn.store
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
		s.Compactor.wake()
	}

	var tables []snapshot.Table
	cluster := s.opts.Cluster.Describe()
	if err := sn.taking.LockContext(ctx); err != nil {
		return err
	}
	defer sn.taking.Unlock()

	for _, id := range ids {
		t := s.table(id)
		if t == nil {
			continue
		}
		v := t.acquireVersion()
		if v == nil {
			continue
		}

		files := v.acquireFiles(anyFile)
		isComplete := v.loss.ServesAll()
		v.release()
		defer t.releaseFiles(files)
		// A restore of the snapshot would miss rows and bring deleted ones back.
		if !isComplete {
			return &LossError{t.def.Load()}
		}
		tables = append(tables, t.forSnapshot(files, cluster))
	}

	if err := sn.catalog.Take(ctx, tag, tables, o.TTL); err != nil {
		return err
	}
	for _, one := range tables {
		if t := s.table(one.Def.ID); t != nil {
			t.cancelCopiesOf(one.Files)
		}
	}
	return nil
}

// Measure returns the space that only snapshots take (see snapshot.Catalog.ExclusiveBytes), and updates
// Volume.SnapshotBytes. Call it every few minutes, because snapshots expire, and other programs remove incremental
// backups.
func (sn *Snapshots) Measure() (byTableDir map[string]int64, _ error) {
	byTableDir, err := sn.catalog.ExclusiveBytes()
	if err != nil {
		return nil, err
	}

	byDataDir := map[string]int64{}
	for dir, bytes := range byTableDir {
		byDataDir[dataDirOf(dir)] += bytes
	}
	sn.exclusive.set(byDataDir)
	return byTableDir, nil
}

// TimeUntilFull estimates when a snapshot of some tables that is taken now fills the disk, at their recent rate of
// writes. It returns false if the disk has space for a second copy of the tables, or if they take no writes.
func (sn *Snapshots) TimeUntilFull(ids []schema.TableID) (time.Duration, bool) {
	s := sn.store
	free, headroom, err := s.Space()
	if err != nil {
		return 0, false // writes report the error
	}

	var pinnedBytes int64
	var bytesPerSecond float64
	for _, id := range ids {
		if t := s.table(id); t != nil {
			pinnedBytes += s.Garbage(id).Bytes
			bytesPerSecond += t.flushRate.PerSecond(s.now())
		}
	}
	return diskbudget.TimeUntilFull(free-headroom, pinnedBytes, bytesPerSecond)
}

// List lists all snapshots, including those of dropped tables.
func (sn *Snapshots) List() ([]snapshot.Info, error) {
	if err := sn.store.AwaitDrops(context.Background()); err != nil { // they may still be taking their snapshots
		return nil, err
	}
	return sn.catalog.List()
}

// Clear removes the snapshots that match.
func (sn *Snapshots) Clear(match func(*snapshot.Info) bool) error {
	if err := sn.store.AwaitDrops(context.Background()); err != nil {
		return err
	}

	// The compactions that have waited for the space need not wait for the next measurement.
	defer sn.store.Compactor.wake()
	err := sn.catalog.Clear(match)
	_, _ = sn.Measure() // ctl diskusage reports the error
	return err
}

// holdSchema implements snapshot.Options.HoldSchema.
func (sn *Snapshots) holdSchema(id schema.TableID) (exists bool, release func()) {
	sn.store.schemaMutex.Lock()
	hasID := func(t *table) bool { return t.def.Load().PublicID() == id }
	return slices.ContainsFunc(sn.store.sortedTables(), hasID), sn.store.schemaMutex.Unlock
}

// isHealing implements snapshot.Options.IsHealing.
func (sn *Snapshots) isHealing(id schema.TableID) bool {
	// A scrub records its loss before it ends, so in this order one of the two checks sees it.
	scrubs := func(c CompactionInfo) bool { return c.Kind == Scrub && c.Table.PublicID() == id }
	if slices.ContainsFunc(sn.store.Compactor.Running(), scrubs) {
		return true
	}

	lacks := func(l TableLoss) bool { return l.Table.PublicID() == id && len(l.Missing) > 0 }
	return slices.ContainsFunc(sn.store.Losses(), lacks)
}

func (t *table) forSnapshot(files []*sstable.Table, cluster *snapshot.Cluster) snapshot.Table {
	file, _ := t.manifest.current()
	return snapshot.Table{
		Schema:  t.store.tables.Load().schema,
		Def:     t.def.Load(),
		Dirs:    t.dirs,
		Files:   files,
		Cluster: cluster,
		HasLoss: !file.totalLoss().ServesAll(),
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
	v := t.acquireVersion()
	if v == nil { // the table was dropped
		return nil
	}
	defer v.release()
	o := &t.store.opts
	all := t.forSnapshot(v.files, o.Cluster.Describe())
	return t.store.Snapshots.catalog.TakeTimed(all, "%d-compact-%s", o.Now(), 0)
}

// SetBackups switches incremental backups on or off.
func (sn *Snapshots) SetBackups(on bool) { sn.backups.Store(on) }

func (t *table) keepsBackups() bool {
	return t.store.Snapshots.backups.Load() && !t.isStaged() && t.def.Load().Options.IncrementalBackups
}

func (t *table) keepsSnapshots() bool {
	return t.store.opts.AutoSnapshot && !t.isStaged() && t.def.Load().Options.AllowAutoSnapshot
}
