package balance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"helenus/balance"
	"helenus/ctl/cassandra/orchestrate"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/window"
)

// cassandraRun is ctl balance run on a Cassandra cluster.
type cassandraRun struct {
	cli     *cli.Context
	cluster *orchestrate.Cluster
	pacing  orchestrate.Pacing
}

// openCassandra returns nil if the node at --host is not Cassandra. Otherwise it finishes the move of an interrupted
// run. The caller must close the result, even after an error.
func (b *balancing) openCassandra(
	ctx context.Context, r *report.BalanceRequest, background bool,
) (*cassandraRun, error) {
	if is, err := orchestrate.IsCassandra(ctx, b.cli.AnyNode()); !is {
		return nil, err
	}
	if background || r.LoadMax != 0 || b.goal.Cleanup == balance.CleanupDeferred {
		return nil, cli.Usagef("--background, --load-max and --cleanup deferred are not supported on Cassandra")
	}
	if b.goal.BytesMax != "" {
		return nil, cli.Usagef("on Cassandra, use --max-bytes only with plan")
	}
	run := &cassandraRun{cli: b.cli, pacing: orchestrate.Pacing{Delay: time.Duration(r.DelaySeconds) * time.Second}}
	for _, text := range r.Windows {
		w, err := window.Parse(text)
		if err != nil {
			return nil, cli.Usagef("--window: %v", err)
		}
		run.pacing.Windows = append(run.pacing.Windows, w)
	}
	var err error
	run.cluster, err = orchestrate.OpenFor(ctx, b.cli)
	if err != nil {
		return nil, err
	}
	return run, run.cluster.FinishMove(ctx)
}

func (r *cassandraRun) run(ctx context.Context, ring *balance.Ring, p *balance.Plan) error {
	result, err := r.cluster.Balance(ctx, ring, p, r.pacing)
	if errors.Is(err, orchestrate.ErrOutdated) {
		return cli.Exit(exitOutdated, err)
	}
	if err != nil {
		return err
	}
	return r.cli.Print(result, func(w io.Writer) { printBalancing(w, result) })
}

// close does nothing if r is nil.
func (r *cassandraRun) close() {
	if r != nil {
		r.cluster.Close()
	}
}

// measureCassandra gives r the sizes that JMX offers, if n is Cassandra and the goal can use them. If that is optional,
// a failure is only noted.
func measureCassandra(ctx context.Context, n operation.Node, r *balance.Ring, g *balance.Goal, optional bool) error {
	if g.By != "" && g.By != balance.MeasureBytes && g.By != balance.MeasureTraffic {
		return nil
	}
	switch is, err := orchestrate.IsCassandra(ctx, n); {
	case err != nil:
		return err
	case !is, g.By == balance.MeasureTraffic:
		return nil
	}
	// A node's size says next to nothing about any one of its vnodes.
	r.Estimated = true
	if vnodes(r) || g.NeedsTokenShares() {
		return nil
	}
	switch err := orchestrate.Measure(ctx, n, r); {
	case err != nil && !optional:
		return fmt.Errorf("cannot measure the load: %w", err)
	case err != nil:
		r.Notes = append(r.Notes, "these are token shares: "+err.Error())
	case r.Sampled():
		r.Notes = append(r.Notes, "Cassandra reports sizes only per node, including data that awaits cleanup or "+
			"compaction, so all figures are estimates; a run measures again after each move")
	default:
		r.Notes = append(r.Notes, "too little data to measure, so token shares are balanced")
	}
	return nil
}
