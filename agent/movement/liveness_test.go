package movement

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/test/testenv"
)

// The liveness model takes coarser steps than the model in model_test.go, so that it can afford the permanent loss of
// any nodes at any time. Every node knows the newest metadata and which nodes are lost, and a majority of voters is
// always available, which ctl metadata recover ensures. All decisions come from production code.

// world is the cluster's part of a state of the liveness model, and the step that led to it.
type world struct {
	state   *meta.State
	started bool // the scene's movement has started
	lost    set
	spares  int // how many have been used
	trace   []string
	effect  effect
}

// effect is what a step does to the key's data.
type effect struct {
	sources, receiver set
	dropped           set
	names             bool // a forced command reports the key's range as at risk
}

// data is the other part of a state: the fate of one write that was acknowledged at QUORUM.
type data struct {
	written, named bool
	holders        set
}

func (d data) after(e effect) data {
	if d.holders&e.sources != 0 {
		d.holders |= e.receiver
	}
	d.holders &^= e.dropped
	d.named = d.named || e.names
	return d
}

func (w world) key() string {
	var b strings.Builder
	fmt.Fprint(&b, w.started, w.lost, w.spares)
	for _, ks := range w.state.Schema.Sorted() {
		fmt.Fprint(&b, ks.Replication.Key(), w.state.ReplicationPending(ks.Name))
	}
	for _, n := range w.state.Nodes {
		fmt.Fprint(&b, n.HostID[0], n.State, n.Tokens, n.Replaces[0], n.Paused)
	}
	if m := w.state.Movement; m != nil {
		fmt.Fprint(&b, m.Phase, m.Nodes, m.Waits, m.Lost, m.Donors, m.Released, m.Late)
		fmt.Fprint(&b, m.Restarted != 0 && w.state.ReadersEpoch >= m.Began) // decides how an abort begins
	}
	return b.String()
}

// vertex is a world with the steps that can follow. They are computed once for all data.
type vertex struct {
	world
	edges    []edge
	recovery *edge // the next step toward a stable ring, or nil
	quorums  []set // sets of nodes that can acknowledge a write
}

type edge struct {
	to     *vertex
	effect effect
}

func (w world) mover() *Mover { return &Mover{opts: Options{Members: survivors{nodes: ^w.lost}}} }

func (w world) then(format string, args ...any) world {
	w.trace = append(slices.Clone(w.trace), fmt.Sprintf(format, args...))
	return w
}

type liveness struct {
	t     *testing.T
	scene *scene
}

func (l liveness) fail(w world, format string, args ...any) {
	l.t.Fatalf("%s after:\n%s", fmt.Sprintf(format, args...), strings.Join(w.trace, "\n"))
}

// commit applies a change, and lets nodes delete what they no longer own.
func (l liveness) commit(w world, c meta.Change) world {
	w = w.then("%T%v", c, c)
	s, err := meta.Apply(w.state, c)
	if err != nil {
		l.fail(w, "%v", err)
	}
	for _, left := range s.Leftovers {
		if !w.lost.hasHost(left.Host) {
			s, _ = meta.Apply(s, meta.Cleaned{Host: left.Host, Epoch: s.Epoch})
		}
	}
	p := s.Placement("ks")
	w.state = s
	w.effect.dropped |= ^(setOf(p.Replicas(theKey)...) | setOf(p.SecondWriteSet(theKey)...))
	return w
}

// automatic returns the steps that the cluster takes without an operator.
func (l liveness) automatic(w world) (out []world) {
	s, alive := w.state, nodeSet((^w.lost).hasHost)
	if w.spares > 0 {
		out = l.advanceReplacements(w)
	}
	if s.Movement == nil {
		return out
	}
	for _, id := range s.Movement.Waits {
		if next, ok := l.copyData(w, id); ok {
			out = append(out, l.commit(next, meta.Copied{Movement: s.Movement.CopyEpoch(), Host: id}))
		}
	}
	if s.Movement.Phase == meta.Copying || len(openGaps(s, alive, alive)) > 0 {
		return out
	}
	if leaving := w.mover().handingOff(s); len(leaving) > 0 {
		return append(out, l.commit(w, meta.ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: leaving}))
	}
	if stays := s.AfterMovement(); stays.Node(s.Voters[0]) == nil {
		group := meta.GroupID{byte(s.Epoch), 1}
		w = l.commit(w, meta.SetVoters{Voters: []helenus.HostID{stays.Nodes[0].HostID}, Group: group})
	}
	return append(out, l.commit(w, meta.EndMovement{Movement: s.ReadersEpoch}))
}

