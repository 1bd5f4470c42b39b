package movement

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// forcedTrial follows writes through a random movement, an outage, and ctl replication --lose-writes.
type forcedTrial struct {
	liveness
	r      *rand.Rand
	w      world
	writes []*trackedWrite
}

// trackedWrite is a write that all replicas had in the beginning.
type trackedWrite struct {
	keyspace string
	token    token.Token
	holders  set
}

// A forced change of replication is refused at once or finishes. It risks writes only in the keyspaces that it names,
// and discards the last copy of a range only with --force.
func TestRandomForcedReplication(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(20, uint64(testenv.Scale(100))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := newForcedTrial(t, seed)
			x.beginMovement()
			x.loseNodes()
			f, isAdvised := x.chooseCommand()
			x.w = x.w.then("%s", f.command())
			_, err := x.w.mover().planRemoval(x.w.state, f.Removal(), allNodes)
			switch {
			case err == nil:
				x.run(f)
			case isAdvised:
				x.fail(x.w, "the advised command is refused: %v", err)
			}
			for _, write := range x.writes {
				if mayBeLost := f.Force && f.names(write.keyspace); write.holders == 0 && !mayBeLost {
					x.fail(x.w, "keyspace %s has lost all copies of token %v", write.keyspace, write.token)
				}
			}
		})
	}
}

// newForcedTrial returns two datacenters with two keyspaces, which have a write in every range.
func newForcedTrial(t *testing.T, seed uint64) *forcedTrial {
	x := &forcedTrial{r: rand.New(rand.NewPCG(seed, 7))}
	sc := &scene{nodes: 3, factor: x.r.IntN(4), remote: 3, other: x.randomReplication()}
	x.liveness = liveness{t, sc}
	h := history{t: t, scene: sc}
	s := h.apply(meta.New(nil), sc.founding()...)
	x.w = world{state: s}.then("ks has %d and 3 replicas, other has %v", sc.factor, sc.other[0].Map)
	for _, keyspace := range []string{"ks", "other"} {
		for _, at := range s.Topology.Tokens() {
			x.writes = append(x.writes, &trackedWrite{keyspace, at, setOf(s.Placement(keyspace).Replicas(at)...)})
		}
	}
	return x
}

func (x *forcedTrial) randomReplication() []ddl.Property {
	if x.r.IntN(5) == 0 {
		return replication(1 + x.r.IntN(3))
	}
	local, remote := x.r.IntN(4), x.r.IntN(4)
	if local+remote == 0 {
		remote = 2
	}
	return byDatacenter(local, remote)
}

// beginMovement starts a random movement, if any, and lets some of its receivers copy their data.
func (x *forcedTrial) beginMovement() {
	joiner := member(6, int64(100*x.r.IntN(7)+60))
	joiner.Datacenter = []helenus.Datacenter{"datacenter1", "datacenter2"}[x.r.IntN(2)]
	alter := func(name string) meta.Change { return ddl.AlterKeyspace{Name: name, Properties: x.randomReplication()} }
	movements := [][]meta.Change{
		{},
		{alter("ks"), meta.BeginReplication{}},
		{alter("ks"), alter("other"), meta.BeginReplication{}},
		{alter("other"), meta.BeginReplication{}},
		{meta.Join{Node: joiner}, meta.BeginMovement{Joining: []helenus.HostID{host(6)}}},
		{meta.Decommission(host(1+x.r.IntN(5)), true)},
	}
	changes := movements[x.r.IntN(len(movements))]
	if x.r.IntN(2) == 0 {
		changes = append(changes, alter("ks"))
	}
	for _, c := range changes {
		if _, err := meta.Apply(x.w.state, c); err == nil { // an ALTER may have left nothing to move
			x.apply(c)
		}
	}
	for range x.r.IntN(6) {
		if m := x.w.state.Movement; m != nil && len(m.Waits) > 0 {
			x.copyTo(m.Waits[x.r.IntN(len(m.Waits))])
		}
	}
}

