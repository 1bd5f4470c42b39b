package nodetool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

func decommissionCmd(c *cli.Context) *cobra.Command {
	var force bool
	cmd := topologyChange[report.LeaveRequest]{
		operation: operation.Decommission,
		parse: func(args []string) (report.LeaveRequest, error) {
			if len(args) > 0 {
				return report.LeaveRequest{}, cli.Usagef("Found unexpected parameters: %v; name the node with -h", args)
			}
			return report.LeaveRequest{Force: force}, nil
		},
		preview:  func(r report.LeaveRequest) report.PreviewRequest { return report.PreviewRequest{Force: r.Force} },
		question: func(_ report.LeaveRequest, node string) string { return "Decommission node " + node },
	}.command(c)
	cmd.Long = `Clients can read and write throughout. The command waits until the node has left;
interrupting it does not stop the decommission, but "ctl movement abort" rolls it back.
Afterwards the node serves only the admin API: stop it and delete its data.`
	cmd.Flags().BoolVarP(&force, "force", "f", false,
		"Proceed even if fewer nodes than a keyspace's replication factor remain, or a disk may fill up")
	return cmd
}

func removeNodeCmd(c *cli.Context) *cobra.Command {
	var force, lose bool
	var cmd *cobra.Command
	parse := func(args []string) (report.RemoveRequest, error) {
		if len(args) != 1 || args[0] == "" {
			return report.RemoveRequest{},
				cli.Usagef("removenode requires the host ID or address of a dead node; ctl status lists them")
		}
		if args[0] == "force" {
			return report.RemoveRequest{},
				cli.Usagef("removenode force is not supported: ctl movement shows what the removal is waiting for, " +
					"and ctl movement abort rolls it back. If more nodes are lost, " +
					"remove them together with ctl assassinate")
		}
		dead := c.ResolveNodeName(cmd.Context(), args[0])
		return report.RemoveRequest{HostID: dead, Force: force, LoseWrites: lose}, nil
	}
	cmd = topologyChange[report.RemoveRequest]{
		operation: operation.RemoveNode,
		parse:     parse,
		preview: func(r report.RemoveRequest) report.PreviewRequest {
			return report.PreviewRequest{Leaves: r.HostID, Force: r.Force, LoseWrites: r.LoseWrites}
		},
		question: func(r report.RemoveRequest, _ string) string { return "Remove node " + r.HostID },
	}.command(c)
	cmd.Long = `The remaining replicas stream the node's data to its new owners. To remove a live node, use
decommission. A node that is only waiting to join may be running.

With --force or --lose-writes, the command also works while another topology change is in
progress: that change is finished first, or aborted if it cannot finish. The command lists
the token ranges in which writes may be lost; --dry-run lists them beforehand.`
	cmd.Flags().BoolVarP(&force, "force", "f", false,
		"Proceed even if fewer nodes than a keyspace's replication factor remain, or a disk may fill up")
	cmd.Flags().BoolVar(&lose, "lose-writes", false,
		"Proceed even if so many replicas are down that acknowledged writes may be lost")
	remove, status := cmd.RunE, call(c, operation.Movement, noArgs, withContext(c, printRemoval)).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if first(args) == "status" {
			return status(cmd, args[1:])
		}
		return remove(cmd, args)
	}
	return cmd
}

// printRemoval prints the line for which removal scripts poll, and then the details.
func printRemoval(c *cli.Context, w io.Writer, m report.DataMovement) {
	if len(m.Leaving) == 0 {
		fmt.Fprintln(w, "RemovalStatus: No token removals in process.")
	} else {
		fmt.Fprintf(w, "RemovalStatus: Removing token (%s). Waiting for replication confirmation from [%s].\n",
			strings.Join(m.Leaving, ","), strings.Join(m.Waits, ","))
	}
	printMovement(c.Additions(w), m)
}

