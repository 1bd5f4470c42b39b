package movement

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

var forcedCommand = regexp.MustCompile(`\(ctl replication (\w+) (\S+) --lose-writes(?: --also-in (\S+))?( --force)?\)`)

// advisedIn returns the ctl replication command that an error advises, if there is one.
func advisedIn(err error) (f ForcedReplication, ok bool) {
	if err == nil {
		return f, false
	}
	found := forcedCommand.FindStringSubmatch(err.Error())
	if found == nil {
		return f, false
	}
	f.Keyspace = found[1]
	f.To = schema.Replication{Class: ring.NetworkName, Options: map[string]string{}}
	for pair := range strings.SplitSeq(found[2], ",") {
		datacenter, factor, _ := strings.Cut(pair, ":")
		f.To.Options[datacenter] = factor
	}
	if found[3] != "" {
		f.AlsoIn = strings.Split(found[3], ",")
	}
	f.Force = found[4] != ""
	return f, true
}

// asAdvised returns f, or the command that its refusal advises.
func (w world) asAdvised(f ForcedReplication) ForcedReplication {
	_, err := w.mover().planRemoval(w.state, f.Removal(), allNodes)
	if advised, ok := advisedIn(err); ok {
		return advised
	}
	return f
}

// replicate runs ctl replication --lose-writes to its end. The command must not be refused, and must risk writes only
// in the keyspaces that it names.
func (l liveness) replicate(w world, f ForcedReplication) world {
	w = w.then("%s", f.command())
	for range 100 {
		p, err := w.mover().planRemoval(w.state, f.Removal(), allNodes)
		if err != nil {
			l.fail(w, "the command is refused: %v", err)
		}
		for _, g := range p.AtRisk {
			if g.Keyspace != f.Keyspace && !slices.Contains(f.AlsoIn, g.Keyspace) {
				l.fail(w, "the command accepts a loss in keyspace %s", g.Keyspace)
			}
		}
		if p.step != nil {
			w = l.commit(w, p.step)
			continue
		}
		steps := l.automatic(w)
		if len(steps) == 0 {
			break
		}
		w = steps[0]
	}
	if s := w.state; s.Movement != nil || s.PlacedBy(s.Schema.Keyspaces[f.Keyspace]).Key() != f.To.Key() {
		l.fail(w, "the command does not finish")
	}
	return w
}

// checkAdvice follows each remedy that is printed for a keyspace whose change needs dead nodes.
func (l liveness) checkAdvice(w world, keyspace string) {
	blocked := w.mover().BlockedByNodes(w.state, keyspace)
	if f, ok := advisedIn(blocked); ok {
		l.replicate(w, f)
	}
	if blocked == nil || !strings.Contains(blocked.Error(), "ctl movement abort") {
		return
	}
	if err := mayAbort(w.state, (^w.lost).hasHost); err != nil {
		l.fail(w, "the advised abort is refused: %v", err)
	}
	w = l.commit(w, meta.AbortMovement{Movement: w.state.Movement.Began})
	for next := l.automatic(w); len(next) > 0; next = l.automatic(w) {
		w = next[0]
	}
	if w.state.Movement != nil {
		l.fail(w, "the advised abort does not finish")
	}
}

// randomOutage returns a cluster with two keyspaces, whose second datacenter has died in some phase of some movement.
func randomOutage(t *testing.T, seed uint64) (liveness, world) {
	r := rand.New(rand.NewPCG(seed, 1))
	others := [][]ddl.Property{
		byDatacenter(3, 3),
		byDatacenter(2, 2),
		byDatacenter(3, 0),
		replication(1),
		replication(3),
	}
	sc := &scene{nodes: 3, factor: 2 + r.IntN(2), remote: 3, other: others[r.IntN(len(others))]}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	w := world{state: h.apply(meta.New(nil), sc.founding()...)}
	w = w.then("seed %d: ks has %d and 3 replicas, other has %v", seed, sc.factor, sc.other[0].Map)

	join := func(n int, dc helenus.Datacenter) meta.Change {
		m := member(n, int64(100*r.IntN(7)+10*n))
		m.Datacenter = dc
		return meta.Join{Node: m}
	}
	alter := func(name string) meta.Change {
		return ddl.AlterKeyspace{Name: name, Properties: byDatacenter(2+r.IntN(2), []int{0, 0, 2, 3}[r.IntN(4)])}
	}
	joining := func(hosts ...helenus.HostID) meta.Change { return meta.BeginMovement{Joining: hosts} }
	movements := [][]meta.Change{
		{alter("ks"), alter("other"), meta.BeginReplication{}},
		{alter("other"), meta.BeginReplication{}},
		{alter("other")},
		{join(6, "datacenter1"), joining(host(6))},
		{join(6, "datacenter2"), joining(host(6))},
		{join(6, "datacenter1"), join(7, "datacenter2"), joining(host(6), host(7))},
		{meta.Decommission(host(1+r.IntN(5)), true)},
	}
	changes := movements[r.IntN(len(movements))]
	if r.IntN(2) == 0 {
		changes = append(changes, alter("ks"))
	}
	for _, c := range changes {
		if _, err := meta.Apply(w.state, c); err == nil { // an ALTER may have left nothing to move
			w = l.commit(w, c)
		}
	}
	for range r.IntN(7) {
		if m := w.state.Movement; m != nil && len(m.Waits) > 0 {
			w = l.commit(w, meta.Copied{Movement: m.CopyEpoch(), Host: m.Waits[r.IntN(len(m.Waits))]})
		}
	}
	for _, n := range w.state.Nodes {
		if n.Datacenter == "datacenter2" {
			w.lost |= 1 << (n.HostID[0] - 1)
		}
	}
	return l, w.then("datacenter2 is down")
}

