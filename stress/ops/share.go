package ops

// Share is the part of a load that one of Count clients runs: every Count-th element of a sequence, from Index on. The
// zero value is the whole load.
type Share struct{ Index, Count int }

// Of returns how many of n elements belong to the share.
func (s Share) Of(n uint64) uint64 {
	count := uint64(max(s.Count, 1))
	return (n + count - 1 - uint64(s.Index)) / count
}

// position returns the position of the share's n-th element in the whole sequence.
func (s Share) position(n int64) int64 { return n*int64(max(s.Count, 1)) + int64(s.Index) }
