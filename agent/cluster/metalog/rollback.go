package metalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/vfs"
)

const (
	// rollbackName is a marker file that exists from a confirmed restore of all nodes until the metadata has recorded
	// that restore. Its contents do not matter.
	rollbackName = "rollback"
	rollbackText = "All nodes were restored from snapshots, and the metadata has not recorded that yet.\n"
)

// NoteRollback makes this node commit a meta.RecordRollback as soon as it can, because all nodes were restored from
// snapshots. It is durable, and must be called before Run.
func (l *Log) NoteRollback() error {
	if err := vfs.WriteFile(l.fs, l.path(rollbackName), []byte(rollbackText)); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return l.loadRollback()
}

// loadRollback sets l.restored if the marker exists.
func (l *Log) loadRollback() error {
	_, err := l.fs.Stat(l.path(rollbackName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	l.restored.Store(uint64(l.State().Epoch))
	return nil
}

// Restored returns the epoch with which this node has started if its metadata then lacked the record of a restore of
// all nodes, and otherwise 0. See meta.PurgePolicy.AfterRestore.
func (l *Log) Restored() meta.Epoch { return meta.Epoch(l.restored.Load()) }

// recordRollback commits the change that NoteRollback has announced, if any. It retries until ctx ends.
func (l *Log) recordRollback(ctx context.Context) {
	restored := l.Restored()
	if restored == 0 {
		return
	}
	for l.State().PrecedesRollback(restored) {
		_, err := l.Commit(ctx, meta.RecordRollback{Restored: restored, Now: l.cfg.Now().Unix()})
		if ctx.Err() != nil || l.wasRemoved() {
			return
		}
		if l.State().PrecedesRollback(restored) {
			l.cfg.Log.Warn("cannot record the restore in the metadata yet; keeping all tombstones", "error", err)
			pause.For(ctx, l.cfg.PollInterval)
		}
	}
	if err := l.removeMarker(rollbackName); err != nil {
		l.cfg.Log.Warn("cannot remove the marker of the restore; the next start will record it again", "error", err)
	}
}
