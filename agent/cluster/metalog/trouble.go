package metalog

import (
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// StorageError returns why this node cannot store or vote on metadata changes, or nil if it can.
func (l *Log) StorageError() error {
	if err := l.unwritableErr.Load(); err != nil {
		return *err
	}
	if err := l.haltErr.Load(); err != nil {
		return *err
	}
	return nil
}

// FollowError returns why this node cannot store the changes that the cluster commits, or cannot use the changes that
// it has last pulled. It returns nil otherwise. A halted voter still follows the log.
func (l *Log) FollowError() error {
	if err := l.unwritableErr.Load(); err != nil {
		return *err
	}
	l.loop.statusMu.Lock()
	defer l.loop.statusMu.Unlock()
	return l.loop.pullError
}

// Unstored returns the newest committed State that this node has received but failed to store, or nil if it has caught
// up with that.
func (l *Log) Unstored() *meta.State {
	if s := l.unstored.Load(); s != nil && s.Epoch > l.State().Epoch {
		return s
	}
	return nil
}

// fail makes the log refuse changes after a failed write. The caller holds writeMu.
func (l *Log) fail(what string, cause error) {
	err := fmt.Errorf("cluster: no more changes until a restart, %s: %w", what, cause)
	if vfs.ResourceExhausted(cause) {
		err = fmt.Errorf("cluster: no free space for a metadata change; the next change will retry: %w", cause)
	}
	l.brokenErr = err
	l.unwritableErr.Store(&err)
	l.cfg.OnStorageError()
}

// writable returns an error if nothing can be appended to the log. After a write has failed for lack of space, the
// contents of the files are unknown, so writable first tries to replace them with a snapshot of the published State.
// The caller holds writeMu.
func (l *Log) writable() error {
	if !vfs.ResourceExhausted(l.brokenErr) {
		return l.brokenErr
	}
	pub := l.published.Load()
	if err := l.compact(pub.state, pub.history); err != nil {
		l.fail("a snapshot failed", err)
		return l.brokenErr
	}
	l.brokenErr = nil
	l.unwritableErr.Store(nil)
	l.cfg.Log.Info("disk space is available again; accepting metadata changes")
	l.cfg.OnStorageError()
	return nil
}

func (l *Log) reportHalt(err error) {
	l.haltErr.Store(&err)
	l.cfg.OnStorageError()
}

// retryWrites recovers from writes that failed for lack of space, without waiting for the next change. A voter that was
// halted resumes from its raft file, as it would after a restart. That is safe because it has sent no message that
// depends on the failed write.
func (lo *loop) retryWrites() {
	l := lo.log
	if l.unwritableErr.Load() != nil {
		l.writeMu.Lock()
		err := l.writable()
		l.unlockWrites()
		if err != nil {
			return
		}
	}
	if !vfs.ResourceExhausted(lo.haltErr) {
		return
	}
	if err := l.rewriteRaft(l.State().Group); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	lo.haltErr = nil
	l.haltErr.Store(nil)
	l.cfg.Log.Info("resumed voting on metadata")
	l.cfg.OnStorageError()
}

// rewriteRaft rewrites both copies of a raft file from the first copy, which holds every acknowledged record. This is
// needed because the copies may differ after a failed write, and because data that is readable after a failed sync may
// not be durable.
func (l *Log) rewriteRaft(group meta.GroupID) error {
	name := l.path(raftName(group))
	b, err := vfs.ReadFile(l.fs, name, logSizeMax)
	if err != nil {
		return err
	}
	return vfs.WriteFile(l.fs, name, b)
}
