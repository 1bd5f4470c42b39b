package stress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"helenus/internal/cql/proto"
)

// Config describes a run: the load, the nodes to send it to, the rate and the duration.
type Config struct {
	Load Load
	// Addresses are the nodes as host:port. Connections are assigned to them round-robin.
	Addresses []string
	// Dial opens a connection. If nil, TCP is used.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	Connections int
	Depth       int // maximum requests in flight per connection
	// InFlight is the maximum number of operations in flight; 0 means Connections*Depth. A closed loop always has that
	// many running. An open loop allocates memory for an operation only when all existing ones are busy.
	InFlight int
	// Rate, in operations per second, makes the run an open loop: operations start on schedule whether or not earlier
	// ones have completed, up to InFlight. 0 means a closed loop, which keeps InFlight operations running at all times.
	Rate uint64
	// Shape describes a rate that varies over time, as a sequence of periods. It is an alternative to Rate, and also
	// makes the run an open loop. The run ends when the last period does.
	Shape []Leg
	// Operations and Duration limit the run. Without a Shape, at least one must be positive.
	Operations uint64
	Duration   time.Duration

	LZ4                bool
	Username, Password string
	Version            proto.Version // protocol version; 0 means the highest that the node supports

	// Retries is how many times a failed operation is retried. Latency is measured from the first attempt.
	Retries int
	// StopOnError ends the run when an operation fails after all its retries.
	StopOnError bool
	// Reconnect replaces closed connections, and lets the run start while some nodes are down.
	Reconnect bool
	// Ring routes each operation to a replica. If nil, operations are spread evenly over all connections.
	Ring *Ring
	// Discover, if set, returns the current Addresses and Ring. The run calls it every few seconds, and follows their
	// changes. After an error, it keeps what it has.
	Discover func(ctx context.Context) (addresses []string, ring *Ring, err error)

	// Driver creates an alternative client to send the requests. If nil, the run's own connections send them.
	Driver func(cfg *Config) (Driver, error)

	// Closing Stop ends the run early. Unlike canceling the context, it does not mark the result as interrupted.
	Stop <-chan struct{}
	// Begin and End, if set, are called just before the first operation starts and after the last one completes.
	// Opening and closing connections falls outside that period.
	Begin, End func()
	// Progress is called once per Interval, from one of the run's goroutines.
	Interval time.Duration
	Progress func(Interval)
	// LastInterval makes the run call Progress once more at its end, for the final, partial interval.
	LastInterval bool
	// StallTimeout ends the run if requests are outstanding and no response arrives for this long. 0 means 30 s.
	StallTimeout time.Duration
	// Sleep waits for the next scheduled operation. The default is accurate to a few microseconds.
	Sleep func(time.Duration)
}

const (
	inFlightMax         = 1 << 17
	depthMax            = 1 << 15 // the number of stream IDs on a connection
	rateMax             = 1 << 32
	stallTimeoutDefault = 30 * time.Second
	durationLimit       = 1000 * time.Hour
)

// Check validates the configuration and fills in defaults.
func (c *Config) Check() error {
	inFlight := cmp.Or(c.InFlight, c.Connections*c.Depth)
	switch {
	case len(c.Addresses) == 0:
		return errors.New("no nodes to send load to")
	case c.Connections < 1 || c.Depth < 1 || c.Depth > depthMax || c.Connections > inFlightMax/c.Depth:
		return fmt.Errorf("%d connections with %d in flight: both must be positive, with at most %d each "+
			"and %d in total",
			c.Connections, c.Depth, depthMax, inFlightMax)
	case c.InFlight < 0 || c.InFlight > c.Connections*c.Depth:
		return fmt.Errorf("%d operations in flight do not fit on %d connections with %d each", c.InFlight,
			c.Connections, c.Depth)
	case c.Rate > rateMax:
		return fmt.Errorf("rate %d exceeds the maximum of %d operations per second", c.Rate, uint64(rateMax))
	case c.Duration < 0 || c.Duration > durationLimit:
		return fmt.Errorf("duration %s must be between 0 and %s", c.Duration, durationLimit)
	case c.Operations == 0 && c.Duration == 0 && len(c.Shape) == 0:
		return errors.New("the run has no end: set a number of operations or a duration")
	case c.Rate > 0 && len(c.Shape) > 0:
		return errors.New("cannot use both a rate and a shape")
	}
	if err := checkLegs(c.Shape); err != nil {
		return err
	}

	if c.Dial == nil {
		c.Dial = dialTCP
	}
	c.InFlight = inFlight
	if c.StallTimeout <= 0 {
		c.StallTimeout = stallTimeoutDefault
	}
	return nil
}
