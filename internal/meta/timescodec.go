package meta

import (
	"maps"
	"slices"

	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
)

// encodeTimes returns the stored form of some lists of repair times. It is exact: no time is rounded.
//
// The times in the lists change at mostly the same tokens, namely the ring's tokens, so these tokens are stored once,
// in bounds. A list consists of runs of steps that begin at consecutive bounds. A run is stored as the number of bounds
// to skip, the number of its steps, and the difference between each step's time and the previous one.
func encodeTimes(lists []token.Times) (bounds []token.Token, encoded [][]byte) {
	index := map[token.Token]int{}
	for _, times := range lists {
		for _, step := range times.Steps {
			index[step.Left] = 0
		}
	}

	bounds = slices.SortedFunc(maps.Keys(index), token.Token.Compare)
	for i, bound := range bounds {
		index[bound] = i
	}

	for _, times := range lists {
		out := []byte{}
		var next int // the bound that follows the last run
		var time int64
		for steps := times.Steps; len(steps) > 0; {
			first, count := index[steps[0].Left], 1
			for count < len(steps) && steps[count].Left == bounds[first+count] {
				count++
			}

			out = types.AppendUnsignedVInt(out, uint64(first-next))
			out = types.AppendUnsignedVInt(out, uint64(count))
			for _, step := range steps[:count] {
				out = types.AppendVInt(out, step.Time-time)
				time = step.Time
			}

			next = first + count
			steps = steps[count:]
		}
		encoded = append(encoded, out)
	}
	return bounds, encoded
}

// decodeTimes is the inverse of encodeTimes. The caller must check that the lists are Valid.
func decodeTimes(bounds []token.Token, encoded [][]byte) ([]token.Times, error) {
	lists := make([]token.Times, len(encoded))
	for i, b := range encoded {
		r := field.Read(b)
		rest := bounds
		var steps []token.Step
		var time int64
		for r.OK() && r.Len() > 0 {
			rest = rest[r.UvintUpTo(uint64(len(rest))):]
			count := r.UvintUpTo(uint64(len(rest)))
			for _, left := range rest[:count] {
				time += r.Vint()
				steps = append(steps, token.Step{Left: left, Time: time})
			}
			rest = rest[count:]
		}
		if err := r.Done("repair times"); err != nil {
			return nil, err
		}
		lists[i].Steps = steps
	}
	return lists, nil
}
