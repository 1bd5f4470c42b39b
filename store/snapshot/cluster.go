package snapshot

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// The files that describe the whole cluster. Every table's part of a snapshot has them, so that they are copied,
// expired and removed with it.
const (
	ClusterSchemaName = "cluster_schema.cql"
	RolesName         = "roles.cql" // has password hashes
	RingName          = "ring.json"
)

func isClusterFile(name string) bool {
	return name == ClusterSchemaName || name == RolesName || name == RingName
}

// Cluster is the description of the cluster for one snapshot. The tables of the snapshot share one copy of each file
// through hard links, because the size of the schema grows with their number. It is safe for concurrent use.
type Cluster struct {
	// Files holds the contents of the files, by name.
	Files map[string][]byte

	mutex   lock.Mutex
	written string // guarded by mutex: the directory that has the latest copies
}

// addTo puts the files into a snapshot directory. The caller must sync the directory. previous is the directory of an
// earlier snapshot, or "". Its files are shared if they are the same, or each TRUNCATE of a small table would write the
// schema of the whole cluster again.
func (c *Cluster) addTo(fsys vfs.FS, dir, previous string) error {
	if c == nil {
		return nil
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		from := c.written
		if from == "" && previous != "" && hasContent(fsys, previous+"/"+name, c.Files[name]) {
			from = previous
		}
		// A link fails if the directories are on different volumes, or if the file has too many links.
		if from != "" && fsys.Link(from+"/"+name, dir+"/"+name) == nil {
			continue
		}
		if err := writeNew(fsys, dir+"/"+name, c.Files[name]); err != nil {
			return err
		}
	}
	c.written = dir
	return nil
}

// writeNew creates a file in an incomplete snapshot, where a torn file does no harm. The content must be durable at
// once, because another table's snapshot may link the file and be complete first.
func writeNew(fsys vfs.FS, name string, content []byte) error {
	f, err := fsys.CreateNew(name)
	if err != nil {
		return err
	}
	err = vfs.WriteDurablyAt(f, content, 0)
	return errors.Join(err, f.Close())
}

// hasContent reads the file, because an operator may have edited or removed it since it was written.
func hasContent(fsys vfs.FS, name string, want []byte) bool {
	text, err := vfs.ReadFile(fsys, name, int64(len(want)))
	return err == nil && bytes.Equal(text, want)
}
