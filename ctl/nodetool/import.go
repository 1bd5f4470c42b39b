package nodetool

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/operation"
	"helenus/internal/report"
)

func cleanupCmd(c *cli.Context) *cobra.Command {
	cmd := runJob(c, operation.Cleanup, parseTables)
	cmd.Flags().IntP("jobs", "j", 0, "Ignored; SSTables are cleaned up one at a time")
	return cmd
}

func importCmd(c *cli.Context) *cobra.Command {
	var r report.ImportRequest
	var quick, keepRepaired bool
	cmd := runJob(c, operation.Import, func(args []string) (report.ImportRequest, error) {
		if len(args) < 3 {
			return r, cli.Usagef("import requires keyspace, table name and directories")
		}
		r.Keyspace, r.Table, r.Directories = args[0], args[1], nil
		for _, dir := range args[2:] {
			path, err := filepath.Abs(dir)
			if err != nil {
				return r, err
			}
			r.Directories = append(r.Directories, path)
		}
		if keepRepaired {
			fmt.Fprintln(c.Err, "ctl: warning: --keep-repaired has no effect: the next repair reads the imported "+
				"SSTables once")
		}
		r.NoVerify, r.AnyTokens = r.NoVerify || quick, r.AnyTokens || quick
		return r, nil
	})
	f := cmd.Flags()
	f.BoolVar(&r.Copy, "copy-data", false, "Copy the SSTables instead of moving them (-cd)")
	f.BoolVarP(&r.KeepLevel, "keep-level", "l", false, "Keep the compaction level of the SSTables")
	f.BoolVarP(&keepRepaired, "keep-repaired", "r", false, "Ignored; the next repair always reads imported SSTables")
	f.BoolVarP(&r.NoVerify, "no-verify", "v", false,
		"Skip verification (SSTables not written by Helenus are always verified)")
	f.BoolVarP(&r.Rows, "extended-verify", "e", false, "Also read every row during verification")
	f.BoolVarP(&r.AnyTokens, "no-tokens", "t", false, "Accept partitions that this node is not a replica of")
	f.BoolVar(&r.BringBackDeleted, "bring-back-deleted", false, cli.BringBackDeletedHelp)
	f.BoolVarP(&quick, "quick", "q", false, "Same as --no-verify --no-tokens")
	f.BoolP("no-invalidate-caches", "c", false, "Ignored; the row cache never returns stale rows")
	f.Bool("require-index-components", false, "Ignored; accepted for nodetool compatibility (-ri)")
	f.Bool("no-index-validation", false, "Ignored; accepted for nodetool compatibility (-niv)")
	return cmd
}

func rebuildIndexCmd(c *cli.Context) *cobra.Command {
	return runJob(c, operation.RebuildIndex, func(args []string) (report.IndexesRequest, error) {
		if len(args) < 3 {
			return report.IndexesRequest{}, cli.Usagef("rebuild_index requires ks, cf and idx args")
		}
		return report.IndexesRequest{Keyspace: args[0], Table: args[1], Indexes: args[2:]}, nil
	})
}

func refreshCmd(c *cli.Context) *cobra.Command {
	back := false
	cmd := call(c, operation.Refresh, func(args []string) (report.RefreshRequest, error) {
		if len(args) != 2 {
			return report.RefreshRequest{}, cli.Usagef("refresh requires ks and cf args")
		}
		return report.RefreshRequest{Keyspace: args[0], Table: args[1], BringBackDeleted: back}, nil
	}, printNothing)
	cmd.Flags().BoolVar(&back, "bring-back-deleted", false, cli.BringBackDeletedHelp)
	return cmd
}
