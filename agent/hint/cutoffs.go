package hint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// Releases before 0.5.0 kept the ID of a truncated table (see meta.Truncation), and skipped its hints up to a time in
// the state file. This file converts those cutoffs once, before any hint is delivered: the updates that they cover get
// an ID that no table has, and are then dropped like those of any retired table.

// cutoffs has, for each table, the time of the last write that a truncation has made obsolete, in Unix milliseconds.
type cutoffs map[schema.TableID]int64

// convertCutoffs applies the cutoffs of the state file. If that file was lost, it is unknown which hints are obsolete,
// so all hints of the truncated tables are discarded.
func (h *Hints) convertCutoffs(stored cutoffs, hasNotes bool) error {
	if !hasNotes {
		stored = cutoffs{}
		for _, t := range h.opts.States.State().Truncations {
			stored[t.Table] = math.MaxInt64
		}
	}
	delete(stored, schema.TableID{}) // it names no table
	if len(stored) == 0 {
		return nil
	}
	h.mu.Lock()
	now := h.opts.Now()
	for id, at := range stored {
		for _, q := range h.queues {
			if at > now.UnixMilli() && q.bytes > 0 { // some hints may be later than the TRUNCATE
				h.markLocked(q, id, now)
			}
		}
	}
	h.dirty = true
	h.mu.Unlock()
	return h.retire(stored)
}

// Discard removes a table's updates from the stored hints. Call it before Run. It implements catalog.DelayedWrites.
func (h *Hints) Discard(_ context.Context, id schema.TableID) error {
	return h.retire(cutoffs{id: math.MaxInt64})
}

// retire rewrites the segments that have obsolete updates. It is idempotent, and moves no hint within its file.
func (h *Hints) retire(obsolete cutoffs) error {
	names, err := h.opts.FS.List(h.opts.Dir)
	for i := 0; i < len(names) && err == nil; i++ {
		if _, _, ok := parseSegmentName(names[i]); ok {
			err = h.retireInSegment(h.opts.Dir+"/"+names[i], obsolete)
		}
	}
	if err != nil {
		return fmt.Errorf("hint: discard the hints of a truncated table: %w; make %s writable, or restart with an "+
			"empty hints_directory and repair all nodes", err, h.opts.Dir)
	}
	return nil
}

// segmentFileBytesMax is far above the size at which any release starts a new segment.
const segmentFileBytesMax = 1 << 30

func (h *Hints) retireInSegment(name string, obsolete cutoffs) error {
	file, err := vfs.ReadFile(h.opts.FS, name, segmentFileBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	changed := false
	for offset := segmentHeader; offset < len(file); {
		rec, size, _, err := parseRecord(file[offset:])
		if size == 0 {
			break // the delivery stops there too
		}
		if err == nil && retireUpdates(rec, obsolete) {
			changed = true
			copy(file[offset:], appendRecord(nil, rec))
		}
		offset += size
	}
	if !changed {
		return nil
	}
	return vfs.WriteFile(h.opts.ReserveFS, name, file)
}

// retireUpdates overwrites the table IDs of a hint's obsolete updates, and reports whether there were any.
func retireUpdates(rec record, obsolete cutoffs) (changed bool) {
	m := row.ReadMutation(rec.mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, _, err := row.PeekUpdate(update)
		if at, truncated := obsolete[id]; err == nil && truncated && rec.created <= at {
			copy(update, row.AppendUpdateAs(nil, schema.TableID{}, update))
			changed = true
		}
	}
	return changed
}
