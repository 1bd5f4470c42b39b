package cache

// Eviction follows the algorithm S3-FIFO. A new block is on probation, in a queue that has a tenth of the memory. It
// reaches the main queue only if it is read twice more meanwhile, or if it is loaded again soon after its eviction. A
// stream of blocks that are read once therefore evicts nothing from the main queue.
//
// Each hit earns a block some credit. A block at the front of the main queue pays to go to its back, and is evicted if
// it has no credit. Unlike in S3-FIFO, a small block pays less, because its hits take less memory. That keeps index
// segments from being displaced by the chunks of data to which they lead.

const (
	probationShare = 10 // the main queue loses no block while a tenth of the memory is on probation

	hitCredit = 4
	creditMax = 3 * hitCredit
	// probationCredit ends a block's probation. One hit does not, because a read that is restarted on another goroutine
	// hits the blocks that it has just loaded.
	probationCredit = 2 * hitCredit
	// creditBytes is the space for which a block pays one credit per round. No block pays more than a hit earns.
	creditBytes = 4 << 10

	// sparedMax is how many blocks one eviction may spare for their credit. It bounds the time under the lock.
	sparedMax = 1024
	// pinnedRunMax is after how many pinned blocks in a row an eviction gives up. Scans of many SSTables can pin all of a
	// small cache, and every miss would then search the whole shard in vain.
	pinnedRunMax = 32
)

func (s *slot) addHits(n int) { s.credit = uint8(min(int(s.credit)+n*hitCredit, creditMax)) }

func (s *slot) payForRound() {
	price := min(max(s.spaceBytes()/creditBytes, 1), hitCredit)
	s.credit -= min(s.credit, uint8(price))
}

// admitLocked puts a new block on a queue.
func (s *shard) admitLocked(i int32) {
	at := &s.slots[i]
	if s.ghosts.has(at.key) {
		at.credit = hitCredit
		s.requeueLocked(i)
		return
	}

	at.credit = 0
	at.state = onProbation
	s.probationBytes += at.spaceBytes()
	s.insertBefore(byState, i, probationQueue)
}

// requeueLocked puts a block that is on no queue at the back of the main queue.
func (s *shard) requeueLocked(i int32) {
	s.slots[i].payForRound()
	s.slots[i].state = established
	s.insertBefore(byState, i, mainQueue)
}

func (s *shard) dequeueLocked(i int32) {
	at := &s.slots[i]
	if at.state == onProbation {
		s.probationBytes -= at.spaceBytes()
	}
	at.state = private
	s.remove(byState, i)
}

// evictLocked evicts one block. It reports false if it finds only pinned ones.
func (s *shard) evictLocked() bool {
	pinnedRun := 0

	// No block has credit for more than creditMax rounds.
	for spared := range (creditMax + 1) * len(s.entries) {
		i := s.candidateLocked(spared)
		at := &s.slots[i]
		if at.linked {
			s.collectHitsLocked(i)
		}

		pinnedRun++
		if at.pins == 0 {
			pinnedRun = 0
		}
		if pinnedRun > pinnedRunMax {
			return false
		}

		hasCredit := at.credit > 0
		if at.state == onProbation {
			hasCredit = at.credit >= probationCredit
		}
		if at.pins > 0 || (hasCredit && spared < sparedMax) {
			s.dequeueLocked(i)
			s.requeueLocked(i)
			continue
		}

		if at.state == onProbation {
			s.ghosts.add(at.key, at.spaceBytes(), s.mappedBytes())
		}
		s.evictions++
		s.dropLocked(i)
		return true
	}
	return false
}

// candidateLocked returns the block at the front of the queue that has to shrink. The shard must not be empty. Once an
// eviction has spared as many blocks as it can, the main queue may have only pinned ones, and any block on probation is
// taken.
func (s *shard) candidateLocked(spared int) int32 {
	oldest := s.next(byState, mainQueue)
	isMainExhausted := oldest == mainQueue || spared >= min(sparedMax, creditMax*len(s.entries))
	if s.probationBytes >= s.mappedBytes()/probationShare || (isMainExhausted && s.probationBytes > 0) {
		return s.next(byState, probationQueue)
	}
	return oldest
}

// ghosts remembers the keys of the blocks that have been evicted from probation most recently. These blocks add up to
// between one and two times the size of the shard.
type ghosts struct {
	newer, older map[uint64]struct{} // by Key.hash
	newerBytes   int
}

func (g *ghosts) add(k Key, blockBytes, shardBytes int) {
	if g.newerBytes >= shardBytes {
		clear(g.older)
		g.newer, g.older = g.older, g.newer
		g.newerBytes = 0
	}
	if g.newer == nil {
		g.newer = make(map[uint64]struct{})
	}
	g.newer[k.hash()] = struct{}{}
	g.newerBytes += blockBytes
}

func (g *ghosts) has(k Key) bool {
	if _, ok := g.newer[k.hash()]; ok {
		return true
	}
	_, ok := g.older[k.hash()]
	return ok
}
