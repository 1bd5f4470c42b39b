// Package acceptor provides the accept loop shared by agent/network/wire, agent/server and agent/admin/httpapi.
//
// Run is the loop, Unread puts back bytes that were read to detect a connection's protocol, and Idle limits the number
// of silent connections. Authentication is left to the caller.
package acceptor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"helenus/internal/pause"
)

// failurePause is the wait after a failed Accept. It prevents a busy loop while the process has no file descriptors
// left.
const failurePause = 50 * time.Millisecond

// Run passes each accepted connection to take, which must not block. When ctx is done, it closes the listener and
// returns nil. Accept errors are logged and retried, unless the listener was closed by someone else.
func Run(ctx context.Context, ln net.Listener, log *slog.Logger, take func(net.Conn)) error {
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() }) // unblocks Accept
	defer stop()
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			take(nc)
		case ctx.Err() != nil:
			return nil //nolint:nilerr // the listener was closed to end this
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept on %s: %w", ln.Addr(), err)
		default:
			log.Warn("accept failed", "error", err)
			pause.For(ctx, failurePause)
		}
	}
}
