package repair

import (
	"fmt"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// coverage records what a session has really done, as opposed to what it was asked to do. The zero value covers
// nothing.
type coverage struct {
	finished []token.Range                    // the ranges whose Paxos rounds have been finished
	hashed   map[replicaOfTable][]token.Range // the ranges for which a replica has returned hashes
	repaired map[schema.TableID][]token.Range // the ranges whose differences have been written
}

type replicaOfTable struct {
	host  helenus.HostID
	table schema.TableID
}

func (x *session) noteFinished(ranges []token.Range) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.covered.finished = append(x.covered.finished, ranges...)
}

func (x *session) noteHashed(host helenus.HostID, table schema.TableID, s *segment) {
	if s.depth > 0 {
		return // it is a part of a segment that has been noted
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.covered.hashed == nil {
		x.covered.hashed = map[replicaOfTable][]token.Range{}
	}
	key := replicaOfTable{host, table}
	x.covered.hashed[key] = s.appendRanges(x.covered.hashed[key])
}

func (x *session) noteRepaired(table schema.TableID, s *segment) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.covered.repaired == nil {
		x.covered.repaired = map[schema.TableID][]token.Range{}
	}
	x.covered.repaired[table] = s.appendRanges(x.covered.repaired[table])
}

func (s *segment) appendRanges(dst []token.Range) []token.Range {
	for _, g := range s.grids {
		dst = append(dst, g.Range)
	}
	return dst
}

// checkCoverage verifies that the session has done all that its success would record. The repair time would otherwise
// let the replicas purge tombstones that one of them lacks. See docs/design/safety.md.
func (x *session) checkCoverage() error {
	state := x.r.opts.Metadata.State()
	// A repair that is still in the State has had the same replicas since it began. One that is not records nothing.
	recorded := state.Repair(x.about.ID)
	if recorded == nil || !recorded.AllReplicas {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, id := range recorded.Tables {
		t := state.Schema.Table(id)
		if violation := x.checkTableLocked(state, t, recorded.Claimed()); violation != nil {
			return x.r.opts.Refusals.Check(assert.RecordRepair, violation, "table", t.QualifiedName(),
				"repair", recorded.ID)
		}
	}
	return nil
}

func (x *session) checkTableLocked(state *meta.State, t *schema.Table, ranges []token.Range) error {
	if missing := token.Subtract(ranges, x.covered.finished); len(missing) > 0 {
		return fmt.Errorf("the Paxos rounds of %d ranges have not been finished", len(missing))
	}

	replicas := map[helenus.HostID]bool{}
	placement := state.Placement(t.Keyspace)
	for at := range placement.Topology.Samples(ranges) {
		for _, n := range placement.Replicas(at) {
			replicas[n.HostID] = true
		}
	}
	if len(replicas) == 1 {
		return nil // there is nothing to compare
	}
	if missing := token.Subtract(ranges, x.covered.repaired[t.ID]); len(missing) > 0 {
		return fmt.Errorf("%d ranges have not been repaired", len(missing))
	}
	for host := range replicas {
		if missing := token.Subtract(ranges, x.covered.hashed[replicaOfTable{host, t.ID}]); len(missing) > 0 {
			return fmt.Errorf("replica %s has not been compared in %d ranges", host, len(missing))
		}
	}
	return nil
}
