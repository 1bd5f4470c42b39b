package movement

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// cursor records which ranges this node has copied for one movement or rebuild, so that it can resume after a restart.
// agent/FORMAT.md lists its files. Only add may be called concurrently.
type cursor struct {
	fs   vfs.FS
	name string // if empty, progress is not saved
	job  string // ID of the rebuild job; progress of another job is ignored

	began meta.Epoch // identifies the movement; progress from another epoch is ignored

	mu     lock.Mutex // guards the field below; held while it is saved
	copied tableRanges
}

var cursorEnvelope = vfs.Envelope{Kind: "cursor", Version: 1, MaxBytes: 64 << 20}

// cursorFile is the body of the cursor's file.
type cursorFile struct {
	Began  meta.Epoch  // of the movement; for a rebuild, the epoch at which the replicas last changed
	Job    string      // the job ID of a rebuild
	Copied tableRanges // the ranges for which the data of all sources is durable on this node
}

// open loads the saved progress of the movement that began at the given epoch. The cursor starts empty if the file is
// missing, corrupt or from another movement; it is usable even if open returns an error.
func (c *cursor) open(began meta.Epoch) error {
	if c.began == began {
		return nil
	}
	c.began = began
	c.copied = tableRanges{}
	if c.name == "" {
		return nil
	}
	text, err := cursorEnvelope.Read(c.fs, c.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}
	var f cursorFile
	if err := codec.DecodeExact(text, &f); err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}

	// The progress of another movement must not count. What was copied for it may have been cleaned up since, or have
	// missed writes.
	if f.Began == began && f.Job == c.job {
		maps.Copy(c.copied, f.Copied)
	}
	return nil
}

func (c *cursor) empty() bool { return len(c.copied) == 0 }

// has reports whether a range of a table has been copied.
func (c *cursor) has(id schema.TableID, r token.Range) bool { return len(c.missing(id, r)) == 0 }

// missing returns the parts of a range of a table that have not been copied.
func (c *cursor) missing(id schema.TableID, r token.Range) []token.Range {
	return token.Subtract([]token.Range{r}, c.copied[id])
}

// add durably records that some ranges of a table have been copied. Their data must already be durable, including what
// came from other sources than the primary one.
func (c *cursor) add(id schema.TableID, ranges []token.Range) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.copied[id] = token.Normalize(slices.Concat(c.copied[id], ranges))
	if c.name == "" {
		return nil
	}
	body := codec.Append(nil, cursorFile{c.began, c.job, c.copied})
	if err := cursorEnvelope.Write(c.fs, c.name, body); err != nil {
		return fmt.Errorf("movement: save streaming progress: %w", err)
	}
	return nil
}