func moveCmd(c *cli.Context) *cobra.Command {
	var from string
	var to []string
	var force bool
	parse := func(args []string) (report.MoveRequest, error) {
		tokens := slices.Concat(to, args)
		if len(tokens) != 1 || tokens[0] == "" {
			return report.MoveRequest{},
				cli.Usagef("move requires one new token, for example: ctl move -9223372036854775808")
		}
		return report.MoveRequest{From: from, To: tokens, Force: force}, nil
	}
	cmd := topologyChange[report.MoveRequest]{
		operation: operation.Move,
		parse:     parse,
		preview: func(r report.MoveRequest) report.PreviewRequest {
			return report.PreviewRequest{From: r.From, To: r.To[0], Force: r.Force}
		},
		question: func(r report.MoveRequest, node string) string {
			return "Move node " + node + " to token " + r.To[0]
		},
	}.command(c)
	cmd.Long = `A node with several tokens moves one of them at a time, with --from and --to.`
	cmd.Flags().StringVar(&from, "from", "", "Token to replace, if the node has several")
	cmd.Flags().StringSliceVar(&to, "to", nil, "New token (alternative to the argument)")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Proceed even if a disk may fill up")
	return cmd
}

func rebuildCmd(c *cli.Context) *cobra.Command {
	var r report.RebuildRequest
	parse := func(args []string) (report.RebuildRequest, error) {
		if len(args) > 0 {
			r.Datacenter = args[0]
		}
		if r.Tokens != "" && r.Keyspace == "" {
			return r, cli.Usagef("Cannot specify tokens without keyspace.")
		}
		return r, cli.CheckMaxArgs(args, 1)
	}
	cmd := runJobWithDryRun(c, operation.Rebuild, operation.RebuildPlan, parse)
	cmd.Long = `Data is streamed from the given datacenter, or from any, and merged with the node's own.
After SSTables were lost or corrupted, use ctl recover instead.

Unlike in Cassandra, nodes in a new datacenter do not need a rebuild: ALTER KEYSPACE streams
the data, and rebuild only waits for that to finish.`
	f := cmd.Flags()
	f.StringVar(&r.Keyspace, "keyspace", "", "Rebuild only this keyspace (-ks)")
	f.StringVar(&r.Tokens, "tokens", "",
		"Rebuild only these token ranges of the keyspace: (start,end],(start,end],... (-ts)")
	f.StringSliceVarP(&r.Sources, "sources", "s", nil, "Stream only from the nodes at these addresses")
	f.BoolVar(&r.ExcludeLocal, "exclude-local-dc", false, "Do not stream from nodes in this node's datacenter")
	return resolvingNames(c, cmd, func([]string) []string { return r.Sources })
}

func recoverCmd(c *cli.Context) *cobra.Command {
	var r report.RecoverRequest
	var acceptLoss bool
	parse := func(args []string) (report.RecoverRequest, error) {
		r.Keyspace = first(args)
		return r, cli.CheckMaxArgs(args, 1)
	}
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		o := operation.Recover
		if acceptLoss {
			o = operation.AcceptLoss
		}
		err := runJob(c, o, parse).RunE(cmd, args)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("%w\nIf the node does not start, run `helenus-agent recover` on its host", err)
		}
		return err
	}}
	cmd.Long = `A node does not serve the ranges in which it has lost data. Without a flag, the command names
the affected tables and the remedy for each. Corrupt blocks normally heal by themselves.
For a node that does not start, run helenus-agent recover on its host.

--lose-writes fetches the ranges of missing and corrupt SSTables again from other replicas,
in slices that fit the free space. It resumes after a restart.

--accept-loss serves what is left of the tables that have no other replica. Given a keyspace
and no other flag, it does so for all of its tables. It needs the access level administer.
ctl status shows the accepted loss until a repair, which starts automatically.`
	f := cmd.Flags()
	f.BoolVar(&r.LoseWrites, "lose-writes", false,
		"Replace the affected ranges, and lose the writes that no other replica has")
	f.BoolVar(&acceptLoss, "accept-loss", false,
		"Serve what is left, although rows may be missing and deleted rows may return")
	return cmd
}

