// Package snapshot takes, lists and removes snapshots, and keeps incremental backups.
//
// A snapshot is a directory with hard links to a table's SSTables, a manifest, and the CQL statements that recreate the
// table. The layout is Cassandra's, with three more files that describe the cluster; see Cluster.
//
// The manifest makes snapshots atomic. While a snapshot is being created or removed, its manifest marks it as expired.
// So after a crash every snapshot that has not expired is complete, and the others are removed by the normal expiry.
//
// Package store calls it with SSTables that it keeps open. It never reads rows or changes a table.
package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// Options configure a Catalog.
type Options struct {
	FS  vfs.FS
	Log *slog.Logger
	Now func() time.Time
	// ExpiryNow is the clock by which snapshots expire. Nil means Now.
	ExpiryNow func() time.Time
	// ListTables lists the directories of all tables, including dropped ones.
	ListTables func() []TableDirs
	// HoldSchema reports whether a table with a PublicID exists, and blocks schema changes until release is called.
	HoldSchema func(schema.TableID) (exists bool, release func())
	// IsHealing reports whether the table with a PublicID is being scrubbed, or still lacks partitions. It may be nil.
	IsHealing func(schema.TableID) bool
}

// A Catalog manages the snapshots of one store. It is safe for concurrent use.
type Catalog struct {
	opts Options
	// mutex is a read-write lock that is held while snapshots are created, listed or removed. Snapshots of dropped
	// tables hold it in shared mode, so that a DROP KEYSPACE can sync the snapshots of all its tables concurrently.
	// Everything else holds it exclusively.
	mutex     *semaphore.Weighted
	mayExpire atomic.Bool // some snapshot may have a TTL
	// described is the directory that has last got the files of a Cluster, or "".
	described atomic.Pointer[string]
}

// The weights with which Catalog.mutex is acquired.
const (
	shared    = 1
	exclusive = math.MaxInt32
)

// NewCatalog returns a Catalog. Snapshots expire only while Run is running.
func NewCatalog(opts Options) *Catalog {
	if opts.ExpiryNow == nil {
		opts.ExpiryNow = opts.Now
	}
	s := &Catalog{opts: opts, mutex: semaphore.NewWeighted(exclusive)}
	s.described.Store(new(""))
	s.mayExpire.Store(true) // Whether any snapshot has a TTL is unknown until Expire has looked.
	return s
}

func (c *Catalog) lock(weight int64)   { _ = c.mutex.Acquire(context.Background(), weight) } // cannot fail
func (c *Catalog) unlock(weight int64) { c.mutex.Release(weight) }

// Table is a table to snapshot.
type Table struct {
	Schema  *schema.Schema // contains Def and the types that it uses
	Def     *schema.Table
	Dirs    []string         // its directory in each data directory
	Files   []*sstable.Table // the caller holds a reference on each
	Cluster *Cluster         // may be nil
	// HasLoss is set if the table has lost data, so that Files may have rows without the tombstones that delete them.
	HasLoss bool
}

// checkFiles returns an error if one of the table's SSTables was deleted while the node was running.
func (t *Table) checkFiles(fsys vfs.FS) error {
	for _, f := range t.Files {
		if _, err := fsys.Stat(f.Path()); errors.Is(err, fs.ErrNotExist) {
			return helenus.Invalid("The snapshot of %s would be incomplete, because %s is missing; restart the node "+
				"and run ctl recover", t.Def.QualifiedName(), f.Path())
		}
	}
	return nil
}

// CheckTag returns an error if tag cannot be the name of a snapshot.
func CheckTag(tag string) error {
	if tag == "" || tag == "." || tag == ".." || strings.ContainsAny(tag, "/\x00") {
		return helenus.Invalid("Snapshot name %q is not a valid directory name", tag)
	}
	return nil
}

// Info describes the snapshot of one table.
type Info struct {
	Tag       string
	Keyspace  string
	Table     string
	Created   time.Time // zero if there is no manifest, as for a snapshot made by another tool
	Expires   time.Time // zero: never
	Ephemeral bool      // taken by a Cassandra repair; operators must not remove it
	DiskBytes int64     // size of all its files
	TrueBytes int64     // size of the files that it shares with neither the live table nor other tables
	// TrueSSTableBytes is TrueBytes without the manifest and schema.cql.
	TrueSSTableBytes int64
	SSTables         int
	Dirs             []string // the directories that hold its files, the one with the manifest first

	held bool // it outlasts Expires; see Catalog.holds
}

