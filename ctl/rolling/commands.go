// Package rolling implements ctl rolling, which takes nodes out of service in turn while the cluster keeps serving
// clients, and ctl maintenance, which lets other tools do the same.
//
// The cluster decides whether nodes may stop, and grants a lease for each; see agent/lifecycle/lease/doc.go. The loop
// runs in ctl, because it executes the operator's commands and must outlive the restart of every node. A journal on the
// operator's machine lets an interrupted run continue.
package rolling

import (
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
)

// Module returns the commands rolling and maintenance.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicLifecycle,
			cli.Define("rolling", "Restart, upgrade, drain or patch nodes in turn, without losing a quorum",
				"ctl rolling restart --all", rollingCmd(c)),
			cli.Define("maintenance", "Take or end the leases with which other tools stop nodes safely",
				"ctl maintenance begin --owner patching\nctl maintenance end --owner patching", maintenanceCmd(c)),
		)
	}}
}

// action is what a rolling command does with each node. Its value is the name of the command.
type action string

const (
	restart action = "restart"
	upgrade action = "upgrade"
	drain   action = "drain"
	execute action = "run"
)

const safetyHelp = `All selected nodes first check that their installed binary and configuration could start.
Each node then waits for a maintenance lease, which it gets if all its token ranges can
meet --consistency without it, and its fellow replicas have received their hints. Nodes
that are down, or that share ranges with one that is, are left out and listed at the end.
Run the same command again to continue after an interruption or a failure.`

const restartHelp = `Each node drains and exits. systemd (Restart=always) or the --exec command starts it
again, and the next node follows once it serves.

`

func rollingCmd(c *cli.Context) *cobra.Command {
	return cli.Parent(
		cli.Define("restart", "Restart nodes one at a time", `ctl rolling restart --all
ctl rolling restart --all --whole-racks
ctl rolling restart --rack rack2 --exec 'ssh {host} systemctl start helenus'
ctl rolling restart --all --exec 'ctl up'  # in a lab`, restartCmd(c)),
		cli.Define("upgrade", "Upgrade nodes to a new build one at a time",
			`ctl rolling upgrade --all --install 'ssh {host} sudo dpkg -i helenus.deb'`, upgradeCmd(c)),
		cli.Define("drain", "Drain nodes one at a time, for example before rack maintenance",
			"ctl rolling drain --rack rack2", drainCmd(c)),
		cli.Define("run <command>", "Run a shell command for one node at a time, for example to patch and reboot it",
			"ctl rolling run --all './patch-and-reboot {host}'", runCmd(c)),
	)
}

func restartCmd(c *cli.Context) *cobra.Command {
	cmd, r := subcommand(c, restart)
	cmd.Long = restartHelp + safetyHelp
	r.addExecFlag(cmd)
	return cmd
}

func upgradeCmd(c *cli.Context) *cobra.Command {
	cmd, r := subcommand(c, upgrade)
	cmd.Long = `The --install command installs the new build on a node while that node is still running.
Without it, install the build beforehand. Every node must come back with the same build.
Nodes that already run the build in --to are skipped.

` + restartHelp + safetyHelp
	r.addExecFlag(cmd)
	cmd.Flags().StringVar(&r.command, "install", "",
		"Shell command that installs the new build on a running node; {host} is replaced by its address")
	cmd.Flags().StringVar(&r.build, "to", "",
		"Target build, as printed by ctl version -v (default: any different build)")
	return cmd
}

func drainCmd(c *cli.Context) *cobra.Command {
	cmd, _ := subcommand(c, drain)
	cmd.Long = `A drained node serves no requests until it is restarted. It keeps its lease until
ctl maintenance end, however often it restarts.

` + safetyHelp
	return cmd
}

func runCmd(c *cli.Context) *cobra.Command {
	cmd, r := subcommand(c, execute)
	cmd.Long = `The command runs on this machine, with {host} replaced by the node's address. It may stop
the node or reboot its host, and must not return before that has happened. The node is done
when the command has succeeded and the node serves. The first failure stops the run, and
the node keeps its lease. A resumed run repeats the command for that node.

` + safetyHelp
	cmd.Args = func(_ *cobra.Command, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return cli.Usagef("rolling run requires one shell command; put it in quotes")
		}
		r.command = args[0]
		return nil
	}
	return cmd
}

func (r *rolling) addExecFlag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&r.start, "exec", "",
		"Shell command that starts a stopped node, if systemd does not; {host} is replaced by its address")
}

// subcommand returns the command of an action, and the state that its flags are bound to.
func subcommand(c *cli.Context, a action) (*cobra.Command, *rolling) {
	r := &rolling{leaser: leaser{cli: c}, action: a}
	cmd := &cobra.Command{Args: cli.MaxArgs(0), RunE: func(cmd *cobra.Command, _ []string) error {
		if !r.which.Given() {
			return cli.Usagef("select nodes with --all, --dc or --rack")
		}
		return r.run(cmd.Context())
	}}
	r.which.AddOwnFlags(cmd)
	r.addCheckFlags(cmd)
	f := cmd.Flags()
	f.DurationVar(&r.timeout, "timeout", timeoutDefault, "How long to wait for each lease, and for each node to serve")
	f.DurationVar(&r.delay, "delay", 0, "Time to wait between nodes")
	f.BoolVar(&r.wholeRacks, "whole-racks", false, "Take all selected nodes of a rack at once")
	f.BoolVar(&r.skipCheck, "skip-check", false, "Do not check the installed binary and configuration of each node")
	f.BoolVar(&r.startOver, "start-over", false, "Also take the nodes that an interrupted run has finished")
	f.BoolVar(&r.yes, "yes", false, "Do not ask, even if a quorum will depend on a slow node")
	return cmd, r
}

const timeoutDefault = 10 * time.Minute

// addCheckFlags adds the flags of all commands that take leases.
func (l *leaser) addCheckFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&l.level, "consistency", "",
		"Level that a node's token ranges must meet without it (default: LOCAL_QUORUM where possible; ANY: none)")
	f.BoolVar(&l.force, "force", false, "Proceed even if requests will fail, or the metadata has no majority")
	f.BoolVar(&l.dryRun, "dry-run", false, "Check that the nodes can be taken out of service, and change nothing")
}
