package sstable

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	iofs "io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// Txn adds and removes SSTables atomically with respect to crashes. It uses Cassandra's transaction log format, so
// Cassandra would recover the directory the same way. The log is a text file with an ADD record for each new SSTable
// (written before its files), a REMOVE record for each old one, and a final COMMIT. Recovery deletes the old SSTables
// if there is a valid COMMIT, and the new ones otherwise.
//
// The caller must Add and write each new SSTable, Commit with the old ones, take the old ones out of service, and call
// Release once they have no readers.
//
// If the SSTables span several directories, each has a copy of the log. A COMMIT in any copy commits the transaction:
// recovery completes the other copies before it deletes anything.
type Txn struct {
	adding lock.Mutex // serializes Add, the only method that may be called concurrently
	fs     vfs.FS
	dirs   []string // Add uses the first
	name   string
	files  []vfs.File // the log in each directory
	size   int64
	add    []Descriptor
	remove []Descriptor
	ended  bool
}

// Operation is a transaction's purpose. It appears in the log's file name.
type Operation string

// The subset of Cassandra's operation types that Helenus uses.
const (
	OpFlush      Operation = "flush"
	OpCompaction Operation = "compaction"
	OpStream     Operation = "stream"
	OpCleanup    Operation = "cleanup"
	OpScrub      Operation = "scrub"
)

