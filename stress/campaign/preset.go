package campaign

import (
	"context"
	"fmt"

	"helenus/stress"
	"helenus/stress/classic"
)

// RunPreset runs the built-in Workload of cfg, whose table must exist. The argument s is classic.Preset(cfg). Like Run,
// it discovers the cluster and sends each operation to a replica. Failed operations do not end the load; they are
// counted in the result, which is nil only if the load did not start.
func RunPreset(ctx context.Context, s *classic.Settings, env Env, cfg stress.Config) (*stress.Result, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	c, err := Start(ctx, s, env)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	run, nodes := c.config(), len(c.addresses)
	run.Workload, run.Consistency, run.Unprepared, run.NoVerify = cfg.Workload, cfg.Consistency, cfg.Unprepared,
		cfg.NoVerify
	run.Operations, run.Duration, run.Rate = cfg.Operations, cfg.Duration, cfg.Rate
	// Every node gets the same number of connections. Round down, because fewer connections batch more requests.
	run.Connections, run.InFlight = max(cfg.Connections/nodes, 1)*nodes, cfg.InFlight
	run.Depth = (run.InFlight + run.Connections - 1) / run.Connections
	fmt.Fprintf(c.out, "Running with %d requests in flight\n", run.InFlight)
	return c.measure(ctx, run)
}
