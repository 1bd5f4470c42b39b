package nodetool

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cassandra/orchestrate"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// repairCmd returns ctl repair. It accepts the flags of nodetool repair, with the same meanings.
func repairCmd(c *cli.Context) *cobra.Command {
	var r report.RepairRequest
	var cassandra, orchestrated bool // known only if several nodes are selected
	cmd := &cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("job-threads") && (r.Jobs < 1 || r.Jobs > 4) {
				return cli.Usagef("-j must be between 1 and 4")
			}
			of := tables(args)
			r.Keyspace, r.Tables = of.Keyspace, of.Tables
			r.Hosts, r.Datacenters = splitCommas(r.Hosts), splitCommas(r.Datacenters)
			c.ResolveNodeNames(cmd.Context(), r.Hosts)
			r.Primary = takesPrimaryRanges(r, &c.Selection)
			repair := repairOnNode
			if orchestrated {
				repair = repairCassandra
			}
			job, err := repair(cmd.Context(), c, r)
			if err != nil {
				return err
			}
			return c.Print(job, func(w io.Writer) { printRepairEnd(c, w, r, job) })
		},
	}
	s := &c.Selection
	s.Once = func(run *cobra.Command) (_ bool, err error) {
		if run == cmd {
			cassandra, err = orchestrate.IsCassandra(cmd.Context(), c.AnyNode())
			orchestrated = cassandra && len(s.Datacenters)+len(s.Racks) == 0 && orchestrate.Repairable(r)
		}
		return orchestrated, err
	}
	// Nothing in Cassandra keeps the repairs of different coordinators from overloading a replica.
	s.Sequential = func(run *cobra.Command) bool { return run == cmd && (cassandra || sharesRanges(r, s)) }
	cmd.Long = `Compares each range with its other replicas and streams the differences. All data is
compared, but data unchanged since the last repair is reread from disk only with -full.

Tombstones can be purged only after a repair that includes all replicas in all datacenters.
With -local, -dc, -hosts, -force or -skip-paxos, differences are fixed but the ranges are
not marked as repaired.

On Apache Cassandra, --all runs a full repair in subranges, one at a time per replica, and
retries those that fail. If it is interrupted, the same command resumes it.`
	f := cmd.Flags()
	f.BoolVar(&r.Full, "full", false,
		"Also reread data unchanged since the last repair, which detects corrupt SSTables")
	f.BoolVar(&r.Primary, "partitioner-range", false,
		"Repair only the node's primary ranges; use when repairing every node (-pr)")
	f.StringVar(&r.StartToken, "start-token", "", "Start of the token range to repair, exclusive (-st)")
	f.StringVar(&r.EndToken, "end-token", "", "End of the token range to repair, inclusive (-et)")
	f.StringArrayVar(&r.Datacenters, "in-dc", nil, "Repair only replicas in these datacenters (-dc)")
	f.StringArrayVar(&r.Hosts, "in-hosts", nil, "Repair only these replicas (-hosts)")
	f.BoolVar(&r.Local, "in-local-dc", false, "Repair only replicas in the node's datacenter (-local)")
	f.BoolVar(&r.Force, "force", false, "Skip replicas that are down instead of failing")
	f.BoolVar(&r.Preview, "preview", false, "Report what would be streamed, without changing anything (-prv)")
	f.BoolVar(&r.Validate, "validate", false,
		"Like --preview, but report only differences in data that was already repaired (-vd)")
	f.BoolVar(&r.Pull, "pull", false, "Stream only to this node; requires two -hosts (-pl)")
	f.BoolVar(&r.Sequential, "sequential", false, "Validate on one replica at a time (-seq)")
	f.BoolVar(&r.DCParallel, "dc-parallel", false, "Validate on one replica per datacenter at a time (-dcpar)")
	acceptAlways(cmd, "optimise-streams", "", "identical rows are fetched from other datacenters at most once (-os)")
	acceptAlways(cmd, "ignore-unreplicated-keyspaces", "", "keyspaces with one replica are skipped (-iuk)")
	f.BoolVar(&r.SkipPaxos, "skip-paxos", false, "Do not finish incomplete lightweight transactions (LWT)")
	f.BoolVar(&r.PaxosOnly, "paxos-only", false,
		"Only finish incomplete lightweight transactions (LWT); compare no data")
	f.BoolVar(&r.Trace, "trace", false, "Record the repair in system_traces (-tr)")
	f.IntVarP(&r.Jobs, "job-threads", "j", 0,
		"Number of range groups to repair concurrently, 1 to 4 (default: chosen by the node)")
	cmd.AddCommand(scheduleCommands(c)...)
	return cmd
}

