package nodetool

import (
	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func replicationCmd(c *cli.Context) *cobra.Command {
	var r report.ReplicationRequest
	cmd := runJobWithDryRun(c, operation.Replicate, operation.ReplicatePlan,
		func(args []string) (report.ReplicationRequest, error) {
			if len(args) != 2 {
				return report.ReplicationRequest{},
					cli.Usagef("replication requires a keyspace and replication factors, " +
						"for example: ctl replication shop dc1:3,dc2:2")
			}
			r.Keyspace, r.Factors = args[0], args[1]
			return r, nil
		})
	cmd.Long = `This is ALTER KEYSPACE followed by a wait for the data to be streamed. Clients can read and
write throughout, and "ctl movement abort" rolls the change back. A datacenter that is not
listed loses its replicas.`
	cmd.Flags().BoolVarP(&r.Force, "force", "f", false,
		"Proceed even if the keyspace stops using NetworkTopologyStrategy, loses a datacenter "+
			"that has clients, or with --lose-writes has a range without a live replica")
	cmd.Flags().BoolVar(&r.LoseWrites, "lose-writes", false,
		"Proceed without the replicas that are down, and lose the writes to this keyspace that only they have, "+
			"including those that a datacenter that is only cut off keeps acknowledging")
	cmd.Flags().StringSliceVar(&r.AlsoIn, "also-in", nil,
		"With --lose-writes, accept a loss in these keyspaces too if the movement in progress cannot end otherwise")
	return cmd
}

const singleChangeHelp = `The change is a single topology change, which "ctl movement abort" rolls back. It continues
if this command or its node exits; run the same command on any node to resume waiting.`

func datacenterCmd(c *cli.Context) *cobra.Command {
	var r report.DatacenterRequest
	parse := func(args []string) (report.DatacenterRequest, error) {
		if len(args) != 1 {
			return r, cli.Usagef("specify exactly one datacenter; ctl status lists them")
		}
		r.Name = args[0]
		return r, nil
	}
	add := runJobWithDryRun(c, operation.AddDatacenter, operation.AddDatacenterPlan, parse)
	add.Long = `Adds replicas in the datacenter to every keyspace that uses NetworkTopologyStrategy. Start
all of its nodes first. Clients can use the datacenter once the command returns.

` + singleChangeHelp
	add.Flags().StringSliceVar(&r.Keyspaces, "keyspaces", nil, "Replicate only these keyspaces")
	add.Flags().IntVar(&r.Factor, "rf", 0,
		"Replication factor in the new datacenter (default: the keyspace's highest in any other datacenter)")
	remove := runJobWithDryRun(c, operation.RemoveDatacenter, operation.RemoveDatacenterPlan, parse)
	remove.Long = `Data that only this datacenter has is first streamed to the others. Run the command on a
node that stays in the cluster. It is refused while clients are connected to the datacenter,
or if a keyspace has no replicas elsewhere.

` + singleChangeHelp
	remove.Flags().BoolVarP(&r.Force, "force", "f", false, "Proceed even if clients are connected to the datacenter")
	remove.Flags().BoolVar(&r.LoseWrites, "lose-writes", false,
		"Proceed even if so many of its nodes are down that acknowledged writes may be lost")
	return cli.Parent(
		cli.Define("add <datacenter>", "Replicate keyspaces to a new datacenter and wait for streaming to finish",
			"ctl datacenter add dc2 --rf 3", add),
		cli.Define("remove <datacenter>", "Remove a datacenter from all keyspaces and its nodes from the cluster",
			"ctl datacenter remove dc1 --dry-run", remove),
	)
}