// Begin starts a transaction. It creates a copy of the transaction log in dir and in each of the other directories. New
// SSTables in dir are recorded with Add, and SSTables in any of the directories with AddIn. id is a version 1 UUID.
func Begin(fs vfs.FS, dir string, op Operation, id [16]byte, others ...string) (*Txn, error) {
	t := &Txn{fs: fs, dirs: append([]string{dir}, others...)}
	t.name = fmt.Sprintf("%s_txn_%s_%x-%x-%x-%x-%x.log", NB, op, id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	for _, dir := range t.dirs {
		f, err := fs.Create(vfs.Join(dir, t.name))
		if err == nil {
			t.files = append(t.files, f)
			err = fs.SyncDir(dir)
		}
		if err != nil {
			_ = t.close() // report the first error
			return nil, t.wrap("begin", err)
		}
	}
	return t, nil
}

func (t *Txn) close() error {
	var errs []error
	for _, f := range t.files {
		errs = append(errs, f.Close())
	}
	return errors.Join(errs...)
}

func (t *Txn) wrap(op string, err error) error {
	return fmt.Errorf("sstable: %s %s: %w", op, t.name, err)
}

// The types of records.
const (
	txnAdd    = "ADD"
	txnRemove = "REMOVE"
	txnCommit = "COMMIT"
)

// txnRecord is one line of a transaction log.
type txnRecord struct {
	kind    string
	path    string // the SSTable's path without the component
	updated int64  // latest modification time in Unix milliseconds; REMOVE only
	files   int32
}

// sum returns the checksum of a record, as Cassandra computes it. It covers the path, the kind, the low and high halves
// of the modification time, and the file count.
func (r *txnRecord) sum() uint32 {
	b := append([]byte(r.path), r.kind...)
	b = binary.BigEndian.AppendUint32(b, uint32(r.updated))
	b = binary.BigEndian.AppendUint32(b, uint32(r.updated>>32))
	b = binary.BigEndian.AppendUint32(b, uint32(r.files))
	return crc32.ChecksumIEEE(b)
}

func (r *txnRecord) line() string {
	return fmt.Sprintf("%s:[%s,%d,%d][%d]\n", r.kind, r.path, r.updated, r.files, r.sum())
}

// write appends a line and makes it durable.
func (t *Txn) write(records ...txnRecord) error {
	var b bytes.Buffer
	for i := range records {
		b.WriteString(records[i].line())
	}
	// COMMIT is exempt from the size limit, because failing to write it would leave the outcome in doubt.
	if records[0].kind != txnCommit && t.size+int64(b.Len()) > txnBytesMax/2 {
		return fmt.Errorf("too many SSTables in one transaction: its log would exceed %d bytes", txnBytesMax/2)
	}
	for _, f := range t.files {
		if _, err := f.WriteAt(b.Bytes(), t.size); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	t.size += int64(b.Len())
	return nil
}

// Add records an SSTable that is about to be written to the first directory.
func (t *Txn) Add(d Descriptor) error { return t.AddIn(t.dirs[0], d) }

// AddIn is like Add, for any of the transaction's directories.
func (t *Txn) AddIn(dir string, d Descriptor) error {
	t.adding.Lock()
	defer t.adding.Unlock()
	if t.ended {
		return t.wrap("add to", errEnded)
	}
	if err := t.write(txnRecord{kind: txnAdd, path: vfs.Join(dir, d.String())}); err != nil {
		return t.wrap("add to", err)
	}
	t.add = append(t.add, d)
	return nil
}

var errEnded = errors.New("the transaction has ended")

// ErrInDoubt is wrapped by the error of a Commit that may nevertheless have taken effect.
var ErrInDoubt = errors.New("transaction outcome is unknown until the node restarts")

// Commit records the removal of the given SSTables and commits the transaction. If the error wraps ErrInDoubt, the
// caller must not act on either outcome until Recover has decided it. After any other error the transaction is aborted.
func (t *Txn) Commit(remove ...Descriptor) error { return t.CommitBy(nil, remove...) }

// CommitBy is like Commit, for a caller that keeps its own list of SSTables. decide, if not nil, must durably update that
// list, and thereby commits the transaction; see RecoverListed. Its error wraps ErrInDoubt if it may have done so.
func (t *Txn) CommitBy(decide func() error, remove ...Descriptor) error {
	if t.ended {
		return t.wrap("commit", errEnded)
	}

	// The removals are recorded first, so that recovery recognizes the old SSTables as leftovers once they are no
	// longer listed.
	err := t.recordRemovals(remove)
	if err == nil && decide != nil {
		err = decide()
	}
	if err != nil && !errors.Is(err, ErrInDoubt) {
		// Abort right away, which removes the log. The log may already have REMOVE records, and if those SSTables were
		// later deleted by another transaction, recovery would consider this log corrupt.
		if abortErr := t.Abort(); abortErr != nil {
			err = fmt.Errorf("%w; %w: %w", err, ErrInDoubt, abortErr)
		}
		return t.wrap("commit", err)
	}

	if err == nil {
		if err = t.write(txnRecord{kind: txnCommit}); err != nil {
			err = fmt.Errorf("%w: %w", ErrInDoubt, err)
		}
	}
	if err != nil {
		// End the transaction, so that a later Abort cannot delete new SSTables that may have been committed.
		t.ended = true
		_ = t.close() // report the write error
		return t.wrap("commit", err)
	}

	t.remove = slices.Clone(remove)
	t.ended = true
	return nil
}

// recordRemovals writes a REMOVE record for each SSTable.
func (t *Txn) recordRemovals(sets []Descriptor) error {
	if len(sets) == 0 {
		return nil
	}
	records := make([]txnRecord, len(sets))
	for i, d := range sets {
		records[i] = txnRecord{kind: txnRemove, path: vfs.Join(t.dirs[0], d.String())}
	}
	for _, dir := range t.dirs {
		for i, d := range sets {
			if err := t.countFiles(&records[i], dir, d); err != nil {
				return err
			}
		}
	}
	return t.write(records...)
}

// modTimer is a file system that reports modification times. Cassandra checks them against REMOVE records during
// recovery.
type modTimer interface {
	ModTime(name string) (time.Time, error)
}

// countFiles adds the files that an SSTable has in dir to its REMOVE record.
func (t *Txn) countFiles(r *txnRecord, dir string, d Descriptor) error {
	for _, path := range componentPaths(t.fs, dir, d) {
		updated, err := t.modifiedMillis(path)
		if errors.Is(err, iofs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}

		r.path = vfs.Join(dir, d.String())
		r.files++
		r.updated = max(r.updated, updated)
	}
	return nil
}

// modifiedMillis returns when a file was last modified, or 0 if the file system does not record that.
func (t *Txn) modifiedMillis(path string) (int64, error) {
	if times, ok := t.fs.(modTimer); ok {
		at, err := times.ModTime(path)
		return at.UnixMilli(), err
	}
	_, err := t.fs.Stat(path)
	return 0, err
}

// Release deletes the SSTables that Commit removed, and then the log. They must have no readers. If the node stops
// first, recovery does the same.
func (t *Txn) Release() error {
	return t.finish(func(dir string) error { return removeComplete(t.fs, dir, t.remove) })
}

// releaseOne deletes one of the SSTables that Commit removed, ahead of Release. Release makes that durable.
func (t *Txn) releaseOne(d Descriptor) error {
	for _, dir := range t.dirs {
		if err := RemoveComponents(t.fs, dir, d); err != nil {
			return t.wrap("finish", err)
		}
	}

	// The name is free now, so Release must not delete it again.
	t.remove = slices.DeleteFunc(t.remove, func(other Descriptor) bool { return other == d })
	return nil
}

// Abort removes the new SSTables and the log. It writes nothing, because the disk may be full.
func (t *Txn) Abort() error {
	if t.ended {
		return t.wrap("abort", errEnded)
	}
	t.ended = true
	return t.finish(func(dir string) error { return removeSSTables(t.fs, dir, t.add) })
}

// finish calls removeIn for each directory, and then removes the log. removeIn must make its deletions durable, or the
// SSTables could return without the log that marks them as obsolete.
func (t *Txn) finish(removeIn func(dir string) error) error {
	err := t.close()
	for _, dir := range t.dirs {
		if err == nil {
			err = removeIn(dir)
		}
	}
	for _, dir := range t.dirs {
		if err == nil {
			err = removeDurably(t.fs, dir, t.name)
		}
	}
	if err != nil {
		return t.wrap("finish", err)
	}
	return nil
}

func removeDurably(fs vfs.FS, dir, name string) error {
	if err := fs.Remove(vfs.Join(dir, name)); err != nil {
		return err
	}
	return fs.SyncDir(dir)
}

var (
	txnName = regexp.MustCompile(`^.{2}_txn_.*_.*\.log$`)
	txnLine = regexp.MustCompile(`^(?i:(add|remove|commit|abort)):\[([^,]*),?([^,]*),?([^,]*)\]\[(\d+)\]$`)
)

const txnBytesMax = 64 << 20

// Recover completes the transactions that a crash left in a table's directories. It deletes the old SSTables of
// committed transactions, the new SSTables of uncommitted ones, and any temporary files. Call it before List.
func Recover(fs vfs.FS, dirs ...string) error { return RecoverListed(fs, nil, dirs...) }

// RecoverListed is like Recover, for transactions that end with CommitBy. listed reports whether the caller's list has
// an SSTable, and is nil if there is no list. A listed SSTable is never deleted.
func RecoverListed(fs vfs.FS, listed func(Descriptor) bool, dirs ...string) error {
	var logs []string
	for _, dir := range dirs {
		names, err := fs.List(dir)
		if err != nil {
			return fmt.Errorf("sstable: recover %s: %w", dir, err)
		}
		for _, name := range names {
			switch isLog := txnName.MatchString(name); {
			case !isLog && !isTemporary(name), vfs.IsDir(fs, vfs.Join(dir, name)):
			case isLog:
				if !slices.Contains(logs, name) {
					logs = append(logs, name)
				}
			default:
				if err := fs.Remove(vfs.Join(dir, name)); err != nil {
					return fmt.Errorf("sstable: recover %s: %w", vfs.Join(dir, name), err)
				}
			}
		}
	}
	for _, name := range logs {
		if err := recoverTxn(fs, dirs, name, listed); err != nil {
			return fmt.Errorf("sstable: recover %s: %w", vfs.Join(dirs[0], name), err)
		}
	}
	return nil
}

// isTemporary reports whether name is vfs.WriteFile's temporary file for a component.
func isTemporary(name string) bool {
	whole, ok := strings.CutSuffix(name, ".tmp")
	if !ok {
		return false
	}
	_, _, ok = ParseFile(whole)
	return ok
}

func recoverTxn(fs vfs.FS, dirs []string, name string, listed func(Descriptor) bool) error {
	log, text, copies, err := readCopies(fs, dirs, name)
	if err != nil {
		return err
	}

	// If only the process crashed, the COMMIT record may still be in the page cache, or in only one copy of the log.
	// Make it durable in all copies before deleting anything. Also sync the directories, so that files that an earlier
	// attempt deleted cannot reappear after the log is gone.
	for _, dir := range copies {
		if err := completeLog(fs, vfs.Join(dir, name), text, log.committed); err != nil {
			return err
		}
	}
	for _, dir := range dirs {
		if err := fs.SyncDir(dir); err != nil {
			return err
		}
	}

	gone, err := log.leftovers(fs, dirs, listed)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		if err := removeSSTables(fs, dir, gone); err != nil {
			return err
		}
	}

	// The log is removed last, so that recovery can be repeated after another crash.
	for _, dir := range copies {
		if err := removeDurably(fs, dir, name); err != nil {
			return err
		}
	}
	return nil
}

// readCopies returns the most complete copy of a log, and the directories that have a copy.
func readCopies(fs vfs.FS, dirs []string, name string) (log *txnLog, text []byte, copies []string, err error) {
	for _, dir := range dirs {
		b, err := vfs.ReadFile(fs, vfs.Join(dir, name), txnBytesMax)
		if errors.Is(err, iofs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, nil, nil, err
		}
		l, err := parseTxn(b)
		if err != nil {
			return nil, nil, nil, err
		}
		copies = append(copies, dir)
		switch {
		case log == nil, l.committed && !log.committed:
			log, text = l, b
		case l.committed == log.committed && len(b) > len(text): // this copy has more records
			log, text = l, b
		}
	}
	return log, text, copies, nil
}

// completeLog syncs one copy of a transaction log. If overwrite is true, it first writes text over the copy's contents.
func completeLog(fs vfs.FS, name string, text []byte, overwrite bool) error {
	f, err := fs.OpenReadWrite(name)
	if err != nil {
		return err
	}
	if overwrite {
		_, err = f.WriteAt(text, 0)
	}
	if err == nil {
		err = f.Sync()
	}
	closeErr := f.Close()
	if err == nil {
		err = closeErr
	}
	return err
}

// txnLog is a parsed transaction log.
type txnLog struct {
	add, remove []Descriptor
	files       []int32 // recorded file count of each SSTable in remove
	committed   bool
	torn        bool // the log ends with an invalid line
}

// leftovers returns the SSTables that recovery deletes: the old ones if the transaction has committed, and otherwise the
// new ones. listed is the argument of RecoverListed.
func (l *txnLog) leftovers(fs vfs.FS, dirs []string, listed func(Descriptor) bool) ([]Descriptor, error) {
	if listed == nil {
		if l.committed {
			return l.remove, nil
		}
		if l.torn {
			return l.add, l.checkInputsIntact(fs, dirs)
		}
		return l.add, nil
	}
	exists := func(d Descriptor) bool {
		return slices.ContainsFunc(dirs, func(dir string) bool {
			_, err := fs.Stat(vfs.Join(dir, d.File(Data)))
			return err == nil
		})
	}
	// The list decides before the log has its COMMIT. It shows that by the new SSTables or, if none was written, by the
	// old ones. A log that came with an operator's files names no listed SSTable, and has its own outcome.
	onlyRemoved := len(l.remove) > 0 && !slices.ContainsFunc(l.remove, listed) && !slices.ContainsFunc(l.add, exists)
	gone := l.add
	if l.committed || slices.ContainsFunc(l.add, listed) || onlyRemoved {
		gone = l.remove
	}
	return slices.DeleteFunc(slices.Clone(gone), listed), nil
}

// checkInputsIntact is called for a log whose last line is invalid. Normally that line was torn by a crash, and the
// transaction is rolled back. But if an SSTable that the log lists for removal has already lost files, the line was a
// COMMIT that has since been corrupted. Rolling back would then lose data, so checkInputsIntact returns an error.
func (l *txnLog) checkInputsIntact(fs vfs.FS, dirs []string) error {
	var names []string
	for _, dir := range dirs {
		some, err := fs.List(dir)
		if err != nil {
			return err
		}
		names = append(names, some...)
	}
	for i, d := range l.remove {
		n := int32(0)
		for _, name := range names {
			if strings.HasPrefix(name, d.String()+"-") {
				n++
			}
		}
		if n < l.files[i] {
			return fmt.Errorf("%w: the transaction log's last record is corrupt, and %v has only %d of %d files",
				ErrCorrupt, d, n, l.files[i])
		}
	}
	return nil
}

// parseTxn parses a log. Each write was synced before the next, so a crash can tear only the end. The transaction is
// committed only if there is a valid COMMIT and all lines are valid.
func parseTxn(b []byte) (*txnLog, error) {
	l := &txnLog{}
	for i, line := range strings.Split(strings.TrimRight(string(b), "\n\x00"), "\n") {
		if line == "" && i == 0 {
			continue
		}
		r, d, err := parseRecord(line)
		switch {
		case err != nil:
			l.torn = true
			continue
		case l.committed, l.torn && r.kind == txnCommit:
			return nil, &corruptError{"transaction log, line", int64(i + 1), errEnded}
		}
		switch r.kind {
		case txnAdd:
			l.add = append(l.add, d)
		case txnRemove:
			l.remove, l.files = append(l.remove, d), append(l.files, r.files)
		case txnCommit:
			l.committed = true
		}
	}
	if l.committed && l.torn {
		return nil, &corruptError{"transaction log", -1, errEnded}
	}
	return l, nil
}

func parseRecord(line string) (r txnRecord, d Descriptor, err error) {
	m := txnLine.FindStringSubmatch(line)
	if m == nil {
		return r, d, fmt.Errorf("invalid record %q", line)
	}
	updated, err1 := strconv.ParseInt(m[3], 10, 64)
	files, err2 := strconv.ParseInt(m[4], 10, 32)
	sum, err3 := strconv.ParseUint(m[5], 10, 64)
	r = txnRecord{strings.ToUpper(m[1]), m[2], updated, int32(files)}
	if err := errors.Join(err1, err2, err3); err != nil {
		return r, d, err
	}
	if uint64(r.sum()) != sum {
		return r, d, fmt.Errorf("checksum mismatch in %q", line)
	}
	if r.kind == txnAdd || r.kind == txnRemove {
		// Use only the base name, since the directory may have been moved.
		var ok bool
		if d, _, ok = ParseFile(filepath.Base(r.path) + "-x"); !ok {
			return r, d, fmt.Errorf("record %q does not name an SSTable", line)
		}
	}
	return r, d, nil
}
