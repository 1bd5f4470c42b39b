package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/store"
)

// Releases before 0.5.0 truncated a table in place; see meta.Truncation. This file carries out those truncations that a
// node had missed, or not finished, when it was upgraded. It does so only while no request can reach the table, and so
// needs no order between the two. A node that learns of one later starts again.

var truncationsEnvelope = vfs.Envelope{Kind: "truncated", Version: 1, MaxBytes: 1 << 10}

// ErrRestart ends Run if the node must be stopped and created again. Call PrepareRestart in between.
var ErrRestart = errors.New("this node has missed a TRUNCATE from before its upgrade, and restarts to carry it out")

// DelayedWrites holds mutations that will be delivered later, as hints and logged batches do.
type DelayedWrites interface {
	// Discard durably removes the updates of a table.
	Discard(ctx context.Context, id schema.TableID) error
}

// Recover carries out the truncations that are in this node's metadata but were not finished before it stopped. The
// observers then learn of the State with which the node starts.
func (c *Catalog) Recover() error {
	if err := c.recoverTruncations(); err != nil {
		return err
	}
	c.notify(c.State())
	return nil
}

func (c *Catalog) recoverTruncations() error {
	state := c.opts.Cluster.State()
	done, err := truncationsEnvelope.ReadInt(c.opts.FS, c.opts.File)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, vfs.ErrCorrupt):
		atRisk := c.truncatedTablesWithData(state)
		if err := c.checkLostRecord(atRisk); err != nil {
			return err
		}
		if len(atRisk) > 0 || errors.Is(err, vfs.ErrCorrupt) { // a new node has no record either
			c.opts.Log.Warn("the record of the last TRUNCATE is corrupt or missing; repeat any TRUNCATE that was "+
				"running when this node stopped", "file", c.opts.File)
		}
		return c.saveTruncated(state.LastTruncation())
	case err != nil:
		return err
	}
	c.truncated = meta.Epoch(done)
	return c.applyTruncations(state, c.delayed)
}

// keepWord is what an operator writes into a lost record to confirm that this node has missed no truncation.
const keepWord = "keep"

// truncatedTablesWithData returns the names of the tables that were ever truncated and have data on this node.
func (c *Catalog) truncatedTablesWithData(state *meta.State) (names []string) {
	for _, t := range c.opts.Store.Tables() {
		if state.TruncatedAt(t.Table.ID) > 0 && (t.Files > 0 || t.Partitions > 0) {
			names = append(names, t.Table.QualifiedName())
		}
	}
	return names
}

// checkLostRecord returns an error unless this node may assume that it has carried out all truncations of the tables.
// That is so for its own metadata, but metadata from other members may have truncations that it never saw. Skipping
// those would resurrect rows, and repeating the others would lose writes.
func (c *Catalog) checkLostRecord(tables []string) error {
	if len(tables) == 0 {
		return nil
	}
	lostMetadata, err := c.opts.Cluster.Abstains()
	if err != nil {
		return err
	}
	text, _ := vfs.ReadFile(c.opts.FS, c.opts.File, truncationsEnvelope.MaxBytes) // unreadable means unconfirmed
	if lostMetadata && strings.TrimSpace(string(text)) != keepWord {
		return fmt.Errorf("this node has lost both its metadata and its record of the last TRUNCATE, so it may still "+
			"have truncated rows of %s; replace it, using empty directories and replace_address_first_boot, or, if "+
			"no TRUNCATE was issued while it was down, write the word %q into %s", strings.Join(tables, ", "),
			keepWord, c.opts.File)
	}
	return nil
}

func (c *Catalog) saveTruncated(e meta.Epoch) error {
	if err := truncationsEnvelope.Write(c.opts.FS, c.opts.File, fmt.Append(nil, e)); err != nil {
		return fmt.Errorf("record the last TRUNCATE: %w", err)
	}
	c.truncated = e
	return nil
}

// missedTables returns the tables with a truncation in state that this node has not carried out.
func (c *Catalog) missedTables(state *meta.State) (ids []schema.TableID) {
	for _, t := range state.Truncations {
		if t.Epoch > c.truncated {
			ids = append(ids, t.Table)
		}
	}
	return ids
}

// checkNoneMissed returns ErrRestart if state has a truncation that this node cannot carry out now. One that has had no
// metadata so far serves nothing, and holds no hints or batches.
func (c *Catalog) checkNoneMissed(state *meta.State) error {
	if state.LastTruncation() > c.truncated && c.State().Founded() {
		return ErrRestart
	}
	return nil
}

// PrepareRestart removes the rows of the tables whose truncation this node has missed. The node must have stopped
// serving. The next start does that too, but uses the new schema. If CREATE ... WITH id has given the ID to a table
// with other columns, it could not replay the old rows.
func (c *Catalog) PrepareRestart() error {
	c.applying.Lock()
	defer c.applying.Unlock()
	for _, id := range c.missedTables(c.opts.Cluster.State()) {
		if err := c.opts.Store.Truncate(context.Background(), id); err != nil {
			return err
		}
	}
	return nil
}

// applyTruncations carries out the missed truncations in state, and records that durably. It is idempotent.
func (c *Catalog) applyTruncations(state *meta.State, delayed []DelayedWrites) error {
	if state.LastTruncation() <= c.truncated {
		return nil
	}
	ctx := context.Background()
	for _, id := range c.missedTables(state) {
		err := c.truncate(ctx, id, delayed)
		if err != nil && c.scrubBatchlog(ctx) {
			err = c.truncate(ctx, id, delayed)
		}
		if err != nil {
			return err
		}
	}
	return c.saveTruncated(state.LastTruncation())
}

func (c *Catalog) truncate(ctx context.Context, id schema.TableID, delayed []DelayedWrites) error {
	for _, writes := range delayed {
		if err := writes.Discard(ctx, id); err != nil {
			return err
		}
	}
	return c.opts.Store.Truncate(ctx, id)
}

// scrubBatchlog scrubs system.batches if it is corrupt, and reports whether it has. A truncation must read all batches,
// and cannot wait for an operator: the node could neither apply later metadata nor start. The unreadable batches could
// never be replayed, and stay in a snapshot.
func (c *Catalog) scrubBatchlog(ctx context.Context) bool {
	id := c.State().Schema.Find("system", "batches").ID
	if !slices.ContainsFunc(c.opts.Store.CorruptFiles(), func(f store.CorruptFile) bool { return f.Table.ID == id }) {
		return false
	}
	_, err := c.opts.Store.Scrub(ctx, id, store.ScrubOptions{}, func(int64) {})
	if err != nil {
		c.opts.Log.Error("cannot scrub the corrupt batchlog", "error", err)
	}
	return err == nil
}
