package campaign

import (
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/stress"
	"helenus/stress/ops"
)

// silenceMax is how long a worker's reply may be overdue before the worker counts as lost.
const silenceMax = time.Minute

// worker is the coordinator's end of the connection to one of --clients; see worker.go for the protocol.
type worker struct {
	host    string
	conn    io.Closer
	orders  *gob.Encoder
	replies *gob.Decoder
}

// startWorkers starts a worker on each of --clients.
func (c *Campaign) startWorkers(ctx context.Context) (err error) {
	a := assignment{Args: c.Args, Workload: c.Workload, Files: c.files, Scratch: c.Scratch, Nodes: c.Nodes,
		Mode: c.Mode, Errors: c.Errors, Driver: c.Own.Driver}
	a.Nodes.Addresses, a.Nodes.File = c.addresses, ""
	if c.Preset != nil {
		a.Preset, err = json.Marshal(c.Preset)
		if err != nil {
			return err
		}
	}
	var g errgroup.Group
	for i, host := range c.Own.Clients {
		w, own := &worker{host: host}, a
		c.workers = append(c.workers, w)
		own.Share = ops.Share{Index: i, Count: len(c.Own.Clients)}
		g.Go(func() error {
			conn, err := c.env.Worker(ctx, host)
			if err != nil {
				return fmt.Errorf("start a worker on %s: %w", host, err)
			}
			w.conn = conn
			w.orders = gob.NewEncoder(conn)
			w.replies = gob.NewDecoder(conn)
			w.send(own)
			return nil
		})
	}
	return g.Wait()
}

func (c *Campaign) closeWorkers() {
	for _, w := range c.workers {
		if w.conn != nil {
			_ = w.conn.Close() // the worker stops when its input ends
		}
	}
}

// send ignores a failure, because the next receive then fails too, and has the cause.
func (w *worker) send(message any) { _ = w.orders.Encode(message) }

// receive returns the next reply, which is due within the given time.
func (w *worker) receive(due time.Duration) (r reply, err error) {
	timer := time.AfterFunc(due+silenceMax, func() { _ = w.conn.Close() })
	err = w.replies.Decode(&r)
	if !timer.Stop() {
		err = errors.New("it stopped reporting")
	}
	switch {
	case err != nil:
		return r, fmt.Errorf("lost the worker on %s, so the run has no result: %w", w.host, err)
	case r.Error != "":
		return r, fmt.Errorf("worker on %s: %s", w.host, r.Error)
	}
	return r, nil
}

// orderFor returns one worker's part of a run.
func orderFor(share ops.Share, load loadSpec, cfg *stress.Config) (*runOrder, error) {
	nodes := len(cfg.Addresses)
	count := float64(share.Count)
	o := &runOrder{
		Load:        load,
		Connections: nodes * int(max(share.Of(uint64(cfg.Connections/nodes)), 1)),
		InFlight:    int(max(share.Of(uint64(cfg.InFlight)), 1)),
		Rate:        share.Of(cfg.Rate),
		Operations:  share.Of(cfg.Operations),
		Duration:    cfg.Duration,
		Interval:    cmp.Or(max(cfg.Interval, 0), time.Second), // intervals also show that the worker is alive
	}
	for _, l := range cfg.Shape {
		o.Shape = append(o.Shape, stress.Leg{For: l.For, From: l.From / count, To: l.To / count})
	}
	for _, limit := range []uint64{cfg.Rate, cfg.Operations} {
		if limit > 0 && share.Of(limit) == 0 { // which would mean no limit
			return nil, fmt.Errorf("cannot divide %d operations among %d clients; use fewer", limit, share.Count)
		}
	}
	return o, nil
}

// runOnWorkers is stress.Run on all workers at once. There is no result unless every worker has delivered its own.
func (c *Campaign) runOnWorkers(ctx context.Context, load loadSpec, cfg *stress.Config) (*stress.Result, error) {
	if err := c.prepareWorkers(ctx, load, cfg); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}

	if cfg.Begin != nil {
		cfg.Begin()
	}
	for _, w := range c.workers {
		w.send(order{})
	}

	running, stop := context.WithCancel(ctx)
	var stopper sync.WaitGroup
	stopper.Go(func() {
		select {
		case <-running.Done():
		case <-cfg.Stop:
		}
		for _, w := range c.workers {
			w.send(order{Stop: true})
		}
	})

	results, err := c.collect(cfg, stop)
	stop()
	stopper.Wait()
	if err != nil {
		return nil, err
	}

	if cfg.End != nil {
		cfg.End()
	}
	res := stress.Merge(results)
	res.Interrupted = ctx.Err() != nil
	return res, nil
}

// prepareWorkers orders a run, and waits until every worker is ready to start it.
func (c *Campaign) prepareWorkers(ctx context.Context, load loadSpec, cfg *stress.Config) error {
	defer context.AfterFunc(ctx, c.closeWorkers)()
	for i, w := range c.workers {
		o, err := orderFor(ops.Share{Index: i, Count: len(c.workers)}, load, cfg)
		if err != nil {
			return err
		}
		w.send(order{Run: o})
	}
	for _, w := range c.workers {
		if _, err := w.receive(0); err != nil {
			return err
		}
	}
	return nil
}

// collect merges the workers' intervals, one from each at a time, until all have sent their results.
func (c *Campaign) collect(cfg *stress.Config, stop func()) ([]*stress.Result, error) {
	results := make([]*stress.Result, len(c.workers))
	merged := stress.Interval{}
	c.clientLoad = ClientLoad{}

	for {
		var round []*stress.Interval
		for i, w := range c.workers {
			if results[i] != nil {
				continue
			}
			r, err := w.receive(cfg.Interval)
			switch {
			case err != nil:
				return nil, err
			case r.Interval != nil:
				round = append(round, r.Interval)
			case r.Result == nil || r.Result.Interrupted:
				return nil, fmt.Errorf("the worker on %s was interrupted, so the run has no result", w.host)
			case r.Busy >= c.clientLoad.Busy:
				c.clientLoad = ClientLoad{"the client " + w.host, r.Busy}
			}
			results[i] = r.Result
		}

		if len(round) == 0 {
			return results, nil
		}

		merged = merged.Next(round)
		if cfg.Progress != nil && cfg.Interval > 0 {
			cfg.Progress(merged)
		}
		if cfg.StopOnError && merged.Errors > 0 {
			stop()
		}
	}
}
