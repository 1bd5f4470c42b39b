package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// ImportOptions control the import of SSTables that an operator has copied to this node. The zero value matches
// nodetool import without flags.
type ImportOptions struct {
	KeepLevel bool
	Copy      bool // leave the SSTables where they are, instead of moving them
	NoVerify  bool // skip checksum verification; SSTables not written by Helenus are always verified
	Rows      bool // also decode every row
	// Progress is called with the size of each SSTable that was checked. It may be nil.
	Progress func(bytes int64)
	// Admit is called once, after all SSTables have been staged and checked. It either calls ingest, which adds them to
	// this node's table, or sends them to their replicas, or returns an error. If Admit is nil, they are ingested.
	Admit func(staged *Staging, ingest func() error) error
}

// List returns the SSTables in a directory that is to be imported. An incomplete SSTable or an unsupported format is an
// error, because skipping it would silently import only part of the data. What remains of an SSTable after the removal
// of all its *.db files is ignored.
func List(fsys vfs.FS, dir string) (out []Location, err error) {
	if err := sstable.CheckNames(fsys, dir); err != nil {
		return nil, err
	}

	gone, err := sstable.PendingRemoval(fsys, dir)
	if err != nil {
		return nil, err
	}
	sets, incomplete, err := sstable.List(fsys, dir)
	if err != nil {
		return nil, err
	}

	leftovers, err := sstable.Leftovers(fsys, dir)
	if err != nil {
		return nil, err
	}
	for _, name := range leftovers {
		d, _, _ := sstable.ParseFile(name)
		incomplete = slices.DeleteFunc(incomplete, func(x sstable.Descriptor) bool { return x == d })
	}

	for _, d := range incomplete {
		if !gone[d] {
			return nil, fmt.Errorf("%s-*: Data.db is missing", d)
		}
	}
	for _, d := range sets {
		if !gone[d] {
			out = append(out, Location{dir, d})
		}
	}
	return out, checkFiles(fsys, dir)
}

// smallComponentBytesMax limits the components that are read into memory, and whose size does not depend on the data.
const smallComponentBytesMax = 16 << 20

// checkFiles returns an error if whoever has supplied a directory could get more through its files than rows into a
// table.
func checkFiles(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		_, c, ok := sstable.ParseFile(name)
		// A file that cannot be resolved has been removed by a compaction, or is reported when it is opened.
		place, err := fsys.Resolve(dir + "/" + name)
		if !ok || !c.Known() || err != nil {
			continue
		}
		// Nothing validates the content of some components, so a private file would be copied into the cluster.
		if !strings.HasSuffix(place.Path, "-"+string(c)) {
			return fmt.Errorf("%s is a link to %s, which is not the %s of an SSTable; replace the link by a copy "+
				"if that is intended", name, place.Path, c)
		}
		small := c == sstable.Statistics || c == sstable.Digest || c == sstable.TOC
		if info, err := fsys.Stat(dir + "/" + name); err == nil && small && info.Size > smallComponentBytesMax {
			return fmt.Errorf("%s has %d bytes, which is too large for such a file", name, info.Size)
		}
	}
	return nil
}

