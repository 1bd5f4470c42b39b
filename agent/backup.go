package agent

import (
	"context"

	"helenus/agent/backup"
	"helenus/agent/backup/chain"
	"helenus/agent/backup/restore"
	"helenus/agent/paxos"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// openBackup creates the backup. member returns a client for a member, which may be this node.
func (a *Agent) openBackup(member func(id string) (operation.Node, error)) {
	a.backup.Backup = backup.New(backup.Options{
		Self:      a.cluster.Self(),
		States:    &a.applied,
		Committed: a.cluster.State,
		Commit:    a.catalog.Commit,
		Store:     a.store,
		Claims:    chain.NewClaimLog(a.env.FS, a.dataDir()+"/metadata/claims", a.lineage, a.env.Rand),
		Clock:     a.clock,
		Jobs:      a.jobs,
		Open:      a.env.OpenBucket,
		Alive:     a.members.Alive,
		LastDrill: restore.LastDrill,
		Member:    member,
		Log:       a.env.Log,
	})
}

func (a *Agent) openRestore() error {
	ledger, err := paxos.NewLedger(a.cluster.State())
	a.restorer = restore.New(restore.Options{
		Self:    a.cluster.Self(),
		States:  &a.applied,
		Commit:  a.catalog.Commit,
		Alive:   a.members.Alive,
		Wire:    a.wire,
		Store:   a.store,
		Streams: a.stream,
		Ledger:  ledger,
		Sync: func(ctx context.Context) error {
			_, err := operation.BackupSync.Ask(ctx, a.backup.Handlers(), report.Empty{})
			return err
		},
		OpenBucket: a.env.OpenBucket,
		KeyFile: func() ([]byte, error) {
			if a.cfg.BackupKeyFile == "" {
				return nil, nil
			}
			return a.readFile(a.cfg.BackupKeyFile)
		},
		FS:     a.env.FS,
		Cursor: a.dataDir() + "/metadata/restored",
		Now:    a.clock.Now,
		Rand:   a.env.Rand,
		Log:    a.env.Log,
	})
	return err
}
