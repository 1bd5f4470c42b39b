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

func viewBuildStatusCmd(c *cli.Context) *cobra.Command {
	name := ""
	return call(c, operation.ViewBuildStatus, func(args []string) (report.ViewRequest, error) {
		r, err := viewArguments(args)
		name = r.Keyspace + "." + r.View
		return r, err
	}, func(w io.Writer, b report.ViewBuild) {
		if b.Built {
			fmt.Fprintf(w, "%s has finished building\n", name)
			return
		}
		fmt.Fprintf(w, "%s has not finished building; node status is below.\n\n", name)
		var rows [][]string
		for _, n := range b.Nodes {
			info := "STARTED"
			if n.Built {
				info = "SUCCESS"
			}
			rows = append(rows, []string{n.Address.String(), info})
		}
		cli.WriteTable(w, []string{"Host", "Info"}, rows)
	})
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
