package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/row"
)

// Compacted describes a compaction that has succeeded.
type Compacted struct {
	ID                [16]byte // a version 1 UUID
	Keyspace, Table   string
	At                time.Time
	BytesIn, BytesOut int64 // total size of the input and output SSTables
}

// reportResult counts a compaction that has succeeded and calls Options.Compacted. written is the size of its new
// SSTables.
func (c *compaction) reportResult(written int64) {
	s := c.t.store
	s.stats.Compactions.Add(1)
	s.stats.CompactedBytes.Add(uint64(written))
	s.stats.CompactedData.Add(uint64(dataBytesOf(c.files)))
	if s.opts.Compacted != nil {
		s.opts.Compacted(Compacted{
			ID:       c.id,
			Keyspace: c.def.Keyspace,
			Table:    c.def.Name,
			At:       s.opts.Now(),
			BytesIn:  c.bytes,
			BytesOut: written,
		})
	}
}

// PendingCompactions returns, for each table, how many compactions run or are needed.
// Tables without any are left out.
func (s *Store) PendingCompactions() map[*schema.Table]int {
	out := map[*schema.Table]int{}
	for _, t := range s.liveTables() {
		if running, waiting := t.pendingCompactions(pendingMax); running+waiting > 0 {
			out[t.def.Load()] = running + waiting
		}
	}
	return out
}

// pendingMax bounds the work of counting a table's waiting compactions, each of which takes a call of compact.Pick.
const pendingMax = 1000

// pendingCompactions returns how many compactions of the table are running, and how many more, up to a limit, it needs.
func (t *table) pendingCompactions(limit int) (running, waiting int) {
	t.mu.Lock()
	running, busy := len(t.running), t.busyLocked()
	t.mu.Unlock()
	v := t.acquireView()
	if v == nil {
		return running, 0
	}
	defer v.release()
	def := t.def.Load()
	now := t.compactionState(v)
	options, err := t.store.opts.compactionOptions(def)
	if err != nil {
		return running, 0 // compactLoop logs this error
	}
	infos := v.compactionInfos(t.gcBefore(def), busy)
	for ; waiting < limit; waiting++ {
		task := compact.Pick(infos, now, options)
		if task == nil {
			break
		}
		markBusy(infos, task)
	}
	return running, waiting
}

// SetAutoCompaction enables or disables background compactions of a table. The setting is not persisted.
func (s *Store) SetAutoCompaction(id schema.TableID, on bool) {
	if t := s.table(id); t != nil {
		t.backgroundOff.Store(!on)
		if on {
			s.compactors.wake()
		}
	}
}

// AutoCompaction reports whether background compactions of a table are on.
func (s *Store) AutoCompaction(id schema.TableID) bool {
	t := s.table(id)
	return t != nil && !t.backgroundOff.Load()
}

// AutoCompactionDisabled returns the tables whose background compactions SetAutoCompaction has disabled.
func (s *Store) AutoCompactionDisabled() (out []*schema.Table) {
	for _, t := range s.liveTables() {
		if t.backgroundOff.Load() {
			out = append(out, t.def.Load())
		}
	}
	return out
}

// FilesOf returns the Data.db paths of the SSTables that may contain a partition key.
func (s *Store) FilesOf(id schema.TableID, key []byte) ([]string, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	v := t.acquireView()
	if v == nil {
		return nil, errDropped(id)
	}
	defer v.release()
	k := row.Key{Prefix: s.opts.Partitioner.Prefix(key), Bytes: key}
	var out []string
	for _, f := range v.files {
		if f.MayContain(k) {
			out = append(out, f.Path())
		}
	}
	slices.Sort(out)
	return out, nil
}

// Verify checks the checksums of a table's SSTables and, if rows is true, reads every row. It checks all SSTables even
// if some are corrupt. done is called with the size of each.
func (s *Store) Verify(ctx context.Context, id schema.TableID, rows bool, done func(bytes int64)) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	files, err := t.acquireFiles()
	if err != nil {
		return err
	}
	defer t.releaseFiles(files)
	var errs []error
	for _, f := range files {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		s.opts.Background(func() {
			if err := f.Verify(rows); err != nil {
				f.ReportCorruption(err)
				errs = append(errs, err)
			}
		})
		done(f.Bytes())
	}
	return errors.Join(errs...)
}

// DataDirs returns the directories that may contain SSTables of a table, or nil if the table does not exist.
func (s *Store) DataDirs(id schema.TableID) []string {
	if t := s.table(id); t != nil {
		return t.dirs
	}
	return nil
}
