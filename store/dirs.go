package store

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/vfs"
	"helenus/store/snapshot"
)

// A node must not start if one of its data or commit log directories is missing, because it would lose rows and
// resurrect deleted ones. An unmounted disk looks like a new, empty directory, so the two cases must be told apart. To
// that end, every directory except DataDir contains a marker file with a unique value, and DataDir contains the list of
// all markers.
const (
	markerName     = "directory_id"   // the host id and a random number
	markerListName = "directory_list" // one line per directory: its marker and its last known path

	lockName = "lock"

	logWitnessName = "commitlog.begun" // in the first directory; see commitlog.Options.Witness
)

// markerEnvelope is the checksummed format of a marker file. Each line of the marker list has an envelope of its own.
var markerEnvelope = vfs.Envelope{Kind: "directory", Version: 1, MaxBytes: 1 << 20}

// directories holds the locks on the data and commit log directories.
type directories struct {
	opts    *Options
	locks   []io.Closer
	drained bool // survey has found the record of a drain
}

// dataDirs returns all data directories, DataDir first.
func (o *Options) dataDirs() []string { return append([]string{o.DataDir}, o.MoreDataDirs...) }

// moreDirs returns the directories that have a marker file: the data directories other than DataDir, and the commit log
// directory.
func (o *Options) moreDirs() []string {
	if slices.Contains(o.dataDirs(), o.LogDir) {
		return o.MoreDataDirs
	}
	return append(slices.Clip(o.MoreDataDirs), o.LogDir)
}

// CheckDirectories returns the error with which Open would refuse a missing or foreign directory. It takes no locks and
// writes nothing, so the node may be running. It uses only FS, Log, HostID, LostDirectories and the directories of opts. HostID is zero
// if the node has none yet.
func CheckDirectories(opts Options) error {
	_, _, err := (&directories{opts: &opts}).survey()
	return err
}

// claim locks the directories, checks that none is missing, and writes the markers that are new or corrupt.
func (d *directories) claim() error {
	for _, dir := range append([]string{d.opts.DataDir}, d.opts.moreDirs()...) {
		lock, err := d.opts.FS.Lock(dir + "/" + lockName)
		if err != nil {
			return fmt.Errorf("directory %s is in use by another process: %w", dir, err)
		}
		d.locks = append(d.locks, lock)
	}
	markers, list, err := d.survey()
	if err != nil {
		return err
	}
	var text []byte
	for _, m := range markers {
		if m.value == "" {
			var random [8]byte
			d.opts.Rand(random[:])
			m.value = hex.EncodeToString(d.opts.HostID[:]) + hex.EncodeToString(random[:])
		}
		if !m.stored {
			if err := markerEnvelope.Write(d.opts.FS, m.dir+"/"+markerName, []byte(m.value)); err != nil {
				return err
			}
		}
		text = append(text, markerEnvelope.Seal([]byte(m.value+"\t"+m.dir))...)
	}
	if !bytes.Equal(text, list) {
		return vfs.WriteFile(d.opts.FS, d.opts.DataDir+"/"+markerListName, text)
	}
	return nil
}

// marker is the marker of one directory.
type marker struct {
	dir    string
	value  string // empty if the directory is new
	stored bool   // the directory has an intact marker file
}

// survey returns the markers of moreDirs and the content of the marker list. It fails if a directory is missing or
// belongs to another node.
func (d *directories) survey() (markers []marker, list []byte, err error) {
	list, err = vfs.ReadFile(d.opts.FS, d.opts.DataDir+"/"+markerListName, markerEnvelope.MaxBytes)
	there := !errors.Is(err, fs.ErrNotExist)
	if err != nil && there {
		return nil, nil, err
	}
	if d.drained, err = d.opts.wasDrained(); err != nil {
		return nil, nil, err
	}
	where := map[string]string{} // maps each listed marker to the last known path of its directory
	var marks []string
	for _, line := range strings.Split(strings.TrimSuffix(string(list), "\n"), "\n") {
		if entry, err := markerEnvelope.Unseal([]byte(line + "\n")); err == nil {
			mark, dir, _ := strings.Cut(string(entry), "\t")
			if d.drained && dir == d.opts.LogDir && !slices.Contains(d.opts.dataDirs(), dir) {
				continue // the commit log of a drained node holds nothing, so its directory may have been emptied
			}
			if slices.Contains(d.opts.LostDirectories, codeOf(mark)) && d.detectsLossOf(dir) {
				continue
			}
			where[mark] = dir
			marks = append(marks, mark)
		} else if there {
			d.warnOfCorruptMarker(d.opts.DataDir + "/" + markerListName)
		}
	}
	for _, dir := range d.opts.moreDirs() {
		m, err := d.readMarker(dir, where)
		if err != nil {
			return nil, nil, err
		}
		delete(where, m.value)
		markers = append(markers, m)
	}
	for _, mark := range marks {
		if dir, missing := where[mark]; missing {
			return nil, nil, helenus.Misconfigured(fmt.Errorf("the directory that was at %s is missing, and it holds "+
				"SSTables or the commit log. List it in data_file_directories or commitlog_directory "+
				"and check that its disk is mounted. %s", dir, d.adviceIfLost(dir, mark)))
		}
	}
	return markers, list, nil
}

