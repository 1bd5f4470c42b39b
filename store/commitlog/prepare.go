package commitlog

import (
	"time"

	"helenus/internal/vfs"
)

// preparePiece is the size of each write that fills a new segment file with zeros.
//
// Syncing a block that was written before is cheaper than syncing one that was only allocated, because no file system
// metadata has to change. Recycled segment files have been written before. While there is no file to recycle, the
// preparer goroutine therefore fills the next file with zeros in advance. It pauses between writes, so that it never
// delays the syncer for long.
const preparePiece = 256 << 10

// preparedMin is how many files the preparer keeps ready. The second is for a burst that outruns the preparer.
const preparedMin = 2

// runPreparer keeps files ready. It ignores errors: if no file is ready, the syncer creates one and reports any error
// itself.
func (l *Log) runPreparer() {
	defer close(l.prepared)
	pause := time.NewTimer(time.Hour)
	defer pause.Stop()
	for {
		select {
		case <-l.stopped:
			return
		case <-l.prepare:
		}
		for l.prepareSlot(pause) {
		}
	}
}

// prepareSlot adds a file to the pool if that has too few, and reports whether it did.
func (l *Log) prepareSlot(pause *time.Timer) bool {
	l.mu.Lock()
	if len(l.files) >= preparedMin || l.err != nil {
		l.mu.Unlock()
		return false
	}
	s := &slot{number: l.nextSlot, size: int64(l.opts.SegmentSize)}
	l.nextSlot++
	l.mu.Unlock()
	if !l.fillSlot(s, pause) {
		_ = l.fs.Remove(l.slotPath(s.number)) // if this fails, the next Open treats the file as free
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files = append(l.files, s)
	return true
}

// fillSlot durably creates a zero-filled file. It returns false on error or if the log is stopping.
func (l *Log) fillSlot(s *slot, pause *time.Timer) bool {
	f, err := l.fs.Create(l.slotPath(s.number))
	if err != nil {
		return false
	}
	filled := f.Preallocate(s.size) == nil && l.fill(f, s.size, pause)
	return f.Close() == nil && filled && l.fs.SyncDir(l.dir) == nil
}

func (l *Log) fill(f vfs.File, size int64, pause *time.Timer) bool {
	zeros := make([]byte, min(preparePiece, size))
	for at := int64(0); at < size; at += int64(len(zeros)) {
		pause.Reset(l.opts.PreparePause)
		select {
		case <-l.stopped:
			return false
		case <-pause.C:
		}
		if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at); err != nil || f.Sync() != nil {
			return false
		}
	}
	return true
}
