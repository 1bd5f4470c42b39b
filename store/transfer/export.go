package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// Export is a table's data in some token ranges, ready to be streamed to another node. It keeps its SSTables on disk
// until Close, even if a compaction replaces them, but pins no memtable.
type Export struct {
	Files []*ExportFile
	// Through is the token at which the Export was cut off, or the minimum token if it is complete. RestBytes
	// estimates the data in the requested ranges after that token.
	Through   token.Token
	RestBytes int64
	table     Table
}

// NewExport selects the parts of the SSTables in files that lie in ranges. It takes ownership of the caller's
// references on files, even if it fails.
func NewExport(ctx context.Context, t Table, files []*sstable.Table, ranges []token.Range) (*Export, error) {
	// Reading the indexes of a large table takes long. Without the pins, reclaiming would meanwhile rewrite the SSTables
	// that are held here, and fill the disk with second copies.
	for _, f := range files {
		f.Pin()
	}

	e := &Export{table: t}
	for i, f := range files {
		var x *sstable.Excerpt
		err := ctx.Err()
		if err == nil {
			if x, err = f.Excerpt(ranges); err != nil && (f.Corruption() != nil || IsCorrupt(err)) {
				f.ReportCorruption(err)
				err = &CorruptionError{f.Path(), err}
			}
		}
		if err != nil {
			e.Close()
			e.unpin(files[i:]...)
			return nil, fmt.Errorf("store: export %s: %w", t.Def().QualifiedName(), err)
		}

		if x == nil {
			e.unpin(f)
		} else {
			e.Files = append(e.Files, &ExportFile{x})
		}
	}
	return e, nil
}

// Split returns one Export of the staged SSTables for each list of ranges in parts. The caller must close them.
func (in *Staging) Split(ctx context.Context, parts [][]token.Range) (out []*Export, err error) {
	files, err := in.Open()
	if err != nil {
		return nil, err
	}
	defer in.table.Release(files)
	for _, ranges := range parts {
		for _, f := range files {
			f.Ref()
		}
		e, err := NewExport(ctx, in.table, files, ranges)
		if err != nil {
			for _, e := range out {
				e.Close()
			}
			return nil, err
		}
		out = append(out, e)
	}
	return out, nil
}

// Open opens the staged SSTables. The caller must release them.
func (in *Staging) Open() (files []*sstable.Table, _ error) {
	for _, x := range in.Staged() {
		f, err := in.table.Open(in.DirIn(x.Dir), x.Descriptor, 0)
		if err != nil {
			in.table.Release(files)
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// ExportFile is the byte stream for the part of one SSTable that is sent: raw blocks as stored on disk, or the whole
// SSTable. The receiver writes it to an IncomingFile, which verifies it against the SSTable's own checksums. Size,
// DataBytes, Partitions and ReadAt are not safe for concurrent use.
type ExportFile struct{ *sstable.Excerpt }

// CorruptionError reports that an SSTable cannot be streamed because it is corrupt.
type CorruptionError struct {
	File string // path of its Data.db
	Err  error
}

func (e *CorruptionError) Error() string { return fmt.Sprintf("%s is corrupt: %v", e.File, e.Err) }

// Unwrap returns the underlying error.
func (e *CorruptionError) Unwrap() error { return e.Err }

// IsCorrupt reports whether err means that an SSTable is corrupt.
func IsCorrupt(err error) bool { return errors.Is(err, sstable.ErrCorrupt) }

// Check verifies the checksums of an SSTable that is being sent. Streaming itself leaves that to the receiver. If the
// SSTable is corrupt, Check marks it as such and returns a *CorruptionError.
func (e *Export) Check(file *ExportFile) error {
	f := file.Table()
	err := f.Corruption()
	if err == nil {
		e.table.Background(func() { err = f.Verify(false) })
		if !IsCorrupt(err) && !vfs.BadStorage(err) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		f.ReportCorruption(err)
	}
	return &CorruptionError{f.Path(), err}
}

// Table returns the table's name.
func (e *Export) Table() string { return e.table.Def().QualifiedName() }

// Size returns how many bytes there are to send.
func (e *Export) Size() (n int64) {
	for _, f := range e.Files {
		n += f.Size()
	}
	return n
}

// Release releases one of the Files early, and removes it from them. It must not be read afterwards.
func (e *Export) Release(file *ExportFile) {
	if i := slices.Index(e.Files, file); i >= 0 {
		e.Files = slices.Delete(e.Files, i, i+1)
		e.release(file)
	}
}

// Close releases the SSTables. They must not be read afterwards.
func (e *Export) Close() {
	for _, f := range e.Files {
		e.release(f)
	}
	e.Files = nil
}

func (e *Export) release(f *ExportFile) {
	f.Close()
	e.unpin(f.Table())
}

// unpin gives up the pins and the references of some SSTables.
func (e *Export) unpin(files ...*sstable.Table) {
	for _, f := range files {
		f.Unpin()
	}
	e.table.Release(files)
}

var _ io.ReaderAt = (*ExportFile)(nil)
