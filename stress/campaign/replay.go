package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/replay"
)

// catchUpMax is how long a replay may go on after the end of its schedule, if it has fallen behind.
const catchUpMax = 100 * time.Hour

// Replay sends the requests of a plan as a load, and writes its reports. s starts from classic.Replay. speed multiplies
// the recorded pace; with 0, s.Rate.Threads requests are always in flight. The result is nil if the load did not start.
func Replay(
	ctx context.Context, s *classic.Settings, env Env, plan *replay.Plan, speed float64,
) (*stress.Result, error) {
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
	load, err := c.startReplay(ctx, plan, replay.Selection{})
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(load.Close(), err) }()

	for _, k := range plan.Kinds {
		if k.Requests > 0 {
			c.legend = append(c.legend, k.Name+" is "+k.Statement)
		}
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

// startReplay connects, and makes a log the campaign's load. The caller must close the result.
func (c *Campaign) startReplay(
	ctx context.Context, plan *replay.Plan, selection replay.Selection,
) (*replay.Load, error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	if err := c.ready(ctx); err != nil {
		return nil, err
	}
	load, err := replay.NewLoad(ctx, plan, selection, c.conn)
	if err != nil {
		return nil, fmt.Errorf("prepare the statements: %w", err)
	}

	c.replayed = load
	if len(c.tokens) > 0 {
		c.discovery.keyspace = load.Keyspace()
	}
	if err := c.discovery.readRing(ctx, c.conn, &c.topology); err != nil {
		return nil, errors.Join(errors.New("cannot route requests to their replicas"), err, load.Close())
	}
	return load, nil
}

// Reads sends the logged reads of one table piece by piece, and prints nothing.
type Reads struct {
	campaign     *Campaign
	load         *replay.Load
	sent, failed int64
}

// failedReadsMax is the share of the reads that may fail, such as those of a rare statement that Helenus rejects.
const failedReadsMax = 0.01

// StartReads connects to the cluster. s starts from classic.Replay. The caller must close the result.
func StartReads(
	ctx context.Context, s *classic.Settings, env Env, plan *replay.Plan, selection replay.Selection,
) (*Reads, error) {
	c, err := open(s, env)
	if err != nil {
		return nil, err
	}
	load, err := c.startReplay(ctx, plan, selection)
	if err != nil {
		c.Close()
		return nil, err
	}
	return &Reads{campaign: c, load: load}, nil
}

// Send sends the next reads, which are fewer than count only at the end of the log. covered also includes the reads
// that the selected share has left out.
func (r *Reads) Send(ctx context.Context, count int64, inFlight int) (sent, covered int64, _ error) {
	cfg := r.campaign.config()
	cfg.Operations = uint64(count)
	r.campaign.setConcurrency(&cfg, inFlight)
	before := r.load.Covered()
	res, err := r.campaign.run(ctx, loadSpec{}, cfg)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return 0, 0, err
	}
	if res.Abandoned > 0 {
		return 0, 0, fmt.Errorf("%d reads got no response", res.Abandoned)
	}

	sent = res.Operations + res.ErrorCount()
	r.sent += sent
	r.failed += res.ErrorCount()
	// A few failures among the first reads do not show their share yet.
	if float64(r.failed) > max(failedReadsMax*float64(r.sent), 10) {
		return 0, 0, failure(ctx, res, nil)
	}
	if sent < count {
		err = r.load.Close()
	}
	return sent, r.load.Covered() - before, err
}

// HaveTokens reports whether the tokens of all reads so far are known, so that a Selection can sample them.
func (r *Reads) HaveTokens() bool { return len(r.campaign.tokens) > 0 && r.load.HasTokens() }

// Close stops reading the log, and closes the connections.
func (r *Reads) Close() {
	_ = r.load.Close() // Send reports an error that it has met
	r.campaign.Close()
}
