package rolling

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func maintenanceCmd(c *cli.Context) *cobra.Command {
	return cli.Parent(
		cli.Define("begin [address...]", "Wait until nodes may stop, and take their maintenance leases",
			"ctl maintenance begin --owner patching\nctl maintenance begin --owner rewiring --rack rack2 --timeout 0",
			beginCmd(c)),
		cli.Define("end [address...]", "Wait until nodes serve, and end their maintenance leases",
			"ctl maintenance end --owner patching\nctl maintenance end 10.0.0.7 --force", endCmd(c)),
		cli.Define("status", "List the maintenance leases", "ctl maintenance status", statusCmd(c)),
	)
}

// maintenance is the state of ctl maintenance begin or end.
type maintenance struct {
	leaser
	which cli.Selection
}

// command returns a command that calls run with the nodes that its arguments or flags select.
func (m *maintenance) command(run func(context.Context, []report.Member) error) *cobra.Command {
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && m.which.Given() {
			return cli.Usagef("select nodes either by address, or with --all, --dc and --rack")
		}
		m.node = m.cli.AnyNode()
		var members []report.Member
		// The node at --host may be the one that is being restarted.
		err := m.until(cmd.Context(), "the node at --host", isRestarting, func() (err error) {
			members, err = m.selected(cmd.Context(), args)
			return err
		})
		if err == nil {
			err = run(cmd.Context(), members)
		}
		if _, ok := errors.AsType[timeoutError](err); ok {
			return cli.Exit(cli.ExitNotYet, err)
		}
		return err
	}}
	m.which.AddOwnFlags(cmd)
	cmd.Flags().StringVar(&m.owner, "owner", "", "Name of the tool or task that holds the leases")
	cmd.Flags().DurationVar(&m.timeout, "timeout", timeoutDefault, "How long to wait (0: try once)")
	return cmd
}

// selected returns the members that the flags or names select, or else the node at --host.
func (m *maintenance) selected(ctx context.Context, names []string) (out []report.Member, _ error) {
	members, err := m.which.Members(ctx, m.node)
	if err != nil || m.which.Given() {
		return members, err
	}
	if len(names) == 0 {
		info, err := operation.Info.Ask(ctx, m.cli.Target(), report.Empty{})
		if err != nil {
			return nil, err
		}
		names = []string{info.HostID}
	}
	for _, name := range names {
		wanted := helenus.ParseNodeName(m.cli.ResolveNodeName(ctx, name))
		found := slices.DeleteFunc(slices.Clone(members), func(one report.Member) bool {
			address := net.JoinHostPort(one.Address, strconv.Itoa(one.Port))
			return one.HostID != name && !wanted.MatchesText(one.HostID, address)
		})
		if len(found) == 0 {
			return nil, cli.Usagef("no member has the address or host ID %q; ctl status lists them", name)
		}
		if len(found) > 1 {
			return nil, cli.Usagef("several members have the address %s; add the port, or use a host ID", name)
		}
		out = append(out, found[0])
	}
	return out, nil
}

func beginCmd(c *cli.Context) *cobra.Command {
	m := &maintenance{leaser: leaser{cli: c}}
	cmd := m.command(m.take)
	cmd.Long = `Without an address or a selection, the node is the one at --host. The command stops nothing.
A leased node counts as down for all other maintenance until ctl maintenance end, even while
it serves. Repeating the command with the same --owner is safe.

Exit codes: 0 if the nodes may stop now, 3 if they still may not after --timeout, and 1 or 2
if waiting cannot help.`
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if m.owner == "" {
			return cli.Usagef("name the tool or task that takes the leases with --owner")
		}
		return nil
	}
	m.addCheckFlags(cmd)
	return cmd
}

