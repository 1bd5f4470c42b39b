package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// A replica that has almost none of a table, as after a disk replacement, first streams the SSTables of another
// replica. Row-level repair would send all that data through the commit log and the memtable.

const (
	copyBytesMin     = 16 << 20         // smaller tables are repaired row by row
	copySizeRatio    = 10               // the source must have this many times more data
	copyPollInterval = 20 * time.Second // the receiver reports its progress this often
)

// Copy describes SSTables that a replica streams from another one.
type Copy struct {
	From   helenus.HostID
	Table  schema.TableID
	Ranges []token.Range
	// Keep reports whether the copy is still wanted.
	Keep func(*meta.State) bool
	// Total is called with each increase of the expected bytes, and Done with the bytes received.
	Total, Done func(bytes int64)
}

// copying is a Copy in progress on this node.
type copying struct {
	keep        func(*meta.State) bool
	ended       chan struct{}
	total, done atomic.Int64
	err         error // valid once ended is closed
}

// copyRequest asks a node to stream a table's ranges from another one. The sender repeats it to poll for the result.
type copyRequest struct {
	about
	From   helenus.HostID
	Ranges []token.Range
}

// AppendTo implements wire.Message.
func (r *copyRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *copyRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Ranges, token.Range.TrulyWraps) {
		return errors.New("repair: copy request has a range that wraps around the ring")
	}
	return nil
}

// copyState is the response to a copyRequest.
type copyState struct {
	Ended       bool
	Done, Total int64 // bytes
}

// AppendTo implements wire.Message.
func (s *copyState) AppendTo(dst []byte) []byte { return codec.Append(dst, s) }

// Decode implements wire.Message.
func (s *copyState) Decode(b []byte) error { return codec.Decode(b, s) }

// holdings are the size estimates of one table: for each replica, one for each of some ranges.
type holdings []sizeResponse

// totals returns each replica's bytes.
func (h holdings) totals() []int64 {
	out := make([]int64, len(h))
	for i := range h {
		for _, s := range h[i].Sizes {
			out[i] += s.Bytes
		}
	}
	return out
}

// lacking returns the ranges in which a replica has almost none of the source's data, and the source's bytes in them.
// It judges each range separately, so that an interrupted copy continues with the rest.
func (h holdings) lacking(replica, source int, ranges []token.Range) (out []token.Range, bytes int64) {
	for i, s := range h[source].Sizes {
		if h[replica].Sizes[i].Bytes <= s.Bytes/copySizeRatio {
			out = append(out, ranges[i])
			bytes = bytes + s.Bytes
		}
	}
	return out, bytes
}

// streamToEmptyReplicas makes replicas stream the ranges in which they are nearly empty from the fullest replica. A
// replica qualifies only if both its size estimates for those ranges and its hashed bytes in the next segment are
// small. The estimates alone are not enough, because the source's SSTables may be full of expired or deleted data. It
// reports whether streaming was attempted, in which case the caller must compare the segment again.
func (se *session) streamToEmptyReplicas(
	ctx context.Context, w *tableWork, responses []hashResponse,
) (done bool, err error) {
	// Streaming would change the replicas, which a preview or a comparison of sources must not do. An unregistered
	// session may not stream either, because a stream does not end with the session's epoch.
	if se.spec.Preview || se.about.comparesSources() || se.spec.Unregistered {
		return false, nil
	}

	byBytes := func(a, b hashResponse) int { return cmp.Compare(a.Bytes, b.Bytes) }
	least, most := slices.MinFunc(responses, byBytes), slices.MaxFunc(responses, byBytes)
	if w.streamed || least.Bytes >= most.Bytes/copySizeRatio {
		return false, nil
	}

	table := w.table.ID
	var ahead []token.Range
	for i := range w.left {
		ahead = w.left[i].appendRanges(ahead)
	}
	_, held, err := se.sizes(ctx, table, ahead)
	if err != nil {
		return false, err
	}

	totals := held.totals()
	fullest := slices.Index(totals, slices.Max(totals))
	var empty []int
	var lacking [][]token.Range
	for i := range held {
		if responses[i].Bytes >= responses[fullest].Bytes/copySizeRatio || !se.receives(i) {
			continue
		}
		if ranges, bytes := held.lacking(i, fullest, ahead); bytes >= int64(se.repairs.opts.CopyBytes) {
			empty, lacking = append(empty, i), append(lacking, token.Normalize(ranges))
		}
	}
	if len(empty) == 0 {
		return false, nil
	}

	w.streamed = true
	err = inParallel(len(empty), func(i int) error {
		to := se.to[empty[i]]
		se.trace("%s is nearly empty and streams the SSTables of %s", to.Addr.Addr(), se.to[fullest].Addr.Addr())
		err := se.copy(ctx, to, &copyRequest{about: se.of(table), From: se.to[fullest].ID, Ranges: lacking[i]})
		// A failed copy can be ignored only because the caller compares the segment again, and sends whatever is still
		// missing as rows.
		if err != nil && ctx.Err() == nil {
			se.repairs.opts.Log.Warn("SSTable streaming failed, falling back to row-level repair", "node", to,
				"from", se.to[fullest], "error", err)
			return nil
		}
		return ctx.Err()
	})
	return err == nil, err
}

