package ringops

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/diskbudget"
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
	receivers := a.receivers(ctx, begun, copiesTo(begun, hosts...)).Receivers
	return checkReceivers(receivers, remedyFor(begun, a.isAnyDown()))
}

func (a *Admin) isAnyDown() bool {
	isDown := func(n *meta.Node) bool { return !a.opts.Members.Alive(n.HostID) }
	return slices.ContainsFunc(a.opts.Members.State().Nodes, isDown)
}

// ReceivedBytes implements movement.SpaceChecker.
func (a *Admin) ReceivedBytes(ctx context.Context, begun *meta.State, host helenus.HostID) int64 {
	return a.estimate(ctx, copiesTo(begun, host)).Bytes
}

// copiesTo returns the copies of a movement that go to some nodes, or all if none is given.
func copiesTo(begun *meta.State, hosts ...helenus.HostID) []meta.KeyspaceCopies {
	copies := begun.Copies()
	if len(hosts) > 0 {
		for i, ks := range copies {
			copies[i].Copies = slices.DeleteFunc(slices.Clone(ks.Copies),
				func(c ring.RangeFetch) bool { return !slices.Contains(hosts, c.To.HostID) })
		}
	}
	return copies
}

// receivers is like estimate, but also reports the disk space of each receiver. begun is the metadata in which the
// copies belong to a movement, if they do.
func (a *Admin) receivers(ctx context.Context, begun *meta.State, copies []meta.KeyspaceCopies) report.Preview {
	out := a.estimate(ctx, copies)
	ctx, cancel := context.WithTimeout(ctx, members.QueryTimeout)
	defer cancel()
	for i := range out.Receivers {
		r := &out.Receivers[i]
		if stats, err := members.Query(ctx, a.opts.Members, r.HostID, operation.Metrics); err == nil {
			var headroom int64
			r.FreeBytes, headroom = stats.FreeDisk()
			var logBytes float64
			for _, v := range stats.Values("commit_log") {
				logBytes += v.Number
			}
			r.ReserveBytes = reserveFor(begun, r, headroom, a.opts.Store.HeadroomOfOther(r.Bytes, int64(logBytes)))
		}

		var usage report.Volumes
		if !r.Fits() {
			// A node that does not respond is judged by its free space alone.
			usage, _ = members.Query(ctx, a.opts.Members, r.HostID, operation.DiskUsage)
			r.ReclaimableBytes = usage.ReclaimableBytes
		}

		// The margin keeps the streams from coming to another conclusion.
		if !r.Fits() && diskbudget.IsSliver(r.Bytes+diskbudget.MarginBytes(r.Bytes), usage.SSTableBytes()) {
			r.ReserveBytes = usage.ReplacementHeadroomBytes()
		}

		if !r.Fits() {
			r.NeededDiskBytes = diskbudget.AdvisedBytes(max(usage.DataDiskBytes(), *r.FreeBytes)+r.MissingBytes(),
				r.Bytes)
			out.Seconds, out.AssumedBytesPerSec = 0, 0
		}
	}
	return out
}

// reserveFor returns the report.Receiver.ReserveBytes of a node that has some headroom now. afterwards is the headroom
// that it would have with only the received data.
func reserveFor(begun *meta.State, r *report.Receiver, headroom int64, afterwards diskbudget.Headroom) int64 {
	if isReplacement(begun, r) {
		return afterwards.KeptBy(diskbudget.Replaces)
	}

	reserve := max(diskbudget.KeptBytes(diskbudget.AddsData, r.Bytes, headroom), afterwards.Bytes())
	if !isUrgent(begun) {
		reserve += diskbudget.MarginBytes(r.Bytes)
	}
	return reserve
}

func isReplacement(begun *meta.State, r *report.Receiver) bool {
	n := meta.FindNode(begun, r.HostID)
	return n != nil && begun.IsReplacing(n.HostID)
}

// isUrgent reports whether a movement adds a node or removes a dead one. Those are the ways out of a full cluster and
// of a lost replica, so a margin must not keep them from being tried.
func isUrgent(begun *meta.State) bool {
	m := begun.Movement
	return m != nil && slices.ContainsFunc(m.Nodes, func(r meta.Relocation) bool {
		state := begun.Node(r.Host).State
		return state == ring.Joining || (state == ring.Leaving && !slices.Contains(m.Voluntary, r.Host))
	})
}

// remedyFor returns the advice for a receiver that lacks space. It advises a join only if one would be accepted.
func remedyFor(begun *meta.State, isAnyDown bool) func(*report.Receiver) string {
	return func(r *report.Receiver) string {
		disk := "data volumes of at least " + bytesize.Format(r.NeededDiskBytes)
		switch {
		case isReplacement(begun, r):
			return "The replacement needs " + disk
		case isAnyDown:
			return "Free some space there, give it " + disk + ", or first start or replace the nodes that are down"
		}
		return "Free some space there, give it " + disk + ", or add nodes first. The sources send their garbage too, " +
			"so ctl garbagecollect -g CELL on them may be enough"
	}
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

// checkReceivers returns an error if the data does not fit on all receivers, with the remedy for the one that lacks most.
func checkReceivers(receivers []report.Receiver, remedy func(*report.Receiver) string) error {
	var full []string
	var worst *report.Receiver
	for _, r := range receivers {
		if r.Fits() {
			continue
		}

		if worst == nil || r.MissingBytes() > worst.MissingBytes() {
			worst = &r
		}

		free := bytesize.Format(*r.FreeBytes) + " free"
		if r.ReclaimableBytes > 0 {
			free += " and " + bytesize.Format(r.ReclaimableBytes) + " of garbage to reclaim"
		}
		full = append(full, fmt.Sprintf("%s would receive about %s and has %s, but reserves %s for flushes and "+
			"compactions", r.Address, bytesize.Format(r.Bytes), free, bytesize.Format(r.ReserveBytes)))
	}

	if len(full) > 0 {
		return report.Errorf(report.Conflict, "the data would not fit: %s. %s", strings.Join(full, "; "),
			remedy(worst))
	}
	return nil
}