// advanceReplacements returns the steps that the leader takes for waiting replacements.
func (l liveness) advanceReplacements(w world) (out []world) {
	s, m := w.state, w.mover()
	for _, id := range m.LiveAmong(replacementsAmong(s, queuedIn(s))) {
		var step meta.Change = meta.BeginMovement{Joining: []helenus.HostID{id}}
		var err error
		if s.Movement == nil {
			_, err = m.possible(s, step)
		} else {
			step, err = m.replacementStep(s, id)
		}
		if step != nil && err == nil {
			out = append(out, l.commit(w, step))
		}
	}
	return out
}

// supply returns the steps in which an empty machine registers as the replacement of a lost node.
func (l liveness) supply(w world) (out []world) {
	if w.spares == l.scene.spares {
		return nil
	}
	spare := nodesMax - 1 - w.spares
	w.spares++
	for _, n := range w.state.Nodes {
		if w.lost.hasHost(n.HostID) && w.state.ReplacementOf(n.HostID) == nil {
			node := member(spare)
			node.Datacenter = n.Datacenter
			out = append(out, l.commit(w, meta.Join{Node: node, Replaces: n.HostID}))
		}
	}
	return out
}

// forceReplacements takes the next step of ctl bootstrap resume --lose-writes. It reports false if the command waits,
// is done or is refused.
func (l liveness) forceReplacements(w world) (_ world, ok bool) {
	var joining []helenus.HostID
	for _, n := range w.state.Nodes {
		if w.state.Replaced(n) != nil && w.lost.hasHost(n.Replaces) && !w.lost.hasHost(n.HostID) {
			joining = append(joining, n.HostID)
		}
	}
	if len(joining) == 0 {
		return w, false
	}
	next, ok, _ := l.force(w, forcedReplacement(w.state, joining))
	return next, ok
}

// checkHealing checks that replacements need no operator if every lost node has one, and at most one of those nodes had
// data. With more of them, ctl bootstrap resume --lose-writes must be enough.
func (l liveness) checkHealing(w world) {
	var withData int
	for _, n := range w.state.Nodes {
		if !w.lost.hasHost(n.HostID) {
			continue
		}
		if successor := w.state.ReplacementOf(n.HostID); successor == nil || successor.Paused {
			return
		}
		if n.State != ring.Joining || w.state.Movement.Phase != meta.Copying || w.state.Movement.Restarted != 0 {
			withData++
		}
	}
	isForced := withData > 1 || l.scene.factor < 3
	for steps := 0; ; steps++ {
		if steps > 100 {
			l.fail(w, "the replacements do not terminate")
		}
		if next := l.automatic(w); len(next) > 0 {
			w = next[0]
		} else if next, ok := l.forceReplacements(w); ok && isForced {
			w = next
		} else {
			break
		}
	}
	isLost := func(n *meta.Node) bool { return w.lost.hasHost(n.HostID) }
	if w.state.Movement != nil || slices.ContainsFunc(w.state.Nodes, isLost) {
		l.fail(w, "the replacements do not finish")
	}
}

func (l liveness) copyData(w world, to helenus.HostID) (_ world, ok bool) {
	m := w.mover()
	for _, ks := range w.state.Copies() {
		for i := range ks.Copies {
			c := &ks.Copies[i]
			if c.To.HostID != to {
				continue
			}
			sources, err := sourcesAmong(c, lostIn(w.state, m.opts.Members.Alive), m.opts.Members.Alive)
			if err != nil {
				return w, false
			}
			if ks.Keyspace.Name == "ks" && c.Range.Contains(theKey) {
				w.effect.sources, w.effect.receiver = w.effect.sources|setOf(sources...), setOf(c.To)
			}
		}
	}
	return w, !w.lost.hasHost(to)
}

// assassinate takes the next step of ctl assassinate for all lost members. It reports false if the
// command waits or is done.
func (l liveness) assassinate(w world) (_ world, ok bool) {
	var hosts []helenus.HostID
	for _, n := range w.state.Nodes {
		if w.lost.hasHost(n.HostID) {
			hosts = append(hosts, n.HostID)
		}
	}
	next, ok, err := l.force(w, Removal{Change: RemoveNodes(hosts, true), Hosts: hosts, LoseWrites: true})
	if err != nil {
		l.fail(w, "assassinate is refused: %v", err)
	}
	return next, ok
}

