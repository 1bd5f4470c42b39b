package usage

import (
	"slices"
	"strings"

	"helenus/internal/vfs"
	"helenus/store/snapshot"
)

// TableDirBytes returns the size of all files below a table's directory, and the part of it that only snapshots and
// incremental backups keep. Like du, it counts a file with several hard links once.
func TableDirBytes(fsys vfs.FS, dir string) (total, snapshots int64) {
	seen := map[linkedFile]bool{}
	total, subdirectories := sumFiles(fsys, dir, seen)
	for len(subdirectories) > 0 {
		next := subdirectories[0]
		bytes, more := sumFiles(fsys, next, seen)
		subdirectories = append(subdirectories[1:], more...)

		total += bytes
		top, _, _ := strings.Cut(next[len(dir)+1:], "/")
		if top == snapshot.DirName || top == snapshot.BackupsName {
			snapshots += bytes
		}
	}
	return total, snapshots
}

// TreeBytes returns the size of all files below some directories, except below the skipped subdirectories.
func TreeBytes(fsys vfs.FS, roots, skipped []string) (total int64) {
	isSkipped := map[string]bool{}
	for _, dir := range skipped {
		isSkipped[dir] = true
	}

	for dirs := slices.Clone(roots); len(dirs) > 0; dirs = dirs[1:] {
		bytes, subdirectories := sumFiles(fsys, dirs[0], map[linkedFile]bool{})
		total += bytes
		for _, dir := range subdirectories {
			if !isSkipped[dir] {
				dirs = append(dirs, dir)
			}
		}
	}
	return total
}

// linkedFile identifies a file within a table's directory, where hard links keep their names.
type linkedFile struct {
	name string
	size int64
}

// sumFiles returns the size of the files in dir that are not in seen, and adds them to it. It skips what it cannot
// read, because compactions remove files meanwhile.
func sumFiles(fsys vfs.FS, dir string, seen map[linkedFile]bool) (bytes int64, subdirectories []string) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		info, err := fsys.Stat(dir + "/" + name)
		switch file := (linkedFile{name, info.Size}); {
		case err != nil:
		case info.IsDir:
			subdirectories = append(subdirectories, dir+"/"+name)
		case !seen[file]:
			seen[file] = true
			bytes += info.Size
		}
	}
	return bytes, subdirectories
}
