package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// diskFull reports the nodes that refuse writes for lack of space, and ranks their ways out.
func diskFull(c *Cluster) (out []report.Finding) {
	for _, n := range c.responding() {
		s := n.Host.Shortage
		if s == nil {
			continue
		}

		out = append(out, report.Finding{
			Severity: report.Critical,
			Nodes:    []string{n.Address},
			Problem: fmt.Sprintf("The disk is full: the node refuses writes that add data until another %s are free.",
				bytesize.Format(s.MissingBytes)),
			Why: "It keeps the rest of the disk for reads, deletes, compaction and moving data out, and resumes by itself.",
			Fix: rankRemedies(c.spaceRemedies(n), s),
		})
	}
	return out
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
	hasSeveral := strings.Contains(n.Trouble, "; ")
	return n.Host.Shortage != nil && strings.HasPrefix(n.Trouble, "rejects writes: ") && !hasSeveral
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

// rankRemedies lists the remedies by their cost, and then by the bytes that they free. A larger volume comes before the
// remedies that do not free enough, so the first remedy should end the shortage. Deleting data comes last, however much
// it frees.
func rankRemedies(remedies []spaceRemedy, s *report.Shortage) string {
	slices.SortStableFunc(remedies, func(a, b spaceRemedy) int {
		return cmp.Or(cmp.Compare(a.cost, b.cost), cmp.Compare(b.bytes, a.bytes))
	})

	var enough, partial []string
	for _, r := range remedies {
		switch {
		case r.bytes >= s.MissingBytes:
			enough = append(enough, r.String())
		case r.bytes >= s.MissingBytes/4:
			partial = append(partial, r.String())
		}
	}

	steps := slices.Concat(
		enough,
		[]string{"Enlarge the volume by more than " + bytesize.Format(s.MissingBytes)},
		partial,
	)
	if s.LargestTable != "" {
		steps = append(
			steps,
			fmt.Sprintf("DELETE rows that you do not need, or TRUNCATE or DROP a table and clear its "+
				"snapshot (the largest, %s, takes %s). TRUNCATE needs every member: while one is down, use DROP, "+
				"or ctl removenode if that member is lost", s.LargestTable, bytesize.Format(s.LargestTableBytes)),
		)
	}

	for i, step := range steps {
		steps[i] = fmt.Sprintf("(%d) %s.", i+1, step)
	}
	return "Choose one: " + strings.Join(steps, " ")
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
