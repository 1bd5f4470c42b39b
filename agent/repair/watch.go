package repair

import (
	"context"
	"maps"
	"time"

	"helenus/agent/job"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

const (
	watchPeriod = 20 * time.Second
	// goneAfter is how long a node must be down before the repairs that depend on it are ended.
	goneAfter = time.Minute
)

// Reaper returns the cluster job that ends orphaned repairs. Each node ends the repairs that it was running before a
// restart, and the leader ends the repairs of nodes that stay down.
func (r *Repairs) Reaper() job.Controller {
	// These times come from the monotonic clock, because the cluster's time may jump.
	downSince := map[meta.RepairID]time.Time{}
	own := func(ctx context.Context, s *meta.State) error {
		for i := range s.Repairs {
			if one := &s.Repairs[i]; one.Host == r.opts.Self && !r.isRunning(one.ID) &&
				r.opts.Metadata.State().Repair(one.ID) != nil {
				r.endOrphan(ctx, one)
			}
		}
		return nil
	}

	others := func(ctx context.Context, s *meta.State) error {
		maps.DeleteFunc(downSince, func(id meta.RepairID, _ time.Time) bool { return s.Repair(id) == nil })
		for i := range s.Repairs {
			one := &s.Repairs[i]
			switch since, known := downSince[one.ID]; {
			case one.Host == r.opts.Self || r.opts.Members.Alive(one.Host):
				delete(downSince, one.ID)
			case !known:
				downSince[one.ID] = time.Now()
			case time.Since(since) > goneAfter:
				r.endOrphan(ctx, one)
			}
		}
		return nil
	}

	return job.Controller{Kind: "repair_reaper", OnNode: own, OnLeader: others, OnFollower: func() { clear(downSince) },
		Stop: r.stopMember, Interval: watchPeriod, Debounce: watchPeriod,
		Idle: func(s *meta.State) bool { return len(s.Repairs) == 0 }}
}

func (r *Repairs) isRunning(id meta.RepairID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.running[id]
}

// markDelay makes the Marker wait, so that it handles the results of several repairs together. Marking is costly,
// because it rewrites the metadata of SSTables.
const markDelay = 11 * time.Second

// Marker returns the cluster job that marks this node's SSTables as repaired after each successful repair. The marks
// are informational: tombstone collection relies on the metadata alone.
func (r *Repairs) Marker() job.Controller {
	marked := map[schema.TableID]token.Times{}
	return job.Controller{
		Kind:     "repair_marker",
		Debounce: markDelay,
		OnNode: func(ctx context.Context, s *meta.State) error {
			for _, p := range s.RepairRecords {
				if marked[p.Table].Equal(p.Times) || p.Times.Most() > r.opts.Now().Unix() {
					continue
				}
				marked[p.Table] = p.Times
				if err := r.opts.Store.MarkRepaired(ctx, p.Table, p.Times); err != nil && ctx.Err() == nil {
					r.opts.Log.Warn("cannot mark SSTables as repaired", "table", p.Table, "error", err)
				}
			}
			return nil
		},
	}
}

func (r *Repairs) endOrphan(ctx context.Context, one *meta.Repair) {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
	defer cancel()
	if _, err := r.opts.Metadata.Commit(ctx, meta.EndRepair{ID: one.ID}); err != nil {
		r.opts.Log.Info("cannot end orphaned repair; will retry", "repair", one.ID, "node", one.Host, "error", err)
		return
	}
	r.opts.Log.Info("aborted a repair whose coordinator went down; run it again", "repair", one.ID, "node", one.Host)
}
