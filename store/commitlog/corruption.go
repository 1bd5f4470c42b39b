package commitlog

import (
	"errors"
	"fmt"
	"io"

	"helenus/internal/vfs"
)

// Corruption describes an unreadable range of a segment. Records that overlap the range are lost; all others are
// replayed.
type Corruption struct {
	Segment  uint64
	From, To uint32 // offsets in the file
	File     string // empty if the file is missing
	Reason   string
	// Unconfirmed is set if there is no evidence that the range was ever synced. It may then be the remains of a write
	// that a power failure interrupted, and that was never acknowledged.
	Unconfirmed bool
	// Recovered is set if nothing was lost because a redundant copy exists.
	Recovered bool
}

func (c Corruption) String() string {
	return fmt.Sprintf("segment %d, bytes %d to %d of %q: %s", c.Segment, c.From, c.To, c.File, c.Reason)
}

// saveCorruptBytes copies an unreadable range to a file next to the log, for later inspection, before the segment is
// recycled.
func (l *Log) saveCorruptBytes(d Corruption) error {
	if d.File == "" || d.Recovered {
		return nil
	}
	f, err := l.fs.OpenRead(d.File)
	if err != nil {
		return err
	}
	defer f.Close()
	b := make([]byte, d.To-d.From)
	n, err := f.ReadAt(b, int64(d.From))
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if b = b[:n]; blank(b) {
		return nil
	}
	return vfs.WriteFile(l.fs, vfs.Join(l.dir, fmt.Sprintf("corrupt-%d-%d.bytes", d.Segment, d.From)), b)
}

func blank(b []byte) bool {
	for _, x := range b {
		if x != 0 {
			return false
		}
	}
	return true
}
