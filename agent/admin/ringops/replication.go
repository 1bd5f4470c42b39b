package ringops

import (
	"context"
	"fmt"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/movement"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// ReplicationWarnings implements catalog.ReplicationChecker.
func (a *Admin) ReplicationWarnings(s *meta.State, keyspace string) []string {
	if !s.ReplicationPending(keyspace) {
		return nil
	}
	if err := a.opts.Mover.BlockedByNodes(s, keyspace); err != nil {
		return []string{fmt.Sprintf("Keyspace %s keeps using its old replicas, although the schema shows the new "+
			"replication. The change cannot begin: %s.", keyspace, err.Error())}
	}
	when := "is being copied to its new replicas"
	if s.Movement != nil && s.ReplicationQueued(keyspace) {
		when = "will be copied to its new replicas after the movement in progress"
	}
	return []string{fmt.Sprintf("The data of keyspace %s %s. Until that finishes, reads and writes use its old "+
		"replicas as well; ctl movement shows its progress.", keyspace, when)}
}

// blockedKeyspaces returns the changes of replication that need an operator.
func (a *Admin) blockedKeyspaces(ctx context.Context, s *meta.State) (out []report.BlockedKeyspace) {
	for _, name := range s.PendingReplications("") {
		if err := a.opts.Mover.Blocked(ctx, s, name); err != nil {
			out = append(
				out,
				report.BlockedKeyspace{Keyspace: name, Reason: err.Error(), Revert: s.RevertStatement(name)},
			)
		}
	}
	return out
}

// forcedReplication is ctl replication --lose-writes.
func (a *Admin) forcedReplication(ctx context.Context, r report.ReplicationRequest) (movement.Removal, string, error) {
	plan, err := a.planReplication(ctx, a.opts.Members.State(), r)
	if err != nil {
		return movement.Removal{}, "", err
	}
	forced := movement.ForcedReplication{
		Keyspace: r.Keyspace,
		To:       plan.change.Keyspaces[0].To,
		AlsoIn:   r.AlsoIn,
		Force:    r.Force,
	}
	return forced.Removal(), plan.done, nil
}

func (a *Admin) replicate(ctx context.Context, r report.ReplicationRequest, p *job.Progress) error {
	if !r.LoseWrites {
		return execute(a, a.planReplication)(ctx, r, p)
	}
	removal, done, err := a.forcedReplication(ctx, r)
	if err != nil {
		return err
	}
	return a.remove(ctx, p, helenus.HostID{}, removal, done)
}

func (a *Admin) previewReplication(ctx context.Context, r report.ReplicationRequest) (report.Preview, error) {
	if !r.LoseWrites {
		return dryRun(a, a.planReplication)(ctx, r)
	}
	removal, _, err := a.forcedReplication(ctx, r)
	if err != nil {
		return report.Preview{}, err
	}
	return a.previewRemoval(ctx, removal)
}
