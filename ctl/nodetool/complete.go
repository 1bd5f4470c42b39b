package nodetool

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// tableCompleter completes a keyspace and then its tables, or keyspace.table if the command's usage has that form.
func tableCompleter(c *cli.Context) cobra.CompletionFunc {
	return c.Completer(func(ctx context.Context, cmd *cobra.Command, args []string, prefix string) ([]string, error) {
		list, err := operation.TableStats.Ask(ctx, c.AnyNode(), report.TablesRequest{})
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
		return out, err
	})
}

// settingCompleter completes the names of settings for the subcommands of config. Only get takes several, and the others
// take only those that can be changed at runtime.
func settingCompleter(c *cli.Context) cobra.CompletionFunc {
	return c.Completer(func(ctx context.Context, cmd *cobra.Command, args []string, _ string) ([]string, error) {
		isGet := cmd.Name() == "get"
		if len(args) > 0 && !isGet {
			return nil, nil
		}

		all, err := operation.Settings.Ask(ctx, c.AnyNode(), report.Empty{})
		var names []string
		for _, s := range all.Settings {
			if isGet || s.Hot {
				names = append(names, s.Name)
			}
		}
		return names, err
	})
}
