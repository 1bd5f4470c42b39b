package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"

	"helenus/internal/vfs"
)

// tableDir matches the name of a table's directory, in both Cassandra and Helenus.
var tableDir = regexp.MustCompile(`^.+-[0-9a-f]{32}$`)

// CheckDataDir rejects a data directory that has tables but no node identity. Starting a new node there would leave
// those tables unused beside new ones of the same names. metadata is the directory that would have the identity.
func CheckDataDir(disk vfs.FS, dir, metadata string) error {
	for _, copied := range []string{metadata, metadata + "_copy"} {
		_, err := disk.Stat(copied + "/identity")
		if err == nil || !errors.Is(err, fs.ErrNotExist) {
			return nil // other errors are reported when the file is read
		}
	}

	keyspaces, _ := disk.List(dir) // errors surface when the store opens
	for _, ks := range keyspaces {
		if HasTables(disk, dir+"/"+ks) {
			return fmt.Errorf("data_file_directories: %s contains tables, but %w: it belongs to Cassandra and the "+
				"node needs an empty one, or the directory %s is lost", dir, ErrNoMetadata, metadata)
		}
	}
	return nil
}

// ErrNoMetadata marks the error of CheckDataDir.
var ErrNoMetadata = errors.New("no metadata of a Helenus node")

// IsTableDir reports whether name has the form of a table directory's name.
func IsTableDir(name string) bool { return tableDir.MatchString(name) }

// HasTables reports whether dir is the directory of a table, or of a keyspace that has one.
func HasTables(disk vfs.FS, dir string) bool {
	names, _ := disk.List(dir) // fails for plain files
	return slices.ContainsFunc(append(names, path.Base(dir)), tableDir.MatchString)
}
