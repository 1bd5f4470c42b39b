package row

import (
	"helenus/internal/cql/schema"
	"helenus/internal/field"
)

// A replica trims range tombstones to the slices of a read, so the markers in its response may lie at slice bounds.
// This file has the parts of the codec that only responses need. See package response.

// flagMarkerEdge marks a marker that lies at a slice bound whose clustering values are unknown. Such a marker is
// encoded by its Clustering.Order.
const flagMarkerEdge = 0x10

// ReplicaEncoding returns the Encoding that decodes a partition of t from a replica's response, with the given bases.
// It rejects rows that only a later definition of t can represent.
func ReplicaEncoding(t *schema.Table, timestamp, localTime int64) Encoding {
	return Encoding{Table: t, Timestamp: timestamp, LocalTime: localTime, received: true, pruned: true}
}

// AppendTrimmedMarker is like AppendMarker, but also encodes a marker that has no clustering values.
func (e *Encoding) AppendTrimmedMarker(dst []byte, m *Marker) []byte {
	if m.HasValues() {
		return e.AppendMarker(dst, m)
	}
	flags := byte(flagMarker | flagMarkerEdge)
	if !m.Before.IsLive() {
		flags |= flagMarkerBefore
	}
	if !m.After.IsLive() {
		flags |= flagMarkerAfter
	}
	dst = field.AppendBlock(append(dst, flags), m.Bound.Order)
	if !m.Before.IsLive() {
		dst = e.AppendDeletion(dst, m.Before)
	}
	if !m.After.IsLive() {
		dst = e.AppendDeletion(dst, m.After)
	}
	return dst
}

// ReadTrimmed is like Read, but also decodes the markers of AppendTrimmedMarker.
func (e *Encoding) ReadTrimmed(b []byte, s *Scratch) (u *Unfiltered, rest []byte, err error) {
	const edge = flagMarker | flagMarkerEdge
	if len(b) == 0 || b[0]&edge != edge {
		return e.Read(b, s)
	}

	c := field.Read(b)
	flags := c.Byte()
	if flags&^byte(flagMarker|flagMarkerEdge|flagMarkerBefore|flagMarkerAfter) != 0 {
		c.Failf("invalid marker flags %#x", flags)
	}

	m := &s.marker
	// The bound has no clustering values, so its Size must be NoSize. Read repair would take a Size of 0 for the edge
	// of the partition, and delete all rows on that side.
	*m = Marker{Bound: Clustering{Order: c.Block()}, Size: NoSize, Before: Live(), After: Live()}
	if c.OK() && len(m.Bound.Order) == 0 {
		c.Failf("marker has an empty bound")
	}
	if flags&flagMarkerBefore != 0 {
		m.Before = e.ReadDeletion(&c)
	}
	if flags&flagMarkerAfter != 0 {
		m.After = e.ReadDeletion(&c)
	}
	if c.OK() && m.Before == m.After {
		c.Failf("marker has the same deletion on both sides")
	}
	if !c.OK() {
		return nil, nil, c.Err()
	}

	m.AfterPrefix = m.Bound.Order[len(m.Bound.Order)-1] == OrderAfter
	s.item = Unfiltered{Marker: m}
	return &s.item, c.Peek(), nil
}
