package nodetool

import (
	"cmp"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func getEndpointsCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.GetEndpoints,
		parseKey("getendpoints requires keyspace, table and partition key arguments"),
		func(w io.Writer, e report.Endpoints) {
			nodes := e.Addresses
			if c.PrintPort && len(e.Endpoints) > 0 {
				nodes = e.Endpoints
			}
			for _, a := range nodes {
				fmt.Fprintln(w, a)
			}
		})
	cmd.Aliases = []string{"getreplicas"}
	return cmd
}

// tables converts the arguments [keyspace [table...]] to a request.
func tables(args []string) report.TablesRequest {
	if len(args) == 0 {
		return report.TablesRequest{}
	}
	return report.TablesRequest{Keyspace: args[0], Tables: args[1:]}
}

func printKeySample(w io.Writer, s report.KeySample) {
	fmt.Fprintln(w, "RangeKeySample: ")
	for _, t := range s.Tokens {
		fmt.Fprintf(w, "\t%s\n", t)
	}
}

// addJobsFlag adds nodetool's -j, which here counts tables instead of SSTables.
func addJobsFlag(cmd *cobra.Command, jobs *int) {
	cmd.Flags().IntVarP(jobs, "jobs", "j", 0,
		"Number of tables to process at a time, up to concurrent_compactors (default 1; 0 for that limit)")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *jobs < 0 {
			return cli.Usagef("-j must not be negative")
		}
		if cmd.Flags().Changed("jobs") {
			*jobs = cmp.Or(*jobs, math.MaxInt32)
		}
		return run(cmd, args)
	}
}

// onTables returns a command that runs a job on [keyspace [table...]]. It stores these arguments through the two
// pointers, which must point into the request.
func onTables[Request any](
	c *cli.Context, o operation.Operation[Request, report.Job], r *Request, keyspace *string, names *[]string,
) *cobra.Command {
	return runJob(c, o, func(args []string) (Request, error) {
		of := tables(args)
		*keyspace, *names = of.Keyspace, of.Tables
		return *r, nil
	})
}

func scrubCmd(c *cli.Context) *cobra.Command {
	var r report.ScrubRequest
	cmd := onTables(c, operation.Scrub, &r, &r.Keyspace, &r.Tables)
	cmd.Long = `The original SSTables are kept in a snapshot. Repair the table afterwards: the lost data may
have overwritten or deleted older data, which would now reappear.`
	cmd.Flags().BoolVar(&r.NoSnapshot, "no-snapshot", false, "Do not keep the corrupt SSTables in a snapshot (-ns)")
	cmd.Flags().BoolVarP(&r.NoValidate, "no-validate", "n", false,
		"Find corrupt SSTables by their checksums alone, without decoding every row")
	acceptAlways(cmd, "skip-corrupted", "s", "unreadable partitions are dropped from counter tables too")
	reject(cmd, "reinsert-overflowed-ttl", "r", "Helenus never writes an expiry time that overflows")
	addJobsFlag(cmd, &r.Jobs)
	return cmd
}

func upgradeSSTablesCmd(c *cli.Context) *cobra.Command {
	var r report.RewriteRequest
	cmd := onTables(c, operation.Rewrite, &r, &r.Keyspace, &r.Tables)
	cmd.Aliases = []string{"recompress_sstables"}
	cmd.Flags().BoolVarP(&r.All, "include-all-sstables", "a", false,
		"Rewrite all SSTables, for example after changing bloom_filter_fp_chance")
	cmd.Flags().Int64VarP(&r.CreatedBeforeMillis, "max-timestamp", "t", 0,
		"Rewrite only SSTables that were written before this time, in Unix milliseconds")
	addJobsFlag(cmd, &r.Jobs)
	return cmd
}

func verifyCmd(c *cli.Context) *cobra.Command {
	var r report.VerifyRequest
	cmd := onTables(c, operation.Verify, &r, &r.Keyspace, &r.Tables)
	f := cmd.Flags()
	f.BoolVarP(&r.Rows, "extended-verify", "e", false, "Read every row in addition to verifying checksums")
	f.BoolVarP(&r.Quick, "quick", "q", false, "Verify only the indexes and metadata, and read no Data.db")
	f.BoolVarP(&r.Version, "check-version", "c", false, "Also fail for SSTables in an old format version")
	f.BoolVarP(&r.Unrepair, "rsc", "r", false, "Mark corrupt SSTables as unrepaired")
	acceptAlways(cmd, "force", "f", "verify is safe, and runs without this flag")
	acceptAlways(cmd, "dfp", "d", "a corrupt SSTable triggers the disk_failure_policy")
	acceptAlways(cmd, "check-tokens", "t", "partitions outside the node's token ranges are an error, except with -q")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if r.Quick && (r.Rows || f.Changed("check-tokens")) {
			return cli.Usagef("--quick reads no rows, so it cannot be combined with -e or -t")
		}
		return nil
	}
	return cmd
}
