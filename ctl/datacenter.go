package ctl

import (
	"github.com/spf13/cobra"

	"helenus/internal/operation"
	"helenus/internal/report"
)

func (c *command) replication() *cobra.Command {
	cmd := awaitsOrPreviews(c, operation.Replicate, operation.ReplicatePlan, arguments[report.ReplicationRequest]{"<keyspace> <factors>", func(args []string) (report.ReplicationRequest, error) {
		if len(args) != 2 {
			return report.ReplicationRequest{}, badUse("replication requires a keyspace and its factors, such as: ctl replication shop dc1:3,dc2:2")
		}
		return report.ReplicationRequest{Keyspace: args[0], Factors: args[1]}, nil
	}})
	cmd.Long = `Give a keyspace other replication factors, as ALTER KEYSPACE does, and wait until
its data has followed. Clients read and write meanwhile; "ctl movement abort" takes it back.

  ctl replication shop dc1:3,dc2:2    NetworkTopologyStrategy
  ctl replication shop 3              SimpleStrategy`
	return cmd
}

func (c *command) datacenter() *cobra.Command {
	cmd := &cobra.Command{Use: "datacenter", Short: "Bring the data to a new datacenter, or take one out of the cluster", Args: atMost(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() }}
	var r report.DatacenterRequest
	parse := func(args []string) (report.DatacenterRequest, error) {
		if len(args) != 1 {
			return r, badUse("name one datacenter; ctl status shows them")
		}
		r.Name = args[0]
		return r, nil
	}
	named := arguments[report.DatacenterRequest]{"<datacenter>", parse}
	add := called("add", "Give a datacenter replicas of the keyspaces, and wait until it has their data", awaitsOrPreviews(c, operation.AddDatacenter, operation.AddDatacenterPlan, named))
	add.Long = `Give a datacenter replicas of all keyspaces with NetworkTopologyStrategy, and wait
until it has their data. Start all its nodes first. Clients may use it afterwards.

One keyspace follows the other. "ctl movement abort" takes the current one back and
ends the command; the same command later does what is left.`
	add.Flags().StringSliceVar(&r.Keyspaces, "keyspaces", nil, "only these")
	add.Flags().IntVar(&r.Factor, "rf", 0, "replicas there (default: as many as the keyspace has at most in another datacenter)")
	remove := called("remove", "Take a datacenter out of all keyspaces, and its nodes out of the cluster", awaitsOrPreviews(c, operation.RemoveDatacenter, operation.RemoveDatacenterPlan, named))
	remove.Long = `Take a datacenter out of all keyspaces, then all its nodes out of the cluster. The
other datacenters first copy what only it has. Ask a node that stays. It is refused
while clients are connected there, and when a keyspace has no replicas elsewhere.

One keyspace follows the other. "ctl movement abort" takes the current one back and
ends the command; the same command later does what is left.`
	remove.Flags().BoolVarP(&r.Force, "force", "f", false, "also while clients are connected to it")
	cmd.AddCommand(add, remove)
	return cmd
}
