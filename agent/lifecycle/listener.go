package lifecycle

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"

	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
)

// Port is where the clients of one protocol are served.
type Port struct {
	Address   string
	Server    Server
	StartsOff bool // it stays closed until an operator enables it
}

// listener opens and closes a Port.
type listener struct {
	Port
	name, setting string
	message       string                   // logged when the port opens
	opened        chan opened              // passes a socket from open to run
	address       atomic.Pointer[net.Addr] // nil while clients are not served
	suspended     bool                     // guarded by Service.switching: Suspend closed the port and will reopen it

	mu   checked.Mutex
	stop func()        // stops serving the latest socket; nil before the first
	over chan struct{} // closed when its connections have ended
}

// opened is a listening socket. served is closed once it accepts clients.
type opened struct {
	net.Listener
	served chan struct{}
}

// run serves each socket that open provides, until ctx is done.
func (l *listener) run(ctx context.Context, peers Advertiser, log *slog.Logger) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case next := <-l.opened:
			if err := l.serve(ctx, next, peers, log); err != nil || ctx.Err() != nil {
				return err
			}
			log.Info("stopped serving clients", "address", next.Addr().String())
		}
	}
}

func (l *listener) serve(ctx context.Context, ln opened, peers Advertiser, log *slog.Logger) error {
	ctx, stop := context.WithCancel(ctx)
	over := make(chan struct{})
	defer close(over)
	l.mu.Lock()
	l.stop, l.over = stop, over
	l.mu.Unlock()
	l.address.Store(new(ln.Addr()))
	peers.Advertise()
	log.Info(l.message, "address", ln.Addr().String())
	close(ln.served)
	announced := make(chan struct{})
	context.AfterFunc(ctx, func() { // drivers learn of it while their connections drain
		defer close(announced)
		l.address.Store(nil)
		peers.Announce()
	})
	err := l.Server.Run(ctx, ln.Listener)
	stop()
	<-announced
	return err
}

// open starts serving clients, unless they are served already.
func (l *listener) open(ctx context.Context, network Net) error {
	if l.bound() != "" {
		return nil
	}
	ln, err := network.Listen(ctx, l.Address)
	if err != nil {
		return fmt.Errorf("listen for clients (rpc_address, %s): %w", l.setting, err)
	}
	next := opened{ln, make(chan struct{})}
	select {
	case l.opened <- next:
		<-next.served
		return nil
	case <-ctx.Done():
		_ = ln.Close() // never served
		return ctx.Err()
	}
}

// close closes the port and waits until its connections have drained.
func (l *listener) close() {
	l.mu.Lock()
	stop, over := l.stop, l.over
	l.mu.Unlock()
	if stop != nil {
		stop()
		<-over
	}
}

// bound returns the address at which clients are served, or "" if they are not.
func (l *listener) bound() string {
	if addr := l.address.Load(); addr != nil {
		return (*addr).String()
	}
	return ""
}

func (l *listener) status(context.Context, report.Empty) (report.Service, error) {
	return report.Service{Running: l.bound() != ""}, nil
}
