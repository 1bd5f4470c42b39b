// Package lifecycle owns a node's client listeners and its operating mode.
//
// A node goes from Starting to Serving. From there it can become Draining and then Drained (ctl drain), Stopped (a disk
// failure policy) or Decommissioned; only a restart leaves those modes, and the admin API stays available in all of
// them. While the node is Serving, an operator or the health monitor can close and reopen the listeners.
package lifecycle

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Net opens a port.
type Net interface {
	Listen(ctx context.Context, address string) (net.Listener, error)
}

// Server serves clients until ctx is done.
type Server interface {
	Run(ctx context.Context, ln net.Listener) error
}

// Advertiser tells peers whether this node serves clients. *health.Monitor implements it.
type Advertiser interface {
	// Advertise updates this node's gossip state.
	Advertise()
	// Announce also sends it to all peers at once, without waiting.
	Announce()
}

// Options configure a Service.
type Options struct {
	Self         helenus.HostID
	Generation   int64 // identifies this run of the process
	States       meta.Source
	Net          Net
	CQL, Thrift  Port
	Store        interface{ Drain(context.Context) error } // Drain refuses further writes and flushes all memtables
	Peers        interface{ Leave() }                      // Leave tells them that this node is going down, and finishes their requests
	Troubled     func()                                    // signals that Suspended has changed
	Exit         func()                                    // makes the node shut down
	AdminAddress string                                    // for the log
	Started      time.Time
	Now          func() time.Time
	Log          *slog.Logger
}

// Service switches a node's client listeners on and off. Lock order: switching, then listener.mu.
type Service struct {
	opts          Options
	cql, thrift   *listener
	begun         atomic.Bool                 // startup is complete
	draining      atomic.Pointer[report.Mode] // the mode after Serving; nil until then
	suspendReason atomic.Pointer[error]       // the reason given to Suspend
	exiting       chan struct{}               // signals that the node is to drain and exit

	switching checked.Mutex // held while a listener is closed or reopened
}

// New returns a Service in mode Starting.
func New(opts Options) *Service {
	return &Service{opts: opts, exiting: make(chan struct{}, 1),
		// The messages are Cassandra's, because tools such as Testcontainers wait for them.
		cql: &listener{Port: opts.CQL, name: "native transport", setting: "native_transport_port",
			message: "Starting listening for CQL clients", opened: make(chan opened)},
		thrift: &listener{Port: opts.Thrift, name: "Thrift server", setting: "rpc_port",
			message: "Listening for thrift clients", opened: make(chan opened)},
	}
}

// Handlers returns the operations that switch the listener, drain the node and stop it.
func (s *Service) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.StatusBinary.By(s.cql.status),
		operation.SwitchBinary.By(s.switcher(s.cql)),
		operation.StatusThrift.By(s.thrift.status),
		operation.SwitchThrift.By(s.switcher(s.thrift)),
		operation.Drain.By(s.drain),
		operation.StopDaemon.By(s.stopDaemon),
	}
}

// leaveGracePeriod is how long a decommissioned node keeps serving, while its clients learn from other nodes that it
// has left.
const leaveGracePeriod = 2 * time.Second

// WhileMember returns a context that is cancelled shortly after this node has left the cluster. The mode is
// Decommissioned by then.
func (s *Service) WhileMember(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		if _, err := meta.Await(ctx, s.opts.States,
			func(state *meta.State) bool { return state.Node(s.opts.Self) == nil }); err == nil {
			s.draining.Store(new(report.Decommissioned))
			s.opts.Log.Info("this node has left the cluster; stop it and remove its data")
			pause.For(ctx, leaveGracePeriod)
		}
	}()
	return ctx, cancel
}

// Suspended returns the reason last given to Suspend, or nil.
func (s *Service) Suspended() error {
	if reason := s.suspendReason.Load(); reason != nil {
		return *reason
	}
	return nil
}

