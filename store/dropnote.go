package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/field"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// dropRecord is a file that holds the definitions of the tables that one schema change has dropped. It exists until
// their snapshots have been taken and their files removed. If the node crashes before that, the schema no longer has
// the tables, and the next start uses the definitions in this file to complete the drop. See
// FORMAT.md.
type dropRecord struct {
	path string         // empty if the tables were found by openTruncated
	from *schema.Schema // a schema that still contains the dropped tables
	// at holds the time at which each table was dropped. A node that was down applies several statements at once.
	at      map[schema.TableID]time.Time
	cluster *snapshot.Cluster // for the automatic snapshots; not stored
	tables  []*table
	resumed bool         // the file was found at startup, so a crash has interrupted the drop
	left    atomic.Int32 // tables that are not removed yet
}

const dropRecordPrefix = "dropping-"

var dropRecordEnvelope = vfs.Envelope{Kind: "dropping", Version: 1, MaxBytes: 1 << 30}

// writeRecord records a drop on disk. A failure does not stop the drop, which may be the way to free a full disk.
func (d *pendingDrops) writeRecord(from *schema.Schema, epoch uint64, tables []*table) *dropRecord {
	n := &dropRecord{
		path:   fmt.Sprintf("%s/%s%020d", d.store.opts.DataDir, dropRecordPrefix, epoch),
		from:   from,
		at:     map[schema.TableID]time.Time{},
		tables: tables,
	}
	now := d.store.opts.Now()
	for _, t := range tables {
		n.at[t.id] = d.store.opts.removedAt(t.id, now)
	}
	n.describeCluster(&d.store.opts)
	if err := dropRecordEnvelope.Write(d.store.opts.FS, n.path, n.encode()); err != nil {
		d.store.opts.Log.Warn("cannot record a table drop; a crash now would leave the tables without a snapshot",
			"error", err)
	}
	return n
}

func (d *dropRecord) describeCluster(o *Options) {
	if slices.ContainsFunc(d.tables, (*table).keepsSnapshots) {
		d.cluster = o.Cluster.Describe()
	}
}

func (d *dropRecord) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(len(d.tables)))
	keyspaces := map[string]*schema.Keyspace{}
	for _, t := range d.tables {
		b = binary.BigEndian.AppendUint64(append(b, t.id[:]...), uint64(d.at[t.id].UnixMilli()))
		def := t.def.Load()
		key, from := def.Keyspace, d.from.Keyspaces
		if def.Staged { // a live table of the same name may be dropped at the same time
			key, from = "staged "+key, d.from.Staged
		}
		if keyspaces[key] == nil {
			ks := *from[def.Keyspace]
			ks.Tables = map[string]*schema.Table{}
			keyspaces[key] = &ks
		}
		keyspaces[key].Tables[def.Name] = def
	}
	return meta.EncodeKeyspaces(b, keyspaces)
}

func (d *dropRecord) decode(b []byte) error {
	r := field.Read(b)
	at := map[schema.TableID]time.Time{}
	for left := r.Uint64(); left > 0 && r.OK(); left-- {
		id := schema.TableID(r.ID())
		at[id] = time.UnixMilli(int64(r.Uint64()))
	}
	keyspaces, err := meta.DecodeKeyspaces(r.Rest())
	if err != nil {
		return err
	}
	d.from = schema.New(keyspaces)
	d.at = at
	return nil
}

func (d *pendingDrops) removeRecord(n *dropRecord) {
	if n.path == "" {
		return
	}
	if err := d.removeRecordFile(n); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.store.opts.Log.Warn("cannot remove the record of a completed drop, will retry at the next start",
			"error", err)
	}
}

func (d *pendingDrops) removeRecordFile(n *dropRecord) error {
	if err := d.store.opts.FS.Remove(n.path); err != nil {
		return err
	}
	return d.store.opts.FS.SyncDir(d.store.opts.DataDir)
}

// openDropped opens the tables whose drop a crash has interrupted, and adds them to set. Commit log replay then
// restores their unflushed rows, which belong in the automatic snapshot. After the replay, resume takes the tables out
// of the set again.
func (d *pendingDrops) openDropped(set *tableSet) (notes []*dropRecord, err error) {
	names, err := d.store.opts.FS.List(d.store.opts.DataDir)
	if err != nil {
		return nil, err
	}
	// Visit the newest record first. If a table id was dropped twice, the definition from the last drop must be used.
	for _, name := range slices.Backward(names) {
		if !strings.HasPrefix(name, dropRecordPrefix) {
			continue
		}
		n := &dropRecord{path: d.store.opts.DataDir + "/" + name, resumed: true}
		err := d.readAndOpen(n, set)
		if err != nil && !strings.HasSuffix(name, ".tmp") { // a crash may leave a torn temporary file
			d.store.opts.Log.Warn("cannot complete an interrupted table drop, keeping its SSTables", "file", n.path,
				"error", err)
		}
		notes = append(notes, n)
	}
	return notes, nil
}

