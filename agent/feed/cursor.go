package feed

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/commitlog"
)

// cursor says how far a feed has published a node's commit log (rule 2).
type cursor struct {
	Position commitlog.Position // zero if it is not known, which calls for a scan
	Second   int64              // no later record has an earlier one
	Epoch    meta.Epoch         // the records from before the node applied this epoch are published
}

var cursorEnvelope = vfs.Envelope{Kind: "feeds", Version: 1, MaxBytes: 1 << 20}

// savedCursors is the body of the cursor file.
type savedCursors map[feedID]cursor

// cursorFile is the state of Options.File.
type cursorFile struct {
	mu      lock.Mutex // held while the file is written
	saved   savedCursors
	failing bool
}

// ForgetCursors durably removes the cursor file, so that all feeds scan their tables. It must be called before New.
func ForgetCursors(fsys vfs.FS, file string) error {
	if err := fsys.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("feed: remove the cursors: %w", err)
	}
	return fsys.SyncDir(filepath.Dir(file))
}

// firstCursor returns where a feed begins on this node. restarted means that an earlier process may have known it.
func (f *Feeds) firstCursor(id feedID, restarted bool) (c cursor) {
	c.Second, _ = f.opts.Clock.Second()
	end, _, sealErr := f.opts.Store.Archive.SealVisible()
	if !restarted {
		if sealErr == nil {
			c.Position = end
		}
		return c
	}
	var saved savedCursors
	body, err := cursorEnvelope.Read(f.opts.FS, f.opts.File)
	if err == nil {
		err = codec.Decode(body, &saved)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.opts.Log.Warn("cannot read the cursors of changefeeds; they will scan their tables", "error", err)
	}
	logWasLost := sealErr == nil && saved[id].Position.Compare(end) >= 0
	if err != nil || logWasLost || f.opts.LostWrites {
		return c
	}
	return cmp.Or(saved[id], c)
}

// saveCursors writes the cursors if they have moved, and releases the log before them. If the file is out of date, a
// restart repeats events or finds a gap, so a failure loses nothing.
func (f *Feeds) saveCursors() {
	file := &f.cursors
	file.mu.Lock()
	defer file.mu.Unlock()
	now := savedCursors{}
	var positions []commitlog.Position
	for _, r := range f.allReporters() {
		c := *r.cursor.Load()
		now[r.created.ID], positions = c, append(positions, c.Position)
	}
	if maps.EqualFunc(now, file.saved, func(a, b cursor) bool { return a.Position == b.Position }) {
		return
	}
	err := cursorEnvelope.Write(f.opts.FS, f.opts.File, codec.Append(nil, now))
	if err != nil && !file.failing {
		f.opts.Log.Warn("cannot save the cursors of changefeeds; retrying", "error", err)
	}
	file.failing = err != nil
	if !file.failing {
		file.saved = now
	}
	if len(positions) > 0 {
		f.opts.Store.Archive.Release(store.ForFeeds, slices.MinFunc(positions, commitlog.Position.Compare))
	}
}
