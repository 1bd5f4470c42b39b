package operations

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/store"
)

// forced forces specific orders of events on a cluster of four nodes. Its key has three replicas: other (the metadata
// leader), stays and given. aside is not a replica. When fresh joins, it takes over from given. Hints and read repair
// are off, so a write stays only where it was first stored.
type forced struct {
	*harness.Cluster
	other, stays, given, aside, fresh *sim.Node
	first, second                     *sim.Node // other and stays in ring order; given comes after them
	key                               string
	acked                             []string // keys whose writes were acknowledged
}

// TestMovementRules forces, for each rule in docs/design/movement.md, the order of events that would lose a write
// without the rule. TestPlantedFaults removes the rules to confirm that.
func TestMovementRules(t *testing.T) {
	for _, test := range []struct {
		name string
		run  func(f *forced)
	}{
		{"data is copied", dataCopied},
		{"quorums are merged for a dead node", deadMerged},
		{"sources know of the movement", sourcesKnow},
		{"sources wait for writes that run", sourcesWait},
		{"writes need both quorums", bothQuorums},
		{"late writes are refused", lateWrites},
		{"late reads are refused", lateReads},
		{"old replicas confirm the end", confirmedEnd},
		{"new replicas confirm an abort", confirmedAbort},
		{"all new replicas have their data", allHaveData},
		{"nobody deletes before the end", deletedLate},
		{"rounds are handed over", roundsHandedOver},
		{"rounds need both majorities", bothMajorities},
	} {
		t.Run(test.name, func(t *testing.T) {
			layout := sim.Layout{Nodes: 4, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.Define("ALTER TABLE ks.r WITH read_repair = 'NONE'")
				f := &forced{Cluster: r}
				f.choose()
				test.run(f)
			})
		})
	}
}

// choose assigns the roles. Tests block metadata on stays and given at the same time, so only one of them may be a
// voter.
func (f *forced) choose() {
	var m report.Metadata
	if err := json.Unmarshal([]byte(f.Operate(f.Nodes[0], "/metadata", "")), &m); err != nil {
		f.T.Fatal(err)
	}
	silent, _ := f.Electorate()
	order := slices.SortedFunc(slices.Values(f.Nodes), func(a, b *sim.Node) int {
		return int(min(1, max(-1, f.token(a)/2-f.token(b)/2)))
	})
	at := func(i int) *sim.Node { return order[i%len(order)] }
	lead := slices.IndexFunc(order, func(n *sim.Node) bool { return n.HostID().String() == m.Leader })
	f.other = at(lead)
	f.stays = at(lead + 1)
	f.given = at(lead + 2)
	f.aside = at(lead + 3)
	f.first, f.second = f.other, f.stays
	if silent == f.aside {
		f.stays = at(lead + 3)
		f.given = at(lead + 1)
		f.aside = at(lead + 2)
		f.first, f.second = f.stays, f.other
	}
	f.key = f.KeysOf(1, f.other, f.stays, f.given)[0]
}

// writeWithout writes a new key to two of its three replicas.
func (f *forced) writeWithout(n *sim.Node) {
	f.key = f.KeysOf(1+len(f.acked), f.other, f.stays, f.given)[len(f.acked)]
	if !f.writePast(n, f.aside) && !f.T.Failed() {
		f.Errorf("a write that reached two of three replicas was not acknowledged")
	}
	f.RunFor(5 * time.Second) // let them reconnect
}

// writePast writes through a coordinator that cannot reach n, and drops the message to n.
func (f *forced) writePast(n, through *sim.Node) (acked bool) {
	f.Network().Cut(through.Host(), n.Host(), true)
	acked = f.write(through)
	f.RunFor(3 * time.Second)
	f.Network().DropConnections(through.Host(), n.Host())
	f.Network().Cut(through.Host(), n.Host(), false)
	return acked
}

// token returns a node's only token.
func (f *forced) token(n *sim.Node) int64 {
	s := f.Nodes[0].State()
	number, err := strconv.ParseInt(s.Partitioner.Format(s.Node(n.HostID()).Tokens[0]), 10, 64)
	if err != nil {
		f.T.Fatal(err)
	}
	return number
}

