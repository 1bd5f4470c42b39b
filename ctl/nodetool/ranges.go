package nodetool

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func describeRingCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return missing("keyspace")
			}
			ranges, err := operation.DescribeRing.Ask(cmd.Context(), c.Node(),
				report.KeyspaceRequest{Keyspace: args[0]})
			if err != nil {
				return err
			}
			return c.Print(ranges, func(w io.Writer) { printRanges(c, w, ranges) })
		},
	}
}

// printRanges reproduces the toString of Cassandra's TokenRange, which other tools parse.
func printRanges(c *cli.Context, w io.Writer, r report.TokenRanges) {
	fmt.Fprintf(w, "Schema Version:%s\nTokenRange: \n", r.SchemaVersion)
	for _, one := range r.Ranges {
		var endpoints, native, details []string
		for _, n := range one.Replicas {
			address := c.Endpoint(n.Address, n.Port)
			endpoints = append(endpoints, address)
			native = append(native, c.Endpoint(n.NativeAddress, n.NativePort))
			details = append(details,
				fmt.Sprintf("EndpointDetails(host:%s, datacenter:%s, rack:%s)", address, n.Datacenter, n.Rack))
		}
		fmt.Fprintf(w, "\tTokenRange(start_token:%s, end_token:%s, endpoints:%s, rpc_endpoints:%s, "+
			"endpoint_details:%s)\n",
			one.Start, one.End, listText(endpoints), listText(native), listText(details))
	}
}
