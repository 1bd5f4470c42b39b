package ringops

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// progressInterval is how often a job polls the bytes streamed.
const progressInterval = 2 * time.Second

// withProgress runs work, and meanwhile updates p from measure.
func withProgress(
	ctx context.Context, p *job.Progress, measure func(context.Context) (done, total int64), work func() error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var all int64
	wg.Go(func() {
		for pause.For(ctx, progressInterval) {
			if done, total := measure(ctx); total > 0 {
				all = total
				p.Begin(total, "bytes")
				p.Set(done)
			}
		}
	})
	err := work()
	cancel()
	wg.Wait()
	if err == nil {
		p.Set(all)
	}
	return report.AsConflict(err)
}

// changeRing runs a callback that starts a movement and waits for it to end. Meanwhile changeRing reports the
// movement's progress to p. The job cannot be cancelled meanwhile. host is the member that moves, or zero for a change
// of replication.
func (a *Admin) changeRing(ctx context.Context, p *job.Progress, host helenus.HostID, change func() error) error {
	p.RefuseCancel("the cluster would keep moving the data. To abort the movement, run ctl movement abort")
	defer p.RefuseCancel("")
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return withProgress(ctx, p, a.copiedFor(host), change)
}

// changeSelf is changeRing for this node. It ends with a summary of the bytes that the receivers have counted.
func (a *Admin) changeSelf(ctx context.Context, p *job.Progress, change func() error) error {
	self := a.opts.Members.Self()
	watching, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var summary string
	release := a.opts.Mover.HoldDeparture() // only a member may query other nodes
	wg.Go(func() {
		defer release()
		moves := func(s *meta.State) bool { return s.Movement != nil && s.Movement.Changes(self) }
		begun, err := meta.Await(watching, a.opts.States, moves)
		if err != nil {
			return
		}
		_, _ = meta.Await(watching, a.opts.States, // fails only if the change is over
			func(s *meta.State) bool { return !moves(s) || s.Movement.Phase != meta.Copying })
		summary = a.streamed(ctx, begun)
	})
	err := a.changeRing(ctx, p, self, change)
	cancel()
	wg.Wait()
	if err == nil {
		p.SetSummary(summary)
	}
	return err
}

// streamed says how much was streamed for the movement in begun.
func (a *Admin) streamed(ctx context.Context, begun *meta.State) string {
	ctx, cancel := context.WithTimeout(ctx, 3*members.QueryTimeout)
	defer cancel()
	var receivers []helenus.HostID
	for _, ks := range begun.Copies() {
		for _, c := range ks.Copies {
			if !slices.Contains(receivers, c.To.HostID) {
				receivers = append(receivers, c.To.HostID)
			}
		}
	}
	bytes := int64(0)
	unknown := 0
	for _, id := range receivers {
		m, err := members.Query(ctx, a.opts.Members, id.String(), operation.Movement)
		if err == nil && m.Received != nil && m.Received.Began == uint64(begun.Movement.Began) {
			bytes += m.Received.Bytes
		} else {
			unknown++
		}
	}
	if unknown > 0 {
		return fmt.Sprintf("Streamed at least %s; %d of %d receivers have reported no total.", bytesize.Format(bytes),
			unknown, len(receivers))
	}
	return "Streamed " + bytesize.Format(bytes) + "."
}

// copiedFor returns a function that measures the bytes streamed by all nodes in the movement of host.
func (a *Admin) copiedFor(host helenus.HostID) func(context.Context) (done, total int64) {
	var receivers []report.Receiver
	copied := map[string]int64{} // the last report of each receiver, by host ID
	return func(ctx context.Context) (done, total int64) {
		s := a.opts.Members.State()
		if s.Movement == nil {
			return 0, 0
		}
		followsReplication := host == helenus.HostID{} && len(s.Movement.Before) > 0
		if !s.Movement.Changes(host) && !followsReplication {
			return 0, 0
		}
		if receivers == nil {
			receivers = a.estimate(ctx, s.Copies()).Receivers
		}
		for i := range receivers {
			r := &receivers[i]
			if !slices.ContainsFunc(s.Movement.Waits, func(id helenus.HostID) bool { return id.String() == r.HostID }) {
				copied[r.HostID] = r.Bytes
			} else if m, err := members.Query(ctx, a.opts.Members, r.HostID, operation.Movement); err == nil {
				copied[r.HostID], r.Bytes = m.DoneBytes, max(r.Bytes, m.TotalBytes)
			}
			done, total = done+copied[r.HostID], total+r.Bytes
		}
		return done, total
	}
}
