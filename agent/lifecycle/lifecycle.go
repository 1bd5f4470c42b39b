// Package lifecycle owns a node's CQL listener and its operating mode.
//
// A node goes from Starting to Serving. From there it can become Draining and then Drained (ctl drain), Stopped (a disk
// failure policy) or Decommissioned; only a restart leaves those modes, and the admin API stays available in all of
// them. While the node is Serving, an operator or the health monitor can close and reopen the listener.
package lifecycle

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Net opens the CQL port.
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
	States       meta.Source
	Net          Net
	Address      string // of the CQL port
	Server       Server
	Store        interface{ Drain(context.Context) error } // Drain refuses further writes and flushes all memtables
	Peers        interface{ Leave() }                      // Leave tells them that this node is going down, and finishes their requests
	Troubled     func()                                    // signals that Suspended has changed
	Exit         func()                                    // makes the node shut down
	StartsOff    bool                                      // clients are not served until ctl enablebinary
	AdminAddress string                                    // for the log
	Started      time.Time
	Now          func() time.Time
	Log          *slog.Logger
}

// Service switches a node's CQL listener on and off. Lock order: switching, then mu.
type Service struct {
	opts          Options
	address       atomic.Pointer[net.Addr]    // nil while clients are not served
	begun         atomic.Bool                 // startup is complete
	draining      atomic.Pointer[report.Mode] // the mode after Serving; nil until then
	suspendReason atomic.Pointer[error]       // the reason given to Suspend

	switching checked.Mutex // held while the listener is closed or reopened
	opened    chan opened   // passes a reopened listener to Serve
	suspended bool          // guarded by switching: Suspend closed the listener and will reopen it

	mu   checked.Mutex
	stop func()        // stops the current listener; nil if there is none
	over chan struct{} // closed when that listener has stopped
}

// New returns a Service in mode Starting.
func New(opts Options) *Service { return &Service{opts: opts, opened: make(chan opened)} }

// Handlers returns the operations that switch the listener, drain the node and stop it.
func (s *Service) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.StatusBinary.By(s.nativeService),
		operation.SwitchBinary.By(s.switchNative),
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

// opened is a reopened listener. served is closed once it accepts clients.
type opened struct {
	net.Listener
	served chan struct{}
}

// Serve opens the CQL port and serves clients until ctx is done. When the listener is switched off, it waits for the
// next one.
func (s *Service) Serve(ctx context.Context, peers Advertiser) (err error) {
	var ln net.Listener
	if !s.opts.StartsOff {
		if ln, err = s.opts.Net.Listen(ctx, s.opts.Address); ctx.Err() != nil && err != nil {
			return nil //nolint:nilerr // the node is shutting down
		} else if err != nil {
			return fmt.Errorf("listen for clients (rpc_address, native_transport_port): %w", err)
		}
	}
	served := make(chan struct{})
	for off := s.opts.StartsOff; ; off = false {
		if off {
			s.begun.Store(true)
			peers.Advertise()
			s.opts.Log.Info("not serving clients, because start_native_transport is false; use ctl enablebinary")
			s.logStartup()
		} else if err := s.serveUntilStopped(ctx, peers, ln, served); err != nil || ctx.Err() != nil {
			return err
		} else {
			s.opts.Log.Info("stopped serving clients")
		}
		select {
		case <-ctx.Done():
			return nil
		case next := <-s.opened:
			ln, served = next.Listener, next.served
		}
	}
}

func (s *Service) serveUntilStopped(
	ctx context.Context,
	peers Advertiser,
	ln net.Listener,
	served chan struct{},
) error {
	inner, stop := context.WithCancel(ctx)
	defer stop()
	over := make(chan struct{})
	defer close(over)
	s.mu.Lock()
	s.stop, s.over = stop, over
	s.mu.Unlock()
	first := !s.begun.Swap(true)
	address := ln.Addr()
	s.address.Store(&address)
	peers.Advertise()
	// These two messages are Cassandra's, because tools such as Testcontainers wait for them.
	s.opts.Log.Info("Starting listening for CQL clients", "address", address.String())
	if first {
		s.logStartup()
	}
	close(served)
	announced := make(chan struct{})
	context.AfterFunc(inner, func() { // drivers learn of it while their connections drain
		defer close(announced)
		s.address.Store(nil)
		peers.Announce()
	})
	err := s.opts.Server.Run(inner, ln)
	stop()
	<-announced
	s.mu.Lock()
	s.stop = nil
	s.mu.Unlock()
	return err
}

