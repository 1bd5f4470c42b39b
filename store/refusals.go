package store

import (
	"errors"
	"fmt"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// This file has the store's checks before it destroys data; see internal/assert/doc.go.

func isRefused(err error) bool {
	_, refused := errors.AsType[*assert.RefusedError](err)
	return refused
}

// checkChoice verifies the purge horizon of a compaction that has just been chosen from the given SSTables, and the
// SSTables that it would drop.
func (c *compaction) checkChoice(all []*sstable.Table) error {
	o, name := &c.table.store.opts, c.def.QualifiedName()
	// Without a horizon, nothing is purged.
	if c.gcBefore.Most() > 0 {
		violation := o.Cluster.CheckGCBefore(c.def, c.state.Now)
		if err := o.Refusals.Check(assert.PurgeTombstones, violation, "table", name); err != nil {
			return err
		}
	}
	violation := compact.CheckExpired(filesNamed(c.files, c.task.Expired), all, c.gcBefore, c.state, c.options)
	return o.Refusals.Check(assert.DropSSTable, violation, "table", name)
}

// checkCleanup verifies the outputs of a cleanup's job before they replace its SSTables.
func (c *compaction) checkCleanup(job *compact.Job, outputs []*sstable.Table) error {
	err := compact.CheckTrimmed(slices.Concat(job.Inputs, job.Expired), outputs, c.keepRanges)
	if lostErr, ok := errors.AsType[*compact.LostPartitionsError](err); ok {
		return c.table.store.opts.Refusals.Check(assert.Cleanup, lostErr, "table", c.def.QualifiedName())
	}
	return err
}

// discardLog durably discards the table's commit log records up to a position. gone are the memtables that are no
// longer needed, because they have been flushed or are being truncated. The step is refused if another memtable may
// have some of those records, whose writes a crash would then lose. The table must not be closed.
func (t *table) discardLog(upTo commitlog.Position, gone ...*tableMemtable) error {
	violation := t.checkDiscard(upTo, gone...)
	err := t.store.opts.Refusals.Check(assert.DiscardCommitLog, violation, "table", t.def.Load().QualifiedName())
	t.health.discardRefused.Store(err != nil)
	if err != nil {
		// The records will be replayed, and must not bring back a row whose tombstone has been purged meanwhile.
		t.health.stopPurging()
		return err
	}
	return t.store.log.DiscardSync(commitlog.TableID(t.id), upTo)
}

// checkDiscard returns an error if a memtable that is not among gone may have records up to a position.
func (t *table) checkDiscard(upTo commitlog.Position, gone ...*tableMemtable) error {
	for _, g := range t.version.Load().memtables() {
		if g.lower.Compare(upTo) < 0 && !slices.Contains(gone, g) {
			return fmt.Errorf("records up to %s would be discarded, but those after %s are not flushed", upTo, g.lower)
		}
	}
	return nil
}

// markFlushed records in the manifest that the table needs no commit log records up to a position, where no flush has
// done so. The arguments are the same as for discardLog.
func (t *table) markFlushed(upTo commitlog.Position, gone ...*tableMemtable) error {
	if t.checkDiscard(upTo, gone...) != nil {
		return nil //nolint:nilerr // discardLog reports it
	}
	err := t.manifest.addFlushed(nil, upTo)
	if vfs.DiskFull(err) {
		// The node must be able to start and to truncate. It keeps the tombstones of rows that a replay could bring back.
		t.health.stopPurging()
		return nil
	}
	return err
}

// discardFlushedLog is discardLog after a flush. A refusal is not an error here, because it only keeps records that are
// also in SSTables. A failed flush would make the store refuse writes.
func (t *table) discardFlushedLog(upTo commitlog.Position, flushed ...*tableMemtable) error {
	if err := t.discardLog(upTo, flushed...); !isRefused(err) {
		return err
	}
	return nil
}
