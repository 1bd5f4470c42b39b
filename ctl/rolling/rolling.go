// Package rolling implements ctl rolling, which restarts, upgrades or drains nodes one at a time while the cluster
// keeps serving clients.
//
// The loop runs in ctl, not in the cluster, because it executes the operator's --exec command and must outlive the
// restart of every node. It keeps no state: if it is interrupted, run it again.
package rolling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
	"helenus/internal/pause"
)

// Module returns the rolling command.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicLifecycle,
			cli.Define("rolling", "Restart, upgrade or drain nodes one at a time, rack by rack",
				"ctl rolling restart --all", rollingCmd(c)),
		)
	}}
}

// rolling is the state of one rolling operation.
type rolling struct {
	c     *cli.Context
	which cli.Selection
	level string
	// start is the shell command from --exec, which starts a stopped node. If it is empty, a service manager or the
	// operator must start the node.
	start               string
	install             string // the shell command from --install, which runs while the node is still up
	upgrades, skipCheck bool
	build               string // the build to upgrade to; if empty, any new build is accepted
	timeout             time.Duration
	delay               time.Duration
	dryRun              bool
	drains              bool     // nodes stay out of service afterwards
	drained             []string // host IDs of the nodes drained so far
}

const safetyHelp = `Before taking a node out of service, the command checks that every token range can
still meet --consistency without it, and waits until all hints have been delivered.
It stops if another node is down or a topology change is in progress.`

const checkHelp = `Each node first checks, as the user that runs it, that its installed binary and
configuration could start. It is then drained and stopped. systemd (Restart=always) or
the --exec command starts it again, and the next node follows once it serves clients.

`

func rollingCmd(c *cli.Context) *cobra.Command {
	restart, r := subcommand(c, (*rolling).restart)
	restart.Long = checkHelp + safetyHelp
	r.addRestartFlags(restart)

	upgrade, r := subcommand(c, (*rolling).upgrade)
	upgrade.Long = `The --install command installs the new build on a node while that node is still running.
Without it, install the build beforehand. Every node must come back with the same build.
To continue an interrupted upgrade, pass the build to --to: nodes that run it are skipped.

` + checkHelp + safetyHelp
	r.upgrades = true
	r.addRestartFlags(upgrade)
	upgrade.Flags().StringVar(&r.install, "install", "",
		"Shell command that installs the new build on a running node; {host} is replaced by its address")
	upgrade.Flags().StringVar(&r.build, "to", "",
		"Target build, as printed by ctl version -v (default: any different build)")

	drain, r := subcommand(c, (*rolling).drain)
	drain.Long = "A drained node serves no requests until it is restarted.\n\n" + safetyHelp
	r.drains = true

	return cli.Parent(
		cli.Define("restart", "Restart nodes one at a time", `ctl rolling restart --all
ctl rolling restart --rack rack2 --exec 'ssh {host} systemctl start helenus'
ctl rolling restart --all --exec 'ctl up'  # in a lab`, restart),
		cli.Define("upgrade", "Upgrade nodes to a new build one at a time",
			`ctl rolling upgrade --all --install 'ssh {host} sudo dpkg -i helenus.deb'`, upgrade),
		cli.Define("drain", "Drain nodes one at a time, for example before rack maintenance",
			"ctl rolling drain --rack rack2", drain),
	)
}

func (r *rolling) addRestartFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&r.start, "exec", "",
		"Shell command that starts a stopped node, if systemd does not; {host} is replaced by its address")
	cmd.Flags().BoolVar(&r.skipCheck, "skip-check", false,
		"Stop each node without checking its installed binary and configuration")
}

// subcommand returns a command that applies work to each selected node, and the state that its flags are bound to.
func subcommand(c *cli.Context, work func(*rolling, context.Context, report.Member) error) (*cobra.Command, *rolling) {
	r := &rolling{c: c}
	cmd := &cobra.Command{Args: cli.MaxArgs(0), RunE: func(cmd *cobra.Command, _ []string) error {
		if !r.which.Given() {
			return cli.Usagef("select nodes with --all, --dc or --rack")
		}
		return r.run(cmd.Context(), func(ctx context.Context, m report.Member) error { return work(r, ctx, m) })
	}}
	f := cmd.Flags()
	f.BoolVar(&r.which.All, "all", false, "Select every node in the cluster")
	f.StringSliceVar(&r.which.Datacenters, "dc", nil, "Select every node in these datacenters")
	f.StringSliceVar(&r.which.Racks, "rack", nil, "Select every node in these racks")
	f.StringVar(&r.level, "consistency", "LOCAL_QUORUM",
		"Consistency level that every token range must still meet (ANY disables the check)")
	f.DurationVar(&r.timeout, "timeout", 10*time.Minute,
		"How long to wait for hint delivery, and for each node to come back")
	f.DurationVar(&r.delay, "delay", 0, "Time to wait between nodes")
	f.BoolVar(&r.dryRun, "dry-run", false,
		"Check that each node can be taken out of service, without changing anything")
	return cmd, r
}

