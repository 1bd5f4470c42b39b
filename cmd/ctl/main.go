// Command ctl is the command-line tool for operating Helenus, and for some tasks Cassandra. The implementation is in
// package ctl; this command only connects it to the process's arguments, streams and signals.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"helenus/ctl"
	"helenus/internal/buildinfo"
)

// version is set by the linker, except in a plain go build.
var version string

func main() {
	terminating := []os.Signal{syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as it is under nohup
		terminating = append(terminating, syscall.SIGHUP)
	}
	terminated, forget := signal.NotifyContext(context.Background(), terminating...)
	// A second signal kills a command that is still cleaning up, but not at once, because timeout(1) always sends two.
	context.AfterFunc(terminated, func() { time.AfterFunc(100*time.Millisecond, forget) })

	ctx, stop := signal.NotifyContext(terminated, os.Interrupt)
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)

	exe, err := os.Executable()
	if err != nil {
		exe = os.Args[0]
	}
	code := ctl.Run(ctx, ctl.Env{
		Name:       os.Args[0],
		Args:       os.Args[1:],
		In:         os.Stdin,
		Out:        os.Stdout,
		Err:        os.Stderr,
		Exe:        exe,
		Version:    buildinfo.ID(version),
		Getenv:     os.Getenv,
		Terminal:   isTerminal(os.Stdout),
		Size:       size,
		Interrupts: interrupts,
		Terminated: terminated.Done(),
	})

	stop()
	forget()
	os.Exit(code)
}

func isTerminal(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

func size() (width, height int) {
	w, err := unix.IoctlGetWinsize(int(os.Stdout.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0, 0
	}
	return int(w.Col), int(w.Row)
}
