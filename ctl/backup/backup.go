// Package backup implements ctl backup and ctl restore, which control the cluster's continuous backup. The nodes do
// the work (see agent/backup), so ctl needs no access to the bucket.
package backup

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Module returns the commands.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicBackup,
			cli.Define("backup", "Back up the cluster continuously to S3 or a shared directory",
				"ctl backup enable s3://acme-backups/shop\nctl backup status\nctl backup list", backupCmd(c)),
			cli.Define("restore [keyspace[.table]]", "Restore tables from a backup to a point in time",
				`ctl restore shop.orders --to latest   # bring back a dropped table
ctl restore shop.orders --to '10m ago' --as orders_before
ctl restore shop --to 2026-03-01T14:30:00Z --dry-run
ctl restore --to latest --from s3://acme-backups/shop --key backup.key --roles`, restoreCmd(c)),
		)
	}}
}

func backupCmd(c *cli.Context) *cobra.Command {
	cmd := cli.Parent(
		cli.Define("enable [URL]", "Start backing up all nodes, or change the backup's settings",
			`ctl backup enable s3://acme-backups/shop
ctl backup enable 's3://backups/shop?endpoint=https://minio.example.com:9000'
ctl backup enable file:///mnt/backup --encrypt-to backup.pub
ctl backup enable --retention 30d   # change one setting
ctl backup enable --new-history     # after the cluster was rolled back`, enableCmd(c)),
		cli.Define("disable", "Stop backing up, and keep the existing backup", "ctl backup disable", disableCmd(c)),
		cli.Define("now", "Make a base backup on all nodes, and wait until it can be restored", "ctl backup now",
			jobCmd(c, operation.BackupNow, new(report.BackupJobRequest))),
		cli.Define("status", "Print the newest restorable time, the settings and each node's uploads",
			"ctl backup status\nctl backup status -o json", statusCmd(c)),
		cli.Define("list [keyspace[.table]]", "List the restore windows, the dropped tables and the size of a backup",
			`ctl backup list
ctl backup list shop.orders
ctl backup list --from s3://acme-backups/shop   # the backup of another cluster`, listCmd(c)),
		cli.Define("verify", "Check that every object of a backup exists and matches its checksum",
			"ctl backup verify\nctl backup verify --quick", verifyCmd(c)),
		cli.Define("drill [keyspace[.table]]", "Restore a sample of the backup into scratch space, and check it",
			"ctl backup drill\nctl backup drill shop.orders --key backup.key", drillCmd(c)),
		cli.Define("prune", "Delete what is older than the retention now, instead of within the hour",
			"ctl backup prune\nctl backup prune --history 1   # the history from before a rollback", pruneCmd(c)),
		cli.Define("keygen FILE", "Write a new private key for encrypted backups, and print its public key",
			"ctl backup keygen backup.key > backup.pub", keygenCmd(c)),
	)
	cmd.Long = `Each node uploads base backups of its tables and archives its commit log, so any second
in the restore window can be restored. Writes never wait for the backup.`
	return cmd
}

func pruneCmd(c *cli.Context) *cobra.Command {
	var request report.BackupPruneRequest
	cmd := jobCmd(c, operation.BackupPrune, &request)
	cmd.Long = `A cluster prunes only its own history. Another one stays until you delete it with --history,
which is refused until all of it is older than the retention.`
	cmd.Flags().IntVar(&request.History, "history", 0, "Delete the whole history with this `number` instead")
	return cmd
}

func verifyCmd(c *cli.Context) *cobra.Command {
	var request report.BackupVerifyRequest
	cmd := jobCmd(c, operation.BackupVerify, &request)
	cmd.Long = "One node downloads the whole backup, unless --quick is set. No private key is needed."
	cmd.Flags().StringVar(&request.From, "from", "", "Check the backup at this `URL` instead of the cluster's own")
	cmd.Flags().BoolVar(&request.Quick, "quick", false, "Only check that the objects exist")
	return cmd
}

// jobCmd returns a command without arguments that calls runJob. Its flags may point into request.
func jobCmd[Request any](c *cli.Context, o operation.Operation[Request, report.Job], request *Request) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return runJob(cmd.Context(), c, o, *request) },
	}
}

// runJob starts a job, shows its progress, and prints its summary.
func runJob[Request any](
	ctx context.Context, c *cli.Context, o operation.Operation[Request, report.Job], request Request,
) error {
	n := c.Node()
	job, err := o.Ask(ctx, n, request)
	if err == nil {
		job, err = c.WatchJob(ctx, n, job)
	}
	if err != nil {
		return err
	}
	return c.Print(job, func(w io.Writer) { fmt.Fprintf(w, "Done: %s.\n", job.Summary) })
}