func (r *rolling) run(ctx context.Context, work func(context.Context, report.Member) error) error {
	members, err := r.which.Members(ctx, r.c.Node())
	if err == nil && r.upgrades {
		err = r.checkSupported(ctx)
	}
	if err == nil && r.build != "" {
		members, err = r.outdated(ctx, members)
	}
	if err != nil {
		return err
	}
	info, err := operation.Info.Ask(ctx, r.c.Node(), report.Empty{})
	if err != nil {
		return err
	}
	// The node at --host relays every request, so it goes last.
	slices.SortStableFunc(members, func(a, b report.Member) int {
		return cmp.Compare(btoi(a.HostID == info.HostID), btoi(b.HostID == info.HostID))
	})
	for i, m := range members {
		if i > 0 && r.delay > 0 && !r.dryRun {
			if !pause.For(ctx, r.delay) {
				return ctx.Err()
			}
		}
		err := r.prepare(ctx, m)
		if err == nil {
			err = r.ready(ctx, m)
		}
		if err == nil && !r.dryRun {
			err = work(ctx, m)
		}
		if err != nil && r.dryRun {
			return cli.Errorf("would stop at %s, after %d of %d nodes: %v", m.Address, i, len(members), err)
		}
		if err != nil {
			return cli.Errorf("stopped at %s after %d of %d nodes: %v", m.Address, i, len(members), err)
		}
		if r.drains {
			r.drained = append(r.drained, m.HostID)
		}
		r.printf(m, "%s", map[bool]string{true: "safe to stop", false: "done"}[r.dryRun])
	}
	return nil
}

// printf prints a line of progress about a node.
func (r *rolling) printf(m report.Member, format string, args ...any) {
	fmt.Fprintf(r.c.Out, "%s (%s, %s): %s\n", m.Address, m.Datacenter, m.Rack, fmt.Sprintf(format, args...))
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}

// member returns a client for m, relayed through the node at --host.
func (r *rolling) member(m report.Member) operation.Node {
	return cli.Member(r.c.Node(), m.HostID)
}

// shell runs an operator's command for node m.
func shell(ctx context.Context, command string, m report.Member) error {
	// The address comes from a node. An IPv6 zone could be any text.
	host, err := netip.ParseAddr(m.Address)
	if zone := host.Zone(); err != nil || (zone != "" && escape.Shell(zone) != zone) {
		return fmt.Errorf("the node reports %q as the address of a member, which is not an IP address", m.Address)
	}
	line := strings.ReplaceAll(command, "{host}", host.String())
	if out, err := exec.CommandContext(ctx, "sh", "-c", line).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	return nil
}

// prepare runs the --install command, and checks that node m would start again. Both happen while the node is up,
// because systemd starts it within seconds of its exit, with whatever is installed then.
func (r *rolling) prepare(ctx context.Context, m report.Member) error {
	if r.install != "" && !r.dryRun {
		if err := shell(ctx, r.install, m); err != nil {
			return err
		}
	}
	if r.drains || r.skipCheck {
		return nil
	}
	next, err := operation.CheckRestart.Ask(ctx, r.member(m), report.Empty{})
	if err != nil {
		return fmt.Errorf("the node was not stopped, because it might not start again: %w", err)
	}
	// Without a supervisor, the operator may also replace the binary while the node is down.
	byOperator, byCommand := r.install == "" && next.Supervised, r.install != "" && !r.dryRun
	if r.upgrades && (byOperator || byCommand) {
		return r.checkInstalled(ctx, m, next.Build)
	}
	return nil
}

