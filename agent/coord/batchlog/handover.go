package batchlog

import (
	"encoding/binary"
	"errors"
	"sync"

	"helenus/agent/replica"
	"helenus/internal/cql/types"
)

// HandOver passes on a hint that is stored on this node, after this node has left the cluster and can no longer
// coordinate writes. Other members store the mutation in their batchlog, and replay it like the batch of a failed
// coordinator. began is when the write first started, in Unix milliseconds. done is called with nil if at least one
// member has stored the mutation.
func (c *Log) HandOver(mutation []byte, began int64, done func(error)) {
	s := c.opts.States.State()
	var unique [8]byte
	binary.BigEndian.PutUint64(unique[:], c.handedOver.Add(1))
	copy(unique[1:4], c.opts.Self[:]) // keep the ids of two leaving nodes distinct
	id := types.TimeUUIDFromMicros(began*1000, unique)
	keepers := c.ChooseNodes(s, id)
	if len(keepers) == 0 { // no live node is left in this datacenter
		for _, n := range s.Topology.Nodes() {
			if n.HostID != c.opts.Self && c.cluster.Alive(n) && len(keepers) < batchlogNodesMax {
				keepers = append(keepers, n)
			}
		}
	}
	if len(keepers) == 0 {
		done(errors.New("batchlog: hand over hint: no other node is alive to store it"))
		return
	}
	e := &handingOver{open: len(keepers), done: done}
	entry := replica.AppendBatch(nil, s.Schema.Find("system", "batches"), id, mutation)
	for _, n := range keepers {
		k := &batchlogNode{c: c, node: n, done: e.responded}
		k.sendMutation(s.Epoch, entry, c.cluster.WriteTimeout())
	}
}

// handingOver waits until other nodes have stored a mutation.
type handingOver struct {
	mu   sync.Mutex // guards the fields below
	open int
	kept bool
	done func(error)
}

func (e *handingOver) responded(err error) {
	e.mu.Lock()
	e.open--
	e.kept = e.kept || err == nil
	over, kept := e.open == 0, e.kept
	e.mu.Unlock()
	switch {
	case !over:
	case kept:
		e.done(nil)
	default:
		e.done(err)
	}
}