func bootstrapCmd(c *cli.Context) *cobra.Command {
	var request report.ResumeRequest
	resume := runJobWithDryRun(c, operation.Resume, operation.ResumePlan,
		func(args []string) (report.ResumeRequest, error) { return request, cli.CheckMaxArgs(args, 0) })
	resume.Long = `Nodes whose joins were aborted start again. On a joining node, the command applies to that
node, and on any other member to all joining nodes. It returns when they serve clients, or
reports why they cannot begin. Streaming that was only interrupted resumes without a command.

A replacement waits if the live replicas may lack acknowledged writes. --lose-writes lets it
proceed, and lists the token ranges in which writes may be lost; --dry-run lists them beforehand.`
	resume.Flags().BoolVar(&request.LoseWrites, "lose-writes", false,
		"Replace dead nodes even if so many replicas are down that acknowledged writes may be lost")
	acceptAlways(resume, "force", "f", "an interrupted bootstrap is resumed, never started over")
	cmd := cli.Parent(cli.Define("resume", "Start aborted joins again, and wait until new nodes have bootstrapped",
		"ctl bootstrap resume", resume))
	var r report.JoinRequest
	cmd.Long = `A new node bootstraps automatically when it starts. Run this command with --dry-run on an
existing node to estimate how much data, and therefore disk space, new nodes would get.`
	cmd.Flags().StringVar(&r.Datacenter, "datacenter", "",
		"Datacenter of the new nodes (default: that of the node at --host)")
	cmd.Flags().StringSliceVar(&r.Racks, "racks", nil,
		"Rack of each new node (default: one node, in the rack of the node at --host)")
	cmd.Flags().StringVar(&r.Replaces, "replace", "",
		"Address or host ID of the node that a single new node would replace")
	addDryRun(c, cmd, func([]string) (report.Preview, error) {
		r.Replaces = c.ResolveNodeName(cmd.Context(), r.Replaces)
		return operation.JoinPlan.Ask(cmd.Context(), c.Node(), r)
	})
	return cmd
}

func movementCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if _, err := noArgs(args); err != nil {
			return err
		}
		ctx := cmd.Context()
		ask := func(ctx context.Context) (report.DataMovement, error) {
			return operation.Movement.Ask(ctx, c.Node(), report.Empty{})
		}
		return cli.PrintResult(ctx, c, ask, func(w io.Writer, m report.DataMovement) {
			printMovement(w, m)
			printReceivers(ctx, w, c.Node(), m)
		})
	}}
	abort := call(c, operation.AbortMovement, noArgs, printMovement)
	cmd.AddCommand(cli.Define("abort", "Abort the current topology change and restore the previous ring",
		"ctl movement abort", abort))
	return cmd
}

func printMovement(w io.Writer, m report.DataMovement) {
	line := func(name string, nodes []string) {
		if len(nodes) > 0 {
			fmt.Fprintf(w, "%-13s: %s\n", name, strings.Join(nodes, ", "))
		}
	}
	if m.Phase == "none" {
		fmt.Fprintln(w, "No data is being moved.")
	} else {
		fmt.Fprintf(w, "%-13s: %s, since epoch %d\n", "Phase", m.Phase, m.Began)
	}
	line("Joining", m.Joining)
	line("Join aborted", m.Paused)
	line("Leaving", m.Leaving)
	line("Moving", m.Moving)
	line("Replication", m.Keyspaces)
	line("Still copying", m.Waits)
	line("Waiting for", m.WaitingFor)
	line("To clean up", m.Leftovers)
	line("Queued", m.Altered)
	if m.Blocked != "" {
		fmt.Fprintf(w, "%-13s: %s\n", "Blocked by", m.Blocked)
	}
}

const (
	// receiversShown is how many of the nodes that are copying ctl movement asks for their progress.
	receiversShown  = 20
	receiverTimeout = 3 * time.Second
)

// printReceivers prints the progress of the nodes that are copying. It omits nodes that do not respond, because the
// report m already names them.
func printReceivers(ctx context.Context, w io.Writer, gateway operation.Node, m report.DataMovement) {
	ctx, cancel := context.WithTimeout(ctx, receiverTimeout)
	defer cancel()

	names := m.Waits[:min(len(m.Waits), receiversShown)]
	reports := make([]report.DataMovement, len(names))
	var queries sync.WaitGroup
	for i, name := range names {
		queries.Go(func() {
			reports[i], _ = operation.Movement.Ask(ctx, cli.Member(gateway, report.MemberName(name)), report.Empty{})
		})
	}
	queries.Wait()

	for i, r := range reports {
		if r.Phase == "" {
			continue
		}

		fmt.Fprintf(w, "\n%-13s: %s\n", "Receiver", names[i])
		if r.TotalBytes == 0 {
			fmt.Fprintf(w, "%-13s: nothing yet; it is comparing its sources, or waiting for them\n", "Copied")
			continue
		}
		fmt.Fprintf(w, "%-13s: %s of %s\n", "Copied", formatBytes(r.DoneBytes, true),
			formatBytes(max(r.TotalBytes, r.ExpectedBytes), true))
		if r.Limit != "" {
			fmt.Fprintf(w, "%-13s: %s/s, limited by %s\n", "Rate", formatBytes(r.BytesPerSec, true), r.Limit)
		}
		if r.ETASeconds != nil {
			fmt.Fprintf(w, "%-13s: about %s\n", "Time left", overview.Long(time.Duration(*r.ETASeconds)*time.Second))
		}
	}

	if more := len(m.Waits) - len(names); more > 0 {
		fmt.Fprintf(w, "\n%d more nodes are copying; ctl netstats on one of them shows its progress.\n", more)
	}
}

