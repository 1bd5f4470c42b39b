package token

import (
	"slices"
	"sort"
)

// Sample is an amount, such as bytes or requests, that belongs to the partitions around a token.
type Sample struct {
	Token  Token
	Amount float64
	Table  string // the table that contributes most
}

// sampleKeyBytesMax is how much of a key a ByteOrdered sample keeps.
const sampleKeyBytesMax = 16

// NewSample returns the Sample for a partition key. Its size does not depend on the key's.
func NewSample(p Partitioner, key []byte, amount float64, table string) Sample {
	if _, ordered := p.(ByteOrderedPartitioner); ordered {
		key = key[:min(len(key), sampleKeyBytesMax)]
	}
	return Sample{p.Token(key), amount, table}
}

// Total returns the sum of the amounts.
func Total(samples []Sample) (sum float64) {
	for _, s := range samples {
		sum += s.Amount
	}
	return sum
}

// Condense sorts samples and merges neighbors, in place. A merged sample has the median token of its parts, and an
// amount of at most grain, so a larger one is a single partition. No merge crosses one of the sorted tokens in cuts.
func Condense(samples []Sample, grain float64, cuts []Token) []Sample {
	slices.SortStableFunc(samples, func(a, b Sample) int { return a.Token.Compare(b.Token) })
	samples = mergeWhile(samples, func(first, next Sample, _ float64) bool { return first.Token == next.Token })
	return mergeWhile(samples, func(first, next Sample, sum float64) bool {
		i := sort.Search(len(cuts), func(i int) bool { return !cuts[i].Less(first.Token) })
		crosses := i < len(cuts) && cuts[i].Less(next.Token)
		return sum+next.Amount <= grain && !crosses
	})
}

// mergeWhile merges runs of samples. joins gets the first sample of a run, the next one, and the run's amount so far.
func mergeWhile(samples []Sample, joins func(first, next Sample, sum float64) bool) []Sample {
	out := samples[:0]
	for len(samples) > 0 {
		merged := samples[0]
		largest := samples[0].Amount
		n := 1
		for ; n < len(samples) && joins(samples[0], samples[n], merged.Amount); n++ {
			merged.Amount += samples[n].Amount
			if samples[n].Amount > largest {
				largest, merged.Table = samples[n].Amount, samples[n].Table
			}
		}
		for i, sum := 0, 0.0; i < n && sum < merged.Amount/2; i++ {
			merged.Token, sum = samples[i].Token, sum+samples[i].Amount
		}
		out = append(out, merged)
		samples = samples[n:]
	}
	return out
}
