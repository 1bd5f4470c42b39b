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
func (l *Log) HandOver(mutation []byte, began meta.WriteStart, done func(error)) {
	s := l.opts.States.State()
	var unique [8]byte
	binary.BigEndian.PutUint64(unique[:], l.handedOver.Add(1))
	copy(unique[1:4], l.opts.Self[:]) // keep the ids of two leaving nodes distinct
	id := types.TimeUUIDFromMicros(began.Millis*1000, unique)
	e := &handingOver{log: l, epoch: s.Epoch, keepers: l.keepers(s, id), done: done,
		entry: replica.AppendBatch(nil, s.Schema.Find("system", "batches"), id, began.Epoch, mutation),
		err:   errors.New("batchlog: no other node is alive to store it")}
	e.next()
}

// HandOverAll moves the batches in this node's batchlog to other members, however young they are. Staged view updates
// remain, because their base write has not been applied here.
func (l *Log) HandOverAll(ctx context.Context) error {
	var firstErr error
	_, err := l.eachPage(ctx, func(_ *meta.State, page []storedBatch) time.Duration {
		ends := make([]chan error, len(page))
		for i := range page {
			if b := &page[i]; b.version != 0 {
				if updates, ok := l.updatesOf(b); ok && len(updates) > 0 {
					ends[i] = make(chan error, 1)
					l.HandOver(row.AppendMutation(nil, updates...), b.start(),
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
				err = l.removeBatch(page[i].id)
			}
			firstErr = cmp.Or(firstErr, err)
		}
		return 0
	})
	return errors.Join(err, firstErr)
}

// keepers returns the live members that stay in the cluster, with those first that would store an ordinary batch.
func (l *Log) keepers(s *meta.State, id [16]byte) (out []*ring.Node) {
	chosen := l.ChooseNodes(s, id)
	for i, n := range slices.Concat(chosen, s.Topology.Nodes()) {
		repeated := i >= len(chosen) && slices.Contains(chosen, n)
		if !repeated && n.HostID != l.opts.Self && s.Stays(n.HostID) && l.cluster.Alive(n) {
			out = append(out, n)
		}
	}
	return out
}

// handingOver offers an entry to batchlogNodesMax nodes at a time, until one has stored it. A node that has left gets
// no more metadata, so its first choices may have left too.
type handingOver struct {
	log     *Log
	epoch   meta.Epoch
	entry   []byte
	keepers []*ring.Node // the nodes that have not been asked yet
	done    func(error)

	mu   checked.Mutex // guards the fields below
	open int
	err  error // nil once a node has stored the entry
}

// next is called when no request is in flight.
func (o *handingOver) next() {
	if o.err == nil || len(o.keepers) == 0 {
		o.done(o.err)
		return
	}
	asked := o.keepers[:min(batchlogNodesMax, len(o.keepers))]
	o.keepers = o.keepers[len(asked):]
	o.open = len(asked)
	for _, n := range asked {
		k := &batchlogNode{log: o.log, node: n, done: o.responded}
		k.sendMutation(o.epoch, o.entry, o.log.cluster.WriteTimeout())
	}
}

func (o *handingOver) responded(err error) {
	o.mu.Lock()
	o.open--
	if o.err != nil {
		o.err = err
	}
	over := o.open == 0
	o.mu.Unlock()
	if over {
		o.next()
	}
}
