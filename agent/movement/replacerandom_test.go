package movement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// replacementTrial follows writes at QUORUM through random movements, deaths, replacements and commands. It has more
// nodes and ranges than TestLiveness can afford.
type replacementTrial struct {
	Members
	t     *testing.T
	r     *rand.Rand
	state *meta.State
	used  int // how many host IDs have been given out
	dead  map[helenus.HostID]bool
	keys  []*trialKey
	trace []string
}

// trialKey is a token of a keyspace, with the nodes that have each of its writes.
type trialKey struct {
	keyspace string
	token    token.Token
	writes   []map[helenus.HostID]bool
	atRisk   bool // a forced command has reported its range
}

func (x *replacementTrial) Alive(id helenus.HostID) bool { return !x.dead[id] }

func (x *replacementTrial) mover() *Mover { return &Mover{opts: Options{Members: x}} }

func (x *replacementTrial) fail(format string, args ...any) {
	x.t.Fatalf("%s after:\n%s", fmt.Sprintf(format, args...), strings.Join(x.trace, "\n"))
}

// A write is lost only in a range that a command has reported, every member can restart, and replacements together with
// ctl bootstrap resume --lose-writes lead to a stable ring.
func TestRandomReplacements(t *testing.T) {
	for _, seed := range testenv.ShortSeedList(10, uint64(testenv.Scale(30))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			x := newReplacementTrial(t, seed)
			steps := []func(){
				x.write,
				x.write,
				x.begin,
				x.begin,
				x.kill,
				x.supply,
				x.supply,
				x.abort,
				x.resume,
				func() { x.advance() },
				func() { x.advance() },
				func() { x.advance() },
				func() { x.forceReplacements() },
			}
			for range 60 {
				steps[x.r.IntN(len(steps))]()
			}
			x.heal()
		})
	}
}

func newReplacementTrial(t *testing.T, seed uint64) *replacementTrial {
	x := &replacementTrial{t: t, r: rand.New(rand.NewPCG(seed, 1)), dead: map[helenus.HostID]bool{}}
	sc := &scene{nodes: 7, factor: 3, other: replication(2 + x.r.IntN(4))}
	if seed%2 == 1 {
		sc = &scene{nodes: 4, factor: 3, remote: 3, other: byDatacenter(2, 2)}
	}
	x.used = sc.nodes + sc.remote
	x.state = (&history{t: t, scene: sc}).apply(meta.New(nil), sc.founding()...)
	for _, keyspace := range []string{"ks", "other"} {
		for at := int64(25); at < 800; at += 50 {
			x.keys = append(x.keys, &trialKey{keyspace: keyspace, token: token.FromInt64(at)})
		}
	}
	x.write()
	return x
}

// commit applies a change, lets the live nodes clean up, and checks the result.
func (x *replacementTrial) commit(c meta.Change) {
	const hostIDTail = "000000-0000-0000-0000-000000000000"
	x.trace = append(x.trace, strings.ReplaceAll(fmt.Sprintf("%T%+v", c, c), hostIDTail, ""))
	s, err := meta.Apply(x.state, c)
	if err != nil {
		x.fail("%v", err)
	}
	for _, k := range x.keys {
		p := s.Placement(k.keyspace)
		for _, holders := range k.writes {
			for id := range holders {
				isLeaving := s.Node(id) != nil && s.Node(id).State == ring.Leaving // an abort lists it for a cleanup
				if p.Replicates(id, k.token) || isLeaving {
					continue
				}
				if s.Node(id) != nil && !s.NeedsCleanup(id) {
					x.fail("node %s keeps token %v of %s", id, k.token, k.keyspace)
				}
				delete(holders, id)
			}
			lacking := slices.Clone(p.Replicas(k.token))
			lacking = slices.DeleteFunc(lacking, func(n *ring.Node) bool { return holders[n.HostID] })
			if !k.atRisk && len(lacking) >= ring.BlockFor(helenus.Quorum, p.Strategy, "datacenter1") {
				x.fail("a quorum lacks a write to token %v of %s", k.token, k.keyspace)
			}
		}
	}
	for _, n := range s.Nodes {
		if _, err := meta.Apply(s, meta.Renew{Node: *n}); err != nil {
			x.fail("node %s cannot restart: %v", n.HostID, err)
		}
		if x.Alive(n.HostID) {
			s, _ = meta.Apply(s, meta.Cleaned{Host: n.HostID, Epoch: s.Epoch})
		}
	}
	x.state = s
}