func (se *session) copy(ctx context.Context, to wire.Target, q *copyRequest) error {
	return se.repairs.askToCopy(ctx, to, q, func(doneBytes, totalBytes int64) {
		se.mu.Lock()
		se.result.CopiedBytes += doneBytes
		se.mu.Unlock()
		se.progress(doneBytes, totalBytes)
	})
}

// CopyBetween makes one member stream ranges of a table from another, outside of any repair, and waits for it. It fails
// if the replicas have changed since s.
func (r *Repairs) CopyBetween(
	ctx context.Context, s *meta.State, from, to helenus.HostID, table schema.TableID, ranges []token.Range,
) error {
	// The receiver identifies a copy by its encoded request. Including the time keeps it from mistaking this request
	// for an earlier one whose result it still has.
	q := &copyRequest{about: about{Epoch: s.Epoch, Now: r.opts.Now().Unix(), Table: table}, From: from, Ranges: ranges}
	return r.askToCopy(ctx, wire.Target{ID: to, Addr: s.Node(to).Broadcast}, q, func(int64, int64) {})
}

// askToCopy starts a copy on another node, and polls it until it ends. After each response it calls progress with the
// bytes that were added to the done and total counts since the previous one.
func (r *Repairs) askToCopy(
	ctx context.Context, to wire.Target, q *copyRequest, progress func(doneBytes, totalBytes int64),
) error {
	var last copyState
	for !last.Ended {
		var now copyState
		if err := ask(ctx, r, to, verbCopy, q, &now); err != nil {
			return err
		}
		progress(now.Done-last.Done, now.Total-last.Total)
		last = now
	}
	return nil
}

// wanted returns a predicate that reports whether a copy should continue. A copy for a repair continues while that
// repair is running. Any other copy continues until the replicas change.
func wanted(m about) func(*meta.State) bool {
	if m.ID == (meta.RepairID{}) {
		return func(s *meta.State) bool { return m.Epoch >= max(s.ReadersEpoch, s.WritersEpoch) }
	}
	return func(s *meta.State) bool { return s.Repair(m.ID) != nil }
}

// copy starts a copy to this node, or reports its progress.
func (r *Repairs) copy(ctx context.Context, q *wire.Request) (wire.Message, error) {
	m := q.Message.(*copyRequest)
	if r.opts.Copy == nil {
		return &copyState{Ended: true}, nil
	}
	one := r.copyOf(m)
	wait := time.NewTimer(copyPollInterval)
	defer wait.Stop()
	select {
	case <-one.ended:
		return &copyState{Ended: true, Done: one.done.Load(), Total: one.total.Load()}, one.err
	case <-wait.C:
		return &copyState{Done: one.done.Load(), Total: one.total.Load()}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// copyOf returns the copy for m, starting it if necessary. It also drops the copies that are no longer wanted.
func (r *Repairs) copyOf(m *copyRequest) *copying {
	name := string(m.AppendTo(nil))
	state := r.opts.Metadata.State()
	r.mu.Lock()
	defer r.mu.Unlock()
	for other, c := range r.copying {
		if !c.keep(state) {
			delete(r.copying, other)
		}
	}
	if one := r.copying[name]; one != nil {
		return one
	}
	// The copy is canceled once it is no longer wanted. Otherwise its SSTables could arrive after a later repair has
	// hashed this node, with old data that the repair time claims to be on all replicas.
	one := &copying{keep: wanted(m.about), ended: make(chan struct{})}
	r.copying[name] = one
	take := Copy{From: m.From, Table: m.Table, Ranges: m.Ranges,
		Keep:  one.keep,
		Total: func(n int64) { one.total.Add(n) }, Done: func(n int64) { one.done.Add(n) }}
	r.wg.Add(1) // This Add cannot race with Wait, because the counter still includes the calling handler.
	go func() {
		defer r.wg.Done()
		defer close(one.ended)
		defer func() { r.opts.Panics.Note(one.err, "repair") }()
		defer assert.Recover(&one.err)
		one.err = r.opts.Copy(r.ctx, take)
	}()
	return one
}
