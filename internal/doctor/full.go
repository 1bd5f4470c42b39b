package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// diskFull reports the nodes that refuse writes for lack of space in one finding, and ranks their ways out.
func diskFull(c *Cluster) []report.Finding {
	var names, missing []string
	var groups []*fullNodes
	for _, n := range c.responding() {
		s := n.Host.Shortage
		if s == nil {
			continue
		}
		names = append(names, n.Name())
		missing = append(missing, bytesize.Format(s.MissingBytes)+" on "+n.Name())

		one := newFullNode(n, c.spaceRemedies(n))
		if i := slices.IndexFunc(groups, func(g *fullNodes) bool { return g.cheapest() == one.cheapest() }); i >= 0 {
			groups[i].merge(one)
		} else {
			groups = append(groups, one)
		}
	}
	if len(groups) == 0 {
		return nil
	}

	f := report.Finding{
		Severity: report.Critical,
		Nodes:    names,
		Problem: fmt.Sprintf("The disk is full: the node refuses writes that add data until another %s are free.",
			bytesize.Format(groups[0].shortage.MissingBytes)),
		Why: "A full node keeps the rest of its disk for reads, deletes, compaction and moving data out, and resumes " +
			"by itself.",
		Fix: "Choose one: " + groups[0].steps(),
	}
	if len(names) > 1 {
		f.Problem = "The disks are full: the nodes refuse writes that add data until more is free: " +
			list(missing) + "."
	}
	if len(groups) > 1 {
		var fixes []string
		for _, g := range groups {
			fixes = append(fixes, "For "+strings.Join(g.names, ", ")+", choose one: "+g.steps())
		}
		f.Fix = strings.Join(fixes, " ")
	}
	if slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Liveness == report.Down }) {
		f.Fix += " No node can join while a member is down. Start that member, or replace it on an equal disk; see " +
			"docs/operations/runbook.md#a-full-disk."
	}
	return []report.Finding{f}
}

// unlessFull skips a check of free space on the nodes that diskFull reports, which has the better advice.
func unlessFull(check func(*Node) []report.Finding) func(*Node) []report.Finding {
	return func(n *Node) []report.Finding {
		if n.Host.Shortage != nil {
			return nil
		}
		return check(n)
	}
}

// isOnlyFull reports whether the only trouble of a node is that it rejects writes while its disk is full.
func (n *Node) isOnlyFull() bool {
	hasSeveral := strings.Contains(n.Trouble, report.TroubleSeparator)
	return n.Host.Shortage != nil && strings.HasPrefix(n.Trouble, report.RejectsWrites) && !hasSeveral
}

// remedyCost orders the remedies by what they take.
type remedyCost int

const (
	onNode remedyCost = iota
	movesData
	addsNodes
)

// spaceRemedy is a way to free space without losing rows.
type spaceRemedy struct {
	action string
	bytes  int64
	cost   remedyCost
}

func (r spaceRemedy) String() string {
	return fmt.Sprintf("%s (frees about %s)", r.action, bytesize.Format(r.bytes))
}

// fullNodes are full nodes that have the same cheapest sufficient remedy.
type fullNodes struct {
	names    []string
	shortage report.Shortage // the largest one
	remedies []spaceRemedy   // cheapest first, with the bytes that they free on all the nodes
	// covers has for each action the part of the missing space that it frees, on the node where that is least.
	covers map[string]float64
}

func newFullNode(n *Node, remedies []spaceRemedy) *fullNodes {
	slices.SortStableFunc(remedies, func(a, b spaceRemedy) int {
		return cmp.Or(cmp.Compare(a.cost, b.cost), cmp.Compare(b.bytes, a.bytes))
	})
	f := &fullNodes{names: []string{n.Name()}, shortage: *n.Host.Shortage, remedies: remedies,
		covers: map[string]float64{}}
	for _, r := range remedies {
		f.covers[r.action] = float64(r.bytes) / float64(max(f.shortage.MissingBytes, 1))
	}
	return f
}