// write stores a write for each key on as few live replicas as QUORUM allows.
func (x *replacementTrial) write() {
	for _, k := range x.keys {
		holders, isAcknowledged := map[helenus.HostID]bool{}, true
		for p := x.state.Placement(k.keyspace); p != nil; p = p.OtherRing() {
			replicas := slices.Clone(p.Replicas(k.token))
			x.r.Shuffle(len(replicas), func(i, j int) { replicas[i], replicas[j] = replicas[j], replicas[i] })
			others := slices.DeleteFunc(slices.Clone(replicas), func(n *ring.Node) bool { return holders[n.HostID] })
			need := ring.BlockFor(helenus.Quorum, p.Strategy, "datacenter1") - (len(replicas) - len(others))
			for _, n := range others {
				if need > 0 && x.Alive(n.HostID) {
					holders[n.HostID] = true
					need--
				}
			}
			isAcknowledged = isAcknowledged && need <= 0
		}
		if isAcknowledged {
			k.writes = append(k.writes, holders)
		}
	}
}

// stream gives a node the writes that its sources have in a range.
func (x *replacementTrial) stream(keyspace string, arc token.Range, sources []*ring.Node, to *ring.Node) {
	for _, k := range x.keys {
		if k.keyspace != keyspace || !arc.Contains(k.token) {
			continue
		}
		for _, holders := range k.writes {
			if slices.ContainsFunc(sources, func(n *ring.Node) bool { return holders[n.HostID] }) {
				holders[to.HostID] = true
			}
		}
	}
}

func (x *replacementTrial) salvage(list []salvage) {
	for _, one := range list {
		for _, to := range one.to {
			x.stream(one.keyspace, one.arc, one.from, to)
		}
	}
}

func (x *replacementTrial) anyNode() *meta.Node { return x.state.Nodes[x.r.IntN(len(x.state.Nodes))] }

// newNode returns an empty machine in the datacenter of a member.
func (x *replacementTrial) newNode(beside *meta.Node, tokens ...int64) meta.Node {
	n := member(x.used, tokens...)
	n.Datacenter = beside.Datacenter
	x.used++
	return n
}

// begin starts a topology change, unless it is refused. The first node is the voter, and stays.
func (x *replacementTrial) begin() {
	n, at := x.anyNode(), 10*x.r.Int64N(80)
	var c meta.Change
	switch kind := x.r.IntN(5); {
	case kind < 2:
		c = meta.Join{Node: x.newNode(n, at)}
	case kind == 4:
		change := meta.ReplicationChange{Keyspace: "other", From: x.state.Schema.Keyspaces["other"].Replication}
		change.To = change.From
		change.To.Options = maps.Clone(change.From.Options)
		change.To.Options[slices.Max(slices.Collect(maps.Keys(change.To.Options)))] = fmt.Sprint(1 + x.r.IntN(3))
		c = meta.ChangeReplicas{Keyspaces: []meta.ReplicationChange{change}}
	case x.dead[n.HostID] || n.HostID == host(0):
		return
	case kind == 2:
		c = meta.BeginMovement{Moving: []meta.Relocation{{Host: n.HostID, Tokens: []token.Token{token.FromInt64(at)}}}}
	default:
		c = meta.Decommission(n.HostID, false)
	}
	if _, err := x.mover().possible(x.state, c); err == nil {
		x.commit(c)
	}
}

func (x *replacementTrial) kill() {
	if n := x.anyNode(); n.HostID != host(0) && len(x.deadMembers()) < 4 {
		x.dead[n.HostID] = true
		x.trace = append(x.trace, fmt.Sprintf("%.2s dies", n.HostID))
	}
}

func (x *replacementTrial) deadMembers() (hosts []helenus.HostID) {
	for _, n := range x.state.Nodes {
		if x.dead[n.HostID] {
			hosts = append(hosts, n.HostID)
		}
	}
	return hosts
}

// supply registers a replacement for one of the dead nodes that have none.
func (x *replacementTrial) supply() {
	hosts := slices.DeleteFunc(
		x.deadMembers(),
		func(id helenus.HostID) bool { return x.state.ReplacementOf(id) != nil },
	)
	if len(hosts) > 0 {
		dead := x.state.Node(hosts[x.r.IntN(len(hosts))])
		x.commit(meta.Join{Node: x.newNode(dead), Replaces: dead.HostID})
	}
}