// join starts a node whose token is `by` less than that of another node, with the given files held.
func (f *forced) join(before *sim.Node, by int64, held ...string) *sim.Node {
	i, o := len(f.AllNodes()), f.Nodes[0].Options
	o.Name = fmt.Sprint("n", i+1)
	o.Address = sim.NodeAddress(i)
	o.Disk = nil
	o.Settings = maps.Clone(o.Settings)
	o.Settings["initial_token"] = strconv.FormatInt(f.token(before)-by, 10)
	n, err := f.NewNode(o)
	if err != nil {
		f.T.Fatal(err)
	}
	n.Hold(held...)
	f.Restart(n)
	f.Nodes = append(f.Nodes, n)
	return n
}

// await waits until the nodes see the movement in phase p.
func (f *forced) await(p meta.Phase, nodes ...*sim.Node) {
	if !f.RunUntil(time.Minute, func() bool {
		return !slices.ContainsFunc(nodes, func(n *sim.Node) bool {
			s := n.State()
			return s == nil || s.Movement == nil || s.Movement.Phase != p
		})
	}) && !f.T.Failed() {
		f.Errorf("no movement reached phase %s within a minute", p)
	}
}

// write reports whether a write at QUORUM succeeds.
func (f *forced) write(through *sim.Node) bool {
	_, err := f.Query(through, helenus.Quorum,
		fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7) USING TIMESTAMP 7", f.key))
	f.Note("%s is written through %s: %v", f.key, through.Name(), err)
	if err == nil {
		f.acked = append(f.acked, f.key)
	}
	return err == nil
}

// checkRead fails the test if a read at QUORUM succeeds but misses the acknowledged write.
func (f *forced) checkRead(through *sim.Node) {
	got, err := f.Query(through, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key))
	f.Note("read through %s: %q, %v", through.Name(), got, err)
	if err == nil && got != "7" {
		f.Errorf("a write was acknowledged at QUORUM, but a read at QUORUM through %s returns %q", through.Name(), got)
	}
}

// apart partitions two nodes from each other, or reconnects them.
func (f *forced) apart(a, b *sim.Node, cut bool) {
	f.Network().Cut(a.Host(), b.Host(), cut)
	f.Network().Cut(b.Host(), a.Host(), cut)
}

func (f *forced) abort() {
	f.Do("operator", func(*sim.Actor) error { return f.aside.Agent().Mover().Abort(context.Background()) })
}

// checkDurable lets the movement finish, and checks that each acknowledged write is on a quorum of replicas.
func (f *forced) checkDurable() {
	for _, n := range f.Nodes {
		n.Hold()
	}
	f.Heal(f.Nodes)
	f.RunUntil(time.Minute, f.NothingMoves)
	f.RunFor(5 * time.Second) // until a node has learned that its join was aborted
	f.RemoveAborted()
	f.AwaitStable(2 * time.Minute)
	have := map[string][]string{}
	f.Do("reader", func(*sim.Actor) error {
		for _, n := range f.Nodes {
			c, err := f.Replica(n, "ks.r", f.acked)
			if err != nil {
				return err
			}
			for key, held := range c.Partitions {
				if held == "7" {
					have[key] = append(have[key], n.Name())
				}
			}
		}
		return nil
	})
	for _, key := range f.acked {
		if len(have[key]) < 2 && !f.T.Failed() {
			f.Errorf("%s was acknowledged at QUORUM, but is only on %v", key, have[key])
		}
	}
}

// mustWrite fails the test if the write that the scenario depends on fails.
func (f *forced) mustWrite(through *sim.Node) {
	if !f.write(through) && !f.T.Failed() {
		f.Errorf("the write under test was not acknowledged")
	}
}

// Rule 8: fresh must copy from given, not from another replica.
func dataCopied(f *forced) {
	f.writeWithout(f.other)
	f.writeWithout(f.stays)
	f.fresh = f.join(f.given, 1, harness.CopyReportFile) // or the phase may end before all nodes have seen it
	f.await(meta.Copying, f.Nodes...)
	f.checkDurable()
}