// cheapest returns the first action that frees enough, or "" if only a larger volume does.
func (f *fullNodes) cheapest() string {
	for _, r := range f.remedies {
		if f.covers[r.action] >= 1 {
			return r.action
		}
	}
	return ""
}

func (f *fullNodes) merge(other *fullNodes) {
	f.names = append(f.names, other.names...)
	if other.shortage.MissingBytes > f.shortage.MissingBytes {
		f.shortage = other.shortage
	}
	for i, r := range f.remedies {
		f.covers[r.action] = min(f.covers[r.action], other.covers[r.action])
		if j := slices.IndexFunc(other.remedies, func(o spaceRemedy) bool { return o.action == r.action }); j >= 0 {
			f.remedies[i].bytes += other.remedies[j].bytes
		}
	}
}

// steps numbers the remedies. A larger volume comes before those that do not free enough, so the first one should end
// the shortage. Deleting data comes last, however much it frees.
func (f *fullNodes) steps() string {
	var enough, partial []string
	for _, r := range f.remedies {
		switch covers := f.covers[r.action]; {
		case covers >= 1:
			enough = append(enough, r.String())
		case covers >= 0.25:
			partial = append(partial, r.String())
		}
	}

	s := &f.shortage
	steps := slices.Concat(
		enough,
		[]string{"Enlarge the volume by more than " + bytesize.Format(s.MissingBytes)},
		partial,
	)
	if s.LargestTable != "" {
		steps = append(
			steps,
			fmt.Sprintf("DELETE rows that you do not need, or TRUNCATE or DROP a table and clear its "+
				"snapshot (the largest, %s, takes %s). TRUNCATE needs every member: while one is down, use DROP",
				s.LargestTable, bytesize.Format(s.LargestTableBytes)),
		)
	}

	for i, step := range steps {
		steps[i] = fmt.Sprintf("(%d) %s.", i+1, step)
	}
	return strings.Join(steps, " ")
}

func (c *Cluster) spaceRemedies(n *Node) []spaceRemedy {
	s := n.Host.Shortage

	// These remedies end with rewriting SSTables, which frees nothing while a snapshot has them.
	remedies := []spaceRemedy{
		{"Run ctl cleanup on the node", s.UnownedBytes, onNode},
		{"Run ctl enableautocompaction on the node", s.DisabledGarbageBytes, onNode},
	}
	remedies = append(remedies, c.byMovingData(n)...)

	// The rewrite of a pinned SSTable takes space instead, up to the size of the SSTable.
	for i := range remedies {
		if r := &remedies[i]; s.PinnedBytes > 0 && r.bytes-s.PinnedBytes < s.MissingBytes {
			r.action += ", and clear the node's snapshots, which would keep the old SSTables"
		}
	}

	const clearSnapshots = "Clear the node's snapshots: ctl listsnapshots, ctl clearsnapshot -t NAME"
	return append(remedies,
		spaceRemedy{clearSnapshots, s.SnapshotBytes, onNode},
		spaceRemedy{"Remove the files of other programs from the volume", s.ForeignBytes, onNode})
}

func (c *Cluster) byMovingData(n *Node) []spaceRemedy {
	i := slices.IndexFunc(c.Relief.Nodes, func(r report.NodeRelief) bool { return r.HostID == n.HostID })
	if i < 0 {
		return nil
	}

	const run = "ctl balance run --by bytes"
	relief := c.Relief.Nodes[i]
	remedies := []spaceRemedy{{"Move data to other nodes: " + run, relief.BalancedBytes, movesData}}

	// With fewer nodes than replicas, a new node only gets another copy.
	if len(replicationFactor(c)) > 0 {
		return remedies
	}
	action := fmt.Sprintf("Add %s to each rack, and run %s", count(relief.AddedPerRack, "node"), run)
	return append(remedies, spaceRemedy{action, relief.GrownBytes, addsNodes})
}
