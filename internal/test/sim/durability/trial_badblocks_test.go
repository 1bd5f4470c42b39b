package durability

import (
	"errors"
	"regexp"
	"slices"
	"testing"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// This file has the phases of TestLiveness in which bits flip. Nobody gives a command to heal them.

const badBlocks = "bad blocks"

// healBadBlocks corrupts the application's tables on one node, often as a movement begins. The movement must end, and
// the node must heal.
func (o *operator) healBadBlocks() {
	if o.draw(badBlocks, 4) >= 2 {
		return
	}
	n := o.anyOf(o.nodesIn("dc1"))
	for range 1 + o.Rand().IntN(3) {
		o.flipAnyBit(n, "app")
	}
	var move *invocation
	if o.Rand().IntN(3) > 0 {
		move = o.launch(command{line: "ctl move --to $n000000000000000"}, o.anyOf(o.nodesIn("dc1")))
		o.RunFor(o.upTo(2 * time.Second))
	}
	o.scanOnce(n)
	o.eventually("after bad blocks on "+n.Name(), func() error {
		if (move != nil && !move.ended.Load()) || !o.NothingMoves() || o.HasLoss(n) {
			return errors.New("data is still moving, or the node has not healed:\n" + sim.Tail(n.Log()))
		}
		return nil
	})
	o.MustCtl(n, "verify app")
	o.AwaitStable(5 * time.Minute)
}

// corruptInOutage corrupts a table that no request needs. The outage may keep it from healing, but only until its end.
func (o *operator) corruptInOutage() {
	if o.draw(badBlocks, 4) != 2 {
		return
	}
	candidates := slices.DeleteFunc(o.serving(), func(n *sim.Node) bool {
		return n.Options.Datacenter != "dc1" || !o.outage.Load().canAsk(n, n)
	})
	if len(candidates) > 0 {
		n := o.anyOf(candidates)
		o.flipAnyBit(n, "wide")
		o.hasBadBlock = true
		o.scanOnce(n)
	}
}

// acceptDoubleLoss follows the remedy of a replacement that lacks sources, because a second replica has the bad block
// of corruptInOutage. That is beyond the fault model, so only an operator may decide to go on.
func (o *operator) acceptDoubleLoss(replacements []*sim.Node) {
	if !o.hasBadBlock || len(replacements) == 0 {
		return
	}
	const remedy = "bootstrap resume --lose-writes"
	asksForIt := regexp.MustCompile(`wide\.t: [\d.]+ has lost data .* ctl ` + remedy)
	isBlocked := func(n *sim.Node) bool { return asksForIt.MatchString(sim.Tail(n.Log())) }
	o.RunFor(noticeMax)
	if i := slices.IndexFunc(replacements, isBlocked); i >= 0 {
		o.MustCtl(replacements[i], remedy)
	}
}

// flipAnyBit corrupts an SSTable of a keyspace, if the node has one. It chooses Data.db most often.
func (o *operator) flipAnyBit(n *sim.Node, keyspace string) {
	o.MustCtl(n, "flush "+keyspace)
	o.flipBitIn(n, keyspace, harness.Pick(o.Rand(), `Data`, `Data`, `\w+`))
}

// flipBitIn corrupts a file whose keyspace and component match two regular expressions. It returns the file's name, or
// "" if it has found none.
func (x *trial) flipBitIn(n *sim.Node, keyspace, component string) string {
	wanted := regexp.MustCompile(`^/\w+/` + keyspace + `/[\w-]+/\w+-\w+-big-` + component + `\.db$`)
	files := slices.DeleteFunc(harness.EveryFile(x.T.(*testing.T), n.Disk(), "/"),
		func(name string) bool { return !wanted.MatchString(name) })
	if len(files) == 0 {
		return ""
	}
	name := harness.Pick(x.Rand(), files...)
	if info, err := n.Disk().Stat(name); err != nil || info.Size == 0 { // a compaction may be writing it
		return ""
	}
	x.T.Logf("at %v: a bit flips in %s on %s", x.Elapsed().Round(time.Millisecond), name, n.Name())
	x.weak[n.HostID()] = true
	x.FlipBitAt(n, name, x.Rand().Float64())
	return name
}

// scanOnce makes the background scan of a node read all its SSTables.
func (o *operator) scanOnce(n *sim.Node) {
	o.MustCtl(n, "config set sstable_scan_interval 3s")
	o.RunFor(8 * time.Second)
	o.MustCtl(n, "config unset sstable_scan_interval")
}
