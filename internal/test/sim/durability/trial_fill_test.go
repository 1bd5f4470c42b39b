package durability

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/vfs"
)

// This file has the last phase of TestLiveness: after any fill, following the doctor's first advice makes the cluster
// writable.

const (
	ballastRows = 500
	foreignFile = "/another-program.log"
)

// fill is a cause of full disks. Its function runs once the table near.ballast has its rows.
type fill struct {
	name  string
	cause func(o *operator, full []*sim.Node)
}

func fills() []fill {
	overwriteAfter := func(command string) func(*operator, []*sim.Node) {
		return func(o *operator, full []*sim.Node) {
			for _, n := range full {
				o.MustCtl(n, command)
			}
			writeBallast(o.Cluster, "near", 0, ballastRows)
		}
	}

	return []fill{
		{"inserts", func(*operator, []*sim.Node) {}},
		{"overwrites after a snapshot", overwriteAfter("snapshot -t before near")},
		{"overwrites without compaction", overwriteAfter("disableautocompaction near")},
		{"the snapshot of a TRUNCATE", func(o *operator, _ []*sim.Node) { o.Define("TRUNCATE near.ballast") }},
		{"another program", func(o *operator, full []*sim.Node) {
			for _, n := range full {
				if err := vfs.WriteFile(n.Disk(), foreignFile, make([]byte, diskBytes/2)); err != nil {
					o.T.Fatal(err)
				}
			}
		}},
	}
}

// fillAndGetOut fills one node or all of the first datacenter, while the clients go on.
func (o *operator) fillAndGetOut() {
	if o.draw("a node dies while all are full", 3) == 0 {
		o.loseNodeWhileAllAreFull()
		return
	}

	f, full := fills()[o.draw("fill", len(fills()))], o.nodesIn("dc1")
	if o.draw("one full node", 2) == 0 {
		full = []*sim.Node{o.anyOf(full)}
	}
	o.T.Logf("at %v: %d disks fill up by %s", o.Elapsed().Round(time.Millisecond), len(full), f.name)

	leaveHeadroom(o.Cluster, o.Nodes...)
	o.Define(ballastTable("near"))
	writeBallast(o.Cluster, "near", 0, ballastRows)
	f.cause(o, full)

	// A node first frees what it can by itself.
	var findings []report.Finding
	o.retry("filling the disks", func() error {
		enterHeadroom(o.Cluster, 16<<10, full...)
		o.RunFor(5 * time.Second)
		if findings = fullDiskFindings(o.Cluster); len(findings) == 0 {
			return fmt.Errorf("the doctor reports none of %d full disks", len(full))
		}
		return nil
	})

	advised := o.followFirstAdvice(findings)
	o.eventually("the doctor's advice has not helped", func() error {
		// The clients may fill a disk again, so each node has to resume only once.
		still := fullDiskFindings(o.Cluster)
		advised = slices.DeleteFunc(advised, func(n *sim.Node) bool { return findingOf(still, n) == nil })
		if len(advised) > 0 {
			n := advised[0]
			return fmt.Errorf("%+v\n%s\n%s", findingOf(still, n), o.MustCtl(n, "diskusage"), sim.Tail(n.Log()))
		}
		return nil
	})

	leaveHeadroom(o.Cluster, o.Nodes...)
	o.Must(o.Nodes[0], helenus.All, "INSERT INTO near.ballast (k) VALUES (-1)")
	o.Define("DROP TABLE near.ballast")
	o.AwaitStable(5 * time.Minute)
}