const (
	DirName      = "snapshots"
	manifestName = "manifest.json"
	schemaName   = "schema.cql"

	manifestBytesMax = 64 << 20
	// expiryInterval is how often to look for expired snapshots.
	expiryInterval = 59 * time.Second
)

// manifest is Cassandra's manifest.json.
type manifest struct {
	Files     []string   `json:"files"` // the Data.db of each SSTable
	CreatedAt *time.Time `json:"created_at"`
	ExpiresAt *time.Time `json:"expires_at"`
	Ephemeral bool       `json:"ephemeral"`
	// Incomplete is an addition of Helenus, and is written only if it is set. The table had lost data.
	Incomplete bool `json:"incomplete"`
}

// write writes the manifest in Cassandra's layout.
func (m *manifest) write(fsys vfs.FS, dir string) error {
	files := " "
	if len(m.Files) > 0 {
		files = ` "` + strings.Join(m.Files, `", "`) + `" `
	}
	created, err := json.Marshal(m.CreatedAt)
	if err != nil {
		return err
	}
	expires, err := json.Marshal(m.ExpiresAt)
	if err != nil {
		return err
	}
	incomplete := ""
	if m.Incomplete {
		incomplete = ",\n  \"incomplete\" : true"
	}
	text := fmt.Sprintf("{\n  \"files\" : [%s],\n  \"created_at\" : %s,\n  \"expires_at\" : %s,\n  "+
		"\"ephemeral\" : %t%s\n}",
		files, created, expires, m.Ephemeral, incomplete)
	return vfs.WriteFile(fsys, dir+"/"+manifestName, []byte(text))
}

// TableDirs are the directories of one table, which may have been dropped.
type TableDirs struct {
	Keyspace, Table string
	ID              schema.TableID
	Dirs            []string // one per data directory; some may not exist
}

// snapshotDir is a table's part of a snapshot, as its manifest describes it.
type snapshotDir struct {
	Info
	of   TableDirs
	dirs []string // in each data directory; some may not exist
}

// scan returns all snapshots, including expired ones and those of dropped tables. The caller holds mutex.
func (c *Catalog) scan() (out []snapshotDir, err error) {
	for _, f := range c.opts.ListTables() {
		var tags []string
		for _, dir := range f.Dirs {
			some, err := c.opts.FS.List(dir + "/" + DirName)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			tags = append(tags, some...)
		}
		slices.Sort(tags)
		for _, tag := range slices.Compact(tags) {
			x := snapshotDir{
				Info: Info{Tag: tag, Keyspace: f.Keyspace, Table: f.Table},
				of:   f,
				dirs: snapshotDirs(f.Dirs, tag),
			}
			if err := x.readManifest(c.opts.FS); err != nil {
				c.opts.Log.Warn("cannot read snapshot manifest", "dirs", x.dirs, "error", err)
			}
			x.held = c.holds(&x)
			out = append(out, x)
		}
	}
	return out, nil
}

// holds reports whether a snapshot must not expire yet. Until the table has healed, the snapshot of a scrub may have
// the only copy of the partitions that the scrub has dropped.
func (c *Catalog) holds(x *snapshotDir) bool {
	isComplete := x.Expires.Unix() > 0 // see link
	if !isComplete || !strings.HasPrefix(x.Tag, scrubPrefix) {
		return false
	}
	return c.opts.IsHealing != nil && c.opts.IsHealing(x.of.ID)
}

func snapshotDirs(tables []string, tag string) (out []string) {
	for _, dir := range tables {
		out = append(out, dir+"/"+DirName+"/"+tag)
	}
	return out
}

func (d *snapshotDir) readManifest(fsys vfs.FS) error {
	empty := true
	for _, dir := range d.dirs {
		text, err := vfs.ReadFile(fsys, dir+"/"+manifestName, manifestBytesMax)
		if errors.Is(err, fs.ErrNotExist) {
			names, err := fsys.List(dir)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			empty = empty && !slices.ContainsFunc(names, func(name string) bool { return name != manifestName+".tmp" })
			continue
		}
		if err != nil {
			return err
		}

		var m manifest
		if err := json.Unmarshal(text, &m); err != nil {
			return err
		}
		d.Ephemeral = m.Ephemeral
		if m.CreatedAt != nil {
			d.Created = *m.CreatedAt
		}
		if m.ExpiresAt != nil {
			d.Expires = *m.ExpiresAt
		}
		return nil
	}

	if empty {
		d.Expires = time.Unix(0, 0) // a crash left it empty while it was being created or removed
	}
	return nil
}