func repairOnNode(ctx context.Context, c *cli.Context, r report.RepairRequest) (report.Job, error) {
	n := c.Node()
	job, err := operation.Repair.Ask(ctx, n, r)
	if err != nil {
		return job, err
	}

	if c.AsNodetool() && c.Output == "text" {
		printRepairEvent(c.Out, job.Started,
			fmt.Sprintf("Starting repair command #1 (%s), repairing keyspace %s", job.ID, cmp.Or(r.Keyspace, "*")))
	}
	return c.WatchJob(ctx, n, job)
}

// printRepairEnd prints the result of a repair that has succeeded. Under the name nodetool, it prints the sentences for
// which scripts look.
func printRepairEnd(c *cli.Context, w io.Writer, r report.RepairRequest, job report.Job) {
	if !c.AsNodetool() {
		fmt.Fprintf(w, "Repair of %s completed: %s\n", job.Target, job.Summary)
		return
	}

	ended := job.Started
	if job.Ended != nil {
		ended = *job.Ended
	}
	if r.Preview || r.Validate || r.Trace { // the summary has what these flags ask for
		printRepairEvent(w, ended, job.Summary)
	}
	printRepairEvent(w, ended, "Repair completed successfully")
	printRepairEvent(w, ended,
		fmt.Sprintf("Repair command #1 finished in %d seconds", ended.Sub(job.Started)/time.Second))
}

func printRepairEvent(w io.Writer, at time.Time, message string) {
	fmt.Fprintf(w, "[%s] %s\n", at.Local().Format("2006-01-02 15:04:05,000"), message)
}

// repairCassandra repairs a whole Cassandra cluster.
func repairCassandra(ctx context.Context, c *cli.Context, r report.RepairRequest) (report.Job, error) {
	cluster, err := orchestrate.OpenFor(ctx, c)
	if err != nil {
		return report.Job{}, err
	}
	defer cluster.Close()
	return cluster.Repair(ctx, r)
}

// takesPrimaryRanges reports whether each selected node should repair only its primary ranges. It should if -pr was
// given, except that a token range from -st and -et takes precedence, as in nodetool. It also should without -pr if the
// selection is complete, as with --all: the primary ranges then cover the ring, and repairing more would repair each
// range several times.
func takesPrimaryRanges(r report.RepairRequest, s *cli.Selection) bool {
	coversDatacenters := len(s.Datacenters) == 0 || r.Local
	whole := s.Given() && len(s.Racks) == 0 && coversDatacenters
	implied := whole && len(r.Hosts)+len(r.Datacenters) == 0
	requested := r.Primary && r.StartToken+r.EndToken == ""
	return implied || requested
}

// sharesRanges reports whether two of the selected nodes could repair the same token range. If so, the command must run
// on one node after the other, because the cluster allows only one repair of a range at a time. That holds even for
// repairs that are confined to different datacenters.
func sharesRanges(r report.RepairRequest, s *cli.Selection) bool {
	return !takesPrimaryRanges(r, s) || (r.Local && len(s.Datacenters) != 1)
}

// splitCommas flattens comma-separated flag values.
func splitCommas(given []string) (out []string) {
	for _, one := range given {
		out = append(out, strings.Split(one, ",")...)
	}
	return out
}
