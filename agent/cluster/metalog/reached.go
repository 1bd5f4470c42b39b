package metalog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// reachedPath returns the file that records an epoch that was once durable in the log. It shows whether the log has
// lost committed entries, which would otherwise look like a harmless torn write from a power failure. The file is
// written after the log. It may therefore be behind the log or unreadable, but is never ahead of it.
//
// It lies beside the log's directory, so that it stays current if that is replaced by an older copy. With older
// metadata, the node would discard the commit log records of newer tables, and look for rows on their former replicas.
func (l *Log) reachedPath() string { return l.cfg.Dir + ".epoch" }

// noteReached records that an epoch is durable in both copies. The caller holds writeMu.
func (l *Log) noteReached(epoch meta.Epoch) {
	sealed := reachedEnvelope.Seal(binary.BigEndian.AppendUint64(nil, uint64(epoch)))
	if err := l.writeReached(sealed); err != nil {
		l.cfg.Log.Debug("cannot record the metadata epoch; retrying at the next change", "error", err)
	}
}

// writeReached overwrites the file in place, or creates it.
func (l *Log) writeReached(sealed []byte) error {
	f, err := l.unmirrored.OpenReadWrite(l.reachedPath())
	if errors.Is(err, fs.ErrNotExist) {
		return vfs.WriteFile(l.unmirrored, l.reachedPath(), sealed)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(sealed, 0)
	return errors.Join(err, f.Sync(), f.Close())
}

// reached returns the latest epoch that is known to have been durable on this node, or 0.
func (l *Log) reached() meta.Epoch {
	b, err := reachedEnvelope.Read(l.unmirrored, l.reachedPath())
	if err != nil || len(b) != 8 {
		return 0
	}
	return meta.Epoch(binary.BigEndian.Uint64(b))
}

// errOlder marks a log that is readable, but lacks changes that were durable.
var errOlder = fmt.Errorf("an older copy, or %w", ErrCorrupt)

// checkReached returns an error if s, the result of replay, lacks changes that were durable.
func (l *Log) checkReached(s *meta.State) error {
	if reached := l.reached(); s.Epoch < reached {
		return fmt.Errorf(
			"cluster: this node had epoch %d, but %s ends at %d, so it is %w",
			reached,
			l.cfg.Dir,
			s.Epoch,
			errOlder,
		)
	}
	return nil
}
