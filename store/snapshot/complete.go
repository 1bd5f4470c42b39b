package snapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// listedFiles returns the names of the table's Data.db files in a manifest.json of Helenus or of Cassandra 3.0 to 5.0.
// The snapshot may have more: older releases of Cassandra list only the last secondary index if the table has any.
func listedFiles(manifestText []byte) ([]string, error) {
	var m manifest
	if err := json.Unmarshal(manifestText, &m); err != nil {
		return nil, fmt.Errorf("%w; copy the snapshot again", err)
	}
	if m.ExpiresAt != nil && m.ExpiresAt.Unix() == 0 {
		return nil, errors.New("the snapshot was still being created, or already being removed; copy it again")
	}
	if m.Incomplete {
		return nil, errors.New("the table had lost data on that node, so use the snapshots of the other replicas")
	}
	// The files in a subdirectory belong to a secondary index.
	return slices.DeleteFunc(m.Files, func(name string) bool { return strings.Contains(name, "/") }), nil
}

// CheckComplete returns an error if a manifest in one of the directories lists an SSTable that is missing, or says that
// its table had lost data. The other SSTables may have rows that the missing one deletes. It leaves SSTables that lack
// only some components to the caller.
//
// A snapshot that spans several data directories has its manifest in only one, so a listed SSTable may also be in any
// of the directories without a manifest. Different nodes use the same names, so each SSTable counts for one manifest.
func CheckComplete(fsys vfs.FS, dirs []string) error {
	const remedy = "To accept a partial snapshot, in which deleted rows may come back, remove " + manifestName
	listed, unclaimed := map[string][]string{}, map[string]map[string]bool{}
	var withoutManifest []string
	for _, dir := range dirs {
		var err error
		unclaimed[dir], err = dataNames(fsys, dir)
		if err != nil {
			return err
		}

		text, err := vfs.ReadFile(fsys, dir+"/"+manifestName, manifestBytesMax)
		if errors.Is(err, fs.ErrNotExist) {
			withoutManifest = append(withoutManifest, dir)
			continue
		}
		if err == nil {
			listed[dir], err = listedFiles(text)
		}
		if err != nil {
			return fmt.Errorf("cannot use %s/%s: %w. %s", dir, manifestName, err, remedy)
		}
	}

	for _, dir := range slices.Sorted(maps.Keys(listed)) {
		places := append([]string{dir}, withoutManifest...)
		var missing []string
		for _, name := range listed[dir] {
			i := slices.IndexFunc(places, func(place string) bool { return unclaimed[place][name] })
			if i < 0 {
				missing = append(missing, name)
				continue
			}
			delete(unclaimed[places[i]], name)
		}

		if len(missing) > 0 {
			return fmt.Errorf("snapshot %s is incomplete: it lacks %d of the %d SSTables in its %s, such as %q; "+
				"copy it again, or if it spans several data directories, name them all. %s",
				dir, len(missing), len(listed[dir]), manifestName, missing[0], remedy)
		}
	}
	return nil
}

// dataNames returns the name of the Data.db of each SSTable that has any *.db file in dir.
func dataNames(fsys vfs.FS, dir string) (map[string]bool, error) {
	names, err := fsys.List(dir)
	out := map[string]bool{}
	for _, name := range names {
		if d, _, ok := sstable.ParseFile(name); ok && strings.HasSuffix(name, ".db") {
			out[d.File(sstable.Data)] = true
		} else if sstable.IsData(name) {
			out[name] = true // an unsupported format, which the caller reports
		}
	}
	return out, err
}

// Includes reports whether any of the directories is a part of a snapshot or an incremental backup, or a copy of a
// snapshot.
func Includes(fsys vfs.FS, dirs []string) (bool, error) {
	for _, dir := range dirs {
		place, err := fsys.Resolve(dir)
		if err != nil {
			return false, err
		}
		// A snapshot has its manifest in only one of its data directories.
		if path.Base(path.Dir(place.Path)) == DirName || path.Base(place.Path) == BackupsName {
			return true, nil
		}
		if _, err := fsys.Stat(dir + "/" + manifestName); !errors.Is(err, fs.ErrNotExist) {
			return true, err
		}
	}
	return false, nil
}