// printTransfers lists the active streams, as nodetool netstats does.
func printTransfers(c *cli.Context, w io.Writer, n report.Network, human bool) {
	size := func(n int64) string {
		if human {
			return bytesize.Format(n)
		}
		return fmt.Sprint(n, " bytes")
	}
	if len(n.Transfers) == 0 {
		fmt.Fprintln(w, "Not sending any streams.")
		return
	}
	for _, t := range n.Transfers {
		verb, past := "Receiving", "received"
		if t.Sending {
			verb, past = "Sending", "sent"
		}
		share := 1.0
		if t.TotalBytes > 0 {
			share = float64(t.DoneBytes) / float64(t.TotalBytes)
		}

		// A stream counts only bytes. The files are estimated, because scripts find the bytes by their position.
		files := int(share * float64(t.Files))
		fmt.Fprintf(w, "%s\n    /%s\n", t.Table, t.Peer)
		fmt.Fprintf(w, "        %s %d files, %s total. Already %s %d files (%.2f%%), %s total (%.2f%%)\n", verb,
			t.Files, size(t.TotalBytes), past, files, 100*float64(files)/float64(max(t.Files, 1)), size(t.DoneBytes),
			100*share)
		if t.ETASeconds != nil {
			fmt.Fprintf(c.Additions(w), "        About %s left\n",
				overview.Long(time.Duration(*t.ETASeconds)*time.Second))
		}
	}
}

func assassinateCmd(c *cli.Context) *cobra.Command {
	var confirmed string
	cmd := topologyChange[report.AssassinateRequest]{
		operation: operation.Assassinate,
		parse: func(args []string) (report.AssassinateRequest, error) {
			if len(args) == 0 {
				return report.AssassinateRequest{},
					cli.Usagef("assassinate requires the addresses of dead nodes; ctl status lists them")
			}
			return report.AssassinateRequest{Addresses: args}, nil
		},
		preview: func(r report.AssassinateRequest) report.PreviewRequest {
			return report.PreviewRequest{Dead: r.Addresses}
		},
		confirm: func(ctx context.Context, r report.AssassinateRequest) error {
			return confirmLoss(ctx, c, strings.Join(r.Addresses, " "), confirmed)
		},
	}.command(c)
	cmd.Long = `Use it only if the nodes can be neither replaced nor removed with removenode. Nodes that
failed together must be listed together. Data that other replicas still have is streamed to
its new owners.

A topology change in progress is finished first, or aborted if it cannot finish. The command
lists the token ranges in which writes may be lost; --dry-run lists them beforehand.`
	cmd.Flags().StringVar(&confirmed, "confirm", "", "Repeat the addresses to skip the confirmation prompt")
	return resolvingNames(c, cmd, allArgs)
}

// confirmLoss makes the user repeat the addresses of the nodes to assassinate, unless --confirm has. Because data can
// be lost, it does so even without a terminal.
func confirmLoss(ctx context.Context, c *cli.Context, addresses, confirmed string) error {
	if confirmed == "" {
		place, err := c.PlaceOf(ctx, c.AnyNode())
		if err != nil {
			return err
		}
		fmt.Fprintf(c.Err, "Data of cluster %s that only these nodes have will be lost permanently, including "+
			"acknowledged writes.\nIf possible, replace the nodes or use ctl removenode instead.\n"+
			"Type %q to continue: ", place.Cluster, addresses)
		if confirmed, err = c.ReadAnswer(ctx); err != nil {
			return err
		}
	}
	if confirmed != addresses {
		return cli.Errorf("not confirmed, nothing was changed: got %q, expected %q", confirmed, addresses)
	}
	return nil
}
