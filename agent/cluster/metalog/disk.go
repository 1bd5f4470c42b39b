package metalog

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// The files are described in FORMAT.md.
const (
	identityName  = "identity"
	snapshotName  = "snapshot"
	positionsName = "positions"
	logPrefix     = "log-"
	logHeader     = "HELM\x00\x00\x00\x01" // magic and format version

	hashSize        = sha256.Size
	logHeaderSize   = len(logHeader)
	frameHeaderSize = 17 // mark u8, length u32, number u64, crc u32
	frameTailSize   = 5  // crc u32, mark u8
	// A frame starts and ends with a non-zero byte. A sector that holds only the first or last bytes of a frame is
	// therefore never all zeros, which is how isTorn recognizes a sector that was not written.
	frameMark    = 0xE1
	frameEndMark = 0x1E
	sectorSize   = 512

	// Limits on what is read: a frame holds one change, and a snapshot one State. Anything larger is corrupt.
	frameSizeMax    = 64 << 20
	snapshotSizeMax = 1 << 30
	logSizeMax      = 1 << 30
)

var (
	identityEnvelope  = vfs.Envelope{Kind: "identity", Version: 1, MaxBytes: 1 << 10}
	snapshotEnvelope  = vfs.Envelope{Kind: "snapshot", Version: 1, MaxBytes: snapshotSizeMax}
	positionsEnvelope = vfs.Envelope{Kind: "positions", Version: 1, MaxBytes: 64 << 10}
	promiseEnvelope   = vfs.Envelope{Kind: "promise", Version: 1, MaxBytes: 1 << 10}
	reachedEnvelope   = vfs.Envelope{Kind: "epoch", Version: 1, MaxBytes: sectorSize}
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func crc(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// logName returns the name of the log file whose entries begin with the given epoch.
func logName(first meta.Epoch) string { return fmt.Sprintf("%s%020d", logPrefix, first) }

// ErrCorrupt marks errors about files that are corrupt in both copies.
var ErrCorrupt = errors.New("corrupt")

// errUndecodable means that a bug has produced a State that cannot be read back. compact then changes no file, because
// the node can restart only from the log.
var errUndecodable = errors.New("would be unreadable")

// DiskBytes returns the approximate size of one copy of the snapshot and the log.
func (l *Log) DiskBytes() int64 { return l.snapshotBytes.Load() + l.logBytes.Load() }

func (l *Log) path(name string) string { return vfs.Join(l.cfg.Dir, name) }

// HostID returns the host id of the node whose metadata is in dir, and generates it if the node is new. It lets the
// node get a certificate before its first start. The node may be running.
func HostID(fsys vfs.FS, dir string, random io.Reader) (helenus.HostID, error) {
	cfg := Config{Dir: dir, Rand: random}
	return cfg.HostID(fsys)
}

// HostID returns the host id that Open will use with this configuration. Unlike the function HostID, it can restore a
// corrupt one from Owner.
func (c *Config) HostID(fsys vfs.FS) (helenus.HostID, error) {
	if id := StoredHostID(fsys, c.Dir); id != (helenus.HostID{}) {
		return id, nil
	}
	l := &Log{fs: mirror{fsys, c.Dir}, cfg: *c}
	if err := l.fs.MkdirAll(c.Dir); err != nil {
		return l.self, fmt.Errorf("cluster: %w", err)
	}
	return l.identity()
}

// StoredHostID returns the host id in the metadata directory dir, or zero if there is no readable one. It writes
// nothing.
func StoredHostID(fsys vfs.FS, dir string) (id helenus.HostID) {
	for _, one := range []string{dir, dir + copySuffix} {
		if b, err := identityEnvelope.Read(fsys, vfs.Join(one, identityName)); err == nil && len(b) == len(id) {
			return helenus.HostID(b)
		}
	}
	return id
}

// IsUsed reports whether a node has ever started with its metadata in dir.
func IsUsed(fsys vfs.FS, dir string) bool {
	return slices.ContainsFunc([]string{dir, dir + copySuffix}, func(one string) bool {
		names, _ := fsys.List(one) // a missing directory is unused
		return slices.ContainsFunc(names, func(n string) bool {
			return n == snapshotName || strings.HasPrefix(n, logPrefix)
		})
	})
}

// identity reads this node's host id, or generates it at the first start.
func (l *Log) identity() (id helenus.HostID, err error) {
	name := l.path(identityName)
	b, err := identityEnvelope.Read(l.fs, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err == nil && len(b) == len(id):
		return helenus.HostID(b), nil
	case err != nil && !errors.Is(err, vfs.ErrCorrupt):
		return id, fmt.Errorf("cluster: %w", err)
	default:
		if l.cfg.Owner == (helenus.HostID{}) {
			return id, fmt.Errorf("cluster: %s is %w, and so is its second copy", name, ErrCorrupt)
		}
		l.cfg.Log.Warn("both copies of the host id file are corrupt; restored it from the commit log directory",
			"file", name, "host_id", l.cfg.Owner)
		id = l.cfg.Owner
		return id, l.saveIdentity(id)
	}
	if _, err := io.ReadFull(l.cfg.Rand, id[:]); err != nil {
		return id, fmt.Errorf("cluster: generate host id: %w", err)
	}
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // a random UUID
	return id, l.saveIdentity(id)
}

func (l *Log) saveIdentity(id helenus.HostID) error {
	if err := identityEnvelope.Write(l.fs, l.path(identityName), id[:]); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// recover replays the snapshot and the log, publishes the resulting State and opens the log for appending.
func (l *Log) recover() error {
	r, err := l.load()
	if err != nil {
		return l.handleReplayError(r.state, r.history, err)
	}

	l.publish(r.state, r.history)
	if r.name == "" {
		return l.create(r.state.Epoch + 1)
	}
	if r.isTorn {
		// The file ends with a torn write. vfs cannot truncate files, so write a snapshot and start a new log.
		return l.compact(r.state, r.history)
	}

	l.file, err = l.fs.OpenReadWrite(l.path(r.name))
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	// A crashed process may have left entries only in the page cache. Make them durable before relying on them.
	if err := l.file.Sync(); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

// replayed is the result of load.
type replayed struct {
	state   *meta.State
	history history
	name    string // of the log file, or "" if there is none
	isTorn  bool   // that file ends with a torn write
}

// load replays the snapshot and the log, and writes nothing. With an error, it returns the part that was readable.
func (l *Log) load() (r replayed, err error) {
	r.state, r.history, err = l.readSnapshot()
	if err != nil {
		return r, err
	}
	names, err := l.logNames()
	if err != nil {
		return r, err
	}

	if len(names) > 0 {
		if err := l.checkNames(names, r.state); err != nil {
			return r, err
		}
		r.name = names[0]
		r.state, r.history, r.isTorn, err = l.replay(r.name, r.state, r.history)
		if err != nil {
			return r, err
		}
	}
	return r, l.checkReached(r.state)
}

// readSnapshot reads the snapshot. It returns the empty State if there is no snapshot or if reading fails.
func (l *Log) readSnapshot() (*meta.State, history, error) {
	name := l.path(snapshotName)
	none := meta.New(l.cfg.Local)
	b, err := snapshotEnvelope.Read(l.fs, name)
	if errors.Is(err, fs.ErrNotExist) {
		return none, history{}, nil
	}
	if err != nil && !errors.Is(err, vfs.ErrCorrupt) {
		return none, history{}, fmt.Errorf("cluster: %w", err)
	}
	if err != nil || len(b) < hashSize {
		return none, history{}, fmt.Errorf("cluster: %s is %w: checksum or header mismatch", name, ErrCorrupt)
	}

	s, err := l.cfg.decode(b[hashSize:], l.cfg.Local)
	if errors.Is(err, meta.ErrLevel) {
		return none, history{}, fmt.Errorf("cluster: %s: %w", name, err)
	}
	if err != nil {
		return none, history{}, fmt.Errorf("cluster: %s is %w: %w", name, ErrCorrupt, err)
	}
	base := point{s.Epoch, [hashSize]byte(b)}
	l.snapshotBytes.Store(int64(len(b)))
	return s, historyAt(base, l.readPositions(base)), nil
}

// readPositions returns the stored positions before the snapshot's position. Only the detection of forks needs them, so
// it returns none if the file is unreadable, or if a crash has left the file of another branch.
func (l *Log) readPositions(snapshot point) (out []point) {
	b, err := positionsEnvelope.Read(l.fs, l.path(positionsName))
	if err != nil {
		return nil
	}
	for ; len(b) >= pointSize; b = b[pointSize:] {
		at := readPoint(b)
		if at == snapshot {
			return out
		}
		out = append(out, at)
	}
	return nil
}

// savePositions stores the last positions of h, including its end.
func (l *Log) savePositions(h history) error {
	var b []byte
	for _, at := range h.withoutEntries().points() {
		b = at.appendTo(b)
	}
	return positionsEnvelope.Write(l.fs, l.path(positionsName), b)
}

// logNames lists the log files. Normally there is at most one: the old one is removed before the next is created.
func (l *Log) logNames() ([]string, error) {
	names, err := l.fs.List(l.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	return slices.DeleteFunc(names, func(n string) bool {
		_, err := strconv.ParseUint(strings.TrimPrefix(n, logPrefix), 10, 64)
		return !strings.HasPrefix(n, logPrefix) || err != nil || vfs.IsDir(l.fs, l.path(n))
	}), nil
}

// checkNames detects a missing snapshot or an extra log file. s is the snapshot's State.
func (l *Log) checkNames(names []string, s *meta.State) error {
	if len(names) > 1 {
		return fmt.Errorf("cluster: %s is %w: found %d log files (%s), expected one", l.cfg.Dir, ErrCorrupt, len(names),
			strings.Join(names, ", "))
	}
	if first, _ := strconv.ParseUint(strings.TrimPrefix(names[0], logPrefix), 10, 64); first > uint64(s.Epoch)+1 {
		return fmt.Errorf("cluster: %s is %w: no snapshot covers the changes before epoch %d", l.cfg.Dir, ErrCorrupt,
			first)
	}
	return nil
}

func (l *Log) corrupt(name string, at int, format string, args ...any) error {
	return fmt.Errorf("cluster: %s is %w at byte %d: %s", l.path(name), ErrCorrupt, at, fmt.Sprintf(format, args...))
}

// replay applies the entries of a log file to s, the snapshot's State. It skips entries that the snapshot already
// covers, which remain if the node crashed between writing the snapshot and removing the old log. It returns rewrite as
// true if the file ends with a torn write, in which case the caller must start a new file.
func (l *Log) replay(name string, s *meta.State, h history) (_ *meta.State, _ history, rewrite bool, err error) {
	b, err := vfs.ReadFile(l.fs, l.path(name), logSizeMax)
	if err != nil {
		return s, h, false, fmt.Errorf("cluster: %w", err)
	}
	l.logBytes.Store(int64(len(b)))
	if !bytes.HasPrefix(b, []byte(logHeader)) { // the header is written atomically, so it cannot be torn
		return s, h, false, l.corrupt(name, 0, "invalid header")
	}

	for at := logHeaderSize; at < len(b); {
		f, size, problem := parseFrame(b[at:])
		if problem != nil {
			if isTorn(b, at, size) {
				return s, h, true, nil
			}
			return s, h, false, l.corrupt(name, at, "%s", problem)
		}
		e, err := f.entry()
		if err != nil {
			return s, h, false, l.corrupt(name, at, "%v", err)
		}

		l.entries++
		if e.Epoch > s.Epoch {
			next, err := l.follow(s, h.end(), e)
			if errors.Is(err, meta.ErrLevel) {
				return s, h, false, fmt.Errorf("cluster: %s: %w", l.path(name), err)
			}
			if err != nil {
				return s, h, false, l.corrupt(name, at, "%v", err)
			}
			s, h = next, h.with(e)
		}
		at += size
	}
	return s, h, false, nil
}

// follow checks that the entry e is the successor of the given position in the log's hash chain. It returns the State
// that results from applying e to s.
func (l *Log) follow(s *meta.State, at point, e entry) (*meta.State, error) {
	// Stop if the cluster's feature level is higher than this build supports, because the entry may use features of
	// that level.
	if err := s.CheckLevel(l.cfg.Node.Level); err != nil {
		return nil, err
	}
	if e.Hash != link(at.Hash, e.Epoch, e.Payload) {
		return nil, fmt.Errorf("entry of epoch %d does not follow epoch %d", e.Epoch, at.Epoch)
	}
	next, err := l.cfg.apply(s, e.change())
	if err != nil {
		return nil, fmt.Errorf("cannot apply the change of epoch %d: %w", e.Epoch, err)
	}
	if next.Epoch != e.Epoch {
		return nil, fmt.Errorf("the change of epoch %d leads from epoch %d to %d", e.Epoch, s.Epoch, next.Epoch)
	}
	return next, nil
}

func applyEncoded(s *meta.State, change []byte) (*meta.State, error) {
	c, err := meta.DecodeChange(change)
	if err != nil {
		return nil, err
	}
	return meta.Apply(s, c)
}

// frame is one record of a log file: a number and a body, each with a checksum.
type frame struct {
	number uint64
	body   []byte
}

func (f frame) entry() (entry, error) {
	if len(f.body) < hashSize+proposalBytes {
		return entry{}, errors.New("invalid entry length")
	}
	e := entry{Epoch: meta.Epoch(f.number), Payload: f.body[hashSize:]}
	copy(e.Hash[:], f.body)
	return e, nil
}

func appendFrame(dst []byte, number uint64, body ...[]byte) []byte {
	size := 0
	for _, b := range body {
		size += len(b)
	}
	at := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, frameMark), uint32(size))
	dst = binary.BigEndian.AppendUint64(dst, number)
	dst = binary.BigEndian.AppendUint32(dst, crc(dst[at:]))
	at = len(dst)
	for _, b := range body {
		dst = append(dst, b...)
	}
	return append(binary.BigEndian.AppendUint32(dst, crc(dst[at:])), frameEndMark)
}

// parseFrame reads the frame at the start of b. After an error, size is the frame's declared size, or the size
// of the header if that is unreadable.
func parseFrame(b []byte) (f frame, size int, err error) {
	if len(b) < frameHeaderSize {
		return f, frameHeaderSize, errors.New("truncated entry header")
	}
	if b[0] != frameMark || crc(b[:13]) != binary.BigEndian.Uint32(b[13:]) {
		return f, frameHeaderSize, errors.New("entry header checksum mismatch")
	}
	length := binary.BigEndian.Uint32(b[1:])
	if length > frameSizeMax {
		return f, frameHeaderSize, errors.New("invalid entry length")
	}
	size = frameHeaderSize + int(length) + frameTailSize
	if len(b) < size {
		return f, size, errors.New("truncated entry")
	}
	f.body = b[frameHeaderSize : size-frameTailSize]
	if crc(f.body) != binary.BigEndian.Uint32(b[size-frameTailSize:]) || b[size-1] != frameEndMark {
		return f, size, errors.New("entry checksum mismatch")
	}
	f.number = binary.BigEndian.Uint64(b[5:])
	return f, size, nil
}

// isTorn reports whether the invalid bytes b[at:at+size] can be an unacknowledged write that a power failure
// interrupted. Such a write either ends the file early, or has a sector that was never written and reads as zeros. Any
// other invalid bytes were once valid, so skipping them would lose acknowledged changes.
func isTorn(b []byte, at, size int) bool {
	if at+size > len(b) {
		return true
	}
	for start := at; start < at+size; {
		end := min((start/sectorSize+1)*sectorSize, at+size)
		if len(bytes.Trim(b[start:end], "\x00")) == 0 {
			return true
		}
		start = end
	}
	return false
}

// create starts a new log file for entries from epoch first on.
func (l *Log) create(first meta.Epoch) error {
	assert.That(l.file == nil, "cluster: a log file is created while the previous one is open")
	name := l.path(logName(first))
	if err := vfs.WriteFile(l.fs, name, []byte(logHeader)); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	file, err := l.fs.OpenReadWrite(name)
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}

	l.file = file
	l.entries = 0
	l.logBytes.Store(int64(logHeaderSize))
	return nil
}

// append makes entries durable, with one write and one sync.
func (l *Log) append(entries []entry) error {
	var b []byte
	for _, e := range entries {
		b = appendFrame(b, uint64(e.Epoch), e.Hash[:], e.Payload)
	}
	if err := writeAndSync(l.file, b); err != nil {
		return fmt.Errorf("cluster: append epoch %d: %w", entries[0].Epoch, err)
	}
	l.entries += len(entries)
	l.logBytes.Add(int64(len(b)))
	return nil
}

func writeAndSync(f vfs.File, b []byte) error {
	if _, err := f.Write(b); err != nil {
		return err
	}
	return f.Sync()
}

// compact writes a snapshot of s, which covers all entries of h, and starts a new log file. The old file is removed
// durably first, so two never exist at once.
func (l *Log) compact(s *meta.State, h history) error {
	assert.That(h.end().Epoch == s.Epoch, "cluster: the snapshot of epoch %d would get the hash of epoch %d",
		s.Epoch, h.end().Epoch)

	if s.Founded() {
		chain := h.end().Hash
		file := meta.EncodeState(chain[:], s)
		// Check that the snapshot can be read back before it replaces the log.
		if _, err := l.cfg.decode(file[hashSize:], l.cfg.Local); err != nil {
			return fmt.Errorf("cluster: the snapshot of epoch %d %w: %w", s.Epoch, errUndecodable, err)
		}
		if err := l.savePositions(h); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		if err := snapshotEnvelope.Write(l.fs, l.path(snapshotName), file); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		l.snapshotBytes.Store(int64(len(file)))
	}

	// The log is removed only after the snapshot is durable, so that a crash at any point leaves one of the two.
	if l.file != nil {
		if err := l.file.Close(); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		l.file = nil
	}
	old, err := l.logNames()
	if err != nil {
		return err
	}
	for _, name := range old {
		if err := l.fs.Remove(l.path(name)); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
	}
	if err := l.fs.SyncDir(l.cfg.Dir); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}

	return l.create(s.Epoch + 1)
}
