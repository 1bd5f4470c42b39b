package chain_test

// This part of the model has three nodes that upload to one history, and a copy of their disks that is made at any
// moment. The original and the copy cannot reach each other. Each of their nodes starts, claims and uploads at its own
// pace, or never. A rollback is a run in which the original does nothing more once the copy has started.
//
// It leaves out that a node which finds a foreign claim also stops the other nodes of its cluster, which only removes
// runs.

const (
	noClaimCheck    violation = "a starting node continues its chain whoever has claimed it last"
	claimOverwrites violation = "a claim may replace another one"
	recordLate      violation = "a claim is recorded on disk after its upload"
	noMajority      violation = "a starting node uploads without the claims of a majority"
	noGrace         violation = "a starting node does not wait for a cluster that is still running"
	noWitness       violation = "a starting node ignores what the claims of other nodes have seen of it"
	noRecheck       violation = "a node resumes after an outage of the bucket without checking the other chains"
)

// historyScene says whether the original is running when its disks are copied.
type historyScene struct {
	name    string
	running bool
	outage  bool // any node of the original may be cut off from the bucket for longer than the grace period
}

var (
	stoppedCopyScene = historyScene{name: "The disks of stopped nodes are copied"}
	runningCopyScene = historyScene{name: "The disks of running nodes are copied", running: true}
	outageCopyScene  = historyScene{name: "The disks are copied during an outage of the bucket", running: true,
		outage: true}
)

func (c historyScene) String() string { return c.name }

const (
	historyNodes      = 3
	original, theCopy = 0, 1
	modelClaimsMax    = 3 // per chain
)

// claimant is a node of the original or of the copy.
type claimant struct {
	up, admitted, claimed bool
	resuming              bool  // it was admitted, and has then made no claim for the grace period
	recorded              uint8 // the claims that its disk has recorded; see claimBit
	next                  uint8 // the number of its next claim
}

func claimBit(cluster int, number uint8) uint8 { return 1 << (cluster*modelClaimsMax + int(number)) }

type historyState struct {
	nodes           [2][historyNodes]claimant
	claims, last    [historyNodes]uint8 // how many claims each chain has, and the claimBit of the last one
	copied, crashed bool
	fresh           nodeSet // the chains that the original has claimed since the disks were copied
	uploaded        [2]bool // the history has rows that this cluster wrote after the disks were copied
	refused         bool    // a node has stopped although there was no copy
}

type historyModel struct {
	historyScene
	violation violation
}

func (c historyScene) explore(v violation) ([]string, int) {
	m := historyModel{c, v}
	var start historyState
	for i := range historyNodes {
		start.nodes[original][i] = claimant{up: c.running, admitted: c.running, claimed: c.running}
	}
	return exploreStates(start, func(s historyState, emit successor[historyState]) {
		if !s.copied {
			next := s
			next.copied = true
			for i, n := range s.nodes[original] {
				next.nodes[theCopy][i].recorded = n.recorded
			}
			emit(next, modelStep{text: "the disks are copied"})
		}
		for cluster, name := range []string{"the original", "the copy"} {
			for i := 0; i < historyNodes && (s.copied || (cluster == original && c.running)); i++ {
				m.onNode(s, cluster, i, func(next historyState, text string) {
					emit(next, modelStep{text: "$a of " + name + " " + text, a: 1 << i})
				})
			}
		}
	}, func(s *historyState) string {
		switch {
		case s.uploaded[original] && s.uploaded[theCopy]:
			return "the history has rows of both clusters"
		case s.refused:
			return "a crash has stopped the backup"
		}
		return ""
	})
}

func (m *historyModel) onNode(s historyState, cluster, i int, step func(historyState, string)) {
	was := s.nodes[cluster][i]
	change := func(text string, edit func(next *historyState, n *claimant)) {
		next := s
		edit(&next, &next.nodes[cluster][i])
		step(next, text)
	}
	if !was.up {
		if s.last[i]&^was.recorded == 0 || m.violation == noClaimCheck {
			change("starts", func(_ *historyState, n *claimant) { n.up, n.next = true, s.claims[i] })
		} else if !s.copied {
			change("starts, and finds a claim that its disk lacks",
				func(next *historyState, _ *claimant) { next.refused = true })
		}
		return
	}
	if cluster == original && m.running && !s.crashed && i == 0 {
		change("crashes", func(next *historyState, n *claimant) {
			*n, next.crashed = claimant{recorded: n.recorded}, true
		})
	}
	if !was.admitted && m.admits(&s, cluster, i) {
		change("may upload", func(next *historyState, n *claimant) {
			n.admitted, n.resuming = true, false
			for j := range historyNodes { // the grace period has passed
				o := &next.nodes[original][j]
				if cluster == theCopy && m.outage && o.admitted && !s.fresh.has(j) && m.violation != noRecheck {
					o.admitted = false
					o.claimed = false
					o.resuming = true
				}
			}
		})
	}
	if m.violation == recordLate {
		change("records its claim", func(_ *historyState, n *claimant) { n.recorded |= s.last[i] })
	}
	// The original keeps its last claim for after the copy, because admits waits for it.
	if was.next >= modelClaimsMax || (!s.copied && was.next > 0) {
		return
	}
	bit := claimBit(cluster, was.next)
	switch {
	case was.recorded&bit == 0 && m.violation != recordLate && !s.copied: // later, the two steps can be one
		change("records its next claim", func(_ *historyState, n *claimant) { n.recorded |= bit })
	case was.next == s.claims[i] || m.violation == claimOverwrites:
		// A claim that was recorded before the copy was made covers only rows that the copy has too.
		diverges := s.copied && (cluster == theCopy || s.nodes[theCopy][i].recorded&bit == 0)
		text := "claims its chain"
		if was.admitted {
			text += " and uploads"
		}
		change(text, func(next *historyState, n *claimant) {
			n.next, n.claimed = n.next+1, true
			if m.violation != recordLate {
				n.recorded |= bit
			}
			next.claims[i], next.last[i] = n.next, bit
			next.uploaded[cluster] = s.uploaded[cluster] || (was.admitted && diverges)
			if cluster == original && diverges {
				next.fresh |= 1 << i
			}
		})
	}
}

// admits reports whether a process that has started may upload; see uploader.admit.
func (m *historyModel) admits(s *historyState, cluster, i int) bool {
	var claimed, owing nodeSet
	for j, n := range s.nodes[cluster] {
		if n.claimed {
			claimed |= 1 << j
		}
		// The grace period lets the running nodes of the original claim their chains before the copy does.
		if cluster == theCopy && m.running && !m.outage && !s.fresh.has(j) && !(j == 0 && s.crashed) {
			owing |= 1 << j
		}
	}
	switch {
	case !claimed.has(i), m.outage && m.findsOtherCluster(s, cluster):
		return false
	case claimed == nodeA|nodeB|nodeC, s.nodes[cluster][i].resuming, m.violation == noMajority:
		return true
	}
	return claimed.isMajority() && (claimed&owing == 0 || m.violation == noGrace)
}

// findsOtherCluster reports whether the last claims of all chains reveal the other cluster; see Backup.checkClaims. The
// other scenes do without this check, because it needs the nodes of the original to be running.
func (m *historyModel) findsOtherCluster(s *historyState, cluster int) bool {
	for j, n := range s.nodes[cluster] {
		if n.up && s.last[j]&^n.recorded != 0 {
			return true
		}
	}
	// A claim that the original has made since the copy has seen newer states of its peers.
	return cluster == theCopy && s.fresh != 0 && m.violation != noWitness
}