// force takes the next step of a forced command. It reports false if the command waits, is done or is refused.
func (l liveness) force(w world, r Removal) (_ world, ok bool, _ error) {
	p, err := w.mover().planRemoval(w.state, r, allNodes)
	if err != nil || p.step == nil {
		return w, false, err
	}
	w.effect.names = slices.ContainsFunc(p.AtRisk, Gap.hasKey)
	return l.commit(w.salvaged(p.salvages), p.step), true, nil
}

// withdrawal is ctl replication --lose-writes, for the scene's change of replication. If that is refused, it is the
// command that the refusal advises.
func (l liveness) withdrawal(w world) (_ ForcedReplication, ok bool) {
	c, ok := l.scene.moves[0][0].(meta.ChangeReplicas)
	if !ok || len(c.Leaving) > 0 {
		return ForcedReplication{}, false
	}
	return w.asAdvised(ForcedReplication{Keyspace: "ks", To: c.Keyspaces[0].To}), true
}

// checkWithdrawal checks that ctl replication --lose-writes takes the second datacenter out of the keyspace in any
// phase, without removing a member, unless a node of the first datacenter is lost too.
func (l liveness) checkWithdrawal(w world) {
	f, ok := l.withdrawal(w)
	if !ok || w.lost&l.scene.local() != 0 {
		return
	}
	members := len(w.state.AfterMovement().Nodes)
	if w = l.replicate(w, f); len(w.state.Nodes) < members {
		l.fail(w, "ctl replication --lose-writes has removed a member")
	}
}

func (w world) salvaged(list []salvage) world {
	for _, x := range list {
		if x.keyspace == "ks" && x.arc.Contains(theKey) {
			w.effect.sources, w.effect.receiver = setOf(x.from...), setOf(x.to...)
		}
	}
	return w
}

// disturbances returns the steps that can interrupt a recovery: other commands, and the loss of a node.
func (l liveness) disturbances(w world) (out []world) {
	s := w.state
	if !w.started {
		out = append(out, l.start(w)...)
	}
	if f, ok := l.withdrawal(w); ok {
		if next, ok, _ := l.force(w, f.Removal()); ok { // checkWithdrawal says when it may be refused
			out = append(out, next)
		}
	}
	out = append(out, l.supply(w)...)
	if next, ok := l.forceReplacements(w); ok && w.spares > 0 {
		out = append(out, next)
	}
	if s.Movement != nil && mayAbort(s, w.mover().opts.Members.Alive) == nil {
		salvaged := w.salvaged(salvages(s, true, (^w.lost).hasHost))
		out = append(out, l.commit(salvaged, meta.AbortMovement{Movement: s.Movement.Began}))
	}
	for _, n := range s.Nodes {
		lost := w.lost | 1<<(n.HostID[0]-1)
		// One of the original nodes must survive, or there is no ring to recover.
		if lost != w.lost && ^lost&l.scene.local()&^l.leavers() != 0 {
			next := w.then("%s is lost", name(int(n.HostID[0])-1))
			next.lost, next.effect.dropped = lost, lost
			out = append(out, next)
		}
	}
	return out
}

// leavers are the nodes that the scene's movement takes out.
func (l liveness) leavers() (out set) {
	for _, c := range l.scene.moves[0] {
		var ids []helenus.HostID
		switch c := c.(type) {
		case meta.BeginMovement:
			ids = c.Leaving
		case meta.Join:
			ids = append(ids, c.Replaces)
		}
		for _, id := range ids {
			if id[0] > 0 {
				out |= 1 << (id[0] - 1)
			}
		}
	}
	return out
}

// start begins the scene's movement unless it is refused. A movement that starts must finish by itself.
func (l liveness) start(w world) []world {
	w.started = true
	for _, c := range l.scene.moves[0] {
		if _, err := w.mover().possible(w.state, c); err != nil || w.state.Movement != nil {
			return nil
		}
		w = l.commit(w, c)
	}
	end := w
	for next := l.automatic(end); len(next) > 0; next = l.automatic(end) {
		end = next[0]
	}
	if end.state.Movement != nil {
		l.fail(end, "a movement has started that cannot finish")
	}
	return []world{w}
}

// quorums returns each set of live replicas that can acknowledge a write at QUORUM.
func (w world) quorums() (out []set) {
	for holders := set(1); holders < 1<<nodesMax; holders++ {
		enough, replicas := holders&w.lost == 0, set(0)
		for p := w.state.Placement("ks"); p != nil; p = p.OtherRing() {
			nodes := setOf(p.Replicas(theKey)...)
			replicas |= nodes
			enough = enough && (holders&nodes).size() >= ring.BlockFor(helenus.Quorum, p.Strategy, "datacenter1")
		}
		if enough && holders&^replicas == 0 {
			out = append(out, holders)
		}
	}
	return out
}

