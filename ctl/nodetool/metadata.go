package nodetool

import (
	"fmt"
	"io"
	"net"
	"slices"
	"sort"
	"strconv"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// metadataCmd groups the commands for the metadata log. nodetool has no equivalent, because Cassandra 5.0 has no such
// log.
func metadataCmd(c *cli.Context) *cobra.Command {
	return cli.Parent(
		cli.Define("status", "Print the metadata epoch, leader and voters", "ctl metadata status",
			call(c, operation.Metadata, noArgs, withContext(c, printMetadata))),
		cli.Define("recover", "Make this node the only voter after a majority of voters is permanently lost",
			"ctl -h 10.0.0.1 metadata recover --yes", metadataRecoverCmd(c)),
	)
}

func metadataRecoverCmd(c *cli.Context) *cobra.Command {
	var yes bool
	var request report.RecoverMetadataRequest
	ask := call(c, operation.RecoverMetadata, func([]string) (report.RecoverMetadataRequest, error) {
		return request, nil
	}, withContext(c, printMetadata))

	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if !yes {
			return cli.Usagef("metadata recover discards changes that only the lost voters have; " +
				"read ctl help metadata recover, then add --yes")
		}
		if err := cli.CheckMaxArgs(args, 0); err != nil {
			return err
		}
		if err := c.CheckTarget(cmd.Context()); err != nil {
			return err
		}

		fmt.Fprintln(c.Err, "After a restore of all nodes, this waits up to a minute for each member that --lost does "+
			"not name.")
		c.ResolveNodeNames(cmd.Context(), request.Lost)
		return ask.RunE(cmd, args)
	}}
	cmd.Long = `Schema and topology changes that this node has not received are lost. Run the command on
exactly one node: the live node with the highest epoch, according to "ctl metadata status"
on each. New voters are then chosen automatically.

Do not run it during a network partition. A node that has changes which this node lacks
exits with code 5 when it learns of the recovery, and "helenus-agent recover" explains how to
keep either history. If the voters were only unreachable, that can be most nodes.

After a restore of all nodes, run it on any one node. It then waits up to a minute for every
member, because each may have the latest snapshot, unless --lost names that member.`
	cmd.Flags().StringSliceVar(&request.Lost, "lost", nil,
		"After a restore of all nodes, do not wait for the members with these `addresses` or host IDs")
	cmd.Flags().BoolVar(&yes, "yes", false,
		"Confirm that metadata changes known only to the lost voters may be discarded")
	return cmd
}

func printMetadata(c *cli.Context, w io.Writer, m report.Metadata) {
	leader, decided := "unknown", "no: a majority of voters is not up, so schema and topology cannot change"
	if m.Leader != "" {
		leader = m.Leader
	}

	rows := [][]string{}
	voters := slices.Clone(m.Voters)
	endpoint := func(v report.Voter) string { return net.JoinHostPort(v.Address, strconv.Itoa(v.Port)) }
	sort.Slice(voters, func(i, j int) bool { return addressLess(endpoint(voters[i]), endpoint(voters[j])) })
	for _, v := range voters {
		address := c.Endpoint(v.Address, v.Port)
		role := "follower"
		if v.Leader {
			leader, role = address, "leader"
		}
		rows = append(rows, []string{address, title(string(v.Liveness)), role, v.Datacenter, v.Rack, v.HostID})
	}

	if m.Available && m.Leader == "" {
		decided = "not until the voters elect a leader"
	} else if m.Available {
		decided = "yes"
	}

	line := func(name, value string) {
		if value != "" {
			fmt.Fprintf(w, "%-17s: %s\n", name, value)
		}
	}
	line("Cluster", m.ClusterID)
	line("Epoch", strconv.FormatUint(m.Epoch, 10))
	line("Feature level", strconv.FormatUint(m.Level, 10))
	line("Member", strconv.FormatBool(m.Member))
	line("Waiting", m.Waiting)
	line("Problem", m.Problem)
	line("Leader", leader)
	line("Term", strconv.FormatUint(m.Term, 10))
	line("Applied", strconv.FormatUint(m.Applied, 10))
	line("Changes possible", decided)

	fmt.Fprintf(w, "\nVoters\n")
	cli.WriteTable(w, []string{"Address", "Status", "Role", "Datacenter", "Rack", "Host ID"}, rows)
}