// loseNodeWhileAllAreFull fills the disks of the first datacenter, and replaces one of its nodes on a disk of the same
// size, apart from overheadAllowance. A join or a DELETE must then make the cluster writable.
func (o *operator) loseNodeWhileAllAreFull() {
	o.T.Logf("at %v: all disks fill up, and a node dies", o.Elapsed().Round(time.Millisecond))
	leaveHeadroom(o.Cluster, o.Nodes...)
	o.Define(ballastTable("near"))
	c := newFullCluster(o.Cluster, "near.ballast")
	for i := 0; i < 6*ballastRows/50 && !o.T.Failed(); i++ {
		if err := c.insert(helenus.LocalQuorum, 50); err != nil {
			o.Errorf("insert the ballast: %v", err)
		}
	}
	o.FlushAll()
	o.RunFor(10 * time.Second)

	// The nodes own unequal shares, so only disks that fit those shares are full together. A node
	// that owns next to nothing has no headroom, and cannot be full.
	full := slices.DeleteFunc(o.nodesIn("dc1"), func(n *sim.Node) bool { return n.UsedBytes() < diskBytes/6 })

	// The slowest replica may have missed a tenth of the ballast. Its replacement would get those rows too, and would
	// rightly ask for a larger disk; see TestReplacementNamesDiskThatFits.
	dead := o.anyOf(full)
	o.MustCtl(dead, "repair near ballast")
	o.FlushAll()

	o.retry("filling the disks", func() error {
		enterHeadroom(o.Cluster, 16<<10, full...)
		o.RunFor(5 * time.Second)
		findings := fullDiskFindings(o.Cluster)
		if slices.ContainsFunc(full, func(n *sim.Node) bool { return findingOf(findings, n) == nil }) {
			return fmt.Errorf("the doctor reports only %+v", findings)
		}
		return nil
	})

	// A node that joins may take over the share of the fullest node, even if the dead one had a small share.
	var largestBytes int64
	for _, n := range full {
		largestBytes = max(largestBytes, n.UsedBytes())
	}

	usage, _ := dead.Disk().DiskUsage("/") // the root exists
	allowance := o.overheadAllowance(dead, full)
	c.diskBytes = int64(usage.Total) + allowance
	o.T.Logf("%s dies, and had used %d of %d bytes; its replacement gets %d more", dead.Name(), dead.UsedBytes(),
		usage.Total, allowance)
	o.lostDisks = true
	o.timeline.LoseDisk(o.now())
	o.LoseAll(dead)

	dead.Options.Thresholds.StreamUnitBytes = wholeUnitBytes
	fresh := o.addReplacement(dead)
	fresh.Disk().SetCapacity(c.diskBytes)
	c.awaitReplacement(fresh)
	o.T.Logf("its replacement uses %d bytes", fresh.UsedBytes())

	if o.draw("a join ends the shortage", 2) == 0 {
		o.T.Log("a node joins each rack")
		for range o.layout.Racks { // new nodes take the racks in turn
			o.addNode("dc1").Disk().SetCapacity(2 * largestBytes)
		}
		o.AwaitStable(10 * time.Minute)
		o.balanceByBytes() // their tokens may be random
	} else {
		o.T.Log("most rows are deleted")
		c.deleteMost()
	}
	c.awaitWritable()

	leaveHeadroom(o.Cluster, o.Nodes...)
	o.Define("DROP TABLE near.ballast")
	o.AwaitStable(5 * time.Minute)
}

// overheadAllowance returns how much more the ballast of a node would take in the SSTables of others. The components
// besides Data.db take 10 KiB, which is a fifth or more of a shard here, and nothing at real size. A replacement copies
// whole SSTables, so it would not fit on an equal disk if those of its sources happen to be emptier.
func (o *operator) overheadAllowance(dead *sim.Node, sources []*sim.Node) int64 {
	deadAll, deadRows := o.ballastBytes(dead)
	var allowance int64
	for _, n := range sources {
		if all, rows := o.ballastBytes(n); rows > 0 {
			allowance = max(allowance, deadRows*all/rows-deadAll)
		}
	}
	return allowance
}

// ballastBytes returns the size of a node's SSTables of near.ballast, and that of their Data.db.
func (o *operator) ballastBytes(n *sim.Node) (all, rows int64) {
	tables, _ := n.Disk().List("/data/near") // without the directory, both sizes are 0
	for _, table := range tables {
		if !strings.HasPrefix(table, "ballast-") {
			continue
		}

		names, _ := n.Disk().List("/data/near/" + table)
		for _, name := range names {
			info, err := n.Disk().Stat("/data/near/" + table + "/" + name)
			if err != nil {
				o.T.Fatal(err)
			}
			all += info.Size
			if strings.HasSuffix(name, "-Data.db") {
				rows += info.Size
			}
		}
	}
	return all, rows
}

