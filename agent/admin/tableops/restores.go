package tableops

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
)

var restoresEnvelope = vfs.Envelope{Kind: "offline_restores", Version: 1, MaxBytes: 64 << 20}

// Restores is the durable list of the tables whose SSTables were replaced while this node was stopped. Such a restore
// is a load whose SSTables are in the table before it can be recorded in the metadata. The list bridges that gap: the
// node must purge nothing in these tables, and removes each when it has recorded the load.
//
// Only Has may be called concurrently.
type Restores struct {
	fs     vfs.FS
	path   string
	tables atomic.Pointer[[]schema.TableID]
}

// OpenRestores reads the list from a file, which exists only while the list is not empty.
func OpenRestores(fsys vfs.FS, path string) (*Restores, error) {
	var tables []schema.TableID
	body, err := restoresEnvelope.Read(fsys, path)
	if err == nil {
		err = codec.Decode(body, &tables)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the list of restored tables: %w; remove %s, and restore the tables again",
			err, path)
	}
	r := &Restores{fs: fsys, path: path}
	r.tables.Store(&tables)
	return r, nil
}

// Has reports whether a table is in the list.
func (r *Restores) Has(id schema.TableID) bool { return slices.Contains(*r.tables.Load(), id) }

// Add durably adds those of the tables whose loads the cluster records.
func (r *Restores) Add(s *meta.State, restored []*schema.Table) error {
	tables := slices.Clone(*r.tables.Load())
	for _, t := range restored {
		if s.RecordsLoads(t) && !slices.Contains(tables, t.ID) {
			tables = append(tables, t.ID)
		}
	}
	return r.save(tables)
}

func (r *Restores) remove(id schema.TableID) error {
	return r.save(slices.DeleteFunc(slices.Clone(*r.tables.Load()), func(x schema.TableID) bool { return x == id }))
}

func (r *Restores) save(tables []schema.TableID) (err error) {
	if len(tables) > 0 {
		err = restoresEnvelope.Write(r.fs, r.path, codec.Append(nil, tables))
	} else {
		// This needs no sync. If a crash brings the file back, the load is only recorded again.
		err = r.fs.Remove(r.path)
	}
	if err != nil && (len(tables) > 0 || !errors.Is(err, fs.ErrNotExist)) {
		return fmt.Errorf("cannot save the list of restored tables: %w", err)
	}
	r.tables.Store(&tables)
	return nil
}

// completeRestores completes this node's offline restores.
func (a *Admin) completeRestores(ctx context.Context, s *meta.State) error {
	var errs []error
	for _, id := range *a.opts.Restores.tables.Load() {
		var err error
		if t := s.Schema.Table(id); t != nil {
			err = a.completeRestore(ctx, t)
		}
		if err == nil {
			err = a.opts.Restores.remove(id)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// completeRestore records an offline restore as a load, and hands the rows that this node does not replicate to their
// replicas. It may be repeated.
func (a *Admin) completeRestore(ctx context.Context, t *schema.Table) error {
	x := a.localLoad("offline restore", t)
	if err := a.beginLoad(ctx, x, t); err != nil {
		return err
	}
	err := a.routeUnowned(ctx, x, t)
	if err != nil && report.KindOf(err) == report.Invalid {
		// No retry would help. The load stays unfinished, which keeps the tombstones that delete these rows on their
		// replicas. Without those, the next movement could bring the rows back.
		a.opts.Log.Error("cannot send restored rows to their replicas; load the snapshot with ctl load if you need "+
			"them, then run ctl cleanup and ctl endload", "table", t.QualifiedName(), "error", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("send restored rows of %s to their replicas: %w", t.QualifiedName(), err)
	}
	return a.endLoad(ctx, t, x.name)
}

// routeUnowned loads the rows of a table that this node has but does not replicate, and then removes them here. They
// would miss later deletes, and come back when a movement gives their ranges to this node.
func (a *Admin) routeUnowned(ctx context.Context, x *load, t *schema.Table) error {
	owned := movement.Owned(a.opts.Members.State().Placement(t.Keyspace), a.opts.Members.Self())
	unowned := token.Complement(owned)
	if len(unowned) == 0 {
		return nil
	}
	in, err := a.opts.Store.NewIncoming(t.ID, nil)
	if err != nil {
		return err
	}
	found, err := a.stageRanges(ctx, x, in, t, unowned)
	if found && err == nil {
		err = a.add(ctx, x, in.Staging(), func() error { return a.opts.Store.Ingest(ctx, in) })
	}
	if err = errors.Join(err, in.Discard()); err != nil || !found {
		return err
	}
	isRestored := func(other *schema.Table) bool { return other.ID == t.ID }
	return a.opts.Mover.Clean(ctx, isRestored, 1, func(*schema.Table, store.CleanupResult) {})
}

// stageRanges copies what a table's SSTables have in some ranges to in, and reports whether there is anything.
func (a *Admin) stageRanges(
	ctx context.Context, x *load, in *store.Incoming, t *schema.Table, ranges []token.Range,
) (found bool, err error) {
	export, err := a.opts.Store.ExportUnit(ctx, t.ID, ranges, 0)
	if err != nil {
		return false, err
	}
	defer export.Close()
	if len(export.Files) == 0 {
		return false, nil
	}
	// Without these checks, each retry would copy the data only to find that a replica is still down.
	l, err := a.loadTarget(ctx, x.loadSpec, 0)
	if err == nil {
		_, _, err = a.replicas(l)
	}
	if err == nil {
		err = a.opts.Store.CheckSpaceFor(export.Size())
	}
	for i := 0; i < len(export.Files) && err == nil; i++ {
		err = in.Copy(export.Files[i])
	}
	return true, err
}
