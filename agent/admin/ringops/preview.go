package ringops

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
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
	return a.receivers(ctx, next, next.Copies()), nil
}

// assumedBytesPerSec is the streaming rate assumed when no throttle is set: about 1 Gbit/s, which is less than
// make bench-peer WHAT=Join measures.
const assumedBytesPerSec = 100 << 20

// estimate returns how many bytes each node receives for the given copies, and how long that takes. A range that has
// several possible senders is counted once, and its bytes are split evenly among the senders.
func (a *Admin) estimate(ctx context.Context, copies []meta.KeyspaceCopies) report.Preview {
	out := report.Preview{Receivers: []report.Receiver{}}
	at := map[helenus.HostID]int{}
	for _, ks := range copies {
		if meta.IsSystemKeyspace(ks.Keyspace.Name) {
			continue // negligible
		}
		for _, c := range ks.Copies {
			if _, known := at[c.To.HostID]; !known {
				at[c.To.HostID] = len(out.Receivers)
				out.Receivers = append(out.Receivers,
					report.Receiver{Address: c.To.Endpoint.Addr().String(), HostID: c.To.HostID.String()})
			}
			out.Receivers[at[c.To.HostID]].Ranges++
		}
	}

	shipments := a.shipmentsOf(copies)
	a.measure(ctx, shipments)

	var busiest int64 // the most bytes that any node sends or receives
	sent, sentFar := map[helenus.HostID]int64{}, map[helenus.HostID]int64{}
	for _, x := range shipments {
		from, to := x.from.HostID, &out.Receivers[at[x.to.HostID]]
		bytes := x.bytes / int64(x.senders)
		to.Bytes += bytes
		out.Bytes += bytes
		sent[from] += bytes
		if x.from.Datacenter != x.to.Datacenter {
			sentFar[from] += bytes
		}

		out.Seconds = max(out.Seconds, a.opts.Settings.Streaming.Seconds(sent[from]),
			a.opts.Settings.InterDC.Seconds(sentFar[from]))
		busiest = max(busiest, sent[from], to.Bytes)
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