func (s *Service) logStartup() {
	s.opts.Log.Info("Startup complete", "admin", s.opts.AdminAddress, "host_id", s.opts.Self.String(),
		"took", s.opts.Now().Sub(s.opts.Started))
}

// Address returns the address at which clients are served, or "" if they are not.
func (s *Service) Address() string {
	if addr := s.address.Load(); addr != nil {
		return (*addr).String()
	}
	return ""
}

// ServesClients reports whether the CQL port is open.
func (s *Service) ServesClients() bool { return s.Address() != "" }

// nativeService reports whether clients are served.
func (s *Service) nativeService(context.Context, report.Empty) (report.Service, error) {
	return report.Service{Running: s.Address() != ""}, nil
}

// switchNative implements ctl enablebinary and disablebinary.
func (s *Service) switchNative(ctx context.Context, r report.Switch) (report.Service, error) {
	s.switching.Lock()
	defer s.switching.Unlock()
	return s.switchNativeLocked(ctx, r)
}

// Suspend stops serving clients, and shows the reason in ctl status. A nil reason resumes serving, unless an operator
// has disabled the native transport meanwhile. It is idempotent.
func (s *Service) Suspend(ctx context.Context, reason error) {
	if reason == nil && s.suspendReason.Load() == nil {
		return
	}
	s.switching.Lock()
	defer s.switching.Unlock()
	defer s.opts.Troubled()
	if reason != nil {
		s.suspendReason.Store(&reason)
		if !s.suspended && s.Address() != "" {
			s.opts.Log.Error("suspending the native transport", "reason", reason)
			s.suspended = true
			s.stopNative()
		}
		return
	}
	if s.suspended && s.Mode() == report.Serving {
		if _, err := s.switchNativeLocked(ctx, report.Switch{On: true}); err != nil {
			s.opts.Log.Error("cannot resume the native transport; retrying", "error", err)
			return
		}
	}
	s.suspended = false
	s.suspendReason.Store(nil)
}

func (s *Service) switchNativeLocked(ctx context.Context, r report.Switch) (report.Service, error) {
	if !r.On && s.Mode() != report.Starting {
		s.suspended = false
		s.stopNative()
		return s.nativeService(ctx, report.Empty{})
	}
	if err := s.CheckServing(); err != nil || s.Address() != "" {
		return report.Service{Running: err == nil}, err
	}
	ln, err := s.opts.Net.Listen(ctx, s.opts.Address)
	if err != nil {
		return report.Service{}, report.Errorf(report.Conflict, "listen for clients: %s", err.Error())
	}
	next := opened{ln, make(chan struct{})}
	select {
	case s.opened <- next:
		<-next.served
	case <-ctx.Done():
		_ = ln.Close() // never served
		return report.Service{}, ctx.Err()
	}
	return s.nativeService(ctx, report.Empty{})
}

// stopNative closes the listener and waits until its connections have drained.
func (s *Service) stopNative() {
	s.mu.Lock()
	stop, over := s.stop, s.over
	s.mu.Unlock()
	if stop != nil {
		stop()
		<-over
	}
}

// Mode returns the node's operating mode.
func (s *Service) Mode() report.Mode {
	if m := s.draining.Load(); m != nil {
		return *m
	}
	if !s.begun.Load() {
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
	s.stopNative()
	s.opts.Peers.Leave()
	if err := s.opts.Store.Drain(ctx); err != nil {
		return report.Empty{}, err
	}
	s.draining.Store(&drained)
	s.opts.Log.Info("drained: the node can be stopped")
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
	s.stopNative()
	s.opts.Peers.Leave()
	return true
}

// errNotServing is the error of a node that is still starting.
func errNotServing() error {
	return report.Errorf(report.Overloaded, "the node does not serve clients yet")
}

// stopDaemon shuts the node down as SIGTERM would.
func (s *Service) stopDaemon(context.Context, report.Empty) (report.Empty, error) {
	s.opts.Log.Info("shutting down at an operator's request")
	time.AfterFunc(exitDelay, s.opts.Exit)
	return report.Empty{}, nil
}
