package snapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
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
		return nil, err
	}
	if m.ExpiresAt != nil && m.ExpiresAt.Unix() == 0 {
		return nil, errors.New("the snapshot was still being created, or already being removed")
	}
	// The files in a subdirectory belong to a secondary index.
	return slices.DeleteFunc(m.Files, func(name string) bool { return strings.Contains(name, "/") }), nil
}

// Listings records which manifests list the SSTables of each directory. It maps the directory that has the SSTables,
// and then the directory that has the manifest, to the names of the Data.db files.
type Listings map[string]map[string][]string

// CheckComplete returns an error if a manifest in one of the directories lists an SSTable that is missing. The other
// SSTables may have rows that the missing one deletes. It leaves SSTables that lack only some components to the caller.
//
// A snapshot that spans several data directories has its manifest in only one, so a listed SSTable may also be in any
// of the directories without a manifest. Different nodes use the same names, so each SSTable counts for one manifest.
func CheckComplete(fsys vfs.FS, dirs []string) (Listings, error) {
	const remedy = "To accept a partial snapshot, in which deleted rows may come back, remove " + manifestName
	listed, unclaimed := map[string][]string{}, map[string]map[string]bool{}
	var withoutManifest []string
	for _, dir := range dirs {
		var err error
		if unclaimed[dir], err = dataNames(fsys, dir); err != nil {
			return nil, err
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
			return nil, fmt.Errorf("cannot use %s/%s: %w; copy the snapshot again. %s", dir, manifestName, err, remedy)
		}
	}
	out := Listings{}
	for _, dir := range slices.Sorted(maps.Keys(listed)) {
		places := append([]string{dir}, withoutManifest...)
		var missing []string
		for _, name := range listed[dir] {
			i := slices.IndexFunc(places, func(place string) bool { return unclaimed[place][name] })
			if i < 0 {
				missing = append(missing, name)
				continue
			}
			place := places[i]
			delete(unclaimed[place], name)
			if out[place] == nil {
				out[place] = map[string][]string{}
			}
			out[place][dir] = append(out[place][dir], name)
		}
		if len(missing) > 0 {
			return nil, fmt.Errorf("snapshot %s is incomplete: it lacks %d of the %d SSTables in its %s, such as %q; "+
				"copy it again, or if it spans several data directories, name them all. %s",
				dir, len(missing), len(listed[dir]), manifestName, missing[0], remedy)
		}
	}
	return out, nil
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

// Unlist durably removes the SSTables of a directory from the manifests that list them. An import calls it before it
// removes the originals, so that CheckComplete does not miss them if the import is repeated or resumed.
func (l Listings) Unlist(fsys vfs.FS, dir string) error {
	for _, manifestDir := range slices.Sorted(maps.Keys(l[dir])) {
		path := manifestDir + "/" + manifestName
		text, err := vfs.ReadFile(fsys, path, manifestBytesMax)
		if err != nil {
			return err
		}
		var m manifest
		if err := json.Unmarshal(text, &m); err != nil {
			return err
		}
		moved := l[dir][manifestDir]
		m.Files = slices.DeleteFunc(m.Files, func(name string) bool { return slices.Contains(moved, name) })
		if err := m.write(fsys, manifestDir); err != nil {
			return err
		}
	}
	return nil
}
