package gossip

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strconv"
	"time"

	"helenus/internal/vfs"
)

// generationEnvelope is the format of the file; see store/FORMAT.md.
var generationEnvelope = vfs.Envelope{Kind: "generation", Version: 1, MaxBytes: 1 << 10}

// NextGeneration stores and returns the generation number for the process that is now starting: the time in seconds, or
// the previous generation plus one if the clock was set back. It fails if the clock was set back by more than
// GenerationAhead, because peers would reject that generation and only an operator knows which time was wrong.
func NextGeneration(disk vfs.FS, dir string, now time.Time, log *slog.Logger) (int64, error) {
	name := vfs.Join(dir, "generation")
	before, err := generationEnvelope.ReadInt(disk, name)
	switch {
	case errors.Is(err, vfs.ErrCorrupt):
		log.Warn("generation file is corrupt; using the current time", "file", name)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return 0, err
	}
	if before-now.Unix() > GenerationAhead {
		return 0, fmt.Errorf("%s: the last start was at %s, but the clock reads %s: correct the clock, or remove the "+
			"file if it was wrong then",
			name, time.Unix(before, 0).UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
	}
	next := max(now.Unix(), before+1)
	return next, generationEnvelope.Write(disk, name, strconv.AppendInt(nil, next, 10))
}
