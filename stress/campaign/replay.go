package campaign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/internal/cql/proto"
	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/replay"
)

// catchUpMax is how long a replay may go on after the end of its schedule, if it has fallen behind.
const catchUpMax = 100 * time.Hour

// Replay sends the requests of a plan as a load, and writes its reports. speed multiplies the recorded pace; with 0,
// s.Rate.Threads requests are always in flight. The result is nil if the load did not start.
func Replay(
	ctx context.Context, s *classic.Settings, env Env, plan *replay.Plan, speed float64,
) (*stress.Result, error) {
	s.Mode.Version = int(proto.V5)
	s.Errors.Retries = 0 // a repeated write could be applied twice
	s.Errors.Ignore = true
	s.Partitions = plan.Requests
	c, err := open(s, env)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	res, err := c.replay(ctx, plan, speed)
	return res, c.logs.end(err)
}

func (c *Campaign) replay(ctx context.Context, plan *replay.Plan, speed float64) (_ *stress.Result, err error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	if err := c.ready(ctx); err != nil {
		return nil, err
	}
	load, err := replay.NewLoad(ctx, plan, c.conn)
	if err != nil {
		return nil, fmt.Errorf("prepare the statements: %w", err)
	}
	defer func() {
		if readErr := load.Close(); readErr != nil {
			err = fmt.Errorf("read the log: %w", readErr)
		}
	}()

	c.replayed = load
	for _, k := range plan.Kinds {
		if k.Requests > 0 {
			c.legend = append(c.legend, k.Name+" is "+k.Statement)
		}
	}
	if len(c.tokens) > 0 {
		c.discovery.keyspace = load.Keyspace()
	}
	if err := c.discovery.readRing(ctx, c.conn, &c.topology); err != nil {
		return nil, errors.Join(errors.New("cannot route requests to their replicas"), err)
	}

	cfg := c.config()
	cfg.Operations, cfg.Duration = uint64(plan.Requests), c.Duration
	if speed > 0 {
		c.Own.Shape = plan.Shape(speed)
		// A run ends with its shape, and would leave out the last requests if they were late.
		cfg.Shape = append(slices.Clone(c.Own.Shape), stress.Leg{For: catchUpMax})
	}
	c.setConcurrency(&cfg, c.Rate.Threads)
	res, err := c.measure(ctx, cfg)
	if n := load.UnsetValues(); n > 0 {
		fmt.Fprintf(c.out, "Sent %d empty values as unset, because Cassandra logs both alike\n", n)
	}
	return res, err
}
