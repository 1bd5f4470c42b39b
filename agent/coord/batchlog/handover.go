package batchlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"helenus/agent/replica"
	"helenus/internal/checked"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// HandOver passes on a hint or batch that is stored on this node, which is leaving the cluster or has left it. Members
// that stay store the mutation in their batchlog, and replay it like the batch of a failed coordinator. done is called
// with nil if at least one member has stored the mutation. It must not block.
func (c *Log) HandOver(mutation []byte, began meta.WriteStart, done func(error)) {
	s := c.opts.States.State()
	var unique [8]byte
	binary.BigEndian.PutUint64(unique[:], c.handedOver.Add(1))
	copy(unique[1:4], c.opts.Self[:]) // keep the ids of two leaving nodes distinct
	id := types.TimeUUIDFromMicros(began.Millis*1000, unique)
	e := &handingOver{c: c, epoch: s.Epoch, keepers: c.keepers(s, id), done: done,
		entry: replica.AppendBatch(nil, s.Schema.Find("system", "batches"), id, began.Epoch, mutation),
		err:   errors.New("batchlog: no other node is alive to store it")}
	e.next()
}

// HandOverAll moves the batches in this node's batchlog to other members, however young they are. Staged view updates
// remain, because their base write has not been applied here.
func (c *Log) HandOverAll(ctx context.Context) error {
	var first error
	_, err := c.eachPage(ctx, func(_ *meta.State, page []storedBatch) time.Duration {
		ends := make([]chan error, len(page))
		for i := range page {
			if b := &page[i]; b.version != 0 {
				if updates, ok := c.updatesOf(b); ok && len(updates) > 0 {
					ends[i] = make(chan error, 1)
					c.HandOver(row.AppendMutation(nil, updates...), b.start(),
						func(err error) { ends[i] <- err })
				}
			}
		}
		for i, end := range ends {
			if end == nil {
				continue
			}
			err := <-end // bounded by the write timeout of each keeper
			if err == nil {
				err = c.removeBatch(page[i].id)
			}
			first = cmp.Or(first, err)
		}
		return 0
	})
	return errors.Join(err, first)
}

// keepers returns the live members that stay in the cluster, with those first that would store an ordinary batch.
func (c *Log) keepers(s *meta.State, id [16]byte) (out []*ring.Node) {
	chosen := c.ChooseNodes(s, id)
	for i, n := range slices.Concat(chosen, s.Topology.Nodes()) {
		repeated := i >= len(chosen) && slices.Contains(chosen, n)
		if !repeated && n.HostID != c.opts.Self && s.Stays(n.HostID) && c.cluster.Alive(n) {
			out = append(out, n)
		}
	}
	return out
}

// handingOver offers an entry to batchlogNodesMax nodes at a time, until one has stored it. A node that has left gets
// no more metadata, so its first choices may have left too.
type handingOver struct {
	c       *Log
	epoch   meta.Epoch
	entry   []byte
	keepers []*ring.Node // those that have not been asked yet
	done    func(error)

	mu   checked.Mutex // guards the fields below
	open int
	err  error // nil once a node has stored the entry
}

// next is called when no request is in flight.
func (e *handingOver) next() {
	if e.err == nil || len(e.keepers) == 0 {
		e.done(e.err)
		return
	}
	asked := e.keepers[:min(batchlogNodesMax, len(e.keepers))]
	e.keepers, e.open = e.keepers[len(asked):], len(asked)
	for _, n := range asked {
		k := &batchlogNode{c: e.c, node: n, done: e.responded}
		k.sendMutation(e.epoch, e.entry, e.c.cluster.WriteTimeout())
	}
}

func (e *handingOver) responded(err error) {
	e.mu.Lock()
	e.open--
	if e.err != nil {
		e.err = err
	}
	over := e.open == 0
	e.mu.Unlock()
	if over {
		e.next()
	}
}
