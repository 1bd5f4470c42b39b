package nodetool

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// completionWait limits how long shell completion waits for the node.
const completionWait = time.Second

// tableCompleter completes a keyspace and then its tables, or keyspace.table if the command's usage has that form.
func tableCompleter(c *cli.Context) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(cmd.Context()), completionWait)
		defer cancel()
		// Completion runs none of the hooks of the command that it completes.
		cmd.SetContext(ctx)
		if err := c.ApplyConfig(cmd); err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		list, err := operation.TableStats.Ask(ctx, c.AnyNode(), report.TablesRequest{})
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		var out []string
		for _, t := range list.Tables {
			switch {
			case strings.Contains(cmd.Use, "keyspace[.table]"), len(args) == 0:
				out = append(out, t.Keyspace)
				if strings.Contains(cmd.Use, ".table]") && strings.Contains(prefix, ".") {
					out = append(out, t.Keyspace+"."+t.Table)
				}
			case t.Keyspace == args[0]:
				out = append(out, t.Table)
			}
		}
		slices.Sort(out)
		return slices.Compact(out), cobra.ShellCompDirectiveNoFileComp
	}
}
