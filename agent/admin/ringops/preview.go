package ringops

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/cluster/members"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/diskbudget"
	"helenus/internal/meta"
)

// preview is the dry run of decommission, removenode, assassinate and move.
func (a *Admin) preview(ctx context.Context, r report.PreviewRequest) (report.Preview, error) {
	if a.opts.Members.State().Node(a.opts.Members.Self()) == nil {
		return report.Preview{}, a.opts.Members.ErrNotMember()
	}

	c := meta.BeginMovement{Force: r.Force}
	switch {
	case len(r.Dead) > 0:
		hosts, err := a.deadMembers(ctx, r.Dead)
		if err != nil {
			return report.Preview{}, err
		}
		return a.previewRemoval(ctx, assassination(hosts))
	case r.To != "":
		to, err := a.relocation(report.MoveRequest{From: r.From, To: []string{r.To}})
		if err != nil {
			return report.Preview{}, err
		}
		c.Moving = []meta.Relocation{to}
	case r.Leaves == "":
		if err := cmp.Or(a.checkRunning(), a.opts.Mover.CheckHandOff()); err != nil {
			return report.Preview{}, report.AsConflict(err)
		}
		c = meta.Decommission(a.opts.Members.Self(), r.Force)
	default:
		n, err := a.memberToRemove(r.Leaves)
		if err != nil {
			return report.Preview{}, err
		}
		if r.Force || r.LoseWrites {
			return a.previewRemoval(ctx, nodeRemoval(n.HostID, r.Force, r.LoseWrites))
		}
		c.Leaving = []helenus.HostID{n.HostID}
	}

	next, err := a.opts.Mover.Preview(a.opts.Members.State(), c)
	if err != nil {
		return report.Preview{}, report.AsConflict(err)
	}
	return a.receivers(ctx, next.Copies()), nil
}

// receivers is like estimate, but also reports the free disk space of each receiver.
func (a *Admin) receivers(ctx context.Context, copies []meta.KeyspaceCopies) report.Preview {
	out := a.estimate(ctx, copies)
	ctx, cancel := context.WithTimeout(ctx, members.QueryTimeout)
	defer cancel()
	for i := range out.Receivers {
		r := &out.Receivers[i]
		if stats, err := members.Query(ctx, a.opts.Members, r.HostID, operation.Metrics); err == nil {
			r.FreeBytes, r.ReserveBytes = stats.FreeDisk()
			r.ReserveBytes = max(r.ReserveBytes+diskbudget.DeleteShare(r.Bytes), a.opts.Store.HeadroomFor(r.Bytes))
		}

		if !r.Fits() {
			// A node that does not respond is judged by its free space alone.
			usage, _ := members.Query(ctx, a.opts.Members, r.HostID, operation.DiskUsage)
			r.ReclaimableBytes = usage.ReclaimableBytes
		}

		if !r.Fits() {
			out.Seconds, out.AssumedBytesPerSec = 0, 0
		}
	}
	return out
}

// assumedBytesPerSec is the streaming rate assumed when no throttle is set: about 1 Gbit/s, which is less than
// make bench-peer WHAT=Join measures.
const assumedBytesPerSec = 100 << 20

// estimate returns how many bytes each node receives for the given copies, and how long that takes. A range that has
// several possible senders is counted once, and its bytes are split evenly among the senders.
func (a *Admin) estimate(ctx context.Context, copies []meta.KeyspaceCopies) report.Preview {
	out := report.Preview{Receivers: []report.Receiver{}}
	at := map[helenus.HostID]int{}
	s := a.opts.Members.State()
	var busiest int64 // the most bytes that any node sends or receives
	sent, sentFar := map[helenus.HostID]int64{}, map[helenus.HostID]int64{}
	var sizes *rangeSizes

	for _, ks := range copies {
		if meta.IsSystemKeyspace(ks.Keyspace.Name) {
			continue // negligible
		}
		if sizes == nil {
			sizes = newRangeSizes(s.Partitioner, Measure(ctx, a.opts.Members))
		}
		even := a.extrapolate(ctx, ks.Keyspace.Name)

		for _, c := range ks.Copies {
			i, known := at[c.To.HostID]
			if !known {
				i = len(out.Receivers)
				at[c.To.HostID] = i
				out.Receivers = append(out.Receivers,
					report.Receiver{Address: c.To.Endpoint.Addr().String(), HostID: c.To.HostID.String()})
			}

			out.Receivers[i].Ranges++
			senders := a.opts.Mover.Senders(&c)
			for _, from := range senders {
				bytes := sizes.bytes(ks.Keyspace.Name, even, from.Datacenter, c.Range) / int64(len(senders))
				out.Receivers[i].Bytes += bytes
				out.Bytes += bytes
				sent[from.HostID] += bytes
				if from.Datacenter != c.To.Datacenter {
					sentFar[from.HostID] += bytes
				}
				out.Seconds = max(out.Seconds, a.opts.Settings.Streaming.Seconds(sent[from.HostID]),
					a.opts.Settings.InterDC.Seconds(sentFar[from.HostID]))
				busiest = max(busiest, sent[from.HostID], out.Receivers[i].Bytes)
			}
		}
	}

	if seconds := (busiest + assumedBytesPerSec - 1) / assumedBytesPerSec; seconds > out.Seconds &&
		a.opts.Settings.Streaming.Seconds(busiest) == 0 {
		out.Seconds, out.AssumedBytesPerSec = seconds, assumedBytesPerSec
	}

	slices.SortFunc(out.Receivers, func(a, b report.Receiver) int { return strings.Compare(a.Address, b.Address) })
	return out
}

// assassinate removes dead nodes even if data is lost with them.
func (a *Admin) assassinate(ctx context.Context, r report.AssassinateRequest, p *job.Progress) error {
	hosts, err := a.deadMembers(ctx, r.Addresses)
	if err != nil {
		return err
	}
	a.opts.Log.Warn("assassinating dead nodes; data may be lost", "nodes", strings.Join(r.Addresses, ", "))
	return a.remove(ctx, p, hosts[0], assassination(hosts), "Writes at ONE or ANY that only the removed nodes had "+
		"are lost, in any of their ranges.")
}

// deadMembers resolves addresses to members, which must all be down.
func (a *Admin) deadMembers(ctx context.Context, addresses []string) ([]helenus.HostID, error) {
	var nodes []*meta.Node
	s := a.opts.Members.State()
	for _, address := range addresses {
		n := meta.FindNode(s, address)
		switch {
		case n == nil:
			return nil, report.Errorf(report.NotFound, "no member has the address %s; ctl status lists them", address)
		case slices.Contains(nodes, n):
			return nil, report.Errorf(report.Invalid, "%s is named twice", address)
		}
		nodes = append(nodes, n)
	}
	if len(nodes) == 0 {
		return nil, report.Errorf(report.Invalid, "no node specified")
	}
	dead, err := a.opts.Members.Dead(ctx, nodes...)
	if err != nil {
		return nil, err
	}
	for i, n := range nodes {
		if !slices.Contains(dead, n.HostID) {
			return nil, report.Errorf(report.Conflict, "%s is alive: remove it with ctl decommission. If it has "+
				"just stopped, wait until ctl status shows it as down", addresses[i])
		}
	}
	return dead, nil
}
