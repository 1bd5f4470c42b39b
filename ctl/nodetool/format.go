package nodetool

import (
	"io"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// This file implements nodetool's -F json and -F yaml, which keep nodetool's field names and structure. The global -o
// flag is separate: it prints the admin API's response for any command.

// addFormatFlag adds -F to cmd. The returned function validates the flag and returns its value, or "" if it is unset.
func addFormatFlag(cmd *cobra.Command) func() (string, error) {
	format := cmd.Flags().StringP("format", "F", "", "Print nodetool's machine-readable output: json or yaml")
	return func() (string, error) {
		switch *format {
		case "", "json", "yaml":
			return *format, nil
		}
		return "", cli.Usagef("arguments for -F are json,yaml only.")
	}
}

// callWithFormat is like call, but adds the -F flag to the command. shape converts the response to the structure that
// nodetool prints as JSON or YAML.
func callWithFormat[Response any](
	c *cli.Context, o operation.Operation[report.Empty, Response], layout func(io.Writer, Response),
	shape func(Response) any,
) *cobra.Command {
	cmd := call(c, o, noArgs, layout)
	getFormat := addFormatFlag(cmd)
	original := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := getFormat()
		if err != nil {
			return err
		}
		if format == "" {
			return original(cmd, args)
		}
		response, err := o.Ask(cmd.Context(), c.Node(), report.Empty{})
		if err != nil {
			return err
		}
		return cli.Encode(c.Out, format, shape(response))
	}
	return cmd
}

func poolsShape(p report.Pools) any {
	pools, dropped := map[string]any{}, map[string]any{}
	for _, one := range p.Pools {
		pools[one.Name] = map[string]any{
			"ActiveTasks":           one.Active,
			"PendingTasks":          one.Pending,
			"CompletedTasks":        one.Completed,
			"CurrentlyBlockedTasks": one.Blocked,
			"TotalBlockedTasks":     one.BlockedAllTime,
		}
	}
	for _, d := range p.Dropped {
		dropped[d.Kind] = d.Count
	}
	return map[string]any{"ThreadPools": pools, "DroppedMessage": dropped}
}

func historyShape(h report.CompactionHistory) any {
	list := []any{}
	for _, one := range h.Compactions {
		list = append(list, map[string]any{
			"id":                    one.ID,
			"keyspace_name":         one.Keyspace,
			"columnfamily_name":     one.Table,
			"compacted_at":          compactedAt(&one),
			"bytes_in":              one.BytesIn,
			"bytes_out":             one.BytesOut,
			"rows_merged":           merged(one.RowsMerged),
			"compaction_properties": properties(&one),
		})
	}
	return map[string]any{"CompactionHistory": list}
}

func pathsShape(tables []report.TableStats) any {
	out := map[string]map[string][]string{}
	for _, t := range tables {
		if out[t.Keyspace] == nil {
			out[t.Keyspace] = map[string][]string{}
		}
		out[t.Keyspace][t.Table] = t.DataDirectories
	}
	return out
}