func (x *replacementTrial) abort() {
	if s := x.state; s.Movement != nil && x.r.IntN(3) == 0 && mayAbort(s, x.Alive) == nil {
		x.salvage(salvages(s, true, x.Alive))
		x.commit(
			meta.AbortMovement{Movement: s.Movement.Began, Pause: replacementsToPause(s, x.Alive, onlyReplaces(s))},
		)
	}
}

func (x *replacementTrial) resume() {
	for _, n := range x.state.Nodes {
		if n.Paused && x.Alive(n.HostID) {
			x.commit(meta.ResumeJoins{Hosts: []helenus.HostID{n.HostID}})
		}
	}
}

// advance takes a step that needs no operator, and reports whether there was one.
func (x *replacementTrial) advance() bool {
	s, m := x.state, x.mover()
	queued := m.LiveAmong(queuedIn(s))
	if s.Movement == nil {
		for _, group := range [][]helenus.HostID{replacementsAmong(s, queued), queued} {
			begin, _ := admissible(group, func(ids ...helenus.HostID) error {
				_, err := m.possible(s, meta.BeginMovement{Joining: ids})
				return err
			})
			if len(begin) > 0 {
				x.commit(meta.BeginMovement{Joining: begin})
				return true
			}
		}
		return false
	}
	for _, id := range replacementsAmong(s, queued) {
		if step, _ := m.replacementStep(s, id); step != nil {
			x.commit(step)
			return true
		}
	}
	if s.Movement.Phase == meta.Copying {
		return slices.ContainsFunc(m.LiveAmong(s.Movement.Waits), x.copyData)
	}
	if len(openGaps(s, x.Alive, x.Alive)) > 0 {
		return false
	}
	if leaving := m.handingOff(s); len(leaving) > 0 {
		x.commit(meta.ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: leaving})
	}
	x.commit(meta.EndMovement{Movement: s.ReadersEpoch})
	return true
}

// copyData lets a node copy all that it can, and reports whether it has finished.
func (x *replacementTrial) copyData(to helenus.HostID) bool {
	s, isDone := x.state, true
	for _, ks := range s.Copies() {
		for i := range ks.Copies {
			if c := &ks.Copies[i]; c.To.HostID == to {
				sources, err := sourcesAmong(c, lostIn(s, x.Alive), x.Alive)
				x.stream(ks.Keyspace.Name, c.Range, sources, c.To)
				isDone = isDone && err == nil
			}
		}
	}
	if isDone {
		x.commit(meta.Copied{Movement: s.Movement.CopyEpoch(), Host: to})
	}
	return isDone
}

// force takes the next step of a forced command, and reports whether there was one.
func (x *replacementTrial) force(r Removal) bool {
	p, err := x.mover().planRemoval(x.state, r, allNodes)
	if err != nil {
		x.trace = append(x.trace, "refused: "+err.Error())
	}
	if err != nil || p.step == nil {
		return false
	}
	for _, k := range x.keys {
		k.atRisk = k.atRisk || slices.ContainsFunc(p.AtRisk,
			func(g Gap) bool { return g.Keyspace == k.keyspace && g.Range.Contains(k.token) })
	}
	x.salvage(p.salvages)
	x.commit(p.step)
	return true
}

func (x *replacementTrial) forceReplacements() bool {
	x.resume()
	var hosts []helenus.HostID
	for _, n := range x.state.Nodes {
		if x.state.Replaced(n) != nil && x.Alive(n.HostID) {
			hosts = append(hosts, n.HostID)
		}
	}
	return len(hosts) > 0 && x.force(forcedReplacement(x.state, hosts))
}

// heal replaces all dead nodes, and checks that the ring becomes stable.
func (x *replacementTrial) heal() {
	for range x.deadMembers() {
		x.supply()
	}
	for steps := 0; x.advance() || x.forceReplacements(); steps++ {
		if steps > 200 {
			x.fail("the replacements do not terminate")
		}
	}
	if x.state.Movement != nil || len(x.deadMembers()) > 0 {
		x.fail("the replacements do not finish: %+v", x.state.Movement)
	}
}
