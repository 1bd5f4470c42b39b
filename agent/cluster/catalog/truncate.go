package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
	"helenus/internal/vfs"
)

var truncationsEnvelope = vfs.Envelope{Kind: "truncated", Version: 1, MaxBytes: 1 << 10}

// Recover carries out the truncations that are in this node's metadata but were not finished before it stopped. Each
// node carries out each truncation once, in metadata order, before it publishes the State of that epoch.
// The observers then learn of the State with which the node starts.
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
	case errors.Is(err, fs.ErrNotExist): // the first start
		return c.saveTruncated(state.LastTruncation())
	case errors.Is(err, vfs.ErrCorrupt):
		c.opts.Log.Warn("the record of the last TRUNCATE is corrupt; repeat any TRUNCATE issued while this "+
			"node was down", "file", c.opts.File)
		return c.saveTruncated(state.LastTruncation())
	case err != nil:
		return err
	}
	c.truncated = meta.Epoch(done)
	return c.applyTruncations(state)
}

func (c *Catalog) saveTruncated(e meta.Epoch) error {
	if err := truncationsEnvelope.Write(c.opts.FS, c.opts.File, fmt.Append(nil, e)); err != nil {
		return fmt.Errorf("record the last TRUNCATE: %w", err)
	}
	c.truncated = e
	return nil
}

// applyTruncations carries out the new truncations in state and records that durably.
func (c *Catalog) applyTruncations(state *meta.State) error {
	if state.LastTruncation() <= c.truncated {
		return nil
	}
	if err := c.truncate(state); err != nil {
		return err
	}
	return c.saveTruncated(state.LastTruncation())
}

// truncate removes the data of all tables that were truncated after c.truncated. It is idempotent.
func (c *Catalog) truncate(state *meta.State) error {
	if state.LastTruncation() <= c.truncated {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.opts.TruncateTimeout())
	defer cancel()
	return c.opts.Replica.Truncate(ctx, state, c.truncated)
}
