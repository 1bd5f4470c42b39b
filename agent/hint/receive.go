package hint

import (
	"fmt"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
)

// credits is the receiver's side of flow control, and limits the total size of incoming hints. A sender must ask for a
// grant before it sends, and the granted bytes are reserved for that sender for creditTime. The type does no I/O and no
// locking.
type credits struct {
	limit int
	used  int
	given []credit
}

type credit struct {
	to    helenus.HostID
	bytes int
	until time.Time
}

// give replaces a node's grant with a new one, and returns its size in bytes. want is the size that the sender would
// like, and need is the smallest size that it can use. If fewer than need bytes are free, nothing is granted. A single
// hint that exceeds the limit is allowed when nothing else is reserved.
func (c *credits) give(to helenus.HostID, need, want int, now time.Time) int {
	c.take(to, now)
	free := c.limit - c.used
	if c.used == 0 {
		free = max(free, min(need, mutationBytesMax))
	}
	bytes := min(want, free)
	if bytes <= 0 || bytes < need {
		return 0
	}
	c.used += bytes
	c.given = append(c.given, credit{to, bytes, now.Add(creditTime)})
	return bytes
}

// take removes a node's grant and returns its size. It also removes expired grants.
func (c *credits) take(to helenus.HostID, now time.Time) (bytes int) {
	kept := c.given[:0]
	for _, g := range c.given {
		switch {
		case g.to == to:
			bytes = g.bytes
			c.used -= g.bytes
		case !now.Before(g.until), g.until.Sub(now) > 2*creditTime:
			// The grant has expired, or it would expire implausibly late because the clock was set back.
			c.used -= g.bytes
		default:
			kept = append(kept, g)
		}
	}
	c.given = kept
	return bytes
}

// creditTime is how long a grant is valid.
const creditTime = 10 * time.Second

// pacer is the receiver's limit on the rate of hints from all senders together. Bytes count when they arrive and not
// when they are granted, because the last grant of each delivery goes unused. The type does no locking.
type pacer struct {
	owed int64     // bytes that have arrived, and that the rate has not covered yet
	at   time.Time // when owed was last reduced
}

// allowance returns how many bytes a sender may be granted, or 0 if it has to wait. The receiver stays at most about a
// second's worth of bytes ahead of the rate for each sender. bytesPerSec is 0 if there is no limit.
func (p *pacer) allowance(need, want int, bytesPerSec int64, now time.Time) int {
	if bytesPerSec == 0 {
		*p = pacer{}
		return want
	}
	if covered := now.Sub(p.at).Seconds() * float64(bytesPerSec); covered >= 1 {
		p.owed -= int64(min(covered, float64(p.owed)))
		p.at = now
	}
	if p.owed > bytesPerSec {
		return 0
	}
	return max(need, int(min(int64(want), bytesPerSec)))
}

// receive handles a batch of hints from another node.
func (h *Hints) receive(q *wire.Request) {
	m := q.Message.(*batch)
	if m.Epoch > h.opts.States.State().Epoch {
		from, epoch := q.From, m.Epoch
		q.Fail(helenus.Errorf(helenus.CodeOverloaded, "this node's metadata is behind the sender's"))
		if h.opts.Fetcher != nil {
			h.opts.Fetcher.Behind(from, epoch)
		}
		return
	}
	size := m.size()
	r := &h.receiving
	r.mu.Lock()
	credit := r.credits.take(q.From, h.opts.Now())
	if size <= credit {
		r.credits.used += size // the bytes stay reserved until the batch has been applied
		r.pacer.owed += int64(size)
	}
	r.mu.Unlock()
	switch {
	case size > credit:
		q.Fail(helenus.Errorf(helenus.CodeOverloaded, "%d bytes of hints for a grant of %d", size, credit))
	case len(m.Hints) == 0:
		h.replyGrant(q, &grant{}, 0)
	default:
		h.apply(q, m, size)
	}
}

// receivedBatch is a batch that is being applied.
type receivedBatch struct {
	hints   *Hints
	request *wire.Request
	size    int
	left    atomic.Int64
	writes  []replica.LocalWrite
}

func (h *Hints) apply(q *wire.Request, m *batch, size int) {
	a := &receivedBatch{hints: h, request: q, size: size, writes: make([]replica.LocalWrite, len(m.Hints))}
	a.left.Store(int64(len(m.Hints)))
	h.stats.Received.Add(uint64(len(m.Hints)))
	// Hints that still wait for a hot partition fail early enough for the results of the others to reach the sender.
	deadline := time.Now().Add(time.Until(q.Deadline()) / 2)
	for i := range a.writes {
		a.writes[i].Epoch = m.Epoch
		a.writes[i].Mutation = m.Hints[i]
		a.writes[i].Owner = a
		a.writes[i].Began, a.writes[i].Deadline = m.Began[i], deadline
		h.opts.Replica.ApplyHint(&a.writes[i])
	}
}

// WriteDone implements replica.WriteOwner. It responds when the last hint has ended.
//
// Any error makes the sender keep the hint. If a table of the hint was dropped, the sender removes that table's update
// once it has the metadata, and sends the rest again.
func (b *receivedBatch) WriteDone(*replica.LocalWrite) {
	if b.left.Add(-1) > 0 {
		return
	}
	var response grant
	for i := range b.writes {
		err := b.writes[i].Err
		if err == nil {
			continue
		}
		if replica.ReasonOf(err) == replica.ReasonOutdated {
			b.hints.release(b.size)
			b.request.Fail(fmt.Errorf("apply hints: %w", err))
			return
		}
		if len(response.Rejected) == 0 {
			response.Reason = err.Error()
		}
		response.Rejected = append(response.Rejected, uint16(i))
	}
	b.hints.replyGrant(b.request, &response, b.size)
}

func (h *Hints) release(bytes int) {
	h.receiving.mu.Lock()
	h.receiving.credits.used -= bytes
	h.receiving.mu.Unlock()
}

// yieldingGrantBytes is the grant of a node whose clients are slow. It holds a few small hints.
const yieldingGrantBytes = 2 << 10

// replyGrant is called when a batch has been applied. It releases the bytes that were reserved for the batch, and
// responds with the next grant. The argument done is the size of the batch.
func (h *Hints) replyGrant(q *wire.Request, response *grant, done int) {
	m := q.Message.(*batch)
	r := &h.receiving
	bytesPerSec := h.opts.Settings().BytesPerSec
	want := int(m.Want)
	if h.opts.Windows.AreClientsSlow() { // the sender may have no clients, and so not notice it
		want = min(want, max(int(m.Need), yieldingGrantBytes))
	}

	r.mu.Lock()
	r.credits.used -= done
	want = r.pacer.allowance(int(m.Need), want, bytesPerSec, time.Now())
	bytes := r.credits.give(q.From, int(m.Need), min(want, mutationBytesMax), h.opts.Now())
	r.mu.Unlock()
	response.Bytes = uint32(bytes)
	q.Reply(response)
}