// Serve opens the client ports and serves them until ctx is done.
func (s *Service) Serve(ctx context.Context, peers Advertiser) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, l := range s.listeners() {
		g.Go(func() error { return l.run(ctx, peers, s.opts.Log) })
	}
	g.Go(func() error {
		s.exitWhenAsked(ctx)
		return nil
	})
	g.Go(func() error {
		err := s.start(ctx, peers)
		if ctx.Err() == nil { // otherwise the node is shutting down
			return err
		}
		return nil
	})
	return g.Wait()
}

func (s *Service) listeners() []*listener { return []*listener{s.cql, s.thrift} }

// start opens the CQL port last, because whoever sees it open takes the startup for complete.
func (s *Service) start(ctx context.Context, peers Advertiser) error {
	s.switching.Lock()
	defer s.switching.Unlock()
	for _, l := range []*listener{s.thrift, s.cql} {
		if l.StartsOff {
			continue
		}
		if err := l.open(ctx, s.opts.Net); err != nil {
			return err
		}
	}
	s.begun.Store(true)
	if s.cql.StartsOff {
		peers.Advertise()
		s.opts.Log.Info("not serving clients, because start_native_transport is false; use ctl enablebinary")
	}
	s.opts.Log.Info("Startup complete", "admin", s.opts.AdminAddress, "host_id", s.opts.Self.String(),
		"took", s.opts.Now().Sub(s.opts.Started))
	return nil
}

// hasStarted becomes true at the moment when the CQL port opens. Any earlier, and the port would seem to be disabled.
func (s *Service) hasStarted() bool { return s.ServesClients() || s.begun.Load() }

// Address returns the address at which CQL clients are served, or "" if they are not.
func (s *Service) Address() string { return s.cql.bound() }

// ThriftAddress is like Address for Thrift clients.
func (s *Service) ThriftAddress() string { return s.thrift.bound() }

// ServesClients reports whether the CQL port is open.
func (s *Service) ServesClients() bool { return s.Address() != "" }

// switcher implements ctl enablebinary and disablebinary, or enablethrift and disablethrift.
func (s *Service) switcher(l *listener) func(context.Context, report.Switch) (report.Service, error) {
	return func(ctx context.Context, r report.Switch) (report.Service, error) {
		s.switching.Lock()
		defer s.switching.Unlock()
		if !r.On && s.Mode() != report.Starting {
			l.suspended = false
			l.close()
			return report.Service{}, nil
		}
		if err := s.CheckServing(); err != nil {
			return report.Service{}, err
		}
		if err := l.open(ctx, s.opts.Net); err != nil {
			return report.Service{}, report.Errorf(report.Conflict, "%s", err.Error())
		}
		return l.status(ctx, report.Empty{})
	}
}

// Suspend stops serving clients, and shows the reason in ctl status. A nil reason resumes serving, except on a port
// that an operator has disabled meanwhile. It is idempotent.
func (s *Service) Suspend(ctx context.Context, reason error) {
	if reason == nil && s.suspendReason.Load() == nil {
		return
	}
	s.switching.Lock()
	defer s.switching.Unlock()
	defer s.opts.Troubled()
	if reason == nil {
		s.resumeLocked(ctx)
		return
	}
	s.suspendReason.Store(&reason)
	var closing sync.WaitGroup
	for _, l := range s.listeners() {
		if !l.suspended && l.bound() != "" {
			s.opts.Log.Error("suspending the "+l.name, "reason", reason)
			l.suspended = true
			closing.Go(l.close)
		}
	}
	closing.Wait()
}

func (s *Service) resumeLocked(ctx context.Context) {
	for _, l := range s.listeners() {
		if l.suspended && s.Mode() == report.Serving {
			if err := l.open(ctx, s.opts.Net); err != nil {
				s.opts.Log.Error("cannot resume the "+l.name+"; retrying", "error", err)
				return
			}
		}
		l.suspended = false
	}
	s.suspendReason.Store(nil)
}

