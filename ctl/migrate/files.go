package migrate

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/escape"
	"helenus/internal/vfs"
)

// Files reads snapshots from the source's nodes. host is a node's address, and dir an absolute path on that node.
type Files interface {
	// List returns the sizes of the regular files in a directory, by name. A missing directory is empty.
	List(ctx context.Context, host, dir string) (map[string]int64, error)
	// Read calls visit with the content of each of the named files.
	Read(ctx context.Context, host, dir string, names []string, visit func(name string, r io.Reader) error) error
}

// Directory is Files for snapshots that were copied or mounted below Root, as Root/host/dir.
type Directory struct {
	FS   vfs.FS
	Root string
}

// path returns where a node's directory is. That is below Root even if the node reports names with "..".
func (d Directory) path(host, dir string) string {
	return path.Join(d.Root, path.Join("/", host), path.Join("/", dir))
}

// List implements Files.
func (d Directory) List(_ context.Context, host, dir string) (map[string]int64, error) {
	names, err := d.FS.List(d.path(host, dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	out := map[string]int64{}
	for _, name := range names {
		info, err := d.FS.Stat(path.Join(d.path(host, dir), name))
		if err != nil {
			return nil, err
		}
		if !info.IsDir {
			out[name] = info.Size
		}
	}
	return out, nil
}

// Read implements Files.
func (d Directory) Read(
	ctx context.Context, host, dir string, names []string, visit func(string, io.Reader) error,
) error {
	for _, name := range names {
		f, err := d.FS.OpenRead(path.Join(d.path(host, dir), name))
		if err != nil {
			return err
		}
		size, err := f.Size()
		if err == nil {
			err = visit(name, io.NewSectionReader(f, 0, size))
		}
		if err := cmp.Or(err, f.Close(), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// Shell is Files for nodes that run shell commands. The function starts a command on a host and returns its output,
// whose reads fail if the command does.
type Shell func(ctx context.Context, host, command string) (io.ReadCloser, error)

// List implements Files.
func (s Shell) List(ctx context.Context, host, dir string) (map[string]int64, error) {
	dir = escape.Shell(dir)
	// "cd" fails for a directory that the user may not search, whereas "test -e" takes it for missing.
	output, err := s(ctx, host, "if test -e "+dir+" || LC_ALL=C ls "+dir+" 2>&1 | grep -qv 'No such file'; then cd "+
		dir+" && find . -maxdepth 1 -type f -exec stat -c '%s %n' {} +; fi")
	if err != nil {
		return nil, err
	}
	defer output.Close()
	out, lines := map[string]int64{}, bufio.NewScanner(output)
	for lines.Scan() {
		size, name, _ := strings.Cut(lines.Text(), " ./")
		out[name], err = strconv.ParseInt(size, 10, 64)
		if err != nil || strings.Contains(name, "/") {
			return nil, fmt.Errorf("cannot parse the line %q in the listing of %s", lines.Text(), dir)
		}
	}
	return out, lines.Err()
}

// namesPerCommand keeps a command below the size limit of one argument.
const namesPerCommand = 500

// Read implements Files.
func (s Shell) Read(
	ctx context.Context, host, dir string, names []string, visit func(string, io.Reader) error,
) error {
	for batch := range slices.Chunk(names, namesPerCommand) {
		command := "tar -cf - -C " + escape.Shell(dir) + " --"
		for _, name := range batch {
			command += " " + escape.Shell(name)
		}
		// GNU tar exits with 1 if a file's ctime changes while it is read. That happens to a snapshot's hard link
		// whenever a compaction removes the original.
		output, err := s(ctx, host, command+" || test $? = 1")
		if err != nil {
			return err
		}
		err = untar(output, batch, visit)
		_ = output.Close()
		if err != nil { // the result is known from the output
			return err
		}
	}
	return nil
}

// untar reads an archive that must consist of exactly the named files.
func untar(r io.Reader, names []string, visit func(string, io.Reader) error) error {
	archive := tar.NewReader(r)
	for _, name := range names {
		header, err := archive.Next()
		if err == nil && header.Name == name && header.Typeflag == tar.TypeReg {
			if err := visit(name, archive); err != nil {
				return err
			}
			continue
		}
		if err == nil || errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, r) // tar says why it skipped the file only when it exits
		}
		return fmt.Errorf("cannot read %s: %w", name, cmp.Or(err, fs.ErrNotExist))
	}
	_, err := io.Copy(io.Discard, r)
	return err
}
