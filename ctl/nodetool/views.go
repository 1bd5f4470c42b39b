package nodetool

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// viewArguments parses "keyspace view" or "keyspace.view".
func viewArguments(args []string) (report.ViewRequest, error) {
	if len(args) == 1 {
		args = strings.Split(args[0], ".")
	}
	if len(args) != 2 {
		return report.ViewRequest{},
			cli.Usagef("viewbuildstatus and verifyview require a keyspace and a materialized view")
	}
	return report.ViewRequest{Keyspace: args[0], View: args[1]}, nil
}

// viewBuildStatusCmd returns a command that fails until the view is built, as nodetool's does.
func viewBuildStatusCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		r, err := viewArguments(args)
		if err != nil {
			return err
		}
		build, err := operation.ViewBuildStatus.Ask(cmd.Context(), c.Node(), r)
		if err != nil {
			return err
		}

		if err := c.Print(build, func(w io.Writer) { printViewBuild(w, r, build) }); err != nil {
			return err
		}
		if !build.Built {
			return cli.ErrReported
		}
		return nil
	}}
}

func printViewBuild(w io.Writer, r report.ViewRequest, build report.ViewBuild) {
	if build.Built {
		fmt.Fprintf(w, "%s.%s has finished building\n", r.Keyspace, r.View)
		return
	}

	fmt.Fprintf(w, "%s.%s has not finished building; node status is below.\n\n", r.Keyspace, r.View)
	t := &cli.Columns{}
	t.Add("Host", "Info")
	for _, n := range build.Nodes {
		info := "STARTED"
		if n.Built {
			info = "SUCCESS"
		}
		t.Add(noHostName+n.Address.String(), info)
	}
	t.Write(w, " ")
}

func verifyViewCmd(c *cli.Context) *cobra.Command {
	fix := false
	cmd := &cobra.Command{}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r, err := viewArguments(args)
		if err != nil {
			return err
		}
		job, err := operation.VerifyView.Ask(cmd.Context(), c.Node(),
			report.VerifyViewRequest{Keyspace: r.Keyspace, View: r.View, Fix: fix})
		if err == nil {
			job, err = cli.FollowJob(cmd.Context(), c.Node(), job, func(report.Job) {})
		}
		if err != nil {
			return err
		}
		return c.Print(job, func(w io.Writer) { fmt.Fprintf(w, "%s: %s\n", job.Target, job.Summary) })
	}
	cmd.Flags().BoolVar(&fix, "fix", false, "Fix the view: insert missing rows and delete stale ones")
	return cmd
}