// closeListeners returns when the connections of all listeners have drained.
func (s *Service) closeListeners() {
	var closing sync.WaitGroup
	for _, l := range s.listeners() {
		closing.Go(l.close)
	}
	closing.Wait()
}

// Mode returns the node's operating mode.
func (s *Service) Mode() report.Mode {
	if m := s.draining.Load(); m != nil {
		return *m
	}
	if !s.hasStarted() {
		return report.Starting
	}
	return report.Serving
}

// CheckServing returns an error unless the mode is Serving.
func (s *Service) CheckServing() error {
	switch mode := s.Mode(); mode {
	case report.Serving:
		return nil
	case report.Starting:
		return errNotServing()
	default:
		return report.Errorf(report.Conflict, "the node is %s: restart it", mode)
	}
}

// drain stops serving clients, tells peers that this node is going down, and flushes all memtables, so that the next
// start has no commit log to replay.
func (s *Service) drain(ctx context.Context, _ report.Empty) (report.Empty, error) {
	s.switching.Lock()
	defer s.switching.Unlock()
	switch s.Mode() {
	case report.Starting:
		// A node that is starting cannot be drained, because the startup would open the listener right afterwards.
		return report.Empty{}, errNotServing()
	case report.Drained:
		return report.Empty{}, nil
	}
	draining, drained := report.Draining, report.Drained
	s.draining.Store(&draining)
	s.opts.Log.Info("draining")
	s.closeListeners()
	s.opts.Peers.Leave()
	if err := s.opts.Store.Drain(ctx); err != nil {
		return report.Empty{}, err
	}
	s.draining.Store(&drained)
	s.opts.Log.Info("drained: the node can be stopped", "mode", "DRAINED") // ccm waits for this word
	return report.Empty{}, nil
}

// exitDelay delays the shutdown, so that the response to stopdaemon can be sent.
const exitDelay = 100 * time.Millisecond

// Halt stops serving clients and peers, and sets the mode to Stopped. It does nothing and returns false unless the mode
// was Serving.
func (s *Service) Halt() bool {
	s.switching.Lock()
	defer s.switching.Unlock()
	if s.Mode() != report.Serving {
		return false
	}
	stopped := report.Stopped
	s.draining.Store(&stopped)
	s.closeListeners()
	s.opts.Peers.Leave()
	return true
}

// errNotServing is the error of a node that is still starting.
func errNotServing() error {
	return report.Errorf(report.Overloaded, "the node does not serve clients yet")
}

// stopDaemon shuts the node down as SIGTERM would, or drains it first.
func (s *Service) stopDaemon(_ context.Context, r report.StopRequest) (report.Empty, error) {
	if r.Generation != 0 && r.Generation != s.opts.Generation {
		return report.Empty{}, nil
	}
	s.opts.Log.Info("shutting down at an operator's request", "drain", r.Drain)
	mode := s.Mode()
	// The mode changes before the response, so that no maintenance counts on this node afterwards.
	s.draining.CompareAndSwap(nil, new(report.Draining))
	if !r.Drain || mode == report.Starting || mode == report.Decommissioned {
		time.AfterFunc(exitDelay, s.opts.Exit)
		return report.Empty{}, nil
	}
	select {
	case s.exiting <- struct{}{}:
	default:
	}
	return report.Empty{}, nil
}

// exitWhenAsked drains the node and exits, once stopDaemon asks for that. It does not depend on that request, because a
// node that stayed drained would be down, and no supervisor would restart it.
func (s *Service) exitWhenAsked(ctx context.Context) {
	select {
	case <-s.exiting:
	case <-ctx.Done():
		return
	}
	pause.For(ctx, exitDelay)
	ctx, cancel := context.WithTimeout(ctx, operation.Drain.Spec.Deadline)
	defer cancel()
	if _, err := s.drain(ctx, report.Empty{}); err != nil {
		s.opts.Log.Warn("exiting without a complete drain; the next start replays the commit log", "error", err)
	}
	s.opts.Exit()
}
