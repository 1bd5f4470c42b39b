package movement

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// cursor records which ranges this node has copied for one movement or rebuild, so that it can resume after a restart.
// docs/format/movement.md describes its file. Only add may be called concurrently.
type cursor struct {
	fs   vfs.FS
	name string // if empty, progress is not saved
	job  string // ID of the rebuild job; progress of another job is ignored

	began meta.Epoch // identifies the movement; progress from another epoch is ignored

	mu      lock.Mutex                       // guards the fields below; held while they are saved
	copied  map[schema.TableID][]token.Range // complete, from all their sources
	partial map[schema.TableID]bySource      // what has arrived of the other ranges
}

// bySource holds the ranges that have arrived from each source.
type bySource map[helenus.HostID][]token.Range

var cursorEnvelope = vfs.Envelope{Kind: "cursor", Version: 1, MaxBytes: 64 << 20}

// cursorFile is the body of the cursor's file.
type cursorFile struct {
	Began   meta.Epoch
	Job     string
	Copied  map[schema.TableID][]token.Range
	Partial map[schema.TableID]bySource `cbor:",omitempty"`
}

// open loads the saved progress of the movement that began at the given epoch. The cursor starts empty if the file is
// missing, corrupt or from another movement; it is usable even if open returns an error.
func (c *cursor) open(began meta.Epoch) error {
	if c.began == began {
		return nil
	}
	c.began = began
	c.copied = map[schema.TableID][]token.Range{}
	c.partial = map[schema.TableID]bySource{}
	if c.name == "" {
		return nil
	}
	text, err := cursorEnvelope.Read(c.fs, c.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var f cursorFile
	if err == nil {
		err = codec.DecodeExact(text, &f)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}
	// The progress of another movement must not count. What was copied for it may have been cleaned up since, or have
	// missed writes.
	if f.Began == began && f.Job == c.job {
		maps.Copy(c.copied, f.Copied)
		maps.Copy(c.partial, f.Partial)
	}
	return nil
}

func (c *cursor) empty() bool { return len(c.copied)+len(c.partial) == 0 }

// has reports whether a range of a table has been copied.
func (c *cursor) has(id schema.TableID, r token.Range) bool {
	have := c.copied[id]
	return len(have) > 0 && slices.Equal(token.Normalize(append(slices.Clone(have), r)), have)
}

// missing returns the parts of ranges that have not arrived from a source.
func (c *cursor) missing(o origin, ranges []token.Range) []token.Range {
	return token.Subtract(ranges, c.partial[o.table][o.from])
}

// add durably records that some ranges have arrived from a source, and that the ranges in complete have now arrived
// from all their sources. Their data must already be durable.
func (c *cursor) add(o origin, arrived, complete []token.Range) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.copied[o.table] = token.Normalize(append(c.copied[o.table], complete...))
	sources := bySource{o.from: arrived}
	for from, ranges := range c.partial[o.table] {
		sources[from] = slices.Concat(sources[from], ranges)
	}
	for from, ranges := range sources {
		if sources[from] = token.Subtract(ranges, c.copied[o.table]); len(sources[from]) == 0 {
			delete(sources, from)
		}
	}
	c.partial[o.table] = sources
	if len(sources) == 0 {
		delete(c.partial, o.table)
	}
	if c.name == "" {
		return nil
	}
	body := codec.Append(nil, cursorFile{c.began, c.job, c.copied, c.partial})
	if err := cursorEnvelope.Write(c.fs, c.name, body); err != nil {
		return fmt.Errorf("movement: save streaming progress: %w", err)
	}
	return nil
}
