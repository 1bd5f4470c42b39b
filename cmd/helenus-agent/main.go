// Command helenus-agent runs a Helenus node until it receives SIGINT or SIGTERM. Its commands init and join set up a
// host. All this is implemented in agent/daemon; this package only maps errors to exit codes.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"helenus"
	"helenus/agent"
	"helenus/agent/clock"
	"helenus/agent/daemon"
	"helenus/internal/buildinfo"
	"helenus/internal/escape"
)

// version is set by the linker, except in a plain go build.
var version string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := daemon.Program{Version: buildinfo.ID(version), Now: clock.Cheap()}.Run(ctx, os.Args[1:])
	stop()
	if err == nil {
		return
	}
	// The error can quote the refusal of another node.
	fmt.Fprintln(escape.NewWriter(os.Stderr), "helenus-agent:", err)
	switch {
	case agent.IsRemoved(err):
		os.Exit(helenus.ExitRemoved)
	case agent.IsStale(err):
		os.Exit(helenus.ExitStale)
	case helenus.IsMisconfigured(err):
		os.Exit(helenus.ExitMisconfigured)
	}
	os.Exit(1)
}
