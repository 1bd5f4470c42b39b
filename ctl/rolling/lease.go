package rolling

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

// leaser takes and ends the maintenance leases of one owner.
type leaser struct {
	cli     *cli.Context
	node    operation.Node // the one at --host, which relays all requests
	owner   string
	level   string
	force   bool
	dryRun  bool
	timeout time.Duration

	printing sync.Mutex
	warning  sync.Once
	lastSlow string // the last warning about a slow node; guarded by printing
}

// pollInterval is longer than cli.PollInterval, because each check asks all members.
const pollInterval = time.Second

// printf prints a line of progress. It may be called concurrently.
func (l *leaser) printf(format string, args ...any) {
	l.printing.Lock()
	defer l.printing.Unlock()
	fmt.Fprintf(l.cli.Out, format+"\n", args...)
}

// describe names a node, or several.
func describe(members ...report.Member) string {
	first := fmt.Sprintf("%s (%s, %s)", members[0].Name(), members[0].Datacenter, members[0].Rack)
	if len(members) == 1 {
		return first
	}
	return fmt.Sprintf("%s and %d more", first, len(members)-1)
}

// member returns a client for m.
func (l *leaser) member(m report.Member) operation.Node { return cli.Member(l.node, m.HostID) }

// refusal is the error for nodes that may not stop.
type refusal struct{ report.MaintenanceVerdict }

func (r refusal) Error() string {
	switch r.Outlook {
	case report.OutlookNever:
		return r.Obstacle + "; take fewer nodes at once, or accept failing requests with a lower " +
			"--consistency or with --force"
	case report.OutlookOutage:
		return r.Obstacle + "; fix that first (see ctl doctor), or accept failing requests with --force"
	}
	return r.Obstacle
}

// outlookOf returns the outlook of a refusal, or "" for any other error.
func outlookOf(err error) report.Outlook {
	r, _ := errors.AsType[refusal](err)
	return r.Outlook
}

// isRestarting reports whether the node at --host is down, or not ready for requests yet.
func isRestarting(err error) bool {
	_, isDown := errors.AsType[*operation.Unreachable](err)
	return isDown || report.KindOf(err) == report.Overloaded
}

// isTransient reports whether a request may succeed when it is repeated. Another tool may be restarting the node at
// --host, for example.
func isTransient(err error) bool {
	switch report.KindOf(err) {
	case report.Invalid, report.NotFound, report.Unsupported, report.Forbidden, report.Unauthenticated:
		return false
	}
	return !cli.HasExitCode(err)
}

// isSilent reports whether the node at --host has relayed a request, and got no response.
func isSilent(err error) bool {
	kind := report.KindOf(err)
	return kind == report.Unreachable || kind == report.Timeout
}

// timeoutError is the error of a wait that has lasted for --timeout.
type timeoutError struct{ error }

// until repeats try until it succeeds, fails with an error that retries rejects, or has been failing for l.timeout. It
// prints what it waits for, unless that passes at once.
func (l *leaser) until(ctx context.Context, what string, retries func(error) bool, try func() error) error {
	const firstReport, reportInterval = 3 * time.Second, 30 * time.Second
	began := time.Now()
	for nextReport := firstReport; ; {
		err := try()
		waited := time.Since(began)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case !retries(err):
			return err
		case waited >= l.timeout:
			return timeoutError{fmt.Errorf("waited %s for %s: %s", l.timeout, what, err.Error())}
		case waited >= nextReport:
			l.printf("Waiting up to %s for %s: %v", (l.timeout - waited).Round(time.Second), what, err)
			nextReport = waited + reportInterval
		}
		if !pause.For(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

func (l *leaser) request(members []report.Member) report.MaintenanceRequest {
	return report.MaintenanceRequest{Members: cli.HostIDs(members), Owner: l.owner, Consistency: l.level}
}

// check returns a refusal unless the members may stop together now.
func (l *leaser) check(ctx context.Context, members []report.Member) error {
	if l.force {
		return nil
	}
	verdict, err := operation.CheckMaintenance.Ask(ctx, l.node, l.request(members))
	l.warnOfSlowNode(verdict.Slow)
	if err == nil && verdict.Obstacle != "" {
		return refusal{verdict}
	}
	if verdict.Warning != "" {
		l.warning.Do(func() { fmt.Fprintf(l.cli.Err, "Warning: %s\n", verdict.Warning) })
	}
	return err
}

// warnOfSlowNode prints a report.MaintenanceVerdict.Slow, unless it is empty or has just been printed.
func (l *leaser) warnOfSlowNode(text string) {
	l.printing.Lock()
	defer l.printing.Unlock()

	// The figures after the colon change while a command waits.
	finding, _, _ := strings.Cut(text, ": ")
	if text != "" && finding != l.lastSlow {
		l.lastSlow = finding
		fmt.Fprintf(l.cli.Err, "Warning: %s\n", text)
	}
}

// begin takes the leases of members; see report.LeaseRequest for restarts. Callers poll with check, because each
// attempt here is written to the audit log.
func (l *leaser) begin(ctx context.Context, members []report.Member, restarts map[string]int64) error {
	_, err := operation.BeginMaintenance.Ask(ctx, l.node,
		report.LeaseRequest{Maintenance: l.request(members), Restarts: restarts, Force: l.force})
	if l.force && report.KindOf(err) == report.Conflict {
		l.printf("%s: proceeding without a lease, so other tools may stop more nodes: %v", describe(members...), err)
		return nil
	}
	return err
}

// end ends the leases of members.
func (l *leaser) end(ctx context.Context, members []report.Member) error {
	retries := func(err error) bool {
		lacksMajority := report.KindOf(err) == report.Conflict
		return isTransient(err) && !(l.force && lacksMajority)
	}
	return l.until(ctx, "the end of the lease", retries, func() error {
		_, err := operation.EndMaintenance.Ask(ctx, l.node,
			report.LeaseRelease{Members: cli.HostIDs(members), Owner: l.owner})
		return err
	})
}

// condition returns the condition of m. It does not wait long, because m's host may be rebooting.
func (l *leaser) condition(ctx context.Context, m report.Member) (report.Condition, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return operation.Condition.Ask(ctx, l.member(m), report.Empty{})
}
