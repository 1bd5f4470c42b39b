package sim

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
	"helenus/store"
)

// forced forces specific orders of events on a cluster of four nodes. Its key has three replicas: other (the metadata
// leader), stays and given. aside is not a replica. When fresh joins, it takes over from given. Hints and read repair
// are off, so a write stays only where it was first stored.
type forced struct {
	*testCluster
	other, stays, given, aside, fresh *Node
	first, second                     *Node // other and stays in ring order; given comes after them
	key                               string
	acked                             []string // keys whose writes were acknowledged
}

const (
	learning = "/log-"            // holding these files keeps a node from learning newer metadata
	copied   = "/metadata/copied" // holding this file keeps a node from reporting its copy as done
	commits  = "/log/"            // the commit log
)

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
			layout := Layout{Nodes: 4, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			inCluster(t, 1, layout, func(r *testCluster) {
				r.define("ALTER TABLE ks.r WITH read_repair = 'NONE'")
				f := &forced{testCluster: r}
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
	if err := json.Unmarshal([]byte(f.operate(f.nodes[0], "/metadata", "")), &m); err != nil {
		f.t.Fatal(err)
	}
	silent, _ := f.electorate()
	order := slices.SortedFunc(slices.Values(f.nodes), func(a, b *Node) int {
		return int(min(1, max(-1, f.token(a)/2-f.token(b)/2)))
	})
	at := func(i int) *Node { return order[i%len(order)] }
	lead := slices.IndexFunc(order, func(n *Node) bool { return n.HostID().String() == m.Leader })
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
	f.key = f.keysOf(1, f.other, f.stays, f.given)[0]
}

// writeWithout writes a new key to two of its three replicas.
func (f *forced) writeWithout(n *Node) {
	f.key = f.keysOf(1+len(f.acked), f.other, f.stays, f.given)[len(f.acked)]
	if !f.writePast(n, f.aside) && !f.t.Failed() {
		f.Errorf("a write that reached two of three replicas was not acknowledged")
	}
	f.RunFor(5 * time.Second) // let them reconnect
}

// writePast writes through a coordinator that cannot reach n, and drops the message to n.
func (f *forced) writePast(n, through *Node) (acked bool) {
	f.net.Cut(through.host, n.host, true)
	acked = f.write(through)
	f.RunFor(3 * time.Second)
	f.net.lose(through.host, n.host)
	f.net.Cut(through.host, n.host, false)
	return acked
}

// token returns a node's only token.
func (f *forced) token(n *Node) int64 {
	s := f.nodes[0].State()
	number, err := strconv.ParseInt(s.Partitioner.Format(s.Node(n.HostID()).Tokens[0]), 10, 64)
	if err != nil {
		f.t.Fatal(err)
	}
	return number
}

// join starts a node whose token is `by` less than that of another node, with the given files held.
func (f *forced) join(before *Node, by int64, held ...string) *Node {
	i, o := len(f.Sim.nodes), f.nodes[0].options
	o.Name = fmt.Sprint("n", i+1)
	o.Address = address(i)
	o.Disk = nil
	o.Settings = maps.Clone(o.Settings)
	o.Settings["initial_token"] = strconv.FormatInt(f.token(before)-by, 10)
	n, err := f.NewNode(o)
	if err != nil {
		f.t.Fatal(err)
	}
	n.Hold(held...)
	f.Restart(n)
	f.nodes = append(f.nodes, n)
	return n
}

// await waits until the nodes see the movement in phase p.
func (f *forced) await(p meta.Phase, nodes ...*Node) {
	if !f.RunUntil(time.Minute, func() bool {
		return !slices.ContainsFunc(nodes, func(n *Node) bool {
			s := n.State()
			return s == nil || s.Movement == nil || s.Movement.Phase != p
		})
	}) && !f.t.Failed() {
		f.Errorf("no movement reached phase %s within a minute", p)
	}
}

// write reports whether a write at QUORUM succeeds.
func (f *forced) write(through *Node) bool {
	_, err := f.query(through, helenus.Quorum,
		fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7) USING TIMESTAMP 7", f.key))
	f.Note("%s is written through %s: %v", f.key, through.name, err)
	if err == nil {
		f.acked = append(f.acked, f.key)
	}
	return err == nil
}

// checkRead fails the test if a read at QUORUM succeeds but misses the acknowledged write.
func (f *forced) checkRead(through *Node) {
	got, err := f.query(through, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key))
	f.Note("read through %s: %q, %v", through.name, got, err)
	if err == nil && got != "7" {
		f.Errorf("a write was acknowledged at QUORUM, but a read at QUORUM through %s returns %q", through.name, got)
	}
}

// apart partitions two nodes from each other, or reconnects them.
func (f *forced) apart(a, b *Node, cut bool) {
	f.net.Cut(a.host, b.host, cut)
	f.net.Cut(b.host, a.host, cut)
}

func (f *forced) abort() {
	f.do("operator", func(*Actor) error { return f.aside.Agent().Mover().Abort(context.Background()) })
}

// checkDurable lets the movement finish, and checks that each acknowledged write is on a quorum of replicas.
func (f *forced) checkDurable() {
	for _, n := range f.nodes {
		n.Hold()
	}
	f.Heal(f.nodes)
	f.RunUntil(time.Minute, f.nothingMoves)
	f.RunFor(5 * time.Second) // until a node has learned that its join was aborted
	f.withoutAborted()
	f.awaitStable(2 * time.Minute)
	have := map[string][]string{}
	f.do("reader", func(*Actor) error {
		for _, n := range f.nodes {
			c, err := f.Replica(n, "ks.r", f.acked)
			if err != nil {
				return err
			}
			for key, held := range c.Partitions {
				if held == "7" {
					have[key] = append(have[key], n.name)
				}
			}
		}
		return nil
	})
	for _, key := range f.acked {
		if len(have[key]) < 2 && !f.t.Failed() {
			f.Errorf("%s was acknowledged at QUORUM, but is only on %v", key, have[key])
		}
	}
}

// mustWrite fails the test if the write that the scenario depends on fails.
func (f *forced) mustWrite(through *Node) {
	if !f.write(through) && !f.t.Failed() {
		f.Errorf("the write under test was not acknowledged")
	}
}

// Rule 8: fresh must copy from given, not from another replica.
func dataCopied(f *forced) {
	f.writeWithout(f.other)
	f.writeWithout(f.stays)
	f.fresh = f.join(f.given, 1, copied) // or the phase may end before all nodes have seen it
	f.await(meta.Copying, f.nodes...)
	f.checkDurable()
}

// Rule 8: the replacement of a dead node merges enough replicas to intersect every quorum.
func deadMerged(f *forced) {
	f.writeWithout(f.other)
	f.writeWithout(f.stays)
	f.lose(f.given)
	f.RunFor(20 * time.Second)
	f.replace(f.given, false)
	f.RunFor(20 * time.Second)
	f.checkDurable()
}

// Rule 9: without it, given would stream its SSTables before it knows about the movement, and then accept a write
// routed by the old ring.
func sourcesKnow(f *forced) {
	f.fresh = f.join(f.given, 1)
	// A source serves only members, so it must learn of the node, although not of its movement.
	f.RunUntil(time.Minute, func() bool { return len(f.given.State().Nodes) == len(f.nodes) })
	f.stays.Hold(learning)
	f.given.Hold(learning)
	f.await(meta.Copying, f.other, f.fresh)
	f.RunFor(5 * time.Second)
	f.mustWrite(f.stays)
	f.checkDurable()
}

// Rule 9: without it, given would stream its SSTables while a write routed by the old ring waits for its disk.
func sourcesWait(f *forced) {
	f.stays.Hold(learning)
	f.given.Hold(learning)
	f.fresh = f.join(f.given, 1)
	f.await(meta.Copying, f.other, f.fresh)
	f.given.Hold(learning, commits)
	f.At(100*time.Millisecond, "they learn of the movement", func() {
		f.stays.Hold()
		f.given.Hold(commits)
	})
	f.At(1500*time.Millisecond, "the disk goes on", func() { f.given.Hold() })
	f.mustWrite(f.stays)
	f.checkDurable()
}

// Rule 2: an abort could lose a write that only a quorum of the new replicas has. The test checks the response, because
// an abort streams such a write back if an old replica does not respond, which would hide the fault.
func bothQuorums(f *forced) {
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.given.Hold(learning)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.stays, f.fresh, f.aside)
	if f.writePast(f.other, f.aside) {
		f.Errorf("%s was acknowledged at QUORUM, but stays is the only old replica that can have it", f.key)
	}
}

