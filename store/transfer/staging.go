package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// DirName is the subdirectory of a table's directory in which SSTables are staged. The store deletes it at startup.
const DirName = "incoming"

// Table is what this package needs from a table of the store.
type Table interface {
	FS() vfs.FS
	Background(work func()) // runs work at low priority and waits for it
	Def() *schema.Table
	// PickDir returns the table directory in which the next SSTable should be stored.
	PickDir() string
	// NewWriter returns the options for writing an SSTable with a new id, except for Dir.
	NewWriter() sstable.WriterOptions
	// Open opens an SSTable with the table's current definition, and Release drops references to SSTables.
	// valueBytesMax is its sstable.Limits.ValueBytes.
	Open(dir string, d sstable.Descriptor, valueBytesMax int64) (*sstable.Table, error)
	Release([]*sstable.Table)
	// ValueBytesMax limits the values of imported and loaded SSTables.
	ValueBytesMax() int64
}

// Staging collects SSTables in a temporary directory until they are linked into the table. Several goroutines may add
// SSTables at once.
type Staging struct {
	table Table
	name  string

	mu   checked.Mutex // guards the fields below
	dirs []string      // the staging directories that were created
	sets []Location
	done bool
}

// NewStaging returns an empty Staging. name must be unique within the table.
func NewStaging(t Table, name string) *Staging { return &Staging{table: t, name: name} }

// Staged lists the complete SSTables. Each comes with the table directory into which Link will link it.
func (in *Staging) Staged() []Location {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.sets)
}

// Location identifies an SSTable on disk.
type Location struct {
	Dir        string
	Descriptor sstable.Descriptor
}

// makeDir creates the staging directory for a new SSTable, on the disk with the most free space.
func (in *Staging) makeDir() (tableDir, dir string, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.done {
		return "", "", errors.New("store: add SSTable: the transfer was already ingested or discarded")
	}
	tableDir = in.table.PickDir()
	dir = in.DirIn(tableDir)
	if !slices.Contains(in.dirs, dir) {
		// Another transfer removes the parent if it finds it empty, possibly just after MkdirAll has seen it.
		err := in.table.FS().MkdirAll(dir)
		for tries := 1; errors.Is(err, fs.ErrNotExist) && tries < 10; tries++ {
			err = in.table.FS().MkdirAll(dir)
		}
		if err != nil {
			return "", "", err
		}
		in.dirs = append(in.dirs, dir)
	}
	return tableDir, dir, nil
}

// DirIn returns the staging directory within one of the table's directories.
func (in *Staging) DirIn(tableDir string) string {
	return tableDir + "/" + DirName + "/" + in.name
}

func (in *Staging) addSet(dir string, d sstable.Descriptor) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.sets = append(in.sets, Location{dir, d})
}

// IncomingFile receives the stream of an ExportFile.
type IncomingFile struct {
	in         *Staging
	dir        string
	writer     *sstable.ExcerptWriter
	descriptor sstable.Descriptor // set by Finish
}

// File starts receiving one SSTable. wrote, if not nil, is called after each write with its size. It may block to
// throttle the stream, and its error aborts the write.
func (in *Staging) File(wrote func(bytes int64) error) (*IncomingFile, error) {
	tableDir, dir, err := in.makeDir()
	if err != nil {
		return nil, err
	}
	o := in.table.NewWriter()
	o.Dir, o.Wrote = dir, wrote
	w := sstable.NewExcerptWriter(o)
	w.Uncached = true
	return &IncomingFile{in: in, dir: tableDir, writer: w}, nil
}

// Write implements io.Writer. After an error, Abort must be called.
func (f *IncomingFile) Write(b []byte) (int, error) { return f.writer.Write(b) }

// Received returns how many bytes have arrived, which is the offset at which an interrupted stream resumes.
func (f *IncomingFile) Received() int64 { return f.writer.Received() }

// Finish verifies the complete SSTable, syncs it and adds it to the Staging.
func (f *IncomingFile) Finish() error {
	var err error
	f.descriptor, err = f.writer.Finish()
	if err == nil {
		f.in.addSet(f.dir, f.descriptor)
	}
	return err
}

// ContentID returns the sender's ExportFile.ContentID. It may be called after Finish, for a whole SSTable.
func (f *IncomingFile) ContentID() (string, error) { return f.writer.ContentID() }

// Trim removes the partitions outside the given ranges from the SSTable. It may be called once, after Finish. It copies
// the blocks that remain, unless they all do.
func (f *IncomingFile) Trim(ctx context.Context, ranges []token.Range) error {
	in := f.in
	whole, err := in.table.Open(in.DirIn(f.dir), f.descriptor, 0)
	if err != nil {
		return err
	}
	e, err := NewExport(ctx, in.table, []*sstable.Table{whole}, ranges)
	if err != nil {
		return err
	}
	defer e.Close()
	if len(e.Files) > 0 && e.Files[0].DataBytes() == whole.DataBytes() {
		return nil
	}
	in.mu.Lock()
	in.sets = slices.DeleteFunc(in.sets, func(x Location) bool { return x == Location{f.dir, f.descriptor} })
	in.mu.Unlock()
	if len(e.Files) == 0 {
		return nil
	}
	return in.Copy(e.Files[0])
}

// Copy adds an exported SSTable of this node to the Staging.
func (in *Staging) Copy(from *ExportFile) error {
	to, err := in.File(nil)
	if err != nil {
		return err
	}
	if _, err := io.CopyBuffer(to, io.NewSectionReader(from, 0, from.Size()),
		make([]byte, min(from.Size(), 512<<10))); err != nil {
		to.Abort()
		return err
	}
	return to.Finish()
}

// Abort abandons the SSTable. Its files are deleted when the Staging is discarded.
func (f *IncomingFile) Abort() { f.writer.Abort() }

// Discard deletes the staging directories. SSTables that were linked into the table are not affected.
func (in *Staging) Discard() error {
	in.mu.Lock()
	in.done, in.sets = true, nil
	dirs := in.dirs
	in.dirs = nil
	in.mu.Unlock()
	fsys := in.table.FS()
	var errs []error
	for _, dir := range dirs {
		errs = append(errs, vfs.RemoveAll(fsys, dir), vfs.RemoveEmpty(in.table.FS(), dir[:len(dir)-len(in.name)-1]))
	}
	return errors.Join(errs...)
}

// Link durably hard-links staged SSTables into their table directories, dirs. The caller must have recorded them in a
// transaction.
func (in *Staging) Link(dirs []string, sets []Location) error {
	fsys := in.table.FS()
	for _, dir := range dirs {
		names, err := fsys.List(in.DirIn(dir))
		if err != nil {
			return err
		}
		for _, name := range names {
			d, _, ok := sstable.ParseFile(name)
			if !ok || !slices.Contains(sets, Location{dir, d}) {
				continue
			}
			if err := fsys.Link(in.DirIn(dir)+"/"+name, dir+"/"+name); err != nil {
				return err
			}
		}
		if err := fsys.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}
