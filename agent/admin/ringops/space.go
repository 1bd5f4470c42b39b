package ringops

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// fits rejects a movement that would fill a disk, unless the movement is forced. It first waits for pending cleanups,
// and then uses the same estimate as the dry run. A node that does not report its free space does not block the
// movement.
func (a *Admin) fits(ctx context.Context, c meta.BeginMovement) error {
	a.opts.Members.AwaitPeers(ctx)
	if c.Force {
		return nil
	}
	next, err := a.opts.Mover.Ready(ctx, c)
	if err != nil {
		return report.AsConflict(err)
	}
	if err := a.CheckSpace(ctx, next); err != nil {
		return report.Errorf(report.Conflict, "%s. With --force the change starts anyway, "+
			"and streaming pauses whenever a disk lacks space", err.Error())
	}
	return nil
}

// CheckSpace returns an error if a movement would fill the disk of some node. begun is the metadata just after the
// movement has begun. It need not have been committed, so a movement can be checked in advance. If hosts are given, only
// their disks are checked.
func (a *Admin) CheckSpace(ctx context.Context, begun *meta.State, hosts ...helenus.HostID) error {
	copies := begun.Copies()
	if len(hosts) > 0 {
		for i, ks := range copies {
			copies[i].Copies = slices.DeleteFunc(slices.Clone(ks.Copies),
				func(c ring.RangeFetch) bool { return !slices.Contains(hosts, c.To.HostID) })
		}
	}
	return checkReceivers(a.receivers(ctx, copies).Receivers)
}

// CheckSpaceForReplicas rejects an ALTER KEYSPACE whose data would not fit on the new replicas. If another movement is
// in progress it accepts the change, and the leader checks the space before it moves the keyspace.
func (a *Admin) CheckSpaceForReplicas(ctx context.Context, s *meta.State, c ddl.AlterKeyspace) error {
	next, err := meta.Apply(s, c)
	if err != nil || !next.ReplicationPending(c.Name) {
		return nil //nolint:nilerr // the leader rejects an invalid change with its own error
	}
	begun, err := meta.Apply(next, meta.BeginReplication{Keyspaces: []string{c.Name}})
	if err != nil {
		return nil //nolint:nilerr // another movement is in progress
	}
	return a.CheckSpace(ctx, begun)
}

func checkReceivers(receivers []report.Receiver) error {
	var full []string
	for _, r := range receivers {
		if r.Fits() {
			continue
		}

		free := bytesize.Format(*r.FreeBytes) + " free"
		if r.ReclaimableBytes > 0 {
			free += " and " + bytesize.Format(r.ReclaimableBytes) + " of garbage to reclaim"
		}
		full = append(full, fmt.Sprintf("%s would receive about %s and has %s, but reserves %s for flushes and "+
			"compactions", r.Address, bytesize.Format(r.Bytes), free, bytesize.Format(r.ReserveBytes)))
	}

	if len(full) > 0 {
		return report.Errorf(report.Conflict, "the data would not fit: %s. Free some space there, or add nodes first",
			strings.Join(full, "; "))
	}
	return nil
}