// Rule 8: the replacement of a dead node merges enough replicas to intersect every quorum.
func deadMerged(f *forced) {
	f.writeWithout(f.other)
	f.writeWithout(f.stays)
	f.Lose(f.given)
	f.RunFor(20 * time.Second)
	f.Replace(f.given, false)
	f.RunFor(20 * time.Second)
	f.checkDurable()
}

// Rule 9: without it, given would stream its SSTables before it knows about the movement, and then accept a write
// routed by the old ring.
func sourcesKnow(f *forced) {
	f.fresh = f.join(f.given, 1)
	// A source serves only members, so it must learn of the node, although not of its movement.
	f.RunUntil(time.Minute, func() bool { return len(f.given.State().Nodes) == len(f.Nodes) })
	f.stays.Hold(harness.MetadataLogFiles)
	f.given.Hold(harness.MetadataLogFiles)
	f.await(meta.Copying, f.other, f.fresh)
	f.RunFor(5 * time.Second)
	f.mustWrite(f.stays)
	f.checkDurable()
}

// Rule 9: without it, given would stream its SSTables while a write routed by the old ring waits for its disk.
func sourcesWait(f *forced) {
	f.stays.Hold(harness.MetadataLogFiles)
	f.given.Hold(harness.MetadataLogFiles)
	f.fresh = f.join(f.given, 1)
	f.await(meta.Copying, f.other, f.fresh)
	f.given.Hold(harness.MetadataLogFiles, harness.CommitLogFiles)
	f.At(100*time.Millisecond, "they learn of the movement", func() {
		f.stays.Hold()
		f.given.Hold(harness.CommitLogFiles)
	})
	f.At(1500*time.Millisecond, "the disk goes on", func() { f.given.Hold() })
	f.mustWrite(f.stays)
	f.checkDurable()
}

// Rule 2: an abort could lose a write that only a quorum of the new replicas has. The test checks the response, because
// an abort streams such a write back if an old replica does not respond, which would hide the fault.
func bothQuorums(f *forced) {
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.given.Hold(harness.MetadataLogFiles)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.stays, f.fresh, f.aside)
	if f.writePast(f.other, f.aside) {
		f.Errorf("%s was acknowledged at QUORUM, but stays is the only old replica that can have it", f.key)
	}
}

// Rule 3: without it, given would accept a write routed by the old ring after it has streamed its SSTables.
func lateWrites(f *forced) {
	f.stays.Hold(harness.MetadataLogFiles)
	f.fresh = f.join(f.given, 1)
	f.await(meta.Copying, f.other, f.given, f.fresh)
	f.RunFor(5 * time.Second)
	if f.writePast(f.other, f.stays) {
		f.checkDurable()
	}
}

// Rule 3: without it, given would serve a read routed by the old ring after it has stopped replicating the key.
func lateReads(f *forced) {
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	// A node that stays behind for 30 s refuses clients, so this wait comes before stays falls behind.
	f.apart(f.stays, f.other, true)
	f.RunFor(20 * time.Second)
	f.stays.Hold(harness.MetadataLogFiles)
	f.fresh.Hold()
	f.RunUntil(time.Minute, func() bool { return f.other.State().Movement == nil && f.given.State().Movement == nil })
	if f.write(f.aside) {
		f.checkRead(f.stays)
	}
}

// Rule 11: without it, the movement would finish while two old replicas still serve the old ring.
func confirmedEnd(f *forced) {
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.stays.Hold(harness.MetadataLogFiles)
	f.given.Hold(harness.MetadataLogFiles)
	f.fresh.Hold()
	f.RunUntil(time.Minute, func() bool {
		return f.fresh.State().Movement == nil || f.fresh.State().Movement.Phase == meta.Switched
	})
	f.apart(f.stays, f.other, true)
	f.RunFor(20 * time.Second)
	if f.write(f.aside) {
		f.checkRead(f.stays)
	}
}

