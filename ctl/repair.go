package ctl

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/internal/operation"
	"helenus/internal/report"
)

// repairs are the verbs about repairs.
func (c *command) repairs() []*cobra.Command { return []*cobra.Command{c.repair(), c.repairAdmin()} }

// repair has nodetool's flags, with its meanings.
func (c *command) repair() *cobra.Command {
	var r report.RepairRequest
	cmd := &cobra.Command{
		Use: "repair [keyspace [table...]]", Short: "Compare the node's ranges with their other replicas, and send each what it lacks",
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("job-threads") && (r.Jobs < 1 || r.Jobs > 4) {
				return badUse("-j is a number from 1 to 4")
			}
			of := tables(args)
			r.Keyspace, r.Tables = of.Keyspace, of.Tables
			r.Hosts, r.Datacenters = withAddresses(cmd.Context(), listed(r.Hosts)), listed(r.Datacenters)
			r.Primary = takesPrimaryRanges(r, &c.selection)
			n := c.node()
			job, err := operation.Repair.Ask(cmd.Context(), n, r)
			if err == nil {
				job, err = c.watched(cmd.Context(), n, job)
			}
			if err != nil {
				return err
			}
			return c.show(job, func(w io.Writer) { fmt.Fprintf(w, "Repair of %s completed: %s\n", job.Target, job.Summary) })
		},
	}
	c.selection.oneByOne = func(run *cobra.Command) bool { return run == cmd && sharesRanges(r, &c.selection) }
	cmd.Long = cmd.Short + `.

All data of the ranges is compared. What has not changed since the last time is read
again only with -full. Only a repair in which all
replicas of all datacenters take part lets deleted rows go for good: -local, -dc, -hosts,
-force and -skip-paxos mend what they find and prove nothing.`
	f := cmd.Flags()
	f.BoolVar(&r.Full, "full", false, "also read what has not changed since the last repair: finds files that have gone bad")
	f.BoolVar(&r.Primary, "partitioner-range", false, "only ranges of which the node is the first replica, with -local in its datacenter (-pr): for a repair on each node")
	f.StringVar(&r.StartToken, "start-token", "", "the range begins behind this token (-st)")
	f.StringVar(&r.EndToken, "end-token", "", "the range ends with this token (-et)")
	f.StringArrayVar(&r.Datacenters, "in-dc", nil, "only replicas in these datacenters (-dc)")
	f.StringArrayVar(&r.Hosts, "in-hosts", nil, "only these replicas (-hosts)")
	f.BoolVar(&r.Local, "in-local-dc", false, "only replicas in the node's datacenter (-local)")
	f.BoolVar(&r.Force, "force", false, "go on without replicas that are down")
	f.BoolVar(&r.Preview, "preview", false, "compare, say what would be sent, and change nothing (-prv)")
	f.BoolVar(&r.Validate, "validate", false, "like --preview, but tell only of differences in what earlier repairs have proven (-vd)")
	f.BoolVar(&r.Pull, "pull", false, "only this node is sent anything; with two -hosts (-pl)")
	f.BoolVar(&r.Sequential, "sequential", false, "one replica reads after the other (-seq)")
	f.BoolVar(&r.DCParallel, "dc-parallel", false, "one replica of each datacenter reads at the same time (-dcpar)")
	f.Bool("optimise-streams", false, "nothing: replicas that have the same are read once (-os)")
	f.Bool("ignore-unreplicated-keyspaces", false, "nothing: keyspaces with one replica are left out (-iuk)")
	f.BoolVar(&r.SkipPaxos, "skip-paxos", false, "leave conditional writes alone that some replica has not applied: proves nothing")
	f.BoolVar(&r.PaxosOnly, "paxos-only", false, "finish them, and compare nothing")
	f.BoolVar(&r.Trace, "trace", false, "note in system_traces what the repair does (-tr)")
	f.IntVarP(&r.Jobs, "job-threads", "j", 0, "how many sets of ranges are compared at once, from 1 to 4; the node decides if nobody says")
	cmd.AddCommand(c.schedules()...)
	return cmd
}

// takesPrimaryRanges tells whether each node repairs only the ranges of which it is the first
// replica. Selected nodes do so by themselves where that leaves out no range. As in nodetool,
// -st and -et count instead of -pr.
func takesPrimaryRanges(r report.RepairRequest, s *selection) bool {
	whole := s.given() && len(s.racks) == 0 && (len(s.datacenters) == 0 || r.Local)
	return whole && len(r.Hosts)+len(r.Datacenters) == 0 || r.Primary && r.StartToken+r.EndToken == ""
}

// withAddresses replaces host names by their addresses, IPv4 first. It keeps what has no address:
// that may be a host id, and the node names what it does not know.
func withAddresses(ctx context.Context, hosts []string) []string {
	for i, given := range hosts {
		name, port, err := net.SplitHostPort(given)
		if err != nil {
			name = given
		}
		if isHostID := len(name) == 36 && strings.Count(name, "-") == 4 && !strings.Contains(name, "."); isHostID {
			continue
		}
		all, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		if len(all) == 0 {
			continue
		}
		first := max(0, slices.IndexFunc(all, func(a netip.Addr) bool { return a.Unmap().Is4() }))
		if hosts[i] = all[first].Unmap().String(); port != "" {
			hosts[i] = net.JoinHostPort(hosts[i], port)
		}
	}
	return hosts
}

// sharesRanges tells whether two selected nodes may repair the same range. The cluster allows
// one repair of a range at a time, even if each stays in a datacenter of its own.
func sharesRanges(r report.RepairRequest, s *selection) bool {
	return !takesPrimaryRanges(r, s) || r.Local && len(s.datacenters) != 1
}

// listed takes lists apart that were written with commas.
func listed(given []string) (out []string) {
	for _, one := range given {
		out = append(out, strings.Split(one, ",")...)
	}
	return out
}
