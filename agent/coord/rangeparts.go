package coord

import (
	"helenus"
	"helenus/agent/replica"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// rangeParts splits a range read into parts in token order. Adjacent ranges of the ring are merged into one part as
// long as enough replicas are common to all of them.
type rangeParts struct {
	c      *Coordinator
	p      *ring.Placement
	cl     helenus.Consistency
	tokens []token.Token
	// The index of the token that ends the current ring range. len(tokens) stands for the range after the last token.
	at    int
	last  int // the index of the ring range in which the read ends
	start row.Bound
	end   row.Bound
	// finalEnd, if not nil, is the end of the range. end is then only a cut; see cutAt.
	finalEnd *row.Bound
	done     bool
	scratch  [2]contacts
	// If keepSpares is set, ranges are merged only if they have the same live replicas. A merged part can use only the
	// replicas that its ranges have in common, so it may have no spare to replace one that has just died. A read that
	// fails for this reason is retried with keepSpares set, and one that is slow continues with it set.
	keepSpares bool
	lostSpares bool // the part that next has last returned would have been smaller with keepSpares
}

// splitRange resets the iterator, so that it yields the parts of the range between the two given bounds.
func (a *rangeParts) splitRange(c *Coordinator, p *ring.Placement, cl helenus.Consistency, start, end row.Bound) {
	a.c = c
	a.p = p
	a.cl = cl
	a.start = start
	a.end = end
	a.finalEnd = nil
	a.done = false
	a.tokens = p.Topology.Tokens()
	a.at, a.last = replica.Span(c.opts.Partitioner, a.tokens, start, end)
}

// cutAt makes a part end at a token within the range. It must directly follow splitRange.
func (a *rangeParts) cutAt(t token.Token) {
	finalEnd := a.end
	a.splitRange(a.c, a.p, a.cl, a.start, row.TokenBound(t, true))
	a.finalEnd = &finalEnd
}

// partsLeft returns an upper bound on the number of remaining parts, up to the cut if there is one.
func (a *rangeParts) partsLeft() int {
	if a.done {
		return 0
	}
	return max(a.last-a.at+1, 1)
}

// next returns the bounds of the next part and sets its contacts. ok is false after the last part. The only error is
// Unavailable.
func (a *rangeParts) next(to *contacts) (start, end row.Bound, ok bool, err error) {
	if a.done {
		return start, end, false, nil
	}
	if err := a.chooseContacts(to, a.at); err != nil {
		return start, end, false, err
	}

	a.lostSpares = false
	for a.at < a.last {
		// If the next range has too few live replicas, the read fails when it gets there.
		if err := a.chooseContacts(&a.scratch[0], a.at+1); err != nil ||
			!a.c.intersect(&a.scratch[1], to, &a.scratch[0], a.p, a.cl) {
			break
		}
		if len(a.scratch[1].nodes) < max(len(to.nodes), len(a.scratch[0].nodes)) {
			if a.keepSpares {
				break
			}
			a.lostSpares = true
		}
		// Only the replicas that all merged ranges have in common remain, even as spares. Any other node lacks a piece
		// of the part.
		to.nodes = append(to.nodes[:0], a.scratch[1].nodes...)
		a.at++
	}

	start = a.start
	if a.at >= a.last {
		end = a.end
		a.done = true
		if a.finalEnd != nil {
			a.splitRange(a.c, a.p, a.cl, row.Bound{Key: end.Key}, *a.finalEnd)
		}
		return start, end, true, nil
	}

	// A ring range includes the token at which it ends. The next part excludes that token, so its keys are read exactly
	// once, and from their own replicas.
	end = row.TokenBound(a.tokens[a.at], true)
	a.start = row.TokenBound(a.tokens[a.at], false)
	a.at++
	return start, end, true, nil
}

// chooseContacts selects the contacts for ring range i. The range after the last token belongs to the first token.
func (a *rangeParts) chooseContacts(to *contacts, i int) error {
	return a.c.chooseContacts(to, a.p, a.p.Replicas(a.tokens[i%len(a.tokens)]), a.cl)
}

// concurrencyMax limits how many parts of a read are asked for at once.
const concurrencyMax = 32

// concurrency returns how many parts of a range read to request in the next batch. Its arguments are the number of rows
// received so far, the number of parts read so far, the number of rows that the read needs (0 if unknown), and the
// number of parts that have not been read.
func concurrency(rows, parts, wanted, left int) int {
	n := 1
	switch {
	case wanted <= 0:
		n = 4
	case parts == 0:
	case rows == 0:
		n = concurrencyMax
	case wanted > rows:
		n = ((wanted-rows)*parts + rows - 1) / rows
	}
	return max(1, min(n, left, concurrencyMax))
}