// loseNodes stops most nodes of the second datacenter, and few of the first. The voter stays up.
func (x *forcedTrial) loseNodes() {
	for _, n := range x.w.state.Nodes {
		isException := x.r.IntN(12) == 0
		if n.HostID != host(0) && (n.Datacenter == "datacenter2") != isException {
			x.w.lost |= 1 << (n.HostID[0] - 1)
		}
	}
	x.w = x.w.then("the nodes %07b are down", x.w.lost)
}

// chooseCommand returns the command that ctl status advises for the keyspace ks, or else one that takes the second
// datacenter out of it.
func (x *forcedTrial) chooseCommand() (_ ForcedReplication, isAdvised bool) {
	s := x.w.state
	advised, ok := advisedIn(x.w.mover().BlockedByNodes(s, "ks"))
	if ok && s.Schema.Keyspaces["ks"].Replication.Class == ring.NetworkName { // advisedIn reads no other class
		return advised, true
	}
	options := map[string]string{"datacenter1": strconv.Itoa(1 + x.r.IntN(3))}
	local := schema.Replication{Class: ring.NetworkName, Options: options}
	return x.w.asAdvised(ForcedReplication{Keyspace: "ks", To: local}), false
}

// run takes the steps of the command and of the cluster until the command is done.
func (x *forcedTrial) run(f ForcedReplication) {
	for range 60 {
		s := x.w.state
		p, err := x.w.mover().planRemoval(s, f.Removal(), allNodes)
		if err != nil {
			x.fail(x.w, "the command is refused halfway: %v", err)
		}
		x.checkAcceptedGaps(f)
		switch {
		case p.step != nil:
			for _, salvaged := range p.salvages {
				x.stream(salvaged.keyspace, salvaged.arc, setOf(salvaged.from...), setOf(salvaged.to...))
			}
			x.apply(p.step)
		case s.Movement == nil:
			return
		case len(s.Movement.Waits) > 0:
			x.copyTo(s.Movement.Waits[0])
		default:
			next := x.automatic(x.w)
			if len(next) == 0 {
				x.fail(x.w, "the movement is stuck")
			}
			x.w = next[0]
			x.cleanUp()
		}
	}
	x.fail(x.w, "the command does not finish")
}

// checkAcceptedGaps checks that the movement goes on without replicas only in keyspaces that the command names.
func (x *forcedTrial) checkAcceptedGaps(f ForcedReplication) {
	s, alive := x.w.state, nodeSet((^x.w.lost).hasHost)
	if s.Movement == nil {
		return
	}
	for _, g := range gaps(s, alive, alive) {
		if isAccepted := len(lostIn(s, alive).missing(g.Missing)) == 0; isAccepted && !f.names(g.Keyspace) {
			x.fail(x.w, "the command accepts a loss in keyspace %s", g.Keyspace)
		}
	}
}

// copyTo lets a receiver of the movement copy all its ranges.
func (x *forcedTrial) copyTo(receiver helenus.HostID) {
	s, m := x.w.state, x.w.mover()
	if x.w.lost.hasHost(receiver) {
		x.fail(x.w, "the movement waits for a node that is down")
	}
	for _, ks := range s.Copies() {
		for _, c := range ks.Copies {
			if c.To.HostID != receiver {
				continue
			}
			sources, err := sourcesAmong(&c, lostIn(s, m.opts.Members.Alive), m.opts.Members.Alive)
			if err != nil {
				x.fail(x.w, "the movement is stuck: %v", err)
			}
			x.stream(ks.Keyspace.Name, c.Range, setOf(sources...), setOf(c.To))
		}
	}
	x.apply(meta.Copied{Movement: s.Movement.CopyEpoch(), Host: receiver})
}

func (x *forcedTrial) stream(keyspace string, r token.Range, from, to set) {
	for _, write := range x.writes {
		if write.keyspace == keyspace && r.Contains(write.token) && write.holders&from != 0 {
			write.holders |= to
		}
	}
}

func (x *forcedTrial) apply(c meta.Change) {
	x.w = x.commit(x.w, c)
	x.cleanUp()
}

// cleanUp makes all nodes delete what they no longer own. Those that are down would do so when they return.
func (x *forcedTrial) cleanUp() {
	for _, write := range x.writes {
		p := x.w.state.Placement(write.keyspace)
		write.holders &= setOf(p.Replicas(write.token)...) | setOf(p.SecondWriteSet(write.token)...)
	}
}
