package stress

import (
	"encoding/binary"
	"errors"
)

// Merge combines the results of clients that ran parts of one load at the same time. parts must not be empty.
func Merge(parts []*Result) *Result {
	all := Sum(parts)
	rate := uint64(0)
	all.Seconds, all.Samples = 0, nil
	for _, p := range parts {
		all.Seconds = max(all.Seconds, p.Seconds)
		all.Samples = append(all.Samples, p.Samples...)
		if p.Schedule != nil {
			rate += p.Schedule.Rate
			all.Schedule.Rate = rate
		}
	}
	all.complete()
	return all
}

// Next returns the interval that follows i, from the simultaneous intervals of the clients that are still running.
func (i *Interval) Next(parts []*Interval) Interval {
	kinds := len(parts[0].Kinds)
	n := Interval{All: Tally{Kind: parts[0].All.Kind}, Kinds: make([]Tally, kinds), Cumulative: make([]Tally, kinds)}
	for k := range i.Cumulative {
		n.Cumulative[k].merge(&i.Cumulative[k])
	}
	for _, p := range parts {
		n.Elapsed = max(n.Elapsed, p.Elapsed)
		n.Span = max(n.Span, p.Span)
		n.Behind += p.Behind
		n.All.merge(&p.All)
		for k := range p.Kinds {
			n.Kinds[k].Kind, n.Cumulative[k].Kind = p.Kinds[k].Kind, p.Kinds[k].Kind
			n.Kinds[k].merge(&p.Kinds[k])
			n.Cumulative[k].merge(&p.Kinds[k])
		}
	}
	n.Operations, n.Errors = i.Operations+n.All.Operations, i.Errors+n.All.Errors
	n.Rate, n.Latency = float64(n.All.Operations)/n.Span.Seconds(), n.All.Response.latency()
	return n
}

// MarshalBinary encodes the counts without loss, as pairs of varints: Sum and Max, and then the index and count of each
// bucket that is in use.
func (c *Counts) MarshalBinary() ([]byte, error) {
	b := binary.AppendVarint(binary.AppendVarint(nil, c.Sum), c.Max)
	for i, p := range c.parts {
		for j := 0; p != nil && j < partSize; j++ {
			if p[j] != 0 {
				b = binary.AppendVarint(binary.AppendVarint(b, int64(i<<partBits+j)), p[j])
			}
		}
	}
	return b, nil
}

// UnmarshalBinary is the inverse of MarshalBinary.
func (c *Counts) UnmarshalBinary(b []byte) error {
	valid := true
	next := func() int64 {
		v, n := binary.Varint(b)
		b = b[max(n, 0):]
		valid = valid && n > 0
		return v
	}
	for *c = (Counts{Sum: next(), Max: next()}); valid && len(b) > 0; {
		bucket, n := next(), next()
		if valid = valid && uint64(bucket)>>partBits <= partCount; valid {
			c.part(int(bucket >> partBits))[bucket%partSize] += n
			c.Total += n
		}
	}
	if !valid {
		return errors.New("stress: corrupt histogram")
	}
	return nil
}
