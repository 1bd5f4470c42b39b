package nodetool

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// parser turns a command's positional arguments into the request of an operation.
type parser[Request any] = func(args []string) (Request, error)

// fixed returns a parser that accepts no arguments and always returns r.
func fixed[Request any](r Request) parser[Request] {
	return func(args []string) (Request, error) { return r, cli.CheckMaxArgs(args, 0) }
}

// noArgs is the parser for operations without a request.
func noArgs(args []string) (report.Empty, error) { return report.Empty{}, cli.CheckMaxArgs(args, 0) }

// parseTables parses [keyspace [table...]].
func parseTables(args []string) (report.TablesRequest, error) { return tables(args), nil }

// acceptQualifiedTables lets a command and its subcommands take keyspace.table where their usage has the two names as
// the first arguments. Neither name can contain a dot.
func acceptQualifiedTables(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		acceptQualifiedTables(sub)
	}
	usage := strings.TrimPrefix(cmd.Use, cmd.Name()+" ")
	several := strings.HasPrefix(usage, "[keyspace [table...]]")
	if !several && !strings.HasPrefix(usage, "<keyspace> <table>") {
		return
	}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// A file name, which compact --user-defined takes, has a hyphen.
		keyspace, table, qualified := strings.Cut(first(args), ".")
		if !qualified || strings.ContainsAny(args[0], "/-") {
			return run(cmd, args)
		}
		split := []string{keyspace, table}
		for _, arg := range args[1:] {
			if several {
				arg = strings.TrimPrefix(arg, keyspace+".")
			}
			split = append(split, arg)
		}
		return run(cmd, split)
	}
}

// parseKey returns a parser for <keyspace> <table> <key>. usage is nodetool's error for a wrong argument count.
func parseKey(usage string) parser[report.KeyRequest] {
	return func(args []string) (report.KeyRequest, error) {
		if len(args) != 3 {
			return report.KeyRequest{}, cli.Usagef("%s", usage)
		}
		return report.KeyRequest{Keyspace: args[0], Table: args[1], Key: args[2]}, nil
	}
}

// call returns a command that sends one operation to the node and prints the response.
func call[Request, Response any](
	c *cli.Context, o operation.Operation[Request, Response], parse parser[Request], text func(io.Writer, Response),
) *cobra.Command {
	return &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		request, err := parse(args)
		if err != nil {
			return err
		}
		return cli.PrintResult(cmd.Context(), c,
			func(ctx context.Context) (Response, error) { return o.Ask(ctx, c.Node(), request) }, text)
	}}
}

// runJob returns a command that starts a job, waits for it, and prints its summary if it has one.
func runJob[Request any](
	c *cli.Context, o operation.Operation[Request, report.Job], parse parser[Request],
) *cobra.Command {
	return &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		request, err := parse(args)
		if err != nil {
			return err
		}
		job, err := o.Ask(cmd.Context(), c.Node(), request)
		if err == nil && reportsBytes(o.Spec) {
			job, err = c.WatchJob(cmd.Context(), c.Node(), job)
		} else if err == nil {
			job, err = cli.FollowJob(cmd.Context(), c.Node(), job, func(report.Job) {})
		}
		if err != nil {
			return err
		}
		return c.Print(job, func(w io.Writer) {
			if job.Summary != "" {
				fmt.Fprintln(summaryWriter(c, o.Spec, w), job.Summary)
			}
		})
	}}
}

// summaryWriter returns where the summary of a job goes. nodetool prints none, so under that name a summary is
// discarded, unless it warns of missing data or the command is not one of nodetool's.
func summaryWriter(c *cli.Context, s *operation.Spec, w io.Writer) io.Writer {
	if !c.AsNodetool() {
		return w
	}

	switch s {
	case operation.Scrub.Spec, operation.RemoveNode.Spec, operation.Assassinate.Spec, operation.Resume.Spec,
		operation.Rebuild.Spec:
		return c.Err
	case operation.Recover.Spec, operation.AcceptLoss.Spec, operation.Replicate.Spec, operation.AddDatacenter.Spec,
		operation.RemoveDatacenter.Spec:
		return w
	}
	return c.Additions(w)
}

// printNothing is the text output of commands that are silent on success, as most of nodetool's are.
func printNothing[Response any](io.Writer, Response) {}

// withContext binds the first argument of a print function that needs the global flags, so that the function can be
// passed to call.
func withContext[Response any](c *cli.Context, text func(*cli.Context, io.Writer, Response)) func(io.Writer, Response) {
	return func(w io.Writer, r Response) { text(c, w, r) }
}

// reportsBytes reports whether ctl prints a job's progress.
func reportsBytes(s *operation.Spec) bool {
	return s == operation.Cleanup.Spec || s == operation.Move.Spec || s == operation.Decommission.Spec
}

// resolvingNames makes a command accept the names of hosts and of a lab's nodes in the list that members returns.
func resolvingNames(c *cli.Context, cmd *cobra.Command, members func(args []string) []string) *cobra.Command {
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c.ResolveNodeNames(cmd.Context(), members(args))
		return run(cmd, args)
	}
	return cmd
}

func allArgs(args []string) []string { return args }
