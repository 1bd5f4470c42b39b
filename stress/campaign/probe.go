package campaign

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"helenus/stress"
	"helenus/stress/capacity"
)

// Operations lists the kinds of operation in the load.
func (c *Campaign) Operations() (kinds []capacity.Operation, err error) {
	l, err := c.load(loadSpec{})
	if err != nil {
		return nil, err
	}
	for i, name := range l.Kinds() {
		kinds = append(kinds, capacity.Operation{Name: name, Reads: l.Reads(i)})
	}
	return kinds, nil
}

// PartitionSize estimates the mean number of rows and bytes in a partition of the first profile.
func (c *Campaign) PartitionSize(ctx context.Context) (rows, bytes float64, err error) {
	s, err := c.samplePartitions(ctx, c.targets[0].table)
	return s.rows, s.bytes, err
}

// Probe runs the load as a closed loop, and prints nothing. A failed operation or an interruption is an error.
func (c *Campaign) Probe(ctx context.Context, inFlight int) (*stress.Result, ClientLoad, error) {
	cfg := c.config()
	cfg.Duration, cfg.Operations = c.Duration, math.MaxInt64
	c.setConcurrency(&cfg, inFlight)
	res, err := c.run(ctx, loadSpec{Partitions: c.Partitions}, cfg)
	if err = cmp.Or(ctx.Err(), err); err == nil && len(res.Samples) > 0 {
		err = fmt.Errorf("%d operations failed, such as: %s", res.ErrorCount(), res.Samples[0])
	}
	return res, c.clientLoad, err
}
