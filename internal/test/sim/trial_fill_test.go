package sim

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
	cause func(o *operator, full []*Node)
}

func fills() []fill {
	overwriteAfter := func(command string) func(*operator, []*Node) {
		return func(o *operator, full []*Node) {
			for _, n := range full {
				o.mustCtl(n, command)
			}
			o.writeBallast("near", 0, ballastRows)
		}
	}

	return []fill{
		{"inserts", func(*operator, []*Node) {}},
		{"overwrites after a snapshot", overwriteAfter("snapshot -t before near")},
		{"overwrites without compaction", overwriteAfter("disableautocompaction near")},
		{"the snapshot of a TRUNCATE", func(o *operator, _ []*Node) { o.define("TRUNCATE near.ballast") }},
		{"another program", func(o *operator, full []*Node) {
			for _, n := range full {
				if err := vfs.WriteFile(n.disk, foreignFile, make([]byte, diskBytes/2)); err != nil {
					o.t.Fatal(err)
				}
			}
		}},
	}
}

// fillAndGetOut fills one node or all of the first datacenter, while the clients go on.
func (o *operator) fillAndGetOut() {
	f, full := fills()[o.draw("fill", len(fills()))], o.nodesIn("dc1")
	if o.draw("one full node", 2) == 0 {
		full = []*Node{o.anyOf(full)}
	}
	o.t.Logf("at %v: %d disks fill up by %s", o.Elapsed().Round(time.Millisecond), len(full), f.name)

	o.leaveHeadroom(o.nodes...)
	o.define(ballastTable("near"))
	o.writeBallast("near", 0, ballastRows)
	f.cause(o, full)

	// A node first frees what it can by itself.
	var findings []report.Finding
	o.retry("filling the disks", func() error {
		o.enterHeadroom(16<<10, full...)
		o.RunFor(5 * time.Second)
		if findings = o.fullDiskFindings(); len(findings) == 0 {
			return fmt.Errorf("the doctor reports none of %d full disks", len(full))
		}
		return nil
	})

	advised := o.followFirstAdvice(findings)
	o.eventually("the doctor's advice has not helped", func() error {
		// The clients may fill a disk again, so each node has to resume only once.
		still := o.fullDiskFindings()
		advised = slices.DeleteFunc(advised, func(n *Node) bool { return findingOf(still, n) == nil })
		if len(advised) > 0 {
			n := advised[0]
			return fmt.Errorf("%+v\n%s\n%s", findingOf(still, n), o.mustCtl(n, "diskusage"), tail(n.Log()))
		}
		return nil
	})

	o.leaveHeadroom(o.nodes...)
	o.must(o.nodes[0], helenus.All, "INSERT INTO near.ballast (k) VALUES (-1)")
	o.define("DROP TABLE near.ballast")
	o.awaitStable(5 * time.Minute)
}

func findingOf(findings []report.Finding, n *Node) *report.Finding {
	for i := range findings {
		if slices.Contains(findings[i].Nodes, n.options.Address) {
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
func fixFor(f *report.Finding, n *Node) string {
	for part := range strings.SplitSeq(f.Fix, " For ") {
		if nodes, steps, ok := strings.Cut(part, " choose one: "); ok && strings.Contains(nodes, n.options.Address+",") {
			return steps
		}
	}
	return f.Fix
}

// followFirstAdvice does what the findings say first, and returns their nodes. Advice about the ring is followed once.
func (o *operator) followFirstAdvice(findings []report.Finding) (advised []*Node) {
	addedPerRack, mustBalance := 0, false
	for _, n := range o.nodes {
		f := findingOf(findings, n)
		if f == nil {
			continue
		}
		advised = append(advised, n)

		fix := fixFor(f, n)
		advice := firstAdvice.FindStringSubmatch(fix)[1]
		o.t.Logf("doctor about %s: %s %s", n.name, f.Problem, advice)
		if _, err := n.disk.Stat(foreignFile); err != nil && strings.Contains(fix, "other programs") {
			o.Errorf("the doctor takes the files of %s for another program's: %s", n.name, f.Fix)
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
	o.awaitStable(5 * time.Minute)
	if mustBalance {
		// The command asks before it runs a plan that leaves some node beyond the tolerance.
		o.RunUntil(10*time.Minute, o.launch(command{line: "ctl balance run --by bytes --yes"}, o.nodes[0]).ended.Load)
	}
	return advised
}

func (o *operator) followOnNode(n *Node, advice string) {
	if strings.Contains(strings.ToLower(advice), "clear the node's snapshots") {
		o.mustCtl(n, "clearsnapshot --all")
	}
	if m := adviceToRun.FindStringSubmatch(advice); m != nil {
		o.mustCtl(n, m[1])
	}
	if strings.HasPrefix(advice, "Remove the files of other programs") {
		if err := n.disk.Remove(foreignFile); err != nil {
			o.Errorf("%s: %v", advice, err)
		}
	}

	if m := adviceToRaise.FindStringSubmatch(advice); m != nil {
		number, _ := strconv.ParseFloat(m[1], 64)
		u, _ := n.disk.DiskUsage("/") // the root exists
		n.disk.SetCapacity(int64(u.Total) + int64(2*number*map[string]float64{"K": 1 << 10, "M": 1 << 20}[m[2]]))
	}
}

// keepFull holds a node just inside its headroom for as long as the outage lasts, whatever the node frees.
func (x *trial) keepFull(n *Node) {
	x.Go("keeper of the full disk", func(a *Actor) {
		for a.Pause = 500 * time.Millisecond; !x.outageEnded.Load() && !x.t.Failed(); a.Turn() {
			var usage report.Volumes
			text, err := n.Operate(context.Background(), "/volumes", "")
			if err == nil &&
				json.Unmarshal([]byte(text), &usage) == nil { // a transient fault may have stopped the node
				n.setFreeSpace(usage.Volumes[0].HeadroomBytes - deleteShareBytes/8)
			}
		}
		n.disk.SetCapacity(diskBytes)
	})
}