// Remove deletes the files of an SSTable outside a transaction. It durably deletes lastComponents first, then Data.db,
// and then the rest. Whatever a crash leaves behind is thus not mistaken for an SSTable that has lost its data; see
// WasComplete.
func Remove(fsys vfs.FS, x Location) error {
	for _, c := range lastComponents {
		if err := fsys.Remove(x.Dir + "/" + x.Descriptor.File(c)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := fsys.SyncDir(x.Dir); err != nil {
		return err
	}

	names, err := fsys.List(x.Dir)
	if err != nil {
		return err
	}

	// An interrupted copy may lack Data.db.
	err = fsys.Remove(x.Dir + "/" + x.Descriptor.File(sstable.Data))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.SyncDir(x.Dir); err != nil {
		return err
	}

	for _, name := range names {
		if d, c, ok := sstable.ParseFile(name); ok && d == x.Descriptor && c != sstable.Data {
			if err := fsys.Remove(x.Dir + "/" + name); err != nil {
				return err
			}
		}
	}
	return fsys.SyncDir(x.Dir)
}

// Import brings a batch into the staging directory, and validates it there. It returns the number of
// sstable.Converter.HiddenRows.
func (in *Staging) Import(ctx context.Context, b Batch, o ImportOptions) (hiddenRows int64, err error) {
	if !b.Convert {
		return 0, in.link(b.Sources[0], o)
	}
	if hiddenRows, err = in.convert(ctx, b, o); err != nil {
		return 0, fmt.Errorf("convert %s: %w", b.Sources[0].Descriptor.File(sstable.Data), err)
	}
	return hiddenRows, nil
}

// link links or copies one SSTable into the staging directory under a new id, and validates it there. It leaves out
// the components that nothing would validate, such as the files of Cassandra's storage-attached indexes.
func (in *Staging) link(x Location, o ImportOptions) error {
	tableDir, dir, err := in.makeDir()
	if err != nil {
		return err
	}
	d := sstable.Descriptor{Version: x.Descriptor.Version, ID: in.table.NewWriter().Descriptor.ID}
	if err := link(in.table.FS(), x, Location{dir, d}, o.Copy, sstable.Component.Known); err != nil {
		return err
	}
	if err := checkImported(in.table, dir, d, o); err != nil {
		return fmt.Errorf("%s: %w", x.Descriptor.File(sstable.Data), err)
	}
	in.addSet(tableDir, d)
	return nil
}

// Check validates the staged SSTables as Import does, and resets their level and repaired time.
func (in *Staging) Check(o ImportOptions) error {
	for _, x := range in.Staged() {
		if err := checkImported(in.table, in.DirIn(x.Dir), x.Descriptor, o); err != nil {
			return err
		}
	}
	return nil
}

// Link durably gives all files of an SSTable a second location. It copies them if copied is set or links are
// impossible. It replaces the files that an earlier attempt has left there.
func Link(fsys vfs.FS, from, to Location, copied bool) error {
	return link(fsys, from, to, copied, func(sstable.Component) bool { return true })
}

func link(fsys vfs.FS, from, to Location, copied bool, wanted func(sstable.Component) bool) error {
	names, err := fsys.List(from.Dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		of, c, ok := sstable.ParseFile(name)
		if !ok || of != from.Descriptor || !wanted(c) {
			continue
		}
		if err := linkOrCopy(fsys, from.Dir+"/"+name, to.Dir+"/"+to.Descriptor.File(c), copied); err != nil {
			return err
		}
	}
	return fsys.SyncDir(to.Dir)
}

// linkOrCopy hard-links a file. It copies instead if the original must stay untouched or is on another file system.
func linkOrCopy(fsys vfs.FS, from, to string, copied bool) error {
	// An existing file may be a link to the original, which a copy would overwrite.
	if err := fsys.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A hard link to a symbolic link would leave the table dependent on a file elsewhere.
	if place, err := fsys.Resolve(from); err == nil && !copied && fsys.Link(place.Path, to) == nil {
		return nil
	}
	in, err := fsys.OpenRead(from)
	if err != nil {
		return err
	}
	defer in.Close()
	size, err := in.Size()
	if err != nil {
		return err
	}
	out, err := fsys.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, io.NewSectionReader(in, 0, size))
	if err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}

// checkImported checks that an SSTable is intact and fits this table, and resets its level and repaired time.
func checkImported(t Table, dir string, d sstable.Descriptor, o ImportOptions) error {
	f, err := t.Open(dir, d, t.ValueBytesMax())
	if err != nil {
		return err
	}
	defer t.Release([]*sstable.Table{f})

	if err := f.CheckSchema(); err != nil {
		return err
	}
	if !o.NoVerify {
		if err := f.Verify(o.Rows); err != nil {
			return err
		}
	}
	if o.NoVerify || !o.Rows {
		if err := f.CheckValues(); err != nil {
			return err
		}
	}

	if o.Progress != nil {
		o.Progress(f.Bytes())
	}

	label := f.Meta().Label()
	// Repairs of the cluster that the SSTable comes from say nothing about this cluster's replicas.
	label.RepairedAt, label.PendingRepair = 0, [16]byte{}
	if !o.KeepLevel {
		label.Level = 0
	}
	return sstable.Relabel(t.FS(), dir, d, label)
}

// Within reports whether all partitions of the staged SSTables are in the given ranges.
func (in *Staging) Within(ranges []token.Range) (bool, error) {
	within := true
	err := in.each(func(f *sstable.Table) error {
		inside, err := f.BytesInRanges(ranges)
		within = within && inside >= f.DataBytes()
		return err
	})
	return within && err == nil, err
}

// each visits the staged SSTables. It opens one at a time, because an import may have thousands.
func (in *Staging) each(visit func(*sstable.Table) error) error {
	for _, x := range in.Staged() {
		f, err := in.table.Open(in.DirIn(x.Dir), x.Descriptor, 0)
		if err != nil {
			return err
		}
		err = visit(f)
		in.table.Release([]*sstable.Table{f})
		if err != nil {
			return err
		}
	}
	return nil
}

// lastComponents are the components that a writer creates last, and that Remove deletes first. If one of them exists
// without Data.db after transaction recovery, a crash cannot be the cause.
var lastComponents = [...]sstable.Component{sstable.Checksums, sstable.TOC}

// WasComplete reports whether an SSTable without a Data.db was once complete, which means that data has been lost.
func WasComplete(fsys vfs.FS, dir string, d sstable.Descriptor) bool {
	return slices.ContainsFunc(lastComponents[:], func(c sstable.Component) bool {
		_, err := fsys.Stat(dir + "/" + d.File(c))
		return !errors.Is(err, fs.ErrNotExist)
	})
}