func (m *maintenance) take(ctx context.Context, members []report.Member) error {
	if m.dryRun {
		m.timeout = 0
	}
	m.cli.Announce(ctx)
	retries := func(err error) bool { return outlookOf(err) != report.OutlookNever && isTransient(err) }
	err := m.until(ctx, "the lease of "+describe(members...), retries, func() error {
		if err := m.check(ctx, members); err != nil || m.dryRun {
			return err
		}
		return m.begin(ctx, members, nil)
	})
	if outlookOf(err) == report.OutlookNever {
		return cli.Error(err)
	}
	if err == nil {
		m.printf("%s: safe to stop", describe(members...))
	}
	return err
}

func endCmd(c *cli.Context) *cobra.Command {
	m := &maintenance{leaser: leaser{cli: c}}
	cmd := m.command(m.release)
	cmd.Long = `Without an address or a selection, the node is the one at --host. Nodes that --owner has not
leased are ignored, so repeating the command is safe. Run it only after the last restart or
reboot has begun, because a node that has yet to stop also serves.

Exit codes: 0 if the leases have ended or none was found, 3 if a node does not serve after
--timeout and the leases remain, and 1 or 2 for other errors.`
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if m.owner == "" && !m.force {
			return cli.Usagef("name the owner of the leases with --owner; ctl maintenance status lists them")
		}
		return nil
	}
	cmd.Flags().BoolVar(&m.force, "force", false,
		"Do not wait until the nodes serve; without --owner, end the leases of all owners")
	return cmd
}

func (m *maintenance) release(ctx context.Context, members []report.Member) error {
	m.cli.Announce(ctx)
	var leased []report.Member
	err := m.until(ctx, "the leased nodes to serve", isTransient, func() (err error) {
		leased, err = m.leased(ctx, members)
		if err != nil || m.force {
			return err
		}
		return m.checkServing(ctx, leased)
	})
	if err != nil {
		return err
	}

	// The request names all members, because the node that has listed the leases may have missed the latest one.
	if err := m.end(ctx, members); err != nil {
		return err
	}
	if len(leased) == 0 {
		m.printf("%s: no lease of %s was found", describe(members...), cmp.Or(m.owner, "any owner"))
		return nil
	}
	m.printf("%s: lease ended", describe(leased...))
	return nil
}

// leased returns the members that the owner has leased. If no owner is given, it returns the members that anyone has
// leased.
func (m *maintenance) leased(ctx context.Context, members []report.Member) (out []report.Member, _ error) {
	all, err := operation.Leases.Ask(ctx, m.node, report.Empty{})
	if err != nil {
		return nil, err
	}

	for _, member := range members {
		matches := func(l report.Lease) bool {
			return l.HostID == member.HostID && (m.owner == "" || l.Owner == m.owner)
		}
		if slices.ContainsFunc(all.Leases, matches) {
			out = append(out, member)
		}
	}
	return out, nil
}

// checkServing returns an error unless all members serve.
func (m *maintenance) checkServing(ctx context.Context, members []report.Member) error {
	for _, member := range members {
		c, err := m.condition(ctx, member)
		if err != nil {
			return err
		}
		if c.Problem != "" {
			return errors.New(member.Name() + " " + c.Problem)
		}
	}
	return nil
}

func statusCmd(c *cli.Context) *cobra.Command {
	fetch := func(ctx context.Context) (report.Leases, error) {
		return operation.Leases.Ask(ctx, c.Node(), report.Empty{})
	}
	return cli.Query(c, fetch, func(w io.Writer, all report.Leases) {
		var rows [][]string
		for _, l := range all.Leases {
			ends := "by ctl maintenance end"
			if l.UntilRestart {
				ends = "after the restart"
			}
			rows = append(rows, []string{l.Address, l.Owner, string(l.Creator), l.Since.Format(time.RFC3339), ends})
		}
		if len(rows) == 0 {
			_, _ = io.WriteString(w, "No node is leased.\n")
			return
		}
		cli.WriteTable(w, []string{"node", "owner", "taken by", "since", "ends"}, rows)
	})
}