// readAndOpen fills a record from its file, and opens the tables that it names.
func (d *pendingDrops) readAndOpen(n *dropRecord, set *tableSet) error {
	b, err := dropRecordEnvelope.Read(d.store.opts.FS, n.path)
	if err != nil {
		return err
	}
	if err := n.decode(b); err != nil {
		return err
	}
	return d.openRecorded(n, set)
}

func (d *pendingDrops) openRecorded(n *dropRecord, set *tableSet) error {
	var errs []error
	for _, def := range storedTables(n.from) {
		if set.byID[def.ID] != nil {
			continue // a table with this id has been created again
		}
		t, err := openTable(d.store, def)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		set.byID[t.id] = t
		set.sorted = append(set.sorted, t)
		n.tables = append(n.tables, t)
	}
	return errors.Join(errs...)
}

// resume restarts the drops that openDropped found. It runs during Open, so it can modify the tableSet in place.
func (d *pendingDrops) resume(notes []*dropRecord) {
	set := d.store.tables.Load()
	for _, n := range notes {
		for _, t := range n.tables {
			delete(set.byID, t.id)
			t.truncated = set.schema.Current(t.def.Load().FirstID()) != nil
		}
	}
	set.sorted = slices.DeleteFunc(set.sorted, func(t *table) bool { return set.byID[t.id] == nil })
	for _, n := range notes {
		if len(n.tables) == 0 {
			d.removeRecord(n)
		}
		n.describeCluster(&d.store.opts)
		d.enqueue(n)
	}
}

// finishUnrecorded completes the drops that no dropRecord names, because the node stopped just after it had stored the
// DROP in its metadata. The tables cannot be opened without their definitions, but their manifests name their files. It
// runs during Open, when all other tables are open.
func (d *pendingDrops) finishUnrecorded() {
	o := &d.store.opts
	all := d.store.tableDirectories.byName
	for _, name := range slices.Sorted(maps.Keys(all)) {
		directory := all[name]
		if directory.users > 0 {
			continue
		}
		for _, id := range slices.SortedFunc(maps.Keys(directory.manifests), compareIDs) {
			// Unless the metadata has the drop, it may be the metadata that is out of date.
			millis := o.Cluster.RemovedAt(id)
			if millis == 0 {
				continue
			}
			if err := d.removeUnopened(directory, id, millis); err != nil {
				o.Log.Warn("cannot complete an interrupted table drop, keeping its SSTables", "dir", name, "error", err)
			}
		}
	}
}

// removeUnopened removes the files of a table that was dropped at the given time, and keeps its SSTables in a snapshot
// if automatic snapshots are enabled. It can be repeated after a crash.
func (d *pendingDrops) removeUnopened(directory *tableDirectory, id schema.TableID, millis int64) error {
	o := &d.store.opts
	var dirs []string
	for _, data := range o.dataDirs() {
		if dir := data + "/" + directory.name; vfs.IsDir(o.FS, dir) {
			dirs = append(dirs, dir)
		}
	}

	isOwn, isOthers := directory.manifests[id].lists, listedIn(directory.others(id))
	isListed := func(x sstable.Descriptor) bool { return isOwn(x) || isOthers(x) }
	if err := sstable.RecoverListed(o.FS, isListed, dirs...); err != nil {
		return err
	}

	tableName, _, _ := strings.Cut(path.Base(directory.name), "-")
	tag := fmt.Sprintf(snapshot.DroppedTag, millis, tableName)
	for _, dir := range dirs {
		complete, incomplete, err := sstable.List(o.FS, dir)
		if err != nil {
			return err
		}
		for _, found := range slices.Concat(complete, incomplete) {
			if !isOwn(found) {
				continue
			}
			x := transfer.Location{Dir: dir, Descriptor: found}
			if o.AutoSnapshot && slices.Contains(complete, found) {
				if err := d.store.addToSnapshot(x, tag); err != nil {
					return err
				}
			}
			if err := transfer.Remove(o.FS, x); err != nil {
				return err
			}
		}

		if err := errors.Join(vfs.RemoveAll(o.FS, dir+"/"+transfer.DirName), removeTableDir(o.FS, dir)); err != nil {
			return err
		}
	}

	// The manifest is removed last, because nothing else records which table these SSTables belong to.
	for _, file := range o.manifestPaths(id) {
		if err := o.removeManifestCopy(file); err != nil {
			return err
		}
	}
	delete(directory.manifests, id)
	return nil
}
