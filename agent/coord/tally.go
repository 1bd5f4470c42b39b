package coord

import (
	"helenus"
	"helenus/internal/assert"
	"helenus/internal/ring"
)

// tally counts the responses of one partition's replicas against a consistency level. It does no I/O. Call reset first.
// Then call expect once for each replica that is asked, and later either noteAck or noteFailure for that replica.
type tally struct {
	blockFor     int // the required number of responses, as reported to clients in errors
	requirements []requirement
}

// writeSets is a bit set of the replica sets to which a node belongs. Normally a partition has one replica set. While
// it moves between nodes it has two, the old replicas and the new ones, and a write must reach the consistency level in
// both.
type writeSets uint8

const (
	firstSet writeSets = 1 << iota
	secondSet
)

// requirement is one condition of a consistency level: a number of acknowledgements from one replica set, counted in
// one datacenter or across all. QUORUM has a single requirement, and EACH_QUORUM has one per datacenter.
type requirement struct {
	set      writeSets // exactly one set
	dc       helenus.Datacenter
	all      bool
	need     int // number of acknowledgements required
	received int
	open     int // replicas that may still respond
}

// reset begins to count for a write to one set of replicas.
func (t *tally) reset(cl helenus.Consistency, s ring.Strategy, local helenus.Datacenter) {
	t.requirements = t.requirements[:0]
	t.blockFor = ring.BlockFor(cl, s, local)
	t.addRequirements(cl, s, local, firstSet)
}

// addRequirements adds the requirements that a consistency level places on one replica set.
func (t *tally) addRequirements(cl helenus.Consistency, s ring.Strategy, local helenus.Datacenter, set writeSets) {
	need := ring.BlockFor(cl, s, local)
	network, ok := s.(*ring.Network)
	switch {
	case cl == helenus.EachQuorum && ok:
		for _, dc := range network.Datacenters() {
			t.requirements = append(t.requirements,
				requirement{set: set, dc: dc, need: ring.BlockFor(helenus.LocalQuorum, s, dc)})
		}
	case cl.IsLocal():
		t.requirements = append(t.requirements, requirement{set: set, dc: local, need: need})
	default:
		t.requirements = append(t.requirements, requirement{set: set, all: true, need: need})
	}
}

func (r *requirement) counts(dc helenus.Datacenter, sets writeSets) bool {
	return r.set&sets != 0 && (r.all || r.dc == dc)
}

// expect notes that a replica is asked. sets are the sets that it belongs to.
func (t *tally) expect(dc helenus.Datacenter, sets writeSets) {
	for i := range t.requirements {
		if s := &t.requirements[i]; s.counts(dc, sets) {
			s.open++
		}
	}
}

// noteAck notes that a replica has applied the write.
func (t *tally) noteAck(dc helenus.Datacenter, sets writeSets) {
	for i := range t.requirements {
		if s := &t.requirements[i]; s.counts(dc, sets) {
			s.responded()
			s.received++
		}
	}
}

// responded counts a response. It asserts that the response was expected, because a duplicate could satisfy the
// consistency level with too few replicas.
func (r *requirement) responded() {
	if r.open == 0 {
		assert.That(false, "coord: unexpected response from datacenter %q", r.dc)
	}
	r.open--
}

// noteFailure notes that a replica has failed or did not respond.
func (t *tally) noteFailure(dc helenus.Datacenter, sets writeSets) {
	for i := range t.requirements {
		if s := &t.requirements[i]; s.counts(dc, sets) {
			s.responded()
		}
	}
}

// isReached reports whether the consistency level is reached.
func (t *tally) isReached() bool {
	for i := range t.requirements {
		if t.requirements[i].received < t.requirements[i].need {
			return false
		}
	}
	return true
}

// isOutOfReach reports whether the consistency level can no longer be reached.
func (t *tally) isOutOfReach() bool {
	for i := range t.requirements {
		if s := &t.requirements[i]; s.received+s.open < s.need {
			return true
		}
	}
	return false
}

// needs reports whether the consistency level would be out of reach if an expected replica failed.
func (t *tally) needs(dc helenus.Datacenter, sets writeSets) bool {
	for i := range t.requirements {
		if s := &t.requirements[i]; s.counts(dc, sets) && s.received+s.open <= s.need {
			return true
		}
	}
	return false
}

// expectsResponses reports whether a replica that counts towards the consistency level may still respond.
func (t *tally) expectsResponses() bool {
	for i := range t.requirements {
		if t.requirements[i].open > 0 {
			return true
		}
	}
	return false
}

// ackCount returns the number of acknowledgements that count towards the consistency level. If there are two replica
// sets, it returns the lower number.
func (t *tally) ackCount() int {
	var of [2]int
	for i := range t.requirements {
		of[t.requirements[i].set>>1] += t.requirements[i].received
	}
	if t.requirements[len(t.requirements)-1].set == secondSet {
		return min(of[0], of[1])
	}
	return of[0]
}
