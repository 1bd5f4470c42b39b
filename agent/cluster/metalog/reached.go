package metalog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
)

// reachedName is a file that records an epoch that was once durable in the log. It shows whether a log that ends early
// has lost committed entries, which would otherwise look like a harmless torn write from a power failure. The file is
// written after the log and is never synced. It may therefore be behind the log or unreadable, but is never ahead of
// it.
const reachedName = "epoch"

// noteReached records that an epoch is durable in both copies. The caller holds writeMu.
func (l *Log) noteReached(epoch meta.Epoch) {
	f, err := l.unmirrored.OpenReadWrite(l.path(reachedName))
	if errors.Is(err, fs.ErrNotExist) {
		f, err = l.unmirrored.Create(l.path(reachedName))
	}
	if err == nil {
		_, err = f.WriteAt(reachedEnvelope.Seal(binary.BigEndian.AppendUint64(nil, uint64(epoch))), 0)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		l.cfg.Log.Debug("cannot record the metadata epoch; retrying at the next change", "error", err)
	}
}

// reached returns an epoch that was once durable on this node, or 0 if none is known.
func (l *Log) reached() meta.Epoch {
	b, err := reachedEnvelope.Read(l.fs, l.path(reachedName))
	if err != nil || len(b) != 8 {
		return 0
	}
	return meta.Epoch(binary.BigEndian.Uint64(b))
}

// checkReached returns an error if s, the result of replay, lacks changes that were durable.
func (l *Log) checkReached(s *meta.State) error {
	if reached := l.reached(); s.Epoch < reached {
		return fmt.Errorf("cluster: %s reports that this node had epoch %d, but the log ends at %d (to start a single "+
			"node without the later changes and without the unflushed rows of their tables, remove that file): "+
			"the log is %w", l.path(reachedName),
			reached, s.Epoch, errCorrupt)
	}
	return nil
}
