package balance

import (
	"context"
	"errors"
	"io"
	"time"

	"helenus/balance"
	"helenus/ctl/cassandra/orchestrate"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/window"
)

// cassandraRun is ctl balance run on a Cassandra cluster.
type cassandraRun struct {
	c       *cli.Context
	cluster *orchestrate.Cluster
	pacing  orchestrate.Pacing
}

// openCassandra returns nil if the node at --host is not Cassandra. Otherwise it finishes the move of an interrupted
// run. The caller must close the result, even after an error.
func (b *balancing) openCassandra(
	ctx context.Context, r *report.BalanceRequest, background bool,
) (*cassandraRun, error) {
	if is, err := orchestrate.IsCassandra(ctx, b.c.Node()); !is {
		return nil, err
	}
	if background || r.LoadMax != 0 || b.goal.Cleanup == balance.CleanupDeferred {
		return nil, cli.Usagef("--background, --load-max and --cleanup deferred are not supported on Cassandra")
	}
	run := &cassandraRun{c: b.c, pacing: orchestrate.Pacing{Delay: time.Duration(r.DelaySeconds) * time.Second}}
	for _, text := range r.Windows {
		w, err := window.Parse(text)
		if err != nil {
			return nil, cli.Usagef("--window: %v", err)
		}
		run.pacing.Windows = append(run.pacing.Windows, w)
	}
	var err error
	if run.cluster, err = orchestrate.OpenFor(ctx, b.c); err != nil {
		return nil, err
	}
	return run, run.cluster.FinishMove(ctx)
}

func (r *cassandraRun) run(ctx context.Context, ring *balance.Ring, p *balance.Plan) error {
	result, err := r.cluster.Balance(ctx, ring, p, r.pacing)
	if errors.Is(err, orchestrate.ErrStale) {
		return cli.Exit(exitStale, err)
	}
	if err != nil {
		return err
	}
	return r.c.Print(result, func(w io.Writer) { printBalancing(w, result) })
}

// close does nothing if r is nil.
func (r *cassandraRun) close() {
	if r != nil {
		r.cluster.Close()
	}
}
