package bucket

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"helenus/internal/vfs"
)

const (
	// tempDir holds the objects that are being written. Listings omit it, as they omit all names that start with a dot.
	tempDir = ".tmp"
	// tempIdleMax is how long a temporary file may go unmodified before it counts as left over from a crash.
	tempIdleMax = time.Hour
	// depthMax limits how deep a listing descends.
	depthMax = 16
)

// Dir is a Bucket in a directory, with one file per object. Several machines may share it over NFS.
//
// Dir never creates the directory itself. If the disk that it is on is not mounted, all calls therefore fail with
// ErrNoBucket, instead of filling the disk below the mount point or reporting an empty bucket.
type Dir struct {
	fs   fileSystem
	root string
}

// NewDir returns the bucket in the directory root, without accessing it. On the operating system's file system, whoever
// can write to that directory cannot make the Dir read, write or delete anything outside it.
func NewDir(fsys vfs.FS, root string) *Dir {
	root = path.Clean(root)
	if _, isReal := fsys.(vfs.Real); isReal {
		return &Dir{confined{root}, root}
	}
	return &Dir{fsys, root}
}

// isTempName reports whether Put can have chosen a name for a temporary file; see rand.Text.
func isTempName(name string) bool {
	return len(name) == 26 && strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

// Put implements Bucket. It syncs a temporary file and then links it, because unlike a rename, a link fails if its
// target exists.
func (d *Dir) Put(ctx context.Context, name string, r io.Reader, options ...PutOption) error {
	file, err := d.locate(ctx, name)
	if err != nil {
		return d.explain("write", name, err)
	}
	temp := path.Join(d.root, tempDir, rand.Text())
	in := &source{r: contextReader{ctx, r}}
	defer func() { _ = d.fs.Remove(temp) }() // if this fails, removeAbandoned tries again
	err = d.write(temp, in)
	if in.err != nil {
		return in.err
	}
	if err == nil && Combine(options).Replace {
		err = d.Delete(ctx, name)
	}
	if err == nil {
		err = d.link(temp, file)
	}
	return d.explain("write", name, err)
}

func (d *Dir) write(temp string, r io.Reader) error {
	if err := d.fs.MkdirAll(path.Dir(temp)); err != nil {
		return err
	}
	f, err := d.fs.Create(temp)
	if err != nil {
		return err
	}
	d.removeAbandoned(temp)
	// Hiding the file's ReadFrom makes the copy use this buffer.
	if _, err = io.CopyBuffer(struct{ io.Writer }{f}, r, make([]byte, 128<<10)); err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

func (d *Dir) link(temp, file string) error {
	if err := d.fs.MkdirAll(path.Dir(file)); err != nil {
		return err
	}
	err := d.fs.Link(temp, file)
	switch {
	case errors.Is(err, fs.ErrExist):
		err = ErrExists
	case errors.Is(err, syscall.EPERM) || errors.Is(err, errors.ErrUnsupported):
		return errors.New("the file system does not support hard links; use one that does, such as ext4, XFS or NFS")
	case err != nil:
		return err
	}
	// The caller also relies on an object that already exists, and its writer may have crashed before this step.
	return cmp.Or(d.fs.SyncDir(path.Dir(file)), err)
}

// removeAbandoned removes the temporary files that crashes have left. It takes the time from fresh, a file that was
// just created, so that it compares only times of the file server's clock. Errors are ignored: the next Put tries
// again.
func (d *Dir) removeAbandoned(fresh string) {
	clock, ok := d.fs.(interface {
		ModTime(name string) (time.Time, error)
	})
	if !ok {
		return
	}
	now, _ := clock.ModTime(fresh)
	names, _ := d.fs.List(path.Dir(fresh))
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return !isTempName(name) }) {
		file := path.Join(path.Dir(fresh), name)
		if modified, err := clock.ModTime(file); err == nil && now.Sub(modified) > tempIdleMax {
			_ = d.fs.Remove(file)
		}
	}
}

// Probe implements Bucket.
func (d *Dir) Probe(ctx context.Context, name string) error {
	r, err := d.Get(ctx, name)
	if err != nil {
		return err
	}
	return r.Close()
}

