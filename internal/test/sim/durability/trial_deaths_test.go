package durability

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

const deathInMovement = "death during a movement"

// TestDeathsDuringMovements is TestFeaturesUnderFaults with loseMachinesInMovement as its only incident.
func TestDeathsDuringMovements(t *testing.T) {
	testenv.NeedLong(t)
	runTrials(t, max(3, 100*testenv.Soak()), deathInMovement)
}

// loseMachinesInMovement destroys a machine while data moves, and sometimes its replacement too. The operator only
// supplies empty machines.
func (x *trial) loseMachinesInMovement() {
	x.calmDown()
	x.AwaitStable(5 * time.Minute)
	// The movement must outlast the start of the replacement, or a leaving node would no longer be there to replace.
	held := slices.Clone(x.Nodes)
	for _, n := range held {
		n.Hold(harness.CopyReportFile)
	}
	mover := x.anyOf(x.nodesIn("dc1"))
	moverID := mover.HostID() // it may be down when its ID is needed
	var leaves *sim.Node
	switch x.Rand().IntN(3) {
	case 0:
		for range 1 + x.Rand().IntN(2) {
			mover = x.addNode("dc1")
			mover.Hold(harness.CopyReportFile)
			held = append(held, mover)
		}
	case 1:
		if len(x.nodesIn("dc1")) > 4 && !x.has(disasters) && !x.has("decommission") {
			leaves = mover
			x.TryJob(mover, "/decommission", "{}")
			break
		}
		fallthrough
	default:
		from := mover.State().Partitioner.Format(mover.State().Node(mover.HostID()).Tokens[0])
		x.TryJob(mover, "/move", fmt.Sprintf(`{"from": %q, "to": ["%d"]}`, from, x.Rand().Int64()))
	}
	x.RunUntil(time.Minute, func() bool { return x.Agreed() && x.Newest.Movement != nil })
	if x.Newest.Movement == nil || x.Newest.Movement.Phase != meta.Copying {
		leaves = nil // the change was refused, or has nothing to copy
		x.AwaitStable(5 * time.Minute)
	}
	x.calm = false
	x.RunFor(x.upTo(3 * time.Second))

	victim := harness.Pick(x.Rand(), mover, x.anyOf(x.nodesIn("dc1")))
	if victim == leaves {
		leaves = nil
	}
	var fresh *sim.Node
	for deaths := 1 + x.Rand().IntN(2); deaths > 0 && !x.T.Failed(); deaths-- {
		x.T.Logf("at %v: %s dies: %+v", x.Elapsed().Round(time.Millisecond), victim.Name(), x.Newest.Movement)
		fresh = x.destroyAndSupply(victim)
		isMember := func() bool { return fresh.State() != nil && fresh.State().Node(fresh.HostID()) != nil }
		if !x.RunUntil(5*time.Minute, isMember) {
			x.Errorf("%s does not register: %s", fresh.Name(), harness.QuietLog(fresh.Log()))
		}
		x.RunFor(x.upTo(15 * time.Second))
		victim = fresh
		// Once it serves, losing it would be the loss of a second replica before hints and repair have caught up.
		if x.Newest.Movement == nil || x.Newest.Movement.Phase != meta.Copying {
			break
		}
	}
	harness.ReleaseHolds(held)
	if leaves != nil {
		if !x.RunUntil(5*time.Minute, func() bool { return x.Newest.Node(moverID) == nil }) {
			x.Errorf("%s has not left: %+v", leaves.Name(), x.Newest.Movement)
		}
		x.RunFor(2 * time.Second)
		x.discard(leaves)
	}
	x.awaitMovement(fresh)
	for _, n := range x.Nodes[0].State().Nodes { // x.newest can be a tenth of a second old
		if n.State != placement.Normal {
			x.Errorf("%s is still %s", n.Broadcast, strings.ToLower(n.State.String()))
		}
	}
}
