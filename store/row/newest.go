package row

// Newest wraps Partitions and records the newest timestamp that it sees, including tombstone timestamps. A conditional
// write must be newer than the data that it replaces, and that data may have any timestamp because of a client-supplied
// value or a wrong clock.
type Newest struct {
	Partitions
	Horizon   int64 // timestamps above Horizon count as being in the future
	Timestamp int64 // greatest timestamp up to Horizon; NoTimestamp if there was none
	Future    bool  // some timestamp was above Horizon
}

// WatchNewest returns a Newest that wraps ps.
func WatchNewest(ps Partitions, horizon int64) *Newest {
	return &Newest{Partitions: ps, Horizon: horizon, Timestamp: NoTimestamp}
}

// Next implements Partitions.
func (n *Newest) Next() (Partition, error) {
	p, err := n.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	n.saw(p.Deletion().Timestamp)
	n.row(p.StaticRow())
	return &newestPartition{p, n}, nil
}

func (n *Newest) saw(timestamp int64) {
	if timestamp > n.Horizon {
		n.Future = true
		return
	}
	n.Timestamp = max(n.Timestamp, timestamp)
}

func (n *Newest) row(r *Row) {
	if r == nil {
		return
	}
	n.saw(r.Liveness.Timestamp)
	n.saw(r.Deletion.Timestamp)
	for i := range r.Complex {
		n.saw(r.Complex[i].Deletion.Timestamp)
	}
	for i := range r.Cells {
		n.saw(r.Cells[i].Timestamp)
	}
}

type newestPartition struct {
	Partition
	newest *Newest
}

// Next implements Partition.
func (p *newestPartition) Next() (*Unfiltered, error) {
	u, err := p.Partition.Next()
	if u == nil || err != nil {
		return u, err
	}
	if u.Row != nil {
		p.newest.row(u.Row)
	} else {
		p.newest.saw(u.Marker.Before.Timestamp)
		p.newest.saw(u.Marker.After.Timestamp)
	}
	return u, nil
}

// Drain consumes the remaining partitions to record their timestamps.
func (n *Newest) Drain() error {
	for {
		p, err := n.Next()
		if p == nil || err != nil {
			return err
		}
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
		}
		if err := p.Close(); err != nil {
			return err
		}
	}
}
