package coord

import (
	"context"
	"time"

	"helenus"
	"helenus/agent/coord/batchlog"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// This file connects the Coordinator to package batchlog.

// Batchlog returns the batchlog.
func (c *Coordinator) Batchlog() *batchlog.Log { return c.batchlog }

// Run replays the batches of failed coordinators until ctx is done.
func (c *Coordinator) Run(ctx context.Context) error { return c.batchlog.Run(ctx) }

// needsLog reports whether a write is a logged batch that could be left partly applied if this node died; see
// effectiveType.
func (w *Write) needsLog() bool { return w.Type == helenus.WriteBatch && !w.logged }

// loggedBatch is a batch that waits to be stored in the batchlog.
type loggedBatch struct {
	coord *Coordinator
	write *Write
	entry batchlog.Entry
}

// writeLoggedBatch stores a batch in the batchlog and then writes it.
func (c *Coordinator) writeLoggedBatch(w *Write) {
	id := c.NewID()
	nodes := c.batchlog.ChooseNodes(w.State, id)
	if len(nodes) == 0 {
		if w.Consistency != helenus.Any {
			w.Err = w.afterAttempt(helenus.Unavailable(helenus.One, 1, 0))
			w.finish(c)
			return
		}
		nodes = append(nodes, w.State.Topology.Nodes()[indexOf(w.State.Topology.Nodes(), c.opts.Self)])
	}
	w.Trace.Event("Writing the batch to the batchlog")
	b := &loggedBatch{coord: c, write: w}
	c.batchlog.Store(&b.entry, w.State, nodes, id, w.Mutation, b)
}

// EntryDone implements batchlog.EntryOwner.
func (b *loggedBatch) EntryDone(err error) {
	c, w := b.coord, b.write
	if err == nil {
		w.logged, w.settled = true, func(reached bool) {
			if reached {
				b.entry.Remove()
			}
		}
		c.writeToAll(w)
		return
	}
	// A node that has stored the entry, or does so too late, would otherwise replay an attempt that has failed.
	b.entry.Remove()
	if c.isOutdated(err) {
		c.retryWrite(w, errOutdated)
		return
	}
	w.Err = replica.WriteTimeout(helenus.One, helenus.WriteBatchLog, 0, 1)
	if full := b.entry.FullDisks(); len(full) > 0 {
		w.Err = writeFailure(helenus.One, helenus.WriteBatchLog, 0, 1, full)
	}
	// That type makes drivers retry, because it says that nothing was written. An earlier attempt has its own entry,
	// though, and will be applied.
	if w.sent {
		w.Err = replica.WriteTimeout(w.Consistency, w.Type, 0, 1)
	}
	w.finish(c)
}

// batchlogCluster adapts the Coordinator to batchlog.Cluster.
type batchlogCluster struct{ peers }

// WriteLate implements batchlog.Cluster.
func (b batchlogCluster) WriteLate(s *meta.State, updates [][]byte, began meta.WriteStart, done func(error)) {
	b.c.writeLate(s, updates, began, done)
}

// IsSlow implements batchlog.Cluster.
func (b batchlogCluster) IsSlow(n *ring.Node) bool { return b.c.isSlow(n.HostID) }

// WriteTimeout implements batchlog.Cluster.
func (b batchlogCluster) WriteTimeout() time.Duration { return b.c.timeouts().Write }

// ReplayBytesPerSec implements batchlog.Cluster.
func (b batchlogCluster) ReplayBytesPerSec() int64 { return b.c.timeouts().BatchBytesPerSec }