func findingOf(findings []report.Finding, n *sim.Node) *report.Finding {
	for i := range findings {
		if slices.Contains(findings[i].Nodes, n.Options.Address) {
			return &findings[i]
		}
	}
	return nil
}

var (
	firstAdvice   = regexp.MustCompile(`\(1\) (.*?)\.( \(2\)|$)`)
	adviceToRun   = regexp.MustCompile(`^Run ctl (\w+) on the node`)
	adviceToAdd   = regexp.MustCompile(`^Add (\d+) nodes? to each rack`)
	adviceToRaise = regexp.MustCompile(`^Enlarge the volume by more than ([\d.]+) ([KM])iB`)
)

// fixFor returns the part of a finding's fix that is about a node.
func fixFor(f *report.Finding, n *sim.Node) string {
	for part := range strings.SplitSeq(f.Fix, " For ") {
		if nodes, steps, ok := strings.Cut(part, " choose one: "); ok &&
			strings.Contains(nodes, n.Options.Address+",") {
			return steps
		}
	}
	return f.Fix
}

// followFirstAdvice does what the findings say first, and returns their nodes. Advice about the ring is followed once.
func (o *operator) followFirstAdvice(findings []report.Finding) (advised []*sim.Node) {
	addedPerRack, mustBalance := 0, false
	for _, n := range o.Nodes {
		f := findingOf(findings, n)
		if f == nil {
			continue
		}
		advised = append(advised, n)

		fix := fixFor(f, n)
		advice := firstAdvice.FindStringSubmatch(fix)[1]
		o.T.Logf("doctor about %s: %s %s", n.Name(), f.Problem, advice)
		if _, err := n.Disk().Stat(foreignFile); err != nil && strings.Contains(fix, "other programs") {
			o.Errorf("the doctor takes the files of %s for another program's: %s", n.Name(), f.Fix)
		}

		o.followOnNode(n, advice)
		if m := adviceToAdd.FindStringSubmatch(advice); m != nil {
			addedPerRack, _ = strconv.Atoi(m[1])
		}
		mustBalance = mustBalance || strings.Contains(advice, "ctl balance run")
	}

	for range addedPerRack * o.layout.Racks { // new nodes take the racks in turn
		o.addNode("dc1")
	}
	o.AwaitStable(5 * time.Minute)
	if mustBalance {
		o.balanceByBytes()
	}
	return advised
}

func (o *operator) balanceByBytes() {
	// The command asks before it runs a plan that leaves some node beyond the tolerance.
	o.RunUntil(10*time.Minute, o.launch(command{line: "ctl balance run --by bytes --yes"}, o.Nodes[0]).ended.Load)
}

func (o *operator) followOnNode(n *sim.Node, advice string) {
	if strings.Contains(strings.ToLower(advice), "clear the node's snapshots") {
		o.MustCtl(n, "clearsnapshot --all")
	}
	if m := adviceToRun.FindStringSubmatch(advice); m != nil {
		o.MustCtl(n, m[1])
	}
	if strings.HasPrefix(advice, "Remove the files of other programs") {
		if err := n.Disk().Remove(foreignFile); err != nil {
			o.Errorf("%s: %v", advice, err)
		}
	}

	if m := adviceToRaise.FindStringSubmatch(advice); m != nil {
		number, _ := strconv.ParseFloat(m[1], 64)
		u, _ := n.Disk().DiskUsage("/") // the root exists
		n.Disk().SetCapacity(int64(u.Total) + int64(2*number*map[string]float64{"K": 1 << 10, "M": 1 << 20}[m[2]]))
	}
}

// keepFull holds a node just inside its headroom for as long as the outage lasts, whatever the node frees.
func (x *trial) keepFull(n *sim.Node) {
	x.Go("keeper of the full disk", func(a *sim.Actor) {
		for a.Pause = 500 * time.Millisecond; !x.outageEnded.Load() && !x.T.Failed(); a.Turn() {
			var usage report.Volumes
			text, err := n.Operate(context.Background(), "/volumes", "")
			if err == nil &&
				json.Unmarshal([]byte(text), &usage) == nil { // a transient fault may have stopped the node
				n.SetFreeSpace(usage.Volumes[0].HeadroomBytes - deleteShareBytes/8)
			}
		}
		n.Disk().SetCapacity(diskBytes)
	})
}
