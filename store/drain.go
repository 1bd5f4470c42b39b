package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/vfs"
)

// Cassandra's runbooks empty the commit log directory of a drained node. That looks like a lost commit log, so Drain
// leaves a record that the log holds nothing, and the next Open then accepts an empty directory.
//
// Open removes the record as its last step, before the first write is accepted, so a start that fails or crashes
// changes nothing for the next one. See FORMAT.md.
const drainedName = "drained"

var drainedEnvelope = vfs.Envelope{Kind: "drained", Version: 1, MaxBytes: 1 << 10}

// errDrained is the error of writes after Drain.
var errDrained = errors.New("the node is drained and accepts no writes until it restarts")

// Drain refuses all further writes, stops background compactions, flushes all tables, and records that the commit log
// is no longer needed. Until the next Open, an operator may then empty the commit log directory. After an error, Drain
// can be called again.
func (s *Store) Drain(ctx context.Context) error {
	healthy := s.health.refuseForDrain()
	if err := s.FlushAll(ctx); err != nil {
		return err
	}
	s.discardRetiredLog()
	if !healthy {
		// After a disk failure, the SSTables on disk may differ from the ones in use.
		s.opts.Log.Warn("the drain is not recorded because of an earlier disk failure; keep the commit log")
		return nil
	}
	for _, t := range s.sortedTables() {
		t.pauseAllCompactions()() // cancels the running ones
	}
	if err := drainedEnvelope.Write(s.opts.FS, s.opts.DataDir+"/"+drainedName, nil); err != nil {
		return fmt.Errorf("store: record the drain: %w", err)
	}
	return nil
}

// wasDrained reports whether there is an intact record of a drain.
func (o *Options) wasDrained() (bool, error) {
	_, err := drainedEnvelope.Read(o.FS, o.DataDir+"/"+drainedName)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case errors.Is(err, vfs.ErrCorrupt):
		o.Log.Warn("the record of the last drain is corrupt, starting as if the node had not been drained",
			"error", err)
		return false, nil
	case err != nil:
		return false, err
	}
	return true, nil
}

// endDrain removes the record of the drain.
func (s *Store) endDrain() error {
	if err := s.opts.removeDrainRecord(); err != nil {
		return fmt.Errorf("store: remove the record of the last drain: %w", err)
	}
	s.dirs.drained = false
	return nil
}

func (o *Options) removeDrainRecord() error {
	if err := o.FS.Remove(o.DataDir + "/" + drainedName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// Sync even if the file is missing, because an earlier process may have crashed between the two steps.
	return o.FS.SyncDir(o.DataDir)
}
