package hint

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// Admin serves the admin operations on stored hints. The operations on hint settings are in package settings.
type Admin struct {
	Hints   *Hints
	States  meta.Source
	Members meta.Liveness
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{operation.ListPendingHints.By(a.pendingHints),
		operation.TruncateHints.By(a.truncateHints)}
}

func (a *Admin) pendingHints(context.Context, report.Empty) (report.HintList, error) {
	state := a.States.State()
	out := report.HintList{Hints: []report.PendingHints{}}
	for _, f := range a.Hints.Hosts() {
		if f.Bytes == 0 && len(f.Missed) == 0 {
			continue
		}

		one := report.PendingHints{
			HostID:     f.Host.String(),
			Liveness:   report.LivenessOf(a.Members.Alive(f.Host)),
			Files:      f.Segments,
			SizeBytes:  f.Bytes,
			Oldest:     f.Oldest,
			Newest:     f.Newest,
			Delivering: f.Delivering,
		}
		if n := state.Node(f.Host); n != nil {
			one.Address = n.Broadcast.Addr().String()
			one.Port = int(n.Broadcast.Port())
			one.Datacenter = string(n.Datacenter)
			one.Rack = string(n.Rack)
		}

		for _, m := range f.Missed {
			missed := report.MissedWrites{Since: m.Since}
			if t := state.Schema.Table(m.Table); t != nil {
				missed.Table = t.QualifiedName()
			}
			one.Missed = append(one.Missed, missed)
		}
		for _, r := range f.Rejected {
			if t := state.Schema.Table(r.Table); t != nil {
				one.Rejected = append(one.Rejected,
					report.RejectedHints{Table: t.QualifiedName(), Since: r.Since, Error: r.Reason})
			}
		}
		out.Hints = append(out.Hints, one)
	}

	slices.SortFunc(out.Hints, func(a, b report.PendingHints) int {
		return cmp.Or(strings.Compare(a.Address, b.Address), a.Port-b.Port)
	})
	return out, nil
}

func (a *Admin) truncateHints(_ context.Context, r report.HintsRequest) (report.Empty, error) {
	if len(r.Addresses) == 0 {
		a.Hints.Forget()
		return report.Empty{}, nil
	}
	var hosts []helenus.HostID
	for _, address := range r.Addresses {
		n := meta.FindNode(a.States.State(), address)
		if n == nil {
			return report.Empty{}, report.Errorf(report.NotFound, "Can't delete hints for unknown address /%s", address)
		}
		hosts = append(hosts, n.HostID)
	}
	a.Hints.Forget(hosts...)
	return report.Empty{}, nil
}
