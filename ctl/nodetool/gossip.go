package nodetool

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func gossipInfoCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.GossipInfo, noArgs, withContext(c, printGossip))
	c.AddResolveFlag(cmd)
	return cmd
}

// noHostName is the prefix with which Java prints an InetAddress that has no host name.
const noHostName = "/"

// cassandraStates are the names in the enum ApplicationState of Cassandra 5.0.
var cassandraStates = strings.Fields(`STATUS LOAD SCHEMA DC RACK RELEASE_VERSION REMOVAL_COORDINATOR INTERNAL_IP
	RPC_ADDRESS SEVERITY NET_VERSION HOST_ID TOKENS RPC_READY INTERNAL_ADDRESS_AND_PORT NATIVE_ADDRESS_AND_PORT
	STATUS_WITH_PORT SSTABLE_VERSIONS DISK_USAGE INDEX_STATUS`)

// printGossip prints the gossip state of each node in the format of nodetool gossipinfo, which puts TOKENS last and
// hides its value.
func printGossip(c *cli.Context, w io.Writer, g report.GossipInfo) {
	for _, n := range g.Nodes {
		name := c.Endpoint(n.Address, n.Port)
		if !c.Resolve {
			name = noHostName + name
		}
		fmt.Fprintf(w, "%s\n  generation:%d\n  heartbeat:%d\n", name, n.Generation, n.Heartbeat)
		tokens := "  TOKENS: not present"
		for _, s := range n.States {
			if s.Name == "TOKENS" {
				tokens = fmt.Sprintf("  TOKENS:%d:<hidden>", s.Version)
				continue
			}
			to := w
			if !slices.Contains(cassandraStates, s.Name) {
				to = c.Additions(w)
			}
			fmt.Fprintf(to, "  %s:%d:%s\n", s.Name, s.Version, s.Value)
		}
		fmt.Fprintln(w, tokens)
	}
	fmt.Fprintln(w)
}

func failureDetectorCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.FailureDetector, noArgs, func(w io.Writer, f report.FailureDetector) {
		fmt.Fprintf(w, "%10s,%16s\n", "Endpoint", "Phi")
		for _, n := range f.Nodes {
			fmt.Fprintf(w, "%10s,%16.8f\n", noHostName+c.Endpoint(n.Address, n.Port), n.Phi)
		}
	})
}

func seedsPrinter(what string) func(io.Writer, report.Seeds) {
	return func(w io.Writer, s report.Seeds) {
		if len(s.Addresses) == 0 {
			fmt.Fprintln(w, "Seed node list does not contain any remote node IPs")
			return
		}
		fmt.Fprintf(w, "%s, excluding the current node's IP: %s\n", what,
			noHostName+strings.Join(s.Addresses, " "+noHostName))
	}
}

func printService(w io.Writer, s report.Service) { fmt.Fprintln(w, running(s.Running)) }

func running(yes bool) string {
	if yes {
		return "running"
	}
	return "not running"
}