// An abort must wait for confirmation, or two new replicas could still serve the new ring.
func confirmedAbort(f *forced) {
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.given.Hold(harness.MetadataLogFiles)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.stays, f.fresh, f.aside)
	f.stays.Hold(harness.MetadataLogFiles)
	f.fresh.Hold(harness.MetadataLogFiles)
	f.abort()
	f.given.Hold()
	f.apart(f.stays, f.other, true)
	f.RunFor(20 * time.Second)
	if f.write(f.aside) {
		f.checkRead(f.stays)
	}
}

// Two nodes take over from second and given. Reads must not switch while one of them has no data yet.
func allHaveData(f *forced) {
	f.writeWithout(f.first)
	f.writeWithout(f.second)
	f.writeWithout(f.given)
	f.fresh = f.join(f.second, 1)
	f.join(f.second, 2, harness.CopyReportFile)
	f.RunFor(30 * time.Second)
	f.checkDurable()
}

// Rule 12: without it, given would delete data before the movement ends, and an abort would need that data.
func deletedLate(f *forced) {
	f.writeWithout(f.other)
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.stays.Hold(harness.MetadataLogFiles)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.given)
	// The final check alone would not notice: stays does not respond, so the abort copies the key back from fresh.
	checkKept := func(t *schema.Table, r store.CleanupResult) {
		if r.Freed > 0 {
			f.Errorf("cleanup deleted %d bytes of %s before the movement ended", r.Freed, t.QualifiedName())
		}
	}
	f.Do("operator", func(*sim.Actor) error {
		return f.given.Agent().Mover().Clean(context.Background(), nil, 1, checkKept)
	})
	f.abort()
	f.checkDurable()
}

// Rule 5 of docs/design/conditional.md: stays and given have accepted a proposal that no replica has committed. Unless
// fresh receives given's Paxos state, other and fresh form a quorum that does not know the proposal.
func roundsHandedOver(f *forced) {
	for _, n := range []*sim.Node{f.stays, f.given} {
		f.Network().SetLink(f.aside.Host(), n.Host(), &sim.Link{Delay: 300 * time.Millisecond})
	}
	f.Network().Cut(f.aside.Host(), f.other.Host(), true)
	f.Want(f.aside, helenus.Any, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7) IF NOT EXISTS", f.key), "true")
	f.Kill(f.aside) // also drops what it has just sent
	for _, n := range f.Nodes {
		if n != f.aside {
			f.Network().DropConnections(f.aside.Host(), n.Host())
			f.Network().SetLink(f.aside.Host(), n.Host(), nil)
			f.Network().Cut(f.aside.Host(), n.Host(), false)
		}
	}
	f.RestartAndWait(f.aside)
	f.fresh = f.join(f.given, 1)
	f.AwaitStable(time.Minute)
	for _, n := range f.Nodes {
		if n != f.stays {
			f.apart(f.stays, n, true)
		}
	}
	f.RunFor(harness.ConvictionTime)
	f.Want(f.other, helenus.Serial, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key), "7")
}

// Rule 5 of docs/design/conditional.md: lightweight transactions continue while their partition moves, but a majority
// of the old replicas alone is not enough.
func bothMajorities(f *forced) {
	set := func(to int) string {
		return fmt.Sprintf("UPDATE ks.r SET v = %d WHERE k = '%s' IF v = %d", to, f.key, to-1)
	}
	read := fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key)
	f.mustWrite(f.aside)
	f.fresh = f.join(f.given, 1, harness.CopyReportFile)
	f.await(meta.Copying, f.Nodes...)
	f.RunFor(5 * time.Second)
	f.Want(f.aside, helenus.Quorum, set(8), "true")
	f.apart(f.aside, f.fresh, true)
	f.Want(f.aside, helenus.Quorum, set(9), "true")
	f.apart(f.aside, f.other, true)
	if result, err := f.Query(f.aside, helenus.Any, set(10)); err == nil {
		f.Errorf("one of three new replicas was enough: %s", result)
	}
	f.apart(f.aside, f.fresh, false)
	f.apart(f.aside, f.other, false)
	f.Want(f.stays, helenus.Serial, read, "9")
	f.fresh.Hold()
	f.AwaitStable(time.Minute)
	f.Want(f.fresh, helenus.Serial, read, "9")
}
