package nodetool

import (
	"path/filepath"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func cleanupCmd(c *cli.Context) *cobra.Command {
	var r report.CleanupRequest
	cmd := onTables(c, operation.Cleanup, &r, &r.Keyspace, &r.Tables)
	addJobsFlag(cmd, &r.Jobs)
	return cmd
}

func importCmd(c *cli.Context) *cobra.Command {
	var r report.ImportRequest
	var quick bool
	cmd := runJob(c, operation.Import, func(args []string) (_ report.ImportRequest, err error) {
		if len(args) < 3 {
			return r, cli.Usagef("import requires keyspace, table name and directories")
		}
		r.Keyspace, r.Table = args[0], args[1]
		r.Directories, err = absolutePaths(args[2:])
		r.NoVerify = r.NoVerify || quick
		return r, err
	})
	f := cmd.Flags()
	f.BoolVar(&r.Copy, "copy-data", false,
		"Copy the SSTables instead of moving them, or of linking those of a snapshot (-cd)")
	f.BoolVarP(&r.KeepLevel, "keep-level", "l", false, "Keep the compaction level of the SSTables")
	f.BoolVarP(&r.NoVerify, "no-verify", "v", false,
		"Skip verification (SSTables not written by Helenus are always verified)")
	f.BoolVarP(&r.Rows, "extended-verify", "e", false, "Also read every row during verification")
	f.BoolVar(&r.BringBackDeleted, "bring-back-deleted", false, cli.BringBackDeletedHelp)
	f.BoolVarP(&quick, "quick", "q", false, "Same as --no-verify")
	acceptAlways(cmd, "no-index-validation", "", "index files are not read, but built from the rows (-niv)")
	acceptAlways(cmd, "no-tokens", "t", "rows that this node does not replicate are sent to their replicas")
	reject(cmd, "require-index-components", "", "index files are never imported, but built from the rows")
	reject(cmd, "keep-repaired", "r", "only a repair in this cluster shows that its replicas have the imported rows")
	reject(cmd, "no-invalidate-caches", "c", "the row cache would return stale rows")
	return cmd
}

func absolutePaths(names []string) (out []string, err error) {
	out = make([]string, len(names))
	for i := 0; i < len(names) && err == nil; i++ {
		out[i], err = filepath.Abs(names[i])
	}
	return out, err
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

func endLoadCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.LoadEnd, func(args []string) (report.LoadEndRequest, error) {
		if len(args) != 2 {
			return report.LoadEndRequest{}, cli.Usagef("endload requires a keyspace and a table")
		}
		return report.LoadEndRequest{Keyspace: args[0], Table: args[1]}, nil
	}, printNothing)
}
