package meta

import (
	"slices"

	"helenus/internal/token"
)

// RecordRollback records that all nodes were restored from snapshots of different moments. The metadata comes from the
// latest one, so it may record a repair whose data an earlier snapshot lacks. The change therefore takes back the
// tombstones that repairs have released, until later repairs release them again. See agent/cluster/lineage/doc.go.
type RecordRollback struct {
	// Restored is the epoch with which the proposer has started. Every node proposes the change, and it has no effect
	// if a rollback was recorded after that epoch.
	Restored Epoch
	Now      int64 // the proposer's time, in seconds since 1970
}

// PrecedesRollback reports whether s lacks the record of a restore of all nodes, after which some node has started with
// the epoch restored. Zero means that there was none. The repairs in such a State may have reached a replica only after
// its snapshot.
func (s *State) PrecedesRollback(restored Epoch) bool {
	return restored != 0 && s.RollbackEpoch <= restored
}

// Kind implements Change.
func (RecordRollback) Kind() string { return "record_rollback" }

func (rr RecordRollback) apply(s *State) (*State, error) {
	if s.RollbackEpoch > rr.Restored {
		return s, nil
	}
	n := s.clone()
	n.RollbackEpoch = s.Epoch + 1
	n.RepairRecords = slices.Clone(s.RepairRecords)
	for i, r := range s.RepairRecords {
		if r.latestReleased > 0 { // the horizon falls back, but the age check of loads must not
			n.setPurgeRecord(s.PurgePolicyOf(r.Table).recordWithAllowance(rr.Now))
		}
		r.Released = token.Times{}
		n.RepairRecords[i] = r.with(r.Times, r.Since)
	}
	n.forgetBaseRepairs(func(BaseRepair) bool { return true })
	// A running repair has left the released tombstones out of its comparison, and would release them again.
	n.Repairs = nil
	return n, nil
}