// ready checks that node m can safely be taken out of service, and then waits until all hints in the cluster have been
// delivered. Until then, other replicas may be missing writes that m has, so reads could return stale data while m is
// down.
func (r *rolling) ready(ctx context.Context, m report.Member) error {
	n := r.c.Node()
	ring, err := operation.Status.Ask(ctx, n, report.KeyspaceRequest{})
	if err != nil {
		return err
	}
	for _, other := range ring.Members {
		switch {
		case slices.Contains(r.drained, other.HostID):
		case other.Liveness != report.Up:
			return fmt.Errorf("%s is %s", other.Address, other.Liveness)
		case other.Movement != report.Normal:
			return fmt.Errorf("%s is %s", other.Address, other.Movement)
		case other.Unreachable && other.HostID != m.HostID:
			return fmt.Errorf("%s is up, but other nodes cannot connect to it; run ctl doctor", other.Address)
		case other.Trouble != "":
			return fmt.Errorf("%s reports a problem: %s", other.Address, other.Trouble)
		}
	}
	availability, err := operation.Availability.Ask(ctx, n,
		report.AvailabilityRequest{Members: append(slices.Clone(r.drained), m.HostID), Consistency: r.level})
	if err != nil {
		return err
	}
	if len(availability.Unavailable) > 0 {
		w := availability.Unavailable[0]
		return fmt.Errorf("keyspace %s would be unavailable: in range (%s, %s], %s; use a lower "+
			"--consistency to proceed", w.Keyspace, w.Start, w.End, w.Why)
	}
	if r.dryRun {
		return nil
	}
	pending := r.checkNoHints(ctx, ring.Members)
	if pending == nil {
		return nil
	}
	r.printf(m, "waiting up to %s for hints to be delivered: %s", r.timeout, pending)
	return r.until(ctx, "hints", func() error { return r.checkNoHints(ctx, ring.Members) })
}

// checkNoHints returns an error for the first undelivered hints that it finds, or nil if there are none. It ignores
// hints that are stored on, or addressed to, the nodes that this command has drained.
func (r *rolling) checkNoHints(ctx context.Context, members []report.Member) error {
	for _, m := range members {
		if slices.Contains(r.drained, m.HostID) {
			continue
		}
		list, err := operation.ListPendingHints.Ask(ctx, r.member(m), report.Empty{})
		if err != nil {
			return err
		}
		for _, h := range list.Hints {
			if h.SizeBytes > 0 && h.Address != "" && !slices.Contains(r.drained, h.HostID) {
				return fmt.Errorf("%s has hints for %s", m.Address, h.Address)
			}
		}
	}
	return nil
}

// until polls check until it succeeds. After r.timeout, it fails with the text of the last error.
func (r *rolling) until(ctx context.Context, what string, check func() error) error {
	for end := time.Now().Add(r.timeout); ; {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("waited %s for %s: %s", r.timeout, what, err.Error())
		}
		if !pause.For(ctx, cli.PollInterval) {
			return ctx.Err()
		}
	}
}

func (r *rolling) drain(ctx context.Context, m report.Member) error {
	_, err := operation.Drain.Ask(ctx, r.member(m), report.Empty{})
	return err
}

func (r *rolling) restart(ctx context.Context, m report.Member) error {
	return r.cycle(ctx, m, func() error { return nil })
}

// cycle restarts node m: it drains and stops the node, and runs the --exec command if there is one. It then waits until
// the node serves clients again and every node sees it as up. check is a further condition to wait for, which returns
// nil once it is met and otherwise the reason why not.
func (r *rolling) cycle(ctx context.Context, m report.Member, check func() error) error {
	node := r.member(m)
	before, err := operation.Info.Ask(ctx, node, report.Empty{})
	if err == nil {
		_, err = operation.Drain.Ask(ctx, node, report.Empty{})
	}
	if err == nil {
		_, err = operation.StopDaemon.Ask(ctx, node, report.Empty{})
	}
	if err != nil {
		return err
	}
	if r.start != "" {
		err := r.until(ctx, "the node to stop", func() error {
			if _, err := operation.Version.Ask(ctx, node, report.Empty{}); err == nil {
				return errors.New("it is still responding")
			}
			return nil
		})
		if err != nil {
			return err
		}
		if err := shell(ctx, r.start, m); err != nil {
			return err
		}
	}
	return r.until(ctx, "the node to come back", func() error {
		after, err := operation.Info.Ask(ctx, node, report.Empty{})
		switch {
		case err != nil:
			return err
		case after.Generation == before.Generation:
			return errors.New("it has not restarted yet")
		case !after.NativeActive:
			return errors.New("it does not serve clients yet")
		}
		return cmp.Or(check(), r.checkAllSeenUp(ctx))
	})
}

// checkAllSeenUp returns nil if every member sees all other members as up. Otherwise it describes the first exception.
func (r *rolling) checkAllSeenUp(ctx context.Context) error {
	ring, err := operation.Status.Ask(ctx, r.c.Node(), report.KeyspaceRequest{})
	if err != nil {
		return err
	}
	for _, other := range ring.Members {
		seen, err := operation.Status.Ask(ctx, r.member(other), report.KeyspaceRequest{})
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(seen.Members,
			func(one report.Member) bool { return one.Liveness != report.Up }); i >= 0 {
			return fmt.Errorf("%s does not see %s as up yet", other.Address, seen.Members[i].Address)
		}
	}
	return nil
}