func (info *Info) expired(now time.Time) bool {
	return !info.held && !info.Expires.IsZero() && !info.Expires.After(now)
}

// measure adds up the sizes of the files.
func (d *snapshotDir) measure(fsys vfs.FS) error {
	for i, dir := range d.dirs {
		names, err := fsys.List(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		live, err := fsys.List(d.of.Dirs[i])
		if err != nil {
			return err
		}

		d.Dirs = append(d.Dirs, dir)
		for _, name := range names {
			if sstable.IsData(name) {
				d.SSTables++
			}
			info, err := fsys.Stat(dir + "/" + name)
			if err != nil {
				return err
			}
			if info.IsDir {
				continue
			}

			d.DiskBytes += info.Size
			if _, there := slices.BinarySearch(live, name); there || isClusterFile(name) {
				continue
			}
			d.TrueBytes += info.Size
			if _, _, ok := sstable.ParseFile(name); ok {
				d.TrueSSTableBytes += info.Size
			}
		}
	}
	return nil
}

// List returns all unexpired snapshots, including those of dropped tables, in directory order.
func (c *Catalog) List() ([]Info, error) {
	c.lock(exclusive)
	defer c.unlock(exclusive)
	snapshots, err := c.scan()
	if err != nil {
		return nil, fmt.Errorf("store: list snapshots: %w", err)
	}
	var out []Info
	for i := range snapshots {
		x := &snapshots[i]
		if x.expired(c.opts.ExpiryNow()) {
			continue // about to be removed
		}
		if err := x.measure(c.opts.FS); err != nil {
			return nil, fmt.Errorf("store: list snapshots: %w", err)
		}
		out = append(out, x.Info)
	}
	return out, nil
}

// Take snapshots the tables under a tag. If it fails for one table, it removes the snapshots of the others. A ttl of 0
// keeps the snapshot until it is cleared.
func (c *Catalog) Take(ctx context.Context, tag string, tables []Table, ttl time.Duration) error {
	if err := c.mutex.Acquire(ctx, exclusive); err != nil {
		return err
	}
	defer c.unlock(exclusive)
	for _, t := range tables {
		if c.exists(t, tag) {
			return helenus.Errorf(helenus.CodeAlreadyExists, "Snapshot %s already exists.", tag)
		}
		if err := t.checkFiles(c.opts.FS); err != nil {
			return err
		}
	}
	for i, t := range tables {
		if err := c.link(t, tag, ttl); err != nil {
			for _, made := range tables[:i] {
				err = errors.Join(err, c.removeSnapshot(snapshotDirs(made.Dirs, tag)))
			}
			return err
		}
	}
	return nil
}

// AddFiles creates a snapshot without a manifest in one directory of a table, unless it exists, and calls add to put
// files into it. The catalog is locked meanwhile, because Expire removes an empty snapshot.
func (c *Catalog) AddFiles(tableDir, tag string, add func(dir string) error) error {
	c.lock(exclusive)
	defer c.unlock(exclusive)
	dir := tableDir + "/" + DirName + "/" + tag
	if err := c.opts.FS.MkdirAll(dir); err != nil {
		return err
	}
	return add(dir)
}

// exists reports whether the table has a snapshot with this tag.
func (c *Catalog) exists(t Table, tag string) bool {
	return slices.ContainsFunc(snapshotDirs(t.Dirs, tag), func(dir string) bool {
		_, err := c.opts.FS.Stat(dir)
		return err == nil
	})
}

// link takes the snapshot of one table. The caller holds mutex.
func (c *Catalog) link(t Table, tag string, ttl time.Duration) (err error) {
	assert.That(len(t.Dirs) > 0 && t.Schema != nil, "snapshot: table without directories or schema")
	dirs := snapshotDirs(t.Dirs, tag)
	def := t.Def
	dir := dirs[0] // holds the manifest
	defer func() {
		if err != nil {
			err = fmt.Errorf("store: snapshot %s of %s: %w", tag, def.QualifiedName(), err)
		}
	}()

	created := c.opts.Now().UTC().Truncate(time.Millisecond)
	// Until the snapshot is complete, its manifest says that it expired in 1970. It then counts as expired after a
	// crash, even if the clock has been set back.
	longAgo := time.Unix(0, 0).UTC()
	m := manifest{Files: []string{}, CreatedAt: &created, ExpiresAt: &longAgo}
	if err := c.opts.FS.MkdirAll(dir); err != nil {
		return err
	}

	err = m.write(c.opts.FS, dir)
	if err == nil {
		m.Files, err = c.linkFiles(t, dirs)
		m.Incomplete = t.HasLoss || len(m.Files) < len(t.Files)
	}
	if err == nil {
		err = t.Cluster.addTo(c.opts.FS, dir, *c.described.Load())
	}
	if err == nil { // this also syncs the directory, without which a crash could leave a complete manifest and no links
		err = vfs.WriteFile(c.opts.FS, dir+"/"+schemaName, []byte(t.Schema.SnapshotStatements(def)))
	}

	if err == nil {
		m.ExpiresAt = nil
		if ttl > 0 {
			expires := created.Add(ttl)
			m.ExpiresAt = &expires
			c.mayExpire.Store(true)
		}
		err = m.write(c.opts.FS, dir)
	}

	if err != nil {
		return errors.Join(err, c.removeSnapshot(dirs))
	}
	if t.Cluster != nil {
		c.described.Store(&dir)
	}
	return nil
}

// linkFiles links all components of the table's SSTables into the snapshot, and syncs all its directories but the
// first. It returns the names of the Data.db files.
func (c *Catalog) linkFiles(t Table, dirs []string) (sets []string, err error) {
	fsys := c.opts.FS
	wanted := map[sstable.Descriptor]string{}
	for _, f := range t.Files {
		wanted[f.Descriptor()] = f.Dir()
	}

	sets = []string{}
	for _, from := range slices.Sorted(slices.Values(sstable.Dirs(t.Files))) {
		// A link must stay on its volume. The SSTable may be staged in a subdirectory.
		i := slices.IndexFunc(t.Dirs, func(dir string) bool { return strings.HasPrefix(from+"/", dir+"/") })
		assert.That(i >= 0, "snapshot: %s is not a directory of the table", from)

		names, err := fsys.List(from)
		if err != nil {
			return nil, err
		}

		linked := 0
		for _, name := range names {
			d, component, ok := sstable.ParseFile(name)
			if !ok || wanted[d] != from {
				continue
			}

			linked++
			if linked == 1 {
				if err := fsys.MkdirAll(dirs[i]); err != nil {
					return nil, err
				}
			}
			if err := fsys.Link(from+"/"+name, dirs[i]+"/"+name); err != nil {
				return nil, err
			}
			if component == sstable.Data {
				sets = append(sets, name)
			}
		}

		if linked > 0 && i > 0 {
			if err := fsys.SyncDir(dirs[i]); err != nil {
				return nil, err
			}
		}
	}
	return sets, nil
}

// TakeTimed takes an automatic snapshot. The tag is built from the format string, with the time at in Unix milliseconds
// and the table's name as arguments. If that tag is taken, the next millisecond is used.
func (c *Catalog) TakeTimed(t Table, format string, at time.Time, ttl time.Duration) error {
	c.lock(exclusive)
	defer c.unlock(exclusive)
	return c.linkAtFreeTime(t, format, at, ttl)
}

// The formats of the tags of automatic snapshots.
const (
	DroppedTag   = "dropped-%d-%s"
	TruncatedTag = "truncated-%d-%s"
	ScrubTag     = scrubPrefix + "%d-%s"
)

const scrubPrefix = "scrub-"

// TakeDropped is like TakeTimed, for a table that was dropped or truncated at the given time. Calls for different
// tables run concurrently.
func (c *Catalog) TakeDropped(t Table, format string, at time.Time, ttl time.Duration) error {
	c.lock(shared)
	defer c.unlock(shared)
	return c.linkAtFreeTime(t, format, at, ttl)
}

// RecoverDropped reports whether TakeDropped completed before a crash. It removes an incomplete snapshot.
func (c *Catalog) RecoverDropped(t Table, format string, at time.Time) (complete bool, err error) {
	c.lock(shared)
	defer c.unlock(shared)
	tag := fmt.Sprintf(format, at.UnixMilli(), t.Def.Name)
	if !c.exists(t, tag) {
		return false, nil
	}
	x := snapshotDir{dirs: snapshotDirs(t.Dirs, tag)}
	if err := x.readManifest(c.opts.FS); err != nil {
		return false, err
	}
	if x.expired(c.opts.ExpiryNow()) {
		return false, c.removeSnapshot(x.dirs)
	}
	return true, nil
}

func (c *Catalog) linkAtFreeTime(t Table, format string, now time.Time, ttl time.Duration) error {
	for at := now.UnixMilli(); ; at++ {
		if tag := fmt.Sprintf(format, at, t.Def.Name); !c.exists(t, tag) {
			err := c.link(t, tag, ttl)
			if err == nil {
				c.opts.Log.Info("took an automatic snapshot", "table", t.Def.QualifiedName(), "name", tag,
					"dir", snapshotDirs(t.Dirs, tag)[0])
			}
			return err
		}
	}
}

// Clear removes the snapshots that match.
func (c *Catalog) Clear(match func(*Info) bool) error {
	if _, err := c.clearSnapshots(match); err != nil {
		return fmt.Errorf("store: clear snapshots: %w", err)
	}
	return nil
}

// clearSnapshots does the work of Clear. It reports whether any of the snapshots that are left has a TTL.
func (c *Catalog) clearSnapshots(which func(*Info) bool) (more bool, err error) {
	c.lock(exclusive)
	snapshots, err := c.scan()
	var emptied []TableDirs
	for i := range snapshots {
		x := &snapshots[i]
		if !which(&x.Info) {
			more = more || !x.Expires.IsZero()
			continue
		}
		if e := c.removeSnapshot(x.dirs); e != nil {
			err = errors.Join(err, e)
			continue
		}
		emptied = append(emptied, x.of)
	}
	c.unlock(exclusive)
	for _, of := range emptied {
		err = errors.Join(err, c.removeEmptyDirs(of))
	}
	return more, err
}

// removeSnapshot removes a snapshot's directories. It first marks the snapshot as expired, in case of a crash. The
// caller holds mutex.
func (c *Catalog) removeSnapshot(dirs []string) error {
	fsys := c.opts.FS
	longAgo := time.Unix(0, 0).UTC()
	if err := fsys.MkdirAll(dirs[0]); err != nil {
		return err
	}
	if err := (&manifest{Files: []string{}, CreatedAt: &longAgo, ExpiresAt: &longAgo}).write(fsys,
		dirs[0]); err != nil {
		// The manifest could not be written, perhaps because the disk is full. Removing snapshots is how operators free
		// space, so carry on, and delete the manifest instead.
		if err := fsys.Remove(dirs[0] + "/" + manifestName); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := fsys.SyncDir(dirs[0]); err != nil {
			return err
		}
	}

	// Remove the first directory last, because it holds the manifest.
	for _, dir := range slices.Backward(dirs) {
		names, err := fsys.List(dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		for _, name := range names {
			if dir == dirs[0] && name == manifestName {
				continue
			}
			if err := vfs.RemoveAll(fsys, dir+"/"+name); err != nil {
				return err
			}
		}

		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
		if err := vfs.RemoveAll(fsys, dir); err != nil {
			return err
		}
		if err := fsys.SyncDir(dir[:strings.LastIndexByte(dir, '/')]); err != nil {
			return err
		}
	}
	return nil
}

// removeEmptyDirs removes a table's snapshot directory if it is empty, and likewise the directories of a dropped table.
func (c *Catalog) removeEmptyDirs(of TableDirs) error {
	// Block schema changes, so that the table cannot be created again with the same id while its directories are
	// removed.
	exists, release := c.opts.HoldSchema(of.ID)
	defer release()
	c.lock(exclusive)
	defer c.unlock(exclusive)
	var errs []error
	for _, dir := range of.Dirs {
		errs = append(errs, vfs.RemoveEmpty(c.opts.FS, dir+"/"+DirName))
		if !exists {
			errs = append(errs, vfs.RemoveEmpty(c.opts.FS, dir))
		}
	}
	return errors.Join(errs...)
}

// Run removes expired snapshots periodically until ctx is done.
func (c *Catalog) Run(ctx context.Context) {
	tick := time.NewTicker(expiryInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := c.Expire(); err != nil {
			c.opts.Log.Error("cannot remove expired snapshots", "error", err)
		}
	}
}

// Expire removes the snapshots whose TTL has passed.
func (c *Catalog) Expire() error {
	if !c.mayExpire.Swap(false) {
		return nil
	}
	now := c.opts.ExpiryNow()
	more, err := c.clearSnapshots(func(x *Info) bool { return x.expired(now) })
	if more || err != nil {
		c.mayExpire.Store(true)
	}
	return err
}
