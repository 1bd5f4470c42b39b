package campaign

import (
	"context"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/ops"
	"helenus/stress/preset"
)

// The protocol of --clients is a gob stream in each direction, between two programs of the same version. The
// coordinator sends one assignment, and then orders:
//
//	order{Run}  ->  reply{}, once the worker has connected to the nodes
//	order{}     ->  reply{Interval} once per interval, and finally reply{Result}
//	order{Stop}     ends the run early
//
// A worker stops as soon as its input ends.

// assignment is what a worker needs to build its share of the coordinator's loads.
type assignment struct {
	Args     []string          // the cassandra-stress command line
	Preset   []byte            // or else a preset.Config, as JSON
	Workload *classic.Workload // or else this
	Files    map[string][]byte // the profiles
	Scratch  classic.Scratch
	Nodes    classic.Nodes
	Mode     classic.Mode
	Errors   classic.Errors
	Driver   string
	Share    ops.Share
}

type order struct {
	Run  *runOrder
	Stop bool
}

// runOrder is a worker's part of a stress.Config.
type runOrder struct {
	Load                  loadSpec
	Connections, InFlight int
	Rate, Operations      uint64
	Shape                 []stress.Leg
	Duration, Interval    time.Duration
}

type reply struct {
	Interval *stress.Interval
	Result   *stress.Result
	Busy     float64 // with Result, the busy fraction of the worker's CPUs
	Error    string
}

// Work reads a coordinator's orders from in, runs their loads, and writes the replies to out. It returns at the end of
// the input. env.Driver is used only if the coordinator asks for gocql.
func Work(ctx context.Context, env Env, in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	decoder := gob.NewDecoder(in)
	replies := gob.NewEncoder(out)
	var a assignment
	if err := decoder.Decode(&a); err != nil {
		return fmt.Errorf("read the coordinator's assignment: %w", err)
	}

	orders := make(chan order)
	go func() {
		defer cancel()
		for o := (order{}); decoder.Decode(&o) == nil; o = (order{}) {
			select {
			case orders <- o:
			case <-ctx.Done():
				return
			}
		}
	}()

	c := &Campaign{env: env, out: io.Discard, files: a.Files}
	defer c.Close()
	failure := c.accept(ctx, &a)

	for {
		select {
		case <-ctx.Done():
			return nil
		case o := <-orders:
			if o.Run == nil {
				continue // a Stop that arrived after the end of its run
			}

			var last reply
			if failure == nil {
				last, failure = c.obey(ctx, o.Run, orders, replies)
			}
			if failure != nil {
				last = reply{Error: failure.Error()}
			}
			if err := replies.Encode(last); err != nil {
				return err
			}
		}
	}
}

// accept adopts the coordinator's settings and connects. The coordinator has already created the tables.
func (c *Campaign) accept(ctx context.Context, a *assignment) (err error) {
	switch {
	case a.Preset != nil:
		cfg := new(preset.Config)
		err = json.Unmarshal(a.Preset, cfg)
		c.Settings = classic.Preset(cfg)
	case a.Workload != nil:
		c.Settings, err = a.Workload.Settings()
	default:
		c.Settings, err = classic.Parse(a.Args)
	}
	if err != nil {
		return err
	}

	c.Nodes = a.Nodes
	c.Mode = a.Mode
	c.Errors = a.Errors
	c.Scratch = a.Scratch
	c.Population.Share = a.Share
	c.env.Err = io.Discard
	if a.Driver != "gocql" {
		c.env.Driver = nil
	}

	if err := c.readProfiles(); err != nil {
		return err
	}
	if err := c.connect(ctx); err != nil {
		return err
	}
	return c.readTables(ctx)
}

// obey runs one load and returns the last reply. It ignores errors in sending replies, because the input then ends too.
func (c *Campaign) obey(ctx context.Context, o *runOrder, orders <-chan order, replies *gob.Encoder) (reply, error) {
	cfg := c.config()
	stop := make(chan struct{})
	cfg.Connections = o.Connections
	cfg.InFlight = o.InFlight
	cfg.Depth = (o.InFlight + o.Connections - 1) / o.Connections
	cfg.Rate = o.Rate
	cfg.Operations = o.Operations
	cfg.Shape = o.Shape
	cfg.Duration = o.Duration
	cfg.Interval = o.Interval
	cfg.Stop = stop

	running, end := context.WithCancel(ctx)
	defer end()
	await := func() {
		select {
		case <-orders:
		case <-running.Done():
		}
	}
	cfg.Begin = func() {
		_ = replies.Encode(reply{})
		await()
		go func() { await(); close(stop) }()
	}
	cfg.End = func() { end(); <-stop } // so that the next order goes to Work
	cfg.Progress = func(i stress.Interval) { _ = replies.Encode(reply{Interval: &i}) }

	busyBefore, allBefore := processorTime(c.env.Read)
	res, err := c.run(ctx, o.Load, cfg)
	if busy, all := processorTime(c.env.Read); all > allBefore {
		c.clientLoad.Busy = max(c.clientLoad.Busy, (busy-busyBefore)/(all-allBefore))
	}
	return reply{Result: res, Busy: c.clientLoad.Busy}, err
}