// explore returns all reachable worlds, the initial one first.
func (l liveness) explore(first world) []*vertex {
	all, known := []*vertex{{world: first}}, map[string]*vertex{}
	for i := 0; i < len(all); i++ {
		v := all[i]
		v.effect, v.quorums = effect{}, v.world.quorums()
		steps := l.automatic(v.world)
		if next, ok := l.assassinate(v.world); ok {
			steps = slices.Insert(steps, 0, next)
		}
		for _, next := range slices.Concat(steps, l.disturbances(v.world)) {
			l.checkDelayedAbort(v.world, next)
			key := next.key()
			if known[key] == nil {
				known[key] = &vertex{world: next}
				all = append(all, known[key])
			}
			v.edges = append(v.edges, edge{known[key], next.effect})
		}
		if len(steps) > 0 {
			v.recovery = &v.edges[0]
		}
	}
	return all
}

// checkDelayedAbort checks an abort that is planned in one world and committed after the next step. If it still takes
// effect, that step must not have changed whether it is allowed, or what must be copied first.
func (l liveness) checkDelayedAbort(planned, next world) {
	was, is := planned.state, next.state
	alive := nodeSet((^planned.lost).hasHost)
	if was.Movement == nil || is == was || mayAbort(was, alive) != nil {
		return
	}
	aborted, err := meta.Apply(is, was.Planned(meta.AbortMovement{Movement: was.Movement.Began}))
	if err != nil || aborted == is {
		return
	}
	copies := func(s *meta.State) effect { return world{}.salvaged(salvages(s, true, alive)).effect }
	if mayAbort(is, alive) != nil || copies(is) != copies(was) {
		l.fail(next, "an abort that was planned before the last step takes effect")
	}
}

// checkRecovery follows ctl assassinate and the automatic steps from a world to their end.
func (l liveness) checkRecovery(v *vertex) {
	for steps := 0; v.recovery != nil; v, steps = v.recovery.to, steps+1 {
		if steps > 100 {
			l.fail(v.world, "the recovery does not terminate")
		}
	}
	unstable := func(n *meta.Node) bool {
		return (n.State != ring.Normal && !v.state.WaitsToJoin(n.HostID)) || v.lost.hasHost(n.HostID)
	}
	if v.state.Movement != nil || slices.ContainsFunc(v.state.Nodes, unstable) {
		l.fail(v.world, "no command leads to a stable ring")
	}
}

// checkWrites follows a write from every world in which it can be acknowledged to every stable ring.
func (l liveness) checkWrites(first *vertex) (states int) {
	type state struct {
		*vertex
		data
	}
	seen := map[state]bool{}
	var visit func(s state)
	visit = func(s state) {
		if seen[s] {
			return
		}
		seen[s] = true
		for _, e := range s.edges {
			next := state{e.to, s.after(e.effect)}
			if s.holders != 0 && next.holders == 0 && next.lost == s.lost {
				l.fail(s.world, "in the next step, live nodes %05b drop the last copy of a write", s.holders)
			}
			visit(next)
		}
		if !s.written {
			for _, holders := range s.vertex.quorums {
				visit(state{s.vertex, data{true, s.named && s.world.state.Movement != nil, holders}})
			}
		} else if s.recovery == nil && !s.named {
			p := s.world.state.Placement("ks")
			lacking := setOf(p.Replicas(theKey)...) &^ s.holders
			if s.holders == 0 || lacking.size() >= ring.BlockFor(helenus.Quorum, p.Strategy, "datacenter1") {
				l.fail(s.world, "a write that only nodes %05b have is lost in a range that no command has named",
					s.holders)
			}
		}
	}
	visit(state{vertex: first})
	return len(seen)
}

