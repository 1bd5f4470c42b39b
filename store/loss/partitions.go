package loss

import "helenus/internal/token"

// Up to exactRangesMax lost partitions of an SSTable get a range each, because the tokens between two of them may hold
// much data in other SSTables. After that, neighbors share a range. Beyond rangesMax, all further ones do.
const (
	exactRangesMax = 1024
	rangesMax      = 2 * exactRangesMax
)

// Partitions collects the unreadable partitions of an SSTable, in token order.
type Partitions struct {
	Ranges    []token.Range // they contain all of them
	Count     int           // of those that could be identified
	IsUnknown bool          // some could not be identified, so Ranges is the SSTable's span

	partitioner token.Partitioner
	span        token.Range
	followsLost bool // the previous partition was lost
}

// NewPartitions returns an empty collection for an SSTable whose keys all lie in span.
func NewPartitions(partitioner token.Partitioner, span token.Range) Partitions {
	return Partitions{partitioner: partitioner, span: span}
}

// Add adds a partition. A nil key stands for an unknown number of them.
func (p *Partitions) Add(key []byte) {
	if key == nil {
		p.IsUnknown = true
		p.Ranges = []token.Range{p.span}
		return
	}

	p.Count++
	at := p.partitioner.Prefix(key)
	n := len(p.Ranges)
	extendsLast := n >= rangesMax || (n >= exactRangesMax && p.followsLost)
	r := RangeOfPrefixes(at, at)
	switch {
	case p.IsUnknown:
	case extendsLast:
		p.Ranges[n-1].Right = r.Right
	default:
		p.Ranges = append(p.Ranges, r)
	}
	p.followsLost = true
}

// NoteReadable records that the next partition in token order is not lost.
func (p *Partitions) NoteReadable() { p.followsLost = false }
