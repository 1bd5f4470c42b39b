package rolling

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
)

func (a action) inProgress() string {
	switch a {
	case drain:
		return "draining"
	case execute:
		return "running the command"
	}
	return "restarting"
}

// prepare runs the --install command, and checks once more that a node would start again. Both happen while the node
// is up, because systemd starts it within seconds of its exit, with whatever is installed then.
func (r *rolling) prepare(ctx context.Context, m report.Member) error {
	if r.prepared[m.HostID] || (r.isResumed(m) && !r.responds(ctx, m)) {
		return nil
	}

	_, isInstalled := r.journal.Begun[m.HostID]
	installs := r.action == upgrade && r.command != "" && !r.dryRun && !isInstalled
	if installs {
		if err := r.shell(ctx, r.command, m); err != nil {
			return err
		}
	}

	if !r.skipCheck {
		next, err := operation.CheckRestart.Ask(ctx, r.member(m), report.Empty{})
		if mightNotStart(err) {
			return cli.Errorf("the node was not stopped, because it might not start again: %v", err)
		}
		if err != nil {
			return err
		}

		// Without a supervisor, the operator may also replace the binary while the node is down.
		byOperator := r.action == upgrade && r.command == "" && next.Supervised && !isInstalled
		if installs || byOperator {
			if err := r.checkInstalled(ctx, m, next.Build); err != nil {
				return err
			}
		}
	}

	r.prepared[m.HostID] = true
	return nil
}

// mightNotStart reports whether an error of operation.CheckRestart is the node's verdict, and not a failure to ask.
func mightNotStart(err error) bool {
	return err != nil && (report.KindOf(err) == report.Conflict || !isTransient(err))
}

func (r *rolling) responds(ctx context.Context, m report.Member) bool {
	_, err := r.condition(ctx, m)
	return err == nil
}

// checkInstalled returns an error unless the build that is installed on node m is the one to upgrade to.
func (r *rolling) checkInstalled(ctx context.Context, m report.Member, installed string) error {
	v, err := operation.Version.Ask(ctx, r.member(m), report.Empty{})
	switch target := r.journal.Build; {
	case err != nil:
		return err
	case target != "" && installed != target:
		return cli.Errorf("the node was not stopped, because it has %s installed instead of %s", installed, target)
	case target == "" && installed == v.Build:
		return cli.Errorf("the node was not stopped, because it already runs the installed build %s; install the "+
			"new one first or with --install, or use --to to skip upgraded nodes", installed)
	}
	return nil
}

// apply does the work on a leased node, and returns the node's new build after an upgrade. It may run concurrently for
// several nodes, so it must not change r.
func (r *rolling) apply(ctx context.Context, m report.Member) (build string, err error) {
	was := r.journal.Begun[m.HostID]
	switch r.action {
	case drain:
		_, err := operation.Drain.Ask(ctx, r.member(m), report.Empty{})
		return "", err
	case execute:
		if err := r.shell(ctx, r.command, m); err != nil {
			return "", err
		}
		return "", r.until(ctx, m.Name()+" to serve", isTransient, func() error {
			c, err := r.condition(ctx, m)
			if err != nil {
				return err
			}
			return was.checkBack(c)
		})
	}
	if err := r.restart(ctx, m, was); err != nil || r.action == restart {
		return "", err
	}
	err = r.until(ctx, "the new build on "+m.Name(), isTransient, func() (err error) {
		build, err = r.newBuild(ctx, m, was)
		return err
	})
	return build, err
}

// checkBack returns an error unless a node serves, or is at least as well as it was before.
func (b before) checkBack(c report.Condition) error {
	if c.Problem == "" || (b.Troubled && c.Mode == report.Serving) {
		return nil
	}
	return errors.New("it " + c.Problem)
}

// restart makes a node drain and exit, runs the --exec command if there is one, and waits until the node serves. Each
// step follows from the node's present condition, so it continues wherever an earlier run was interrupted.
func (r *rolling) restart(ctx context.Context, m report.Member, was before) error {
	var hasAsked, hasStarted bool
	return r.until(ctx, m.Name()+" to come back", isTransient, func() error {
		c, err := r.condition(ctx, m)
		if err != nil && r.start != "" && !hasStarted && ctx.Err() == nil {
			hasStarted = true
			if err := r.shell(ctx, r.start, m); err != nil {
				return err
			}
			c, err = r.condition(ctx, m)
		}
		if err != nil {
			return err
		}
		if c.Generation != was.Generation {
			return was.checkBack(c)
		}
		hasStarted = false // a node that was only unreachable has yet to exit
		if !hasAsked {
			request := report.StopRequest{Drain: true, Generation: was.Generation}
			if _, err := operation.StopDaemon.Ask(ctx, r.member(m), request); err != nil {
				return err
			}
			hasAsked = true
		}
		return errors.New("it has not exited yet")
	})
}

// newBuild returns the build of a node that has restarted, or an error if that is not the one to upgrade to.
func (r *rolling) newBuild(ctx context.Context, m report.Member, was before) (string, error) {
	v, err := operation.Version.Ask(ctx, r.member(m), report.Empty{})
	switch target := r.journal.Build; {
	case err != nil:
		return "", err
	case target != "" && v.Build != target:
		return "", fmt.Errorf("it runs %s instead of %s; replace its binary and restart it", v.Build, target)
	case target == "" && v.Build == was.Build:
		return "", fmt.Errorf("it still runs %s; replace its binary and restart it", v.Build)
	}
	c, err := r.condition(ctx, m)
	if err != nil {
		return "", err
	}
	return v.Build, was.checkBack(c)
}

// adoptBuild makes the first node's new build the target for the rest of an upgrade.
func (r *rolling) adoptBuild(build string) error {
	if r.journal.Build == "" {
		r.journal.Build = build
	}
	if build != r.journal.Build {
		return fmt.Errorf("it runs %s instead of %s; replace its binary and restart it", build, r.journal.Build)
	}
	return nil
}

// shell runs an operator's command for node m, and prints its output line by line.
func (r *rolling) shell(ctx context.Context, command string, m report.Member) error {
	// The address comes from a node. An IPv6 zone could be any text.
	host, err := netip.ParseAddr(m.Address)
	if zone := host.Zone(); err != nil || (zone != "" && escape.Shell(zone) != zone) {
		return cli.Errorf("the node reports %q as the address of a member, which is not an IP address", m.Address)
	}
	line := strings.ReplaceAll(command, "{host}", host.String())
	out := &lineWriter{print: func(text string) { r.printf("  %s | %s", m.Name(), text) }}
	defer out.flush()
	cmd := r.cli.Shell(ctx, line)
	cmd.Stdout = out
	cmd.Stderr = out
	// A daemon that the command has started may keep the output open.
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return cli.Errorf("%s: %v", line, err)
	}
	return nil
}

// lineBytesMax bounds the memory of a lineWriter. Longer lines are split.
const lineBytesMax = 4096

// lineWriter passes on whole lines, so that the output of concurrent commands stays readable.
type lineWriter struct {
	print func(string)
	line  []byte
}

// Write implements io.Writer.
func (w *lineWriter) Write(p []byte) (int, error) {
	for _, b := range p {
		endsLine := b == '\n' || b == '\r'
		if !endsLine {
			w.line = append(w.line, b)
		}
		if endsLine || len(w.line) >= lineBytesMax {
			w.flush()
		}
	}
	return len(p), nil
}

func (w *lineWriter) flush() {
	if len(w.line) > 0 {
		w.print(string(w.line))
		w.line = w.line[:0]
	}
}