// Get implements Bucket.
func (d *Dir) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	file, err := d.locate(ctx, name)
	if err != nil {
		return nil, d.explain("read", name, err)
	}
	f, err := d.fs.OpenRead(file)
	if errors.Is(err, fs.ErrNotExist) {
		err = ErrNotFound
	}
	if err != nil {
		return nil, d.explain("read", name, err)
	}
	return readCloser{contextReader{ctx, io.NewSectionReader(f, 0, math.MaxInt64)}, f}, nil
}

// List implements Bucket.
func (d *Dir) List(ctx context.Context, prefix, after string, visit func(Object) error) error {
	entries, err := d.entries(ctx, prefix, after)
	if err != nil {
		return d.explain("list", prefix, err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name, "/") {
			err = d.List(ctx, e.Name, after, visit)
		} else if e.Name > after {
			err = visit(e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// entries returns the files and directories directly below prefix, except some that sort before after. The name of a
// directory ends in a slash, so that it sorts where its objects do.
func (d *Dir) entries(ctx context.Context, prefix, after string) (out []Object, err error) {
	dir, err := d.locate(ctx, prefix)
	if err != nil {
		return nil, err
	}
	names, err := d.fs.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, name := range names {
		// Only root may read lost+found. '0' follows '/', so the last condition holds for all of a directory.
		if strings.HasPrefix(name, ".") || name == "lost+found" || prefix+name+"0" <= after {
			continue
		}
		info, err := d.fs.Stat(path.Join(dir, name))
		switch {
		case errors.Is(err, fs.ErrNotExist): // it was deleted meanwhile, or is a link or a special file
		case err != nil:
			return nil, err
		case info.IsDir && strings.Count(prefix, "/") >= depthMax:
		case info.IsDir:
			out = append(out, Object{Name: prefix + name + "/"})
		default:
			out = append(out, Object{Name: prefix + name, Size: info.Size})
		}
	}
	slices.SortFunc(out, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// Dirs implements Bucket.
func (d *Dir) Dirs(ctx context.Context, prefix string) (out []string, err error) {
	entries, err := d.entries(ctx, prefix, "")
	if err != nil {
		return nil, d.explain("list", prefix, err)
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name, "/") {
			out = append(out, path.Base(e.Name))
		}
	}
	slices.Sort(out)
	return out, nil
}

// Delete implements Bucket. It is durable, so that a power failure cannot undo one deletion and keep a later one.
// It leaves empty directories, because removing one would race with a Put.
func (d *Dir) Delete(ctx context.Context, name string) error {
	file, err := d.locate(ctx, name)
	if err == nil {
		if err = d.fs.Remove(file); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = d.fs.SyncDir(path.Dir(file))
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return d.explain("delete", name, err)
}

// locate returns the path of a name or prefix, after checking that the bucket's directory exists.
func (d *Dir) locate(ctx context.Context, name string) (string, error) {
	// A name may come from an object that somebody has altered, so it must not lead out of the directory.
	if strings.Contains("/"+name, "/.") {
		return "", errors.New("invalid object name")
	}
	info, err := d.fs.Stat(d.root)
	isFile := err == nil && !info.IsDir
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || isFile {
		err = fmt.Errorf("%w; check that its disk is mounted, or create %s on each node", ErrNoBucket, d.root)
	}
	return path.Join(d.root, name), cmp.Or(ctx.Err(), err)
}

// explain adds the operation, the file and the remedy to an error. It returns nil for nil.
func (d *Dir) explain(op, name string, err error) error {
	switch {
	case err == nil:
		return nil
	case vfs.DiskFull(err):
		err = fmt.Errorf("%w (%w); free some space, or shorten the retention", ErrFull, err)
	case errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS):
		err = fmt.Errorf("%w (%w); the agent's user must own the directory, and have the same user ID on all "+
			"nodes that share it", ErrDenied, err)
	}
	return fmt.Errorf("%s %s: %w", op, path.Join(d.root, name), err)
}

// contextReader is a reader that fails once its context is done.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

// Read implements io.Reader.
func (c contextReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	return c.r.Read(p)
}