// Rule 3: without it, given would accept a write routed by the old ring after it has streamed its SSTables.
func lateWrites(f *forced) {
	f.stays.Hold(learning)
	f.fresh = f.join(f.given, 1)
	f.await(meta.Copying, f.other, f.given, f.fresh)
	f.RunFor(5 * time.Second)
	if f.writePast(f.other, f.stays) {
		f.checkDurable()
	}
}

// Rule 3: without it, given would serve a read routed by the old ring after it has stopped replicating the key.
func lateReads(f *forced) {
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	// A node that stays behind for 30 s refuses clients, so this wait comes before stays falls behind.
	f.apart(f.stays, f.other, true)
	f.RunFor(20 * time.Second)
	f.stays.Hold(learning)
	f.fresh.Hold()
	f.RunUntil(time.Minute, func() bool { return f.other.State().Movement == nil && f.given.State().Movement == nil })
	if f.write(f.aside) {
		f.checkRead(f.stays)
	}
}

// Rule 11: without it, the movement would finish while two old replicas still serve the old ring.
func confirmedEnd(f *forced) {
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.stays.Hold(learning)
	f.given.Hold(learning)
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
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.given.Hold(learning)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.stays, f.fresh, f.aside)
	f.stays.Hold(learning)
	f.fresh.Hold(learning)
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
	f.join(f.second, 2, copied)
	f.RunFor(30 * time.Second)
	f.checkDurable()
}

