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
	coord     *Coordinator
	placement *ring.Placement
	cl        helenus.Consistency
	tokens    []token.Token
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
func (r *rangeParts) splitRange(c *Coordinator, p *ring.Placement, cl helenus.Consistency, start, end row.Bound) {
	r.coord = c
	r.placement = p
	r.cl = cl
	r.start = start
	r.end = end
	r.finalEnd = nil
	r.done = false
	r.tokens = p.Topology.Tokens()
	r.at, r.last = replica.Span(c.opts.Partitioner, r.tokens, start, end)
}

// cutAt makes a part end at a token within the range. It must directly follow splitRange.
func (r *rangeParts) cutAt(t token.Token) {
	finalEnd := r.end
	r.splitRange(r.coord, r.placement, r.cl, r.start, row.TokenBound(t, true))
	r.finalEnd = &finalEnd
}

// partsLeft returns an upper bound on the number of remaining parts, up to the cut if there is one.
func (r *rangeParts) partsLeft() int {
	if r.done {
		return 0
	}
	return max(r.last-r.at+1, 1)
}

// next returns the bounds of the next part and sets its contacts. ok is false after the last part. The only error is
// Unavailable.
func (r *rangeParts) next(to *contacts) (start, end row.Bound, ok bool, err error) {
	if r.done {
		return start, end, false, nil
	}
	if err := r.chooseContacts(to, r.at); err != nil {
		return start, end, false, err
	}

	r.lostSpares = false
	for r.at < r.last {
		// If the next range has too few live replicas, the read fails when it gets there.
		if err := r.chooseContacts(&r.scratch[0], r.at+1); err != nil ||
			!r.coord.intersect(&r.scratch[1], to, &r.scratch[0], r.placement, r.cl) {
			break
		}
		if len(r.scratch[1].nodes) < max(len(to.nodes), len(r.scratch[0].nodes)) {
			if r.keepSpares {
				break
			}
			r.lostSpares = true
		}
		// Only the replicas that all merged ranges have in common remain, even as spares. Any other node lacks a piece
		// of the part.
		to.nodes = append(to.nodes[:0], r.scratch[1].nodes...)
		r.at++
	}

	start = r.start
	if r.at >= r.last {
		end = r.end
		r.done = true
		if r.finalEnd != nil {
			r.splitRange(r.coord, r.placement, r.cl, row.Bound{Key: end.Key}, *r.finalEnd)
		}
		return start, end, true, nil
	}

	// A ring range includes the token at which it ends. The next part excludes that token, so its keys are read exactly
	// once, and from their own replicas.
	end = row.TokenBound(r.tokens[r.at], true)
	r.start = row.TokenBound(r.tokens[r.at], false)
	r.at++
	return start, end, true, nil
}

// chooseContacts selects the contacts for ring range i. The range after the last token belongs to the first token.
func (r *rangeParts) chooseContacts(to *contacts, i int) error {
	return r.coord.chooseContacts(to, r.placement, r.placement.Replicas(r.tokens[i%len(r.tokens)]), r.cl)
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