// checkLeaving checks that keyspace ks can leave the second datacenter. The exception is a live node with the last copy
// of a range of a SimpleStrategy keyspace, whose replicas may all be in that datacenter. Only a removal helps then.
func (l liveness) checkLeaving(w world) {
	local := schema.Replication{Class: ring.NetworkName, Options: map[string]string{"datacenter1": "3"}}
	f := w.asAdvised(ForcedReplication{Keyspace: "ks", To: local})
	_, err := w.mover().planRemoval(w.state, f.Removal(), allNodes)
	lastCopy := err != nil && strings.Contains(err.Error(), "may have the last copy")
	if !lastCopy || l.scene.other[0].Map["class"] != ring.SimpleName {
		l.replicate(w, f)
		return
	}
	l.assassinate(w) // fails if it is refused
}

// Whatever movement a datacenter dies in, the printed remedies work, and a keyspace can leave that datacenter.
func TestRemediesWithoutDatacenter(t *testing.T) {
	seeds := []uint64{268, 353} // these restart the movement, which puts the other keyspace at risk
	for seed := range uint64(50) {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			l, w := randomOutage(t, seed)
			if w.state.Movement != nil {
				if err := mayAbort(w.state, (^w.lost).hasHost); err != nil && strings.Contains(err.Error(), "()") {
					l.fail(w, "the refusal names no node: %v", err)
				}
			}
			for _, keyspace := range w.state.PendingReplications("") {
				l.checkAdvice(w, keyspace)
			}
			l.checkLeaving(w)
		})
	}
}

// A keyspace whose only replicas are down loses all its data, so --lose-writes alone is not enough.
func TestDiscardingAllReplicasNeedsForce(t *testing.T) {
	sc := &scene{nodes: 2, factor: 0, remote: 2}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	w := world{state: h.apply(meta.New(nil), sc.founding()...), lost: 0b1100}
	w = l.commit(w, ddl.AlterKeyspace{Name: "ks", Properties: byDatacenter(2, 0)})
	blocked := w.mover().BlockedByNodes(w.state, "ks")
	f, _ := advisedIn(blocked)
	if !f.Force || !strings.Contains(blocked.Error(), "risk ALL data") {
		t.Fatalf("the advice does not warn that all data is lost: %v", blocked)
	}
	l.replicate(w, f)
	f.Force = false
	if _, err := w.mover().planRemoval(w.state, f.Removal(), allNodes); err == nil {
		t.Error("all data is discarded without --force")
	}
}

// The old datacenter dies while a keyspace is copied to a new one. The first step keeps the dead replicas, and the
// second drops them after the new ones have copied nothing.
func TestDiscardingAllReplicasInTwoStepsNeedsForce(t *testing.T) {
	sc := &scene{nodes: 2, factor: 0, remote: 2}
	l, h := liveness{t, sc}, history{t: t, scene: sc}
	w := world{state: h.apply(meta.New(nil), sc.founding()...)}
	w = l.commit(w, ddl.AlterKeyspace{Name: "ks", Properties: byDatacenter(2, 2)})
	w = l.commit(w, meta.BeginReplication{})
	w.lost = 0b1100
	local := schema.Replication{Class: ring.NetworkName, Options: map[string]string{"datacenter1": "2"}}
	f := w.asAdvised(ForcedReplication{Keyspace: "ks", To: local})
	if !f.Force {
		t.Fatal("all data is discarded without --force")
	}
	l.replicate(w, f)
}

// A node chooses the name of its datacenter, and an operator pastes the remedy into a shell.
func TestRemedyWithOddDatacenter(t *testing.T) {
	for datacenter, want := range map[string]string{
		"east":         "ctl replication ks east:3,west:3 --lose-writes",
		"US East":      "ctl replication ks 'US East:3',west:3 --lose-writes",
		"a';$(reboot)": `ctl replication ks 'a'\'';$(reboot):3',west:3 --lose-writes`,
		"east:1,north": "", // ctl would read two datacenters
		"--also-in=ks": "",
	} {
		options := map[string]string{datacenter: "3", "west": "3"}
		ks := &schema.Keyspace{Name: "ks", Replication: schema.Replication{Class: ring.NetworkName, Options: options}}
		got := ""
		if f, ok := forcing(ks); ok {
			got = f.command()
		}
		if got != want {
			t.Errorf("datacenter %q: the remedy is %q, want %q", datacenter, got, want)
		}
	}
}
