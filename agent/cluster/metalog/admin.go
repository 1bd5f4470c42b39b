package metalog

import (
	"cmp"
	"context"
	"time"

	"helenus"
	"helenus/agent/security/creator"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// Admin serves the admin operations on the metadata log.
type Admin struct {
	Log *Log
	Now func() time.Time // the cluster's time
}

// Handlers returns the operations of this package.
func (a *Admin) Handlers() operation.Handlers {
	return operation.Handlers{operation.Metadata.By(a.metadataStatus), operation.RecoverMetadata.By(a.recoverMetadata)}
}

func (a *Admin) metadataStatus(ctx context.Context, _ report.Empty) (report.Metadata, error) {
	return a.reportMetadata(ctx), nil
}

func (a *Admin) reportMetadata(ctx context.Context) report.Metadata {
	st := a.Log.Status()
	state := a.Log.State()
	st.Leader = a.Log.leader(ctx)
	out := report.Metadata{Epoch: uint64(st.Epoch), Level: uint64(st.Level), Member: st.Member, Waiting: st.Waiting,
		Problem: st.Problem, Term: st.Term, Applied: st.Applied, Voters: []report.Voter{},
		Orphans: creator.Orphans(state)}
	if state.Founded() {
		out.ClusterID = helenus.HostID(state.ClusterID).String()
	}
	if st.Leader != (helenus.HostID{}) {
		out.Leader = st.Leader.String()
	}

	if out.Leader == "" || a.Log.isWaitingSoleVoter() {
		out.Waiting = cmp.Or(a.Log.recoveryProblem(ctx), out.Waiting)
	}

	live := 0
	for _, v := range st.Voters {
		one := report.Voter{
			HostID:   v.HostID.String(),
			Address:  v.Address.Addr().String(),
			Port:     int(v.Address.Port()),
			Liveness: report.Down,
			Leader:   v.HostID == st.Leader,
		}
		if v.Alive || v.HostID == a.Log.Self() {
			one.Liveness = report.Up
			live++
		}
		if n := state.Node(v.HostID); n != nil {
			one.Datacenter, one.Rack = string(n.Datacenter), string(n.Rack)
		}
		out.Voters = append(out.Voters, one)
	}

	out.Available = 2*live > len(st.Voters)
	return out
}

func (a *Admin) recoverMetadata(ctx context.Context, q report.RecoverMetadataRequest) (report.Metadata, error) {
	var lost []helenus.HostID
	for _, name := range q.Lost {
		n := meta.FindNode(a.Log.State(), name)
		if n == nil {
			return report.Metadata{}, report.Errorf(report.Invalid, "%q is not a member; ctl status lists them", name)
		}
		lost = append(lost, n.HostID)
	}

	if _, err := a.Log.Recover(ctx, a.Now(), lost...); err != nil {
		return report.Metadata{}, report.Errorf(report.Conflict, "%s", err.Error())
	}
	return a.reportMetadata(ctx), nil
}
