package audit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/internal/vfs"
)

// series is the sequence of files that make up one log. Lines are appended to the newest file, and the oldest files are
// deleted to make space. Files are ordered by a sequence number, so that a clock that jumps cannot make a new file look
// old. They are never renamed or reopened, which is what log collectors handle best.
type series struct {
	fs        vfs.FS
	dir, name string
	durable   bool // sync each write, instead of every syncBytes

	older      []seriesFile // the finished files, oldest first
	olderBytes int64
	current    seriesFile
	file       vfs.File // current's; nil if no file is open
	started    time.Time
	synced     int64 // current.sizeBytes at the last sync
}

type seriesFile struct {
	path      string
	sequence  uint64
	sizeBytes int64
	started   time.Time // from its name; zero if that cannot be parsed
}

const (
	fileSuffix     = ".jsonl"
	fileTimeLayout = "20060102T150405Z"
	// A file holds at most a sixteenth of its log's share of the disk, so deleting one loses little of the history.
	filesPerLog  = 16
	fileBytesMax = 128 << 20
	// fileCountMax bounds the directory when the files are many and small.
	fileCountMax = 10000
	// syncBytes keeps each sync short. Syncing a whole file at once would fill the queue and delay the commit log.
	syncBytes = 4 << 20
)

// write appends whole lines and returns the number of bytes written. After an error, the caller must pass the remaining
// lines again.
func (s *series) write(lines []byte, now time.Time, l limits) (written int, err error) {
	fileBytes := min(l.diskBytes/filesPerLog, fileBytesMax)
	for len(lines) > 0 {
		fit := lines[:min(int64(len(lines)), max(0, fileBytes-s.current.sizeBytes))]
		fit = fit[:bytes.LastIndexByte(fit, '\n')+1]
		if s.file == nil || len(fit) == 0 || !now.Truncate(l.roll).Equal(s.started.Truncate(l.roll)) {
			if err := s.roll(now); err != nil {
				return written, err
			}
			continue // any line fits into an empty file; see logBytesMin
		}
		if err := s.trim(l.diskBytes-int64(len(fit)), now, l.keep); err != nil {
			return written, err
		}
		if err := s.append(fit); err != nil {
			return written, err
		}
		written = written + len(fit)
		lines = lines[len(fit):]
	}
	return written, nil
}

// append adds lines to the current file. If that fails, the next attempt writes the same lines at the same offset. For
// a log that syncs every write, this also covers a failed sync, because the affected lines are written again before the
// next sync.
func (s *series) append(lines []byte) error {
	_, err := s.file.WriteAt(lines, s.current.sizeBytes)
	end := s.current.sizeBytes + int64(len(lines))
	if err == nil && (s.durable || end-s.synced >= syncBytes) {
		if err = s.file.Sync(); err == nil {
			s.synced = end
		}
	}
	if err != nil {
		return errors.Join(err, s.file.Truncate(s.current.sizeBytes)) // leave no partial line
	}
	s.current.sizeBytes = end
	return nil
}

// roll finishes the current file and starts the next.
func (s *series) roll(now time.Time) error {
	// Keep using the current file if it is still empty. Otherwise a disk that stays full would collect one empty file
	// per roll period.
	if empty := s.file != nil && s.current.sizeBytes == 0; empty {
		s.started = now
		return nil
	}

	if err := s.close(); err != nil {
		return err
	}
	if err := s.scan(); err != nil {
		return err
	}

	next := seriesFile{sequence: s.current.sequence + 1, started: now}
	if len(s.older) > 0 {
		next.sequence = max(next.sequence, s.older[len(s.older)-1].sequence+1)
	}
	next.path = fmt.Sprintf("%s/%s-%08d-%s%s", s.dir, s.name, next.sequence, now.UTC().Format(fileTimeLayout),
		fileSuffix)

	file, err := s.fs.Create(next.path)
	if err != nil {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return errors.Join(err, file.Close(), s.fs.Remove(next.path))
	}

	s.current = next
	s.file = file
	s.started = now
	s.synced = 0
	return nil
}

// scan lists the finished files. It runs for each new file, because operators may move finished files away.
func (s *series) scan() error {
	if err := s.fs.MkdirAll(s.dir); err != nil {
		return err
	}
	names, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}

	s.older, s.olderBytes = s.older[:0], 0
	for _, name := range names {
		parts := strings.Split(name, "-")
		if len(parts) != 3 || parts[0] != s.name || !strings.HasSuffix(name, fileSuffix) {
			continue
		}
		sequence, err := strconv.ParseUint(parts[1], 10, 63)
		if err != nil {
			continue
		}

		info, err := s.fs.Stat(s.dir + "/" + name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		started, _ := time.Parse(fileTimeLayout, strings.TrimSuffix(parts[2], fileSuffix))
		s.older = append(s.older, seriesFile{s.dir + "/" + name, sequence, info.Size, started})
		s.olderBytes += info.Size
	}

	slices.SortFunc(s.older, func(a, b seriesFile) int { return cmp.Compare(a.sequence, b.sequence) })
	return nil
}

// trim deletes the oldest files until the series has at most bytesMax bytes, but no record that is younger than keep.
func (s *series) trim(bytesMax int64, now time.Time, keep time.Duration) error {
	for len(s.older) > 0 && (s.olderBytes+s.current.sizeBytes > bytesMax || len(s.older) >= fileCountMax) {
		// A file from the distant future was named by a wrong clock, and must not stop the deletions forever.
		if now.Sub(s.oldestEnded()).Abs() < keep {
			return nil
		}
		if err := s.fs.Remove(s.older[0].path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		s.olderBytes -= s.older[0].sizeBytes
		s.older = s.older[1:]
	}
	return nil
}

// oldestEnded returns a time after all records of the oldest file. File names have whole seconds.
func (s *series) oldestEnded() time.Time {
	next := s.current
	if len(s.older) > 1 {
		next = s.older[1]
	}
	return next.started.Add(time.Second)
}

func (s *series) close() error {
	if s.file == nil {
		return nil
	}
	err := errors.Join(s.file.Sync(), s.file.Close())
	s.file = nil
	return err
}