// readMarker returns the marker of dir. The argument where is the marker list from DataDir, as a map from each marker
// to its last known path. readMarker fails if the directory belongs to another node, or if the list shows that the
// directory should have a marker and it has none.
func (d *directories) readMarker(dir string, where map[string]string) (marker, error) {
	text, err := markerEnvelope.Read(d.opts.FS, dir+"/"+markerName)
	corrupt := errors.Is(err, vfs.ErrCorrupt)
	if err != nil && !corrupt && !errors.Is(err, fs.ErrNotExist) {
		return marker{}, err
	}
	if corrupt {
		d.warnOfCorruptMarker(dir + "/" + markerName)
	}
	switch mark, host := string(text), hex.EncodeToString(d.opts.HostID[:]); {
	case mark == "":
	case strings.HasPrefix(mark, host):
		return marker{dir: dir, value: mark, stored: true}, nil
	case d.opts.HostID == helenus.HostID{}:
		return marker{}, helenus.Misconfigured(fmt.Errorf("directory %s belongs to the node with host id %.32s, but "+
			"%s has no host id: is its disk mounted, and is it the directory that was listed first? %s", dir, mark,
			d.opts.DataDir, adviceIfFirstIsLost(mark)))
	default:
		return marker{}, helenus.Misconfigured(fmt.Errorf("directory %s belongs to another node, with host id %.32s, "+
			"but this node is %s: is the disk of %s mounted? %s", dir, mark, host, d.opts.DataDir,
			adviceIfFirstIsLost(mark)))
	}
	for known, at := range where {
		if at == dir && corrupt { // restore it from the list
			return marker{dir: dir, value: known}, nil
		}
		if at == dir {
			return marker{}, helenus.Misconfigured(fmt.Errorf("directory %s had data of this node, but its marker "+
				"file %s is missing: is its disk mounted? %s", dir, markerName, d.adviceIfLost(dir, known)))
		}
	}
	return marker{dir: dir}, nil
}

// codeOf returns the code with which an operator confirms that a directory is lost: the random part of its marker. The
// directory that takes its place gets another one, so a code that stays in the configuration confirms nothing later.
func codeOf(mark string) string { return mark[max(0, len(mark)-16):] }

// detectsLossOf reports whether the store would notice what is gone with a listed directory. Without manifests, it would
// serve the remaining SSTables as if they were all.
func (d *directories) detectsLossOf(dir string) bool {
	onlyLog := dir == d.opts.LogDir && !slices.Contains(d.opts.dataDirs(), dir)
	return onlyLog || d.opts.hasManifests()
}

// adviceIfLost tells the operator what to do about a listed directory that cannot be brought back.
func (d *directories) adviceIfLost(dir, mark string) string {
	if d.detectsLossOf(dir) {
		return fmt.Sprintf(
			"If it is permanently lost, or its SSTables were moved to another data directory, start with "+
				"lost_directories=%s and run ctl recover. The commit log may be emptied only after ctl drain",
			codeOf(mark),
		)
	}
	return fmt.Sprintf(
		"If it is permanently lost, replace this node: empty its data, commit log and hints directories, "+
			"and start it with replace_address_first_boot=%s and other members as seeds. Without its manifests, "+
			"a node cannot tell which SSTables it lacks",
		d.opts.HostID,
	)
}

// adviceIfFirstIsLost tells the operator what to do if the first data directory that belongs to a marker is gone.
func adviceIfFirstIsLost(mark string) string {
	var owner helenus.HostID
	_, _ = hex.Decode(owner[:], []byte(mark[:min(len(mark), 2*len(owner))])) // claim has written it
	return fmt.Sprintf("If that disk is permanently lost, replace the node: empty its data, commit log and hints "+
		"directories, and start it with replace_address_first_boot=%s and other members as seeds", owner)
}

// OwnerOf returns the host id in a directory's marker, or zero if there is no readable marker.
func OwnerOf(fsys vfs.FS, dir string) (host helenus.HostID) {
	if mark, err := markerEnvelope.Read(fsys, dir+"/"+markerName); err == nil && len(mark) >= 2*len(host) {
		// This cannot fail: the checksum matched, so the marker is as claim wrote it.
		_, _ = hex.Decode(host[:], mark[:2*len(host)])
	}
	return host
}

// warnOfCorruptMarker logs a corrupt marker or marker list. Each can be restored from the other.
func (d *directories) warnOfCorruptMarker(name string) {
	d.opts.Log.Warn("directory marker file is corrupt, restoring it from the other directories", "file", name)
}

func (d *directories) unlock() error {
	var errs []error
	for _, lock := range slices.Backward(d.locks) {
		errs = append(errs, lock.Close())
	}
	d.locks = nil
	return errors.Join(errs...)
}

// listTableDirs returns the directories of all tables, including dropped ones. It skips entries that cannot be listed,
// such as plain files.
func (o *Options) listTableDirs() (out []snapshot.TableDirs) {
	var seen []string
	for _, data := range o.dataDirs() {
		keyspaces, _ := o.FS.List(data)
		for _, ks := range keyspaces {
			names, _ := o.FS.List(data + "/" + ks)
			for _, name := range names {
				f := snapshot.TableDirs{Keyspace: ks}
				i := strings.LastIndexByte(name, '-')
				if i < 0 || len(name)-i-1 != hex.EncodedLen(len(f.ID)) || slices.Contains(seen, ks+"/"+name) {
					continue
				}
				if _, err := hex.Decode(f.ID[:], []byte(name[i+1:])); err != nil {
					continue
				}
				seen = append(seen, ks+"/"+name)
				f.Table = name[:i]
				for _, data := range o.dataDirs() {
					f.Dirs = append(f.Dirs, data+"/"+ks+"/"+name)
				}
				out = append(out, f)
			}
		}
	}
	return out
}