// TestLiveness: whichever nodes are lost for good and whenever that happens, ctl assassinate leads to a
// stable ring, and a write is lost only in a range that it has named. No live node drops the last copy of a
// write. A movement that starts finishes without an operator unless more nodes are lost.
func TestLiveness(t *testing.T) {
	testenv.Slow(t)
	joins := func(n int, replaces helenus.HostID) [][]meta.Change {
		return [][]meta.Change{{meta.Join{Node: member(n, 150), Replaces: replaces},
			meta.BeginMovement{Joining: []helenus.HostID{host(n)}}}}
	}
	remove := meta.ChangeReplicas{Leaving: []helenus.HostID{host(3), host(4)},
		Keyspaces: []meta.ReplicationChange{{Keyspace: "ks"}}}
	remove.Keyspaces[0].From.Class, remove.Keyspaces[0].To.Class = ring.NetworkName, ring.NetworkName
	remove.Keyspaces[0].From.Options = map[string]string{"datacenter1": "3", "datacenter2": "2"}
	remove.Keyspaces[0].To.Options = map[string]string{"datacenter1": "3"}
	withdraw := func(local, remote string, others ...string) [][]meta.Change {
		var change meta.ChangeReplicas
		for _, name := range append([]string{"ks"}, others...) {
			c := remove.Keyspaces[0]
			c.Keyspace = name
			c.From.Options = map[string]string{"datacenter1": local, "datacenter2": remote}
			c.To.Options = map[string]string{"datacenter1": local}
			change.Keyspaces = append(change.Keyspaces, c)
		}
		return [][]meta.Change{{change}}
	}
	for _, sc := range []*scene{
		{name: "a keyspace leaves a datacenter", nodes: 2, factor: 2, remote: 2, moves: withdraw("2", "2"),
			long: true},
		{name: "a keyspace leaves its larger datacenter", nodes: 1, factor: 1, remote: 2, moves: withdraw("1", "2")},
		{name: "two keyspaces leave a datacenter", nodes: 1, factor: 1, remote: 2, other: byDatacenter(1, 2),
			moves: withdraw("1", "2", "other")},
		{name: "a keyspace leaves its smaller datacenter", nodes: 3, factor: 3, remote: 2, moves: withdraw("3", "2"),
			long: true},
		{name: "join", nodes: 3, factor: 3, moves: joins(3, helenus.HostID{})},
		{name: "move, one replica", nodes: 3, factor: 1,
			moves: [][]meta.Change{{meta.BeginMovement{Moving: []meta.Relocation{moves(2, 60)}}}}},
		{name: "join, two datacenters", nodes: 3, factor: 3, remote: 1, moves: joins(4, helenus.HostID{}), long: true},
		{name: "move, two datacenters", nodes: 3, factor: 2, remote: 1, moves: of2},
		{name: "move, larger second datacenter", nodes: 2, factor: 1, remote: 2, moves: of1},
		{name: "replace", nodes: 3, factor: 3, moves: joins(3, host(2))},
		{name: "replace, two datacenters", nodes: 2, factor: 2, remote: 2, moves: joins(4, host(1))},
		{name: "decommission", nodes: 4, factor: 3, moves: [][]meta.Change{{meta.Decommission(host(1), false)}}},
		{name: "join, and a spare", nodes: 3, factor: 3, moves: joins(3, helenus.HostID{}), spares: 1},
		{name: "move, and a spare", nodes: 4, factor: 3, moves: one, spares: 1, long: true},
		{name: "decommission, and a spare", nodes: 4, factor: 3,
			moves: [][]meta.Change{{meta.Decommission(host(1), false)}}, spares: 1, long: true},
		{name: "fewer replicas, and two spares", nodes: 3, factor: 3, moves: [][]meta.Change{factor(2)}, spares: 2,
			long: true},
		{name: "removenode", nodes: 4, factor: 3, moves: leave},
		{name: "two moves", nodes: 5, factor: 3, moves: two, long: true},
		{name: "more replicas", nodes: 3, factor: 1, moves: [][]meta.Change{factor(3)}},
		{name: "fewer replicas", nodes: 4, factor: 3, moves: [][]meta.Change{factor(2)}},
		{name: "remove a datacenter", nodes: 3, factor: 3, remote: 2, moves: [][]meta.Change{{remove}}, long: true},
	} {
		t.Run(sc.name, func(t *testing.T) {
			if sc.long && sc.skip() {
				t.Skip("takes minutes; runs with HELENUS_SOAK=1")
			}
			l, h := liveness{t, sc}, history{t: t, scene: sc}
			worlds := l.explore(world{state: h.apply(meta.New(nil), sc.founding()...)})
			for _, v := range worlds {
				l.checkRecovery(v)
				l.checkWithdrawal(v.world)
				if v.spares > 0 {
					l.checkHealing(v.world)
				}
			}
			t.Logf("%d worlds, %d states", len(worlds), l.checkWrites(worlds[0]))
		})
	}
}

// survivors implements only the part of Members that plans use.
type survivors struct {
	Members
	nodes set
}

func (s survivors) Alive(id helenus.HostID) bool { return s.nodes.hasHost(id) }
