package catalog

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"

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
		names, _ := disk.List(dir + "/" + ks) // fails for plain files
		for _, name := range names {
			if tableDir.MatchString(name) {
				return fmt.Errorf("data_file_directories: %s contains tables (%s/%s), but no metadata of a "+
					"Helenus node: it belongs to Cassandra, or the directory %s is lost; "+
					"use an empty directory, restore the metadata, or replace the member using "+
					"empty directories and replace_address_first_boot", dir, ks, name, metadata)
			}
		}
	}
	return nil
}