// Rule 12: without it, given would delete data before the movement ends, and an abort would need that data.
func deletedLate(f *forced) {
	f.writeWithout(f.other)
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.stays.Hold(learning)
	f.fresh.Hold()
	f.await(meta.Switched, f.other, f.given)
	// The final check alone would not notice: stays does not respond, so the abort copies the key back from fresh.
	checkKept := func(t *schema.Table, r store.CleanupResult) {
		if r.Freed > 0 {
			f.Errorf("cleanup deleted %d bytes of %s before the movement ended", r.Freed, t.QualifiedName())
		}
	}
	f.do("operator", func(*Actor) error {
		return f.given.Agent().Mover().Clean(context.Background(), nil, 1, checkKept)
	})
	f.abort()
	f.checkDurable()
}

// Rule 5 of docs/design/conditional.md: stays and given have accepted a proposal that no replica has committed. Unless
// fresh receives given's Paxos state, other and fresh form a quorum that does not know the proposal.
func roundsHandedOver(f *forced) {
	for _, n := range []*Node{f.stays, f.given} {
		f.net.SetLink(f.aside.host, n.host, &Link{Delay: 300 * time.Millisecond})
	}
	f.net.Cut(f.aside.host, f.other.host, true)
	f.wants(f.aside, helenus.Any, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 7) IF NOT EXISTS", f.key), "true")
	f.kill(f.aside) // also drops what it has just sent
	for _, n := range f.nodes {
		if n != f.aside {
			f.net.lose(f.aside.host, n.host)
			f.net.SetLink(f.aside.host, n.host, nil)
			f.net.Cut(f.aside.host, n.host, false)
		}
	}
	f.restart(f.aside)
	f.fresh = f.join(f.given, 1)
	f.awaitStable(time.Minute)
	for _, n := range f.nodes {
		if n != f.stays {
			f.apart(f.stays, n, true)
		}
	}
	f.RunFor(convicted)
	f.wants(f.other, helenus.Serial, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key), "7")
}

// Rule 5 of docs/design/conditional.md: lightweight transactions continue while their partition moves, but a majority
// of the old replicas alone is not enough.
func bothMajorities(f *forced) {
	set := func(to int) string {
		return fmt.Sprintf("UPDATE ks.r SET v = %d WHERE k = '%s' IF v = %d", to, f.key, to-1)
	}
	read := fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", f.key)
	f.mustWrite(f.aside)
	f.fresh = f.join(f.given, 1, copied)
	f.await(meta.Copying, f.nodes...)
	f.RunFor(5 * time.Second)
	f.wants(f.aside, helenus.Quorum, set(8), "true")
	f.apart(f.aside, f.fresh, true)
	f.wants(f.aside, helenus.Quorum, set(9), "true")
	f.apart(f.aside, f.other, true)
	if result, err := f.query(f.aside, helenus.Any, set(10)); err == nil {
		f.Errorf("one of three new replicas was enough: %s", result)
	}
	f.apart(f.aside, f.fresh, false)
	f.apart(f.aside, f.other, false)
	f.wants(f.stays, helenus.Serial, read, "9")
	f.fresh.Hold()
	f.awaitStable(time.Minute)
	f.wants(f.fresh, helenus.Serial, read, "9")
}
