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

func (se *session) noteFinished(ranges []token.Range) {
	se.mu.Lock()
	defer se.mu.Unlock()
	se.covered.finished = append(se.covered.finished, ranges...)
}

func (se *session) noteHashed(host helenus.HostID, table schema.TableID, s *segment) {
	if s.depth > 0 {
		return // it is a part of a segment that has been noted
	}
	se.mu.Lock()
	defer se.mu.Unlock()
	if se.covered.hashed == nil {
		se.covered.hashed = map[replicaOfTable][]token.Range{}
	}
	key := replicaOfTable{host, table}
	se.covered.hashed[key] = s.appendRanges(se.covered.hashed[key])
}

func (se *session) noteRepaired(table schema.TableID, s *segment) {
	se.mu.Lock()
	defer se.mu.Unlock()
	if se.covered.repaired == nil {
		se.covered.repaired = map[schema.TableID][]token.Range{}
	}
	se.covered.repaired[table] = s.appendRanges(se.covered.repaired[table])
}

func (s *segment) appendRanges(dst []token.Range) []token.Range {
	for _, g := range s.grids {
		dst = append(dst, g.Range)
	}
	return dst
}

// checkCoverage verifies that the session has done all that its success would record. The repair time would otherwise
// let the replicas purge tombstones that one of them lacks. See internal/assert/doc.go.
func (se *session) checkCoverage() error {
	state := se.repairs.opts.Metadata.State()
	// A repair that is still in the State has had the same replicas since it began. One that is not records nothing.
	recorded := state.Repair(se.about.ID)
	if recorded == nil || !recorded.AllReplicas {
		return nil
	}
	se.mu.Lock()
	defer se.mu.Unlock()
	for _, id := range recorded.Tables {
		t := state.Schema.Table(id)
		if violation := se.checkTableLocked(state, t, recorded.Claimed()); violation != nil {
			return se.repairs.opts.Refusals.Check(assert.RecordRepair, violation, "table", t.QualifiedName(),
				"repair", recorded.ID)
		}
	}
	return nil
}

func (se *session) checkTableLocked(state *meta.State, t *schema.Table, ranges []token.Range) error {
	if missing := token.Subtract(ranges, se.covered.finished); len(missing) > 0 {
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
	if missing := token.Subtract(ranges, se.covered.repaired[t.ID]); len(missing) > 0 {
		return fmt.Errorf("%d ranges have not been repaired", len(missing))
	}
	for host := range replicas {
		if missing := token.Subtract(ranges, se.covered.hashed[replicaOfTable{host, t.ID}]); len(missing) > 0 {
			return fmt.Errorf("replica %s has not been compared in %d ranges", host, len(missing))
		}
	}
	return nil
}
